//! Recovery at start-up. `open_with` takes these steps:
//!
//! 1. Check the LSM tree and the commit log against the *high-water mark*, a file that records how far they once
//!    reached.
//! 2. Replay the log entries that the tree lacks into memtables.
//! 3. Build the keyspace and the engine. Each run of the process (*incarnation*) gets a new actor ID.
//! 4. Make that ID durable, with a *lease*: a ceiling up to which the hybrid clock may run.
//! 5. Load the transaction ledgers, count the keys if necessary, and start the background threads.
//!
//! A *floor* is the version vector up to which the node has seen all writes of a partition. `known` has the logged
//! floors.

#[cfg(feature = "simulation")]
mod rehearsal;
mod source;
mod stored;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use self::source::Source;
use super::replay::{Constants, Replay};
use crate::config::Durability;
use crate::engine::ClockAtStart;
use crate::engine::keyspace::collection::removed_counters::saved as removals;
use crate::engine::keyspace::partition::Space;
use crate::engine::keyspace::{Founding, Keyspace};
use crate::engine::storage::cache::CacheState;
use crate::engine::storage::disk_limit::DiskLimit;
use crate::engine::storage::flush::compactor::CompactionState;
use crate::engine::storage::flush::pacer::Pacer;
use crate::engine::storage::flush::state::FlushState;
use crate::engine::storage::flush::sweep::SweepState;
use crate::engine::storage::limits::{Limits, MemoryBudget};
use crate::engine::storage::load::loader::Loader;
use crate::engine::storage::metadata::clock_mark::ClockMark;
use crate::engine::storage::metadata::counts::Counts;
use crate::engine::storage::metadata::meta;
use crate::engine::storage::metadata::watermarks::LoggedFloors;
use crate::engine::storage::room::DiskSpace;
use crate::engine::storage::wal::batch::WriteBatch;
use crate::engine::storage::wal::{CommitLog, Writer};
use crate::engine::storage::{DiskEngine, EngineHandles, Storage};
use crate::env::{Clock, rng, task};
use crate::store::high_water::{HighWater, HighWaterError};
use crate::store::lock::LockError;
use crate::store::log::{EntryKind, Log, LogConfig, LogError, Reason};
use crate::store::tree::TreeError;
use crate::types::injected::{Bug, is_injected};
use crate::types::{Actor, ActorIndex, Database, Hlc, PartitionId, ShellWord, WallMs};
use crate::version::{ActorTable, Floor};

/// The settings of the disk engine.
#[derive(Clone, Debug)]
pub struct DurableConfig {
    /// The data directory.
    pub directory: PathBuf,
    /// When an acknowledged write is on the disk.
    pub durability: Durability,
    /// The limit on the memtable's logical size.
    pub cache_bytes: u64,
    /// The limit on the logical size of unflushed records. Near it, writes slow down.
    pub dirty_bytes: u64,
    /// Free space below which writes are refused.
    pub reserve_bytes: u64,
    /// Size of a log segment.
    pub segment_bytes: u64,
    /// How long a flush waits for workers to log the changes that it has collected.
    pub log_first: Duration,
    /// Number of partitions, Q.
    pub partitions: u16,
    /// The cluster's key for tokens.
    pub token_key: [u8; 16],
    /// The cluster's key for contexts.
    pub context_key: [u8; 16],
    /// The cluster's key for names of long keys in the tree.
    pub name_key: [u8; 16],
    /// The node has never had peers. It therefore holds every write, and its floor may cover all earlier incarnations.
    pub alone: bool,
    /// No data is known to be lost, so the logged Merkle trees and floors are valid.
    pub whole: bool,
}

