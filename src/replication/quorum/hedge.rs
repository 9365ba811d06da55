//! Decides how long to wait for a peer.
//!
//! A read asks only as many replicas as it needs. If one is late, the read *hedges*: it asks another, and takes the
//! first answer. The delay follows the measured latency of the peers, so that few reads hedge in a healthy cluster.
//!
//! A timeout is extended while a large transfer is in progress, and while the peer may still begin a forwarded write.
//!
//! A request is identified by its peer (`to`) and its `number` on the link to that peer. Its *backlog* counts the
//! requests that are outstanding there. `batch_us` is the time at which the current pipeline batch began.

use std::time::Duration;

use smallvec::SmallVec;

use crate::node::replication::routing_table::NodeIndex;
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::{Answered, Status};

/// The minimum hedge delay. Any machine can pause for 2 ms.
pub(in crate::replication) const HEDGE_MIN_US: u64 = 2_000;

/// The maximum hedge delay beyond the link's round trip, however slow all peers are.
const HEDGE_MAX_US: u64 = 100_000;

/// Extra delay for each request that is outstanding at the peer.
const PER_REQUEST_US: u64 = 20;

/// A large answer counts as lost after this long without new bytes.
const GROWS_WITHIN_US: u64 = 1_000_000;

/// The extra time allowed to send and merge this many bytes. It assumes a network of 100 Mbit/s, and that a collection
/// of small elements merges at a fifth of that rate.
pub fn travel_ms(bytes: usize) -> u64 {
    const BYTES_PER_MS: u64 = 2_500;
    bytes as u64 / BYTES_PER_MS
}

impl DataPlane {
    /// The current extension of all timeouts, for data in flight. A set of a million members takes seconds to
    /// replicate.
    pub(in crate::replication) fn timeout_extension(&self) -> Duration {
        Duration::from_millis(travel_ms(self.most_unacknowledged_bytes()))
    }

    /// The measured round trip to a peer with a quarter to spare, in microseconds. Zero on a LAN.
    #[inline]
    pub(in crate::replication) fn round_trip_us(&self, to: NodeIndex) -> u64 {
        self.view.condition(to).timing.round_trip_ms * 1_250
    }

    /// A read that waits longer than this for a peer asks another owner. It is the round trip to that peer, plus the
    /// 99th percentile of the time that the promptest peer needs beyond its own round trip.
    fn hedge_delay_us(&self, to: NodeIndex) -> u64 {
        // Index 0 is this node.
        let links = (0..).map(NodeIndex).zip(self.links()).skip(1);
        let up = links.filter(|(_, link)| link.up);
        let p99s = up.map(|(peer, link)| (peer, link.latency.p99_us()));
        let beyond = p99s.map(|(peer, p99_us)| p99_us.saturating_sub(self.round_trip_us(peer)));
        let beyond_us = beyond.min().unwrap_or(HEDGE_MAX_US);
        self.round_trip_us(to) + beyond_us.clamp(HEDGE_MIN_US, HEDGE_MAX_US)
    }

    /// Whether the peer is late with this read. The time counts from sending, so a slow local batch is not blamed on
    /// the peer.
    pub(super) fn is_late(&self, to: NodeIndex, number: u64) -> bool {
        let link = self.link_of(to);
        let sent = link.and_then(|link| link.reads.sent_at_and_backlog(number));
        sent.is_some_and(|(at_us, backlog)| {
            let waited_us = self.node.mono_us().saturating_sub(at_us);
            // Most reads fail the first test, which avoids computing the hedge delay.
            waited_us > HEDGE_MIN_US
                && waited_us > self.hedge_delay_us(to) + backlog * PER_REQUEST_US
        })
    }

    /// When to check next whether one of these reads is late.
    pub(in crate::replication) fn hedges_from_us(
        &self,
        asked: impl Iterator<Item = (NodeIndex, u64)>,
    ) -> Option<u64> {
        let each = asked.map(|(to, number)| {
            let link = self.link_of(to);
            let sent = link.and_then(|link| link.reads.sent_at_and_backlog(number));
            // A read that has not left yet counts from the start of the batch, which can only make the check early.
            let (at_us, backlog) = sent.unwrap_or((self.batch_us, 0));
            // Most reads are answered within the minimum delay, so the exact one is computed only after that.
            if self.batch_us < at_us + HEDGE_MIN_US {
                at_us + HEDGE_MIN_US
            } else {
                at_us + self.hedge_delay_us(to) + backlog * PER_REQUEST_US
            }
        });
        each.min()
    }

    /// Discards these reads. A request that is neither taken nor discarded keeps all later ones in memory, and counts
    /// as outstanding at the peer.
    #[inline]
    pub(in crate::replication) fn forget_reads(
        &mut self,
        asked: &mut SmallVec<[(NodeIndex, u64); 2]>,
    ) {
        for &(to, number) in asked.as_slice() {
            self.link(to).reads.forget(number);
        }
        asked.clear();
    }

    /// Records that bytes arrived from a peer. `amid` means that a large frame is still incomplete.
    pub fn grew(&mut self, to: NodeIndex, amid: bool) {
        let grew_us = amid.then(|| self.node.mono_us());
        self.link(to).grew_us = grew_us;
    }

    /// Whether a large frame is arriving from the peer. Commands forwarded to it do not time out meanwhile.
    pub(in crate::replication) fn is_growing(&self, to: NodeIndex) -> bool {
        let grew_us = self.link_of(to).and_then(|link| link.grew_us);
        grew_us.is_some_and(|at_us| self.node.mono_us() < at_us + GROWS_WITHIN_US)
    }

    /// Takes the answer to a forwarded command. After a timeout or a broken connection, a write still counts as waiting
    /// while `is_held`. Otherwise it could run after its client's next write, and supersede that.
    pub(crate) fn take_answer(
        &mut self,
        to: NodeIndex,
        number: u64,
        timed_out: bool,
    ) -> Status<Answered> {
        let is_given_up = timed_out || !self.link(to).commands.is_waiting(number);
        if is_given_up && self.is_held(to, number) {
            return Status::Waiting;
        }
        self.link(to).commands.take(number, timed_out)
    }

    /// Whether this is an unanswered write that the peer may still begin. Its client must not get an error yet.
    pub(crate) fn is_held(&self, to: NodeIndex, number: u64) -> bool {
        let link = self.link_of(to);
        link.is_some_and(|link| link.commands.is_held(number, || self.node.mono_us()))
    }
}
