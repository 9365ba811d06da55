//! Runs a batch of pipelined requests (`commands/dispatch/batch.rs`) as one transaction, and then publishes their
//! messages in one round. If safe writes need no order between their partitions, each partition has a transaction of
//! its own, which commits in one round.
//!
//! Redis too may run a pipeline without another client's command in between.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use super::statement::{self, Role, Statement};
use super::transaction::{Patience, STOPPING, new_job, refuse_exec, run_job};
use super::{Subrequests, With, per_key, publish, spread_read};
use crate::commands::dispatch::is_spread_read;
use crate::commands::sort::names_others;
use crate::commands::{
    BatchRequest, Executed, Group, Job, JobCommand, admit_to_batch, find_followers,
    find_reading_followers, is_script, report_end, report_start, resolve, show,
};
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::clients::message_bus::Bus;
use crate::node::clients::message_order::PublishTurn;
use crate::protocol::transaction::error::TransactionError;
use crate::replication::Split;
use crate::replication::transaction::are_concurrent;
use crate::resp::{Argv, OwnedArgv, append_reply, move_reply};
use crate::server::socket::Replies;
use crate::server::transaction::execute;
use crate::server::withheld::CLOSE_DELAY;
use crate::types::PartitionId;
use crate::worker::transactions::Finish;

/// The limit on the total size of the requests after the first. It ensures that none of their arguments exceeds
/// `client.max_bulk_bytes`.
const BYTES_MAX: usize = 1 << 20;

/// After this many timeouts, the remaining safe writes of a batch are refused. Each could wait for its own otherwise,
/// whereas the plain writes of a pipeline share one.
const TIMEOUTS_MAX: u32 = 3;

/// Consumes the pipeline's next requests for as long as they can join `first`, which dispatch has split.
pub(super) fn take_followers(
    sub: &mut Subrequests<'_>,
    first: Argv<'_>,
    split: Split,
) -> Vec<BatchRequest> {
    let node = &sub.worker.node;
    let may_lead = split == Split::Transaction || resolve(first).is_some_and(|it| it.publishes);
    let upcoming = sub.parent.upcoming(BYTES_MAX);
    let mut followers = if may_lead {
        find_followers(node, sub.session, first, upcoming)
    } else {
        find_reading_followers(node, sub.session, first, upcoming)
    };
    let admitted = followers
        .iter()
        .take_while(|it| admit_to_batch(node, sub.session, it))
        .count();
    followers.truncate(admitted);
    sub.parent.executed += followers.iter().map(|it| it.bytes).sum::<usize>();
    followers
}

enum State {
    /// It needs no commit, and runs once the earlier requests have their results.
    Keyless,
    /// It has not taken effect.
    Open,
    Committed,
    Failed(TransactionError),
}

/// A request of the batch that has no reply yet.
struct Request {
    /// See [`BatchRequest`].
    caching: Option<OwnedArgv>,
    multi: Option<OwnedArgv>,
    exec: Option<OwnedArgv>,
    statements: Vec<Statement>,
    /// CLIENT CACHING applies to it, even if dispatch has answered that.
    has_caching: bool,
    state: State,
    /// Its share of the time of its commit and its messages.
    nanos: u64,
    /// The first request of a commit has the turn for all of its messages.
    turn: Option<PublishTurn>,
}

impl Request {
    fn new(request: BatchRequest) -> Self {
        let statements = Statement::list(request.commands, request.exec.is_some());
        let has_keys = statements.iter().any(Statement::is_for_executor);
        Self {
            has_caching: request.caching.is_some(),
            caching: request.caching,
            multi: request.multi,
            exec: request.exec,
            statements,
            state: if has_keys {
                State::Open
            } else {
                State::Keyless
            },
            nanos: 0,
            turn: None,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.state, State::Open)
    }

    fn is_in_doubt(&self) -> bool {
        matches!(&self.state, State::Failed(error) if error.is_in_doubt())
    }

