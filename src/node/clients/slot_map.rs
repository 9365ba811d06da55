//! The ring as a Redis Cluster client sees it: a primary and replicas for each range of slots.
//!
//! Every node can run every command, so the map only saves a hop. It never names a node that is down.
//! With a local policy, each site shows only its own nodes, for as long as it can serve alone.
//!
//! Each partition is an equal range of slots. Its primary is normally its seat, and its replicas are the other owners.
//! A *site* is a zone with local writes, and `serves_zone` says that this node's site can serve alone.

use crate::membership::Drained;
use crate::node::replication::routing_table::{NodeIndex, NodeInfo, Route, RoutingTable};
use crate::types::{ColdSort as _, PartitionId, SLOTS, Writes};

/// Consecutive slots with the same nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotRange {
    pub(crate) first: u16,
    pub(crate) last: u16,
    pub(crate) primary: NodeIndex,
    pub(crate) replicas: Vec<NodeIndex>,
}

/// The slots of one routing table.
#[derive(Clone, Copy)]
pub(crate) struct SlotMap<'a>(pub(crate) &'a RoutingTable);

impl<'a> SlotMap<'a> {
    /// The nodes that have a cluster port, reachable or not.
    pub(crate) fn nodes(self) -> impl Iterator<Item = (NodeIndex, &'a NodeInfo)> {
        let all = (0..).map(NodeIndex).zip(&self.0.nodes);
        all.filter(move |(_, known)| self.lists(known))
    }

    /// Whether cluster clients are told of this node.
    fn lists(self, known: &NodeInfo) -> bool {
        let is_remote = self.0.serves_zone && known.condition.is_in_other_zone;
        !known.gone && !known.cluster_address.is_empty() && !is_remote
    }

    /// Whether this node has a cluster port.
    pub(super) fn lists_this_node(self) -> bool {
        self.serves(NodeIndex::ME)
    }

    fn writes(self) -> Writes {
        if self.0.serves_zone {
            Writes::Local
        } else {
            Writes::Global
        }
    }

    fn route(self, partition: PartitionId) -> &'a Route {
        self.0.route_for(self.writes(), partition)
    }

    fn rank(self, owner: &NodeInfo) -> impl Ord + use<> {
        self.0.preferences.slot_rank(owner.id, self.writes())
    }

    /// Whether a node may be named as a primary or a replica.
    fn serves(self, index: NodeIndex) -> bool {
        let known = self.0.node(index);
        known.is_some_and(|it| it.reachable && self.lists(it))
    }

    /// The node that cluster clients should use for a partition, normally its seat. If clients cannot reach the seat,
    /// it is an owner or any other node, which then forwards their commands.
    pub(crate) fn primary(self, partition: PartitionId) -> NodeIndex {
        let route = self.route(partition);
        // Only an owner (`kept`) learns which node has claimed the seat. Any other node predicts it with `rank`, as the
        // owners choose it.
        let seat = route.seat.filter(|seat| route.kept() && self.serves(*seat));
        // Ignore the seats while they are all gathered on one node. Some tools refuse a cluster with one primary.
        let seat =
            seat.filter(|_| self.0.preferences.reports().host.is_none() || self.0.serves_zone);
        let owners = route.owners.iter().copied().filter(|it| self.serves(*it));
        let best_owner = || owners.min_by_key(|it| self.0.node(*it).map(|known| self.rank(known)));
        if let Some(primary) = seat.or_else(best_owner) {
            return primary;
        }
        // No owner serves. Prefer a member, and then the least ID, so that all nodes name the same one.
        let others = self.nodes().filter(|(_, known)| known.reachable);
        let first = others.min_by_key(|(_, known)| (!known.member, known.id));
        first.map_or(NodeIndex::ME, |(index, _)| index)
    }

    /// The likely primary on the other side of a network partition.
    pub(crate) fn unreachable_owner(self, partition: PartitionId) -> Option<NodeIndex> {
        let owners = self.0.route(partition).owners.iter();
        let listed = owners.filter_map(|owner| self.nodes().find(|(index, _)| index == owner));
        let unreachable = listed.filter(|(_, known)| !known.reachable);
        let best = unreachable.min_by_key(|(_, known)| self.rank(known));
        best.map(|(index, _)| index)
    }

    /// All slots, in order.
    pub(crate) fn ranges(self) -> Vec<SlotRange> {
        let width = SLOTS / self.0.routes.len() as u16;
        let mut ranges: Vec<SlotRange> = Vec::new();
        for (number, route) in (0..).zip(self.0.routes.iter()) {
            let primary = self.primary(PartitionId(number));
            let owners = route.owners.iter().copied();
            let drained = &self.0.preferences.reports().drained;
            let stays = |owner| {
                self.0
                    .node(owner)
                    .is_some_and(|it| drained.get(&it.id) != Some(&Drained::Stops))
            };
            let mut replicas: Vec<_> = owners
                .filter(|owner| *owner != primary && self.serves(*owner) && stays(*owner))
                .collect();
            // Sort them, so that neighbouring partitions with the same nodes join into one range.
            replicas.cold_sort_by_key(|index| self.0.node(*index).map(|known| known.id));
            let (first, last) = (number * width, number * width + (width - 1));
            match ranges.last_mut() {
                Some(open) if open.primary == primary && open.replicas == replicas => {
                    open.last = last;
                }
                _ => ranges.push(SlotRange {
                    first,
                    last,
                    primary,
                    replicas,
                }),
            }
        }
        ranges
    }

    /// All slots, in the order of CLUSTER SLOTS.
    ///
    /// A node here is both a primary and a replica, but redis-py and valkey-glide keep the first role that they see. So
    /// one slot of each primary comes first, and names no other node. The primary fills the places of its replicas,
    /// because redis-py expects the same number of them in all of a primary's ranges.
    pub(crate) fn ranges_by_role(self) -> Vec<SlotRange> {
        let mut leading = Vec::<SlotRange>::new();
        let mut rest = self.ranges();
        for range in &mut rest {
            let is_new = leading.iter().all(|seen| seen.primary != range.primary);
            if is_new {
                leading.push(SlotRange {
                    last: range.first,
                    replicas: vec![range.primary; range.replicas.len()],
                    ..*range
                });
                range.first += 1;
            }
        }
        // Without replicas, no node has two roles.
        if rest.iter().all(|range| range.replicas.is_empty()) {
            return self.ranges();
        }
        leading.append(&mut rest);
        leading
    }

    /// The first and last slot of each range of one primary.
    pub(crate) fn slots_of(self, primary: NodeIndex) -> Vec<(u16, u16)> {
        let mut slots: Vec<(u16, u16)> = Vec::new();
        for range in self.ranges().iter().filter(|it| it.primary == primary) {
            match slots.last_mut() {
                Some((_, last)) if *last + 1 == range.first => *last = range.last,
                _ => slots.push((range.first, range.last)),
            }
        }
        slots
    }
}

