//! Retries a request that cannot run now, because too few nodes are reachable or one is too far behind.
//!
//! Such a state often ends within the timeout. Once a request has waited in vain, later ones fail at once, so that the
//! clients of an isolated node do not pile up.

use super::Router;
use super::quorum::OVERLOAD;
use crate::commands::CommandError;
use crate::commands::elsewhere::Routed;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::data_plane::DataPlane;
use crate::replication::pipeline::Waits;
use crate::session::{ReplyMode, Session};
use crate::types::Writes;

const NO_SEAT: CommandError = CommandError::text(
    "CLUSTERDOWN no node that keeps this key can be reached; nothing was written",
);
const NO_ZONE_SEAT: CommandError = CommandError::text(
    "CLUSTERDOWN WRITES LOCAL needs a reachable owner of this key in this zone; nothing was written",
);

/// Requests wait again after this long without a rejection, or as soon as a node returns.
const FAIL_FAST_US: u64 = 10_000_000;

/// A forwarded read is retried only with this much time left, apart from two round trips. The client then gets the
/// owner's error, and not that of an unanswered request.
const LAST_TRY_MS: u64 = 50;

impl DataPlane {
    /// Notes that a request has been rejected. For `FAIL_FAST_US`, others that cannot run are then rejected at once.
    pub(in crate::replication) fn fail_fast(&mut self) {
        self.fails_fast_until_us = self.node.mono_us() + FAIL_FAST_US;
    }

    /// Decides whether a read that found fewer than R copies runs again.
    ///
    /// A read waits for one node, or for a connection. In a wider outage it fails at once, so that its client can turn
    /// to another node or a lower R.
    #[cold]
    pub(crate) fn try_read_again(&mut self, timed_out: bool) -> bool {
        let nodes = self.view.nodes.iter();
        let down = nodes.filter(|it| it.linked && !it.reachable).count();
        let is_over = timed_out || self.batch_us < self.reads_fail_fast_until_us;
        if is_over && down == 1 {
            self.reads_fail_fast_until_us = self.node.mono_us() + FAIL_FAST_US;
        }
        !is_over && down <= 1
    }
}

impl Router<'_> {
    /// Lets the router postpone a request instead of rejecting it. The caller must retry the postponed requests.
    #[must_use]
    pub(crate) fn allow_postponing(mut self) -> Self {
        self.batch.may_postpone = true;
        self
    }

    /// Whether too little time is left to forward the current read once more after this attempt.
    #[inline]
    pub(super) fn is_last_try(&self, to: NodeIndex) -> bool {
        let round_trip_ms = || self.plane.view.condition(to).timing.round_trip_ms;
        !self.batch.may_postpone
            || self.hop.left_ms != u64::MAX && self.hop.left_ms < LAST_TRY_MS + 2 * round_trip_ms()
    }

    /// Postpones or rejects a request with a key for which no node is reachable.
    #[cold]
    pub(super) fn wait_for_owner(&mut self, session: &Session) -> Routed {
        let error = match self.command.places.writes() {
            Writes::Global => NO_SEAT,
            Writes::Local => NO_ZONE_SEAT,
        };
        let routed = self.retry_or_reject(session, error);
        if self.command.places.must_split && matches!(routed, Routed::Sent) {
            // A transaction may use undeclared keys, so no later write may run before it. No partition means all.
            self.pending.order.postpone(&[]);
        }
        routed
    }

    /// Postpones a request that cannot run now, hands it back to its entry node, or rejects it.
    #[cold]
    pub(super) fn retry_or_reject(&mut self, session: &Session, error: CommandError) -> Routed {
        // The seat's error must reach the entry node before its timeout.
        let has_time =
            !self.hop.is_from_peer() || self.hop.left_ms > self.plane.view.request_timeout_ms / 4;
        let fails_fast = self.plane.batch_us < self.plane.fails_fast_until_us;
        if !self.batch.may_postpone || !has_time || fails_fast {
            self.plane.node.stats.peers.failed(&error.to_string());
            // No event marks the end of an overload, so its rejections must not prolong this state.
            if !fails_fast || error != OVERLOAD {
                self.plane.fail_fast();
            }
            return Routed::Refused(error);
        }
        self.postpone(session, error.to_string())
    }

    /// Retries a request until its timeout, and then fails it with `error`. A forwarded one goes back to its entry
    /// node. `Routed::Sent` only tells dispatch that the reply comes later.
    pub(super) fn postpone(&mut self, session: &Session, error: String) -> Routed {
        if self.hop.is_from_peer() {
            return self.hand_back();
        }
        self.pending.order.postpone(&self.command.places.partitions);
        self.push(Waits::TooFewNodes {
            error,
            silent: !matches!(session.reply_mode, ReplyMode::On | ReplyMode::SkipNext),
        });
        Routed::Sent
    }
}
