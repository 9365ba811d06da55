//! Snapshots of a cluster survive the loss of a node, and release what a dead client or coordinator leaves behind.

use dynamo::testing::sim::{Cluster, script, script_in_memory, with_one_partition};

const SNAPSHOT: &str = "RING BACKUP SNAPSHOT";
const CATCH_UP: &str = "RING BACKUP CATCHUP";
const LOSS: &str = "unreachable or have lost data";

#[test]
#[ignore = "CI: a few seconds"]
fn a_snapshot_needs_fewer_than_w_nodes_down() {
    let (one_down, two_down) = script(5, |cluster| async move {
        cluster.kill(4);
        let one_down = cluster.ask(0, SNAPSHOT).await;
        cluster.kill(3);
        (one_down, cluster.ask(0, SNAPSHOT).await)
    });
    assert!(one_down.contains("pause_us"), "{one_down}");
    assert!(
        two_down.contains("too many nodes are unreachable"),
        "{two_down}"
    );
}

/// A node keeps at most 16 snapshots open, so the later ones succeed only if the earlier ones are released.
#[test]
#[ignore = "CI: a few seconds"]
fn abandoned_snapshots_are_released() {
    let replies = script(3, |cluster| async move {
        let mut replies = Vec::new();
        for _ in 0..20 {
            replies.push(cluster.ask(0, SNAPSHOT).await);
        }
        cluster.wait_ms(3_000).await;
        replies.extend(cluster.ask_all(0, &[SNAPSHOT; 16]).await);
        cluster.kill(0);
        cluster.wait_ms(21_000).await;
        replies.push(cluster.ask(1, SNAPSHOT).await);
        replies
    });
    assert!(
        replies.iter().all(|it| it.contains("pause_us")),
        "{replies:?}"
    );
}

#[test]
#[ignore = "CI: a few seconds"]
fn writes_resume_if_the_coordinator_dies_during_the_pause() {
    let replies = script(3, |cluster| async move {
        let key = (0..100)
            .map(|n| format!("k{n}"))
            .find(|key| cluster.owners(key)[0] == 1)
            .unwrap();
        // The coordinator waits for node 2, so node 1 stays paused for a while.
        cluster.slow(0, 2, 100);
        let (_, replies) = tokio::join!(cluster.ask(0, SNAPSHOT), async {
            let set = format!("SET {key} v");
            let within = |ms| {
                tokio::time::timeout(std::time::Duration::from_millis(ms), cluster.ask(1, &set))
            };
            // The catch-up comes first.
            for _ in 0..1_000 {
                if within(30).await.is_err() {
                    break;
                }
            }
            cluster.kill(0);
            [within(60).await.ok(), within(400).await.ok()]
        });
        replies
    });
    assert!(
        matches!(&replies, [None, Some(reply)] if reply.contains("OK")),
        "{replies:?}"
    );
}

/// Regression: nodes that had not yet marked a restarted seat as up acknowledged writes that its snapshot lacked. On
/// five nodes such a write waits in a hint, and on three in a missed list.
#[test]
#[ignore = "CI: a few seconds"]
fn a_snapshot_has_the_writes_of_nodes_that_consider_the_seat_down() {
    let has_write = |nodes: u8, quorum: &'static str, after_ms: u64| {
        with_one_partition(|| {
            script(nodes, move |cluster| async move {
                let owners = cluster.owners("k");
                let fallback = (0..nodes).find(|it| !owners.contains(it));
                (0..nodes).for_each(|node| cluster.kill(node));
                cluster.start(owners[2]);
                fallback.into_iter().for_each(|node| cluster.start(node));
                cluster.wait_ms(3_000).await;
                (0..nodes).for_each(|node| cluster.start(node));
                cluster.wait_ms(after_ms).await;
                let write = [quorum, "SET k acknowledged"];
                assert_eq!(cluster.ask_all(owners[2], &write).await, ["OK", "OK"]);
                assert!(cluster.versions(owners[0], "k", true).await.0.is_empty());

                let backup = [SNAPSHOT, "RING BACKUP PAGE"];
                let replies = cluster.ask_all(owners[0], &backup).await;
                assert!(replies[0].contains("pause_us"), "{replies:?}");
                replies[1].contains("acknowledged")
            })
        })
    };
    let found = [(5, "QUORUM W 2"), (3, "QUORUM W 1")]
        .map(|(nodes, quorum)| [50, 150, 250].map(|after_ms| has_write(nodes, quorum, after_ms)));
    assert_eq!(found, [[true; 3]; 2]);
}

