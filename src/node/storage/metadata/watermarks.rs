//! Persisted watermarks of tombstone garbage collection (GC).
//!
//! How far this node knows its partitions (`protocol::gc`), as the log says it: the sum of its entries. The
//! tree has it as it was at the end of the last segment that is in the tree.
//!
//! What is always true: all that an entry rests on stands before it in the log, or is in the tree. So whatever a crash
//! leaves of the log, what a start reads of floors is right for what it reads of keys; no clock has a part in it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::meta;
use crate::env::clock::sleep;
use crate::node::storage::wal::barrier::Moment;
use crate::node::storage::{Durable, FAILED, Writer};
use crate::protocol::gc::Floors;
use crate::store::log::{EntryKind, LogError};
use crate::types::{ActorIndex, PartitionId};
use crate::version::Floor;

/// See the module's head.
#[derive(Clone, Debug, Default)]
pub(in crate::node::storage) struct Known {
    floors: Floors,
    /// Which life of this node has said so last.
    by: Option<ActorIndex>,
}

impl Known {
    /// What the tree has of it, or an entry of the log.
    pub(in crate::node::storage) fn decode(bytes: &[u8]) -> Option<Self> {
        let (by, floors) = meta::decode_floors(bytes)?;
        Some(Self {
            floors,
            by: Some(by),
        })
    }

    /// An entry of the log. One without floors tells of a loss: what stands before it rests on what is lost.
    pub(in crate::node::storage) fn entry(&mut self, bytes: &[u8]) -> Option<()> {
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

    /// A partition was given up.
    pub(in crate::node::storage) fn give_up(&mut self, partition: PartitionId) {
        self.floors.remove(&partition);
    }

    pub(in crate::node::storage) fn floors(&self) -> &Floors {
        &self.floors
    }

    /// The last life of this node; after a loss nobody's word counts.
    pub(in crate::node::storage) fn by(&self) -> Option<ActorIndex> {
        self.by
    }

    /// What that life of a node on its own knew of those before it when it began: of all partitions the same.
    pub(in crate::node::storage) fn former(&self) -> Floor {
        let any = self.floors.values().next().into_iter();
        let known = any.flat_map(Floor::iter);
        known.filter(|known| Some(known.0) != self.by).collect()
    }
}

impl Durable {
    /// Keeps how far this node knows its partitions. All that this rests on is in the log: see [`Moment`]. Gives the
    /// group that says so; what others may take from it counts once that is [synced](Self::is_synced).
    pub fn log_floors(&self, floors: &Floors) -> Result<u64, LogError> {
        // Floors are logged periodically, and would pile up in the backlog.
        if self.stall.holds_log() {
            return Err(LogError::Io(std::io::ErrorKind::StorageFull.into()));
        }
        let bytes = meta::encode_floors(self.keyspace.actor(), floors);
        let join = |writer: &mut Writer| writer.known.join(floors);
        self.append_own(&[(EntryKind::FLOORS, bytes)], join)
    }

    /// Data was lost: what the log says of this so far counts for no later life either.
    pub fn drop_floors(&self) -> Result<u64, LogError> {
        let bytes = meta::encode_floors(self.keyspace.actor(), &Floors::new());
        let clear = |writer: &mut Writer| writer.known = Known::default();
        self.append_own(&[(EntryKind::FLOORS, bytes)], clear)
            .or_else(LogError::queued)
    }

    /// Says how far this node's own writes are in the log, if they are by now: a later life knows them so far.
    pub fn log_own(&self, moment: &Moment) -> Result<bool, LogError> {
        if !moment.is_logged() {
            return Ok(false);
        }
        let own = self
            .keyspace
            .own_floors(moment.at, self.keyspace.partition_ids());
        if !own.is_empty() {
            self.log_floors(&own)?;
        }
        Ok(true)
    }

    /// Keeps what this node has just learned of partitions, as soon as all that it rests on is in the log, and waits
    /// for the disk. False: the log has failed, or floors were lost since there were `lost`.
    pub async fn keep_floors(&self, floors: &Floors, lost: u64) -> bool {
        const STEP: Duration = Duration::from_millis(1);
        let moment = self.keyspace.moment();
        while !moment.is_logged() {
            if self.failed.load(Ordering::Acquire) {
                return false;
            }
            sleep(STEP).await;
        }
        if self.keyspace.floors.lost() != lost {
            return false;
        }
        let Ok(sequence) = self.log_floors(floors) else {
            return false;
        };
        self.want_sync();
        self.wait_synced(sequence).await
    }

    /// Is a group of the log on the disk? If not, it soon will be.
    pub fn is_synced(&self, sequence: u64) -> bool {
        let synced = *self.synced.borrow();
        let is_synced = synced != FAILED && synced >= sequence;
        if !is_synced {
            self.want_sync();
        }
        is_synced
    }
}
