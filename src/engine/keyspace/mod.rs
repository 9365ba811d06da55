//! `Keyspace`: the keys of this node, by partition.
//!
//! It holds the partitions, each with a briefly held lock, the hybrid clock, and the policies and limits that writes
//! need. A command runs on the thread that received it. Through [`locked::Locked`], it locks its keys' partitions,
//! reads, assigns dots, changes the memtable and adds a log entry to the write batch.
//!
//! - `partition`, `cold_filter`, `locks`, `locked`, `long_scripts`: data in memory, and access to it.
//! - `write`, `collection`, `merge`, `digest`: local writes, replicated writes, and the comparison of replicas.
//! - `expiry`, `eviction`, `flushdb`, `lazy_free`: removal of keys.
//! - `scan`, `inspect`, `rewrites`, `watch_notes`, `blocked`: iteration, metadata, WATCH and wait queues.
//! - `command_state`, `events`: the running command's modes and side effects, and keyspace notifications.
//! - `actors`, `hlc`, `policy`, `merge_policy`: actors, the clock, conflict policies and their merge functions.
//! - `rollback`: this node's actor, and when it must be replaced.
//! - `portable`: a record format that any cluster can restore.
//! - `release`: drops a partition that this node has handed over.
//! - `prefetch`, `large_values`: optimisations.

pub mod actors;
pub mod blocked;
pub mod cold_filter;
pub mod collection;
pub mod command_state;
pub mod digest;
pub mod events;
pub mod eviction;
pub mod expiry;
#[cfg(test)]
pub mod fixture;
pub mod flushdb;
pub mod hlc;
pub mod inspect;
pub mod large_values;
pub mod lazy_free;
pub mod locked;
pub mod locks;
pub mod long_scripts;
pub mod merge;
pub mod merge_policy;
mod own_actor;
pub mod partition;
pub mod policy;
pub mod portable;
pub mod prefetch;
mod release;
pub mod rewrites;
mod rollback;
pub mod scan;
mod siblings_policy;
mod sums;
mod watch_notes;
pub mod write;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use siphasher::sip::SipHasher13;

use super::storage::wal::barrier::WriteBatches;
use crate::engine::changes::tracking::Tracking;
use crate::engine::repair::gc::NodeFloors;
use crate::engine::repair::hints::Handoff;
use crate::engine::storage::wal::chains::Chains;
use crate::engine::transaction::LedgerKeys;
use crate::protocol::seat::Incumbency;
use crate::types::{
    Actor, ActorIndex, Database, Hlc, KeyLocation, KeyRef, PartitionId, Token, WallMs, hash_tag,
    slot_of,
};
use crate::version::{ActorTable, Floor};
use actors::SharedActors;
use collection::incremental_delete::IncrementalDeletes;
use events::Events;
use eviction::victims::{Eviction, Use};
use hlc::HybridClock;
use long_scripts::LongScripts;
use merge_policy::MergeRunner;
use own_actor::OwnActor;
use partition::{Partition, Sizes, Space};
use policy::Policies;
pub use sums::Sums;

/// The parameters of a new keyspace.
#[derive(Debug)]
pub struct Founding {
    /// Number of partitions, Q.
    pub partitions: u16,
    /// The cluster's key for tokens.
    pub token_key: [u8; 16],
    /// The cluster's key for contexts.
    pub context_key: [u8; 16],
    /// The actor of this incarnation.
    pub actor: ActorIndex,
    /// All known actors.
    pub actors: ActorTable,
    /// The clock starts above this time.
    pub clock_from: Hlc,
    /// The durable ceiling of the clock.
    pub ceiling: Hlc,
    /// The clock ceiling of earlier incarnations.
    pub leased: Hlc,
    /// The initial floor of every partition. On a single node, it covers all earlier incarnations.
    pub floor: Floor,
    /// There are no cold keys.
    pub complete: bool,
}

/// Where a key lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// Its partition.
    pub partition: PartitionId,
    /// The hash that orders it within the partition.
    pub token: Token,
}

impl Place {
    /// The location of the key in a database.
    #[inline]
    pub fn in_database(self, database: Database) -> KeyLocation {
        KeyLocation::new(self.partition, database, self.token)
    }
}

