//! Loads cold keys on background threads, with one read per key however many commands wait for it.
//!
//! While a key is read, the memtable holds a pinned placeholder. Every command on the key waits for it, so the key
//! cannot be written, flushed and evicted during the read (counterexample G6).
//!
//! After a read error, the key is marked unreadable for a short time. Commands on it fail, and the commands queued
//! behind them proceed.
//!
//! Large collections are loaded in part (`partial_load`). A command that needs more elements waits as for a cold key,
//! while other commands use the loaded ones.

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
use super::point_read::{Reading, take_placeholder, unreadable};
use super::readers::Readers;
use crate::node::keyspace::collection::slab::serial;
use crate::node::keyspace::partition::{Cells, Known, Partition, Space};
use crate::node::keyspace::{Keyspace, Place};
use crate::record::collection::Lack;
use crate::record::{self, CodecError};
use crate::store::table::{Entry, entry};
use crate::store::tree::Tree;
use crate::types::{Database, PartitionId, Token};

/// Once a batch has loaded this much, it skips the keys that no command waits for yet.
pub(super) const BATCH_BYTES: usize = 4 << 20;

/// Seconds before an unreadable key may be read again.
const UNREADABLE_S: u32 = 1;

pub(in crate::node::storage) type Job = Box<dyn FnOnce() + Send>;

/// Identifies a key among those being read. The token decides nearly every comparison.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node::storage) struct Name {
    token: Token,
    pub(super) database: Database,
    pub(super) key: SmallVec<[u8; 32]>,
}

impl Name {
    fn of((place, database, key): Named<'_>) -> Self {
        Self {
            token: place.token,
            database,
            key: SmallVec::from_slice(key),
        }
    }
}

/// A key that is being read.
#[derive(Default)]
pub(in crate::node::storage) struct Waiting {
    /// The number of the current read. An earlier read has lost its placeholder, so its result may be stale.
    pub(super) reading: u64,
    pub(in crate::node::storage) waiters: SmallVec<[oneshot::Sender<()>; 1]>,
}

/// A key that could not be read, and the second at which it was tried.
type Unreadable = (u32, Place, Database, Vec<u8>);

/// The pause between retries on a collection with unreadable cells, until it is evicted.
pub(super) const READ_ERROR_PAUSE: Duration = Duration::from_millis(10);

/// The state that all loads share.
#[derive(Default)]
pub(in crate::node::storage) struct Loads {
    /// The waiters for each key. This lock is taken after the partition's.
    pub(in crate::node::storage) waiting: Mutex<BTreeMap<Name, Waiting>>,
    pub(in crate::node::storage) unreadable: Mutex<VecDeque<Unreadable>>,
    /// Partly loaded collections whose remaining cells are unreadable.
    pub(super) flawed: Mutex<Vec<FailedPartial>>,
    /// Partitions whose filter of cold keys is due to be built.
    pub(super) scans: Mutex<VecDeque<PartitionId>>,
    /// While a command holds the cache, the size of the memtable above which loads are refused. Otherwise 0.
    pub(in crate::node::storage) ceiling_bytes: AtomicU64,
    /// Jobs run as tasks of a simulated machine.
    #[cfg(feature = "simulation")]
    pub(in crate::node::storage) is_simulated: std::sync::atomic::AtomicBool,
}

impl Loads {
    /// Whether a cold key of this locked partition is being read.
    pub(super) fn has_placeholder_in(&self, partition: &Partition) -> bool {
        let is_loading = |it: &Name| {
            matches!(
                partition.look(it.database, it.token, &it.key),
                Known::Loading
            )
        };
        self.waiting.lock().keys().any(is_loading)
    }
}

/// A partly loaded collection that must be evicted because of a read error.
pub(in crate::node::storage) type FailedPartial = (Place, Database, Vec<u8>);

/// How much of a key to read.
pub(in crate::node::storage) enum Extent {
    /// All of it.
    Whole,
    /// Only these cells, if it is a large collection, and the serial number of this load.
    Cells(Cells, u64),
    /// More cells of a partly loaded collection.
    More(PartialTarget, Lack),
}

