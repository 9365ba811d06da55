//! Makes a plain command wait while a transaction has locked one of its keys at this seat.
//!
//! The command takes a ticket, and runs again when its keys are free. It keeps the ticket until then, so that younger
//! transactions cannot overtake it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::node::Locked;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::transaction::{Ticket, age, lock_id, new_owner};
use crate::protocol::transaction::LockId;
use crate::protocol::transaction::locks::Scope;
use crate::replication::data_plane::DataPlane;
use crate::types::{Database, MonoMs, PartitionId};

/// The state of a command that may have to wait for transaction locks.
#[derive(Debug, Default)]
pub(super) struct LockGate {
    /// The ticket of the command that runs next, if it has waited.
    pub(super) ticket: Option<Arc<Ticket>>,
    /// The command is a script that may touch any key of its partition.
    pub(super) covers_partition: bool,
}

impl LockGate {
    /// Has the command that runs next waited until its time was up?
    #[inline]
    pub(super) fn take_timeout(&mut self) -> bool {
        self.ticket
            .take_if(|ticket| ticket.has_timed_out())
            .is_some()
    }

    /// Returns the ticket with which the command must wait, or `None` if none of its keys is locked.
    #[cold]
    pub(super) fn check(
        &mut self,
        plane: &DataPlane,
        keys: &Locked<'_>,
        named: &[(Database, &[u8])],
    ) -> Option<Arc<Ticket>> {
        let (node, keyspace) = (&plane.node, &plane.node.keyspace);
        let mut locks: BTreeMap<PartitionId, BTreeSet<LockId>> = BTreeMap::new();
        for (database, name) in named {
            let partition = keyspace.partition_of(name);
            if plane.seat(partition) == Some(NodeIndex::ME) && keys.holds(partition) {
                locks
                    .entry(partition)
                    .or_default()
                    .insert(lock_id(keyspace, *database, name));
            }
        }
        let scope = |locks| {
            if self.covers_partition {
                Scope::Partition
            } else {
                Scope::Keys(locks)
            }
        };
        let wanted: Vec<(PartitionId, Scope)> = locks
            .into_iter()
            .map(|(at, locks)| (at, scope(locks)))
            .collect();
        let now = MonoMs(plane.batch_us / 1_000);
        if !wanted
            .iter()
            .any(|(at, scope)| node.transactions.locks.blocks(keys, (*at, scope), now))
        {
            return None;
        }
        let since = self
            .ticket
            .as_ref()
            .map_or_else(|| age(node), |ticket| ticket.owner().since);
        self.ticket = Some(Arc::new(Ticket::new(node, new_owner(node, since), wanted)));
        self.ticket.clone()
    }
}
