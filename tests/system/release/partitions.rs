//! A release that needs 64 partitions meets a cluster with one.

use super::data::ask;
use super::{FOURTH_RELEASE, release_binary};
use crate::common::needs::require;
use crate::common::server::Launch;

#[test]
#[ignore = "second tier: earlier releases"]
fn an_older_node_is_told_to_upgrade_and_joins_afterwards() {
    require!(Commit(FOURTH_RELEASE));
    let directory = tempfile::tempdir().unwrap();
    let launch = |name| Launch::fjall(&directory.path().join(name), "os");
    let first = launch("n1").set("cluster.partitions=1").start();
    let second = launch("n2").set(&format!("peer.seeds=127.0.0.1:{}", first.port + 10_000));
    let mut older = second.clone();
    older.program = release_binary(FOURTH_RELEASE);
    let refused = older.spawn();
    refused.expect_output("fewer than 64 partitions");
    assert_eq!(ask(&mut first.connect(), "SET k v"), ["OK"]);
    refused.kill();
    let upgraded = second.start();
    let status = ask(&mut upgraded.connect(), "INFO dynamo").concat();
    assert!(status.contains("\\npartitions:1\\r"), "{status}");
}
