//! Tests replication without faults.

use std::thread;
use std::time::{Duration, Instant};

use super::nodes::{Cluster, Engine};
use crate::common::wire::Reply;

/// With W = 1 no client waits for the copies. They must still be sent, even without a commit log.
#[test]
#[ignore = "second tier: slow or timed"]
fn writes_with_w_1_are_replicated_at_once() {
    const KEYS: usize = 20;
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path(), 3, Engine::Memory);
    let mut writer = cluster.wire(0);
    assert_eq!(writer.ask("QUORUM W 1").unwrap(), Reply::ok());
    for key in 0..KEYS {
        let set = writer.ask(&format!("SET alone:{key} v"));
        assert_eq!(set.unwrap(), Reply::ok());
    }
    let deadline = Instant::now() + Duration::from_millis(300);
    for n in 0..3 {
        let mut reader = cluster.wire(n);
        assert_eq!(reader.ask("QUORUM R 1").unwrap(), Reply::ok());
        for key in 0..KEYS {
            while reader
                .ask(&format!("GET alone:{key}"))
                .unwrap()
                .bytes()
                .is_none()
            {
                assert!(Instant::now() < deadline, "alone:{key} on n{}", n + 1);
                thread::sleep(Duration::from_millis(1));
            }
        }
    }
}
