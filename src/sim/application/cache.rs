//! A full cache in a healthy cluster. As in Redis, a key is there whole, or it is gone and stays gone.

use std::rc::Rc;

use super::Run;
use crate::config::{Config, Engine};

/// Keys of each case.
const KEYS: usize = 20;

const MEMORY_BYTES: u64 = 256 << 10;

/// Commands on the key `@`: a write before the cache fills, the commands afterwards, and the replies that they can have.
/// The key can be evicted between any two commands.
#[rustfmt::skip]
const CASES: &[(&str, &[&str], &[&str])] = &[
    ("SET @ old", &["DEL @", "GET @"], &["1 (nil)", "0 (nil)"]),
    ("SET @ old", &["GET @", "GET @"], &["old old", "old (nil)", "(nil) (nil)"]),
    ("SET @ 100", &["INCR @", "GET @"], &["101 101", "101 (nil)", "1 1", "1 (nil)"]),
    ("HSET @ old 1", &["DEL @", "HSET @ new 1", "HKEYS @"], &["1 1 [new]", "0 1 [new]", "1 1 []", "0 1 []"]),
    ("RPUSH @ a", &["RPUSH @ b", "LRANGE @ 0 -1"], &["2 [a, b]", "2 []", "1 [b]", "1 []"]),
    ("SADD @ a b", &["SREM @ a", "SMEMBERS @"], &["1 [b]", "1 []", "0 []"]),
    ("ZADD @ 5 a", &["ZINCRBY @ 1 a", "ZSCORE @ a"], &["6 6", "6 (nil)", "1 1", "1 (nil)"]),
    ("XADD @ 1-1 f a", &["XADD @ 2-1 f b", "XLEN @"], &["2-1 2", "2-1 1", "2-1 0"]),
];

pub(super) fn configure(config: &mut Config) {
    config.storage.engine = Engine::Memory;
    config.storage.max_memory = MEMORY_BYTES;
    "allkeys-lru".clone_into(&mut config.storage.eviction);
}

pub(super) async fn check(run: &Rc<Run>) {
    let cases = || CASES.iter().cycle().take(KEYS * CASES.len()).enumerate();
    let on_key = |command: &str, key: usize| command.replace('@', &format!("key:{key}:"));
    for (key, (setup, ..)) in cases() {
        run.must(&on_key(setup, key)).await;
    }
    let (wanted, mut fills) = (20 + run.below(60), 0);
    while evicted(run).await < wanted && fills < 200 {
        fill(run, 10).await;
        fills += 1;
    }
    run.require(evicted(run).await >= wanted, "a full cache evicts", fills);
    for (key, (_, commands, allowed)) in cases() {
        let probe = async {
            let mut replies = Vec::new();
            for command in *commands {
                replies.push(run.must(&on_key(command, key)).await.text());
            }
            replies.join(" ")
        };
        let (replies, ()) = tokio::join!(probe, fill(run, 1));
        run.require(
            allowed.contains(&replies.as_str()),
            "a cached key is whole or gone",
            (key, commands, &replies),
        );
    }
}

async fn fill(run: &Run, keys: usize) {
    let set = |_| format!("SET filler:{} {}", run.next_id(), "x".repeat(1_000));
    run.pipeline(run.any_node(), &(0..keys).map(set).collect::<Vec<_>>())
        .await;
}

/// The keys that all nodes together have evicted.
async fn evicted(run: &Run) -> usize {
    let mut total = 0;
    for node in 0..run.cluster.count {
        let info = run.cluster.ask(node, "INFO stats").await;
        let count = info
            .lines()
            .find_map(|line| line.strip_prefix("evicted_keys:")?.parse().ok());
        total += count.unwrap_or(0);
    }
    total
}
