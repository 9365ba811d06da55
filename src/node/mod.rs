//! `Node`: the state that all threads share.
//!
//! It holds the keys, settings, clients and counters. Commands reach the lower layers only through it.
//!
//! - `keyspace`: partitions, locking, reads, writes, merging, expiry and eviction.
//! - `storage`: group commit, the commit log, flushing, loading and recovery.
//! - `replication`, `repair`, `control`: the shared state of the layers with these names.
//! - `status`, `clients`, `backup`: statistics, client state and backups.
//! - `transaction`: this node's part in transactions across partitions.
//! - `search`: the search indexes, and the threads that build and query them.
//! - `bootstrap`, `identity`: start-up and the node ID.
//! - `sim_hooks`: hooks for the simulator.

pub mod backup;
mod bootstrap;
pub mod clients;
pub mod control;
mod identity;
pub mod keyspace;
pub mod repair;
pub mod replication;
pub(crate) mod search;
pub mod sim_hooks;
pub mod status;
pub mod storage;
pub(crate) mod transaction;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;

use arc_swap::{ArcSwap, Guard};

pub use bootstrap::{BootError, Part};
pub use clients::auth_limiter::Guesses;
pub use control::seat::SeatEvents;
pub use identity::{Founded, Identity, IdentityError};
pub use keyspace::blocked::Waiter;
pub(crate) use keyspace::blocked::{Stay, WaitQueue, Wake};
pub use keyspace::collection::views::{
    HashView, LexBound, ListView, Scan, ScoreBound, SetView, SortedSetView, scan_reach,
};
pub use keyspace::collection::write::Change;
pub use keyspace::digest::digest_of;
pub(crate) use keyspace::hlc::doubt::ClockAtStart;
pub(crate) use keyspace::hlc::pace::Pace;
pub use keyspace::inspect::is_as_it_was;
pub(crate) use keyspace::inspect::is_live;
pub use keyspace::large_values::AHEAD_BYTES;
pub use keyspace::locked::{Locked, Refusal, Shown};
pub use keyspace::merge::{
    Absorbed, Incoming, NotAbsorbed, spelled, translated_clock, translated_delta, translated_record,
};
pub use keyspace::policy::{Conflict, Policies, Policy};
pub use keyspace::prefetch::TOGETHER;
pub(crate) use keyspace::rewrites::BeforeWrite;
pub(crate) use keyspace::scan::{ColdRecords, Scanner, Select};
pub use keyspace::scan::{DatabaseSummary, HeldPage, Scanned, Wanted, cursor_at, partition_of};
pub use keyspace::write::Deadline;
pub use keyspace::{Founding, Keyspace, Place};
pub use repair::anti_entropy::Hashing;
pub use repair::rebuild::RebuildState;
pub use storage::wal::barrier::Moment;
pub(crate) use storage::wal::batch::Shape;
pub use storage::wal::batch::WriteBatch;
pub use storage::wal::commit::{Committed, LOG_FAILED};

use crate::config::Config;
use crate::env::Clock;
use crate::session::{Clients, PubSub};
use crate::types::{ClusterId, NodeId, WallMs};
pub use clients::monitor::Monitors;
use control::admin_queue::Desk;
use control::fault_injection::Faults;
use control::heartbeats::Heartbeats;
use control::rebalance::Transfers;
use control::settings::Facts;
use keyspace::hlc::NodeTime;
use repair::anti_entropy::status::Repairs;
use repair::throttle::Pacing;
use replication::routing_table::RoutingTable;
use status::latency::Events;
pub use status::peers::Noticed;
use status::peers::Others;
use status::slowlog::SlowLog;
use status::stats::Stats;
pub use storage::DiskEngine;
use tokio::sync::Notify;

#[doc(hidden)]
pub use crate::released_paths::node::*;

/// The default of `client.redis_version`.
pub const REDIS_VERSION: &str = "7.4.0";

