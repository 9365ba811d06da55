//! The write path: per-worker batches (`batch`), their commit (`group`), and the [`CommitLog`].
//!
//! `append` gives a group its place in the log, `turns` writes it, and `syncer` makes it durable. `totals` has the key
//! counts that follow the log, `floors` logs the GC watermarks, `stall` handles a full disk, and `upkeep` is the work of
//! each second.
//!
//! The log's locks are taken in the order `unleased`, `rotating`, `syncing`, `writer`, `counts_in_doubt`.

mod append;
pub mod barrier;
pub mod batch;
pub mod chains;
pub mod commit;
mod floors;
mod group;
pub mod patches;
pub mod payload;
mod stall;
mod syncer;
mod totals;
mod turns;
mod upkeep;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex};

use super::flush::state::FlushState;
use super::metadata::counts::Counts;
use super::metadata::watermarks::LoggedFloors;
use super::recovery::rebuild_tree::DamageMarker;
use super::{DurableConfig, EngineHandles};
use crate::engine::keyspace::Keyspace;
use crate::env::Clock;
use crate::env::progress::Progress;
use crate::store::blocking::BriefMutex;
use crate::store::disk::NodeDisk;
use crate::store::high_water::HighWater;
use crate::store::log::{Extent, Log};
use crate::store::tree::Tree;
use crate::types::{Hlc, PartitionId};

/// The value of `CommitLog::synced` after a failure. No sequence number reaches it.
const FAILED: u64 = u64::MAX;

/// The log's files and the totals of its entries, which share one lock.
pub(super) struct Writer {
    pub(super) log: Log<NodeDisk>,
    /// The number of keys in each partition and database, as of the end of the log.
    pub(super) counts: Counts,
    /// The floors that the log has so far.
    pub(super) known: LoggedFloors,
}

/// A node's commit log: its groups in order, how far they are written and fsynced, and whether it has failed.
pub struct CommitLog {
    keyspace: Arc<Keyspace>,
    clock: Clock,
    tree: Arc<dyn Tree>,
    /// Counts the appended bytes, and wakes the flusher when they call for a flush.
    flushes: Arc<FlushState>,

    writer: BriefMutex<Writer>,
    /// The partitions whose counts in `writer` may be wrong. It changes under the lock of `writer`.
    counts_in_doubt: Mutex<BTreeSet<PartitionId>>,
    /// The size of the log, readable without the lock of `writer`.
    pub(super) extent: Arc<Extent>,
    /// Sequence of the last appended group.
    appended: AtomicU64,
    /// The sequence number of the last marker of FLUSHDB or FLUSHALL.
    last_marker: AtomicU64,
    /// The sequence number up to which the log is in its files. Each turn to write them raises it, even by nothing.
    written: Progress,
    /// The same signal for threads, which wait with the lock of `writer`.
    turn_ended: Condvar,
    /// Held during a segment rotation until the seal, and while a large group is appended in pieces. Workers await it.
    rotating: tokio::sync::Mutex<()>,

    /// `storage.durability`, as its discriminant. Workers read it for each group.
    durability: AtomicU8,
    /// The sequence number up to which the log is fsynced, or `FAILED`. It never falls.
    synced: Progress,
    /// Held by the one thread that fsyncs the log.
    syncing: Mutex<()>,
    /// An fsync was requested from the sync thread, which waits on `sync_signal`.
    sync_wanted: Mutex<bool>,
    sync_signal: Condvar,
    /// Wakes the upkeep thread for its stop. It waits with the lock of `sync_wanted` too.
    stop_signal: Condvar,
    /// Decides whether a worker leaves its fsync to the sync thread.
    delegation: syncer::Delegation,
    /// The file that records how far the log is fsynced and flushed, so that a start can detect lost data.
    high_water: Mutex<HighWater<NodeDisk>>,

    /// The log has a backlog, or has yet to fsync it. It changes under the lock of `writer`.
    is_stalled: AtomicBool,
    /// The latest time of a peer that the clock could not follow, because no lease could be written.
    unleased: Mutex<Hlc>,
    /// The reason for the first failure. It is set before `failed`, which the write path reads, and neither is cleared.
    failure: OnceLock<String>,
    failed: AtomicBool,
    damage_marker: DamageMarker,
}

impl CommitLog {
    /// Continues a log that recovery has opened and replayed.
    pub(super) fn new(
        config: &DurableConfig,
        writer: Writer,
        high_water: HighWater<NodeDisk>,
        handles: &EngineHandles,
    ) -> Self {
        let sequence = writer.log.position().sequence;
        Self {
            keyspace: Arc::clone(&handles.keyspace),
            clock: handles.clock.clone(),
            tree: Arc::clone(&handles.tree),
            flushes: Arc::clone(&handles.flushes),
            extent: Arc::clone(writer.log.extent()),
            writer: BriefMutex::new(writer),
            counts_in_doubt: Mutex::default(),
            appended: AtomicU64::new(sequence),
            last_marker: AtomicU64::new(0),
            written: Progress::new(sequence),
            turn_ended: Condvar::new(),
            rotating: tokio::sync::Mutex::new(()),
            durability: AtomicU8::new(config.durability as u8),
            synced: Progress::new(sequence),
            syncing: Mutex::new(()),
            sync_wanted: Mutex::new(false),
            sync_signal: Condvar::new(),
            stop_signal: Condvar::new(),
            delegation: syncer::Delegation::default(),
            high_water: Mutex::new(high_water),
            is_stalled: AtomicBool::new(false),
            unleased: Mutex::default(),
            failure: OnceLock::new(),
            failed: AtomicBool::new(false),
            damage_marker: DamageMarker::new(&config.directory),
        }
    }

    /// The sequence number of the last group.
    pub(super) fn appended(&self) -> u64 {
        self.appended.load(Ordering::Relaxed)
    }

    /// The sequence number up to which the log is fsynced. `None` after a failure.
    pub(super) fn synced(&self) -> Option<u64> {
        Some(self.synced.get()).filter(|it| *it != FAILED)
    }

    /// Whether the log has failed. If so, [`Self::failure`] has the reason.
    pub(super) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Like [`Self::has_failed`], without ordering other reads. For the check before each write.
    #[inline]
    pub(super) fn seems_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Records a failure of the commit log or the LSM tree. The node then acknowledges no write until it restarts.
    pub(super) fn fail(&self, reason: &str) {
        if self.failure.set(reason.to_owned()).is_ok() {
            tracing::error!(
                reason,
                "the commit log or LSM tree has failed: writes are refused until a restart, and reads continue. \
                 Check the disk, then restart; `dynamo check --data-dir` reports the state of the data"
            );
        }
        self.failed.store(true, Ordering::Release);
        self.synced.raise(FAILED);
        // If the LSM tree is the cause, leave the marker file that makes the next start verify it.
        self.damage_marker.watch(&self.keyspace, &*self.tree);
    }

    /// The reason why the commit log or the LSM tree has failed, if one has.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}

/// The locks and signals of the log, for tests that stop a commit halfway.
#[cfg(test)]
pub(super) struct Internals<'l> {
    pub writer: &'l BriefMutex<Writer>,
    pub rotating: &'l tokio::sync::Mutex<()>,
    pub syncing: &'l Mutex<()>,
    pub written: &'l Progress,
    pub synced: &'l Progress,
}

#[cfg(test)]
impl CommitLog {
    pub(super) fn internals(&self) -> Internals<'_> {
        Internals {
            writer: &self.writer,
            rotating: &self.rotating,
            syncing: &self.syncing,
            written: &self.written,
            synced: &self.synced,
        }
    }
}
