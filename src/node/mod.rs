//! `Node`: the state that all threads share.
//!
//! It holds the storage engine, the settings, and the state of the cluster's protocols and of clients.
//!
//! A folder imports only those before it in this list (`tests/tidy/node_folders.rs`):
//!
//! - `replication`, `control`: the shared state of the layers with these names.
//! - `clients`: the state that connections share.
//! - `transaction`: this node's part in transactions across partitions.
//! - `eviction`: the removal of keys on all their owners.
//! - `repair`: the shared state of background repair.
//! - `backup`: backups and restores.
//! - `search`: the search indexes, and the threads that build and query them.
//! - `status`: statistics, and what the node reports about itself.
//!
//! The files beside them may use any folder, and no folder imports them:
//!
//! - `bootstrap`, `identity`, `retire`, `configure`, `shutdown`: the node's start, its ID, its settings and its end.
//! - `admission`, `headroom`: the checks that come before a write.
//! - `outlines`: what the node remembers of long JSON documents.
//! - `storage`, `flushdb`: commits and loads, and this node's part in FLUSHDB.

pub mod admission;
pub mod backup;
mod bootstrap;
pub mod clients;
pub mod configure;
pub mod control;
pub mod eviction;
mod flushdb;
pub mod headroom;
mod identity;
pub mod outlines;
pub mod repair;
pub mod replication;
pub mod retire;
pub mod search;
pub mod shutdown;
pub mod status;
mod storage;
pub mod transaction;

use std::sync::Arc;
use std::time::Instant;

use arc_swap::{ArcSwap, Guard};

pub use bootstrap::{BootError, Part};
pub use identity::{Founded, Identity, IdentityError};

use crate::config::Config;
use crate::engine::keyspace::hlc::NodeTime;
use crate::engine::replication::routing_table::RoutingTable;
use crate::engine::{DiskEngine, EngineRef, Keyspace};
use crate::env::Clock;
use crate::session::{Clients, PubSub};
use crate::types::{ClusterId, Hlc, NodeId, WallMs};
use clients::auth_limiter::AuthLimiter;
use clients::monitor::Monitors;
use control::admin_queue::AdminQueue;
use control::fault_injection::Faults;
use control::heartbeats::Heartbeats;
use control::rebalance::Transfers;
use control::seat::SeatEvents;
use control::settings::FactQueue;
use repair::anti_entropy::Repairs;
use repair::rebuild::RebuildState;
use repair::throttle::Pacing;
use status::latency::Events;
use status::peers::Others;
use status::slowlog::SlowLog;
use status::stats::Stats;
use tokio::sync::Notify;

/// One node.
#[derive(Debug)]
pub struct Node {
    // Identity, time and settings.
    /// The node's permanent ID.
    pub id: NodeId,
    /// The cluster that it belongs to.
    pub cluster: ClusterId,
    /// The cluster's fixed parameters.
    founded: Founded,
    /// Random, hex: INFO's `run_id`.
    pub run_id: String,
    /// The source of time.
    pub clock: Clock,
    /// When the node started.
    pub started: WallMs,
    /// The origin of [`Self::mono_ms`].
    began: Instant,
    /// Settings; CONFIG SET swaps in a new snapshot.
    pub config: ArcSwap<Config>,
    /// Serializes read-modify-write updates of the settings and policies.
    pub changing: parking_lot::Mutex<()>,
    /// Changes of cluster settings, queued for the control task.
    pub facts: FactQueue,

    // Data.
    /// All keys.
    pub keyspace: Arc<Keyspace>,
    /// The disk engine, or `None` with the memory engine.
    pub disk: Option<Arc<DiskEngine>>,
    /// Locks and counters of transactions across partitions.
    pub transactions: transaction::Transactions,
    /// The search indexes and their definitions.
    pub search: search::Search,
    /// The outlines of long JSON documents.
    pub outlines: outlines::Outlines,
    /// Partitions that are read for backups.
    pub backups: backup::Backups,
    /// Snapshots of the whole cluster.
    pub snapshots: backup::ClusterSnapshots,

    // The cluster.
    /// The current routing table. Read it with `Node::routing`.
    pub routing: ArcSwap<RoutingTable>,
    /// Notified when the routing table changes.
    pub routing_changed: Notify,
    /// The last request to and reply from each peer.
    pub heartbeats: Heartbeats,
    /// The observed state of peers.
    pub others: Others,
    /// The verdicts of this node's failure detector, and of its peers'.
    pub opinions: parking_lot::Mutex<crate::membership::opinions::Opinions>,
    /// The state of the connections to each peer, and its addresses.
    pub links: control::links::PeerLinks,
    /// Events from workers for the seat machine.
    pub seats: SeatEvents,
    /// The progress of replicated writes: receipts, earlier quorums and the lag of other zones.
    pub replication: replication::ReplicationState,
    /// The progress of partition transfers.
    pub transfers: Transfers,
    /// Anti-entropy counters and repair requests.
    pub repairs: Repairs,
    /// Whether the node has lost acknowledged data.
    pub rebuild_state: RebuildState,
    /// The peers and quorums that eviction and expiry may count on.
    removal_evidence: eviction::quorum::Evidence,
    /// The throttle for background work.
    pub pacing: Pacing,
    /// The queue of operator requests.
    pub admin_queue: AdminQueue,
    /// Links cut on purpose, in demonstrations and tests.
    pub faults: Faults,

