//! The disk engine. A write goes to the commit log first and to the LSM tree later (Dynamo paper, section 6.1).
//!
//! ```text
//!  commands ──► table ──► stage ──► commit log ──► acknowledgement
//!                 │                     │
//!                 └── dirty records ────┼──► applier ──► ordered tree ──► log segments go
//!                 ▲                     │
//!                 └──── loader ◄── cold keys
//! ```
//!
//! What is always true: a write is in the log as durably as `storage.durability` says before it is
//! acknowledged; a record is in the table, dirty, until a durable ingestion holds it; a segment goes
//! only after that. Once log or tree has failed, nothing is acknowledged until a restart. A full disk
//! is not a failure: see `room`.

mod cache;
mod cells;
mod data_dir;
mod disk_full;
mod flush;
mod limits;
mod load;
mod metadata;
mod recovery;
pub(crate) mod retire;
#[cfg(feature = "simulation")]
mod simulated;
#[cfg(test)]
mod tests;
pub(super) mod wal;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::{Semaphore, watch};

pub use cache::CacheHold;
pub(super) use cells::{Gathered, Makings, unflushed};
pub use data_dir::Storage;
pub(crate) use load::load_batch::{LoadBatch, Searches};
pub use recovery::rebuild_tree::{adopt, read_through, salvage};
pub use recovery::salvage::{Checked, Mended, check, mend, open_directory, open_patiently};
pub use recovery::startup::{DurableConfig, OpenError, open};

use self::flush::compactor::Compactor;
use self::load::loader::Loader;
use self::metadata::counts::Counts;
use super::keyspace::Keyspace;
use crate::config::Durability;
use crate::env::Clock;
use crate::store::disk::NodeDisk;
use crate::store::high_water::HighWater;
use crate::store::lock::DirectoryLock;
use crate::store::log::{Extent, Log};
use crate::store::tree::Tree;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{ActorIndex, WallMs};
use flush::flusher::Applier;
use metadata::watermarks::Known;
use wal::batch::Change;

/// A longer group is written in pieces, between which others have their turn: in one piece it would keep
/// them waiting for several milliseconds.
const LARGE_GROUP_BYTES: usize = 4 << 20;

/// Operations of other nodes are refused beyond so many times the bound at which this node's own clients wait: one
/// ingestion may be under way, and as much may come meanwhile.
const MERGED_BEYOND: u64 = 2;

const DISK_FULL: &str = "MISCONF the disk is nearly full (see storage.reserve_bytes): writes are \
                         refused until there is room. Nothing was written";

/// What the log's lock guards: the log, and what its entries have added up to so far.
struct Writer {
    log: Log<NodeDisk>,
    counts: Counts,
    known: Known,
}

/// Log, table's shadow and tree of one node.
pub struct Durable {
    keyspace: Arc<Keyspace>,
    clock: Clock,
    durability: Mutex<Durability>,
    writer: Mutex<Writer>,
    extent: Arc<Extent>,
    /// Kept for as long as the node lives.
    _lock: Option<Arc<DirectoryLock>>,
    disk: NodeDisk,
    tree: Arc<dyn Tree>,
    high_water: Mutex<HighWater<NodeDisk>>,
    name_key: [u8; 16],
    failure: OnceLock<String>,
    failed: AtomicBool,
    directory: PathBuf,
    /// The next start is to read all of the tree, and will know it.
    noted: AtomicBool,
    disk_full: AtomicBool,
    delegation: wal::syncer::Delegation,
    stall: disk_full::Stall,
    reserve_bytes: u64,
    log_first: Duration,
    /// Bytes logged since free space was last looked at.
    unwatched: AtomicU64,
    /// What it was then; `u64::MAX`: nobody has looked yet.
    seen_free: AtomicU64,
    pub(crate) limits: limits::Limits,
    cache_park: Mutex<()>,
    /// Whose turn it is to hold the cache, and whether it is held: see [`CacheHold`].
    cache_turn: Arc<Semaphore>,
    cache_held: AtomicBool,
    cache_signal: Condvar,
    /// What is on the disk was read into the table once, as far as it had room.
    warmed: AtomicBool,
    /// Sequence of the last appended group.
    appended: AtomicU64,
    /// Sequence up to which the log is fsynced, for whoever waits.
    synced: watch::Sender<u64>,
    rotating: Mutex<()>,
    /// Held by the one thread that fsyncs the log. Comes before the log's lock.
    syncing: Mutex<()>,
    sync_wanted: Mutex<bool>,
    sync_signal: Condvar,
    applier: Applier,
    compactor: Compactor,
    loader: Loader,
    stopping: AtomicBool,
}

impl std::fmt::Debug for Durable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Durable")
            .field("failed", &self.failure.get())
            .finish_non_exhaustive()
    }
}

/// What INFO and /metrics show of log and tree.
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
    /// How much was left within the last second; `None`: nobody looks, since all has just begun or has failed.
    pub free_bytes: Option<u64>,
    /// Bytes of the tree on disk.
    pub tree_bytes: u64,
    /// Entries in the tree, superseded ones included.
    pub tree_entries: u64,
    /// Ingestions that compaction has not merged.
    pub tree_unmerged: u64,
    /// The tree is being rewritten, to be rid of superseded entries.
    pub tree_compacting: bool,
    /// Ingestions since the start.
    pub drains: u64,
    /// Wall milliseconds of the end of the last one; 0: none yet.
    pub last_drain_ms: u64,
}

impl Durable {
    /// Wakes the thread that syncs.
    fn want_sync(&self) {
        *self.sync_wanted.lock() = true;
        self.sync_signal.notify_one();
    }

