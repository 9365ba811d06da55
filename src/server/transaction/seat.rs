//! Runs transaction steps in the partitions that this node coordinates. A `Participant` has the logic of one step. This
//! driver retries it while it waits for locks, cold keys or replicas.

mod round;

use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use self::round::Round;
use super::loads::Loads;
use crate::node::status::phases::{self, Phase};
use crate::node::transaction::Ticket;
use crate::protocol::receipts::RequestId;
use crate::protocol::transaction::message::{Answers, Steps, Terms};
use crate::replication::transaction::Participant;
use crate::replication::{ALL_OWNERS, GRACE_FROM_MS, OVERTIME_MAX, PendingReplies};
use crate::worker::Worker;

/// A step that waits for a lock asks again this often. That renews its place, and finds leases that have ended.
const LOCK_POLL: Duration = Duration::from_millis(10);

/// Loads may continue for this long after the request's deadline, because a large key takes seconds.
pub(super) const LOAD_GRACE: Duration = Duration::from_secs(10);

/// What another node sends along with a one-phase commit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Relayed {
    /// The commit must begin by this time.
    pub(super) deadline_us: Option<u64>,
    /// Identifies its receipt.
    pub(super) id: Option<RequestId>,
}

/// Runs the steps until all have ended or `terms.wait_ms` has passed, and returns one answer for each.
pub(super) async fn carry_out(
    worker: &Rc<Worker>,
    terms: &Terms,
    steps: Steps,
    Relayed { deadline_us, id }: Relayed,
) -> Answers {
    let node = &worker.node;
    let wait = Duration::from_millis(terms.wait_ms);
    let began = node.clock.now();
    phases::mark(node.mono_us_at(began));
    let mut deadline = began + wait;
    let limit = deadline + OVERTIME_MAX;
    let all = steps.into_iter();
    let mut all: Vec<Participant> = all
        .map(|(at, step)| Participant::new(at, step, deadline_us))
        .collect();
    let (mut loads, turn_until) = (Loads::default(), began + wait / 4);
    loop {
        let mut round = Round::run(worker, terms, &mut all, id);
        let is_logged = round.log(worker, &all).await;
        let (pending, cold) = (&mut round.pending, &round.cold);
        if !pending.is_empty() {
            let renewal = (round.has_written && terms.wait_ms >= GRACE_FROM_MS).then_some(wait);
            deadline = await_replicas(worker, pending, deadline, limit, renewal).await;
        }
        let waits = round.is_held || pending.retries();
        Participant::settle(&mut all, pending, &worker.plane.borrow(), terms, is_logged);
        if let Some(flush) = round.flush {
            let holders = Box::pin(super::flush::distribute(worker, flush, terms)).await;
            for one in &mut all {
                one.marker_holders = Some(Arc::clone(&holders));
            }
            continue;
        }
        let grace = LOAD_GRACE * u32::from(!cold.is_empty());
        if all.iter().all(Participant::is_answered) || node.clock.now() >= deadline + grace {
            // The expiries that this node has found precede the events of the transaction.
            worker.publish_events();
            return conclude(worker, terms, all);
        }
        if !cold.is_empty() {
            worker.share_load_of(cold, ALL_OWNERS);
            loads.load(node, cold, turn_until).await;
        } else if waits {
            let mut tickets = all.iter().filter_map(Participant::ticket);
            await_lock(tickets.clone()).await;
            let phase = tickets.next().map_or(Phase::Queue, |_| Phase::Lock);
            phases::spend(phase.here(), node.mono_us());
            node.admission().grant_writes();
        }
    }
}

/// Waits for the replicas of one round, and returns the deadline of the next, which is at most `limit`.
///
/// Long work of this worker may have used up the time. A step that has written then gets its `renewal`, for its
/// replicas and for its next round. Otherwise the outcome of its write would be unknown.
async fn await_replicas(
    worker: &Worker,
    pending: &mut PendingReplies,
    deadline: Instant,
    limit: Instant,
    renewal: Option<Duration>,
) -> Instant {
    let renewed = |deadline| match renewal.map(|wait| (worker.node.clock.now(), wait)) {
        Some((now, wait)) if now >= deadline => limit.min(now + wait),
        _ => deadline,
    };
    let deadline = renewed(deadline);
    worker.settle(pending, deadline).await;
    // A busy replica may have used up the time of a step that takes several rounds.
    let until = pending.retry_until();
    renewed(until.map_or(deadline, |until| until.clamp(deadline, limit)))
}

/// Waits until a lock of one of these tickets may be free, or until the next poll.
pub(in crate::server) async fn await_lock<'t>(tickets: impl Iterator<Item = &'t Ticket> + Clone) {
    let signalled = std::future::poll_fn(|context| {
        if tickets.clone().any(|it| it.subscribe(context.waker())) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    let _ = tokio::time::timeout(LOCK_POLL, signalled).await;
}

/// Queues the merged ledger entries of the steps for their cleanup, and returns the answers.
fn conclude(worker: &Rc<Worker>, terms: &Terms, mut all: Vec<Participant>) -> Answers {
    for one in &mut all {
        if let Some(entry) = one
            .end_record(&worker.node, terms)
            .or_else(|| one.take_spent())
        {
            super::terms::finish_later(worker, entry);
        }
    }
    all.into_iter().map(Participant::into_answer).collect()
}