impl Extent {
    /// Combines what the last command needed of a key with what the batch needs. Returns `None` if nothing is needed or
    /// the key is already being read.
    fn take(
        partition: &mut Partition,
        (place, database, key): Named<'_>,
        mut need: Need,
    ) -> Option<Self> {
        let mut wanted = partition.space_mut(database).wanted.remove(key);
        match &mut wanted {
            Some(Lack::Cells(cells)) => cells.append(&mut need.cells),
            None if !need.is_required => wanted = Some(Lack::Cells(need.cells)),
            _ => {}
        }
        Some(match (partition.look(database, place.token, key), wanted) {
            (Known::Partly(part), wanted) => Self::More(PartialTarget::of(part), wanted?),
            (Known::Cold, Some(Lack::Cells(cells))) => Self::Cells(cells, serial()),
            (Known::Cold, None | Some(Lack::All)) => Self::Whole,
            // It was evicted meanwhile. The command requests its range again once the header is loaded.
            (Known::Cold, Some(_)) => Self::Cells(Cells::new(), serial()),
            (Known::Here(_) | Known::Absent | Known::Loading, _) => return None,
        })
    }
}

/// A key, and where it lives.
pub(in crate::node::storage) type Named<'k> = (Place, Database, &'k [u8]);

/// Turns loads into jobs for the reader threads.
pub(in crate::node::storage) struct Loader {
    readers: Arc<Readers>,
    pub(in crate::node::storage) loads: Arc<Loads>,
    tree: Arc<dyn Tree>,
    name_key: [u8; 16],
    /// The number of reads started.
    readings: AtomicU64,
}

impl Drop for Loader {
    fn drop(&mut self) {
        self.readers.close();
    }
}

impl Loader {
    pub(in crate::node::storage) fn start(
        tree: Arc<dyn Tree>,
        name_key: [u8; 16],
        threads: bool,
    ) -> std::io::Result<Self> {
        Ok(Self {
            readers: Readers::start(threads)?,
            loads: Arc::default(),
            tree,
            name_key,
            readings: AtomicU64::new(0),
        })
    }

    /// Waits until the keys of a batch have been read.
    pub(in crate::node::storage) async fn load_batch(
        &self,
        keyspace: &Arc<Keyspace>,
        batch: LoadBatch<'_>,
    ) {
        let (mut receivers, mut readings) = (Vec::new(), Vec::new());
        let loaded = Arc::default();
        let (is_dense, job_keys) = (batch.is_dense(), self.readers.job_keys());
        for (place, database, key, need) in batch.into_keys() {
            if let Some((receiver, reading)) = self.join(keyspace, (place, database, &key), need) {
                receivers.push(receiver);
                readings.extend(reading);
            }
            if readings.len() == job_keys && !is_dense {
                let job = self.job(std::mem::take(&mut readings), Arc::clone(&loaded));
                self.submit(job).await;
            }
        }
        if is_dense && readings.len() >= dense_read::KEYS_MIN {
            self.submit(self.scanning_job(readings)).await;
        } else if !readings.is_empty() {
            self.submit(self.job(readings, loaded)).await;
        }
        // Wait for the last key first, so that this task is not woken for each key.
        for receiver in receivers.into_iter().rev() {
            // This fails only if the reader threads have stopped with the node.
            let _ = receiver.await;
        }
    }

    /// Adds a waiter for a key. The first waiter also gets a job, which it must submit. Returns `None` if there is
    /// nothing to wait for.
    pub(in crate::node::storage) fn join_or_begin(
        &self,
        keyspace: &Arc<Keyspace>,
        database: Database,
        key: &[u8],
    ) -> Option<(oneshot::Receiver<()>, Option<Job>)> {
        let of = (keyspace.place(key), database, key);
        let (receiver, reading) = self.join(keyspace, of, Need::REQUIRED)?;
        let job = reading.map(|reading| self.job(vec![reading], Arc::default()));
        Some((receiver, job))
    }

