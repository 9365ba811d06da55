//! `Worker`: one worker thread and its group commit loop.
//!
//! A worker has its own runtime, connections and write batch. Each connection runs its requests and then waits for the
//! worker's group, which commits once every ready connection has run. So one `write` to the commit log serves them all.
//!
//! - `pool`, `inbox`: the set of workers and their messages.
//! - `replicate`, `durable_acks`, `large_records`, `peer_wait`, `rpc`, `lease`: traffic with peers.
//! - `slow_disk`: commits on a disk that lags.
//! - `backlog`, `lookahead`: client input.
//! - `net`: socket utilities.

pub(crate) mod backlog;
pub(crate) mod durable_acks;
mod flushes;
pub(crate) mod inbox;
pub(crate) mod large_records;
mod lease;
pub(crate) mod lookahead;
pub(crate) mod net;
pub(crate) mod peer_wait;
pub(crate) mod pool;
mod replicate;
pub(crate) mod rpc;
mod slow_disk;
pub(crate) mod transactions;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::commands::Registry;
use crate::env::clock::sleep;
use crate::node::status::stats::WorkerStats;
use crate::node::{Committed, Node, Waiter, WriteBatch};
use crate::peer::Class;
use crate::replication::{DataPlane, PendingReplies};
use crate::session::Turn;
use lookahead::RequestLookahead;
use net::shared_writer::Wire;
use pool::WorkerPool;

/// What the connections of one worker share. Never leaves its thread.
pub(super) struct Worker {
    pub(super) node: Arc<Node>,
    /// This worker's number.
    pub(super) number: usize,
    /// Assigns connections to workers.
    pub(super) spread: Arc<WorkerPool>,
    pub(super) stats: Arc<WorkerStats>,
    /// Writes since the last group.
    pub(super) write_batch: RefCell<WriteBatch>,
    /// The requests parsed ahead of the running one.
    pub(super) lookahead: RefCell<RequestLookahead>,
    /// The group now being filled; committed groups have smaller numbers.
    group: Cell<u64>,
    /// Groups up to here are committed.
    committed: Cell<u64>,
    /// The last group that could not be committed. The log keeps groups in order, so a later commit covers it.
    refused: Cell<u64>,
    /// The last commit was slow.
    disk_lags: Cell<bool>,
    /// How long the last commit took.
    pub(crate) commit_us: Cell<u64>,
    /// The tasks that wait for a commit.
    waiting: RefCell<Vec<Waker>>,
    /// Wakes the `committer` task.
    wanted: Notify,
    /// Starts the ticker when a request waits for other nodes.
    waited_for: Notify,
    /// How late the last tick was. It estimates how long requests wait before they are read.
    late_us: Cell<u64>,
    /// When the oldest command with unsent output for peers ran.
    unsent_since: Cell<Option<Instant>>,
    /// The bytes of the current group that were sent early.
    in_pieces: Cell<usize>,
    /// How long commands run before a piece is sent.
    piece: Cell<Duration>,
    /// This worker's peer links.
    pub(super) plane: RefCell<DataPlane>,
    /// Blocked clients of other nodes that must be woken.
    invited: RefCell<Vec<Waiter>>,
    /// The sockets of the peer links, by node index.
    wires: RefCell<Vec<Option<Rc<Wire>>>>,
    pub(super) disk_waiting: RefCell<durable_acks::Waiting>,
    /// Transactions across partitions that wait for the executor.
    pub(crate) transactions: transactions::TransactionQueue,
    lease_waiting: lease::Waiting,
    buffers: RefCell<Vec<Vec<u8>>>,
}

/// The limit on unacknowledged operations or unanswered requests per peer, in bytes. Further requests get `-TRYAGAIN`,
/// so that a slow peer cannot exhaust this node's memory.
const LINK_IN_FLIGHT_MAX: usize = 32 << 20;

/// The in-flight limit of the worker for large requests. It admits a few of them, or one of any length.
const BULK_LINK_IN_FLIGHT_MAX: usize = 256 << 20;

/// Buffers kept for reuse, and the largest worth keeping. A busy connection takes up to two.
const BUFFERS_KEPT: usize = 128;
const BUFFER_KEPT_BYTES: usize = 256 * 1024;

/// An idle connection keeps this much room for replies, which is enough for a pipeline of short ones.
const OUTPUT_KEPT_BYTES: usize = 2 * 1024;

/// A buffer of replies returns to the pool with this much room at most.
const OUTPUT_POOLED_BYTES: usize = 64 * 1024;

