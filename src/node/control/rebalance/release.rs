//! Drops a partition that this node no longer owns.
//!
//! The memtable is emptied at once, and the LSM tree at the next flush. A log entry keeps recovery from restoring the
//! data.
//!
//! Invariant: a node releases a partition only if it owns it in no live layout, and has synced all its data to the
//! owners (`protocol::rebalance`).

use std::sync::atomic::Ordering;

use crate::node::keyspace::Keyspace;
use crate::node::keyspace::lazy_free::free;
use crate::node::keyspace::partition::Partition;
use crate::node::storage::DiskEngine;
use crate::store::log::LogError;
use crate::store::table::entry;
use crate::types::{Hlc, PartitionId};

/// The totals of a dropped partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Gone {
    keys: u64,
    bytes: isize,
    dirty: isize,
}

impl Partition {
    /// Whether the partition may hold any data.
    pub fn is_used(&self) -> bool {
        !self.complete
            || self
                .spaces()
                .any(|(_, space)| space.table.iter().next().is_some())
    }

    /// Drops all data and the floor.
    fn empty(&mut self, last: Hlc, has_tree: bool) -> Gone {
        let (mut gone, mut emptied) = (Gone::default(), Vec::new());
        for (_, space) in self.spaces_mut() {
            let space = space.empty();
            gone.keys += space.keys;
            for collection in space.collections.iter() {
                gone.bytes += collection.settled_bytes() as isize;
                gone.dirty += collection.dirty_bytes() as isize;
            }
            for slot in space.table.iter() {
                let size = slot.entry.bytes() as isize;
                gone.bytes += size;
                gone.dirty += if slot.entry.is(entry::DIRTY) { size } else { 0 };
            }
            emptied.push(space);
        }
        free(emptied);
        // A later write's history must not cover the dropped dots, or it would supersede them. If this incarnation
        // wrote nothing here, none of them are its own.
        if self.spaces().any(|(_, space)| space.newest > Hlc(0)) {
            self.last_dropped = Some(last);
        }
        self.floor = std::sync::Arc::default();
        self.drop_filter();
        // The empty memtable is now the whole partition, although the LSM tree has records until the next flush.
        self.complete = true;
        self.given_up = has_tree.then_some(self.evictions);
        gone
    }
}

impl Keyspace {
    /// Releases a partition if it has data and `may` returns true. `may` runs under the lock, because the node may just
    /// have accepted a write that it must keep. After a log error, nothing is dropped.
    pub fn let_go(
        &self,
        id: PartitionId,
        durable: Option<&DiskEngine>,
        may: impl FnOnce() -> bool,
    ) -> Result<bool, LogError> {
        let mut partition = self.lock(id);
        if !partition.is_used() || !may() {
            return Ok(false);
        }
        if let Some(durable) = durable {
            durable.log_given_up(id)?;
        }
        self.resets.fetch_add(1, Ordering::Release);
        let gone = partition.empty(self.clock.last(), durable.is_some());
        self.floors.lose();
        drop(partition);
        self.add_sums(-gone.bytes, -gone.dirty);
        tracing::debug!(partition = id.0, keys = gone.keys, "released a partition");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::keyspace::fixture::Fixture;

    #[test]
    fn emptying_a_partition_drops_and_counts_all_keys() {
        let mut fixture = Fixture::new(4, true);
        for n in 0..100 {
            fixture.set(&format!("k{n}"), "v", Some(1_000));
        }
        let keyspace = std::sync::Arc::clone(&fixture.keyspace);
        let last = keyspace.clock.last();
        let mut gone = Gone::default();
        for id in keyspace.partition_ids() {
            let mut partition = keyspace.lock(id);
            assert!(partition.is_used());
            let one = partition.empty(last, true);
            gone.keys += one.keys;
            gone.bytes += one.bytes;
            assert!(!partition.is_used() && partition.given_up.is_some());
            assert_eq!(partition.last_dropped, Some(last));
        }
        assert_eq!(gone.keys, 100);
        assert_eq!(fixture.count(), 0);
    }
}
