//! One attempt of a batch of transactions: lock and read, run until nothing is missing, then commit.
//!
//! 1. `draft.rs` runs the jobs on copies, and locks the keys that they turn out to use.
//! 2. `commit_draft` hands the effects to [`Commit`], which decides the steps, and `follow` sends them to the seats.
//!    `one_round.rs` replaces this for a commit in one round.
//! 3. `clean_up` sends the steps that no client waits for.
//!
//! An attempt that fails before its commit has written nothing, so the executor may start another.

mod choice;
mod draft;
mod flush;
mod guesses;
mod late_verdict;
mod observers;
mod one_round;
mod retention;
mod two_rounds;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

pub(super) use self::guesses::Approach;
use self::observers::Observers;
use self::retention::Retention;
use self::two_rounds::Pins;
use super::deciding::check_owners;
use super::transport::{BRIEF_WAIT_MS, send};
use crate::commands::{Complete, Executed, Workspace};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::transaction::note_reads;
use crate::engine::transaction::{KeyTable, Known, Text};
use crate::env::clock::sleep;
use crate::env::task;
use crate::node::clients::blocked_calls::Claim;
use crate::node::clients::lease::ClientLease;
use crate::node::clients::message_bus::Bus;
use crate::protocol::transaction::Key;
use crate::protocol::transaction::choice::CommitKind;
use crate::protocol::transaction::commit::{AttemptOutcome, Commit, Next, Plan, failure};
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::lease::Lease;
use crate::protocol::transaction::message::{
    Answer, Answers, Content, Parts, Step, Steps, Terms, Want,
};
use crate::protocol::transaction::recovery::DECISION_KEPT_MS;
use crate::replication::{FlushQuorum, travel_ms};
use crate::server::retry::RETRY;
use crate::session::{ClientHandle, Quorum};
use crate::types::injected::{Bug, is_injected};
use crate::types::{MonoMs, NodeId, PartitionId};
use crate::worker::Worker;
use crate::worker::transactions::Queued;

/// Once a commit is proposed the executor keeps trying for at least this long, which outlasts a failover.
const COMMIT_RETRY_MIN: Duration = Duration::from_secs(3);

/// A decision is deleted together with the worker's next commit, or after this long. That saves a round of messages.
const FORGET_DELAY: Duration = Duration::from_millis(10);

/// With a pause that doubles, these retries span 0.6 s.
const SLOPPY_CLEANUP_RETRIES: u32 = 6;

/// An attempt that takes this long without a fault renews the timeouts of its jobs, and of those queued behind it.
const LONG_ATTEMPT: Duration = Duration::from_millis(100);

/// The worst reason for which a step of an attempt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Setback {
    /// None has failed, or only in a way that a healthy cluster explains: a conflict, long work, or too brief a wait.
    Harmless,
    /// A running transaction holds a lock.
    Held,
    Fault,
}

/// A run that can commit.
struct Drafted {
    complete: Complete,
    commit: CommitKind,
}

/// One attempt to run and commit a batch.
pub(super) struct Attempt {
    worker: Rc<Worker>,
    terms: Terms,
    lease: Lease,
    /// How long a small transaction waits for locks.
    lock_wait_ms: u64,
    setback: Setback,
    /// How long a step of the commit may wait.
    request_timeout_ms: u64,
    /// Partitions that may hold locks of this attempt.
    locked: BTreeSet<PartitionId>,
    /// Partitions in which a step has failed.
    pub(super) failed_partitions: BTreeSet<PartitionId>,
    /// Time spent running commands. It does not count as waiting.
    pub(super) running: Duration,
    /// Its run has made a decision.
    pub(super) decides: bool,
    approach: Approach,
    /// The clients of the jobs that need the client lease.
    leased: Vec<Arc<ClientHandle>>,
    observers: Observers,
    /// The seat at which its only job lists keys.
    surveyed: Option<NodeId>,
    /// It holds the only partition, and no older transaction can take that lock.
    has_pinned_partition: bool,
    /// Set if it pins its locks, so that it can commit in two rounds.
    pins: Option<Pins>,
    /// Its only job has a flush, which needs this quorum.
    flush: Option<FlushQuorum>,
    /// The home has stored "commit".
    is_decided: bool,
    /// A task still asks for its verdict, and will end it (`late_verdict.rs`).
    pub(super) stays_open: bool,
}

