//! Checks whether a command's keys are in memory, and says what to load from disk if not.

use super::{Locked, Refusal};
use crate::node::Node;
use crate::node::keyspace::Place;
use crate::node::keyspace::partition::{Cells, Known};
use crate::record::collection::{Lack, Reach};
use crate::record::{CodecError, Collection, Kind};
use crate::types::Database;

impl Locked<'_> {
    /// The first key that is neither fully loaded nor known to be absent. Requests a full load of it.
    pub fn first_cold<'k>(&mut self, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<&'k [u8]> {
        let database = self.database;
        keys.find(|key| {
            let place = self.place(key);
            let partition = self.partition(place.partition);
            match partition.look(database, place.token, key) {
                Known::Here(_) | Known::Absent => return false,
                Known::Partly(_) => self.want((place, key), Lack::All),
                // Cancel any earlier request for only part of the key.
                Known::Cold | Known::Loading => drop(self.take_wanted(key)),
            }
            true
        })
    }

    /// Whether a load is needed for the key's size, expiry time and these cells. If so, requests just those.
    pub fn lacks_cells<'k>(
        &mut self,
        key: &[u8],
        cells: impl Iterator<Item = (Kind, &'k [u8])>,
    ) -> bool {
        let place = self.place(key);
        self.lacks_cells_at((place, key), cells)
    }

    /// Like [`Self::lacks_cells`], for a key whose location is known.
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

    /// Like [`Self::lacks_cells`], but `reach` computes the needed cells once the header is loaded.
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

    /// The key's collection, if it is partly loaded.
    pub fn partly(&mut self, key: &[u8]) -> Option<&Collection> {
        let place = self.place(key);
        let partition = self.partition(place.partition);
        match partition.look(self.database, place.token, key) {
            Known::Partly(collection) => Some(collection),
            _ => None,
        }
    }

    /// Whether the pending request is for only some cells of a partly loaded collection.
    pub fn wants_part(&mut self, key: &[u8]) -> bool {
        let partition = self.place(key).partition;
        let space = self.partition(partition).space(self.database);
        let wanted = space.and_then(|space| space.wanted.get(key));
        wanted.is_some_and(|lack| *lack != Lack::All) && self.partly(key).is_some()
    }

    /// Cancels and returns the pending load request for a key.
    pub fn take_wanted(&mut self, key: &[u8]) -> Option<Lack> {
        let (partition, database) = (self.place(key).partition, self.database);
        let space = self.partition_mut(partition).space_mut(database);
        space.wanted.remove(key)
    }

    /// Loads the requested part of a key without releasing any lock, for a running script or transaction. Blocks the
    /// thread, and fails on a read error. The caller must check residency again afterwards.
    pub fn read_in_place(
        &mut self,
        node: &Node,
        database: Database,
        key: &[u8],
    ) -> Result<(), Refusal> {
        let key_ref = self.keyspace.locate(database, key);
        let durable = node.durable.as_ref().ok_or(CodecError::Unreadable)?;
        let partition = self.partition_mut(key_ref.partition);
        Ok(durable.read_in_place(partition, key_ref)?)
    }

    fn want(&mut self, (place, key): (Place, &[u8]), lack: Lack) {
        let database = self.database;
        let space = self.partition_mut(place.partition).space_mut(database);
        space.wanted.insert(key.into(), lack);
    }
}
