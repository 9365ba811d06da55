//! Loads cold keys on background threads, with one read per key however many commands wait for it.
//!
//! While a key is read, the memtable holds a pinned placeholder. Every command on the key waits for it, so the key
//! cannot be written, flushed and evicted during the read, which would then install a stale record (counterexample G6).
//!
//! After a read error, the key is marked unreadable for a short time. Commands on it fail, and the commands queued
//! behind them proceed.
//!
//! Large collections are loaded in part (`partial_load`). A command that needs more elements waits as for a cold key,
//! while other commands use the loaded ones.
//!
//! A load has these steps:
//!
//! 1. A command finds its key *cold* (only on disk). It notes the *cells* (elements) that it needs as a `Lack` in
//!    `Space::wanted`, and unlocks the partition.
//! 2. `join` turns that into an `Extent`, adds a waiter, and creates a `PendingRead` unless one is running.
//! 3. A reader thread runs a job of such reads, and installs the results (`point_read`).
//! 4. Dropping a `PendingRead`, whether it has run or not, wakes the waiters. Each checks its key again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::dense_read;
use super::load_batch::{LoadBatch, Need};
use super::partial_load::PartialTarget;
use super::point_read::{PendingRead, take_placeholder, unreadable_marker};
use super::readers::{Readers, Wake};
use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::collection::slab::serial;
use crate::engine::keyspace::partition::{CellsToLoad, Partition, Residency, Space};
use crate::record::collection::Lack;
use crate::record::{self, CodecError};
use crate::store::table::{Entry, entry};
use crate::store::tree::Tree;
use crate::types::threshold::Threshold;
use crate::types::{Database, KeyRef, OwnedKey, PartitionId};

/// Once a batch has loaded this much, it skips the keys that no command waits for yet.
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// Seconds before an unreadable key may be read again.
const UNREADABLE_S: u32 = 1;

pub(in crate::engine::storage) type Job = Box<dyn FnOnce() + Send>;

/// The commands that wait for one key.
#[derive(Default)]
pub(in crate::engine::storage) struct Waiting {
    /// The number of the key's current read. An earlier read has lost its placeholder, so its result may be stale.
    pub(super) read_number: u64,
    /// They are woken when that read ends or is dropped, and then check the key again.
    pub(in crate::engine::storage) waiters: SmallVec<oneshot::Sender<()>, 1>,
}

/// A key whose memtable entry is an "unreadable" marker.
struct UnreadableKey {
    key: OwnedKey,
    /// When its read failed, by `Keyspace::use_clock`.
    failed_s: u32,
}

/// The pause between retries on a collection with unreadable cells, until it is evicted.
pub(super) const READ_ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The state that all loads share.
#[derive(Default)]
pub(in crate::engine::storage) struct Loads {
    /// The keys that are being read. Each has one current read, which removes the entry when it ends. This lock is
    /// taken after the partition's.
    pub(in crate::engine::storage) waiting: Mutex<BTreeMap<OwnedKey, Waiting>>,
    /// The keys that are marked unreadable, oldest first. Each stays here until its marker expires.
    unreadable: Mutex<VecDeque<UnreadableKey>>,
    /// Partly loaded collections whose remaining cells could not be read. Each is evicted and marked unreadable once
    /// its changes are flushed.
    pub(super) failed_partials: Mutex<Vec<OwnedKey>>,
    /// Partitions whose filter of cold keys is due to be built.
    pub(super) scans: Mutex<VecDeque<PartitionId>>,
    /// While a command holds the cache, the size of the memtable above which loads are refused. Otherwise 0.
    pub(in crate::engine::storage) ceiling_bytes: AtomicU64,
    /// Jobs run as tasks of a simulated machine.
    #[cfg(feature = "simulation")]
    pub(in crate::engine::storage) is_simulated: std::sync::atomic::AtomicBool,
    #[cfg(feature = "simulation")]
    pub(in crate::engine::storage) slowness: crate::engine::storage::simulated::Slowness,
}

impl Loads {
    /// Whether a cold key of this locked partition is being read.
    pub(super) fn has_placeholder_in(&self, partition: &Partition) -> bool {
        let is_loading =
            |key: &OwnedKey| matches!(partition.look_up(key.to_ref()), Residency::Loading);
        self.waiting.lock().keys().any(is_loading)
    }

