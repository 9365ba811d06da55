//! Chooses which waiting transactions an executor runs together.
//!
//! A batch shares one lock round and one commit. A transaction waits while a running batch has one of its keys, so
//! the transactions on a hot key gather and form the next batch. Transactions on the same key start in arrival order.

use std::collections::VecDeque;

use hashbrown::HashTable;

use super::LockId;
use crate::types::threshold::Threshold;

/// Most transactions in a batch. A restart repeats the whole batch.
const BATCH_MAX: usize = 256;

/// A batch takes no further transaction once it has declared this many keys, counting repeats.
const KEYS_MAX: usize = 2_048;

/// With this many batches running, the executor gains more from a larger batch than from an earlier one.
const BUSY_BATCHES: usize = 4;

/// With one partition, all batches queue for the same fsyncs. One is prepared while the other waits.
const BUSY_BATCHES_OF_ONE_PARTITION: usize = 2;

/// A set of locks. Their tokens are keyed hashes already.
#[derive(Debug, Default)]
struct LockSet(HashTable<LockId>);

impl LockSet {
    fn contains(&self, lock: &LockId) -> bool {
        self.0.find(lock.token.0, |it| it == lock).is_some()
    }

    fn extend(&mut self, locks: &[LockId]) {
        for lock in locks {
            let entry = self.0.entry(lock.token.0, |it| it == lock, |it| it.token.0);
            entry.or_insert(*lock);
        }
    }

    fn remove(&mut self, locks: &[LockId]) {
        for lock in locks {
            if let Ok(entry) = self.0.find_entry(lock.token.0, |it| it == lock) {
                entry.remove();
            }
        }
        // One huge transaction must not keep its memory.
        if self.0.is_empty() {
            self.0.shrink_to(KEYS_MAX, |it| it.token.0);
        }
    }
}

#[derive(Debug)]
struct Queued<J, C> {
    job: J,
    keys: Vec<LockId>,
    class: Option<C>,
}

/// Transactions that run together, and the keys that they declared.
#[derive(Debug)]
pub(crate) struct Batch<J> {
    pub(crate) jobs: Vec<J>,
    pub(crate) keys: Vec<LockId>,
}

/// The queue of one executor. `J` is a job, which is one transaction. Only jobs of the same class `C` share a batch.
#[derive(Debug)]
pub(crate) struct Batches<J, C> {
    waiting: VecDeque<Queued<J, C>>,
    /// The keys that the running batches have declared.
    running: LockSet,
    /// The number of running batches.
    unfinished: usize,
}

impl<J, C> Default for Batches<J, C> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            running: LockSet::default(),
            unfinished: 0,
        }
    }
}

impl<J, C: PartialEq + Copy> Batches<J, C> {
    /// Queues a job. One without a class runs alone.
    pub(crate) fn push(&mut self, job: J, keys: Vec<LockId>, class: Option<C>) {
        self.waiting.push_back(Queued { job, keys, class });
    }

    /// The jobs that have not started.
    pub(crate) fn waiting_mut(&mut self) -> impl Iterator<Item = &mut J> {
        self.waiting.iter_mut().map(|queued| &mut queued.job)
    }

    /// Whether the waiting jobs should give others a moment to join them.
    pub(crate) fn should_gather(&self, partitions: u16) -> bool {
        let busy = match partitions {
            1 => BUSY_BATCHES_OF_ONE_PARTITION,
            _ => BUSY_BATCHES,
        };
        self.unfinished >= busy && (1..BATCH_MAX).contains(&self.waiting.len())
    }

    /// The next batch that may start. Pass its keys to [`Self::finish`] when it has ended.
    pub(crate) fn start(&mut self) -> Option<Batch<J>> {
        let (mut jobs, mut keys) = (Vec::new(), Vec::new());
        let (mut class, mut skipped) = (None, LockSet::default());
        for queued in std::mem::take(&mut self.waiting) {
            let is_taken = |key| self.running.contains(key) || skipped.contains(key);
            let fits = jobs.is_empty()
                || !Threshold::BatchJobs.is_reached(jobs.len(), BATCH_MAX)
                    && !Threshold::BatchKeys.is_reached(keys.len(), KEYS_MAX)
                    && class.is_some()
                    && class == queued.class;
            if fits && !queued.keys.iter().any(is_taken) {
                class = queued.class;
                keys.extend(queued.keys);
                jobs.push(queued.job);
            } else {
                skipped.extend(&queued.keys);
                self.waiting.push_back(queued);
            }
        }
        self.running.extend(&keys);
        self.unfinished += usize::from(!jobs.is_empty());
        (!jobs.is_empty()).then_some(Batch { jobs, keys })
    }

    /// Records that a batch has ended, which lets the jobs that wait for its keys start.
    pub(crate) fn finish(&mut self, keys: &[LockId]) {
        debug_assert!(
            keys.iter().all(|key| self.running.contains(key)),
            "a key belongs to one running batch"
        );
        self.unfinished -= 1;
        self.running.remove(keys);
    }
}
