//! The disk engine. A write goes to the commit log first and to the LSM tree later (Dynamo paper, section 6.1).
//!
//! ```text
//!  commands ──► memtable ──► write batch ──► commit log ──► acknowledgement
//!                ▲    │
//!                │    └── dirty records ──► flusher ──► LSM tree
//!                └─────── cold keys ◄────── loader ◄───────┘
//! ```
//!
//! Invariants:
//!
//! - A write is in the log, as durably as `storage.durability` requires, before it is acknowledged.
//! - A record stays in the memtable until its ingestion is durable. Only then is its log segment deleted.
//! - After the log or the tree fails, nothing is acknowledged until a restart. A full disk is not a failure: see
//!   `disk_full`.
//!
//! This file has the engine's state, and its checks of whether a write may run. Terms:
//!
//! - A *group* is a worker's batch of writes, appended to the log as a unit with a sequence number.
//! - A record is *dirty* until a *flush* (also *drain* or *ingestion*) writes it to the tree.
//! - A *cold* key is only in the tree.
//! - The *reserve* is the free disk space below which only deletes are accepted.
//! - The log *stalls* (`stall.holds_log`) while a completely full disk makes it queue its groups in memory.
//!
//! | Condition | A client's write | A peer's write |
//! |---|---|---|
//! | The engine has failed, or the log stalls | refused | refused |
//! | Free space is below the reserve | refused, unless it is small and adds nothing | refused by `may_merge` |
//! | The data nears `storage.max_disk` | waits or is refused, as `disk_limit` says | as `disk_limit` says |
//! | Dirty records near their limit | waits (`flush::pacer`) | delayed, and refused at twice the limit |

mod admission;
mod cache;
mod cells;
mod configure;
mod data_dir;
mod disk_full;
pub(crate) mod disk_limit;
mod flush;
mod limits;
mod load;
mod metadata;
mod recount;
mod recovery;
pub(crate) mod retire;
pub(crate) mod room;
#[cfg(feature = "simulation")]
mod simulated;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod wal;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Semaphore;

pub use cache::CacheHold;
pub(super) use cells::surviving_flushdb;
pub use data_dir::Storage;
pub(super) use limits::block_cache_bytes;
pub(crate) use load::load_batch::{LoadBatch, Searches};
pub use recovery::rebuild_tree::{adopt, read_through, salvage};
pub use recovery::salvage::{Checked, Mended, check, mend, open_directory, open_patiently};
pub(super) use recovery::startup::open_with;
pub use recovery::startup::{DurableConfig, OpenError, open};

use self::flush::compactor::Compactor;
use self::load::loader::Loader;
use self::metadata::counts::Counts;
use super::keyspace::Keyspace;
use crate::config::Durability;
use crate::env::Clock;
use crate::env::progress::Progress;
use crate::protocol::disk_limit::Admission;
use crate::store::blocking::BriefMutex;
use crate::store::disk::NodeDisk;
use crate::store::high_water::HighWater;
use crate::store::lock::DirectoryLock;
use crate::store::log::{Extent, Log};
use crate::store::tree::Tree;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{PartitionId, WallMs};
use flush::flusher::Flusher;
use metadata::watermarks::LoggedFloors;

#[doc(hidden)]
pub use crate::released_paths::storage::*;

/// The value of `DiskEngine::synced` after a failure. No sequence number reaches it.
const FAILED: u64 = u64::MAX;
/// The value of `DiskEngine::seen_free` before the first check.
const FREE_UNKNOWN: u64 = u64::MAX;
/// A larger group is written in pieces, so that it does not block other workers for several milliseconds.
const LARGE_GROUP_BYTES: usize = 4 << 20;

/// Writes from peers are refused at this multiple of the dirty limit, at which local clients wait. It allows for one
/// running ingestion and as much new data again.
const PEER_DIRTY_FACTOR: u64 = 2;

/// Deletes leave this much free space, for the commit groups in progress and the metadata of a flush.
const REMOVAL_BYTES: u64 = 4 << 20;

const DISK_FULL: &str = "MISCONF the disk is nearly full (see storage.reserve_bytes): writes are \
                         refused until there is room. Nothing was written";

/// The commit log and the totals of its entries, which share one lock.
struct Writer {
    log: Log<NodeDisk>,
    /// The number of keys in each partition and database, as of the end of the log.
    counts: Counts,
    /// The floors that the log has so far.
    known: LoggedFloors,
}

