//! Gives the seat state machines the layouts, the write quorum and the members' reports.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::control::Control;
use crate::membership::gathering::gathered_on;
use crate::membership::lag::LagReports;
use crate::membership::{Capabilities, drained, impaired, refuses};
use crate::protocol::seat::seating::{Event, Placement};
use crate::protocol::seat::{Input, Preferences, Reports};
use crate::ring::Layout;
use crate::types::planted::{Wrong, inject};
use crate::types::{NodeId, PartitionId};

impl Control {
    /// The fewest owners that claims and partition moves assume to hold an acknowledged write. A strong write needs
    /// only a majority, even if `cluster.w` is higher. So does a write for which fallbacks can stand in.
    pub(in crate::control) fn write_quorum(&self) -> u8 {
        let w = self.node.config.load().cluster.w;
        let routing = self.node.routing();
        let needs_majorities = routing.owner_quorum() < routing.w
            || self.node.transactions.needs_majorities(&self.node.keyspace);
        inject!(Wrong::StrongClaimFollowsW, needs_majorities = false);
        if !needs_majorities {
            return w;
        }
        // With one or two owners, a majority is all of them.
        let sizes = self
            .layouts
            .live()
            .iter()
            .map(|layout| layout.replicas() as u8);
        sizes.filter(|n| *n > 2).fold(w, |w, n| w.min(n / 2 + 1))
    }

    /// Handles a change of the live layouts or of W.
    pub(in crate::control) fn layouts_changed(&mut self) {
        self.quorum_of_seats = self.write_quorum();
        self.mark_removed_down();
        if self.layouts.live().is_empty() {
            return self.publish();
        }
        let members = self.zone_members();
        if let Some(zone) = &mut self.zone {
            zone.members = members;
        }
        self.step_both(Event::Placed(self.placement()));
        self.report_rebuild_state();
        self.publish();
    }

    fn placement(&self) -> Placement {
        let owners = |layout: &Layout, partition| -> Vec<NodeId> {
            let mut owners: Vec<_> = layout.owners(partition).collect();
            if owners.iter().all(|owner| self.is_removed(*owner)) {
                // No write needs a quorum of them: see `control::routing_table`.
                owners.clear();
            }
            owners
        };
        let table = |layout: &Arc<Layout>| -> Vec<Vec<NodeId>> {
            let ids = (0..layout.partitions()).map(PartitionId);
            ids.map(|partition| owners(layout, partition)).collect()
        };
        let live = self.layouts.live();
        let n = live.iter().map(|layout| layout.replicas() as u8).max();
        let has_spare = |it: &Arc<Layout>| it.members().len() > it.replicas();
        Placement {
            live: live.iter().map(table).collect(),
            n: n.unwrap_or(1),
            w: self.quorum_of_seats,
            has_fallbacks: self.node.config.load().cluster.sloppy && live.iter().any(has_spare),
        }
    }

    /// Passes the members' reports to the seat machines, after gossip or a save may have changed them.
    pub(in crate::control) fn reports_changed(&mut self) {
        let (me, state) = (self.node.id, self.gossip.state());
        let facts = state.facts();
        self.lag_reports = LagReports::read(facts, |_| true);
        let mut behind = self
            .lag_reports
            .owners(|holder| holder != me && !self.is_removed(holder));
        // The peers hear only of a report that this node has saved.
        let saved = LagReports::read(self.memory.state().facts(), |holder| holder == me);
        behind.extend(saved.owners(|_| true));
        let reports = Reports {
            read_only: refuses(facts),
            drained: drained(facts),
            impaired: impaired(facts),
            lagging: behind,
            host: gathered_on(facts),
        };
        // A start has no routing table yet, so the capabilities come from gossip.
        let announced = state.members().present().map(Capabilities::of);
        let capabilities = announced.fold(Capabilities::all(), Capabilities::intersection);
        let partitions = self.node.keyspace.partition_count();
        let preferences = Preferences::new(reports, capabilities, partitions);
        self.step_both(Event::Preferred(preferences));
        self.publish();
    }

    /// Marks removed members as down, so that no seat waits for them. They own partitions until their layouts retire,
    /// but the failure detector no longer watches them.
    pub(in crate::control) fn mark_removed_down(&mut self) {
        let live = self.layouts.live().iter();
        let members = live.flat_map(|layout| layout.members());
        let ids = members.map(|member| member.id);
        let removed: BTreeSet<NodeId> = ids.filter(|id| self.is_removed(*id)).collect();
        if !removed.is_empty() {
            // Rebuild the routes, so that no write waits for a layout whose owners were all removed.
            self.routed = None;
        }
        for node in removed {
            self.step_seats(Input::BelievedDown(node));
        }
    }
}
