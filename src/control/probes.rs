//! Sends probes and times their answers.
//!
//! A probe's body is the sender's time (8 bytes) and its [`Report`] (2 bytes). Its [`Load`] follows in a cluster whose
//! seats can gather. The answer repeats the time. A peer without the capability `link-health` gets an empty probe.

use super::{Control, links};
use crate::membership::gathering::Load;
use crate::membership::link::LinkState;
use crate::membership::{Capability, DetectorInput, Report, RoundTrips};
use crate::node::clients::lease::ClientLease;
use crate::peer::FrameKind;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{MonoMs, NodeId};

/// The length of the time in a probe.
pub(super) const TIME_BYTES: usize = 8;

/// Whether a probe's report names no outage and no fault of the link.
pub(super) fn reports_no_trouble(body: &[u8]) -> bool {
    body.get(TIME_BYTES) == Some(&0)
}

/// The time in the body of a probe, or of its answer.
pub(super) fn time_in(body: &[u8]) -> Option<MonoMs> {
    body.first_chunk().map(|it| MonoMs(u64::from_le_bytes(*it)))
}

impl Control {
    pub(super) fn probe(&mut self, to: NodeId) {
        let now = self.now();
        self.round_trips.entry(to).or_default().probed(now);
        let mut body = Vec::new();
        if self.times_probes(to) {
            body.extend(now.0.to_le_bytes());
            let outages = self
                .detector
                .outages(to)
                .min(u32::from(Report::LINK_FAULT - 1));
            body.push(
                self.link_faults
                    .report(to, self.relays.contains_key(&to))
                    .unwrap_or(outages as u8),
            );
            body.push(self.health.delay_percent());
            if self.can_gather() {
                self.gathering.own_load().encode(&mut body);
            }
        }
        let frame = links::framed_with_opinion(&self.node, to, FrameKind::PROBE, &body);
        self.send_frame(to, frame);
    }

    /// Whether the peer echoes a probe's time, so that this node can measure the round trip.
    fn times_probes(&self, peer: NodeId) -> bool {
        let routing = self.node.routing();
        let known = routing.index_of(peer).and_then(|index| routing.node(index));
        known.is_some_and(|known| known.capabilities.contains(Capability::LinkHealth))
    }

    /// Probes busy peers to measure their round trips. The failure detector does not probe a peer that answers other
    /// requests.
    pub(super) fn measure_links(&mut self) {
        let now = self.now();
        let all = self.round_trips.iter();
        // A peer behind a faulty link is alive, and must keep hearing of the fault.
        let is_alive = |peer: &NodeId| self.up.contains(peer) || self.link_faults.has_fault(*peer);
        let due = all.filter(|(peer, trips)| trips.is_due(now) && is_alive(peer));
        let due = due
            .map(|(peer, _)| *peer)
            .filter(|peer| self.times_probes(*peer));
        for peer in due.collect::<Vec<NodeId>>() {
            self.probe(peer);
        }
    }

    /// Records the health report and the load in a peer's probe. The connection's task has already answered the probe.
    pub(super) fn probed(&mut self, from: NodeId, body: &[u8]) {
        self.detect(DetectorInput::Contacted(from));
        if let Some(&[outages, delay_percent, ref load @ ..]) = body.get(TIME_BYTES..) {
            let report = Report {
                outages,
                delay_percent,
            };
            let is_unreached = outages == Report::UNREACHED;
            self.node
                .links
                .with(from, |it| it.state.is_unreached = is_unreached);
            if self.health.reported(self.now(), from, report) {
                // This node's own connections may have the same fault.
                self.node.links.update(from, |it| it.state.doubt());
            }
            if let Some(load) = Load::decode(load) {
                self.gathering.reported(self.now(), from, load);
            }
        }
    }

    pub(super) fn probe_answered(&mut self, from: NodeId, body: &[u8]) {
        let now = self.now();
        let sent = time_in(body);
        let age_ms = sent.map_or(0, |sent| now.0.saturating_sub(sent.0));
        let left = MonoMs(self.node.mono_ms().saturating_sub(age_ms));
        if let Some(sent) = sent {
            // Both times are rounded down.
            ClientLease(&self.node).calibrate(from, (age_ms + 1) * 1_000);
            self.extend_lease(from, sent);
        }
        if let Some((sent, trips)) = sent.zip(self.round_trips.get_mut(&from))
            && trips.answered(sent, now)
        {
            self.detector.set_grace(from, trips.timing().grace_ms());
            self.publish();
            let slowest_ms = self.node.routing().round_trip_ms();
            self.seating.set_round_trip(slowest_ms);
        }
        let timing = self.round_trips.get(&from).map(RoundTrips::timing);
        let carries_requests = self.node.links.with(from, |it| {
            it.state.confirm(left);
            it.state.timing = timing.unwrap_or_default();
            self.link_carries_requests(from, &it.state)
        });
        if carries_requests {
            self.detect(DetectorInput::ProbeAnswered(from));
        }
    }

    /// Whether requests can reach a peer. Otherwise its answers do not show the failure detector that it is up.
    pub(super) fn carries_requests(&self, peer: NodeId) -> bool {
        let links = &self.node.links;
        links.with(peer, |it| self.link_carries_requests(peer, &it.state))
    }

    fn link_carries_requests(&self, peer: NodeId, link: &LinkState) -> bool {
        let (now, is_relayed) = (MonoMs(self.node.mono_ms()), self.relays.contains_key(&peer));
        is_planted(Wrong::ProbesHideBrokenLink) || link.carries_requests(now, is_relayed)
    }
}
