//! Keeps the seats away from a returning owner until it has caught up. `membership/lag.rs` decides.

use super::Control;
use crate::membership::Capability;
use crate::membership::lag::{Held, Lags, judge, lag_fact, reported};
use crate::types::planted::{Wrong, inject};

impl Control {
    /// Gossips which owners lack many of this node's writes, and ranks the owners again if any report has changed.
    pub(super) fn check_lags(&mut self) {
        // An older node would rank the owners differently, and compete for seats. So would this one, with a report that
        // it cannot save and therefore does not gossip.
        let is_agreed =
            self.node.routing().supports(Capability::LaggingOwners) && !self.memory.lags();
        inject!(Wrong::LaggingOwnerClaims, is_agreed = false);
        let mut lags = Lags::new();
        if is_agreed {
            self.report_lags();
            lags = reported(self.gossip.state().facts(), |it| !self.is_removed(it));
        }
        if self.seating.lags() != &lags {
            self.seating.set_lags(lags);
            self.layouts_changed();
        }
    }

    fn report_lags(&mut self) {
        let me = self.node.id;
        let before = reported(self.gossip.state().facts(), |holder| holder == me);
        let backlogs = self.node.keyspace.handoff.backlogs().into_iter();
        let held = backlogs.map(|(owner, backlog)| Held {
            owner,
            // A list that a layout change has passed on has no size yet.
            bytes: backlog.map_or(0, |it| it.bytes),
            is_reachable: self.up.contains(&owner),
        });
        let lags = judge(&before, held);
        if lags == before {
            return;
        }
        for owner in lags.keys().filter(|it| !before.contains_key(it)) {
            let name = self.name(*owner);
            tracing::info!(
                name,
                "a node has missed many writes; it takes its seats again once it has them"
            );
        }
        self.set_fact(lag_fact(me, &lags));
    }
}
