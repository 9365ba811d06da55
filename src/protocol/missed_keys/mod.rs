//! Missed keys: the keys that a replica missed when no fallback could take a hint.
//!
//! The coordinator records each missed key in a *note*, so that it can update the owner on its
//! return without a full comparison.
//!
//! Hinted handoff (the Dynamo paper, section 4.6) needs a fallback. Three nodes with N = 3 have
//! none, so every restart would need a full anti-entropy pass. A note holds only the key. The
//! record is read when it is sent, so a key written a thousand times is sent once.
//!
//! ```text
//!   write of k, owner C down
//!     note(C, k) ── logged in the same commit group as k; does not count towards W
//!     note(C, k) ── already queued: nothing to do or log
//!   C marked up
//!     SendCurrent [k, ...] ──> C merges, logs
//!       note(C, k) while k is in flight: k is queued again
//!     Delivered ──> one Forgotten entry removes all notes up to the end of the batch
//!   size limit reached
//!     the keys collapse into "sync partition p with C", a few bytes per partition
//! ```
//!
//! Invariants:
//! - A note is removed only after the owner has acknowledged a record that was read, or a sync that
//!   began, after the note was made.
//! - An owner's notes are removed in FIFO order, so one sequence number records the progress.
//! - If an owner loses a partition, its notes pass to the current owners. They are dropped instead
//!   if this node was an owner itself, because rebalancing then syncs the partition.
//! - One owner's notes take at most [`MissedLimits::owner_bytes`].

mod ages;
mod entry;
mod list;
mod notes;
mod queue;
mod replay;
mod resend;

use bytes::Bytes;

use super::hints::Owners;
use crate::types::{Database, NodeId, PartitionId, Token};

pub use entry::{Entry, decode_entry, encode_entry};
#[cfg(test)]
pub use list::STORED_BYTES_MAX;
pub use list::{MissedList, NOTED_KEY_MAX, Noted};
#[cfg(test)]
pub use notes::{BATCH_BYTES, BATCH_KEYS, BATCHES_MAX};
#[cfg(test)]
pub use queue::{INDEX_BYTES, NOTE_HEAD_BYTES};
pub use replay::Replay;
#[cfg(test)]
pub use resend::LOOK_PERIOD_MS;

/// The location of a key, by which records are sorted.
pub type NoteLocation = (PartitionId, Database, Token);

/// The size limit of a [`MissedList`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissedLimits {
    /// The maximum size of one owner's notes, capped at 1 GiB. Beyond it, they collapse into
    /// partition syncs.
    pub owner_bytes: u64,
}

impl Default for MissedLimits {
    fn default() -> Self {
        Self {
            // About a million 40-byte keys. Larger differences are a job for anti-entropy.
            owner_bytes: 64 << 20,
        }
    }
}

/// Injected bugs that the simulator must catch. All are off in production.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissedFaults {
    /// A key whose record is on its way is not noted again.
    pub ignore_while_sent: bool,
    /// On overflow, notes are dropped without scheduling a partition sync.
    pub drop_on_overflow: bool,
}

/// A key whose record an owner lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedKey {
    /// The key's partition.
    pub partition: PartitionId,
    /// The key's database.
    pub database: Database,
    /// The key's token.
    pub token: Token,
    /// The key.
    pub key: Bytes,
}

/// Identifies one batch in flight. It is unique until the node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Batch(pub u64);

/// An event for the missed list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The node has started serving. Delivery of the notes recovered from the log begins.
    Started,
    /// The deadline has come.
    Ticked,
    /// The failure detector marked this node up.
    BelievedUp(NodeId),
    /// The live layouts changed, or are known for the first time.
    OwnersChanged {
        /// The current owners.
        owners: Owners,
        /// This node.
        me: NodeId,
    },
    /// The recipient has logged all records of the batch. Every batch must end with this input or
    /// [`Input::Failed`], exactly once.
    Delivered {
        /// The batch.
        batch: Batch,
        /// The recipient.
        to: NodeId,
    },
    /// The recipient refused part of the batch, or the link broke.
    Failed {
        /// The batch.
        batch: Batch,
        /// The recipient.
        to: NodeId,
    },
    /// A partition sync has repaired every difference.
    Exchanged {
        /// The synced partition.
        partition: PartitionId,
        /// The peer of the sync.
        to: NodeId,
    },
    /// A partition sync ended early.
    ExchangeFailed {
        /// The partition of the sync.
        partition: PartitionId,
        /// The peer of the sync.
        to: NodeId,
    },
}

/// An action for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Read these records now, so that they include every write noted so far, and send them as
    /// replica writes. If a key's record has been garbage-collected, send that its versions up to
    /// the floor are dead. If a key cannot be read or merged, call [`MissedList::note_partition`]
    /// and continue the batch.
    SendCurrent {
        /// The ID to report the result under.
        batch: Batch,
        /// The recipient.
        to: NodeId,
        /// The keys to send.
        keys: Vec<MissedKey>,
    },
    /// Start a new sync of this partition with the owner.
    ExchangePartition {
        /// The owner to sync with.
        to: NodeId,
        /// The partition to sync.
        partition: PartitionId,
    },
    /// Log this entry, in effect order. There is no need to wait: a note that reappears after a
    /// crash is sent again.
    Log(Entry<'static>),
}

/// Metrics of the missed list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissedMetrics {
    /// Owners that have notes.
    pub owners: u64,
    /// Keys noted now.
    pub keys: u64,
    /// Pending partition syncs, summed over all owners.
    pub partitions: u64,
    /// The size of all notes, as counted against the limit.
    pub bytes: u64,
    /// Keys whose records were acknowledged, since the start.
    pub delivered: u64,
    /// How often an owner's notes have collapsed into partition syncs since the start.
    pub collapsed: u64,
}

#[cfg(test)]
mod tests;
