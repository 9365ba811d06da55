//! Answers slow requests outside their batch, so that they do not delay it.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Instant;

use super::Forwarded;
use super::batch::Batch;
use super::session::protocol_of;
use crate::commands::context::Walk;
use crate::replication::{ForwardedRequest, put_answers};
use crate::resp::Reply;
use crate::server::suspend::walk_off_thread;

impl Forwarded {
    /// Answers the batch's last command separately if it published to other nodes. It waits for the slowest node, which
    /// may itself be waiting for another command of the batch. Its reply starts at offset `from`.
    pub(super) fn split_off_publisher(
        self: &Rc<Self>,
        batch: &mut Batch,
        from: usize,
        asked: Instant,
    ) {
        if let Some(apart) = batch.split_off_publisher(from) {
            self.begin(apart, VecDeque::new(), asked);
        }
    }

    pub(super) fn send(&self, number: u64, reply: &[u8]) {
        let mut frame = Vec::new();
        let answer = (number, Some(reply));
        put_answers(&self.worker.plane.borrow(), &[answer], &mut frame);
        self.wire.send(&mut frame);
    }

    /// Serves a scan that reads the LSM tree.
    pub(super) async fn walk(self: Rc<Self>, request: ForwardedRequest, walk: Walk) {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, protocol_of(&request));
        let node = &self.worker.node;
        walk_off_thread(
            node,
            walk,
            request.database,
            request.quorum,
            || self.is_over.get(),
            &mut reply,
        )
        .await;
        drop(reply);
        self.send(request.number, &out);
    }
}
