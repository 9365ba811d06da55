//! Defers the seat claims of a restarted node.
//!
//! Owners with warm caches answer faster, so such a node coordinates only the partitions that no other owner can. It
//! gossips this state, as a drained node does, and reclaims its seats when it is warm.
//!
//! It also waits until its peers send it their writes again. A decision in flight survives a handover only if the
//! claimant is among its recipients (`replication/quorum/decision.rs`).

use super::Control;
use crate::membership::{Drained, drained, drained_fact};
use crate::types::MonoMs;

/// The longest wait for a peer to reach this node.
const PEERS_MAX_MS: u64 = 3_000;

/// The time for the writes that a peer has routed around this node to end.
const IN_FLIGHT_MS: u64 = 100;

/// Why this node leaves its seats to others.
#[derive(Debug, Default)]
pub(super) struct Warming {
    /// `None` before the first check.
    warms: Option<bool>,
    /// It waits for its peers until then.
    waits_until: MonoMs,
}

impl Control {
    /// Gossips whether this node is warming up, if that has changed.
    pub(super) fn check_warming(&mut self) {
        let now = self.now();
        let is_reached = || {
            self.node.opinions.lock().is_reached_by(
                self.node.id,
                self.links.peers(),
                self.monitor.up(),
            )
        };
        // The seat of a single partition stays where it is.
        let takes_seats = !self.memory.is_alone() && self.node.keyspace.partition_count() > 1;
        if self.warming.warms.is_none() && takes_seats {
            self.warming.waits_until = MonoMs(now.0 + PEERS_MAX_MS);
        } else if self.warming.waits_until.0 > now.0 + IN_FLIGHT_MS && is_reached() {
            self.warming.waits_until = MonoMs(now.0 + IN_FLIGHT_MS);
        }
        let warms =
            (self.node.warms() || now < self.warming.waits_until) && !self.memory.is_alone();
        if self.warming.warms.replace(warms) != Some(warms) {
            self.announce_warming();
        }
    }

    /// Corrects this node's gossiped drain state, which may be left over from its last shutdown.
    pub(super) fn announce_warming(&mut self) {
        let all = drained(self.gossip.state().facts());
        let announced = all.get(&self.node.id).copied().unwrap_or(Drained::No);
        let present = match self.warming.warms {
            Some(true) => Drained::Warms,
            _ => Drained::No,
        };
        // Do not override an operator's drain, or a shutdown in progress.
        if announced != present && announced != Drained::Yes && !self.node.shutdown.has_begun() {
            self.set_fact(drained_fact(self.node.id, present));
        }
    }
}