impl Attempt {
    /// `terms.wait_ms` bounds each wait for locks.
    pub(super) fn new(worker: Rc<Worker>, terms: Terms, request_timeout_ms: u64) -> Self {
        Self {
            worker,
            terms,
            lease: Lease::new(terms.lease_ms),
            lock_wait_ms: terms.wait_ms,
            setback: Setback::Harmless,
            request_timeout_ms,
            locked: BTreeSet::new(),
            failed_partitions: BTreeSet::new(),
            running: Duration::ZERO,
            decides: false,
            approach: Approach::TwoPhases,
            leased: Vec::new(),
            observers: Observers::default(),
            surveyed: None,
            has_pinned_partition: false,
            pins: None,
            flush: None,
            is_decided: false,
            stays_open: false,
        }
    }

    /// Runs and commits the jobs. A job gets its result and leaves `jobs` if it commits, or if it first needs the reply
    /// to a query. The others stay for the caller to retry or fail.
    ///
    /// It changes `approach` to that of the next attempt.
    pub(super) async fn run(
        &mut self,
        jobs: &mut Vec<Queued>,
        approach: &mut Approach,
    ) -> AttemptOutcome {
        self.approach = *approach;
        self.pins = self.pins_for(jobs);
        let began = self.worker.node.clock.now();
        let outcome = match self.draft(jobs).await {
            Ok((workspace, mut drafted)) => {
                let read = std::mem::take(&mut drafted.complete.read);
                let outcome = self.commit_and_retain(jobs, workspace, drafted).await;
                if let AttemptOutcome::Committed(_) = outcome {
                    note_reads(&self.worker.node.keyspace, &read);
                }
                outcome
            }
            Err(outcome) => {
                self.release();
                outcome
            }
        };
        self.observers.end_commit();
        self.observers.unpin(jobs);
        if outcome != AttemptOutcome::InDoubt {
            jobs.iter_mut().for_each(|it| it.claims.clear());
        }
        *approach = self.approach.max(Approach::Lock);
        let now = self.worker.node.clock.now();
        if self.setback == Setback::Held
            || self.setback == Setback::Harmless && now >= began + LONG_ATTEMPT
        {
            self.worker.transactions.renew(jobs, now);
        }
        outcome
    }

    /// Whether a failed attempt has met no fault, and has not run out of time in the queue for a lock.
    pub(super) fn has_failed_harmlessly(&self) -> bool {
        self.setback == Setback::Harmless
    }

    /// Commits a draft, and keeps its locks for as long as its messages need them.
    async fn commit_and_retain(
        &mut self,
        jobs: &mut Vec<Queued>,
        workspace: Workspace,
        drafted: Drafted,
    ) -> AttemptOutcome {
        let (worker, terms) = (Rc::clone(&self.worker), self.terms);
        let has_messages = jobs.iter().any(|it| it.pin.is_some());
        let is_ordered = self.observers.has_place() && !self.locked.is_empty();
        let retention = Retention::of(&worker.node, &drafted.complete.effects, is_ordered);
        let Some(retention) = retention.filter(|_| has_messages) else {
            return self.commit_draft(jobs, workspace, drafted).await;
        };
        let commit = Box::pin(async {
            let outcome = self.commit_draft(jobs, workspace, drafted).await;
            if let Some(pin) = self.observers.unpin(jobs) {
                let lease = Duration::from_millis(self.terms.lease_ms);
                let _ = tokio::time::timeout(lease, pin.await_end()).await;
            }
            outcome
        });
        // The commit's first steps follow these on the same links. If a seat fails, the commit finds that out itself.
        let retain = Box::pin(send(&worker, terms, retention.steps(&Step::Retain)));
        let (_, outcome) = tokio::join!(biased; retain, commit);
        self.clean_up(retention.steps(&Step::Release));
        outcome
    }