    /// Takes its results. False: the run has stopped before this request.
    fn commit(&mut self, executed: &mut impl ExactSizeIterator<Item = Executed>) -> bool {
        if executed.len() == 0 {
            return false;
        }
        statement::record_commit(&mut self.statements, executed);
        self.state = State::Committed;
        true
    }

    fn fail(&mut self, node: &Node, error: &TransactionError) {
        if error.is_in_doubt() {
            statement::drop_messages(node, &self.statements);
        }
        self.state = State::Failed(error.clone());
    }

    /// Reports a request that has its result and has sent its messages, and appends its replies.
    async fn reply(mut self, sub: &mut Subrequests<'_>) {
        let worker = Rc::clone(&sub.worker);
        let (node, stats) = (&*worker.node, &*worker.stats);
        self.reply_to_prefix(sub);
        let reply = match (&self.state, self.statements.as_mut_slice()) {
            (State::Failed(error), _) if self.exec.is_some() => refuse_exec(sub, error),
            (State::Failed(error), [only]) => {
                Box::pin(per_key::run_or_refuse(sub, only.words.argv(), error)).await
            }
            (_, [only]) if self.exec.is_none() => only.conclude(sub).await,
            (_, all) => {
                let mut out = sub.reply(|reply| reply.array(all.len()));
                for statement in all {
                    append_reply(&mut out, &statement.conclude(sub).await);
                }
                out
            }
        };
        let first = self.statements.first().map(|it| &it.words);
        if let Some(argv) = self.exec.as_ref().or(first).map(OwnedArgv::argv)
            && let Some(command) = resolve(argv)
        {
            // MONITOR has shown the statements that have run.
            if self.exec.is_some() || matches!(self.state, State::Failed(_)) {
                show(node, sub.session, command, argv);
            }
            let mut timing = report_start(stats, sub.session, command);
            if self.exec.is_some() {
                timing.queued = self.statements.iter().map(|it| it.command.number).collect();
            }
            timing.nanos = self.nanos;
            timing.replied(&reply);
            report_end(node, stats, sub.session, &timing, || Some(argv));
        }
        move_reply(&mut sub.parent.output, reply);
    }

    /// Reports CLIENT CACHING and MULTI, and appends the replies that precede the request's own.
    fn reply_to_prefix(&self, sub: &mut Subrequests<'_>) {
        let (node, stats) = (&*sub.worker.node, &*sub.worker.stats);
        for (words, queued) in [(&self.caching, 0), (&self.multi, self.statements.len())] {
            if let Some(argv) = words.as_ref().map(OwnedArgv::argv)
                && let Some(command) = resolve(argv)
            {
                show(node, sub.session, command, argv);
                let timing = report_start(stats, sub.session, command);
                report_end(node, stats, sub.session, &timing, || Some(argv));
                let replies = sub.reply(|reply| {
                    reply.ok();
                    (0..queued).for_each(|_| reply.simple("QUEUED"));
                });
                sub.parent.output.extend_from_slice(&replies);
            }
        }
    }
}

