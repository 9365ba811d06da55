//! Persisted watermarks of tombstone garbage collection (GC).
//!
//! A partition's persisted floor (`protocol::gc`) is the join of its `FLOORS` entries in the commit log. The LSM tree
//! stores the floors as of the last flushed segment.
//!
//! Invariant: every write that a floor covers precedes it in the log, or is in the tree. So whichever prefix of the log
//! survives a crash, the recovered floors are valid for the recovered keys. This does not depend on any clock.
//!
//! A *floor* gives, for each actor, the time up to which this node has seen all of its writes. An *incarnation* is one
//! run of the node's process. Each has its own actors.
//!
//! An entry has the version 1, the index of the node's actor (4 bytes), and groups. A group has a count (2) of
//! partitions (2 each), and a count (4) of actor indexes (4) with their times (8). No groups mean that data was lost.

use super::meta;
use crate::protocol::gc::Floors;
use crate::types::{ActorIndex, PartitionId};
use crate::version::Floor;

/// The floors that have been logged.
#[derive(Clone, Debug, Default)]
pub(in crate::engine::storage) struct LoggedFloors {
    floors: Floors,
    /// The incarnation of this node that logged floors last.
    by: Option<ActorIndex>,
}

impl LoggedFloors {
    /// Decodes the tree's metadata value, or a log entry.
    pub(in crate::engine::storage) fn decode(bytes: &[u8]) -> Option<Self> {
        let (by, floors) = meta::decode_floors(bytes)?;
        Some(Self {
            floors,
            by: Some(by),
        })
    }

    /// Replays a log entry. One without floors marks a data loss, which invalidates all earlier floors. Returns `None`
    /// if the entry does not decode.
    pub(in crate::engine::storage) fn replay(&mut self, bytes: &[u8]) -> Option<()> {
        let Self { floors, by } = Self::decode(bytes)?;
        if floors.is_empty() {
            self.floors.clear();
        }
        self.join(&floors);
        self.by = by;
        Some(())
    }

    pub(in crate::engine::storage) fn join(&mut self, floors: &Floors) {
        for (partition, floor) in floors {
            self.floors.entry(*partition).or_default().join(floor);
        }
    }

    /// Drops the floor of a released partition.
    pub(in crate::engine::storage) fn give_up(&mut self, partition: PartitionId) {
        self.floors.remove(&partition);
    }

    pub(in crate::engine::storage) fn floors(&self) -> &Floors {
        &self.floors
    }

    /// The last incarnation that logged floors. `None` if start-up has discarded them after a loss.
    pub(in crate::engine::storage) fn by(&self) -> Option<ActorIndex> {
        self.by
    }

    /// The floor of the incarnations before the last one. Only for a single node, where it is the same in all
    /// partitions.
    pub(in crate::engine::storage) fn former(&self) -> Floor {
        let any_floor = self.floors.values().next().unwrap_or(Floor::NONE);
        let times = any_floor.iter();
        times.filter(|(actor, _)| Some(*actor) != self.by).collect()
    }
}
