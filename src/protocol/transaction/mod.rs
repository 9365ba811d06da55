//! Transactions across partitions: strict two-phase locking at the seats, and a two-phase commit whose records are
//! ordinary replicated data. `docs/internals/transactions.md` explains the protocol.
//!
//! The client's node is the *executor*. It locks and reads the keys at their seats, runs the commands on copies, and
//! sends the *effects* back. A seat stores prepared effects as an *intent* in the *ledger*, a hidden key of the
//! partition. One written partition is the *home*: its ledger holds the *decision*.
//!
//! | File | Contents |
//! |---|---|
//! | `locks` | a partition's lock table, with wound-wait and leases |
//! | `lease` | how long a lease an executor asks for, and when it renews it |
//! | `batches` | which waiting transactions an executor runs together |
//! | `choice` | which kind of commit a batch takes |
//! | `repeat` | why an executor restarts a batch, or runs it again |
//! | `commit` | the executor's side of the commit |
//! | `one_round` | the commit of a transaction in one partition |
//! | `recovery` | what a seat does with intents and decisions that an executor has left behind |
//! | `effect`, `flush`, `ledger`, `message` | the data that is stored and sent |

pub(crate) mod batches;
pub(crate) mod choice;
pub(crate) mod commit;
pub(crate) mod deltas;
pub(crate) mod effect;
pub(crate) mod flush;
pub(crate) mod lease;
pub(crate) mod ledger;
pub(crate) mod locks;
pub(crate) mod message;
pub(crate) mod one_round;
pub(crate) mod recovery;
pub(crate) mod repeat;
#[cfg(test)]
mod tests;

use super::codec::{self, wire_enum, wire_struct};
use crate::types::{Actor, Database, Hlc, PartitionId, Token};

/// Names one attempt of a transaction. A restart takes a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransactionId {
    /// The executor's incarnation.
    pub(crate) actor: Actor,
    /// Unique within that incarnation.
    pub(crate) number: u64,
}

/// The part of a transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Branch {
    pub(crate) partition: PartitionId,
    pub(crate) id: TransactionId,
}

impl TransactionId {
    pub(crate) fn at(self, partition: PartitionId) -> Branch {
        Branch {
            partition,
            id: self,
        }
    }
}

/// A request that holds or waits for locks (unrelated to the owners of a partition). The smaller `Owner` is the older
/// one, and wins a conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    /// When the request began. Only a few restarts change it, so every transaction becomes the oldest in the end.
    pub(crate) since: Hlc,
    pub(crate) id: TransactionId,
}

/// A key and its database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) database: Database,
    pub(crate) name: Box<[u8]>,
}

impl Key {
    pub(crate) fn new(database: Database, name: &[u8]) -> Self {
        let name = name.into();
        Self { database, name }
    }

    /// Stands for [`LockId::PARTITION`] among the keys that a transaction has read. It never has a record.
    pub(crate) fn whole_partition() -> Self {
        Self::new(Database::INTERNAL, b"*")
    }

    pub(crate) fn is_whole_partition(&self) -> bool {
        self.database == Database::INTERNAL && *self.name == *b"*"
    }
}

/// What a lock covers. Two keys with the same token share a lock, which is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LockId {
    pub(crate) database: Database,
    pub(crate) token: Token,
}

impl LockId {
    /// The lock of a flush or a listing, which conflicts with every lock of its partition. No client can name it.
    pub(crate) const PARTITION: Self = Self {
        database: Database::INTERNAL,
        token: Token(0),
    };
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Abort,
    Commit,
}

wire_struct!(TransactionId { actor, number });
wire_struct!(Owner { since, id });
wire_struct!(Key { database, name });
wire_struct!(LockId { database, token });
wire_enum!(Verdict {
    0 => Abort {},
    1 => Commit {},
});
