//! A running node: its keys, its settings, who is connected, what it counts. Commands see this and
//! nothing below it.

mod absorb;
pub mod backup;
mod bootstrap;
mod change;
mod clock;
mod collections;
mod commit;
mod count;
mod dead;
mod deadlines;
pub mod desk;
pub mod doctor;
pub mod durable;
mod emptied;
pub mod evict;
pub mod eviction;
pub mod expire;
pub mod facts;
pub mod fanout;
pub mod faults;
#[cfg(test)]
mod fixture;
pub mod floors;
pub mod flush;
mod free;
mod glance;
mod guesses;
pub mod handoff;
mod hashes;
mod heard;
mod identity;
mod inspect;
mod keyspace;
pub mod latency;
mod let_go;
mod locked;
pub mod memory;
mod monitor;
mod noticed;
pub mod pacing;
mod partition;
mod parts;
mod plain;
mod planted;
mod policy;
pub mod pulse;
mod readiness;
mod remint;
pub mod repairs;
pub mod report;
pub mod scripts;
mod seats;
mod settle;
mod shared;
mod sift;
pub mod slowlog;
mod stage;
mod staged;
pub mod stats;
pub mod transfers;
pub mod typed;
pub mod view;
mod waiting;
mod walk;
mod wholeness;
pub mod witness;
mod write;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use arc_swap::ArcSwap;

pub use absorb::{
    Absorbed, Incoming, NotAbsorbed, digest_of, spelled, translated_clock, translated_delta,
    translated_record,
};
pub use bootstrap::{BootError, Part};
pub use change::Change;
pub use commit::{Committed, LOG_FAILED};
pub use glance::TOGETHER;
pub use guesses::Guesses;
pub use hashes::Hashing;
pub use identity::{Founded, Identity, IdentityError};
pub use inspect::is_as_it_was;
pub use keyspace::{Founding, Keyspace, Place};
pub use locked::{Locked, Refusal, Shown};
pub use policy::{Conflict, Policies, Policy};
pub use seats::SeatNews;
pub use shared::AHEAD_BYTES;
pub use stage::Stage;
pub use staged::Moment;
pub use typed::{
    HashView, LexBound, ListView, Scan, ScoreBound, SetView, SortedSetView, scan_reach,
};
pub use waiting::Waiter;
pub use walk::{DatabaseSummary, HeldPage, Scanned, Wanted, cursor_at, partition_of};
pub use wholeness::Wholeness;
pub use write::Deadline;

use crate::config::Config;
use crate::env::Clock;
use crate::session::{Clients, PubSub};
use crate::types::{ClusterId, NodeId, WallMs};
use desk::Desk;
pub use durable::Durable;
use facts::Facts;
use faults::Faults;
pub use monitor::Monitors;
pub use noticed::Noticed;
use noticed::Others;
use pacing::Pacing;
use pulse::Pulses;
use repairs::Repairs;
use slowlog::SlowLog;
use stats::Stats;
use tokio::sync::Notify;
use transfers::Transfers;
use view::View;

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
    /// SLOWLOG.
    pub slowlog: SlowLog,
    /// LATENCY.
    pub latency: latency::Events,
    /// What EVALSHA knows.
    pub scripts: scripts::Scripts,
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

    /// What the cluster's data is made with: a node that joins needs it.
    pub fn founded(&self) -> &Founded {
        &self.founded
    }
}
