//! The flusher: the only thread that writes to the LSM tree. It seals the current log segment, collects the dirty
//! records partition by partition (the tree's key order), and ingests them. It deletes the sealed segments only after
//! the ingestion is durable.
//!
//! One such round is a *flush*; INFO and the metrics call it a *drain*. Its *ingestion* adds one sorted *run* to the
//! tree, and compaction merges the runs. A flush starts when a caller asks for one, when the log or the dirty records
//! are large, or when `schedule` says so. Between flushes, the thread advances the *sweep*, which removes dead records
//! from the tree.
//!
//! A *tick* (`tend_tree`) runs the tree's housekeeping, which deletes the files that compaction has replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::compactor::{BUSY_PERCENT, REST_PERCENT};
use super::schedule::{INGEST_BYTES, MassDelete, Observed, Schedule};
use super::sweep::{DeadCells, Walk};
use crate::node::storage::DiskEngine;
use crate::protocol::disk_limit::Admission;
use crate::store::tree::TreeSizes;
use crate::types::{PartitionId, WallMs};

/// With this many unmerged runs in the tree, the flusher waits for compaction if memory allows. The tree also has a
/// hard limit, at which writers wait.
const UNMERGED_MAX: u64 = 24;

/// How long SAVE and shutdown wait for a tree that can take no more runs.
const MERGE_WAIT: Duration = Duration::from_secs(5);

/// How long the thread sleeps when it has nothing to do.
const STEP: Duration = Duration::from_millis(100);

/// A node is idle after this long without dirty records.
const REST_AFTER: Duration = Duration::from_mins(1);

/// The ticks that the tree needs to delete its old files after a compaction.
const SETTLING_TICKS: u32 = 4;

type Waiter = oneshot::Sender<Result<(), String>>;

/// The state that the flusher thread shares with the workers.
pub(in crate::node::storage) struct Flusher {
    /// Bytes appended to the log since the last ingestion began.
    pub(super) pending: AtomicU64,
    /// The log bytes that the running ingestion covers.
    pub(in crate::node::storage) flushing_bytes: AtomicU64,
    /// The callers that have requested a flush that has not begun yet.
    waiters: Mutex<Vec<Waiter>>,
    /// Waiters for the ingestion under way.
    served: Mutex<Vec<Waiter>>,
    /// Wakes the thread. It waits with the lock of `waiters`.
    signal: Condvar,
    /// The number of finished flushes.
    pub(in crate::node::storage) finished_flushes: AtomicU64,
    /// See [`DiskEngine::tree_version`].
    pub(super) tree_version: AtomicU64,
    /// When the last flush ended, in wall-clock milliseconds, or 0.
    pub(in crate::node::storage) last_drain: AtomicU64,
    /// The epoch of the running ingestion, or 0 if there is none. Collected entries carry this tag, and the cache does
    /// not evict them while it is current.
    pub(in crate::node::storage) epoch: AtomicU8,
    /// The tree may hold tombstones or expiring records, so the sweep must scan it.
    pub(in crate::node::storage) needs_sweep: AtomicBool,
    /// The tree has had *cells*, the elements of large collections. Each flush stores this for the next start.
    pub(in crate::node::storage) has_had_cells: AtomicBool,
    /// The progress of the sweep.
    pub(in crate::node::storage) walk: Mutex<Walk>,
    /// The cells, and the keys deleted by FLUSHDB, that the sweep has discarded. `detect_mass_delete` takes the count.
    pub(super) swept: AtomicU64,
    /// Held during each step of the sweep. It has the cells that the sweep has yet to delete.
    pub(in crate::node::storage) sweeping: Mutex<DeadCells>,
    /// The released partitions that the running ingestion deletes, each with its release number. See `released`.
    pub(in crate::node::storage) emptied: Mutex<Vec<(PartitionId, u64)>>,
    /// The keys of the released partitions that the tree still has.
    pub(super) released_keys: AtomicU64,
}

