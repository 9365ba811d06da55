//! Deletes a collection, or checks it against a flush marker, without visiting each cell.

use crate::record::Cell;
use crate::record::collection::Collection;
use crate::version::{ActorTable, Floor, History};

impl Collection {
    /// Removes all cells and starts a new generation, whose clock covers them. Returns the old collection for the
    /// caller to free.
    #[must_use]
    pub fn empty(&mut self, generation: u64) -> Self {
        let nothing = Self::new(History::default(), generation, self.element_key);
        self.start_generation(nothing, generation)
    }

    /// Like [`Self::empty`], but the new generation starts with `cells`, which the clock must already cover.
    #[must_use]
    pub(super) fn start_generation(&mut self, cells: Self, generation: u64) -> Self {
        let begun = Self {
            clock: self.clock.clone(),
            generation,
            settled: self.settled,
            indexed: self.indexed,
            dirty: self.dirty,
            hashed: self.hashed,
            ..cells
        };
        std::mem::replace(self, begun)
    }

    /// Inserts cells that the clock already covers.
    pub(in crate::record::collection) fn keep(&mut self, cells: Vec<Cell>, actors: &ActorTable) {
        for cell in cells {
            self.set_cell(cell.kind, &cell.element, cell.versions, actors);
        }
    }

    /// Whether all live dots are known to be above a flush marker.
    pub fn is_above(&self, marker: &Floor) -> bool {
        self.digest.is_above(marker)
    }

    /// The part of `floor` that may cover live dots.
    pub fn reached_by(&self, floor: &Floor) -> Floor {
        self.digest.reached_by(floor)
    }

    /// Whether all live dots are known to be at or below a flush marker.
    pub fn is_below(&self, marker: &Floor) -> bool {
        self.digest.is_below(marker)
    }
}
