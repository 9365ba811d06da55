//! A script that loops on a cluster. One of the three nodes is the seat of its key, and the other two forward it.

use std::time::{Duration, Instant};

use super::nodes::Cluster;
use crate::common::wire::{Reply, Wire, encode};

/// All clients of a node share one worker.
const SETTINGS: [&str; 2] = ["node.workers=1", "cluster.request_timeout_ms=4000"];

fn begin(cluster: &Cluster, n: usize) -> Wire {
    let mut looping = cluster.wire(n);
    let words = ["EVAL", "while true do end", "1", "held"].map(str::as_bytes);
    looping.send(&encode(&words)).unwrap();
    looping
}

/// Fails if the script ends in another way, such as at its time limit.
fn kill(looping: &mut Wire, mut killer: Wire) {
    let began = Instant::now();
    while killer.ask("SCRIPT KILL").unwrap() != Reply::ok() {
        assert!(began.elapsed() < Duration::from_secs(3), "not killed");
    }
    let reply = looping.read().unwrap();
    assert!(
        matches!(&reply, Reply::Error(text) if text.contains("killed by user")),
        "{reply:?}"
    );
}

/// Each node sends the script twice. A run that was killed at once must not make the script count as quick.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_looping_script_is_killed_through_any_node() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 3, &SETTINGS);
    for round in 0..6 {
        let mut looping = begin(&cluster, round % 3);
        kill(&mut looping, cluster.wire((round + 1) % 3));
        assert_eq!(
            looping.ask("INCR held").unwrap(),
            Reply::Integer(round as i64 + 1)
        );
    }
}

/// DBSIZE visits every partition, and so does repair twice a second. If either blocked the seat's worker, the script
/// would reach its time limit.
#[test]
#[ignore = "second tier: slow or timed"]
fn all_nodes_serve_other_keys_while_a_script_loops() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 3, &SETTINGS);
    let (mut others, mut looping) = (cluster.wires(), begin(&cluster, 0));
    let began = Instant::now();
    let mut waiting = Vec::new();
    while began.elapsed() < Duration::from_millis(1_200) {
        for (n, other) in others.iter_mut().enumerate() {
            assert_eq!(other.ask("SET other 1").unwrap(), Reply::ok());
            let mut counting = cluster.wire(n);
            counting.send(&encode(&[b"DBSIZE"])).unwrap();
            waiting.push(counting);
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    kill(&mut looping, cluster.wire(1));
    for mut counting in waiting {
        assert_eq!(counting.read().unwrap(), Reply::Integer(1));
    }
}
