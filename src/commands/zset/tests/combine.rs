//! Unions, intersections, differences.

use crate::commands::testing::Bench;

const SYNTAX: &str = "-ERR syntax error";
const WRONG: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

fn filled() -> Bench {
    let mut bench = Bench::new();
    bench.check(&[
        ("ZADD x 1 a 2 b 3 c", ":3"),
        ("ZADD y 10 b 20 c 30 d", ":3"),
        ("SADD s b d", ":2"),
        ("SET text x", "+OK"),
    ]);
    bench
}

#[test]
fn unions_add_up() {
    filled().check(&[
        ("ZUNION 2 x y", "[a, b, c, d]"),
        ("ZUNION 2 x y WITHSCORES", "[a, 1, b, 12, c, 23, d, 30]"),
        (
            "ZUNION 2 x y AGGREGATE MIN WITHSCORES",
            "[a, 1, b, 2, c, 3, d, 30]",
        ),
        (
            "ZUNION 2 x y WITHSCORES AGGREGATE max",
            "[a, 1, b, 10, c, 20, d, 30]",
        ),
        (
            "ZUNION 2 x y WEIGHTS 2 0.5 WITHSCORES",
            "[a, 2, b, 9, d, 15, c, 16]",
        ),
        ("ZUNION 2 x s WITHSCORES", "[a, 1, d, 1, b, 3, c, 3]"),
        ("ZUNION 2 x x WITHSCORES", "[a, 2, b, 4, c, 6]"),
        ("ZUNION 1 nosuch", "[]"),
    ]);
}

#[test]
fn intersections_keep_members_of_all_sources() {
    filled().check(&[
        ("ZINTER 2 x y WITHSCORES", "[b, 12, c, 23]"),
        ("ZINTER 3 x y s WITHSCORES", "[b, 13]"),
        ("ZINTER 2 y s WEIGHTS 1 100 WITHSCORES", "[b, 110, d, 130]"),
        ("ZINTER 2 x nosuch", "[]"),
        ("ZINTERCARD 2 x y", ":2"),
        ("ZINTERCARD 2 x y LIMIT 1", ":1"),
        ("ZINTERCARD 2 x y LIMIT 0", ":2"),
        ("ZINTERCARD 2 x y LIMIT -1", "-ERR LIMIT can't be negative"),
        ("ZINTERCARD 2 x y WITHSCORES", SYNTAX),
    ]);
}

#[test]
fn differences_keep_the_first_ones_scores() {
    filled().check(&[
        ("ZDIFF 2 x y WITHSCORES", "[a, 1]"),
        ("ZDIFF 2 x s", "[a, c]"),
        ("ZDIFF 2 s x WITHSCORES", "[d, 1]"),
        ("ZDIFF 2 x x", "[]"),
        ("ZDIFF 2 nosuch x", "[]"),
        ("ZDIFF 2 x y WEIGHTS 1 1", SYNTAX),
        ("ZDIFF 2 x y AGGREGATE MIN", SYNTAX),
    ]);
}

#[test]
fn results_are_stored() {
    filled().check(&[
        ("ZUNIONSTORE to 2 x y", ":4"),
        ("ZRANGE to 0 -1 WITHSCORES", "[a, 1, b, 12, c, 23, d, 30]"),
        ("ZINTERSTORE to 2 x y AGGREGATE MAX", ":2"),
        ("ZRANGE to 0 -1 WITHSCORES", "[b, 10, c, 20]"),
        ("ZDIFFSTORE text 2 x y", ":1"),
        ("TYPE text", "+zset"),
        ("ZUNIONSTORE x 2 x y WEIGHTS 1 1", ":4"),
        ("ZCARD x", ":4"),
        ("ZINTERSTORE to 2 x nosuch", ":0"),
        ("EXISTS to", ":0"),
        ("ZUNIONSTORE to 2 x y WITHSCORES", SYNTAX),
    ]);
}

#[test]
fn nan_counts_as_0() {
    Bench::new().check(&[
        ("ZADD x inf a", ":1"),
        ("ZADD y -inf a", ":1"),
        ("ZUNION 2 x y WITHSCORES", "[a, 0]"),
        ("ZINTER 2 x y WITHSCORES", "[a, 0]"),
        ("ZUNION 1 x WEIGHTS 0 WITHSCORES", "[a, 0]"),
    ]);
}

#[test]
fn wrong_calls() {
    filled().check(&[
        (
            "ZUNION 0 x",
            "-ERR at least 1 input key is needed for 'zunion' command",
        ),
        (
            "ZINTERCARD -1 x",
            "-ERR at least 1 input key is needed for 'zintercard' command",
        ),
        (
            "ZUNIONSTORE to 0 x",
            "-ERR at least 1 input key is needed for 'zunionstore' command",
        ),
        ("ZUNION n x", "-ERR value is not an integer or out of range"),
        ("ZUNION 3 x y", SYNTAX),
        ("ZUNION 2 x text", WRONG),
        ("ZUNIONSTORE y 2 x text", WRONG),
        ("ZCARD y", ":3"),
        ("ZUNION 2 x y WEIGHTS 1", SYNTAX),
        (
            "ZUNION 2 x y WEIGHTS 1 q",
            "-ERR weight value is not a float",
        ),
        ("ZUNION 2 x y AGGREGATE AVG", SYNTAX),
        ("ZUNION 2 x y FOO", SYNTAX),
    ]);
}

#[test]
fn zintercard_counts_across_several_steps() {
    let mut bench = Bench::new();
    for member in 0..3_000 {
        bench.run(&format!("ZADD x {member} m{member}"));
        bench.run(&format!("ZADD y 1 m{}", member * 2));
    }
    bench.check(&[
        ("ZINTERCARD 2 x y", ":1500"),
        ("ZINTERCARD 2 x y LIMIT 1100", ":1100"),
    ]);
}