/// The disk engine of one node: the commit log, the LSM tree and their background threads.
pub struct DiskEngine {
    keyspace: Arc<Keyspace>,
    clock: Clock,
    durability: Mutex<Durability>,
    writer: BriefMutex<Writer>,
    /// The sequence number up to which the log is in its files. Each turn to write them raises it, even by nothing.
    written: Progress,
    /// The same signal for threads, which wait with the lock of `writer`.
    turn_ended: Condvar,
    /// The partitions whose counts in `writer` may be wrong. It changes under the lock of `writer`.
    counts_in_doubt: Mutex<BTreeSet<PartitionId>>,
    /// The size of the log, readable without the lock of `writer`.
    log_usage: Arc<Extent>,
    /// Keeps other processes out of the data directory while the node runs.
    _lock: Option<Arc<DirectoryLock>>,
    /// The log's directory.
    disk: NodeDisk,
    tree: Arc<dyn Tree>,
    /// The file that records how far the log is fsynced and flushed, so that a start can detect lost data.
    high_water: Mutex<HighWater<NodeDisk>>,
    /// The hash key with which long keys are shortened in the tree.
    name_key: [u8; 16],
    /// The reason for the first failure. It is set before `failed`, which the write path reads, and neither is cleared.
    failure: OnceLock<String>,
    failed: AtomicBool,
    directory: PathBuf,
    /// The marker file that makes the next start verify the tree has been written.
    has_damage_marker: AtomicBool,
    /// Free space was below the reserve at the last check.
    disk_full: AtomicBool,
    /// Decides whether a worker leaves its fsync to the sync thread.
    delegation: wal::syncer::Delegation,
    /// The work that a completely full disk has postponed.
    stall: disk_full::Stall,
    /// `storage.reserve_bytes`, the fixed part of the reserve.
    reserve_bytes: u64,
    /// How long a flush waits for workers to log the changes that it has collected.
    log_first: Duration,
    /// Bytes logged since an append last checked the free space.
    unchecked_bytes: AtomicU64,
    /// Free bytes at the last check, or `FREE_UNKNOWN`.
    seen_free: AtomicU64,
    /// The part of that which was beyond the reserve.
    seen_spare: AtomicU64,
    /// The disk space that workers have claimed for long values which are not logged yet.
    long_values: room::LongValues,
    /// The memory limits of the cache and of dirty records.
    pub(crate) limits: limits::Limits,
    /// The state of `storage.max_disk`.
    pub(crate) disk_limit: disk_limit::DiskLimit,
    /// The mutex with which the cache thread waits on `cache_signal`.
    cache_park: Mutex<()>,
    /// Admits one [`CacheHold`] at a time.
    cache_turn: Arc<Semaphore>,
    /// A `CacheHold` has suspended eviction.
    cache_held: AtomicBool,
    cache_signal: Condvar,
    /// Cache warming has finished.
    warmed: AtomicBool,
    /// Sequence of the last appended group.
    appended: AtomicU64,
    /// The sequence number up to which the log is fsynced, or `FAILED`. It never falls.
    synced: Progress,
    /// Held during a segment rotation until the seal, and while a large group is appended in pieces. Workers await it.
    rotating: tokio::sync::Mutex<()>,
    /// Held by the one thread that fsyncs the log. This lock is taken before `writer`.
    syncing: Mutex<()>,
    /// An fsync was requested from the sync thread, which waits on `sync_signal`.
    sync_wanted: Mutex<bool>,
    sync_signal: Condvar,
    /// Writes dirty records to the LSM tree.
    flusher: Flusher,
    /// Slows writes down to the flusher's pace.
    pacer: flush::pacer::Pacer,
    /// Runs full compactions of the LSM tree.
    compactor: Compactor,
    /// Reads cold keys.
    loader: Loader,
    stopping: AtomicBool,
}

impl std::fmt::Debug for DiskEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Durable")
            .field("failed", &self.failure.get())
            .finish_non_exhaustive()
    }
}

