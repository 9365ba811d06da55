//! Recovery at start-up. Opening a data directory: lock it, judge log and tree, take a new actor, replay what the tree
//! does not have, start the threads.

mod stored;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use self::stored::Stored;
use super::replay::Replay;
use crate::config::Durability;
use crate::env::{Clock, rng, task};
use crate::node::keyspace::{Founding, Keyspace};
use crate::node::storage::flush::compactor::Compactor;
use crate::node::storage::flush::flusher::Applier;
use crate::node::storage::load::loader::Loader;
use crate::node::storage::metadata::counts::Counts;
use crate::node::storage::metadata::meta;
use crate::node::storage::metadata::watermarks::Known;
use crate::node::storage::{Durable, Storage, Writer};
use crate::store::high_water::{HighWater, HighWaterError};
use crate::store::lock::LockError;
use crate::store::log::{EntryKind, EntryRef, Log, LogConfig, LogError, Reason};
use crate::store::tree::TreeError;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Actor, ActorIndex, Hlc, PartitionId, WallMs};
use crate::version::Floor;

/// What the durable engine needs to know.
#[derive(Clone, Debug)]
pub struct DurableConfig {
    /// The data directory.
    pub directory: PathBuf,
    /// When an acknowledged write is on the disk.
    pub durability: Durability,
    /// Logical bytes of the table.
    pub cache_bytes: u64,
    /// Logical bytes of records that the tree does not have; beyond, writes wait.
    pub dirty_bytes: u64,
    /// Free space below which writes are refused.
    pub reserve_bytes: u64,
    /// Size of a log segment.
    pub segment_bytes: u64,
    /// How long the tree waits for changes that a worker has not handed to the log yet.
    pub log_first: Duration,
    /// Number of partitions, Q.
    pub partitions: u16,
    /// The cluster's key for tokens.
    pub token_key: [u8; 16],
    /// The cluster's key for contexts.
    pub context_key: [u8; 16],
    /// The cluster's key for names of long keys in the tree.
    pub name_key: [u8; 16],
    /// The node has never been one of several: all that was ever minted is here, so that the floor may
    /// stand above every former life.
    pub alone: bool,
    /// No part of what it had written is known to be missing: hash trees that its log ends with are those of
    /// its data, and it knows its partitions as far as the log says.
    pub whole: bool,
}

/// Why a data directory does not open. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it, or it cannot be made.
    #[error("{0}")]
    Lock(#[from] LockError),
    /// The log is damaged, or unreadable.
    #[error(
        "{0}; nothing was changed. `dynamo check --data-dir {1}` reports the damage, and with --accept-loss sets \
         the damaged part aside"
    )]
    Log(LogError, String),
    /// The high-water mark is damaged.
    #[error("{0}; `dynamo check --data-dir {1}` reports the state of the data")]
    HighWater(HighWaterError, String),
    /// The tree does not open, or does not give what the log goes on from.
    #[error("{0}; `dynamo check --data-dir {1}` reports the state of the data")]
    Tree(TreeError, String),
    /// The tree is older than it was.
    #[error(
        "the LSM tree in {0} is older than when the node last ran: it covers the log through segment {1}, but \
         earlier covered it through {2}. It was replaced with an old copy or truncated; `dynamo check --data-dir \
         {0} --accept-loss` continues with the remaining data"
    )]
    TreeShortened(String, u64, u64),
    /// An entry of the metadata does not decode.
    #[error("the LSM tree's metadata {0} is damaged or from a later version; nothing was changed")]
    Metadata(&'static str),
    /// A later version of this program has written something that this one does not understand.
    #[error("the data in {0} needs a later version of dynamo: see docs/upgrade.md")]
    Later(String),
    /// The disk failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

impl OpenError {
    /// Is it the data that is wrong, and would be at the next start, too?
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Log(LogError::Damaged(damage), _) => {
                !matches!(damage.reason, Reason::UnknownVersion(_))
            }
            Self::Tree(error, _) => error.is_damage(),
            Self::HighWater(HighWaterError::Damaged, _) | Self::TreeShortened(..) => true,
            _ => false,
        }
    }

    /// Is it the disk that does not give the data, as it may a moment later?
    pub(in crate::node::storage) fn is_unreadable(&self) -> bool {
        match self {
            Self::Log(LogError::Damaged(damage), _) => damage.reason == Reason::Unreadable,
            // The mark's slots are never written at once: what spoils both is the device.
            Self::Tree(TreeError::Unreadable(_), _)
            | Self::HighWater(HighWaterError::Damaged, _) => true,
            _ => false,
        }
    }
}