/// All keys of this node.
#[derive(Debug)]
pub struct Keyspace {
    /// A handle for work on other threads.
    pub me: Weak<Self>,
    /// An upper bound on the timestamps of all data from before this start.
    pub began: Hlc,
    /// The clock ceiling that recovery found on disk. No earlier run of this node has revealed a later time.
    pub leased: Hlc,
    /// Indexed by partition ID. It has all of the cluster's partitions, including those that this node does not own.
    partitions: Box<[Mutex<Partition>]>,
    /// The same on all nodes, so that they agree on every token. Clients cannot choose keys that collide.
    token_key: [u8; 16],
    /// Signs the causal contexts that clients get from GETVERSIONS.
    pub context_key: [u8; 16],
    own_actor: OwnActor,
    /// All known actors, by index.
    pub actors: Arc<SharedActors>,
    /// Assigns the timestamps of writes.
    pub clock: HybridClock,
    /// The state of tombstone GC.
    pub floors: NodeFloors,
    /// The open write batches.
    pub write_batches: WriteBatches,
    /// The FLUSHDB marker of each database. Dots at or below it are dead.
    pub flushed: ArcSwap<Vec<Floor>>,
    /// The versions of long strings on which a patch can be based.
    pub chains: Arc<Chains>,
    /// The hybrid time that this node has last reported for a FLUSHDB marker.
    pub fixed_at: AtomicU64,
    /// For each partition of a cluster, this node's hold on its seat, and on that of the zone.
    pub incumbencies: ArcSwap<Vec<[Incumbency; 2]>>,
    /// For each partition, the time of the epoch under which this node serves strong keys in a cluster.
    pub strong_epochs: ArcSwap<Vec<Option<Hlc>>>,
    /// The cluster's policies, or none while a strong one is pending. No ordinary write reaches their strong keys.
    pub active_policies: ArcSwap<Policies>,
    /// Conflict policies by prefix.
    pub policies: ArcSwap<Policies>,
    /// Runs their merge functions. Set when the node starts.
    pub merge_runner: OnceLock<Arc<dyn MergeRunner>>,
    /// The eviction policy and memory limit.
    pub eviction: Eviction,
    /// The clock for access times, in seconds since the start.
    pub use_clock: AtomicU32,
    /// Some partition may have cold keys, so commands must check residency. It is set under the evicting partition's
    /// lock, so read it only after locking.
    pub may_be_cold: AtomicBool,
    /// Totals and counters.
    pub sums: Sums,
    /// Hints and missed lists for unreachable owners.
    pub handoff: Handoff,
    /// The running incremental deletes.
    pub incremental_deletes: IncrementalDeletes,
    /// The key under which each partition stores its transaction ledger: the intents and decisions.
    pub ledgers: LedgerKeys,
    /// How often this node has taken a new owner ID for its appends to streams (`Locked::stream_owner`).
    pub stream_owners: AtomicU64,
    /// Scripts that may hold their partitions for long.
    pub long_scripts: LongScripts,
    /// Keyspace notifications.
    pub events: Events,
    /// The soonest expiry times of keys that are only on disk.
    pub cold_deadlines: expiry::cold::ColdDeadlines,
    /// Client-side caching.
    pub tracking: Arc<Tracking>,
}

