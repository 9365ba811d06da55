//! Looks up the names of peers, apart from every dial (`membership/addresses.rs`).

use std::sync::Arc;
use std::time::Duration;

use crate::env::clock::sleep;
use crate::env::net::{Stream, needs_lookup, resolve};
use crate::membership::addresses::Addresses;
use crate::node::Node;
use crate::types::{MonoMs, NodeId};

/// The pause between two look-ups of a name.
const PAUSE: Duration = Duration::from_secs(1);

/// What is known of a peer before its name has been looked up.
pub(super) fn first_addresses(advertised: &str) -> Addresses {
    if !needs_lookup(advertised) {
        return Addresses::literal(advertised);
    }
    let mut addresses = Addresses::default();
    addresses.doubt();
    addresses
}

/// Looks up a peer's name whenever its addresses are in doubt, for as long as it is a member.
pub(super) async fn keep_resolved(node: Arc<Node>, peer: NodeId, advertised: String) {
    let (links, now) = (&node.links, || MonoMs(node.mono_ms()));
    loop {
        links.until(peer, |it| it.addresses.needs_lookup()).await;
        links.with(peer, |it| it.addresses.lookup_began(now()));
        let found = resolve(&advertised).await.map_err(|it| it.to_string());
        links.update(peer, |it| it.addresses.lookup_ended(now(), found));
        sleep(PAUSE).await;
    }
}

/// Records where a peer's connection has come from. If its name fails, it may answer there.
pub(super) fn note_caller(node: &Node, peer: NodeId, stream: &Stream) {
    let advertised = node.links.with(peer, |it| it.advertised.clone());
    if needs_lookup(&advertised)
        && let Some(address) = stream.caller_with_port_of(&advertised)
    {
        (node.links).update(peer, |it| it.addresses.called_from(address));
    }
}
