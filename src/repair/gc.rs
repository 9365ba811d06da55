//! Tombstone garbage collection (GC) driver: raises the watermarks.
//!
//! It runs `protocol::gc`: it requests a peer's floors before each Merkle comparison, and raises
//! this node's floors once per period.

mod horizon;
mod renewal;
pub mod replication_barrier;
mod retirement;

use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering::Relaxed;

use super::partition_sync::RepairDriver;
use crate::config::Config;
use crate::engine::Moment;
use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
use crate::node::Node;
use crate::node::status::jobs::Job;
use crate::protocol::anti_entropy::Row;
use crate::protocol::gc::retirement::Progress;
use crate::protocol::gc::{Floors, Rising};
use crate::replication::rpc;
use crate::types::{NodeId, PartitionId};

/// The number of periods before a tombstone is collected. Comparing with all other owners takes
/// about two, and a learned floor waits about as long before it takes effect.
pub const PERIODS: u64 = 6;

/// The periods skipped between updates while there are no tombstones. They last a few minutes.
const IDLE_PERIODS: u32 = 30;

/// The longest period while tombstones crowd the disk. Safety does not depend on a period's length.
const HURRIED_PERIOD_MS: u64 = 1_000;

/// The length of a GC period.
pub fn period_ms(config: &Config) -> u64 {
    config.repair.forget_after_ms / PERIODS
}

/// The state of the GC driver.
#[derive(Default)]
pub struct GcState {
    /// The pending floors, which this node has learned but does not use yet.
    pub(super) rising: RefCell<Rising>,
    pub(super) rounds: retirement::Rounds,
    renewal: renewal::Renewal,
    /// The value of `floors.lost()` when the current period began. If it changes, the pending floors are discarded.
    lost: Cell<u64>,
    /// When the next period is due.
    due_ms: Cell<u64>,
    skipped_periods: Cell<u32>,
    /// When the present period began.
    begun: RefCell<Moment>,
    /// The commit group that holds the most recently logged floors.
    kept: Cell<u64>,
    barrier: Cell<horizon::BarrierState>,
}

impl GcState {
    /// Whether the current period may end. A floor may be logged only after the writes that it
    /// covers, and used only once it is on disk. A period is extended until both hold.
    fn is_settled(&self, node: &Node) -> bool {
        let disk = node.disk.as_ref();
        self.begun.borrow().is_logged()
            && disk.is_none_or(|disk| disk.log.is_synced(self.kept.get()))
    }
}

impl RepairDriver {
    /// Requests a peer's floors for the partitions that are about to be compared.
    pub(super) async fn ask_floors(&self, with: NodeId, rows: &[Row]) {
        let node = &self.worker.node;
        let ids = || rows.iter().flat_map(|row| row.partitions());
        self.note_progress(with, ids(), Progress::Comparing);
        let floors = self
            .floors_of(with, ids(), rpc::summaries(node, ids()))
            .await;
        let mut rising = self.gc.rising.borrow_mut();
        rising.told(with, floors.unwrap_or_default());
    }

    /// A peer's floors, without the entries that `summaries` show this node to have.
    async fn floors_of(
        &self,
        with: NodeId,
        ids: impl Iterator<Item = PartitionId>,
        summaries: Vec<u8>,
    ) -> Option<Floors> {
        let node = &self.worker.node;
        let call = rpc::Floors::call(&rpc::FloorsRequest {
            partitions: rpc::bitmap(ids, node.keyspace.partition_count()).into(),
            summaries,
        });
        let reply = self.worker.call(with, &call).await;
        let floors =
            reply.and_then(|it| rpc::take_floors(node, &it.0).or(Err(rpc::RpcError::Malformed)));
        node.record_job(Job::TombstoneGc.with(with), &floors);
        floors.ok()
    }

    /// Runs on each tick, and ends the current period if it is due.
    pub(super) fn gc_step(&self, routing: &RoutingTable) {
        let node = &self.worker.node;
        let (gc, keyspace) = (&self.gc, &node.keyspace);
        let now = node.mono_ms();
        if routing.alone || now < gc.due_ms.get() || !gc.is_settled(node) || keyspace.is_any_stuck()
        {
            return;
        }
        let period = period_ms(&node.config.load());
        gc.due_ms.set(now + period);
        if keyspace.floors.is_hurried(now) {
            gc.due_ms.set(now + period.min(HURRIED_PERIOD_MS));
        } else if keyspace.floors.horizon.lock().holds_floors() {
            return keyspace.floors.awaits_horizon.store(true, Relaxed);
        } else if keyspace.sums.dead.load(Relaxed) == 0 && gc.skipped_periods.get() < IDLE_PERIODS {
            return gc.skipped_periods.set(gc.skipped_periods.get() + 1);
        }
        gc.skipped_periods.set(0);
        let lost = keyspace.floors.lost();
        let mut rising = gc.rising.borrow_mut();
        if gc.lost.replace(lost) != lost {
            // The pending floors may cover records that this node has since dropped.
            *rising = Rising::default();
        }
        let is_kept = |id: &PartitionId| {
            let mut keepers = routing.route(*id).keepers();
            keepers.any(|owner| owner == NodeIndex::ME) && !node.rebuild_state.lacks(*id)
        };
        // Advance the clock even without writes: waiting tombstones are rechecked only when the
        // floor rises.
        keyspace.tick(node.clock.wall());
        let moment = keyspace.moment();
        let own = keyspace.begin_period(&moment, keyspace.partition_ids().filter(is_kept));
        gc.begun.replace(moment);
        let due = rising.period(&own);
        if let Some(disk) = node.disk.as_ref().filter(|_| !due.keep.is_empty()) {
            let logged = disk.log.append_floors(&due.keep);
            node.record_job(Job::TombstoneGc.local(), &logged);
            match logged {
                Ok(group) => gc.kept.set(group),
                Err(error) => {
                    // The next period must not adopt floors that are not on disk.
                    *rising = Rising::default();
                    return tracing::error!(%error, "failed to write GC watermarks to the commit log");
                }
            }
        }
        keyspace.raise_floors(&due.adopt, lost);
    }
}
