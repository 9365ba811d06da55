//! Runs the transactions of a worker's connections in batches, and restarts a batch until it commits or its time is up.
//!
//! A *job* is one client's transaction. The jobs that are ready together form a *batch*, which shares its locks and its
//! commit. `execute` queues a job, `schedule` starts the batches, and `run` makes [`Attempt`]s. After a failed attempt,
//! a batch splits, so that one blocked or refused job does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::attempt::{Approach, Attempt};
use super::{deciding, flush};
use crate::commands::{Footprint, Job};
use crate::engine::transaction::lock_id;
use crate::env::task;
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::status::phases::{self, Phases};
use crate::node::transaction::{FAILOVER_MS, age, is_in_failover};
use crate::protocol::transaction::batches::groups;
use crate::protocol::transaction::commit::AttemptOutcome;
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::lease::lease_of_restart;
use crate::protocol::transaction::message::Terms;
use crate::protocol::transaction::repeat::Restart;
use crate::protocol::transaction::{Key, LockId};
use crate::replication::{GRACE_FROM_MS, OVERTIME_MAX, TOO_LATE};
use crate::resp::ErrorCode;
use crate::server::retry::{RETRY, pause_before_retry};
use crate::session::Quorum;
use crate::types::{Hlc, PartitionId};
use crate::worker::Worker;
use crate::worker::transactions::{Class, Finish, Lister, Queued, Quorums};

/// The shortest lease on a LAN. A key stays locked this long if its executor dies, so it is well below the request
/// timeout.
pub(super) const LEASE_MS: u64 = 400;

/// A batch waits this long for locks. Then the jobs that are not blocked go on without the others.
const BATCH_WAIT_MS: u64 = 100;

/// A job that meets a failover gets this much more time. It may have to wait for the failure detector, for the new
/// seat's claim and for the recovery of an intent, one after the other. A timeout that the client has set is final.
pub(super) const FAILOVER_GRACE: Duration = Duration::from_millis(FAILOVER_MS);

/// The pause between attempts doubles up to this.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(80);

/// A busy executor starts its next batch when one finishes, or after this long.
const GATHER_MAX: Duration = Duration::from_millis(2);

/// A batch gives up its age after this many lost conflicts at most. Then it keeps it, so that it cannot starve.
const REQUEUES_MAX: u8 = 3;

/// After this many conflicts, the jobs of a batch that share no key go on separately.
const SHARED_CONFLICTS_MAX: u32 = 3;

/// Queues a job at once. The future gives it back with its result.
pub(in crate::server) fn execute(
    worker: &Rc<Worker>,
    job: Job,
    quorum: Quorum,
    lister: Option<Lister>,
) -> impl Future<Output = Option<(Job, Finish)>> {
    let node = &worker.node;
    let keys = job.keys(node);
    let names = keys.iter().map(|key| &*key.name);
    node.stats.untagged.note(names, || node.mono_ms());
    let mut quorums = quorums_of(worker, &keys, quorum);
    quorums.is_strong |= lister.is_some() && node.keyspace.policies.load().has_strong();
    let flush = job
        .has_flush()
        .then(|| flush::join_quorums(node, quorum, &mut quorums));
    let locks = locks_of(node, &keys);
    let is_pop = job.is_blocking_pop();
    let decides = !quorums.is_strong && quorums.w > 1 && job.decides(node);
    let footprint = if quorums.is_strong || decides || job.is_safe() {
        job.footprint(node, &keys)
    } else {
        Footprint::Wide
    };
    let class = (!job.must_run_alone() && lister.is_none() && flush.is_none()).then_some(Class {
        quorums,
        // With one partition, no job can widen the commit of another.
        footprint: if node.keyspace.partition_count() == 1 {
            Footprint::Wide
        } else {
            footprint
        },
    });
    // The wait for the verdict on a lost proposal could outlast the client's own timeout.
    let may_skip_locks =
        quorum.timeout_ms.is_none() && lister.is_none() && job.may_skip_locks(node);
    let (done, finished) = oneshot::channel();
    let deadline = node.clock.now() + Duration::from_millis(quorums.request_timeout_ms);
    let (grace, overtime) = match (quorum.timeout_ms, quorums.request_timeout_ms) {
        (None, GRACE_FROM_MS..) => (FAILOVER_GRACE, OVERTIME_MAX),
        _ => (Duration::ZERO, Duration::ZERO),
    };
    let bytes = job.bytes();
    let queued = Queued {
        footprint,
        is_pop,
        decides,
        may_skip_locks,
        job,
        keys,
        quorums,
        flush,
        deadline,
        grace,
        limit: deadline + overtime,
        lister,
        claims: Vec::new(),
        pin: None,
        done,
    };
    worker
        .transactions
        .batches
        .borrow_mut()
        .push(queued, locks, bytes, class);
    schedule(worker);
    count_result(node, finished)
}

