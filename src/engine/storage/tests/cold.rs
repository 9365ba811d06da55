//! Tests of races with a load from disk (counterexamples F15 and G6).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::config::Config;
use crate::engine::Wanted;
use crate::engine::keyspace::eviction::victims::EvictionPolicy;
use crate::env::rng::Sampler;
use crate::node::Node;
use crate::protocol::partition_sync::RecordRange;
use crate::record::Kind;
use crate::store::table::entry;

/// A store with `keys` cold keys in one partition.
fn cold_store(directory: &Path, keys: usize) -> Store {
    let store = Store::open(&config(directory));
    for i in 0..keys {
        store.set(&format!("{{tag}}{i}"), "old");
    }
    store.drain();
    store.stop();
    let mut cold = config(directory);
    cold.cache_bytes = 0; // Nothing stays, nothing is warmed.
    Store::open(&cold)
}

impl Store {
    /// Whether the key has a load's placeholder.
    fn is_loading(&self, key: &str) -> bool {
        let place = self.keyspace.place(key.as_bytes());
        let partition = self.keyspace.lock(place.partition);
        let space = partition.space(Database(0));
        let found = space.and_then(|space| space.table.get(place.token, key.as_bytes()));
        found.is_some_and(|found| found.is(entry::LOADING))
    }

    fn is_resident(&self, key: &str) -> bool {
        let mut write_batch = self.keyspace.write_batch(true);
        let now = self.clock.wall();
        let mut locked = Locked::new(&self.keyspace, Database(0), now, &mut write_batch);
        locked.locks.lock_one(key.as_bytes());
        !locked.loads().request_whole(key.as_bytes()).is_pending()
    }

    /// Evicts the only key of a partition, as the store's first eviction. Returns `may_be_cold` as it is before the
    /// partition is unlocked.
    fn evict_first(&self, key: &str) -> bool {
        // Wait for warming, which clears `may_be_cold` when it ends.
        self.disk.await_warm_up();
        let may_be_cold = &self.keyspace.may_be_cold;
        assert!(!may_be_cold.load(Ordering::Acquire));
        let place = self.keyspace.place(key.as_bytes());
        let mut partition = self.keyspace.lock(place.partition);
        let mut sampler = Sampler::seeded(1);
        assert_eq!(
            self.disk.cache().evict_from(&mut partition, &mut sampler),
            1
        );
        may_be_cold.load(Ordering::Acquire)
    }
}

impl DiskEngine {
    pub fn await_warm_up(&self) {
        while !self.cache_state.warmed.load(Ordering::Acquire) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Regression: the cache took the access field of an LFU policy for a time, and evicted the latest keys first.
#[test]
fn under_lfu_the_cache_evicts_idle_and_rare_keys_first() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.disk.await_warm_up();
    store
        .keyspace
        .eviction
        .set_policy(EvictionPolicy::AllKeysLfu);
    let keys = [
        ("{tag}idle", 0, 3),
        ("{tag}rare", 600, 0),
        ("{tag}frequent", 600, 3),
    ];
    for (key, now_s, reads) in keys {
        store.keyspace.use_clock.store(now_s, Ordering::Relaxed);
        store.set(key, "v");
        (0..reads).for_each(|_| drop(store.get(key)));
    }
    store.drain();
    let (place, mut sampler) = (store.keyspace.place(b"{tag}"), Sampler::seeded(1));
    for (key, ..) in keys {
        let mut partition = store.keyspace.lock(place.partition);
        assert_eq!(
            store.disk.cache().evict_from(&mut partition, &mut sampler),
            1
        );
        drop(partition);
        assert!(!store.is_resident(key), "{key}");
    }
    store.stop();
}

/// F15: a load under the lock would block the partition.
#[test]
fn f15_a_load_does_not_block_its_partition() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 2);
    let begun = store.disk.loader.join_or_begin(Database(0), b"{tag}0");
    let (mut arrived, job) = begun.expect("it is not here");
    let job = job.expect("whoever comes first reads");
    // The read is still pending. Other keys, cold or new, do not wait for it.
    assert_eq!(store.get("{tag}1").as_deref(), Some("old"));
    store.set("{tag}1", "new");
    store.set("{tag}fresh", "new");
    assert!(store.delete("{tag}fresh"));
    assert_eq!(store.keyspace.count(Database(0)), 2);
    assert!(arrived.try_recv().is_err() && store.is_loading("{tag}0"));
    job();
    assert!(arrived.try_recv().is_ok(), "whoever waited is woken");
    assert_eq!(store.get("{tag}0").as_deref(), Some("old"));
    store.stop();
}

