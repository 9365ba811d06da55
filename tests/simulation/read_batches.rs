//! Pipelined reads at an owner, which another owner confirms together.

use dynamo::sim::{Cluster, Wrong, script};
use dynamo::types::planted::plant;

use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};

const SEAT: u8 = 0;
const READER: u8 = 2;

/// A key whose acknowledged write of `new` reaches the reader only after 50 ms.
async fn stale_key(cluster: &Cluster) -> String {
    cluster.wait_ms(HANDOVER_MS).await;
    let key = key_of(cluster, |it| it[0] == SEAT);
    let set = format!("SET {key} old");
    assert_eq!(cluster.ask_all(SEAT, &["QUORUM W 3", &set]).await[1], "OK");
    // The nodes build the Merkle tree of the key's database.
    cluster.wait_ms(3_000).await;
    cluster.slow(SEAT, READER, 50);
    assert_eq!(cluster.ask(SEAT, &format!("SET {key} new")).await, "OK");
    key
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_pipeline_sees_an_acknowledged_write() {
    for (bug, shown) in [(None, "new"), (Some(Wrong::BatchIgnoresLeaves), "old")] {
        plant(bug);
        script(3, move |cluster| async move {
            let get = format!("GET {}", stale_key(&cluster).await);
            let commands = [&get, "GET other", "SELECT 1", &get, "SELECT 0", &get];
            let replies = cluster.ask_all(READER, &commands).await;
            assert_eq!(replies, [shown, "(nil)", "OK", "(nil)", "OK", shown]);
        });
        plant(None);
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_read_that_falls_back_sees_no_later_write_of_its_pipeline() {
    script(3, |cluster| async move {
        let key = stale_key(&cluster).await;
        let (get, set) = (format!("GET {key}"), format!("SET {key} later"));
        let commands = ["SET other 1", &get, "GET other", &set, &get];
        let replies = cluster.ask_all(READER, &commands).await;
        assert_eq!(replies, ["OK", "new", "1", "OK", "later"]);
    });
}

/// Regression: MGET ran again for one key, and a later read of its other key kept the older reply.
#[test]
#[ignore = "CI: a few seconds"]
fn a_read_that_runs_again_takes_the_later_reads_of_all_its_keys_along() {
    script(3, |cluster| async move {
        let stale = stale_key(&cluster).await;
        let other = key_of(&cluster, |it| it[..2] == [READER, 1]);
        let commands = [format!("MGET {stale} {other}"), format!("GET {other}")];
        let write = async {
            cluster.wait_ms(10).await;
            assert_eq!(cluster.ask(READER, &format!("SET {other} 1")).await, "OK");
        };
        let commands = commands.each_ref().map(String::as_str);
        let (replies, ()) = tokio::join!(cluster.ask_all(READER, &commands), write);
        assert_eq!(replies, ["[new, 1]", "1"]);
    });
}

/// KEYS reads a partition at one owner only if a second one has the same Merkle root.
#[test]
#[ignore = "CI: a few seconds"]
fn a_long_listing_has_the_keys_that_its_node_lacks() {
    for bug in [None, Some(Wrong::KeysIgnoresRoots)] {
        plant(bug);
        let listed = script(3, |cluster| async move {
            let set = async |keys: &[String]| {
                let request = format!("MSET {} 1", keys.join(" 1 "));
                assert_eq!(cluster.ask(SEAT, &request).await, "OK");
            };
            let count = async |prefix: &str| {
                let reply = cluster.ask(READER, &format!("KEYS {prefix}*")).await;
                reply
                    .starts_with('[')
                    .then(|| reply.matches(prefix).count())
            };
            cluster.wait_ms(HANDOVER_MS).await;
            let fillers: Vec<String> = (0..2_500).map(|it| format!("filler{it}")).collect();
            for some in fillers.chunks(100) {
                set(some).await;
            }
            cluster.wait_ms(3_000).await;
            assert_eq!(count("filler").await, Some(fillers.len()));

            // The reader misses writes in its own partitions, and the node that has their hints fails.
            let late = (0..).map(|it| format!("late{it}"));
            let late = late.filter(|key| cluster.owners(key)[..2] == [READER, SEAT]);
            let late: Vec<String> = late.take(20).collect();
            cluster.part(&[READER]);
            cluster.wait_ms(NOTICED_MS).await;
            set(&late).await;
            cluster.kill(SEAT);
            cluster.heal();
            cluster.slow(1, READER, 40);
            let mut counts = Vec::new();
            while counts.len() < 8 {
                counts.extend(count("late").await);
                cluster.wait_ms(10).await;
            }
            counts.into_iter().min().unwrap()
        });
        plant(None);
        assert_eq!(listed == 20, bug.is_none(), "{listed}");
    }
}
