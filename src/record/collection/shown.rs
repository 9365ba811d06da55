//! What readers see of a collection: its visible type, expiry time and digest, and its elements by rank. The type and
//! expiry time can also be read from a stored header, without loading any element.

use std::ops::Range;

use smallvec::SmallVec;

use super::expiry::deadline::{is_leftover, is_orphan};
use super::memory::digest::Digest;
use super::stored::Head;
use super::{Collection, Element, Part, Scored, Value, score_prefix};
use crate::datatypes::ordered;
use crate::record::{Cell, Kind, Version};
use crate::types::{Actor, WallMs};
use crate::version::ActorTable;

impl Collection {
    /// The type that the key shows: the first that has a live cell. `None`: the key does not exist.
    pub fn shown_kind(&self, now: WallMs, actors: impl Fn() -> ActorTable) -> Option<Kind> {
        self.visible(now, &actors).first_live_kind(now, &actors)
    }

    #[inline]
    fn first_live_kind(&self, now: WallMs, actors: impl Fn() -> ActorTable) -> Option<Kind> {
        let first = match &self.rest {
            None => self.first_loaded_kind(),
            Some(_) => self.kinds().next(),
        };
        let first = first.filter(|_| !self.has_only_expired_fields(now));
        if self.single.is_empty() {
            return first;
        }
        let has_survivors = || self.is_partial() && self.has_leftover_deadline();
        shown_kind(&self.single, first.into_iter(), has_survivors, now, actors)
    }

    /// The collection's expiry time, from the deadline that wins under `lww`.
    pub fn deadline(&self, actors: impl Fn() -> ActorTable) -> Option<WallMs> {
        deadline(&self.single, actors)
    }

    /// The version of the string cell that `lww` shows.
    pub fn string(&self, actors: &ActorTable) -> Option<&Version> {
        let cell = self.single.iter().find(|cell| cell.kind == Kind::String)?;
        cell.winner(actors)
    }

    /// The digest that replicas compare. It is equal on all nodes that hold the same live dots. `None` if an actor is
    /// not in `actors`.
    pub fn digest(&self, actors: &[Actor]) -> Option<u64> {
        self.digest.value(actors)
    }

    /// Whether the collection is too large for the CPU caches. Otherwise prefetching costs more than it saves.
    pub fn is_far(&self) -> bool {
        const CACHED_ELEMENTS_MAX: usize = 1 << 18;
        self.parts
            .iter()
            .any(|part| part.elements.len() > CACHED_ELEMENTS_MAX)
    }

    /// Prefetches the named elements, and the parts of the score index that setting `scores` would touch.
    pub fn glance<'n>(
        &self,
        kind: Kind,
        names: impl Iterator<Item = &'n [u8]>,
        scores: impl Iterator<Item = f64>,
    ) {
        let Some(part) = self.part(kind).filter(|_| self.is_far()) else {
            return;
        };
        let mut scores: SmallVec<[u64; 32]> = scores.map(score_prefix).collect();
        let is_scored = !scores.is_empty();
        let names = names.map(|name| self.prefix(kind, name));
        part.elements.glance(names, false, |element| {
            element.shared().fetch();
            match element.value() {
                Value::Bytes(bytes) => bytes.fetch(),
                Value::Score(score) => scores.extend(is_scored.then(|| score_prefix(*score))),
            }
        });
        part.scores.glance(scores.into_iter(), true, |_| {});
    }

    /// The elements of a kind, in the order of their part: by hash, or by position.
    pub fn elements(&self, kind: Kind, ranks: Range<usize>) -> ElementRange<'_> {
        self.part(kind).map_or_else(ElementRange::default, |part| {
            ElementRange(Some(part.elements.range(ranks)))
        })
    }

    /// The number of leading elements of `kind` for which `before(place, name)` is true.
    pub fn elements_before(&self, kind: Kind, before: impl Fn(u64, &[u8]) -> bool) -> usize {
        self.part(kind)
            .map_or(0, |part| part.elements.rank_where(before))
    }

    /// The element of `kind` at `rank`.
    pub fn element_at(&self, kind: Kind, rank: usize) -> Option<&Element> {
        self.part(kind)?.elements.at(rank)
    }

    /// The first element of a kind.
    pub fn first_element(&self, kind: Kind) -> Option<&Element> {
        self.part(kind)?.elements.first()
    }

    /// The last element of a kind.
    pub fn last_element(&self, kind: Kind) -> Option<&Element> {
        self.part(kind)?.elements.last()
    }

    pub(super) fn scores(&self) -> Option<&ordered::Ordered<Scored>> {
        self.part(Kind::SortedSet).map(|part: &Part| &part.scores)
    }

    /// The members of a sorted set by (score, member).
    pub fn scored(&self, ranks: Range<usize>) -> ScoredRange<'_> {
        self.scores().map_or_else(ScoredRange::default, |scores| {
            ScoredRange(Some(scores.range(ranks)))
        })
    }
}

