//! Who is what to one partition, and how a drill waits for its moment. It may look into nodes to find that; whoever judges
//! does not.

use super::{Drill, wait_ms};
use crate::env::net::simulated::Host;
use crate::node::Node;
use crate::sim::plan::Fault;
use crate::sim::strike::mend;

/// Between two looks at a node.
const LOOK_MS: u64 = 5;

/// A partition of which the drill's first node is the first owner.
pub(super) struct Cast {
    /// A key of it.
    tag: String,
    /// Its second owner.
    pub(super) kept: Host,
    /// Its third.
    pub(super) last: Host,
    /// Those who do not own it.
    pub(super) outsiders: Vec<Host>,
}

impl Cast {
    /// Another key of the partition.
    pub(super) fn key(&self, kind: &str, number: usize) -> String {
        format!("{kind}:{{{}}}{number}", self.tag)
    }
}

impl Drill<'_> {
    /// `None`: the first node is first nowhere, or all nodes own everything.
    pub(super) fn cast(&mut self) -> Option<Cast> {
        let tag = self.fresh("p").into_iter().next()?;
        let owners = self.at(self.first, |node| {
            let view = node.view.load();
            let route = view.route(node.keyspace.partition_of(tag.as_bytes()));
            let host = |owner| view.node(owner)?.name.strip_prefix('n')?.parse().ok();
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

    /// Such a key, to be judged in the end.
    pub(super) fn key(&mut self, cast: &Cast, kind: &str) -> [String; 1] {
        let key = cast.key(kind, self.keys.len());
        self.keys.insert(key.clone());
        [key]
    }

    /// What a node says, if it runs.
    pub(super) fn at<T>(&self, host: Host, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let node = self.director.machine(host, |machine| machine.node())??;
        Some(look(&node))
    }

    /// Waits until something is so, for so many milliseconds at most.
    pub(super) async fn until(&self, most_ms: u64, is_so: impl Fn(&Self) -> bool) {
        for _ in 0..most_ms / LOOK_MS {
            if is_so(self) {
                return;
            }
            wait_ms(LOOK_MS).await;
        }
    }

    /// Two nodes hear nothing of each other.
    pub(super) fn cut(&mut self, one: Host, other: Host) {
        self.strike(&Fault::OneWay(one, other));
        self.strike(&Fault::OneWay(other, one));
    }

    /// They do again.
    pub(super) fn join(&mut self, one: Host, other: Host) {
        mend(&self.director.machines, &Fault::OneWay(one, other));
        mend(&self.director.machines, &Fault::OneWay(other, one));
    }

    /// All that a node sends and hears takes so long, or up to twice that.
    pub(super) fn slow(&mut self, host: Host, ms: u64) {
        for other in self.director.staying() {
            if other != host {
                self.strike(&Fault::Slow(host, other, ms));
            }
        }
    }
}
