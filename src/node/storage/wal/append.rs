//! Appending to the commit log: the workers' groups, and the node's own entries.
//!
//! A *group* is all that one worker has written since its last commit. It gets its place under the log's lock, together
//! with its changes to the key counts, and is written (`turns`) and fsynced outside that lock. On a full disk it waits
//! in the log's *backlog*, and is not acknowledged. Any other error fails the node.
//!
//! The log numbers its groups with a *sequence*. `LogError::Full` carries one too: a group in the backlog already has
//! its place in the order, and is written when there is room.

use std::sync::atomic::Ordering;

use super::batch::WriteBatch;
use super::commit::Committed;
use crate::node::storage::metadata::counts::Reset;
use crate::node::storage::metadata::meta;
use crate::node::storage::{DiskEngine, LARGE_GROUP_BYTES, Writer};
use crate::store::log::{EntryKind, LogError, append_opaque, pieces_of};
use crate::types::planted::{Wrong, is_planted};
use crate::types::threshold::Threshold;
use crate::types::{Actor, ActorIndex, Database, PartitionId, WallMs};

/// The free space is checked this many times while the log grows by the size of the reserve.
const CHECKS_PER_RESERVE: u64 = 16;

impl DiskEngine {
    /// Commits one worker's group, as durably as the settings say.
    pub async fn commit(&self, write_batch: &mut WriteBatch) -> Committed {
        let sequence = match self.append(write_batch).await {
            Ok(sequence) => {
                write_batch.end_group();
                sequence
            }
            Err(LogError::Full(_)) => {
                // The group is in the backlog, so every entry that depends on it is logged after it.
                write_batch.end_group();
                return Committed::No;
            }
            Err(error) => {
                // The group is never ended, so no floor can be logged that covers its writes (`barrier`).
                self.fail(&error.to_string());
                if is_planted(Wrong::FailedLogAcknowledges) {
                    return Committed::Yes;
                }
                return Committed::No;
            }
        };
        if self.paces_commits() {
            Box::pin(self.pace_commit()).await;
        }
        if !self.fsyncs_each_group() {
            return Committed::Yes;
        }
        if self.sync_through(sequence).await {
            debug_assert!(
                self.synced.get() >= sequence,
                "invariant 2: the fsync precedes the acknowledgement"
            );
            Committed::Yes
        } else {
            Committed::No
        }
    }

    /// Logs a group for which nobody waits, without an fsync. An error fails the node.
    pub(in crate::node::storage) fn append_unsynced(&self, mut write_batch: WriteBatch) {
        if write_batch.is_empty() {
            return;
        }
        let omitted = write_batch.take_omitted();
        let payload = omitted.joined(&write_batch.log);
        self.count_removals(&write_batch, omitted.bytes());
        match self.submit_group(write_batch.entries, &payload, Some(&write_batch)) {
            Ok(_) | Err(LogError::Full(_)) => write_batch.end_group(),
            Err(error) => self.fail(&error.to_string()),
        }
        self.check_disk_if_due(payload.len() as u64);
    }

    /// Appends a group, in pieces if it is large enough to delay other workers. Returns its sequence once written.
    async fn append(&self, write_batch: &mut WriteBatch) -> Result<u64, LogError> {
        // The batch holds large records by reference. They are spliced into its `log` bytes here.
        let omitted = write_batch.take_omitted();
        let bytes = write_batch.log.len() + omitted.bytes();
        self.count_removals(write_batch, omitted.bytes());
        let appended = if Threshold::LogGroupBytes.is_exceeded(bytes, LARGE_GROUP_BYTES) {
            Box::pin(self.append_pieces(omitted.parts(&write_batch.log), write_batch)).await
        } else {
            let payload = omitted.joined(&write_batch.log);
            (self.append_group(write_batch.entries, &payload, Some(write_batch))).await
        };
        self.check_disk_if_due(bytes as u64);
        appended
    }

    /// Logs each piece as a group of one entry. The writes take effect with the last piece.
    async fn append_pieces(&self, parts: Vec<&[u8]>, batch: &WriteBatch) -> Result<u64, LogError> {
        // All pieces must be in one log segment, so rotation is locked out meanwhile.
        let _in_one_segment = self.rotating.lock().await;
        let mut pieces = pieces_of(parts).peekable();
        loop {
            let piece = pieces
                .next()
                .expect("a large group ends with its last piece");
            if pieces.peek().is_none() {
                return self.append_group(1, &piece, Some(batch)).await;
            }
            let appended = self.append_group(1, &piece, None).await;
            appended.or_else(LogError::queued)?;
        }
    }

    fn count_removals(&self, write_batch: &WriteBatch, omitted_bytes: usize) {
        // Without its large records, the log of a batch does not parse. Removals are small.
        if self.disk_limit.refuses_replica_writes() && omitted_bytes == 0 {
            self.disk_limit.count_removals(&write_batch.log);
        }
    }

    /// Counts appended bytes, and checks the free space after enough of them. A fast writer could otherwise fill a
    /// small disk between two of the checks that run every second.
    fn check_disk_if_due(&self, bytes: u64) {
        let unchecked = self.unchecked_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reserve_step = self.reserve_bytes / CHECKS_PER_RESERVE;
        if unchecked > reserve_step || unchecked > self.disk_limit.check_bytes() {
            self.unchecked_bytes.store(0, Ordering::Relaxed);
            self.watch_disk();
            // The new reading includes this worker's long values, so it need no longer claim room for them.
            self.long_values.end_claim();
        }
    }

