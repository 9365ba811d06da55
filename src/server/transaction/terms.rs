//! Drives what follows a commit in one round at its seat: stubs and their removal, and the takeover from earlier seats.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::env::clock::sleep;
use crate::env::task;
use crate::node::transaction::Term;
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::one_round::BUSY_MS;
use crate::protocol::transaction::{Branch, TransactionId};
use crate::replication::transaction::StepContext;
use crate::replication::transaction::term::{Halt, MergedEntry, Takeover, Urgency, term_epoch};
use crate::replication::{PendingReplies, rpc};
use crate::types::{NodeId, PartitionId};
use crate::worker::Worker;

/// Merged records wait at least this long for their stubs. Under load, later commits fsync their deltas meanwhile.
const STUB_DELAY: Duration = Duration::from_millis(10);

/// After this many delays the seat asks for the fsyncs itself, which costs a write in each partition.
const STUB_DELAYS_MAX: u32 = 4;

/// The stubs of a node that is no member stay this long. It may be finishing its last requests, or have just joined.
const DEPARTED_KEPT: Duration = Duration::from_mins(1);

/// The pause after a takeover has met a record that it cannot read or merge.
const DAMAGED_PAUSE: Duration = Duration::from_secs(5);

fn write<T>(
    worker: &Worker,
    term: (PartitionId, Epoch),
    urgency: Urgency,
    write: impl FnOnce(&mut Term<'_, '_>) -> Result<T, Halt>,
) -> Result<PendingReplies, Halt> {
    let (plane, mut pending) = (&mut *worker.refreshed(), PendingReplies::default());
    let stage = &mut *worker.stage.borrow_mut();
    let context = StepContext {
        plane,
        stage,
        stats: &worker.stats,
        pending: &mut pending,
    };
    let result = context.write_term(term, urgency, write);
    worker.add_sums(stage);
    worker.want_fan_out();
    result.map(|_| pending)
}

/// Waits for the majorities in `pending`. A merge may have found its deltas in another worker's write batch, so this
/// node's copy counts only once all of those are fsynced.
async fn settle(worker: &Worker, pending: &mut PendingReplies) -> bool {
    let timeout = Duration::from_millis(worker.node.view.load().request_timeout_ms);
    if pending.is_empty() {
        return true;
    }
    if !worker.persist_all().await {
        return false;
    }
    pending.own_synced();
    worker
        .settle(pending, worker.node.clock.now() + timeout)
        .await;
    true
}

/// Takes the deltas of a merged entry out of its ledger soon, together with the worker's others. Recovery takes over if
/// that fails.
pub(super) fn finish_later(worker: &Rc<Worker>, entry: MergedEntry) {
    worker.transactions.merged.borrow_mut().push(entry);
    if !worker.transactions.is_finishing.replace(true) {
        task::local("commit stubs", finish_all(Rc::clone(worker)));
    }
}

async fn finish_all(worker: Rc<Worker>) {
    let node = &worker.node;
    // Spent entries of busy partitions, each with the time until which it waits for another write.
    let mut waiting = VecDeque::new();
    loop {
        let merged = worker.transactions.merged.take();
        if merged.is_empty() && waiting.is_empty() {
            return worker.transactions.is_finishing.set(false);
        }
        for entry in await_durable(&worker, merged).await {
            let Branch { partition, id } = entry.branch;
            if !entry.is_busy {
                finish(&worker, &entry);
            } else if let Ok(mut partition) = node.keyspace.lock_unless_busy(partition)
                && partition.term.has_merged(id)
            {
                partition.term.note_spent(id);
                waiting.push_back((node.mono_ms() + BUSY_MS, entry));
            }
        }
        let now_ms = node.mono_ms();
        let due = waiting.partition_point(|(until_ms, _)| *until_ms <= now_ms);
        for (_, entry) in waiting.drain(..due) {
            let Branch { partition, id } = entry.branch;
            if node
                .keyspace
                .lock_unless_busy(partition)
                .is_ok_and(|it| it.term.has_merged(id))
            {
                finish(&worker, &entry);
            }
        }
    }
}

fn finish(worker: &Worker, entry: &MergedEntry) {
    let term = (entry.branch.partition, entry.epoch);
    let _ = write(worker, term, Urgency::Lazy, |term| Ok(entry.finish(term)?));
}

/// Waits for the deltas of these entries, and returns those that are spent.
async fn await_durable(worker: &Worker, entries: Vec<MergedEntry>) -> Vec<MergedEntry> {
    for _ in 0..STUB_DELAYS_MAX {
        sleep(STUB_DELAY).await;
        let plane = worker.plane.borrow();
        if !entries.iter().any(|it| it.lacks_fsyncs(&plane)) {
            break;
        }
    }
    let (mut pending, mut asked) = (PendingReplies::default(), BTreeSet::new());
    let (mut spent, mut unsynced) = (Vec::with_capacity(entries.len()), Vec::new());
    for mut entry in entries {
        let at = entry.branch.partition;
        let lacks_fsyncs = entry.lacks_fsyncs(&worker.plane.borrow());
        if lacks_fsyncs && asked.insert(at) {
            // Only a write can ask a replica for an fsync. This one changes nothing.
            let _ = write(worker, (at, entry.epoch), Urgency::Durable, |term| {
                Ok(term.open()?)
            });
        }
        if entry.await_deltas(&mut pending) {
            unsynced.push(entry);
        } else {
            spent.push(entry);
        }
    }
    if settle(worker, &mut pending).await {
        let all = unsynced.into_iter().zip(pending.take_majorities());
        spent.extend(all.filter_map(|(entry, is_durable)| is_durable.then_some(entry)));
    }
    spent
}

