//! The counters of a keyspace, for INFO and the metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64};

/// Sums that are kept per node; each worker adds per group.
#[derive(Debug, Default)]
pub struct Sums {
    /// Logical bytes of the table.
    pub table_bytes: AtomicI64,
    /// Logical bytes of dirty records.
    pub dirty_bytes: AtomicI64,
    /// Bytes of the filters of cold keys.
    pub(crate) filter_bytes: Arc<AtomicU64>,
    /// Reads that found siblings and showed one.
    pub conflicts_masked: AtomicU64,
    /// Runs of merge functions.
    pub(crate) merge_calls: AtomicU64,
    /// Merges that failed, or whose function was missing.
    pub(crate) merge_failures: AtomicU64,
    /// Siblings made by writes.
    pub siblings_created: AtomicU64,
    /// Times that a record from another node has given a key more siblings.
    pub(crate) siblings_received: AtomicU64,
    /// The most that a write here has left a key with.
    pub siblings_max: AtomicU64,
    /// Writes with a context that has seen nothing.
    pub blind_writes: AtomicU64,
    /// Keys that went from several versions to one.
    pub siblings_resolved: AtomicU64,
    /// Contexts refused.
    pub contexts_rejected: AtomicU64,
    /// Keys reaped after their deadline.
    pub expired_keys: AtomicU64,
    /// Keys evicted for memory.
    pub evicted_keys: AtomicU64,
    /// Clean records evicted from the cache of the tree.
    pub cache_evictions: AtomicU64,
    /// Times that a thread found a partition locked.
    pub collisions: AtomicU64,
    /// Keys that were read from the tree.
    pub cold_reads: AtomicU64,
    /// Reads of keys that the tree could not give.
    pub unreadable: AtomicU64,
    /// Dead records forgotten below the floor.
    pub forgotten: AtomicU64,
    /// Dead records in the table that wait for it.
    pub dead: AtomicU64,
}