    async fn commit_draft(
        &mut self,
        jobs: &mut Vec<Queued>,
        workspace: Workspace,
        drafted: Drafted,
    ) -> AttemptOutcome {
        let mut complete = drafted.complete;
        if is_injected(Bug::AnEffectIsMissed) {
            complete.effects.pop();
        }
        let served = jobs.iter().flat_map(|it| &it.claims).map(Claim::handle);
        self.run_for(jobs.iter().map(|it| &it.job.handle).chain(served));
        if self.has_lapsed() || jobs.iter().any(|it| it.job.handle.is_cancelled()) {
            self.release();
            return AttemptOutcome::Restart(TransactionError::Contended);
        }
        self.decides = self.has_decision(jobs, &complete);
        let results = std::mem::take(&mut complete.results);
        let kind = self.shorten(drafted.commit, &complete);
        let flushed = std::mem::take(&mut complete.flushed);
        let mut plan = self.plan(workspace, complete, kind);
        let refusal = self.refuse_decision(&plan);
        if let Some(outcome) = refusal.or_else(|| self.refuse_unregistered(jobs, &plan)) {
            self.release();
            return outcome;
        }
        if plan.kind == CommitKind::OneRound {
            return self.commit_in_one_round(jobs, plan, results).await;
        }
        if let Some(first) = jobs.first().filter(|_| plan.effects.is_empty()) {
            plan.sloppy_reads = self.sloppy_reads(first, &plan);
        }
        let has_guessed = !plan.guesses.is_empty();
        let outcome = match self.flush {
            Some(quorum) => Box::pin(self.commit_flush(flushed, quorum, plan)).await,
            None => self.drive(plan).await,
        };
        if let AttemptOutcome::Committed(replies) = &outcome {
            for (queued, mut result) in jobs.drain(..).zip(results) {
                for executed in result.iter_mut().flatten() {
                    executed.take_replayed(replies);
                }
                queued.commit(&self.worker.node.observers.message_order, result);
            }
        } else if outcome == AttemptOutcome::InDoubt {
            for (mut queued, result) in std::mem::take(jobs).into_iter().zip(results) {
                // After the decision, recovery will remove the popped elements, so their clients must get them.
                let has_replies = result.iter().flatten().all(|it| it.replay.is_none());
                if self.is_decided && (queued.decides || queued.is_pop) && has_replies {
                    queued.commit(&self.worker.node.observers.message_order, result);
                    continue;
                }
                self.drop_messages(&queued, result.as_deref());
                if self.is_decided {
                    queued.claims.drain(..).for_each(Claim::commit);
                }
                jobs.push(queued);
            }
        } else if has_guessed {
            let keys = jobs.iter().flat_map(|queued| &queued.keys);
            let partition_of = |key: &Key| self.worker.node.keyspace.partition_of(&key.name);
            self.avoid_guesses(
                keys.filter(|key| self.failed_partitions.contains(&partition_of(key))),
            );
        }
        outcome
    }

    /// How the attempt ends if it decides, and is sloppy or lacks owners.
    fn refuse_decision(&mut self, plan: &Plan) -> Option<AttemptOutcome> {
        if !plan.decides {
            return None;
        }
        let read = plan.reads.keys().chain(plan.guesses.keys());
        let used = read.chain(plan.effects.keys()).copied().collect();
        if let Some((failed, error)) = check_owners(&self.worker.node, used) {
            self.failed_partitions = failed;
            return Some(AttemptOutcome::Refused(error));
        }
        (plan.is_sloppy).then_some(AttemptOutcome::Restart(TransactionError::Unseated))
    }

