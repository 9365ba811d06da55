//! Fsyncs the commit log.
//!
//! One fsync runs at a time, and covers every group appended before it began. With `always`, the committing worker
//! fsyncs on its own thread, or waits for the running fsync and checks again. After a slow fsync, workers delegate the
//! next one to the sync thread and keep serving.
//!
//! The sync thread also handles the `everysec` fsync, segment rotation, the clock's lease, the high-water mark and the
//! check of free space.
//!
//! - The *lease* is a logged ceiling for the hybrid clock. The clock stays below it, so a restart reuses no time.
//! - The *high-water mark* is a file that says how far the log was fsynced. It reveals a truncated log.
//! - The *backlog* holds the groups that a full disk has not taken yet.
//! - `synced` holds the sequence number of the last durable group, or `FAILED`.
//!
//! Locks are taken in the order `rotating`, `syncing` (held during an fsync), `writer` (the log's lock).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;

use crate::config::Durability;
use crate::node::status::stats::SLOW_DISK_US;
use crate::node::storage::metadata::clock_mark::ClockMark;
use crate::node::storage::metadata::meta;
use crate::node::storage::{DiskEngine, FAILED, Writer};
use crate::store::disk::{Disk as _, is_out_of_room};
use crate::store::log::{LogError, Synced};
use crate::types::Hlc;

const SECOND: Duration = Duration::from_secs(1);

/// Publishing this sequence number only wakes the waiters, because `synced` never falls.
const NO_PROGRESS: u64 = 0;

/// Decides whether a worker leaves its fsync to the sync thread.
#[derive(Debug, Default)]
pub(in crate::node::storage) struct Delegation {
    /// The last fsync was slow.
    is_slow: AtomicBool,
    /// The sync thread is running.
    has_thread: AtomicBool,
}

impl Delegation {
    fn is_on(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed) && self.has_thread.load(Ordering::Acquire)
    }
}

impl DiskEngine {
    /// Runs until the node stops.
    pub(in crate::node::storage) fn run_sync_thread(self: &Arc<Self>) {
        let mut last_housekeeping = self.clock.now();
        self.delegation.has_thread.store(true, Ordering::Release);
        while !self.stopping.load(Ordering::Acquire) && !self.failed.load(Ordering::Acquire) {
            let mut wanted = self.sync_wanted.lock();
            let due = last_housekeeping + SECOND;
            if !*wanted {
                self.sync_signal.wait_until(&mut wanted, due);
            }
            let asked = std::mem::take(&mut *wanted);
            drop(wanted);
            let now = self.clock.now();
            let second_is_over = now >= due;
            if second_is_over {
                last_housekeeping = now;
            }
            if let Err(reason) = self.sync_once(asked, second_is_over) {
                self.fail(&reason);
            }
        }
        // Workers that wait for this thread fsync by themselves now.
        self.delegation.has_thread.store(false, Ordering::Release);
        self.publish_synced(NO_PROGRESS);
    }

    /// Runs the sync thread's periodic work, for a node without threads.
    pub fn each_second(&self) {
        let asked = std::mem::take(&mut *self.sync_wanted.lock());
        let second_is_over = true;
        if !self.failed.load(Ordering::Acquire)
            && let Err(reason) = self.sync_once(asked, second_is_over)
        {
            self.fail(&reason);
        }
    }

    /// One step of the sync thread. It fsyncs if a caller has `asked`, and does the periodic work once a second.
    pub(in crate::node::storage) fn sync_once(
        &self,
        asked: bool,
        second_is_over: bool,
    ) -> Result<(), String> {
        if second_is_over {
            self.housekeeping(asked)?;
        } else if asked {
            self.sync_now()?;
        }
        Ok(())
    }

    /// The work of each second: checks the disk, renews the lease, rotates a full segment, fsyncs and raises the
    /// high-water mark.
    fn housekeeping(&self, asked: bool) -> Result<(), String> {
        let mut needs_sync = asked || *self.durability.lock() != Durability::Os;
        self.watch_disk();
        self.watch_tree();
        // Write the backlog first, because no lease can be logged while it waits.
        self.resume_log()?;
        let wanted = self.keyspace.clock.wanted_lease(self.now());
        if let Some(ceiling) = wanted.filter(|_| !self.stall.holds_log()) {
            // A lease is fsynced under any durability, so the mark can follow.
            needs_sync |= self.write_lease(ceiling)?;
        }
        // Do not split a large group across segments. A skipped or failed rotation is retried in a second.
        if self.rotating.try_lock().is_ok() && self.writer.lock().log.is_full() {
            let _ = self.rotate(|_| ());
        }
        if !needs_sync {
            // No thread waits for the node's own entries, which may have found the turn taken.
            return self.write_unless_full(None).map_err(|it| it.to_string());
        }
        let synced = self.sync_now()?;
        // The mark never falls, so 0 leaves its other half, the last flushed segment, as it is.
        match self.high_water.lock().record(synced, 0) {
            // A copy-on-write file system needs room to overwrite. The mark may lag.
            Err(error) if is_out_of_room(&error) => Ok(()),
            recorded => recorded.map_err(|error| error.to_string()),
        }
    }

