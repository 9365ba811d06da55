//! Keeps the seat of a cluster with one partition where it is (`protocol/seat/pre_vote.rs`).
//!
//! A load balancer sends all clients to that seat, so every move closes their connections.

use super::Control;
use crate::membership::{Capabilities, Capability, DetectorInput};
use crate::types::{MonoMs, NodeId};

/// A candidate has found the incumbent silent already. So the probe of a second owner gets this much less time.
const HEAD_START_MS: u64 = 250;

/// How the owners are ranked for seats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tenure {
    /// As in the layout, or by the host of gathered seats.
    ByRank,
    /// The incumbent comes first, once it is known.
    Sticky(Option<NodeId>),
}

impl Control {
    pub(super) fn current_tenure(&self) -> Tenure {
        // An older node would rank the owners differently, and compete for the seat. A start has no routing table yet.
        let mut members = self.gossip.state().members().present();
        if self.node.keyspace.partition_count() == 1
            && members.all(|it| Capabilities::of(it).contains(Capability::StickySeat))
        {
            Tenure::Sticky(self.seating.incumbent())
        } else {
            Tenure::ByRank
        }
    }

    /// Ranks the owners again if the incumbent has changed, and probes it if another owner wants its seat.
    pub(super) fn check_incumbent(&mut self) {
        if self.current_tenure() != self.tenure {
            self.layouts_changed();
        }
        if let Some(incumbent) = self.seating.take_challenged() {
            let asked = MonoMs(self.now().0.saturating_sub(HEAD_START_MS));
            self.detect_at(asked, DetectorInput::Asked(incumbent));
        }
    }
}