impl Keyspace {
    /// An empty keyspace.
    pub fn new(founding: Founding) -> Arc<Self> {
        // A node that starts with a floor counts as a single node.
        let floors = NodeFloors::new(!founding.floor.is_empty());
        let floor = Arc::new(founding.floor);
        let partition = |_| Mutex::new(Partition::new(founding.complete, Arc::clone(&floor)));
        Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            began: founding.clock_from,
            leased: founding.leased,
            partitions: (0..founding.partitions).map(partition).collect(),
            token_key: founding.token_key,
            context_key: founding.context_key,
            own_actor: OwnActor::new(
                founding.actor,
                founding.actors.actor(founding.actor).unwrap_or(Actor(0)),
            ),
            actors: Arc::new(SharedActors::new(founding.actors)),
            clock: HybridClock::new(founding.clock_from, founding.ceiling),
            floors,
            write_batches: WriteBatches::default(),
            flushed: ArcSwap::from_pointee(Vec::new()),
            chains: Arc::default(),
            fixed_at: AtomicU64::new(0),
            incumbencies: ArcSwap::default(),
            strong_epochs: ArcSwap::default(),
            active_policies: ArcSwap::default(),
            policies: ArcSwap::from_pointee(Policies::default()),
            merge_runner: OnceLock::new(),
            eviction: Eviction::default(),
            use_clock: AtomicU32::new(0),
            may_be_cold: AtomicBool::new(!founding.complete),
            sums: Sums::default(),
            handoff: Handoff::default(),
            incremental_deletes: IncrementalDeletes::default(),
            ledgers: LedgerKeys::default(),
            stream_owners: AtomicU64::new(0),
            long_scripts: LongScripts::default(),
            events: Events::default(),
            cold_deadlines: expiry::cold::ColdDeadlines::default(),
            tracking: Arc::default(),
        })
    }

    /// The number of known actors. Workers use it to validate their copy of the actor table.
    #[inline]
    pub fn actors_met(&self) -> usize {
        self.actors.count()
    }

    /// The key of the hash that orders the elements of collections.
    pub fn element_key(&self) -> &[u8; 16] {
        &self.token_key
    }

    /// Number of partitions.
    pub fn partition_count(&self) -> u16 {
        self.partitions.len() as u16
    }

    /// Whether a key has a hash tag. With one partition, all keys count as having the same one.
    #[inline]
    pub fn is_tagged(&self, key: &[u8]) -> bool {
        self.partitions.len() == 1 || hash_tag(key).len() < key.len()
    }

    /// A key with its location in a database.
    #[inline]
    pub fn locate<'k>(&self, database: Database, key: &'k [u8]) -> KeyRef<'k> {
        self.place(key).in_database(database).with_key(key)
    }

    /// Where a key lives.
    #[inline]
    pub fn place(&self, key: &[u8]) -> Place {
        Place {
            partition: self.partition_of(key),
            token: self.token_of(key),
        }
    }

    /// The name of a partition's transaction ledger in [`Database::INTERNAL`].
    pub fn ledger_key(&self, partition: PartitionId) -> &[u8] {
        self.ledgers.of(self, partition).0
    }

    /// The hash that orders a key within its partition.
    #[inline]
    pub fn token_of(&self, key: &[u8]) -> Token {
        Token(SipHasher13::new_with_key(&self.token_key).hash(key))
    }

    /// The partition of a key. This is cheaper than [`Self::place`].
    #[inline]
    pub fn partition_of(&self, key: &[u8]) -> PartitionId {
        match self.partition_count() {
            1 => PartitionId(0),
            count => slot_of(key).partition(count),
        }
    }

    /// Locks a partition.
    #[inline]
    pub fn lock(&self, partition: PartitionId) -> MutexGuard<'_, Partition> {
        let wanted = self.mutex(partition);
        wanted.try_lock().unwrap_or_else(|| {
            self.count_collision();
            wanted.lock()
        })
    }

    #[inline]
    fn mutex(&self, partition: PartitionId) -> &Mutex<Partition> {
        #[allow(
            clippy::indexing_slicing,
            reason = "ids come from `place` or `partition_ids`"
        )]
        &self.partitions[usize::from(partition.0)]
    }

    /// Counts that a thread has found a partition locked.
    fn count_collision(&self) {
        self.sums.collisions.fetch_add(1, Relaxed);
    }

    /// Locks a partition, unless it is already locked or does not exist.
    #[inline]
    pub fn try_lock(&self, partition: PartitionId) -> Option<MutexGuard<'_, Partition>> {
        self.partitions.get(usize::from(partition.0))?.try_lock()
    }

    /// Whether the partition exists and is currently unlocked.
    #[inline]
    pub fn is_free(&self, partition: PartitionId) -> bool {
        let found = self.partitions.get(usize::from(partition.0));
        found.is_some_and(|found| !found.is_locked())
    }

    /// All partition IDs in ascending order, which is also their order in the LSM tree.
    pub fn partition_ids(&self) -> impl DoubleEndedIterator<Item = PartitionId> + use<> {
        (0..self.partition_count()).map(PartitionId)
    }

    /// The current access time, for eviction.
    #[inline]
    pub fn use_now(&self) -> Use {
        Use {
            now: self.use_clock.load(Relaxed),
            frequency: self.eviction.policy().counts_frequency(),
        }
    }

    /// A new hybrid time.
    #[inline]
    pub fn tick(&self, now: WallMs) -> Hlc {
        self.clock.tick(now)
    }

    /// The logical size of the unflushed records.
    #[inline]
    pub fn dirty_bytes(&self) -> u64 {
        let bytes = self.sums.dirty_bytes.load(Relaxed);
        // Workers and the flusher update the total independently, so it may briefly be negative.
        bytes.max(0).cast_unsigned()
    }

    /// Adds size changes to the totals.
    pub fn add_sums(&self, sizes: Sizes) {
        let (table_bytes, dirty_bytes) = (sizes.table_bytes(), sizes.dirty_bytes());
        // All workers share these counters, so an addition of zero is worth avoiding.
        let sums = &self.sums;
        if table_bytes != 0 {
            sums.table_bytes.fetch_add(table_bytes as i64, Relaxed);
        }
        if dirty_bytes != 0 {
            sums.dirty_bytes.fetch_add(dirty_bytes as i64, Relaxed);
        }
    }

    /// Calls `ask` with a database's FLUSHDB marker, which is empty if it was never flushed.
    #[inline]
    pub fn flushed_by<T>(&self, database: Database, ask: impl FnOnce(&Floor) -> T) -> T {
        let flushed = self.flushed.load();
        ask(flushed.get(usize::from(database.0)).unwrap_or(Floor::NONE))
    }

    /// The keys of database 0, and of each other one that has any. `None` while a script holds a partition.
    pub fn key_counts(&self) -> Option<BTreeMap<u8, u64>> {
        let mut counts = BTreeMap::from([(0, 0)]);
        for id in self.partition_ids() {
            let partition = self.lock_unless_busy(id).ok()?;
            for (database, space) in partition.spaces() {
                if space.keys() > 0 && database != Database::INTERNAL {
                    *counts.entry(database.index()).or_default() += space.keys();
                }
            }
        }
        Some(counts)
    }

    /// Keys of one database; expired ones count until they are reaped.
    pub fn count(&self, database: Database) -> u64 {
        self.partition_ids()
            .map(|id| self.lock(id).space(database).map_or(0, Space::keys))
            .sum()
    }
}