    /// Makes a group durable, by fsyncing or by waiting for another thread's fsync. Returns false if the log has
    /// failed.
    pub(super) async fn sync_through(&self, sequence: u64) -> bool {
        loop {
            // Subscribe before trying the lock, so that its holder's notification is not missed.
            let raised = self.synced.next_raise();
            let at = self.synced.get();
            if at == FAILED {
                return false;
            }
            if at >= sequence {
                return true;
            }
            if self.delegation.is_on() {
                self.want_sync();
            } else if let Some(guard) = self.syncing.try_lock() {
                let result = self.sync_holding(&guard);
                drop(guard);
                match result {
                    Ok(synced) => self.publish_synced(synced.sequence),
                    Err(reason) => self.fail(&reason),
                }
                continue;
            }
            // Another thread fsyncs. It may have begun before this group was appended, so check again afterwards.
            raised.await;
        }
    }

    /// Fsyncs everything appended so far, except a backlog, without holding the log's lock.
    pub(in crate::node::storage) fn sync_now(&self) -> Result<Synced, String> {
        self.write_unless_full(None).map_err(|it| it.to_string())?;
        let guard = self.syncing.lock();
        let result = self.sync_holding(&guard);
        drop(guard);
        if let Ok(synced) = &result {
            self.publish_synced(synced.sequence);
        }
        result
    }

    /// Writes all that is queued, or leaves it to `resume_log`.
    fn write_unless_full(&self, syncing: Option<&MutexGuard<'_, ()>>) -> Result<(), LogError> {
        (self.write_queued(syncing)).or_else(|error| error.queued().map(drop))
    }

    /// Fsyncs under the `syncing` lock, unless all groups are durable already. The caller must publish the result after
    /// it releases the lock, so that waiters retry.
    fn sync_holding(&self, _guard: &MutexGuard<'_, ()>) -> Result<Synced, String> {
        let handle = self.writer.lock().log.sync_handle();
        let durable = self.synced.get();
        if durable != FAILED && durable >= handle.synced().sequence {
            return Ok(handle.synced());
        }
        let started: Instant = self.clock.now();
        let synced = handle.sync().map_err(|error| error.to_string())?;
        let took = self.clock.now().duration_since(started);
        let is_slow = took >= Duration::from_micros(SLOW_DISK_US);
        self.delegation.is_slow.store(is_slow, Ordering::Relaxed);
        if took > SECOND {
            tracing::warn!(
                millis = took.as_millis() as u64,
                "slow fsync of the commit log"
            );
        }
        Ok(synced)
    }

    /// Wakes all waiters, even without progress: a worker with a later group must learn that the lock is free.
    pub(in crate::node::storage) fn publish_synced(&self, sequence: u64) {
        // Invariant 3: no later fsync replaces the mark of a failure.
        const { assert!(FAILED == u64::MAX) };
        self.synced.raise(sequence);
    }

    /// Persists a clock lease up to `ceiling`, and waits for the fsync.
    pub fn lease(&self, ceiling: Hlc) {
        self.lease_for(ceiling, Hlc(0));
    }

    /// Like [`Self::lease`], so that the clock can advance to a peer's `time`. A full disk cannot take the lease, so
    /// `unleased` remembers the time, and the clock reaches it before writes resume.
    pub(crate) fn lease_for(&self, ceiling: Hlc, time: Hlc) {
        let mut unleased = self.stall.unleased.lock();
        *unleased = time.max(*unleased);
        if !self.stall.holds_log()
            && let Err(reason) = self.write_lease(ceiling)
        {
            self.fail(&reason);
        }
    }

