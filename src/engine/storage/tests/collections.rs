//! Tests that collections are recovered from the commit log, the LSM tree or both, without cells of earlier
//! generations.

use super::ingestion::open_halfway;
use super::partial::LARGE;
use super::*;
use crate::engine::ListView;
use crate::engine::keyspace::collection::write::Change;
use crate::engine::keyspace::merge::{Absorbed, Incoming};
use crate::engine::storage::cells::{cell_change, head_change};
use crate::record::collection::delta::Delta;
use crate::record::{Kind, Payload, Record, Simple, simple_len, write_simple};
use crate::store::key::{parse_record_key, record_key};
use crate::store::tree::{TreeError, TreeValue};
use crate::types::{Actor, ActorIndex, KeyLocation};
use crate::version::{Dot, History, Mint};
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

impl Store {
    pub(super) fn add(&self, key: &str, members: std::ops::Range<u32>) {
        self.on(key, |l| {
            let mut change = l.change(key.as_bytes(), Kind::Set).expect("is a set");
            for member in members {
                change.add(format!("member-{member}").as_bytes());
            }
        });
    }

    fn remove(&self, key: &str, members: std::ops::Range<u32>) {
        self.on(key, |l| {
            let mut change = l.change(key.as_bytes(), Kind::Set).expect("is a set");
            for member in members {
                change.remove(format!("member-{member}").as_bytes());
            }
        });
    }

    /// The members, by number.
    pub(super) fn members(&self, key: &str) -> Vec<u32> {
        self.on(key, |l| {
            let set = l.members(key.as_bytes()).expect("is a set");
            let numbers = set.iter().flat_map(|set| {
                let names = set.iter().map(|name| String::from_utf8_lossy(name));
                names.map(|name| name["member-".len()..].parse().expect("a number"))
            });
            let mut numbers: Vec<u32> = numbers.collect();
            numbers.sort_unstable();
            numbers
        })
    }

    pub(super) fn push(&self, key: &str, values: std::ops::Range<u32>) {
        self.on(key, |l| {
            let mut change = l.change(key.as_bytes(), Kind::List).expect("is a list");
            for value in values {
                change.push_back(value.to_string().as_bytes());
            }
        });
    }

    fn list(&self, key: &str) -> Vec<u32> {
        self.on(key, |l| {
            let list = l.list(key.as_bytes()).expect("is a list");
            let values = list.into_iter().flat_map(ListView::iter);
            let number = |value| String::from_utf8_lossy(value).parse().expect("a number");
            values.map(number).collect()
        })
    }

    /// Cells in the tree.
    fn cells(&self) -> usize {
        let mut cells = 0;
        self.disk
            .tree()
            .visit(&[], None, &mut |name, _| {
                cells += usize::from(parse_record_key(name).is_some_and(|n| !n.rest.is_empty()));
                ControlFlow::Continue(())
            })
            .expect("readable");
        cells
    }
}

fn numbers(range: std::ops::Range<u32>) -> Vec<u32> {
    range.collect()
}

#[test]
fn a_collection_is_recovered_from_the_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..100);
    store.remove("s", 10..20);
    store.push("l", 0..50);
    store.add("gone", 0..3);
    store.remove("gone", 0..3);
    store.stop();
    let store = Store::open(&config(directory.path()));
    let wanted = [numbers(0..10), numbers(20..100)].concat();
    assert_eq!(store.members("s"), wanted);
    assert_eq!(store.list("l"), numbers(0..50));
    assert!(store.members("gone").is_empty());
    assert_eq!(store.keyspace.count(Database(0)), 2);
}

/// Replay must not discard the delete as if the FLUSHDB marker covered it.
#[test]
fn a_collection_deleted_after_flushdb_stays_deleted() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    {
        let now = store.clock.wall();
        let mut write_batch = store.keyspace.write_batch(true);
        let mut locked = Locked::new(&store.keyspace, Database(0), now, &mut write_batch);
        locked.flush(&[Database(0)], true);
        let logged = store.disk.log_flush(&[Database(0)], &[]);
        assert!(logged.is_ok());
    }
    store.add("s", 0..3);
    store.push("l", 0..3);
    assert_eq!(store.on("s", |l| l.delete(b"s")), Ok(true));
    store.stop();
    let store = Store::open(&config(directory.path()));
    assert!(store.members("s").is_empty());
    assert_eq!(store.list("l"), numbers(0..3));
    assert_eq!(store.keyspace.count(Database(0)), 1);
    store.stop();
}

