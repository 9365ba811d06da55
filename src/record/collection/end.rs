//! How a collection ends, or a part of it: without a look at each of its cells.

use super::Collection;
use crate::record::Cell;
use crate::version::{ActorTable, Floor, History};

impl Collection {
    /// Takes all cells out: what stays is a new life of the key, which has seen them. What is given back
    /// is for whoever frees it.
    #[must_use]
    pub fn empty(&mut self, generation: u64) -> Self {
        let nothing = Self::new(History::default(), generation, self.element_key);
        self.live_on_as(nothing, generation)
    }

    /// The same where the new life has these cells, which the clock has heard of.
    #[must_use]
    pub(super) fn live_on_as(&mut self, cells: Self, generation: u64) -> Self {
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

    /// Puts in cells that its clock has heard of.
    pub(super) fn keep(&mut self, cells: Vec<Cell>, actors: &ActorTable) {
        for cell in cells {
            self.set_cell(cell.kind, &cell.element, cell.versions, actors);
        }
    }

    /// Is nothing of it at or below the marker of a flush?
    pub fn is_above(&self, marker: &Floor) -> bool {
        self.digest.is_above(marker)
    }

    /// A floor, as far as it may concern its elements.
    pub fn reached_by(&self, floor: &Floor) -> Floor {
        self.digest.reached_by(floor)
    }

    /// Is all of it at or below the marker of a flush?
    pub fn is_below(&self, marker: &Floor) -> bool {
        self.digest.is_below(marker)
    }
}
