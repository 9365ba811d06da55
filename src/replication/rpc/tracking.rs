//! Internal requests of client-side caching: read a peer's change feed, and wake its reader.

use super::CHANGED;
use crate::node::Node;
use crate::replication::codec::transaction::PLAIN;
use crate::replication::data_plane::DataPlane;
use crate::resp::Reply;
use crate::types::{MonoMs, NodeId};

/// The argument of `changes`.
pub(crate) fn feed_request(reader: NodeId, position: u64) -> Vec<u8> {
    [&reader.0.to_le_bytes()[..], &position.to_le_bytes()].concat()
}

fn take_node(bytes: &[u8]) -> Option<(NodeId, &[u8])> {
    let (node, rest) = bytes.split_first_chunk()?;
    Some((NodeId(u128::from_le_bytes(*node)), rest))
}

pub(super) fn changes(node: &Node, argument: &[u8], reply: &mut Reply<'_>) {
    let request = take_node(argument)
        .and_then(|(reader, rest)| Some((reader, u64::from_le_bytes(*rest.first_chunk()?))));
    let Some((reader, position)) = request else {
        return reply.error("ERR malformed position in the change feed");
    };
    let now = MonoMs(node.mono_ms());
    reply.bulk(&node.keyspace.tracking.read_feed(reader, position, now));
}

pub(super) fn changed(node: &Node, argument: &[u8], reply: &mut Reply<'_>) {
    let sources = node.keyspace.tracking.sources.lock();
    if let Some(source) = take_node(argument).and_then(|(peer, _)| sources.get(&peer)) {
        source.wake.notify_one();
    }
    reply.ok();
}

impl DataPlane {
    /// Tells a peer that this node's feed has grown. If this is lost, the peer's next periodic read finds out.
    pub(crate) fn wake_reader(&mut self, reader: NodeId) {
        if let Some(to) = self.view.index_of(reader).filter(|to| self.is_up(*to)) {
            let me = self.node.id.0.to_le_bytes();
            self.link(to).tell(&PLAIN, [CHANGED, &me].into_iter());
        }
    }
}