#[test]
fn a_collection_is_recovered_from_tree_and_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..1_000);
    store.push("l", 0..500);
    store.drain();
    assert_eq!(store.cells(), 1_500);
    store.add("s", 1_000..1_010);
    store.remove("s", 0..5);
    store.push("l", 500..510);
    store.stop();
    // The latest changes are only in the log.
    let mut cold = config(directory.path());
    cold.cache_bytes = 0;
    let store = Store::open(&cold);
    assert_eq!(store.members("s"), numbers(5..1_010));
    assert_eq!(store.list("l"), numbers(0..510));
    store.drain();
    assert_eq!(store.cells(), 1_005 + 510);
    store.stop();
    // Everything is in the tree. Read it with and without warming.
    for cache_bytes in [0, 1 << 30] {
        let mut again = config(directory.path());
        again.cache_bytes = cache_bytes;
        let store = Store::open(&again);
        assert_eq!(store.members("s"), numbers(5..1_010));
        assert_eq!(store.list("l"), numbers(0..510));
        store.push("l", 510..510);
        assert_eq!(store.keyspace.count(Database(0)), 2);
        store.stop();
    }
}

#[test]
fn a_change_of_one_cell_writes_one_cell() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..20_000);
    store.drain();
    let before = store.keyspace.sums.dirty_bytes.load(Ordering::Relaxed);
    assert_eq!(before, 0, "all of it is in the tree");
    store.add("s", 20_000..20_001);
    let dirty = store.keyspace.sums.dirty_bytes.load(Ordering::Relaxed);
    assert!(dirty > 0 && dirty < 300, "{dirty} bytes for one member");
    store.drain();
    assert_eq!(store.members("s").len(), 20_001);
}

#[test]
fn cells_of_an_earlier_generation_are_ignored_and_swept() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..300);
    store.drain();
    store.delete("s");
    store.add("s", 1_000..1_010);
    store.stop();
    let store = Store::open(&config(directory.path()));
    assert_eq!(store.members("s"), numbers(1_000..1_010));
    store.drain();
    store.set("s", "a string now");
    store.drain();
    for _ in 0..200 {
        if store.cells() == 0 {
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(store.cells(), 0, "the sweep takes what no head names");
    store.stop();
    let store = Store::open(&config(directory.path()));
    assert_eq!(store.get("s").as_deref(), Some("a string now"));
}

#[test]
fn a_collection_ttl_survives_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..10);
    let at = |millis| WallMs(store.clock.wall().0 + millis);
    let far = at(3_600_000);
    store
        .on("s", |l| l.set_expiry(b"s", Some(far)))
        .expect("sets");
    store.add("soon", 0..10);
    let soon = at(1);
    store
        .on("soon", |l| l.set_expiry(b"soon", Some(soon)))
        .expect("sets");
    store.drain();
    store.add("s", 10..11);
    store.stop();
    let store = Store::open(&config(directory.path()));
    let expiry = store.on("s", |l| l.expiry_of(b"s")).expect("readable");
    assert_eq!(expiry, Some(Some(far)));
    assert_eq!(store.members("s"), numbers(0..11));
    assert!(store.members("soon").is_empty());
    store.add("soon", 20..21);
    assert_eq!(store.members("soon"), numbers(20..21));
}

#[test]
fn scan_returns_only_live_cold_collections() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    for key in ["there", "emptied", "expired"] {
        store.add(key, 0..10);
    }
    store.remove("emptied", 0..10);
    let soon = WallMs(store.clock.wall().0 + 1);
    store
        .on("expired", |l| l.set_expiry(b"expired", Some(soon)))
        .expect("sets");
    store.drain();
    store.stop();
    let mut cold = config(directory.path());
    cold.cache_bytes = 0;
    let store = Store::open(&cold);
    std::thread::sleep(Duration::from_millis(2));
    let mut write_batch = store.keyspace.write_batch(true);
    let now = store.clock.wall();
    let mut locked = Locked::new(&store.keyspace, Database(0), now, &mut write_batch);
    let found = locked.scan(0, 100, Some(&store.disk));
    assert_eq!(found.keys, [(b"there".to_vec(), Kind::Set)]);
}

