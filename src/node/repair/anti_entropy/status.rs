//! Anti-entropy counters and operator requests.
//!
//! The worker that drives anti-entropy updates the counters. Any thread may read them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use crate::node::keyspace::Place;
use crate::types::{Database, NodeId, PartitionId, WallMs};

/// The most queued repair requests.
const DEMANDS_MAX: usize = 10_000;

/// Data to sync with all other owners, even if the Merkle trees agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// A partition, key by key.
    Partition(PartitionId),
    /// One key.
    Key(Database, Place),
}

/// The last comparison with one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    /// When it ended.
    pub at: WallMs,
    /// Leaves that differed and were exchanged.
    pub leaves: u64,
    /// Partitions that could not be compared yet.
    pub unready: u64,
}

/// The anti-entropy status of a node.
#[derive(Debug, Default)]
pub struct Repairs {
    demands: Mutex<Vec<Demand>>,
    last: Mutex<BTreeMap<NodeId, Compared>>,
    partition_times: Mutex<BTreeMap<PartitionId, WallMs>>,
    /// Comparisons of trees with another node.
    pub comparisons: AtomicU64,
    /// Leaves that differed, and not because of writes under way.
    pub differences: AtomicU64,
    /// Bytes of hashes and digests sent to find out what differs.
    pub compared_bytes: AtomicU64,
    /// Records sent to owners whose copy differed.
    pub records: AtomicU64,
    /// Their bytes.
    pub record_bytes: AtomicU64,
    /// Running partition syncs for repair.
    pub running: AtomicU64,
    /// Partitions whose trees are built.
    pub hashed: AtomicU64,
}

impl Repairs {
    /// Queues a repair request. Returns false if the queue is full.
    pub fn demand(&self, demand: Demand) -> bool {
        let mut demands = self.demands.lock();
        let fits = demands.len() < DEMANDS_MAX;
        if fits && !demands.contains(&demand) {
            demands.push(demand);
        }
        fits
    }

    /// Takes the queued requests.
    pub fn demands(&self) -> Vec<Demand> {
        std::mem::take(&mut self.demands.lock())
    }

    /// Records a finished comparison.
    pub fn compared(&self, with: NodeId, compared: Compared) {
        self.last.lock().insert(with, compared);
    }

    /// These partitions have been compared with another owner, whatever the result.
    pub(crate) fn partitions_compared(&self, partitions: &[PartitionId], at: WallMs) {
        let times = partitions.iter().map(|partition| (*partition, at));
        self.partition_times.lock().extend(times);
    }

    /// When this node last compared each partition.
    pub(crate) fn partition_times(&self) -> BTreeMap<PartitionId, WallMs> {
        self.partition_times.lock().clone()
    }

    /// The last comparison with each node.
    pub fn last(&self) -> BTreeMap<NodeId, Compared> {
        self.last.lock().clone()
    }
}
