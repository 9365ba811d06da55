//! Read repair of large collections.
//!
//! A replica answers with the collection's causal history, not its elements. The missing writes are usually in flight
//! already, so the read waits for them. If they do not arrive, it requests a repair. No repair brings the history of
//! equal versions, so a coordinator that has asked for that joins it to its own.

use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Locked, Place, WriteBatch};
use crate::node::repair::anti_entropy::Demand;
use crate::record::collection::delta::Delta;
use crate::replication::data_plane::DataPlane;
use crate::types::Database;
use crate::types::threshold::Threshold;
use crate::version::{Floor, History};

/// How long to wait for in-flight writes before requesting a repair.
const CATCH_UP_WAIT_US: u64 = 50_000;

/// A replica's copy that has seen writes which the local copy may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerHistory {
    pub(in crate::replication) from: NodeIndex,
    pub(in crate::replication) database: Database,
    pub(in crate::replication) place: Place,
    pub(in crate::replication) key: Box<[u8]>,
    /// The replica's causal history of the key.
    pub(in crate::replication) history: History,
    /// The replica's floor, limited to the time before the collection's first version.
    pub(in crate::replication) floor: Floor,
    /// When the answer arrived. `None` once a repair has been requested.
    pub(in crate::replication) since_us: Option<u64>,
}

impl PeerHistory {
    /// Joins the history to that of the local copy, if that has the replica's `digest`. With the same versions, this is
    /// the merge of both copies. If it does not happen, [`Self::poll_caught_up`] keeps the read waiting.
    pub(in crate::replication) fn join_if_equal(
        &mut self,
        plane: &DataPlane,
        digest: u64,
        batch: &mut WriteBatch,
    ) {
        let (node, place, key) = (&plane.node, self.place, &*self.key);
        let mut locked = Locked::new(&node.keyspace, self.database, node.clock.wall(), batch);
        if locked.locks.lock_unless_stuck(place.partition).is_err()
            || locked.export(place, key).digest(&plane.actors) != Some(digest)
        {
            return;
        }
        // The replica has collected none of these versions, and no repair would bring its floor.
        self.floor = Floor::default();
        let (history, cells) = (self.history.clone(), Vec::new());
        let delta = Delta { history, cells };
        if let Err(error) = locked.replica().take_delta((place, key), delta) {
            tracing::error!(%error, "failed to merge a replica's history");
        }
    }

    /// Whether the local copy has caught up. Requests a repair if that takes too long.
    pub(in crate::replication) fn poll_caught_up(&mut self, plane: &DataPlane) -> bool {
        let node = &plane.node;
        let keyspace = &node.keyspace;
        let all = (&self.history, &self.floor);
        if keyspace.has_heard(self.database, self.place, &self.key, all) {
            return true;
        }
        let is_overdue = |since_us: u64| {
            let waited_us = node.mono_us().saturating_sub(since_us);
            Threshold::CatchUpUs.is_exceeded(waited_us as usize, CATCH_UP_WAIT_US as usize)
        };
        if self.since_us.is_some_and(is_overdue) {
            self.since_us = None;
            // If the repair queue is full, the next anti-entropy round repairs the key.
            node.repairs.demand(Demand::Key(self.database, self.place));
        }
        false
    }
}