fn locks_of<'k>(node: &Node, keys: impl IntoIterator<Item = &'k Key>) -> Vec<LockId> {
    let lock_of = |key: &Key| lock_id(&node.keyspace, key.database, &key.name);
    keys.into_iter().map(lock_of).collect()
}

async fn count_result(
    node: &Node,
    finished: oneshot::Receiver<(Job, Finish, Phases)>,
) -> Option<(Job, Finish)> {
    let (job, finish, spent) = finished.await.ok()?;
    phases::absorb(&spent);
    let stats = &node.transactions.stats;
    match &finish {
        Finish::Committed(executed) => {
            let requests = executed.as_ref().map_or(1, |it| job.requests_in(it));
            stats.committed.fetch_add(requests as u64, Relaxed);
        }
        Finish::Failed(_) => drop(stats.failed.fetch_add(1, Relaxed)),
        Finish::Asks(_) | Finish::NeedsIsolation => {}
    }
    Some((job, finish))
}

/// The quorums that the client has chosen, or else the strictest among the policies of the declared keys.
fn quorums_of(worker: &Worker, keys: &[Key], chosen: Quorum) -> Quorums {
    let (routing, keyspace) = (worker.node.routing(), &worker.node.keyspace);
    let policies = keyspace.policies.load();
    let (mut r, mut w, mut dw) = (None, None, None);
    let (mut is_strong, mut is_available) = (false, true);
    for key in keys {
        let mut policy = policies.of(&key.name);
        if policies.is_strong(&key.name) {
            // A strong key needs a majority instead of `cluster.w`.
            (is_strong, policy.w) = (true, policy.w.or(Some(1)));
        }
        let of_key = routing.quorums(chosen, policy);
        r = r.max(Some(of_key.read.r));
        w = w.max(Some(of_key.w));
        dw = dw.max(Some(of_key.dw));
        is_available &= of_key.read.is_available();
    }
    let mut r = chosen.r.or(r).unwrap_or(routing.r);
    // If all keys allow available reads, R is at most the reachable owners of each.
    if is_available {
        for key in keys {
            let owners = routing.owners_up(routing.route(keyspace.partition_of(&key.name)));
            r = r.min(owners.max(1) as u8);
        }
    }
    Quorums {
        r,
        reads: chosen.reads,
        w: chosen.w.or(w).unwrap_or(routing.w),
        dw: chosen.dw.or(dw).unwrap_or(routing.dw),
        request_timeout_ms: chosen.timeout_ms.unwrap_or(routing.request_timeout_ms),
        is_strong,
    }
}

/// Starts the batches that can start, once every connection that is ready has queued its job.
fn schedule(worker: &Rc<Worker>) {
    if worker.transactions.is_scheduled.replace(true) {
        return;
    }
    let worker = Rc::clone(worker);
    task::local("transactions", async move {
        tokio::task::yield_now().await;
        let partitions = worker.node.keyspace.partition_count();
        let should_gather = worker
            .transactions
            .batches
            .borrow()
            .should_gather(partitions);
        if should_gather {
            let _ = tokio::time::timeout(GATHER_MAX, worker.transactions.finished.notified()).await;
        }
        worker.transactions.is_scheduled.set(false);
        while let Some(batch) = worker.transactions.batches.borrow_mut().start() {
            worker.node.transactions.stats.batches.fetch_add(1, Relaxed);
            let running = Running {
                worker: Rc::clone(&worker),
                keys: batch.keys,
                since: age(&worker.node),
                requeues: 0,
            };
            running.spawn(batch.jobs, Approach::Guess);
        }
    });
}

/// A batch that has started, or a part of one that has split.
struct Running {
    worker: Rc<Worker>,
    keys: Vec<LockId>,
    /// When the batch started, which is its age in conflicts over locks. If it had the age of its oldest job, it would
    /// take the locks that another executor's batch has just been granted.
    since: Hlc,
    requeues: u8,
}

