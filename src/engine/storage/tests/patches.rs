//! Tests of partial writes of long strings in the log.

use super::*;
use crate::engine::keyspace::flushdb::flush_below;
use crate::engine::keyspace::write::patch::LongString;
use crate::version::{Floor, History};

/// A worker, whose write batch stays open until it commits.
struct Worker(WriteBatch);

impl Worker {
    fn new(store: &Store) -> Self {
        Self(store.keyspace.write_batch(true))
    }

    /// Overwrites part of the string, commits, and returns the number of bytes logged.
    fn put(&mut self, store: &Store, at: usize, part: &[u8]) -> usize {
        self.write(store, at, part);
        self.commit(store)
    }

    fn commit(&mut self, store: &Store) -> usize {
        let bytes = self.0.log.len();
        let committed = store.runtime.block_on(store.disk.commit(&mut self.0));
        assert_eq!(committed, Committed::Yes);
        self.0.clear();
        bytes
    }

    fn write(&mut self, store: &Store, at: usize, part: &[u8]) {
        self.act(store, |it| it.put_part(b"k", at, part).expect("sets"));
    }

    /// PUTCTX of 3,000 times this letter. Returns a context that covers only the new version.
    fn put_sibling(&mut self, store: &Store, context: &History, letter: u8) -> History {
        let mut own = History::default();
        self.act(store, |it| {
            let written =
                it.causal()
                    .write_with_context(b"k", context, Some(&[letter; 3_000]), None);
            own.insert_dot(written.expect("writes").1);
        });
        own
    }

    fn act(&mut self, store: &Store, act: impl FnOnce(&mut Locked<'_>)) {
        store
            .runtime
            .block_on(store.disk.loader.load(Database(0), b"k"));
        let now = store.clock.wall();
        let mut locked = Locked::new(&store.keyspace, Database(0), now, &mut self.0);
        locked.locks.lock_one(b"k");
        act(&mut locked);
    }
}

#[test]
fn a_partial_write_is_logged_as_a_patch_and_survives_a_crash() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut expected = vec![0; 100_000];
    let mut store = Store::open(&config(directory.path()));
    for life in 0..3_u8 {
        let (mut one, mut other) = (Worker::new(&store), Worker::new(&store));
        for n in 0..20_u8 {
            let at = 100_000 - 4_000 * usize::from(n) - 4;
            let part = [life + 1, n, n, 9];
            let worker = if n % 3 == 1 { &mut other } else { &mut one };
            let bytes = worker.put(&store, at, &part);
            // The first write after a start logs the full value.
            assert_eq!(bytes < 200, n > 0, "{bytes} bytes for part {n}");
            expected[at..at + 4].copy_from_slice(&part);
            if life == 1 && n == 12 {
                store.drain();
            }
        }
        store.stop();
        store = Store::open(&config(directory.path()));
        let value = store.on("k", |l| {
            l.get(b"k").expect("a string").map(|it| it.value.to_vec())
        });
        assert!(value == Some(expected.clone()), "in life {life}");
    }
    store.stop();
}

/// The group of the first worker is logged after that of the second, or is lost in the crash.
#[test]
fn a_patch_survives_although_another_worker_has_not_logged_its_base() {
    for (is_base_whole, is_logged_late) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(&config(directory.path()));
        let (mut slow, mut quick) = (Worker::new(&store), Worker::new(&store));
        slow.write(&store, 0, &vec![b'.'; 50_000]);
        if !is_base_whole {
            slow.commit(&store);
        }
        slow.write(&store, 0, b"a");
        quick.write(&store, 1, b"b");
        slow.write(&store, 2, b"c");
        quick.write(&store, 3, b"d");
        let bytes = quick.commit(&store);
        assert_eq!(bytes / 50_000, usize::from(is_base_whole), "{bytes}");
        if is_logged_late {
            slow.commit(&store);
        }
        store.stop();
        let store = Store::open(&config(directory.path()));
        let value = store.get("k").expect("it is there");
        assert_eq!((value.len(), value.trim_end_matches('.')), (50_000, "abcd"));
        store.stop();
    }
}

