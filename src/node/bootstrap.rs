//! Starts a node from its configuration.
//!
//! Every `open` function ends in `Node::open_with`. That opens the storage engine, builds the shared state, applies the
//! settings, and stores the policies of a new cluster. The node starts with the routing table of a single node.
//!
//! If other nodes have copies, damaged data does not stop the start. The node keeps the intact part, and writes a *loss
//! marker*: a file which says that its data is incomplete until it has been rebuilt.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::clients::auth_limiter::AuthLimiter;
use super::clients::functions::Functions;
use super::clients::monitor::Monitors;
use super::clients::trimmed_blocks::TrimmedBlocks;
use super::control::fault_injection::Faults;
use super::control::heartbeats::Heartbeats;
use super::control::settings::policies_of;
use super::identity::{Identity, IdentityError};
use super::repair::rebuild::RebuildState;
use super::replication::write_quorums::WriteQuorums;
use super::replication::zone_lag::ZoneLag;
use super::{Node, SlowLog, Stats};
use crate::config::{Config, Engine};
use crate::engine::keyspace::{Founding, Keyspace};
use crate::engine::memory::headroom::memory_limit;
use crate::engine::replication::routing_table::RoutingTable;
use crate::engine::storage::{DiskEngine, DurableConfig, OpenError, Storage, loss_marker};
use crate::engine::{ClockAtStart, storage};
use crate::env::{Clock, rng};
use crate::session::{Clients, PubSub};
use crate::types::{Actor, Hlc};
use crate::version::{ActorTable, Floor, lease_above};

/// A flush waits for as long as a slow command or disk takes to log its changes. If it went on without them, a crash
/// could leave part of a transaction in the LSM tree.
const LOG_FIRST: Duration = Duration::MAX;

/// The node's role in its cluster, as far as it affects opening the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The node creates the cluster, so its configuration provides the initial policies.
    pub founds: bool,
    /// The node has never had peers.
    pub alone: bool,
    /// Others have copies of all that it owns.
    pub has_copies: bool,
}

impl Part {
    /// Opens the files of the disk engine.
    pub fn storage(
        self,
        config: &Config,
    ) -> impl FnOnce(&Path) -> Result<Storage, OpenError> + use<> {
        let block_cache = storage::block_cache_bytes(&config.storage, memory_limit());
        move |directory: &Path| Storage::of_node(directory, block_cache, self.has_copies)
    }
}

/// Why a node does not start. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The identity file is unreadable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The commit log or the LSM tree cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The configured policies could not be persisted.
    #[error("{0}")]
    Policies(&'static str),
}

impl Node {
    /// Opens or creates the data of a one-node cluster, for tests and for nodes without peers.
    #[cfg(any(test, feature = "simulation"))]
    pub fn open(config: Config, clock: Clock) -> Result<Arc<Self>, BootError> {
        let directory = Path::new(&config.node.data_dir);
        // Look for the identity file before `Identity::of` creates it.
        let founds = config.storage.engine == Engine::Memory || !Identity::is_in(directory);
        let identity = match config.storage.engine {
            Engine::Memory => Identity::random(config.cluster.partitions),
            Engine::Fjall => Identity::of(directory, config.cluster.partitions)?,
        };
        let part = Part {
            founds,
            alone: true,
            has_copies: false,
        };
        Self::open_as(&identity, config, clock, part)
    }

    /// Opens the data of a node with the given identity.
    #[cfg(any(test, feature = "simulation"))]
    pub fn open_as(
        identity: &Identity,
        config: Config,
        clock: Clock,
        part: Part,
    ) -> Result<Arc<Self>, BootError> {
        let storage = part.storage(&config);
        Self::open_on(identity, config, clock, part, storage)
    }

    /// Like [`Self::open_as`], but the disk engine opens its files with `storage`.
    #[cfg(any(test, feature = "simulation"))]
    pub fn open_on(
        identity: &Identity,
        config: Config,
        clock: Clock,
        part: Part,
        storage: impl FnOnce(&Path) -> Result<Storage, OpenError>,
    ) -> Result<Arc<Self>, BootError> {
        let at_start = ClockAtStart::Trusted;
        Self::open_with(identity, config, clock, at_start, part, storage)
    }

