//! A client's command, script or EXEC that runs as a transaction across partitions.
//!
//! This is the connection's side. It wraps the commands in a [`Job`], queues that with the worker's executor, and turns
//! the result into replies. A job that needs a *query* (a command such as KEYS, which no locked key can answer) comes
//! back here, and is queued again with the answer.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::statement::{self, Role, Statement};
use super::{Subrequests, With, broadcast, optimistic_read, per_key, publish, seat_listing};
use crate::commands::context::Nothing;
use crate::commands::unread::tolerates_unread;
use crate::commands::{
    Executed, Job, JobCommand, counts_subscribers, is_compound_write, is_listing, is_script,
    preload_script, report_calls, resolve,
};
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::clients::message_order::PublishTurn;
use crate::protocol::transaction::error::TransactionError;
use crate::replication::transaction::R_NONE;
use crate::resp::{Argv, ErrorCode, Gathered, OwnedArgv, Protocol, append_reply, request_of};
use crate::server::registration;
use crate::server::suspend::CLIENT_GONE;
use crate::server::transaction::execute;
use crate::session::Session;
use crate::types::Database;
use crate::worker::transactions::Finish;

/// The client's error if the executor drops its job because the node is stopping.
pub(super) const STOPPING: &str =
    "UNCERTAIN W=1 not met (acked 0); the write may still become visible";

/// The pause before a refused job is queued again.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// A job may spend this many request timeouts on its queries, each of which can scan the keyspace.
const QUERY_TIMEOUTS_MAX: u32 = 30;

/// A longer pipeline shares the messages of one commit among so many requests that gathered seats only slow it down.
const GATHERING_PIPELINE_MAX: usize = 12;

/// Whether a job waits for a refusal to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Patience {
    Full,
    /// Its batch has waited in vain already.
    Spent,
}

/// The result of a job.
#[derive(Default)]
pub(super) struct Committed {
    pub(super) executed: Vec<Executed>,
    /// Other connections may wait until it is dropped.
    pub(super) turn: Option<PublishTurn>,
}

/// One command or script.
pub(super) async fn run(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    let mut job = new_job(sub, vec![JobCommand::resolve(argv)]);
    job.is_blind = per_key::is_blind(&job);
    match run_job(sub, job, Patience::Full).await {
        Ok(committed) => conclude(sub, committed.unwrap_or_default()).await,
        Err(error) => Box::pin(per_key::run_or_refuse(sub, argv, &error)).await,
    }
}

/// Runs a job of one command, and returns its reply.
pub(super) async fn run_command(sub: &mut Subrequests<'_>, job: Job) -> Vec<u8> {
    match run_job(sub, job, Patience::Full).await {
        Ok(committed) => conclude(sub, committed.unwrap_or_default()).await,
        Err(error) => refuse(sub, error.text()),
    }
}

/// EXEC.
pub(super) async fn exec(sub: &mut Subrequests<'_>) -> Vec<u8> {
    let commands = sub.session.queue.take().unwrap_or_default().commands;
    let mut watched = std::mem::take(&mut sub.session.watched);
    let mut statements = Statement::list(commands, true);
    statement::join_flushes(sub, &mut statements);
    let mut out = sub.reply(|reply| reply.array(statements.len()));
    let mut has_run = false;
    // An empty EXEC still has to check the watched keys.
    let empty = statements.is_empty().then(<&mut [Statement]>::default);
    let parts = statements.split_inclusive_mut(|it| it.role == Role::SeparateFlush);
    for part in parts.chain(empty) {
        part.iter()
            .for_each(|it| preload_script(&sub.worker.node, it.words.argv()));
        let job = Job {
            is_exec: true,
            watched: std::mem::take(&mut watched),
            channels: statement::channels(part).collect(),
            ..new_job(sub, statement::for_executor(part).collect())
        };
        let result = run_job(sub, job, Patience::Full).await;
        if result.as_ref().is_err_and(TransactionError::is_in_doubt) {
            statement::drop_messages(&sub.worker.node, part);
        }
        match result {
            Ok(Some(committed)) => conclude_all(sub, part, committed, &mut out).await,
            Ok(None) => return sub.reply(|reply| Nothing::NullArray.write(reply)),
            Err(error) if has_run => part
                .iter()
                .for_each(|_| out.extend(refuse(sub, error.text()))),
            Err(error) => {
                let reply = refuse_exec(sub, &error);
                statement::log_flushes(sub, part, &reply);
                return reply;
            }
        }
        has_run = true;
    }
    out
}

/// The reply to an EXEC that has failed as a whole.
pub(super) fn refuse_exec(sub: &Subrequests<'_>, error: &TransactionError) -> Vec<u8> {
    if matches!(error.code(), ErrorCode::Oom | ErrorCode::Misconf) {
        refuse(
            sub,
            &format!("EXECABORT Transaction discarded because of: {error}"),
        )
    } else {
        refuse(sub, error.text())
    }
}

