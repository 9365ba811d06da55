//! Sets through the dispatcher, as Redis 7.2 answers.

use crate::commands::testing::{Bench, apart};

#[test]
fn members_are_added_and_removed() {
    Bench::new().check(&[
        ("SADD s a", ":1"),
        ("SADD s a b", ":1"),
        ("SCARD s", ":2"),
        ("SISMEMBER s a", ":1"),
        ("SISMEMBER s x", ":0"),
        ("SISMEMBER none x", ":0"),
        ("SREM s a x", ":1"),
        ("SMEMBERS s", "[b]"),
        ("TYPE s", "+set"),
        ("SREM s b", ":1"),
        ("EXISTS s", ":0"),
        ("SMEMBERS s", "[]"),
        ("SREM s b", ":0"),
        (
            "SADD s",
            "-ERR wrong number of arguments for 'sadd' command",
        ),
    ]);
}

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

/// A bench with sets, and a string `str`: a = {1 2 3 4}, b = {3 4 5}, c = {4 5 6}.
fn three_sets() -> Bench {
    let mut bench = Bench::new();
    bench.check(&[
        ("SADD a 1 2 3 4", ":4"),
        ("SADD b 3 4 5", ":3"),
        ("SADD c 4 5 6", ":3"),
        ("SET str x", "+OK"),
    ]);
    bench
}

fn sorted(reply: &str) -> String {
    let inner = reply.trim_start_matches('[').trim_end_matches(']');
    let mut words: Vec<&str> = inner.split(", ").collect();
    words.sort_unstable();
    words.join(" ")
}

fn check_sorted(bench: &mut Bench, expected: &[(&str, &str)]) {
    for (line, members) in expected {
        assert_eq!(sorted(&bench.run(line)), *members, "{line}");
    }
}

#[test]
fn several_members_are_asked_for_at_once() {
    three_sets().check(&[
        ("SMISMEMBER a 1 9 2", "[:1, :0, :1]"),
        ("SMISMEMBER none 1 2", "[:0, :0]"),
        ("SMISMEMBER str 1", WRONG_TYPE),
        (
            "SMISMEMBER a",
            "-ERR wrong number of arguments for 'smismember' command",
        ),
    ]);
}

#[test]
fn a_member_moves() {
    let mut bench = three_sets();
    bench.check(&[
        ("SMOVE a b 1", ":1"),
        ("SISMEMBER a 1", ":0"),
        ("SISMEMBER b 1", ":1"),
        ("SMOVE a b 1", ":0"),
        ("SMOVE a b 3", ":1"),
        ("SCARD b", ":4"),
        ("SMOVE a a 2", ":1"),
        ("SMOVE a a 9", ":0"),
        ("SCARD a", ":2"),
        ("SMOVE none str 1", ":0"),
        ("SMOVE a str 9", WRONG_TYPE),
        ("SMOVE a str 2", WRONG_TYPE),
        ("SMOVE str a 2", WRONG_TYPE),
        ("SMOVE a new 2", ":1"),
        ("SMOVE a new 4", ":1"),
        ("EXISTS a", ":0"),
        ("SCARD new", ":2"),
    ]);
}

#[test]
fn sets_are_intersected_united_and_subtracted() {
    let mut bench = three_sets();
    check_sorted(
        &mut bench,
        &[
            ("SINTER a", "1 2 3 4"),
            ("SINTER a b", "3 4"),
            ("SINTER a b c", "4"),
            ("SINTER a a", "1 2 3 4"),
            ("SINTER a none", ""),
            ("SUNION a", "1 2 3 4"),
            ("SUNION a b c", "1 2 3 4 5 6"),
            ("SUNION none b none", "3 4 5"),
            ("SUNION none", ""),
            ("SDIFF a", "1 2 3 4"),
            ("SDIFF a b", "1 2"),
            ("SDIFF c a b", "6"),
            ("SDIFF a a", ""),
            ("SDIFF none a", ""),
            ("SDIFF a none", "1 2 3 4"),
        ],
    );
    bench.check(&[
        ("SINTER none str", WRONG_TYPE),
        ("SUNION a str", WRONG_TYPE),
        ("SDIFF none str", WRONG_TYPE),
        ("SINTERSTORE a none str", WRONG_TYPE),
        ("SCARD a", ":4"),
    ]);
}

#[test]
fn both_difference_algorithms_agree() {
    let mut bench = Bench::new();
    for number in 0..200 {
        bench.run(&format!("SADD big {number}"));
    }
    // Cover both methods: many small sets are iterated, and one large set is probed.
    let mut words = vec!["SDIFF".to_owned(), "big".to_owned()];
    for number in (0..200).step_by(2) {
        bench.run(&format!("SADD little{number} {number}"));
        bench.run(&format!("SADD even {number}"));
        words.push(format!("little{number}"));
    }
    let walked = sorted(&bench.run(&words.join(" ")));
    assert_eq!(walked, sorted(&bench.run("SDIFF big even")));
    assert_eq!(walked.split(' ').count(), 100);
}

