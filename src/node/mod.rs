//! `Node`: the state that all threads share.
//!
//! A running node: its keys, its settings, who is connected, what it counts. Commands see this and
//! nothing below it.
//!
//! - `keyspace`: partitions, locking, reads, writes, merging, expiry and eviction.
//! - `storage`: group commit, the commit log, flushing, loading and recovery.
//! - `replication`, `repair`, `control`: the shared state of the layers with these names.
//! - `status`, `clients`, `backup`: statistics, client state and backups.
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
pub mod sim_hooks;
pub mod status;
pub mod storage;
pub(crate) mod transaction;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use arc_swap::ArcSwap;

pub use bootstrap::{BootError, Part};
pub use clients::auth_limiter::Guesses;
pub use control::seat::SeatNews;
pub use identity::{Founded, Identity, IdentityError};
pub use keyspace::blocked::Waiter;
pub use keyspace::collection::views::{
    HashView, LexBound, ListView, Scan, ScoreBound, SetView, SortedSetView, scan_reach,
};
pub use keyspace::collection::write::Change;
pub use keyspace::inspect::is_as_it_was;
pub use keyspace::large_values::AHEAD_BYTES;
pub use keyspace::locked::{Locked, Refusal, Shown};
pub use keyspace::merge::{
    Absorbed, Incoming, NotAbsorbed, digest_of, spelled, translated_clock, translated_delta,
    translated_record,
};
pub use keyspace::policy::{Conflict, Policies, Policy};
pub use keyspace::prefetch::TOGETHER;
pub(crate) use keyspace::scan::Select;
pub use keyspace::scan::{DatabaseSummary, HeldPage, Scanned, Wanted, cursor_at, partition_of};
pub use keyspace::write::Deadline;
pub use keyspace::{Founding, Keyspace, Place};
pub use repair::anti_entropy::Hashing;
pub use repair::rebuild::Wholeness;
pub use storage::wal::barrier::Moment;
pub use storage::wal::batch::Stage;
pub use storage::wal::commit::{Committed, LOG_FAILED};

use crate::config::Config;
use crate::env::Clock;
use crate::session::{Clients, PubSub};
use crate::types::{ClusterId, NodeId, WallMs};
pub use clients::monitor::Monitors;
use control::admin_queue::Desk;
use control::fault_injection::Faults;
use control::heartbeats::Pulses;
use control::rebalance::Transfers;
use control::settings::Facts;
use repair::anti_entropy::status::Repairs;
use repair::throttle::Pacing;
use replication::routing_table::View;
use status::latency::Events;
pub use status::peers::Noticed;
use status::peers::Others;
use status::slowlog::SlowLog;
use status::stats::Stats;
pub use storage::Durable;
use tokio::sync::Notify;

#[doc(hidden)]
pub use crate::released_paths::node::*;

/// The version of Redis whose behaviour we follow: clients switch on features by it.
pub const REDIS_VERSION: &str = "7.2.4";

/// One node.
#[derive(Debug)]
pub struct Node {
    /// For ever.
    pub id: NodeId,
    /// The cluster that it belongs to.
    pub cluster: ClusterId,
    /// All keys.
    pub keyspace: Arc<Keyspace>,
    /// Log and tree; `None`: the memory engine.
    pub durable: Option<Arc<Durable>>,
    founded: Founded,
    began: Instant,
    /// When workers asked and heard each peer.
    pub pulses: Pulses,
    /// What has been noticed of other nodes.
    pub others: Others,
    /// Partitions that are read for backups.
    pub backups: backup::Backups,
    /// Links cut on purpose, in demonstrations and tests.
    pub faults: Faults,
    /// The cluster as this node sees it.
    pub view: ArcSwap<View>,
    /// Told each time that there is a newer one.
    pub viewed: Notify,
    /// What workers have for the seat machine.
    pub seats: SeatNews,
    /// What commands have said for the whole cluster.
    pub facts: Facts,
    /// How much background work is done at a time.
    pub pacing: Pacing,
    /// What becomes of partitions that this node takes over.
    pub transfers: Transfers,
    /// What operators ask of the cluster.
    pub desk: Desk,
    /// It has given up its seats, and may be stopped.
    pub drained: std::sync::atomic::AtomicBool,
    /// Settings; CONFIG SET swaps in a new snapshot.
    pub config: ArcSwap<Config>,
    /// Held by whoever makes a new snapshot of settings or policies from the present one.
    pub changing: parking_lot::Mutex<()>,
    /// The gate to time.
    pub clock: Clock,
    /// When the node started.
    pub started: WallMs,
    /// Random, hex: INFO's `run_id`.
    pub run_id: String,
    /// Who is connected.
    pub clients: Clients,
    /// Who listens to what.
    pub pubsub: PubSub,
    /// What anti-entropy has found, and is asked for.
    pub repairs: Repairs,
    /// Does it hold all that it has acknowledged?
    pub wholeness: Wholeness,
    /// What has been counted.
    pub stats: Stats,
    /// Connections in MONITOR.
    pub monitors: Monitors,
    /// Who has been guessing passwords.
    pub guesses: Guesses,
    /// ACL users.
    pub(crate) users: clients::users::Users,
    /// The last flush that was noticed, and the write commands that had run by then.
    pub(crate) writes_at_flush: parking_lot::Mutex<(WallMs, u64)>,
    /// Slots that have just moved to other nodes.
    pub(crate) handovers: clients::slot_map::Handovers,
    /// SLOWLOG.
    pub slowlog: SlowLog,
    /// LATENCY.
    pub latency: Events,
    /// What EVALSHA knows.
    pub scripts: clients::script_cache::Scripts,
    /// What FCALL knows.
    pub(crate) functions: clients::functions::Functions,
    /// Locks and counters of transactions across partitions.
    pub(crate) transactions: transaction::Transactions,
    /// Set once: the node is to stop.
    pub stopping: Notify,
    /// The node is stopping.
    pub draining: std::sync::atomic::AtomicBool,
    /// And ends each connection with its next reply.
    pub closing: std::sync::atomic::AtomicBool,
    /// At the very end: nothing more is run for other nodes. Whoever serves one listens, until that one has gone.
    pub parting: tokio::sync::watch::Sender<bool>,
    /// `slowlog.slower_than_us` is so low that every command is looked at.
    pub slowlog_all: std::sync::atomic::AtomicBool,
    /// CLIENT PAUSE holds until this millisecond of [`Node::mono_ms`], 0 if there is none; see `paused_all`.
    pub paused_until: AtomicU64,
    /// CLIENT PAUSE holds reads too.
    pub paused_all: std::sync::atomic::AtomicBool,
}

impl Node {
    /// Milliseconds since the node started, by the monotonic clock.
    pub fn mono_ms(&self) -> u64 {
        self.clock.now().duration_since(self.began).as_millis() as u64
    }

    /// The same in microseconds.
    pub fn mono_us(&self) -> u64 {
        self.clock.now().duration_since(self.began).as_micros() as u64
    }

    /// Write commands that have run here since the last flush. Housekeeping calls this too, to notice a flush in time.
    pub(crate) fn writes_since_flush(&self) -> u64 {
        let writes = self.stats.sum(|worker| &worker.ran_writes);
        let flushed = self
            .durable
            .as_ref()
            .map_or(WallMs(0), |it| it.last_drain());
        let seen = &mut *self.writes_at_flush.lock();
        if seen.0 != flushed {
            *seen = (flushed, writes);
        }
        writes.saturating_sub(seen.1)
    }

    /// What the cluster's data is made with: a node that joins needs it.
    pub fn founded(&self) -> &Founded {
        &self.founded
    }
}