    /// Refuses writes with messages while this node is not registered. If it crashed between the two, its peers would
    /// not close their subscribers. A write with W = 1 must not depend on peers.
    fn refuse_unregistered(&self, jobs: &[Queued], plan: &Plan) -> Option<AttemptOutcome> {
        let is_refused = jobs.iter().any(|it| it.pin.is_some())
            && (!plan.effects.is_empty() || self.flush.is_some())
            && self.terms.w > 1
            && !Bus(&self.worker.node).is_registered();
        is_refused.then_some(AttemptOutcome::Refused(TransactionError::Unregistered))
    }

    /// Finds and counts the partitions that lack R owners, and in which every key that was read can do without them.
    fn sloppy_reads(&self, job: &Queued, plan: &Plan) -> Vec<PartitionId> {
        let node = &self.worker.node;
        let (routing, policies) = (node.routing(), node.keyspace.policies.load());
        if self.terms.is_strong || routing.nodes.iter().all(|it| it.reachable || it.gone) {
            return Vec::new();
        }
        let chosen = Quorum {
            r: Some(self.terms.r),
            reads: job.quorums.reads,
            ..Quorum::default()
        };
        let mut partitions = BTreeMap::new();
        let keys = plan.reads.values().flatten().map(|(key, _)| key);
        for key in keys.filter(|it| !it.is_whole_partition()) {
            let at = node.keyspace.partition_of(&key.name);
            let read = routing.quorums(chosen, policies.of(&key.name)).read;
            *partitions.entry(at).or_insert(true) &=
                routing.reads_fewer_owners(routing.route(at), read);
        }
        partitions.retain(|_, is_sloppy| *is_sloppy);
        node.stats
            .sloppy_reads
            .fetch_add(partitions.len() as u64, Relaxed);
        partitions.into_keys().collect()
    }

    /// Locks and reads keys. If the lease is due, the other partitions get a request for no keys, which renews it.
    /// Returns false if a seat refutes a guess of the last run.
    async fn lock(
        &mut self,
        wanted: Vec<Want>,
        workspace: &mut Workspace,
    ) -> Result<bool, AttemptOutcome> {
        let mut by_partition = BTreeMap::<PartitionId, Vec<Want>>::new();
        if !wanted.is_empty() && !self.has_pinned_partition {
            // Their holder may wait for this attempt's place among the messages.
            self.observers.unpin(&mut []);
        }
        self.lease.keys += wanted.len();
        self.lease.running_ms = self.running.as_millis() as u64;
        self.terms.lease_ms = self.lease.length_ms();
        self.terms.wait_ms = self.lock_wait_ms + self.lease.allowance_ms();
        let now = MonoMs(self.worker.node.mono_ms());
        if self.lease.renew(now, !wanted.is_empty()) {
            by_partition.extend(self.locked.iter().map(|at| (*at, Vec::new())));
        }
        for want in wanted {
            let partition = self.worker.node.keyspace.partition_of(&want.key.name);
            by_partition.entry(partition).or_default().push(want);
        }
        self.locked.extend(by_partition.keys());
        // For each key, its position in the table and whether it comes whole.
        let (mut asked, mut steps) = (BTreeMap::new(), Steps::new());
        for (at, wanted) in by_partition {
            let mut position = |key: &Key| workspace.keys.add(key.database, &key.name);
            let keys = wanted
                .iter()
                .map(|it| (position(&it.key), it.parts == Parts::All));
            asked.insert(at, keys.collect::<Vec<_>>());
            steps.push((at, self.lock_step(wanted, &workspace.keys)));
        }
        let answers = self.send(steps).await;
        failure(&answers).map_or(Ok(()), Err)?;
        let mut is_confirmed = true;
        for (at, answer) in answers {
            let (Some(keys), Answer::Locked { snapshots }) = (asked.remove(&at), answer) else {
                continue;
            };
            for ((position, is_whole), snapshot) in keys.into_iter().zip(snapshots) {
                self.lease.bytes += usize::from(is_whole) * snapshot.content.copied_bytes();
                if let Some(writer) = snapshot.content.writer() {
                    let mut writers = self.worker.transactions.writers.borrow_mut();
                    writers.note(&workspace.keys.at(position).key, writer);
                }
                is_confirmed &= workspace.learn(position, snapshot);
            }
        }
        Ok(is_confirmed && !workspace.keys.has_guesses())
    }

