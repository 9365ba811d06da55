//! A client's command, script or EXEC that runs as a transaction across partitions.
//!
//! The worker's executor runs the commands that touch keys. The connection runs the rest of an EXEC after the commit.
//! So a published message never comes before the writes, and a retry of the transaction repeats no side effect.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{Subrequests, With, optimistic_read, publish};
use crate::commands::context::Nothing;
use crate::commands::unread::{NO_OWNER, tolerates_unread};
use crate::commands::{
    Command, Executed, Job, KeySpec, Plan, Semantics, Trait, is_script, preload_script,
    report_calls, resolve, show,
};
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::clients::message_bus::Bus;
use crate::protocol::transaction::message::NO_MAJORITY;
use crate::replication::transaction::R_NONE;
use crate::resp::{Argv, ErrorCode, Gathered, OwnedArgv, Protocol, append_reply, request_of};
use crate::server::transaction::execute;
use crate::worker::transactions::Finish;

/// The client's error if the executor drops its job because the node is stopping.
pub(super) const STOPPING: &str =
    "NOQUORUM W=1 not met (acked 0); the write may still become visible";

/// The pause before a refused job is queued again.
const REFUSAL_PAUSE: Duration = Duration::from_millis(100);

/// A job may spend this many request timeouts on its queries, each of which can scan the keyspace.
const QUERY_TIMEOUTS_MAX: u32 = 30;

/// A longer pipeline shares the messages of one commit among so many requests that gathered seats only slow it down.
const GATHERING_PIPELINE_MAX: usize = 12;

/// What runs a command of an EXEC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Executor,
    /// The connection, after the commit.
    Connection,
    /// Both run SELECT: the executor for the commands that follow it, and the connection for its session.
    Both,
    /// FLUSHDB or FLUSHALL is a transaction of its own. So are the commands before it, and those after it.
    Flush,
}

fn role(command: &Command) -> Role {
    match command.spec.keys {
        KeySpec::All if command.write && command.spec.plan != Plan::SwapDb => Role::Flush,
        _ if command.spec.semantics == Semantics::Coverage || is_script(command) => Role::Executor,
        KeySpec::None if command.is(Trait::SelectsDatabase) => Role::Both,
        KeySpec::None | KeySpec::All => Role::Connection,
        _ if command.is(Trait::RingAdmin) => Role::Connection,
        _ => Role::Executor,
    }
}

/// One command or script.
pub(super) async fn run(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    let job = job(sub, vec![argv.into()]);
    match run_job(sub, job).await {
        Ok(executed) => match executed.and_then(|mut all| all.pop()) {
            Some(executed) => conclude(sub, executed).await,
            None => Vec::new(),
        },
        Err(error) => refusal(sub, &error),
    }
}

/// EXEC.
pub(super) async fn exec(sub: &mut Subrequests<'_>) -> Vec<u8> {
    let commands = sub.session.queue.take().unwrap_or_default().commands;
    let mut watched = std::mem::take(&mut sub.session.watched);
    let roles = commands
        .into_iter()
        .filter_map(|words| Some((role(resolve(words.argv())?), words)));
    let commands: Vec<(Role, OwnedArgv)> = roles.collect();
    let mut out = sub.reply(|reply| reply.array(commands.len()));
    let mut has_run = false;
    let parts = commands.split_inclusive(|(role, _)| *role == Role::Flush);
    // An empty EXEC still has to check the watched keys.
    for part in parts.chain(commands.is_empty().then_some(&[][..])) {
        part.iter()
            .for_each(|(_, words)| preload_script(&sub.worker.node, words.argv()));
        let buffered = part
            .iter()
            .filter(|(role, _)| matches!(role, Role::Executor | Role::Both));
        let buffered = buffered.map(|(_, words)| words.clone()).collect();
        let job = Job {
            watched: std::mem::take(&mut watched),
            ..job(sub, buffered)
        };
        let result = run_job(sub, job).await;
        if result.as_ref().is_err_and(|error| is_in_doubt(error)) {
            drop_messages(&sub.worker.node, part);
        }
        match result {
            Ok(Some(executed)) => conclude_all(sub, part, executed, &mut out).await,
            Ok(None) => return sub.reply(|reply| Nothing::NullArray.write(reply)),
            Err(error) if has_run => part.iter().for_each(|_| out.extend(refusal(sub, &error))),
            Err(error) if matches!(ErrorCode::of(&error), ErrorCode::Oom | ErrorCode::Misconf) => {
                return refusal(
                    sub,
                    &format!("EXECABORT Transaction discarded because of: {error}"),
                );
            }
            Err(error) => return refusal(sub, &error),
        }
        has_run = true;
    }
    out
}

