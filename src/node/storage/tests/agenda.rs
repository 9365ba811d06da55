//! Tests that the sweep reads the LSM tree only when something is due.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::*;
use crate::env::rng::Sampler;
use crate::protocol::gc::horizon::Time;

const START_MS: u64 = 1_700_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// A store without threads or cache. Its tree is too large for one step of the sweep.
struct Idle {
    store: Store,
    time: Arc<AtomicU64>,
    _directory: tempfile::TempDir,
}

impl Idle {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut cold = config(directory.path());
        cold.cache_bytes = 0;
        let time = Arc::new(AtomicU64::new(START_MS));
        let store = Store::open_at(&cold, Clock::Manual(Arc::clone(&time)), |it| {
            it.threads = false;
        });
        store.add("permanent", 0..2_100);
        Self {
            store,
            time,
            _directory: directory,
        }
    }

    fn expire(&self, key: &str, hours: u64) {
        let at = Some(WallMs(START_MS + hours * HOUR_MS));
        assert_eq!(
            self.store.on(key, |l| l.set_expiry(key.as_bytes(), at)),
            Ok(true)
        );
    }

    fn flush(&self) {
        self.store.durable.ingest_dirty().expect("flushes");
    }

    /// Empties the cache, and runs one scan at this hour. Returns the numbers of entries read and keys loaded.
    fn scan(&self, hour: u64) -> (usize, u64) {
        let Store {
            keyspace, durable, ..
        } = &self.store;
        for id in keyspace.partition_ids() {
            while durable.evict_from(&mut keyspace.lock(id), &mut Sampler::seeded(1)) > 0 {}
        }
        self.time.store(START_MS + hour * HOUR_MS + 1, Relaxed);
        durable.flusher.walk.lock().restart();
        keyspace.sums.cold_reads.store(0, Relaxed);
        (durable.sweep_step(), keyspace.sums.cold_reads.load(Relaxed))
    }
}

/// Regression: a node with distant TTLs read 187 MB a minute.
#[test]
fn a_partition_is_read_only_once_its_first_key_expires() {
    let idle = Idle::new();
    for (key, hours) in [("{a}late", 9), ("{a}early", 2), ("{a}later", 10), ("b", 5)] {
        idle.store.set(key, "v");
        idle.expire(key, hours);
        idle.flush();
    }
    assert_eq!(
        [1, 2, 5].map(|hour| idle.scan(hour)),
        [(0, 0), (3, 1), (4, 2)]
    );
}

#[test]
fn a_tombstone_is_read_again_only_when_both_floors_cover_it() {
    let idle = Idle::new();
    let Store {
        keyspace, durable, ..
    } = &idle.store;
    // A node that is known to be alone waits for no horizon.
    keyspace.raise_own_floor(keyspace.clock.last());
    idle.store.set("a", "v");
    assert!(idle.store.delete("a"));
    idle.flush();
    assert_eq!([idle.scan(0), idle.scan(0)], [(1, 0), (0, 0)]);
    let own = keyspace.own_floors(&keyspace.moment(), keyspace.partition_ids());
    durable.log_floors(&own).expect("logs");
    keyspace.raise_own_floor(keyspace.clock.last());
    assert_eq!(idle.scan(0), (0, 0));
    idle.flush();
    assert_eq!([idle.scan(0), idle.scan(0)], [(1, 0), (0, 0)]);
    assert_eq!(keyspace.sums.forgotten.load(Relaxed), 1);
}

/// Regression: each scan loaded every expired collection again, although no seat could delete it.
#[test]
fn nothing_is_read_while_the_horizon_is_held() {
    let idle = Idle::new();
    let floors = &idle.store.keyspace.floors;
    idle.store.add("{a}set", 0..3);
    idle.expire("{a}set", 1);
    idle.store.set("a", "v");
    assert!(idle.store.delete("a"));
    idle.flush();
    floors.have_company();
    for now_ms in [0, HOUR_MS] {
        floors.horizon.lock().observe(now_ms, true);
    }
    assert_eq!(idle.scan(2), (2, 0));
    floors.awaits_horizon.store(false, Relaxed);
    assert_eq!(idle.scan(3), (0, 0));
    assert!(
        floors.awaits_horizon.load(Relaxed),
        "the tombstone still needs a barrier"
    );
    floors.horizon.lock().advance(Time::END);
    assert_eq!(idle.scan(3), (2, 1));
}