    fn lock_step(&self, keys: Vec<Want>, read: &KeyTable) -> Step {
        let held = required_locks(&keys, read);
        match self.pins {
            _ if !held.is_empty() => Step::Reread { keys, held },
            Some(Pins { denyoom, .. }) if !keys.is_empty() => Step::Pin { keys, denyoom },
            _ => Step::Lock { keys },
        }
    }

    /// Sorts the reads, guesses and effects of a run by partition, and allows the time that their commit needs.
    fn plan(&mut self, mut workspace: Workspace, complete: Complete, kind: CommitKind) -> Plan {
        let extra_ms = travel_ms(workspace.intent_bytes(&complete.effects));
        self.terms.wait_ms = self.request_timeout_ms + self.lease.allowance_ms() + extra_ms;
        self.terms.lease_ms += extra_ms;
        let mut plan = Plan {
            now: workspace.now(),
            denyoom: complete.denyoom,
            is_sloppy: self.terms.is_sloppy,
            is_strong: self.terms.is_strong,
            decides: self.decides,
            kind,
            ..Plan::default()
        };
        let at = |key: &Key| self.worker.node.keyspace.partition_of(&key.name);
        for slot in workspace.keys.slots_mut() {
            let name = std::mem::take(&mut slot.key.name);
            let key = Key { name, ..slot.key };
            match std::mem::replace(&mut slot.known, Known::Nothing) {
                Known::Nothing => {}
                Known::Locked(read) => {
                    let reads = plan.reads.entry(at(&key)).or_default();
                    reads.push((key, read.fingerprint));
                }
                Known::Guessed(mut guess) => {
                    if let Content::Record { bytes } = &mut guess.content {
                        // The fingerprint stands for them.
                        *bytes = Text::default();
                    }
                    assert!(
                        workspace.replica.is_some(),
                        "only a replica's guesses reach a commit"
                    );
                    let parts = Parts::Outline;
                    let guesses = plan.guesses.entry(at(&key)).or_default();
                    guesses.push((Want { key, parts }, guess));
                }
            }
        }
        for effect in complete.effects {
            let effects = plan.effects.entry(at(&effect.key)).or_default();
            effects.push(effect);
        }
        plan
    }

    /// Locks keys, and then commits the plan for them, unless that writes nothing.
    pub(super) async fn run_plan(
        &mut self,
        keys: &[Key],
        plan: impl FnOnce() -> Plan,
    ) -> AttemptOutcome {
        let wanted = keys.iter().map(|key| Want {
            key: key.clone(),
            parts: Parts::Digest,
        });
        let mut workspace = Workspace::new(&self.worker.node, None, keys.iter());
        let locked = self.lock(wanted.collect(), &mut workspace).await;
        let outcome = match locked.map(|_| plan()) {
            Ok(plan) if plan.effects.is_empty() => AttemptOutcome::Committed(Vec::new()),
            Ok(plan) => {
                // The commit releases the other partitions.
                self.locked.retain(|at| !plan.reads.contains_key(at));
                self.drive(plan).await
            }
            Err(outcome) => outcome,
        };
        self.release();
        outcome
    }

