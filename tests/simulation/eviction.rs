//! A full cache: a key is there whole, or it is gone on all owners and stays gone.

use dynamo::testing::sim::{Bug, Cluster, script_in_memory};
use dynamo::testing::types::inject_bug;

use super::scenarios::{NOTICED_MS, key_of};

const LIMIT: u64 = 600_000;

pub(super) async fn configure(cluster: &Cluster, policy: &str, limits: &[u64]) {
    for (node, limit) in (0..).zip(limits) {
        let command = format!("CONFIG SET maxmemory-policy {policy} maxmemory {limit}");
        assert_eq!(cluster.ask(node, &command).await, "OK");
    }
    cluster.wait_ms(NOTICED_MS).await;
}

/// Sends a command for each number, which replaces its `#`.
pub(super) async fn each(cluster: &Cluster, node: u8, count: usize, template: &str) -> Vec<String> {
    let commands: Vec<String> = (0..count)
        .map(|n| template.replace('#', &n.to_string()))
        .collect();
    let (commands, mut replies) = (
        commands.iter().map(String::as_str).collect::<Vec<_>>(),
        Vec::new(),
    );
    for pipeline in commands.chunks(10) {
        replies.extend(cluster.ask_all(node, pipeline).await);
    }
    replies
}

/// Writes this many keys of 1 KB.
pub(super) async fn fill(cluster: &Cluster, node: u8, prefix: &str, count: usize) {
    let set = format!("SET {prefix}# {}", "x".repeat(1_000));
    assert_eq!(each(cluster, node, count, &set).await, vec!["OK"; count]);
    cluster.wait_ms(1_000).await;
}

pub(super) async fn existing(cluster: &Cluster, node: u8, prefix: &str, count: usize) -> usize {
    let replies = each(cluster, node, count, &format!("EXISTS {prefix}#")).await;
    replies.iter().filter(|it| *it == "1").count()
}

async fn used(cluster: &Cluster, node: u8) -> u64 {
    let info = cluster.ask(node, "INFO dynamo").await;
    info.lines()
        .find_map(|line| line.strip_prefix("table_bytes:"))
        .unwrap()
        .parse()
        .unwrap()
}

/// Counts the wrong reads of deleted strings, rebuilt hashes and incremented counters.
fn wrong_reads(nodes: u8, bug: Option<Bug>) -> [usize; 3] {
    const KEYS: usize = 100;
    script_in_memory(nodes, move |cluster| async move {
        inject_bug(bug);
        configure(&cluster, "allkeys-random", &vec![LIMIT; nodes.into()]).await;
        for command in ["SET s# old", "HSET h# old 1", "INCRBY c# 100"] {
            each(&cluster, 0, KEYS, command).await;
        }
        fill(&cluster, 1, "fill", 300 * usize::from(nodes)).await;
        // Nothing more is evicted, so every read below has one right answer.
        configure(&cluster, "allkeys-random", &vec![9 * LIMIT; nodes.into()]).await;
        for command in ["DEL s#", "DEL h#", "HSET h# new 1"] {
            each(&cluster, 2, KEYS, command).await;
        }
        let sums = each(&cluster, 0, KEYS, "INCR c#").await;
        assert!(
            ["1", "101"]
                .iter()
                .all(|sum| sums.iter().any(|it| it == sum)),
            "{sums:?}"
        );
        let mut wrong = [0; 3];
        for node in 0..nodes {
            wrong[0] += existing(&cluster, node, "s", KEYS).await;
            let fields = each(&cluster, node, KEYS, "HKEYS h#").await;
            wrong[1] += fields.iter().filter(|it| *it != "[new]").count();
            let read = each(&cluster, node, KEYS, "GET c#").await;
            wrong[2] += read
                .iter()
                .zip(&sums)
                .filter(|(read, sum)| read != sum)
                .count();
        }
        inject_bug(None);
        wrong
    })
}

#[test]
#[ignore = "second tier: slow"]
fn an_evicted_key_stays_gone() {
    assert_eq!([3, 5].map(|nodes| wrong_reads(nodes, None)), [[0; 3]; 2]);
    let injected = wrong_reads(3, Some(Bug::SeatEvictsAlone));
    assert!(!injected.contains(&0), "{injected:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn the_fullest_node_evicts_idle_keys_of_all_seats() {
    script_in_memory(3, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[LIMIT, 9 * LIMIT, 9 * LIMIT]).await;
        fill(&cluster, 1, "hot", 50).await;
        for round in 0..12 {
            // The full node sees only the reads of its own partitions.
            each(&cluster, 1, 50, "GET hot#").await;
            fill(&cluster, 2, &format!("r{round}:"), 100).await;
        }
        let mut left = Vec::new();
        for prefix in ["hot", "r11:", "r0:"] {
            left.push(existing(&cluster, 0, prefix, 50).await);
        }
        assert!(left[0] >= 45 && left[1] >= 48 && left[2] <= 5, "{left:?}");
        assert!((LIMIT * 9 / 10..=LIMIT).contains(&used(&cluster, 0).await));
    });
}

