//! Recovers the replies of *lost writes*: forwarded writes that the seat never answered.
//!
//! 1. The *entry node*, which has the client's connection, keeps a `Tracer` for each write that it forwards.
//! 2. The seat sends a *receipt*, which holds the reply, to the other owners with the write (`issue_receipt`).
//! 3. If the answer is lost, the write gets a provisional `UNCERTAIN`, and its index joins `PendingReplies::lost`.
//! 4. The entry node (`server/retry.rs`) takes `lost_writes`, and asks the owners for a `LostWriteFinding` about each.
//! 5. `recover` replaces the error with the receipt's reply, or with a *repeat*: a second run of the write.
//!
//! `protocol::receipts` judges the owners' reports.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use super::{PendingReplies, SavedSession, Settled, Span, Waits};
use crate::engine::WriteBatch;
use crate::engine::replication::routing_table::NodeIndex;
use crate::membership::Capability;
use crate::protocol::receipts::{NO_REPLY, Receipt, Repeat, RequestId};
use crate::protocol::seat::Epoch;
use crate::replication::data_plane::DataPlane;
use crate::types::{Hlc, PartitionId};

/// What the entry node needs in order to ask about a forwarded write.
#[derive(Clone, Copy, Debug)]
pub struct Tracer {
    pub id: RequestId,
    /// The hybrid time at which the write was queued for the seat. `sent_us` is on the monotonic clock.
    pub sent: Hlc,
    pub sent_us: u64,
}

/// A forwarded write whose answer will never come.
#[derive(Debug)]
pub struct LostWrite {
    pub seat: NodeIndex,
    pub tracer: Tracer,
    pub partitions: Vec<PartitionId>,
}

/// What the owners know of a lost write.
#[derive(Clone, Debug)]
pub enum LostWriteFinding {
    /// The write succeeded with this reply.
    Reply(Vec<u8>),
    /// No owner reported a trace of the write, so it may be repeatable.
    Untraced(Repeat),
    /// The outcome stays unknown, so the client gets `UNCERTAIN`.
    Unknown,
}

impl DataPlane {
    /// The tracer of a request that has just been queued.
    #[inline]
    pub fn start_tracer(&mut self, to: NodeIndex, number: u64) -> Tracer {
        let origin = self.links.get(to).and_then(|link| link.origin);
        Tracer {
            id: RequestId {
                origin: origin.unwrap_or_else(|| self.name_link(to)),
                number,
            },
            sent: self.node.keyspace.clock.last(),
            sent_us: self.batch_us,
        }
    }

    /// Assigns the link its *origin*, which together with a request's number forms the request ID.
    #[cold]
    fn name_link(&mut self, to: NodeIndex) -> u64 {
        let receipts = &self.node.replication.receipts;
        let origin = receipts.new_origin(self.node.keyspace.incarnation());
        *self.links.get_mut(to).origin.insert(origin)
    }

    /// The error for a forwarded write whose outcome stays unknown.
    pub fn unknown_outcome(&self) -> String {
        format!(
            "UNCERTAIN W={} not met (acked 0); the write may still become visible",
            self.routing.w
        )
    }
}

impl PendingReplies {
    /// At the seat: queues a receipt for each node that gets the operations of the request that has just run. `index`
    /// identifies the request, and equals `asked_from` of its span.
    #[inline]
    pub fn issue_receipt(
        &self,
        write_batch: &mut WriteBatch,
        index: usize,
        id: RequestId,
        reply: &[u8],
    ) {
        let (Some(item), Some(outbox)) = (self.items.last(), &mut write_batch.outbox) else {
            return;
        };
        let (copies, wanted) = match &item.waits {
            Waits::Written { copies, wanted } if item.span.asked_from == index => (copies, wanted),
            // This request waits for no copies. The last item may belong to an earlier one.
            _ => return,
        };
        // Receipts cannot confirm an fsync, a published message or the quorum of a second layout. If the reply waits
        // for one of those, the receipt has `NO_REPLY` in place of W. It then only shows that the write ran, which
        // rules out a repeat.
        let is_final = wanted.dw == 0
            && !self.awaits_messages()
            && copies.iter().all(|one| one.shares.is_none());
        let w = if is_final { wanted.w } else { NO_REPLY };
        // A write carries no epoch, so an owner could take it for one of a later claim. Another seat may have decided
        // in between. The receipt of a decision therefore counts only at an owner that has promised its epoch.
        let routing = &outbox.routing;
        let decided = (wanted.decision)
            .filter(|_| routing.supports(Capability::ReleaseTen))
            .and_then(|it| {
                let (hlc, node) = (it.claim, routing.node(NodeIndex::ME)?.id);
                Some((it.partition, Epoch { hlc, node }))
            });
        for (to, last) in copies.iter().flat_map(|one| &one.sent) {
            let batch = outbox.batch(*to);
            // A node is listed once for each partition. Only its last operation gets the receipt.
            if batch.last == *last {
                Receipt { id, w, reply }.encode(&mut batch.receipts);
                if let Some(decided) = decided
                    && let Err(at) = batch.decided.binary_search_by_key(&decided.0, |it| it.0)
                {
                    batch.decided.insert(at, decided);
                }
            }
        }
    }

