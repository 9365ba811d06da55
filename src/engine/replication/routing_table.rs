//! The routing table, which tells a worker where each read and write goes.
//!
//! It lists the known nodes and their reachability, and each partition's owners, seat and write targets. It is an
//! immutable snapshot that is replaced on every change. A worker uses one table for a whole pipeline batch.
//!
//! While partitions move, several layouts are *live*. Reads use one of them, and writes go to all.
//!
//! - A *keeper* of a partition is an owner in any live layout.
//! - A *fallback* is a node that takes a write in place of an unreachable owner, and hands it over later.
//! - An *epoch* numbers the successive seats of a partition. A node is *unseated* if it coordinates a partition's
//!   writes without being established as its seat.
//! - A *capability* is a protocol feature that the previous release lacks.
//! - `is_injected` switches on a deliberate bug in the simulator. It is always false in a server.

use std::sync::Arc;

use smallvec::SmallVec;

use super::zone_table::ZoneTable;
use crate::membership::{Capabilities, Capability, Impairment, LinkTiming};
use crate::protocol::seat::{Preferences, SeatMap, Standing};
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{Actor, MonoMs, NodeId, PartitionId};

/// The reply to a write that needs facts about all members, before gossip has brought them.
pub const UNKNOWN_MEMBERS: &str =
    "TRYAGAIN this node does not know all members yet; nothing was written";

/// A node's index in [`RoutingTable::nodes`]. It is stable for the life of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeIndex(pub u16);

impl NodeIndex {
    /// This node itself.
    pub const ME: Self = Self(0);
}

/// A node's entry in the routing table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node's permanent ID.
    pub id: NodeId,
    /// Unique in the cluster.
    pub name: String,
    /// Failure domain.
    pub zone: String,
    /// Where peers reach it.
    pub peer_address: String,
    /// Where clients reach it.
    pub client_address: String,
    /// Where clients reach it with TLS; empty: nowhere.
    pub tls_address: String,
    /// Where cluster clients reach it; empty: nowhere.
    pub cluster_address: String,
    /// The port on which it reports the role of a replica.
    pub replica_port: Option<u16>,
    /// The port on which it reports the mode of a sentinel.
    pub sentinel_port: Option<u16>,
    /// The release that it ran at its last start; empty: unknown.
    pub version: String,
    /// It is in the layout that reads use.
    pub member: bool,
    /// It is in a layout that receives writes, so this node keeps connections to it.
    pub linked: bool,
    /// The failure detector considers it up. This affects routing, but never membership.
    pub reachable: bool,
    /// It was removed from the cluster, though it may still be in the read layout. Nothing waits for its data.
    pub gone: bool,
    /// An operator has drained it, so it coordinates a partition only if no other owner can.
    pub drained: bool,
    /// It is still loading or rebuilding its data, so other owners coordinate.
    pub warms: bool,
    /// It has not yet accepted this node's epoch for some partition that this node coordinates. Writes to it therefore
    /// carry the epochs.
    pub unpromised: bool,
    /// The capabilities that it announced at its last start.
    pub capabilities: Capabilities,
    /// The actor in its member entry.
    pub actor: Option<Actor>,
    /// Set if its member entry is that of a release before the previous one, to the actor in that entry. Until a newer
    /// entry arrives, this node exchanges no data with it, and ignores its seat frames.
    pub too_old: Option<Actor>,
    pub condition: Condition,
}

/// How well a node works, and how this node reaches it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The round-trip time and the jitter of the link to it.
    pub timing: LinkTiming,
    /// The node that relays our connections to it, while the direct link is broken.
    pub via: Option<NodeId>,
    /// Set if its disk or its CPU is slow, or its links are unstable.
    pub impairment: Option<Impairment>,
    /// Its disk is full, or its commit log has failed.
    pub is_read_only: bool,
    /// A reachable node still holds many writes for it.
    pub is_catching_up: bool,
    /// It is unreachable, but a reachable peer may still reach it (`membership/opinions.rs`).
    pub is_disputed: bool,
    pub is_in_other_zone: bool,
}

impl NodeInfo {
    /// The order in which reads choose among owners: healthy ones first, and of those the ones in this node's zone. The
    /// least rank is the best.
    pub fn read_rank(&self) -> (bool, bool) {
        let is_slow = self.rests() || self.condition.impairment.is_some();
        (is_slow, self.condition.is_in_other_zone)
    }

