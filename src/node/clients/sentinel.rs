//! Chooses the node that Sentinel clients use as their master.
//!
//! Any node would do, but clients expect all sentinels to agree. Rendezvous hashing gives that without a message, and
//! spreads different master names over the nodes.

use siphasher::sip::SipHasher13;

use super::slot_map::host_and_port;
use crate::node::Node;
use crate::node::replication::routing_table::{Known, View};
use crate::session::ClientHandle;

const SWITCH_CHANNEL: &[u8] = b"+switch-master";

/// The sentinels of one routing table, for the clients of the plain port or of the TLS port.
#[derive(Clone, Copy)]
pub(crate) struct Sentinels<'a> {
    pub(crate) view: &'a View,
    pub(crate) has_tls: bool,
}

impl<'a> Sentinels<'a> {
    pub(crate) fn address(self, known: &'a Known) -> (&'a str, u16) {
        host_and_port(self.address_text(known))
    }

    fn address_text(self, known: &'a Known) -> &'a str {
        match self.has_tls {
            true => &known.tls_address,
            false if known.client_address == known.tls_address => "",
            false => &known.client_address,
        }
    }

    /// The members that these clients can connect to while they are up.
    pub(crate) fn all(self) -> impl Iterator<Item = &'a Known> {
        let members = self.view.nodes.iter().filter(|it| it.member && !it.gone);
        members.filter(move |known| !self.address_text(known).is_empty())
    }

    /// A drained, loading or impaired member is chosen only if no other is reachable.
    pub(crate) fn master(self, name: &str) -> Option<&'a Known> {
        let rank = |known: &&Known| {
            let is_unfit = known.read_rank().0 || known.condition.is_read_only;
            let hasher = SipHasher13::new_with_key(&known.id.0.to_le_bytes());
            (is_unfit, hasher.hash(name.as_bytes()))
        };
        self.all().filter(|known| known.reachable).min_by_key(rank)
    }
}

/// The master to give to a client. `None`: it would be this node, which is not ready, so the client should ask another.
pub(crate) fn ready_master<'a>(
    node: &Node,
    sentinels: Sentinels<'a>,
    name: &str,
) -> Option<&'a Known> {
    let master = sentinels.master(name)?;
    (master.id != node.id || node.readiness().is_ok()).then_some(master)
}

/// Publishes `+switch-master` to this node's subscribers for each master that has changed.
pub(crate) fn announce_switches(node: &Node, before: &View, next: &View) {
    if node.pubsub.audience(SWITCH_CHANNEL) == 0 {
        return;
    }
    let config = node.config.load();
    let names = config.client.sentinel_names.iter();
    for (name, has_tls) in names.flat_map(|name| [(name, false), (name, true)]) {
        let [before, next] = [before, next].map(|view| Sentinels { view, has_tls });
        let masters = before.master(name).zip(ready_master(node, next, name));
        let Some((old, new)) = masters.filter(|(old, new)| old.id != new.id) else {
            continue;
        };
        let ((old_host, old_port), (host, port)) = (before.address(old), next.address(new));
        let message = format!("{name} {old_host} {old_port} {host} {port}");
        let is_for = |client: &ClientHandle| config.is_tls_port(client.local.port()) == has_tls;
        node.pubsub
            .publish_if(SWITCH_CHANNEL, message.as_bytes(), is_for);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::clients::slot_map::tests::three_nodes;

    fn master(view: &View, has_tls: bool) -> Option<u128> {
        let master = Sentinels { view, has_tls }.master("mymaster");
        master.map(|known| known.id.0)
    }

    #[test]
    fn all_nodes_choose_the_same_master_and_prefer_a_ready_one() {
        let mut view = three_nodes();
        let first = master(&view, false);
        view.nodes.reverse();
        assert_eq!(master(&view, false), first);
        for known in &mut view.nodes {
            known.drained = Some(known.id.0) == first;
        }
        assert_ne!(master(&view, false), first);
        for known in &mut view.nodes {
            known.reachable = known.drained;
        }
        assert_eq!(master(&view, false), first);
    }

    #[test]
    fn a_client_gets_a_port_of_its_own_kind() {
        let mut view = three_nodes();
        assert_eq!(master(&view, true), None);
        for known in &mut view.nodes[..2] {
            known.tls_address = known.client_address.clone();
        }
        assert_eq!(master(&view, false), Some(3));
        assert!(matches!(master(&view, true), Some(1 | 2)));
    }
}
