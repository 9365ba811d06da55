//! Drives pub/sub between nodes: polls the backlogs of peers, and hands this node's over when it stops.
//!
//! While this node has no subscriber, it polls no peer. If it is slow, it waives their wait for it.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinHandle;

use crate::env::clock::sleep;
use crate::env::task;
use crate::membership::Capability;
use crate::node::clients::message_bus::Bus;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::rpc;
use crate::types::NodeId;
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// The time between two polls of a peer, which is how long a lost message delays the later ones.
const PERIOD: Duration = Duration::from_millis(200);

/// The time between two renewals of a waiver.
const WAIVER_PERIOD: Duration = Duration::from_secs(1);

/// A first subscriber waits this long for a silent peer, beyond the round trip.
const WAIVER_TIMEOUT_MS: u64 = 250;

/// Runs until the node stops.
pub(super) async fn drive(worker: Rc<Worker>) {
    let (bus, messages) = (Bus(&worker.node), &worker.node.messages);
    let mut polls: BTreeMap<NodeId, JoinHandle<()>> = BTreeMap::new();
    task::local("waivers", announce_waivers(Rc::clone(&worker)));
    loop {
        let peers = bus.tick();
        polls.retain(|_, it| !it.is_finished());
        for &peer in peers.iter().flatten() {
            let start = || task::local("message poll", poll(Rc::clone(&worker), peer));
            polls.entry(peer).or_insert_with(start);
        }
        tokio::select! {
            biased;
            () = messages.sealed.notified() => break,
            () = messages.subscribed.notified() => {}
            () = sleep(PERIOD), if peers.is_some() => {}
        }
    }
    let peers = bus.peers().into_iter().filter(|it| it.is_polled);
    let offers = peers.map(|it| task::local("last messages", offer(Rc::clone(&worker), it.id)));
    for task in offers.collect::<Vec<_>>() {
        // A peer that gets no offer closes its subscribers.
        let _ = task.await;
    }
    messages.handed_over.notify_one();
}

/// Gives and revokes this node's waivers, one announcement at a time. It sleeps until a peer has published.
async fn announce_waivers(worker: Rc<Worker>) {
    let (node, due) = (&*worker.node, &worker.node.messages.waivers_due);
    due.notified().await;
    loop {
        let routing = node.shared_routing();
        let is_impaired = routing.condition(NodeIndex::ME).impairment.is_some();
        let is_slow = |peer| {
            is_impaired
                || routing
                    .index_of(peer)
                    .is_some_and(|it| routing.condition(it).timing.grace_ms() > 0)
        };
        let announcement = Bus(node).waivers(|it, now_us| it.announce(is_slow, now_us));
        let (call, mut calls) = (
            rpc::Waive::call(&(node.id, announcement.waives)),
            Calls::new(),
        );
        for to in announcement
            .to
            .iter()
            .filter_map(|it| routing.index_of(*it))
        {
            calls.send(&worker, to, &call);
        }
        let timeout = Duration::from_millis(WAIVER_TIMEOUT_MS + routing.round_trip_ms());
        // A waiver that is not revoked ends by itself.
        calls.replies(&worker, node.clock.now() + timeout).await;
        Bus(node).waivers(|it, _| it.announced(&announcement));
        let _ = tokio::time::timeout(WAIVER_PERIOD, due.notified()).await;
    }
}

/// Asks a peer how many messages it has published, and fetches the missing ones. The inbox's time limit handles failure.
async fn poll(worker: Rc<Worker>, peer: NodeId) {
    let (bus, mut wanted) = (Bus(&worker.node), None);
    loop {
        let request = bus.polling(peer, wanted);
        let has_reports = worker.node.routing().supports(Capability::Registration);
        wanted = if has_reports {
            let call = rpc::PollMessages::call(&request);
            let reply = worker.call_connected(peer, &call).await.ok();
            reply.and_then(|(page, report)| bus.reported(&page, &report))
        } else {
            let call = rpc::FetchMessages::call(&request.wanted);
            let page = worker.call_connected(peer, &call).await;
            page.ok().and_then(|page| bus.polled(&page))
        };
        if wanted.is_none() {
            return;
        }
    }
}

/// Tells a peer that the backlog is final, and sends the messages that it lacks.
async fn offer(worker: Rc<Worker>, peer: NodeId) {
    let mut wanted = None;
    loop {
        let call = rpc::OfferMessages::call(&Bus(&worker.node).page(wanted));
        match worker.call_connected(peer, &call).await {
            Ok(Some(more)) => wanted = Some(more),
            Ok(None) => return,
            Err(error) => {
                return tracing::debug!(%peer, %error, "failed to hand over the last messages");
            }
        }
    }
}
