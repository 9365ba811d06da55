//! The state of `storage.max_disk`. `protocol::disk_limit` decides, and `server::disk_limit` evicts.
//!
//! Deleting a key frees no disk space by itself. So an eviction *cycle* removes keys, flushes the removals, has the
//! sweep delete what they leave behind, and then *rewrites* (compacts) the whole tree. This file has the engine's side
//! of those steps, and the [`Admission`] that says which writes may go on meanwhile.
//!
//! As the data grows, a node that evicts goes through these admissions:
//!
//! - `All`: every write runs.
//! - `Hold`: clients' writes wait for eviction, except strong ones.
//! - `Shed`: peers' writes that add data are refused too, except those that strong keys need.
//! - `HoldStrong`: strong writes wait as well.
//!
//! A full node that does not or cannot evict has `Refuse`: writes that add data get `OOM`. The *sweep* is the flusher's
//! scan of the LSM tree for dead entries, and the *driver* is `server::disk_limit`.

pub(crate) mod ranking;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::DiskEngine;
use super::wal::payload::key_entry;
use crate::env::clock::sleep;
pub(crate) use crate::protocol::disk_limit::EVICT_PERCENT;
use crate::protocol::disk_limit::{Admission, Limit};
use crate::store::log::Entries;
use crate::types::{Database, PartitionId};

pub(super) const OVER_LIMIT: &str =
    "OOM command not allowed when used disk space > 'storage.max_disk'.";

/// A flush starts when the unflushed log reaches `limit / FLUSH_SHARE`, because a flush briefly stores its records
/// twice.
const FLUSH_SHARE: u64 = 16;

/// The size is checked after every `limit / CHECK_SHARE` logged bytes.
const CHECK_SHARE: u64 = 256;

const POLL: Duration = Duration::from_millis(10);

/// The most polls while waiting for a flush or for the deletion of files.
const POLLS_MAX: usize = 3_000;

/// How long the records of one page of a claim's sync may take to arrive. If they take longer, the page is repeated.
const CLAIM_PAGE: Duration = Duration::from_secs(2);

/// About what the log and the tree take for an entry, beside its key and its record.
const ENTRY_HEAD_BYTES: u64 = 20;

#[derive(Default)]
pub(crate) struct DiskLimit {
    /// 0 means no limit.
    bytes: AtomicU64,
    /// The discriminant of an [`Admission`].
    admission: AtomicU8,
    /// Set by each check that admits all writes, and cleared by the driver. It shows the driver that eviction has made
    /// room, even if a fast client has filled that room again before the eviction cycle ends.
    pub(crate) has_admitted: AtomicBool,
    /// The driver sets this during a cycle, for INFO. The size does not show it, because a cycle can go on evicting
    /// below the size that started it.
    pub(crate) is_reclaiming: AtomicBool,
    /// Eviction cannot make room, so `check_limit` refuses writes instead of holding them. The driver sets and clears
    /// this, and applying the configuration clears it too.
    pub(crate) is_stuck: AtomicBool,
    /// The starting node is fetching the cluster's policies, and evicts nothing yet. Its saved policies may lack a
    /// newer strong policy, whose keys must not be evicted.
    pub(crate) awaits_policies: AtomicBool,
    /// Notified when a limit is set.
    pub(crate) is_set: Notify,
    /// Serializes eviction requests, so that each sees the result of the previous one.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// The flusher keeps flushing until its count of finished flushes reaches this number.
    wanted_flushes: AtomicU64,
    /// Set during `rewrite_for_limit`. The sweep and other compactions pause meanwhile.
    is_rewriting: AtomicBool,
    /// The access times of keys that have left the memtable, for their eviction rank.
    uses: Mutex<ranking::ColdUses>,
    /// The bytes of the removals that were logged under `Shed` or `HoldStrong`, since the last rewrite began.
    removal_bytes: AtomicU64,
    /// Until when each partition takes ordinary keys under `Shed`, for the sync of a claim.
    claim_syncs: Mutex<BTreeMap<PartitionId, Instant>>,
}

impl DiskLimit {
    #[inline]
    pub(crate) fn is(&self, admission: Admission) -> bool {
        self.admission.load(Relaxed) == admission as u8
    }

    /// Whether clients' writes wait for eviction, at least those that are not strong.
    #[inline]
    pub(in crate::node) fn holds_writes(&self) -> bool {
        self.is(Admission::Hold) || self.refuses_replica_writes()
    }

    /// Whether the limit refuses writes from peers that add data, except strong ones.
    #[inline]
    pub(super) fn refuses_replica_writes(&self) -> bool {
        self.is(Admission::Shed) || self.is(Admission::HoldStrong)
    }

