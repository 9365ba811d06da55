//! Keeps a slow replica from stopping the writes of the other nodes.
//!
//! A coordinator refuses writes once a replica is too far behind. If that replica is impaired and all others are well,
//! the coordinator skips it instead, and records the keys in its missed list.
//!
//! A node is *impaired* if it has a slow disk, too little CPU or flapping links (`control/health.rs`). The keys in its
//! *missed list* are sent to it later. At most one replica is skipped at a time.

use super::codec::operations::list_missed;
use super::data_plane::DataPlane;
use crate::engine::WriteBatch;
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo};

impl DataPlane {
    /// Removes the queued operations for a replica that is being skipped, and records their keys as missed.
    pub(super) fn shed(&mut self, write_batch: &mut WriteBatch) {
        let Some(outbox) = &mut write_batch.outbox else {
            return;
        };
        // `filled` lists the replicas for which this group has operations.
        let Some(place) = outbox.filled.iter().position(|to| self.is_shed(*to)) else {
            return;
        };
        let to = outbox.filled.remove(place);
        let batch = outbox.batch(to);
        let (count, ops) = batch.take_shared();
        // The receipts must not arrive without their writes. The link still uses up the operations' numbers, and marks
        // them as given up, so that no quorum counts them.
        batch.receipts.clear();
        batch.decided.clear();
        batch.removals.clear();
        self.links.get_mut(to).skip_ops(batch.last, count);
        list_missed(to, &self.routing, &[ops], &mut self.refused);
    }

    /// Whether this replica is impaired, far behind, and the only member that is unwell.
    fn is_shed(&self, to: NodeIndex) -> bool {
        let is_unwell = |known: &&NodeInfo| {
            let condition = known.condition;
            known.linked
                && (!known.reachable || condition.impairment.is_some() || condition.is_read_only)
        };
        self.routing.condition(to).impairment.is_some()
            // Half of the limit, so that a large group does not cross it.
            && self.links.get(to).is_some_and(|link| link.is_full(self.links.in_flight_bytes_max / 2))
            && self.routing.nodes.iter().filter(is_unwell).count() == 1
    }
}
