//! How a collection ends, or a part of it: without a look at each of its cells.

use super::Collection;
use crate::record::Cell;
use crate::version::{ActorTable, Floor};

impl Collection {
    /// Takes all cells out: what stays is a new life of the key, which has seen them. What is given back
    /// is for whoever frees it.
    #[must_use]
    pub fn empty(&mut self, generation: u64) -> Self {
        let begun = Self {
            settled: self.settled,
            indexed: self.indexed,
            dirty: self.dirty,
            hashed: self.hashed,
            ..Self::new(self.clock.clone(), generation, self.element_key)
        };
        std::mem::replace(self, begun)
    }

    /// Puts in cells that its clock has heard of.
    pub fn keep(&mut self, cells: Vec<Cell>, actors: &ActorTable) {
        for cell in cells {
            self.set_cell(cell.kind, &cell.element, cell.versions, actors);
        }
    }

    /// Is nothing of it at or below the marker of a flush?
    pub fn is_above(&self, marker: &Floor) -> bool {
        self.digest.is_above(marker)
    }

    /// Is all of it at or below the marker of a flush?
    pub fn is_below(&self, marker: &Floor) -> bool {
        self.digest.is_below(marker)
    }
}