/// A tombstone is as large as such a key.
#[test]
#[ignore = "second tier: slow"]
fn small_keys_are_not_displaced_by_their_tombstones() {
    script_in_memory(3, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[LIMIT / 10; 3]).await;
        each(&cluster, 0, 100, "SET first# 1").await;
        let capacity = LIMIT / 10 * 100 / used(&cluster, 0).await;
        each(&cluster, 0, 3_000, "SET k# 1").await;
        cluster.wait_ms(2_000).await;
        let keys: u64 = cluster.ask(0, "DBSIZE").await.parse().unwrap();
        assert!(keys > capacity / 2, "{keys} of {capacity}");
        assert!(used(&cluster, 0).await <= LIMIT / 10);
    });
}

#[test]
fn writes_are_refused_only_while_no_key_may_be_evicted() {
    script_in_memory(3, |cluster| async move {
        fill(&cluster, 0, "k", 200).await;
        configure(&cluster, "volatile-lru", &[150_000; 3]).await;
        assert!(cluster.ask(0, "SET more 1").await.starts_with("-OOM"));
        each(&cluster, 0, 150, "EXPIRE k# 1000").await;
        assert_eq!(cluster.ask(0, "SET more 1").await, "OK");
        let kept = each(&cluster, 1, 200, "EXISTS k#").await;
        assert_eq!(kept[150..], ["1"; 50]);
    });
}

#[test]
#[ignore = "second tier: slow"]
fn the_limit_holds_on_both_sides_of_a_network_partition_and_afterwards() {
    script_in_memory(3, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[LIMIT; 3]).await;
        fill(&cluster, 0, "before", 500).await;
        cluster.part(&[0]);
        cluster.wait_ms(NOTICED_MS).await;
        fill(&cluster, 1, "during", 2_500).await;
        assert!(used(&cluster, 1).await <= LIMIT);
        cluster
            .ask(0, &format!("CONFIG SET maxmemory {}", LIMIT / 2))
            .await;
        cluster.wait_ms(1_000).await;
        assert!(used(&cluster, 0).await <= LIMIT / 2 * 9 / 8);
        cluster.heal();
        cluster.wait_ms(3 * NOTICED_MS).await;
        fill(&cluster, 2, "after", 100).await;
        assert!(used(&cluster, 0).await <= LIMIT / 2);
        assert!(existing(&cluster, 0, "after", 100).await >= 80);
    });
}

/// Regression: the tombstones of later evictions displaced those that the other side needed. With five nodes, both
/// sides delete and evict.
#[test]
#[ignore = "second tier: slow"]
fn deleted_keys_stay_gone_after_a_cut_that_outlasts_the_tombstones() {
    const KEYS: usize = 30;
    for (nodes, side, writers) in [(3, vec![0], vec![2]), (5, vec![0, 1], vec![0, 2])] {
        script_in_memory(nodes, move |cluster| async move {
            configure(&cluster, "volatile-lru", &vec![40_000; nodes.into()]).await;
            for command in [
                "SET kept# 1",
                "SET 0:# old",
                "SET 2:# old EX 900",
                "HSET h# old 1",
            ] {
                each(&cluster, 0, KEYS, command).await;
            }
            cluster.part(&side);
            cluster.wait_ms(NOTICED_MS).await;
            // A side without an owner of the key refuses its DEL.
            let mut deletes = vec![(
                "HEXISTS h# old".to_owned(),
                each(&cluster, 2, KEYS, "DEL h#").await,
            )];
            for &node in &writers {
                deletes.push((
                    format!("EXISTS {node}:#"),
                    each(&cluster, node, KEYS, &format!("DEL {node}:#")).await,
                ));
                let churn = format!("SET churn{node}:# {} EX 900", "x".repeat(300));
                assert_eq!(each(&cluster, node, 600, &churn).await, ["OK"; 600]);
            }
            each(&cluster, 2, KEYS, "HSET h# new 1").await;
            cluster.heal();
            cluster.wait_ms(2 * NOTICED_MS).await;
            for node in 0..nodes {
                assert_eq!(existing(&cluster, node, "kept", KEYS).await, KEYS);
                for (read, deleted) in &deletes {
                    let found = each(&cluster, node, KEYS, read).await;
                    let found: Vec<_> =
                        found.iter().zip(deleted).filter(|it| it.1 == "1").collect();
                    assert!(
                        found.len() > KEYS / 2 && found.iter().all(|it| it.0 == "0"),
                        "{read}: {found:?}"
                    );
                }
            }
        });
    }
}