    /// Gives up the messages of a job whose outcome is unknown.
    fn drop_messages(&self, queued: &Queued, result: Option<&[Executed]>) {
        let publishes = |it: &Executed| !it.published.is_empty() || !it.published_after.is_empty();
        if result.into_iter().flatten().any(publishes) {
            Bus(&self.worker.node).report_doubt(queued.keys.iter().map(|key| &*key.name));
        }
    }

    /// Makes the commit depend on the lease of these clients.
    pub(super) fn run_for<'c>(&mut self, clients: impl IntoIterator<Item = &'c Arc<ClientHandle>>) {
        let client_lease = ClientLease(&self.worker.node);
        let leased = clients.into_iter().filter(|it| client_lease.applies_to(it));
        self.leased = leased.cloned().collect();
    }

    /// Whether a job must not commit any more, because a load balancer may have given it up.
    fn has_lapsed(&self) -> bool {
        let client_lease = ClientLease(&self.worker.node);
        self.leased.iter().any(|it| !client_lease.covers(it))
    }

    fn release(&self) {
        self.clean_up(self.locked.iter().map(|at| (*at, Step::Release)).collect());
    }

    /// Sends the steps of a commit until it ends.
    async fn drive(&mut self, plan: Plan) -> AttemptOutcome {
        let (commit, next) = Commit::begin(plan, |at| self.is_local(at));
        self.follow(commit, next).await
    }

    fn is_local(&self, partition: PartitionId) -> bool {
        self.worker.plane.borrow().seat(partition) == Some(NodeIndex::ME)
    }

    /// Does what the state machine asks for, from `next` on. It adds the time limits, because the machine has no clock.
    async fn follow(&mut self, mut commit: Commit, mut next: Next) -> AttemptOutcome {
        let worker = Rc::clone(&self.worker);
        let clock = &worker.node.clock;
        worker.transactions.committing.notify_waiters();
        // The home's answer counts only for so long.
        let trusted = Duration::from_millis(DECISION_KEPT_MS / 2);
        let least = if self.decides {
            trusted
        } else {
            COMMIT_RETRY_MIN
        };
        let time_limit = least.max(Duration::from_millis(self.terms.wait_ms));
        let mut proposed: Option<Instant> = None;
        loop {
            let is_over = |since: Option<Instant>, limit| {
                since.is_some_and(|since| clock.now() > since + limit)
            };
            next = match next {
                Next::End { outcome, cleanup } => {
                    self.is_decided = commit.is_decided();
                    self.clean_up(cleanup);
                    return outcome;
                }
                Next::Send(_) if commit.may_withdraw() && self.has_lapsed() => commit.withdraw(),
                Next::Resend(steps) => {
                    sleep(RETRY).await;
                    // A late write could supersede one that its client has made since.
                    let writes = steps.iter().any(|(_, step)| step.writes_in_place());
                    if is_over(proposed, time_limit) || writes && self.has_lapsed() {
                        commit.give_up()
                    } else {
                        Next::Send(steps)
                    }
                }
                Next::Send(steps) => {
                    // No replica can keep this step from taking effect.
                    if !self.leased.is_empty()
                        && commit.may_withdraw()
                        && (steps.iter()).any(|(at, it)| it.writes_in_place() && self.is_local(*at))
                    {
                        Box::pin(worker.confirm_lease()).await;
                        if self.has_lapsed() {
                            next = commit.withdraw();
                            continue;
                        }
                    }
                    let is_deciding = commit.is_deciding();
                    if commit.is_proposing() {
                        proposed.get_or_insert_with(|| clock.now());
                    }
                    let answers = self.send(steps).await;
                    if is_deciding && is_over(proposed, trusted) {
                        return AttemptOutcome::InDoubt;
                    }
                    commit.answered(answers)
                }
            };
        }
    }

    /// Sends steps to their seats and waits for the answers. Notes where and why any have failed.
    async fn send(&mut self, steps: Steps) -> Answers {
        if steps.is_empty() {
            return Answers::new();
        }
        let locks = matches!(
            steps.first(),
            Some((
                _,
                Step::Lock { .. } | Step::Reread { .. } | Step::Survey { .. }
            ))
        );
        let mut answers = send(&self.worker, self.terms, steps).await;
        let failed = answers
            .iter_mut()
            .filter(|(_, answer)| !answer.is_success());
        for (partition, answer) in failed {
            tracing::debug!(partition = partition.0, ?answer, terms = ?self.terms, "a transaction step failed");
            self.failed_partitions.insert(*partition);
            let setback = match answer {
                Answer::Retry {
                    error: error @ TransactionError::Held,
                } => {
                    *error = TransactionError::Contended;
                    Setback::Held
                }
                Answer::Retry {
                    error: error @ TransactionError::BeganLate,
                } => {
                    *error = TransactionError::Unanswered;
                    Setback::Harmless
                }
                Answer::Retry {
                    error: TransactionError::Contended,
                } if !locks => Setback::Harmless,
                Answer::Lost if self.terms.wait_ms <= BRIEF_WAIT_MS => Setback::Harmless,
                _ => Setback::Fault,
            };
            self.setback = self.setback.max(setback);
        }
        answers
    }

    /// Sends steps without waiting for them. Leases and recovery do their work if they are lost.
    fn clean_up(&self, mut steps: Steps) {
        let terms = Terms {
            wait_ms: self.request_timeout_ms,
            // A decision that returns does no harm, so its deletion needs no fsync.
            is_strong: self.terms.is_strong && !matches!(*steps, [(_, Step::Forget)]),
            ..self.terms
        };
        if !steps.is_empty() {
            let worker = Rc::clone(&self.worker);
            task::local("transaction cleanup", async move {
                if matches!(*steps, [(_, Step::Forget)]) {
                    let next_commit = worker.transactions.committing.notified();
                    let _ = tokio::time::timeout(FORGET_DELAY, next_commit).await;
                }
                // Recovery would leave the keys of a sloppy intent locked for a second. So retry the abort, in case the
                // seat is moving.
                let retries = if terms.is_sloppy {
                    SLOPPY_CLEANUP_RETRIES
                } else {
                    0
                };
                for retry in 0.. {
                    let answers = send(&worker, terms, steps.clone()).await;
                    steps.retain(|(at, _)| !answers.contains(&(*at, Answer::DONE)));
                    if steps.is_empty() || retry == retries {
                        break;
                    }
                    sleep(RETRY * 2_u32.pow(retry)).await;
                }
            });
        }
    }
}

