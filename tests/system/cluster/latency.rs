//! The latency histograms and the gauge of keys.

use super::nodes::{Cluster, Engine};
use crate::common::server::page;

fn sample(cluster: &Cluster, n: usize, name: &str) -> f64 {
    let (_, text) = page(cluster.address(n).1 + 2_000, "/metrics");
    let value = |line: &str| {
        line.strip_prefix("dynamo_")?
            .strip_prefix(name)?
            .trim()
            .parse()
            .ok()
    };
    text.lines().find_map(value).expect(name)
}

#[test]
#[ignore = "second tier: slow or timed"]
fn each_request_counts_once_at_the_node_of_its_client() {
    for count in [1, 3] {
        let directory = tempfile::tempdir().unwrap();
        let settings = ["http.enabled=true", "cluster.request_timeout_ms=20000"];
        let cluster = Cluster::start_on(directory.path(), count, Engine::Fjall, None, &settings);
        let mut wire = cluster.wire(0);
        let mut lines: Vec<String> = (0..60).map(|n| format!("SET key:{n} v")).collect();
        lines.extend((0..70).map(|n| format!("GET key:{n}")));
        let others =
            "PING; BLPOP none 0.001; MGET key:1 key:2 key:3; MULTI; GET key:1; SET key:2 w; EXEC";
        lines.extend(others.split("; ").map(str::to_owned));
        lines.push("EVAL redis.call('GET',KEYS[1]) 1 key:1".to_owned());
        for line in &lines {
            assert!(!wire.ask(line).unwrap().is_error(), "{line}");
        }
        let info = String::from_utf8(wire.ask("INFO dynamo").unwrap().bytes().unwrap()).unwrap();
        for (kind, expected) in [("read", 71.0), ("write", 62.0)] {
            let of = |n, series: &str, bound: &str| {
                let name = format!("request_duration_seconds_{series}{{kind=\"{kind}\"{bound}}}");
                sample(&cluster, n, &name)
            };
            let field = format!("{kind}_latency_buckets:");
            let buckets = info.lines().find_map(|it| it.strip_prefix(&field)).unwrap();
            let in_info: f64 = buckets
                .split(',')
                .map(|it| it.parse::<f64>().unwrap())
                .sum();
            let counts = [of(0, "count", ""), of(0, "bucket", ",le=\"+Inf\""), in_info];
            assert_eq!(counts.to_vec(), [expected; 3], "{kind} on {count} nodes");
            assert!(of(0, "sum", "") > 0.0);
            assert!((1..count).all(|n| of(n, "count", "") < 1.0));
            // The node is the seat of about a third of the keys.
            let of_peer = |n: usize| {
                let labels = format!("peer=\"n{}\",kind=\"{kind}\"", n + 1);
                sample(
                    &cluster,
                    0,
                    &format!("peer_request_duration_seconds_count{{{labels}}}"),
                )
            };
            assert!(count == 1 || of_peer(1) + of_peer(2) > 0.0, "{kind}");
        }
        cluster.until("every node has every key", |_| {
            (0..count).all(|n| sample(&cluster, n, "keys{db=\"0\"}") as u64 == 60)
        });
        wire.ask("CONFIG RESETSTAT").unwrap();
        assert!(sample(&cluster, 0, "request_duration_seconds_count{kind=\"read\"}") < 1.0);
    }
}
