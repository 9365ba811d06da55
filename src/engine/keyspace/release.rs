//! Drops a partition that this node no longer owns.
//!
//! The memtable is emptied at once, and the LSM tree at the next flush. A log entry keeps recovery from restoring the
//! data.
//!
//! Invariant: a node releases a partition only if it owns it in no live layout, and has synced all its data to the
//! owners (`protocol::rebalance`).
//!
//! Its *floor* goes too. A floor claims that this replica has seen all writes up to some time, so with it the dropped
//! keys would count as deleted.

use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::flushdb::reclaim::Emptied;
use crate::engine::keyspace::partition::Partition;
use crate::engine::repair::gc::former_writers::FormerWriters;
use crate::engine::storage::DiskEngine;
use crate::store::log::LogError;
use crate::types::{ActorIndex, Hlc, PartitionId};
use crate::version::may_extend;

impl Partition {
    /// Whether the partition may hold any data. One that is not `complete` may have keys that are only on disk.
    pub fn is_used(&self) -> bool {
        !self.complete || self.spaces().any(|(_, space)| !space.table.is_empty())
    }

    /// Whether each write of this node, the actor `me`, is here or superseded: it has dropped none, or its floor has
    /// passed them since.
    pub fn has_own_writes(&self, me: ActorIndex) -> bool {
        may_extend(false, self.last_dropped, self.floor.get(me))
    }

    /// Moves all data into `emptied`, which frees it later without the lock, and drops the floor. `last` is the latest
    /// time that this node has assigned.
    fn empty(&mut self, last: Hlc, has_tree: bool, emptied: &mut Emptied) {
        for (_, space) in self.spaces_mut() {
            emptied.add(space.empty());
        }
        // A write normally claims to supersede all earlier writes of its key by this actor. `last_dropped` stops that
        // for the dropped ones, which other owners still hold. It is not needed if the partition has had no write since
        // the node started (`newest` is 0).
        if self.spaces().any(|(_, space)| space.newest() > Hlc(0)) {
            self.last_dropped = Some(last);
        }
        self.floor = std::sync::Arc::default();
        // This drops the filter of cold keys and increments `evictions`.
        self.drop_filter();
        // The empty memtable is now the whole partition, although the LSM tree has records until the next flush.
        self.complete = true;
        // Mark those records as stale. The value tells this release from another one during the same flush.
        self.given_up = has_tree.then_some(self.evictions);
    }
}

impl Keyspace {
    /// Releases a partition if it has data and `is_allowed` returns true. That runs under the lock, because the node
    /// may just have accepted a write that it must keep. Returns whether it was released. After a log error, nothing is
    /// dropped.
    pub fn let_go(
        &self,
        id: PartitionId,
        disk: Option<&DiskEngine>,
        is_allowed: impl FnOnce() -> bool,
    ) -> Result<bool, LogError> {
        let mut partition = self.lock(id);
        if !partition.is_used() || !is_allowed() {
            return Ok(false);
        }
        // Floors are logged under this lock, so the old floor cannot follow the release in the log.
        let logging = self.floors.logging.lock();
        if let Some(disk) = disk {
            disk.log.append_release(id)?;
        }
        // The commit log can hold a string as a patch of an earlier version. This keeps it from patching a dropped one.
        self.chains.clear();
        FormerWriters(self).note_release(id, &partition);
        let mut emptied = Emptied::of(self);
        partition.empty(self.clock.last(), disk.is_some(), &mut emptied);
        // Tell tombstone GC that a floor is gone.
        self.floors.lose();
        drop((logging, partition));
        tracing::debug!(
            partition = id.0,
            keys = emptied.keys(),
            "released a partition"
        );
        emptied.dispose();
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::engine::keyspace::fixture::Fixture;

    #[test]
    fn emptying_a_partition_drops_and_counts_all_keys() {
        let mut fixture = Fixture::new(4, true);
        for n in 0..100 {
            fixture.set(&format!("k{n}"), "v", Some(1_000));
        }
        let keyspace = std::sync::Arc::clone(&fixture.keyspace);
        let last = keyspace.clock.last();
        let mut emptied = Emptied::of(&keyspace);
        for id in keyspace.partition_ids() {
            let mut partition = keyspace.lock(id);
            assert!(partition.is_used());
            partition.empty(last, true, &mut emptied);
            assert!(!partition.is_used() && partition.given_up.is_some());
            assert_eq!(partition.last_dropped, Some(last));
        }
        // The entries are visited only now, without a lock.
        assert!(emptied.keys() == 100 && keyspace.sums.table_bytes.load(Ordering::Relaxed) > 0);
        emptied.dispose();
        assert_eq!(keyspace.sums.table_bytes.load(Ordering::Relaxed), 0);
        assert_eq!(fixture.count(), 0);
    }
}
