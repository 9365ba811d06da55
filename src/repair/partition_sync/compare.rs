//! Compares Merkle trees before a partition sync.
//!
//! The sync then skips equal leaves. Missing local trees are built first. That costs as much as
//! reading the partition for the sync, and saves the peer from reading it too.

use std::rc::Rc;
use std::sync::Arc;

use super::RepairDriver;
use crate::node::Hashing;
use crate::node::repair::throttle::Work;
use crate::protocol::anti_entropy::{Descent, Row};
use crate::protocol::partition_sync::{Input, JobId, Leaves};
use crate::replication::rpc::{self, RpcError};
use crate::types::{NodeId, PartitionId};

/// The memtable pages hashed before yielding to other tasks.
const PAGES: usize = 8;

impl RepairDriver {
    /// Executes [`Effect::Look`](crate::protocol::partition_sync::Effect::Look).
    pub(super) async fn compare_trees(
        self: Rc<Self>,
        job: JobId,
        with: NodeId,
        partition: PartitionId,
    ) {
        self.build(partition, self.is_urgent(job)).await;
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
        if self.worker.node.view.load().has_transactions() {
            descent.include_internal(partition);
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

    /// Builds the partition's Merkle trees until they are complete or a disk read fails. An urgent build is not
    /// throttled.
    async fn build(&self, partition: PartitionId, is_urgent: bool) {
        let node = &self.worker.node;
        let databases = node.config.load().client.databases;
        loop {
            if !is_urgent {
                node.turn(Work::Trees).await;
            }
            let keyspace = &node.keyspace;
            keyspace.wait_while_stuck(partition).await;
            let began = node.mono_us();
            let mut hashing = hash_pages(PAGES, || keyspace.hash_page(partition, databases));
            if hashing == Hashing::Cold {
                hashing = self.hash_cold(partition, databases, 1).await;
            }
            if !is_urgent {
                node.took_since(Work::Trees, began);
            }
            if hashing != Hashing::Going {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Hashes up to `pages` pages of a partition that is partly on disk.
    pub(in crate::repair) async fn hash_cold(
        &self,
        partition: PartitionId,
        databases: u8,
        pages: usize,
    ) -> Hashing {
        let node = &self.worker.node;
        let Some(durable) = &node.durable else {
            return Hashing::Cold;
        };
        let (engine, keyspace) = (Arc::clone(durable), Arc::clone(&node.keyspace));
        let job = move || {
            let page = || keyspace.hash_cold(partition, databases, &engine);
            hash_pages(pages, page)
        };
        durable.run_blocking(job).await.unwrap_or(Hashing::Cold)
    }
}

/// Calls `step` up to `steps` times, while it has more to do.
fn hash_pages(steps: usize, step: impl Fn() -> Hashing) -> Hashing {
    let mut all = (0..steps).map(|_| step());
    let end = all.find(|hashing| *hashing != Hashing::Going);
    end.unwrap_or(Hashing::Going)
}
