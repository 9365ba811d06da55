//! Pipelined reads at an owner, which another owner confirms together.

use dynamo::testing::sim::{Bug, Cluster, override_settings, script};
use dynamo::testing::types::inject_bug;

use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};

const SEAT: u8 = 0;
const READER: u8 = 2;
const LATE_KEYS: usize = 400;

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
    for (bug, shown) in [(None, "new"), (Some(Bug::BatchIgnoresLeaves), "old")] {
        inject_bug(bug);
        script(3, move |cluster| async move {
            let get = format!("GET {}", stale_key(&cluster).await);
            let commands = [&get, "GET other", "SELECT 1", &get, "SELECT 0", &get];
            let replies = cluster.ask_all(READER, &commands).await;
            assert_eq!(replies, [shown, "(nil)", "OK", "(nil)", "OK", shown]);
        });
        inject_bug(None);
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

async fn set(cluster: &Cluster, keys: &[String]) {
    let request = format!("MSET {} 1", keys.join(" 1 "));
    assert_eq!(cluster.ask(SEAT, &request).await, "OK");
}

/// The reader misses keys of its own partitions, and returns on a slow link.
async fn miss_late_keys(cluster: &Cluster) {
    let late = (0..).map(|it| format!("late{it}"));
    let late = late.filter(|key| cluster.owners(key)[2] == 1);
    let late: Vec<String> = late.take(LATE_KEYS).collect();
    cluster.part(&[READER]);
    cluster.wait_ms(NOTICED_MS).await;
    set(cluster, &late).await;
    // The node that knows what the reader has missed fails, and the silent connections close.
    cluster.kill(SEAT);
    cluster.wait_ms(NOTICED_MS).await;
    cluster.heal();
    cluster.slow(1, READER, 90);
}

/// How many keys with this prefix the reader lists, once it can.
async fn count(cluster: &Cluster, prefix: &str) -> usize {
    for _ in 0..500 {
        let reply = cluster.ask(READER, &format!("KEYS {prefix}*")).await;
        if reply.starts_with('[') {
            return reply.matches(prefix).count();
        }
        cluster.wait_ms(10).await;
    }
    panic!("the reader lists no keys");
}

/// KEYS reads a partition at one owner only if a second one has the same Merkle root.
#[test]
#[ignore = "CI: a few seconds"]
fn a_long_listing_has_the_keys_that_its_node_lacks() {
    // The reader syncs eight partitions at a time, so a listing overtakes it.
    override_settings(Some(|config| config.cluster.partitions = 512));
    let run = |cluster: Cluster, delay_ms: u64| async move {
        cluster.wait_ms(HANDOVER_MS + delay_ms).await;
        let fillers: Vec<String> = (0..2_500).map(|it| format!("filler{it}")).collect();
        for some in fillers.chunks(100) {
            set(&cluster, some).await;
        }
        cluster.wait_ms(3_000).await;
        assert_eq!(count(&cluster, "filler").await, fillers.len());

        miss_late_keys(&cluster).await;
        let mut counts = Vec::new();
        while counts.len() < 4 {
            counts.push(count(&cluster, "late").await);
        }
        counts.into_iter().min().unwrap()
    };
    let listed = |bug, delay_ms| {
        inject_bug(bug);
        let listed = script(3, move |cluster| run(cluster, delay_ms));
        inject_bug(None);
        listed
    };
    // A repair that happens to come early hides the injected bug.
    let mut delays_ms = [1_700, 3_400, 5_100, 0].into_iter();
    let delay_ms = delays_ms.find(|it| listed(Some(Bug::KeysIgnoresRoots), *it) < LATE_KEYS);
    assert_eq!(listed(None, delay_ms.expect("the bug shows")), LATE_KEYS);
    override_settings(None);
}

/// Regression: the reader considered the other owner up, had no connection to it yet, and listed its own copy alone.
#[test]
#[ignore = "CI: a few seconds"]
fn a_listing_waits_for_an_owner_that_is_connecting() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        miss_late_keys(&cluster).await;
        assert_eq!(count(&cluster, "late").await, LATE_KEYS);
    });
}
