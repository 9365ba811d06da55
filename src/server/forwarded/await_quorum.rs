//! How a batch of forwarded commands commits its writes, waits for quorums and retries a command.
//!
//! The loop itself is [`crate::server::retry`].

use std::time::{Duration, Instant};

use super::Forwarded;
use super::batch::Batch;
use crate::commands::dispatch::Ended;
use crate::engine::storage::LoadBatch;
use crate::replication::{NOT_SEAT_REPLY, Partner, PendingReplies, RetryState, Span, travel_ms};
use crate::resp::Protocol;
use crate::server::retry::{self, ColdKey, Retryable, work_ms};

impl Forwarded {
    /// Waits for the log and for other nodes; afterwards the output holds every reply as it is to be sent.
    ///
    /// `is_last`: no further request waits for this batch.
    pub(super) async fn settle(&self, batch: &mut Batch, is_last: bool, arrived: Instant) {
        let worker = &self.worker;
        // The batch waits together, so the longest timeout applies.
        let default_ms = worker.plane.borrow().routing.request_timeout_ms;
        let timeouts = batch
            .requests
            .iter()
            .map(|request| request.quorum.timeout_ms);
        let time_limit = timeouts.map(|ms| ms.unwrap_or(default_ms)).max();
        // Finish before the sender's timeout, so that it learns the outcome.
        let mut time_limit = time_limit.unwrap_or(default_ms) * 9 / 10;
        time_limit += travel_ms(batch.output.len()) + work_ms(batch.pending.len());
        if worker.spread.is_large(worker.number) {
            let words = batch
                .requests
                .iter()
                .map(|request| request.words.argv().span());
            time_limit += travel_ms(words.sum());
        }
        let deadline = worker.node.clock.now() + Duration::from_millis(time_limit);
        let partner = worker.pair(|pairer| {
            if is_last {
                pairer.pair_forwarded(&batch.pending, &batch.requests, self.peer)
            } else {
                pairer.pair(&batch.pending)
            }
        });
        let is_early = partner == Partner::Entry;
        let answers_early = batch.wrote && (is_early || worker.plane.borrow().has_long_links());
        let mut running = Running {
            forwarded: self,
            batch,
        };
        running.commit().await;
        if answers_early && self.answer_early(running.batch).await {
            running.batch.is_answered_early = is_early;
        } else if is_early {
            worker.hurry();
        }
        if running.batch.is_answered_early {
            worker.record_latency(arrived);
        }
        retry::settle(worker, &mut running, deadline).await;
    }

    /// Sends the early answers of a committed batch. Returns whether there were any.
    async fn answer_early(&self, batch: &Batch) -> bool {
        let worker = &self.worker;
        if !worker.node.engine().is_logged() {
            // Without a log, nothing has waited for the operations to leave.
            worker.commit(worker.group()).await;
        }
        let (plane, mut frame) = (worker.plane.borrow(), Vec::with_capacity(128));
        let (pending, requests) = (&batch.pending, &batch.requests);
        let entry =
            plane.put_early_answers(self.peer, pending, requests, &batch.output, &mut frame);
        entry
            .inspect(|entry| worker.send_after_operations(*entry, &mut frame))
            .is_some()
    }
}

/// A batch, and the peer connection that it came from.
struct Running<'a> {
    forwarded: &'a Forwarded,
    batch: &'a mut Batch,
}

impl Retryable for Running<'_> {
    fn pending(&mut self) -> &mut PendingReplies {
        &mut self.batch.pending
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.batch.output
    }

    fn protocol(&self) -> Protocol {
        self.forwarded.session.borrow().protocol
    }

    fn note_settled(&mut self, pending: &mut PendingReplies) {
        self.batch.pending = pending.successor();
    }

    fn add_cold_keys(&self, keys: &mut LoadBatch<'_>) {
        for (span, _) in self.batch.pending.to_retry() {
            if let Some(request) = self.batch.requests.get(span.asked_from) {
                self.forwarded.add_cold_keys(keys, request);
            }
        }
    }

    async fn commit(&mut self) {
        let (worker, batch) = (&self.forwarded.worker, &mut *self.batch);
        let wrote = std::mem::take(&mut batch.wrote);
        let writes = std::mem::take(&mut batch.writes);
        if wrote && worker.node.engine().is_logged() {
            if !worker
                .commit_or_replicate(worker.group(), &batch.pending, writes)
                .await
            {
                batch.log_failed(&mut worker.plane.borrow_mut());
            }
        } else if wrote || !batch.pending.is_empty() {
            worker.want_fan_out();
        }
    }

    fn retry(
        &mut self,
        span: Span,
        how: RetryState,
        _: Instant,
        out: &mut Vec<u8>,
    ) -> Option<ColdKey> {
        let (forwarded, batch) = (self.forwarded, &mut *self.batch);
        let request = batch.requests.get(span.asked_from)?;
        let from = out.len();
        if how.refused {
            // The next node refused it. The node that has the client routes it again.
            out.extend_from_slice(NOT_SEAT_REPLY);
            batch.refuse(span.asked_from);
            return None;
        }
        let mut consulted = how.consulted;
        let ran = forwarded.with_context(|context| {
            let attempt = super::Attempt {
                request,
                index: span.asked_from,
                foreseen: None,
                compared: how.compared,
            };
            forwarded.run_request(attempt, context, &mut batch.pending, &mut consulted, out)
        });
        let cold = match batch.record(span.asked_from, ran) {
            Ended::Load(database, key) => Some((database, key)),
            Ended::Again | Ended::Hold => None,
            _ => return None,
        };
        let span = Span {
            from,
            to: out.len(),
            ..span
        };
        batch.pending.again(consulted, span);
        cold
    }
}