impl Flusher {
    /// `sweep` and `cells` are the initial values of `needs_sweep` and `has_had_cells`.
    pub(in crate::node::storage) fn new(partitions: u16, sweep: bool, cells: bool) -> Self {
        Self {
            pending: AtomicU64::new(0),
            flushing_bytes: AtomicU64::new(0),
            waiters: Mutex::default(),
            served: Mutex::default(),
            signal: Condvar::new(),
            finished_flushes: AtomicU64::new(0),
            tree_version: AtomicU64::new(0),
            last_drain: AtomicU64::new(0),
            epoch: AtomicU8::new(0),
            needs_sweep: AtomicBool::new(sweep),
            has_had_cells: AtomicBool::new(cells),
            walk: Mutex::new(Walk::new(partitions, sweep)),
            swept: AtomicU64::new(0),
            sweeping: Mutex::default(),
            emptied: Mutex::default(),
            released_keys: AtomicU64::new(0),
        }
    }

    /// Counts an appended group, and wakes the flusher if a flush is now due.
    #[inline]
    pub(in crate::node::storage) fn note_appended(&self, bytes: usize) {
        let before = self.pending.fetch_add(bytes as u64, Ordering::Relaxed);
        if before < INGEST_BYTES && before + bytes as u64 >= INGEST_BYTES {
            self.signal.notify_one();
        }
    }

    /// Requests a flush, and waits until the tree has everything that was logged before the call.
    pub(in crate::node::storage) async fn flush(&self) -> Result<(), String> {
        let (sender, receiver) = oneshot::channel();
        self.waiters.lock().push(sender);
        self.signal.notify_one();
        receiver
            .await
            .unwrap_or_else(|_| Err("ERR the flusher has stopped".to_owned()))
    }

    /// Requests a flush without waiting for it.
    pub(in crate::node::storage) fn flush_soon(&self) {
        let (sender, _nobody) = oneshot::channel();
        self.waiters.lock().push(sender);
        self.signal.notify_one();
    }

    /// Assigns the current waiters to the next ingestion. Returns false if there are none.
    pub(in crate::node::storage) fn serve_waiters(&self) -> bool {
        let waiters = std::mem::take(&mut *self.waiters.lock());
        let is_asked = !waiters.is_empty();
        *self.served.lock() = waiters;
        is_asked
    }

    /// Answers the waiters for the ingestion under way.
    pub(in crate::node::storage) fn answer(&self, result: &Result<(), String>) {
        for waiter in self.served.lock().drain(..) {
            // A waiter that is gone needs no answer.
            let _ = waiter.send(result.clone().map_err(|reason| format!("ERR {reason}")));
        }
    }

    /// Sends an error to the waiters of both the running ingestion and the next one.
    pub(in crate::node::storage) fn answer_all(&self, reason: &str) {
        let mut later = std::mem::take(&mut *self.waiters.lock());
        self.served.lock().append(&mut later);
        self.answer(&Err(reason.to_owned()));
    }

    pub(in crate::node::storage) fn wake(&self) {
        self.signal.notify_all();
    }

    /// Waits after a failed flush, for one second or until the next request.
    fn pause(&self) {
        let mut waiters = self.waiters.lock();
        if waiters.is_empty() {
            self.signal.wait_for(&mut waiters, Duration::from_secs(1));
        }
    }

    pub(in crate::node::storage) fn finished_flushes(&self) -> u64 {
        self.finished_flushes.load(Ordering::Relaxed)
    }

    pub(in crate::node::storage) fn last_drain(&self) -> WallMs {
        WallMs(self.last_drain.load(Ordering::Relaxed))
    }

    /// Restarts the sweep, because the tree holds records that a FLUSHDB has deleted.
    pub(in crate::node::storage) fn sweep_all(&self) {
        let mut walk = self.walk.lock();
        walk.restart_everywhere();
        // The flag is set under the walk's lock, under which the end of a scan clears it. So no request is lost.
        self.needs_sweep.store(true, Ordering::Release);
    }

    /// Like [`Self::sweep_all`], without pauses between the steps.
    pub(in crate::node::storage) fn sweep_urgently(&self) {
        let mut walk = self.walk.lock();
        walk.restart_everywhere();
        walk.is_urgent = true;
        self.needs_sweep.store(true, Ordering::Release);
    }

    pub(in crate::node::storage) fn is_sweep_urgent(&self) -> bool {
        self.walk.lock().is_urgent
    }

    /// Bytes of log that wait for the next ingestion.
    pub(super) fn pending(&self) -> u64 {
        self.pending.load(Ordering::Relaxed)
    }

