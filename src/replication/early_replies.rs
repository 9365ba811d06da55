//! Answers a forwarded write after one round trip, if the client's node (the *entry node*) is an owner and W is 2.
//!
//! The seat reports that it has logged the write, which is the first of the two copies. The entry node's own copy is
//! the second, if it is *clean* (`Holding::Clean`). The reply arrives with that copy, in its receipt. The report costs
//! an extra message, so the seat sends it only if it has a high-latency link.
//!
//! A *receipt* is the reply of a forwarded write, which the seat sends to the replicas with the write. A copy is clean
//! if the replica has committed it, and has seen no sign of another seat or of a later sibling.

use super::codec::framing::put_extended;
use super::codec::{Outcome, put_answer};
use super::link::in_flight::Answered;
use super::link::request_age::CLOCK;
use super::pipeline::Waits;
use super::quorum::write::Copies;
use super::{DataPlane, ForwardedRequest, PendingReplies};
use crate::node::replication::routing_table::{NodeIndex, RoutingTable};
use crate::peer::FrameKind;
use crate::protocol::receipts::RequestId;
use crate::types::NodeId;

/// The round-trip time from which a link counts as *long*. A shorter one may not gain: if the copy arrives at another
/// worker, the waiting worker notices it only with its next frame or its 10 ms tick.
const LONG_MS: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct EarlyReplies {
    pub(super) has_long_links: bool,
    /// Unanswered writes that their seats have logged.
    pub(super) logged: Vec<(NodeIndex, RequestId)>,
}

impl EarlyReplies {
    /// Takes the round-trip times from a new routing table.
    pub(super) fn adopt(&mut self, routing: &RoutingTable) {
        let mut nodes = routing.nodes.iter();
        self.has_long_links = nodes.any(|it| it.condition.timing.round_trip_ms >= LONG_MS);
    }
}

impl DataPlane {
    /// Whether some peer is far enough away for early replies.
    #[inline]
    pub(crate) fn has_long_links(&self) -> bool {
        self.early.has_long_links
    }

    /// At the seat: encodes which writes of a committed batch need only the copy of the peer that sent them.
    pub(crate) fn put_logged(
        &self,
        peer: NodeId,
        pending: &PendingReplies,
        requests: &[ForwardedRequest],
        out: &mut Vec<u8>,
    ) {
        let peer = self.view.index_of(peer);
        let goes_to_peer = |copies: &Copies| copies.sent.iter().any(|(to, _)| Some(*to) == peer);
        let mut body = Vec::new();
        for item in &pending.items {
            // The peer's copy must complete the quorum, and the peer must be the entry node and get a receipt. In a
            // batch of forwarded requests, `asked_from` is the request's index. A request gets a receipt if it has an
            // ID, and comes from its entry node unless it was `passed_on`.
            if let Waits::Written { copies, wanted } = &item.waits
                && (wanted.w, wanted.dw) == (2, 0)
                && copies.iter().all(goes_to_peer)
                && let Some(request) = requests.get(item.span.asked_from)
                && request.id.is_some()
                && !request.passed_on
            {
                put_answer(&mut body, request.number, Outcome::Logged, &[]);
            }
        }
        if !body.is_empty() {
            let clock = self.node.mono_us().to_le_bytes();
            let extensions = &[(CLOCK, clock.as_slice())];
            let put_body = |out: &mut Vec<u8>| out.append(&mut body);
            put_extended(&self.header(), FrameKind::ANSWER, extensions, out, put_body);
        }
    }

    /// At the entry node: answers the logged writes of which this node has a clean copy by now.
    #[inline]
    pub(super) fn answer_early(&mut self) {
        if self.early.logged.is_empty() {
            return;
        }
        let mut logged = std::mem::take(&mut self.early.logged);
        logged.retain(|&(seat, id)| {
            if let Some(reply) = self.node.replication.receipts.take_early(id) {
                self.link(seat)
                    .store_answer(id.number, Answered::Reply(reply.into_vec().into()));
            }
            // The write stays listed until it has ended, through this reply or in any other way.
            self.link(seat).commands.is_waiting(id.number)
        });
        self.early.logged = logged;
    }
}