/// Splits `host:port`. An IPv6 host loses its brackets, as in Redis's replies.
pub(crate) fn host_and_port(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port.parse().unwrap_or(0))
}

/// A node's ID in the 40 digits that Redis's tools expect.
pub(crate) fn redis_id(known: &NodeInfo) -> String {
    format!("{:032x}00000000", known.id.0)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::protocol::seat::{Preferences, Reports};
    use crate::types::NodeId;

    /// Three nodes that own all 16 partitions, and take turns as seats.
    pub(crate) fn three_nodes() -> RoutingTable {
        let mut routing = RoutingTable::alone(NodeId(1), 16);
        let node = |number: u16| NodeInfo {
            id: NodeId(u128::from(number) + 1),
            client_address: format!("10.0.0.{number}:6379"),
            cluster_address: format!("10.0.0.{number}:7000"),
            ..routing.nodes[0].clone()
        };
        routing.nodes = (0..3).map(node).collect();
        let route = |number: u16| Route {
            owners: (0..3).map(|it| NodeIndex((number + it) % 3)).collect(),
            seat: Some(NodeIndex(number % 3)),
            mine: true,
            ..Route::default()
        };
        routing.routes = (0..16).map(route).collect();
        routing
    }

    #[test]
    fn a_site_that_serves_alone_lists_only_its_own_nodes() {
        let mut routing = three_nodes();
        routing.nodes[2].condition.is_in_other_zone = true;
        for serves_zone in [false, true] {
            routing.serves_zone = serves_zone;
            let (map, remote) = (SlotMap(&routing), NodeIndex(2));
            let names = |it: &SlotRange| it.primary == remote || it.replicas.contains(&remote);
            assert_ne!(map.ranges().iter().any(names), serves_zone);
            assert_ne!(map.nodes().any(|(it, _)| it == remote), serves_zone);
        }
    }

    #[test]
    fn every_slot_is_listed_once_and_every_node_first_as_a_primary() {
        let routing = three_nodes();
        let mut ranges = SlotMap(&routing).ranges_by_role();
        for (range, number) in ranges.iter().zip(0..3) {
            assert_eq!(range.primary, NodeIndex(number));
            assert_eq!(range.replicas, [range.primary; 2]);
        }
        assert_eq!(ranges[3].replicas, [NodeIndex(1), NodeIndex(2)]);
        ranges.cold_sort_by_key(|range| range.first);
        let slots = ranges.iter().flat_map(|range| range.first..=range.last);
        assert!(slots.eq(0..SLOTS));
    }

    #[test]
    fn a_node_that_clients_cannot_reach_has_no_slots() {
        let mut routing = three_nodes();
        routing.nodes[1].reachable = false;
        routing.nodes[2].cluster_address.clear();
        assert_eq!(SlotMap(&routing).slots_of(NodeIndex::ME), [(0, SLOTS - 1)]);
        assert_eq!(SlotMap(&routing).ranges_by_role()[0].replicas, []);
    }

    #[test]
    fn gathered_seats_do_not_change_the_map() {
        let (spread, mut routing) = (three_nodes(), three_nodes());
        let gather = |route: &Route| Route {
            seat: Some(NodeIndex(1)),
            ..route.clone()
        };
        routing.routes = spread.routes.iter().map(gather).collect();
        assert_eq!(SlotMap(&routing).slots_of(NodeIndex(1)), [(0, SLOTS - 1)]);
        let reports = Reports {
            host: Some(routing.nodes[1].id),
            ..Reports::default()
        };
        routing.preferences = Preferences::new(reports, routing.capabilities, 16).into();
        assert_eq!(SlotMap(&routing).ranges(), SlotMap(&spread).ranges());
    }
}
