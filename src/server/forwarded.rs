//! Runs the commands that a peer has forwarded.
//!
//! They run like a client's pipeline. Commands that arrive together share one batch, one commit group and one quorum
//! wait.
//!
//! `peers/requests.rs` passes each request here as an `ForwardedRequest`. An `inner` request is an internal RPC and not
//! a Redis command.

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
use std::sync::atomic::Ordering;
use std::time::Instant;

use self::batch::{Batch, Ran};
use self::session::{prepare, protocol_of};
use crate::commands::dispatch::{Dispatch, Ended, Foreseen, add_cold_keys, foresee};
use crate::commands::{Wait, acl};
use crate::env::task;
use crate::node::storage::{LoadBatch, Searches};
use crate::node::{Place, TOGETHER, WriteBatch};
use crate::repair::Repair;
use crate::replication::rpc::Lane;
use crate::replication::{
    Consulted, DataPlane, ForwardedRequest, PendingReplies, Router, Span, TOO_LATE,
    put_answers_with_digests,
};
use crate::resp::{OwnedArgv, Reply, dropped_reply};
use crate::session::{ClientHandle, Session, Turn};
use crate::types::{NodeId, WallMs};
use crate::worker::Worker;
use crate::worker::net::shared_writer::Wire;
use backpressure::Serving;
use deadline::is_too_late;

/// Runs the forwarded commands of one peer connection.
pub(crate) struct Forwarded {
    worker: Rc<Worker>,
    repair: Rc<Repair>,
    wire: Rc<Wire>,
    peer: NodeId,
    session: RefCell<Session>,
    /// The connection has ended.
    is_over: Cell<bool>,
}

/// One run of a forwarded request.
#[derive(Clone, Copy)]
struct Attempt<'a> {
    ask: &'a ForwardedRequest,
    /// The request's index in its batch.
    index: usize,
    /// The place of its key, if the lookahead has computed that.
    foreseen: Option<Place>,
    /// This is a retry whose reads have been compared with other owners.
    compared: bool,
}

/// The state that consecutive commands share.
struct Tools<'a> {
    session: &'a mut Session,
    write_batch: &'a mut WriteBatch,
    plane: &'a mut DataPlane,
    now: WallMs,
    /// When the previous command ended.
    instant: Instant,
    /// When the first command began.
    began_us: u64,
}

