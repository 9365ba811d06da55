//! A *part*: the elements of one data type in a collection that is not small. A collection has several parts only
//! after concurrent writes of different types.

use bytes::Bytes;

use super::packed::Base;
use super::packed::leaf::Elements;
use crate::datatypes::brief::Brief;
use crate::datatypes::ordered::{Key, Keys, Ordered, Spot};
use crate::record::collection::{Element, ElementKey, ElementRef};
use crate::record::stream::AssignmentIndex;
use crate::record::{Cell, Kind};

#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Part {
    pub(in crate::record::collection) kind: Kind,
    pub(in crate::record::collection) elements: Elements,
    /// A sorted set's members by score.
    pub(in crate::record::collection) scores: Ordered<Keys>,
    /// A stream's pending entries by consumer.
    pub(in crate::record::collection) assignments: AssignmentIndex,
}

/// A member of a sorted set in the index by score.
#[derive(Clone, Copy, Debug)]
pub struct Scored<'a>(pub(in crate::record::collection) Key<'a>);

impl<'a> Scored<'a> {
    /// The member.
    pub fn member(self) -> &'a [u8] {
        self.0.name
    }

    /// The [`score_prefix`] of its score.
    pub fn prefix(self) -> u64 {
        self.0.prefix
    }

    /// Its score.
    pub fn score(self) -> f64 {
        let prefix = self.prefix();
        f64::from_bits(if prefix & SIGN == 0 {
            !prefix
        } else {
            prefix & !SIGN
        })
    }
}

const SIGN: u64 = 1 << 63;

/// Maps a score to an integer with the same order. Negative and positive zero map to the same integer.
pub fn score_prefix(score: f64) -> u64 {
    let bits = if score == 0.0 { 0 } else { score.to_bits() };
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

impl Part {
    pub(in crate::record::collection) fn new(kind: Kind) -> Self {
        Self {
            kind,
            elements: Elements::new(Base::new(kind)),
            scores: Ordered::default(),
            assignments: AssignmentIndex::default(),
        }
    }

    /// The logical size.
    #[inline]
    pub(in crate::record::collection) fn bytes(&self) -> usize {
        self.elements.bytes() + self.scores.bytes()
    }

    /// Inserts an element, and returns the one that it replaces.
    #[inline]
    pub(in crate::record::collection) fn insert(&mut self, element: Element) -> Option<Element> {
        let (spot, old) = self.elements.find(element.prefix(), element.name());
        old.inspect(|old| self.assignments.remove(*old));
        let old = old.map(ElementRef::to_element);
        self.put(&spot, element, old.as_ref().map(|old| old.value().score()));
        old
    }

    /// Puts an element at its spot. If it replaces one, `before` is its score, and `assignments` has dropped it.
    #[inline]
    pub(in crate::record::collection) fn put(
        &mut self,
        spot: &Spot,
        element: Element,
        before: Option<f64>,
    ) {
        self.assignments.add((&element).into());
        if self.kind == Kind::SortedSet {
            self.score(element.shared(), before, element.value().score());
        }
        self.elements.put(spot, element);
    }

    /// Builds the index by score of all elements.
    pub(in crate::record::collection) fn index_scores(&mut self) {
        debug_assert!(self.scores.is_empty());
        for (prefix, member) in by_score(&self.elements) {
            self.scores
                .push_beyond((prefix, member.shared_name()), true);
        }
    }

    /// Moves a member in the score index from `before` to `score`.
    fn score(&mut self, member: &Brief, before: Option<f64>, score: f64) {
        let (before, prefix) = (before.map(score_prefix), score_prefix(score));
        if before == Some(prefix) {
            return;
        }
        if let Some(before) = before {
            self.scores.remove(before, member);
        }
        self.scores.insert((prefix, member.clone()));
    }

    pub(in crate::record::collection) fn remove(
        &mut self,
        prefix: u64,
        name: &[u8],
    ) -> Option<Element> {
        let (spot, old) = self.elements.find(prefix, name);
        let old = old?.to_element();
        Some(self.take_out(&spot, old))
    }

    /// Removes the element at `rank`.
    pub(in crate::record::collection) fn remove_at(&mut self, rank: usize) -> Option<Element> {
        let (spot, old) = self.elements.find_rank(rank)?;
        let old = old.to_element();
        Some(self.take_out(&spot, old))
    }

    /// Removes the sorted set member at `rank` in score order.
    pub(in crate::record::collection) fn remove_scored(
        &mut self,
        rank: usize,
        key: &ElementKey,
    ) -> Option<Element> {
        let (ranked, Key { name, .. }) = self.scores.find_rank(rank)?;
        let prefix = super::element::prefix(self.kind, name, key);
        let (spot, old) = self.elements.find(prefix, name);
        let old = old.expect("the index has only members").to_element();
        self.scores.take_out(&ranked);
        self.elements.take_out(&spot);
        Some(old)
    }

    /// Removes `old`, which was found at `spot`, from the elements and the indexes. Passes it on.
    fn take_out(&mut self, spot: &Spot, old: Element) -> Element {
        self.elements.take_out(spot);
        self.assignments.remove((&old).into());
        if self.kind == Kind::SortedSet {
            let prefix = score_prefix(old.value().score());
            self.scores.remove(prefix, old.name());
        }
        old
    }

    /// The elements in the order in which a small collection stores and lists them.
    pub(in crate::record::collection) fn in_small_order(&self) -> Vec<ElementRef<'_>> {
        let sorted = match self.kind {
            Kind::Hash => sorted_by(&self.elements, |field| field.created().0),
            Kind::SortedSet => by_score(&self.elements),
            _ => return self.elements.iter().collect(),
        };
        sorted.into_iter().map(|(_, element)| element).collect()
    }

    pub(in crate::record::collection) fn cells(&self) -> impl Iterator<Item = Cell> + '_ {
        self.elements.iter().map(|element| Cell {
            kind: self.kind,
            element: Bytes::copy_from_slice(&element.name()),
            versions: element.versions(),
        })
    }
}

fn by_score(members: &Elements) -> Vec<(u64, ElementRef<'_>)> {
    sorted_by(members, |member| score_prefix(member.score()))
}

/// Fields or members with their `number`, sorted by that and then by name.
pub(in crate::record::collection) fn sorted_by(
    elements: &Elements,
    number: impl Fn(ElementRef<'_>) -> u64,
) -> Vec<(u64, ElementRef<'_>)> {
    let mut all: Vec<_> = elements.iter().map(|it| (number(it), it)).collect();
    all.sort_unstable_by(|one, other| {
        let by_name = || one.1.member().cmp(other.1.member());
        one.0.cmp(&other.0).then_with(by_name)
    });
    all
}