    /// Schedules the expiry of a key's "unreadable" marker.
    pub(super) fn record_unreadable(&self, keyspace: &Keyspace, key: OwnedKey) {
        let failed_s = keyspace.use_clock.load(Relaxed);
        self.unreadable
            .lock()
            .push_back(UnreadableKey { key, failed_s });
    }

    /// Takes the oldest unreadable key, if it may be read again.
    fn pop_expired(&self, now_s: u32) -> Option<OwnedKey> {
        let is_due =
            |oldest: &mut UnreadableKey| now_s.wrapping_sub(oldest.failed_s) > UNREADABLE_S;
        Some(self.unreadable.lock().pop_front_if(is_due)?.key)
    }
}

/// The LSM tree, with the secret that shortens the names of long keys in it.
#[derive(Clone, Copy)]
pub(in crate::engine::storage) struct TreeReader<'t> {
    pub(in crate::engine::storage) tree: &'t dyn Tree,
    pub(in crate::engine::storage) name_key: &'t [u8; 16],
}

/// How much of a key to read.
pub(in crate::engine::storage) enum Extent {
    /// All of it.
    Whole,
    /// Only these cells, if it is a large collection, and the serial number of this load.
    Cells(CellsToLoad, u64),
    /// More cells of a partly loaded collection.
    More(PartialTarget, Lack),
}

impl Extent {
    /// Combines what the last command needed of a key with what the batch needs. Returns `None` if nothing is needed or
    /// the key is already being read.
    fn take(partition: &mut Partition, key_ref: KeyRef<'_>, mut need: Need) -> Option<Self> {
        let space = partition.space_mut(key_ref.database);
        let mut wanted = space.wanted.remove(key_ref.key);
        match &mut wanted {
            // One read serves both the command's cells and the batch's.
            Some(Lack::Cells(cells)) => cells.append(&mut need.cells),
            // A prefetch reads only what the batch names.
            None if !need.is_required => wanted = Some(Lack::Cells(need.cells)),
            // The command needs a range or the whole key. The batch's cells are only a hint, and are left out.
            _ => {}
        }
        Some(match (partition.look_up(key_ref), wanted) {
            (Residency::Partly(part), Some(lack)) => Self::More(PartialTarget::new(part), lack),
            (Residency::Cold, Some(Lack::Cells(cells))) => Self::Cells(cells, serial()),
            (Residency::Cold, None | Some(Lack::All)) => Self::Whole,
            // The command wants a range of a collection that has since been evicted. Load only the header, and the
            // command asks for its range again.
            (Residency::Cold, Some(_)) => Self::Cells(CellsToLoad::new(), serial()),
            (Residency::Partly(_), None)
            | (Residency::Here(_) | Residency::Absent | Residency::Loading, _) => return None,
        })
    }
}

/// Turns loads into jobs for the reader threads.
pub struct Loader {
    pub(super) keyspace: Arc<Keyspace>,
    readers: Arc<Readers>,
    pub(in crate::engine::storage) loads: Arc<Loads>,
    tree: Arc<dyn Tree>,
    /// See [`TreeReader`].
    name_key: [u8; 16],
    /// The number of the next read. No two reads have the same.
    next_read_number: AtomicU64,
}

impl Drop for Loader {
    fn drop(&mut self) {
        self.readers.close();
    }
}

impl Loader {
    pub(in crate::engine::storage) fn start(
        keyspace: Arc<Keyspace>,
        tree: Arc<dyn Tree>,
        name_key: [u8; 16],
        threads: bool,
    ) -> std::io::Result<Self> {
        Ok(Self {
            keyspace,
            readers: Readers::start(threads)?,
            loads: Arc::default(),
            tree,
            name_key,
            next_read_number: AtomicU64::new(0),
        })
    }