impl Forwarded {
    pub(crate) fn new(repair: Rc<Repair>, wire: Rc<Wire>, from: NodeId) -> Rc<Self> {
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
    pub(crate) fn end(&self) {
        self.is_over.set(true);
    }

    /// Starts the commands in order. Their answers may be sent in any order.
    pub(crate) fn run(self: &Rc<Self>, mut asks: Vec<ForwardedRequest>) {
        let asked = self.worker.node.clock.now();
        let is_urgent = |ask: &ForwardedRequest| {
            rpc::is_sent_under_locks(ask) || ask.inner && self.lane(ask) == Lane::Urgent
        };
        let mut first = Vec::new();
        for ask in asks.extract_if(.., |ask| is_urgent(ask)) {
            if rpc::is_sent_under_locks(&ask) {
                first.push(ask);
            } else {
                self.spawn_rpc(ask);
            }
        }
        self.run_batch(first, asked);
        // A batch is answered as a whole, and an ordinary command may wait for another zone. So commands on local keys
        // run apart, as do the requests that they depend on. Scripts are loaded first.
        if self.worker.node.routing().zone.is_some() {
            self.run_batch(asks.extract_if(.., |ask| ask.local).collect(), asked);
            self.run_batch(asks.extract_if(.., |ask| ask.inner).collect(), asked);
            self.run_batch(
                asks.extract_if(.., |ask| ask.has_local_keys).collect(),
                asked,
            );
        }
        self.run_batch(asks, asked);
    }

    fn run_batch(self: &Rc<Self>, asks: Vec<ForwardedRequest>, asked: Instant) {
        if asks.is_empty() {
            return;
        }
        let mut left = VecDeque::from(asks);
        let batch = Batch::of(left.len());
        let batch = self.execute(&mut left, batch);
        if left.is_empty() && batch.is_final() {
            self.answer(&batch);
            self.worker.answered(asked);
        } else {
            self.begin(batch, left, asked);
        }
    }

    /// Spawns a task that settles and answers the batch, then runs the remaining commands.
    fn begin(self: &Rc<Self>, batch: Batch, left: VecDeque<ForwardedRequest>, asked: Instant) {
        let serving = Serving::begin(&self.worker.node);
        let finish = Rc::clone(self).finish(batch, left, asked);
        task::local("forwarded", async move {
            finish.await;
            drop(serving);
        });
    }

    /// Waits for the batch's quorums and answers it. Then runs the commands in `left` in further batches. `asked` is
    /// when they all arrived.
    async fn finish(
        self: Rc<Self>,
        mut batch: Batch,
        mut left: VecDeque<ForwardedRequest>,
        asked: Instant,
    ) {
        let (count, mut searches) = (left.len(), Searches::default());
        loop {
            self.settle(&mut batch).await;
            if batch.has_abandoned {
                deadline::wait_out(&self.worker.node, &batch.asks).await;
            }
            self.answer(&batch);
            if batch.asks.iter().any(|ask| !ask.inner) {
                self.worker.answered(asked);
            }
            match batch.stopped.take() {
                Some(Ended::Load(database, key)) => {
                    let others = self.cold_keys(&left, (count - left.len()) as u64, &mut searches);
                    self.worker.node.load_with(database, &key, others).await;
                }
                None if left.is_empty() => return,
                Some(Ended::Again) => {}
                Some(_) => self.worker.node.hold().await,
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
    fn cold_keys(
        &self,
        left: &VecDeque<ForwardedRequest>,
        position: u64,
        searches: &mut Searches,
    ) -> LoadBatch<'_> {
        let mut batch = LoadBatch::new(&self.worker.node.keyspace);
        let mut asks = left.iter();
        let mut add_next = || {
            let ask = asks.next().filter(|_| !batch.is_full())?;
            if !ask.inner {
                add_cold_keys(&mut batch, ask.database, ask.words.argv(), |_, _| true);
            }
            Some(())
        };
        add_next();
        searches.run(position, || {
            position + 1 + std::iter::from_fn(add_next).count() as u64
        });
        batch
    }

    /// Runs commands until one must wait or the batch is full.
    fn execute(self: &Rc<Self>, left: &mut VecDeque<ForwardedRequest>, mut batch: Batch) -> Batch {
        while self.with_tools(|tools| self.run_piece(left, &mut batch, tools)) {
            self.worker.send_piece(self.worker.node.clock.now());
        }
        batch
    }

    /// Runs commands from `left`. Returns true if it stopped early so that the caller can send a *piece* (the writes so
    /// far of an unfinished commit group) to the replicas.
    fn run_piece(
        self: &Rc<Self>,
        left: &mut VecDeque<ForwardedRequest>,
        batch: &mut Batch,
        tools: &mut Tools<'_>,
    ) -> bool {
        let (mut foreseen, mut looked_at) = (Foreseen::default(), 0);
        while !batch.is_long(tools.write_batch)
            && let Some(ask) = left.pop_front()
        {
            if looked_at == 0 && !left.is_empty() {
                let may_part = left.len() > TOGETHER && !batch.has_sent;
                if may_part && self.worker.is_piece_due(tools.write_batch, tools.instant) {
                    left.push_front(ask);
                    return true;
                }
                foreseen = self.foresee(std::iter::once(&ask).chain(&*left));
                looked_at = TOGETHER;
            }
            looked_at = looked_at.saturating_sub(1);
            let place = foreseen.take();
            if ask.inner && self.lane(&ask) != Lane::Batch {
                self.spawn_rpc(ask);
                continue;
            }
            let from = batch.output.len();
            let attempt = Attempt {
                ask: &ask,
                index: batch.asks.len(),
                foreseen: place,
                compared: false,
            };
            let (pending, consulted) = (&mut batch.pending, &mut batch.consulted);
            let ran = self.one(attempt, tools, pending, consulted, &mut batch.output, from);
            match batch.ran(batch.asks.len(), ran) {
                Ended::Replied | Ended::Close | Ended::Sent => {
                    batch.asks.push(ask);
                    self.part_told(batch, from, tools.instant);
                }
                stopped @ (Ended::Load(..) | Ended::Hold | Ended::Again) => {
                    batch.stopped = Some(stopped);
                    left.push_front(ask);
                    break;
                }
                Ended::Wait(Wait::Walk { walk, .. }) => {
                    task::local("forwarded walk", Rc::clone(self).walk(ask, walk));
                }
                Ended::Wait(_) | Ended::Split => {
                    Reply::new(&mut batch.output, protocol_of(&ask))
                        .error("ERR this command cannot be forwarded");
                    batch.asks.push(ask);
                }
            }
        }
        false
    }

    /// Prefetches the keys of the next commands.
    fn foresee<'a>(&self, next: impl Iterator<Item = &'a ForwardedRequest>) -> Foreseen {
        let commands = next.map(|ask| (ask.database, ask.words.argv()));
        foresee(&self.worker.node.keyspace, commands, |_, _| true)
    }

    fn with_tools<T>(&self, run: impl FnOnce(&mut Tools<'_>) -> T) -> T {
        let worker = &self.worker;
        let session = &mut *self.session.borrow_mut();
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let plane = &mut *worker.plane.borrow_mut();
        plane.refresh(write_batch);
        let mut tools = Tools {
            session,
            write_batch,
            plane,
            now: worker.node.clock.wall(),
            instant: worker.node.clock.now(),
            began_us: worker.node.mono_us(),
        };
        let done = run(&mut tools);
        worker.add_sums(tools.write_batch);
        done
    }

    /// Runs one request, and appends its reply to `output`, where it starts at offset `from`.
    fn one(
        &self,
        attempt: Attempt<'_>,
        tools: &mut Tools<'_>,
        pending: &mut PendingReplies,
        consulted: &mut Consulted,
        output: &mut Vec<u8>,
        from: usize,
    ) -> Ran {
        let Attempt {
            ask,
            index,
            foreseen,
            compared,
        } = attempt;
        let worker = &self.worker;
        let Tools { write_batch, .. } = tools;
        prepare(tools.session, ask);
        acl::run_as(&worker.node, tools.session, ask.user.as_deref());
        if ask.inner {
            return self.inner(ask, write_batch, output);
        }
        if ask.local
            && let Some(ran) = self.plain_message(ask, output)
        {
            return ran;
        }
        let shipped = tools.plane.view.request_timeout_ms;
        if self.is_over.get() || is_too_late(ask, tools.began_us, shipped) {
            Reply::new(output, protocol_of(ask)).error(TOO_LATE);
            *consulted = Consulted::default();
            // The client's node sends the write again, so no later write may run before it.
            let refused = (ask.is_brief || ask.id.is_some() || ask.has_local_keys) && !ask.local;
            if refused {
                pending.refuse_writes();
            }
            return Ran {
                ended: Ended::Replied,
                wrote: false,
                refused,
                digest: None,
            };
        }
        if ask.passed_on && ask.repeat.is_none() {
            let now = worker.node.keyspace.clock.last();
            worker
                .node
                .replication
                .receipts
                .last_relayed
                .fetch_max(now.0, Ordering::Relaxed);
        }
        write_batch.fan_out(true);
        let mut router = Router::forwarded(tools.plane, pending, ask).allow_postponing();
        router.set_consulted(std::mem::take(consulted));
        router.set_compared(compared);
        let writes = write_batch.writes;
        let mut dispatch = Dispatch {
            node: &worker.node,
            stage: write_batch,
            stats: &worker.stats,
            elsewhere: Some(&mut router),
            now: tools.now,
            instant: tools.instant,
        };
        let exec;
        let argv = if ask.unit {
            exec = OwnedArgv::from_words([b"EXEC".as_slice()]);
            exec.argv()
        } else {
            ask.words.argv()
        };
        let mut ended = dispatch.execute_placed(tools.session, (argv, foreseen), output);
        tools.instant = dispatch.instant;
        let wrote = write_batch.writes != writes;
        write_batch.fan_out(false);
        if !write_batch.invited.is_empty() {
            worker.invite(write_batch, &Turn::unawaited());
        }
        *consulted = router.take_consulted();
        let (refused, digest) = (router.refuses(), router.unconfirmed());
        router.place(Span {
            from,
            to: output.len(),
            asked_from: index,
            asked_to: index,
        });
        if router.declines_repeat() {
            Reply::new(output, protocol_of(ask)).error(&tools.plane.unknown_outcome());
            ended = Ended::Replied;
        } else if let (Some(id), true, Ended::Replied) = (ask.id, wrote, &ended) {
            pending.issue_receipt(write_batch, index, id, output.split_at(from).1);
        }
        Ran {
            ended,
            wrote,
            refused,
            digest,
        }
    }

    fn answer(&self, batch: &Batch) {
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
        let mut out = Vec::with_capacity(bytes + batch.asks.len() * 16 + 64);
        put_answers_with_digests(&plane, &answers, &batch.digests, &mut out);
        drop(plane);
        self.wire.send(&mut out);
    }
}

#[cfg(test)]
mod tests;
