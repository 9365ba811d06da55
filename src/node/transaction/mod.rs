//! A node's shared state for transactions across partitions, and its steps as a seat. `engine::transaction` has the
//! parts that the write path uses, and `protocol::transaction` defines the terms.
//!
//! | File | Contents |
//! |---|---|
//! | `locks` | the lock tables that all workers share, and the tickets of waiting requests |
//! | `checksum` | confirms what an optimistic read has used |
//! | `stamps` | tells a read of several keys that a write has come in between |
//! | `apply` | applies effects at the seat |
//! | `merge` | merges the deltas of a committed intent |
//! | `term` | writes the terms and records of the commit in one round |
//! | `undecided_expiry` | finds the transactions that may change a TTL which a scan must judge |
//! | `upkeep` | lists the expiry and eviction that wait for a key's lock |
//! | `legacy` | applies stored intents of version 1 |

mod apply;
mod checksum;
pub mod legacy;
mod locks;
mod merge;
mod stamps;
mod term;
mod undecided_expiry;
mod upkeep;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use tokio::sync::Notify;

pub use self::apply::{Applier, Direct, lacks_popped, renew};
pub use self::checksum::Checksum;
pub use self::locks::{Bypass, Locks, Ticket};
pub use self::merge::{Unmerged, merge_deltas};
pub use self::stamps::Stamps;
pub use self::term::{Attempts, Term};
pub use self::undecided_expiry::{EarlierWriter, UndecidedExpiry};
pub use self::upkeep::{DeferredUpkeep, Upkeep};
use super::Node;
use crate::engine::Keyspace;
use crate::protocol::transaction::repeat::{Rerun, Restart};
use crate::protocol::transaction::{Owner, TransactionId};
use crate::types::{Hlc, WallMs};

/// Counters for INFO and the metrics.
#[derive(Debug, Default)]
pub struct TransactionStats {
    /// Commands, scripts and EXECs that this node has run as transactions to their end.
    pub committed: AtomicU64,
    /// Those that have written in one round. A pipeline that shares a commit counts once.
    pub one_round: AtomicU64,
    /// Those that were served as optimistic reads.
    pub optimistic_reads: AtomicU64,
    /// The batches that they have formed. Each takes one commit, unless it splits.
    pub batches: AtomicU64,
    /// Times that one of them started again, and that its commands ran again within an attempt, by reason.
    restarts: [AtomicU64; Restart::NAMES.len()],
    reruns: [AtomicU64; Rerun::NAMES.len()],
    /// Those that ended with an error of the protocol.
    pub failed: AtomicU64,
    /// Requests that waited for a lock at this seat, and for how long in all.
    pub lock_waits: AtomicU64,
    pub lock_wait_us: AtomicU64,
    /// Keys that this node has copied whole, for itself or as their seat, because an excerpt was not enough.
    pub whole_copies: AtomicU64,
    /// Intents that this seat has resolved without their executor.
    pub recovered: AtomicU64,
    /// Intents in the partitions that this node coordinates, at the last sweep.
    pub intents: AtomicU64,
    /// Those of them that have lost their executor, and how long the oldest has waited.
    pub orphans: AtomicU64,
    pub oldest_orphan_ms: AtomicU64,
}

impl TransactionStats {
    pub fn count_restart(&self, reason: Restart, jobs: usize) {
        let count = self.restarts.get(reason as usize).expect("each has a name");
        count.fetch_add(jobs as u64, Relaxed);
    }

    pub fn count_rerun(&self, reason: Rerun, jobs: usize) {
        let count = self.reruns.get(reason as usize).expect("each has a name");
        count.fetch_add(jobs as u64, Relaxed);
    }

    /// Each reason with its count.
    pub fn restarts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Restart::NAMES
            .into_iter()
            .zip(self.restarts.iter().map(|it| it.load(Relaxed)))
    }

    pub fn reruns(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Rerun::NAMES
            .into_iter()
            .zip(self.reruns.iter().map(|it| it.load(Relaxed)))
    }

    pub fn all_restarts(&self) -> u64 {
        self.restarts().map(|(_, count)| count).sum()
    }
}

