//! Runs the requests that a peer has forwarded, usually because this node is their seat.
//!
//! `peers/requests.rs` passes in the requests that have arrived together. They run like a client's pipeline, as one
//! *batch* with one commit group, one quorum wait and one frame of answers:
//!
//! 1. `execute` runs them in order (`attempt.rs`), until one must wait.
//! 2. `settle` commits their writes and waits for the quorums (`await_quorum.rs`).
//! 3. `answer` sends the replies. The remaining requests then form the next batch.
//!
//! Only the first step runs in the connection's task, so a slow quorum does not keep it from reading. A request marked
//! `inner` is an RPC between nodes (`rpc.rs`), and not a Redis command.

mod attempt;
mod await_quorum;
mod backpressure;
mod batch;
mod deadline;
mod rpc;
mod session;
mod slow;

use std::cell::{Cell, LazyCell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use self::attempt::{Attempt, RunContext};
use self::batch::Batch;
use self::session::{commands_of, protocol_of};
use crate::commands::Wait;
use crate::commands::dispatch::{Ended, Foreseen, add_cold_keys, foresee};
use crate::engine::TOGETHER;
use crate::engine::storage::{LoadBatch, Searches};
use crate::env::task;
use crate::node::status::phases;
use crate::repair::Repair;
use crate::replication::rpc::Lane;
use crate::replication::{ForwardedRequest, put_answers_with_digests};
use crate::resp::{Argv, Reply, dropped_reply};
use crate::session::{ClientHandle, Session};
use crate::types::NodeId;
use crate::worker::Worker;
use crate::worker::net::shared_writer::SharedSocket;
use backpressure::Serving;

/// Runs the forwarded commands of one peer connection.
pub struct Forwarded {
    worker: Rc<Worker>,
    repair: Rc<Repair>,
    wire: Rc<SharedSocket>,
    peer: NodeId,
    /// All clients of the peer share it, so each request resets it. It is never borrowed across a wait.
    session: RefCell<Session>,
    /// The connection has ended.
    is_over: Cell<bool>,
}

/// Why a run of consecutive commands has stopped.
#[derive(PartialEq, Eq)]
enum Stop {
    /// The writes so far should leave as a *piece* of their commit group, so that the replicas work in parallel.
    PieceDue,
    /// No command is left, the next one must wait, or the batch is full.
    EndOfBatch,
}

impl Forwarded {
    pub fn new(repair: Rc<Repair>, wire: Rc<SharedSocket>, from: NodeId) -> Rc<Self> {
        let worker = Rc::clone(&repair.worker);
        let address = |found: std::io::Result<_>| {
            found.unwrap_or_else(|_| std::net::SocketAddr::from(([0, 0, 0, 0], 0)))
        };
        let peer = address(wire.stream.peer_addr());
        let local = address(wire.stream.local_addr());
        let handle = ClientHandle::new(0, peer, local, -1, worker.node.clock.wall().0);
        Rc::new(Self {
            worker,
            repair,
            wire,
            peer: from,
            session: RefCell::new(Session::new(Arc::new(handle), true)),
            is_over: Cell::new(false),
        })
    }

    /// Marks the connection as ended. No further command begins, because its reply could not be delivered.
    pub fn end(&self) {
        self.is_over.set(true);
    }

    /// Starts the commands in order. Their answers may be sent in any order.
    pub fn run(self: &Rc<Self>, mut requests: Vec<ForwardedRequest>) {
        let arrived = self.worker.node.clock.now();
        let is_urgent = |request: &ForwardedRequest| {
            rpc::is_sent_under_locks(request) || request.inner && self.lane(request) == Lane::Urgent
        };
        // These go first, because the other requests may be waiting for the locks that their senders hold.
        let mut under_locks = Vec::new();
        for request in requests.extract_if(.., |request| is_urgent(request)) {
            if rpc::is_sent_under_locks(&request) {
                under_locks.push(request);
            } else {
                self.spawn_rpc(request);
            }
        }
        self.run_batch(under_locks, arrived);
        // A batch is answered as a whole, and an ordinary command may wait for another zone. So commands on local keys
        // run apart, as do the requests that they depend on. Scripts are loaded first.
        if self.worker.node.routing().zone.is_some() {
            self.run_batch(
                requests.extract_if(.., |request| request.local).collect(),
                arrived,
            );
            self.run_batch(
                requests.extract_if(.., |request| request.inner).collect(),
                arrived,
            );
            self.run_batch(
                requests
                    .extract_if(.., |request| request.has_local_keys)
                    .collect(),
                arrived,
            );
        }
        self.run_batch(requests, arrived);
    }

    fn run_batch(self: &Rc<Self>, requests: Vec<ForwardedRequest>, arrived: Instant) {
        if requests.is_empty() {
            return;
        }
        phases::timed_since(self.worker.node.mono_us_at(arrived), || {
            let mut left = VecDeque::from(requests);
            let batch = Batch::of(left.len());
            let batch = self.execute(&mut left, batch);
            // Reads that their entry node confirms wait for nothing, so they need no task.
            if left.is_empty() && batch.is_final() {
                self.wire.send(&mut self.encode_answers(&batch));
                self.worker.record_latency(arrived);
            } else {
                self.begin(batch, left, arrived);
            }
        });
    }

    /// Spawns a task that settles and answers the batch, then runs the remaining commands.
    fn begin(self: &Rc<Self>, batch: Batch, left: VecDeque<ForwardedRequest>, arrived: Instant) {
        let serving = Serving::begin(&self.worker.node);
        let finish = Rc::clone(self).finish(batch, left, arrived);
        let finish = async move {
            finish.await;
            drop(serving);
        };
        task::local("forwarded", phases::timed(finish));
    }

    /// Waits for the batch's quorums and answers it. Then runs the commands in `left` in further batches. `arrived` is
    /// when they all arrived.
    async fn finish(
        self: Rc<Self>,
        mut batch: Batch,
        mut left: VecDeque<ForwardedRequest>,
        arrived: Instant,
    ) {
        let (count, mut searches) = (left.len(), Searches::default());
        loop {
            self.settle(&mut batch, left.is_empty(), arrived).await;
            if batch.has_abandoned {
                deadline::wait_out(&self.worker.node, &batch.requests).await;
            }
            if batch.is_answered_early {
                // One acknowledgement settles many such batches, whose answers share a message.
                self.wire.hold(&mut self.encode_answers(&batch));
                tokio::task::yield_now().await;
                return self.wire.release();
            }
            self.wire.send(&mut self.encode_answers(&batch));
            if batch.requests.iter().any(|request| !request.inner) {
                self.worker.record_latency(arrived);
            }
            match batch.stopped.take() {
                Some(Ended::Load(database, key)) => {
                    let others =
                        self.collect_cold_keys(&left, (count - left.len()) as u64, &mut searches);
                    self.worker.share_load(&others);
                    self.worker.node.load_with(database, &key, others).await;
                }
                None if left.is_empty() => return,
                Some(Ended::Again) => {}
                Some(_) => self.worker.node.admission().hold().await,
                // Let the worker's other tasks run between batches.
                None => tokio::task::yield_now().await,
            }
            batch = batch.successor(left.len());
            self.until_replies_drain().await;
            batch = self.execute(&mut left, batch);
        }
    }

    /// Collects the cold keys of the commands in `left`, to load them together. `position` counts the commands that
    /// have left that queue so far.
    fn collect_cold_keys(
        &self,
        left: &VecDeque<ForwardedRequest>,
        position: u64,
        searches: &mut Searches,
    ) -> LoadBatch<'_> {
        let mut batch = LoadBatch::new(&self.worker.node.keyspace);
        let mut requests = left.iter();
        let mut add_next = || {
            let request = requests.next().filter(|_| !batch.is_full())?;
            self.add_cold_keys(&mut batch, request);
            Some(())
        };
        add_next();
        searches.run(position, || {
            position + 1 + std::iter::from_fn(add_next).count() as u64
        });
        batch
    }

    fn add_cold_keys(&self, batch: &mut LoadBatch<'_>, request: &ForwardedRequest) {
        if request.inner {
            return;
        }
        let plane = self.worker.plane.borrow();
        // On a read, `is_brief` says that the entry node has asked a witness.
        let has_witness = request.is_brief && !request.unit;
        let mut add = |argv: Argv<'_>| {
            add_cold_keys(batch, request.database, argv, |command, key| {
                let count = plane.loading_owners(command, key, request.quorum, has_witness);
                Some(if request.local { 0 } else { count })
            });
        };
        if request.unit {
            commands_of(request).iter().for_each(|it| add(it.argv()));
        } else {
            add(request.words.argv());
        }
    }

    /// Runs commands until one must wait or the batch is full.
    fn execute(self: &Rc<Self>, left: &mut VecDeque<ForwardedRequest>, mut batch: Batch) -> Batch {
        while self.with_context(|context| self.run_piece(left, &mut batch, context))
            == Stop::PieceDue
        {
            self.worker.send_piece(self.worker.node.clock.now());
        }
        batch
    }

    /// Runs commands from the front of `left`, and moves them to the batch.
    fn run_piece(
        self: &Rc<Self>,
        left: &mut VecDeque<ForwardedRequest>,
        batch: &mut Batch,
        context: &mut RunContext<'_>,
    ) -> Stop {
        let (mut foreseen, mut prefetched) = (Foreseen::default(), 0);
        while !batch.is_long(context.write_batch)
            && let Some(request) = left.pop_front()
        {
            if prefetched == 0 && !left.is_empty() {
                let may_send_piece = left.len() > TOGETHER && !batch.has_sent;
                if may_send_piece
                    && self
                        .worker
                        .is_piece_due(context.write_batch, context.instant)
                {
                    left.push_front(request);
                    return Stop::PieceDue;
                }
                foreseen = self.foresee(std::iter::once(&request).chain(&*left));
                prefetched = TOGETHER;
            }
            prefetched = prefetched.saturating_sub(1);
            let place = foreseen.take();
            if request.inner && self.lane(&request) != Lane::Batch {
                self.spawn_rpc(request);
                continue;
            }
            let from = batch.output.len();
            let attempt = Attempt {
                request: &request,
                index: batch.requests.len(),
                foreseen: place,
                compared: false,
            };
            let (pending, consulted) = (&mut batch.pending, &mut batch.consulted);
            let ran = self.run_request(attempt, context, pending, consulted, &mut batch.output);
            match batch.record(batch.requests.len(), ran) {
                Ended::Replied | Ended::Close | Ended::Sent => {
                    batch.requests.push(request);
                    self.split_off_publisher(batch, from, context.instant);
                }
                stopped @ (Ended::Load(..) | Ended::Hold | Ended::Again) => {
                    batch.stopped = Some(stopped);
                    left.push_front(request);
                    break;
                }
                Ended::Wait(Wait::Walk { walk, .. }) => {
                    task::local("forwarded walk", Rc::clone(self).walk(request, walk));
                }
                Ended::Wait(_) | Ended::Split => {
                    Reply::new(&mut batch.output, protocol_of(&request))
                        .error("ERR this command cannot be forwarded");
                    batch.requests.push(request);
                }
            }
        }
        Stop::EndOfBatch
    }

    /// Prefetches the keys of the next commands.
    fn foresee<'a>(&self, next: impl Iterator<Item = &'a ForwardedRequest>) -> Foreseen {
        let commands = next.map(|request| (request.database, request.words.argv()));
        foresee(&self.worker.node.keyspace, commands, |_, _| true)
    }

    /// The replies of a settled batch, as one frame.
    fn encode_answers(&self, batch: &Batch) -> Vec<u8> {
        let (dropped, mut bytes) = (LazyCell::new(dropped_reply), batch.output.len());
        let mut answers = batch.answers();
        if !self.worker.node.headroom().may_send(&batch.output) {
            // Other clients share the batch, so drop only its long replies.
            let average = bytes / answers.len();
            let replies = answers.iter_mut().filter_map(|(_, reply)| reply.as_mut());
            for reply in replies.filter(|it| it.len() >= average.max(dropped.len())) {
                bytes -= reply.len() - dropped.len();
                *reply = &dropped;
            }
        }
        let plane = self.worker.plane.borrow();
        let mut out = Vec::with_capacity(bytes + batch.requests.len() * 16 + 64);
        put_answers_with_digests(&plane, &answers, &batch.digests, &mut out);
        out
    }
}

#[cfg(test)]
mod tests;