    // Clients.
    /// The connected clients.
    pub clients: Clients,
    /// ACL users.
    pub users: clients::users::Users,
    /// The rate limiter for failed AUTH attempts.
    pub auth_limiter: AuthLimiter,
    /// What decides whether a client stays on this node or is sent to another.
    pub steering: clients::Steering,
    /// The subscribers and blocked clients that a transaction's commit depends on.
    pub observers: clients::Observers,
    /// Clients that left while their writes were held.
    pub departures: clients::departures::Departures,
    /// Pub/sub subscriptions.
    pub pubsub: PubSub,
    /// Published messages on their way between nodes.
    pub messages: clients::message_bus::MessageBus,
    /// Connections in MONITOR.
    pub monitors: Monitors,
    /// The script cache, for EVALSHA.
    pub scripts: clients::script_cache::Scripts,
    /// The function libraries, for FCALL.
    pub functions: clients::functions::Functions,
    /// The state of approximate stream trims, such as `XTRIM MAXLEN ~`.
    pub trimmed_blocks: clients::trimmed_blocks::TrimmedBlocks,
    /// CLIENT PAUSE.
    pub pause: clients::pause::ClientPause,

    // Statistics.
    /// Counters for INFO and /metrics.
    pub stats: Stats,
    /// SLOWLOG.
    pub slowlog: SlowLog,
    /// LATENCY.
    pub latency: Events,

    /// The steps of a shutdown.
    pub shutdown: shutdown::Shutdown,
}

impl Node {
    /// The current routing table, for a short use.
    #[inline]
    pub fn routing(&self) -> Guard<Arc<RoutingTable>> {
        self.routing.load()
    }

    /// The current routing table, to keep or to hold across an `await`.
    #[inline]
    pub fn shared_routing(&self) -> Arc<RoutingTable> {
        self.routing.load_full()
    }

    /// Milliseconds since the node started, by the monotonic clock.
    pub fn mono_ms(&self) -> u64 {
        self.clock.now().duration_since(self.began).as_millis() as u64
    }

    /// Like [`Self::mono_ms`], in microseconds.
    pub fn mono_us(&self) -> u64 {
        self.mono_us_at(self.clock.now())
    }

    /// [`Self::mono_us`] for a time that has been read already.
    #[inline]
    pub fn mono_us_at(&self, time: Instant) -> u64 {
        time.duration_since(self.began).as_micros() as u64
    }

    /// Converts a past [`Self::mono_us`] to wall time.
    pub fn wall_at(&self, mono_us: u64) -> WallMs {
        let ago_ms = self.mono_us().saturating_sub(mono_us) / 1_000;
        WallMs(self.clock.wall().0.saturating_sub(ago_ms))
    }

    /// The operations on this node's hybrid time that also need its wall clock or its disk.
    #[inline]
    pub fn time(&self) -> NodeTime<'_> {
        NodeTime {
            keyspace: &self.keyspace,
            disk: self.disk.as_deref(),
            clock: &self.clock,
        }
    }

    /// Advances the clock to a peer's time. Returns false if the peer is so far ahead that its messages must be
    /// rejected.
    #[inline]
    #[must_use]
    pub fn observe(&self, remote: Hlc) -> bool {
        // A time within the lease is accepted as it is. Only a later one is checked for skew.
        self.keyspace.clock.observe(remote) || self.time().observe_beyond_lease(remote)
    }

    /// The storage engine, in memory or on disk.
    #[inline]
    pub fn engine(&self) -> EngineRef<'_> {
        EngineRef {
            keyspace: &self.keyspace,
            disk: self.disk.as_ref(),
        }
    }

    /// The checks that come before a write.
    #[inline]
    pub fn admission(&self) -> admission::WriteAdmission<'_> {
        admission::WriteAdmission(self)
    }

    /// The operations on this node's search indexes.
    pub fn indexes(&self) -> search::Indexes<'_> {
        search::Indexes(self)
    }

    /// The cluster's fixed parameters, which a joining node needs.
    pub fn founded(&self) -> &Founded {
        &self.founded
    }
}