    /// Makes a lease durable, and raises the clock's limit. Returns false if the disk is full.
    pub(in crate::node::storage) fn write_lease(&self, ceiling: Hlc) -> Result<bool, String> {
        let mark = ClockMark::now(&self.keyspace, ceiling, self.now());
        match self.append_own(&mark.entries(), |_| {}) {
            // The fsync falls short if the lease was queued, and the disk has filled up since.
            Ok(sequence) if self.sync_now()?.sequence >= sequence => {}
            Ok(_) | Err(LogError::Full(_)) => return Ok(false),
            Err(error) => return Err(error.to_string()),
        }
        self.keyspace.clock.granted(ceiling);
        Ok(true)
    }

    /// Seals the current segment and starts the next, without I/O under the log's lock. `capture` reads the log's
    /// totals at the seal. Returns the sealed segment. An error either fails the node or changes nothing.
    pub(in crate::node::storage) fn rotate<T>(
        &self,
        capture: impl FnOnce(&Writer) -> T,
    ) -> Result<(u64, T), String> {
        self.try_rotate(capture).map_err(|error| {
            let reason = error.to_string();
            match error {
                // These two errors have changed nothing. Workers that found `syncing` taken must be woken.
                LogError::Full(_) => self.publish_synced(NO_PROGRESS),
                LogError::Io(_) => {
                    tracing::warn!(reason, "failed to start a new log segment; will retry");
                    self.publish_synced(NO_PROGRESS);
                }
                _ => self.fail(&reason),
            }
            reason
        })
    }

    fn try_rotate<T>(&self, capture: impl FnOnce(&Writer) -> T) -> Result<(u64, T), LogError> {
        // The simulator runs this in a runtime, where tokio forbids `blocking_lock`. There the lock is always free.
        let rotating = (self.rotating.try_lock()).unwrap_or_else(|_| self.rotating.blocking_lock());
        let syncing = self.syncing.lock();
        let rotation = self.writer.lock().log.rotation()?;
        let prepared = rotation.prepare()?;
        let mut writer = self.writer.lock();
        let sealed = writer.log.begin_segment(prepared, self.group_time())?;
        let captured = capture(&writer);
        drop((writer, rotating));
        // Later groups queue until this has fsynced the sealed segment.
        self.write_unless_full(Some(&syncing))?;
        // Nothing else would fsync the new segment until the next write.
        let next = self.writer.lock().log.sync_handle();
        let synced = next.sync()?;
        drop(syncing);
        self.publish_synced(synced.sequence);
        Ok((sealed, captured))
    }

    /// Deletes the flushed segments up to `segment`, without blocking appends.
    pub(in crate::node::storage) fn unlink_through(&self, segment: u64) -> Result<(), LogError> {
        debug_assert!(
            self.tree
                .get_meta(meta::APPLIED)
                .ok()
                .is_none_or(|it| it.as_deref().and_then(meta::decode_u64) >= Some(segment)),
            "invariant 4: the tree covers a segment before it is deleted"
        );
        loop {
            // `spent` is the next segment to delete. The log's lock is not held while its file is removed.
            let Some(spent) = self.writer.lock().log.spent(segment) else {
                return Ok(());
            };
            spent.unlink()?;
            self.writer.lock().log.unlinked(&spent);
        }
    }

    /// The free disk space, if it can be determined.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.free_space().ok()
    }

    /// The free space below which writes are refused: the configured reserve, plus the space that pending flushes and
    /// compactions need.
    pub fn reserve_bytes(&self) -> u64 {
        let merge_bytes = self.tree.sizes().map_or(0, |sizes| sizes.merge_bytes);
        self.reserve_bytes + merge_bytes + self.dirty_bytes()
    }

    /// Whether the disk has room for all unflushed records and `more` bytes.
    pub(in crate::node::storage) fn has_room_for(&self, more: u64) -> bool {
        let needed = self.dirty_bytes() + more;
        self.free_bytes().is_none_or(|free| free >= needed)
    }

    /// Checks `storage.max_disk` and the free space, and decides whether writes are refused.
    pub(in crate::node::storage) fn watch_disk(&self) {
        self.check_limit();
        let Some(free) = self.free_bytes() else {
            return;
        };
        self.seen_free.store(free, Ordering::Relaxed);
        self.tree.note_free_space(free);
        let reserve = self.reserve_bytes();
        self.seen_spare
            .store(free.saturating_sub(reserve), Ordering::Relaxed);
        let full = free < reserve;
        if self.disk_full.swap(full, Ordering::AcqRel) != full {
            if full {
                tracing::error!(free, reserve, "disk nearly full: writes are refused");
            } else {
                tracing::info!(free, "disk space is available again: accepting writes");
            }
        }
    }
}
