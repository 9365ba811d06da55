//! Exchanges the failure detector's verdicts with the peers (`membership/opinions.rs`), and keeps the seat lease
//! (`node/control/seat_lease.rs`).

use std::collections::BTreeSet;

use super::Control;
use crate::membership::{Belief, DetectorInput};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{ColdSort as _, MonoMs, NodeId};

/// The least time between two probes for the lease.
const LEASE_PROBE_MS: u64 = 100;

/// The lease is kept for this long after its last use, so that occasional writes need no extra round trip.
const LEASE_KEPT_MS: u64 = 10_000;

/// What the control task knows about the seat lease. Its times are those of `Node::mono_ms`.
#[derive(Debug, Default)]
pub(super) struct LeaseRenewal {
    /// When this node last renewed its claims because it had been marked down.
    reclaimed: MonoMs,
    kept_until: MonoMs,
    next_probe: MonoMs,
    /// The probes for the lease since the last answer.
    unanswered: usize,
}

impl Control {
    fn mono(&self) -> MonoMs {
        MonoMs(self.node.mono_ms())
    }

    /// When [`Self::check_opinions`] has a broadcast to send.
    pub(super) fn opinions_deadline(&self) -> Option<MonoMs> {
        let due = self.node.opinions.lock().deadline()?;
        Some(MonoMs(self.now().0 + due.0.saturating_sub(self.mono().0)))
    }

    /// Probes the members that peers suspect, tells the peers of this node's verdicts, and acts on their answers.
    pub(super) fn check_opinions(&mut self) {
        let challenged = self.node.opinions.lock().take_challenged();
        for peer in challenged {
            // That makes it a suspect, which is probed at once.
            self.detect(DetectorInput::ConnectionLost(peer));
        }
        self.update_opinion();
        let (now, peers) = (self.mono(), self.up.len());
        if self.node.opinions.lock().take_broadcast(now, peers) {
            for peer in self.up.clone() {
                // A peer that has failed too must not stay a witness.
                self.detect(DetectorInput::Asked(peer));
                self.probe(peer);
            }
        }
        if self.update_disputes() {
            self.disputes_changed();
        }
        self.renew_lease();
    }

    /// Makes the detector's verdicts the opinion that this node's frames carry.
    pub(super) fn update_opinion(&self) {
        let suspects = self.detector.suspects(self.now());
        let epoch_time = || self.node.time().next_epoch_time();
        let mut opinions = self.node.opinions.lock();
        opinions.judge(self.mono(), &suspects, epoch_time);
    }

    /// Finds the disputed members, and returns whether they have changed. The seats see them at their next step.
    pub(super) fn update_disputes(&mut self) -> bool {
        if is_planted(Wrong::NodeTrustsItsDetector) {
            return false;
        }
        if self.up.len() == self.links.len() && self.seating.disputed().is_empty() {
            return false;
        }
        let disputed: BTreeSet<NodeId> = {
            let opinions = self.node.opinions.lock();
            let down = self.links.keys().filter(|it| !self.up.contains(it));
            let disputed = down.filter(|it| opinions.is_disputed(**it, &self.up));
            disputed.copied().collect()
        };
        if disputed == *self.seating.disputed() {
            return false;
        }
        let before = self.seating.set_disputed(disputed.clone());
        for peer in disputed.difference(&before) {
            // It is alive, so the next probe should not wait for seconds.
            self.detect(DetectorInput::Contacted(*peer));
        }
        true
    }

    /// Whether the other owners may have replaced this node since it last renewed its claims.
    fn may_be_replaced(&self) -> bool {
        let marked_down = self.node.opinions.lock().marked_down(self.node.id);
        marked_down > Some(self.lease.reclaimed)
    }

    /// Extends the lease for the answer to a probe that left at `sent`.
    pub(super) fn extend_lease(&mut self, from: NodeId, sent: MonoMs) {
        self.lease.unanswered = 0;
        // An answer that took longer than usual may have waited in this node.
        let round_trip_ms = self.round_trip_ms(from);
        let late_ms = self.now().0.saturating_sub(sent.0 + round_trip_ms);
        if !self.may_be_replaced() {
            let answered_us = self.node.mono_us().saturating_sub(late_ms * 1_000);
            self.node.seats.lease.extend(answered_us);
        }
    }

    fn round_trip_ms(&self, peer: NodeId) -> u64 {
        let trips = self.round_trips.get(&peer);
        trips.map_or(0, |it| it.timing().round_trip_ms)
    }

    fn renew_lease(&mut self) {
        let (now, may_be_replaced) = (self.mono(), self.may_be_replaced());
        let lease = &self.node.seats.lease;
        if may_be_replaced {
            lease.end();
        }
        if now < self.lease.next_probe {
            return;
        }
        if lease.take_wanted() {
            self.lease.kept_until = MonoMs(now.0 + LEASE_KEPT_MS);
        }
        if now >= self.lease.kept_until || !lease.is_due(self.node.mono_us()) {
            return;
        }
        if may_be_replaced {
            self.lease.reclaimed = now;
            self.reclaim_seats();
        }
        // The nearest peer comes first, and each unanswered probe moves on to the next.
        let answers = |peer: &NodeId| self.detector.belief(*peer) == Belief::Up;
        let mut peers: Vec<NodeId> = self.up.iter().copied().filter(answers).collect();
        peers.cold_sort_by_key(|peer| self.round_trip_ms(*peer));
        if let Some(peer) = peers.get(self.lease.unanswered % peers.len().max(1)) {
            self.probe(*peer);
        }
        self.lease.unanswered += 1;
        self.lease.next_probe = MonoMs(now.0 + LEASE_PROBE_MS);
    }
}
