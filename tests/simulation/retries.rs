//! The client's node retries a request that has written nothing, until its timeout.

use dynamo::env::clock::simulated_ms;
use dynamo::sim::{Cluster, script};

use super::scenarios::key_of;

/// Long enough for a node to restart.
const TIMEOUT_MS: u64 = 3_000;

/// Sends a pipeline, with `key` for each `@`, and joins its replies.
async fn send(cluster: &Cluster, node: u8, key: &str, pipeline: &str) -> String {
    let pipeline = pipeline.replace('@', key);
    let commands: Vec<&str> = pipeline.split("; ").collect();
    cluster.ask_all(node, &commands).await.join("; ")
}

/// Returns a key with the value 1. Its seat is node 0, and nodes 1 and 2 are its other owners.
async fn set_up(cluster: &Cluster, sloppy: &str) -> String {
    cluster.wait_ms(3_000).await;
    let key = key_of(cluster, |owners| owners[0] == 0 && !owners.contains(&3));
    let pipeline = format!(
        "CONFIG SET cluster.request_timeout_ms {TIMEOUT_MS}; CONFIG SET cluster.sloppy {sloppy}; SET @ 1"
    );
    assert_eq!(send(cluster, 3, &key, &pipeline).await, "OK; OK; OK");
    cluster.wait_ms(1_000).await;
    key
}

/// Checks that a request fails at about its timeout, and the next one at once.
async fn fails_late_once(cluster: &Cluster, node: u8, key: &str, pipeline: &str, error: &str) {
    for expected_ms in [TIMEOUT_MS - 100..TIMEOUT_MS + 100, 0..50] {
        let began = simulated_ms();
        let replies = send(cluster, node, key, pipeline).await;
        let took_ms = simulated_ms() - began;
        assert!(
            replies.contains(error) && expected_ms.contains(&took_ms),
            "{pipeline} at {node}: {replies} after {took_ms} ms"
        );
    }
}

#[test]
fn requests_without_a_reachable_owner_wait_for_one_and_keep_their_order() {
    script(4, |cluster| async move {
        let key = set_up(&cluster, "no").await;
        let other = key_of(&cluster, |owners| owners[0] == 1);
        let spread = format!("MULTI; INCR {{@}}c; INCR {other}; EXEC; INCR {other}");
        let expect = async |pipeline: &str, replies: &str| {
            assert_eq!(send(&cluster, 3, &key, pipeline).await, replies);
        };
        cluster.part(&[3]);
        cluster.wait_ms(2_000).await;
        tokio::join!(
            expect("GET @; INCR @; GET @", "1; 2; 2"),
            expect("INCR {@}a; INCR {@}a; GET {@}a", "1; 2; 2"),
            expect("MULTI; INCR {@}b; EXEC", "OK; QUEUED; [1]"),
            expect(&spread, "OK; QUEUED; QUEUED; [1, 1]; 2"),
            expect("WATCH @", "OK"),
            async {
                cluster.wait_ms(200).await;
                cluster.heal();
            }
        );
        cluster.wait_ms(2_000).await;
        cluster.part(&[3]);
        cluster.wait_ms(2_000).await;
        fails_late_once(&cluster, 3, &key, "INCR @", "-CLUSTERDOWN no node").await;
    });
}
