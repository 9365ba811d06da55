//! A script that loops on a cluster.

use std::time::{Duration, Instant};

use super::nodes::Cluster;
use crate::common::wire::{Reply, encode};

/// One of the three nodes is the seat of the key, and the other two forward the script.
#[test]
fn a_looping_script_is_killed_through_any_node() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ["node.workers=1", "cluster.request_timeout_ms=4000"];
    let cluster = Cluster::start_with(directory.path(), 3, &settings);
    for n in 0..3 {
        let (mut looping, mut killer) = (cluster.wire(n), cluster.wire((n + 1) % 3));
        let words = ["EVAL", "while true do end", "1", "held"].map(str::as_bytes);
        looping.send(&encode(&words)).unwrap();
        let began = Instant::now();
        while killer.ask("SCRIPT KILL").unwrap() != Reply::ok() {
            assert!(began.elapsed() < Duration::from_secs(3), "not killed");
        }
        let reply = looping.read().unwrap();
        assert!(
            matches!(&reply, Reply::Error(text) if text.contains("killed by user")),
            "{reply:?}"
        );
        assert_eq!(
            looping.ask("INCR held").unwrap(),
            Reply::Integer(n as i64 + 1)
        );
    }
}
