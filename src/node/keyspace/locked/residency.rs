//! Checks whether a command's keys are in memory, and says what to load from disk if not.

use super::{Locked, Refusal};
use crate::node::Node;
use crate::node::keyspace::Place;
use crate::node::keyspace::partition::{Cells, Known};
use crate::record::collection::{Lack, Reach};
use crate::record::{CodecError, Collection, Kind};
use crate::types::Database;

impl Locked<'_> {
    /// Are all these keys in the table, with all that they hold, or known to be missing?
    pub fn first_cold<'k>(&mut self, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<&'k [u8]> {
        let database = self.database;
        keys.find(|key| {
            let place = self.place(key);
            let partition = self.partition(place.partition);
            match partition.look(database, place.token, key) {
                Known::Here(_) | Known::Absent => return false,
                Known::Partly(_) => self.want((place, key), Lack::All),
                // Somebody may have wanted less.
                Known::Cold | Known::Loading => drop(self.take_wanted(key)),
            }
            true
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
                    let Some(lack) = collection.lacking_live_field(self.now) else {
                        return false;
                    };
                    self.want((place, key), lack);
                    return true;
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
        let (now, partly) = (self.now, self.partly(key));
        let Some(lack) = partly.and_then(|partly| partly.lacking_at(reach(partly), now)) else {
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

    /// Has whoever looked last wanted no more than a part of a collection that is here?
    pub fn wants_part(&mut self, key: &[u8]) -> bool {
        let partition = self.place(key).partition;
        let space = self.partition(partition).space(self.database);
        let wanted = space.and_then(|space| space.wanted.get(key));
        wanted.is_some_and(|lack| *lack != Lack::All) && self.partly(key).is_some()
    }

    /// What was wanted of a key; nobody is to read it.
    pub fn take_wanted(&mut self, key: &[u8]) -> Option<Lack> {
        let (partition, database) = (self.place(key).partition, self.database);
        let space = self.partition_mut(partition).space_mut(database);
        space.wanted.remove(key)
    }

    /// Reads what was wanted of a key without letting go of any lock: for a script or a transaction that has begun. Its
    /// thread waits for the disk. Look again afterwards. Errors: the disk does not give it.
    pub fn read_in_place(
        &mut self,
        node: &Node,
        database: Database,
        key: &[u8],
    ) -> Result<(), Refusal> {
        let place = self.keyspace.place(key);
        let durable = node.durable.as_ref().ok_or(CodecError::Unreadable)?;
        let partition = self.partition_mut(place.partition);
        Ok(durable.read_in_place(partition, (place, database, key))?)
    }

    fn want(&mut self, (place, key): (Place, &[u8]), lack: Lack) {
        let database = self.database;
        let space = self.partition_mut(place.partition).space_mut(database);
        space.wanted.insert(key.into(), lack);
    }
}
