//! Reads a collection's elements by rank: in the order of their part, or by score.

use std::ops::Range;

use super::listing::Listing;
use super::{Collection, ElementRef, Scored};
use crate::record::Kind;

impl Collection {
    /// The elements of a kind, in the order of their part: by hash, or by position.
    pub fn elements(&self, kind: Kind, ranks: Range<usize>) -> impl Listing<Item = ElementRef<'_>> {
        self.part(kind)
            .map_or_default(|part| part.elements.range(ranks))
    }

    /// The number of elements of `kind` that sort before this place and name.
    pub fn rank(&self, kind: Kind, place: u64, name: &[u8]) -> usize {
        self.part(kind)
            .map_or(0, |part| part.elements.rank(place, name))
    }

    /// The number of leading elements of `kind` for which `before(place, name)` is true.
    pub fn elements_before(&self, kind: Kind, before: impl Fn(u64, &[u8]) -> bool) -> usize {
        self.part(kind)
            .map_or(0, |part| part.elements.rank_where(before))
    }

    /// The element of `kind` at `rank`.
    pub fn element_at(&self, kind: Kind, rank: usize) -> Option<ElementRef<'_>> {
        self.part(kind)?.elements.at(rank)
    }

    /// The members of a sorted set by (score, member).
    pub fn scored(&self, ranks: Range<usize>) -> impl Listing<Item = Scored<'_>> {
        let part = self.part(Kind::SortedSet);
        part.map_or_default(|part| part.scores.range(ranks))
            .map(Scored)
    }
}
