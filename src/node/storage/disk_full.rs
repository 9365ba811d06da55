//! Surviving a disk that fills up faster than the reserve is checked.
//!
//! The commit log keeps the bytes that did not fit (`store/log/backlog.rs`), so the memtable is never ahead of what the
//! log will hold. Their groups are not acknowledged, and writes are refused until the backlog is written and fsynced.
//! The flusher retries a write to the LSM tree when there is room again.
//!
//! That state is a *stall*. The *reserve* is the free space below which writes are normally refused in time. The hybrid
//! clock may only run up to its *lease*, a ceiling that is stored in the log. A stall cannot store one, so `resume_log`
//! writes the backlog, then renews the lease, and only then ends the stall.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::DiskEngine;
use crate::store::log::{LogError, Synced};
use crate::store::tree::TreeError;
use crate::types::Hlc;
use crate::version::lease_above;

/// Room for the small files that the tree writes when it is reopened.
const REOPEN_BYTES: u64 = 4 << 20;

/// The pause between two checks for free space.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) const NO_ROOM: &str = "not enough disk space to flush to the LSM tree";

/// The work that is postponed until the disk has free space.
#[derive(Default)]
pub(super) struct Stall {
    /// The log has a backlog, or has yet to fsync it. Changed under the log's lock only.
    log: AtomicBool,
    /// The latest time of a peer that the clock could not follow, because no lease could be written. This lock is
    /// taken before all locks of the log.
    pub(super) unleased: Mutex<Hlc>,
}

impl Stall {
    #[inline]
    pub(super) fn holds_log(&self) -> bool {
        self.log.load(Ordering::Acquire)
    }
}

impl DiskEngine {
    /// Records that the log has a backlog. The caller holds the log's lock.
    #[cold]
    pub(super) fn begin_stall(&self) {
        // The LSM tree can then attribute an error of its own to the full disk.
        self.tree.note_free_space(0);
        if !self.stall.log.swap(true, Ordering::AcqRel) {
            tracing::error!("the disk is full: writes are refused until there is room");
        }
    }

    /// Is every group that was appended so far in the log's files?
    pub(crate) fn is_log_current(&self) -> bool {
        !self.stall.holds_log() && !self.failed.load(Ordering::Acquire)
    }

    /// Tries to write the log's backlog, and accepts writes again if that succeeds. An error fails the node.
    pub(super) fn resume_log(&self) -> Result<(), String> {
        if !self.stall.holds_log() {
            return Ok(());
        }
        // This lock is held to the end, so that no later time of a peer is noted after the new lease is chosen.
        let unleased = self.stall.unleased.lock();
        let syncing = self.syncing.lock();
        let synced = self.write_backlog();
        drop(syncing);
        // Wake the waiters even without progress (sequence 0), because a worker may have found the fsync lock taken.
        self.publish_synced(synced.as_ref().map_or(0, |synced| synced.sequence));
        match synced {
            Ok(_) => {}
            // The disk is still full, and a later call tries again.
            Err(LogError::Full(_)) => return Ok(()),
            Err(error) => return Err(error.to_string()),
        }
        // New writes must rank above everything that the node has seen meanwhile.
        let clock = &self.keyspace.clock;
        let wall = Hlc::from_wall(clock.followed(self.now()));
        let latest = (*unleased).max(clock.last()).max(wall);
        let had_room = self.write_lease(lease_above(latest))?;
        if !had_room {
            return Ok(());
        }
        clock.observe(*unleased);
        // The disk may have filled up again since the fsync.
        let writer = self.writer.lock();
        if !writer.log.has_backlog() {
            self.stall.log.store(false, Ordering::Release);
            tracing::info!("the disk has room again: the commit log has caught up");
        }
        Ok(())
    }

    /// Writes and fsyncs what a full disk has refused. The caller holds `syncing`.
    fn write_backlog(&self) -> Result<Synced, LogError> {
        loop {
            let turn = self.writer.lock().log.resuming_turn()?;
            let Some(turn) = turn else { break };
            self.take_turn(turn)?;
        }
        let handle = self.writer.lock().log.sync_handle();
        handle.sync()
    }

    /// Makes everything appended so far durable, waiting for room if necessary. For the flusher.
    pub(super) fn sync_all(&self) -> Result<(), String> {
        while self.stall.holds_log() {
            self.wait_for_room()?;
        }
        let appended = self.writer.lock().log.position().sequence;
        // The fsync falls short if a new stall has left some of those groups in the backlog.
        while self.sync_now()?.sequence < appended {
            self.wait_for_room()?;
        }
        Ok(())
    }

    /// Repeats a write to the tree until the disk has room for it. For the flusher.
    pub(super) fn retry_while_full<T>(
        &self,
        mut write: impl FnMut() -> Result<T, TreeError>,
    ) -> Result<T, String> {
        loop {
            match write() {
                Err(TreeError::Full(_)) => self.wait_for_room()?,
                done => return done.map_err(|error| error.to_string()),
            }
        }
    }

    /// Pauses the flusher. SAVE and shutdown get an error meanwhile: their data is safe in the log.
    pub(super) fn wait_for_room(&self) -> Result<(), String> {
        self.flusher.answer_all(NO_ROOM);
        std::thread::sleep(PAUSE);
        self.tend_tree();
        match self.failure() {
            Some(reason) => Err(reason.to_owned()),
            None if self.stopping.load(Ordering::Acquire) => Err(NO_ROOM.to_owned()),
            None => Ok(()),
        }
    }

    /// Runs the tree's housekeeping, and reopens a tree that met a full disk once there is room.
    pub(super) fn tend_tree(&self) {
        let tended = match self.tree.tick() {
            Err(TreeError::Full(_)) if self.has_room_for(REOPEN_BYTES) => self.tree.resume(),
            ticked => ticked,
        };
        match tended {
            Ok(()) | Err(TreeError::Full(_)) => {}
            Err(error) => self.fail(&error.to_string()),
        }
    }

    /// Fails the node unless it is stopping, because a shutdown also ends a wait for free space with an error.
    pub(super) fn fail_unless_stopping(&self, reason: &str) {
        if !self.stopping.load(Ordering::Acquire) {
            self.fail(reason);
        }
    }
}
