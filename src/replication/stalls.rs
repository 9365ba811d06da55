//! Holds forwarded commands back while their link is silent.
//!
//! A write that was sent to a failed seat has an unknown outcome, but one that was never sent can be rerouted. So a
//! link that has owed an answer for a moment sends a ping, and no more commands until a frame arrives. If the failure
//! detector marks the peer down instead, only the writes of that first moment fail.

use std::time::Duration;

use super::data_plane::DataPlane;
use super::link::Link;
use crate::membership::{Capability, DOWN_AFTER_MS};
use crate::node::replication::routing_table::NodeIndex;

/// The silence after which a link is stalled, apart from round trips. The workers check every 10 ms.
const STALLED_AFTER_MS: u64 = 20;

/// The time that the failure detector needs beyond its deadline to mark a peer down. If the peer is still up after
/// that, the link sends commands again.
const VERDICT_MS: u64 = 100;

impl DataPlane {
    /// Whether no operation or request is in flight to a peer.
    pub(crate) fn is_idle(&self, to: NodeIndex) -> bool {
        self.link_of(to).is_none_or(Link::is_idle)
    }

    /// Whether a peer has owed an answer for this long, and has sent nothing.
    pub(crate) fn is_owed(&self, to: NodeIndex, time: Duration) -> bool {
        let since_us = self.link_of(to).and_then(|link| link.silent_since_us);
        let has_lasted = |since_us| self.node.mono_us() >= since_us + time.as_micros() as u64;
        !self.is_idle(to) && since_us.is_some_and(has_lasted)
    }

    /// Finds the links that are stalled. Returns whether there is something to send.
    pub(crate) fn check_stalls(&mut self) -> bool {
        // Without the capability, round trips are unknown.
        let is_measured = self.view.supports(Capability::LinkHealth);
        let (now_us, mut has_changed) = (self.node.mono_us(), false);
        // Index 0 is this node.
        for to in (1..self.links().len()).map(|index| NodeIndex(index as u16)) {
            let Some(link) = self.link_of(to) else {
                continue;
            };
            let timing = self.view.condition(to).timing;
            // The answer to a forwarded write takes two round trips, and the third is a margin.
            let from_ms = STALLED_AFTER_MS + 3 * timing.round_trip_ms;
            let until_ms = DOWN_AFTER_MS + timing.grace_ms() + VERDICT_MS;
            let since_us = link.silent_since_us.unwrap_or(now_us);
            let silent_ms = now_us.saturating_sub(since_us) / 1_000;
            let is_stalled = is_measured && link.up && (from_ms..until_ms).contains(&silent_ms);
            if is_stalled != link.is_stalled {
                let header = self.header();
                self.link(to).set_stalled(is_stalled, &header, now_us);
                has_changed = true;
            }
        }
        has_changed
    }
}