    /// The timestamp for the next group, from which the clock resumes after a restart. The caller holds the log's lock,
    /// so the timestamps never fall along the log.
    pub(super) fn group_time(&self) -> WallMs {
        self.keyspace.clock.last().wall()
    }

    /// Returns the group's sequence once it is written. `completed` is the batch whose writes take effect with it.
    async fn append_group(
        &self,
        entries: u32,
        payload: &[u8],
        completed: Option<&WriteBatch>,
    ) -> Result<u64, LogError> {
        let sequence = self.submit_group(entries, payload, completed)?;
        self.write_through(sequence).await.map(|()| sequence)
    }

    fn submit_group(
        &self,
        entries: u32,
        payload: &[u8],
        completed: Option<&WriteBatch>,
    ) -> Result<u64, LogError> {
        self.submit(entries, payload, |writer| {
            if let Some(batch) = completed {
                writer.counts.add(&batch.changes, batch.groups.changes());
            }
        })
    }

    /// Gives a group its place in the log, and writes it if no other thread has the turn. `change` updates the log's
    /// totals under the same lock. After [`LogError::Full`] the group is in the backlog and `change` has been made.
    pub(in crate::node::storage) fn submit(
        &self,
        entries: u32,
        payload: &[u8],
        change: impl FnOnce(&mut Writer),
    ) -> Result<u64, LogError> {
        let mut writer = self.writer.lock();
        let had_failed = cfg!(debug_assertions) && writer.log.failed().is_some();
        let (sequence, turn) = writer.log.submit(self.group_time(), entries, payload)?;
        debug_assert!(!had_failed, "invariant 3: a failed log accepts no group");
        change(&mut writer);
        let is_full = writer.log.has_backlog();
        drop(writer);
        let result = match turn {
            Some(turn) => self.take_turn(turn),
            None if is_full => Err(LogError::Full(sequence)),
            None => Ok(()),
        };
        self.appended.fetch_max(sequence, Ordering::AcqRel);
        self.flusher.note_appended(payload.len());
        result.map(|()| sequence)
    }

    /// Like [`Self::submit`], for entries that are in no write batch: leases, actors, floors. They may still be queued
    /// afterwards. An error fails the node.
    pub(in crate::node::storage) fn append_own(
        &self,
        entries: &[(EntryKind, Vec<u8>)],
        change: impl FnOnce(&mut Writer),
    ) -> Result<u64, LogError> {
        let mut payload = Vec::new();
        for (kind, bytes) in entries {
            append_opaque(&mut payload, *kind, bytes);
        }
        let submitted = self.submit(entries.len() as u32, &payload, change);
        submitted.inspect_err(|error| self.fail_unless_full(error))
    }

    /// Like [`Self::append_own`], for the entries of FLUSHDB and POLICY, which a client's reply acknowledges. It blocks
    /// until they are written.
    fn append_acknowledged(
        &self,
        entries: &[(EntryKind, Vec<u8>)],
        change: impl FnOnce(&mut Writer),
    ) -> Result<(), LogError> {
        self.append_own(entries, change)?;
        (self.write_queued(None)).inspect_err(|error| self.fail_unless_full(error))
    }

    fn fail_unless_full(&self, error: &LogError) {
        if !matches!(error, LogError::Full(_)) {
            self.fail(&error.to_string());
        }
    }

    /// Logs the markers of FLUSHDB or FLUSHALL. The caller holds all partition locks, so the markers precede any new
    /// write. `left` gives the number of keys that survive in memory, by partition and database. The counts of those
    /// partitions start from that number, and are marked for a recount.
    pub fn log_flush(
        &self,
        databases: &[Database],
        left: &[(PartitionId, Database, u64)],
    ) -> Result<(), LogError> {
        let flushed = self.keyspace.flushed.load();
        let entries: Vec<_> = databases
            .iter()
            .map(|database| (EntryKind::FLUSH, meta::encode_flush(*database, &flushed)))
            .chain((!left.is_empty()).then(|| (EntryKind::RECOUNT, Vec::new())))
            .collect();
        let logged = self.append_acknowledged(&entries, |Writer { counts, .. }| {
            counts.clear(databases);
            let write_batches = &self.keyspace.write_batches;
            for database in databases {
                write_batches.void_changes(Reset::Database(*database));
            }
            for (partition, database, keys) in left {
                counts.change(*partition, *database, *keys as i64);
                self.counts_in_doubt.lock().insert(*partition);
            }
        });
        // The deleted records are still in the LSM tree, until the background sweep removes them.
        self.flusher.sweep_all();
        logged
    }

    /// Logs a row of the actor table. It must precede any record that uses it. The backlog keeps that order, so a full
    /// disk is no error.
    pub fn log_actor(&self, index: ActorIndex, actor: Actor) -> Result<(), LogError> {
        let entry = (EntryKind::ACTOR, meta::encode_actor(index, actor));
        let logged = self.append_own(&[entry], |_| {});
        logged.or_else(LogError::queued).map(|_| ())
    }

    /// Logs the policies, so that they survive a restart.
    pub fn log_policies(&self) -> Result<(), LogError> {
        let policies = self.keyspace.policies.load();
        let entry = (EntryKind::POLICY, meta::encode_policies(&policies));
        self.append_acknowledged(&[entry], |_| {})
    }
}
