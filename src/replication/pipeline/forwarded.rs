//! Turns a peer's answer to a forwarded command, or the lack of one, into the outcome for the client.
//!
//! | What has happened | Outcome |
//! |---|---|
//! | The peer has replied | That reply. A read with a witness runs again if their digests differ |
//! | The peer has refused it, or it never left | A retry, because nothing was written |
//! | A read is lost | A retry, unless a later write of the pipeline may have run |
//! | A write is lost | An unknown outcome, which `lost.rs` may still resolve |
//!
//! Once the time is up, an error takes the place of each retry.
//!
//! A request is *lost* if it was sent and no answer will come. A *witness* is a second owner that this node asks for
//! its *digest*, a hash of the key's versions, to confirm the seat's reply. A *receipt* is the copy of a write's reply
//! that the seat sends to the other owners.

use smallvec::SmallVec;

use super::lost::Tracer;
use super::{Order, Overtime, PendingReplies, Settled, Waits};
use crate::engine::replication::routing_table::NodeIndex;
use crate::protocol::transaction::error::{SEAT_MOVING, UNREACHABLE};
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::{Answered, Status};
use crate::replication::quorum::witness::Witness;
use crate::resp::{ErrorCode, Gathered};
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{Database, PartitionId};

const BUSY: &str = "TRYAGAIN the node that keeps this key is overloaded; nothing was written";

/// A request that another node runs.
#[derive(Debug)]
pub struct Sent {
    pub to: NodeIndex,
    /// Its number on the link to that node.
    pub number: u64,
    pub write: bool,
    /// A read that lacks its quorum on that node is not forwarded again.
    pub is_last_try: bool,
    /// Set for a write that gets a receipt.
    pub tracer: Option<Tracer>,
    /// Set for a read that this node confirms itself.
    pub witness: Option<Witness>,
    /// The partitions of its keys. Empty if the request addresses that node, seat or not.
    pub partitions: SmallVec<PartitionId, 4>,
    /// The client wants no reply (CLIENT REPLY OFF or SKIP).
    pub silent: bool,
}

impl Sent {
    /// Returns the outcome, or `None` while an answer may still come. An EXEC goes to the seat even if it only reads.
    /// `is_lost` is set for a write of unknown outcome that may have a receipt.
    pub(super) fn advance(
        &mut self,
        plane: &mut DataPlane,
        order: &Order,
        overtime: &mut Overtime,
        is_exec: bool,
        timed_out: bool,
        is_lost: &mut bool,
    ) -> Option<Settled> {
        let (write, partitions) = (self.write, &self.partitions);
        // Nothing times out while a large frame is still arriving from the peer.
        let mut timed_out = timed_out && !plane.is_growing(self.to);
        // The seat's reply stays on the link until its witness has answered or is late.
        let is_needed = !timed_out && self.needed_witness(plane).is_some();
        if is_needed
            && self
                .witness
                .as_mut()
                .is_some_and(|it| it.keep_waiting(plane))
        {
            return None;
        }
        let answer = plane.take_answer(self.to, self.number, timed_out);
        if matches!(answer, Status::Answered(Answered::NotSeat | Answered::Busy)) {
            // A peer that refuses a request after a long wait has used up its time, so the retry may get more.
            overtime.note_refusal(plane);
            timed_out &= !overtime.is_renewed();
        }
        // The request to the witness ends with the one to the seat, whether or not its digest is needed.
        let witness = self.witness.filter(|_| !matches!(answer, Status::Waiting));
        let witness_digest = witness.and_then(|it| it.finish(plane));
        Some(match answer {
            Status::Waiting => return None,
            Status::Answered(Answered::Unconfirmed { reply, digest }) => {
                inject!(Bug::WitnessIsIgnored, witness_digest = Some(digest));
                if witness_digest == Some(digest) {
                    Settled::Reply(reply)
                } else {
                    Settled::Stale
                }
            }
            Status::Answered(Answered::Reply(reply)) => {
                let lacks_quorum = || ErrorCode::of_reply(&reply) == Some(ErrorCode::NoReadQuorum);
                if !write && lacks_quorum() && self.try_reroute_read(plane, order, timed_out) {
                    return Some(Settled::Retry);
                }
                Settled::Reply(reply)
            }
            Status::Answered(Answered::NotSeat) if timed_out => Settled::Error(SEAT_MOVING.into()),
            Status::Answered(Answered::NotSeat) => {
                // Remember that the peer is not the seat. A plain read or a command on local keys does not show that,
                // because it need not have gone to the partition's seat.
                if let Some(first) = partitions.first().filter(|_| write || is_exec)
                    && !order.is_in_zone(*first)
                {
                    plane.note_seat_refusal(*first, self.to);
                }
                // Before a forwarded write, `Retry` would rerun only this read. `Stale` takes the later reads along
                // (`Order::adjust_forwarded`), which is safe because that write has not run.
                if !write && self.precedes_returned_write(plane, order) {
                    return Some(Settled::Stale);
                }
                Settled::Retry
            }
            // A request for one particular node has no other route.
            Status::Unsent if partitions.is_empty() && !timed_out => Settled::Unsent,
            Status::Unsent | Status::Answered(Answered::Busy) if !timed_out => Settled::Retry,
            Status::Unsent => Settled::Error(UNREACHABLE.into()),
            Status::Answered(Answered::Busy) => Settled::Error(BUSY.into()),
            Status::Lost if write && !timed_out && is_injected(Bug::ForwardIsRepeated) => {
                Settled::Retry
            }
            Status::Lost if write => {
                *is_lost = self.tracer.is_some();
                Settled::Error(plane.unknown_outcome())
            }
            // Do not retry a read if a later write may have run, because the read would see that write.
            Status::Lost if !timed_out && !order.is_overtaken(self.number, partitions) => {
                Settled::Retry
            }
            Status::Lost => Settled::Error(format!(
                "CLUSTERDOWN R={} not met (answered 0)",
                plane.routing.r
            )),
        })
    }