/// Nodes 0 and 1 take writes in a split, and node 0 dies with its hints and missed lists. Returns the values that were
/// acknowledged, each of which is also its key.
async fn write_in_a_split_and_die(cluster: &Cluster, rest_ms: u64) -> Vec<String> {
    for node in 0..5 {
        assert_eq!(
            cluster.ask(node, "CONFIG SET repair.enabled false").await,
            "OK"
        );
    }
    cluster.part(&[0, 1]);
    cluster.wait_ms(8_000).await;
    let mut keys = Vec::new();
    for key in (0..60).map(|it| format!("<{it}>")) {
        if cluster.ask(0, &format!("SET {key} {key}")).await == "OK" {
            keys.push(key);
        }
    }
    assert!(keys.len() > 50, "{keys:?}");
    cluster.kill(0);
    cluster.heal();
    cluster.wait_ms(rest_ms).await;
    keys
}

/// Regression: only the dead coordinator had known that the seats lacked those writes.
#[test]
#[ignore = "CI: a few seconds"]
fn a_snapshot_has_the_writes_whose_coordinator_has_died_in_a_split() {
    for rest_ms in [2_000, 15_000] {
        let missing = script(5, move |cluster| async move {
            let mut keys = write_in_a_split_and_die(&cluster, rest_ms).await;
            let mut connection = cluster.connect(2);
            let taken = connection.ask_all(&[SNAPSHOT]).await;
            assert!(taken[0].contains("pause_us"), "{taken:?}");
            let pages = connection.ask_all(&["RING BACKUP PAGE"; 64]).await.concat();
            keys.retain(|key| !pages.contains(key));
            keys
        });
        assert_eq!(missing, [""; 0]);
    }
}

/// Regression: a cluster with an eviction policy skipped the sync, even for keys that it never evicts.
#[test]
#[ignore = "CI: a few seconds"]
fn a_snapshot_of_a_cache_has_such_writes_too() {
    let missing = script_in_memory(5, |cluster| async move {
        for node in 0..5 {
            let settings = "CONFIG SET maxmemory-policy volatile-lru maxmemory 100000000";
            assert_eq!(cluster.ask(node, settings).await, "OK");
        }
        let mut keys = write_in_a_split_and_die(&cluster, 15_000).await;
        let mut connection = cluster.connect(2);
        let taken = connection.ask_all(&[SNAPSHOT]).await;
        assert!(taken[0].contains("pause_us"), "{taken:?}");
        let pages = connection.ask_all(&["RING BACKUP PAGE"; 64]).await.concat();
        keys.retain(|key| !pages.contains(key));
        keys
    });
    assert_eq!(missing, [""; 0]);
}

