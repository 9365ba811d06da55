//! A report costs what it shows, and not what the node holds.

use dynamo::testing::node::observer;
use dynamo::testing::sim::{Cluster, Connection, script, search_steps};

use super::{Cost, send};

/// The bytes that a request allocates, and the items that it visits. Background work can add to them, so the least of
/// a few tries counts.
async fn work_of(cluster: &Cluster, client: &mut Connection, request: &str) -> (u64, u64) {
    observer::listen(false);
    let mut least = (u64::MAX, u64::MAX);
    for _ in 0..4 {
        let before = (Cost::so_far(cluster).allocated, search_steps());
        send(client, &[request]).await;
        let allocated = Cost::so_far(cluster).allocated - before.0;
        least = (
            least.0.min(allocated),
            least.1.min(search_steps() - before.1),
        );
    }
    least
}

/// Regression: each of these copied and sorted all connections.
#[test]
fn a_report_visits_no_connection_that_it_does_not_show() {
    script(1, async |cluster| {
        let mut others = Vec::new();
        for request in ["PING", "WATCH k", "WATCH k", "SUBSCRIBE c"] {
            let mut other = cluster.connect(0);
            send(&mut other, &[request]).await;
            others.push(other);
        }
        let client = &mut cluster.connect(0);
        let id = client.ask_all(&["CLIENT ID"]).await.concat();
        let list = format!("CLIENT LIST ID {id} 9999");
        for request in ["INFO", &list, "CLIENT KILL ID 9999"] {
            assert_eq!(work_of(&cluster, client, request).await.1, 0, "{request}");
        }
        assert!(work_of(&cluster, client, "CLIENT LIST").await.1 >= 5);
        assert_eq!(
            client.ask_all(&[&list]).await[0].matches(" addr=").count(),
            1
        );
        for (watching, pubsub) in [(2, 1), (0, 0)] {
            let info = client.ask_all(&["INFO clients"]).await.concat();
            assert!(
                info.contains(&format!("watching_clients:{watching}")),
                "{info}"
            );
            assert!(info.contains(&format!("pubsub_clients:{pubsub}")), "{info}");
            others.clear();
            cluster.wait_ms(100).await;
        }
    });
}

/// Regression: it formatted every setting.
#[test]
fn config_get_formats_only_what_it_shows() {
    script(1, async |cluster| {
        let client = &mut cluster.connect(0);
        let (least, _) = work_of(&cluster, client, "PING").await;
        let (one, _) = work_of(&cluster, client, "CONFIG GET maxmemory").await;
        assert!(one < least + 2_000, "{one} bytes, and {least} for PING");
    });
}

/// Regression: it searched the pending entries of all consumers.
#[test]
fn xpending_of_a_consumer_visits_only_its_entries() {
    script(1, async |cluster| {
        let client = &mut cluster.connect(0);
        let adds: Vec<_> = (1..=300).map(|it| format!("XADD s {it} f v")).collect();
        send(client, &adds.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let reads = ["XGROUP CREATE s g 0", "XREADGROUP GROUP g busy STREAMS s >"];
        send(client, &reads).await;
        send(client, &["XCLAIM s g rare 0 7 150 200 290", "XACK s g 200"]).await;
        let request = "XPENDING s g 8 + 10 rare";
        assert_eq!(work_of(&cluster, client, request).await.1, 2);
        let shown = client
            .ask_all(&[request, "XREADGROUP GROUP g rare STREAMS s 7"])
            .await;
        assert!(shown[0].starts_with("[[150-0, rare") && shown[0].contains("[290-0, rare"));
        assert_eq!(shown[1], "[[s, [[150-0, [f, v]], [290-0, [f, v]]]]]");
    });
}