/// Statistics of the commit log and the LSM tree, for INFO and /metrics.
#[derive(Clone, Debug, Default)]
pub struct DurableReport {
    /// Bytes of log segments on disk.
    pub log_bytes: u64,
    /// Segments on disk.
    pub log_segments: u64,
    /// Sequence of the last group.
    pub log_sequence: u64,
    /// Sequence up to which it is fsynced.
    pub log_synced: u64,
    /// Why writes are refused, if they are.
    pub failed: Option<String>,
    /// Too little room is left on the disk.
    pub disk_full: bool,
    /// Free disk space, at most a second old. `None` before the first check and after a failure.
    pub free_bytes: Option<u64>,
    /// Bytes of the tree on disk.
    pub tree_bytes: u64,
    /// Entries in the tree, superseded ones included.
    pub tree_entries: u64,
    /// Ingestions that compaction has not merged.
    pub tree_unmerged: u64,
    /// A full compaction is running.
    pub tree_compacting: bool,
    /// Ingestions since the start.
    pub drains: u64,
    /// When the last ingestion ended, in wall-clock milliseconds, or 0.
    pub last_drain_ms: u64,
}

impl DiskEngine {
    /// Wakes the thread that syncs.
    fn want_sync(&self) {
        *self.sync_wanted.lock() = true;
        self.sync_signal.notify_one();
    }

    /// Waits until the log is fsynced up to the group `sequence`. Returns false if the log has failed.
    async fn wait_synced(&self, sequence: u64) -> bool {
        self.synced.reached(sequence).await != FAILED
    }

    /// Whether everything appended so far is fsynced.
    pub(crate) fn is_fsynced(&self) -> bool {
        let target = self.appended.load(Ordering::Acquire);
        let synced = self.synced.get();
        synced != FAILED && synced >= target
    }

    /// Waits until everything appended so far is fsynced. Returns false after the timeout, or if the log has failed.
    pub async fn fsynced(&self, timeout: Option<Duration>) -> bool {
        if self.is_fsynced() {
            return true;
        }
        let target = self.appended.load(Ordering::Acquire);
        self.want_sync();
        #[cfg(feature = "simulation")]
        self.simulate_requested_fsync().await;
        let wait = self.wait_synced(target);
        match timeout {
            None => wait.await,
            Some(limit) => tokio::time::timeout(limit, wait).await.unwrap_or(false),
        }
    }

    /// Records a failure of the commit log or the LSM tree. The node then acknowledges no write until it restarts.
    fn fail(&self, reason: &str) {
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
        self.watch_tree();
    }

