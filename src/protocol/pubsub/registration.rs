//! A node's *registration* as a publisher, and what its peers conclude from it.
//!
//! Behind a load balancer, a node acknowledges a message only once a *quorum* of its peers knows of it. So while it is
//! silent, the other peers can *vouch* that it has acknowledged nothing new, and its failure need not close
//! subscribers. A transaction's writes are visible before its messages exist, so the node also registers before it runs
//! one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Position, Wanted};
use crate::types::{Actor, ColdSort as _, NodeId};
use crate::version::wire::codec::wire_struct;

/// A node stays registered for this long after a message, so that short connections need not register again.
const LINGER_US: u64 = 1_000_000;

/// A poll that also asks about other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Poll {
    pub wanted: Option<Wanted>,
    /// The nodes that have not answered the sender.
    pub silent: Vec<NodeId>,
}

/// What a peer adds to its page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// How many peers know of each message that it acknowledges.
    pub(super) quorum: u8,
    pub(super) has_publishers: bool,
    /// It has begun to stop, and its clients may have moved already.
    pub(super) is_stopping: bool,
    /// The time since a write without its messages could last take effect.
    pub(super) doubt_age_us: Option<u64>,
    pub(super) last_messages: Vec<LastMessage>,
}

/// The last message of a silent node that a peer knows of, and for how long it has known it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastMessage {
    pub(super) node: NodeId,
    pub(super) known: Option<(Position, u64)>,
}

wire_struct!(Poll { wanted, silent });
wire_struct!(Report {
    quorum,
    has_publishers,
    is_stopping,
    doubt_age_us,
    last_messages
});
wire_struct!(LastMessage { node, known });

/// This node's own registration.
#[derive(Debug, Default)]
pub struct Registration {
    /// The connections that have published, or may have.
    clients: BTreeSet<u64>,
    active_us: Option<u64>,
    /// A quorum has had a message since this node last had no publishers.
    is_confirmed: bool,
    /// When the last transaction that may have messages began.
    pub transaction_us: u64,
    /// When a write whose messages were dropped could last take effect.
    pub doubt_us: Option<u64>,
}

impl Registration {
    fn has_publishers(&self, now_us: u64) -> bool {
        !self.clients.is_empty() || self.active_us.is_some_and(|it| now_us < it + LINGER_US)
    }

    pub fn is_registered(&self, now_us: u64) -> bool {
        self.is_confirmed && self.has_publishers(now_us)
    }

    /// Records that this node publishes, or is about to. Returns whether it is registered.
    pub fn renew(&mut self, client: Option<u64>, now_us: u64) -> bool {
        self.is_confirmed = self.is_registered(now_us);
        self.active_us = Some(now_us);
        self.clients.extend(client);
        self.is_confirmed
    }

    pub fn confirm(&mut self) {
        self.is_confirmed = true;
    }

    pub fn has_client(&self, client: u64) -> bool {
        self.clients.contains(&client)
    }

    pub fn retain_clients(&mut self, is_connected: impl Fn(u64) -> bool) {
        self.clients.retain(|client| is_connected(*client));
    }

    pub fn report(
        &self,
        quorum: u8,
        is_stopping: bool,
        last_messages: Vec<LastMessage>,
        now_us: u64,
    ) -> Report {
        Report {
            quorum,
            has_publishers: self.has_publishers(now_us),
            is_stopping,
            doubt_age_us: self.doubt_us.map(|it| now_us - it),
            last_messages,
        }
    }
}

/// What an inbox knows of one peer's registration. Unless stated otherwise, times are those of its running clock.
#[derive(Debug, Default)]
pub(super) struct Vouching {
    /// The peer's quorum by this node's settings, and by its own last report.
    pub(super) expected_quorum: u8,
    reported_quorum: Option<u8>,
    /// It had publishers while the present subscribers listened.
    pub(super) has_publishers: bool,
    /// Its last report to those subscribers showed that it serves clients.
    is_serving: bool,
    /// When it last reported, on the running clock and on the monotonic one.
    pub(super) reported_us: u64,
    pub(super) reported_mono_us: u64,
    /// For each other peer, the last poll at which it knew of no message that this node lacks.
    vouchers: BTreeMap<NodeId, u64>,
    /// It had acknowledged no such message by this time.
    vouched_us: Option<u64>,
    /// Its next incarnation, and when that first answered.
    successor: Option<(Actor, u64)>,
}

impl Vouching {
    pub(super) fn new(running_us: u64) -> Self {
        Self {
            reported_us: running_us,
            ..Self::default()
        }
    }

    fn quorum(&self) -> u8 {
        self.expected_quorum
            .min(self.reported_quorum.unwrap_or(u8::MAX))
    }

    /// Whether the peer registers its messages. Otherwise only it can confirm them.
    pub(super) fn is_on(&self) -> bool {
        self.quorum() > 0
    }

    pub(super) fn vouched_us(&self) -> Option<u64> {
        self.vouched_us.filter(|_| self.is_on())
    }

    /// Starts afresh for new subscribers.
    pub(super) fn reset(&mut self) {
        (self.has_publishers, self.is_serving) = (false, false);
        self.vouchers.clear();
        self.vouched_us = None;
    }

    pub(super) fn reported(&mut self, report: &Report, running_us: u64, now_us: u64) {
        // Subscribers that have come from a stopping peer have been closed with its publishers already.
        let has_publishers = if report.is_stopping {
            self.has_publishers
        } else {
            report.has_publishers
        };
        *self = Self {
            expected_quorum: self.expected_quorum,
            reported_quorum: Some(report.quorum),
            has_publishers,
            is_serving: !report.is_stopping,
            reported_us: running_us,
            reported_mono_us: now_us,
            ..Self::default()
        };
    }

    /// The peer has sent a message.
    pub(super) fn pushed(&mut self) {
        self.has_publishers |= self.is_serving;
        self.vouched_us = None;
    }

    /// Counts the word of `voucher`. `others` are all nodes but the peer and this one. Returns the new `vouched_us`.
    pub(super) fn vouch(
        &mut self,
        voucher: NodeId,
        polled_us: u64,
        others: &[NodeId],
    ) -> Option<u64> {
        self.vouchers.insert(voucher, polled_us);
        // A message can escape notice only if a whole quorum is unheard.
        let mut times: Vec<_> = others.iter().map(|it| self.vouchers.get(it)).collect();
        times.cold_sort();
        let last_of_quorum = usize::from(self.quorum()).checked_sub(1)?;
        self.vouched_us = times.get(last_of_quorum).copied().flatten().copied();
        self.vouched_us
    }

    /// Notes an answer of the peer's next incarnation. Returns the time of its first one.
    pub(super) fn note_successor(&mut self, actor: Actor, running_us: u64) -> u64 {
        self.successor.take_if(|(known, _)| *known != actor);
        self.successor.get_or_insert((actor, running_us)).1
    }

    /// Whether the others have vouched for all incarnations before this one.
    pub(super) fn covers_predecessors(&self, actor: Actor) -> bool {
        self.successor
            .is_some_and(|(known, since_us)| known == actor && self.vouched_us() > Some(since_us))
    }
}