impl Worker {
    pub(super) fn new(node: Arc<Node>, number: usize, spread: Arc<WorkerPool>) -> Rc<Self> {
        let stats = Arc::new(WorkerStats::new(Registry::get().len()));
        node.stats.add_worker(Arc::clone(&stats));
        let write_batch = RefCell::new(node.keyspace.write_batch(node.is_logged()));
        let in_flight_bytes_max = if spread.is_large(number) {
            BULK_LINK_IN_FLIGHT_MAX
        } else {
            LINK_IN_FLIGHT_MAX
        };
        let mut plane = DataPlane::new(Arc::clone(&node), in_flight_bytes_max);
        plane.is_bulk = spread.is_large(number);
        Rc::new(Self {
            plane: RefCell::new(plane),
            invited: RefCell::default(),
            wires: RefCell::default(),
            disk_waiting: RefCell::default(),
            transactions: transactions::TransactionQueue::default(),
            node,
            number,
            spread,
            stats,
            write_batch,
            lookahead: RefCell::default(),
            group: Cell::new(1),
            committed: Cell::new(0),
            refused: Cell::new(0),
            disk_lags: Cell::new(false),
            commit_us: Cell::new(0),
            waiting: RefCell::default(),
            wanted: Notify::new(),
            waited_for: Notify::new(),
            late_us: Cell::new(0),
            unsent_since: Cell::new(None),
            in_pieces: Cell::new(0),
            piece: Cell::new(replicate::PIECE),
            lease_waiting: lease::Waiting::default(),
            buffers: RefCell::default(),
        })
    }

    /// The class of this worker's peer connections.
    pub(super) fn class(&self) -> Class {
        if self.spread.is_large(self.number) {
            Class::Bulk
        } else {
            Class::Stream
        }
    }

    /// The commit group of the writes in the current batch.
    pub(super) fn group(&self) -> u64 {
        self.group.get()
    }