#[test]
fn a_stored_result_replaces_the_destination() {
    let mut bench = three_sets();
    bench.check(&[
        ("EXPIRE str 100", ":1"),
        ("SUNIONSTORE str a b", ":5"),
        ("TTL str", ":-1"),
        ("TYPE str", "+set"),
        ("SINTERSTORE a a b", ":2"),
        ("SDIFFSTORE d c b", ":1"),
        ("SMEMBERS d", "[6]"),
        ("SINTERSTORE d a none", ":0"),
        ("EXISTS d", ":0"),
        ("SDIFFSTORE none2 none a", ":0"),
        ("EXISTS none2", ":0"),
        (
            "SUNIONSTORE d",
            "-ERR wrong number of arguments for 'sunionstore' command",
        ),
    ]);
    check_sorted(
        &mut bench,
        &[("SMEMBERS a", "3 4"), ("SMEMBERS str", "1 2 3 4 5")],
    );
}

#[test]
fn an_intersection_is_counted_up_to_a_limit() {
    three_sets().check(&[
        ("SINTERCARD 1 a", ":4"),
        ("SINTERCARD 2 a b", ":2"),
        ("SINTERCARD 2 a b LIMIT 1", ":1"),
        ("SINTERCARD 2 a b limit 0", ":2"),
        ("SINTERCARD 2 a b LIMIT 9 LIMIT 1", ":1"),
        ("SINTERCARD 2 a none", ":0"),
        ("SINTERCARD 2 none str", WRONG_TYPE),
        ("SINTERCARD 0 a", "-ERR numkeys should be greater than 0"),
        ("SINTERCARD x a", "-ERR numkeys should be greater than 0"),
        (
            "SINTERCARD 3 a b",
            "-ERR Number of keys can't be greater than number of args",
        ),
        ("SINTERCARD 2 a b LIMIT -1", "-ERR LIMIT can't be negative"),
        ("SINTERCARD 2 a b LIMIT x", "-ERR LIMIT can't be negative"),
        ("SINTERCARD 2 a b LIMIT", "-ERR syntax error"),
        ("SINTERCARD 1 a b", "-ERR syntax error"),
    ]);
}

#[test]
fn srandmember_keeps_members_and_spop_removes_them() {
    let mut bench = three_sets();
    bench.run("SADD one x");
    let positive = "-ERR value is out of range, must be positive";
    bench.check(&[
        ("SRANDMEMBER one", "x"),
        ("SRANDMEMBER none", "nil"),
        ("SRANDMEMBER none 3", "[]"),
        ("SRANDMEMBER one 0", "[]"),
        ("SRANDMEMBER one 3", "[x]"),
        ("SRANDMEMBER one -3", "[x, x, x]"),
        (
            "SRANDMEMBER one x",
            "-ERR value is not an integer or out of range",
        ),
        ("SRANDMEMBER one 1 2", "-ERR syntax error"),
        ("SRANDMEMBER str", WRONG_TYPE),
        ("SRANDMEMBER str 2", WRONG_TYPE),
        ("SPOP none", "nil"),
        ("SPOP none 3", "[]"),
        ("SPOP str", WRONG_TYPE),
        ("SPOP str 0", WRONG_TYPE),
        ("SPOP str -1", positive),
        ("SPOP one x", positive),
        ("SPOP one 1 2", "-ERR syntax error"),
        ("SPOP one 0", "[]"),
        ("SCARD one", ":1"),
        ("SPOP one", "x"),
        ("EXISTS one", ":0"),
    ]);
    let popped = bench.run("SPOP a 3");
    let left = bench.run("SMEMBERS a");
    let all = format!(
        "{}, {}",
        popped.trim_matches(['[', ']']),
        left.trim_matches(['[', ']'])
    );
    assert_eq!(sorted(&all), "1 2 3 4", "{popped} {left}");
    assert_eq!(sorted(&bench.run("SPOP b 9223372036854775807")), "3 4 5");
    assert_eq!(bench.run("EXISTS b"), ":0");
}

#[test]
fn a_pop_takes_any_member() {
    let mut bench = Bench::new();
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..200 {
        bench.run("SADD s a b c d");
        seen.insert(bench.run("SPOP s"));
        bench.run("DEL s");
    }
    assert_eq!(seen.len(), 4, "{seen:?}");
}