    /// The incarnation that is known to run too old a release, and gets no connection at all.
    ///
    /// A stored entry alone refuses nobody: a node that has been upgraded since has another actor. A removed node may
    /// connect, to learn that it must stop.
    pub fn refused_actor(&self) -> Option<Actor> {
        // A node has actor 0 until it first starts in the cluster.
        self.too_old.filter(|it| *it != Actor(0) && !self.gone)
    }

    /// Whether it coordinates a partition only if no other owner can.
    pub fn rests(&self) -> bool {
        self.drained || self.warms
    }
}

/// Where one copy of a write goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The receiving node.
    pub to: NodeIndex,
    /// The owner for which it acts as a fallback, or `None` if it is an owner.
    pub stands_for: Option<NodeIndex>,
}

/// The nodes that count toward the write quorum in one of several live layouts.
///
/// If a partition moves from A, B and C to A, B and D, a write needs W copies among each three. Reads then find it
/// whichever layout they use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// The layout's number of replicas, which caps its quorum.
    pub n: u8,
    /// This node counts in it.
    pub own: bool,
    /// The targets that count in it.
    pub to: SmallVec<NodeIndex, 3>,
}

/// Where the reads and writes of one partition go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Its owners in the layout that reads use, in order of preference.
    pub owners: SmallVec<NodeIndex, 3>,
    /// The coordinator of its writes, or `None` if no candidate is reachable.
    pub seat: Option<NodeIndex>,
    /// The other nodes that receive a write coordinated here.
    pub targets: SmallVec<Target, 3>,
    /// Unreachable owners without a fallback. Writes are added to their missed lists.
    pub missed: SmallVec<NodeIndex, 2>,
    /// For local keys, the reachable owners in other zones. They receive each write, but no quorum counts them.
    pub remote: SmallVec<NodeIndex, 2>,
    /// This node is one of `owners`.
    pub mine: bool,
    /// Owners of another live layout: they are written to, and not read.
    pub coming: SmallVec<NodeIndex, 2>,
    /// Set if the owners of the live layouts differ. A write then needs its quorum in each share.
    pub shares: Option<Arc<[Share]>>,
}

impl Route {
    /// The owners in all live layouts.
    pub fn keepers(&self) -> impl Iterator<Item = NodeIndex> + '_ {
        self.owners.iter().chain(&self.coming).copied()
    }

    /// Returns `None` if a write can reach `w` nodes in every live layout. Otherwise returns the required and the
    /// possible number of copies.
    #[inline]
    pub fn short_of(&self, w: u8) -> Option<(u8, u8)> {
        let short = |w: u8, copies: usize| (copies < w.into()).then_some((w, copies as u8));
        let Some(shares) = &self.shares else {
            // This node's own copy counts too.
            return short(w, 1 + self.targets.len());
        };
        let mut shares = shares.iter();
        shares.find_map(|share| short(w.min(share.n), usize::from(share.own) + share.to.len()))
    }

    /// Whether a fallback may count towards W.
    pub fn may_count_fallback(&self) -> bool {
        // While layouts differ, a node can be an owner in one and count as a fallback in another. It gets the write as
        // an owner, without `stands_for`, so the only sign is the unreachable owner in `missed`.
        let may_have_both_roles = self.shares.is_some() && !self.missed.is_empty();
        may_have_both_roles || self.targets.iter().any(|it| it.stands_for.is_some())
    }

    /// Does this node own it in some live layout?
    pub fn kept(&self) -> bool {
        self.keepers().any(|keeper| keeper == NodeIndex::ME)
    }
}