    /// Waits until a group is committed. Returns false if the commit failed, in which case nothing in the group may be
    /// acknowledged.
    pub(super) async fn commit(&self, group: u64) -> bool {
        self.wanted.notify_one();
        std::future::poll_fn(|context| {
            if self.committed.get() >= group {
                return Poll::Ready(true);
            }
            if self.refused.get() >= group {
                return Poll::Ready(false);
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Adds a batch's memory usage to the node's totals, and wakes the clients that it has unblocked.
    pub(super) fn add_sums(&self, write_batch: &mut WriteBatch) {
        let table_bytes = std::mem::take(&mut write_batch.table_bytes);
        self.node
            .keyspace
            .add_sums(table_bytes, std::mem::take(&mut write_batch.dirty_bytes));
        write_batch.end_pass();
        if !write_batch.invited.is_empty() {
            self.invite(write_batch, &Turn::unawaited());
        }
    }

    /// Wakes the blocked clients whose keys have received data. The caller must hold no partition lock.
    pub(super) fn invite(&self, write_batch: &mut WriteBatch, turn: &Turn) {
        for waiter in write_batch.invited.drain(..) {
            if waiter.node != self.node.id {
                self.invited.borrow_mut().push(waiter);
                self.want_fan_out();
            } else if let Some(handle) = self.node.clients.get(waiter.client) {
                handle.invite(turn);
            }
        }
    }

    /// Commits groups for as long as the worker lives.
    pub(super) async fn committer(self: Rc<Self>) {
        let mut spare = self.node.keyspace.write_batch(self.node.is_logged());
        loop {
            self.wanted.notified().await;
            // Let all ready connections run first, so that their writes join this group.
            tokio::task::yield_now().await;
            self.fan_out();
            self.in_pieces.set(0);
            let group = self.group.get();
            self.group.set(group + 1);
            {
                let write_batch = &mut *self.write_batch.borrow_mut();
                // This covers writes outside a batch: retries, and operations that waited for a load.
                self.add_sums(write_batch);
                std::mem::swap(write_batch, &mut spare);
                // Operation numbers continue across groups.
                std::mem::swap(&mut write_batch.fanout, &mut spare.fanout);
                std::mem::swap(&mut write_batch.parts, &mut spare.parts);
            }
            self.plane.borrow_mut().own_leaving();
            let committed = self.commit_group(&mut spare).await;
            spare.clear();
            // An empty group commits without the log, so it says nothing about the refused ones before it.
            let is_behind =
                self.refused.get() > self.committed.get() && !self.node.is_log_current();
            if committed == Committed::Yes && !is_behind {
                self.committed.set(group);
                self.plane.borrow_mut().own_committed();
            } else {
                self.refused.set(group);
            }
            for waker in self.waiting.borrow_mut().drain(..) {
                waker.wake();
            }
        }
    }

    /// Whether writes are queued for replicas. With W = 1, no reply waits for them.
    pub(super) fn has_operations(&self) -> bool {
        let write_batch = self.write_batch.borrow();
        let fanout = write_batch.fanout.as_ref();
        fanout.is_some_and(|fanout| !fanout.filled.is_empty())
    }

    /// Starts the ticker, which checks waiting requests and held acknowledgements.
    pub(super) fn start_ticker(&self) {
        self.waited_for.notify_one();
    }

    /// Requests a group commit, which sends everything queued for peers.
    pub(super) fn want_fan_out(&self) {
        self.wanted.notify_one();
    }

    /// Waits until a pass is settled, or its time is up.
    pub(super) async fn settle(&self, pending: &mut PendingReplies, deadline: Instant) {
        if pending.wants_disk() {
            // The peers fsync meanwhile.
            let left = deadline.saturating_duration_since(self.node.clock.now());
            if self.node.fsynced(Some(left)).await {
                pending.own_synced();
            }
        }
        std::future::poll_fn(|context| {
            let mut plane = self.plane.borrow_mut();
            let now = self.node.clock.now();
            let polled = plane.poll(pending, (now, deadline), context);
            if plane.take_asking() {
                self.want_fan_out();
            }
            if polled.is_pending() {
                self.start_ticker();
            }
            polled
        })
        .await;
    }

    /// Records the latency of a batch that was read at `asked`, with one clock reading. Only a cluster needs this, to
    /// throttle its background work.
    pub(super) fn answered(&self, asked: Instant) {
        if self.plane.borrow().view.alone || self.spread.is_special(self.number) {
            return;
        }
        let took = self.node.clock.now().saturating_duration_since(asked);
        let took = took.as_micros() as u64;
        self.stats.answered(took + self.late_us.get());
    }

    /// Runs the one timer that all waiting requests share.
    pub(super) async fn ticker(self: Rc<Self>) {
        const STEP: Duration = Duration::from_millis(10);
        // Allows for timers being rounded up to whole milliseconds.
        const ON_TIME: Duration = Duration::from_millis(12);
        loop {
            if !self.plane.borrow().is_waited_for() {
                self.waited_for.notified().await;
            }
            let began = self.node.clock.now();
            sleep(STEP).await;
            let now = self.node.clock.now();
            let took = now.saturating_duration_since(began);
            let late = took.saturating_sub(ON_TIME);
            self.late_us.set(late.as_micros() as u64);
            let plane = &mut *self.plane.borrow_mut();
            // Every connection may be waiting for a node that is marked down by now.
            plane.refresh(&mut self.write_batch.borrow_mut());
            if plane.check_stalls() {
                self.want_fan_out();
            }
            plane.wake_due(now);
        }
    }

    /// Takes a buffer from the pool, or a new one.
    pub(super) fn take_buffer(&self) -> Vec<u8> {
        self.buffers.borrow_mut().pop().unwrap_or_default()
    }

    /// Takes an empty buffer of replies away if it is too large for an idle connection, and returns whether it did.
    /// Only a borrowed buffer goes to the pool, which would otherwise grow with the number of connections.
    #[inline]
    pub(super) fn reclaim_output(&self, output: &mut Vec<u8>, is_borrowed: bool) -> bool {
        let is_reclaimed = output.capacity() > OUTPUT_KEPT_BYTES && output.is_empty();
        if is_reclaimed {
            let mut buffer = std::mem::take(output);
            if is_borrowed {
                buffer.shrink_to(OUTPUT_POOLED_BYTES);
                self.give_buffer(buffer);
            }
        }
        is_reclaimed
    }

    /// Gives a buffer back.
    pub(super) fn give_buffer(&self, mut buffer: Vec<u8>) {
        let mut buffers = self.buffers.borrow_mut();
        if buffer.capacity() > 0
            && buffer.capacity() <= BUFFER_KEPT_BYTES
            && buffers.len() < BUFFERS_KEPT
        {
            buffer.clear();
            buffers.push(buffer);
        }
    }
}

#[cfg(test)]
impl Worker {
    /// A worker of a standalone node with the memory engine.
    pub(super) fn alone() -> Rc<Self> {
        let mut config = crate::config::Config::default();
        config.storage.engine = crate::config::Engine::Memory;
        Self::of(config)
    }

    /// A worker of a standalone node with this configuration.
    pub(super) fn of(config: crate::config::Config) -> Rc<Self> {
        let node = Node::open(config, crate::env::Clock::System);
        let (arrivals, _) = tokio::sync::mpsc::channel(1);
        let spread = WorkerPool::over(std::slice::from_ref(&arrivals), true);
        Self::new(node.expect("it opens"), 0, Arc::new(spread))
    }
}