/// Runs `first` and its followers in order, reports them and appends their replies.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    split: Split,
    first: OwnedArgv,
    followers: Vec<BatchRequest>,
) {
    let worker = Rc::clone(&sub.worker);
    let only_reads = split == Split::Subrequests && is_spread_read(first.argv());
    let (commands, exec) = match sub.session.queue.take() {
        Some(queue) => (queue.commands, Some(first)),
        None => (vec![first], None),
    };
    let mut first = Request::new(BatchRequest {
        commands,
        exec,
        ..BatchRequest::default()
    });
    let handle = &sub.session.handle;
    first.has_caching = handle.with_tracker(|it| std::mem::take(&mut it.has_caching)) == Some(true);
    let followers = followers.into_iter().map(Request::new);
    let mut requests: VecDeque<Request> = std::iter::once(first).chain(followers).collect();
    if only_reads {
        return Box::pin(run_reads(sub, requests)).await;
    }
    let (mut requests_max, mut timeouts, mut patience) = (requests.len(), 0, Patience::Full);
    // An invalidation leaves with the next replies, so a tracked read must not commit ahead of earlier requests.
    let mut partitions =
        group_by_partition(&worker.node, &requests).filter(|_| !sub.session.is_tracking);
    while reply_to_finished(sub, &mut requests).await && !requests.is_empty() {
        // Replies of an earlier commit may be large.
        let output = &mut sub.parent.output;
        let sent = sub
            .socket
            .reply(sub.session, output, Replies::AWAITED)
            .await;
        if !matches!(sent, Ok(true)) {
            sub.socket.is_gone |= sent.is_err();
            break;
        }
        let began = sub.now();
        let has_failed = if let Some(partitions) = partitions.take() {
            run_apart(sub, &mut requests, partitions).await
        } else {
            let is_hopeless = timeouts >= TIMEOUTS_MAX && worker.node.has_only_safe_writes();
            let has_failed =
                run_together(sub, &mut requests, &mut requests_max, patience, is_hopeless).await;
            if has_failed {
                patience = Patience::Spent;
            }
            has_failed
        };
        timeouts += u32::from(has_failed && sub.now() >= began + sub.parent.timeout(sub.session));
    }
    abandon(sub, requests).await;
}

/// Runs reads that need no transaction. They share a round, unless writes keep coming between their keys.
async fn run_reads(sub: &mut Subrequests<'_>, requests: VecDeque<Request>) {
    let began = sub.now();
    let statements = requests.iter().flat_map(|it| &it.statements);
    let all: Vec<_> = statements.map(|it| it.words.argv()).collect();
    let mut scope = sub.with([With::Reported(true)]);
    let mut replies = spread_read::try_run(&mut scope, &all)
        .await
        .unwrap_or_default();
    for argv in all.iter().skip(replies.len()) {
        if scope.socket.is_gone {
            break;
        }
        replies.push(spread_read::run(&mut scope, *argv).await);
    }
    drop(scope);
    let nanos = (sub.now() - began).as_nanos() as u64 / requests.len() as u64;
    for (mut request, reply) in requests.into_iter().zip(replies) {
        request.commit(&mut std::iter::once(Executed {
            reply,
            ..Executed::default()
        }));
        request.nanos = nanos;
        request.reply(sub).await;
    }
}

/// Answers the requests before the first open one. False: the connection ends, so no further request may run.
async fn reply_to_finished(sub: &mut Subrequests<'_>, requests: &mut VecDeque<Request>) -> bool {
    loop {
        let turn = requests.iter_mut().find_map(|it| it.turn.take());
        let finished = requests
            .iter()
            .take_while(|it| matches!(it.state, State::Committed | State::Keyless));
        let turn = statement::await_turn(sub, finished.flat_map(|it| &it.statements), turn).await;
        let may_begin =
            ClientLease(&sub.worker.node).covers(&sub.session.handle) && !publish::has_moved(sub);
        let is_ready = |it: &&Request| match it.state {
            State::Committed => true,
            State::Keyless => may_begin,
            State::Open | State::Failed(_) => false,
        };
        let (count, began) = (requests.iter().take_while(is_ready).count(), sub.now());
        if let Some(refused) = requests.get_mut(count)
            && matches!(refused.state, State::Keyless)
        {
            // `abandon` publishes the rest of the commit's messages.
            refused.turn.clone_from(&turn);
        }
        let ready = requests.iter_mut().take(count);
        statement::publish_messages(sub, ready.flat_map(|it| &mut it.statements).collect(), turn)
            .await;
        let nanos = (sub.now() - began).as_nanos() as u64 / count.max(1) as u64;
        for mut request in requests.drain(..count) {
            request.nanos += nanos;
            request.reply(sub).await;
        }
        if sub.socket.is_gone {
            return false;
        }
        let Some(failed) = requests.pop_front_if(|it| matches!(it.state, State::Failed(_))) else {
            if requests.front().is_some_and(|it| !it.is_open()) {
                sub.socket.closes_after = Some(CLOSE_DELAY);
            }
            return sub.socket.closes_after.is_none();
        };
        failed.reply(sub).await;
        sub.socket
            .withhold(sub.session, &mut sub.parent.output, true);
        if sub.socket.closes_after.is_some() {
            return false;
        }
    }
}