/// F15: a command that waited for a load must see the key's state at the time it gets the lock, which may differ from
/// what was read.
#[test]
fn f15_a_command_rechecks_its_key_after_a_load() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 1);
    let join = || {
        let loader = &store.disk.loader;
        loader.join_or_begin(Database(0), b"{tag}0")
    };
    let (_, job) = join().expect("it is not here");
    let (_, second) = join().expect("it is being read");
    assert!(second.is_none(), "one read a key, however many wait");
    job.expect("the first reads")();
    // One waiter deletes the key. The other must not see the loaded value.
    assert!(store.delete("{tag}0"));
    assert_eq!(store.get("{tag}0"), None);
    store.drain();
    assert_eq!(store.get("{tag}0"), None);
    store.stop();
}

/// Otherwise a command whose keys exceed the cache would retry forever.
#[test]
fn a_cache_hold_suspends_eviction() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 50);
    let keys: Vec<String> = (0..50).map(|i| format!("{{tag}}{i}")).collect();
    let here = || keys.iter().filter(|key| store.is_resident(key)).count();
    let disk = &store.disk;
    let hold = store
        .runtime
        .block_on(disk.cache().hold())
        .expect("its turn");
    // Let an eviction that has already started finish.
    std::thread::sleep(Duration::from_millis(50));
    for key in &keys {
        let load = disk.loader.load(Database(0), key.as_bytes());
        store.runtime.block_on(load);
    }
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(here(), 50, "the cache has no room at all, and keeps them");
    // A second hold must wait.
    let second =
        async { tokio::time::timeout(Duration::from_millis(50), disk.cache().hold()).await };
    assert!(store.runtime.block_on(second).is_err());
    drop(hold);
    for _ in 0..1_000 {
        if here() == 0 {
            break;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(here(), 0, "afterwards the bound holds again");
    assert!(store.runtime.block_on(disk.cache().hold()).is_some());
    store.stop();
}

/// G6: a reader reads K from the tree. Meanwhile a writer loads and changes K, which is then flushed and evicted. The
/// reader installs its stale value, and an acknowledged write is lost. The placeholder prevents this, because all other
/// commands wait for it.
#[test]
fn g6_a_loading_key_cannot_be_written_or_evicted() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 1);
    let key = "{tag}0";
    let join = || {
        let loader = &store.disk.loader;
        loader.join_or_begin(Database(0), key.as_bytes())
    };
    let (_, job) = join().expect("it is not here");
    assert!(!store.is_resident(key), "a writer must wait");
    assert!(
        join().expect("it is being read").1.is_none(),
        "and reads no other version"
    );
    // Neither a flush nor eviction removes the placeholder.
    store.set("{tag}other", "v");
    store.drain();
    std::thread::sleep(Duration::from_millis(100));
    assert!(store.is_loading(key));
    job.expect("the first reads")();
    store.set(key, "new");
    store.drain();
    assert_eq!(store.get(key).as_deref(), Some("new"));
    store.stop();
}

/// FLUSHALL removes the placeholder, so the read's result is stale.
#[test]
fn g6_a_read_overtaken_by_flushall_installs_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 1);
    let key = "{tag}0";
    let loader = &store.disk.loader;
    let begun = loader.join_or_begin(Database(0), key.as_bytes());
    let (_, job) = begun.expect("it is not here");
    let mut write_batch = store.keyspace.write_batch(true);
    let now = store.clock.wall();
    let mut locked = Locked::new(&store.keyspace, Database(0), now, &mut write_batch);
    locked.flush(&[Database(0)], true);
    store.disk.log_flush(&[Database(0)], &[]).expect("logged");
    drop(locked);
    store.keyspace.add_sums(write_batch.sizes);
    store.set(key, "after");
    job.expect("the first reads")();
    assert_eq!(store.get(key).as_deref(), Some("after"));
    assert_eq!(store.keyspace.count(Database(0)), 1);
    store.stop();
}

