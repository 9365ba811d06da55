//! Decides when a collection's clock is trimmed, and when a write must restore it (`record/collection/sync/trim.rs`).
//!
//! The *clock* is the causal history of the whole collection. It gains an actor with every restart of a writer.
//! *Trimming* drops the actors that are retired and that the partition's floor covers: the floor says the same for
//! them.

use crate::node::keyspace::Place;
use crate::node::keyspace::locked::Locked;
use crate::record::{Collection, Kind, Record};
use crate::types::{Database, PartitionId};
use crate::version::Floor;

impl Locked<'_> {
    /// Drops retired actors from the clock of a collection that has just changed.
    #[inline]
    pub(in crate::node::keyspace) fn trim_clock(
        &self,
        partition: PartitionId,
        collection: &mut Collection,
    ) {
        if !self.is_alone() && collection.has_long_clock() {
            self.trim_long_clock(partition, collection);
        }
    }

    #[cold]
    fn trim_long_clock(&self, partition: PartitionId, collection: &mut Collection) {
        // Ledgers and streams read more from a clock than which versions are dead.
        if self.database == Database::INTERNAL || collection.count(Kind::Stream) > 0 {
            return;
        }
        let floors = &self.keyspace.floors;
        let floor: &Floor = &self.partition(partition).floor;
        if let Some(retired) = self.retired(partition) {
            // Replay has only the flushed floor to reject a logged copy of a removed element.
            let flushed = floors.flushed();
            let replayed = flushed
                .as_ref()
                .map_or(floor, |all| all.get(&partition).unwrap_or(Floor::NONE));
            collection.trim_clock(&[floor, replayed, &*retired]);
        }
        if collection.has_long_clock() {
            floors.retirement.want_covered(collection.clock(), floor);
        }
    }

    /// `record` with the floor added, if it replaces a collection whose clock may be trimmed. It must also supersede
    /// the elements whose removal another owner has missed.
    #[inline]
    pub(in crate::node::keyspace) fn untrimmed(
        &self,
        place: Place,
        key: &[u8],
        record: &Record,
    ) -> Option<Record> {
        let needs_floor = record.history().may_be_trimmed()
            && self.database != Database::INTERNAL
            && self.collection_at(place, key).is_some();
        needs_floor.then(|| {
            let mut full = record.clone();
            full.know(&self.partition(place.partition).floor);
            full
        })
    }
}
