//! Whether what a command needs is in the table, and what is to be read from the tree if not.

use super::Locked;
use crate::node::keyspace::Place;
use crate::node::partition::{Cells, Known};
use crate::record::collection::{Lack, Reach};
use crate::record::{Collection, Kind};

impl Locked<'_> {
    /// Are all these keys in the table, with all that they hold, or known to be missing?
    pub fn first_cold<'k>(&mut self, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<&'k [u8]> {
        let database = self.database;
        keys.find(|key| {
            let place = self.place(key);
            let partition = self.partition(place.partition);
            let is_cold = match partition.look(database, place.token, key) {
                Known::Cold | Known::Loading | Known::Partly(_) => true,
                Known::Here(_) | Known::Absent => false,
            };
            if is_cold {
                // Somebody may have wanted less.
                let space = self.partition_mut(place.partition).space_mut(database);
                space.wanted.remove(*key);
            }
            is_cold
        })
    }

    /// The same for whoever needs no more of a key's collection than its size, its deadline and these
    /// cells. True: the key is to be loaded, which reads just that.
    pub fn lacks_cells<'k>(
        &mut self,
        key: &[u8],
        cells: impl Iterator<Item = (Kind, &'k [u8])>,
    ) -> bool {
        let place = self.place(key);
        self.lacks_cells_at((place, key), cells)
    }

    /// The same where the place is known.
    pub fn lacks_cells_at<'k>(
        &mut self,
        (place, key): (Place, &[u8]),
        cells: impl Iterator<Item = (Kind, &'k [u8])>,
    ) -> bool {
        let database = self.database;
        let partition = self.partition(place.partition);
        let cells: Cells = match partition.look(database, place.token, key) {
            Known::Here(_) | Known::Absent => return false,
            Known::Loading => return true,
            Known::Partly(collection)
                if collection.is_doubtful() || self.outlives_its_deadline(collection) =>
            {
                return self.first_cold(std::iter::once(key)).is_some();
            }
            Known::Cold => cells.map(|(kind, name)| (kind, name.into())).collect(),
            Known::Partly(collection) => {
                let lacking = cells.filter(|(kind, name)| !collection.knows(*kind, name));
                let lacking: Cells = lacking.map(|(kind, name)| (kind, name.into())).collect();
                if lacking.is_empty() {
                    return false;
                }
                lacking
            }
        };
        self.want((place, key), Lack::Cells(cells));
        true
    }

    /// The same for whoever can say what it needs once the head of the collection is here.
    pub fn lacks_reach(&mut self, key: &[u8], reach: impl FnOnce(&Collection) -> Reach) -> bool {
        let place = self.place(key);
        if self.lacks_cells_at((place, key), std::iter::empty()) {
            return true;
        }
        let partly = self.partly(key);
        let Some(lack) = partly.and_then(|partly| partly.lacking(reach(partly))) else {
            return false;
        };
        self.want((place, key), lack);
        true
    }

    /// The collection of a key, if the table has it in part.
    pub fn partly(&mut self, key: &[u8]) -> Option<&Collection> {
        let place = self.place(key);
        let partition = self.partition(place.partition);
        match partition.look(self.database, place.token, key) {
            Known::Partly(collection) => Some(collection),
            _ => None,
        }
    }

    fn want(&mut self, (place, key): (Place, &[u8]), lack: Lack) {
        let database = self.database;
        let space = self.partition_mut(place.partition).space_mut(database);
        space.wanted.insert(key.into(), lack);
    }
}
