//! Prepares a WATCH: finds the key's seat, and updates its copy before it takes the fingerprint.
//!
//! An unseated coordinator may lack acknowledged writes. EXEC reads them from the other owners, and would take them for
//! a change since the WATCH. So it would the writes of a transaction that has the key's lock, although clients may
//! have seen its other writes already.

use std::time::Duration;

use super::retry::RETRY;
use crate::engine::Locked;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::transaction::lock_id;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::transaction::{Ticket, age, new_owner};
use crate::protocol::transaction::Key;
use crate::protocol::transaction::locks::Scope;
use crate::replication::rpc::{RelayedFingerprint, RpcError};
use crate::replication::transaction::is_seated;
use crate::replication::{PendingReplies, Router};
use crate::session::Quorum;
use crate::types::{Database, MonoMs};
use crate::worker::Worker;

/// Whether this node may lack writes of the key that precede the WATCH.
pub(super) fn may_be_stale(node: &Node, database: Database, key: &[u8]) -> bool {
    let (at, lock) = (
        node.keyspace.partition_of(key),
        lock_id(&node.keyspace, database, key),
    );
    !is_seated(&node.routing(), at)
        || node
            .transactions
            .locks
            .is_leased(at, lock, MonoMs(node.mono_ms()))
}

/// Passes a peer's WATCH on to the seat, because a ticket is valid only at the node that has issued it. The peer may
/// not reach the seat, or not know that it has moved. `None`: this node must answer, and has caught up for that.
pub(super) async fn ask_seat(worker: &Worker, key: &Key) -> Option<Result<i64, RpcError>> {
    let other_seat = || {
        let routing = worker.node.routing();
        let route = routing.route(worker.node.keyspace.partition_of(&key.name));
        let seat = route.seat.filter(|it| *it != NodeIndex::ME)?;
        Some(routing.node(seat)?.id)
    };
    if other_seat().is_none() {
        catch_up(worker, key.database, &key.name).await;
    }
    let seat = other_seat()?;
    let reply = worker.call(seat, &RelayedFingerprint::call(key)).await;
    if reply.is_ok() {
        // The peer reads the key at this node, and must find what the seat has shown.
        catch_up(worker, key.database, &key.name).await;
    }
    (reply != Err(RpcError::Unsupported)).then_some(reply)
}

/// Whether an EXEC that watches the key will wait until this node is seated, which ends the earlier tickets.
fn is_about_to_be_seated(node: &Node, key: &[u8]) -> bool {
    let (routing, at) = (node.routing(), node.keyspace.partition_of(key));
    routing.seats.is_claiming(at)
        && routing.can_decide(at)
        && routing.guards_decisions(Quorum::default(), node.keyspace.policies.load().of(key))
}

/// A seat waits for the key's lock. Any other node reads the key from other owners, as before a write. If that takes
/// too long, the fingerprint may be stale, which can abort a transaction but never lets one pass.
pub(super) async fn catch_up(worker: &Worker, database: Database, key: &[u8]) {
    let node = &worker.node;
    let timeout = Duration::from_millis(node.routing().request_timeout_ms / 2);
    let deadline = node.clock.now() + timeout;
    let at = node.keyspace.partition_of(key);
    if is_seated(&node.routing(), at) {
        let scope = Scope::Keys([lock_id(&node.keyspace, database, key)].into());
        let ticket = Ticket::new(node, new_owner(node, age(node)), vec![(at, scope)]);
        while !ticket.poll_free() && node.clock.now() < deadline {
            super::transaction::await_lock(std::iter::once(&ticket)).await;
        }
        // That wait also ends if the seat moves.
        if is_seated(&node.routing(), at) {
            return;
        }
    }
    if node.keyspace.may_be_cold() {
        node.load(database, key).await;
    }
    let mut pending = PendingReplies::default();
    {
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let plane = &mut *worker.plane.borrow_mut();
        plane.refresh(write_batch);
        let mut keys = Locked::new(&node.keyspace, database, node.clock.wall(), write_batch);
        keys.locks.lock_one(key);
        Router::new(plane, &mut pending).read_for_watch(&mut keys, key);
    }
    if !pending.is_empty() {
        worker.want_fan_out();
        worker.settle(&mut pending, deadline).await;
    }
    while is_about_to_be_seated(node, key) && node.clock.now() < deadline {
        sleep(RETRY).await;
    }
}