/// The node is killed after ingesting its first set, before the metadata records that the tree has cells. A string has
/// replaced the set meanwhile.
#[test]
fn cells_ingested_without_metadata_are_swept() {
    let directory = tempfile::tempdir().expect("a directory");
    let (store, halfway) = open_halfway(&config(directory.path()));
    store.add("{s}", 0..200);
    let (keyspace, disk) = (Arc::clone(&store.keyspace), Arc::clone(&store.disk));
    let now = store.clock.wall();
    *halfway.lock() = Some(Box::new(move || {
        let mut write_batch = keyspace.write_batch(true);
        let mut locked = Locked::new(&keyspace, Database(0), now, &mut write_batch);
        for key in [b"{s}".as_slice(), b"{s}other"] {
            locked.locks.lock_one(key);
            locked.set(key, b"a string", Deadline::Unset).expect("sets");
        }
        drop(locked);
        let committed = runtime().block_on(disk.commit(&mut write_batch));
        assert_eq!(committed, Committed::Yes);
        Err(TreeError::Failed("killed".into()))
    }));
    assert!(store.runtime.block_on(store.disk.flushes.flush()).is_err());
    assert_eq!(store.cells(), 200);
    store.stop();
    let store = Store::open(&config(directory.path()));
    assert_eq!(store.get("{s}").as_deref(), Some("a string"));
    store.drain();
    for _ in 0..200 {
        if store.cells() == 0 {
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(store.cells(), 0);
    store.stop();
}

/// The log holds only the peer's concurrent string. If replay took it for the key's full state, the members would be
/// lost on all owners.
#[test]
fn replay_keeps_a_set_beside_a_peers_concurrent_string() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut several = config(directory.path());
    several.alone = false;
    for (members, is_deleted) in [(3, false), (3, true), (LARGE, false)] {
        let key = format!("s{members}{is_deleted}");
        let store = Store::open(&several);
        store.add(&key, 0..members);
        store.drain();
        let (other, _) = store.keyspace.actors.lock().intern(Actor(7));
        store.disk.log.append_actor(other, Actor(7)).expect("logs");
        let simple = Simple {
            dot: Dot::new(other, store.keyspace.tick(store.clock.wall())),
            stamp: store.keyspace.clock.last(),
            expiry: None,
            value: (!is_deleted).then_some(b"v"),
            counted: None,
        };
        let mut record = vec![0; simple_len(&simple)];
        write_simple(&simple, &mut record);
        let actors: Vec<ActorIndex> = (0..=other.0).map(ActorIndex).collect();
        let read = |store: &Store| {
            let record = store.on(&key, |l| l.record(key.as_bytes()));
            record.expect("decodes")
        };
        let absorbed = store.on(&key, |l| {
            let place = l.keyspace.place(key.as_bytes());
            l.replica().absorb_at_once(&Incoming {
                place,
                key: key.as_bytes(),
                record: &record,
                actors: &actors,
            })
        });
        assert!(matches!(absorbed, Ok(Absorbed::Changed { .. })));
        let merged = read(&store);
        assert_eq!(merged.dots().count(), members as usize + 1);
        store.stop();
        let store = Store::open(&several);
        assert_eq!(read(&store), merged);
        store.stop();
    }
}

/// A hint holds one write from before a FLUSHDB and one from after it, and is logged as received.
#[test]
fn replay_applies_the_flushdb_marker_to_a_delta() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut several = config(directory.path());
    several.alone = false;
    let store = Store::open(&several);
    let (other, _) = store.keyspace.actors.lock().intern(Actor(7));
    store.disk.log.append_actor(other, Actor(7)).expect("logs");
    let now = || store.keyspace.tick(store.clock.wall());
    let before = now();
    store.flush();
    let mut record = Record::default();
    for (member, at) in [("member-1", before), ("member-2", now())] {
        let mint = Mint {
            dot: Dot::new(other, at),
            interval_from: at,
        };
        let (unseen, none) = (History::default(), Payload::value(""));
        record.write(&unseen, mint, Kind::Set, member.into(), none);
    }
    let (history, cells) = record.into_parts();
    let taken = store.on("s", |l| {
        let place = l.keyspace.place(b"s");
        l.replica()
            .take_delta((place, b"s"), Delta { history, cells })
    });
    assert!(matches!(taken, Ok(Absorbed::Changed { .. })));
    assert_eq!(store.members("s"), [2]);
    store.stop();
    let store = Store::open(&several);
    assert_eq!(store.members("s"), [2]);
    store.stop();
}

/// Otherwise flushing a large set would block every key of its partition.
#[test]
fn cells_are_encoded_without_the_partition_lock() {
    const MEMBERS: u32 = 5_000;
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open_with(&config(directory.path()), |storage| {
        // No flusher may take the dirty records first.
        storage.threads = false;
    });
    store.add("s", 0..MEMBERS);
    let id = store.keyspace.place(b"s").partition;
    let disk = &store.disk;
    let mut flush = disk.flusher().begin_flush().expect("seals");
    let cursor = &mut crate::engine::storage::flush::dirty::Cursor::new(id);
    let taken = disk.flusher().take_dirty(&mut flush.collected, cursor);
    assert_eq!(taken.changes.len(), 1, "the head alone");
    let locked = store.keyspace.lock(id);
    let (changes, cells) = taken.into_changes(disk.name_key);
    assert_eq!((changes.len(), cells.count()), (1, MEMBERS as usize));
    drop(locked);
    store.stop();
}