    /// Adds the removals among these log entries to `removal_bytes`.
    #[cold]
    pub(super) fn count_removals(&self, entries: &[u8]) {
        let entries = Entries::new(entries).map_while(Result::ok);
        let bytes = entries
            .filter_map(|entry| key_entry(&entry))
            .filter(|(_, payload)| payload.is_removal())
            .map(|(named, payload)| {
                (named.key.len() + payload.bytes().len()) as u64 + ENTRY_HEAD_BYTES
            })
            .sum();
        self.removal_bytes.fetch_add(bytes, Relaxed);
    }

    /// Whether other compactions must wait, because a third copy of the tree would exceed the limit.
    pub(super) fn is_rewriting(&self) -> bool {
        self.is_rewriting.load(Relaxed)
    }

    /// The limit divided by `part`, or `u64::MAX` without a limit.
    #[inline]
    fn share(&self, part: u64) -> u64 {
        match self.bytes.load(Relaxed) {
            0 => u64::MAX,
            bytes => bytes / part,
        }
    }

    /// The logged bytes between two checks of the size.
    #[inline]
    pub(super) fn check_bytes(&self) -> u64 {
        self.share(CHECK_SHARE)
    }
}

impl DiskEngine {
    pub(super) fn set_max_disk(&self, bytes: u64) {
        self.disk_limit.bytes.store(bytes, Relaxed);
        self.disk_limit.is_stuck.store(false, Relaxed);
        self.check_limit();
        if bytes > 0 {
            self.disk_limit.is_set.notify_one();
        }
    }

    pub(crate) fn max_disk(&self) -> Option<Limit> {
        let bytes = self.disk_limit.bytes.load(Relaxed);
        (bytes > 0).then(|| Limit {
            bytes,
            evicts: self.keyspace.eviction.has_policy(),
            has_strong: self.keyspace.policies.load().has_strong(),
        })
    }

    /// Notes that a page of a claim's sync is about to bring records. The partition's strong keys have no seat until
    /// that sync has ended, so its ordinary keys must not wait for eviction.
    pub(crate) fn expect_claim_page(&self, partition: PartitionId) {
        if self.max_disk().is_some_and(|it| it.has_strong) {
            let until = self.clock.now() + CLAIM_PAGE;
            self.disk_limit.claim_syncs.lock().insert(partition, until);
        }
    }

    /// Whether a replica write may be merged despite the limit. That needs a strong key, a ledger or the sync of a
    /// claim, and no other reason for a refusal. Otherwise a full cache would cost strong keys their majority.
    #[cold]
    pub(crate) fn may_merge_protected(
        &self,
        partition: PartitionId,
        database: Database,
        key: &[u8],
        length: usize,
    ) -> bool {
        // Ledgers are in the internal database, and the keys that eviction always spares are the strong ones.
        let is_protected = database == Database::INTERNAL || self.keyspace.is_spared(key);
        let is_claimed = || {
            let until = self.disk_limit.claim_syncs.lock().get(&partition).copied();
            self.disk_limit.is(Admission::Shed) && until > Some(self.clock.now())
        };
        (is_protected || is_claimed()) && self.may_take(length).is_ok() && self.keeps_up().is_ok()
    }

    /// The size of the LSM tree's current files.
    pub(crate) fn tree_data_bytes(&self) -> u64 {
        self.tree.sizes().map_or(0, |sizes| sizes.data_bytes)
    }

