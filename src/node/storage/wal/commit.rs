//! Group commit, write admission, and the other storage operations of [`Node`] that work with either engine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::Config;
use crate::env::clock::sleep;
use crate::env::log;
use crate::env::rng::{self, Sampler};
use crate::node::keyspace::eviction::replicated::Evictor;
use crate::node::keyspace::eviction::victims::EvictionPolicy;
use crate::node::keyspace::eviction::{Room, evict_until, used_bytes};
use crate::node::status::memory_watch::is_short;
use crate::node::storage::{CacheHold, DiskEngine, LoadBatch};
use crate::node::{HeldPage, Locked, Node, Wanted, WriteBatch};
use crate::protocol::anti_entropy::Row;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Actor, ActorIndex, Database, Hlc};

/// The outcome of a group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// It is as durable as the settings promise: acknowledge.
    Yes,
    /// The log has failed or the disk is full. No write of the group may be acknowledged.
    No,
}

/// The error reply for a change that could not be logged.
pub const LOG_FAILED: &str = "NOQUORUM W=1 not met (acked 0): the log could not be written; the change \
                          may still become visible";

impl Node {
    /// Applies a configuration that CONFIG SET has changed.
    pub fn apply(&self, config: Config) {
        let eviction = &self.keyspace.eviction;
        self.limit_memory(config.storage.max_memory);
        if let Some(durable) = &self.durable {
            *durable.durability.lock() = config.storage.durability;
        }
        if let Some(policy) = EvictionPolicy::parse(&config.storage.eviction) {
            eviction.set_policy(policy);
        }
        if let Some(durable) = &self.durable {
            match config.max_disk_bytes() {
                Ok(bytes) => durable.set_max_disk(bytes),
                Err(error) => {
                    tracing::error!(%error, "storage.max_disk is not applied: the disk's size is unknown");
                }
            }
        }
        if config.log.level != self.config.load().log.level {
            log::set_level(&config.log.level);
        }
        self.keyspace
            .events
            .configure(config.client.notify_keyspace_events);
        let max_keys = config.client.tracking_table_max_keys;
        self.keyspace.tracking.limit(max_keys);
        let limit = config.slowlog.slower_than_us;
        self.slowlog_all
            .store((0..20).contains(&limit), Ordering::Relaxed);
        self.config.store(Arc::new(config));
        self.search.wake_indexer();
    }

    /// Gives the keys what the search indexes leave of `storage.max_memory`.
    fn limit_memory(&self, max_memory: u64) {
        let left = max_memory.saturating_sub(self.search.memory_bytes());
        // 0 means no limit.
        let bytes = left.max(max_memory.min(1));
        match &self.durable {
            Some(durable) => durable.limits.set_total(bytes),
            None => self.keyspace.eviction.bound.store(bytes, Ordering::Relaxed),
        }
    }

    /// Call this when the size of the search indexes has changed.
    pub(in crate::node) fn share_memory_with_indexes(&self) {
        let _one_at_a_time = self.changing.lock();
        self.limit_memory(self.config.load().storage.max_memory);
    }

