//! One node's disk fills suddenly under writes.

use super::nodes::{Cluster, Engine, figure};
use crate::common::mount::Mount;
use crate::common::writers::{Writers, until, verify};

#[test]
#[ignore = "second tier: root"]
fn a_node_whose_disk_filled_catches_up_without_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mount = Mount::tmpfs(directory.path().join("n2"), 512);
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    let writers = Writers::start(cluster.wires());
    let is_full = || figure(&mut cluster.wire(1), "disk_full") == 1;
    // The check of the reserve may come before any append fails.
    let has_resumed = (0..10).any(|_| {
        writers.progress(50);
        until("the disk is full", || {
            mount.fill();
            is_full()
        });
        // The other two take the writes, also those of the full node's clients.
        writers.progress(50);
        mount.free();
        until("the node accepts writes", || !is_full());
        cluster.output(1).contains("the commit log has caught up")
    });
    assert!(has_resumed);
    writers.progress(50);
    let mut keys = writers.finish();
    until("the node has every acknowledged key", || {
        cluster.held(1, &keys).iter().all(|held| held.len() == 1)
    });

    // Every write now needs this node's acknowledgement.
    cluster.kill(0);
    let writers = Writers::start(cluster.wires());
    writers.progress(50);
    keys.extend(writers.finish());
    cluster.kill(1);
    cluster.restart(1);
    until("its own disk has every key", || {
        cluster.held(1, &keys).iter().all(|held| held.len() == 1)
    });
    cluster.restart(0);
    cluster.until_whole();
    verify(&mut cluster.wire(1), &keys);
}