#[test]
#[ignore = "second tier: slow"]
fn pinned_tombstones_of_small_keys_leave_room_and_go_after_the_outage() {
    const SMALL: u64 = 20_000;
    script_in_memory(3, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[SMALL; 3]).await;
        let mut counts: Vec<u64> = Vec::new();
        for phase in ["a", "b", "c"] {
            if phase == "b" {
                cluster.part(&[0]);
            } else {
                cluster.heal();
            }
            cluster.wait_ms(2 * NOTICED_MS).await;
            assert_eq!(
                each(&cluster, 1, 800, &format!("SET {phase}# 1")).await,
                ["OK"; 800]
            );
            cluster.wait_ms(2_000).await;
            assert!(used(&cluster, 1).await <= SMALL * 3 / 2);
            counts.push(cluster.ask(1, "DBSIZE").await.parse().unwrap());
        }
        assert!(
            counts[1] > counts[0] / 8 && counts[2] > counts[0] * 3 / 4,
            "{counts:?}"
        );
        assert!(used(&cluster, 1).await <= SMALL);
    });
}

/// Regression: one absent member pinned the tombstones of all partitions, so the whole cache shrank.
#[test]
#[ignore = "second tier: slow"]
fn an_absent_member_shrinks_only_its_own_partitions() {
    for is_owner in [false, true] {
        let [before, after] = script_in_memory(5, move |cluster| async move {
            configure(&cluster, "allkeys-lru", &[20_000; 5]).await;
            let tag = key_of(&cluster, |it| {
                it.contains(&0) && it.contains(&4) == is_owner
            });
            let mut counts = [0_u64; 2];
            for (phase, count) in counts.iter_mut().enumerate() {
                each(&cluster, 0, 800, &format!("SET {{{tag}}}{phase}:# 1")).await;
                cluster.wait_ms(NOTICED_MS).await;
                *count = cluster.ask(0, "DBSIZE").await.parse().unwrap();
                cluster.part(&[4]);
                cluster.wait_ms(NOTICED_MS).await;
            }
            counts
        });
        assert_eq!(after < before * 3 / 4, is_owner, "{before} to {after}");
    }
}

/// The deleted keys that return with the hints of a fallback, which was cut off just when their owner came back.
fn returned_with_hints(bug: Option<Bug>) -> usize {
    const KEYS: usize = 30;
    script_in_memory(5, move |cluster| async move {
        inject_bug(bug);
        configure(&cluster, "allkeys-lru", &[40_000; 5]).await;
        let tag = key_of(&cluster, |_| true);
        let (owners, prefix) = (cluster.owners(&tag), format!("{{{tag}}}"));
        cluster.part(&[owners[2]]);
        cluster.wait_ms(NOTICED_MS).await;
        each(&cluster, owners[0], KEYS, &format!("SET {prefix}# old")).await;
        cluster.wait_ms(100).await;
        let holds_hints = |node: &u8| !owners.contains(node) && cluster.kept(*node) > 0;
        let fallback = (0..5).find(holds_hints).unwrap();
        cluster.heal();
        cluster.part(&[fallback]);
        cluster.wait_ms(3 * NOTICED_MS).await;
        let deleted = each(&cluster, owners[0], KEYS, &format!("DEL {prefix}#")).await;
        assert_eq!(deleted, ["1"; KEYS]);
        let churn = format!("SET {prefix}churn# {}", "x".repeat(300));
        assert_eq!(each(&cluster, owners[0], 600, &churn).await, ["OK"; 600]);
        assert!(cluster.kept(fallback) > 0);
        // A key that returns must not be evicted again.
        for owner in &owners {
            assert_eq!(cluster.ask(*owner, "CONFIG SET maxmemory 1mb").await, "OK");
        }
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        assert_eq!(cluster.kept(fallback), 0);
        let mut returned = 0;
        for key in (0..KEYS).map(|n| format!("{prefix}{n}")) {
            returned += cluster.versions(owners[2], &key, true).await.0.len();
        }
        inject_bug(None);
        returned
    })
}

#[test]
#[ignore = "second tier: slow"]
fn an_absent_fallback_brings_no_deleted_key_back() {
    assert_eq!(returned_with_hints(None), 0);
    assert!(returned_with_hints(Some(Bug::PinsIgnoreFallbacks)) > 0);
}

/// The only reachable owner is no seat, so it drops its own copies, which begins an eighth above the limit.
#[test]
#[ignore = "second tier: slow"]
fn three_of_five_nodes_keep_evicting() {
    script_in_memory(5, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[LIMIT / 2; 5]).await;
        let tag = key_of(&cluster, |owners| {
            owners.contains(&3) && owners.contains(&4)
        });
        (3..5).for_each(|node| cluster.kill(node));
        cluster.wait_ms(NOTICED_MS).await;
        fill(&cluster, 0, &format!("{{{tag}}}"), 1_000).await;
        assert!(used(&cluster, cluster.owners(&tag)[0]).await <= LIMIT / 2 * 9 / 8);
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_node_with_a_lower_limit_gives_up_its_seats() {
    script_in_memory(3, |cluster| async move {
        fill(&cluster, 1, "k", 200).await;
        configure(&cluster, "noeviction", &[150_000, LIMIT, LIMIT]).await;
        cluster.wait_ms(NOTICED_MS).await;
        fill(&cluster, 1, "more", 30).await;
    });
}
