//! Pipelined reads at an owner, which another owner confirms together.

use dynamo::sim::{Cluster, Wrong, script};
use dynamo::types::planted::plant;

use super::scenarios::{HANDOVER_MS, key_of};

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
#[ignore = "second tier: slow"]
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
#[ignore = "second tier: slow"]
fn a_read_that_falls_back_sees_no_later_write_of_its_pipeline() {
    script(3, |cluster| async move {
        let key = stale_key(&cluster).await;
        let (get, set) = (format!("GET {key}"), format!("SET {key} later"));
        let commands = ["SET other 1", &get, "GET other", &set, &get];
        let replies = cluster.ask_all(READER, &commands).await;
        assert_eq!(replies, ["OK", "new", "1", "OK", "later"]);
    });
}
