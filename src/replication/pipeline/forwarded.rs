//! The outcome of a forwarded command.

use super::{Order, PendingReplies, Settled, Waits};
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::{Answered, Standing};
use crate::resp::{ErrorCode, MAX_REPLY_BYTES, REPLY_TOO_LONG};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Database, PartitionId};

/// Returns a forwarded command's outcome, or `None` while it may still be answered. `is_unit` marks an EXEC, which goes
/// to the seat even if it only reads. `is_lost` is set for a write of unknown outcome.
pub(super) fn sent(
    plane: &mut DataPlane,
    order: &Order,
    (to, number, is_unit): (NodeIndex, u64, bool),
    (write, partitions): (bool, &[PartitionId]),
    (last, is_lost): (bool, &mut bool),
) -> Option<Settled> {
    match plane.take_answer(to, number, last) {
        Standing::Waiting => None,
        Standing::Answered(Answered::Reply(reply)) => Some(Settled::Reply(reply)),
        Standing::Answered(Answered::NotSeat) if last => Some(Settled::Error(
            "TRYAGAIN the partition is changing its seat; nothing was written".to_owned(),
        )),
        Standing::Answered(Answered::NotSeat) => {
            if let Some(first) = partitions.first().filter(|_| write || is_unit)
                && !order.is_in_zone(*first)
            {
                plane.refused_by_seat(*first);
            }
            Some(Settled::Retry)
        }
        Standing::Unsent if partitions.is_empty() && !last => Some(Settled::Unsent),
        Standing::Unsent | Standing::Answered(Answered::Busy) if !last => Some(Settled::Retry),
        Standing::Unsent => Some(Settled::Error(
            "CLUSTERDOWN the node that keeps this key cannot be reached; nothing was written"
                .to_owned(),
        )),
        Standing::Answered(Answered::Busy) => Some(Settled::Error(
            "TRYAGAIN the node that keeps this key is overloaded; nothing was written".to_owned(),
        )),
        Standing::Lost if write && !last && is_planted(Wrong::ForwardIsRepeated) => {
            Some(Settled::Retry)
        }
        Standing::Lost if write => {
            *is_lost = true;
            Some(Settled::Error(plane.unknown_outcome()))
        }
        // Do not retry a read if a later write may have run, because the read would see that write.
        Standing::Lost if !last && !order.is_overtaken(number, partitions) => Some(Settled::Retry),
        Standing::Lost => Some(Settled::Error(format!(
            "NOQUORUM R={} not met (answered 0)",
            plane.view.r
        ))),
    }
}

/// Whether the peer has replied that it found fewer than R copies.
#[inline]
pub(super) fn lacks_read_quorum(settled: &Settled) -> bool {
    matches!(settled, Settled::Reply(reply) if ErrorCode::of_reply(reply) == Some(ErrorCode::NoReadQuorum))
}

/// Decides whether such a read is routed again, and makes reads prefer other owners. A peer that has just returned can
/// be reachable from here before it reaches them.
#[cold]
pub(super) fn reroutes_read(
    plane: &mut DataPlane,
    order: &Order,
    (to, number): (NodeIndex, u64),
    partitions: &[PartitionId],
    last: bool,
) -> bool {
    /// Several rounds of probes, in which the peer can find the other owners.
    const AVOID_US: u64 = 1_000_000;
    let is_rerouted = !partitions.is_empty()
        && !order.is_overtaken(number, partitions)
        && plane.retries_read(last);
    if is_rerouted {
        let now_us = plane.node.mono_us();
        plane.link(to).lacks_quorum_until_us = now_us + AVOID_US;
    }
    is_rerouted
}

impl PendingReplies {
    /// Returns the database to restore if the last request, which ends at `asked_to`, is a forwarded EXEC that
    /// apparently did not run. A SELECT inside it must then have no effect.
    pub fn not_chosen(&self, asked_to: usize) -> Option<Database> {
        let (item, settled) = self.items.last().zip(self.settled.last())?;
        let was_sent = matches!(item.waits, Waits::Sent { .. } | Waits::TooFewNodes { .. })
            && item.asked.unit.is_some();
        let is_last = item.span.asked_to == asked_to;
        let is_refused = match settled {
            Settled::Reply(reply) => !reply.starts_with(b"*") || reply.starts_with(b"*-"),
            Settled::Error(_) => true,
            Settled::Stands | Settled::Again | Settled::Retry | Settled::Unsent => false,
        };
        (was_sent && is_last && is_refused).then_some(item.asked.database)
    }
}

/// Replaces a reply with an error if the buffered replies of the batch would exceed the output limit.
pub(super) fn bounded(settled: Settled, bytes: &mut usize) -> Settled {
    let Settled::Reply(reply) = &settled else {
        return settled;
    };
    if *bytes + reply.len() > MAX_REPLY_BYTES {
        return Settled::Error(REPLY_TOO_LONG.to_owned());
    }
    *bytes += reply.len();
    settled
}
