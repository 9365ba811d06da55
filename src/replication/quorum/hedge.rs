//! Hedged reads and deadline extensions.
//!
//! How long a peer is waited for before another one is asked, and when a wait that is over goes on.

use std::time::Duration;

use smallvec::SmallVec;

use crate::node::replication::routing_table::NodeIndex;
use crate::replication::data_plane::Plane;
use crate::replication::link::in_flight::{Answered, Standing};

/// No read asks another owner sooner: two thousand microseconds are a hiccup of any machine.
pub(in crate::replication) const HEDGE_LEAST_US: u64 = 2_000;

/// Nor later than this after the link's round trip, however slow all peers are.
const HEDGE_MOST_US: u64 = 100_000;

/// A peer may take so much longer for each of many questions that it has been sent together.
const QUESTION_US: u64 = 20;

/// A long answer that has not grown for so long does not come any more.
const GROWS_WITHIN_US: u64 = 1_000_000;

/// What so many bytes may need beyond a request's time, to get to other nodes and into their memory: a slow
/// network has a hundred megabits a second, and a collection of small elements is taken in at a fifth of that.
pub fn travel_ms(bytes: usize) -> u64 {
    const BYTES_PER_MS: u64 = 2_500;
    bytes as u64 / BYTES_PER_MS
}

impl Plane {
    /// For so long everybody goes on waiting at present once the time is over: a million members of a set are some
    /// seconds on their way.
    pub(in crate::replication) fn respite(&self) -> Duration {
        Duration::from_millis(travel_ms(self.most_unacknowledged_bytes()))
    }

    /// The measured round trip to a peer with a quarter to spare, in microseconds. Zero on a LAN.
    pub(super) fn round_trip_us(&self, to: NodeIndex) -> u64 {
        self.view.condition(to).timing.round_trip_ms * 1_250
    }

    /// A read that waits longer than this for a peer asks another owner. It is the round trip to that peer, plus the
    /// 99th percentile of the time that the promptest peer needs beyond its own round trip.
    fn patience_us(&self, to: NodeIndex) -> u64 {
        let links = (0..).map(NodeIndex).zip(self.links()).skip(1);
        let up = links.filter(|(_, link)| link.up);
        let beyond = up.map(|(peer, link)| {
            link.latency
                .p99_us()
                .saturating_sub(self.round_trip_us(peer))
        });
        let beyond_us = beyond.min().unwrap_or(HEDGE_MOST_US);
        self.round_trip_us(to) + beyond_us.clamp(HEDGE_LEAST_US, HEDGE_MOST_US)
    }

    /// Does a peer keep this read waiting for longer than it may? Its time begins when the question leaves:
    /// how long the pass itself has run, over large values or many keys, is none of its fault.
    pub(super) fn is_kept_waiting(&self, to: NodeIndex, number: u64) -> bool {
        let left = self.link_of(to).and_then(|link| link.reads.left(number));
        left.is_some_and(|(at_us, questions)| {
            let waited_us = self.node.mono_us().saturating_sub(at_us);
            // Most are answered before it is looked up how patient to be.
            waited_us > HEDGE_LEAST_US && waited_us > self.patience_us(to) + questions * QUESTION_US
        })
    }

    /// When it is to be looked next whether one of these reads is kept waiting so, in microseconds.
    pub(in crate::replication) fn hedges_from_us(
        &self,
        asked: impl Iterator<Item = (NodeIndex, u64)>,
    ) -> Option<u64> {
        let each = asked.map(|(to, number)| {
            let left = self.link_of(to).and_then(|link| link.reads.left(number));
            let (at_us, questions) = left.unwrap_or((self.pass_us, 0));
            if self.pass_us < at_us + HEDGE_LEAST_US {
                at_us + HEDGE_LEAST_US
            } else {
                at_us + self.patience_us(to) + questions * QUESTION_US
            }
        });
        each.min()
    }

    /// Nobody waits for these answers any more. One that is neither taken nor forgotten keeps all behind it in memory, and
    /// is counted among the questions that a peer has yet to answer.
    pub(in crate::replication) fn forget_reads(
        &mut self,
        asked: &mut SmallVec<[(NodeIndex, u64); 2]>,
    ) {
        for (to, number) in asked.drain(..) {
            self.link(to).reads.forget(number);
        }
    }

    /// Something has come from a peer. `amid`: of a long frame, with more to follow.
    pub fn grew(&mut self, to: NodeIndex, amid: bool) {
        let grew_us = amid.then(|| self.node.mono_us());
        self.link(to).grew_us = grew_us;
    }

    /// Is a long frame of a peer on its way? Nobody who waits for that peer's answer gives up meanwhile.
    pub(in crate::replication) fn is_growing(&self, to: NodeIndex) -> bool {
        let grew_us = self.link_of(to).and_then(|link| link.grew_us);
        grew_us.is_some_and(|at_us| self.node.mono_us() < at_us + GROWS_WITHIN_US)
    }

    /// Takes the answer to a forwarded command. `last`: the caller's time is up.
    pub(crate) fn take_answer(
        &mut self,
        to: NodeIndex,
        number: u64,
        last: bool,
    ) -> Standing<Answered> {
        let is_given_up = last || !self.link(to).commands.is_waiting(number);
        if is_given_up && self.is_held(to, number) {
            return Standing::Waiting;
        }
        self.link(to).commands.take(number, last)
    }

    /// Whether this is an unanswered write that the peer may still begin. Its client must not get an error yet.
    pub(crate) fn is_held(&self, to: NodeIndex, number: u64) -> bool {
        let link = self.link_of(to);
        link.is_some_and(|link| link.commands.is_held(number, || self.node.mono_us()))
    }
}
