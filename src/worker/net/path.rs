//! Dials a peer on the path that the control task has chosen, and replaces a connection when that path changes.

use std::time::Duration;

use crate::env::clock::sleep;
use crate::env::net::Stream;
use crate::node::Node;
use crate::node::replication::routing_table::{NodeIndex, NodeInfo};
use crate::peer::dial::dial_via;
use crate::peer::{
    self, Class, DialError, Established, HANDSHAKE_TIMEOUT, Local, Secrets, Versions,
};
use crate::types::NodeId;
use crate::worker::Worker;

/// The pause before another attempt to replace a connection.
const RETRY: Duration = Duration::from_millis(500);

/// How long a link may hold commands back while it waits for earlier ones, apart from round trips.
const DRAIN_MS: u64 = 100;

/// The member that relays connections to a peer. `None`: they are direct.
pub(crate) type Path = Option<NodeId>;

/// What a connection is for, and the number of its worker.
type Purpose = (Class, u16);

/// A new connection.
#[derive(Debug)]
pub(crate) struct Dialled {
    pub(crate) stream: Stream,
    pub(crate) established: Established,
    pub(crate) path: Path,
}

/// This node's side of a handshake.
pub(crate) fn local_of(node: &Node) -> Local {
    let actor = node.keyspace.actors.lock().actor(node.keyspace.actor());
    let config = node.config.load();
    Local {
        node: node.id,
        actor: actor.expect("this life's actor was interned when the keyspace was made"),
        cluster: Some(node.cluster),
        hlc: node.keyspace.clock.last(),
        versions: Versions::offered(&config, node.keyspace.policies.load().has_strong()),
        secrets: Secrets::of(&config),
    }
}

pub(crate) fn look_up<T: Default>(node: &Node, id: NodeId, read: impl FnOnce(&NodeInfo) -> T) -> T {
    let routing = node.routing();
    let known = routing.index_of(id).and_then(|index| routing.node(index));
    known.map(read).unwrap_or_default()
}

/// The current path to a peer.
pub(crate) fn of(node: &Node, id: NodeId) -> Path {
    look_up(node, id, |known| known.condition.via)
}

pub(crate) fn is_reachable(node: &Node, id: NodeId) -> bool {
    look_up(node, id, |known| known.reachable)
}

/// Waits until `holds` is true of the peer's entry in the routing table.
pub(crate) async fn until(node: &Node, id: NodeId, holds: impl Fn(&NodeInfo) -> bool) {
    loop {
        // Made before the check, so that no newer table is missed.
        let rerouted = node.viewed.notified();
        if look_up(node, id, &holds) {
            return;
        }
        rerouted.await;
    }
}

/// Dials a peer on the given path.
pub(crate) async fn dial(
    node: &Node,
    to: NodeId,
    path: Path,
    purpose: Purpose,
    limit: Duration,
) -> Result<Dialled, DialError> {
    let address = look_up(node, path.unwrap_or(to), |known| known.peer_address.clone());
    dial_at(node, &address, to, path, purpose, limit).await
}

/// Like `dial`, given the address of the first hop: the relay, or else the peer.
async fn dial_at(
    node: &Node,
    address: &str,
    to: NodeId,
    path: Path,
    purpose: Purpose,
    limit: Duration,
) -> Result<Dialled, DialError> {
    let (class, worker) = purpose;
    let local = local_of(node);
    let (stream, established) = match path {
        None => peer::dial(address, &local, class, worker, limit).await?,
        Some(_) => dial_via(address, to, &local, class, worker, limit).await?,
    };
    Ok(Dialled {
        stream,
        established,
        path,
    })
}

/// Dials a peer on the current path, and starts again if that changes. `address` is the peer's own, which the routing
/// table may not have yet.
pub(crate) async fn connect(
    node: &Node,
    to: NodeId,
    address: &str,
    purpose: Purpose,
) -> Result<Dialled, DialError> {
    loop {
        let path = of(node, to);
        let dialling = async {
            match path {
                None => dial_at(node, address, to, None, purpose, HANDSHAKE_TIMEOUT).await,
                Some(_) => dial(node, to, path, purpose, 2 * HANDSHAKE_TIMEOUT).await,
            }
        };
        tokio::select! {
            biased;
            dialled = dialling => return dialled,
            () = until(node, to, |known| known.condition.via != path) => {}
        }
    }
}

/// Waits until a connection on the path `current` is outdated, and returns its successor.
pub(crate) async fn successor(node: &Node, to: NodeId, current: Path, purpose: Purpose) -> Dialled {
    loop {
        until(node, to, |known| known.condition.via != current).await;
        match dial(node, to, of(node, to), purpose, 2 * HANDSHAKE_TIMEOUT).await {
            Ok(dialled) if dialled.established.peer == to => return dialled,
            _ => sleep(RETRY).await,
        }
    }
}

impl Worker {
    /// Like [`successor`], for this worker's link. It also waits until the old connection has no unanswered command or
    /// the peer is down, because closing the connection would lose the outcome of a write.
    pub(crate) async fn next_connection(
        &self,
        to: NodeIndex,
        id: NodeId,
        current: Path,
    ) -> Dialled {
        const POLL: Duration = Duration::from_millis(1);
        let node = &self.node;
        loop {
            let purpose = (self.class(), self.spread.number_for_peers(self.number));
            let next = successor(node, id, current, purpose).await;
            let drain_timeout_ms = DRAIN_MS + 2 * node.routing().round_trip_ms();
            let until_ms = node.mono_ms() + drain_timeout_ms;
            while node.mono_ms() < until_ms {
                if self.plane.borrow_mut().link(to).drain() || !node.routing().is_reachable(to) {
                    return next;
                }
                sleep(POLL).await;
            }
            drop(next);
            self.plane.borrow_mut().link(to).resume();
            self.want_fan_out();
            sleep(RETRY).await;
        }
    }
}
