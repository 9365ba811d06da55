//! Activates strong policies (`protocol::activation`). Every member performs the steps, and the member with the
//! smallest ID also leads the rounds.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::gc::replication_barrier::Barrier;
use super::partition_sync::{RepairDriver, STEP};
use crate::engine::transaction::LedgerView;
use crate::env::clock::sleep;
use crate::env::task;
use crate::node::Node;
use crate::node::control::activation::{activation_report, active_fact};
use crate::node::status::jobs::Job;
use crate::protocol::activation::{Basis, Leader, Reports, Step, Task};
use crate::protocol::gc::retirement::Pair;
use crate::protocol::partition_sync::{Input, Purpose};
use crate::protocol::transaction::TransactionId;
use crate::replication::rpc::{self, Level};
use crate::types::{Database, PartitionId};
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// How long a poll or a barrier waits before it is repeated.
const ATTEMPT: Duration = Duration::from_secs(3);

/// The state of the activation driver.
#[derive(Default)]
pub(super) struct ActivationState {
    is_running: Cell<bool>,
    /// Kept between activations, so that no task number is used twice.
    leader: Cell<Option<Leader>>,
    /// The syncs that the current step has yet to start, and those that it waits for.
    unstarted: RefCell<BTreeSet<Pair>>,
    syncing: RefCell<BTreeSet<Pair>>,
}

impl ActivationState {
    /// Notes the end of a sync. A new sync replaces a running one, so this one began during the step that waits for it.
    pub(super) fn sync_ended(&self, pair: Pair, purpose: Purpose, is_done: bool) {
        if purpose == Purpose::Missed && self.syncing.borrow_mut().remove(&pair) && !is_done {
            self.unstarted.borrow_mut().insert(pair);
        }
    }
}

/// Sends `task` to all members. Returns this node's basis and all reports.
pub async fn poll(worker: &Worker, task: Option<Task>) -> (Basis, Reports) {
    let (node, call) = (&worker.node, rpc::Activate::call(&task));
    let own = activation_report(node, task);
    let (basis, mut calls, mut asked) = (own.basis.clone(), Calls::new(), Vec::new());
    for id in basis.members.iter().filter(|id| **id != node.id) {
        if let Some(to) = node.routing().index_of(*id) {
            calls.send(worker, to, &call);
            asked.push(*id);
        }
    }
    let replies = calls.replies(worker, node.clock.now() + ATTEMPT).await;
    let mut reports = Reports::new();
    for (id, reply) in asked.into_iter().zip(replies) {
        node.record_job(Job::Activation.with(id), &reply);
        reports.extend(reply.map(|report| (id, report)));
    }
    reports.insert(node.id, own);
    (basis, reports)
}

impl RepairDriver {
    /// Starts the driver if a strong policy is pending. It runs until none is.
    pub(super) fn activation_step(self: &Rc<Self>) {
        if !self.worker.node.facts.activation.is_pending()
            || self.activation.is_running.replace(true)
        {
            return;
        }
        let this = Rc::clone(self);
        task::local("activation", async move {
            tokio::select! {
                biased;
                () = this.lead_activation() => {}
                () = this.perform_tasks() => {}
            }
            this.activation.is_running.set(false);
        });
    }

    async fn lead_activation(&self) {
        let node = &self.worker.node;
        let leader = self.activation.leader.take();
        let mut leader = leader.unwrap_or_else(|| Leader::new(node.keyspace.incarnation()));
        while node.facts.activation.is_pending() {
            let leads = node
                .routing()
                .nodes
                .iter()
                .all(|it| it.gone || it.id >= node.id);
            if leads {
                let (basis, reports) = poll(&self.worker, leader.task()).await;
                if leader.polled(&basis, &reports) {
                    tracing::info!("the strong policies are active");
                    if let Some(ticket) = node.facts.enqueue(vec![active_fact(&basis.versions)]) {
                        node.facts.until_kept(ticket).await;
                    }
                }
            }
            sleep(2 * STEP).await;
        }
        self.activation.leader.set(Some(leader));
    }

