//! The cache thread, which evicts clean (flushed) records from the memtable when the cache is full.
//!
//! It samples a few pages of each memtable, and evicts their least recently used records. An evicted key is *cold*: it
//! enters the partition's filter, and the next command on it loads it again. Between evictions, the thread builds those
//! filters and recounts keys.
//!
//! This file also adds loaded and replayed records to the expiry index.
//!
//! A `Space` is the memtable and the indexes of one database in one partition. The *filter* is a Bloom filter: a key
//! that is in neither it nor the memtable does not exist. A *complete* partition has no cold keys. Memory is *short*
//! when the process is about to reach its limit. A `*_FRACTION` constant is a divisor, so 8 means an eighth.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use smallvec::SmallVec;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::DiskEngine;
use super::disk_limit::DiskLimit;
use super::flush::state::FlushState;
use super::limits::Limits;
use super::load::filter_scan::FilterScan;
use super::load::loader::{Loader, Loads};
use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::cold_filter::Budget;
use crate::engine::keyspace::expiry::cold::next_deadline;
use crate::engine::keyspace::lazy_free::free_collection;
use crate::engine::keyspace::partition::{Partition, Space};
use crate::engine::memory::headroom::memory_limit;
use crate::engine::memory::memory_watch::is_short;
use crate::engine::transaction::Key;
use crate::env::Clock;
use crate::env::clock::sleep;
use crate::env::rng::Sampler;
use crate::record::Collection;
use crate::record::collection::Lack;
use crate::store::table::{Entry, TokenEntry, entry};
use crate::store::tree::Tree;
use crate::types::injected::{Bug, inject};
use crate::types::{Database, PartitionId, Token};

/// Pages of each memtable that are sampled for eviction.
const SAMPLE_PAGES: usize = 4;

/// At least this share of the sampled clean entries is evicted, in percent.
const EVICT_PERCENT: u64 = 20;

/// Partitions that are sampled between two checks of the cache's size.
const SAMPLE_PARTITIONS: usize = 16;

/// Clean records keep this fraction of the cache, however many are dirty. Otherwise a loaded key would be evicted
/// before its command runs.
const CLEAN_FRACTION: u64 = 8;

/// The filters of cold keys take at most this fraction of the cache.
const FILTER_FRACTION: u64 = 2;

/// During a `CacheHold`, the memtable may exceed its usual size by this fraction of the memory. The remaining memory is
/// for the loads in flight and the reply.
const HELD_FRACTION: u64 = 8;

/// By default, the cache has this fraction of the memory. A smaller setting does not lower the ceiling of a hold.
const DEFAULT_CACHE_FRACTION: u64 = 4;

/// The most steps that a command waits for the memtable to shrink to its limit before it holds the cache.
const TURN_STEPS: usize = 200;
const TURN_STEP: Duration = Duration::from_millis(5);

/// No command waits for so small an excess. A tiny cache never gets rid of it, and each holder would wait a second.
const TURN_SLACK_BYTES: u64 = 1 << 20;

/// The least time between two flushes that a shortage of memory starts.
const SHORTAGE_FLUSH_MS: u64 = 500;

/// A key that is about to be evicted.
struct Victim {
    database: Database,
    token: Token,
    key: SmallVec<u8, 32>,
    /// False for an "absent" marker, which the filter of cold keys does not need.
    is_stored: bool,
}

/// Suspends eviction while a command loads more keys than the cache can hold. Otherwise the first key would always be
/// evicted before the last one is loaded.
pub struct CacheHold {
    state: Arc<CacheState>,
    loads: Arc<Loads>,
    /// Makes the next holder wait.
    _turn: OwnedSemaphorePermit,
}

impl std::fmt::Debug for CacheHold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CacheHold").finish_non_exhaustive()
    }
}

impl Drop for CacheHold {
    fn drop(&mut self) {
        // 0 lifts the ceiling.
        self.loads.ceiling_bytes.store(0, Ordering::Relaxed);
        self.state.is_held.store(false, Ordering::Release);
        self.state.wake();
    }
}

/// What the cache thread shares with the workers.
pub(super) struct CacheState {
    /// The mutex with which the thread waits on `signal`.
    park: Mutex<()>,
    signal: Condvar,
    /// Admits one [`CacheHold`] at a time.
    turn: Arc<Semaphore>,
    /// A `CacheHold` has suspended eviction.
    is_held: AtomicBool,
    /// Cache warming has finished.
    pub(super) warmed: AtomicBool,
}