    /// Persists the policies. The error is the client's reply.
    pub fn keep_policies(&self) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.log_policies().map_err(|_| LOG_FAILED),
            None => Ok(()),
        }
    }

    /// Returns the local index of an actor. A new actor is logged before any record can use it.
    pub fn intern_actor(&self, actor: Actor) -> Result<ActorIndex, &'static str> {
        if let Some(index) = self.keyspace.actors.read().index(actor) {
            return Ok(index);
        }
        let mut actors = self.keyspace.actors.lock();
        let (index, new) = actors.intern(actor);
        if new && let Some(durable) = &self.durable {
            durable.log_actor(index, actor).map_err(|_| LOG_FAILED)?;
        }
        Ok(index)
    }

    /// Switches to a new actor if the node has lost some of its own writes (counterexample F1). New writes of the old
    /// actor would claim a gapless history.
    #[inline]
    pub fn renew_actor(&self) {
        if self.keyspace.is_forgetful() {
            self.take_new_actor();
        }
    }

    #[cold]
    fn take_new_actor(&self) {
        match self.intern_actor(Actor(rng::random_u64())) {
            Ok(actor) => {
                // The floors, in memory and in the log, cover the lost writes and would mark them as deleted.
                self.note_loss();
                self.keyspace.renew(actor);
                if let Some(durable) = &self.durable {
                    // Log this under the new actor, because recovery assumes that the last actor to log floors has lost
                    // nothing. If the log fails, the next start still finds the loss marker.
                    let _ = durable.drop_floors();
                }
            }
            // Until this succeeds, each write's history claims only its own dot, which is safe.
            Err(error) => tracing::error!(error, "failed to persist a new actor ID"),
        }
    }

    /// Records a data loss. Until it is rebuilt, the node reports the loss, is not authoritative and has no floors.
    pub fn note_loss(&self) {
        self.keyspace.drop_floors();
        if let Err(error) = self.rebuild_state().lose() {
            tracing::error!(%error, "failed to persist the data-loss marker; shutting down");
            self.shut_down(false);
        }
    }

    /// Is there a log that writes go to?
    #[inline]
    pub fn is_logged(&self) -> bool {
        self.durable.is_some()
    }

    /// Commits a worker's group.
    pub async fn commit(&self, write_batch: &mut WriteBatch) -> Committed {
        match &self.durable {
            Some(durable) if !write_batch.is_empty() => {
                let committed = durable.commit(write_batch).await;
                #[cfg(feature = "simulation")]
                crate::node::sim_hooks::slow_disk::fsync(self.id).await;
                committed
            }
            _ => Committed::Yes,
        }
    }

    /// Has the log written every group that it was given?
    pub(crate) fn is_log_current(&self) -> bool {
        self.durable
            .as_deref()
            .is_none_or(DiskEngine::is_log_current)
    }

    /// Whether the unflushed data exceeds its limit, and a flush can still reduce it.
    pub(crate) fn is_flush_behind(&self) -> bool {
        self.durable.as_ref().is_some_and(|it| it.is_behind()) && !self.refuses_writes()
    }

    /// May some key be in the tree only?
    #[inline]
    pub fn may_be_cold(&self) -> bool {
        self.keyspace.may_be_cold.load(Ordering::Relaxed)
    }

    /// Makes a key ready for a retry: loads what the last attempt lacked, or advances its incremental delete.
    pub async fn load(&self, database: Database, key: &[u8]) {
        let batch = LoadBatch::new(&self.keyspace);
        self.load_with(database, key, batch).await;
    }

    /// Loads several keys from disk together.
    pub async fn load_each(&self, keys: &BTreeSet<(Database, Box<[u8]>)>) {
        if let Some(durable) = &self.durable {
            durable.load_each(keys).await;
        }
    }

    /// Starts loading a key without waiting. Does nothing if the readers' queue is full.
    pub fn load_soon(&self, database: Database, key: &[u8]) {
        if let Some(durable) = &self.durable {
            durable.load_soon(database, key);
        }
    }

    /// Suspends eviction, so that loaded keys stay in memory until their command has run.
    pub async fn hold_cache(&self) -> Option<CacheHold> {
        match &self.durable {
            Some(durable) => durable.hold_cache().await,
            None => None,
        }
    }

    /// Whether a command must wait for CLIENT PAUSE, a snapshot or the flusher. `tells` marks a command such as
    /// PUBLISH, which is paused like a write.
    #[inline]
    pub fn holds(&self, write: bool, tells: bool) -> bool {
        let paused =
            self.is_paused() && (write || tells || self.paused_all.load(Ordering::Relaxed));
        paused
            || (write && self.is_paused_for_snapshot())
            || (write
                && self
                    .durable
                    .as_ref()
                    .is_some_and(|durable| durable.holds_writes()))
    }

    /// Whether a strong write must wait too. A full cache does not hold it, or locks would expire unrenewed.
    pub(crate) fn holds_strong_writes(&self) -> bool {
        if is_planted(Wrong::StrongWaitsForEviction) {
            return self.holds(true, false);
        }
        let durable = self.durable.as_deref();
        self.is_paused()
            || self.is_paused_for_snapshot()
            || durable.is_some_and(DiskEngine::holds_strong_writes)
    }

    /// Whether CLIENT PAUSE is in effect. Reads the clock only if a pause is set.
    #[inline]
    pub fn is_paused(&self) -> bool {
        let pause = &self.paused_until;
        let until = pause.load(Ordering::Relaxed);
        if until == 0 {
            return false;
        }
        let lasts = self.mono_ms() < until;
        if !lasts {
            // Clear the pause, unless it has just been extended.
            let _ = pause.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
        lasts
    }

    /// Waits a little before a held command is tried again.
    pub async fn hold(&self) {
        sleep(Duration::from_millis(5)).await;
    }

    /// Evicts a limited number of keys if the memory engine is above its limit.
    #[inline]
    pub fn make_room(&self, write_batch: &mut WriteBatch) -> Room {
        self.make_room_for(0, write_batch)
    }

    /// Like [`Self::make_room`], before a write of `length` bytes.
    #[inline]
    fn make_room_for(&self, length: usize, write_batch: &mut WriteBatch) -> Room {
        /// This many evictions take well under a millisecond.
        const MOST: usize = 500;
        let bound = self.keyspace.eviction.bound.load(Ordering::Relaxed);
        if bound == 0 || self.durable.is_some() || used_bytes(&self.keyspace, write_batch) <= bound
        {
            return Room::Enough;
        }
        if let Some(mut evictor) = Evictor::new(self, write_batch) {
            return evictor.admit(length);
        }
        let WriteBatch { sampler, .. } = write_batch;
        let mut sampler = std::mem::replace(sampler, Sampler::seeded(0));
        let room = evict_until(&self.keyspace, write_batch, &mut sampler, (bound, MOST));
        write_batch.sampler = sampler;
        room
    }

    /// Admits a write of `length` bytes, or returns the error reply. The memory engine evicts first. `denyoom` marks a
    /// command that may add data.
    #[inline]
    pub fn may_write(
        &self,
        denyoom: bool,
        length: usize,
        write_batch: &mut WriteBatch,
    ) -> Result<(), &'static str> {
        self.check_process_memory(denyoom)?;
        if let Some(durable) = &self.durable {
            return durable.admit(denyoom, length);
        }
        write_batch.command.found_no_room = self.make_room_for(length, write_batch) == Room::Full;
        has_room(denyoom, write_batch)
    }

    /// Admits a write inside a script. Eviction ran before the script: it may lock any partition, and the script
    /// already holds some.
    pub fn may_write_in_script(
        &self,
        denyoom: bool,
        write_batch: &WriteBatch,
    ) -> Result<(), &'static str> {
        self.check_process_memory(denyoom)?;
        match &self.durable {
            Some(durable) => durable.admit(denyoom, 0),
            None => has_room(denyoom, write_batch),
        }
    }

    /// Refuses to add data to a process that is at its memory limit. A memory engine that evicts no longer grows.
    #[inline]
    fn check_process_memory(&self, denyoom: bool) -> Result<(), &'static str> {
        if denyoom && is_short() && !self.keyspace.eviction.is_on() {
            return Err("OOM command not allowed when the process is at its memory limit.");
        }
        Ok(())
    }

    /// Whether a client's command that adds data gets `OOM`.
    pub(crate) fn is_memory_full(&self) -> bool {
        self.stats.obstacles.is_memory_full.load(Ordering::Relaxed)
            || self.check_process_memory(true).is_err()
    }

    /// Admits a write of `length` bytes from a peer.
    pub fn may_merge(
        &self,
        length: usize,
        write_batch: &mut WriteBatch,
    ) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.may_merge(length),
            None => self.may_write(false, length, write_batch),
        }
    }

    /// Whether the disk engine takes a delete from a peer, which it may do while [`Self::may_merge`] fails.
    pub(crate) fn may_merge_removal(&self) -> bool {
        let durable = self.durable.as_ref();
        durable.is_some_and(|it| it.may_remove().is_ok() && it.keeps_up().is_ok())
    }

    /// Whether the disk engine refuses writes, except perhaps deletes.
    pub fn refuses_writes(&self) -> bool {
        let durable = self.durable.as_ref();
        durable.is_some_and(|durable| durable.may_write().is_err())
    }

    /// FLUSHDB, FLUSHALL: `None` is every database. All partitions stay locked until the marker is
    /// in the log.
    pub fn flush(
        &self,
        locked: &mut Locked<'_>,
        database: Option<Database>,
    ) -> Result<(), &'static str> {
        let databases: Vec<Database> = match database {
            Some(one) => vec![one],
            None => Database::selectable(self.config.load().client.databases).collect(),
        };
        locked.flush(&databases, true);
        if let Some(durable) = &self.durable {
            durable.log_flush(&databases, &[]).map_err(|_| LOG_FAILED)?;
        }
        Ok(())
    }

    /// Is `slowlog.slower_than_us` so low that every command counts?
    #[inline]
    pub fn slowlog_all(&self) -> bool {
        self.slowlog_all.load(Ordering::Relaxed)
    }

    /// Whether a committed group is also fsynced.
    pub fn fsyncs_each_group(&self) -> bool {
        let durable = self.durable.as_ref();
        durable.is_some_and(|durable| durable.fsyncs_each_group())
    }

    /// Waits until this node has fsynced everything written so far.
    pub async fn fsynced(&self, timeout: Option<Duration>) -> bool {
        match &self.durable {
            Some(durable) => durable.fsynced(timeout).await,
            None => false,
        }
    }

    /// Flushes everything logged so far to the tree.
    pub async fn drain(&self) -> Result<(), String> {
        match &self.durable {
            Some(durable) => durable.drain().await,
            None => Ok(()),
        }
    }

    /// Reads a page of keys and digests, on a reader thread if it may need the disk. Returns `None` on a read error.
    pub async fn held(self: &Arc<Self>, wanted: Wanted) -> Option<HeldPage> {
        let node = Arc::clone(self);
        let job = move || {
            let mut write_batch = WriteBatch::unlogged();
            node.held_now(&wanted, &mut write_batch)
        };
        match self.durable.as_ref().filter(|_| self.may_be_cold()) {
            Some(durable) => durable.run_blocking(job).await.flatten(),
            // This can block on the tree only if the node's first eviction happens just now.
            None => job(),
        }
    }

    /// Like [`Self::held`], on the calling thread. Keys evicted before the partition is locked are read from the tree.
    pub fn held_now(&self, wanted: &Wanted, write_batch: &mut WriteBatch) -> Option<HeldPage> {
        let actors = self.keyspace.actors.lock().entries().to_vec();
        let now = self.clock.wall();
        let mut locked = Locked::new(
            &self.keyspace,
            wanted.stretch.from.database,
            now,
            write_batch,
        );
        locked.held(wanted, self.durable.as_deref(), &actors)
    }

    /// The Merkle hashes that another owner has requested. Partitions that are being rebuilt have none.
    pub fn hashes(&self, rows: &[Row]) -> Vec<u64> {
        let databases = self.config.load().client.databases;
        let lacks = |partition| self.rebuild_state().lacks(partition);
        self.keyspace.hashes(rows, databases, lacks)
    }

    /// Whether the data was lost or rolled back: a peer has seen incarnation `life` at time `last`, but the data does
    /// not reach that far.
    pub fn has_forgotten(&self, life: Actor, last: Hlc) -> bool {
        let index = self.keyspace.actors.lock().index(life);
        // Recovered actors precede the current one in the table. No incarnation reveals a time before leasing it on
        // disk.
        last > self.keyspace.leased || index.is_none_or(|index| index > self.keyspace.actor())
    }

    /// Stops the node.
    pub fn shut_down(&self, _no_save: bool) {
        self.stopping.notify_waiters();
        self.stopping.notify_one();
    }
}

fn has_room(denyoom: bool, write_batch: &WriteBatch) -> Result<(), &'static str> {
    if denyoom && write_batch.command.found_no_room {
        return Err("OOM command not allowed when used memory > 'maxmemory'.");
    }
    Ok(())
}
