//! Builds the routing table, [`RoutingTable`], from membership, the layout and the failure detector.

pub(super) mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;

use crate::engine::replication::routing_table::ClientPriority;
use crate::engine::replication::routing_table::{
    Condition, NodeIndex, NodeInfo, Route, RoutingTable, Share, Target,
};
use crate::membership::{Capabilities, MemberEntry, Members};
use crate::protocol::seat::{SeatMap, Standing};
use crate::ring::{Layout, Targets, reachable};
use crate::types::{NodeId, PartitionId};

/// The cluster's quorum and timeout settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    /// Read quorum.
    pub r: u8,
    /// Write quorum.
    pub w: u8,
    /// How many of the W copies must be fsynced.
    pub dw: u8,
    /// Fallback nodes accept writes for unreachable owners.
    pub sloppy: bool,
    /// The request timeout.
    pub request_timeout_ms: u64,
}

/// Assigns node indexes in order of first appearance, and never reuses one. This node has index 0.
#[derive(Clone, Debug)]
pub struct NodeIndexes {
    nodes: Vec<NodeId>,
    by_id: BTreeMap<NodeId, NodeIndex>,
}

impl NodeIndexes {
    /// Creates a table that contains only this node.
    pub fn new(me: NodeId) -> Self {
        Self {
            nodes: vec![me],
            by_id: BTreeMap::from([(me, NodeIndex::ME)]),
        }
    }

    /// The index of a node, new if it has none.
    pub fn of(&mut self, id: NodeId) -> NodeIndex {
        let next = NodeIndex(self.nodes.len() as u16);
        let index = *self.by_id.entry(id).or_insert(next);
        if index == next {
            self.nodes.push(id);
        }
        index
    }
}

/// The inputs of a routing table.
pub struct Sources<'a> {
    /// All current and former members.
    pub members: &'a Members,
    /// The layout that is read and written.
    pub layout: &'a Layout,
    /// The other live layouts, which are written but not read.
    pub others: &'a [Arc<Layout>],
    /// Writes routed by a layout with a lower number are refused.
    pub least: u64,
    /// Quorums of the cluster.
    pub quorums: Quorums,
    /// Whether this node considers a node up.
    pub up: &'a dyn Fn(NodeId) -> bool,
    /// Who coordinates a partition, as far as this node knows.
    pub seats: &'a Arc<SeatMap>,
    /// An earlier table with the same layouts and reachable nodes. Its routes are reused unless their seats have
    /// changed.
    pub before: Option<&'a RoutingTable>,
}

/// Builds the routing table with sequence number `number`. The nodes in `disputed` are down, but a reachable peer may
/// still reach them.
pub fn build(
    number: u64,
    indexes: &mut NodeIndexes,
    sources: &Sources<'_>,
    disputed: &BTreeSet<NodeId>,
) -> RoutingTable {
    let layout = sources.layout;
    for entry in sources.members.iter() {
        indexes.of(entry.id);
    }
    let others = || sources.others.iter().map(|other| &**other);
    let live = || std::iter::once(layout).chain(others());
    for member in live().flat_map(Layout::members) {
        indexes.of(member.id);
    }
    let me = indexes.nodes.first().copied();
    let is_up = |id: NodeId| Some(id) == me || (sources.up)(id);
    let nodes = indexes.nodes.iter().map(|id| {
        let entry = sources.members.get(*id);
        let linked = live().any(|layout| layout.member(*id).is_some());
        let is_member = layout.member(*id).is_some();
        let mut known = known(*id, entry, is_member, linked, is_up(*id));
        // RING STAGE ZONE changes the layout, but not the node's own entry.
        let placed = live().find_map(|layout| layout.member(*id));
        if let Some(member) = placed.filter(|it| !it.zone.is_empty()) {
            known.zone = member.zone.to_string();
        }
        known
    });
    let mut nodes: Vec<NodeInfo> = nodes.collect();
    let present = nodes.iter().filter(|known| !known.gone);
    let knows_members = present.clone().all(|known| !known.name.is_empty());
    let announced = present.map(|known| known.capabilities);
    let capabilities = announced.fold(Capabilities::all(), Capabilities::intersection);
    let n = layout.replicas() as u8;
    let widest = others()
        .map(|other| other.replicas() as u8)
        .fold(n, u8::max);
    let partitions = || (0..layout.partitions()).map(PartitionId);
    let is_like = |before: &RoutingTable, partition: PartitionId| {
        let seats = &before.seats;
        seats.routes_like(sources.seats, partition)
    };
    let like = |before: &&RoutingTable| partitions().all(|partition| is_like(before, partition));
    let routes = if let Some(before) = sources.before.filter(like) {
        Arc::clone(&before.routes)
    } else {
        let routes = partitions().map(|partition| {
            let before = sources.before.filter(|before| is_like(before, partition));
            match before {
                Some(before) => before.route(partition).clone(),
                None => route(partition, indexes, sources, &is_up, disputed),
            }
        });
        routes.collect()
    };
    let mut unseated = false;
    for (partition, route) in (0..).map(PartitionId).zip(routes.iter()) {
        if route.seat == Some(NodeIndex::ME) {
            mark_unpromised(&mut nodes, partition, route, sources.seats);
            let standing = sources.seats.standing(partition);
            unseated |= !matches!(standing, Standing::Seated { .. });
        }
    }
    let Quorums {
        r,
        w,
        dw,
        request_timeout_ms,
        sloppy,
    } = sources.quorums;
    RoutingTable {
        number,
        stable_since: number,
        layout: layout.number(),
        written: live().map(Layout::number).max().unwrap_or_default(),
        least: sources.least,
        routes,
        n,
        widest,
        r: r.clamp(1, n),
        w: w.clamp(1, widest),
        dw: dw.min(widest),
        has_fallbacks: sloppy,
        request_timeout_ms,
        alone: live()
            .all(|one| one.members().len() == 1 && one.members().first().map(|m| m.id) == me),
        nodes,
        unseated,
        seats: Arc::clone(sources.seats),
        zone: None,
        serves_zone: false,
        preferences: Arc::default(),
        client_priority: ClientPriority::Preferred,
        capabilities,
        knows_members,
    }
}