/// Ends the requests that get no reply. A subscriber hears the messages up to the last visible write, or is closed.
async fn abandon(sub: &mut Subrequests<'_>, mut requests: VecDeque<Request>) {
    let is_committed = |it: &Request| matches!(it.state, State::Committed);
    let Some(last) = requests
        .iter()
        .rposition(|it| is_committed(it) || it.is_in_doubt())
    else {
        return;
    };
    // The client may have published later messages through another node, so these must not be sent now.
    let keyless = requests
        .iter()
        .take(last)
        .filter(|it| matches!(it.state, State::Keyless));
    if keyless
        .flat_map(|it| &it.statements)
        .any(|it| it.role == Role::Message)
    {
        let bus = Bus(&sub.worker.node);
        let keys = requests
            .iter()
            .flat_map(|it| statement::declared_keys(&it.statements));
        if requests.iter().any(Request::is_in_doubt) {
            bus.report_doubt(keys);
        } else {
            bus.report_unpublished(keys);
        }
    }
    let turn = requests.iter_mut().find_map(|it| it.turn.take());
    requests.retain(is_committed);
    let statements = requests.iter().flat_map(|it| &it.statements);
    let turn = statement::await_turn(sub, statements, turn).await;
    let statements = requests.iter_mut().flat_map(|it| &mut it.statements);
    statement::publish_messages(sub, statements.collect(), turn).await;
    // This only reports them.
    let statements = requests.iter_mut().flat_map(|it| &mut it.statements);
    for statement in statements.filter(|it| !it.is_for_connection()) {
        statement.conclude(sub).await;
    }
}

/// The positions of the requests by partition, if several partitions may commit apart, each in one round. The rules are
/// those of plain commands. Strong keys always keep the order of their pipeline, as in Redis.
fn group_by_partition(
    node: &Node,
    requests: &VecDeque<Request>,
) -> Option<BTreeMap<PartitionId, Vec<usize>>> {
    let policies = node.keyspace.policies.load();
    let (mut positions, mut calls) = (BTreeMap::<_, Vec<usize>>::new(), Vec::new());
    for (position, request) in requests.iter().enumerate() {
        let statement = request
            .statements
            .first()
            .filter(|_| request.exec.is_none())?;
        let (command, argv) = (statement.command, statement.words.argv());
        // The first two may use keys that they do not name.
        if is_script(command)
            || names_others(command, argv)
            || command.spec.group == Group::Dynamo
            || command.keys(argv).any(|key| policies.is_strong(key))
        {
            return None;
        }
        let mut partitions = command
            .keys(argv)
            .map(|key| node.keyspace.partition_of(key));
        let only = partitions
            .next()
            .filter(|first| partitions.all(|it| it == *first))?;
        positions.entry(only).or_default().push(position);
        calls.push((command, argv, only));
    }
    // Each commit would keep its locks until the last one lets the connection publish.
    let may_split = positions.len() > 1
        && !node.keyspace.events.is_on()
        && are_concurrent(node, calls.into_iter());
    may_split.then_some(positions)
}

