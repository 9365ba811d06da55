//! Tests tombstone GC with real processes. Tombstones are dropped even while an owner is down, and its return
//! resurrects nothing.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::backups::{FEW_PARTITIONS, repeat, run};
use super::nodes::{Cluster, Engine, SOON, figure};
use super::operations::says;
use crate::common::wire::Reply;

const KEYS: usize = 2_000;

/// Keys that are deleted first, through every node. Once their tombstones are dropped, the floors cover all earlier
/// writes.
const EARLY: usize = 60;

fn delete(cluster: &Cluster, keys: &[String]) {
    let replies = cluster.ask_each(0, keys, |key| vec!["DEL".to_owned(), key.to_owned()]);
    assert!(replies.iter().all(|reply| *reply == Reply::Integer(1)));
}

fn until_forgotten(cluster: &Cluster, keys: usize) {
    cluster.until("nothing dead is remembered", |wire| {
        figure(wire, "dead_records") == 0 && figure(wire, "forgotten") >= keys
    });
}

/// If an owner reported its cold keys as missing, its floor would make a peer delete its own copies.
#[test]
#[ignore = "second tier: slow or timed"]
fn cold_keys_are_not_mistaken_for_deleted_ones() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(
        directory.path(),
        3,
        &[
            "storage.cache_bytes=1mb",
            "storage.dirty_bytes=4mb",
            "storage.segment_bytes=1mb",
            "repair.interval_ms=200",
            "repair.forget_after_ms=1200",
            "cluster.request_timeout_ms=5000",
        ],
    );
    let keys: Vec<String> = (0..KEYS * 2).map(|n| format!("key:{n}")).collect();
    let value = "v".repeat(1_000);
    let set = |key: &str| ["SET", key, &value].map(str::to_owned).to_vec();
    let replies = cluster.ask_each(0, &keys, set);
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    let early: Vec<String> = (0..EARLY).map(|n| format!("early:{n}")).collect();
    let replies = cluster.ask_each(0, &early, set);
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    delete(&cluster, &early);
    until_forgotten(&cluster, EARLY);
    for n in 0..3 {
        let get = |key: &str| ["STRLEN", key].map(str::to_owned).to_vec();
        let replies = cluster.ask_each(n, &keys, get);
        let there = replies.iter().filter(|it| **it == Reply::Integer(1_000));
        assert_eq!(there.count(), keys.len(), "n{}", n + 1);
    }
}

#[test]
#[ignore = "second tier: slow or timed"]
fn gc_proceeds_while_an_owner_is_down_and_resurrects_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    let keys: Vec<String> = (0..KEYS + EARLY).map(|n| format!("key:{n}")).collect();
    let set = |key: &str| ["SET", key, "value"].map(str::to_owned).to_vec();
    let replies = cluster.ask_each(0, &keys, set);
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    for n in 0..3 {
        let mut wire = cluster.wire(n);
        let sooner = wire.ask("CONFIG SET repair.interval_ms 200").unwrap();
        assert_eq!(sooner, Reply::ok());
    }
    let sooner = cluster
        .wire(0)
        .ask("CONFIG SET repair.forget_after_ms 1200");
    assert_eq!(sooner.unwrap(), Reply::ok());
    let (early, late) = keys.split_at(EARLY);
    delete(cluster, early);
    until_forgotten(cluster, EARLY);

    cluster.kill(2);
    cluster.until("it is given up", |wire| {
        wire.ask("SET other v").unwrap() == Reply::ok()
    });
    delete(cluster, late);
    // Only the third whose seat has stopped keep their tombstones, because it may have begun writes of them.
    cluster.until("the other tombstones are collected", |wire| {
        figure(wire, "forgotten") >= EARLY + KEYS / 2 && figure(wire, "dead_records") > 0
    });
    // The stopped node still has all the keys.
    cluster.restart(2);
    cluster.until_whole();
    let deadline = Instant::now() + SOON;
    while !cluster.held(2, &keys).iter().all(BTreeSet::is_empty) {
        assert!(Instant::now() < deadline, "old values stay there");
        sleep(Duration::from_millis(50));
    }
    assert_eq!(cluster.wire(2).ask("DBSIZE").unwrap(), Reply::Integer(1));
    for n in 0..3 {
        let held = cluster.held(n, &keys);
        assert!(held.iter().all(BTreeSet::is_empty), "n{}", n + 1);
    }
    until_forgotten(cluster, 0);
}

/// Regression: no floor covered the actors of another cluster.
#[test]
#[ignore = "second tier: slow or timed"]
fn the_keys_of_another_clusters_backup_lose_their_tombstones() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let source = Cluster::start_with(&directory.path().join("source"), 3, FEW_PARTITIONS);
    source.until_settled();
    let (port, wire) = (source.address(0).1, &mut source.wire(0));
    repeat(wire, EARLY as u32, "SET gone:# 1");
    run(wire, "HINCRBY kept n 1; SET changed 1");
    says(port, &["backup", &path("first")], 0);
    run(wire, "HINCRBY kept n 1; SET changed 2; SET added 3");
    says(
        port,
        &["backup", &path("second"), "--since", &path("first")],
        0,
    );
    drop(source);

    let sooner = ["repair.interval_ms=200", "repair.forget_after_ms=1200"];
    let target = Cluster::start_with(&directory.path().join("target"), 3, &sooner);
    let (port, wire) = (target.address(0).1, &mut target.wire(1));
    says(port, &["restore", &path("first")], 0);
    repeat(wire, EARLY as u32, "DEL gone:#");
    until_forgotten(&target, EARLY);
    // The later backup brings its new writes, and reports the deleted keys as forgotten.
    says(port, &["restore", &path("second")], 2);
    assert_eq!(run(wire, "HGET kept n"), "2");
    assert_eq!(run(wire, "MGET changed added"), "2 3");
    assert_eq!(run(wire, "DBSIZE"), "3");
}
