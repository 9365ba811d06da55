//! The parts of transactions that are stored with the keys, or that the write path calls: ledgers, reserved dots, runs
//! on copies and dry runs. `node::transaction` has the locks, and `protocol::transaction` defines the terms.
//!
//! | File | Contents |
//! |---|---|
//! | `ledger` | the hidden key of each partition that holds intents and decisions |
//! | `table` | what the executor knows about each key of a batch |
//! | `snapshot` | copies a key from its seat to the executor |
//! | `replica` | copies a key from the executor's own replica |
//! | `sources` | chooses between those two for each key of a run |
//! | `string_excerpt` | the copy of a long string |
//! | `draft` | records what commands do to such copies, and turns it into effects |
//! | `usage` | keeps the idle times of a transaction's keys |
//! | `read_set` | records what an optimistic read has used |
//! | `dry_run` | turns effects into the finished deltas of an intent |
//! | `reservations` | protects the dots that exist only in an intent |
//! | `patches` | the deltas of long strings, which need their base version |
//! | `bases` | keeps those versions while an intent names them |
//!
//! The *executor* is the client's node. It runs the commands on copies, which yields an *effect* for each changed key.
//! The key's seat turns the effect into *deltas* with dots, and stores them as an *intent* until the commit is decided.

mod bases;
mod draft;
mod dry_run;
mod ledger;
pub mod patches;
pub mod read_set;
mod replica;
mod reservations;
pub mod snapshot;
mod sources;
mod string_excerpt;
mod table;
mod usage;

pub use self::bases::{BaseUpkeep, require_holders};
pub use self::bases::{holds_base, load_ledgers};
pub use self::draft::{Audience, Call, Copies, Draft, KnownKey, Query, ReadyKeys, ScanStep};
pub use self::dry_run::Captured;
pub use self::dry_run::DryRun;
#[cfg(feature = "simulation")]
pub use self::dry_run::record_of;
pub use self::ledger::{Ledger, LedgerView, is_fenced};
pub use self::ledger::{LedgerKeys, LedgerSummary};
pub use self::read_set::ReadSet;
pub use self::replica::{Replica, Writers};
pub use self::reservations::ReservedDots;
pub use self::reservations::{IntentActors, LedgerScan, Reservations};
pub use self::snapshot::{CopyError, snapshot, versions_of};
pub use self::sources::{Need, Sources};
pub use self::string_excerpt::{LackedRanges, StringExcerpt};
pub use self::table::{KeyTable, Known, TableSlot};
pub use self::usage::{note_reads, stored_usage};
use crate::engine::{Keyspace, Locked};
// The data that this module's functions take and return.
pub use crate::protocol::transaction::Key;
use crate::protocol::transaction::LockId;
pub use crate::protocol::transaction::effect::{Effect, Operation, Text};
pub use crate::protocol::transaction::message::{Parts, Replies, Snapshot, Want};
use crate::types::{Actor, Database, PartitionId, WallMs};

/// The name under which this node writes.
pub fn own_actor(keyspace: &Keyspace) -> Actor {
    let actor = keyspace.actors.read().actor(keyspace.actor());
    actor.unwrap_or(Actor(0))
}

pub fn lock_id(keyspace: &Keyspace, database: Database, name: &[u8]) -> LockId {
    let token = keyspace.token_of(name);
    LockId { database, token }
}

/// Selects the key's database in `keys`, and returns the key's name.
pub fn select<'k>(keys: &mut Locked<'_>, key: &'k Key) -> &'k [u8] {
    keys.database = key.database;
    // Key locations are cached by the address of the name, which this name may reuse.
    keys.locks.forget_places();
    &key.name
}

/// A key's lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyLock {
    pub partition: PartitionId,
    pub id: LockId,
}

/// The transactions' locks, as expiry asks about them.
pub trait KeyLocks {
    /// Whether a key must keep its data beyond this deadline.
    fn postpones_expiry(&self, lock: KeyLock, deadline: WallMs) -> bool;

    /// Has the key expired once it is free.
    fn defer_expiry(&self, lock: KeyLock);
}

/// The locks of a keyspace that has no transactions.
#[cfg(test)]
pub struct NoLocks;

#[cfg(test)]
impl KeyLocks for NoLocks {
    fn postpones_expiry(&self, _: KeyLock, _: WallMs) -> bool {
        false
    }

    fn defer_expiry(&self, _: KeyLock) {}
}