/// An immutable snapshot of the cluster's nodes and routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingTable {
    /// Grows with each change that this process has seen.
    pub number: u64,
    /// The number of the last table that changed more than the timing of links, which may never settle.
    pub stable_since: u64,
    /// The layout that reads use.
    pub layout: u64,
    /// The newest layout that writes go to.
    pub written: u64,
    /// The oldest layout by which a coordinator may still route writes. A replica checks each incoming group against
    /// it, because other nodes already rely on the later ones.
    pub least: u64,
    /// All nodes seen since the start, this node first.
    pub nodes: Vec<NodeInfo>,
    /// Indexed by partition. Successive tables share it while the routes are unchanged.
    pub routes: Arc<[Route]>,
    /// The number of replicas in the read layout. It is at most the number of members.
    pub n: u8,
    /// The highest N of any live layout, which caps the write quorum.
    pub widest: u8,
    /// The read quorum, capped at `n`.
    pub r: u8,
    /// The write quorum, capped at `widest`.
    pub w: u8,
    /// How many of the W acknowledgements need an fsync.
    pub dw: u8,
    /// `cluster.sloppy`.
    pub has_fallbacks: bool,
    /// The request timeout: the setting, plus an allowance for slow links.
    pub request_timeout_ms: u64,
    /// There is no other member, so nothing is routed or replicated.
    pub alone: bool,
    /// This node coordinates some partition without being its seat, and must read replicas before writing there.
    pub unseated: bool,
    /// Each partition's epoch, and this node's role in it, from `protocol::seat`. [`Route::seat`] follows from them.
    pub seats: Arc<SeatMap>,
    /// The routes of local keys, once a policy or a session has asked for `WRITES LOCAL`.
    pub zone: Option<Arc<ZoneTable>>,
    /// This node's zone can serve a local policy alone, so its clients should stay in it.
    pub serves_zone: bool,
    /// What the owners are ranked by for seats.
    pub preferences: Arc<Preferences>,
    /// Whether clients should use this node, or the members that it cannot reach.
    pub client_priority: ClientPriority,
    /// The capabilities that every node has announced, reachable or not. Removed nodes do not count.
    pub capabilities: Capabilities,
    /// This node has a layout, and the member entry of each node in it.
    pub knows_members: bool,
}

impl RoutingTable {
    /// Numbers this table as the successor of `before`.
    pub fn follow(&mut self, before: &Self) {
        (self.number, self.stable_since) = (before.number, before.stable_since);
        let mut untimed = self.clone();
        untimed.request_timeout_ms = before.request_timeout_ms;
        for (new, old) in untimed.nodes.iter_mut().zip(&before.nodes) {
            new.condition.timing = old.condition.timing;
        }
        self.number += 1;
        if untimed != *before {
            self.stable_since = self.number;
        }
    }