/// Builds a node's entry in the table. `member`: it is in the layout that reads use. `linked`: it is in any live
/// layout.
fn known(
    id: NodeId,
    entry: Option<&MemberEntry>,
    member: bool,
    linked: bool,
    reachable: bool,
) -> NodeInfo {
    let text = |field: fn(&MemberEntry) -> &String| entry.map(field).cloned().unwrap_or_default();
    NodeInfo {
        id,
        name: text(|entry| &entry.name),
        zone: text(|entry| &entry.zone),
        peer_address: text(|entry| &entry.peer_address),
        client_address: text(|entry| &entry.client_address),
        tls_address: entry.map_or_default(MemberEntry::tls_address),
        replica_port: entry.and_then(MemberEntry::replica_port),
        sentinel_port: entry.and_then(MemberEntry::sentinel_port),
        cluster_address: entry.map_or_default(MemberEntry::cluster_address),
        version: entry.map_or_default(MemberEntry::version),
        member,
        linked,
        gone: entry.is_some_and(|entry| entry.status.is_removed()),
        drained: false,
        warms: false,
        reachable,
        unpromised: false,
        capabilities: entry.map_or_default(Capabilities::of),
        actor: entry.map(|it| it.actor),
        too_old: entry.filter(|it| it.is_too_old()).map(|it| it.actor),
        condition: Condition::default(),
    }
}

/// Marks the owners to which writes of a partition coordinated here must carry an epoch.
fn mark_unpromised(nodes: &mut [NodeInfo], partition: PartitionId, route: &Route, seats: &SeatMap) {
    let owners = route
        .targets
        .iter()
        .filter(|target| target.stands_for.is_none());
    for target in owners {
        if let Some(known) = nodes.get_mut(usize::from(target.to.0))
            && !known.unpromised
        {
            known.unpromised = seats.stamp(partition, known.id).is_some();
        }
    }
}

/// A partition's owners in one layout, and its first N reachable nodes.
struct Part {
    owners: SmallVec<NodeId, 3>,
    chosen: Targets,
    /// This node reaches too few of the owners, and the others may still serve the partition. So it must not go on
    /// from its own copy or with fallbacks.
    is_outvoted: bool,
}

impl Part {
    fn of(
        layout: &Layout,
        partition: PartitionId,
        quorums: Quorums,
        is_up: &dyn Fn(NodeId) -> bool,
        disputed: &BTreeSet<NodeId>,
    ) -> Self {
        let owners: SmallVec<NodeId, 3> = layout.owners(partition).collect();
        let (n, up) = (owners.len(), owners.iter().filter(|it| is_up(**it)).count());
        let is_outvoted = up < usize::from(quorums.w).clamp(n / 2 + 1, n.max(1))
            && owners.iter().any(|owner| disputed.contains(owner));
        // The whole preference list is made only when an owner is down.
        let preference = if up == n || !quorums.sloppy || is_outvoted {
            owners.to_vec()
        } else {
            layout.preference(partition)
        };
        let chosen = reachable(&preference, owners.len(), is_up);
        Self {
            owners,
            chosen,
            is_outvoted,
        }
    }

