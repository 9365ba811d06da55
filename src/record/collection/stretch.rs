//! Stretches of a collection: the cells of one kind between two places, in the order of their part. By
//! them two copies are compared, and what one lacks is told.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::digest::Digest;
use super::{Collection, Element, is_single};
use crate::datatypes::brief::Brief;
use crate::datatypes::ordered::Item as _;
use crate::record::{Cell, Kind};
use crate::types::Actor;
use crate::version::{Dot, History};

/// Both places belong to it.
pub type Places = (u64, u64);

impl Collection {
    /// How many cells there are, of all kinds that have more than one.
    pub fn len(&self) -> usize {
        self.kinds().map(|kind| self.count(kind)).sum()
    }

    /// Has it none of these?
    pub fn is_empty(&self) -> bool {
        self.is_plain()
    }

    /// The last place of a stretch that begins at `from` and has about so many cells: those of one place
    /// are never apart.
    pub fn stretch_end(&self, kind: Kind, from: u64, cells: usize) -> u64 {
        let before = self.elements_before(kind, |place, _| place < from);
        let behind = before.saturating_add(cells.max(1));
        match self.element_at(kind, behind - 1) {
            Some(last) if behind < self.count(kind) => last.prefix(),
            _ => u64::MAX,
        }
    }

    /// The ranks of the cells of a stretch, among those that are here.
    pub(super) fn ranks_between(&self, kind: Kind, (from, to): Places) -> Range<usize> {
        let first = self.elements_before(kind, |place, _| place < from);
        first..self.elements_before(kind, |place, _| place <= to)
    }

    /// Shows the cells of a stretch by name, each with its live dots.
    pub fn visit(&self, kind: Kind, places: Places, mut show: impl FnMut(&Brief, &[Dot])) {
        if is_single(kind) {
            let cells = self.single.iter();
            for cell in cells.filter(|cell| cell.kind == kind && places.0 == 0) {
                let dots = cell.versions.iter().map(|version| version.dot);
                show(&Brief::default(), &dots.collect::<SmallVec<[Dot; 4]>>());
            }
            return;
        }
        for element in self.elements(kind, self.ranks_between(kind, places)) {
            let dots: SmallVec<[Dot; 4]> = Element::dots(element).collect();
            show(element.shared(), &dots);
        }
    }

    /// The digest of the live dots of a stretch that `within` covers: the same on every node.
    pub fn stretch_digest(
        &self,
        kind: Kind,
        places: Places,
        within: &History,
        actors: &[Actor],
    ) -> u64 {
        let mut digest = Digest::default();
        self.visit(kind, places, |_, dots| {
            let covered = dots.iter().filter(|dot| within.covers(**dot));
            covered.for_each(|dot| digest.toggle(*dot));
        });
        // Whom nobody can name differs from everybody.
        digest.value(actors).unwrap_or_default()
    }

    /// A cell as it stands; without versions, there is none.
    pub fn cell(&self, kind: Kind, name: &[u8]) -> Cell {
        Cell {
            kind,
            element: Bytes::copy_from_slice(name),
            versions: self.versions(kind, name),
        }
    }
}