#[test]
fn a_rewrite_of_any_length_logs_its_change_and_survives_a_crash() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut value = (0..9_000)
        .map(|it| it.to_string())
        .collect::<Vec<_>>()
        .join(",");
    let mut store = Store::open(&config(directory.path()));
    for life in 0..3 {
        let mut worker = Worker::new(&store);
        for (n, (removed, added)) in [(0, ""), (1, "long"), (900, ""), (2, "ab"), (0, "more")]
            .into_iter()
            .enumerate()
        {
            value.replace_range(20_000..20_000 + removed, added);
            value.replace_range(100 * n..=100 * n, added);
            worker.act(&store, |it| {
                let mut string = LongString::at(it, b"k");
                string
                    .rewrite(value.as_bytes(), Deadline::Keep)
                    .expect("sets");
            });
            let bytes = worker.commit(&store);
            assert_eq!(bytes < 200, n > 0, "{bytes} bytes for change {n}");
            if n == life {
                store.drain();
            }
        }
        assert_eq!(store.get("k").as_ref(), Some(&value));
        store.stop();
        store = Store::open(&config(directory.path()));
        assert!(store.get("k").as_ref() == Some(&value), "in life {life}");
    }
    store.stop();
}

#[test]
fn a_sibling_logs_only_itself_and_survives_a_crash_beside_the_others() {
    for is_drained in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(&config(directory.path()));
        let (mut late, mut worker) = (Worker::new(&store), Worker::new(&store));
        let none = History::default();
        let [first, second, ..] = b"abcd".map(|it| worker.put_sibling(&store, &none, it));
        assert!(worker.commit(&store) < 4 * 3_200);
        if is_drained {
            store.drain();
        }
        let replaced = late.put_sibling(&store, &first, b'e');
        worker.put_sibling(&store, &second, b'f');
        worker.put_sibling(&store, &replaced, b'g');
        assert!(worker.commit(&store) < 2 * 3_200 && late.commit(&store) < 3_200);
        let before = store.on("k", |it| it.record(b"k").expect("decodes"));
        store.stop();
        let store = Store::open(&config(directory.path()));
        let after = store.on("k", |it| it.record(b"k").expect("decodes"));
        let letters = after
            .siblings()
            .iter()
            .map(|it| it.value.as_ref().unwrap()[0]);
        assert_eq!(letters.collect::<Vec<_>>(), b"cdfg");
        assert!(after == before && store.disk.log.key_count() == 1);
        store.stop();
    }
}

#[test]
fn a_partial_write_to_an_expired_string_starts_empty() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    let mut worker = Worker::new(&store);
    worker.put(&store, 0, &[b'x'; 5_000]);
    let soon = WallMs(store.clock.wall().0 + 1);
    store
        .on("k", |l| l.set_expiry(b"k", Some(soon)))
        .expect("expires");
    std::thread::sleep(Duration::from_millis(5));
    worker.put(&store, 4_000, b"y");
    store.stop();
    let store = Store::open(&config(directory.path()));
    let value = store.get("k").expect("it is there");
    assert_eq!(value.trim_start_matches('\0'), "y");
    store.stop();
}

/// The patch is written before the FLUSHDB, but logged after it.
#[test]
fn flushdb_covers_a_patch_that_is_logged_late() {
    for drained in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(&config(directory.path()));
        let mut worker = Worker::new(&store);
        worker.put(&store, 0, &[b'x'; 5_000]);
        if drained {
            store.drain();
        }
        worker.write(&store, 4_000, b"y");
        let mut marker = Floor::default();
        marker.raise(store.keyspace.actor(), store.keyspace.clock.last());
        let mut write_batch = store.keyspace.write_batch(true);
        let now = store.clock.wall();
        let mut locked = Locked::new(&store.keyspace, Database(0), now, &mut write_batch);
        locked.locks.lock_all();
        flush_below(&mut locked, &[(Database(0), marker)]);
        drop(locked);
        let logged = store.disk.log_flush(&[Database(0)], &[]);
        logged.expect("logs");
        worker.commit(&store);
        // The base version is gone, so the worker logs a full value.
        assert!(worker.put(&store, 3_000, &[b'z'; 100]) > 3_000);
        assert!(worker.put(&store, 10, b"z") < 200);
        assert!(worker.put(&store, 20, b"z") < 200);
        store.stop();
        let store = Store::open(&config(directory.path()));
        let value = store.get("k").expect("it is there");
        assert_eq!(value.len(), 3_100);
        assert_eq!(value.matches(['x', 'y']).count(), 0);
        assert_eq!(value.matches('z').count(), 102);
        store.stop();
    }
}