    /// Opens the data of a node with the given identity. The disk engine opens its files with `storage`. `at_start`
    /// says whether the node may doubt its clock.
    pub fn open_with(
        identity: &Identity,
        config: Config,
        clock: Clock,
        at_start: ClockAtStart,
        part: Part,
        storage: impl FnOnce(&Path) -> Result<Storage, OpenError>,
    ) -> Result<Arc<Self>, BootError> {
        let Part { founds, alone, .. } = part;
        if identity.partitions != config.cluster.partitions {
            tracing::warn!(
                kept = identity.partitions,
                asked = config.cluster.partitions,
                "ignoring cluster.partitions: it was fixed when the data was created"
            );
        }
        let directory = Path::new(&config.node.data_dir);
        let (keyspace, disk) = match config.storage.engine {
            Engine::Memory => (in_memory(identity, &clock, at_start), None),
            Engine::Fjall => {
                let durable_config = DurableConfig::of(&config, identity, alone);
                let storage = storage(directory)?;
                let (keyspace, disk) = if part.has_copies {
                    open_or_salvage(durable_config, &clock, at_start, storage)?
                } else {
                    storage::open_with(durable_config, clock.clone(), at_start, storage)?
                };
                (keyspace, Some(disk))
            }
        };
        let started = clock.wall();
        // The memory engine persists nothing, not even a loss marker.
        let has_disk = disk.is_some();
        let transactions = super::transaction::Transactions::new(keyspace.partition_count());
        let replication = super::replication::ReplicationState {
            zone_lag: ZoneLag::open(has_disk.then_some(directory), &keyspace.handoff, started),
            write_quorums: WriteQuorums::default(),
            receipts: super::replication::receipts::Receipts::default(),
        };
        let node = Arc::new(Self {
            id: identity.node,
            cluster: identity.cluster,
            founded: identity.founded(),
            heartbeats: Heartbeats::default(),
            opinions: parking_lot::Mutex::default(),
            links: super::control::links::PeerLinks::default(),
            seats: super::control::seat::SeatEvents::default(),
            facts: super::control::settings::FactQueue::default(),
            others: super::Others::default(),
            backups: super::backup::Backups::default(),
            removal_evidence: super::eviction::quorum::Evidence::default(),
            faults: Faults::default(),
            began: clock.now(),
            pacing: super::repair::throttle::Pacing::default(),
            transfers: super::control::rebalance::Transfers::default(),
            admin_queue: super::control::admin_queue::AdminQueue::default(),
            routing: ArcSwap::from_pointee(RoutingTable::alone(identity.node, identity.partitions)),
            routing_changed: tokio::sync::Notify::new(),
            keyspace,
            disk,
            // `apply` installs the real configuration below.
            config: ArcSwap::from_pointee(Config::default()),
            changing: parking_lot::Mutex::default(),
            clock,
            started,
            run_id: new_run_id(),
            clients: Clients::default(),
            pubsub: PubSub::default(),
            messages: super::clients::message_bus::MessageBus::new(identity.node),
            observers: super::clients::Observers::default(),
            steering: super::clients::Steering::default(),
            replication,
            stats: Stats::default(),
            repairs: crate::node::repair::anti_entropy::Repairs::default(),
            rebuild_state: RebuildState::new(has_disk.then(|| directory.to_owned())),
            monitors: Monitors::default(),
            users: super::clients::users::Users::new(config.client.disabled_commands.clone()),
            outlines: super::outlines::Outlines::default(),
            auth_limiter: AuthLimiter::default(),
            trimmed_blocks: TrimmedBlocks::default(),
            functions: Functions::default(),
            search: super::search::Search::new(identity.partitions),
            scripts: super::clients::script_cache::Scripts::default(),
            slowlog: SlowLog::default(),
            transactions,
            latency: super::status::latency::Events::default(),
            shutdown: super::shutdown::Shutdown::default(),
            snapshots: super::backup::ClusterSnapshots::default(),
            pause: super::clients::pause::ClientPause::default(),
            departures: super::clients::departures::Departures::default(),
        });
        // A floor claims that the node has every write below it. After a loss, missing keys would count as deleted.
        if node.rebuild_state.is_partial() {
            node.keyspace.drop_floors();
        }
        let policies = policies_of(&config);
        node.apply(config);
        let has_stored_policies = !node.keyspace.policies.load().is_empty();
        if founds && !has_stored_policies && !policies.is_empty() {
            // Only the first node uses its configured policies. A joining node learns the cluster's.
            node.keyspace.policies.store(Arc::new(policies));
            node.engine().keep_policies().map_err(BootError::Policies)?;
        }
        Ok(node)
    }
}

