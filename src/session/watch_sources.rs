//! The nodes that have answered a connection's WATCH.
//!
//! A read at another node can be older than what WATCH saw, because R owners need not have the seat's latest write. If
//! the key then stays unchanged, EXEC would commit what the client has computed from that older value.

use super::Session;
use crate::types::{NodeId, PartitionId};

/// No key has this fingerprint, except by the chance of any other collision.
const VOID: u64 = u64::MAX;

/// Each partition with a watched key, and a node that gave its fingerprint. It is stale while no key is watched.
#[derive(Debug, Default)]
pub(super) struct WatchSources(Vec<(PartitionId, NodeId)>);

impl Session {
    /// Call this before WATCH asks for any fingerprint.
    pub fn begin_watch(&mut self) {
        if self.watched.is_empty() {
            self.watch_sources.0.clear();
        }
    }

    /// Records the node that has given the fingerprint of a key in this partition.
    pub fn note_watch_source(&mut self, partition: PartitionId, node: NodeId) {
        if !self.watch_sources.0.contains(&(partition, node)) {
            self.watch_sources.0.push((partition, node));
        }
    }

    /// Makes the next EXEC abort if a command of this partition runs at another node than its WATCH did.
    pub fn check_watch_source(&mut self, partition: PartitionId, node: Option<NodeId>) {
        let mut sources = self.watch_sources.0.iter();
        if sources.any(|(at, source)| *at == partition && Some(*source) != node)
            && let Some(first) = self.watched.first_mut()
        {
            first.fingerprint = VOID;
        }
    }
}
