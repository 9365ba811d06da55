//! Answers slow requests outside their batch, so that they do not delay it.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Forwarded;
use super::backpressure::Serving;
use super::batch::Batch;
use super::session::protocol_of;
use crate::commands::context::Walk;
use crate::commands::dispatch::Ended;
use crate::repair::gc::replication_barrier::Barrier;
use crate::repair::writers;
use crate::replication::{Ask, put_answers, rpc};
use crate::resp::Reply;
use crate::server::suspend::walk_off_thread;
use crate::server::{copies, disk_limit, eviction, lost_writes, snapshot, transaction, watch};

impl Forwarded {
    /// Serves one page of a partition sync. Answers once the peer has received the records that it lacks.
    pub(super) async fn exchange(self: Rc<Self>, ask: Ask) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        let how = ask.words.argv().get(2).unwrap_or_default();
        let (known, leaves) = (ask.words.argv().get(3), ask.words.argv().get(4));
        let answer = self
            .repair
            .answer_offer(self.peer, body, how, known, leaves)
            .await;
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, protocol_of(&ask));
        match answer {
            Some(answer) => reply.bulk(&answer),
            None => reply.error("ERR failed to sync the page"),
        }
        drop(reply);
        self.send(ask.number, &out);
    }

    /// Runs steps of a transaction for its executor.
    pub(super) async fn transaction(self: Rc<Self>, ask: Ask, serving: Serving) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        let deadline_us = ask.deadline_us(self.worker.node.view.load().request_timeout_ms);
        let answers = transaction::serve(&self.worker, body, (deadline_us, ask.id)).await;
        let mut out = Vec::new();
        match answers {
            Some(answers) => Reply::new(&mut out, protocol_of(&ask)).bulk(&answers),
            None => {
                Reply::new(&mut out, protocol_of(&ask)).error("ERR malformed transaction request");
            }
        }
        self.send(ask.number, &out);
        drop(serving);
    }

    /// Returns a key's fingerprint for WATCH, after reading the key from the other owners.
    pub(super) async fn fingerprint(self: Rc<Self>, ask: Ask) {
        let key = ask.words.argv().get(1).unwrap_or_default();
        watch::catch_up(&self.worker, ask.database, key).await;
        let mut out = Vec::new();
        while let Ended::Load(database, key) =
            self.with_tools(|tools| self.inner(&ask, tools.stage, &mut out).ended)
        {
            self.worker.node.load(database, &key).await;
        }
        self.send(ask.number, &out);
    }

    /// Counts keys once no long script holds a partition.
    pub(super) async fn count(self: Rc<Self>, ask: Ask) {
        self.worker.node.keyspace.wait_while_any_stuck().await;
        let mut out = Vec::new();
        self.with_tools(|tools| self.inner(&ask, tools.stage, &mut out));
        self.send(ask.number, &out);
    }

    /// Runs one step of a snapshot for its coordinator.
    pub(super) async fn snapshot(self: Rc<Self>, ask: Ask) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        let answer = snapshot::serve(&self.worker, body).await;
        let mut out = Vec::new();
        Reply::new(&mut out, protocol_of(&ask)).bulk(&answer);
        self.send(ask.number, &out);
    }

    /// Decides on the keys that the peer has nominated for eviction, and replies with a verdict for each.
    pub(super) async fn evict(self: Rc<Self>, ask: Ask) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        let verdicts = eviction::serve(&self.worker, self.peer, body).await;
        let mut out = Vec::new();
        Reply::new(&mut out, protocol_of(&ask)).bulk(&verdicts);
        self.send(ask.number, &out);
    }

    /// Names the writers of keys that the peer is about to repair.
    pub(super) async fn writers(self: Rc<Self>, ask: Ask) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        let answer = writers::serve(&self.worker, body).await;
        let mut out = Vec::new();
        Reply::new(&mut out, protocol_of(&ask)).bulk(&answer);
        self.send(ask.number, &out);
    }

    /// Evicts keys from partitions that take too much of the peer's disk.
    pub(super) async fn shrink(self: Rc<Self>, ask: Ask) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        disk_limit::serve(&self.worker, body).await;
        let mut out = Vec::new();
        Reply::new(&mut out, protocol_of(&ask)).ok();
        self.send(ask.number, &out);
    }

    /// Reports on writes whose seat has failed.
    pub(super) async fn receipts(self: Rc<Self>, ask: Ask) {
        let body = ask.words.argv().get(1).unwrap_or_default();
        let mut out = Vec::new();
        match lost_writes::owner::serve(&self.worker, body).await {
            Some(reports) => Reply::new(&mut out, protocol_of(&ask)).bulk(&reports),
            None => {
                Reply::new(&mut out, protocol_of(&ask)).error("ERR failed to confirm the writes");
            }
        }
        self.send(ask.number, &out);
    }

    /// Serves the replication barrier.
    pub(super) async fn reached(self: Rc<Self>, ask: Ask) {
        let what = ask.words.argv().get(1).unwrap_or_default();
        if what == rpc::DELIVERIES {
            let mut out = Vec::new();
            Reply::new(&mut out, protocol_of(&ask)).bulk(&copies::serve(&self.worker.node));
            return self.send(ask.number, &out);
        }
        let shipped = self.worker.node.view.load().request_timeout_ms;
        let within = Duration::from_millis(ask.quorum.timeout_ms.unwrap_or(shipped));
        let reached = Barrier(&self.worker).has_reached(what, within).await;
        let mut out = Vec::new();
        Reply::new(&mut out, protocol_of(&ask)).integer(i64::from(reached));
        self.send(ask.number, &out);
    }

    /// Answers the batch's last command separately if it published to other nodes. It waits for the slowest node, which
    /// may itself be waiting for another command of the batch. Its reply starts at offset `from`.
    pub(super) fn part_told(self: &Rc<Self>, batch: &mut Batch, from: usize, asked: Instant) {
        if let Some(apart) = batch.part_told(from) {
            self.begin(apart, VecDeque::new(), asked);
        }
    }

    fn send(&self, number: u64, reply: &[u8]) {
        let mut frame = Vec::new();
        let answer = (number, Some(reply));
        put_answers(&self.worker.plane.borrow(), &[answer], &mut frame);
        self.wire.send(&mut frame);
    }

    /// Serves a scan that reads the LSM tree.
    pub(super) async fn walk(self: Rc<Self>, ask: Ask, walk: Walk) {
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, protocol_of(&ask));
        let (node, what) = (&self.worker.node, (walk, ask.database));
        walk_off_thread(node, what, || self.is_over.get(), &mut reply).await;
        drop(reply);
        self.send(ask.number, &out);
    }
}
