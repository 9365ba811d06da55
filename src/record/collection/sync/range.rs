//! Ranges of a collection: the cells of one kind between two places. Replicas compare a collection range
//! by range, and send each other the missing cells.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::record::collection::memory::digest::Digest;
use crate::record::collection::views::PlaceRanges;
use crate::record::collection::{Collection, is_single};
use crate::record::{Cell, Kind};
use crate::types::Actor;
use crate::version::{Dot, History};

/// An inclusive range of places.
pub type Places = (u64, u64);

impl Collection {
    /// The number of elements of all kinds, excluding singleton cells.
    pub fn len(&self) -> usize {
        self.kinds().map(|kind| self.count(kind)).sum()
    }

    /// A copy of a cell. It has no versions if the cell does not exist.
    pub fn cell(&self, kind: Kind, name: &[u8]) -> Cell {
        Cell {
            kind,
            element: Bytes::copy_from_slice(name),
            versions: self.versions(kind, name),
        }
    }
}

impl PlaceRanges<'_> {
    /// The last place of a range that starts at `from` and has about `cells` cells. Cells with the same place are never
    /// split between ranges.
    pub fn end(self, kind: Kind, from: u64, cells: usize) -> u64 {
        let before = self.0.elements_before(kind, |place, _| place < from);
        let behind = before.saturating_add(cells.max(1));
        match self.0.element_at(kind, behind - 1) {
            Some(last) if behind < self.0.count(kind) => last.prefix(),
            _ => u64::MAX,
        }
    }

    /// The ranks of a range's cells among the loaded cells.
    pub(in crate::record::collection) fn ranks(self, kind: Kind, places: Places) -> Range<usize> {
        let (from, to) = places;
        let first = self.0.elements_before(kind, |place, _| place < from);
        first..self.0.elements_before(kind, |place, _| place <= to)
    }

    /// Calls `show` with the name and live dots of each cell in a range.
    pub fn visit(self, kind: Kind, places: Places, mut show: impl FnMut(&[u8], &[Dot])) {
        if is_single(kind) {
            let cells = self.0.single.iter();
            for cell in cells.filter(|cell| cell.kind == kind && places.0 == 0) {
                let dots = cell.versions.iter().map(|version| version.dot);
                show(b"", &dots.collect::<SmallVec<Dot, 4>>());
            }
            return;
        }
        for element in self.0.elements(kind, self.ranks(kind, places)) {
            let dots: SmallVec<Dot, 4> = element.dots().collect();
            show(&element.name(), &dots);
        }
    }

    /// The digest of a range's live dots that `within` covers. It is comparable between nodes.
    pub fn digest(self, kind: Kind, places: Places, within: &History, actors: &[Actor]) -> u64 {
        let mut digest = Digest::default();
        self.visit(kind, places, |_, dots| {
            let covered = dots.iter().filter(|dot| within.covers(**dot));
            covered.for_each(|dot| digest.toggle(*dot));
        });
        // An unknown actor yields 0, which differs from every valid digest.
        digest.value(actors).unwrap_or_default()
    }
}