impl Running {
    /// Moves the batch behind its rivals. Its locks have passed to the next of them. With its old age it would take
    /// them back, and that rival would restart and do the same to the next.
    fn requeue(&mut self) {
        if self.requeues < REQUEUES_MAX {
            self.requeues += 1;
            self.since = age(&self.worker.node);
        }
    }

    /// A batch of the same age, for some of this one's jobs.
    fn part(&self, jobs: &[Queued]) -> Self {
        let worker = Rc::clone(&self.worker);
        let keys = locks_of(&worker.node, jobs.iter().flat_map(|it| &it.keys));
        worker.transactions.batches.borrow_mut().start_part(&keys);
        Self {
            worker,
            keys,
            ..*self
        }
    }

    /// Gives each group of jobs its own batch. `groups` has the group of each job, and the lowest stays in this batch.
    fn split(&mut self, jobs: &mut Vec<Queued>, groups: Vec<usize>) {
        let mut parts = BTreeMap::<usize, Vec<Queued>>::new();
        for (queued, group) in jobs.drain(..).zip(groups) {
            parts.entry(group).or_default().push(queued);
        }
        let mut parts = parts.into_values();
        *jobs = parts.next().unwrap_or_default();
        for part in parts {
            // The failed attempt may still hold their locks.
            self.part(&part).spawn(part, Approach::Lock);
        }
        // Later jobs must not wait for the keys of those that have left.
        let rest = self.part(jobs);
        std::mem::replace(self, rest).finish();
    }

    fn spawn(mut self, jobs: Vec<Queued>, approach: Approach) {
        let batch = async move {
            run(&mut self, jobs, approach).await;
            self.worker.transactions.finished.notify_waiters();
            self.finish();
        };
        task::local("transaction", phases::timed(batch));
    }

    fn finish(self) {
        self.worker
            .transactions
            .batches
            .borrow_mut()
            .finish(&self.keys);
        schedule(&self.worker);
    }
}