/// A script's synchronous load removes the placeholder too. The one that the first reader then finds belongs to another
/// read.
#[test]
fn g6_a_read_overtaken_by_a_synchronous_load_installs_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 1);
    let (key, loader) = ("{tag}0", &store.disk.loader);
    let begin = || {
        let begun = loader.join_or_begin(Database(0), key.as_bytes());
        begun.and_then(|(_, job)| job).expect("nobody reads it")
    };
    let late = begin();
    let key_ref = store.keyspace.locate(Database(0), key.as_bytes());
    let read = store
        .disk
        .loader
        .read_in_place(&mut store.keyspace.lock(key_ref.partition), key_ref);
    assert!(read.is_ok() && !store.is_loading(key));
    let next = begin();
    late();
    assert!(store.is_loading(key));
    next();
    assert!(!store.is_loading(key));
    store.stop();
}

/// The partition is marked complete while the key is still a placeholder.
#[test]
fn g6_scan_returns_a_key_that_is_loading_when_warming_ends() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), 1);
    let loader = &store.disk.loader;
    let begun = loader.join_or_begin(Database(0), b"{tag}0");
    let (_, job) = begun.expect("it is not here");
    let place = store.keyspace.place(b"{tag}0");
    store.keyspace.lock(place.partition).complete = true;
    let mut write_batch = store.keyspace.write_batch(true);
    let now = store.clock.wall();
    let mut locked = Locked::new(&store.keyspace, Database(0), now, &mut write_batch);
    let found = locked.scan(0, 10, Some(&store.disk));
    assert_eq!(found.keys, [(b"{tag}0".to_vec(), Kind::String)]);
    drop(locked);
    job.expect("the first reads")();
    store.stop();
}

/// G6: SCAN reads the memtable first and opens the tree afterwards, so it finds a key that moves between them.
#[test]
#[ignore = "second tier: slow"]
fn g6_scan_returns_keys_that_move_between_memtable_and_tree() {
    const KEYS: usize = 300;
    let directory = tempfile::tempdir().expect("a directory");
    let store = cold_store(directory.path(), KEYS);
    let (keyspace, disk) = (Arc::clone(&store.keyspace), Arc::clone(&store.disk));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let walks = scope.spawn(|| {
            let mut walks = 0;
            while !done.load(Ordering::Relaxed) || walks == 0 {
                let mut write_batch = keyspace.write_batch(true);
                let now = Clock::System.wall();
                let mut locked = Locked::new(&keyspace, Database(0), now, &mut write_batch);
                let (mut cursor, mut found) = (0, BTreeSet::new());
                loop {
                    let step = locked.scan(cursor, 7, Some(&disk));
                    found.extend(step.keys);
                    cursor = step.cursor;
                    if cursor == 0 {
                        break;
                    }
                }
                assert_eq!(found.len(), KEYS, "walk {walks}");
                walks += 1;
            }
            walks
        });
        for round in 0..8 {
            for i in 0..KEYS {
                store.set(&format!("{{tag}}{i}"), &format!("round {round}"));
            }
            store.drain();
        }
        done.store(true, Ordering::Relaxed);
        let walks = walks.join().expect("every walk met every key");
        assert!(walks > 0);
    });
    drop((keyspace, disk));
    store.stop();
}

/// Otherwise the evicted keys would briefly appear absent, and a write would supersede them unseen.
#[test]
fn the_first_eviction_enables_tree_lookups_before_unlocking() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.set("k", "v");
    store.drain();
    assert!(store.evict_first("k"));
    assert_eq!(store.get("k").as_deref(), Some("v"));
    store.stop();
}

/// If a partition sync omitted the evicted keys, the other owners would treat them as deleted.
#[test]
fn a_sync_page_includes_concurrently_evicted_keys() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut config = Config::default();
    config.node.data_dir = directory.path().to_string_lossy().into_owned();
    config.storage.reserve_bytes = 0;
    let node = Node::open(config, Clock::System).expect("opens");
    let store = Store {
        keyspace: Arc::clone(&node.keyspace),
        disk: Arc::clone(node.disk.as_ref().expect("it has a log")),
        runtime: runtime(),
        clock: Clock::System,
    };
    store.set("k", "v");
    store.drain();
    store.evict_first("k");
    // Restore the flag to its value when the page was requested.
    store.keyspace.may_be_cold.store(false, Ordering::Release);
    let wanted = Wanted {
        partition: store.keyspace.place(b"k").partition,
        range: RecordRange::ALL,
        items: 10,
        databases: 1,
    };
    let page = node.held_now(&wanted, &mut WriteBatch::unlogged());
    let keys = page.expect("the tree can be read").keys;
    assert!(keys.iter().map(|(_, key)| key.as_slice()).eq([b"k"]));
    store.disk.stop();
}
