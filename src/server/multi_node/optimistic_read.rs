//! Serves a job that reads many keys from this node's replica, with one request to each other owner.
//!
//! It has no effect unless all of them confirm it. The job then runs as a transaction. A node that lacks a replica of
//! some key asks a peer that has all of them to do the same.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Subrequests;
use super::transaction::job_of;
use crate::commands::{
    Abandoned, Executed, Job, JobCommand, OptimisticRun, Plan, is_script, report_calls, resolve,
};
use crate::engine::Locked;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::transaction::ReadSet;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::clients::message_order::has_total_order;
use crate::node::transaction::Checksum;
use crate::replication::rpc::{self, Raw};
use crate::replication::transaction::Confirmations;
use crate::resp::{OwnedArgv, Protocol};
use crate::session::Session;
use crate::types::Database;
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// The wait for confirmations, apart from the round trip. A stalled owner delays the transaction by this much.
const TIMEOUT: Duration = Duration::from_millis(100);

/// The pauses after which a read asks again while its keys are locked but unchanged.
const PAUSES_MS: [u64; 5] = [5, 10, 20, 40, 80];

/// A read takes a pause only if it has this many keys for each millisecond of it. So it outwaits a few transactions of
/// its own size, and a small read takes its locks at once.
const KEYS_PER_PAUSE_MS: u64 = 5;

/// What the owners say about versions that are still current.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Versions {
    Confirmed,
    Locked,
}

impl Versions {
    /// `None`: the owner has other versions or epochs.
    fn of(answer: u64, expected: u64) -> Option<Self> {
        if answer == expected {
            Some(Self::Confirmed)
        } else {
            (answer == !expected).then_some(Self::Locked)
        }
    }
}

/// Returns the job's results, or `None` if it needs a transaction.
pub(super) async fn try_run(sub: &Subrequests<'_>, job: &mut Job) -> Option<Vec<Executed>> {
    let (worker, node) = (&*sub.worker, &*sub.worker.node);
    let is_suitable = !sub.session.is_tracking
        && (job.channels.is_empty() || !has_total_order(node))
        && job.reads_many(node)
        && Confirmations::may_serve(&worker.plane.borrow(), sub.session.quorum);
    if !is_suitable {
        return None;
    }
    let executed = match find_reader(worker, job) {
        Some(peer) => vec![Box::pin(ask(worker, peer, job)).await?],
        None => run_here(worker, job).await?,
    };
    let (stats, requests) = (&node.transactions.stats, job.requests_in(&executed) as u64);
    stats.committed.fetch_add(requests, Relaxed);
    stats.optimistic_reads.fetch_add(requests, Relaxed);
    Some(executed)
}

/// The job's only command, if it names all that it reads and needs nothing of its client's node.
fn movable_command(job: &Job) -> Option<&JobCommand> {
    match &*job.commands {
        [only] if only.command.spec.plan == Plan::Keyed && !is_script(only.command) => Some(only),
        _ => None,
    }
}

/// The peer that is to run the job in place of this node.
fn find_reader(worker: &Worker, job: &Job) -> Option<NodeIndex> {
    let only = movable_command(job)?;
    let keys = only.command.keys(only.words.argv());
    let partitions = keys.map(|key| worker.node.keyspace.partition_of(key));
    Confirmations::find_reader(&worker.plane.borrow(), partitions)
}

/// Has a peer run the job's only command.
async fn ask(worker: &Worker, peer: NodeIndex, job: &Job) -> Option<Executed> {
    let words = movable_command(job)?.words.argv().iter().map(Box::from);
    let terms = (job.database, job.protocol == Protocol::Resp3);
    let mut calls = Calls::new();
    calls.send(
        worker,
        peer,
        &rpc::ReadOwned::call(&(terms, words.collect())),
    );
    let deadline = worker.node.clock.now() + 2 * round_limit(&worker.node);
    let reply = calls.replies(worker, deadline).await.pop()?.ok()??;
    Some(Executed {
        reply: reply.into(),
        ..Executed::default()
    })
}

