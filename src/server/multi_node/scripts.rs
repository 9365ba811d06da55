//! Runs consecutive scripts of a pipeline as one transaction, so that they share its locks and its commit.
//! Safe writes and commands on strong keys are batched in the same way. If safe writes need no order between their
//! partitions, each partition has a transaction of its own, which commits in one round.
//!
//! Redis too may run a pipeline without another client's command in between. But here, blocked clients are served only
//! after the commit.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::Subrequests;
use super::transaction::{STOPPING, conclude, is_in_doubt, job, refusal, run_job};
use crate::commands::sort::names_others;
use crate::commands::{
    Executed, Group, Job, admit_to_batch, is_script, may_batch, report_end, report_start, resolve,
    show,
};
use crate::membership::Capability;
use crate::node::Node;
use crate::protocol::transaction::message::UNANSWERED;
use crate::replication::transaction::are_concurrent;
use crate::resp::{Argv, OwnedArgv, move_reply};
use crate::server::socket::Replies;
use crate::server::transaction::execute;
use crate::types::PartitionId;
use crate::worker::transactions::Finish;

/// Most scripts that share a commit. A conflict repeats all of them.
const SCRIPTS_MAX: usize = 64;

/// The limit on the total size of the requests after the first. It ensures that none of their arguments exceeds
/// `client.max_bulk_bytes`.
const BYTES_MAX: usize = 1 << 20;

/// After this many timeouts, the remaining safe writes of a batch are refused. Each could wait for its own otherwise,
/// whereas the plain writes of a pipeline share one.
const TIMEOUTS_MAX: u32 = 3;

/// Consumes the pipeline's next requests for as long as they can share a commit with `first`.
pub(super) fn take_followers(sub: &mut Subrequests<'_>, first: Argv<'_>) -> VecDeque<OwnedArgv> {
    let (mut followers, node) = (VecDeque::new(), &sub.worker.node);
    if !may_batch(node, sub.session, first) {
        return followers;
    }
    let mut bytes_left = BYTES_MAX;
    while followers.len() + 1 < SCRIPTS_MAX
        && let Some((request, length)) = sub.parent.peek_within(bytes_left)
        && admit_to_batch(node, sub.session, request.argv(), first)
    {
        sub.parent.executed += length;
        bytes_left -= length;
        followers.push_back(request);
    }
    followers
}

/// A request of the batch that has no reply yet.
struct Request {
    words: OwnedArgv,
    /// `None`: it has not taken effect.
    result: Option<Result<Executed, String>>,
    /// Its share of the time of its commit.
    nanos: u64,
}

/// Runs scripts in order, reports them and appends their replies.
pub(super) async fn run(sub: &mut Subrequests<'_>, scripts: VecDeque<OwnedArgv>) {
    let worker = Rc::clone(&sub.worker);
    let new = |words| Request {
        words,
        result: None,
        nanos: 0,
    };
    let mut requests: VecDeque<Request> = scripts.into_iter().map(new).collect();
    let (mut most, mut timeouts) = (requests.len(), 0);
    let mut partitions = separate(&worker.node, &requests);
    while !requests.is_empty() {
        // Replies of an earlier commit may be large.
        let output = &mut sub.parent.output;
        let sent = sub
            .socket
            .reply(sub.session, output, Replies::AWAITED)
            .await;
        if !matches!(sent, Ok(true)) {
            sub.socket.is_gone |= sent.is_err();
            // Requests in other partitions may have committed already, and their messages are due.
            for executed in requests.into_iter().filter_map(|it| it.result?.ok()) {
                conclude(sub, executed).await;
            }
            return;
        }
        let began = sub.now();
        let has_failed = if let Some(partitions) = partitions.take() {
            run_apart(sub, &mut requests, partitions).await
        } else {
            let is_hopeless = timeouts >= TIMEOUTS_MAX && worker.node.has_only_safe_writes();
            run_together(sub, &mut requests, &mut most, is_hopeless).await
        };
        timeouts += u32::from(has_failed && sub.now() >= began + sub.parent.timeout(sub.session));
        while requests.front().is_some_and(|it| it.result.is_some())
            && let Some(request) = requests.pop_front()
        {
            reply(sub, request).await;
        }
    }
}