/// The log records the delete's context, but not the members that survive it.
#[test]
#[ignore = "second tier: slow"]
fn members_unseen_by_a_delete_survive_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    for (unseen, drains) in [(3, false), (3, true), (3_000, true)] {
        let (key, seen) = (format!("s{unseen}{drains}"), 2_000);
        let read = |store: &Store| store.on(&key, |l| l.record(key.as_bytes())).expect("a set");
        let store = Store::open(&config(directory.path()));
        store.add(&key, 0..seen);
        let context = read(&store).history().clone();
        store.add(&key, seen..seen + unseen);
        store.stop();
        // After the restart, the floor covers all members.
        let store = Store::open(&config(directory.path()));
        drop(read(&store));
        store.on(&key, |l| {
            assert!(l.causal().is_partly_seen_by(key.as_bytes(), &context));
            assert_eq!(l.causal().delete_seen(key.as_bytes(), &context), None);
            assert!(
                l.causal()
                    .delete_seen_at_once(key.as_bytes(), &context)
                    .is_some()
            );
        });
        if drains {
            store.drain();
        }
        let left = read(&store);
        assert_eq!(left.dots().count(), unseen as usize);
        store.stop();
        let store = Store::open(&config(directory.path()));
        assert_eq!(read(&store).cells(), left.cells());
        store.stop();
    }
}

impl Store {
    fn fields(&self, key: &str) -> String {
        self.on(key, |l| {
            let hash = l.hash(key.as_bytes()).expect("is a hash").expect("exists");
            let text = |(field, value): (&[u8], &[u8])| [field, value].concat();
            String::from_utf8(hash.iter().flat_map(text).collect()).expect("text")
        })
    }

    /// Waits until the sweep has left this many cells.
    fn wait_for_cells(&self, wanted: usize) {
        for _ in 0..1_000 {
            if self.cells() == wanted {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(self.cells(), wanted);
    }

    fn change_hash(&self, key: &str, change: impl FnOnce(&mut Change<'_, '_>)) {
        self.on(key, |l| {
            change(&mut l.change(key.as_bytes(), Kind::Hash).expect("is a hash"));
        });
    }
}

#[test]
fn a_small_hash_is_one_record_and_keeps_its_order_through_restarts() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut store = Store::open(&config(directory.path()));
    store.change_hash("h", |hash| {
        hash.put_field(b"z", b"1");
        hash.increment_field(b"a", 1);
        hash.put_field(b"m", b"1");
    });
    for round in 2..6 {
        store.change_hash("h", |hash| {
            hash.increment_field(b"a", round);
            hash.put_field(b"z", round.to_string().as_bytes());
        });
        if round % 2 == 0 {
            store.drain();
        }
        store.stop();
        store = Store::open(&config(directory.path()));
        assert_eq!(store.fields("h"), format!("z{round}a{round}m1"));
        assert_eq!((store.cells(), store.keyspace.count(Database(0))), (0, 1));
    }
    store.stop();
}

#[test]
fn a_collection_that_shrinks_and_grows_again_leaves_no_cells_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..200);
    store.drain();
    assert_eq!(store.cells(), 200);
    store.remove("s", 5..200);
    store.drain();
    store.add("s", 300..430);
    store.drain();
    store.wait_for_cells(135);
    store.stop();
    let store = Store::open(&config(directory.path()));
    let wanted = [numbers(0..5), numbers(300..430)].concat();
    assert_eq!(store.members("s"), wanted);
    store.stop();
}

/// Release 0.1.0 stored a small collection as a head and cells.
#[test]
fn a_small_collection_of_cells_is_packed_by_its_next_write() {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(&config(directory.path()));
    store.add("s", 0..5);
    store.drain();
    let place = store.keyspace.place(b"s");
    let set = store.on("s", |l| l.collection_at(place, b"s").map(Cow::into_owned));
    let mut set = set.expect("it exists");
    set.unpack();
    set.unflushed().ensure_generation(|| 7);
    let location = KeyLocation::new(place.partition, Database(0), place.token);
    let name_key = store.disk.name_key();
    let name = record_key(location.with_key(b"s"), name_key);
    let mut changes = vec![head_change(&set, &name, b"s")];
    let cells = set.unflushed().take_cells().flatten();
    changes.extend(cells.map(|cell| cell_change(&name, 7, &cell, name_key)));
    changes.sort();
    let ingested = store
        .disk
        .tree()
        .ingest(&mut changes.into_iter().map(TreeValue::wrap));
    ingested.expect("the tree takes them");
    store.stop();

    let store = Store::open(&config(directory.path()));
    assert_eq!((store.members("s"), store.cells()), (numbers(0..5), 5));
    assert!(store.on("s", |l| l.tree_at(place, b"s").is_none()));
    store.add("s", 5..6);
    store.drain();
    store.wait_for_cells(0);
    assert_eq!(store.members("s"), numbers(0..6));
    store.stop();
}