/// Appends the replies of a committed EXEC in order, and runs the commands that were left to the connection.
async fn conclude_all(
    sub: &mut Subrequests<'_>,
    statements: &mut [Statement],
    committed: Committed,
    out: &mut Vec<u8>,
) {
    let Committed { executed, mut turn } = committed;
    statement::record_commit(statements, &mut executed.into_iter());
    let publishers = |all: &[Statement]| all.iter().filter(|it| it.has_messages()).count();
    let mut left = publishers(statements);
    turn = statement::await_turn(sub, statements.iter(), turn).await;
    if turn.is_none() && left > 1 && statements.iter().any(Statement::divides_messages) {
        turn = Box::pin(publish::exclude_others(&sub.worker.node)).await;
    }
    for group in statements.split_inclusive_mut(Statement::divides_messages) {
        left -= publishers(group);
        let turn = if left > 0 { turn.clone() } else { turn.take() };
        statement::publish_messages(sub, group.iter_mut().collect(), turn).await;
        for statement in group {
            append_reply(out, &statement.conclude(sub).await);
        }
    }
}

/// The job of these commands in the client's session.
pub(super) fn new_job(sub: &Subrequests<'_>, commands: Vec<JobCommand>) -> Job {
    job_of(&sub.worker.node, sub.session, commands)
}

pub(super) fn job_of(node: &Node, session: &Session, commands: Vec<JobCommand>) -> Job {
    let safe_writes = node.config.load().client.safe_writes;
    Job {
        commands,
        request_ends: Vec::new(),
        wants_intents: safe_writes.covers(session.consumer_writes > 0),
        is_compound: false,
        is_blind: false,
        is_exec: false,
        is_isolated: false,
        watched: Vec::new(),
        database: session.database,
        protocol: session.protocol,
        handle: Arc::clone(&session.handle),
        answers: Arc::new(BTreeMap::new()),
        stopped: BTreeMap::new(),
        blocked: None,
        channels: BTreeSet::new(),
        turn: None,
    }
}

/// Runs a job as one transaction, and runs the queries that it needs, such as KEYS. `Ok(None)`: a watched key has
/// changed. `Err` has the error reply for the client.
pub(super) async fn run_job(
    sub: &mut Subrequests<'_>,
    mut job: Job,
    patience: Patience,
) -> Result<Option<Committed>, TransactionError> {
    if job.commands.is_empty() && job.watched.is_empty() {
        return Ok(Some(Committed::default()));
    }
    let worker = Rc::clone(&sub.worker);
    if let Some(executed) = optimistic_read::try_run(sub, &mut job).await {
        return Ok(Some(Committed {
            executed,
            turn: None,
        }));
    }
    check_headroom(&worker.node, &job)?;
    job.is_compound = !job.is_blocking_pop() && is_compound_write(&worker.node, job.planned());
    // Each new query restarts the job. Without a deadline, a script whose queries differ in every run would never end.
    let deadline = worker.node.clock.now() + QUERY_TIMEOUTS_MAX * sub.parent.timeout(sub.session);
    let has_waited = patience == Patience::Spent;
    let retry_until = sub.deadline();
    let try_read_again = |timed_out| worker.plane.borrow_mut().try_read_again(timed_out);
    let (mut quorum, mut answers) = (sub.session.quorum, Gathered::default());
    // An EXEC or a script shows only by running that it lists keys.
    let mut lists =
        matches!(&*job.commands, [only] if only.words.argv().get(0).is_some_and(is_listing));
    loop {
        if worker.node.steering.isolation.closes() && may_publish(&worker.node, &job) {
            registration::before_transaction(&worker, job.handle.id, sub.deadline()).await;
        }
        let finished = if lists && seat_listing::applies(sub) {
            Box::pin(seat_listing::run(sub, job, quorum)).await
        } else {
            let finished = pin!(execute(&worker, job, quorum, None));
            sub.socket.watch(sub.session, finished).await
        };
        let finish;
        (job, finish) = finished.ok_or(STOPPING)?;
        sub.socket.is_gone |= job.handle.is_cancelled() && matches!(finish, Finish::Failed(_));
        let (database, words) = match finish {
            Finish::Committed(executed) => {
                let all = executed.as_deref().unwrap_or_default();
                count_wide(&worker.node, &job, all);
                job.note_reading_scripts(&worker.node, all);
                let turn = job.turn;
                return Ok(executed.map(|executed| Committed { executed, turn }));
            }
            Finish::Failed(error)
                if sub.socket.is_gone || !ClientLease(&worker.node).covers(&job.handle) =>
            {
                return Err(error);
            }
            Finish::Failed(error)
                if error == TransactionError::NoOwner
                    && quorum.r != Some(R_NONE)
                    && tolerates_unread(&worker.node, sub.session, &job) =>
            {
                quorum.r = Some(R_NONE);
                continue;
            }
            Finish::Failed(error @ TransactionError::Undecidable { .. }) => {
                let timed_out = sub.now() >= retry_until;
                if has_waited || !worker.plane.borrow_mut().try_decision_again(timed_out) {
                    worker.node.stats.peers.failed(error.text());
                    return Err(error);
                }
                sleep(REFUSAL_PAUSE).await;
                continue;
            }
            Finish::Failed(error)
                if is_transient_refusal(&error) && !has_waited && sub.now() < retry_until =>
            {
                sleep(REFUSAL_PAUSE).await;
                continue;
            }
            Finish::Failed(error)
                if error.code() == ErrorCode::NoReadQuorum
                    && !has_waited
                    && try_read_again(sub.now() >= retry_until) =>
            {
                sleep(REFUSAL_PAUSE).await;
                continue;
            }
            Finish::Failed(error) => return Err(error),
            Finish::NeedsIsolation => {
                job.is_isolated = true;
                continue;
            }
            Finish::Asks(_) if worker.node.clock.now() > deadline => {
                return Err(crate::replication::TOO_LATE.into());
            }
            Finish::Asks(query) => query,
        };
        if words.first().is_some_and(|name| is_listing(name)) && seat_listing::applies(sub) {
            lists = true;
            continue;
        }
        let reply = answers.keep(run_query(sub, database, &words).await);
        // The query may have stopped halfway, so the job must not commit with its reply.
        if sub.socket.is_gone {
            return Err(CLIENT_GONE.into());
        }
        Arc::make_mut(&mut job.answers).insert((database, words), reply);
    }
}

