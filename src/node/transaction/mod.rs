//! A node's shared state and keyspace operations for transactions across partitions. `protocol::transaction` defines
//! the terms.
//!
//! | File | Contents |
//! |---|---|
//! | `locks` | the lock tables that all workers share, and the tickets of waiting requests |
//! | `ledger` | the hidden key of each partition that holds intents and decisions |
//! | `table` | what the executor knows about each key of a batch |
//! | `snapshot` | copies a key from its seat to the executor |
//! | `replica` | copies a key from the executor's own replica |
//! | `sources` | chooses between those two for each key of a run |
//! | `string_excerpt` | the copy of a long string |
//! | `draft` | records what commands do to such copies, and turns it into effects |
//! | `read_set` | records what an optimistic read has used, and confirms it |
//! | `apply` | applies effects at the seat |
//! | `dry_run` | turns effects into the finished deltas of an intent |
//! | `reservations` | protects the dots that exist only in an intent |
//! | `merge` | merges the deltas of a committed intent |
//! | `patches` | the deltas of long strings, which need their base version |
//! | `bases` | keeps those versions while an intent names them |
//! | `term` | writes the terms and records of the commit in one round |
//! | `undecided_expiry` | finds the transactions that may change a TTL which a scan must judge |
//! | `upkeep` | lists the expiry and eviction that wait for a key's lock |
//! | `usage` | keeps the idle times of a transaction's keys |
//! | `legacy` | applies the intents of releases before 0.3.0 |
//!
//! The *executor* is the client's node. It runs the commands on copies, which yields an *effect* for each changed key.
//! The key's seat turns the effect into *deltas* with dots, and stores them as an *intent* until the commit is decided.

mod apply;
mod bases;
mod draft;
mod dry_run;
mod ledger;
pub(crate) mod legacy;
mod locks;
mod merge;
mod patches;
mod read_set;
mod replica;
mod reservations;
mod snapshot;
mod sources;
mod string_excerpt;
mod table;
mod term;
mod undecided_expiry;
mod upkeep;
mod usage;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use tokio::sync::Notify;

pub(crate) use self::apply::{Applier, Direct, lacks_popped, renew};
pub(crate) use self::bases::{BaseUpkeep, require_holders};
pub(in crate::node) use self::bases::{holds_base, load_ledgers};
pub(crate) use self::draft::{Audience, Call, Copies, Draft, KnownKey, Query, ReadyKeys, ScanStep};
pub(crate) use self::dry_run::DryRun;
pub(in crate::node) use self::dry_run::{Captured, record_of};
pub(crate) use self::ledger::{Ledger, LedgerView};
pub(in crate::node) use self::ledger::{LedgerKeys, LedgerSummary};
pub(crate) use self::legacy::Unconfirmed;
pub(crate) use self::locks::{Locks, Ticket};
pub(crate) use self::merge::{Unmerged, merge_deltas};
pub(crate) use self::read_set::{Checksum, ReadSet};
pub(crate) use self::replica::{Replica, Writers};
pub(in crate::node) use self::reservations::ReservedDots;
pub(crate) use self::reservations::{LedgerScan, Reservations};
pub(crate) use self::snapshot::{CopyError, snapshot, versions_of};
pub(crate) use self::sources::{Need, Sources};
pub(crate) use self::string_excerpt::{LackedRanges, StringExcerpt};
pub(crate) use self::table::{KeyTable, Known, Slot};
pub(crate) use self::term::{Attempts, Term, is_fenced};
pub(crate) use self::undecided_expiry::{EarlierWriter, UndecidedExpiry};
pub(crate) use self::upkeep::{DeferredUpkeep, KeyLock, Upkeep};
pub(crate) use self::usage::{note_reads, stored_usage};
use super::{Keyspace, Locked, Node};
use crate::membership::Capability;
// The data that this module's functions take and return.
pub(crate) use crate::protocol::transaction::Key;
pub(crate) use crate::protocol::transaction::effect::{Effect, Operation, Text};
pub(crate) use crate::protocol::transaction::message::{Parts, Replies, Snapshot, Want};
use crate::protocol::transaction::repeat::{Rerun, Restart};
use crate::protocol::transaction::{LockId, Owner, TransactionId};
use crate::types::{Actor, Database, Hlc, WallMs};

/// Counters for INFO and the metrics.
#[derive(Debug, Default)]
pub(crate) struct TransactionStats {
    /// Commands, scripts and EXECs that this node has run as transactions to their end.
    pub(crate) committed: AtomicU64,
    /// Those that have written in one round. A pipeline that shares a commit counts once.
    pub(crate) one_round: AtomicU64,
    /// Those that were served as optimistic reads.
    pub(crate) optimistic_reads: AtomicU64,
    /// The batches that they have formed. Each takes one commit, unless it splits.
    pub(crate) batches: AtomicU64,
    /// Times that one of them started again, and that its commands ran again within an attempt, by reason.
    restarts: [AtomicU64; Restart::NAMES.len()],
    reruns: [AtomicU64; Rerun::NAMES.len()],
    /// Those that ended with an error of the protocol.
    pub(crate) failed: AtomicU64,
    /// Requests that waited for a lock at this seat, and for how long in all.
    pub(crate) lock_waits: AtomicU64,
    pub(crate) lock_wait_us: AtomicU64,
    /// Keys that this node has copied whole, for itself or as their seat, because an excerpt was not enough.
    pub(crate) whole_copies: AtomicU64,
    /// Intents that this seat has resolved without their executor.
    pub(crate) recovered: AtomicU64,
    /// Intents in the partitions that this node coordinates, at the last sweep.
    pub(crate) intents: AtomicU64,
    /// Those of them that have lost their executor, and how long the oldest has waited.
    pub(crate) orphans: AtomicU64,
    pub(crate) oldest_orphan_ms: AtomicU64,
}

