//! Back-pressure: counts unanswered batches, and waits until the peer reads its replies.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Forwarded;
use crate::env::clock::sleep;
use crate::node::Node;

/// A guard that counts an unanswered batch. A stopping node waits for these.
pub(super) struct Serving(Arc<Node>);

impl Serving {
    pub(super) fn begin(node: &Arc<Node>) -> Self {
        node.stats.peers.serving.fetch_add(1, Relaxed);
        Self(Arc::clone(node))
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.0.stats.peers.serving.fetch_sub(1, Relaxed);
    }
}

impl Forwarded {
    /// Waits until the peer has read most of its replies, before more of its requests are read or run. Small requests
    /// can have large replies, so a slow peer could otherwise exhaust this node's memory.
    pub(in crate::server) async fn until_replies_drain(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        while self.wire.is_full() && !self.is_over.get() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