pub(super) fn is_in_doubt(error: &str) -> bool {
    ErrorCode::of(error) == ErrorCode::NoWriteQuorum
}

/// Whether this is a PUBLISH that the connection runs after the commit.
fn is_message(role: Role, words: &OwnedArgv) -> bool {
    role == Role::Connection && resolve(words.argv()).is_some_and(|command| command.publishes)
}

/// Gives up those messages, because the outcome of their EXEC is unknown. The executor has done so for all others.
fn drop_messages(node: &Node, commands: &[(Role, OwnedArgv)]) {
    if commands
        .iter()
        .any(|(role, words)| is_message(*role, words))
    {
        let commands = commands.iter().map(|(_, words)| words.argv());
        let keys = commands.filter_map(|argv| Some(resolve(argv)?.keys(argv)));
        Bus(node).report_doubt(keys.flatten());
    }
}

/// Appends the replies of committed EXEC commands in order, and runs those that were left to the connection.
async fn conclude_all(
    sub: &mut Subrequests<'_>,
    commands: &[(Role, OwnedArgv)],
    executed: Vec<Executed>,
    out: &mut Vec<u8>,
) {
    let mut executed = executed.into_iter();
    for (role, words) in commands {
        if let Some(command) = resolve(words.argv()) {
            show(&sub.worker.node, sub.session, command, words.argv());
        }
        let buffered = matches!(role, Role::Executor | Role::Both).then(|| executed.next());
        if let (Role::Executor, Some(executed)) = (role, buffered.flatten()) {
            append_reply(out, &conclude(sub, executed).await);
            continue;
        }
        let request = request_of(words.argv().iter());
        let reply = sub.with([With::InExec(true)]).run(request).await;
        // No request runs for a client that has gone, but its writes are visible.
        if reply.is_empty() && sub.socket.is_gone && is_message(*role, words) {
            publish::committed(sub, std::slice::from_ref(words), false).await;
        }
        append_reply(out, &reply);
    }
}

/// The job of these commands in the client's session.
pub(super) fn job(sub: &Subrequests<'_>, commands: Vec<OwnedArgv>) -> Job {
    let safe_writes = sub.worker.node.config.load().client.safe_writes;
    Job {
        commands,
        is_divisible: false,
        wants_intents: safe_writes.covers(sub.session.consumer_writes > 0),
        watched: Vec::new(),
        database: sub.session.database,
        protocol: sub.session.protocol,
        handle: Arc::clone(&sub.session.handle),
        answers: Arc::new(BTreeMap::new()),
        stopped: BTreeMap::new(),
    }
}