/// After a client of another node has used that node's replica, a seat defers no deltas for at least this long.
const REPLICA_USE_MS: u64 = 2_000;

/// The transaction state that all workers of a node share.
#[derive(Debug)]
pub struct Transactions {
    pub locks: Locks,
    pub stamps: Stamps,
    pub attempts: Attempts,
    pub stats: TransactionStats,
    pub upkeep: DeferredUpkeep,
    /// Wakes the recovery task: a request waits for an intent that has lost its executor.
    pub orphaned: Notify,
    /// The monotonic time at which a seat last moved, or a peer went up or down.
    pub rerouted_ms: AtomicU64,
    /// The monotonic time until which clients count as using the replicas of other nodes.
    replicas_used_until_ms: AtomicU64,
    /// The number for the next `TransactionId`.
    numbers: AtomicU64,
    /// This node has refused a strong step because it had no seat that a majority backs. Such steps can outlast the
    /// last strong prefix, so `needs_majorities` reads this as well as the policies. It is never reset.
    pub has_refused_strong: AtomicBool,
}

impl Transactions {
    pub fn new(partitions: u16) -> Self {
        Self {
            locks: Locks::new(partitions),
            stamps: Stamps::default(),
            attempts: Attempts::default(),
            stats: TransactionStats::default(),
            upkeep: DeferredUpkeep::default(),
            orphaned: Notify::new(),
            rerouted_ms: AtomicU64::new(0),
            replicas_used_until_ms: AtomicU64::new(0),
            numbers: AtomicU64::new(0),
            has_refused_strong: AtomicBool::new(false),
        }
    }

    /// Notes that another node has asked this one to confirm what a client has read there.
    pub fn note_replica_use(&self, now_ms: u64) {
        // Rounding saves the workers most writes to the shared value.
        let until_ms = (now_ms + REPLICA_USE_MS).next_multiple_of(256);
        if self.replicas_used_until_ms.load(Relaxed) < until_ms {
            self.replicas_used_until_ms.store(until_ms, Relaxed);
        }
    }

    /// Whether that has happened lately.
    pub fn are_replicas_used(&self, now_ms: u64) -> bool {
        now_ms < self.replicas_used_until_ms.load(Relaxed)
    }

    /// Whether this node's claim to a seat must overlap every majority of the owners, as strong keys require.
    pub fn needs_majorities(&self, keyspace: &Keyspace) -> bool {
        keyspace.policies.load().has_strong() || self.has_refused_strong.load(Relaxed)
    }
}

/// About how long a failover takes, from the change of routes to the recovery of the former seat's transactions.
pub const FAILOVER_MS: u64 = 2_000;

/// Whether routes have changed lately.
pub fn is_in_failover(node: &Node) -> bool {
    let rerouted_ms = node.transactions.rerouted_ms.load(Relaxed);
    node.mono_ms().saturating_sub(rerouted_ms) < FAILOVER_MS
}

/// The age of a request that begins now. Hybrid time keeps a node with a fast clock from losing every conflict.
pub fn age(node: &Node) -> Hlc {
    // The 16 low bits of a hybrid time are a counter. The microseconds, scaled by 64 to fill those bits, order the
    // requests of one millisecond.
    let micros = node.clock.wall_micros();
    let wall = Hlc(Hlc::from_wall(WallMs(micros / 1_000)).0 + micros % 1_000 * 64);
    wall.max(node.keyspace.clock.last())
}

/// A new owner of locks, of this age.
pub fn new_owner(node: &Node, since: Hlc) -> Owner {
    let id = TransactionId {
        actor: node.keyspace.incarnation(),
        number: node.transactions.numbers.fetch_add(1, Relaxed),
    };
    Owner { since, id }
}

impl Node {
    /// Whether `client.safe_writes = "all"` is in full force: at the seat too, and for MSET, DEL and large writes.
    pub fn has_only_safe_writes(&self) -> bool {
        // Only "all" covers a write that does not consume from a queue.
        let is_consumer = false;
        self.config.load().client.safe_writes.covers(is_consumer)
            && self.routing().has_transactions()
    }
}
