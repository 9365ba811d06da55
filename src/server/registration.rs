//! Makes sure that a quorum of peers knows of this node's messages, before it acknowledges them.
//!
//! `protocol/pubsub/registration.rs` says why. A *marker* does that if the pushes have not, and also follows a message
//! that some of its recipients lack (`replication/pipeline/publish.rs`). Both are rare.

use std::time::Instant;

use super::retry::RETRY;
use crate::env::clock::sleep;
use crate::node::clients::message_bus::Bus;
use crate::replication::PendingReplies;
use crate::types::Writes;
use crate::worker::Worker;

/// Registers this node before a client's transaction that may have messages. If the node then fails between the commit
/// and those messages, its peers close their subscribers.
pub(super) async fn before_transaction(worker: &Worker, client: u64, deadline: Instant) {
    // A transaction outlasts a link that is still connecting, so the registration must too.
    while !Bus(&worker.node).begin_transaction(client)
        && !Box::pin(register(worker, Writes::Global, deadline)).await
    {
        if worker.node.clock.now() >= deadline || !may_register_soon(worker) {
            // The executor refuses the transaction if it turns out to have writes and messages.
            return;
        }
        sleep(RETRY).await;
    }
}

/// Whether this node is not stopping, and a quorum of its peers is not marked down.
fn may_register_soon(worker: &Worker) -> bool {
    let routing = worker.node.routing();
    let quorum = usize::from(Bus(&worker.node).registration_quorum(&routing));
    // The first node of a routing table is this one.
    let peers = routing.nodes.iter().skip(1);
    let up = peers.filter(|it| it.member && it.reachable).count();
    up >= quorum && !worker.node.shutdown.has_begun()
}

/// Whether the messages of a settled batch may be acknowledged. If too few peers have answered, it keeps trying.
pub(super) async fn confirm(worker: &Worker, pending: &PendingReplies, deadline: Instant) -> bool {
    if !pending.lacks_registration() {
        return true;
    }
    while !Box::pin(register(worker, pending.marker_scope(), deadline)).await {
        if worker.node.clock.now() >= deadline {
            return false;
        }
        sleep(RETRY).await;
    }
    true
}

/// Sends a marker, and waits for the peers that `writes` selects.
async fn register(worker: &Worker, writes: Writes, deadline: Instant) -> bool {
    if !worker.refreshed().rpc().reaches_registration_quorum() {
        return false;
    }
    let (bus, mut pending) = (Bus(&worker.node), PendingReplies::default());
    let Some(push) = bus.publish_marker() else {
        return false;
    };
    worker
        .refreshed()
        .rpc()
        .push_and_count(&push, writes, &mut pending);
    worker.want_fan_out();
    worker.settle(&mut pending, deadline).await;
    let is_registered = !pending.lacks_registration();
    if is_registered {
        bus.confirm_registration();
    }
    is_registered
}