/// Opens a data directory: its keys, and the engine behind them.
#[allow(
    clippy::too_many_lines,
    reason = "one field after the other of an engine"
)]
#[allow(
    clippy::needless_pass_by_value,
    reason = "the settings of an engine that lives on"
)]
pub fn open(
    config: DurableConfig,
    clock: Clock,
    storage: Storage,
) -> Result<(Arc<Keyspace>, Arc<Durable>), OpenError> {
    let shown = config.directory.display().to_string();
    let Storage {
        lock,
        log: disk,
        own,
        tree,
        threads,
    } = storage;
    let high_water =
        HighWater::open(&own).map_err(|error| OpenError::HighWater(error, shown.clone()))?;
    let stored = Stored::read(&*tree, config.partitions, &shown)?;
    let mark = high_water.mark();
    if mark.tree_is_shortened(stored.applied) {
        return Err(OpenError::TreeShortened(
            shown,
            stored.applied,
            mark.applied,
        ));
    }
    let now = clock.wall();
    let log_config = LogConfig {
        segment_bytes: config.segment_bytes,
        salt: rng::random_u64() as u32,
        now,
        mark: Some(mark),
        applied: stored.applied,
    };
    let log = Log::open(disk.clone(), log_config);
    let (log, recovery) = log.map_err(|error| OpenError::Log(error, shown.clone()))?;
    if recovery.torn_bytes > 0 {
        tracing::warn!(
            bytes = recovery.torn_bytes,
            "truncated a torn tail of the commit log: an incomplete last write"
        );
    }
    let applied = stored.applied;
    let mut replay = Replay::new(
        &config,
        Arc::clone(&tree),
        stored.actors,
        stored.counts,
        stored.flushed,
        stored.policies,
    );
    replay.ceiling(stored.ceiling);
    replay.last = stored.last;
    replay.cells = stored.cells;
    replay.known = stored.known;
    replay.settle();
    for (kind, bytes) in &stored.handoff {
        replay.is_later |= replay.handoff.entry(*kind, bytes).is_none();
    }
    let mut enter = |sequence, entry: EntryRef<'_>| {
        replay.has_gaps(sequence <= stored.gaps);
        replay.entry(&entry);
    };
    crate::store::log::replay(&disk, applied + 1, &mut enter)
        .map_err(|error| OpenError::Log(error, shown.clone()))?;
    replay.check(&shown)?;
    if !config.whole {
        replay.hashed.outdated();
        // It rests on what is lost, too. This life goes without it; a later one, whole again, would have it back.
        replay.known = Known::default();
    }
    tracing::info!(
        segments = recovery.segments,
        groups = recovery.groups,
        entries = recovery.entries,
        "replayed the commit log"
    );
    let cells = replay.cells;
    let begun = Begun {
        // An ingestion may have come to its end without the tree's metadata.
        stored_any: stored.any || cells,
        now,
    };
    let (keyspace, (counts, known), own_entries, ceiling) = begun.keyspace(&config, replay);
    // A flush that only the log knows of has left its dead in the tree.
    let sweep = stored.sweep
        || keyspace
            .flushed
            .load()
            .iter()
            .any(|marker| !marker.is_empty());
    let sequence = log.position().sequence;
    let durable = Arc::new(Durable {
        keyspace: Arc::clone(&keyspace),
        clock,
        durability: config.durability.into(),
        extent: Arc::clone(log.extent()),
        writer: Mutex::new(Writer { log, counts, known }),
        _lock: lock,
        disk,
        tree: Arc::clone(&tree),
        high_water: Mutex::new(high_water),
        name_key: config.name_key,
        failure: OnceLock::new(),
        failed: AtomicBool::new(false),
        directory: config.directory,
        noted: AtomicBool::new(false),
        disk_full: AtomicBool::new(false),
        delegation: crate::node::storage::wal::syncer::Delegation::default(),
        stall: crate::node::storage::disk_full::Stall::default(),
        reserve_bytes: config.reserve_bytes,
        log_first: config.log_first,
        unwatched: AtomicU64::new(0),
        seen_free: AtomicU64::new(u64::MAX),
        limits: crate::node::storage::limits::Limits::new(config.cache_bytes, config.dirty_bytes),
        cache_park: Mutex::new(()),
        cache_turn: Arc::new(tokio::sync::Semaphore::new(1)),
        cache_held: AtomicBool::new(false),
        cache_signal: Condvar::new(),
        warmed: AtomicBool::new(!threads),
        appended: AtomicU64::new(sequence),
        synced: watch::Sender::new(sequence),
        rotating: Mutex::new(()),
        syncing: Mutex::new(()),
        sync_wanted: Mutex::new(false),
        sync_signal: Condvar::new(),
        applier: Applier::new(sweep, cells),
        compactor: Compactor::default(),
        loader: Loader::start(tree, config.name_key, threads)?,
        stopping: AtomicBool::new(false),
    });
    keyspace.floors.set_flushed(durable.kept_floors());
    // The actor and the lease are on the disk before the first dot is minted.
    let failed = |reason: String| OpenError::Io(std::io::Error::other(reason));
    durable
        .append_own(&own_entries, |_| {})
        .map_err(|e| failed(e.to_string()))?;
    durable.sync_now().map_err(failed)?;
    keyspace.clock.granted(ceiling);
    if threads {
        start_threads(&durable)?;
    }
    Ok((keyspace, durable))
}

