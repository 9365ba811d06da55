//! Reports the conflicts that concurrent writes leave in a collection: cells of several types, and elements with
//! several versions.

use super::Collection;
use crate::record::{Cell, Kind};
use crate::version::{Floor, History};

impl Collection {
    /// The context for a reader of the entire collection: the clock, plus the floor up to the live dots.
    pub fn context(&self, floor: &Floor) -> History {
        let mut context = self.clock.clone();
        self.digest.add_floor_to(floor, &mut context);
        context
    }

    /// Each type that has cells, with their count. More than one type is a conflict.
    pub fn types(&self) -> Vec<(Kind, usize)> {
        let values = self.single.iter().filter(|cell| {
            let versions = cell.versions.iter();
            cell.kind != Kind::Deadline && versions.clone().any(|version| version.value.is_some())
        });
        let mut types: Vec<(Kind, usize)> = values.map(|cell| (cell.kind, 1)).collect();
        types.extend(self.kinds().map(|kind| (kind, self.count(kind))));
        types.sort_unstable();
        types
    }

    /// The elements that have siblings. Scans the entire collection.
    pub fn divided(&self) -> impl Iterator<Item = Cell> + '_ {
        self.trees().iter().flat_map(|part| {
            let divided = part
                .elements
                .iter()
                .filter(|element| element.has_siblings());
            divided.map(|element| self.cell(part.kind, &element.name()))
        })
    }
}
