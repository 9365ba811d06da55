//! The observed state of peers, for operators and for flushes.
//!
//! It covers what routing does not need: how long a peer has been up or down, its clock skew, its layout, and why it
//! refuses connections. Times use the monotonic clock, because the wall clock may be set back.
//!
//! Readiness uses a debounced reachability: a peer is *steadily* up or down once that state has lasted for `STEADY_MS`.
//! Until then, its previous steady state counts.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use crate::engine::replication::routing_table::RoutingTable;
use crate::membership::TOO_OLD;
use crate::types::{MonoMs, NodeId, WallMs};

/// Clock samples kept per peer. With gossip every second, they span ten to thirty seconds.
const CLOCK_SAMPLES: usize = 8;

/// For readiness, a change of a peer's reachability counts only after this long, so that load balancers do not flap.
pub(super) const STEADY_MS: u64 = 2_000;

/// The `Noticed::refusal` of a peer whose hybrid clock is too far ahead.
pub const TOO_FAR_AHEAD: &str = "its clock is, or was, too far ahead of ours";

/// The refusal of a member at whose address a new node asks to join.
pub const RETURNED_EMPTY: &str = "it has returned with an empty data directory";

/// A node that is not admitted asks again every ten seconds.
const ASKS_AGAIN_MS: u64 = 25_000;

/// The observed state of one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Noticed {
    /// When its reachability last changed, or when this node started.
    pub since: MonoMs,
    /// The newest layout that the peer has reported, and when it first did so.
    pub layout: (u64, MonoMs),
    /// Why it refuses this node's connections. `None` if it accepts them or is not listening.
    pub refusal: Option<String>,
    /// When its last control frame arrived, or 0 if none has.
    pub heard: MonoMs,
    /// The last confirmed time that it has shown, and when that arrived.
    pub shown: Option<(WallMs, MonoMs)>,
    /// Its reachability in the latest routing table. `None` until a table lists the peer.
    reachable: Option<bool>,
    /// The reachability that readiness uses until the last change has lasted for `STEADY_MS`.
    was_up: bool,
    /// It had been steadily up at some time before the last change.
    was_ever_up: bool,
    /// When a new node last asked to join with its address.
    returned_empty: Option<MonoMs>,
    /// The latest samples of its clock offset, the oldest first.
    ahead_ms: VecDeque<i64>,
}

impl Noticed {
    /// Whether it is running, and this node refuses it for its release.
    pub fn is_too_old(&self) -> bool {
        self.refusal.as_deref() == Some(TOO_OLD)
    }

    /// Why it accepts no connection. A node without data closes them as one with another secret does.
    pub(super) fn explain_refusal(&self, now: MonoMs) -> Option<String> {
        let is_asking = self
            .returned_empty
            .is_some_and(|it| now.0 < it.0 + ASKS_AGAIN_MS);
        if is_asking && self.reachable == Some(false) {
            return Some(RETURNED_EMPTY.to_owned());
        }
        self.refusal.clone()
    }

    /// Whether the peer is reachable, ignoring changes that have not lasted for [`STEADY_MS`].
    pub(super) fn is_steadily_up(&self, now: MonoMs) -> bool {
        let is_steady = now.0.saturating_sub(self.since.0) >= STEADY_MS;
        match self.reachable {
            Some(reachable) if is_steady => reachable,
            _ => self.was_up,
        }
    }

    /// Whether the peer has been steadily up at any time since this node started.
    pub(super) fn has_been_up(&self, now: MonoMs) -> bool {
        // A starting node assumes that its peers are up, for a long time if it is starved of CPU. So the peer must also
        // have sent a frame.
        self.was_ever_up || (self.heard != MonoMs(0) && self.is_steadily_up(now))
    }

    /// How far its machine's clock is ahead of this node's time, in milliseconds. Network delay makes a clock look
    /// behind, so the highest sample is used.
    pub fn ahead_ms(&self) -> Option<i64> {
        self.ahead_ms.iter().max().copied()
    }
}

/// The observed state of all peers.
#[derive(Debug, Default)]
pub struct Others {
    all: Mutex<BTreeMap<NodeId, Noticed>>,
    /// The newest layout that this node writes to, and since when.
    written: Mutex<(u64, MonoMs)>,
    /// Nodes of other clusters.
    pub clusters: super::second_cluster::SecondClusters,
    /// Whether too few of them are reachable for `/readyz`.
    pub objection: super::readiness::SteadyObjection,
}