    /// The size that counts against the limit.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.tree_data_bytes() + self.log_usage.bytes()
    }

    /// Whether the limit has room for the LSM tree's replaced files and `needed` more bytes.
    pub(in crate::node) fn can_keep_old_files(&self, needed: u64) -> bool {
        self.max_disk().is_none_or(|limit| {
            limit.can_keep(self.tree.old_file_bytes(), self.stored_bytes() + needed)
        })
    }

    /// Decides which writes the limit admits, and wakes the flusher if the limit needs a flush.
    pub(crate) fn check_limit(&self) {
        let is_stuck = self.disk_limit.is_stuck.load(Relaxed);
        let admission = self.max_disk().map_or(Admission::All, |it| {
            // The data of a running flush can be in both the log and the tree. That alone must not begin a refusal, so
            // it counts only once the node refuses already.
            let flushing = self.flusher.flushing_bytes.load(Relaxed);
            let size = self.stored_bytes();
            let is_full = self.disk_limit.is(Admission::Refuse)
                || size.saturating_sub(flushing) >= it.admitted_bytes();
            let removals = self.disk_limit.removal_bytes.load(Relaxed);
            it.admission(size, removals, is_stuck && is_full)
        });
        self.disk_limit.admission.store(admission as u8, Relaxed);
        if !self.disk_limit.refuses_replica_writes() {
            self.disk_limit.removal_bytes.store(0, Relaxed);
        }
        if admission == Admission::All {
            self.disk_limit.has_admitted.store(true, Relaxed);
        }
        if self.limit_wants_flush() {
            self.flusher.wake();
        }
    }

    /// Whether the unflushed log has reached its share of the limit, or `flush_for_limit` is waiting.
    pub(super) fn limit_wants_flush(&self) -> bool {
        self.flusher.unflushed_bytes() >= self.disk_limit.share(FLUSH_SHARE)
            || self.flusher.finished_flushes() < self.disk_limit.wanted_flushes.load(Relaxed)
    }

    /// Flushes the dirty records and the logged floors. Unlike [`Self::drain`], it starts no compaction.
    pub(crate) async fn flush_for_limit(&self) {
        let is_clean = || self.dirty_bytes() == 0 && self.flusher.unflushed_bytes() == 0;
        if is_clean() {
            return;
        }
        let is_flushing = self.flusher.epoch.load(Relaxed) != 0;
        // A running flush does not cover the writes since its start, so it takes one more.
        let wanted = self.flusher.finished_flushes() + 1 + u64::from(is_flushing);
        self.disk_limit.wanted_flushes.store(wanted, Relaxed);
        self.poll_until(|| self.flusher.finished_flushes() >= wanted || is_clean())
            .await;
    }

    /// Has the sweep delete the [garbage](crate::protocol::disk_limit::Usage::garbage) now, so that a compaction frees
    /// its space. Returns false if the sweep has stalled. `has_flushed_keys`: the tree has keys that a FLUSHDB has
    /// deleted.
    pub(crate) async fn sweep_for_limit(&self, has_flushed_keys: bool) -> bool {
        // Such keys take two scans. The first marks a collection's header, and a flush deletes it. Only then are its
        // elements garbage for the second.
        if has_flushed_keys && self.scan_urgently().await {
            self.flush_for_limit().await;
        }
        self.scan_urgently().await
    }

    /// Runs one scan of the sweep without pauses. Returns false if it stops making progress.
    async fn scan_urgently(&self) -> bool {
        let position = || self.flusher.walk.lock().position();
        self.flusher.sweep_urgently();
        while self.flusher.is_sweep_urgent() {
            let before = position();
            self.poll_until(|| !self.flusher.is_sweep_urgent()).await;
            if position() == before && self.flusher.is_sweep_urgent() {
                return false;
            }
        }
        true
    }

    /// The number of keys in all databases, as of the last commit.
    pub(crate) fn key_count(&self) -> u64 {
        self.writer.lock().counts.total()
    }

    /// Compacts the whole LSM tree, and waits until the old files are deleted. `left` is the expected size of the
    /// result. Returns false if the disk has no room for that.
    ///
    /// A running backup keeps replaced files open. `fit_snapshots(bytes)` cancels the backups whose files leave no room
    /// for `bytes` more, and returns whether any backup remains.
    pub(crate) async fn rewrite_for_limit(
        self: &Arc<Self>,
        limit: Limit,
        left: u64,
        fit_snapshots: impl Fn(u64) -> bool,
    ) -> bool {
        if self.tree.sizes().is_ok_and(|sizes| sizes.merge_bytes == 0) {
            // The tree has no files.
            return true;
        }
        // Quiet means that no compaction runs, and that the files which earlier ones replaced are nearly all deleted.
        let is_quiet = |needed| {
            // Waiting does not free the files that a backup keeps open, so any amount of them is tolerated.
            let tolerated_bytes = if fit_snapshots(needed) {
                u64::MAX
            } else {
                limit.percent(2)
            };
            !self.compactor.is_running() && self.tree.is_quiet(tolerated_bytes)
        };
        self.disk_limit.is_rewriting.store(true, Relaxed);
        // The rewrite makes a second copy of the tree. Wait first, so that an earlier compaction does not hold a third.
        self.poll_until(|| is_quiet(left)).await;
        let has_room = self.has_room_for(left);
        let removals = &self.disk_limit.removal_bytes;
        let rewritten = if has_room { removals.load(Relaxed) } else { 0 };
        self.compact_if(|| has_room);
        while self.compactor.is_running() {
            sleep(POLL).await;
        }
        // The new files are written, so no more room is needed. Wait for the deletion of the old ones.
        self.poll_until(|| is_quiet(0)).await;
        self.disk_limit.is_rewriting.store(false, Relaxed);
        // A check may have reset the count meanwhile.
        removals.update(Relaxed, Relaxed, |it| it.saturating_sub(rewritten));
        has_room
    }

    /// Waits until `holds` returns true. After about 30 s it gives up silently, and the caller continues.
    async fn poll_until(&self, holds: impl Fn() -> bool) {
        for _ in 0..POLLS_MAX {
            self.check_limit();
            if holds() {
                return;
            }
            // Each step of the flusher also lets the tree delete old files.
            self.flusher.wake();
            sleep(POLL).await;
        }
    }
}
