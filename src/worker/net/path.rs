//! Dials a peer on the path that the control task has chosen, and replaces a connection when that path changes.

use std::io;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::commands::acl;
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo};
use crate::env::clock::sleep;
use crate::env::net::Stream;
use crate::node::Node;
use crate::peer::dial::{Hop, dial_hop};
use crate::peer::{
    Class, DialError, Established, HANDSHAKE_TIMEOUT, Local, Membership, Secrets, VersionRange,
};
use crate::types::{Actor, NodeId};
use crate::worker::Worker;

/// The pause before another attempt to replace a connection.
pub const RETRY: Duration = Duration::from_millis(500);

/// How long a link may hold commands back while it waits for earlier ones, apart from round trips.
const DRAIN_MS: u64 = 100;

/// The head start of each address of a peer over the next one, unless its dial fails sooner.
const HEAD_START: Duration = Duration::from_millis(50);

/// How connections reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerPath {
    /// The member that relays them. `None`: they are direct.
    pub via: Option<NodeId>,
    /// The first hop loses large packets.
    has_small_segments: bool,
}

impl PeerPath {
    pub const DIRECT: Self = Self {
        via: None,
        has_small_segments: false,
    };

    pub const SMALL_SEGMENTS: Self = Self {
        via: None,
        has_small_segments: true,
    };

    /// The path to a peer through this relay, or the direct one.
    pub fn through(node: &Node, to: NodeId, via: Option<NodeId>) -> Self {
        let first = via.unwrap_or(to);
        Self {
            via,
            has_small_segments: node.links.with(first, |it| it.needs_small_segments()),
        }
    }

    pub fn hop(self, address: &str) -> Hop<'_> {
        Hop {
            address,
            has_small_segments: self.has_small_segments,
        }
    }
}

/// What a connection is for, and the number of its worker.
type Purpose = (Class, u16);

/// A new connection.
#[derive(Debug)]
pub struct Dialled {
    pub stream: Stream,
    pub established: Established,
    pub path: PeerPath,
}

/// This node's side of a handshake.
pub fn local_of(node: &Node) -> Local {
    let (config, routing, founded) = (node.config.load(), node.routing(), node.founded());
    let membership = Membership {
        key: [founded.context_key, founded.name_key],
        has_older: routing.has_older_release(),
    };
    let refused = |it: &NodeInfo| Some((it.id, it.refused_actor()?));
    Local {
        node: node.id,
        actor: node.keyspace.incarnation(),
        cluster: Some(node.cluster),
        hlc: node.keyspace.clock.last(),
        versions: VersionRange::offered(&config, node.keyspace.policies.load().has_strong()),
        secrets: Secrets::of(&config, Some(membership), || acl::current_passwords(node)),
        too_old: routing.nodes.iter().filter_map(refused).collect(),
    }
}

pub fn look_up<T: Default>(node: &Node, id: NodeId, read: impl FnOnce(&NodeInfo) -> T) -> T {
    let routing = node.routing();
    let known = routing.index_of(id).and_then(|index| routing.node(index));
    known.map_or_default(read)
}

/// The current path to a peer.
pub fn of(node: &Node, id: NodeId) -> PeerPath {
    PeerPath::through(node, id, look_up(node, id, |known| known.condition.via))
}

pub fn is_reachable(node: &Node, id: NodeId) -> bool {
    look_up(node, id, |known| known.reachable)
}

/// Whether the peer's latest known member entry is too old. No connection to it may then carry data.
pub fn is_too_old(node: &Node, id: NodeId) -> bool {
    look_up(node, id, |known| known.too_old.is_some())
}

/// Waits until [`is_too_old`], as after a downgrade of the peer.
pub async fn until_too_old(node: &Node, id: NodeId) {
    until(node, id, |known| known.too_old.is_some()).await;
}

/// Waits until gossip shows that this incarnation of the peer is too old.
pub async fn until_refused(node: &Node, id: NodeId, actor: Actor) {
    until(node, id, |known| known.refused_actor() == Some(actor)).await;
}

/// Waits until `holds` is true of the peer's entry in the routing table.
pub async fn until(node: &Node, id: NodeId, holds: impl Fn(&NodeInfo) -> bool) {
    loop {
        // Made before the check, so that no newer table is missed.
        let rerouted = node.routing_changed.notified();
        if look_up(node, id, &holds) {
            return;
        }
        rerouted.await;
    }
}

/// The current path to a peer, and a number that changes when its first hop has a new address.
pub fn with_addresses(node: &Node, id: NodeId) -> (PeerPath, u64) {
    let path = of(node, id);
    let first = path.via.unwrap_or(id);
    (path, node.links.with(first, |it| it.addresses.version()))
}

/// Waits until `holds`, which may depend on the routing table and on the state of the link to this peer.
async fn until_links(node: &Node, id: NodeId, holds: impl Fn() -> bool) {
    let signal = node.links.signal(id);
    loop {
        // Made before the check, so that no change is missed.
        let (rerouted, changed) = (node.routing_changed.notified(), signal.notified());
        if holds() {
            return;
        }
        tokio::select! {
            biased;
            () = rerouted => {}
            () = changed => {}
        }
    }
}