impl TransactionStats {
    pub(crate) fn count_restart(&self, reason: Restart, jobs: usize) {
        let count = self.restarts.get(reason as usize).expect("each has a name");
        count.fetch_add(jobs as u64, Relaxed);
    }

    pub(crate) fn count_rerun(&self, reason: Rerun, jobs: usize) {
        let count = self.reruns.get(reason as usize).expect("each has a name");
        count.fetch_add(jobs as u64, Relaxed);
    }

    /// Each reason with its count.
    pub(crate) fn restarts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Restart::NAMES
            .into_iter()
            .zip(self.restarts.iter().map(|it| it.load(Relaxed)))
    }

    pub(crate) fn reruns(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Rerun::NAMES
            .into_iter()
            .zip(self.reruns.iter().map(|it| it.load(Relaxed)))
    }

    pub(crate) fn all_restarts(&self) -> u64 {
        self.restarts().map(|(_, count)| count).sum()
    }
}

/// After a client of another node has used that node's replica, a seat defers no deltas for at least this long.
const REPLICA_USE_MS: u64 = 2_000;

/// The transaction state that all workers of a node share.
#[derive(Debug)]
pub(crate) struct Transactions {
    pub(crate) locks: Locks,
    pub(crate) attempts: Attempts,
    pub(crate) stats: TransactionStats,
    pub(crate) upkeep: DeferredUpkeep,
    /// Wakes the recovery task: a request waits for an intent that has lost its executor.
    pub(crate) orphaned: Notify,
    /// The monotonic time at which a seat last moved, or a peer went up or down.
    pub(crate) rerouted_ms: AtomicU64,
    /// The monotonic time until which clients count as using the replicas of other nodes.
    replicas_used_until_ms: AtomicU64,
    /// The number for the next `TransactionId`.
    numbers: AtomicU64,
    /// This node has refused a strong step because it had no seat that a majority backs. Such steps can outlast the
    /// last strong prefix, so `needs_majorities` reads this as well as the policies. It is never reset.
    pub(crate) has_refused_strong: AtomicBool,
}

impl Transactions {
    pub(in crate::node) fn new(partitions: u16) -> Self {
        Self {
            locks: Locks::new(partitions),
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
    pub(crate) fn note_replica_use(&self, now_ms: u64) {
        // Rounding saves the workers most writes to the shared value.
        let until_ms = (now_ms + REPLICA_USE_MS).next_multiple_of(256);
        if self.replicas_used_until_ms.load(Relaxed) < until_ms {
            self.replicas_used_until_ms.store(until_ms, Relaxed);
        }
    }

    /// Whether that has happened lately.
    pub(crate) fn are_replicas_used(&self, now_ms: u64) -> bool {
        now_ms < self.replicas_used_until_ms.load(Relaxed)
    }

    /// Whether this node's claim to a seat must overlap every majority of the owners, as strong keys require.
    pub(crate) fn needs_majorities(&self, keyspace: &Keyspace) -> bool {
        keyspace.policies.load().has_strong() || self.has_refused_strong.load(Relaxed)
    }
}

/// About how long a failover takes, from the change of routes to the recovery of the former seat's transactions.
pub(crate) const FAILOVER_MS: u64 = 2_000;

/// Whether routes have changed lately.
pub(crate) fn is_in_failover(node: &Node) -> bool {
    let rerouted_ms = node.transactions.rerouted_ms.load(Relaxed);
    node.mono_ms().saturating_sub(rerouted_ms) < FAILOVER_MS
}

/// The age of a request that begins now. Hybrid time keeps a node with a fast clock from losing every conflict.
pub(crate) fn age(node: &Node) -> Hlc {
    // The 16 low bits of a hybrid time are a counter. The microseconds, scaled by 64 to fill those bits, order the
    // requests of one millisecond.
    let micros = node.clock.wall_micros();
    let wall = Hlc(Hlc::from_wall(WallMs(micros / 1_000)).0 + micros % 1_000 * 64);
    wall.max(node.keyspace.clock.last())
}

/// A new owner of locks, of this age.
pub(crate) fn new_owner(node: &Node, since: Hlc) -> Owner {
    let id = TransactionId {
        actor: own_actor(&node.keyspace),
        number: node.transactions.numbers.fetch_add(1, Relaxed),
    };
    Owner { since, id }
}

/// The name under which this node writes.
pub(crate) fn own_actor(keyspace: &Keyspace) -> Actor {
    let actor = keyspace.actors.read().actor(keyspace.actor());
    actor.unwrap_or(Actor(0))
}

pub(crate) fn lock_id(keyspace: &Keyspace, database: Database, name: &[u8]) -> LockId {
    let token = keyspace.token_of(name);
    LockId { database, token }
}

/// Selects the key's database in `keys`, and returns the key's name.
pub(crate) fn select<'k>(keys: &mut Locked<'_>, key: &'k Key) -> &'k [u8] {
    keys.database = key.database;
    // Key locations are cached by the address of the name, which this name may reuse.
    keys.forget_places();
    &key.name
}

impl Node {
    /// Whether `client.safe_writes = "all"` is in full force: at the seat too, and for MSET, DEL and large writes.
    pub(crate) fn has_only_safe_writes(&self) -> bool {
        // Only "all" covers a write that does not consume from a queue.
        let is_consumer = false;
        self.config.load().client.safe_writes.covers(is_consumer) && {
            let routing = self.routing();
            !routing.alone && routing.supports(Capability::OneRound)
        }
    }
}
