//! Runs FLUSHDB and FLUSHALL as a transaction in all partitions (`docs/internals/transactions.md#flushes`).

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::attempt::Attempt;
use super::executor::{FAILOVER_GRACE, LEASE_MS, PAUSE_MAX, in_doubt};
use crate::engine::replication::routing_table::NodeIndex;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::transaction::{age, new_owner};
use crate::protocol::transaction::commit::AttemptOutcome;
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::flush::Flush;
use crate::protocol::transaction::lease::lease_of_restart;
use crate::protocol::transaction::message::Terms;
use crate::replication::transaction::MarkerHolder;
use crate::replication::{FlushQuorum, OVERTIME_MAX, TOO_LATE, rpc};
use crate::server::retry::RETRY;
use crate::session::{ClientHandle, Quorum};
use crate::types::Database;
use crate::worker::Worker;
use crate::worker::rpc::Calls;
use crate::worker::transactions::Quorums;

/// A node may take this long to store a marker, because it may have to check every key.
const STORE_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes attempts until one commits or the time is up. The error is the client's reply.
pub(in crate::server) async fn flush(
    worker: &Rc<Worker>,
    client: &Arc<ClientHandle>,
    databases: &[Database],
    asked: Quorum,
) -> Result<(), TransactionError> {
    let (node, since) = (&worker.node, age(&worker.node));
    let timeout_ms = asked
        .timeout_ms
        .unwrap_or_else(|| node.routing().request_timeout_ms);
    // A timeout that the client has set is final.
    let (grace, overtime) = match asked.timeout_ms {
        Some(_) => (Duration::ZERO, Duration::ZERO),
        None => (FAILOVER_GRACE, OVERTIME_MAX),
    };
    let timeout = node.clock.now() + Duration::from_millis(timeout_ms);
    let mut lease_ms = LEASE_MS + 3 * node.routing().round_trip_ms();
    let (mut is_sloppy, mut pause) = (false, RETRY);
    loop {
        if !ClientLease(node).covers(client) {
            return Err(TOO_LATE.into());
        }
        let (began, members) = (node.clock.now(), worker.refreshed().members().up);
        let quorum = FlushQuorum::new(&node.routing(), &node.keyspace.policies.load(), asked);
        let refusal = quorum.check(&node.routing(), &members).err();
        let (error, extension) = if let Some(error) = refusal {
            (error, Duration::ZERO)
        } else {
            let terms = Terms {
                owner: new_owner(node, since),
                r: quorum.r,
                w: quorum.w,
                dw: quorum.dw,
                lease_ms,
                wait_ms: timeout_ms,
                hops: 0,
                is_sloppy: is_sloppy && !quorum.is_strong,
                is_strong: quorum.is_strong,
            };
            let mut attempt = Attempt::new(Rc::clone(worker), terms, timeout_ms);
            attempt.run_for([client]);
            match attempt.run_flush(databases.to_vec(), quorum).await {
                AttemptOutcome::Committed(_) => return Ok(()),
                AttemptOutcome::InDoubt => return Err(in_doubt(node, &terms)),
                AttemptOutcome::Refused(error) if !error.is_unavailable_for_writes() => {
                    return Err(error);
                }
                AttemptOutcome::Refused(error) | AttemptOutcome::Restart(error) => {
                    (error, if attempt.was_held() { overtime } else { grace })
                }
            }
        };
        let now = node.clock.now();
        if now >= timeout + extension
            || error == TransactionError::NoMajority && extension.is_zero()
        {
            return Err(error);
        }
        lease_ms = lease_of_restart(lease_ms, (now - began).as_millis() as u64, 0);
        // A sloppy intent is slow to recover, so the flush first waits for claims that can succeed.
        is_sloppy |= error == TransactionError::Unseated
            && now + Duration::from_millis(timeout_ms / 2) >= timeout;
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

/// Gives a job the quorums of its flush, which writes the keys of every policy.
pub(super) fn join_quorums(node: &Node, asked: Quorum, quorums: &mut Quorums) -> FlushQuorum {
    let flush = FlushQuorum::new(&node.routing(), &node.keyspace.policies.load(), asked);
    (quorums.w, quorums.dw) = (flush.w, flush.dw);
    quorums.is_strong |= flush.is_strong;
    flush
}

/// Has all reachable members store the marker of a committed flush, and returns those that did.
pub(super) async fn distribute(
    worker: &Worker,
    flush: Flush,
    terms: &Terms,
) -> Arc<[MarkerHolder]> {
    let mut others = worker.refreshed().members().up;
    others.retain(|to| *to != NodeIndex::ME);
    let request = (flush, terms.is_strong || terms.dw > 0);
    let (call, mut calls) = (rpc::StoreFlush::call(&request), Calls::new());
    for to in &others {
        calls.send(worker, *to, &call);
    }
    let deadline = worker.node.clock.now() + STORE_TIMEOUT;
    let own = worker.store_flush(&request.0, request.1).await.ok();
    let replies = calls.replies(worker, deadline).await.into_iter();
    let all = others.into_iter().zip(replies.map(Result::ok));
    all.chain([(NodeIndex::ME, own)])
        .filter_map(|(node, promises)| {
            let promises = promises?;
            Some(MarkerHolder { node, promises })
        })
        .collect()
}