    /// Whether the replies also wait for published messages.
    #[inline]
    pub(in crate::replication) fn awaits_messages(&self) -> bool {
        !self.pushes.is_empty() || self.registering.is_some()
    }

    #[inline]
    pub fn has_lost_writes(&self) -> bool {
        !self.lost.is_empty()
    }

    /// The lost writes of a settled batch: one for each index in `self.lost`, in that order. The filters drop nothing,
    /// because only a forwarded write with a tracer is listed there.
    pub fn lost_writes(&self) -> Vec<LostWrite> {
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

    /// Replaces the error of each lost write with its reply or a retry, if its finding allows that.
    ///
    /// `findings` has one entry for each of `lost_writes`, in the same order. `repeat_of` gives the mark for a
    /// request's second run, if that is safe.
    pub fn recover(
        &mut self,
        plane: &DataPlane,
        mut findings: Vec<LostWriteFinding>,
        repeat_of: impl Fn(Span, &SavedSession, &LostWriteFinding) -> Option<Repeat>,
    ) {
        debug_assert_eq!(findings.len(), self.lost.len());
        let stats = &plane.node.stats;
        // The partitions in which a later request of the pipeline has run, or may have.
        let mut overtaken: BTreeSet<PartitionId> = BTreeSet::new();
        let all = self.items.iter_mut().zip(&mut self.settled).enumerate();
        // Newest first, because a repeat must not run after a later request of its partition.
        for (index, (item, settled)) in all.rev() {
            let Waits::Sent(sent) = &item.waits else {
                continue;
            };
            // `self.lost` ascends and lines up with `findings`, so both are consumed from the back.
            let lost = self.lost.pop_if(|lost| *lost == index);
            let finding = lost.and_then(|_| findings.pop());
            // Invariant 9: only a finding lets a lost write run again.
            debug_assert!(finding.is_none() || sent.write && matches!(settled, Settled::Error(_)));
            let is_untraced = matches!(finding, Some(LostWriteFinding::Untraced(_)));
            // A write is repeated at most once.
            let is_first_run = item.asked.repeat.is_none();
            let keeps_order = || !sent.partitions.iter().any(|at| overtaken.contains(at));
            // `None` means that this request was not lost.
            match finding {
                Some(LostWriteFinding::Reply(reply)) => {
                    stats.peers.recovered.fetch_add(1, Relaxed);
                    *settled = Settled::Reply(reply.into());
                }
                Some(finding) => match repeat_of(item.span, &item.asked, &finding) {
                    Some(repeat) if is_first_run && keeps_order() => {
                        stats.peers.repeated.fetch_add(1, Relaxed);
                        (item.asked.repeat, *settled) = (Some(Box::new(repeat)), Settled::Retry);
                    }
                    // The provisional error stands, and is counted now.
                    _ => stats.unmet(&plane.unknown_outcome()),
                },
                None => {}
            }
            // A write without a reply may still have reached an owner, unless none has a trace of it or it runs again.
            let has_run = matches!(settled, Settled::Reply(_));
            let may_have_written = sent.write && !is_untraced && *settled != Settled::Retry;
            if has_run || may_have_written {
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
