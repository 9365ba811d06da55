//! Schedules full compactions of the LSM tree.
//!
//! When the whole tree is rewritten. Ingestions pile up superseded entries, and the tree's own levels
//! merge them only by the gigabyte: a small store that is overwritten all day would take many times
//! its size. So the applier counts entries against live ones after every ingestion, and past a bound
//! a thread of its own rewrites the tree. The bound is loose while writes come and tight at rest.
//! What is always true: a tree is rewritten only when that pays with a third of what it reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::Mutex;

use crate::env::task;
use crate::node::storage::Durable;
use crate::store::tree::{TreeError, TreeSizes};

/// While writes come: two thirds of what is read go. At 200 a SET paid twice as much for it.
pub(super) const BUSY_PERCENT: u64 = 300;

/// Nothing comes at all, or somebody asked for a drain.
pub(in crate::node::storage) const REST_PERCENT: u64 = 150;

/// A smaller tree is not worth it.
const SMALL_BYTES: u64 = 16 << 20;

/// A drain waits for a rewrite of a tree up to this size, some seconds; a larger one goes on without
/// it, as whoever stops the node will not wait for ever. Its levels keep its garbage to a tenth.
const WAITED_FOR_BYTES: u64 = 1 << 30;

/// What the applier knows of rewrites.
#[derive(Default)]
pub(in crate::node::storage) struct Compactor {
    /// Entries after the last rewrite, or fewer: what another one would leave. Deleted records that
    /// are kept for a while are among them, and no count of keys has those.
    base: AtomicU64,
    /// Entries ingested since the start.
    ingested: AtomicU64,
    running: Mutex<Option<JoinHandle<()>>>,
}

impl Compactor {
    /// An ingestion of so many entries ended.
    pub(in crate::node::storage) fn note(&self, entries: u64) {
        self.ingested.fetch_add(entries, Ordering::Relaxed);
    }

    /// Is a rewrite under way?
    pub(in crate::node::storage) fn is_running(&self) -> bool {
        self.running
            .lock()
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
    }
}

impl Durable {
    /// Starts a rewrite if the tree has more than so many entries for 100 live ones.
    pub(in crate::node::storage) fn compact_past(self: &Arc<Self>, percent: u64) {
        let mut running = self.compactor.running.lock();
        if running.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }
        if !self.is_bloated(percent) {
            return;
        }
        let durable = Arc::clone(self);
        let run = move || {
            task::stand_back(task::Share::Third);
            durable.compact();
        };
        match task::thread("compactor", run) {
            Ok(thread) => *running = Some(thread),
            Err(error) => {
                tracing::warn!(%error, "failed to start the thread that compacts the LSM tree");
            }
        }
    }

    /// Leaves the tree compact, unless that takes long: while this thread waits nothing comes into the tree.
    pub(in crate::node::storage) fn settle(&self) {
        let is_small = |sizes: TreeSizes| sizes.data_bytes <= WAITED_FOR_BYTES;
        if !self.tree.sizes().is_ok_and(is_small) {
            return;
        }
        let running = self.compactor.running.lock().take();
        if let Some(thread) = running {
            // A panic there has ended the process already.
            let _ = thread.join();
        }
        if self.is_bloated(REST_PERCENT) {
            self.compact();
        }
    }

    pub(in crate::node::storage) fn is_bloated(&self, percent: u64) -> bool {
        let Ok(sizes) = self.tree.sizes() else {
            return false;
        };
        let base = &self.compactor.base;
        // The levels may have done what a rewrite would.
        base.fetch_min(sizes.entries, Ordering::Relaxed);
        let live = self.writer.lock().counts.total();
        let live = live.max(base.load(Ordering::Relaxed));
        // For a while both stand on the disk, the old files and the new ones.
        let left_bytes = sizes.data_bytes as f64 * live as f64 / sizes.entries.max(1) as f64;
        // Writes go on beside it; where they are refused already it is what makes room for them.
        let reserve = if self.disk_full.load(Ordering::Acquire) {
            self.reserve_bytes
        } else {
            self.reserve_bytes()
        };
        let needed = left_bytes as u64 + reserve;
        bloated(&sizes, live, percent) && self.free_bytes().is_none_or(|free| free > needed)
    }

    fn compact(&self) {
        let started = self.clock.now();
        let ingested = || self.compactor.ingested.load(Ordering::Relaxed);
        let before = ingested();
        match self.tree.compact() {
            Ok(()) => {}
            // The flusher reopens the tree when there is room, and starts another rewrite.
            Err(TreeError::Full(_)) => return,
            Err(error) => return self.fail(&error.to_string()),
        }
        let Ok(sizes) = self.tree.sizes() else {
            return;
        };
        // Those that came meanwhile lie on top of it.
        let left = sizes.entries.saturating_sub(ingested() - before);
        self.compactor.base.store(left, Ordering::Relaxed);
        let millis = self.clock.now().duration_since(started).as_millis() as u64;
        tracing::debug!(entries = sizes.entries, millis, "compacted the LSM tree");
    }
}

fn bloated(sizes: &TreeSizes, live: u64, percent: u64) -> bool {
    sizes.data_bytes >= SMALL_BYTES
        && sizes.entries.saturating_mul(100) > live.max(1).saturating_mul(percent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_is_bloated_past_its_bound_only_and_never_a_small_one() {
        let sizes = |data_bytes, entries| TreeSizes {
            data_bytes,
            entries,
            ..TreeSizes::default()
        };
        assert!(!bloated(&sizes(SMALL_BYTES, 300), 100, BUSY_PERCENT));
        assert!(bloated(&sizes(SMALL_BYTES, 301), 100, BUSY_PERCENT));
        assert!(!bloated(&sizes(SMALL_BYTES - 1, 301), 100, BUSY_PERCENT));
        assert!(bloated(&sizes(SMALL_BYTES, 151), 100, REST_PERCENT));
        assert!(bloated(&sizes(SMALL_BYTES, 2), 0, REST_PERCENT));
        assert!(!bloated(&sizes(SMALL_BYTES, 0), 0, REST_PERCENT));
    }
}