    /// The witness, once the seat has given a reply that needs it.
    #[inline]
    pub(in crate::replication) fn needed_witness(&self, plane: &DataPlane) -> Option<Witness> {
        let answer = || plane.links.get(self.to)?.commands.peek(self.number);
        self.witness
            .filter(|_| matches!(answer(), Some(Answered::Unconfirmed { .. })))
    }

    /// Whether the seat has handed back the later writes too. The reads before them can then run again.
    #[cold]
    fn precedes_returned_write(&self, plane: &DataPlane, order: &Order) -> bool {
        let write = order.last_write(&self.partitions);
        let link = plane.links.get(self.to);
        let answer = link.and_then(|it| it.commands.peek(write));
        write > self.number && matches!(answer, Some(Answered::NotSeat))
    }

    /// Decides whether a read for which the peer found fewer than R copies is routed again, and makes reads prefer
    /// other owners. A peer that has just returned can be reachable from here before it reaches them.
    #[cold]
    fn try_reroute_read(&self, plane: &mut DataPlane, order: &Order, timed_out: bool) -> bool {
        /// Several rounds of probes, in which the peer can find the other owners.
        const AVOID_US: u64 = 1_000_000;
        let is_rerouted = !self.partitions.is_empty()
            && !order.is_overtaken(self.number, &self.partitions)
            && plane.try_read_again(timed_out || self.is_last_try);
        if is_rerouted {
            plane.links.get_mut(self.to).lacks_quorum_until_us = plane.node.mono_us() + AVOID_US;
        }
        is_rerouted
    }
}

impl PendingReplies {
    /// Returns the database to restore if the last request, which ends at `asked_to`, is a forwarded EXEC that
    /// apparently did not run. A SELECT inside it must then have no effect.
    pub fn not_chosen(&self, asked_to: usize) -> Option<Database> {
        let (item, settled) = self.items.last().zip(self.settled.last())?;
        let was_sent = matches!(item.waits, Waits::Sent(_) | Waits::TooFewNodes { .. })
            && item.asked.unit.is_some();
        let is_last = item.span.asked_to == asked_to;
        let is_refused = match settled {
            // An EXEC that has run replies with an array. `*-1` is the null array of a failed WATCH.
            Settled::Reply(reply) => !reply.starts_with(b"*") || reply.starts_with(b"*-"),
            Settled::Error(_) => true,
            Settled::Final | Settled::Stale | Settled::Retry | Settled::Unsent => false,
        };
        (was_sent && is_last && is_refused).then_some(item.asked.database)
    }
}

/// Replaces a reply with an error if the buffered replies of the batch would exceed the output limit.
#[inline]
pub(super) fn bound_reply(settled: Settled, gathered: &mut Gathered) -> Settled {
    match &settled {
        Settled::Reply(reply) => match gathered.admit(reply.len()) {
            Ok(()) => settled,
            Err(error) => Settled::Error(error.to_owned()),
        },
        _ => settled,
    }
}