/// What a sweep has found to do in the terms of this node's partitions.
#[derive(Debug, Default)]
pub(super) struct Chores {
    /// Partitions with another epoch's entries, or with a record that its step has left behind.
    pub(super) takeovers: BTreeSet<PartitionId>,
    /// By executor.
    pub(super) stubs: BTreeMap<NodeId, Vec<Branch>>,
    pub(super) idle: Vec<PartitionId>,
}

/// Runs the chores, with at most one task for each partition and each executor.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    taking_over: RefCell<BTreeSet<PartitionId>>,
    asking: RefCell<BTreeSet<NodeId>>,
    /// A takeover is due and can succeed, so the next sweep should come soon.
    pub(super) is_urgent: Cell<bool>,
}

impl Upkeep {
    pub(super) fn start(self: &Rc<Self>, worker: &Rc<Worker>, mut chores: Chores) {
        let view = worker.node.view.load_full();
        chores
            .takeovers
            .retain(|at| view.alone || view.reaches_majority(*at));
        self.is_urgent.set(!chores.takeovers.is_empty());
        for at in chores.takeovers {
            let Some(epoch) = term_epoch(&view, at) else {
                if view.w > view.n / 2 + 1 {
                    // W has been raised since the term began. The claim must meet every majority all the same.
                    worker
                        .node
                        .transactions
                        .has_refused_strong
                        .store(true, Relaxed);
                }
                continue;
            };
            if self.taking_over.borrow_mut().insert(at) {
                let (this, worker) = (Rc::clone(self), Rc::clone(worker));
                task::local("term takeover", async move {
                    take_over(&worker, at, epoch).await;
                    this.taking_over.borrow_mut().remove(&at);
                });
            }
        }
        for (executor, stubs) in chores.stubs {
            if self.asking.borrow_mut().insert(executor) {
                let (this, worker) = (Rc::clone(self), Rc::clone(worker));
                task::local("stub removal", async move {
                    if let Some(awaited) = attempts_of(&worker, executor).await {
                        for stubs in stubs.chunk_by(|a, b| a.partition == b.partition) {
                            let ended = stubs
                                .iter()
                                .map(|it| it.id)
                                .filter(|id| !awaited.contains(id));
                            if let Some(first) = stubs.first() {
                                this.tidy(&worker, first.partition, &ended.collect::<Vec<_>>());
                            }
                        }
                    }
                    this.asking.borrow_mut().remove(&executor);
                });
            }
        }
        for at in chores.idle {
            self.tidy(worker, at, &[]);
        }
    }

    /// A takeover relies on its term, so that must not close meanwhile. The next sweep repeats what is left out.
    fn tidy(&self, worker: &Worker, at: PartitionId, ended: &[TransactionId]) {
        let epoch = term_epoch(&worker.node.view.load(), at);
        if let Some(epoch) = epoch.filter(|_| !self.taking_over.borrow().contains(&at)) {
            let _ = write(worker, (at, epoch), Urgency::Lazy, |term| {
                Ok(term.tidy(ended)?)
            });
        }
    }
}

/// The attempts that a node may still ask about. One that has left the cluster has none.
async fn attempts_of(worker: &Worker, executor: NodeId) -> Option<Vec<TransactionId>> {
    if executor == worker.node.id {
        return Some(worker.node.transactions.attempts.all());
    }
    let has_left = || {
        let view = worker.node.view.load();
        let known = view.index_of(executor).and_then(|it| view.node(it));
        known.is_none_or(|it| it.gone || view.alone)
    };
    if has_left() {
        sleep(DEPARTED_KEPT).await;
        return has_left().then(Vec::new);
    }
    worker.call(executor, &rpc::Attempts::call(&())).await.ok()
}

async fn take_over(worker: &Worker, at: PartitionId, epoch: Epoch) {
    let (mut takeover, mut hold, mut loads) = (Takeover::default(), None, 0);
    while !matches!(takeover, Takeover::Done) {
        match write(worker, (at, epoch), Urgency::Durable, |term| {
            takeover.advance(term)
        }) {
            Ok(mut pending) => {
                if !settle(worker, &mut pending).await || !pending.take_majorities().all(|it| it) {
                    return;
                }
            }
            Err(Halt::Cold(keys)) => {
                loads += 1;
                if loads > super::seat::LOADS_UNHELD && hold.is_none() {
                    hold = worker.node.hold_cache().await;
                }
                worker.node.load_each(&keys).await;
            }
            Err(Halt::Unable) => return,
            Err(Halt::Damaged(error)) => {
                tracing::error!(
                    partition = at.0,
                    error,
                    "failed to finish the commit records of a partition"
                );
                drop(hold);
                return sleep(DAMAGED_PAUSE).await;
            }
        }
    }
}
