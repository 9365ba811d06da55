//! A *part*: the elements of one data type in a collection that is not packed. A collection has several parts only
//! after concurrent writes of different types.

use bytes::Bytes;

use crate::datatypes::brief::Brief;
use crate::datatypes::ordered::{Item, Ordered};
use crate::record::collection::{Element, ElementKey};
use crate::record::stream::AssignmentIndex;
use crate::record::{Cell, Kind};

#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Part {
    pub(in crate::record::collection) kind: Kind,
    /// Ordered by place, then by name.
    pub(in crate::record::collection) elements: Ordered<Element>,
    /// A sorted set's members by score.
    pub(in crate::record::collection) scores: Ordered<Scored>,
    /// A stream's pending entries by consumer.
    pub(in crate::record::collection) assignments: AssignmentIndex,
}

/// A member of a sorted set in the index by score.
#[derive(Clone, Debug)]
pub struct Scored {
    prefix: u64,
    member: Brief,
    score: f64,
}

impl Scored {
    /// The member.
    pub fn member(&self) -> &[u8] {
        &self.member
    }

    /// Its score.
    pub fn score(&self) -> f64 {
        self.score
    }
}

impl Item for Scored {
    fn prefix(&self) -> u64 {
        self.prefix
    }

    fn name(&self) -> &[u8] {
        &self.member
    }

    fn shared_name(&self) -> Brief {
        self.member.clone()
    }
}

/// Maps a score to an integer with the same order. Negative and positive zero map to the same integer.
pub fn score_prefix(score: f64) -> u64 {
    let bits = if score == 0.0 { 0 } else { score.to_bits() };
    if bits >> 63 == 1 {
        !bits
    } else {
        bits | 1 << 63
    }
}

impl Part {
    pub(in crate::record::collection) fn new(kind: Kind) -> Self {
        Self {
            kind,
            elements: Ordered::default(),
            scores: Ordered::default(),
            assignments: AssignmentIndex::default(),
        }
    }

    /// Inserts or replaces an element. `is_last` hints that it sorts after all others.
    #[inline]
    pub(in crate::record::collection) fn insert(
        &mut self,
        element: Element,
        is_last: bool,
    ) -> Option<Element> {
        if self.assignments.is_built() {
            if let Some(old) = self.elements.get(element.prefix(), element.element()) {
                self.assignments.remove(old);
            }
            self.assignments.add(&element);
        }
        match self.kind {
            Kind::SortedSet => self.insert_scored(element, is_last),
            kind => self.put(
                element,
                is_last || matches!(kind, Kind::List | Kind::Stream),
            ),
        }
    }

    #[inline]
    fn put(&mut self, element: Element, at_end: bool) -> Option<Element> {
        if at_end {
            self.elements.push(element)
        } else {
            self.elements.insert(element)
        }
    }

    fn insert_scored(&mut self, element: Element, is_last: bool) -> Option<Element> {
        let (member, score) = (element.shared_name(), element.value().score());
        let old = self.put(element, is_last);
        self.score(member, old.as_ref().map(|old| old.value().score()), score);
        old
    }

    /// Builds the index by score of all elements.
    pub(in crate::record::collection) fn index_scores(&mut self) {
        debug_assert!(self.scores.is_empty());
        let mut scores = Vec::with_capacity(self.elements.len());
        scores.extend(self.elements.iter().map(|element| Scored {
            prefix: score_prefix(element.value().score()),
            member: element.shared_name(),
            score: element.value().score(),
        }));
        scores.sort_unstable_by(|one, other| {
            let by_member = || one.member.cmp(&other.member);
            one.prefix.cmp(&other.prefix).then_with(by_member)
        });
        for scored in scores {
            self.scores.push_beyond(scored, true);
        }
    }

    /// Moves a member in the score index from `before` to `score`.
    pub(in crate::record::collection) fn score(
        &mut self,
        member: Brief,
        before: Option<f64>,
        score: f64,
    ) {
        // An identical score needs no update.
        if before.map(f64::to_bits) == Some(score.to_bits()) {
            return;
        }
        if let Some(before) = before {
            self.scores.remove(score_prefix(before), &member);
        }
        self.scores.insert(Scored {
            prefix: score_prefix(score),
            member,
            score,
        });
    }

    pub(in crate::record::collection) fn remove(
        &mut self,
        prefix: u64,
        name: &[u8],
    ) -> Option<Element> {
        let old = self.elements.remove(prefix, name);
        self.unindex(old)
    }

    /// Removes the element at `rank`.
    pub(in crate::record::collection) fn remove_at(&mut self, rank: usize) -> Option<Element> {
        let old = self.elements.remove_at(rank);
        self.unindex(old)
    }

    /// Removes the sorted set member at `rank` in score order.
    pub(in crate::record::collection) fn remove_scored(
        &mut self,
        rank: usize,
        key: &ElementKey,
    ) -> Option<Element> {
        let scored = self.scores.remove_at(rank)?;
        let prefix = super::element::prefix(self.kind, &scored.member, key);
        self.elements.remove(prefix, &scored.member)
    }

    /// Removes an element that has left `elements` from the indexes too, and passes it on.
    fn unindex(&mut self, old: Option<Element>) -> Option<Element> {
        if let Some(old) = &old {
            self.assignments.remove(old);
        }
        if self.kind == Kind::SortedSet
            && let Some(old) = &old
        {
            let prefix = score_prefix(old.value().score());
            self.scores.remove(prefix, old.name());
        }
        old
    }

    /// The fields of a hash in insertion order.
    pub(in crate::record::collection) fn by_creation(&self) -> Vec<&Element> {
        let mut fields: Vec<&Element> = self.elements.iter().collect();
        fields.sort_unstable_by(|a, b| (a.created(), a.name()).cmp(&(b.created(), b.name())));
        fields
    }

    /// The members of a sorted set by score.
    pub(in crate::record::collection) fn by_score(&self) -> Vec<&Element> {
        let mut members: Vec<&Element> = self.elements.iter().collect();
        members.sort_unstable_by_key(|&one| (score_prefix(one.value().score()), one.name()));
        members
    }

    pub(in crate::record::collection) fn cells(&self) -> impl Iterator<Item = Cell> + '_ {
        self.elements.iter().map(|element| Cell {
            kind: self.kind,
            element: Bytes::copy_from_slice(element.element()),
            versions: element.versions(),
        })
    }
}