impl Others {
    /// Records the changes of layout and reachability in a new routing table.
    pub fn looked(&self, routing: &RoutingTable, now: MonoMs) {
        let mut written = self.written.lock();
        if written.0 != routing.written {
            *written = (routing.written, now);
        }
        drop(written);
        // A routing table lists this node first, and then its peers. A joining node is not a `member` yet.
        let is_joining = routing.nodes.first().is_some_and(|me| !me.member);
        let mut others = self.all.lock();
        for known in routing.nodes.iter().skip(1) {
            let noticed = others.entry(known.id).or_default();
            noticed.was_ever_up = noticed.has_been_up(now);
            noticed.was_up = match noticed.reachable {
                // Nothing has changed, so `since` stays.
                Some(reachable) if reachable == known.reachable => continue,
                // The state from before this change counts until the new one is steady.
                Some(_) => noticed.is_steadily_up(now),
                // The peer is new. If either node is joining, the join shows that the peer is alive. Otherwise this
                // node has restarted, and only assumes that.
                None => is_joining || !known.member,
            };
            (noticed.reachable, noticed.since) = (Some(known.reachable), now);
        }
    }

    /// Records a peer's newest layout and its clock offset.
    pub fn heard(&self, from: NodeId, layout: u64, ahead_ms: Option<i64>, now: MonoMs) {
        let mut others = self.all.lock();
        let noticed = others.entry(from).or_default();
        noticed.heard = now;
        if noticed.layout.0 != layout {
            noticed.layout = (layout, now);
        }
        if let Some(ahead_ms) = ahead_ms {
            noticed.ahead_ms.push_back(ahead_ms);
            if noticed.ahead_ms.len() > CLOCK_SAMPLES {
                noticed.ahead_ms.pop_front();
            }
        }
    }

    /// Records the confirmed time in a peer's frame.
    pub fn note_time(&self, from: NodeId, time: WallMs, now: MonoMs) {
        self.all.lock().entry(from).or_default().shown = Some((time, now));
    }

    /// Drops the clock offsets, after this node's time has moved.
    pub fn forget_clocks(&self) {
        for noticed in self.all.lock().values_mut() {
            noticed.ahead_ms.clear();
        }
    }

    /// Records the result of a connection attempt: `None`, or the reason for a refusal.
    pub fn dialled(&self, to: NodeId, refusal: Option<String>) {
        self.all.lock().entry(to).or_default().refusal = refusal;
    }

    /// Records that a new node has asked to join with this member's address.
    pub fn note_returned_empty(&self, member: NodeId, now: MonoMs) {
        self.all.lock().entry(member).or_default().returned_empty = Some(now);
    }

    /// The observed state of one peer.
    pub fn of(&self, id: NodeId) -> Noticed {
        self.all.lock().get(&id).cloned().unwrap_or_default()
    }

    /// When this node began writing to its newest layout.
    pub fn written_since(&self) -> MonoMs {
        self.written.lock().1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_frame_does_not_look_like_clock_skew() {
        let (others, peer) = (Others::default(), NodeId(2));
        assert_eq!(others.of(peer).ahead_ms(), None);
        for late in [3, 2_000, 1, 900] {
            others.heard(peer, 4, Some(100 - late), MonoMs(late as u64));
        }
        let noticed = others.of(peer);
        assert_eq!(noticed.ahead_ms(), Some(99));
        assert_eq!(noticed.layout, (4, MonoMs(3)));
        // After the peer's clock is changed, new samples replace the old ones.
        (0..CLOCK_SAMPLES).for_each(|_| others.heard(peer, 4, Some(-8_000), MonoMs(9_000)));
        assert_eq!(others.of(peer).ahead_ms(), Some(-8_000));
    }

    /// A node reported `cut off` for two seconds after others had joined it.
    #[test]
    fn a_joining_peer_is_up_at_once_and_brief_changes_do_not_count() {
        for is_joining in [true, false] {
            let (others, mut routing) = (Others::default(), RoutingTable::alone(NodeId(1), 2));
            let mut known = routing.nodes[0].clone();
            (known.id, known.member) = (NodeId(2), !is_joining);
            routing.nodes.push(known);
            for (now, reachable, is_up) in [
                (0, true, is_joining),
                (400, false, is_joining),
                (500, true, is_joining),
                (2_500, true, true),
                (3_000, false, true),
                (5_000, false, false),
                (6_000, true, false),
                (8_000, true, true),
            ] {
                routing.nodes[1].reachable = reachable;
                others.looked(&routing, MonoMs(now));
                let found = others.of(NodeId(2)).is_steadily_up(MonoMs(now));
                assert_eq!(found, is_up, "at {now} ms");
            }
        }
    }

    #[test]
    fn since_is_the_last_change_of_reachability() {
        let others = Others::default();
        let mut routing = RoutingTable::alone(NodeId(1), 2);
        let mut known = routing.nodes[0].clone();
        known.id = NodeId(2);
        routing.nodes.push(known);
        for (now, reachable, since) in [(5, true, 5), (7, true, 5), (9, false, 9), (20, false, 9)] {
            routing.nodes[1].reachable = reachable;
            others.looked(&routing, MonoMs(now));
            assert_eq!(others.of(NodeId(2)).since, MonoMs(since));
        }
    }
}
