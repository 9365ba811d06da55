//! Errors that a client does not get, because its connection closes instead.
//!
//! An application for Redis expects that a server can vanish, but not the errors of a cluster. `client.unknown_outcome`
//! and `client.when_cut_off` turn the one into the other. `Socket::reply` applies them to the finished replies,
//! so they cover every path of a request.

use std::time::Duration;

use crate::node::Node;
use crate::node::clients::isolation::{Fault, closing_fault};
use crate::resp::{ErrorCode, reply_length};
use crate::session::ClientHandle;

/// Many clients reconnect at once, a few times. This pause keeps them from using up their attempts before the load
/// balancer has noticed the fault.
pub(super) const CLOSE_DELAY: Duration = Duration::from_millis(250);

/// Drops the first withheld error and all later replies. If there is one, the caller must close the connection after
/// the returned delay. `has_waited`: some reply has depended on other nodes or on a failed commit.
#[inline]
pub(super) fn cut_replies(
    node: &Node,
    client: &ClientHandle,
    output: &mut Vec<u8>,
    has_waited: bool,
) -> Option<Duration> {
    let fault = closing_fault(node, client);
    let withheld = Withheld {
        refusals: fault.is_some(),
        transient_refusals: fault.is_some()
            || has_waited && node.steering.isolation.closes_silently(client),
        unknown_outcomes: fault == Some(Fault::Own)
            || has_waited && node.config.load().client.closes_on_unknown_outcome,
    };
    if !withheld.transient_refusals && !withheld.unknown_outcomes {
        return None;
    }
    let kept = withheld.first_in(output)?;
    tracing::trace!(replies = %output.get(kept..)?.escape_ascii(), "withholding an error");
    output.truncate(kept);
    Some(fault.map_or(Duration::ZERO, |_| CLOSE_DELAY))
}

#[derive(Clone, Copy)]
struct Withheld {
    /// Requests on keys without a quorum. That can last, and a client would then reconnect for ever.
    refusals: bool,
    /// TRYAGAIN. A stalled disk or an overload can cause it without any fault that this node detects.
    transient_refusals: bool,
    unknown_outcomes: bool,
}

impl Withheld {
    /// The position of the first withheld reply.
    fn first_in(self, output: &[u8]) -> Option<usize> {
        let mut left = output;
        loop {
            let (reply, rest) = left.split_at_checked(reply_length(left)?)?;
            if self.covers(reply) {
                return Some(output.len() - left.len());
            }
            left = rest;
        }
    }

    fn covers(self, reply: &[u8]) -> bool {
        // Administrative commands and scripts use the same codes, but not these words.
        let is_refusal = || String::from_utf8_lossy(reply).contains("; nothing was written");
        match ErrorCode::of_reply(reply) {
            Some(ErrorCode::NoWriteQuorum) => self.unknown_outcomes,
            Some(ErrorCode::NoReadQuorum) => self.refusals,
            Some(ErrorCode::ClusterDown) => self.refusals && is_refusal(),
            Some(ErrorCode::TryAgain) => self.transient_refusals && is_refusal(),
            _ => false,
        }
    }
}
