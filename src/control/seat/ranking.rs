//! Gives the seat state machines their view of the layouts: the ranked owners of each partition, and the write quorum.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::control::Control;
use crate::control::incumbent::Tenure;
use crate::membership::{drained, refuses};
use crate::protocol::seat::Input;
use crate::ring::Layout;
use crate::types::planted::{Wrong, inject};
use crate::types::{ColdSort as _, NodeId, PartitionId};

impl Control {
    /// The fewest owners that claims and partition moves assume to hold an acknowledged write. A strong write needs
    /// only a majority, even if `cluster.w` is higher.
    pub(in crate::control) fn write_quorum(&self) -> u8 {
        let w = self.node.config.load().cluster.w;
        let needs_majorities = self.node.transactions.needs_majorities(&self.node.keyspace);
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

    /// Handles a change of the live layouts, of W or of the owners' ranking.
    pub(in crate::control) fn layouts_changed(&mut self) {
        self.quorum_of_seats = self.write_quorum();
        self.tenure = self.current_tenure();
        self.seating.set_sticky(self.tenure != Tenure::ByRank);
        let has_spare = |it: &Arc<Layout>| it.members().len() > it.replicas();
        let is_sloppy = self.node.config.load().cluster.sloppy;
        self.seating
            .set_fallbacks(is_sloppy && self.layouts.live().iter().any(has_spare));
        let host = match self.tenure {
            Tenure::ByRank => self.gathered_on,
            Tenure::Sticky(incumbent) => incumbent,
        };
        self.mark_removed_down();
        if self.layouts.live().is_empty() {
            return self.publish();
        }
        // The seats of local keys never gather. Their writes wait for no sync, so a lag does not matter either.
        let zone_acts = self.step_zone_seats(&self.ranking(None, &BTreeSet::new()));
        self.step_cluster_seats(self.ranking(host, self.seating.lagging()), zone_acts);
        self.report_rebuild_state();
        self.publish();
    }

    /// The live layouts for a seat machine. Healthy owners rank first, then impaired, drained and read-only ones. Among
    /// equals, `host` is first, and those that lag are last.
    fn ranking(&self, host: Option<NodeId>, lagging: &BTreeSet<NodeId>) -> Input {
        let (live, facts) = (self.layouts.live(), self.gossip.state().facts());
        let (drained, refuses) = (drained(facts), refuses(facts));
        let owners = |layout: &Layout, partition| -> Vec<NodeId> {
            let mut owners: Vec<_> = layout.owners(partition).collect();
            if owners.iter().all(|owner| self.is_removed(*owner)) {
                // No write needs a quorum of them: see `control::routing_table`.
                owners.clear();
            }
            owners.cold_sort_by_key(|owner| {
                let is_impaired = self.impaired.contains_key(owner);
                let health = (refuses.contains(owner), drained.get(owner), is_impaired);
                (health, Some(*owner) != host, lagging.contains(owner))
            });
            owners
        };
        let table = |layout: &Arc<Layout>| -> Vec<Vec<NodeId>> {
            let ids = (0..layout.partitions()).map(PartitionId);
            ids.map(|partition| owners(layout, partition)).collect()
        };
        let n = live.iter().map(|layout| layout.replicas() as u8).max();
        Input::LayoutsChanged {
            live: live.iter().map(table).collect(),
            n: n.unwrap_or(1),
            w: self.quorum_of_seats,
        }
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
