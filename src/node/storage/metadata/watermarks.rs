//! Persisted watermarks of tombstone garbage collection (GC).
//!
//! A partition's persisted floor (`protocol::gc`) is the join of its `FLOORS` entries in the commit log. The LSM tree
//! stores the floors as of the last flushed segment.
//!
//! Invariant: every write that a floor covers precedes it in the log, or is in the tree. So whichever prefix of the log
//! survives a crash, the recovered floors are valid for the recovered keys. This does not depend on any clock.
//!
//! A *floor* gives, for each actor, the time up to which this node has seen all of its writes. An *incarnation* is one
//! run of the node's process. Each has its own actor.
//!
//! A `Moment` notes the workers' open write batches, and *is logged* once they are all in the log. The *loss counter*
//! rises whenever a partition loses its floor. A caller reads it (`lost`) before it computes floors, so that floors
//! from before a loss are never logged after it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::meta;
use crate::env::clock::sleep;
use crate::node::storage::wal::barrier::Moment;
use crate::node::storage::{DiskEngine, FAILED, Writer};
use crate::protocol::gc::Floors;
use crate::store::log::{EntryKind, LogError};
use crate::types::{ActorIndex, PartitionId};
use crate::version::Floor;

/// The floors that have been logged.
#[derive(Clone, Debug, Default)]
pub(in crate::node::storage) struct LoggedFloors {
    floors: Floors,
    /// The incarnation of this node that logged floors last.
    by: Option<ActorIndex>,
}

impl LoggedFloors {
    /// Decodes the tree's metadata value, or a log entry.
    pub(in crate::node::storage) fn decode(bytes: &[u8]) -> Option<Self> {
        let (by, floors) = meta::decode_floors(bytes)?;
        Some(Self {
            floors,
            by: Some(by),
        })
    }

    /// Replays a log entry. One without floors marks a data loss, which invalidates all earlier floors. Returns `None`
    /// if the entry does not decode.
    pub(in crate::node::storage) fn replay(&mut self, bytes: &[u8]) -> Option<()> {
        let Self { floors, by } = Self::decode(bytes)?;
        if floors.is_empty() {
            self.floors.clear();
        }
        self.join(&floors);
        self.by = by;
        Some(())
    }

    pub(in crate::node::storage) fn join(&mut self, floors: &Floors) {
        for (partition, floor) in floors {
            self.floors.entry(*partition).or_default().join(floor);
        }
    }

    /// Drops the floor of a released partition.
    pub(in crate::node::storage) fn give_up(&mut self, partition: PartitionId) {
        self.floors.remove(&partition);
    }

    pub(in crate::node::storage) fn floors(&self) -> &Floors {
        &self.floors
    }

    /// The last incarnation that logged floors. `None` if start-up has discarded them after a loss.
    pub(in crate::node::storage) fn by(&self) -> Option<ActorIndex> {
        self.by
    }

    /// The floor of the incarnations before the last one. Only for a single node, where it is the same in all
    /// partitions.
    pub(in crate::node::storage) fn former(&self) -> Floor {
        let any_floor = self.floors.values().next().unwrap_or(Floor::NONE);
        let times = any_floor.iter();
        times.filter(|(actor, _)| Some(*actor) != self.by).collect()
    }
}

impl DiskEngine {
    /// Logs floors. Every write that they cover must already be in the log: see [`Moment`]. Returns the group's
    /// sequence number. The floors may be used once it is [synced](Self::is_synced).
    pub fn log_floors(&self, floors: &Floors) -> Result<u64, LogError> {
        // On a full disk the log queues its groups in memory. Floors are logged periodically, and would pile up there.
        if self.stall.holds_log() {
            return Err(LogError::Io(std::io::ErrorKind::StorageFull.into()));
        }
        let bytes = meta::encode_floors(self.keyspace.actor(), floors);
        let join = |writer: &mut Writer| writer.known.join(floors);
        self.append_own(&[(EntryKind::FLOORS, bytes)], join)
    }

    /// Like [`Self::log_floors`], but logs nothing and returns `None` if the loss counter no longer equals `lost`.
    fn log_floors_unless_lost(&self, floors: &Floors, lost: u64) -> Result<Option<u64>, LogError> {
        // The release of a partition takes this lock too, so it cannot come between the check and the append.
        let _logging = self.keyspace.floors.logging.lock();
        let is_valid = self.keyspace.floors.lost() == lost;
        is_valid.then(|| self.log_floors(floors)).transpose()
    }

    /// Invalidates all logged floors after a data loss, for later incarnations too.
    /// An entry that a full disk has only queued counts as logged, because it has its place in the log's order.
    pub fn drop_floors(&self) -> Result<u64, LogError> {
        let bytes = meta::encode_floors(self.keyspace.actor(), &Floors::new());
        let clear = |writer: &mut Writer| writer.known = LoggedFloors::default();
        self.append_own(&[(EntryKind::FLOORS, bytes)], clear)
            .or_else(LogError::queued)
    }

    /// Logs a floor for this node's own writes up to `moment`, for later incarnations. Returns false if those writes
    /// are not all in the log yet.
    pub fn log_own(&self, moment: &Moment) -> Result<bool, LogError> {
        if !moment.is_logged() {
            return Ok(false);
        }
        let lost = self.keyspace.floors.lost();
        let own = self
            .keyspace
            .own_floors(moment, self.keyspace.partition_ids());
        if !own.is_empty() {
            self.log_floors_unless_lost(&own, lost)?;
        }
        Ok(true)
    }

    /// Logs new floors once the writes that they cover are in the log, and waits for the fsync. Returns false if the
    /// log has failed, or if the loss counter no longer equals `lost`.
    pub async fn keep_floors(&self, floors: &Floors, lost: u64) -> bool {
        const STEP: Duration = Duration::from_millis(1);
        // `moment` locks every partition, so it would block this thread while a long script holds one.
        self.keyspace.wait_while_any_stuck().await;
        let moment = self.keyspace.moment();
        while !moment.is_logged() {
            if self.failed.load(Ordering::Acquire) {
                return false;
            }
            sleep(STEP).await;
        }
        assert!(
            moment.is_logged(),
            "invariant 13: a floor follows the writes that it covers"
        );
        let Ok(Some(sequence)) = self.log_floors_unless_lost(floors, lost) else {
            return false;
        };
        self.want_sync();
        self.wait_synced(sequence).await
    }

    /// Whether the group is fsynced. If not, requests an fsync.
    pub fn is_synced(&self, sequence: u64) -> bool {
        let synced = self.synced.get();
        let is_synced = synced != FAILED && synced >= sequence;
        if !is_synced {
            self.want_sync();
        }
        is_synced
    }
}