/// One node. Its public fields are *released*: they are in the API of a published version of this crate. So they keep
/// their names, and cannot move into the parts that they serve.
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
    pub facts: Facts,

    // Data.
    /// All keys.
    pub keyspace: Arc<Keyspace>,
    /// The disk engine, or `None` with the memory engine.
    pub durable: Option<Arc<DiskEngine>>,
    /// Locks and counters of transactions across partitions.
    pub(crate) transactions: transaction::Transactions,
    /// The search indexes and their definitions.
    pub(crate) search: search::Search,
    /// Partitions that are read for backups.
    pub backups: backup::Backups,
    /// Snapshots of the whole cluster.
    pub(crate) snapshots: backup::ClusterSnapshots,

    // The cluster.
    /// The current routing table. Read it with `Node::routing`. The field keeps its released name.
    pub view: ArcSwap<RoutingTable>,
    /// Notified when the routing table changes. The field keeps its released name.
    pub viewed: Notify,
    /// The released name of [`Self::heartbeats`].
    #[doc(hidden)]
    pub pulses: Heartbeats,
    /// The observed state of peers.
    pub others: Others,
    /// The verdicts of this node's failure detector, and of its peers'.
    pub(crate) opinions: parking_lot::Mutex<crate::membership::opinions::Opinions>,
    /// The state of the connections to each peer, and its addresses.
    pub(crate) links: control::links::PeerLinks,
    /// Events from workers for the seat machine.
    pub seats: SeatEvents,
    /// The progress of replicated writes: receipts, earlier quorums and the lag of other zones.
    pub(crate) replication: replication::ReplicationState,
    /// The progress of partition transfers.
    pub transfers: Transfers,
    /// Anti-entropy counters and repair requests.
    pub repairs: Repairs,
    /// The released name of [`Self::rebuild_state`].
    #[doc(hidden)]
    pub wholeness: RebuildState,
    /// The throttle for background work.
    pub pacing: Pacing,
    /// The queue of operator requests.
    pub desk: Desk,
    /// Links cut on purpose, in demonstrations and tests.
    pub faults: Faults,

    // Clients.
    /// The connected clients.
    pub clients: Clients,
    /// ACL users.
    pub(crate) users: clients::users::Users,
    /// The rate limiter for failed AUTH attempts.
    pub guesses: Guesses,
    /// What decides whether a client stays on this node or is sent to another.
    pub(crate) steering: clients::Steering,
    /// The subscribers and blocked clients that a transaction's commit depends on.
    pub(crate) observers: clients::Observers,
    /// Clients that left while their writes were held.
    pub(crate) departures: clients::departures::Departures,
    /// Pub/sub subscriptions.
    pub pubsub: PubSub,
    /// Published messages on their way between nodes.
    pub(crate) messages: clients::message_bus::MessageBus,
    /// Connections in MONITOR.
    pub monitors: Monitors,
    /// The script cache, for EVALSHA.
    pub scripts: clients::script_cache::Scripts,
    /// The function libraries, for FCALL.
    pub(crate) functions: clients::functions::Functions,
    /// The state of approximate stream trims, such as `XTRIM MAXLEN ~`.
    pub(crate) trimmed_blocks: clients::trimmed_blocks::TrimmedBlocks,
    /// When CLIENT PAUSE ends, in [`Node::mono_ms`], or 0 without a pause. See also `paused_all`.
    pub paused_until: AtomicU64,
    /// CLIENT PAUSE holds reads too.
    pub paused_all: AtomicBool,

    // Statistics.
    /// Counters for INFO and /metrics.
    pub stats: Stats,
    /// SLOWLOG.
    pub slowlog: SlowLog,
    /// `slowlog.slower_than_us` is so low that every command must be checked.
    pub slowlog_all: AtomicBool,
    /// LATENCY.
    pub latency: Events,

    // Shutdown.
    /// The node has handed over its seats, and can be stopped.
    pub drained: AtomicBool,
    /// Notified to request a shutdown.
    pub stopping: Notify,
    /// The node is stopping.
    pub draining: AtomicBool,
    /// The next step of a shutdown: each connection closes after its next reply.
    pub closing: AtomicBool,
    /// The last step of a shutdown: no more forwarded commands are run. Each task that serves a peer holds a receiver
    /// until the peer disconnects.
    pub parting: tokio::sync::watch::Sender<bool>,
    /// Wakes the peer connections once `parting` is set. The watch channel would wake them in a random order, which a
    /// simulation cannot replay.
    pub(crate) farewell: Notify,
}

impl Node {
    /// The last request to and reply from each peer.
    #[inline]
    pub fn heartbeats(&self) -> &Heartbeats {
        &self.pulses
    }

    /// Tracks whether the node has lost acknowledged data.
    #[inline]
    pub fn rebuild_state(&self) -> &RebuildState {
        &self.wholeness
    }

    /// The current routing table, for a short use.
    #[inline]
    pub(crate) fn routing(&self) -> Guard<Arc<RoutingTable>> {
        self.view.load()
    }

    /// The current routing table, to keep or to hold across an `await`.
    #[inline]
    pub(crate) fn shared_routing(&self) -> Arc<RoutingTable> {
        self.view.load_full()
    }

    /// Milliseconds since the node started, by the monotonic clock.
    pub fn mono_ms(&self) -> u64 {
        self.clock.now().duration_since(self.began).as_millis() as u64
    }

    /// Like [`Self::mono_ms`], in microseconds.
    pub fn mono_us(&self) -> u64 {
        self.clock.now().duration_since(self.began).as_micros() as u64
    }

    /// The operations on this node's hybrid time that also need its wall clock or its disk.
    #[inline]
    pub(crate) fn time(&self) -> NodeTime<'_> {
        NodeTime(self)
    }

    /// The operations on this node's search indexes.
    pub(crate) fn indexes(&self) -> search::Indexes<'_> {
        search::Indexes(self)
    }

    /// Asks the node to stop. `_no_save` has no effect.
    pub fn shut_down(&self, _no_save: bool) {
        self.stopping.notify_waiters();
        // This stores a permit, in case no task is waiting yet.
        self.stopping.notify_one();
    }

    /// The cluster's fixed parameters, which a joining node needs.
    pub fn founded(&self) -> &Founded {
        &self.founded
    }
}
