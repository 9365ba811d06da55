//! Tests concurrent sorted set writes against `docs/types.md`. Increments are tested with the counters.

use crate::commands::testing::{Bench, apart};

#[test]
fn concurrent_changes_merge() {
    // The earlier write, the later write, and the merged members.
    for (one, other, left) in [
        ("ZADD z 3 c", "ZADD z 4 d", "[a, 1, b, 2, c, 3, d, 4]"),
        ("ZADD z 9 a", "ZADD z 5 a", "[b, 2, a, 5]"),
        ("ZADD z 9 a", "ZREM z a b", "[a, 9]"),
        ("ZADD z GT 9 a", "ZADD z GT 5 a", "[b, 2, a, 5]"),
        ("ZADD z NX 3 c", "ZADD z NX 4 c", "[a, 1, b, 2, c, 4]"),
        ("ZADD z XX 9 a", "ZADD z LT 5 a", "[b, 2, a, 9]"),
        ("ZPOPMIN z", "ZPOPMIN z", "[b, 2]"),
        ("ZADD z 3 c", "DEL z", "[c, 3]"),
        ("ZADD z 3 c", "ZUNIONSTORE z 1 other", "[c, 3, o, 7]"),
    ] {
        let count = format!(":{}", left.split(',').count() / 2);
        let shown = [("ZRANGE z 0 -1 WITHSCORES", left), ("ZCARD z", &count)];
        apart(
            &["ZADD z 1 a 2 b", "ZADD other 7 o"],
            &[one],
            &[other],
            &shown,
        );
    }
}

/// In one order these three add up to 0.1, in another to 0.
#[test]
fn f12_a_sum_does_not_depend_on_the_merge_order() {
    let writers = ["0.1", "1e16", "-1e16"].map(|amount| {
        let [mut writer, _] = Bench::apart();
        writer.run(&format!("ZINCRBY z {amount} a"));
        writer
    });
    let orders = [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ];
    let sums = orders.map(|order| {
        let mut reader = Bench::new();
        for writer in order.map(|number: usize| &writers[number]) {
            reader.merge_log(&writer.write_batch.log, writer);
        }
        reader.run("ZSCORE z a")
    });
    assert!(
        sums[0].starts_with('0') && sums.iter().all(|sum| *sum == sums[0]),
        "{sums:?}"
    );
}
