//! Publishes the routing table to the workers.
//!
//! Also keeps the control connections and the failure detector in step with the membership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::Control;
use super::monitor::LinkMonitor;
use super::rebalance::{LayoutDriver, placeholder_layout};
use super::seat::SeatDriver;
use crate::control::routing_table::zone::ZoneSources;
use crate::control::routing_table::{NodeIndexes, Quorums, Sources, build};
use crate::engine::Policies;
use crate::engine::replication::routing_table::{Condition, NodeIndex, RoutingTable};
use crate::membership::{DetectorInput, Drained, MemberEntry, Members};
use crate::node::Node;
use crate::node::clients::referral::end_subscriptions;
use crate::node::clients::sentinel::announce_switches;
use crate::node::clients::slot_history::Change;
use crate::node::replication::service::Service;
use crate::ring::LayoutId;
use crate::types::{MonoMs, NodeId};

/// A request gets this many round trips on top of `cluster.request_timeout_ms`. The longest path of a write has a clock
/// probe, the hop to the coordinator, the read of an unseated coordinator, and replication.
const ROUND_TRIPS: u64 = 4;

/// The inputs that determine the routes, apart from the seats.
#[derive(Debug, PartialEq, Eq)]
struct Routed {
    layouts: Vec<LayoutId>,
    sloppy: bool,
    w: u8,
    up: BTreeSet<NodeId>,
    disputed: BTreeSet<NodeId>,
}

impl Control {
    /// Updates the control connections and the failure detector from the gossiped membership.
    pub(super) fn members_changed(&mut self) {
        let me = self.node.id;
        let present = self.gossip.state().members().present();
        let others: Vec<MemberEntry> = present.filter(|entry| entry.id != me).cloned().collect();
        let ids: Vec<NodeId> = others.iter().map(|entry| entry.id).collect();
        self.links.retain_members(&ids);
        self.monitor.retain_members(&ids);
        self.time.retain_members(&ids);
        for entry in &others {
            let index = self.publisher.index_of(entry.id);
            self.node.heartbeats.record_member_entry(index, entry.actor);
            self.links.connect(entry);
        }
        // The detector considers a new member up until it fails to answer.
        self.detect(DetectorInput::PeersSet(ids.clone()));
        self.monitor.adopt_beliefs(ids);
        self.mark_removed_down();
    }

    /// Ends the referral of clients when its time is up. No event does that.
    pub(super) fn check_referral(&mut self) {
        let now = MonoMs(self.node.mono_ms());
        if self.node.routing().client_priority.is_due(now) {
            self.publish();
        }
    }

    /// Publishes a new routing table if anything in it has changed.
    pub(super) fn publish(&mut self) {
        let members = self.gossip.state().members();
        self.publisher
            .publish(members, &self.layouts, &self.seats, &self.monitor);
    }
}

/// Builds the routing tables, and installs those that differ.
pub(super) struct Publisher {
    node: Arc<Node>,
    indexes: NodeIndexes,
    /// The inputs of the current routes.
    routed: Option<Routed>,
    /// The policies with which the service of the current routing table was judged.
    judged_policies: Option<Arc<Policies>>,
}

impl Publisher {
    pub fn new(node: Arc<Node>) -> Self {
        Self {
            indexes: NodeIndexes::new(node.id),
            routed: None,
            judged_policies: None,
            node,
        }
    }

    /// The index of a node in all routing tables. A new node gets the next one.
    pub fn index_of(&mut self, id: NodeId) -> NodeIndex {
        self.indexes.of(id)
    }

    /// Makes the next table recompute all its routes.
    pub fn forget_routes(&mut self) {
        self.routed = None;
    }

    /// Publishes a new routing table if anything in it has changed.
    fn publish(
        &mut self,
        members: &Members,
        layouts: &LayoutDriver,
        driver: &SeatDriver,
        monitor: &LinkMonitor,
    ) {
        let config = self.node.config.load();
        let cluster = &config.cluster;
        let quorums = Quorums {
            r: cluster.r,
            w: cluster.w,
            dw: cluster.dw,
            sloppy: cluster.sloppy,
            request_timeout_ms: cluster.request_timeout_ms,
        };
        let (up, disputed) = (monitor.up(), driver.cluster.disputed());
        let seats = driver.cluster.map();
        let reads = layouts.reads().cloned();
        let is_placed = reads.is_some();
        let layout = reads.unwrap_or_else(|| Arc::new(placeholder_layout(&self.node)));
        let others = layouts.live().iter();
        let others: Vec<_> = others
            .filter(|other| other.id() != layout.id())
            .cloned()
            .collect();
        let before = self.node.shared_routing();
        let routed = Routed {
            layouts: std::iter::once(&layout)
                .chain(&others)
                .map(|layout| layout.id())
                .collect(),
            sloppy: quorums.sloppy,
            w: quorums.w,
            up: up.clone(),
            disputed: disputed.clone(),
        };
        let is_like = is_placed && self.routed.as_ref() == Some(&routed);
        let sources = Sources {
            members,
            layout: &layout,
            others: &others,
            least: layouts.least(),
            quorums,
            up: &|id| up.contains(&id),
            seats: &seats,
            before: is_like.then_some(&*before),
        };
        let mut next = build(before.number, &mut self.indexes, &sources, disputed);
        self.routed = is_placed.then_some(routed);
        if !is_placed {
            next.take_no_part();
        } else if let Some(zone) = &driver.zone {
            let zone = ZoneSources {
                cluster: &sources,
                routing: &next,
                members: &zone.members,
                seats: zone.seating.map(),
            };
            next.zone = Some(zone.table(&mut self.indexes));
        }
        next.preferences = Arc::clone(driver.cluster.preferences());
        let reports = driver.cluster.preferences().reports();
        let holds = |holder| holder == self.node.id || up.contains(&holder);
        let catching_up = driver.lag_reports.owners(holds);
        let zone = next.nodes.first().map(|me| me.zone.clone());
        for known in &mut next.nodes {
            known.condition = Condition {
                timing: monitor.timing(known.id),
                via: monitor.relay(known.id),
                impairment: reports.impaired.get(&known.id).copied(),
                is_read_only: reports.read_only.contains(&known.id),
                is_catching_up: catching_up.contains(&known.id),
                is_disputed: disputed.contains(&known.id),
                is_in_other_zone: zone.as_ref() != Some(&known.zone),
            };
            let why = reports.drained.get(&known.id);
            known.drained = why.is_some_and(|why| *why > Drained::Warms);
            known.warms = why == Some(&Drained::Warms);
        }
        next.request_timeout_ms += ROUND_TRIPS * next.round_trip_ms();
        let is_drained = next.nodes.first().is_some_and(|me| me.drained);
        self.node.shutdown.set_drained(is_drained);
        self.judge_and_install(&before, next);
    }

