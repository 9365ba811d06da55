//! This node's search indexes (`docs/internals/search.md`). An index is a cache of the node's own copies of database 0.
//! It lives in memory, and only its definition is stored.
//!
//! ```text
//!   write ─► marks ─► indexer ─► rows ◄─ search thread ◄─ a query's task
//!                       ▲
//!   definitions ─► walk ┘
//! ```
//!
//! - `definitions`: what FT.CREATE has defined, as cluster-wide facts.
//! - `marks`: the keys that have changed, and the counters that a query waits for.
//! - `indexer`, `reader`, `walk`: the one task that changes rows, and how it reads keys and finds them.
//! - `local_index`: the rows of one schema, and how complete they are.
//! - `serve`: this node's part in a query.
//! - `health`: what the doctor checks.
//! - `threads`: where the indexer and the queries run. Workers never take an index's lock.
//!
//! Until the first index is defined, nothing here has a task, a timer or a thread.

#[cfg(feature = "simulation")]
pub(crate) mod audit;
mod definitions;
mod health;
mod indexer;
mod local_index;
mod marks;
mod reader;
mod serve;
mod threads;
mod walk;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::Notify;

use self::definitions::Definitions;
pub(crate) use self::health::SearchHealth;
use self::indexer::Resolution;
use self::local_index::LocalIndex;
pub(in crate::node) use self::marks::Marks;
use self::marks::{Backlog, Prefixes};
pub(crate) use self::serve::{DOES_NOT_FIT, serve, task_for};
use self::threads::Threads;
pub(crate) use self::threads::{NO_THREAD, spawn};
use crate::node::Node;
use crate::search::SchemaHash;

#[derive(Debug)]
pub(crate) struct Search {
    pub(crate) definitions: Definitions,
    backlog: Arc<Backlog>,
    threads: Threads,
    /// Notified when the indexer has done something that a query may wait for.
    progressed: Notify,
    is_warming: AtomicBool,

    // Only the indexer writes the rest.
    indexes: ArcSwap<BTreeMap<SchemaHash, Arc<LocalIndex>>>,
    prefixes: ArcSwap<Prefixes>,
    /// The rules under which all keys with siblings have been marked.
    resolution: ArcSwapOption<Resolution>,
    memory_bytes: AtomicU64,
    is_behind: AtomicBool,
    is_full: AtomicBool,
}

/// The figures for INFO and the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SearchReport {
    pub(crate) definitions: u64,
    /// The indexes whose walk has not ended.
    pub(crate) building: u64,
    /// The indexes that have exceeded the memory limit.
    pub(crate) discarded: u64,
    /// Counted once a second.
    pub(crate) documents: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) memory_limit: u64,
    pub(crate) backlog: u64,
}

impl Search {
    pub(in crate::node) fn new(partitions: u16) -> Self {
        Self {
            definitions: Definitions::default(),
            backlog: Arc::new(Backlog::new(partitions)),
            threads: Threads::default(),
            progressed: Notify::new(),
            is_warming: AtomicBool::new(false),
            indexes: ArcSwap::default(),
            prefixes: ArcSwap::default(),
            resolution: ArcSwapOption::empty(),
            memory_bytes: AtomicU64::new(0),
            is_behind: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
        }
    }

    /// Whether an index covers this key of database 0.
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.load().covers(key)
    }

    /// Whether so many keys wait for the indexer that writes of indexed keys must pause.
    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind.load(Relaxed)
    }

    /// Whether the indexes are so near their memory limit that clients may add no documents.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    pub(in crate::node) fn memory_bytes(&self) -> u64 {
        self.memory_bytes.load(Relaxed)
    }

    /// Keeps the seats on other owners until the indexes are built. Call it at the start, once the saved definitions
    /// are known.
    pub(crate) fn begin_warming(&self) {
        if !self.definitions.catalog().is_empty() {
            self.is_warming.store(true, Release);
            self.backlog.wake();
        }
    }

    pub(in crate::node) fn is_warming(&self) -> bool {
        self.is_warming.load(Acquire)
    }

    /// Lets the indexer see a new configuration.
    pub(in crate::node) fn wake_indexer(&self) {
        self.backlog.wake();
    }
}

impl Node {
    /// The memory that all indexes together may take.
    fn search_memory_limit(&self) -> u64 {
        let config = self.config.load();
        let limits = [config.cluster.search_max_memory, config.storage.max_memory];
        let limit = limits.into_iter().filter(|it| *it > 0).min();
        limit.unwrap_or(u64::MAX)
    }

    pub(crate) fn search_report(&self) -> SearchReport {
        let search = &self.search;
        let mut report = SearchReport {
            definitions: search.definitions.catalog().len() as u64,
            memory_bytes: search.memory_bytes(),
            memory_limit: self.config.load().cluster.search_max_memory,
            backlog: search.backlog.len(),
            ..SearchReport::default()
        };
        for index in search.indexes.load().values() {
            report.building += u64::from(index.is_walking());
            report.discarded += u64::from(index.discarded().is_some());
            report.documents += index.documents();
        }
        report
    }
}
