//! Tests deletes that meet writes which they have not seen.

use dynamo::sim::script;

use super::scenarios::{NOTICED_MS, key_of};

/// Covers few and many survivors, with more elements added while the DEL propagates.
#[test]
#[ignore = "second tier: slow"]
fn a_delete_leaves_what_the_other_side_has_added() {
    for (seen, unseen) in [(3_000, 5), (3_000, 2_500), (500, 2_500)] {
        script(5, move |cluster| async move {
            let split = |owners: &[u8]| owners.iter().filter(|owner| **owner >= 3).count() == 1;
            let key = key_of(&cluster, split);
            let add = |name: &str, count| add(&key, name, count);
            assert_eq!(cluster.ask(0, &add("old", seen)).await, seen.to_string());
            cluster.wait_ms(1_000).await;
            cluster.part(&[3, 4]);
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(cluster.ask(3, &format!("DEL {key}")).await, "1");
            assert_eq!(
                cluster.ask(0, &add("new", unseen)).await,
                unseen.to_string()
            );
            cluster.heal();
            for late in 0..50 {
                assert_eq!(cluster.ask(0, &add(&format!("late{late}."), 1)).await, "1");
                cluster.wait_ms(100).await;
            }
            cluster.wait_ms(20_000).await;
            for owner in cluster.owners(&key) {
                let asked = [
                    "READONLY",
                    &format!("SCARD {key}"),
                    &format!("SMISMEMBER {key} old1 new1"),
                ];
                let left = (unseen + 50).to_string();
                assert_eq!(
                    cluster.ask_all(owner, &asked).await,
                    ["OK", &left, "[0, 1]"]
                );
            }
        });
    }
}

/// DELCTX runs through each node, alone or in a transaction. The surviving elements are not sent again.
#[test]
#[ignore = "second tier: slow"]
fn a_delete_with_a_context_leaves_what_was_added_since() {
    script(5, |cluster| async move {
        for node in 0..5 {
            let key = format!("s{node}");
            assert_eq!(cluster.ask(0, &add(&key, "old", 3_000)).await, "3000");
            let (_, context) = cluster.versions(1, &key, false).await;
            assert_eq!(cluster.ask(2, &add(&key, "new", 1_500)).await, "1500");
            let delete = format!("DELCTX {key} {context}");
            let told = match node % 2 {
                0 => cluster.ask_all(node, &[&delete]).await,
                _ => cluster.ask_all(node, &["MULTI", &delete, "EXEC"]).await,
            };
            assert!(told.concat().contains(", 0]"), "{told:?}");
            assert_eq!(cluster.ask(3, &format!("SCARD {key}")).await, "1500");
            cluster.wait_ms(100).await;
            for owner in cluster.owners(&key) {
                let asked = ["READONLY", &format!("SCARD {key}")];
                assert_eq!(cluster.ask_all(owner, &asked).await, ["OK", "1500"]);
            }
        }
    });
}

fn add(key: &str, name: &str, count: usize) -> String {
    let members = (0..count).map(|number| format!("{name}{number}"));
    format!("SADD {key} {}", members.collect::<Vec<_>>().join(" "))
}

/// Regression: only the isolated node knew that its client had lowered W, so the others collected the tombstone.
#[test]
#[ignore = "CI: a few seconds"]
fn a_delete_outranks_an_earlier_write_of_an_isolated_client_with_w_1() {
    script(3, |cluster| async move {
        let mut client = cluster.connect(0);
        assert_eq!(
            client.ask_all(&["QUORUM W 1", "SET k old"]).await,
            ["OK"; 2]
        );
        cluster.wait_ms(NOTICED_MS).await;
        cluster.part(&[0]);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(
            client.ask_all(&["SET k isolated", "SET kept 1"]).await,
            ["OK"; 2]
        );
        cluster.wait_ms(1_000).await;
        assert_eq!(cluster.ask(1, "DEL k").await, "1");
        cluster.wait_ms(15_000).await;
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        for node in 0..3 {
            assert_eq!(cluster.ask(node, "MGET k kept").await, "[(nil), 1]");
        }
    });
}

/// Regression: a single node removed it after a minute, although no write had seen it.
#[test]
fn a_single_node_keeps_a_value_behind_a_concurrent_delete() {
    script(1, async |cluster| {
        cluster.ask(0, "SET k seen").await;
        let (_, context) = cluster.versions(0, "k", false).await;
        cluster.ask(0, &format!("PUTCTX k {context} unseen")).await;
        cluster.ask(0, &format!("DELCTX k {context}")).await;
        cluster.wait_ms(70_000).await;
        let (values, context) = cluster.versions(0, "k", false).await;
        assert_eq!(values, ["unseen"]);
        cluster.ask(0, &format!("DELCTX k {context}")).await;
        assert_eq!(cluster.ask(0, "DBSIZE").await, "0");
    });
}