#[test]
fn a_scan_shows_every_member_once() {
    let mut bench = Bench::new();
    for number in 0..50 {
        bench.run(&format!("SADD s m{number}"));
    }
    let (mut found, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        let step = bench.run(&format!("SSCAN s {cursor} COUNT 3 MATCH m*"));
        let (next, shown) = step[1..].split_once(", [").expect("a cursor and an array");
        let shown = shown.trim_end_matches(']').split(", ").map(str::to_owned);
        found.extend(shown.filter(|one| !one.is_empty()));
        cursor = next.to_owned();
        if cursor == "0" {
            break;
        }
    }
    found.sort_unstable();
    found.dedup();
    assert_eq!(found.len(), 50);
    bench.run("SET str x");
    bench.check(&[
        ("SSCAN none 0 FOO", "[0, []]"),
        ("SSCAN str 0", WRONG_TYPE),
        ("SSCAN s x", "-ERR invalid cursor"),
        ("SSCAN s 0 COUNT 0", "-ERR syntax error"),
        ("SSCAN s 0 MATCH nothing COUNT 100", "[0, []]"),
    ]);
}

#[test]
fn other_types_are_refused() {
    let mut bench = three_sets();
    bench.check(&[
        ("SADD str 1", WRONG_TYPE),
        ("SREM str 1", WRONG_TYPE),
        ("SISMEMBER str 1", WRONG_TYPE),
        ("SCARD str", WRONG_TYPE),
        ("SMEMBERS str", WRONG_TYPE),
        ("HGET a 1", WRONG_TYPE),
    ]);
    bench.session.protocol = crate::resp::Protocol::Resp3;
    let one = bench.run_bytes(&[b"SINTER", b"a", b"b", b"c"]);
    assert_eq!(one, b"~1\r\n$1\r\n4\r\n");
    assert_eq!(bench.run_bytes(&[b"SRANDMEMBER", b"a", b"0"]), b"*0\r\n");
    assert_eq!(bench.run_bytes(&[b"SPOP", b"a", b"0"]), b"~0\r\n");
}

/// Each case has the writes on each side of a network partition, and the merged result from `docs/types.md`.
#[test]
fn concurrent_changes_merge() {
    let cases: &[(&[&str], &[&str], &str, &str)] = &[
        (&["SADD s z"], &["SADD s z"], "SCARD s", ":3"),
        (&["SADD s x"], &["SREM s x"], "SISMEMBER s x", ":1"),
        (&["SADD s z"], &["DEL s"], "SMEMBERS s", "[z]"),
        (&["SPOP s 2"], &["SPOP s 2"], "EXISTS s", ":0"),
        (&["SPOP s 2"], &["SADD s x"], "SMEMBERS s", "[x]"),
        (&["SMOVE s t x"], &["SREM s x"], "SMEMBERS t", "[x]"),
        (&["SMOVE s t x"], &["SREM s x"], "SMEMBERS s", "[y]"),
        (&["SMOVE s t x"], &["SMOVE s u x"], "SMISMEMBER t x", "[:1]"),
        (&["SMOVE s t x"], &["SMOVE s u x"], "SMISMEMBER u x", "[:1]"),
        (&["SMOVE s t x"], &["SADD s x"], "SISMEMBER s x", ":1"),
        (&["SUNIONSTORE s only"], &["SADD s z"], "SCARD s", ":2"),
        (
            &["SUNIONSTORE s only"],
            &["SADD s z"],
            "SMISMEMBER s o z x",
            "[:1, :1, :0]",
        ),
        (
            &["SUNIONSTORE d s"],
            &["SUNIONSTORE d only"],
            "SCARD d",
            ":3",
        ),
        (
            &["SADD s x", "SPOP s 0"],
            &["SREM s x y"],
            "SMEMBERS s",
            "[x]",
        ),
    ];
    for (left, right, asked, answer) in cases {
        let mut pair = Bench::apart();
        pair[0].run("SADD s x y");
        pair[0].run("SADD only o");
        Bench::meet(&mut pair);
        assert_eq!(pair[1].run("SCARD s"), ":2");
        pair[0].pass(10);
        left.iter().for_each(|line| drop(pair[0].run(line)));
        // The right side is the later one.
        pair[1].pass(20);
        right.iter().for_each(|line| drop(pair[1].run(line)));
        Bench::meet(&mut pair);
        for bench in &mut pair {
            assert_eq!(bench.run(asked), *answer, "{left:?} || {right:?}: {asked}");
        }
    }
}

#[test]
fn the_later_of_two_concurrent_ttl_changes_wins() {
    for (one, other, deadline) in [
        (
            "EXPIREAT s 1800000900",
            "EXPIREAT s 1800000100",
            ":1800000100",
        ),
        ("EXPIREAT s 1800000100", "PERSIST s", ":-1"),
        ("PERSIST s", "EXPIREAT s 1800000100", ":1800000100"),
    ] {
        let before = ["SADD s x", "EXPIREAT s 1800000500"];
        apart(&before, &[one], &[other], &[("EXPIRETIME s", deadline)]);
    }
}
