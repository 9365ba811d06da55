//! Cluster counters for INFO and /metrics.
//!
//! Each counted event involves a message or a failure, so one set of atomics for all workers is cheap enough.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

use crate::engine::replication::routing_table::{NodeIndex, Route, RoutingTable};
use crate::node::Node;
use crate::protocol::hints::HintMetrics;
use crate::protocol::missed_keys::MissedMetrics;
use crate::protocol::transaction::error::TransactionError;
use crate::resp::ErrorCode;

/// Counters of a node's interactions with its peers.
#[derive(Debug, Default)]
pub struct Peers {
    /// The workers' open connections to peers.
    pub links: AtomicI64,
    /// Connections to peers that have broken.
    pub links_lost: AtomicU64,
    /// Commands forwarded to other nodes.
    pub forwarded: AtomicU64,
    /// Forwarded writes whose seat failed, and whose reply was recovered from another owner.
    pub recovered: AtomicU64,
    /// Forwarded writes whose seat failed, and that were sent again.
    pub repeated: AtomicU64,
    /// Commands that other nodes forwarded to this one.
    pub served: AtomicU64,
    /// Batches of forwarded commands that are being served.
    pub serving: AtomicU64,
    /// Writes that were not acknowledged by W nodes in time.
    pub unmet_w: AtomicU64,
    /// Reads that were not answered by R nodes in time.
    pub unmet_r: AtomicU64,
    /// Commands refused because no node that keeps their keys could be reached.
    pub unreachable: AtomicU64,
    /// Those of them that were writes that decide, and lacked owners.
    pub refused_decisions: AtomicU64,
    /// Commands refused for overload, or because the seat or the layout was changing.
    pub busy: AtomicU64,
    /// Times that a peer was marked as down.
    pub believed_down: AtomicU64,
    /// Times that a peer was marked as up again.
    pub believed_up: AtomicU64,
    /// Rounds of gossip begun.
    pub gossip_rounds: AtomicU64,
    /// Messages of gossip sent.
    pub gossip_messages: AtomicU64,
}

impl Peers {
    /// Counts a command that failed with this cluster error.
    pub fn failed(&self, error: &str) {
        let counter = match ErrorCode::of(error) {
            ErrorCode::NoReadQuorum => &self.unmet_r,
            ErrorCode::NoWriteQuorum => &self.unmet_w,
            ErrorCode::ClusterDown => &self.unreachable,
            ErrorCode::TryAgain => &self.busy,
            _ => return,
        };
        counter.fetch_add(1, Relaxed);
        if let TransactionError::Undecidable { .. } = TransactionError::from(error) {
            self.refused_decisions.fetch_add(1, Relaxed);
        }
    }
}

/// The cluster as this node sees it at one moment, in figures.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of the layout that reads use.
    pub layout: u64,
    /// Nodes of the layout.
    pub members: u64,
    /// The reachable members, including this node.
    pub reachable: u64,
    /// N, R and W, capped at the number of members.
    pub quorums: [u8; 3],
    /// Partitions that this node owns.
    pub owned: u64,
    /// Partitions whose writes it coordinates.
    pub seated: u64,
    /// Partitions without a reachable coordinator.
    pub without_seat: u64,
    /// Partitions in which this node has lost data.
    pub lacking: u64,
    /// The writes that this node keeps for unreachable owners.
    pub hints: HintMetrics,
    /// The keys that it has noted for owners that have missed their writes.
    pub missed: MissedMetrics,
    /// The name of each other member, and whether it is reachable.
    pub peers: Vec<(String, bool)>,
}

impl Report {
    /// Collects the current figures.
    pub fn of(node: &Node) -> Self {
        let routing = node.routing();
        let members = || routing.nodes.iter().filter(|known| known.member);
        let routes =
            |of: fn(&Route) -> bool| routing.routes.iter().filter(|route| of(route)).count() as u64;
        let (hints, missed) = node.keyspace.handoff.metrics(node.keyspace.clock.last());
        Self {
            layout: routing.layout,
            members: members().count() as u64,
            reachable: members().filter(|known| known.reachable).count() as u64,
            quorums: [routing.n, routing.r, routing.w],
            owned: routes(|route| route.mine),
            seated: routes(|route| route.seat == Some(NodeIndex::ME)),
            without_seat: routes(|route| route.seat.is_none()),
            lacking: node.rebuild_state.lacking(&routing).len() as u64,
            hints,
            missed,
            peers: peers(&routing),
        }
    }
}

/// The name of each other member, or its ID until the name is known, and whether it is reachable.
fn peers(routing: &RoutingTable) -> Vec<(String, bool)> {
    // The first node is this one.
    let others = routing.nodes.iter().skip(1).filter(|known| known.member);
    others
        .map(|known| {
            let name = match known.name.as_str() {
                "" => known.id.to_string(),
                name => name.to_owned(),
            };
            (name, known.reachable)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_counted_by_error_code() {
        let peers = Peers::default();
        for text in [
            "UNCERTAIN W=2 not met (acked 1); the write may still become visible",
            "CLUSTERDOWN R=2 not met (answered 1)",
            "CLUSTERDOWN no node that keeps this key can be reached; nothing was written",
            "TRYAGAIN the partition is changing its seat; nothing was written",
            "WRONGTYPE of another kind",
        ] {
            peers.failed(text);
        }
        let counted = [
            &peers.unmet_w,
            &peers.unmet_r,
            &peers.unreachable,
            &peers.busy,
        ];
        assert!(counted.iter().all(|counter| counter.load(Relaxed) == 1));
    }
}
