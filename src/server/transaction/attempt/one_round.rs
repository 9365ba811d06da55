//! The executor's side of the commit in one round (`protocol::transaction::one_round`).
//!
//! A batch takes it if each of its jobs stays in one partition. Each partition then commits or fails on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::late_verdict::{LatePops, can_wait};
use super::{Approach, Attempt, COMMIT_RETRY_MIN};
use crate::commands::Executed;
use crate::env::clock::sleep;
use crate::env::task;
use crate::node::Node;
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::Verdict;
use crate::protocol::transaction::commit::{AttemptOutcome, Plan, failure};
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::message::{Answer, Answers, PartitionWrites, Step};
use crate::protocol::transaction::one_round::Proposal;
use crate::server::retry::RETRY;
use crate::server::transaction::executor::in_doubt;
use crate::types::PartitionId;
use crate::worker::transactions::{Finish, Queued};

/// A job that has run, and waits for the verdict of its partition.
pub(super) struct Proposed {
    pub(super) queued: Queued,
    result: Option<Vec<Executed>>,
}

impl Proposed {
    /// Finishes a job whose partition has committed. `has_writes`: the partition has stored a commit record.
    pub(super) fn commit(self, node: &Node, has_writes: bool) {
        let commits = &node.transactions.stats.one_round;
        commits.fetch_add(u64::from(has_writes), Relaxed);
        self.queued
            .commit(&node.observers.message_order, self.result);
    }
}

/// Whether the executor asks beyond the usual limit. Giving up on a pop loses its element, so it asks while it reaches
/// enough owners. After that only a blocking pop waits on, outside its batch (`late_verdict.rs`).
fn awaits_verdict(node: &Node, at: PartitionId, proposed: &[Proposed]) -> bool {
    let (now, mut jobs) = (node.clock.now(), proposed.iter().map(|it| &it.queued));
    node.routing().can_decide(at)
        && jobs.clone().all(|it| now < it.limit)
        && jobs.any(|it| it.decides || !it.claims.is_empty())
}

impl Attempt {
    /// Commits a run. The jobs that have certainly written nothing stay in `jobs`.
    pub(super) async fn commit_in_one_round(
        &mut self,
        jobs: &mut Vec<Queued>,
        plan: Plan,
        results: Vec<Option<Vec<Executed>>>,
    ) -> AttemptOutcome {
        let worker = Rc::clone(&self.worker);
        let (node, proposals) = (&worker.node, self.proposals(plan));
        let only = proposals.keys().next().copied().unwrap_or(PartitionId(0));
        let mut proposed = BTreeMap::<PartitionId, Vec<Proposed>>::new();
        for (queued, result) in jobs.drain(..).zip(results) {
            let at = queued
                .keys
                .first()
                .map_or(only, |key| node.keyspace.partition_of(&key.name));
            let others = proposed.entry(at).or_insert_with(|| Vec::with_capacity(1));
            others.push(Proposed { queued, result });
        }
        let written = proposals
            .iter()
            .filter(|(_, it)| !it.writes.effects.is_empty());
        let mut unknown: BTreeMap<PartitionId, Epoch> =
            written.map(|(at, it)| (*at, it.epoch)).collect();
        let steps = proposals
            .into_iter()
            .map(|(at, proposal)| (at, Step::Record { proposal }));
        let timeout = Duration::from_millis(self.terms.wait_ms);
        let (mut answers, mut failures) = (self.send(steps.collect()).await, Answers::new());
        // The seat may yet begin a lost proposal, so no client gets an unknown outcome before its deadline.
        let limit = node.clock.now() + COMMIT_RETRY_MIN.max(timeout);
        answers.retain(|(at, it)| {
            !(matches!(it, Answer::Lost | Answer::Unreplicated) && unknown.contains_key(at))
        });
        for inquiries in 0_u32.. {
            for (at, answer) in answers {
                let has_writes = unknown.remove(&at).is_some();
                let refusal = self.refusal_in(at, answer);
                for one in proposed.remove(&at).unwrap_or_default() {
                    if refusal.is_some() {
                        self.avoid_guesses(one.queued.keys.iter());
                        jobs.push(one.queued);
                    } else {
                        one.commit(node, has_writes);
                    }
                }
                failures.extend(refusal.map(|it| (at, it)));
            }
            let is_awaited = |at| {
                proposed
                    .get(at)
                    .is_some_and(|it| awaits_verdict(node, *at, it))
            };
            let is_late = inquiries > 0 && node.clock.now() > limit;
            if unknown.is_empty() || is_late && !unknown.keys().any(is_awaited) {
                break;
            }
            if inquiries > 0 {
                sleep(RETRY).await;
            }
            let steps = unknown
                .iter()
                .map(|(at, epoch)| (*at, Step::Inquire { epoch: *epoch }));
            answers = self.send(steps.collect()).await;
            answers.retain(|(_, it)| matches!(it, Answer::Decided { .. }));
        }
        self.end_in_doubt(proposed, &unknown);
        self.failed_partitions = failures.iter().map(|(at, _)| *at).collect();
        self.locked.retain(|at| self.failed_partitions.contains(at));
        self.release();
        failure(&failures).unwrap_or(AttemptOutcome::Committed(Vec::new()))
    }

