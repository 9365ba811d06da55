//! Tests anti-entropy with real processes. A node that has lost its disk rebuilds without an operator or read repair,
//! and equal replicas exchange no records.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use super::nodes::{Cluster, Engine, field, number};
use crate::common::wire::Reply;

const KEYS: usize = 3_000;

/// The size of a set that is too large to be sent in one piece.
const LARGE: i64 = 2_000;
/// The size of a value that needs the links for large requests.
const LONG: usize = 3 << 20;

/// Comparisons with each peer that must find no difference.
const PASSES: i64 = 3;

fn keys() -> Vec<String> {
    (0..KEYS).map(|n| format!("key:{n}")).collect()
}

fn write(cluster: &Cluster, at: usize, keys: &[String]) {
    // A write may get TRYAGAIN during a layout change.
    cluster.until("no layout is on its way", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        field(&status, "change") == Some(&Reply::Bulk(Some(b"none".to_vec())))
    });
    let set = |key: &str| ["SET", key, &format!("value of {key}")].map(str::to_owned);
    let replies = cluster.ask_each(at, keys, |key| set(key).to_vec());
    let refused = replies.iter().find(|reply| **reply != Reply::ok());
    assert_eq!(refused, None);
    let sets: Vec<String> = (0..20).map(|n| format!("set:{n}")).collect();
    let add = |key: &str| ["SADD", key, "a", "b", "c"].map(str::to_owned).to_vec();
    let replies = cluster.ask_each(at, &sets, add);
    assert!(replies.iter().all(|reply| !reply.is_error()));
    let members = (0..LARGE).map(|n| format!("member-{n}"));
    let add: Vec<String> = ["SADD", "large"]
        .map(str::to_owned)
        .into_iter()
        .chain(members)
        .collect();
    let replies = cluster.ask_each(at, &["large".to_owned()], |_| add.clone());
    assert_eq!(replies, [Reply::Integer(LARGE)]);
    let long = format!("SET long {}", "x".repeat(LONG));
    assert_eq!(cluster.wire(at).ask(&long).unwrap(), Reply::ok());
}

/// Checks that node `n` has every written value locally.
fn has_all(cluster: &Cluster, n: usize, keys: &[String]) {
    for (key, held) in keys.iter().zip(cluster.held(n, keys)) {
        assert_eq!(
            held,
            [format!("value of {key}")].into(),
            "{key} on n{}",
            n + 1
        );
    }
    // Check the collections too. With R = 1 the node reads locally, once it considers its peers down.
    cluster.until("the others are given up", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        number(&status, "reachable") == 1
    });
    let mut wire = cluster.wire(n);
    wire.ask("QUORUM R 1").unwrap();
    for set in 0..20 {
        let members = wire.ask(&format!("SCARD set:{set}")).unwrap();
        assert_eq!(members, Reply::Integer(3), "set:{set}");
    }
    assert_eq!(wire.ask("SCARD large").unwrap(), Reply::Integer(LARGE));
    let length = wire.ask("STRLEN long").unwrap();
    assert_eq!(length, Reply::Integer(LONG as i64));
}

/// Waits until node `n` has all keys. It may lag, since only two of three nodes acknowledge a write.
fn until_held(cluster: &Cluster, n: usize, keys: &[String]) {
    let mut keys = keys.to_vec();
    keys.push("long".to_owned());
    for _ in 0..300 {
        if cluster.held(n, &keys).iter().all(|held| !held.is_empty()) {
            return;
        }
        sleep(Duration::from_millis(100));
    }
    panic!("n{} does not get what was written", n + 1);
}

fn until_whole(cluster: &Cluster) {
    cluster.until_whole();
    cluster.until("no partition lacks data", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        number(&status, "partitions_lacking_data") == 0
    });
}

/// Waits until several Merkle tree comparisons pass without any record being sent.
fn until_in_sync(cluster: &Cluster) {
    let sums = || {
        let of = |n: &usize| {
            let aae = cluster.wire(*n).ask("RING AAE").unwrap();
            let named = ["comparisons", "records_sent", "differences"];
            named.map(|name| number(&aae, name))
        };
        cluster.running().iter().map(of).collect::<Vec<_>>()
    };
    let mut before = sums();
    for _ in 0..300 {
        sleep(Duration::from_millis(100));
        let now = sums();
        let changed = before
            .iter()
            .zip(&now)
            .any(|(before, now)| before[1..] != now[1..]);
        if changed {
            before = now;
        } else if before
            .iter()
            .zip(&now)
            .all(|(before, now)| now[0] >= before[0] + PASSES)
        {
            return;
        }
    }
    panic!("repairs do not end: {before:?}, then {:?}", sums());
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_node_that_lost_its_disk_rebuilds_by_itself() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    let keys = keys();
    write(cluster, 0, &keys);
    for n in 0..3 {
        let mut wire = cluster.wire(n);
        assert_eq!(
            wire.ask("CONFIG SET repair.interval_ms 300").unwrap(),
            Reply::ok()
        );
    }
    // Equal copies: comparing them sends no record.
    until_in_sync(cluster);
    cluster.kill(1);
    cluster.empty_disk(1);
    cluster.restart(1);
    until_whole(cluster);
    assert!(
        cluster
            .output(1)
            .contains("rebuilding from the other owners, see")
    );
    cluster.kill(0);
    cluster.kill(2);
    has_all(cluster, 1, &keys);
}

