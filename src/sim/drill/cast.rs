//! The nodes' roles for one partition, and helpers for timing a drill.
//!
//! A drill may inspect node internals to time its faults. The oracle may not.

use super::{Drill, wait_ms};
use crate::env::net::simulated::Host;
use crate::node::Node;
use crate::sim::plan::Fault;
use crate::sim::strike::end_fault;

/// The polling interval.
const POLL_MS: u64 = 5;

/// A partition of which the drill's first node is the first owner.
pub(super) struct Cast {
    /// A key of the partition, used as a hash tag.
    tag: String,
    /// The second owner.
    pub(super) kept: Host,
    /// The third owner.
    pub(super) last: Host,
    /// The nodes that are not owners.
    pub(super) outsiders: Vec<Host>,
}

impl Cast {
    /// Another key of the partition.
    pub(super) fn key(&self, kind: &str, number: usize) -> String {
        format!("{kind}:{{{}}}{number}", self.tag)
    }
}

impl Drill<'_> {
    /// Picks such a partition. Returns `None` if there is none, or if every node owns it.
    pub(super) fn cast(&mut self) -> Option<Cast> {
        let tag = self.fresh("p").into_iter().next()?;
        let owners = self.at(self.first, |node| {
            let routing = node.routing();
            let route = routing.route(node.keyspace.partition_of(tag.as_bytes()));
            let host = |owner| routing.node(owner)?.name.strip_prefix('n')?.parse().ok();
            route.owners.iter().copied().filter_map(host).collect()
        });
        let owners: Vec<Host> = owners?;
        let mut outsiders = self.director.staying();
        outsiders.retain(|host| !owners.contains(host));
        let cast = Cast {
            tag,
            kept: *owners.get(1)?,
            last: *owners.get(2)?,
            outsiders,
        };
        (!cast.outsiders.is_empty()).then_some(cast)
    }

    /// Creates a key in the partition, and registers it for the final check.
    pub(super) fn key(&mut self, cast: &Cast, kind: &str) -> [String; 1] {
        let key = cast.key(kind, self.keys.len());
        self.keys.insert(key.clone());
        [key]
    }

    /// Inspects a node, if it is running.
    pub(super) fn at<T>(&self, host: Host, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let node = self.director.machine(host, |machine| machine.node())??;
        Some(look(&node))
    }

    /// Waits until the condition holds, for at most `most_ms`.
    pub(super) async fn until(&self, most_ms: u64, is_so: impl Fn(&Self) -> bool) {
        for _ in 0..most_ms / POLL_MS {
            if is_so(self) {
                return;
            }
            wait_ms(POLL_MS).await;
        }
    }

    /// Cuts the link between two nodes, in both directions.
    pub(super) fn cut(&mut self, one: Host, other: Host) {
        self.strike(&Fault::OneWay(one, other));
        self.strike(&Fault::OneWay(other, one));
    }

    /// Heals that link.
    pub(super) fn join(&mut self, one: Host, other: Host) {
        end_fault(&self.director.machines, &Fault::OneWay(one, other));
        end_fault(&self.director.machines, &Fault::OneWay(other, one));
    }

    /// Delays all traffic between a node and its peers by `ms` to twice `ms`.
    pub(super) fn slow(&mut self, host: Host, ms: u64) {
        for other in self.director.staying() {
            if other != host {
                self.strike(&Fault::Slow(host, other, ms));
            }
        }
    }
}
