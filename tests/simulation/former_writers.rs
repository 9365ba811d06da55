//! GC collects the tombstones of writes whose node has since released the partition, although that node runs on.
//! They once stayed until it restarted, or for ever.

use dynamo::testing::config::Durability;
use dynamo::testing::sim::{Cluster, Violation, script, script_in_memory, seeded_script};

use super::eviction::{configure, each};
use super::scenarios::NOTICED_MS;

/// Enough to reach most partitions.
const KEYS: usize = 100;

/// Waits until the nodes have dropped all but `left` records of `count` keys. A number replaces the `#` of `name`.
async fn await_records(cluster: &Cluster, name: &str, count: usize, left: usize) {
    let copies = || {
        (0..count).flat_map(|n| (0..6).map(move |node| (node, name.replace('#', &n.to_string()))))
    };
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

async fn await_members(cluster: &Cluster, node: u8, count: usize) {
    for _ in 0..60 {
        cluster.wait_ms(500).await;
        let status = cluster.ask(node, "RING STATUS").await;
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
        await_members(&cluster, 0, 4).await;
        assert_eq!(each(&cluster, 0, KEYS, "DEL k#").await, ["1"; KEYS]);
        await_records(&cluster, "k#", KEYS, 0).await;
    });
}

#[test]
#[ignore = "second tier: slow"]
fn writes_to_a_regained_partition_leave_no_tombstones() {
    script(3, |cluster| async move {
        each(&cluster, 0, KEYS, "SET kept# v").await;
        cluster.join(3);
        await_members(&cluster, 0, 4).await;
        await_records(&cluster, "kept#", KEYS, 3 * KEYS).await;
        assert_eq!(cluster.ask(0, "RING STAGE LEAVE n3 NOW").await, "OK");
        await_members(&cluster, 0, 3).await;
        // The second time, the nodes must raise their own entries, because no further round begins.
        for _ in 0..2 {
            each(&cluster, 0, KEYS, "SET k# v").await;
            assert_eq!(each(&cluster, 0, KEYS, "DEL k#").await, ["1"; KEYS]);
            await_records(&cluster, "k#", KEYS, 0).await;
        }
        assert_eq!(each(&cluster, 1, KEYS, "GET kept#").await, ["v"; KEYS]);
    });
}

/// Moves some partitions of four nodes to three others, and loses those. Returns the three nodes that are left.
async fn lose_all_copies(cluster: &Cluster) -> Vec<u8> {
    each(cluster, 0, KEYS, "SET old# v").await;
    (4..6).for_each(|node| cluster.join(node));
    await_members(cluster, 0, 6).await;
    await_records(cluster, "old#", KEYS, 3 * KEYS).await;
    let mut owners = (0..KEYS).map(|n| cluster.owners(&format!("old{n}")));
    let lost = owners
        .find(|it| it.contains(&4) && it.contains(&5))
        .unwrap();
    let left: Vec<u8> = (0..4).filter(|it| !lost.contains(it)).collect();
    lost.iter().for_each(|node| cluster.kill(*node));
    cluster.wait_ms(NOTICED_MS).await;
    // The last writes of the actors that end, in partitions that keep their copies.
    for key in (0..KEYS).map(|n| format!("late{n}")) {
        if cluster.owners(&key).len() > 1 {
            assert_eq!(cluster.ask(left[0], &format!("SET {key} v")).await, "OK");
        }
    }
    for node in lost {
        let reply = cluster
            .ask(left[0], &format!("RING LOST n{node} ANYWAY"))
            .await;
        assert!(!reply.starts_with('-'), "{reply}");
    }
    await_members(cluster, left[0], 3).await;
    cluster.wait_ms(2_000).await;
    let found = each(cluster, left[1], KEYS, "EXISTS old#").await;
    assert!(found.contains(&"0".to_owned()));
    left
}

#[test]
#[ignore = "second tier: slow"]
fn a_partition_that_is_regained_empty_collects_tombstones_and_takes_its_backup() {
    let ((), violation) = seeded_script(1, 4, Durability::Always, |cluster| async move {
        each(&cluster, 0, KEYS, "SET {old#}saved v").await;
        let mut backup = Vec::new();
        // Any two of four nodes have all partitions.
        for (node, partition) in (0..64).flat_map(|it| [(0, it), (1, it)]) {
            backup.extend(cluster.restore_requests(node, partition).await);
        }
        let left = lose_all_copies(&cluster).await;
        // The second time, the nodes must raise their own entries, because no further round begins.
        for _ in 0..2 {
            each(&cluster, left[0], KEYS, "SET {old#}new v").await;
            assert_eq!(
                each(&cluster, left[2], KEYS, "DEL {old#}new").await,
                ["1"; KEYS]
            );
            await_records(&cluster, "{old#}new", KEYS, 0).await;
        }
        each(&cluster, left[0], KEYS, "DEL late#").await;
        await_records(&cluster, "late#", KEYS, 0).await;
        cluster.connect(left[0]).ask_bytes(&backup).await;
        assert_eq!(
            each(&cluster, left[1], KEYS, "GET {old#}saved").await,
            ["v"; KEYS]
        );
    });
    // The oracle reports its first violation, and takes the return of a lost dot, in the last step, for a new write.
    let Violation { invariant, text } = violation.unwrap();
    assert!(
        invariant == "no dot is minted twice" && text.contains("}saved"),
        "{invariant}: {text}"
    );
}

/// The others must take a successor for the absent member, whose later writes survive, and not for a dead actor.
#[test]
#[ignore = "second tier: slow"]
fn a_flush_keeps_the_writes_of_an_absent_successor() {
    script(4, |cluster| async move {
        let left = lose_all_copies(&cluster).await;
        for (absent, other) in [(0, 1), (1, 2), (2, 0)].map(|it| (left[it.0], left[it.1])) {
            cluster.part(&[absent]);
            cluster.wait_ms(2 * NOTICED_MS).await;
            let replies = cluster
                .ask_all(absent, &["QUORUM R 1 W 1", "SET apart v"])
                .await;
            assert_eq!(replies[1], "OK");
            cluster.wait_ms(1_000).await;
            assert_eq!(cluster.ask(other, "FLUSHALL").await, "OK");
            cluster.heal();
            cluster.wait_ms(2 * NOTICED_MS).await;
            assert_eq!(cluster.ask(other, "GETDEL apart").await, "v");
        }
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
        await_records(&cluster, "k#", KEYS, 0).await;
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
    await_records(cluster, "k#", 1, 0).await;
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