    /// Waits until the keys of a batch have been read. Returns the bytes that its jobs have read.
    pub async fn load_batch(&self, batch: LoadBatch<'_>) -> usize {
        let batch_bytes = Arc::default();
        let (receivers, jobs) = self.join_batch(batch, &batch_bytes);
        let later =
            (!jobs.is_empty() && !self.is_slow()).then(|| self.readers.wake_later(jobs.len()));
        let wake = later.as_ref().map_or(Wake::Now, |_| Wake::Later);
        for job in jobs {
            self.submit(job, wake).await;
        }
        if let Some(later) = later {
            // The worker's other connections queue their loads first.
            tokio::task::yield_now().await;
            drop(later);
        }
        // Wait for the last key first, so that this task is not woken for each key.
        for receiver in receivers.into_iter().rev() {
            // This fails only if the reader threads have stopped with the node.
            let _ = receiver.await;
        }
        batch_bytes.load(Relaxed)
    }

    /// Like [`Self::begin`], for the keys of a batch.
    pub(super) fn begin_batch(&self, batch: LoadBatch<'_>) {
        let (_, jobs) = self.join_batch(batch, &Arc::default());
        for job in jobs {
            let _ = self.try_submit(job, Wake::Now);
        }
    }

    /// Adds a waiter for each key of a batch, and returns the jobs that the caller must submit. A dense batch, whose
    /// keys are neighbours in the tree, is one job. Any other is split into jobs that run in parallel.
    fn join_batch(
        &self,
        batch: LoadBatch<'_>,
        batch_bytes: &Arc<AtomicUsize>,
    ) -> (Vec<oneshot::Receiver<()>>, Vec<Job>) {
        let (mut receivers, mut reads, mut jobs) = (Vec::new(), Vec::new(), Vec::new());
        let is_dense = batch.is_dense();
        let keys = batch.into_keys();
        let job_keys = self.readers.job_keys(keys.len());
        for (key, need) in keys {
            if let Some((receiver, read)) = self.join(key.to_ref(), need) {
                receivers.push(receiver);
                reads.extend(read);
            }
            if reads.len() == job_keys && !is_dense {
                jobs.push(self.job(std::mem::take(&mut reads), Arc::clone(batch_bytes)));
            }
        }
        // A dense batch can have too few reads left for a scan, because other loads have taken its keys.
        if is_dense && Threshold::DenseReadKeys.is_reached(reads.len(), dense_read::KEYS_MIN) {
            jobs.push(self.scanning_job(reads));
        } else if !reads.is_empty() {
            jobs.push(self.job(reads, Arc::clone(batch_bytes)));
        }
        (receivers, jobs)
    }

    /// Whether reads wait for a device. Those of a simulated machine always do.
    pub(super) fn is_slow(&self) -> bool {
        #[cfg(feature = "simulation")]
        if self.loads.is_simulated.load(Relaxed) {
            return true;
        }
        self.readers.is_slow()
    }

    /// Adds a waiter for a key. The first waiter also gets a job, which it must submit. Returns `None` if there is
    /// nothing to wait for.
    pub(in crate::engine::storage) fn join_or_begin(
        &self,
        database: Database,
        key: &[u8],
    ) -> Option<(oneshot::Receiver<()>, Option<Job>)> {
        let key_ref = self.keyspace.locate(database, key);
        let (receiver, read) = self.join(key_ref, Need::REQUIRED)?;
        let job = read.map(|read| self.job(vec![read], Arc::default()));
        Some((receiver, job))
    }

    /// Adds a waiter for a key, and registers a read unless one is running. Returns `None` if the key is in memory.
    fn join(
        &self,
        key_ref: KeyRef<'_>,
        need: Need,
    ) -> Option<(oneshot::Receiver<()>, Option<PendingRead>)> {
        let mut partition = self.keyspace.lock(key_ref.partition);
        let is_required = need.is_required;
        let extent = Extent::take(&mut partition, key_ref, need);
        let known = partition.look_up(key_ref);
        if matches!(known, Residency::Here(_) | Residency::Absent) {
            return None;
        }
        let key = OwnedKey::from(key_ref);
        let is_cold = matches!(known, Residency::Cold);
        let mut all_waiting = self.loads.waiting.lock();
        // Share a running read. It may not cover all that this caller needs, so each waiter checks again afterwards. A
        // key that is still cold always gets a new read, because any running one has lost its placeholder.
        let needs_own_read = is_cold || !all_waiting.contains_key(&key);
        let (waiting, read) = match extent {
            Some(extent) if needs_own_read => {
                let waiting = all_waiting.entry(key).or_default();
                let mut read = self.register_read(&mut partition, key_ref, waiting, extent);
                read.is_required = is_required;
                (waiting, Some(read))
            }
            // Wait for the running read. If there is none, nothing was needed.
            _ => (all_waiting.get_mut(&key)?, None),
        };
        let (sender, receiver) = oneshot::channel();
        waiting.waiters.push(sender);
        Some((receiver, read))
    }