impl Head {
    /// The type that the key shows, as in [`Collection::shown_kind`].
    pub fn shown_kind(&self, now: WallMs, actors: impl Fn() -> ActorTable) -> Option<Kind> {
        let len = self
            .counts
            .iter()
            .fold(0_u64, |sum, (_, count)| sum.saturating_add(*count));
        let is_empty = self.field_deadlines.is_some_and(|it| it.covers(len, now));
        let kinds = self
            .counts
            .iter()
            .map(|(kind, _)| *kind)
            .filter(|_| !is_empty);
        shown_kind(
            &self.single,
            kinds,
            || self.may_have_leftover_deadline(),
            now,
            actors,
        )
    }

    /// Like [`Collection::has_leftover_deadline`]. A header with neither a digest nor elements cannot rule it out once
    /// the EXPIRE is deleted.
    pub(crate) fn may_have_leftover_deadline(&self) -> bool {
        if !is_orphan(&self.single) {
            return false;
        }
        let Some(packed) = &self.packed else {
            return self
                .digest
                .as_ref()
                .is_none_or(|it| is_leftover(&self.single, it));
        };
        let mut digest = Digest::default();
        for item in packed.iter() {
            item.for_each_dot(|dot| digest.toggle(dot));
        }
        for version in self.single.iter().flat_map(|cell| &cell.versions) {
            digest.toggle(version.dot);
        }
        is_leftover(&self.single, &digest)
    }

    /// The collection's expiry time, as in [`Collection::deadline`].
    pub fn deadline(&self, actors: impl Fn() -> ActorTable) -> Option<WallMs> {
        deadline(&self.single, actors)
    }
}

/// Chooses the visible type from the singleton cells and the sorted kinds that have elements. `has_survivors`
/// answers for elements that are not loaded. Only a scan looks at an expired collection without loading its survivors.
fn shown_kind(
    single: &[Cell],
    mut elements: impl Iterator<Item = Kind>,
    has_survivors: impl Fn() -> bool,
    now: WallMs,
    actors: impl Fn() -> ActorTable,
) -> Option<Kind> {
    let is_live = |cell: &&Cell| {
        if cell.kind == Kind::Deadline {
            return false;
        }
        let read = (*cell).clone().into_read();
        match read.versions.as_slice() {
            [only] => only.is_live(now),
            _ => read.winner(&actors()).is_some_and(|v| v.is_live(now)),
        }
    };
    let one = single.iter().find(is_live).map(|cell| cell.kind);
    if deadline(single, &actors).is_some_and(|at| at <= now) && !has_survivors() {
        return one;
    }
    match (one, elements.next()) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

fn deadline(single: &[Cell], actors: impl Fn() -> ActorTable) -> Option<WallMs> {
    let cell = single.iter().find(|cell| cell.kind == Kind::Deadline)?;
    match cell.versions.as_slice() {
        [first, others @ ..] if others.iter().all(|it| it.expiry == first.expiry) => first.expiry,
        _ => cell.winner(&actors())?.expiry,
    }
}

macro_rules! maybe_range {
    ($(#[$doc:meta])* $name:ident, $item:ty) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name<'a>(Option<ordered::Range<'a, $item>>);

        impl Default for $name<'_> {
            fn default() -> Self {
                Self(None)
            }
        }

        impl<'a> Iterator for $name<'a> {
            type Item = &'a $item;

            fn next(&mut self) -> Option<Self::Item> {
                self.0.as_mut()?.next()
            }

            fn size_hint(&self) -> (usize, Option<usize>) {
                self.0.as_ref().map_or((0, Some(0)), Iterator::size_hint)
            }
        }

        impl DoubleEndedIterator for $name<'_> {
            fn next_back(&mut self) -> Option<Self::Item> {
                self.0.as_mut()?.next_back()
            }
        }

        impl ExactSizeIterator for $name<'_> {}
    };
}

maybe_range!(
    /// Elements of a range of ranks; none if the part is missing.
    ElementRange,
    Element
);
maybe_range!(
    /// Members of a range of ranks by score; none if the part is missing.
    ScoredRange,
    Scored
);
