//! Runs consecutive scripts of a pipeline as one transaction, so that they share its locks and its commit.
//! Commands on strong keys are batched in the same way.
//!
//! Redis too may run a pipeline without another client's command in between. But here, blocked clients are served only
//! after the commit.

use std::collections::VecDeque;
use std::rc::Rc;

use super::Subrequests;
use super::transaction::{conclude, job, refusal, run_job};
use crate::commands::{Job, admit_to_batch, may_batch, report_end, report_start, resolve, show};
use crate::protocol::transaction::message::UNANSWERED;
use crate::resp::{Argv, ErrorCode, OwnedArgv};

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

/// Runs scripts in order, reports them and appends their replies.
pub(super) async fn run(sub: &mut Subrequests<'_>, mut scripts: VecDeque<OwnedArgv>) {
    let worker = Rc::clone(&sub.worker);
    let (node, stats) = (&*worker.node, &*worker.stats);
    let (mut most, mut timeouts) = (scripts.len(), 0);
    while !scripts.is_empty() {
        // Replies of an earlier commit may be large.
        if sub
            .socket
            .flush(sub.session, &mut sub.parent.output)
            .await
            .is_err()
        {
            sub.socket.is_gone = true;
            return;
        }
        let (count, began) = (most.min(scripts.len()), sub.now());
        let job = Job {
            is_divisible: true,
            ..job(sub, scripts.iter().take(count).cloned().collect())
        };
        let result = if timeouts >= TIMEOUTS_MAX && node.has_only_safe_writes() {
            Err(UNANSWERED.to_owned())
        } else {
            run_job(sub, job).await
        };
        timeouts +=
            u32::from(result.is_err() && sub.now() >= began + sub.parent.timeout(sub.session));
        let results: Vec<_> = match result {
            Ok(executed) => executed.into_iter().flatten().map(Ok).collect(),
            // Nothing was written, and the cause may concern only one of the scripts.
            Err(error) if count > 1 && ErrorCode::of(&error) != ErrorCode::NoWriteQuorum => {
                most = 1;
                continue;
            }
            Err(error) => (0..count).map(|_| Err(error.clone())).collect(),
        };
        // If the run stopped before the last script, the next run is likely to stop as early.
        most = results.len();
        let nanos_each = (sub.now() - began).as_nanos() as u64 / results.len().max(1) as u64;
        for (script, result) in scripts.drain(..results.len()).zip(results) {
            let timing = resolve(script.argv()).map(|command| {
                show(node, sub.session, command, script.argv());
                report_start(stats, sub.session, command)
            });
            let reply = match result {
                Ok(executed) => conclude(sub, executed).await,
                Err(error) => refusal(sub, &error),
            };
            if let Some(mut timing) = timing {
                timing.nanos = nanos_each;
                timing.replied(&reply);
                report_end((node, stats), sub.session, &timing, || Some(script.argv()));
            }
            sub.parent.output.extend_from_slice(&reply);
        }
    }
}
