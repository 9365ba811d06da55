//! Compares Merkle trees before a partition sync.
//!
//! The sync then skips equal leaves. Missing local trees are built first. That costs as much as
//! reading the partition for the sync, and saves the peer from reading it too.

use std::rc::Rc;

use super::RepairDriver;
use crate::protocol::anti_entropy::{Descent, Row};
use crate::protocol::partition_sync::{Input, JobId, Leaves};
use crate::repair::anti_entropy::last_compared;
use crate::repair::tree_builder::Priority;
use crate::replication::rpc::{self, RpcError};
use crate::types::{NodeId, PartitionId};

impl RepairDriver {
    /// Executes [`Effect::Look`](crate::protocol::partition_sync::Effect::Look).
    pub(super) async fn compare_trees(
        self: Rc<Self>,
        job: JobId,
        with: NodeId,
        partition: PartitionId,
    ) {
        let priority = if self.is_urgent(job) {
            Priority::Urgent
        } else {
            Priority::Sync
        };
        // Without a Merkle tree, the sync compares the whole partition.
        self.trees.build(partition, priority).await;
        match self.differing(with, partition).await {
            Ok(leaves) => self.step(Input::Looked { job, leaves }),
            Err(error) => self.fail(job, error.into()),
        }
    }

    /// The leaves that differ, or `None` if either side has no tree.
    async fn differing(
        &self,
        with: NodeId,
        partition: PartitionId,
    ) -> Result<Option<Leaves>, RpcError> {
        let mut descent = Descent::new(partition);
        if let Some(last) = last_compared(&self.worker.node) {
            descent.include_up_to(partition, last);
        }
        loop {
            let rows = descent.rows();
            if rows.is_empty() {
                return Ok(Some(descent.found()));
            }
            let theirs = self.hashes_of(with, &rows).await?;
            // Read the local hashes last, so that any write that the peer had is either here or
            // shows as a difference.
            let ours = self.worker.node.hashes(&rows);
            if !descent.looked(&rows, &ours, &theirs) {
                return Ok(None);
            }
        }
    }

    /// Requests a peer's hashes for these rows.
    pub(in crate::repair) async fn hashes_of(
        &self,
        with: NodeId,
        rows: &[Row],
    ) -> Result<Vec<u64>, RpcError> {
        let call = rpc::Hashes::call(&rows.to_vec());
        self.repair.note_compared(call.body_bytes());
        Ok(self.worker.call(with, &call).await?.0)
    }
}
