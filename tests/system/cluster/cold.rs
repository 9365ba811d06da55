//! Clusters whose data exceeds the cache.

use super::nodes::{Cluster, figure};
use crate::common::wire::Reply;

const KEYS: usize = 3_000;

fn total(cluster: &Cluster, name: &str) -> usize {
    let figures = cluster.wires().into_iter();
    figures.map(|mut wire| figure(&mut wire, name)).sum()
}

/// Nearly all keys leave memory.
fn evict(cluster: &Cluster) {
    for mut wire in cluster.wires() {
        assert_eq!(wire.ask("SAVE").unwrap(), Reply::ok());
    }
    cluster.until("the cache is within its limit", |wire| {
        figure(wire, "table_bytes") <= 256 << 10
    });
}

#[test]
#[ignore = "second tier: slow or timed"]
fn cold_keys_of_a_pipeline_share_commit_groups_and_new_keys_need_no_lookup() {
    let directory = tempfile::tempdir().unwrap();
    let settings = [
        "storage.cache_bytes=256kb",
        "cluster.request_timeout_ms=10000",
    ];
    let cluster = &mut Cluster::start_with(directory.path(), 3, &settings);
    let named = |prefix: &str| -> Vec<_> { (0..KEYS).map(|n| format!("{prefix}:{n}")).collect() };
    let (old, new, value) = (named("old"), named("new"), "v".repeat(400));
    let set = |key: &str| ["SET", key, &value].map(str::to_owned).to_vec();
    let replies = cluster.ask_each(0, &old, set);
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    evict(cluster);

    let (groups, reads) = (total(cluster, "log_sequence"), total(cluster, "cold_reads"));
    let append = |key: &str| ["APPEND", key, "!"].map(str::to_owned).to_vec();
    let replies = cluster.ask_each(0, &old, append);
    assert!(replies.iter().all(|reply| *reply == Reply::Integer(401)));
    evict(cluster);
    assert!(total(cluster, "cold_reads") - reads > 2 * KEYS);
    // One group for each key on each node would be 9,000.
    let groups = total(cluster, "log_sequence") - groups;
    assert!(groups < KEYS / 2, "{groups} groups");

    let reads = total(cluster, "cold_reads");
    let replies = cluster.ask_each(1, &new, set);
    assert!(replies.iter().all(|reply| *reply == Reply::ok()));
    let reads = total(cluster, "cold_reads") - reads;
    assert!(reads < KEYS / 10, "{reads} lookups");
    evict(cluster);

    let loads_of_sources = |cluster: &Cluster| -> usize {
        let sources = cluster.wires().into_iter().take(2);
        sources
            .map(|mut wire| figure(&mut wire, "cold_reads"))
            .sum()
    };
    let reads = loads_of_sources(cluster);
    cluster.kill(2);
    cluster.empty_disk(2);
    cluster.restart(2);
    cluster.until_whole();
    let appended = format!("{value}!");
    cluster.until("the node is rebuilt", |_| {
        let held = cluster.held(2, &old);
        held.iter().all(|values| values.iter().eq([&appended]))
    });
    // Regression: a source loaded each key that it had just read for its digest.
    let reads = loads_of_sources(cluster) - reads;
    assert!(reads < KEYS / 3, "{reads} loads");
}
