//! A small change of a long value logs and sends only the change, and every replica ends with the same value.
//!
//! The nodes have a second worker for the requests of peers. So the seat's own clients and those of other nodes write a
//! key on different workers.

use dynamo::testing::node::observer;
use dynamo::testing::sim::{Cluster, script, script_in_memory, with_peer_worker};

use super::send;
use crate::scenarios::NOTICED_MS;

/// What all nodes may log and send for one request. Each value is longer.
const REQUEST_BYTES: u64 = 10_000;

const KEYS: [&str; 4] = ["{k}bits", "{k}doc", "{k}sketch", "{k}cart"];

/// Each `#` is a number that grows. The edits of the document change its length.
const STRING_CHANGES: [&str; 3] = [
    "SETBIT {k}bits # 1",
    "EVAL for\ti=1,3\tdo\tredis.call('SETBIT',KEYS[1],#*i,1)end 1 {k}bits",
    "MULTI; APPEND {k}bits #; INCR other; EXEC",
];
const DOCUMENT_CHANGES: [&str; 3] = [
    "JSON.ARRINSERT {k}doc $.items 7 #",
    "JSON.DEL {k}doc $.items[#]",
    "MULTI; JSON.NUMINCRBY {k}doc $.n 9#; JSON.STRAPPEND {k}doc $.s \"#\"; INCR other; EXEC",
];
const MERGING_CHANGES: [&str; 2] = ["PFADD {k}sketch a# b# c#", "PUTCTX {k}cart \"\" #"];