    /// Bytes of log that the tree does not have.
    pub(in crate::node::storage) fn unflushed_bytes(&self) -> u64 {
        // Bytes move from `pending` to `flushing_bytes`. Reading them in the opposite order could miss some.
        let pending = self.pending.load(Ordering::Acquire);
        pending + self.flushing_bytes.load(Ordering::Acquire)
    }
}

impl DiskEngine {
    /// Rises once the tree has the records of a flush, and before the cache may evict them.
    pub(in crate::node) fn tree_version(&self) -> u64 {
        self.flusher.tree_version.load(Ordering::Acquire)
    }

    /// The flusher thread. Until the node stops, it waits up to a `STEP` for work, and then either flushes or takes a
    /// step of the sweep.
    pub(in crate::node::storage) fn run_flusher_thread(self: &Arc<Self>) {
        let started = self.clock.now();
        let mut schedule = Schedule::default();
        let mut mass_delete = MassDelete::default();
        // From this time on, the node counts as idle and compacts eagerly.
        let mut idle_from = REST_AFTER;
        // Many keys were deleted, so the next compaction would free much space.
        let mut frees_space = false;
        // The sweep goes on without a pause.
        let mut keeps_sweeping = false;
        while !self.stopping.load(Ordering::Acquire) {
            let flusher = &self.flusher;
            let is_due = flusher.pending() >= INGEST_BYTES && self.tree_has_room();
            let mut waiters = flusher.waiters.lock();
            let has_work = std::mem::take(&mut keeps_sweeping) || is_due || !waiters.is_empty();
            if !has_work {
                flusher.signal.wait_for(&mut waiters, STEP);
            }
            drop(waiters);
            let is_asked = flusher.serve_waiters();
            let now = self.clock.now().duration_since(started);
            frees_space |= self.detect_mass_delete(&mut mass_delete, now);

            let is_full = self.is_any_buffer_full();
            if self.has_dirty_records() {
                idle_from = now + REST_AFTER;
            }
            let seen = self.observe(now, frees_space);
            let can_flush = || self.is_dirty() && self.tree_has_room();
            if is_asked || (can_flush() && (is_full || schedule.take_turn(seen))) {
                schedule.flushed(now);
                self.flush_and_compact(is_asked, &mut frees_space);
                self.sweep_between_flushes();
            } else {
                self.tend_tree();
                let has_swept = self.may_sweep() && self.sweep_step() > 0;
                keeps_sweeping = has_swept && flusher.walk.lock().skips_pause();
                if now >= idle_from {
                    self.compact_past(REST_PERCENT);
                    idle_from = now + REST_AFTER;
                }
            }
        }
    }

    /// Whether a flush cannot wait for the schedule: the log is large, the dirty records near the limit at which
    /// writers block, or released partitions have many deletes waiting.
    fn is_any_buffer_full(&self) -> bool {
        self.flusher.pending() >= INGEST_BYTES || self.wants_flush() || !self.has_room_for_release()
    }

    /// Runs one flush, compacts the tree if it has enough garbage, and answers the waiters.
    ///
    /// After a requested flush (`is_asked`), a small tree is compacted before the answer. After any other, compaction
    /// runs in the background. It uses the lower threshold on a full disk, and once after a mass delete
    /// (`frees_space`).
    fn flush_and_compact(self: &Arc<Self>, is_asked: bool, frees_space: &mut bool) {
        let result = self.wait_for_tree().and_then(|()| self.ingest_dirty());
        if result.is_ok() && !is_asked {
            let is_eager = std::mem::take(frees_space) || self.disk_full.load(Ordering::Acquire);
            self.compact_past(if is_eager { REST_PERCENT } else { BUSY_PERCENT });
            // Under steady load there is no idle step, and only ticks delete merged tables.
            self.tend_tree();
        } else if result.is_ok() {
            self.compact_if_small();
            self.delete_replaced_files();
        }
        let result = result.map(drop);
        self.flusher.answer(&result);
        if result.is_err() {
            self.flusher.pause();
        }
    }