/// Makes attempts until each job has a result or has moved to another task.
async fn run(running: &mut Running, mut jobs: Vec<Queued>, mut approach: Approach) {
    let worker = &Rc::clone(&running.worker);
    let node = &worker.node;
    // A lock must last until the prepare arrives, which may be passed on.
    let mut lease_ms = LEASE_MS + 3 * node.routing().round_trip_ms();
    let (mut error, mut is_sloppy) = (TransactionError::Contended, false);
    // Until it has split for a wait or met a fault, a batch waits only briefly for locks.
    let (mut is_patient, mut conflicts) = (false, 0);
    let (mut pause, mut is_retry) = (RETRY, false);
    let mut is_strong = jobs.iter().any(|queued| queued.quorums.is_strong);
    loop {
        let began = node.clock.now();
        phases::mark(node.mono_us_at(began));
        admit(node, &mut jobs, is_strong, began, &error);
        let Some(first) = jobs.iter().min_by_key(|queued| queued.deadline) else {
            return;
        };
        let Quorums { r, w, dw, .. } = first.quorums;
        let request_timeout_ms = first.quorums.request_timeout_ms;
        let left_ms = (first.deadline - began).as_millis() as u64 + 1;
        let wait_ms = if is_patient || jobs.len() == 1 {
            left_ms
        } else {
            left_ms.min(BATCH_WAIT_MS)
        };
        let terms = Terms {
            owner: node.transactions.attempts.begin(node, running.since),
            r,
            w,
            dw,
            lease_ms,
            wait_ms,
            hops: 0,
            is_sloppy: is_sloppy && !is_strong,
            is_strong,
        };
        let mut attempt = Attempt::new(Rc::clone(worker), terms, request_timeout_ms);
        let outcome = attempt.run(&mut jobs, &mut approach).await;
        if !attempt.stays_open {
            node.transactions.attempts.end(terms.owner.id);
        }
        tracing::trace!(
            ?outcome,
            ?approach,
            left = jobs.len(),
            "an attempt has ended"
        );
        let failed = &attempt.failed_partitions;
        let Some(failure) = end_if_final(running, &mut jobs, outcome, &terms, failed) else {
            return;
        };
        let reason = Restart::of(&failure, !attempt.has_failed_harmlessly());
        // A last attempt can be too short for any answer. The earlier ones then know why the time is up.
        let is_cut_short =
            std::mem::replace(&mut is_retry, true) && 2 * left_ms < request_timeout_ms;
        if !(is_cut_short && failure == TransactionError::Unanswered) {
            error = failure;
        }
        node.transactions.stats.count_restart(reason, jobs.len());
        let took_ms = (node.clock.now() - began).as_millis() as u64;
        lease_ms = lease_of_restart(lease_ms, took_ms, attempt.running.as_millis() as u64);
        jobs.iter_mut()
            .for_each(|queued| queued.deadline += attempt.running);
        // In a slow queue, further turns could outlast the jobs' timeout.
        let has_time = took_ms * u64::from(REQUEUES_MAX + 1) < request_timeout_ms;
        conflicts += u32::from(reason == Restart::Conflict);
        if reason == Restart::Conflict && has_time {
            running.requeue();
        }
        let is_stuck = reason == Restart::LockWait || conflicts >= SHARED_CONFLICTS_MAX;
        is_patient |= is_stuck || !matches!(reason, Restart::Conflict | Restart::StrongKey);
        let groups = regroup(node, &jobs, failed, is_stuck);
        running.split(&mut jobs, groups);
        match reason {
            // These need no pause, because the next attempt waits for the locks.
            Restart::Conflict | Restart::LockWait => {}
            Restart::StrongKey => is_strong = true,
            // A *sloppy* attempt accepts coordinators that are not seated.
            Restart::Unseated if !attempt.decides && !awaits_seats(node, &jobs, failed) => {
                is_sloppy = true;
            }
            Restart::Unseated if attempt.decides => {
                error = deciding::lacks_claim(node, &jobs, failed).unwrap_or(error);
                // The jobs that merge go on without those that wait for a seat.
                is_sloppy = false;
                let groups = jobs.iter().map(|it| usize::from(!it.decides)).collect();
                running.split(&mut jobs, groups);
                back_off(worker, &mut jobs, pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
            Restart::Unseated | Restart::Unavailable => {
                back_off(worker, &mut jobs, pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        }
    }
}

/// Ends the jobs if no further attempt can change the outcome. Otherwise returns why this one has failed.
fn end_if_final(
    running: &Running,
    jobs: &mut Vec<Queued>,
    outcome: AttemptOutcome,
    terms: &Terms,
    failed: &BTreeSet<PartitionId>,
) -> Option<TransactionError> {
    let node = &running.worker.node;
    let have_majorities = || failed.iter().all(|at| node.routing().reaches_majority(*at));
    match outcome {
        AttemptOutcome::Committed(_) => {}
        AttemptOutcome::Refused(_) | AttemptOutcome::Restart(_)
            if terms.is_strong && !have_majorities() =>
        {
            refuse(running, std::mem::take(jobs), &TransactionError::NoMajority);
        }
        AttemptOutcome::InDoubt => {
            let error = in_doubt(node, terms);
            for queued in jobs.drain(..) {
                queued.finish(Finish::Failed(error.clone()));
            }
        }
        AttemptOutcome::Refused(error)
            if !is_transient_refusal(node, &error, failed, terms.r, terms.w) =>
        {
            refuse(running, std::mem::take(jobs), &error);
        }
        AttemptOutcome::Refused(error) | AttemptOutcome::Restart(error) => return Some(error),
    }
    None
}

/// Fails the jobs that may not begin another attempt. Those whose time is up get the last `error`.
fn admit(
    node: &Node,
    jobs: &mut Vec<Queued>,
    is_strong: bool,
    now: Instant,
    error: &TransactionError,
) {
    if is_strong {
        admit_strong(node, jobs);
    }
    let mut index = 0;
    while let Some(queued) = jobs.get(index) {
        match deciding::refusal(node, queued) {
            Some(error) => jobs.remove(index).finish(Finish::Failed(error)),
            None => index += 1,
        }
    }
    // Strong jobs always get their grace, because they cannot run while a partition has no seat.
    if is_strong || is_in_failover(node) {
        for queued in &mut *jobs {
            queued.deadline += std::mem::take(&mut queued.grace);
        }
    }
    for lapsed in jobs.extract_if(.., |it| {
        it.job.handle.is_cancelled() || !ClientLease(node).covers(&it.job.handle)
    }) {
        lapsed.finish(Finish::Failed(TOO_LATE.into()));
    }
    for late in jobs.extract_if(.., |queued| queued.deadline <= now) {
        late.finish(Finish::Failed(error.clone()));
    }
}

/// Pauses between two attempts. Long work of this worker meanwhile must not use up the time of the jobs.
async fn back_off(worker: &Worker, jobs: &mut [Queued], pause: Duration) {
    if let Some(now) = pause_before_retry(worker, pause).await {
        worker.transactions.renew(jobs, now);
    }
}

/// The client's error if the executor has got no verdict.
pub(super) fn in_doubt(node: &Node, terms: &Terms) -> TransactionError {
    let w = if terms.is_strong {
        terms.w.max(node.routing().n / 2 + 1)
    } else {
        terms.w
    };
    format!("UNCERTAIN W={w} not met (acked 0); the write may still become visible").into()
}

/// Fails the jobs whose strong keys have no reachable majority.
fn admit_strong(node: &Node, jobs: &mut Vec<Queued>) {
    let routing = node.routing();
    let is_cut_off = |key: &Key| !routing.reaches_majority(node.keyspace.partition_of(&key.name));
    for queued in jobs.extract_if(.., |it| {
        it.quorums.is_strong && it.keys.iter().any(is_cut_off)
    }) {
        node.stats.peers.unreachable.fetch_add(1, Relaxed);
        queued.finish(Finish::Failed(TransactionError::NoMajority));
    }
}

/// Whether safe writes or a flush should wait for a claim that can succeed, because a sloppy commit would run in place
/// or be slow to recover.
fn awaits_seats(node: &Node, jobs: &[Queued], partitions: &BTreeSet<PartitionId>) -> bool {
    let (routing, now) = (node.routing(), node.clock.now());
    let has_time =
        |it: &Queued| now + Duration::from_millis(it.quorums.request_timeout_ms / 2) < it.deadline;

    (node.has_only_safe_writes()
        || jobs
            .iter()
            .any(|it| it.flush.is_some() || it.job.is_compound && it.footprint != Footprint::Wide))
        && is_in_failover(node)
        && jobs.iter().all(has_time)
        && partitions.iter().all(|at| routing.reaches_majority(*at))
}

/// Whether a seat has refused for want of replicas that this node can reach. That seat has just been cut off or
/// reconnected, so it will soon find them or be replaced.
fn is_transient_refusal(
    node: &Node,
    error: &TransactionError,
    failed_partitions: &BTreeSet<PartitionId>,
    r: u8,
    w: u8,
) -> bool {
    let needed = match error.code() {
        _ if matches!(
            error,
            TransactionError::Undecidable { .. } | TransactionError::Unregistered
        ) =>
        {
            return false;
        }
        ErrorCode::ClusterDown if *error != TransactionError::NoOwner => w,
        ErrorCode::NoReadQuorum => r,
        _ => return false,
    };
    let routing = node.routing();
    failed_partitions
        .iter()
        .all(|at| routing.owners_up(routing.route(*at)) >= usize::from(needed.min(routing.n)))
}

/// Fails a single job with `error`. Several jobs are retried separately, because only one may have caused the refusal.
fn refuse(running: &Running, jobs: Vec<Queued>, error: &TransactionError) {
    let is_alone = jobs.len() == 1;
    for queued in jobs {
        if is_alone {
            queued.finish(Finish::Failed(error.clone()));
        } else {
            let alone = vec![queued];
            running.part(&alone).spawn(alone, Approach::Lock);
        }
    }
}

/// The group of each job after a failed attempt. Those without a key in the `failed` partitions form the last one. The
/// others stay together, unless the batch `is_stuck`: no seat says which key is the cause, so only jobs that share keys
/// do then.
fn regroup(
    node: &Node,
    jobs: &[Queued],
    failed: &BTreeSet<PartitionId>,
    is_stuck: bool,
) -> Vec<usize> {
    let is_troubled = |queued: &Queued| {
        let mut keys = queued.keys.iter();
        keys.any(|key| failed.contains(&node.keyspace.partition_of(&key.name)))
    };
    let mut groups = if is_stuck {
        groups(jobs.iter().map(|it| locks_of(node, &it.keys)))
    } else {
        vec![0; jobs.len()]
    };
    if jobs.iter().any(is_troubled) {
        for (group, _) in groups
            .iter_mut()
            .zip(jobs)
            .filter(|(_, it)| !is_troubled(it))
        {
            *group = usize::MAX;
        }
    }
    groups
}
