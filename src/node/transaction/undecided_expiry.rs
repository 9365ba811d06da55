//! Finds the keys whose expiry a running commit may still undo.
//!
//! A transaction that prepares just before a key's deadline can extend the TTL, and merge that only afterwards. A read
//! of the key waits for its lock meanwhile. A scan takes no locks, so it would omit a key that exists throughout.

use super::ledger::LedgerView;
use crate::node::Node;
use crate::protocol::transaction::LockId;
use crate::protocol::transaction::locks::Scope;
use crate::types::{Database, MonoMs, WallMs};

/// A key that a prepared transaction writes, and that may look expired until the transaction ends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UndecidedExpiry {
    key: LockId,
    /// The transaction holds the key's lock on this node. Otherwise this node is a replica, or the executor has failed.
    pub(crate) is_leased: bool,
}

impl UndecidedExpiry {
    /// All such keys of a database, for a scan that judges deadlines by `now`. The caller holds no partition.
    pub(crate) fn find(node: &Node, database: Database, now: WallMs) -> Vec<Self> {
        let keyspace = &node.keyspace;
        let mut found = Vec::new();
        if node.routing().alone {
            return found;
        }
        for id in keyspace.partition_ids() {
            // A long script must not delay the scans of other partitions.
            let Ok(partition) = keyspace.lock_unless_busy(id) else {
                continue;
            };
            // The other scope means that the ledger is unreadable, so it names no key to wait for.
            let Scope::Keys(prepared) = LedgerView::of(keyspace, id, &partition).prepared_keys()
            else {
                continue;
            };
            for key in prepared.into_iter().filter(|it| it.database == database) {
                let locks = &node.transactions.locks;
                let is_leased = locks.is_leased(id, key, MonoMs(node.mono_ms()));
                let space = partition.space(database);
                // `looks_expired` is `None` for a key that is not in memory. Unless the partition is `complete` in
                // memory, that key may be on disk and expired. Only the seat waits then, because it has just had the
                // key.
                let is_undecided = space
                    .and_then(|it| it.looks_expired(keyspace, key.token, now))
                    .unwrap_or(is_leased && !partition.complete);
                if is_undecided {
                    found.push(Self { key, is_leased });
                }
            }
        }
        found
    }
}