impl CacheState {
    pub(super) fn new(warmed: bool) -> Self {
        Self {
            park: Mutex::new(()),
            signal: Condvar::new(),
            turn: Arc::new(Semaphore::new(1)),
            is_held: AtomicBool::new(false),
            warmed: AtomicBool::new(warmed),
        }
    }

    pub(super) fn wake(&self) {
        self.signal.notify_all();
    }
}

/// The memtable as a cache of the LSM tree: fills it after a start, keeps it within its limit, and builds the filters
/// of the keys that it lacks.
#[derive(Clone, Copy)]
pub struct Cache<'e> {
    pub(super) state: &'e Arc<CacheState>,
    pub(super) keyspace: &'e Keyspace,
    pub(super) clock: &'e Clock,
    pub(super) tree: &'e dyn Tree,
    pub(super) limits: &'e Limits,
    pub(super) loader: &'e Loader,
    pub(super) flushes: &'e FlushState,
    pub(super) disk_limit: &'e DiskLimit,
    pub(super) stopping: &'e AtomicBool,
}

impl Cache<'_> {
    /// Suspends eviction for one command at a time. The memtable gets time to shrink between holders, so it exceeds its
    /// limit by at most one command's keys. Returns `None` if the node is stopping.
    pub async fn hold(self) -> Option<CacheHold> {
        self.hold_by(None).await
    }

    /// With a `deadline`, it returns `None` if another command still holds the cache then. Nothing is evicted for as
    /// long as that lasts, so the caller can go on.
    pub async fn hold_by(self, deadline: Option<Instant>) -> Option<CacheHold> {
        let left = || deadline.map(|it| it.saturating_duration_since(self.clock.now()));
        let turn = Arc::clone(&self.state.turn).acquire_owned();
        let turn = match left() {
            Some(left) => tokio::time::timeout(left, turn).await.ok()?.ok()?,
            None => turn.await.ok()?,
        };
        for _ in 0..TURN_STEPS {
            if self.excess() <= TURN_SLACK_BYTES || left() == Some(Duration::ZERO) {
                break;
            }
            sleep(TURN_STEP).await;
        }
        // Nothing is evicted during the hold, so loads are refused above a ceiling. See `HELD_FRACTION`.
        let in_use = self.limits.cache_bytes().max(self.keyspace.dirty_bytes());
        let usual = in_use.max(memory_limit() / DEFAULT_CACHE_FRACTION);
        let ceiling = usual.saturating_add(memory_limit() / HELD_FRACTION);
        let loads = &self.loader.loads;
        loads.ceiling_bytes.store(ceiling, Ordering::Relaxed);
        self.state.is_held.store(true, Ordering::Release);
        Some(CacheHold {
            state: Arc::clone(self.state),
            loads: Arc::clone(loads),
            _turn: turn,
        })
    }

    /// Requests a flush if memory is short and no flush is running (epoch 0). A collection that keeps growing is always
    /// dirty. It can be evicted only once its writes are refused and it is flushed.
    fn flush_if_short(&self) {
        if is_short()
            && self.keyspace.dirty_bytes() > 0
            && self.flushes.epoch.load(Ordering::Acquire) == 0
            && self.clock.wall().0.abs_diff(self.flushes.last_drain().0) >= SHORTAGE_FLUSH_MS
        {
            self.flushes.flush_soon();
        }
    }

    pub(super) fn filter_budget(&self) -> Budget<'_> {
        Budget {
            used: &self.keyspace.sums.filter_bytes,
            limit: self.limits.cache_bytes() / FILTER_FRACTION,
        }
    }

    /// The bytes of clean records that should be evicted.
    fn excess(&self) -> u64 {
        let filters = self.keyspace.sums.filter_bytes.load(Ordering::Relaxed);
        let least = self.keyspace.dirty_bytes() + self.limits.cache_bytes() / CLEAN_FRACTION;
        // The memtable normally keeps what the filters leave of the cache. In a shortage, it keeps only the minimum.
        let kept = if is_short() {
            least
        } else {
            self.limits.cache_bytes().saturating_sub(filters).max(least)
        };
        self.table_bytes().saturating_sub(kept)
    }

    fn table_bytes(&self) -> u64 {
        let bytes = self.keyspace.sums.table_bytes.load(Ordering::Relaxed);
        bytes.max(0) as u64
    }

    pub(super) fn is_full(&self) -> bool {
        self.table_bytes() > self.limits.cache_bytes()
    }

    /// The pause before the next size check. It is short if loads of cold keys can fill the cache. Otherwise only
    /// writes do, at up to a megabyte per millisecond, so it has a millisecond for each free megabyte.
    fn rest(&self) -> Duration {
        let room = self.limits.cache_bytes().saturating_sub(self.table_bytes());
        let is_cold = self.keyspace.may_be_cold.load(Ordering::Acquire);
        let fill_ms = (room >> 20).clamp(20, 250);
        Duration::from_millis(if is_cold { 20 } else { fill_ms })
    }

    /// Evicts from some partitions. Returns false if no eviction is needed or possible.
    fn evict_some(&self, sampler: &mut Sampler) -> bool {
        if self.excess() == 0 || self.state.is_held.load(Ordering::Acquire) {
            return false;
        }
        let count = usize::from(self.keyspace.partition_count());
        // With few partitions, try each several times, because one sample may have only dirty records.
        (0..SAMPLE_PARTITIONS.div_ceil(count)).any(|_| self.evict_from_some(count, sampler))
    }

    /// Evicts from up to `SAMPLE_PARTITIONS` of the `count` partitions, from a random one on. Returns whether any key
    /// went.
    fn evict_from_some(&self, count: usize, sampler: &mut Sampler) -> bool {
        let first = sampler.below(count);
        // Empty partitions do not count, because a repair fills a few at a time and leaves the others empty.
        let evicted = (first..first + count).filter_map(|number| {
            let mut partition = self.keyspace.lock(PartitionId((number % count) as u16));
            let is_used = partition.spaces().any(|(_, it)| !it.table.is_empty());
            is_used.then(|| self.evict_from(&mut partition, sampler))
        });
        evicted.take(SAMPLE_PARTITIONS).sum::<usize>() > 0
    }

    /// Evicts from a locked partition, and returns the number of evicted keys.
    pub(super) fn evict_from(&self, partition: &mut Partition, sampler: &mut Sampler) -> usize {
        if partition.given_up.is_some() {
            // The node has released this partition. The tree still has its stale records, which a reload would find.
            return 0;
        }
        let victims = self.choose_victims(partition, sampler);
        if victims.is_empty() {
            return 0;
        }
        partition.begin_eviction();
        // The next holder of the lock must look for a missing key in the tree.
        self.keyspace.may_be_cold.store(true, Ordering::Release);
        let (keys, budget) = (partition.keys(), self.filter_budget());
        let is_observed = self.keyspace.events.is_on() || self.keyspace.tracking.is_on();
        let (mut gone, now) = (0, self.clock.wall());
        for victim in victims {
            let (database, token) = (victim.database, victim.token);
            let is_stored = victim.is_stored;
            inject!(Bug::FilterMissesEvictions, is_stored = false);
            // The key enters the filter under the same lock as it leaves the memtable, so it never looks absent.
            if is_stored {
                partition.cold.add(database, token, keys, budget);
            }
            let space = partition.space_mut(database);
            // Keyspace notifications and client tracking must learn of the expiry even while the key is cold.
            if is_observed && let Some(deadline) = next_deadline(space, token, &victim.key) {
                let key = Key::new(database, &victim.key);
                self.keyspace.cold_deadlines.add(key, deadline, now);
            }
            space.hide_before_eviction(self.keyspace, token, &victim.key, now);
            gone += usize::from(self.evict_key(space, token, &victim.key));
            debug_assert!(
                !is_stored || !(partition.complete || partition.cold.excludes(database, token)),
                "invariant 7: an evicted key does not look absent"
            );
        }
        for (_, space) in partition.spaces_mut() {
            space.table.shrink();
        }
        gone
    }

    /// The least recently used clean entries of some pages.
    fn choose_victims(&self, partition: &Partition, sampler: &mut Sampler) -> Vec<Victim> {
        let epoch = self.flushes.epoch.load(Ordering::Acquire);
        let now = self.keyspace.use_now();
        // The candidates, each with its rank first.
        let mut clean: Vec<(u32, Database, &TokenEntry)> = Vec::new();
        for (database, space) in partition.spaces() {
            let first = sampler.below(space.table.sampled_pages());
            let pages = first..first + space.table.sampled_pages().min(SAMPLE_PAGES);
            for slot in pages.flat_map(|page| space.table.sample_page(page as u64)) {
                let found = &slot.entry;
                // `standing_for` finds the large collection that an entry refers to.
                let pins = |it: &Collection| Self::is_pinned(database, it);
                let must_stay =
                    || found.is(entry::COLLECTION) && space.standing_for(found).is_some_and(pins);
                if is_evictable(found, epoch) && !must_stay() {
                    clean.push((now.idle_rank(found), database, slot));
                }
            }
        }
        // Evict the same share of the sample as must go of all clean records. After a flush, that may be most of them.
        let clean_bytes = self
            .table_bytes()
            .saturating_sub(self.keyspace.dirty_bytes());
        let percent = (self.excess() * 100 / clean_bytes.max(1)).clamp(EVICT_PERCENT, 100);
        let count = (clean.len() * percent as usize).div_ceil(100);
        if count < clean.len() {
            // Move the `count` longest idle entries to the front.
            clean.select_nth_unstable_by_key(count, |(idle, ..)| std::cmp::Reverse(*idle));
        }
        let victims = clean.into_iter().take(count);
        let victims = victims.map(|(_, database, slot)| Victim {
            database,
            token: slot.token,
            key: slot.entry.key().into(),
            is_stored: !slot.entry.is(entry::ABSENT),
        });
        victims.collect()
    }

    /// Whether a collection must stay in memory although it is clean. There are two cases:
    ///
    /// - An incremental delete (a sieve) is running, and each eviction would restart it.
    /// - It is the partition's ledger. Expiry and eviction look up the prepared keys there, and a write of a long
    ///   string may have to save the old value there. None of them can wait for the disk. A ledger without intents
    ///   stays too, because a replica would merge the next intent without loading the rest.
    fn is_pinned(database: Database, collection: &Collection) -> bool {
        collection.has_sieve() || database == Database::INTERNAL
    }

    /// Removes a clean key from the memtable. Returns false if it was not there.
    pub(super) fn evict_key(&self, space: &mut Space, token: Token, key: &[u8]) -> bool {
        let Some(gone) = space.evict(token, key) else {
            return false;
        };
        assert!(
            !gone.entry.is(entry::DIRTY | entry::LOADING),
            "invariant 5: only a clean record is evicted"
        );
        // Eviction at the disk limit ranks keys by their last use, which the LSM tree does not store.
        self.disk_limit
            .remember_use(token, &gone.entry, self.limits.cache_bytes());
        if let Some(collection) = gone.collection {
            free_collection(collection);
            // A command's request to load all of it is now redundant, because that is the default for a cold key.
            if space.wanted.get(key) == Some(&Lack::All) {
                space.wanted.remove(key);
            }
        }
        self.keyspace.add_sums(gone.sizes);
        let evictions = &self.keyspace.sums.cache_evictions;
        evictions.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Returns a predicate for entries whose current state is in the LSM tree. The caller holds their partition's lock.
    pub fn flushed_test(&self) -> impl Fn(&Entry) -> bool + use<> {
        let epoch = self.flushes.epoch.load(Ordering::Acquire);
        move |found| is_evictable(found, epoch)
    }
}

