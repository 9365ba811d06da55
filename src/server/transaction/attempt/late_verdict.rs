//! Lets a blocking pop wait for its verdict until the end of a split.
//!
//! If this node is cut off after its proposal has left, the other side may commit the pop. Only this node can then give
//! the element to the client, so an error would lose it. The seat keeps the stub for as long as the attempt is open.
//! The wait has a task of its own, because the batch would hold up later writes of its keys.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::one_round::Proposed;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::Verdict;
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::message::{Answer, Step, Terms};
use crate::server::transaction::executor::in_doubt;
use crate::server::transaction::transport::send;
use crate::types::PartitionId;
use crate::worker::Worker;
use crate::worker::transactions::{Finish, Queued};

const PAUSE: Duration = Duration::from_millis(100);

/// The pops of one attempt that have no verdict yet, with the epoch of each partition's proposal.
#[derive(Default)]
pub(super) struct LatePops(pub(super) BTreeMap<PartitionId, (Epoch, Vec<Proposed>)>);

/// Whether a job outwaits a split. Its client's own timeout is final, and its messages would hold up those of others.
pub(super) fn can_wait(node: &Node, queued: &Queued) -> bool {
    queued.is_pop
        && node.clock.now() < queued.limit
        && queued.pin.is_none()
        && queued.claims.is_empty()
}

impl LatePops {
    /// Asks until each pop has a verdict or no client, and then ends the attempt.
    pub(super) async fn await_verdicts(mut self, worker: Rc<Worker>, terms: Terms) {
        let node = &worker.node;
        while !self.0.is_empty() {
            sleep(PAUSE).await;
            let all = self.0.iter();
            let steps = all.map(|(at, (epoch, _))| (*at, Step::Inquire { epoch: *epoch }));
            for (at, answer) in send(&worker, terms, steps.collect()).await {
                if let Answer::Decided { verdict } = answer
                    && let Some((_, pops)) = self.0.remove(&at)
                {
                    pops.into_iter().for_each(|it| conclude(node, it, verdict));
                }
            }
            // The others drop the stubs of a node that has left the cluster.
            let has_left = node.routing().nodes.first().is_none_or(|me| me.gone);
            self.0.retain(|_, (_, pops)| {
                for pop in pops.extract_if(.., |it| has_left || it.queued.job.handle.is_cancelled())
                {
                    pop.queued.finish(Finish::Failed(in_doubt(node, &terms)));
                }
                !pops.is_empty()
            });
        }
        node.transactions.attempts.end(terms.owner.id);
    }
}

fn conclude(node: &Node, pop: Proposed, verdict: Verdict) {
    match verdict {
        Verdict::Commit => pop.commit(node, true),
        Verdict::Abort => pop
            .queued
            .finish(Finish::Failed(TransactionError::Unanswered)),
    }
}
