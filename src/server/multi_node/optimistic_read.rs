//! Serves a job that reads many keys from this node's replica, with one request to each other owner.
//!
//! It has no effect unless all of them confirm it. The job then runs as a transaction.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Subrequests;
use crate::commands::{Abandoned, Executed, Job, OptimisticRun};
use crate::node::clients::message_order::has_total_order;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::transaction::{Checksum, ReadSet};
use crate::node::{Locked, Node};
use crate::replication::rpc::{self, Raw};
use crate::replication::transaction::Confirmations;
use crate::types::Database;
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// The wait for confirmations, apart from the round trip. A stalled owner delays the transaction by this much.
const TIMEOUT: Duration = Duration::from_millis(100);

/// Returns the job's results, or `None` if it needs a transaction.
pub(super) async fn try_run(sub: &Subrequests<'_>, job: &Job) -> Option<Vec<Executed>> {
    let (worker, node) = (&*sub.worker, &*sub.worker.node);
    let is_suitable = !sub.session.is_tracking
        && (job.channels.is_empty() || !has_total_order(node))
        && job.reads_many(node)
        && Confirmations::may_serve(&worker.plane.borrow(), sub.session.quorum);
    if !is_suitable {
        return None;
    }
    let OptimisticRun { executed, read_set } = match job.run_optimistically(node, &worker.stats) {
        Ok(run) => run,
        Err(Abandoned::NeedsTransaction) => return None,
        Err(Abandoned::Cold(key)) => {
            let keys = job.keys(node).into_iter().chain([key]);
            let owned = keys.filter(|key| is_owned(node, &key.name));
            let owned: BTreeSet<_> = owned.map(|key| (key.database, key.name)).collect();
            node.load_each(&owned).await;
            job.run_optimistically(node, &worker.stats).ok()?
        }
    };
    confirm(worker, &read_set).await?;
    let (stats, requests) = (&node.transactions.stats, job.requests_in(&executed) as u64);
    stats.committed.fetch_add(requests, Relaxed);
    stats.optimistic_reads.fetch_add(requests, Relaxed);
    Some(executed)
}

fn is_owned(node: &Node, key: &[u8]) -> bool {
    node.routing().route(node.keyspace.partition_of(key)).mine
}

async fn confirm(worker: &Worker, read_set: &ReadSet) -> Option<()> {
    let node = &*worker.node;
    let Confirmations(mut requests) = Confirmations::plan(&worker.refreshed(), read_set)?;
    if let Some(own) = requests.remove(&NodeIndex::ME) {
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let mut keys = Locked::new(&node.keyspace, Database(0), node.clock.wall(), write_batch);
        Checksum::of(node, &mut keys, &own.keys).filter(|it| *it == own.expected.value())?;
    }
    let (mut calls, mut expected) = (Calls::new(), Vec::new());
    for (to, request) in requests {
        calls.send(worker, to, &rpc::ConfirmReads::call(&Raw(request.keys)));
        expected.push(Ok(Some(request.expected.value())));
    }
    let round_trip = Duration::from_millis(node.routing().round_trip_ms());
    let replies = calls.replies(worker, node.clock.now() + TIMEOUT + round_trip);
    (replies.await == expected).then_some(())
}