/// Refuses a job that writes, if this node lacks the memory to copy its arguments.
fn check_headroom(node: &Node, job: &Job) -> Result<(), TransactionError> {
    if job.planned().any(|(command, _)| command.write) {
        let words = job.planned().map(|(_, argv)| argv.span());
        node.headroom().check_transaction(words.sum())?;
    }
    Ok(())
}

/// Returns the reply to a job's query, in RESP2.
async fn run_query(sub: &mut Subrequests<'_>, database: Database, words: &[Box<[u8]>]) -> Vec<u8> {
    let mut scope = sub.with([
        With::Database(database),
        With::Protocol(Protocol::Resp2),
        With::Reported(true),
        With::NoBlock(true),
    ]);
    let command = OwnedArgv::from_words(words.iter().map(|it| &**it));
    if resolve(command.argv()).is_some_and(counts_subscribers) {
        let counts = broadcast::count_subscribers_elsewhere(&mut scope, command.argv()).await;
        return scope.reply(|reply| counts.write(reply));
    }
    scope.run(request_of(words.iter())).await
}

/// Whether a job can have messages or notifications.
fn may_publish(node: &Node, job: &Job) -> bool {
    node.keyspace.events.is_on()
        || !job.channels.is_empty()
        || job.commands.iter().any(|it| is_script(it.command))
}

/// Counts the job's transactions across partitions, for the decision to gather the seats. Each request of a pipeline is
/// a transaction of its own.
fn count_wide(node: &Node, job: &Job, executed: &[Executed]) {
    // MSET, DEL and their like take no fewer rounds if one node has all seats.
    if job.is_blind || job.request_ends.len() > GATHERING_PIPELINE_MAX {
        return;
    }
    for request in job.requests() {
        let Some((commands, executed)) =
            job.commands.get(request.clone()).zip(executed.get(request))
        else {
            return;
        };
        let keys = commands
            .iter()
            .flat_map(|it| it.command.keys(it.words.argv()));
        let mut partitions = keys.map(|key| node.keyspace.partition_of(key));
        let first = partitions.next();
        if partitions.any(|other| Some(other) != first) {
            let calls = executed.iter().map(|it| it.calls.len() as u64).sum();
            let stats = &node.stats;
            stats.wide_transactions.fetch_add(1, Relaxed);
            stats.wide_transaction_commands.fetch_add(calls, Relaxed);
        }
    }
}

/// Whether a write was refused for overload or for want of replicas, which may end within its timeout.
fn is_transient_refusal(error: &TransactionError) -> bool {
    error.is_unavailable_for_writes()
        && !matches!(
            error,
            TransactionError::NoOwner | TransactionError::NoMajority
        )
}

/// Reports a command that has committed, and publishes its messages. Returns its reply.
async fn conclude(sub: &mut Subrequests<'_>, mut committed: Committed) -> Vec<u8> {
    let Some(mut executed) = committed.executed.pop() else {
        return Vec::new();
    };
    let worker = Rc::clone(&sub.worker);
    report_calls(&worker.node, &worker.stats, sub.session, &executed.calls);
    executed.published.append(&mut executed.published_after);
    publish::committed(sub, &executed.published, false, committed.turn).await;
    executed.reply
}

/// Counts an error, and returns it as a reply.
pub(super) fn refuse(sub: &Subrequests<'_>, error: &str) -> Vec<u8> {
    sub.worker.node.stats.error(error);
    sub.reply(|reply| reply.error(error))
}