/// Why a data directory does not open. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the lock, or the lock cannot be created.
    #[error("{0}")]
    Lock(#[from] LockError),
    /// The log is damaged, or unreadable.
    #[error(
        "{0}; nothing was changed. `dynamo check --data-dir {dir}` reports the damage, and with --accept-loss sets \
         the damaged part aside",
        dir = ShellWord::new(.1)
    )]
    Log(LogError, String),
    /// The high-water mark is damaged.
    #[error("{0}; `dynamo check --data-dir {dir}` reports the state of the data", dir = ShellWord::new(.1))]
    HighWater(HighWaterError, String),
    /// The tree cannot be opened, or a record that replay needs is unreadable.
    #[error("{0}; `dynamo check --data-dir {dir}` reports the state of the data", dir = ShellWord::new(.1))]
    Tree(TreeError, String),
    /// The tree is older than the high-water mark records.
    #[error(
        "the LSM tree in {0} is older than when the node last ran: it covers the log through segment {1}, but \
         earlier covered it through {2}. It was replaced with an old copy or truncated; `dynamo check --data-dir \
         {dir} --accept-loss` continues with the remaining data",
        dir = ShellWord::new(.0)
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
    /// Whether the data is damaged, so that the next start would fail too.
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

    /// Whether this is a read error that may be transient.
    pub(in crate::engine::storage) fn is_unreadable(&self) -> bool {
        match self {
            Self::Log(LogError::Damaged(damage), _) => damage.reason == Reason::Unreadable,
            // The mark's two slots are never written together, so damage to both points to the device.
            Self::Tree(TreeError::Unreadable(_), _)
            | Self::HighWater(HighWaterError::Damaged, _) => true,
            _ => false,
        }
    }
}

/// Recovers a data directory, and returns its keyspace and disk engine.
pub fn open(
    config: DurableConfig,
    clock: Clock,
    storage: Storage,
) -> Result<(Arc<Keyspace>, Arc<DiskEngine>), OpenError> {
    open_with(config, clock, ClockAtStart::Trusted, storage)
}

