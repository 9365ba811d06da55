//! Tests counters on one node, and on two across a network partition. The scenarios are the rules of `docs/types.md`
//! about increments of strings, hashes and sorted sets.

use crate::commands::testing::{Bench, apart};

#[test]
fn increments_on_both_sides_add_up() {
    apart(
        &["SET n 10"],
        &["INCR n"],
        &["INCRBY n 5"],
        &[("GET n", "16")],
    );
    apart(&[], &["INCR n"], &["INCR n"], &[("GET n", "2")]);
    apart(
        &["INCRBY n 3"],
        &["DECR n"],
        &["DECRBY n 2"],
        &[("GET n", "0")],
    );
    apart(
        &["DEL n"],
        &["DECR n"],
        &["INCR n"],
        &[("GET n", "0"), ("EXISTS n", ":1")],
    );
    let greatest = "INCRBY n 9223372036854775807";
    apart(
        &[],
        &[greatest],
        &["INCR n"],
        &[("GET n", "-9223372036854775808")],
    );
}

#[test]
fn set_replaces_the_increments_that_it_has_seen() {
    let three = ["INCRBY n 3"];
    apart(&three, &["SET n 7"], &["INCR n"], &[("GET n", "8")]);
    apart(&three, &["INCR n"], &["SET n 7"], &[("GET n", "8")]);
    apart(&three, &["APPEND n 0"], &["INCR n"], &[("GET n", "31")]);
    apart(
        &three,
        &["GETSET n 7", "INCR n"],
        &["INCR n"],
        &[("GET n", "9")],
    );
    apart(
        &three,
        &["DEL n"],
        &["INCR n"],
        &[("GET n", "1"), ("EXISTS n", ":1")],
    );
    apart(&three, &["DEL n", "INCR n"], &["INCR n"], &[("GET n", "2")]);
    apart(&three, &["SET n text"], &["INCR n"], &[("GET n", "text")]);
    apart(
        &three,
        &["SET n text", "SET n 7"],
        &["INCR n"],
        &[("GET n", "8")],
    );
    apart(&three, &["INCRBYFLOAT n 2"], &["INCR n"], &[("GET n", "6")]);
    apart(
        &three,
        &["INCRBYFLOAT n 0.5"],
        &["INCR n"],
        &[("GET n", "3.5")],
    );
    apart(
        &three,
        &["INCRBYFLOAT n 2"],
        &["INCRBYFLOAT n 3"],
        &[("GET n", "6")],
    );
    apart(
        &three,
        &["RENAME n m"],
        &["INCR n"],
        &[("MGET n m", "[1, 3]")],
    );
    // The later SET wins. Increments that neither writer had seen are added to it.
    apart(
        &three,
        &["SET n 50", "INCR n"],
        &["SET n 100"],
        &[("GET n", "101")],
    );
}

#[test]
fn a_ttl_covers_all_increments() {
    let expires = [("GET n", "5"), ("TTL n", ":10")];
    apart(
        &["INCRBY n 3"],
        &["INCR n", "EXPIRE n 10"],
        &["INCR n"],
        &expires,
    );
    apart(&["SET n 3 EX 10"], &["INCR n"], &["INCR n"], &expires);
    apart(
        &["SET n 3 EX 10"],
        &["INCR n", "PERSIST n"],
        &["INCR n"],
        &[("GET n", "5"), ("TTL n", ":-1")],
    );
    // EXPIRE does not rewrite the value, so the concurrent SET wins.
    apart(
        &["INCRBY n 3"],
        &["SET n 100"],
        &["EXPIRE n 10"],
        &[("GET n", "100"), ("TTL n", ":-1")],
    );
}

#[test]
fn fields_add_up() {
    let ten = ["HSET h f 10"];
    apart(
        &ten,
        &["HINCRBY h f 1"],
        &["HINCRBY h f 5"],
        &[("HGET h f", "16"), ("HLEN h", ":1")],
    );
    apart(
        &[],
        &["HINCRBY h f 1"],
        &["HINCRBY h f 5"],
        &[("HGET h f", "6")],
    );
    apart(
        &ten,
        &["HSET h f 7"],
        &["HINCRBY h f 1"],
        &[("HGET h f", "8")],
    );
    apart(
        &["HINCRBY h f 10"],
        &["HSET h f 7"],
        &["HINCRBY h f 1"],
        &[("HGET h f", "8")],
    );
    apart(
        &ten,
        &["HDEL h f"],
        &["HINCRBY h f 1"],
        &[("HGET h f", "1")],
    );
    apart(
        &ten,
        &["HINCRBYFLOAT h f 0.5"],
        &["HINCRBY h f 1"],
        &[("HGET h f", "10.5")],
    );
}

