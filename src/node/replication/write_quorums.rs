//! The write quorums that were in effect earlier. WAIT may assume only the copies that a write needed at its time.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;

use super::routing_table::RoutingTable;
use crate::node::{Node, Policies};

/// Maps each W to the last time at which it was the lowest in effect.
#[derive(Debug, Default)]
pub(crate) struct WriteQuorums(Mutex<BTreeMap<u8, Instant>>);

impl WriteQuorums {
    /// Call this before the routing table or the policies are replaced.
    pub(crate) fn note(&self, node: &Node) {
        let w = lowest_w(u8::MAX, &node.keyspace.policies.load(), &node.routing());
        self.0.lock().insert(w, node.clock.now());
    }

    /// The lowest W of the tables and policies that have been replaced since this time.
    pub(crate) fn lowest_since(&self, since: Instant) -> Option<u8> {
        let all = self.0.lock();
        all.iter()
            .find_map(|(w, until)| (*until >= since).then_some(*w))
    }
}

/// The lowest W that an acknowledged write may have. `chosen` is the lowest that the client asked for.
pub(crate) fn lowest_w(chosen: u8, policies: &Policies, routing: &RoutingTable) -> u8 {
    let by_policy = policies.iter().filter_map(|(_, policy)| policy.w);
    let least = by_policy.fold(chosen.min(routing.w).min(routing.n), u8::min);
    least.max(1)
}