/// Runs a job as one transaction, and runs the queries that it needs, such as KEYS. `Ok(None)`: a watched key has
/// changed. `Err` has the error reply for the client.
pub(super) async fn run_job(
    sub: &mut Subrequests<'_>,
    mut job: Job,
) -> Result<Option<Vec<Executed>>, String> {
    if job.commands.is_empty() && job.watched.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let worker = Rc::clone(&sub.worker);
    sub.session.consumer_writes = sub.session.consumer_writes.saturating_sub(1);
    if let Some(executed) = optimistic_read::try_run(sub, &job).await {
        return Ok(Some(executed));
    }
    // Each new query restarts the job. Without a deadline, a script whose queries differ in every run would never end.
    let deadline = worker.node.clock.now() + QUERY_TIMEOUTS_MAX * sub.parent.timeout(sub.session);
    // A divisible job of one command was split from a batch of pipelined scripts. That batch has already waited for a
    // refusal to end, so this job does not wait again.
    let has_waited = job.is_divisible && job.commands.len() == 1;
    let retry_until = sub.deadline();
    let retries_read = |last| worker.plane.borrow_mut().retries_read(last);
    let (mut quorum, mut answers) = (sub.session.quorum, Gathered::default());
    loop {
        let finish;
        (job, finish) = execute(&worker, job, quorum).await.ok_or(STOPPING)?;
        let (database, words) = match finish {
            Finish::Committed(executed) => {
                let all = executed.as_deref().unwrap_or_default();
                count_wide(&worker.node, &job, all);
                job.note_reading_scripts(&worker.node, all);
                return Ok(executed);
            }
            Finish::Failed(error) if !ClientLease(&worker.node).covers(&job.handle) => {
                return Err(error);
            }
            Finish::Failed(error)
                if error == NO_OWNER
                    && quorum.r != Some(R_NONE)
                    && tolerates_unread(&worker.node, sub.session, &job.commands, &job.watched) =>
            {
                quorum.r = Some(R_NONE);
                continue;
            }
            Finish::Failed(error)
                if is_transient_refusal(&error) && !has_waited && sub.now() < retry_until =>
            {
                sleep(REFUSAL_PAUSE).await;
                continue;
            }
            Finish::Failed(error)
                if ErrorCode::of(&error) == ErrorCode::NoReadQuorum
                    && !has_waited
                    && retries_read(sub.now() >= retry_until) =>
            {
                sleep(REFUSAL_PAUSE).await;
                continue;
            }
            Finish::Failed(error) => return Err(error),
            Finish::Asks(_) if worker.node.clock.now() > deadline => {
                return Err(crate::replication::TOO_LATE.to_owned());
            }
            Finish::Asks(query) => query,
        };
        let resp2 = With::Protocol(Protocol::Resp2);
        let mut scope = sub.with([
            With::Database(database),
            resp2,
            With::Reported(true),
            With::NoBlock(true),
        ]);
        let reply = answers.keep(scope.run(request_of(words.iter())).await);
        Arc::make_mut(&mut job.answers).insert((database, words), reply);
    }
}

/// Counts the job's transactions across partitions, for the decision to gather the seats. Each request of a pipeline is
/// a transaction of its own.
fn count_wide(node: &Node, job: &Job, executed: &[Executed]) {
    if job.is_divisible && job.commands.len() > GATHERING_PIPELINE_MAX {
        return;
    }
    let length = if job.is_divisible { 1 } else { usize::MAX };
    for (commands, executed) in job.commands.chunks(length).zip(executed.chunks(length)) {
        let commands = commands.iter().map(OwnedArgv::argv);
        let keys = commands.filter_map(|argv| Some(resolve(argv)?.keys(argv)));
        let mut partitions = keys.flatten().map(|key| node.keyspace.partition_of(key));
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
fn is_transient_refusal(error: &str) -> bool {
    matches!(
        ErrorCode::of(error),
        ErrorCode::ClusterDown | ErrorCode::TryAgain
    ) && error != NO_OWNER
        && error != NO_MAJORITY
}

/// Reports a command that has committed, and publishes its messages. Returns its reply.
pub(super) async fn conclude(sub: &mut Subrequests<'_>, executed: Executed) -> Vec<u8> {
    let worker = Rc::clone(&sub.worker);
    report_calls((&worker.node, &worker.stats), sub.session, &executed.calls);
    publish::committed(sub, &executed.published, false).await;
    executed.reply
}

pub(super) fn refusal(sub: &Subrequests<'_>, error: &str) -> Vec<u8> {
    sub.worker.node.stats.error(error);
    sub.reply(|reply| reply.error(error))
}