#[test]
fn scores_add_up() {
    let one = ["ZADD z 1 a"];
    apart(
        &one,
        &["ZINCRBY z 2 a"],
        &["ZADD z INCR 0.5 a"],
        &[("ZSCORE z a", "3.5")],
    );
    apart(
        &[],
        &["ZINCRBY z 2 a"],
        &["ZINCRBY z 3 a"],
        &[("ZRANGE z 0 -1 WITHSCORES", "[a, 5]")],
    );
    apart(
        &one,
        &["ZADD z 100 a"],
        &["ZINCRBY z 5 a"],
        &[("ZSCORE z a", "105")],
    );
    apart(
        &one,
        &["ZREM z a"],
        &["ZINCRBY z 5 a"],
        &[("ZSCORE z a", "6"), ("ZCARD z", ":1")],
    );
    apart(
        &one,
        &["ZINCRBY z inf a"],
        &["ZINCRBY z -inf a"],
        &[("ZSCORE z a", "0")],
    );
    // The score index reflects the merged sum.
    apart(
        &["ZADD z 1 a 4 b"],
        &["ZINCRBY z 2 a"],
        &["ZINCRBY z 2 a"],
        &[("ZRANGE z 0 -1", "[b, a]"), ("ZRANK z a", ":1")],
    );
}

/// Scores must match to the last digit. Redis adds the doubles in sequence.
#[test]
fn scores_of_one_node_are_those_of_redis() {
    let mut bench = Bench::new();
    bench.run("ZADD z 0.1 a");
    let (mut score, mut text) = (0.1f64, String::new());
    for by in [0.2, 0.3, 1e16, -1e16, 0.7] {
        text = bench.run(&format!("ZINCRBY z {by} a"));
        score += by;
    }
    let shown: f64 = text.parse().expect("a score");
    assert_eq!(shown.to_bits(), score.to_bits());
    assert_eq!(bench.run("ZSCORE z a"), text);
}

#[test]
fn a_counter_is_read_as_the_string_that_it_is() {
    let mut bench = Bench::new();
    bench.check(&[
        ("INCRBY n 41", ":41"),
        ("INCR n", ":42"),
        ("SET s 42", "+OK"),
        ("GET n", "42"),
        ("STRLEN n", ":2"),
        ("GETRANGE n 1 -1", "2"),
        ("TYPE n", "+string"),
        ("TTL n", ":-1"),
        ("OBJECT ENCODING n", "int"),
        ("COPY n copy", ":1"),
        ("RENAME copy renamed", "+OK"),
        ("INCR renamed", ":43"),
        ("SETRANGE n 1 7", ":2"),
        ("INCR n", ":48"),
        ("BITCOUNT n", ":6"),
        ("GETDEL n", "48"),
        ("EXISTS n", ":0"),
        ("INCR n", ":1"),
        ("SETNX n 5", ":0"),
        ("DBSIZE", ":3"),
        ("SET n 007", "+OK"),
        ("INCR n", "-ERR value is not an integer or out of range"),
        ("GET n", "007"),
        ("SET n 42", "+OK"),
        ("INCR n", ":43"),
        ("DECR n", ":42"),
    ]);
    assert_eq!(
        bench.run_bytes(&[b"DUMP", b"n"]),
        bench.run_bytes(&[b"DUMP", b"s"])
    );
    bench.check(&[
        ("WATCH n", "+OK"),
        ("INCR n", ":43"),
        ("MULTI", "+OK"),
        ("GET n", "+QUEUED"),
        ("EXEC", "nil"),
        ("DEL n", ":1"),
        ("KEYS n", "[]"),
    ]);
}

#[test]
fn a_counter_of_one_node_costs_what_a_string_does() {
    let mut bench = Bench::new();
    bench.check(&[
        ("SET a 12", "+OK"),
        ("INCRBY b 11", ":11"),
        ("INCR b", ":12"),
    ]);
    assert_eq!(bench.run("MEMORY USAGE a"), bench.run("MEMORY USAGE b"));
}

/// The common fixed-window rate limiter.
#[test]
fn a_rate_limiter_resets_in_each_window() {
    let mut bench = Bench::new();
    for _ in 0..3 {
        bench.check(&[
            ("INCR hits", ":1"),
            ("EXPIRE hits 10", ":1"),
            ("INCR hits", ":2"),
            ("INCR hits", ":3"),
            ("TTL hits", ":10"),
        ]);
        bench.pass(10_000);
        bench.check(&[("GET hits", "nil"), ("EXISTS hits", ":0")]);
    }
}

/// A write with a context keeps unseen versions as siblings, including increments.
#[test]
fn putctx_keeps_an_unseen_increment_as_a_sibling() {
    let mut bench = Bench::new();
    bench.run("INCRBY n 5");
    let read = bench.run("GETVERSIONS n");
    let token = read
        .trim_matches(['[', ']'])
        .split(',')
        .next()
        .expect("a context");
    assert!(read.ends_with("[5]]"), "{read}");
    bench.run("INCR n");
    let written = bench.run(&format!("PUTCTX n {token} 10 RETURN"));
    assert!(written.ends_with("[10, 6]]"), "{written}");
    // A plain increment supersedes both siblings.
    bench.check(&[("GET n", "10"), ("INCR n", ":11")]);
    let read = bench.run("GETVERSIONS n");
    assert!(read.ends_with("[11]]"), "{read}");
}
