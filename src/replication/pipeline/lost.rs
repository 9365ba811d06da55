//! Recovers the replies of *lost writes*: forwarded writes that the seat never answered.
//!
//! The seat sends a *receipt*, which holds the reply, to the other owners with each forwarded write. If the answer is
//! lost, the entry node (`server/retry.rs`) takes `lost_writes`, asks the owners about them, and gives the
//! findings to `PendingReplies::recover`. See `protocol::receipts`.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use super::{PendingReplies, SavedSession, Settled, Span, Waits};
use crate::membership::Capability;
use crate::node::WriteBatch;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::transaction::own_actor;
use crate::protocol::receipts::{NO_REPLY, Receipt, Repeat, RequestId};
use crate::replication::data_plane::DataPlane;
use crate::types::{Hlc, PartitionId};

/// What the entry node needs in order to ask about a forwarded write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tracer {
    pub(crate) id: RequestId,
    /// The hybrid time at which the write was queued for the seat. `sent_us` is on the monotonic clock.
    pub(crate) sent: Hlc,
    pub(crate) sent_us: u64,
}

/// A forwarded write whose answer will never come.
#[derive(Debug)]
pub(crate) struct LostWrite {
    pub(crate) seat: NodeIndex,
    pub(crate) tracer: Tracer,
    pub(crate) partitions: Vec<PartitionId>,
}

/// What the owners know of a lost write.
#[derive(Clone, Debug)]
pub(crate) enum Finding {
    /// The write succeeded with this reply.
    Reply(Vec<u8>),
    /// No owner reported a trace of the write, so it may be repeatable. `has_crashed` refers to the seat.
    Untraced { has_crashed: bool, repeat: Repeat },
    /// The outcome stays unknown, so the client gets `NOQUORUM`.
    Unknown,
}

impl DataPlane {
    /// The tracer of a request that has just been queued. `None`: some member does not support receipts.
    #[inline]
    pub(in crate::replication) fn start_tracer(
        &mut self,
        to: NodeIndex,
        number: u64,
    ) -> Option<Tracer> {
        if !self.view.supports(Capability::Replies) {
            return None;
        }
        let origin = self.link_of(to).and_then(|link| link.origin);
        Some(Tracer {
            id: RequestId {
                origin: origin.unwrap_or_else(|| self.name_link(to)),
                number,
            },
            sent: self.node.keyspace.clock.last(),
            sent_us: self.batch_us,
        })
    }

    #[cold]
    fn name_link(&mut self, to: NodeIndex) -> u64 {
        let receipts = &self.node.replication.receipts;
        let origin = receipts.new_origin(own_actor(&self.node.keyspace));
        *self.link(to).origin.insert(origin)
    }

    /// The error for a forwarded write whose outcome stays unknown.
    pub(crate) fn unknown_outcome(&self) -> String {
        format!(
            "NOQUORUM W={} not met (acked 0); the write may still become visible",
            self.view.w
        )
    }
}

impl PendingReplies {
    /// At the seat: queues a receipt for each node that gets the operations of the request that has just run. `index`
    /// identifies the request, and equals `asked_from` of its span.
    #[inline]
    pub(crate) fn issue_receipt(
        &self,
        write_batch: &mut WriteBatch,
        index: usize,
        id: RequestId,
        reply: &[u8],
    ) {
        let (Some(item), Some(fanout)) = (self.items.last(), &mut write_batch.fanout) else {
            return;
        };
        let (Waits::Written { copies, wanted }, true) =
            (&item.waits, item.span.asked_from == index)
        else {
            return;
        };
        // Receipts cannot confirm an fsync, a published message or the quorum of a second layout.
        let is_final = wanted.dw == 0
            && self.pushes.is_empty()
            && self.registering.is_none()
            && copies.iter().all(|one| one.shares.is_none());
        let w = if is_final { wanted.w } else { NO_REPLY };
        for (to, last) in copies.iter().flat_map(|one| &one.sent) {
            let batch = fanout.batch(*to);
            // One receipt for each node, however many partitions it gets.
            if batch.last == *last {
                Receipt { id, w, reply }.encode(&mut batch.receipts);
            }
        }
    }

    #[inline]
    pub(crate) fn has_lost_writes(&self) -> bool {
        !self.lost.is_empty()
    }

    /// The lost writes of a settled batch, in order.
    pub(crate) fn lost_writes(&self) -> Vec<LostWrite> {
        let items = self.lost.iter().filter_map(|index| self.items.get(*index));
        let lost = items.filter_map(|item| match &item.waits {
            Waits::Sent(sent) => Some(LostWrite {
                seat: sent.to,
                tracer: sent.tracer?,
                partitions: sent.partitions.to_vec(),
            }),
            _ => None,
        });
        lost.collect()
    }

    /// Replaces the error of each lost write with its reply or a retry, if its finding allows that. `may_repeat` says
    /// whether a request is safe to run twice. Its last argument is whether the seat has crashed.
    pub(crate) fn recover(
        &mut self,
        plane: &DataPlane,
        mut findings: Vec<Finding>,
        may_repeat: impl Fn(Span, &SavedSession, bool) -> bool,
    ) {
        debug_assert_eq!(findings.len(), self.lost.len());
        let stats = &plane.node.stats;
        // The partitions in which a later write of the pipeline has run, or may have reached an owner.
        let mut overtaken: BTreeSet<PartitionId> = BTreeSet::new();
        let all = self.items.iter_mut().zip(&mut self.settled).enumerate();
        // Newest first, because a repeat must not run after a later write of its partition.
        for (index, (item, settled)) in all.rev() {
            let Waits::Sent(sent) = &item.waits else {
                continue;
            };
            let finding = self
                .lost
                .pop_if(|lost| *lost == index)
                .and_then(|_| findings.pop());
            // Invariant 9: only a finding lets a lost write run again.
            debug_assert!(finding.is_none() || sent.write && matches!(settled, Settled::Error(_)));
            let is_untraced = matches!(finding, Some(Finding::Untraced { .. }));
            match finding {
                Some(Finding::Reply(reply)) => {
                    stats.peers.recovered.fetch_add(1, Relaxed);
                    *settled = Settled::Reply(reply.into());
                }
                Some(Finding::Untraced {
                    has_crashed,
                    repeat,
                }) if item.asked.repeat.is_none()
                    && !sent.partitions.iter().any(|at| overtaken.contains(at))
                    && may_repeat(item.span, &item.asked, has_crashed) =>
                {
                    stats.peers.repeated.fetch_add(1, Relaxed);
                    (item.asked.repeat, *settled) = (Some(Box::new(repeat)), Settled::Retry);
                }
                Some(_) => stats.unmet(&plane.unknown_outcome()),
                None => {}
            }
            if matches!(settled, Settled::Reply(_))
                || sent.write && !is_untraced && *settled != Settled::Retry
            {
                overtaken.extend(&sent.partitions);
            }
        }
    }
}

/// Turns any error of a repeated write into an unknown outcome. The error must not claim that nothing was written,
/// because the first run may still become visible.
#[cold]
pub(super) fn mask_repeat_error(plane: &DataPlane, settled: Settled) -> Settled {
    match settled {
        Settled::Reply(reply) if !reply.starts_with(b"-") => Settled::Reply(reply),
        Settled::Reply(_) | Settled::Error(_) => Settled::Error(plane.unknown_outcome()),
        other => other,
    }
}