    /// Waits until the log is fsynced up to a group. False: it failed.
    async fn wait_synced(&self, sequence: u64) -> bool {
        let mut synced = self.synced.subscribe();
        // The sender lives as long as self; an error cannot be.
        let reached = synced.wait_for(|at| *at >= sequence || *at == FAILED).await;
        reached.is_ok_and(|at| *at != FAILED)
    }

    /// Waits until everything appended so far is fsynced. False: time is up, or the log failed.
    pub async fn fsynced(&self, timeout: Option<Duration>) -> bool {
        let target = self.appended.load(Ordering::Acquire);
        self.want_sync();
        let wait = self.wait_synced(target);
        match timeout {
            None => wait.await,
            Some(limit) => tokio::time::timeout(limit, wait).await.unwrap_or(false),
        }
    }

    /// Log or tree has failed: from now on nothing is acknowledged.
    fn fail(&self, reason: &str) {
        if self.failure.set(reason.to_owned()).is_ok() {
            tracing::error!(
                reason,
                "the commit log or LSM tree has failed: writes are refused until a restart, and reads continue. \
                 Check the disk, then restart; `dynamo check --data-dir` reports the state of the data"
            );
        }
        self.failed.store(true, Ordering::Release);
        self.synced.send_replace(FAILED);
        self.watch_tree();
    }

    /// May a write be taken?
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

    /// The same of one that is so long. It will be on the disk twice, in the log and in the tree, before the log lets go
    /// of it; for short ones something is held in reserve.
    #[inline]
    pub fn may_take(&self, length: usize) -> Result<(), &'static str> {
        self.may_write()?;
        let twice = 2 * length as u64;
        if length > LARGE_GROUP_BYTES && !self.has_room_for(self.reserve_bytes + twice) {
            return Err(DISK_FULL);
        }
        Ok(())
    }

    /// May what another node sends be merged? Links carry more than writes, so that it cannot wait as a client's write
    /// does: where the tree is far behind it is refused as by a full disk, and that node gives it back later.
    pub fn may_merge(&self, length: usize) -> Result<(), &'static str> {
        self.may_take(length)?;
        if self.dirty_bytes() > self.limits.dirty_bytes().saturating_mul(MERGED_BEYOND) {
            return Err(
                "MISCONF the disk cannot keep up (see storage.dirty_bytes): nothing was written",
            );
        }
        Ok(())
    }

    /// Must writes wait for the applier? Not where none is taken: what has failed catches up with
    /// nothing, and whoever writes is to hear of it.
    #[inline]
    pub fn holds_writes(&self) -> bool {
        self.is_behind() && self.may_write().is_ok()
    }

    /// Is there more that the tree does not have than `storage.dirty_bytes` allows?
    pub fn is_behind(&self) -> bool {
        self.dirty_bytes() > self.limits.dirty_bytes()
    }

    /// Logical bytes of what the table has and the tree lacks.
    fn dirty_bytes(&self) -> u64 {
        let bytes = self.keyspace.sums.dirty_bytes.load(Ordering::Relaxed);
        // Workers add to it and the applier takes from it, each when it is done: for a moment it may be below zero.
        bytes.max(0).cast_unsigned()
    }

    /// Brings everything logged so far into the tree.
    pub async fn drain(&self) -> Result<(), String> {
        self.applier.drain().await
    }

    /// The same, without waiting.
    pub fn drain_soon(&self) {
        self.applier.drain_soon();
    }

    /// When the last ingestion ended; 0: there was none.
    pub fn last_drain(&self) -> WallMs {
        self.applier.last_drain()
    }

    /// Bytes of log that the tree does not have.
    pub fn undrained(&self) -> u64 {
        self.applier.undrained()
    }

    /// Has the log failed, and why?
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// For INFO and /metrics: waits for no disk.
    pub fn report(&self) -> DurableReport {
        let sizes = self.tree.sizes().unwrap_or_default();
        let synced = *self.synced.borrow();
        let free = self.seen_free.load(Ordering::Relaxed);
        let is_watched = free < u64::MAX && self.failure.get().is_none();
        DurableReport {
            log_bytes: self.extent.bytes(),
            log_segments: self.extent.segments(),
            log_sequence: self.appended.load(Ordering::Relaxed),
            log_synced: if synced == FAILED { 0 } else { synced },
            failed: self.failure.get().cloned(),
            disk_full: self.disk_full.load(Ordering::Relaxed) || self.stall.holds_log(),
            free_bytes: is_watched.then_some(free),
            tree_bytes: sizes.disk_bytes,
            tree_entries: sizes.entries,
            tree_unmerged: sizes.unmerged_tables,
            tree_compacting: self.compactor.is_running(),
            drains: self.applier.drains(),
            last_drain_ms: self.applier.last_drain().0,
        }
    }

    /// With `always` what is committed is fsynced.
    pub fn fsyncs_each_group(&self) -> bool {
        *self.durability.lock() == Durability::Always
    }

    /// The tree, for walks over cold keys.
    pub fn tree(&self) -> &Arc<dyn Tree> {
        &self.tree
    }

    /// The key that names long keys in the tree.
    pub fn name_key(&self) -> &[u8; 16] {
        &self.name_key
    }

    /// Ends the threads. What is not drained stays in the log, for the next start.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        self.want_sync();
        self.applier.wake();
        self.cache_signal.notify_all();
    }

    fn now(&self) -> WallMs {
        self.clock.wall()
    }
}

/// The value of `synced` once the log has failed: no sequence gets there.
const FAILED: u64 = u64::MAX;

/// Changes as the log's counts take them.
fn is_void(change: &Change, flushed: &[crate::version::Floor], actor: ActorIndex) -> bool {
    flushed
        .get(usize::from(change.database.0))
        .and_then(|marker| marker.get(actor))
        .is_some_and(|at| change.at <= at)
}
