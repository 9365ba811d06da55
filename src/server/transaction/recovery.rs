//! Sweeps the ledgers of the partitions that this node coordinates, and drives their recovery.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::terms::{DueWork, Upkeep};
use super::transport::send;
use crate::engine::keyspace::long_scripts::Busy;
use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
use crate::engine::transaction::{BaseUpkeep, LedgerView};
use crate::env::clock::sleep;
use crate::env::task;
use crate::node::Node;
use crate::protocol::seat::Standing;
use crate::protocol::transaction::ledger::{Decision, Field, Intent, Participants};
use crate::protocol::transaction::message::{Answer, Step, Terms};
use crate::protocol::transaction::one_round::CommitRecord;
use crate::protocol::transaction::recovery::{Action, Entry, Recovery};
use crate::protocol::transaction::{Branch, Owner, Verdict};
use crate::types::injected::{Bug, inject};
use crate::types::{Database, Hlc, MonoMs, PartitionId};
use crate::version::wire::codec;
use crate::worker::Worker;

/// The interval between sweeps, unless a request waits for an orphan.
const SWEEP: Duration = Duration::from_secs(1);

/// The minimum interval between sweeps.
const SWEEP_URGENT: Duration = Duration::from_millis(20);

/// Locks that nothing has asked for are dropped this long after their lease.
const ABANDONED_MS: u64 = 60_000;

type Entries = Vec<(Branch, Entry)>;

/// Runs for as long as the worker lives.
pub(in crate::server) async fn recover(worker: Rc<Worker>) {
    let node = &worker.node;
    let transactions = &node.transactions;
    let recovery = Rc::new(RefCell::new(Recovery::default()));
    let upkeep = Rc::new(Upkeep::default());
    let mut bases = BaseUpkeep::default();
    let mut closings = transactions.locks.closings();
    loop {
        sleep(SWEEP_URGENT).await;
        if !recovery.borrow().is_urgent() && !upkeep.is_urgent.get() {
            let _ = tokio::time::timeout(SWEEP, transactions.orphaned.notified()).await;
        }
        let now = MonoMs(node.mono_ms());
        if node
            .routing()
            .nodes
            .iter()
            .skip(1)
            .any(|known| known.member && !known.gone && !known.reachable)
        {
            recovery.borrow_mut().degraded(now);
        }
        keep_bases(&worker, &mut bases, now);
        let closings_before = std::mem::replace(&mut closings, transactions.locks.closings());
        if closings != closings_before {
            recovery.borrow_mut().closed();
        }
        let Ok((entries, due)) = sweep(node, now) else {
            continue;
        };
        upkeep.start(&worker, due);
        let sloppy = entries.iter().filter_map(|(branch, entry)| match entry {
            Entry::Orphan { participants, .. } if participants.is_sloppy => Some(*branch),
            _ => None,
        });
        let sloppy: Vec<Branch> = sloppy.collect();
        let actions = recovery.borrow_mut().observe(entries, now);
        let (orphans, oldest_ms) = recovery.borrow().orphans(now);
        transactions.stats.orphans.store(orphans, Relaxed);
        transactions
            .stats
            .oldest_orphan_ms
            .store(oldest_ms, Relaxed);
        for (id, action) in actions {
            if action == Action::Open {
                tracing::warn!(
                    partition = id.branch.partition.0,
                    "a transaction's decision is unreachable; unlocking its ordinary keys"
                );
                node.keyspace.stream_owners.fetch_add(1, Relaxed);
                let is_sloppy = sloppy.contains(&id.branch);
                transactions.locks.open(id.branch, is_sloppy, closings);
                continue;
            }
            let (worker, recovery) = (Rc::clone(&worker), Rc::clone(&recovery));
            task::local("transaction recovery", async move {
                act(&worker, id.branch, action).await;
                recovery.borrow_mut().finished(id);
            });
        }
    }
}

fn keep_bases(worker: &Worker, bases: &mut BaseUpkeep, now: MonoMs) {
    let write_batch = &mut *worker.write_batch.borrow_mut();
    let writes = write_batch.writes;
    worker.plane.borrow_mut().refresh(write_batch);
    let node = &worker.node;
    let is_seated = |at| {
        let routing = node.routing();
        routing.alone || matches!(routing.seats.standing(at), Standing::Seated { .. })
    };
    bases.run(node.engine(), &node.clock, write_batch, now, is_seated);
    if write_batch.writes != writes {
        worker.add_sums(write_batch);
        worker.want_fan_out();
    }
}