/// Forty random hexadecimal digits, as in Redis.
fn new_run_id() -> String {
    let (high, low) = (rng::random_u128(), rng::random_u64() as u32);
    format!("{high:032x}{low:08x}")
}

impl DurableConfig {
    /// The settings of this node's disk engine. `alone`: the node has never been one of several.
    pub fn of(config: &Config, identity: &Identity, alone: bool) -> Self {
        let directory = Path::new(&config.node.data_dir);
        Self {
            directory: directory.to_owned(),
            durability: config.storage.durability,
            cache_bytes: config.storage.cache_bytes,
            dirty_bytes: config.storage.dirty_bytes,
            reserve_bytes: config.storage.reserve_bytes,
            log_first: LOG_FIRST,
            segment_bytes: config.storage.segment_bytes,
            partitions: identity.partitions,
            token_key: identity.token_key,
            context_key: identity.context_key,
            name_key: identity.name_key,
            alone,
            whole: !loss_marker::is_marked(directory),
        }
    }
}

/// Opens replicated data. Damaged parts are set aside, and later rebuilt from the other owners.
fn open_or_salvage(
    config: DurableConfig,
    clock: &Clock,
    at_start: ClockAtStart,
    storage: Storage,
) -> Result<(Arc<Keyspace>, Arc<DiskEngine>), OpenError> {
    // Verify the LSM tree first, if the last run had read errors.
    let mut storage = storage::read_through(&config.directory, storage)?;
    let config = with_current_loss_marker(config);
    let open = || storage::open_with(config.clone(), clock.clone(), at_start, storage.clone());
    // A read error may be transient, so this retries before anything is set aside.
    match storage::open_patiently(open) {
        Err(error) if error.is_damage() => {
            tracing::error!(%error, "this node's data is damaged; keeping the intact part");
            let directory = &config.directory;
            // Replace the LSM tree by its readable part. Then set the damaged part of the commit log aside.
            if matches!(error, OpenError::Tree(..)) && storage::salvage(directory, &storage)? {
                storage = storage::adopt(directory, storage)?;
            }
            if let Some(report) = storage::mend(directory, &storage)? {
                for line in report.to_string().lines() {
                    tracing::warn!("{line}");
                }
            }
            tracing::warn!("the rest will be rebuilt from the other owners; see RING AAE");
            let config = with_current_loss_marker(config);
            storage::open_with(config, clock.clone(), at_start, storage)
        }
        opened => opened,
    }
}

/// Rereads the loss marker, which salvage may have written since `config` was built.
fn with_current_loss_marker(config: DurableConfig) -> DurableConfig {
    DurableConfig {
        whole: !loss_marker::is_marked(&config.directory),
        ..config
    }
}

/// An empty keyspace for the memory engine. If the machine's clock is in doubt, the hybrid clock does not start from
/// it.
fn in_memory(identity: &Identity, clock: &Clock, at_start: ClockAtStart) -> Arc<Keyspace> {
    let mut actors = ActorTable::default();
    let (actor, _) = actors.intern(Actor::from_random(rng::random_u64()));
    let clock_from = match at_start {
        ClockAtStart::Trusted => Hlc::from_wall(clock.wall()),
        ClockAtStart::Doubted => Hlc(0),
    };
    let keyspace = Keyspace::new(Founding {
        partitions: identity.partitions,
        token_key: identity.token_key,
        context_key: identity.context_key,
        actor,
        actors,
        clock_from,
        ceiling: lease_above(clock_from),
        // Nothing survives a restart, so there is no earlier clock ceiling, no floor and no cold key.
        leased: Hlc(0),
        floor: Floor::default(),
        complete: true,
    });
    if at_start == ClockAtStart::Doubted {
        keyspace.clock.begin_doubt(None, None);
    }
    keyspace
}
