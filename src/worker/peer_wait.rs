//! Lets a background task ask a peer something, or wait for its acknowledgement, over the worker's link.

use std::cell::RefMut;
use std::time::Duration;

use super::Worker;
use crate::env::clock::sleep;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::{DataPlane, PendingReplies, rpc, travel_ms};
use crate::types::NodeId;

/// An internal request fails after this time. It is long because a peer may have to read a page from disk. A broken
/// link is detected sooner.
pub(crate) const RPC_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for an acknowledgement, in addition to the transfer time on a slow network.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

impl Worker {
    /// Borrows the data plane and updates its routing table, which may be stale on an idle worker.
    pub(crate) fn refreshed(&self) -> RefMut<'_, DataPlane> {
        let mut plane = self.plane.borrow_mut();
        plane.refresh(&mut self.stage.borrow_mut());
        plane
    }

    /// Sends an internal request, and returns the bulk string of its answer.
    pub(crate) async fn call_rpc(&self, to: NodeId, words: &[&[u8]]) -> Option<Vec<u8>> {
        let to = self.node.view.load().index_of(to)?;
        let mut pass = PendingReplies::default();
        {
            let mut plane = self.refreshed();
            if !plane.is_up(to) {
                return None;
            }
            plane.inquire(to, words.iter().copied(), &mut pass);
        }
        self.want_fan_out();
        let deadline = self.node.clock.now() + RPC_TIMEOUT;
        self.settle(&mut pass, deadline).await;
        let reply = pass.take_answers().pop().flatten()?;
        rpc::bulk(&reply).map(<[u8]>::to_vec)
    }

    /// Waits for `is_answered`. The timeout allows for `bytes` plus the data in flight. Returns false if the peer
    /// is down or too slow.
    pub(crate) async fn wait_for_peer(
        &self,
        from: NodeIndex,
        bytes: usize,
        is_answered: impl Fn(&DataPlane) -> bool,
    ) -> bool {
        const POLL_INTERVAL: Duration = Duration::from_millis(1);
        let before = self.plane.borrow().unacknowledged_bytes(from);
        self.want_fan_out();
        let travel = Duration::from_millis(travel_ms(before + bytes));
        let deadline = self.node.clock.now() + ACK_TIMEOUT + travel;
        loop {
            {
                let plane = self.refreshed();
                if is_answered(&plane) {
                    return true;
                }
                if !plane.is_up(from) || self.node.clock.now() > deadline {
                    return false;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