    /// Gives an urgent scan one step, even if the next flush is due. Writes that the disk limit admits can keep a flush
    /// due until the scan has made room.
    pub(in crate::node::storage) fn sweep_between_flushes(&self) {
        if self.flusher.is_sweep_urgent() && self.is_log_current() && self.may_sweep() {
            self.sweep_step();
        }
    }

    /// The sweep's deletes of cells add runs, so it needs a tree that can take them.
    fn may_sweep(&self) -> bool {
        self.tree.is_ready() && !self.stall.holds_log() && !self.disk_limit.is_rewriting()
    }

    /// Whether writes are refused because the disk is full or at `storage.max_disk`.
    pub(super) fn lacks_space(&self) -> bool {
        self.disk_full.load(Ordering::Acquire) || self.disk_limit.is(Admission::Refuse)
    }

    /// The inputs of the schedule.
    fn observe(&self, now: Duration, frees_space: bool) -> Observed {
        let flusher = &self.flusher;
        let lacks_space = self.lacks_space() || self.holds_writes();
        // The first flush comes early. A replayed log is not counted as pending, so repeated crashes could otherwise
        // make it grow.
        let is_first = flusher.finished_flushes() == 0;
        let has_released = flusher.released_keys.load(Ordering::Relaxed) > 0;
        Observed {
            now,
            log_bytes: flusher.pending(),
            dirty_bytes: self.dirty_bytes(),
            tree_bytes: self.tree.sizes().map_or(0, |sizes| sizes.data_bytes),
            is_awaited: frees_space || lacks_space || is_first || has_released,
        }
    }

    /// Gives the detector the key count. Returns true once when a mass delete has ended, and tells the compactor its
    /// size.
    fn detect_mass_delete(&self, detector: &mut MassDelete, now: Duration) -> bool {
        if !detector.wants_observation(now) {
            return false;
        }
        let Ok(sizes) = self.tree.sizes() else {
            return false;
        };
        let keys = self.writer.lock().counts.total();
        let swept = self.flusher.swept.swap(0, Ordering::Relaxed);
        let deleted = detector.observe(now, keys, swept, sizes.entries);
        self.compactor.note_deleted(deleted.unwrap_or(0));
        deleted.is_some()
    }

    /// Waits a limited time until the tree can take an ingestion.
    fn wait_for_tree(&self) -> Result<(), String> {
        for _ in 0..MERGE_WAIT.as_millis() / STEP.as_millis() {
            // Waiting helps neither a failed node nor a disk without room for the flush. The ingestion reports both.
            let is_futile = || self.failure().is_some() || !self.has_room_for(0);
            if self.tree.is_ready() || is_futile() {
                return Ok(());
            }
            self.tend_tree();
            std::thread::sleep(STEP);
        }
        Err(
            "the tree is waiting for compaction or for disk space; the data is safe in the log"
                .to_owned(),
        )
    }

    /// Runs the tree's housekeeping a few times, so that it deletes the files that a compaction has replaced.
    fn delete_replaced_files(&self) {
        const PAUSE: Duration = Duration::from_millis(20);
        for _ in 0..SETTLING_TICKS {
            self.tend_tree();
            let mut waiters = self.flusher.waiters.lock();
            self.flusher.signal.wait_for(&mut waiters, PAUSE);
        }
    }

    /// Whether there is anything to flush. The log's size is not enough, because the sweep dirties the keys that
    /// FLUSHDB has deleted without logging them.
    pub(in crate::node::storage) fn is_dirty(&self) -> bool {
        self.has_dirty_records() || self.flusher.pending() > 0
    }

    /// Distinguishes an idle node from a busy one. The log cannot, because an idle node still logs clock leases.
    fn has_dirty_records(&self) -> bool {
        self.keyspace.sums.dirty_bytes.load(Ordering::Relaxed) > 0
    }

    /// Whether a flush may start. It waits for a lagging compaction only until writes are slowed down.
    fn tree_has_room(&self) -> bool {
        let keeps_up = |sizes: TreeSizes| sizes.unmerged_tables < UNMERGED_MAX;
        // The disk needs room for the unflushed records and no more (0). The log must have no backlog from a full disk.
        let can_start = self.tree.is_ready() && self.has_room_for(0) && !self.stall.holds_log();
        can_start && (self.is_behind() || self.tree.sizes().is_ok_and(keeps_up))
    }
}