    /// Checks that the engine accepts writes.
    #[inline]
    pub fn may_write(&self) -> Result<(), &'static str> {
        if is_planted(Wrong::FailedLogAcknowledges) {
            return Ok(());
        }
        if self.failed.load(Ordering::Relaxed) {
            return Err(
                "MISCONF the commit log has failed: writes are refused until the node is \
                        restarted. Nothing was written; see the node's log and `dynamo check`",
            );
        }
        if self.disk_full.load(Ordering::Relaxed) || self.stall.holds_log() {
            return Err(DISK_FULL);
        }
        Ok(())
    }

    /// Like [`Self::may_write`], for a write of `length` bytes. A large write needs twice its size, because the log and
    /// the tree both hold it for a time. The reserve covers small writes.
    #[inline]
    pub fn may_take(&self, length: usize) -> Result<(), &'static str> {
        self.may_write()?;
        let twice = 2 * length as u64;
        if length > LARGE_GROUP_BYTES && !self.claim_room(twice) {
            return Err(DISK_FULL);
        }
        Ok(())
    }

    /// Admits a client's write. `adds`: the command may add data.
    #[inline]
    fn admit(&self, adds: bool, length: usize) -> Result<(), &'static str> {
        match self.may_take(length) {
            Ok(()) if adds && self.disk_limit.is(Admission::Refuse) => Err(disk_limit::OVER_LIMIT),
            // A small write that adds nothing may use the reserve.
            Err(_) if !adds && length <= LARGE_GROUP_BYTES => self.may_remove(),
            result => result,
        }
    }

    /// Checks that the engine accepts deletes. They may use the reserve, because nothing else can free space.
    #[cold]
    pub(crate) fn may_remove(&self) -> Result<(), &'static str> {
        if self.is_log_current() && self.has_room_for(REMOVAL_BYTES) {
            return Ok(());
        }
        // The exemption does not apply, so the delete is treated like any write.
        self.may_write()
    }

    /// Checks that a write from a peer can be merged. It cannot wait like a client's write, because the link carries
    /// other requests too. So it is refused if the flusher is far behind, and the peer delivers it later.
    pub fn may_merge(&self, length: usize) -> Result<(), &'static str> {
        self.may_take(length)?;
        if self.disk_limit.refuses_replica_writes() {
            return Err(disk_limit::OVER_LIMIT);
        }
        self.keeps_up()
    }

    /// Checks that the flusher is not too far behind for writes from peers.
    #[inline]
    fn keeps_up(&self) -> Result<(), &'static str> {
        if self.dirty_bytes() > self.limits.dirty_bytes().saturating_mul(PEER_DIRTY_FACTOR) {
            return Err(
                "MISCONF the disk cannot keep up (see storage.dirty_bytes): nothing was written",
            );
        }
        Ok(())
    }

    /// Whether writes must wait for the flusher or for eviction. False if writes are refused: a failed engine never
    /// catches up, and the client must get the error.
    #[inline]
    pub fn holds_writes(&self) -> bool {
        (self.paces_writes() || self.disk_limit.holds_writes()) && self.may_write().is_ok()
    }

    /// Like [`Self::holds_writes`], for strong writes. The disk limit holds those back one stage later than others.
    fn holds_strong_writes(&self) -> bool {
        self.holds_writes() && (self.paces_writes() || self.disk_limit.is(Admission::HoldStrong))
    }

    /// Whether memory calls for a flush. It starts at half the limit, so that writes can fill the other half meanwhile.
    fn wants_flush(&self) -> bool {
        self.dirty_bytes() > self.limits.dirty_bytes() / 2 || self.limit_wants_flush()
    }

    /// The logical size of the unflushed records.
    fn dirty_bytes(&self) -> u64 {
        let bytes = self.keyspace.sums.dirty_bytes.load(Ordering::Relaxed);
        // Workers and the flusher update the total independently, so it may briefly be negative.
        bytes.max(0).cast_unsigned()
    }

    /// Flushes everything logged so far to the tree.
    pub async fn drain(&self) -> Result<(), String> {
        self.flusher.flush().await
    }

    /// Requests a flush without waiting for it.
    pub fn drain_soon(&self) {
        self.flusher.flush_soon();
    }

    /// When the last ingestion ended; 0: there was none.
    pub fn last_drain(&self) -> WallMs {
        self.flusher.last_drain()
    }

    /// Bytes of log that the tree does not have.
    pub fn undrained(&self) -> u64 {
        self.flusher.unflushed_bytes()
    }

    /// The reason why the commit log or the LSM tree has failed, if one has.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Statistics for INFO and /metrics. Does not block on the disk.
    pub fn report(&self) -> DurableReport {
        let sizes = self.tree.sizes().unwrap_or_default();
        let synced = self.synced.get();
        let free = self.seen_free.load(Ordering::Relaxed);
        let is_free_current = free != FREE_UNKNOWN && self.failure.get().is_none();
        DurableReport {
            log_bytes: self.log_usage.bytes(),
            log_segments: self.log_usage.segments(),
            log_sequence: self.appended.load(Ordering::Relaxed),
            log_synced: if synced == FAILED { 0 } else { synced },
            failed: self.failure.get().cloned(),
            disk_full: self.disk_full.load(Ordering::Relaxed) || self.stall.holds_log(),
            free_bytes: is_free_current.then_some(free),
            tree_bytes: sizes.disk_bytes,
            tree_entries: sizes.entries,
            tree_unmerged: sizes.unmerged_tables,
            tree_compacting: self.compactor.is_running(),
            drains: self.flusher.finished_flushes(),
            last_drain_ms: self.flusher.last_drain().0,
        }
    }

    /// Whether durability is `always`, so that a committed group is also fsynced.
    pub fn fsyncs_each_group(&self) -> bool {
        *self.durability.lock() == Durability::Always
    }

    /// The tree, for walks over cold keys.
    pub fn tree(&self) -> &Arc<dyn Tree> {
        &self.tree
    }

    /// The hash key with which long keys are shortened in the tree.
    pub fn name_key(&self) -> &[u8; 16] {
        &self.name_key
    }

    /// Stops the background threads. Unflushed data stays in the log for the next start.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.want_sync();
        self.flusher.wake();
        self.cache_signal.notify_all();
    }

    fn now(&self) -> WallMs {
        self.clock.wall()
    }

    /// The time that has surely passed, even if the wall clock is in doubt. The sweep, a background scan of the LSM
    /// tree, may remove what has expired by then.
    fn certain_time(&self) -> WallMs {
        self.keyspace.clock.certain(self.now())
    }
}