/// Collects the orphaned intents and the decisions in the ledgers that this node coordinates, and drops abandoned
/// locks. Fails if a long script holds a partition.
fn sweep(node: &Node, now: MonoMs) -> Result<(Entries, DueWork), Busy> {
    let (routing, keyspace, locks) = (node.routing(), &node.keyspace, &node.transactions.locks);
    let (mut entries, mut pending) = (Entries::new(), 0);
    let mut due = DueWork::default();
    // Then any partition can expect a commit, so its seat opens the term beforehand.
    let expects_commits = routing.has_transactions()
        && (keyspace.policies.load().has_strong() || node.has_only_safe_writes());
    for at in keyspace.partition_ids() {
        let mut intents = Vec::new();
        let mut partition = keyspace.lock_unless_busy(at)?;
        let ledger = match routing.route(at).seat {
            Some(NodeIndex::ME) => LedgerView::of(keyspace, at, &partition),
            _ => LedgerView::Empty,
        };
        if ledger.is_unknown() {
            drop(partition);
            node.engine()
                .load_soon(Database::INTERNAL, keyspace.ledger_key(at));
            continue;
        }
        let (term, own) = (&partition.term, routing.seats.promised(at));
        let lacks_term = expects_commits
            && routing
                .seats
                .strong_epoch(at)
                .is_some_and(|it| !term.is_open(it))
            && ledger.entries().all(|(field, _)| field.term().is_none());
        if (term.is_sealing || lacks_term) && routing.route(at).seat == Some(NodeIndex::ME)
            || ledger
                .entries()
                .any(|(field, _)| field.term().is_some_and(|it| it != own))
        {
            due.takeovers.insert(at);
        }
        for (field, value) in ledger.entries() {
            match field {
                Field::Base { .. } | Field::Term { .. } => {}
                Field::Record { id, .. } if CommitRecord::is_stub(value) => {
                    if let Ok(CommitRecord { executor, .. }) = codec::decode(value) {
                        due.stubs.entry(executor).or_default().push(id.at(at));
                    }
                }
                // Copies of several epochs are one entry.
                Field::Record { id, .. } if intents.contains(&id) => {}
                Field::Record { id, .. } => {
                    intents.push(id);
                    if !locks.is_active(id.at(at), now) && !term.expects_finish(id, now) {
                        let is_cut_off = !routing.alone && !routing.reaches_majority(at);
                        entries.push((id.at(at), Entry::Record { is_cut_off }));
                        due.takeovers.insert(at);
                    }
                }
                Field::Intent { id } => {
                    intents.push(id);
                    if !locks.is_active(id.at(at), now) && !term.expects_finish(id, now) {
                        entries.push((id.at(at), orphan(&routing, at, value)));
                    }
                }
                Field::Decision { id, .. } => {
                    // Fields of several epochs are one entry. A decision that does not decode is never deleted.
                    let is_new = !entries
                        .iter()
                        .any(|one| matches!(one, (of, Entry::Decision(_)) if of.id == id));
                    let decision = codec::decode(value).ok().filter(|_| is_new);
                    entries.extend(decision.map(|decision| (id.at(at), Entry::Decision(decision))));
                }
            }
        }
        pending += intents.len() as u64;
        partition.term.retain_merged(&intents);
        locks.sweep(at, &intents, MonoMs(now.0.saturating_sub(ABANDONED_MS)));
    }
    node.transactions.stats.intents.store(pending, Relaxed);
    Ok((entries, due))
}

fn orphan(routing: &RoutingTable, partition: PartitionId, intent: &[u8]) -> Entry {
    let Ok(Intent { participants, .. }) = codec::decode(intent) else {
        return Entry::UndecodableIntent;
    };
    let needed = routing.needed_for_seat(routing.n.into());
    let is_cut_off = [partition, participants.home].iter().any(|at| {
        let route = routing.routes.get(usize::from(at.0));
        route.is_none_or(|route| routing.owners_up(route) < needed)
    });
    Entry::Orphan {
        participants,
        is_cut_off,
    }
}

/// Gets the verdict by proposing "abort" at the home. Then resolves the orphan or, for a delivery, resolves all
/// partitions and deletes the decision.
async fn act(worker: &Rc<Worker>, Branch { partition, id }: Branch, action: Action) {
    let routing = worker.node.shared_routing();
    let mut terms = Terms::internal(Owner { since: Hlc(0), id }, routing.request_timeout_ms);
    // A stored verdict may lack W or have lost to a later epoch, so a delivery also asks the home first.
    let (participants, is_delivery) = match action {
        Action::Decide(participants) => (participants, false),
        Action::Deliver(decision) => (decision.participants, true),
        Action::Open => return,
    };
    let home = participants.home;
    (terms.r, terms.is_strong) = (routing.r, participants.is_strong);
    if !terms.is_strong {
        (terms.w, terms.dw) = (routing.w, routing.dw);
    }
    let targets = if is_delivery {
        participants.among(worker.node.keyspace.partition_count())
    } else {
        vec![partition]
    };
    let Some(verdict) = learn_verdict(worker, terms, participants).await else {
        return;
    };
    inject!(Bug::RecoveryAborts, verdict = Verdict::Abort);
    if !succeeds(worker, terms, &targets, Step::Resolve { verdict }).await {
        return;
    }
    if is_delivery {
        if terms.is_strong && !succeeds(worker, terms, &targets, Step::Seal).await {
            return;
        }
        send(worker, terms, vec![(home, Step::Forget)]).await;
    } else {
        tracing::info!(
            partition = partition.0,
            ?verdict,
            "resolved a transaction without its executor"
        );
        worker
            .node
            .transactions
            .stats
            .recovered
            .fetch_add(1, Relaxed);
    }
}

/// Proposes "abort" at the home, and returns the verdict.
async fn learn_verdict(
    worker: &Rc<Worker>,
    terms: Terms,
    participants: Participants,
) -> Option<Verdict> {
    let home = participants.home;
    let decision = |verdict| Decision {
        verdict,
        participants: participants.clone(),
    };
    let decide = Step::Decide {
        proposal: decision(Verdict::Abort),
        is_strict: true,
    };
    match send(worker, terms, vec![(home, decide)]).await.pop()?.1 {
        Answer::Decided { verdict } if terms.is_strong => {
            let conclude = Step::Conclude {
                decision: decision(verdict),
            };
            succeeds(worker, terms, &[home], conclude)
                .await
                .then_some(verdict)
        }
        Answer::Decided { verdict } | Answer::Presumed { verdict } => Some(verdict),
        _ => None,
    }
}

/// Sends a step to these partitions, and returns whether all have carried it out.
async fn succeeds(
    worker: &Rc<Worker>,
    terms: Terms,
    partitions: &[PartitionId],
    step: Step,
) -> bool {
    let steps = partitions.iter().map(|at| (*at, step.clone())).collect();
    let answers = send(worker, terms, steps).await;
    answers.iter().all(|(_, answer)| answer.is_success())
}