    /// Adds what the node can serve to a routing table, and installs it if it differs from the current one.
    fn judge_and_install(&mut self, before: &RoutingTable, mut next: RoutingTable) {
        let now = MonoMs(self.node.mono_ms());
        let policies = self.node.keyspace.policies.load_full();
        let judged = self.judged_policies.replace(Arc::clone(&policies));
        (next.serves_zone, next.client_priority) = (before.serves_zone, before.client_priority);
        next.stable_since = before.stable_since;
        let has_same_routes = next == *before;
        if has_same_routes
            && judged.is_some_and(|it| Arc::ptr_eq(&it, &policies))
            && !before.client_priority.is_due(now)
        {
            return;
        }
        let service = Service::of(&next, &policies);
        let verdict = (
            service.serves_zone,
            service.next_priority(before.client_priority, now),
        );
        (next.serves_zone, next.client_priority) = verdict;
        self.node.others.looked(&next, now);
        self.node.others.objection.observe(&service, now);
        if !has_same_routes || verdict != (before.serves_zone, before.client_priority) {
            self.install_routing(before, next, now);
        }
    }

    /// Replaces the routing table, and informs the parts of the node that depend on it.
    fn install_routing(&self, before: &RoutingTable, mut next: RoutingTable, now: MonoMs) {
        // A new number makes everything derived from the table be re-evaluated.
        next.follow(before);
        let (alone, next) = (next.alone, Arc::new(next));
        self.node.replication.zone_lag.adopt(&next);
        let (events, now_ms) = (&self.node.stats.events, self.node.mono_ms());
        events.lock().note(before, &next, now_ms);
        let counts = || self.node.keyspace.key_counts();
        let change = Change {
            mono_ms: now.0,
            wall_ms: self.node.clock.wall().0,
            has_keys: || counts().is_none_or(|it| it.values().any(|keys| *keys > 0)),
        };
        self.node.steering.slots.note(before, &next, change);
        let has_other_seats = next.has_other_seats(before);
        if has_other_seats {
            // For client-side caching: the new seats have confirmed none of this node's earlier reads.
            self.node.note_unconfirmed_read();
        }
        let mut peers = before.nodes.iter().zip(&next.nodes);
        if has_other_seats || peers.any(|(old, new)| old.reachable != new.reachable) {
            self.node.transactions.rerouted_ms.store(now.0, Relaxed);
        }
        let keyspace = &self.node.keyspace;
        // These precede the table, so that no EXEC of a new tenure relies on a WATCH's note of the old one.
        let partitions = || keyspace.partition_ids().filter(|_| !alone);
        let held = partitions().map(|id| {
            let in_zone = next
                .zone
                .as_ref()
                .map_or_default(|it| it.seats.incumbency(id));
            [next.seats.incumbency(id), in_zone]
        });
        keyspace.incumbencies.store(Arc::new(held.collect()));
        let epochs = partitions().map(|id| next.seats.strong_epoch(id).map(|epoch| epoch.hlc));
        keyspace.strong_epochs.store(Arc::new(epochs.collect()));
        self.node.replication.write_quorums.note(&self.node);
        self.node.routing.store(Arc::clone(&next));
        let mut peers = before.nodes.iter().zip(&next.nodes);
        if peers.any(|(before, now)| !before.reachable && now.reachable) {
            // This follows the table, so that recovery judges the orphans by the new one.
            self.node.transactions.locks.close_opened();
        }
        if next.layout != before.layout {
            // Invalidate all client-side caches. A client may have read a stale copy that this node now gives away, and
            // no repair of that copy would follow.
            self.node.keyspace.tracking.publish_all();
        }
        self.node.routing_changed.notify_waiters();
        announce_switches(&self.node, before, &next);
        let is_member = |table: &RoutingTable| table.nodes.first().is_some_and(|me| me.member);
        if before.has_layout() && is_member(before) && !is_member(&next) {
            end_subscriptions(&self.node);
        }
        if has_other_seats || next.has_other_zone_seats(before) {
            // Wait queues live at the seats, so blocked clients must join them again.
            self.node.clients.lines_moved();
        }
        if !alone {
            self.node.keyspace.floors.have_company();
        }
    }
}
