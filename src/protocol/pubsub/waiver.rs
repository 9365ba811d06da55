//! Lets publishers go on without a slow node that has no subscribers.
//!
//! Such a node *waives* their wait for a few seconds at a time, and revokes that before it confirms a subscription. It
//! still gets every message. So a lost revocation can make PUBLISH count too few receivers, but loses no message.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::NodeId;

/// How long a waiver counts unless it is renewed.
const TERM_US: u64 = 3_000_000;

/// A node waives only after this long without a subscriber, so that clients which come and go rarely wait.
const QUIET_US: u64 = 60_000_000;

/// What a node must tell its peers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    pub(crate) waives: bool,
    pub(crate) to: BTreeSet<NodeId>,
}

/// The waivers that a node has given and received.
#[derive(Debug, Default)]
pub(crate) struct Waivers {
    /// The peers that have pushed a message.
    publishers: BTreeSet<NodeId>,
    /// The peers that may hold a waiver of this node.
    given: BTreeSet<NodeId>,
    quiet_from_us: u64,
    /// When each peer's waiver ends.
    received: BTreeMap<NodeId, u64>,
}

impl Waivers {
    /// Returns true for a peer's first message.
    pub(crate) fn note_push(&mut self, push: &super::Push) -> bool {
        self.publishers.insert(push.from.node)
    }

    /// Records that a client is subscribed, or wants to be. Returns true if it must wait for a revocation.
    pub(crate) fn note_subscriber(&mut self, now_us: u64) -> bool {
        self.quiet_from_us = now_us + QUIET_US;
        !self.given.is_empty()
    }

    /// The next announcement. Call [`Self::announced`] once the peers have answered or timed out.
    pub(crate) fn announce(
        &mut self,
        is_slow: impl Fn(NodeId) -> bool,
        now_us: u64,
    ) -> Announcement {
        let waives = now_us >= self.quiet_from_us;
        let to = if waives {
            self.publishers
                .iter()
                .copied()
                .filter(|it| is_slow(*it))
                .collect()
        } else {
            self.given.clone()
        };
        self.given.extend(&to);
        Announcement { waives, to }
    }

    pub(crate) fn announced(&mut self, announcement: &Announcement) {
        if !announcement.waives {
            self.given.clear();
        }
    }

    pub(crate) fn receive(&mut self, from: NodeId, waives: bool, now_us: u64) {
        self.received
            .insert(from, if waives { now_us + TERM_US } else { 0 });
    }

    /// The peers for which no message needs to wait.
    pub(crate) fn waiving(&self, now_us: u64) -> impl Iterator<Item = NodeId> {
        let current = self
            .received
            .iter()
            .filter(move |(_, until_us)| now_us < **until_us);
        current.map(|(peer, _)| *peer)
    }
}
