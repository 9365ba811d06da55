//! Gives this node a new actor if it owns a partition in which no floor can ever cover its writes.
//!
//! That happens if the node has released the partition, and regains it after the loss of all its copies. Its earlier
//! writes may then be only in a backup. An entry for its actor would cover them, so a restore would take them for
//! deleted. Without an entry, the tombstones of all its further writes would stay. A successor has no such past.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use crate::engine::repair::gc::former_writers::FormerWriters;
use crate::engine::replication::routing_table::RoutingTable;
use crate::env::{rng, task};
use crate::node::status::jobs::Job;
use crate::repair::anti_entropy::others;
use crate::repair::partition_sync::RepairDriver;
use crate::replication::rpc;
use crate::types::{Actor, PartitionId};

/// The pause between checks. The writes before the switch keep their tombstones, but a check locks each partition.
const PAUSE_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct Renewal {
    /// The time of the next check, or `u64::MAX` while one runs.
    next_ms: Cell<u64>,
    /// The successor that a failed attempt has chosen. Each further one would stay in the members' tables.
    chosen: Cell<Option<Actor>>,
}

impl RepairDriver {
    pub(in crate::repair) fn renewal_step(self: &Rc<Self>, routing: &Arc<RoutingTable>) {
        let (node, next_ms) = (&self.worker.node, &self.gc.renewal.next_ms);
        let now = node.mono_ms();
        if now < next_ms.get() || !routing.covers_former_writers() || !self.is_stable(routing) {
            return;
        }
        let former = FormerWriters(&node.keyspace);
        let is_lacking = |id: &PartitionId| routing.route(*id).mine && former.lacks_own_entry(*id);
        let lacking: Vec<_> = node.keyspace.partition_ids().filter(is_lacking).collect();
        if lacking.is_empty() {
            return next_ms.set(now + PAUSE_MS);
        }
        next_ms.set(u64::MAX);
        let (this, routing) = (Rc::clone(self), Arc::clone(routing));
        task::local("renewal", async move {
            if this.is_any_without_entry(&routing, lacking).await == Some(true) {
                this.take_successor(&routing).await;
            }
            let next_ms = this.worker.node.mono_ms() + PAUSE_MS;
            this.gc.renewal.next_ms.set(next_ms);
        });
    }

    /// Whether no other owner has an entry for this node in one of the partitions. After an ordinary move they have,
    /// and this node then notes that. Returns `None` if an owner does not answer.
    async fn is_any_without_entry(
        &self,
        routing: &RoutingTable,
        mut lacking: Vec<PartitionId>,
    ) -> Option<bool> {
        let keyspace = &self.worker.node.keyspace;
        let (me, lost) = (keyspace.actor(), keyspace.floors.lost());
        for peer in &routing.nodes {
            let is_shared = |id: &PartitionId| others(routing, *id).contains(&peer.id);
            if !lacking.iter().any(is_shared) {
                continue;
            }
            let shared = lacking.iter().copied().filter(is_shared);
            let mut found = self.floors_of(peer.id, shared, Vec::new()).await?;
            found.retain(|_, floor| floor.get(me).is_some());
            lacking.retain(|id| !found.contains_key(id));
            FormerWriters(keyspace).add_own_entries(found.into_keys(), me, lost);
        }
        Some(!lacking.is_empty())
    }

    /// Every member learns of the successor first. A flush could otherwise miss its writes, if this node were cut off.
    async fn take_successor(&self, routing: &RoutingTable) -> Option<()> {
        let (node, chosen) = (&self.worker.node, &self.gc.renewal.chosen);
        let incarnation = node.keyspace.incarnation();
        let choose = || {
            let successor = incarnation.successor(rng::random_u64());
            let is_new = node.keyspace.actors.lock().index(successor).is_none();
            is_new.then_some(successor)
        };
        let kept = chosen.get().filter(|it| it.shares_incarnation(incarnation));
        let successor = kept.or_else(choose)?;
        chosen.set(Some(successor));
        let index = node.engine().intern_actor(successor);
        node.record_job(Job::Retirement.local(), &index);
        let (index, call) = (index.ok()?, rpc::Successor::call(&successor));
        for peer in routing.nodes.iter().skip(1).filter(|it| !it.gone) {
            let reply = self.worker.call(peer.id, &call).await;
            node.record_job(Job::Retirement.with(peer.id), &reply);
            reply.ok()?;
        }
        if node.keyspace.switch_to_successor(index, node.clock.wall()) {
            chosen.set(None);
            tracing::info!(%successor, "writing under a new actor, so that tombstones of regained partitions can go");
        }
        Some(())
    }
}
