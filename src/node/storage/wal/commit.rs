//! Group commit and write admission.
//!
//! What stands between a staged write and its acknowledgement, and the waits of connections.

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
use crate::node::storage::{CacheHold, Durable};
use crate::node::{HeldPage, Locked, Node, Stage, Wanted};
use crate::protocol::anti_entropy::Row;
use crate::types::{Actor, ActorIndex, Database, Hlc};

/// What became of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// It is as durable as the settings promise: acknowledge.
    Yes,
    /// The log failed: acknowledge nothing of it.
    No,
}

/// What a write is answered whose marker could not be logged.
pub const LOG_FAILED: &str = "NOQUORUM W=1 not met (acked 0): the log could not be written; the change \
                          may still become visible";

impl Node {
    /// Takes on a changed configuration: CONFIG SET.
    pub fn apply(&self, config: Config) {
        let eviction = &self.keyspace.eviction;
        match &self.durable {
            Some(durable) => {
                durable.limits.set_total(config.storage.max_memory);
                *durable.durability.lock() = config.storage.durability;
            }
            None => eviction
                .bound
                .store(config.storage.max_memory, Ordering::Relaxed),
        }
        if let Some(policy) = EvictionPolicy::parse(&config.storage.eviction) {
            eviction.set_policy(policy);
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
    }

    /// Keeps the policies: they outlive a restart. The error is the reply.
    pub fn keep_policies(&self) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.log_policies().map_err(|_| LOG_FAILED),
            None => Ok(()),
        }
    }

    /// Our index of an actor that a peer has named, kept before anything uses it.
    pub fn intern_actor(&self, actor: Actor) -> Result<ActorIndex, &'static str> {
        let mut actors = self.keyspace.actors.lock();
        let (index, new) = actors.intern(actor);
        let met = &self.keyspace.actors_met;
        met.store(actors.len(), Ordering::Release);
        if new && let Some(durable) = &self.durable {
            durable.log_actor(index, actor).map_err(|_| LOG_FAILED)?;
        }
        Ok(index)
    }

    /// If this node has lost memory, another actor mints from now on (counterexample F1): what it takes
    /// for the unbroken past of the present one has gaps.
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
                // It has gone on saying that it knew all that it had written, to itself and in its log: what it has lost
                // would be dead by that.
                self.note_loss();
                self.keyspace.renew(actor);
                if let Some(durable) = &self.durable {
                    // Under the new name: a later life takes whoever spoke last for one that has lost nothing. Where the log
                    // fails the next start finds the loss noted.
                    let _ = durable.drop_floors();
                }
            }
            // Until then each write claims itself alone, which is safe.
            Err(error) => tracing::error!(error, "failed to persist a new actor ID"),
        }
    }

    /// This node has lost data: until it has all of it back it says so, vouches for nothing and takes nothing for dead.
    pub fn note_loss(&self) {
        self.keyspace.drop_floors();
        if let Err(error) = self.wholeness.lose() {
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
    pub async fn commit(&self, stage: &mut Stage) -> Committed {
        match &self.durable {
            Some(durable) if !stage.is_empty() => {
                let committed = durable.commit(stage).await;
                #[cfg(feature = "simulation")]
                crate::node::sim_hooks::slow_disk::fsync(self.id).await;
                committed
            }
            _ => Committed::Yes,
        }
    }

    /// Has the log written every group that it was given?
    pub(crate) fn is_log_current(&self) -> bool {
        self.durable.as_deref().is_none_or(Durable::is_log_current)
    }

    /// May some key be in the tree only?
    #[inline]
    pub fn may_be_cold(&self) -> bool {
        self.keyspace.may_be_cold.load(Ordering::Relaxed)
    }

    /// Does what a key lacked when it was looked at last: brings it from the tree into the table, or sifts its elements.
    pub async fn load(&self, database: Database, key: &[u8]) {
        if let Some(durable) = &self.durable {
            durable.load(database, key).await;
        }
        self.sift(database, key).await;
    }

    /// The same of several keys at once.
    pub async fn load_each(&self, keys: &BTreeSet<(Database, Box<[u8]>)>) {
        if let Some(durable) = &self.durable {
            durable.load_each(keys).await;
        }
    }

    /// Begins to bring a key in, and does not wait; given up where the disk is busy.
    pub fn load_soon(&self, database: Database, key: &[u8]) {
        if let Some(durable) = &self.durable {
            durable.load_soon(database, key);
        }
    }

    /// Keeps keys that were brought in from leaving before the command that needs them has run.
    pub async fn hold_cache(&self) -> Option<CacheHold> {
        match &self.durable {
            Some(durable) => durable.hold_cache().await,
            None => None,
        }
    }

    /// Must a command wait now that writes, or `tells` others something (CLIENT PAUSE)?
    #[inline]
    pub fn holds(&self, write: bool, tells: bool) -> bool {
        let paused =
            self.is_paused() && (write || tells || self.paused_all.load(Ordering::Relaxed));
        paused
            || (write
                && self
                    .durable
                    .as_ref()
                    .is_some_and(|durable| durable.holds_writes()))
    }

    /// Does a CLIENT PAUSE last? The time is looked at only while there is one.
    #[inline]
    pub fn is_paused(&self) -> bool {
        let pause = &self.paused_until;
        let until = pause.load(Ordering::Relaxed);
        if until == 0 {
            return false;
        }
        let lasts = self.mono_ms() < until;
        if !lasts {
            // Unless it has just been prolonged.
            let _ = pause.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
        lasts
    }

    /// Waits a little before a held command is tried again.
    pub async fn hold(&self) {
        sleep(Duration::from_millis(5)).await;
    }

    /// Evicts what the cache engine holds beyond its bound, as much as may go in one go.
    #[inline]
    pub fn make_room(&self, stage: &mut Stage) -> Room {
        self.make_room_for(0, stage)
    }

    /// The same before a write of this length.
    #[inline]
    fn make_room_for(&self, length: usize, stage: &mut Stage) -> Room {
        /// Well under a millisecond.
        const MOST: usize = 500;
        let bound = self.keyspace.eviction.bound.load(Ordering::Relaxed);
        if bound == 0 || self.durable.is_some() || used_bytes(&self.keyspace, stage) <= bound {
            return Room::Enough;
        }
        if let Some(mut evictor) = Evictor::new(self, stage) {
            return evictor.admit(length);
        }
        let Stage { sampler, .. } = stage;
        let mut sampler = std::mem::replace(sampler, Sampler::seeded(0));
        let room = evict_until(&self.keyspace, stage, &mut sampler, (bound, MOST));
        stage.sampler = sampler;
        room
    }

    /// May a write of this length be taken? The error is the reply. The cache engine makes room first.
    #[inline]
    pub fn may_write(
        &self,
        denyoom: bool,
        length: usize,
        stage: &mut Stage,
    ) -> Result<(), &'static str> {
        if let Some(durable) = &self.durable {
            return durable.may_take(length);
        }
        stage.is_full = self.make_room_for(length, stage) == Room::Full;
        has_room(denyoom, stage)
    }

    /// The same for a command of a script, for which room was made before it began: it holds partitions, and whoever
    /// evicts locks any.
    pub fn may_write_in_script(&self, denyoom: bool, stage: &Stage) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.may_write(),
            None => has_room(denyoom, stage),
        }
    }

    /// May what another node sends be merged, which is so long?
    pub fn may_merge(&self, length: usize, stage: &mut Stage) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.may_merge(length),
            None => self.may_write(false, length, stage),
        }
    }

    /// Does this node take no write at all, whatever its memory?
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
            None => (0..self.config.load().client.databases)
                .map(Database)
                .collect(),
        };
        locked.flush(&databases, self.is_logged());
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

    /// Is a committed group on the disk, too?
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

    /// Brings everything logged so far into the tree.
    pub async fn drain(&self) -> Result<(), String> {
        match &self.durable {
            Some(durable) => durable.drain().await,
            None => Ok(()),
        }
    }

    /// A page of what this node holds, read where it may block. `None`: it could not be read.
    pub async fn held(self: &Arc<Self>, wanted: Wanted) -> Option<HeldPage> {
        let node = Arc::clone(self);
        let job = move || {
            let mut stage = Stage::unlogged();
            node.held_now(&wanted, &mut stage)
        };
        match self.durable.as_ref().filter(|_| self.may_be_cold()) {
            Some(durable) => durable.run_blocking(job).await.flatten(),
            // Once in its life a node may read some of the tree here: when the first keys leave the table just now.
            None => job(),
        }
    }

    /// The same, here. What is not in the table any more when its partition is locked comes from the tree.
    pub fn held_now(&self, wanted: &Wanted, stage: &mut Stage) -> Option<HeldPage> {
        let actors = self.keyspace.actors.lock().entries().to_vec();
        let now = self.clock.wall();
        let mut locked = Locked::new(&self.keyspace, wanted.stretch.from.database, now, stage);
        locked.held(wanted, self.durable.as_deref(), &actors)
    }

    /// Hashes of this node's trees, as another owner compares them; none of what lacks data: that is
    /// repaired anyway.
    pub fn hashes(&self, rows: &[Row]) -> Vec<u64> {
        let databases = self.config.load().client.databases;
        let lacks = |partition| self.wholeness.lacks(partition);
        self.keyspace.hashes(rows, databases, lacks)
    }

    /// Was there a life of this node that its data does not know, or knows as it was before it came to this time?
    /// Then the data is older than it was, or gone.
    pub fn has_forgotten(&self, life: Actor, last: Hlc) -> bool {
        let index = self.keyspace.actors.lock().index(life);
        // What its log and tree know of was there before this life's actor. No life shows a time that is not leased on
        // disk first.
        last > self.keyspace.leased || index.is_none_or(|index| index > self.keyspace.actor())
    }

    /// Stops the node.
    pub fn shut_down(&self, _no_save: bool) {
        self.stopping.notify_waiters();
        self.stopping.notify_one();
    }
}

fn has_room(denyoom: bool, stage: &Stage) -> Result<(), &'static str> {
    if denyoom && stage.is_full {
        return Err("OOM command not allowed when used memory > 'maxmemory'.");
    }
    Ok(())
}