    /// Performs the leader's tasks, and abandons one that the leader has replaced. Never returns.
    async fn perform_tasks(self: &Rc<Self>) {
        let activation = &self.worker.node.facts.activation;
        loop {
            if let Some(task) = activation.open_task() {
                tokio::select! {
                    biased;
                    () = self.perform(task.step) => activation.finish(task),
                    () = until(|| activation.open_task() != Some(task)) => {}
                }
            }
            sleep(STEP).await;
        }
    }

    async fn perform(self: &Rc<Self>, step: Step) {
        let levels: &[Level] = match step {
            Step::EndWrites => &[Level::Peers],
            Step::HandOff => &[Level::Owners, Level::Complete],
            // The first level also commits what the workers have merged.
            Step::Fsync => &[Level::Peers, Level::Disk],
            Step::Sync => return self.sync_with_owners().await,
            Step::Resolve => return await_intents(&self.worker.node).await,
        };
        for level in levels {
            while !Barrier(&self.worker).has_reached(*level, ATTEMPT).await {
                sleep(STEP).await;
            }
        }
    }

    /// A sync works in both directions, so of two owners only the one with the smaller ID starts it.
    async fn sync_with_owners(self: &Rc<Self>) {
        let (node, state) = (&self.worker.node, &self.activation);
        let (routing, mut pairs) = (node.shared_routing(), BTreeSet::new());
        for id in node
            .keyspace
            .partition_ids()
            .filter(|id| routing.route(*id).mine)
        {
            let owners = routing
                .route(id)
                .owners
                .iter()
                .filter_map(|it| routing.node(*it));
            pairs.extend(
                owners
                    .filter(|it| !it.gone && it.id > node.id)
                    .map(|it| (it.id, id)),
            );
        }
        state.syncing.borrow_mut().clear();
        state.unstarted.replace(pairs);
        until(|| {
            let routing = node.routing();
            for pair @ (with, partition) in state.unstarted.take() {
                if routing
                    .index_of(with)
                    .is_some_and(|it| routing.is_reachable(it))
                {
                    state.syncing.borrow_mut().insert(pair);
                    self.step(Input::Wanted {
                        with,
                        partition,
                        purpose: Purpose::Missed,
                    });
                } else {
                    state.unstarted.borrow_mut().insert(pair);
                }
            }
            state.unstarted.borrow().is_empty() && state.syncing.borrow().is_empty()
        })
        .await;
    }
}

async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        sleep(STEP).await;
    }
}

/// Waits for the intents that exist now. Later ones do not count, so this also ends under load.
async fn await_intents(node: &Node) {
    let mut waiting: Vec<(PartitionId, Option<Vec<TransactionId>>)> =
        node.keyspace.partition_ids().map(|id| (id, None)).collect();
    until(|| {
        waiting.retain_mut(|(id, first)| {
            intents(node, *id).is_none_or(|now| {
                let first = first.get_or_insert_with(|| now.clone());
                first.iter().any(|it| now.contains(it))
            })
        });
        waiting.is_empty()
    })
    .await;
}

/// The intents in this node's copy of a ledger. `None` while it is on disk, or a long script holds the partition.
fn intents(node: &Node, id: PartitionId) -> Option<Vec<TransactionId>> {
    let keyspace = &node.keyspace;
    let partition = keyspace.lock_unless_busy(id).ok()?;
    let ledger = LedgerView::of(keyspace, id, &partition);
    if ledger.is_unknown() {
        drop(partition);
        node.engine()
            .load_soon(Database::INTERNAL, keyspace.ledger_key(id));
        return None;
    }
    let ids = ledger
        .entries()
        .filter_map(|(field, value)| field.writer(value));
    Some(ids.collect())
}
