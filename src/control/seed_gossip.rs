//! Gossip with a seed, which lets two halves of a cluster find each other when their member entries are out of date.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;

use super::Event;
use super::links::{exchange, framed, local_of};
use crate::env::clock::sleep;
use crate::env::net::{Stream, resolve};
use crate::env::{rng, task};
use crate::node::Node;
use crate::peer::{Class, FrameKind, HANDSHAKE_TIMEOUT, dial};
use crate::types::NodeId;

/// The time limit of a gossip round with a seed.
const SEED_ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a gossip message to the node at a seed's address, and reads its answers on the same connection.
pub(super) fn gossip_with_seed(
    node: &Arc<Node>,
    seed: String,
    body: Bytes,
    events: mpsc::Sender<Event>,
) {
    let node = Arc::clone(node);
    let run = async move {
        if let Some((mut stream, peer)) = dial_any(&node, &seed).await
            && node.faults.may_send(peer)
        {
            let frame = framed(&node, FrameKind::GOSSIP, &body);
            // Gossip may be lost.
            if stream.write_all(&frame).await.is_ok() {
                let (_none, mut frames) = mpsc::channel(1);
                let unwatched = tokio::sync::Notify::new();
                tokio::select! {
                    biased;
                    () = exchange(&node, peer, stream, &mut frames, &events, &unwatched) => {}
                    () = sleep(SEED_ROUND_TIMEOUT) => {}
                }
            }
        }
    };
    task::local("seed", run);
}

/// Tries the seed's addresses, from a random one on, until a handshake succeeds. One with this node itself fails.
async fn dial_any(node: &Node, seed: &str) -> Option<(Stream, NodeId)> {
    let mut addresses = resolve(seed).await.ok()?;
    if let count @ 2.. = addresses.len() {
        addresses.rotate_left(rng::random_u64() as usize % count);
    }
    for address in addresses {
        let mut local = local_of(node);
        local.secrets.expect_host_of(seed);
        let dialled = dial(&address, &local, Class::Control, 0, HANDSHAKE_TIMEOUT).await;
        if let Ok((stream, established)) = dialled {
            return Some((stream, established.peer));
        }
    }
    None
}
