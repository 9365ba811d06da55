//! The loop that waits for other nodes and retries requests. Client connections and forwarded batches share it.
//!
//! Each round waits until every pending reply has its outcome, rewrites the output, runs the requests again that need
//! it, and commits what they wrote. The loop ends when no reply is pending.

use std::time::{Duration, Instant};

use super::{lost_writes, registration};
use crate::engine::storage::LoadBatch;
use crate::env::clock::sleep;
use crate::node::status::phases::{self, Phase};
use crate::protocol::receipts::Repeat;
use crate::replication::LostWriteFinding;
use crate::replication::{
    GRACE_FROM_MS, OVERTIME_MAX, PendingReplies, RetryState, SavedSession, Span,
};
use crate::resp::{Protocol, Reply};
use crate::types::Database;
use crate::worker::Worker;

/// The pause before a request is retried that no node accepted.
pub(super) const RETRY: Duration = Duration::from_millis(10);

/// How often the retries of a pipeline get a new timeout. A request can meet several long transactions in a row, but an
/// overloaded seat must be able to shed it.
const RENEWALS_MAX: u32 = 3;

/// A key to load from disk before a request can run.
pub(super) type ColdKey = (Database, Box<[u8]>);

/// Requests that have run, and whose replies may still depend on other nodes.
pub(super) trait Retryable {
    /// The replies that wait for other nodes.
    fn pending(&mut self) -> &mut PendingReplies;

    /// All replies so far, in order.
    fn output(&mut self) -> &mut Vec<u8>;

    /// The protocol in which errors are written.
    fn protocol(&self) -> Protocol;

    /// Every reply of `pending` has its outcome. Called before any request is retried.
    fn note_settled(&mut self, pending: &mut PendingReplies);

    /// The mark with which a lost write may run again. Only the node that has the client decides so.
    fn repeat_of(&self, _: Span, _: &SavedSession, _: &LostWriteFinding) -> Option<Repeat> {
        None
    }

    /// Runs one request again and appends its reply to `out`. A request that still cannot finish adds itself to
    /// [`Self::pending`], and returns the key that it needs from disk, if any.
    fn retry(
        &mut self,
        span: Span,
        how: RetryState,
        deadline: Instant,
        out: &mut Vec<u8>,
    ) -> Option<ColdKey>;

    /// Adds the keys of the requests that wait for another retry.
    fn add_cold_keys(&self, batch: &mut LoadBatch<'_>);

    /// Commits what the requests have written, and sends what they have for other nodes.
    async fn commit(&mut self);
}

/// Waits for other nodes, and retries. Afterwards the output holds every reply as it is to be sent.
///
/// The caller has committed the writes of the first run.
pub(super) async fn settle(worker: &Worker, pipeline: &mut impl Retryable, deadline: Instant) {
    let (mut extended, mut renewals) = (None, 0);
    let limit = deadline + OVERTIME_MAX;
    while !pipeline.pending().is_empty() {
        let mut pending = std::mem::take(pipeline.pending());
        worker
            .settle(&mut pending, extended.unwrap_or(deadline))
            .await;
        if let Some(until) = pending.retry_until()
            && (renewals == 0 || renewals < RENEWALS_MAX && until < limit)
        {
            (extended, renewals) = (extended.max(Some(until)), renewals + 1);
        }
        if pending.has_lost_writes() {
            let time = pending.recovery_time(&worker.plane.borrow());
            extended = extended.max(time.map(|time| deadline + time));
            let (lost, by) = (pending.lost_writes(), extended.unwrap_or(deadline));
            let findings = Box::pin(lost_writes::find(worker, &lost, by)).await;
            pending.recover(&worker.plane.borrow(), findings, |span, asked, finding| {
                pipeline.repeat_of(span, asked, finding)
            });
        }
        let deadline = extended.unwrap_or(deadline);
        if pending.lacks_registration()
            && !Box::pin(registration::confirm(worker, &pending, deadline)).await
        {
            pending.fail_unregistered(&worker.plane.borrow());
        }
        pipeline.note_settled(&mut pending);
        if pending.retries() {
            // Routes change only once a failure is detected, so an immediate retry would fail again.
            if let Some(now) = pause_before_retry(worker, RETRY).await
                && let Some(time) = pending.recovery_time(&worker.plane.borrow())
            {
                extended = Some(deadline.max(limit.min(now + time)));
            }
        }
        let deadline = extended.unwrap_or(deadline);
        let mut output = std::mem::take(pipeline.output());
        let protocol = pipeline.protocol();
        let mut first_cold = None;
        pending.assemble(
            &mut output,
            |text, out| Reply::new(out, protocol).error(text),
            |span, how, out| {
                let cold = pipeline.retry(span, how, deadline, out);
                first_cold = first_cold.take().or(cold);
            },
        );
        *pipeline.output() = output;
        pending.recycle(&mut worker.plane.borrow_mut());
        if let Some((database, key)) = first_cold {
            // Each round has a pause, so a long pipeline would time out if a round loaded only one key.
            let mut others = LoadBatch::new(&worker.node.keyspace);
            pipeline.add_cold_keys(&mut others);
            worker.share_load(&others);
            worker.node.load_with(database, &key, others).await;
        }
        pipeline.commit().await;
    }
}

/// Sleeps before a retry. Returns the time if long work of this worker has prolonged the pause. The retry then needs a
/// new timeout.
pub(super) async fn pause_before_retry(worker: &Worker, length: Duration) -> Option<Instant> {
    /// Half of the shortest timeout that can be extended.
    const LONG_WORK: Duration = Duration::from_millis(GRACE_FROM_MS / 2);
    let due = worker.node.clock.now() + length;
    sleep(length).await;
    let now = worker.node.clock.now();
    phases::spend(Phase::Queue.here(), worker.node.mono_us_at(now));
    (now >= due + LONG_WORK).then_some(now)
}

/// Extra time for replies that wait together: a tenth of a millisecond each.
pub(super) fn work_ms(replies: usize) -> u64 {
    const REPLIES_PER_MS: u64 = 10;
    replies as u64 / REPLIES_PER_MS
}
