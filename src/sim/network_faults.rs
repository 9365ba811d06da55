//! The faults of real networks that are no cut: dead connections, firewalls, lost large packets and failing names.

use std::task::Waker;

use super::machine::Machine;
pub use crate::env::net::simulated::NameServer;
use crate::env::net::simulated::{Host, Network, with};
use crate::env::rng::Sampler;

/// A fault of the network around one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkFault {
    /// The node that it concerns.
    pub node: Host,
    /// Only the link to this peer has the fault. `None`: all the node's links have it.
    pub peer: Option<Host>,
    /// What goes wrong.
    pub kind: Kind,
}

/// What goes wrong on a node's links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Of the connections that a peer has opened to the node, the one at this place loses all its packets.
    DeadConnection(usize),
    /// All connections in both directions lose all their packets.
    DeadConnections,
    /// The connections break, and the node can no longer be dialled.
    Undialable,
    /// The connections break, and the node can no longer dial.
    CannotDial,
    /// Packets that carry more than this many bytes are lost.
    LargePackets(usize),
    /// The node restarts while its look-ups, and those of its name, go wrong.
    Names(NameServer),
    /// The running node gets another address, perhaps while its name goes wrong.
    Move(Option<NameServer>),
}

/// Whether network faults replace some other faults of a seed. `SIM_NETWORK=1` says so for every seed.
pub fn has_network_faults(seed: u64) -> bool {
    seed % 23 >= 19 || std::env::var_os("SIM_NETWORK").is_some()
}

impl NetworkFault {
    /// Draws a fault of this node in a cluster of so many machines.
    pub fn draw(rng: &mut Sampler, node: Host, machines: u8) -> Self {
        let peer = (node + 1 + rng.below(usize::from(machines) - 1) as Host) % machines;
        let names = match rng.below(3) {
            0 => NameServer::Slow,
            1 => NameServer::Failing,
            _ => NameServer::Stale,
        };
        let kind = match rng.below(12) {
            0 | 1 => Kind::DeadConnection(rng.below(2)),
            2 => Kind::DeadConnections,
            3 | 4 => Kind::Undialable,
            5 => Kind::CannotDial,
            // Small segments cross only the first of these.
            6 | 7 => Kind::LargePackets(600),
            8 => Kind::LargePackets(300),
            9 => Kind::Names(names),
            _ => Kind::Move((rng.below(3) > 0).then_some(names)),
        };
        let has_links = !matches!(kind, Kind::Names(_) | Kind::Move(_));
        let peer = (has_links && rng.below(2) == 0).then_some(peer);
        Self { node, peer, kind }
    }

    pub(super) fn name(self) -> &'static str {
        match self.kind {
            Kind::DeadConnection(_) | Kind::DeadConnections => "dead connections",
            Kind::Undialable | Kind::CannotDial => "dials blocked",
            Kind::LargePackets(_) => "large packets lost",
            Kind::Names(_) => "name server failed",
            Kind::Move(_) => "address changed",
        }
    }

    /// Whether the fault kills its node, and starts it again at once.
    pub fn restarts_node(self) -> bool {
        matches!(self.kind, Kind::Names(_))
    }

    pub(super) fn begin(self, machines: &mut [Machine]) {
        let count = machines.len() as Host;
        wake(with(|network| self.set(network, count, true)));
        if let Some(machine) = machines.get_mut(usize::from(self.node))
            && self.restarts_node()
            && machine.is_running()
        {
            machine.kill();
            machine.restart();
        }
    }

    pub(super) fn end(self, count: Host) {
        wake(with(|network| self.set(network, count, false)));
    }

    /// Begins or ends the fault. Returns the tasks to wake.
    fn set(self, network: &mut Network, count: Host, is_on: bool) -> Vec<Waker> {
        let node = self.node;
        let is_peer = |host: Host| host != node && self.peer.is_none_or(|peer| peer == host);
        let (peers, mut wakers) = ((0..count).filter(|it| is_peer(*it)), Vec::new());
        match self.kind {
            Kind::DeadConnection(_) | Kind::DeadConnections if !is_on => {
                wakers = network.expire_connections(node);
            }
            Kind::DeadConnection(dead) => {
                network.forget_connections(|from, to, place| {
                    is_peer(from) && to == node && place == dead
                });
            }
            Kind::DeadConnections => network.forget_connections(|from, to, _| {
                from == node && is_peer(to) || is_peer(from) && to == node
            }),
            Kind::Undialable | Kind::CannotDial => {
                for peer in peers {
                    match self.kind {
                        Kind::Undialable => network.block_dials(peer, node, is_on),
                        _ => network.block_dials(node, peer, is_on),
                    }
                    if is_on {
                        wakers.extend(network.reset(node, peer));
                    }
                }
            }
            Kind::LargePackets(bytes) => {
                for peer in peers {
                    network.limit_packets(node, peer, is_on.then_some(bytes));
                    network.limit_packets(peer, node, is_on.then_some(bytes));
                }
            }
            Kind::Names(fault) => network.set_name_server(node, is_on.then_some(fault)),
            Kind::Move(fault) => {
                network.set_name_server(node, fault.filter(|_| is_on));
                if is_on {
                    network.move_host(node);
                } else {
                    wakers = network.expire_connections(node);
                }
            }
        }
        wakers
    }
}

fn wake(wakers: Vec<Waker>) {
    wakers.into_iter().for_each(Waker::wake);
}