    fn join(
        &self,
        keyspace: &Arc<Keyspace>,
        of @ (place, database, key): Named<'_>,
        need: Need,
    ) -> Option<(oneshot::Receiver<()>, Option<Reading>)> {
        let mut partition = keyspace.lock(place.partition);
        let is_required = need.is_required;
        let extent = Extent::take(&mut partition, of, need);
        let known = partition.look(database, place.token, key);
        if matches!(known, Known::Here(_) | Known::Absent) {
            return None;
        }
        let (name, is_cold) = (Name::of(of), matches!(known, Known::Cold));
        let mut waiting = self.loads.waiting.lock();
        // A running read may not cover all that this caller needs, so each waiter checks again afterwards.
        let (one, reading) = match extent.filter(|_| is_cold || !waiting.contains_key(&name)) {
            Some(extent) => {
                let one = waiting.entry(name).or_default();
                let mut reading = self.reading(keyspace, &mut partition, (of, one), extent);
                reading.is_required = is_required;
                (one, Some(reading))
            }
            None => (waiting.get_mut(&name)?, None),
        };
        let (sender, receiver) = oneshot::channel();
        one.waiters.push(sender);
        Some((receiver, reading))
    }

    /// Starts loading a key without waiting. Does nothing if the job queue is full.
    pub(in crate::node::storage) fn begin(
        &self,
        keyspace: &Arc<Keyspace>,
        database: Database,
        key: &[u8],
    ) {
        if let Some((_, Some(job))) = self.join_or_begin(keyspace, database, key) {
            // If the queue is full, dropping the job wakes its waiters.
            let _ = self.try_submit(job);
        }
    }

    /// Loads a cold key on the calling thread, so that the sweep never fills the clients' queue. Of a large collection,
    /// it reads only the header if that suffices. Returns false if the key is not cold. Blocks, but holds no lock.
    pub(in crate::node::storage) fn load_head(
        &self,
        keyspace: &Arc<Keyspace>,
        database: Database,
        key: &[u8],
    ) -> bool {
        let of @ (place, ..) = (keyspace.place(key), database, key);
        let mut partition = keyspace.lock(place.partition);
        if !matches!(partition.look(database, place.token, key), Known::Cold) {
            return false;
        }
        let mut waiting = self.loads.waiting.lock();
        let one = waiting.entry(Name::of(of)).or_default();
        let extent = Extent::Cells(Cells::new(), serial());
        let reading = self.reading(keyspace, &mut partition, (of, one), extent);
        drop(waiting);
        drop(partition);
        reading.read(&*self.tree, &self.name_key);
        true
    }

    /// Loads a key on the calling thread, under its partition's lock. Blocks.
    pub(in crate::node::storage) fn read_in_place(
        &self,
        keyspace: &Keyspace,
        partition: &mut Partition,
        of: Named<'_>,
    ) -> Result<(), CodecError> {
        let (place, database, key) = of;
        // A background read of this key waits for our lock. Without its placeholder, it discards its result.
        if take_placeholder(partition.space_mut(database), place.token, key) {
            return Ok(());
        }
        let Some(extent) = Extent::take(partition, of, Need::REQUIRED) else {
            return Ok(());
        };
        let read = self
            .loads
            .read(keyspace, (&*self.tree, &self.name_key), of, extent);
        read.put(keyspace, partition.space_mut(database), of)
    }

    pub(super) fn take_unreadable(&self) -> Vec<FailedPartial> {
        std::mem::take(&mut self.loads.flawed.lock())
    }

    /// Requeues collections that cannot be evicted yet.
    pub(super) fn requeue_unreadable(&self, mut flawed: Vec<FailedPartial>) {
        self.loads.flawed.lock().append(&mut flawed);
    }

    /// Marks a key as unreadable for a short time. The key must not be in the memtable.
    pub(super) fn refuse(
        &self,
        keyspace: &Keyspace,
        space: &mut Space,
        (at, of, key): FailedPartial,
    ) {
        let entry = unreadable(&key);
        keyspace.add_sums(entry.bytes() as isize, 0);
        space.table.insert(at.token, entry);
        let now = keyspace.use_clock.load(Relaxed);
        self.loads.unreadable.lock().push_back((now, at, of, key));
    }