    fn has_same_owners(&self, other: &Layout, partition: PartitionId) -> bool {
        let mut theirs = other.owners(partition);
        other.replicas() == self.owners.len() && theirs.all(|owner| self.owners.contains(&owner))
    }

    /// The nodes whose acknowledgements count towards W in this layout.
    fn share(&self, indexes: &mut NodeIndexes) -> Share {
        let chosen = self.chosen.iter().map(|target| indexes.of(target.node));
        let (own, to) = chosen.partition::<SmallVec<NodeIndex, 3>, _>(|to| *to == NodeIndex::ME);
        Share {
            n: self.owners.len() as u8,
            own: !own.is_empty(),
            to,
        }
    }
}

/// Computes a partition's seat, owners and write targets. Its *keepers* are its owners in all live layouts. Those that
/// are not yet owners in the layout for reads are *coming*.
fn route(
    partition: PartitionId,
    indexes: &mut NodeIndexes,
    sources: &Sources<'_>,
    is_up: &dyn Fn(NodeId) -> bool,
    disputed: &BTreeSet<NodeId>,
) -> Route {
    let part = |layout| Part::of(layout, partition, sources.quorums, is_up, disputed);
    let mut parts: SmallVec<Part, 1> = SmallVec::from_iter([part(sources.layout)]);
    let is_there = |owner| !sources.members.is_removed(owner);
    // Skip a layout if all the partition's owners in it were removed. It will never be read, and no write could meet
    // its quorum.
    let others = sources.others.iter();
    for other in others.filter(|other| other.owners(partition).any(is_there)) {
        if !parts
            .iter()
            .any(|part| part.has_same_owners(other, partition))
        {
            parts.push(part(other));
        }
    }
    let mut keepers = SmallVec::<NodeId, 3>::new();
    for owner in parts.iter().flat_map(|part| &part.owners) {
        if !keepers.contains(owner) {
            keepers.push(*owner);
        }
    }
    let read = parts.first().map_or(0, |part| part.owners.len());
    let (owners, coming) = keepers.split_at(read);
    let mut route = Route {
        owners: owners.iter().map(|owner| indexes.of(*owner)).collect(),
        coming: coming.iter().map(|owner| indexes.of(*owner)).collect(),
        ..Route::default()
    };
    route.mine = route.owners.contains(&NodeIndex::ME);
    let seat = sources.seats.route(partition, is_up);
    // If no owner is reachable, the first fallback coordinates.
    let seat = if keepers.contains(&seat) && is_up(seat) {
        Some(seat)
    } else {
        let first = parts.first().and_then(|part| part.chosen.first());
        first.map(|target| target.node)
    };
    let is_outvoted = parts.iter().any(|part| part.is_outvoted);
    let seat = seat.map(|seat| indexes.of(seat));
    route.seat = seat.filter(|seat| *seat != NodeIndex::ME || !is_outvoted);
    // W is capped by the widest live layout. If that one was skipped, the shares must cap W for the narrower ones.
    let is_narrow = |part: &Part| {
        let mut others = sources.others.iter();
        others.any(|other| other.replicas() > part.owners.len())
    };
    if parts.len() > 1 || parts.iter().any(is_narrow) {
        route.shares = Some(parts.iter().map(|part| part.share(indexes)).collect());
    }
    spread(&mut route, &keepers, &parts, indexes, is_up);
    route
}

/// Fills in a write's targets: each reachable owner and fallback, once. An unreachable owner without a fallback goes
/// into `missed`.
fn spread(
    route: &mut Route,
    keepers: &[NodeId],
    parts: &[Part],
    indexes: &mut NodeIndexes,
    is_up: &dyn Fn(NodeId) -> bool,
) {
    let mut stood_in = SmallVec::<NodeId, 3>::new();
    let mut missed = SmallVec::<NodeId, 3>::new();
    for target in parts.iter().flat_map(|part| &part.chosen) {
        let to = indexes.of(target.node);
        // A fallback that is an owner in another layout stores the write itself, not as a hint.
        let owed = target.stands_in_for;
        let stands_for = owed.filter(|_| !keepers.contains(&target.node));
        if to == NodeIndex::ME {
            // As a fallback, this node writes to its own keyspace and adds the key to the owner's missed list.
            missed.extend(stands_for);
            stood_in.extend(stands_for);
        } else if !route.targets.iter().any(|known| known.to == to) {
            stood_in.extend(stands_for);
            let stands_for = stands_for.map(|owner| indexes.of(owner));
            route.targets.push(Target { to, stands_for });
        }
    }
    let missing = keepers.iter().copied();
    missed.extend(missing.filter(|owner| !is_up(*owner) && !stood_in.contains(owner)));
    route.missed = missed.into_iter().map(|owner| indexes.of(owner)).collect();
}