    /// Fails the jobs that have got no verdict, except for the pops that wait on.
    fn end_in_doubt(
        &mut self,
        proposed: BTreeMap<PartitionId, Vec<Proposed>>,
        epochs: &BTreeMap<PartitionId, Epoch>,
    ) {
        let (node, mut late) = (&self.worker.node, LatePops::default());
        for (at, jobs) in proposed {
            for one in jobs {
                if let Some(epoch) = epochs.get(&at).filter(|_| can_wait(node, &one.queued)) {
                    let (_, pops) = late.0.entry(at).or_insert((*epoch, Vec::new()));
                    pops.push(one);
                } else {
                    self.drop_messages(&one.queued, one.result.as_deref());
                    one.queued
                        .finish(Finish::Failed(in_doubt(node, &self.terms)));
                }
            }
        }
        self.stays_open = !late.0.is_empty();
        if self.stays_open {
            let worker = Rc::clone(&self.worker);
            task::local("late verdict", late.await_verdicts(worker, self.terms));
        }
    }

    /// Why a partition has written nothing, given its final answer. `None`: it has committed.
    fn refusal_in(&mut self, at: PartitionId, answer: Answer) -> Option<Answer> {
        match answer {
            Answer::Done { .. }
            | Answer::Decided {
                verdict: Verdict::Commit,
            } => None,
            Answer::OtherEpoch { epoch } => {
                let promised = self.worker.node.routing().seats.promised(at);
                self.worker
                    .transactions
                    .epochs
                    .borrow_mut()
                    .insert(at, (promised, epoch));
                Some(Answer::retry(TransactionError::Contended))
            }
            Answer::Retry {
                error: TransactionError::Unseated,
            } => {
                self.approach = Approach::TwoPhases;
                Some(Answer::retry(TransactionError::Contended))
            }
            Answer::Retry { .. } | Answer::Refused { .. } => Some(answer),
            _ => Some(Answer::retry(TransactionError::Unanswered)),
        }
    }

    /// The presumed epoch of a partition's seat. An owner has promised it, and any other node learns it from a refusal.
    fn epoch_of(&self, at: PartitionId) -> Epoch {
        let promised = self.worker.node.routing().seats.promised(at);
        match self.worker.transactions.epochs.borrow().get(&at) {
            Some((then, reported)) if *then == promised => *reported,
            _ => promised,
        }
    }

    fn proposals(&self, mut plan: Plan) -> BTreeMap<PartitionId, Proposal> {
        let (node, own) = (&self.worker.node, self.terms.owner.id.number);
        let attempts = node.transactions.attempts.all();
        let earlier = attempts.iter().map(|it| it.number).filter(|it| *it < own);
        let read = plan.reads.keys().chain(plan.guesses.keys());
        let partitions: BTreeSet<_> = read.chain(plan.effects.keys()).copied().collect();
        let mut proposal = |at| Proposal {
            epoch: self.epoch_of(at),
            executor: node.id,
            open_attempts: earlier.clone().collect(),
            guesses: plan.guesses.remove(&at).unwrap_or_default(),
            writes: PartitionWrites {
                reads: plan.reads.remove(&at).unwrap_or_default(),
                effects: plan.effects.remove(&at).unwrap_or_default(),
                now: plan.now,
                denyoom: plan.denyoom,
            },
        };
        partitions
            .into_iter()
            .map(|at| (at, proposal(at)))
            .collect()
    }
}
