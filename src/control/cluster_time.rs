//! Reads the clocks of the peers, and steers this node's time as `protocol::cluster_time` decides.

use super::Control;
use crate::membership::Capability;
use crate::node::Node;
use crate::protocol::cluster_time::{Bounds, ClusterTime, PeerTime, Reading, TOLERANCE_US, Trust};
use crate::protocol::seat::Input;
use crate::types::planted::{Wrong, inject};
use crate::types::{MonoMs, NodeId, WallMs};
use crate::worker::inbox::{ShownClocks, ShownTime};

/// The state machine of a node that has just opened its data.
pub(super) fn start(node: &Node) -> ClusterTime {
    let doubt = node.keyspace.clock.doubt();
    let resumed = doubt
        .and_then(|it| it.passed)
        .map(|it| node.clock.offset_of(it));
    let trust = doubt.map_or(Trust::Confirmed, |_| Trust::Unheard);
    ClusterTime::new(node.clock.machine_offset_us(), resumed, trust)
        .with_boot_clock(node.clock.boot_offset_us())
}

impl Control {
    /// Records the clocks in a peer's frame. `asked` is set if the frame answers a probe.
    pub(super) fn clocks_shown(&mut self, peer: NodeId, shown: ShownClocks, asked: Option<MonoMs>) {
        let (clock, now) = (&self.node.clock, self.now());
        if !self.links.contains_key(&peer) {
            return;
        }
        let Some(asked) = asked.filter(|it| *it <= now) else {
            return self
                .time
                .glimpse_peer(now, peer, clock.offset_of(shown.machine));
        };
        let bounds = |time: WallMs| {
            let low = clock.offset_of(time);
            // Both the peer's time and the round trip are rounded down.
            let high = low + (now.0 - asked.0 + 2) as i64 * 1_000;
            Bounds { low, high }
        };
        let reading = Reading {
            asked,
            machine: bounds(shown.machine),
            time: match shown.time {
                ShownTime::Machine => PeerTime::Machine,
                ShownTime::Unconfirmed => PeerTime::Unconfirmed,
                ShownTime::Confirmed(time) => PeerTime::Confirmed(bounds(time)),
            },
        };
        self.time.read_peer(peer, reading);
        if !self.time.is_calm(now) {
            self.check_time();
        }
    }

    /// Asks a peer that has just connected for the time, if this node still needs it.
    pub(super) fn ask_for_time(&mut self, peer: NodeId) {
        if self.time.trust() != Trust::Confirmed && self.links.contains_key(&peer) {
            self.probe(peer);
        }
    }

    /// Reads the machine's clock, and decides the time if that cannot wait for the next scan.
    pub(super) fn watch_time(&mut self) {
        let now = self.now();
        self.read_machine(now);
        if !self.time.is_calm(now) {
            self.check_time();
        }
    }

    fn read_machine(&mut self, now: MonoMs) {
        let clock = &self.node.clock;
        self.time
            .read_machine(now, clock.machine_offset_us(), || clock.boot_offset_us());
    }

    /// Decides the time, and applies it.
    pub(super) fn check_time(&mut self) {
        let (now, routing) = (self.now(), self.node.shared_routing());
        let (offset_before, trust_before) = (self.time.offset(), self.time.trust());
        self.read_machine(now);
        // A member without timed probes gives no readings.
        let is_on_its_own = self.links.is_empty() && routing.alone
            || routing.has_older(Capability::LinkHealth)
            || !self.node.clock.is_steerable();
        inject!(Wrong::NodeTrustsItsClock, is_on_its_own = true);
        if is_on_its_own {
            self.time.follow_machine();
        } else {
            // A node that has just joined may know no member yet.
            self.time.decide(now, 1 + self.links.len().max(1), &self.up);
        }
        let (node, offset) = (&self.node, self.time.offset());
        node.clock.steer((!is_on_its_own).then_some(offset));
        if (offset - offset_before).abs() > TOLERANCE_US && !is_on_its_own {
            let step_ms = (offset - offset_before) / 1_000;
            tracing::warn!(
                step_ms,
                "this node's time has moved to agree with the members' clocks, or after a suspension"
            );
            node.others.forget_clocks();
            node.time().catch_up_with_wall();
        }
        if trust_before != Trust::Confirmed {
            self.update_doubt();
        }
        if self.time.take_wants_readings() {
            let peers: Vec<NodeId> = self.links.keys().copied().collect();
            peers.into_iter().for_each(|peer| self.probe(peer));
        }
    }

    /// Tells the node what it knows of the time after a start.
    fn update_doubt(&mut self) {
        let (node, trust) = (&self.node, self.time.trust());
        node.keyspace.clock.set_spread(self.time.spread_ms());
        if trust == Trust::Confirmed {
            node.time().end_doubt();
            if !node.keyspace.has_earlier_lease() {
                // Only the time can stand for the promises that this node has forgotten.
                self.step_seats(Input::Rebuilt);
            }
            return;
        }
        let passed = self.time.passed().map(|it| node.clock.time_at(it));
        node.keyspace
            .clock
            .narrow_doubt(passed, trust == Trust::Guessed);
    }
}