/// Dials a peer on the given path, at all known addresses of the first hop side by side. It waits for no name server.
/// If the peer answers at none, the result is that of the most promising address.
pub async fn dial(
    node: &Node,
    to: NodeId,
    path: PeerPath,
    purpose: Purpose,
    limit: Duration,
) -> Result<Dialled, DialError> {
    let (first, mut local) = (path.via.unwrap_or(to), local_of(node));
    let addresses = node.links.with(first, |link| {
        local.secrets.expect_host_of(&link.advertised);
        link.addresses.candidates()
    });
    let attempt = |address: &String| {
        let (address, local, (class, worker)) = (address.clone(), local.clone(), purpose);
        async move {
            let target = path.via.map(|_| to);
            let dialled = dial_hop(path.hop(&address), target, &local, class, worker, limit);
            let (stream, established) = dialled.await?;
            Ok(Dialled {
                stream,
                established,
                path,
            })
        }
    };
    let is_peer = |it: &Result<Dialled, _>| it.as_ref().is_ok_and(|it| it.established.peer == to);
    let (place, dialled) = match addresses.as_slice() {
        [] => return Err(without_address(node, first, limit).await),
        [address] => (0, attempt(address).await),
        _ => race(addresses.iter().map(attempt), is_peer).await,
    };
    match addresses.into_iter().nth(place) {
        Some(address) if is_peer(&dialled) => {
            node.links
                .with(first, |it| it.addresses.answered_at(address));
        }
        _ => node.links.update(first, |it| it.addresses.doubt()),
    }
    dialled
}

/// The outcome of a dial before any address is known.
async fn without_address(node: &Node, id: NodeId, limit: Duration) -> DialError {
    if let Some(error) = node.links.with(id, |it| it.addresses.lookup_error()) {
        return DialError::Unreachable(io::Error::other(error));
    }
    sleep(limit).await;
    DialError::TimedOut(limit)
}

/// Runs at least one attempt, each with a head start over the next. Returns the place and the result of the first that
/// is good, or else those of attempt 0.
async fn race<T: 'static>(
    attempts: impl Iterator<Item = impl Future<Output = T> + 'static>,
    is_good: impl Fn(&T) -> bool,
) -> (usize, T) {
    let (mut waiting, mut running) = (attempts.enumerate().peekable(), JoinSet::new());
    let mut first = None;
    loop {
        if let Some((place, attempt)) = waiting.next() {
            running.spawn_local(async move { (place, attempt.await) });
        }
        let ended = tokio::select! {
            biased;
            ended = running.join_next() => ended,
            () = sleep(HEAD_START), if waiting.peek().is_some() => continue,
        };
        match ended {
            Some(Ok((place, result))) if is_good(&result) => return (place, result),
            Some(Ok((0, result))) => first = Some(result),
            Some(Ok(_)) => {}
            // A task is cancelled only when the runtime shuts down.
            Some(Err(_)) => std::future::pending().await,
            None => return (0, first.expect("attempt 0 has ended")),
        }
    }
}

/// Dials a peer on the current path, and starts again if that changes or a new address is known.
pub async fn connect(node: &Node, to: NodeId, purpose: Purpose) -> Result<Dialled, DialError> {
    loop {
        let (path, version) = with_addresses(node, to);
        let hops = 1 + u32::from(path.via.is_some());
        tokio::select! {
            biased;
            dialled = dial(node, to, path, purpose, hops * HANDSHAKE_TIMEOUT) => return dialled,
            () = until_links(node, to, || with_addresses(node, to) != (path, version)) => {}
        }
    }
}

/// Waits until a connection on the path `current` is outdated, and returns its successor.
pub async fn successor(node: &Node, to: NodeId, current: PeerPath, purpose: Purpose) -> Dialled {
    loop {
        until_links(node, to, || of(node, to) != current).await;
        match connect(node, to, purpose).await {
            Ok(dialled) if dialled.established.peer == to => return dialled,
            _ => sleep(RETRY).await,
        }
    }
}

impl Worker {
    /// Like [`successor`], for this worker's link. It also waits until the old connection has no unanswered command or
    /// the peer is down, because closing the connection would lose the outcome of a write.
    pub async fn next_connection(&self, to: NodeIndex, id: NodeId, current: PeerPath) -> Dialled {
        const POLL: Duration = Duration::from_millis(1);
        let node = &self.node;
        loop {
            let purpose = (self.class(), self.spread.number_for_peers(self.number));
            let next = successor(node, id, current, purpose).await;
            let drain_timeout_ms = DRAIN_MS + 2 * node.routing().round_trip_ms();
            let until_ms = node.mono_ms() + drain_timeout_ms;
            while node.mono_ms() < until_ms {
                if self.plane.borrow_mut().links.get_mut(to).drain()
                    || !node.routing().is_reachable(to)
                {
                    return next;
                }
                sleep(POLL).await;
            }
            drop(next);
            self.plane.borrow_mut().links.get_mut(to).resume();
            self.want_fan_out();
            sleep(RETRY).await;
        }
    }
}