    /// Starts loading a key without waiting. Does nothing if the job queue is full.
    pub fn begin(&self, database: Database, key: &[u8]) {
        if let Some((_, Some(job))) = self.join_or_begin(database, key) {
            // If the queue is full, dropping the job wakes its waiters.
            let _ = self.try_submit(job, Wake::Now);
        }
    }

    /// Loads a cold key on the calling thread, so that the sweep never fills the clients' queue. Of a large collection,
    /// it reads only the header if that suffices. Returns false if the key is not cold. Blocks, but holds no lock.
    pub(in crate::engine::storage) fn load_header(&self, database: Database, key: &[u8]) -> bool {
        let key_ref = self.keyspace.locate(database, key);
        let mut partition = self.keyspace.lock(key_ref.partition);
        if !matches!(partition.look_up(key_ref), Residency::Cold) {
            return false;
        }
        let mut all_waiting = self.loads.waiting.lock();
        let waiting = all_waiting.entry(key_ref.into()).or_default();
        let extent = Extent::Cells(CellsToLoad::new(), serial());
        let read = self.register_read(&mut partition, key_ref, waiting, extent);
        drop(all_waiting);
        drop(partition);
        read.run(self.tree_reader(), &self.readers);
        true
    }

    /// Loads a key on the calling thread, for a caller that cannot release the partition's lock. Blocks. The caller
    /// must check the key again afterwards, because a call that finds a placeholder only removes that.
    pub fn read_in_place(
        &self,
        partition: &mut Partition,
        key_ref: KeyRef<'_>,
    ) -> Result<(), CodecError> {
        let (database, token, key) = (key_ref.database, key_ref.token, key_ref.key);
        // A background read of this key waits for our lock. Without its placeholder, it discards its result.
        if take_placeholder(partition.space_mut(database), token, key) {
            return Ok(());
        }
        let Some(extent) = Extent::take(partition, key_ref, Need::REQUIRED) else {
            return Ok(());
        };
        let result = self
            .loads
            .read(&self.keyspace, self.tree_reader(), key_ref, extent);
        result.install(&self.keyspace, partition.space_mut(database), key_ref)
    }