impl DiskEngine {
    /// The cache thread: warms the memtable, then keeps it within its limit until the node stops.
    pub(super) fn run_cache_thread(&self) {
        let (mut sampler, mut scan) = (Sampler::from_system(), None);
        self.cache().warm();
        self.cache_state.warmed.store(true, Ordering::Release);
        let mut park = self.cache_state.park.lock();
        while !self.stopping.load(Ordering::Acquire) {
            if !self.tend_cache(&mut sampler, &mut scan) {
                self.cache_state
                    .signal
                    .wait_for(&mut park, self.cache().rest());
            }
        }
    }

    /// One step of the cache thread. Returns false if there was nothing to do.
    pub(super) fn tend_cache(&self, sampler: &mut Sampler, scan: &mut Option<FilterScan>) -> bool {
        self.loader.expire_unreadable();
        self.cache().evict_failed_partials();
        self.cache().flush_if_short();
        let has_counted = self.recount_some();
        // Eviction has priority over building a filter.
        self.cache().evict_some(sampler) || self.cache().scan_filter(scan) || has_counted
    }
}

/// Whether the LSM tree has the entry's current state. `epoch` identifies the running flush, or is 0. The entries that
/// it has collected are no longer dirty, but are not in the tree yet.
pub(super) fn is_evictable(found: &Entry, epoch: u8) -> bool {
    let is_in_tree = epoch == 0 || found.epoch() != epoch;
    inject!(Bug::EvictsDuringFlush, is_in_tree = true);
    !found.is(entry::DIRTY | entry::LOADING) && is_in_tree
}
