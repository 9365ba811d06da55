//! Moves seats away from *impaired* nodes, which are slow or have unreliable links.
//!
//! Each node judges its own health (`membership/health.rs`) and gossips the result. All nodes then rank an impaired
//! owner after the healthy ones when they choose a seat.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Control;
use crate::membership::{Capability, impaired, impaired_fact};

/// A timer that is later than this has waited for a CPU. The control task mostly sleeps, so the kernel runs it promptly
/// however busy the workers are.
const LATE: Duration = Duration::from_millis(25);

impl Control {
    /// Records that the control task woke `by` after its timer was due.
    pub(super) fn woke_late(&mut self, by: Duration) {
        if by > LATE {
            self.health.waited_for_cpu(by.as_millis() as u64);
        }
    }

    /// Gossips this node's health if it has changed.
    pub(super) fn check_health(&mut self) {
        let waited_ms = self.node.stats.slow_commit_ms.swap(0, Relaxed);
        self.health.waited_for_disk(waited_ms);
        // An older node would rank the owners differently, and compete for seats.
        let is_supported = self.node.routing().supports(Capability::LinkHealth);
        let verdict = self.health.judge(self.now(), self.links.len());
        let verdict = verdict.filter(|_| is_supported);
        let told = impaired(self.gossip.state().facts());
        if told.get(&self.node.id).copied() != verdict {
            if let Some(reason) = verdict {
                tracing::warn!(
                    ?reason,
                    "this node is impaired; other owners take its seats"
                );
            } else {
                tracing::info!("this node is no longer impaired");
            }
            self.set_fact(impaired_fact(self.node.id, verdict));
        }
    }
}