/// Answers [`ask`]. An error reply is left to the client's node, which counts it.
pub(in crate::server) async fn serve(
    worker: &Worker,
    mut session: Session,
    words: &[Box<[u8]>],
) -> Option<Box<[u8]>> {
    let (node, words) = (
        &*worker.node,
        OwnedArgv::from_words(words.iter().map(|it| &**it)),
    );
    let command = resolve(words.argv()).filter(|it| it.spec.fits(words.argv().len()))?;
    let mut job = job_of(node, &session, vec![JobCommand::new(command, words)]);
    let is_suitable = session.database != Database::INTERNAL
        && movable_command(&job).is_some()
        && job.reads_many(node)
        && Confirmations::may_serve(&worker.refreshed(), session.quorum);
    if !is_suitable {
        return None;
    }
    let Executed { reply, calls, .. } = run_here(worker, &mut job).await?.pop()?;
    if reply.starts_with(b"-") || !node.headroom().may_send(&reply) {
        return None;
    }
    report_calls(node, &worker.stats, &mut session, &calls);
    Some(reply.into())
}

/// Runs the job on this node's replica, and has it confirmed.
async fn run_here(worker: &Worker, job: &mut Job) -> Option<Vec<Executed>> {
    let node = &*worker.node;
    let ran = match job.run_optimistically(node, &worker.stats) {
        Err(Abandoned::Cold(key)) => {
            let keys = job.keys(node).into_iter().chain([key]);
            let owned = keys.filter(|key| is_owned(node, &key.name));
            let owned: BTreeSet<_> = owned.map(|key| (key.database, key.name)).collect();
            // One other owner confirms each key, and does not if it lacks it in memory.
            worker.share_load_of(&owned, 1);
            node.load_each(&owned).await;
            job.run_optimistically(node, &worker.stats)
        }
        ran => ran,
    };
    let OptimisticRun { executed, read_set } = match ran {
        Ok(run) => run,
        Err(Abandoned::Killed(script)) => {
            script.record_in(job);
            return None;
        }
        Err(Abandoned::Cold(_) | Abandoned::NeedsTransaction) => return None,
    };
    confirm(worker, &read_set).await?;
    Some(executed)
}

/// How long one round of requests may take.
fn round_limit(node: &Node) -> Duration {
    TIMEOUT + Duration::from_millis(node.routing().round_trip_ms())
}

fn is_owned(node: &Node, key: &[u8]) -> bool {
    node.routing().route(node.keyspace.partition_of(key)).mine
}

/// Has the read confirmed, and waits briefly for locks. Their holder may be another reader that has fallen back to a
/// transaction. If this one did so too, its locks would fail the next reader, and so on.
async fn confirm(worker: &Worker, read_set: &ReadSet) -> Option<()> {
    let mut pauses = PAUSES_MS.into_iter();
    while check_versions(worker, read_set).await? == Versions::Locked {
        let longest_ms = read_set.keys().count() as u64 / KEYS_PER_PAUSE_MS;
        let pause_ms = pauses.next().filter(|it| *it <= longest_ms)?;
        sleep(Duration::from_millis(pause_ms)).await;
    }
    Some(())
}

/// Asks the owners once. `None`: the read cannot count.
async fn check_versions(worker: &Worker, read_set: &ReadSet) -> Option<Versions> {
    let node = &*worker.node;
    let Confirmations(mut requests) = Confirmations::plan(&worker.refreshed(), read_set)?;
    if let Some(own) = requests.remove(&NodeIndex::ME) {
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let mut keys = Locked::new(&node.keyspace, Database(0), node.clock.wall(), write_batch);
        let answer = Checksum::of(node, &mut keys, &own.keys)?;
        if Versions::of(answer, own.expected.value())? == Versions::Locked {
            return Some(Versions::Locked);
        }
    }
    let (mut calls, mut expected) = (Calls::new(), Vec::new());
    for (to, request) in requests {
        calls.send(worker, to, &rpc::ConfirmReads::call(&Raw(request.keys)));
        expected.push(request.expected.value());
    }
    let replies = calls.replies(worker, node.clock.now() + round_limit(node));
    let (mut replies, mut worst) = (replies.await.into_iter(), Versions::Confirmed);
    for checksum in expected {
        let answer = replies.next()?.ok().flatten()?;
        worst = worst.max(Versions::of(answer, checksum)?);
    }
    Some(worst)
}