/// The locks that an attempt must still have when it reads `wanted`. If it took keys after losing the whole partition,
/// it would look like a writer, and its own listing would wait for it.
fn required_locks(wanted: &[Want], read: &KeyTable) -> Vec<Key> {
    let partition = wanted.first().map(|_| Key::whole_partition());
    let keys = wanted.iter().map(|it| &it.key).chain(&partition);
    keys.filter(|it| read.locked(it).is_some())
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::transaction::Snapshot;
    use crate::types::Database;

    /// Regression: a wounded transaction locked a key, and then its KEYS waited 750 ms for that lock.
    #[test]
    fn a_transaction_that_lists_locks_keys_only_while_it_has_the_partition() {
        let key = |name: &[u8]| Key::new(Database(0), name);
        let wanted = [Want {
            key: key(b"new"),
            parts: Parts::All,
        }];
        let mut read = KeyTable::default();
        read.entry(Database(0), b"old").known = Known::Locked(Snapshot::MISSING);
        assert!(required_locks(&wanted, &read).is_empty());
        let whole = Key::whole_partition();
        read.entry(whole.database, &whole.name).known = Known::Locked(Snapshot::MISSING);
        assert_eq!(required_locks(&wanted, &read), [Key::whole_partition()]);
        assert!(required_locks(&[], &read).is_empty());
    }
}
