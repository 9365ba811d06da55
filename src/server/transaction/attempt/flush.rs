//! One attempt of a flush: it locks all partitions, fixes the marker, and commits it. In an EXEC, the commands run
//! under those locks, and their writes share the commit.

use std::rc::Rc;
use std::time::Duration;

use super::{Approach, Attempt, Setback};
use crate::engine::keyspace::flushdb::{Marker, marker_of};
use crate::engine::replication::routing_table::NodeIndex;
use crate::protocol::transaction::commit::{AttemptOutcome, Commit, Plan, failure};
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::flush::Flush;
use crate::protocol::transaction::message::Step;
use crate::replication::{FlushQuorum, rpc};
use crate::types::{Database, PartitionId};
use crate::worker::rpc::Calls;

impl Attempt {
    /// Flushes these databases.
    pub(in crate::server::transaction) async fn run_flush(
        &mut self,
        databases: Vec<Database>,
        quorum: FlushQuorum,
    ) -> AttemptOutcome {
        if let Err(outcome) = self.lock_all_partitions().await {
            self.release();
            return outcome;
        }
        self.terms.wait_ms = self.request_timeout_ms;
        let plan = Plan {
            is_sloppy: self.terms.is_sloppy,
            is_strong: self.terms.is_strong,
            ..Plan::default()
        };
        self.commit_flush(databases, quorum, plan).await
    }

    async fn lock_all_partitions(&mut self) -> Result<(), AttemptOutcome> {
        if self.worker.node.awaits_absent_writers() {
            return Err(self.postpone_flush(TransactionError::Unanswered));
        }
        self.locked = self.worker.node.keyspace.partition_ids().collect();
        let steps = self.locked.iter().map(|at| (*at, Step::LockPartition));
        failure(&self.send(steps.collect()).await).map_or(Ok(()), Err)
    }

    /// Takes the locks of an EXEC with a flush. They precede all of its reads, so the prepare notices if one was lost.
    pub(super) async fn begin_flush(
        &mut self,
        mut quorum: FlushQuorum,
    ) -> Result<(), AttemptOutcome> {
        // A policy may have become strong since the job was queued.
        quorum.is_strong |= self.terms.is_strong;
        (self.flush, self.approach) = (Some(quorum), Approach::TwoPhases);
        let members = self.worker.refreshed().members().up;
        if let Err(error) = quorum.check(&self.worker.node.routing(), &members) {
            return Err(self.postpone_flush(error));
        }
        self.lock_all_partitions().await
    }

    /// Ends an attempt that has locked nothing, because a member is absent.
    fn postpone_flush(&mut self, error: TransactionError) -> AttemptOutcome {
        self.failed_partitions = self.worker.node.keyspace.partition_ids().collect();
        self.setback = Setback::Fault;
        AttemptOutcome::Restart(error)
    }

    /// Commits the plan together with a flush of these databases. The attempt has locked all partitions.
    pub(super) async fn commit_flush(
        &mut self,
        databases: Vec<Database>,
        quorum: FlushQuorum,
        plan: Plan,
    ) -> AttemptOutcome {
        if databases.is_empty() {
            // The run has not reached a valid flush. Its commit releases only the partitions of its keys.
            self.locked.retain(|at| !plan.reads.contains_key(at));
            let outcome = self.drive(plan).await;
            self.release();
            return outcome;
        }
        let flush = match self.fix_marker(quorum).await {
            Ok(marker) => Flush { databases, marker },
            Err(error) => {
                self.release();
                self.setback = Setback::Fault;
                return AttemptOutcome::Restart(error);
            }
        };
        let count = self.worker.node.keyspace.partition_count();
        let home = self.locked.iter().copied().find(|at| self.is_local(*at));
        let (commit, next) =
            Commit::begin_flush(&flush, plan, home.unwrap_or(PartitionId(0)), count);
        self.follow(commit, next).await
    }

    /// Whether the worst that has happened is a wait for a running transaction.
    pub(in crate::server::transaction) fn was_held(&self) -> bool {
        self.setback == Setback::Held
    }

    /// Asks all reachable members for their bounds. They must be a quorum, and each of them must answer.
    async fn fix_marker(&self, quorum: FlushQuorum) -> Result<Marker, TransactionError> {
        let worker = Rc::clone(&self.worker);
        let (node, members) = (&worker.node, worker.refreshed().members().up);
        quorum.check(&node.routing(), &members)?;
        let (call, mut calls) = (rpc::FlushBounds::call(&()), Calls::new());
        for to in members.iter().filter(|to| **to != NodeIndex::ME) {
            calls.send(&worker, *to, &call);
        }
        let deadline = node.clock.now() + Duration::from_millis(self.request_timeout_ms);
        let own = worker.flush_bounds().await;
        let replies = calls.replies(&worker, deadline).await.into_iter();
        let all: Result<Vec<_>, _> = replies.chain([Ok(own)]).collect();
        let all = all.map_err(|_| TransactionError::Unanswered)?;
        Ok(marker_of(&all, &node.keyspace.policies.load()))
    }
}
