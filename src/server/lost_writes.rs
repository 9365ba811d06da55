//! Finds the outcome of forwarded writes whose seat failed before it answered (see `protocol::receipts`).
//!
//! The client's node asks the other owners whether they have received each write. The *finding* is the write's reply,
//! or that no owner has a trace of it, or that the outcome is unknown. If too few owners have a write, one of them
//! first *spreads* it: it copies the written keys to the others. `retry.rs` and `transaction/transport.rs` call this.

pub(super) mod owner;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::retry::RETRY;
use crate::env::clock::sleep;
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::receipts::{Repeat, Report, Verdict, judge};
use crate::replication::{Finding, LostWrite, rpc};
use crate::types::{NodeId, PartitionId};
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// For each owner that has answered, one report for each write.
type Reports = BTreeMap<NodeIndex, Vec<Report>>;

/// Returns one finding for each write.
pub(super) async fn find(worker: &Worker, lost: &[LostWrite], deadline: Instant) -> Vec<Finding> {
    let seats: BTreeSet<NodeIndex> = lost.iter().map(|write| write.seat).collect();
    let mut findings = BTreeMap::new();
    for seat in seats {
        let writes: Vec<&LostWrite> = lost.iter().filter(|write| write.seat == seat).collect();
        let search = Search {
            worker,
            seat,
            seat_id: worker
                .node
                .view
                .load()
                .node(seat)
                .map_or(NodeId(0), |known| known.id),
            sent_us: writes.first().map_or(0, |write| write.tracer.sent_us),
            deadline,
        };
        findings.insert(seat, search.run(&writes).await.into_iter());
    }
    let next = |write: &LostWrite| {
        findings
            .get_mut(&write.seat)
            .and_then(Iterator::next)
            .unwrap_or(Finding::Unknown)
    };
    lost.iter().map(next).collect()
}

/// The search for the writes that went to one node.
struct Search<'a> {
    worker: &'a Worker,
    seat: NodeIndex,
    seat_id: NodeId,
    /// When the first of the writes was sent, in monotonic time.
    sent_us: u64,
    deadline: Instant,
}

impl Search<'_> {
    /// Polls the owners until every write has a finding or the deadline passes. Then asks them to spread the writes
    /// that need more copies.
    async fn run(&self, writes: &[&LostWrite]) -> Vec<Finding> {
        let partitions = writes.iter().flat_map(|write| &write.partitions);
        let owners: BTreeSet<NodeIndex> = partitions.flat_map(|at| self.owners(*at)).collect();
        let judged = loop {
            let reports = self.ask(&owners, writes, false).await;
            let all = writes.iter().enumerate();
            let judged: Vec<_> = all
                .map(|(index, write)| self.judge(write, index, &reports))
                .collect();
            if judged.iter().all(Option::is_some) || self.worker.node.clock.now() >= self.deadline {
                break judged;
            }
            sleep(RETRY).await;
        };
        let judged = judged
            .into_iter()
            .map(|it| it.unwrap_or((Finding::Unknown, BTreeSet::new())));
        let (mut findings, holders): (Vec<_>, Vec<_>) = judged.unzip();
        for &owner in &owners {
            let all = writes.iter().copied().zip(&mut findings).zip(&holders);
            let held = all.filter(|(_, holders)| holders.contains(&owner));
            let (writes, findings): (Vec<_>, Vec<_>) = held.map(|(both, _)| both).unzip();
            if !writes.is_empty()
                && self
                    .ask(&BTreeSet::from([owner]), &writes, true)
                    .await
                    .is_empty()
            {
                for finding in findings {
                    *finding = Finding::Unknown;
                }
            }
        }
        // A seat that restarted before the copies arrived may have served without these writes.
        if holders.iter().any(|holders| !holders.is_empty()) {
            let reports = self.ask(&owners, writes, false).await;
            if reports.values().flatten().any(|it| it.has_restarted) {
                for (finding, holders) in findings.iter_mut().zip(&holders) {
                    if !holders.is_empty() {
                        *finding = Finding::Unknown;
                    }
                }
            }
        }
        findings
    }

    /// The owners of a partition, except the failed seat.
    fn owners(&self, partition: PartitionId) -> Vec<NodeIndex> {
        let view = self.worker.node.view.load();
        let owners = view.route(partition).owners.iter().copied();
        owners.filter(|owner| *owner != self.seat).collect()
    }

    /// Returns the finding for the write at `index` of the reports, and the owners that must spread their copies before
    /// that finding is valid. `None`: the caller must ask again.
    fn judge(
        &self,
        write: &LostWrite,
        index: usize,
        reports: &Reports,
    ) -> Option<(Finding, BTreeSet<NodeIndex>)> {
        let (mut holders, mut reply) = (BTreeSet::new(), None);
        let (mut held, mut untraced, mut has_crashed) = (0, 0, true);
        let report_of = |owner: &NodeIndex| reports.get(owner).and_then(|all| all.get(index));
        for partition in &write.partitions {
            let owners = self.owners(*partition);
            match judge(&owners.iter().map(report_of).collect::<Vec<_>>()) {
                verdict @ (Verdict::Confirmed(holder) | Verdict::Spread(holder)) => {
                    let holder = owners.get(holder)?;
                    (reply, held) = (report_of(holder), held + 1);
                    if matches!(verdict, Verdict::Spread(_)) {
                        holders.insert(*holder);
                    }
                }
                Verdict::Untraced { has_crashed: here } => {
                    (untraced, has_crashed) = (untraced + 1, has_crashed && here);
                }
                Verdict::Wait => return None,
                Verdict::Unknown => {}
            }
        }
        let actor = self
            .worker
            .node
            .receipts
            .actor_at(self.seat_id, self.sent_us);
        let finding = match (reply, actor) {
            (Some(report), _) if held == write.partitions.len() => {
                Finding::Reply(report.reply.clone())
            }
            (None, Some(seat)) if untraced == write.partitions.len() => Finding::Untraced {
                has_crashed,
                repeat: Repeat {
                    seat,
                    sent: write.tracer.sent,
                },
            },
            _ => Finding::Unknown,
        };
        Some((finding, holders))
    }

    /// Asks these owners at once. With `spreads`, an owner answers only if W nodes have the writes afterwards.
    async fn ask(
        &self,
        owners: &BTreeSet<NodeIndex>,
        writes: &[&LostWrite],
        spreads: bool,
    ) -> Reports {
        let (worker, mut calls) = (self.worker, Calls::new());
        let inquiry = rpc::Inquiry {
            seat: self.seat_id,
            age_us: worker.node.mono_us().saturating_sub(self.sent_us),
            spreads,
            ids: writes.iter().map(|write| write.tracer.id).collect(),
        };
        let call = rpc::Receipts::call(&inquiry);
        let others = || owners.iter().copied().filter(|it| *it != NodeIndex::ME);
        others().for_each(|owner| calls.send(worker, owner, &call));
        let mut reports = Reports::new();
        if owners.contains(&NodeIndex::ME) {
            let left = self
                .deadline
                .saturating_duration_since(worker.node.clock.now());
            if let Ok(Some(own)) = tokio::time::timeout(left, inquiry.answer(worker)).await {
                reports.insert(NodeIndex::ME, own);
            }
        }
        for (owner, reply) in others().zip(calls.replies(worker, self.deadline).await) {
            reports.extend(reply.map(|it| (owner, it)));
        }
        reports
    }
}