    fn tree_reader(&self) -> TreeReader<'_> {
        TreeReader {
            tree: &*self.tree,
            name_key: &self.name_key,
        }
    }

    pub(super) fn take_failed_partials(&self) -> Vec<OwnedKey> {
        std::mem::take(&mut self.loads.failed_partials.lock())
    }

    /// Requeues collections that cannot be evicted yet.
    pub(super) fn requeue_failed_partials(&self, mut keys: Vec<OwnedKey>) {
        self.loads.failed_partials.lock().append(&mut keys);
    }

    /// Marks a key as unreadable for a short time. The key must not be in the memtable.
    pub(super) fn mark_unreadable(&self, space: &mut Space, owned: OwnedKey) {
        let marker = unreadable_marker(&owned.key);
        self.keyspace.add_sums(space.load(owned.token, marker));
        self.loads.record_unreadable(&self.keyspace, owned);
    }

    /// Removes old "unreadable" markers, so that the next command on such a key reads the tree again.
    pub(in crate::engine::storage) fn expire_unreadable(&self) {
        let now_s = self.keyspace.use_clock.load(Relaxed);
        while let Some(expired) = self.loads.pop_expired(now_s) {
            let mut partition = self.keyspace.lock(expired.partition);
            let space = partition.space_mut(expired.database);
            let found = space.table.get(expired.token, &expired.key);
            // The marker may have been removed or replaced meanwhile.
            if found.is_some_and(|found| found.record() == record::UNREADABLE)
                && let Some(marker) = space.evict(expired.token, &expired.key)
            {
                self.keyspace.add_sums(marker.sizes);
                // The key is cold again, but the Bloom filter of cold keys may lack it.
                partition.drop_filter();
                self.keyspace.may_be_cold.store(true, Release);
            }
        }
    }

    /// Runs a job on a reader's thread, where it may block. Returns `None` if the job is dropped unfinished.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let job = Box::new(move || {
            // The caller may have stopped waiting.
            let _ = sender.send(job());
        });
        self.submit(job, Wake::Now).await;
        receiver.await.ok()
    }

    /// Queues a job for the reader threads, or gives it back.
    fn try_submit(&self, job: Job, wake: Wake) -> Result<(), mpsc::TrySendError<Job>> {
        #[cfg(feature = "simulation")]
        if self.loads.is_simulated.load(Relaxed) {
            crate::engine::storage::simulated::run_later(
                job,
                self.loads
                    .slowness
                    .of(crate::engine::storage::DiskPart::Reads),
            );
            return Ok(());
        }
        self.readers.try_send(job, wake)
    }

    /// Queues a job, and waits while the queue is full.
    async fn submit(&self, mut job: Job, wake: Wake) {
        loop {
            match self.try_submit(job, wake) {
                Ok(()) => return,
                // Without reader threads, the caller runs the job.
                Err(mpsc::TrySendError::Disconnected(unsent)) => return unsent(),
                Err(mpsc::TrySendError::Full(unsent)) => {
                    job = unsent;
                    crate::env::clock::sleep(Duration::from_millis(1)).await;
                }
            }
        }
    }

    /// Registers a new current read of a key, and inserts a placeholder if the key is cold.
    fn register_read(
        &self,
        partition: &mut Partition,
        key_ref: KeyRef<'_>,
        waiting: &mut Waiting,
        extent: Extent,
    ) -> PendingRead {
        let is_cold = !matches!(extent, Extent::More(..));
        if is_cold {
            let table = &mut partition.space_mut(key_ref.database).table;
            table.insert(key_ref.token, Entry::marker(key_ref.key, entry::LOADING));
        }
        waiting.read_number = self.next_read_number.fetch_add(1, Relaxed);
        PendingRead {
            keyspace: Arc::downgrade(&self.keyspace),
            loads: Arc::clone(&self.loads),
            number: waiting.read_number,
            target: key_ref.into(),
            has_placeholder: is_cold,
            is_required: true,
            extent,
        }
    }

    /// A job that reads these keys. `batch_bytes` counts the bytes of their batch.
    fn job(&self, reads: Vec<PendingRead>, batch_bytes: Arc<AtomicUsize>) -> Job {
        let (tree, name_key) = (Arc::clone(&self.tree), self.name_key);
        let readers = Arc::clone(&self.readers);
        Box::new(move || {
            let reader = TreeReader {
                tree: &*tree,
                name_key: &name_key,
            };
            read_each(reads, reader, &readers, &batch_bytes);
        })
    }

    /// A job that reads a whole batch of neighbouring keys.
    fn scanning_job(&self, reads: Vec<PendingRead>) -> Job {
        let (tree, name_key) = (Arc::clone(&self.tree), self.name_key);
        let readers = Arc::clone(&self.readers);
        Box::new(move || {
            let reader = TreeReader {
                tree: &*tree,
                name_key: &name_key,
            };
            let scan = dense_read::scan(reads, reader, BATCH_BYTES);
            read_each(scan.left, reader, &readers, &scan.bytes.into());
        })
    }
}

/// Reads keys one by one. `batch_bytes` counts the bytes of their batch. Blocks.
fn read_each(
    reads: Vec<PendingRead>,
    reader: TreeReader<'_>,
    readers: &Readers,
    batch_bytes: &AtomicUsize,
) {
    let is_wanted = |it: &PendingRead| {
        it.is_required
            || !Threshold::LoadBatchBytes.is_reached(batch_bytes.load(Relaxed), BATCH_BYTES)
    };
    for read in reads.into_iter().filter(is_wanted) {
        batch_bytes.fetch_add(read.run(reader, readers), Relaxed);
    }
}
