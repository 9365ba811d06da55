//! Snapshots of a cluster survive the loss of a node, and release what a dead client or coordinator leaves behind.

use dynamo::sim::{script, with_one_partition};

const SNAPSHOT: &str = "RING BACKUP SNAPSHOT";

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
        // The coordinator waits for node 2, so node 1 stays paused.
        cluster.deafen(0, 2);
        let (_, replies) = tokio::join!(cluster.ask(0, SNAPSHOT), async {
            cluster.wait_ms(30).await;
            cluster.kill(0);
            let set = format!("SET {key} v");
            let within = |ms| {
                tokio::time::timeout(std::time::Duration::from_millis(ms), cluster.ask(1, &set))
            };
            [within(60).await.ok(), within(140).await.ok()]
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