/// A mirror reads any majority of the owners.
#[test]
#[ignore = "CI: a few seconds"]
fn a_catch_up_gives_such_writes_to_every_reachable_owner() {
    script(5, |cluster| async move {
        let keys = write_in_a_split_and_die(&cluster, 5_000).await;
        let count_gaps = async || {
            let mut gaps = 0;
            for key in &keys {
                for owner in cluster.owners(key) {
                    gaps += usize::from(cluster.versions(owner, key, true).await.0.is_empty());
                }
            }
            gaps
        };
        assert!(count_gaps().await > 0);
        let replies = tokio::join!(cluster.ask(2, CATCH_UP), cluster.ask(4, CATCH_UP));
        assert_eq!([replies.0, replies.1], ["OK"; 2]);
        assert_eq!(count_gaps().await, 0);
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_catch_up_names_the_owner_that_cannot_take_its_hints() {
    script(5, |cluster| async move {
        let owners = cluster.owners("k");
        cluster.part(&[owners[2]]);
        cluster.wait_ms(5_000).await;
        assert_eq!(cluster.ask(owners[0], "SET k v").await, "OK");
        cluster.break_log(owners[2]);
        cluster.heal();
        cluster.wait_ms(5_000).await;
        for request in [CATCH_UP, SNAPSHOT] {
            let reply = cluster.ask(owners[0], request).await;
            assert!(
                reply.contains("TRYAGAIN") && reply.contains(": hints for "),
                "{reply}"
            );
        }
    });
}

/// Neither a request nor the queue of the seats' syncs may wait for a node that has stalled.
#[test]
#[ignore = "CI: a few seconds"]
fn a_catch_up_outlasts_a_stall_at_any_moment() {
    for after_ms in [0, 3, 6, 9, 12, 20] {
        script(3, move |cluster| async move {
            let stall = async {
                cluster.wait_ms(after_ms).await;
                cluster.pause(2);
            };
            let limit = std::time::Duration::from_secs(25);
            let reply = tokio::time::timeout(limit, cluster.ask(0, CATCH_UP));
            assert_eq!(
                tokio::join!(reply, stall).0.as_deref(),
                Ok("OK"),
                "{after_ms}"
            );
        });
    }
}

/// Regression: a node that had lost its data counted as a copy, although its writes may be only on the absent node.
#[test]
#[ignore = "CI: a few seconds"]
fn a_catch_up_fails_while_one_node_rebuilds_and_another_is_down() {
    script(5, |cluster| async move {
        (0..2).for_each(|node| cluster.kill(node));
        cluster.wipe(1);
        cluster.start(1);
        cluster.wait_ms(20_000).await;
        for request in [CATCH_UP, SNAPSHOT] {
            let reply = cluster.ask(2, request).await;
            assert!(reply.contains(LOSS), "{reply}");
        }
        cluster.start(0);
        cluster.wait_ms(30_000).await;
        assert_eq!(cluster.ask(2, CATCH_UP).await, "OK");
    });
}

/// Regression: the loss no longer counted once the owner was rebuilt or declared lost, although neither reads hints.
#[test]
#[ignore = "CI: a few seconds"]
fn a_loss_counts_beside_an_unreachable_fallback_until_all_members_have_caught_up() {
    for is_rebuilt in [true, false] {
        with_one_partition(|| {
            script(4, move |cluster| async move {
                let owners = cluster.owners("k");
                let (writer, other) = (owners[0], owners[1]);
                let fallback = (0..4).find(|it| !owners.contains(it)).unwrap();
                cluster.part(&[writer, fallback]);
                cluster.wait_ms(5_000).await;
                assert_eq!(cluster.ask(writer, "SET k acknowledged").await, "OK");
                cluster.kill(writer);
                cluster.kill(fallback);
                cluster.heal();
                if is_rebuilt {
                    cluster.wipe(writer);
                    cluster.start(writer);
                } else {
                    let lost = format!("RING LOST n{writer} ANYWAY");
                    assert!(!cluster.ask(other, &lost).await.starts_with('-'));
                }
                cluster.wait_ms(10_000).await;
                let reply = cluster.ask(other, SNAPSHOT).await;
                assert!(reply.contains(LOSS), "{reply}");

                cluster.start(fallback);
                cluster.wait_ms(10_000).await;
                let back_up = async || {
                    let replies = cluster
                        .ask_all(other, &[SNAPSHOT, "RING BACKUP PAGE"])
                        .await;
                    assert!(replies[1].contains("acknowledged"), "{replies:?}");
                };
                back_up().await;
                cluster.kill(fallback);
                cluster.wait_ms(2_000).await;
                back_up().await;
            });
        });
    }
}

/// Regression: only the first round asked for losses.
#[test]
#[ignore = "CI: a few seconds"]
fn a_catch_up_fails_if_a_node_is_wiped_during_it_and_another_is_down() {
    let reply = with_one_partition(|| {
        script(4, |cluster| async move {
            let owners = cluster.owners("k");
            let fallback = (0..4).find(|it| !owners.contains(it)).unwrap();
            cluster.kill(owners[2]);
            // Each round waits for the fallback, so the wiped node is back for the next.
            for delay_ms in [100, 200, 300] {
                cluster.slow(owners[0], fallback, delay_ms);
                cluster.wait_ms(3_000).await;
            }
            let wipe = async {
                // The node has answered the survey and the check by then.
                cluster.wait_ms(350).await;
                cluster.kill(owners[1]);
                cluster.wipe(owners[1]);
                cluster.start(owners[1]);
            };
            tokio::join!(cluster.ask(owners[0], CATCH_UP), wipe).0
        })
    });
    assert!(reply.contains(LOSS), "{reply}");
}