/// Like [`open`], for a node that may doubt its clock.
#[allow(
    clippy::too_many_lines,
    reason = "one field after the other of an engine"
)]
#[allow(
    clippy::needless_pass_by_value,
    reason = "the settings of an engine that lives on"
)]
pub fn open_with(
    config: DurableConfig,
    clock: Clock,
    at_start: ClockAtStart,
    storage: Storage,
) -> Result<(Arc<Keyspace>, Arc<DiskEngine>), OpenError> {
    let shown = config.directory.display().to_string();
    let Storage {
        lock,
        log: disk,
        own,
        tree,
        threads,
    } = storage;
    // Step 1: the check against the high-water mark. `Log::open` does it for the log.
    let high_water =
        HighWater::open(&own).map_err(|error| OpenError::HighWater(error, shown.clone()))?;
    let source = Source {
        tree: &tree,
        log: &disk,
        directory: &shown,
        constants: Constants {
            partitions: config.partitions,
            name_key: config.name_key,
            element_key: config.token_key,
            alone: config.alone,
        },
    };
    let stored = source.stored()?;
    let mark = high_water.mark();
    if mark.tree_is_shortened(stored.applied) {
        let (covers, once_covered) = (stored.applied, mark.applied);
        return Err(OpenError::TreeShortened(shown, covers, once_covered));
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
    // Step 2: the replay.
    let (stored_any, sweep) = (stored.any, stored.sweep);
    let mut replay = source.replay(stored, config.whole)?;
    if !config.whole {
        // The saved Merkle trees describe data that the node no longer has.
        replay.hashed.discard();
        // The floors cover lost writes. Drop them for good, or a later start would restore them after the rebuild.
        replay.known = LoggedFloors::default();
    }
    tracing::info!(
        segments = recovery.segments,
        groups = recovery.groups,
        entries = recovery.entries,
        "replayed the commit log"
    );
    // Step 3: the keyspace and the engine.
    let has_stored_cells = replay.cells;
    let needs_recount = std::mem::take(&mut replay.counts.needs_recount);
    let start = Start {
        // Replay may have found collections in the tree although its metadata names no flush, if a crash came between
        // the two writes.
        stored_any: stored_any || has_stored_cells,
        now,
        resumed: (at_start == ClockAtStart::Doubted)
            .then(|| ClockMark::at_end(replay.clock_mark, replay.ceiling, recovery.last_good_time)),
    };
    let recovered = start.build_keyspace(&config, replay);
    let (keyspace, counts, known) = (recovered.keyspace, recovered.counts, recovered.known);
    // A FLUSHDB that is only in the log has left dead records in the tree, which the background sweep must delete.
    let sweep = sweep || keyspace.flushed.load().iter().any(|it| !it.is_empty());
    let handles = EngineHandles {
        keyspace: Arc::clone(&keyspace),
        clock,
        tree: Arc::clone(&tree),
        flushes: Arc::new(FlushState::new(config.log_first, has_stored_cells)),
    };
    let log = CommitLog::new(&config, Writer { log, counts, known }, high_water, &handles);
    let engine = Arc::new(DiskEngine {
        space: DiskSpace::new(&handles, disk, config.reserve_bytes),
        disk_limit: DiskLimit::new(&handles, Arc::clone(&log.extent)),
        memory: MemoryBudget {
            keyspace: Arc::clone(&keyspace),
            flushes: Arc::clone(&handles.flushes),
            limits: Limits::new(config.cache_bytes, config.dirty_bytes),
            pacer: Pacer::default(),
        },
        loader: Loader::start(Arc::clone(&keyspace), tree, config.name_key, threads)?,
        sweep: SweepState::new(config.partitions, sweep),
        compaction: CompactionState::default(),
        cache_state: Arc::new(CacheState::new(!threads)),
        stopping: AtomicBool::new(false),
        keyspace: handles.keyspace,
        clock: handles.clock,
        tree: handles.tree,
        flushes: handles.flushes,
        name_key: config.name_key,
        log,
        _lock: lock,
    });
    keyspace.floors.set_flushed(engine.stored_floors());
    // Step 4: the actor ID and the lease must be durable before the first dot is assigned.
    let failed = |reason: String| OpenError::Io(std::io::Error::other(reason));
    let logged = engine.log.append_own(&recovered.entries, |_| {});
    logged.map_err(|e| failed(e.to_string()))?;
    engine.log.sync_now().map_err(failed)?;
    keyspace.clock.store_leases_in(&engine);
    keyspace.clock.granted(recovered.next_ceiling);
    // Step 5. A merge may have to write to a ledger and cannot wait for the disk then (`transaction::bases`).
    crate::engine::transaction::load_ledgers(&keyspace, &engine);
    if needs_recount {
        engine.begin_recounts();
        // A node with peers and cold keys counts in the background. Its peers answer DBSIZE meanwhile.
        let counts_now = config.alone || !stored_any;
        while counts_now && engine.recount_some() {}
    }
    if threads {
        start_threads(&engine)?;
    }
    Ok((keyspace, engine))
}

/// The new keyspace, with the key counts and floors that the log has so far.
struct RecoveredKeyspace {
    keyspace: Arc<Keyspace>,
    counts: Counts,
    known: LoggedFloors,
    /// The log entries that must be durable before the first write.
    entries: Vec<(EntryKind, Vec<u8>)>,
    /// The clock ceiling that those entries lease.
    next_ceiling: Hlc,
}

/// The inputs for the new keyspace that do not come from the replay.
struct Start {
    /// The LSM tree may have records, so keys may be cold.
    stored_any: bool,
    now: WallMs,
    /// Where the previous run has ended, if the node doubts `now`.
    resumed: Option<ClockMark>,
}

impl Start {
    /// Builds the keyspace of the new incarnation.
    fn build_keyspace(self, config: &DurableConfig, replay: Replay) -> RecoveredKeyspace {
        let Replay {
            mut actors,
            counts,
            flushed,
            policies,
            ceiling,
            mut handoff,
            spaces,
            given_up,
            hashed,
            mut known,
            ..
        } = replay;
        // An intact single node has seen every write of its earlier incarnations. That does not hold for actors from a
        // restored backup.
        let mut floor = Floor::default();
        if let Some(previous_actor) = known.by().filter(|_| config.alone) {
            floor = known.former();
            // No write of the previous run is later than its lease.
            floor.raise(previous_actor, ceiling);
            let ids = (0..config.partitions).map(PartitionId);
            known.join(&ids.map(|id| (id, floor.clone())).collect());
        }
        let actor = add_new_actor(&mut actors);
        let actor_id = actors.actor(actor).unwrap_or(Actor(0));
        // A node that trusts its wall clock starts at that time or the old lease, whichever is later. Any other resumes
        // after its last write.
        let if_trusted = ceiling.max(Hlc::from_wall(self.now));
        let clock_from = self.resumed.map_or(if_trusted, |it| it.last);
        let next_ceiling = crate::version::lease_above(ceiling.max(clock_from));
        let keyspace = Keyspace::new(Founding {
            partitions: config.partitions,
            token_key: config.token_key,
            context_key: config.context_key,
            actor,
            actors,
            clock_from,
            // The clock cannot advance until `open_with` has made the new lease durable.
            ceiling: clock_from,
            leased: ceiling,
            floor,
            complete: !self.stored_any,
        });
        if let Some(ClockMark { passed, pace, .. }) = self.resumed {
            // `passed` is a wall time that has surely passed, or 0 if none is known.
            keyspace
                .clock
                .begin_doubt((passed.0 > 0).then_some(passed), pace);
        }
        let mut entries = vec![(EntryKind::ACTOR, meta::encode_actor(actor, actor_id))];
        entries.extend(ClockMark::now(&keyspace, next_ceiling, self.now).entries());
        let floors = meta::encode_floors(actor, known.floors());
        entries.push((EntryKind::FLOORS, floors));
        // The 0 is the number of lost floors, of which a new keyspace has none.
        keyspace.raise_floors(known.floors(), 0);
        let removals = std::mem::take(&mut handoff.removals);
        keyspace.handoff.restore(handoff);
        keyspace.flushed.store(Arc::new(flushed));
        keyspace.policies.store(Arc::new(policies));
        for (partition, database, count) in counts.iter() {
            keyspace
                .lock(partition)
                .space_mut(database)
                .restore_count(count);
        }
        // The tree's records of a released partition are stale, so its memtable counts as complete. `given_up` makes
        // the next flush remove them, and its value only tells one release from the next.
        for id in given_up.into_iter().filter(|id| id.0 < config.partitions) {
            let mut partition = keyspace.lock(id);
            (partition.complete, partition.given_up) = (true, Some(partition.evictions));
        }
        install_memtables(&keyspace, spaces);
        hashed.restore(&keyspace);
        for entry in removals {
            // The entry is stored already, so the batch is not committed.
            if let Err(error) =
                removals::learn(&keyspace, &mut WriteBatch::unlogged(), self.now, &entry)
            {
                tracing::warn!(%error, "ignoring a remembered removal, possibly from a later version");
            }
        }
        RecoveredKeyspace {
            keyspace,
            counts,
            known,
            entries,
            next_ceiling,
        }
    }
}

/// Adds a random actor ID for this run, so that its dots differ from those of all earlier runs.
fn add_new_actor(actors: &mut ActorTable) -> ActorIndex {
    if is_injected(Bug::ActorIsReused) && !actors.is_empty() {
        return ActorIndex(0);
    }
    let actor = loop {
        let (index, is_new) = actors.intern(Actor::from_random(rng::random_u64()));
        if is_new {
            break index;
        }
    };
    assert_eq!(
        actor.0 as usize + 1,
        actors.len(),
        "invariant 6: each run has a new actor"
    );
    actor
}

/// Moves the replayed memtables into the keyspace, and builds their expiry indexes and the size totals.
fn install_memtables(
    keyspace: &Keyspace,
    spaces: BTreeMap<PartitionId, BTreeMap<Database, Space>>,
) {
    let actors = keyspace.actors.lock().clone();
    for (id, spaces) in spaces {
        let mut partition = keyspace.lock(id);
        for (database, replayed) in spaces {
            let space = partition.space_mut(database);
            keyspace.add_sums(space.load_replayed(replayed, &actors));
        }
    }
}

fn start_threads(disk: &Arc<DiskEngine>) -> std::io::Result<()> {
    let syncer = Arc::clone(disk);
    task::thread("log-sync", move || {
        syncer.log.run_sync_thread(&syncer.stopping);
    })?;
    let keeper = Arc::clone(disk);
    task::thread("log-upkeep", move || {
        let (log, stopping) = (&keeper.log, &keeper.stopping);
        log.run_upkeep_thread(stopping, &|| keeper.watch_disk());
    })?;
    let engine = Arc::clone(disk);
    task::thread("applier", move || {
        // Workers have priority, because clients wait for them. The data is already in the log, and backpressure limits
        // how far the flusher lags.
        task::stand_back(task::Share::Tenth);
        engine.flusher().run();
    })?;
    let cache = Arc::clone(disk);
    task::thread("cache", move || cache.run_cache_thread())?;
    // The flusher counts only the bytes that this run has logged. Report one, so that it flushes the replayed records
    // even if no client writes.
    if disk.keyspace.sums.dirty_bytes.load(Ordering::Relaxed) > 0 {
        disk.flushes.note_appended(1);
    }
    Ok(())
}