    /// A cluster of one.
    pub fn alone(me: NodeId, partitions: u16) -> Self {
        let route = Route {
            owners: SmallVec::from(&[NodeIndex::ME]),
            seat: Some(NodeIndex::ME),
            mine: true,
            ..Route::default()
        };
        Self {
            number: 0,
            stable_since: 0,
            layout: 1,
            written: 1,
            least: 0,
            nodes: vec![NodeInfo {
                id: me,
                name: String::new(),
                zone: String::new(),
                peer_address: String::new(),
                client_address: String::new(),
                tls_address: String::new(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                cluster_address: String::new(),
                replica_port: None,
                sentinel_port: None,
                member: true,
                linked: true,
                gone: false,
                drained: false,
                warms: false,
                reachable: true,
                unpromised: false,
                capabilities: Capabilities::all(),
                actor: None,
                too_old: None,
                condition: Condition::default(),
            }],
            routes: vec![route; usize::from(partitions)].into(),
            n: 1,
            widest: 1,
            r: 1,
            w: 1,
            dw: 0,
            has_fallbacks: false,
            request_timeout_ms: 1_000,
            alone: true,
            unseated: false,
            seats: Arc::default(),
            zone: None,
            serves_zone: false,
            preferences: Arc::default(),
            client_priority: ClientPriority::Preferred,
            capabilities: Capabilities::all(),
            knows_members: true,
        }
    }

    /// Clears all routes, for a node that was admitted but has no layout yet. It must not accept writes that only it
    /// would hold.
    pub fn take_no_part(&mut self) {
        self.alone = false;
        (self.knows_members, self.capabilities) = (false, Capabilities::default());
        self.routes = vec![Route::default(); self.routes.len()].into();
        for known in &mut self.nodes {
            (known.member, known.linked) = (false, false);
        }
    }

    /// Whether this node coordinates a partition without being its seat.
    pub fn is_unseated(&self, partition: PartitionId) -> bool {
        self.unseated && matches!(self.seats.standing(partition), Standing::Unseated { .. })
    }

    /// N − W + 1: a read of this many owners sees every write that W owners have acknowledged. Even with W = N, one
    /// owner is not enough if a fallback can have stood in for it.
    pub fn overlapping_reads(&self) -> u8 {
        let least = if self.has_spare() {
            self.widest.min(2)
        } else {
            1
        };
        least.max(self.widest.saturating_sub(self.owner_quorum()) + 1)
    }

    /// The owners that keep a seat and store the verdict of a transaction. That is W, but at most a majority if
    /// fallbacks can supply the other copies. One failure would otherwise leave writes going on without a seat.
    pub fn owner_quorum(&self) -> u8 {
        let majority = self.widest / 2 + 1;
        let is_capped = self.w > majority && self.has_spare();
        inject!(Bug::SeatNeedsAllOfW, is_capped = false);
        if is_capped { majority } else { self.w }
    }

    /// Whether a fallback can stand in for an owner.
    fn has_spare(&self) -> bool {
        let linked = self.nodes.iter().filter(|it| it.linked).count();
        self.has_fallbacks && linked > usize::from(self.widest)
    }

    /// Whether a node is reachable, or may be so for a peer. This node does not go on without such an owner.
    pub fn may_be_up(&self, index: NodeIndex) -> bool {
        self.is_reachable(index) || self.condition(index).is_disputed
    }

    /// Whether commands over several partitions run as transactions. A single node needs none.
    #[inline]
    pub fn has_transactions(&self) -> bool {
        !self.alone && self.knows_members
    }

    /// Whether every member supports a capability.
    ///
    /// The answer becomes false again when a node of the previous release joins, or a member is downgraded. A downgrade
    /// shows one gossip exchange after the node is reconnected, so a protocol must also survive a peer that rejects its
    /// first request.
    #[inline]
    pub fn supports(&self, capability: Capability) -> bool {
        self.capabilities.contains(capability)
    }

    /// Whether every member lets its peers raise its entry in a floor (`gc::former_writers`). A node of the previous
    /// release would take that for a sign that it has lost writes.
    pub fn covers_former_writers(&self) -> bool {
        self.supports(Capability::ReleaseTen)
    }

    /// Whether a member is known to lack a capability. `supports` is also false while a member is still unknown.
    pub fn has_older(&self, capability: Capability) -> bool {
        // A node without a name is in a layout, and its member entry has not arrived yet.
        let mut known = self
            .nodes
            .iter()
            .filter(|it| !it.name.is_empty() && !it.gone);
        !self.supports(capability) && known.any(|it| !it.capabilities.contains(capability))
    }

    /// Whether a member runs the previous release. `None`: some members are still unknown.
    pub fn has_older_release(&self) -> Option<bool> {
        let has_older = self.has_older(Capability::ReleaseTen);
        (has_older || self.supports(Capability::ReleaseTen)).then_some(has_older)
    }

    /// The field `capabilities` of INFO and RING STATUS.
    pub fn capability_names(&self) -> String {
        if self.knows_members {
            self.capabilities.to_string()
        } else {
            "none".to_owned()
        }
    }

    /// Checks that this node knows all members. The error is the reply to the client.
    pub fn require_members(&self) -> Result<(), String> {
        if self.knows_members {
            Ok(())
        } else {
            Err(UNKNOWN_MEMBERS.to_owned())
        }
    }

    /// Does this node know who owns what? Each layout names owners for every partition.
    pub fn has_layout(&self) -> bool {
        let mut routes = self.routes.iter();
        routes.any(|route| !route.owners.is_empty())
    }

    /// The route of a partition.
    ///
    /// # Panics
    /// If the partition is not one of the ring's.
    #[inline]
    pub fn route(&self, partition: PartitionId) -> &Route {
        self.routes
            .get(usize::from(partition.0))
            .expect("a routing table has a route for every partition of the ring")
    }

    /// For each live layout, a share in which only its owners count.
    pub fn owner_shares(&self, partition: PartitionId) -> Arc<[Share]> {
        let shares = self.seats.owners_by_layout(partition).map(|owners| {
            let mut share = Share::default();
            for owner in owners {
                share.n += 1;
                match self.index_of(owner) {
                    Some(NodeIndex::ME) => share.own = true,
                    Some(peer) => share.to.push(peer),
                    // An unknown owner counts in N, but cannot acknowledge.
                    None => {}
                }
            }
            share
        });
        shares.collect()
    }

    /// Whether the owners among `nodes` are a majority in each live layout.
    pub fn is_majority(
        &self,
        partition: PartitionId,
        nodes: impl Iterator<Item = NodeIndex>,
    ) -> bool {
        let ids: SmallVec<NodeId, 6> = nodes
            .filter_map(|index| Some(self.node(index)?.id))
            .collect();
        if is_injected(Bug::StrongCountsFallbacks) && ids.len() > usize::from(self.n / 2) {
            return true;
        }
        self.seats
            .is_majority(partition, |owner| ids.contains(&owner))
    }

    /// Whether a majority of a partition's owners is reachable.
    pub fn reaches_majority(&self, partition: PartitionId) -> bool {
        if is_injected(Bug::StrongCountsFallbacks) {
            return true;
        }
        let reachable = self
            .route(partition)
            .keepers()
            .filter(|owner| self.is_reachable(*owner));
        self.is_majority(partition, reachable)
    }

    /// Whether the nodes that `counts` accepts are more than half of the members.
    pub fn are_most_members(&self, counts: impl Fn(&NodeIndex) -> bool) -> bool {
        let all = (0..).map(NodeIndex).zip(&self.nodes);
        let members = all.filter(|(_, known)| known.member && !known.gone);
        2 * members.clone().filter(|(index, _)| counts(index)).count() > members.count()
    }

    /// The number of reachable owners.
    pub fn owners_up(&self, route: &Route) -> usize {
        let owners = route.owners.iter();
        owners.filter(|owner| self.is_reachable(**owner)).count()
    }

    /// Whether any partition's seat differs from that in `before`.
    pub fn has_other_seats(&self, before: &Self) -> bool {
        let mut both = self.routes.iter().zip(before.routes.iter());
        !Arc::ptr_eq(&self.routes, &before.routes)
            && both.any(|(now, before)| now.seat != before.seat)
    }

    /// A node.
    #[inline]
    pub fn node(&self, index: NodeIndex) -> Option<&NodeInfo> {
        self.nodes.get(usize::from(index.0))
    }

    /// The condition of a node. An unknown node counts as healthy.
    #[inline]
    pub fn condition(&self, index: NodeIndex) -> Condition {
        self.node(index).map_or_default(|known| known.condition)
    }

    /// What a round trip to the slowest reachable node can take, in milliseconds. Zero on a healthy LAN.
    pub fn round_trip_ms(&self) -> u64 {
        /// A slower link is broken, and must not hold up every request.
        const MAX_MS: u64 = 1_000;
        let reachable = self.nodes.iter().filter(|known| known.reachable);
        let timings = reachable.map(|known| known.condition.timing);
        let slowest = timings
            .map(|timing| timing.round_trip_ms + timing.jitter_ms)
            .max();
        slowest.unwrap_or(0).min(MAX_MS)
    }

    /// A node's index.
    pub fn index_of(&self, id: NodeId) -> Option<NodeIndex> {
        let place = self.nodes.iter().position(|node| node.id == id)?;
        Some(NodeIndex(place as u16))
    }

    /// Whether the node is considered reachable.
    #[inline]
    pub fn is_reachable(&self, index: NodeIndex) -> bool {
        self.node(index).is_some_and(|node| node.reachable)
    }

    /// Why this node has given up its seats, if it is too slow or its links fail.
    pub fn impairment(&self) -> Option<Impairment> {
        self.condition(NodeIndex::ME).impairment
    }

    /// The name of each possible reason, and whether it is this node's.
    pub fn impairments(&self) -> [(&'static str, bool); Impairment::ALL.len()] {
        Impairment::ALL.map(|it| (it.name(), self.impairment() == Some(it)))
    }
}

/// Whether clients should use this node or the members that it cannot reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientPriority {
    /// No other node is known to serve them better.
    #[default]
    Preferred,
    /// It is on the smaller side of a split. It cannot know which clients reach the larger side, so it acts as if it
    /// were cut off until this time.
    Referring { until: MonoMs },
    /// It has referred its clients, and serves those that have found no other node.
    LastResort,
    /// It is on the smaller side, and reaches no peer or takes no writes.
    CutOff,
}

impl ClientPriority {
    /// Whether time alone has ended this priority.
    pub fn is_due(self, now: MonoMs) -> bool {
        matches!(self, Self::Referring { until } if now >= until)
    }

    pub fn is_referring(self) -> bool {
        matches!(self, Self::Referring { .. })
    }

    /// Whether the node directs its clients to the members that it cannot reach.
    #[inline]
    pub fn is_cut_off(self) -> bool {
        self == Self::CutOff || self.is_referring()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_layout_owns_and_coordinates_nothing() {
        let mut routing = RoutingTable::alone(NodeId(1), 64);
        assert!(routing.has_layout());
        routing.take_no_part();
        assert!(!routing.has_layout());
        let refusal = routing.require_members();
        assert!(refusal.is_err_and(|text| text.starts_with("TRYAGAIN")));
        assert!(!routing.alone && !routing.nodes.iter().any(|known| known.member));
        assert!(
            routing
                .routes
                .iter()
                .all(|route| route.seat.is_none() && !route.mine)
        );
    }
}