async fn fill(cluster: &Cluster) -> Vec<u8> {
    cluster.wait_ms(NOTICED_MS).await;
    let numbers: Vec<String> = (10_000..14_000).map(|it| it.to_string()).collect();
    let items = numbers.join(",");
    let sibling = format!("PUTCTX {{k}}cart \"\" {}", "x".repeat(8_000));
    let owners = cluster.owners("{k}");
    let commands = [
        "SETBIT {k}bits 400000 1",
        &format!(r#"JSON.SET {{k}}doc $ {{"n":0,"items":[{items}],"s":""}}"#),
        &format!("PFADD {{k}}sketch {}", numbers.join(" ")),
        &sibling,
        &sibling,
    ];
    send(&mut cluster.connect(owners[0]), &commands).await;
    cluster.wait_ms(50).await;
    owners
}

async fn change(cluster: &Cluster, node: u8, line: &str, number: u64) {
    let line = line.replace('#', &number.to_string());
    let commands: Vec<&str> = line.split("; ").collect();
    send(&mut cluster.connect(node), &commands).await;
}

fn bytes_so_far(cluster: &Cluster) -> u64 {
    cluster.traffic_bytes() + cluster.logged_bytes()
}

/// The versions of all keys, which must be the same at each owner. No read repairs them.
async fn versions(cluster: &Cluster, owners: &[u8]) -> Vec<String> {
    let mut all = Vec::new();
    for key in KEYS {
        let mut copies = Vec::new();
        for owner in owners {
            let reply = cluster
                .ask(*owner, &format!("GETVERSIONS {key} LOCAL"))
                .await;
            // The values follow the context.
            copies.push(reply[1..].split_once('[').unwrap().1.to_owned());
        }
        assert!(copies[0].len() as u64 > REQUEST_BYTES, "{copies:?}");
        assert!(copies.iter().all(|it| *it == copies[0]), "{key} differs");
        all.push(copies.remove(0));
    }
    all
}

async fn check_restart(cluster: &Cluster, owners: &[u8]) {
    let before = versions(cluster, owners).await;
    owners.iter().for_each(|it| cluster.kill(*it));
    owners.iter().for_each(|it| cluster.start(*it));
    cluster.wait_ms(2 * NOTICED_MS).await;
    assert_eq!(versions(cluster, owners).await, before);
}

async fn measure(cluster: Cluster, is_strong: bool) -> (Cluster, Vec<u8>) {
    observer::listen(false);
    cluster.set_steps_per_flush(u64::MAX);
    let owners = fill(&cluster).await;
    let other = (0..4).find(|it| !owners.contains(it)).unwrap();
    let mut lines = [STRING_CHANGES, DOCUMENT_CHANGES].concat();
    if is_strong {
        send(&mut cluster.connect(other), &["POLICY SET {k} STRONG"]).await;
    } else {
        lines.extend(MERGING_CHANGES);
    }
    let (mut number, mut failures) = (100, Vec::new());
    for line in lines {
        // A new routing table makes the next write whole.
        change(&cluster, owners[0], line, number).await;
        // A node without a replica must fetch the document that it edits.
        let is_local = |node: &u8| *node != other || !line.contains("JSON");
        for node in [owners[1], owners[0], other].into_iter().filter(is_local) {
            cluster.wait_ms(20).await;
            let before = bytes_so_far(&cluster);
            number += 1;
            change(&cluster, node, line, number).await;
            cluster.wait_ms(20).await;
            let bytes = bytes_so_far(&cluster) - before;
            println!("{line} at node {node}: {bytes}");
            failures.extend((bytes > REQUEST_BYTES).then_some((line, node, bytes)));
        }
        change(&cluster, other, line, number + 500).await;
    }
    assert!(failures.is_empty(), "{failures:#?}");
    cluster.wait_ms(50).await;
    (cluster, owners)
}

fn measure_and_restart(is_strong: bool) {
    let body = async move |cluster| {
        let (cluster, owners) = measure(cluster, is_strong).await;
        check_restart(&cluster, &owners).await;
    };
    with_peer_worker(|| script(4, body));
}

#[test]
#[ignore = "CI: a few seconds"]
fn each_path_logs_and_sends_only_the_change() {
    measure_and_restart(false);
}

#[test]
#[ignore = "CI: a few seconds"]
fn strong_keys_log_and_send_only_the_change() {
    measure_and_restart(true);
}

#[test]
#[ignore = "CI: a few seconds"]
fn nodes_without_a_log_send_only_the_change() {
    let body = async |cluster| {
        let (cluster, owners) = measure(cluster, false).await;
        versions(&cluster, &owners).await;
    };
    with_peer_worker(|| script_in_memory(4, body));
}

/// One replica is so far away that each write finds others in flight.
#[test]
#[ignore = "CI: a few seconds"]
fn workers_that_write_at_the_same_time_repeat_each_others_patches() {
    let body = async |cluster: Cluster| {
        cluster.set_steps_per_flush(u64::MAX);
        let owners = fill(&cluster).await;
        cluster.slow(owners[0], owners[2], 4);
        let write = async |node: u8| {
            for bit in 0..20 {
                change(&cluster, node, STRING_CHANGES[0], bit * 8 + u64::from(node)).await;
            }
        };
        let before = cluster.logged_bytes();
        tokio::join!(write(owners[0]), write(owners[1]));
        cluster.wait_ms(30).await;
        let logged = cluster.logged_bytes() - before;
        assert!(logged < 50_000, "{logged} bytes are more than one copy");
        assert_eq!(cluster.ask(owners[2], "BITCOUNT {k}bits").await, "41");
        check_restart(&cluster, &owners).await;
    };
    with_peer_worker(|| script(3, body));
}

#[test]
#[ignore = "second tier: slow"]
fn a_replica_that_has_missed_changes_catches_up() {
    for nodes in [3, 4] {
        let body = async |cluster: Cluster| {
            let owners = fill(&cluster).await;
            let lines = [&STRING_CHANGES[..], &DOCUMENT_CHANGES, &MERGING_CHANGES].concat();
            for round in 0..4 {
                match round {
                    0 => cluster.kill(owners[2]),
                    1 => cluster.wait_ms(NOTICED_MS).await,
                    2 => cluster.start(owners[2]),
                    _ => cluster.wait_ms(2 * NOTICED_MS).await,
                }
                for line in lines.iter().filter(|it| !it.contains("other")) {
                    change(&cluster, owners[0], line, 100 + round).await;
                }
            }
            cluster.wait_ms(2 * NOTICED_MS).await;
            let (siblings, _) = cluster.versions(owners[2], "{k}cart", true).await;
            assert_eq!(siblings.len(), 6);
            check_restart(&cluster, &owners).await;
        };
        with_peer_worker(|| script(nodes, body));
    }
}