/// Runs the requests of each partition as one transaction, all at once. Returns whether one has failed.
async fn run_apart(
    sub: &mut Subrequests<'_>,
    requests: &mut VecDeque<Request>,
    partitions: BTreeMap<PartitionId, Vec<usize>>,
) -> bool {
    let (worker, began, mut has_failed) = (Rc::clone(&sub.worker), sub.now(), false);
    let start = |positions: Vec<usize>| {
        let job = divisible_job(sub, positions.iter().filter_map(|it| requests.get(*it)));
        (execute(&worker, job, sub.session.quorum, None), positions)
    };
    let running: Vec<_> = partitions.into_values().map(start).collect();
    for (finished, positions) in running {
        let result = match finished.await.map(|(_, finish)| finish) {
            Some(Finish::Committed(executed)) => Ok(executed.unwrap_or_default()),
            Some(Finish::Failed(error)) if error.is_in_doubt() => Err(error),
            None => Err(STOPPING.into()),
            // Nothing was written. `run_together` knows which refusals to wait out.
            Some(Finish::Failed(_) | Finish::Asks(_) | Finish::NeedsIsolation) => Ok(Vec::new()),
        };
        has_failed |= !result.as_ref().is_ok_and(|it| !it.is_empty());
        let all = requests.iter_mut().enumerate();
        let own = all
            .filter_map(|(position, it)| positions.binary_search(&position).is_ok().then_some(it));
        record_results(&worker.node, own, result);
    }
    let nanos = (sub.now() - began).as_nanos() as u64 / requests.len() as u64;
    requests.iter_mut().for_each(|it| it.nanos = nanos);
    has_failed
}

/// Runs up to `requests_max` of the open requests as one transaction, and updates that number. Returns whether the
/// transaction has failed.
async fn run_together(
    sub: &mut Subrequests<'_>,
    requests: &mut VecDeque<Request>,
    requests_max: &mut usize,
    patience: Patience,
    is_hopeless: bool,
) -> bool {
    let channels: BTreeSet<_> = requests
        .iter()
        .flat_map(|it| statement::channels(&it.statements))
        .collect();
    let open = requests.iter_mut().filter(|it| it.is_open());
    let mut open: Vec<&mut Request> = open.take(*requests_max).collect();
    let (began, job) = (sub.now(), divisible_job(sub, open.iter().map(|it| &**it)));
    let result = if is_hopeless {
        Err(TransactionError::Unanswered)
    } else {
        run_job(sub, Job { channels, ..job }, patience).await
    };
    let has_failed = result.is_err();
    let result = match result {
        Ok(committed) => {
            let committed = committed.unwrap_or_default();
            if let Some(first) = open.first_mut() {
                first.turn = committed.turn;
            }
            Ok(committed.executed)
        }
        // Nothing was written, and the cause may concern only one of the requests.
        Err(error) if open.len() > 1 && !error.is_in_doubt() => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    // If the run stopped before the last request, the next run is likely to stop as early.
    let open_requests = open.iter_mut().map(|it| &mut **it);
    let finished = record_results(&sub.worker.node, open_requests, result);
    *requests_max = finished.max(1);
    let nanos = (sub.now() - began).as_nanos() as u64 / *requests_max as u64;
    open.into_iter()
        .take(finished)
        .for_each(|it| it.nanos = nanos);
    has_failed
}

/// Gives the requests of a transaction their results, and returns how many have got one.
fn record_results<'r>(
    node: &Node,
    requests: impl Iterator<Item = &'r mut Request>,
    result: Result<Vec<Executed>, TransactionError>,
) -> usize {
    let (mut result, mut count) = (result.map(Vec::into_iter), 0);
    for request in requests {
        match &mut result {
            Ok(executed) => count += usize::from(request.commit(executed)),
            Err(error) => {
                request.fail(node, error);
                count += 1;
            }
        }
    }
    count
}

fn divisible_job<'r>(sub: &Subrequests<'_>, requests: impl Iterator<Item = &'r Request>) -> Job {
    let (mut job, mut has_exec) = (new_job(sub, Vec::new()), false);
    for request in requests {
        has_exec |= request.exec.is_some();
        let has_caching = Some(request.has_caching);
        let commands = statement::for_executor(&request.statements);
        job.commands
            .extend(commands.map(|it| JobCommand { has_caching, ..it }));
        job.request_ends.push(job.commands.len());
    }
    job.is_blind = !has_exec && per_key::is_blind(&job);
    job
}
