//! GC collects the tombstones of writes whose node has since released the partition, although that node runs on.
//! They once stayed until it restarted, or for ever.

use dynamo::testing::sim::{Cluster, script, script_in_memory};

use super::eviction::{configure, each};
use super::scenarios::NOTICED_MS;

/// Enough to reach most partitions.
const KEYS: usize = 100;

/// Waits until the nodes have dropped all but `left` records of the first `count` keys with this prefix.
async fn await_records(cluster: &Cluster, prefix: &str, count: usize, left: usize) {
    let copies = || (0..count).flat_map(|n| (0..5).map(move |node| (node, format!("{prefix}{n}"))));
    let is_held = |(node, key): &(u8, String)| cluster.record_bytes(*node, key) > 0;
    let held = || copies().filter(is_held).count();
    assert!(held() > left);
    for _ in 0..60 {
        cluster.wait_ms(1_000).await;
        if held() == left {
            return;
        }
    }
    panic!("{} records stay", held());
}

async fn await_members(cluster: &Cluster, count: usize) {
    for _ in 0..60 {
        cluster.wait_ms(500).await;
        let status = cluster.ask(0, "RING STATUS").await;
        if status.contains("change, none") && status.contains(&format!("members, {count}")) {
            return cluster.wait_ms(1_000).await;
        }
    }
    panic!("the layout does not change");
}

#[test]
#[ignore = "CI: a few seconds"]
fn the_last_writes_before_a_move_leave_no_tombstones() {
    script(3, |cluster| async move {
        each(&cluster, 0, KEYS, "SET k# v").await;
        cluster.join(3);
        await_members(&cluster, 4).await;
        assert_eq!(each(&cluster, 0, KEYS, "DEL k#").await, ["1"; KEYS]);
        await_records(&cluster, "k", KEYS, 0).await;
    });
}

#[test]
#[ignore = "second tier: slow"]
fn writes_to_a_regained_partition_leave_no_tombstones() {
    script(3, |cluster| async move {
        each(&cluster, 0, KEYS, "SET kept# v").await;
        cluster.join(3);
        await_members(&cluster, 4).await;
        await_records(&cluster, "kept", KEYS, 3 * KEYS).await;
        assert_eq!(cluster.ask(0, "RING STAGE LEAVE n3 NOW").await, "OK");
        await_members(&cluster, 3).await;
        // The second time, the nodes must raise their own entries, because no further round begins.
        for _ in 0..2 {
            each(&cluster, 0, KEYS, "SET k# v").await;
            assert_eq!(each(&cluster, 0, KEYS, "DEL k#").await, ["1"; KEYS]);
            await_records(&cluster, "k", KEYS, 0).await;
        }
        assert_eq!(each(&cluster, 1, KEYS, "GET kept#").await, ["v"; KEYS]);
    });
}

#[test]
#[ignore = "second tier: slow"]
fn a_node_that_has_stopped_evicting_leaves_no_tombstones() {
    script_in_memory(3, |cluster| async move {
        configure(&cluster, "allkeys-random", &[20_000; 3]).await;
        // The tombstones of these evictions exceed their share, so the nodes drop them above their floors.
        each(&cluster, 0, 10 * KEYS, "SET evicted# v").await;
        configure(&cluster, "noeviction", &[0; 3]).await;
        each(&cluster, 0, KEYS, "SET k# v").await;
        assert_eq!(each(&cluster, 0, KEYS, "DEL k#").await, ["1"; KEYS]);
        await_records(&cluster, "k", KEYS, 0).await;
    });
}

/// Two fallbacks accept a write without any owner. It is deleted after the heal.
async fn write_without_owners(cluster: &Cluster, restarts: bool) {
    let owners = cluster.owners("k0");
    let fallbacks: Vec<u8> = (0..5).filter(|it| !owners.contains(it)).collect();
    cluster.part(&fallbacks);
    cluster.wait_ms(NOTICED_MS).await;
    assert_eq!(cluster.ask(fallbacks[0], "SET k0 v").await, "OK");
    for node in fallbacks.into_iter().filter(|_| restarts) {
        cluster.kill(node);
        cluster.start(node);
    }
    cluster.heal();
    cluster.wait_ms(NOTICED_MS).await;
    assert_eq!(cluster.ask(owners[0], "DEL k0").await, "1");
    await_records(cluster, "k", 1, 0).await;
}

#[test]
#[ignore = "second tier: slow"]
fn the_writes_of_a_fallback_leave_no_tombstones() {
    script(5, |cluster| async move {
        // The second time, the fallback has dropped writes, and so reports no entry of its own.
        for _ in 0..2 {
            write_without_owners(&cluster, false).await;
        }
    });
}

#[test]
#[ignore = "second tier: slow"]
fn the_writes_of_a_restarted_fallback_leave_no_tombstones() {
    script(5, |cluster| async move {
        write_without_owners(&cluster, true).await;
    });
}