/// The node starts, and gets the lost writes from the other owners. They must not treat those keys as deleted.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_node_with_a_damaged_log_rebuilds_by_itself() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    let keys = keys();
    write(cluster, 0, &keys);
    until_held(cluster, 1, &keys);
    // A replica shows a write before it has logged it, but acknowledges only what it has logged. So the damage below is
    // not in the last group, where it would look like a torn write.
    let mut wire = cluster.wire(0);
    for command in ["QUORUM W 3 TIMEOUT 60000", "SET last group"] {
        assert_eq!(wire.ask(command).unwrap(), Reply::ok());
    }
    cluster.kill(1);
    let segments = fs::read_dir(cluster.data(1).join("log")).unwrap();
    let contents = segments.map(|entry| {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).unwrap();
        let values: Vec<usize> = memchr::memmem::find_iter(&bytes, "value of key:").collect();
        (path, bytes, values)
    });
    let (path, mut bytes, values) = contents.max_by_key(|(.., values)| values.len()).unwrap();
    for part in 1..4 {
        bytes[values[values.len() * part / 4]] ^= 0x10;
    }
    fs::write(&path, &bytes).unwrap();
    cluster.restart(1);
    until_whole(cluster);
    assert!(cluster.output(1).contains("this node's data is damaged"));
    for n in 0..3 {
        let held = cluster.held(n, &keys);
        assert!(held.iter().all(|held| held.len() == 1), "on n{}", n + 1);
    }
    cluster.kill(0);
    cluster.kill(2);
    has_all(cluster, 1, &keys);
}

/// A restart must repair damaged LSM blocks. Otherwise their keys stay unreadable, their partitions cannot be compared,
/// and each compaction stops all writes.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_node_with_a_damaged_tree_rebuilds_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    let keys = keys();
    write(cluster, 0, &keys);
    until_held(cluster, 1, &keys);
    // A graceful shutdown flushes everything to the LSM tree.
    cluster.stop(1);
    let tables = fs::read_dir(cluster.data(1).join("tree/keyspaces/1/tables")).unwrap();
    let tables = tables.map(|entry| entry.unwrap().path());
    let longest = tables.max_by_key(|path| fs::metadata(path).unwrap().len());
    let longest = longest.unwrap();
    let mut bytes = fs::read(&longest).unwrap();
    for part in 1..3 {
        let place = bytes.len() * part / 4;
        bytes[place] ^= 0x10;
    }
    fs::write(&longest, &bytes).unwrap();
    cluster.restart(1);
    let note = cluster.data(1).join("unread");
    for _ in 0..300 {
        if note.exists() {
            break;
        }
        sleep(Duration::from_millis(100));
    }
    assert!(note.exists(), "{}", cluster.output(1));
    cluster.kill(1);
    cluster.restart(1);
    until_whole(cluster);
    assert!(cluster.output(1).contains("copied the rest to a new tree"));
    assert!(!note.exists());
    for n in 0..3 {
        let held = cluster.held(n, &keys);
        assert!(held.iter().all(|held| held.len() == 1), "on n{}", n + 1);
    }
    cluster.kill(0);
    cluster.kill(2);
    has_all(cluster, 1, &keys);
}

/// An old disk image is self-consistent, so only peers can detect that it lacks an incarnation.
#[test]
#[ignore = "second tier: slow or timed"]
fn peers_detect_a_node_with_an_old_disk() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    let keys = keys();
    let copy = directory.path().join("copy");
    cluster.stop(1);
    cluster.save_disk(1, &copy);
    cluster.restart(1);
    until_whole(cluster);
    write(cluster, 0, &keys);
    cluster.kill(1);
    cluster.bring_back_disk(1, &copy);
    cluster.restart(1);
    for _ in 0..200 {
        if cluster
            .output(1)
            .contains("lost or replaced with an old copy")
        {
            break;
        }
        sleep(Duration::from_millis(50));
    }
    assert!(
        cluster
            .output(1)
            .contains("lost or replaced with an old copy")
    );
    until_whole(cluster);
    cluster.kill(0);
    cluster.kill(2);
    has_all(cluster, 1, &keys);
}

/// A returning node receives only the changes that it missed, not the entire set.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_large_set_is_repaired_member_by_member() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    write(cluster, 0, &[]);
    cluster.kill(2);
    let mut wire = cluster.wire(0);
    for command in ["SADD large late", "SREM large member-7"] {
        assert_eq!(wire.ask(command).unwrap(), Reply::Integer(1), "{command}");
    }
    cluster.restart(2);
    until_whole(cluster);
    cluster.until("nothing is missed any more", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        number(&status, "missed_keys") == 0
    });
    // Also wait for writes that were sent before the outage was detected. They are resent automatically.
    assert_eq!(wire.ask("WAIT 2 25000").unwrap(), Reply::Integer(2));
    cluster.kill(0);
    cluster.kill(1);
    has_all(cluster, 2, &[]);
    let mut wire = cluster.wire(2);
    wire.ask("QUORUM R 1").unwrap();
    for (member, there) in [("late", 1), ("member-7", 0), ("member-8", 1)] {
        let found = wire.ask(&format!("SISMEMBER large {member}")).unwrap();
        assert_eq!(found, Reply::Integer(there), "{member}");
    }
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_memory_only_node_rebuilds_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Memory);
    let keys = keys();
    write(cluster, 2, &keys);
    for n in 0..3 {
        // Restart the nodes in turn, so that each rebuilds from those that have just rebuilt.
        cluster.kill(n);
        cluster.restart(n);
        until_whole(cluster);
    }
    cluster.kill(1);
    cluster.kill(2);
    has_all(cluster, 0, &keys);
}