    /// Removes old "unreadable" markers, so that the next command on such a key reads the tree again.
    pub(in crate::node::storage) fn ask_again(&self, keyspace: &Keyspace) {
        let now = keyspace.use_clock.load(Relaxed);
        loop {
            let (place, database, key) = {
                let mut unreadable = self.loads.unreadable.lock();
                let is_due = |(at, ..): &Unreadable| now.wrapping_sub(*at) > UNREADABLE_S;
                match unreadable.pop_front_if(|one| is_due(one)) {
                    Some((_, place, database, key)) => (place, database, key),
                    None => return,
                }
            };
            let mut partition = keyspace.lock(place.partition);
            let table = &mut partition.space_mut(database).table;
            let found = table.get(place.token, &key);
            if found.is_some_and(|found| found.record() == record::UNREADABLE)
                && let Some(gone) = table.remove(place.token, &key)
            {
                keyspace.add_sums(-(gone.bytes() as isize), 0);
                partition.drop_filter();
                keyspace.may_be_cold.store(true, Release);
            }
        }
    }

    /// Runs a job on a reader's thread.
    pub(in crate::node::storage) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        self.submit(Box::new(move || {
            // The caller may have stopped waiting.
            let _ = sender.send(job());
        }))
        .await;
        receiver.await.ok()
    }

    fn try_submit(&self, job: Job) -> Result<(), mpsc::TrySendError<Job>> {
        #[cfg(feature = "simulation")]
        if self.loads.is_simulated.load(Relaxed) {
            crate::node::storage::simulated::run_later(job);
            return Ok(());
        }
        self.readers.try_send(job)
    }

    async fn submit(&self, mut job: Job) {
        loop {
            match self.try_submit(job) {
                Ok(()) => return,
                // Without reader threads, the caller runs the job.
                Err(mpsc::TrySendError::Disconnected(back)) => return back(),
                Err(mpsc::TrySendError::Full(back)) => {
                    job = back;
                    crate::env::clock::sleep(Duration::from_millis(1)).await;
                }
            }
        }
    }

    /// Registers a new current read of a key, and inserts a placeholder if the key is cold.
    fn reading(
        &self,
        keyspace: &Arc<Keyspace>,
        partition: &mut Partition,
        ((place, database, key), waiting): (Named<'_>, &mut Waiting),
        extent: Extent,
    ) -> Reading {
        let is_here = matches!(extent, Extent::More(..));
        if !is_here {
            let table = &mut partition.space_mut(database).table;
            table.insert(place.token, Entry::marker(key, entry::LOADING));
        }
        waiting.reading = self.readings.fetch_add(1, Relaxed);
        Reading {
            keyspace: Arc::downgrade(keyspace),
            loads: Arc::clone(&self.loads),
            number: waiting.reading,
            place,
            name: Name::of((place, database, key)),
            ended: is_here,
            is_required: true,
            extent,
        }
    }

    /// A job that reads these keys. `loaded` counts the bytes of their batch.
    fn job(&self, readings: Vec<Reading>, loaded: Arc<AtomicUsize>) -> Job {
        let (tree, name_key) = (Arc::clone(&self.tree), self.name_key);
        let readers = Arc::clone(&self.readers);
        Box::new(move || {
            readers.measure(readings.len(), || {
                read_each(readings, (&*tree, &name_key), &loaded)
            });
        })
    }

    /// A job that reads a whole batch of neighbouring keys.
    fn scanning_job(&self, readings: Vec<Reading>) -> Job {
        let (tree, name_key) = (Arc::clone(&self.tree), self.name_key);
        Box::new(move || {
            let scan = dense_read::scan(readings, &*tree, &name_key, BATCH_BYTES);
            read_each(scan.left, (&*tree, &name_key), &scan.bytes.into());
        })
    }
}

/// Reads keys one by one, and returns their bytes. `loaded` counts those of their batch. Blocks.
fn read_each(
    readings: Vec<Reading>,
    (tree, name_key): (&dyn Tree, &[u8; 16]),
    loaded: &AtomicUsize,
) -> usize {
    let is_wanted = |it: &Reading| it.is_required || loaded.load(Relaxed) < BATCH_BYTES;
    let mut total = 0;
    for reading in readings.into_iter().filter(is_wanted) {
        let bytes = reading.read(tree, name_key);
        loaded.fetch_add(bytes, Relaxed);
        total += bytes;
    }
    total
}