/// A keyspace, what its log has added up to, the log entries that must be durable before it mints, and the ceiling
/// that they lease.
type Born = (
    Arc<Keyspace>,
    (Counts, Known),
    Vec<(EntryKind, Vec<u8>)>,
    Hlc,
);

struct Begun {
    stored_any: bool,
    now: WallMs,
}

impl Begun {
    /// The keyspace of this life, and the log entries that must be durable before it mints.
    fn keyspace(self, config: &DurableConfig, replay: Replay) -> Born {
        let Replay {
            mut actors,
            counts,
            flushed,
            policies,
            ceiling,
            handoff,
            spaces,
            given_up,
            hashed,
            mut known,
            ..
        } = replay;
        // One member, its data whole: all that former lives minted is here, live or superseded. Of others, whom a backup
        // names, there may be more.
        let mut floor = Floor::default();
        if let Some(last) = known.by().filter(|_| config.alone) {
            floor = known.former();
            floor.raise(last, ceiling);
            let ids = (0..config.partitions).map(PartitionId);
            known.join(&ids.map(|id| (id, floor.clone())).collect());
        }
        let is_reused = is_planted(Wrong::ActorIsReused) && !actors.is_empty();
        let actor = loop {
            if is_reused {
                break ActorIndex(0);
            }
            let (index, is_new) = actors.intern(Actor(rng::random_u64()));
            if is_new {
                break index;
            }
        };
        let minted = actors.actor(actor).unwrap_or(Actor(0));
        let clock_from = ceiling.max(Hlc::from_wall(self.now));
        let next_ceiling = crate::version::lease_above(clock_from);
        let floors = meta::encode_floors(actor, known.floors());
        let entries = vec![
            (EntryKind::ACTOR, meta::encode_actor(actor, minted)),
            (EntryKind::HLC_LEASE, meta::encode_u64(next_ceiling.0)),
            (EntryKind::FLOORS, floors),
        ];
        let keyspace = Keyspace::new(Founding {
            partitions: config.partitions,
            token_key: config.token_key,
            context_key: config.context_key,
            actor,
            actors,
            clock_from,
            ceiling: clock_from,
            leased: ceiling,
            floor,
            complete: !self.stored_any,
        });
        keyspace.raise_floors(known.floors(), 0);
        keyspace.handoff.restore(handoff);
        keyspace.flushed.store(Arc::new(flushed));
        keyspace.policies.store(Arc::new(policies));
        for (partition, database, count) in counts.iter() {
            keyspace.lock(partition).space_mut(database).keys = count;
        }
        for id in given_up.into_iter().filter(|id| id.0 < config.partitions) {
            let mut partition = keyspace.lock(id);
            (partition.complete, partition.given_up) = (true, Some(partition.evictions));
        }
        let (mut table_bytes, mut dirty_bytes) = (0, 0);
        for (id, spaces) in spaces {
            let mut partition = keyspace.lock(id);
            for (database, replayed) in spaces {
                let space = partition.space_mut(database);
                for collection in replayed.collections.iter() {
                    table_bytes += collection.settled_bytes() as isize;
                }
                for slot in replayed.table.iter() {
                    table_bytes += slot.entry.bytes() as isize;
                    dirty_bytes += slot.entry.bytes() as isize;
                    crate::node::storage::cache::index_expiry(space, slot.token, &slot.entry);
                }
                space.table = replayed.table;
                space.collections = replayed.collections;
                crate::node::storage::cache::index_collections(&keyspace, space);
                space.stale = replayed.stale;
            }
        }
        keyspace.add_sums(table_bytes, dirty_bytes);
        hashed.restore(&keyspace);
        (keyspace, (counts, known), entries, next_ceiling)
    }
}

fn start_threads(durable: &Arc<Durable>) -> std::io::Result<()> {
    let syncer = Arc::clone(durable);
    task::thread("log-sync", move || syncer.sync_for_ever())?;
    let applier = Arc::clone(durable);
    task::thread("applier", move || {
        // Clients wait for workers. What is put into the tree is in the log already, and where too much of it waits
        // writes are held up.
        task::stand_back(task::Share::Tenth);
        applier.apply_for_ever();
    })?;
    let cache = Arc::clone(durable);
    task::thread("cache", move || cache.cache_for_ever())?;
    if durable.keyspace.sums.dirty_bytes.load(Ordering::Relaxed) > 0 {
        durable.applier.note(1);
    }
    Ok(())
}