/// The positions of the requests by partition, if several partitions may commit apart, each in one round. The rules are
/// those of plain writes. Strong keys always keep the order of their pipeline, as in Redis.
fn separate(
    node: &Node,
    requests: &VecDeque<Request>,
) -> Option<BTreeMap<PartitionId, Vec<usize>>> {
    let policies = node.keyspace.policies.load();
    let write = |request: &'_ Request| {
        let argv = request.words.argv();
        let command = resolve(argv).filter(|it| it.write && !is_script(it))?;
        if command.keys(argv).any(|key| policies.is_strong(key)) {
            return None;
        }
        let mut partitions = command
            .keys(argv)
            .map(|key| node.keyspace.partition_of(key));
        let only = partitions
            .next()
            .filter(|first| partitions.all(|it| it == *first))?;
        // Other commands may use keys that they do not name, or need a batch of their own.
        (!names_others(command, argv) && command.spec.group != Group::Dynamo)
            .then_some((command, only))
    };
    let writes: Vec<_> = requests.iter().map(write).collect::<Option<_>>()?;
    let mut positions = BTreeMap::<_, Vec<usize>>::new();
    for (position, (_, at)) in writes.iter().enumerate() {
        positions.entry(*at).or_default().push(position);
    }
    let writes = writes.iter().zip(requests);
    let writes = writes.map(|((command, at), request)| (*command, request.words.argv(), *at));
    let may_part = positions.len() > 1
        && node.routing().supports(Capability::OneRound)
        && are_concurrent(node, writes);
    may_part.then_some(positions)
}

/// Runs the requests of each partition as one transaction, all at once. Returns whether one has failed.
async fn run_apart(
    sub: &mut Subrequests<'_>,
    requests: &mut VecDeque<Request>,
    partitions: BTreeMap<PartitionId, Vec<usize>>,
) -> bool {
    let (worker, began, mut has_failed) = (Rc::clone(&sub.worker), sub.now(), false);
    let start = |positions: Vec<usize>| {
        let words = positions
            .iter()
            .filter_map(|it| Some(requests.get(*it)?.words.clone()));
        (
            execute(
                &worker,
                divisible_job(sub, words.collect()),
                sub.session.quorum,
            ),
            positions,
        )
    };
    let running: Vec<_> = partitions.into_values().map(start).collect();
    for (finished, positions) in running {
        let results = match finished.await.map(|(_, finish)| finish) {
            Some(Finish::Committed(executed)) => executed.into_iter().flatten().map(Ok).collect(),
            Some(Finish::Failed(error)) if is_in_doubt(&error) => vec![Err(error); positions.len()],
            None => vec![Err(STOPPING.to_owned()); positions.len()],
            // Nothing was written. `run_together` knows which refusals to wait out.
            Some(Finish::Failed(_) | Finish::Asks(_)) => Vec::new(),
        };
        has_failed |= !matches!(results.first(), Some(Ok(_)));
        for (position, result) in positions.into_iter().zip(results) {
            requests
                .get_mut(position)
                .expect("no request has left")
                .result = Some(result);
        }
    }
    let nanos = (sub.now() - began).as_nanos() as u64 / requests.len() as u64;
    requests.iter_mut().for_each(|it| it.nanos = nanos);
    has_failed
}

/// Runs up to `most` of the requests that have no result as one transaction, and updates that number. Returns whether
/// the transaction has failed.
async fn run_together(
    sub: &mut Subrequests<'_>,
    requests: &mut VecDeque<Request>,
    most: &mut usize,
    is_hopeless: bool,
) -> bool {
    let open = requests.iter().filter(|it| it.result.is_none());
    let words: Vec<_> = open.take(*most).map(|it| it.words.clone()).collect();
    let (count, began, job) = (words.len(), sub.now(), divisible_job(sub, words));
    let result = if is_hopeless {
        Err(UNANSWERED.to_owned())
    } else {
        run_job(sub, job).await
    };
    let has_failed = result.is_err();
    let results: Vec<_> = match result {
        Ok(executed) => executed.into_iter().flatten().map(Ok).collect(),
        // Nothing was written, and the cause may concern only one of the scripts.
        Err(error) if count > 1 && !is_in_doubt(&error) => Vec::new(),
        Err(error) => vec![Err(error); count],
    };
    // If the run stopped before the last script, the next run is likely to stop as early.
    *most = results.len().max(1);
    let nanos = (sub.now() - began).as_nanos() as u64 / *most as u64;
    let open = requests.iter_mut().filter(|it| it.result.is_none());
    for (request, result) in open.zip(results) {
        (request.result, request.nanos) = (Some(result), nanos);
    }
    has_failed
}

fn divisible_job(sub: &Subrequests<'_>, commands: Vec<OwnedArgv>) -> Job {
    Job {
        is_divisible: true,
        ..job(sub, commands)
    }
}

/// Reports a request that has its result, and appends its reply.
async fn reply(
    sub: &mut Subrequests<'_>,
    Request {
        words,
        result,
        nanos,
    }: Request,
) {
    let worker = Rc::clone(&sub.worker);
    let (node, stats) = (&*worker.node, &*worker.stats);
    let timing = resolve(words.argv()).map(|command| {
        show(node, sub.session, command, words.argv());
        report_start(stats, sub.session, command)
    });
    let reply = match result.expect("the caller has checked") {
        Ok(executed) => conclude(sub, executed).await,
        Err(error) => refusal(sub, &error),
    };
    if let Some(mut timing) = timing {
        timing.nanos = nanos;
        timing.replied(&reply);
        report_end((node, stats), sub.session, &timing, || Some(words.argv()));
    }
    move_reply(&mut sub.parent.output, reply);
}
