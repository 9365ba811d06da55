//! Tests of individual members, random samples and pops.

use crate::commands::testing::Bench;

const WRONG: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const NOT_FLOAT: &str = "-ERR value is not a valid float";
const POSITIVE: &str = "-ERR value is out of range, must be positive";

#[test]
fn members_are_ordered_by_score() {
    Bench::new().check(&[
        ("ZADD z 3 c 1 a 2 b", ":3"),
        ("ZADD z 0.5 c", ":0"),
        ("ZSCORE z c", "0.5"),
        ("ZSCORE z x", "nil"),
        ("ZSCORE nosuch x", "nil"),
        ("ZMSCORE z a x c", "[1, nil, 0.5]"),
        ("ZMSCORE nosuch a b", "[nil, nil]"),
        ("ZCARD z", ":3"),
        ("ZCARD nosuch", ":0"),
        ("ZRANGE z 0 -1", "[c, a, b]"),
        ("ZADD z 1 x -inf y inf w", ":3"),
        ("ZRANGE z 0 -1", "[y, c, a, x, b, w]"),
        ("TYPE z", "+zset"),
    ]);
}

#[test]
fn negative_zero_is_never_returned() {
    Bench::new().check(&[
        ("ZADD z -0.0 a 0 b", ":2"),
        ("ZRANGE z 0 -1 WITHSCORES", "[a, 0, b, 0]"),
        ("ZUNIONSTORE y 1 z WEIGHTS -1", ":2"),
        ("ZSCORE y b", "0"),
        ("ZINCRBY y -0.0 b", "0"),
    ]);
}

#[test]
fn zadd_reads_everything_before_it_writes() {
    Bench::new().check(&[
        ("ZADD z nan q", NOT_FLOAT),
        ("ZADD z 1 a 2", "-ERR syntax error"),
        ("ZADD z NX XX", "-ERR syntax error"),
        ("ZADD z CH 1", "-ERR syntax error"),
        ("ZADD z 1 a abc b", NOT_FLOAT),
        ("EXISTS z", ":0"),
        ("SET s x", "+OK"),
        ("ZADD s 1 a", WRONG),
        ("ZSCORE s a", WRONG),
        (
            "ZADD z",
            "-ERR wrong number of arguments for 'zadd' command",
        ),
    ]);
}

#[test]
fn zadd_options_restrict_writes() {
    let together = "-ERR GT, LT, and/or NX options at the same time are not compatible";
    Bench::new().check(&[
        ("ZADD z XX 1 a", ":0"),
        ("EXISTS z", ":0"),
        ("ZADD z NX 1 a 2 b", ":2"),
        ("ZADD z nx 9 a 3 c", ":1"),
        ("ZSCORE z a", "1"),
        ("ZADD z XX CH 5 a 2 b 7 x", ":1"),
        ("ZSCORE z x", "nil"),
        ("ZADD z GT CH 4 a 6 b 1 d", ":2"),
        ("ZMSCORE z a b d", "[5, 6, 1]"),
        ("ZADD z CH LT 4 a 9 b", ":1"),
        ("ZADD z GT XX CH 1 new 9 a", ":1"),
        ("ZADD z CH 9 a", ":0"),
        (
            "ZADD z NX XX 1 a",
            "-ERR XX and NX options at the same time are not compatible",
        ),
        ("ZADD z GT NX 1 a", together),
        ("ZADD z LT NX 1 a", together),
        ("ZADD z LT GT 1 a", together),
    ]);
}

#[test]
fn increments_answer_the_score() {
    let nan = "-ERR resulting score is not a number (NaN)";
    Bench::new().check(&[
        ("ZADD z INCR 1.5 a", "1.5"),
        ("ZADD z INCR 1 a", "2.5"),
        ("ZADD z NX INCR 1 a", "nil"),
        ("ZADD z XX INCR 1 b", "nil"),
        ("ZADD z GT INCR -1 a", "nil"),
        ("ZADD z LT INCR -1 a", "1.5"),
        (
            "ZADD z INCR 1 a 2 b",
            "-ERR INCR option supports a single increment-element pair",
        ),
        ("ZINCRBY z 2 a", "3.5"),
        ("ZINCRBY z 0.1 new", "0.1"),
        ("ZINCRBY z inf a", "inf"),
        ("ZINCRBY z -inf a", nan),
        ("ZADD z INCR -inf a", nan),
        ("ZSCORE z a", "inf"),
        ("ZINCRBY z x a", NOT_FLOAT),
        ("ZINCRBY z CH a", "-ERR syntax error"),
        ("ZADD zero 0 a", ":1"),
        ("ZADD zero CH -0 a", ":0"),
        ("ZSCORE zero a", "0"),
    ]);
}

#[test]
fn removing_the_last_member_deletes_the_key() {
    Bench::new().check(&[
        ("ZADD z 1 a 2 b 3 c", ":3"),
        ("ZREM z a x a", ":1"),
        ("ZREM nosuch a", ":0"),
        ("ZREM z b c", ":2"),
        ("EXISTS z", ":0"),
        ("ZADD z 1 a", ":1"),
        ("ZPOPMAX z", "[a, 1]"),
        ("EXISTS z", ":0"),
        ("SADD s a", ":1"),
        ("ZREM s a", WRONG),
    ]);
}

#[test]
fn ranks_go_from_either_end() {
    Bench::new().check(&[
        ("ZADD z 1 a 1 b 2 c", ":3"),
        ("ZRANK z b", ":1"),
        ("ZREVRANK z a", ":2"),
        ("ZRANK z x", "nil"),
        ("ZRANK nosuch x", "nil"),
        ("ZRANK z c WITHSCORE", "[:2, 2]"),
        ("ZREVRANK z c withscore", "[:0, 2]"),
        ("ZRANK z c SCORE", "-ERR syntax error"),
        (
            "ZRANK z c WITHSCORE 1",
            "-ERR wrong number of arguments for 'zrank' command",
        ),
    ]);
    assert_eq!(
        Bench::new().run_bytes(&[b"ZRANK", b"z", b"a", b"WITHSCORE"]),
        b"*-1\r\n"
    );
}

#[test]
fn pops_take_from_an_end() {
    Bench::new().check(&[
        ("ZADD z 1 a 2 b 3 c 4 d 5 e", ":5"),
        ("ZPOPMIN z", "[a, 1]"),
        ("ZPOPMAX z 2", "[e, 5, d, 4]"),
        ("ZPOPMIN z 0", "[]"),
        ("ZPOPMIN z -1", POSITIVE),
        ("ZPOPMIN z x", POSITIVE),
        ("ZPOPMIN z 1 2", "-ERR syntax error"),
        ("ZPOPMIN nosuch", "[]"),
        ("ZPOPMIN z 9", "[b, 2, c, 3]"),
        ("EXISTS z", ":0"),
    ]);
}

#[test]
fn zmpop_pops_from_the_first_nonempty_key() {
    Bench::new().check(&[
        ("ZADD z 1 a 2 b 3 c", ":3"),
        ("ZMPOP 2 nosuch z MIN", "[z, [[a, 1]]]"),
        ("ZMPOP 1 z max COUNT 9", "[z, [[c, 3], [b, 2]]]"),
        ("ZMPOP 1 z MIN", "nil"),
        ("ZMPOP 0 z MIN", "-ERR numkeys should be greater than 0"),
        ("ZMPOP x z MIN", "-ERR numkeys should be greater than 0"),
        ("ZMPOP 2 z MIN", "-ERR syntax error"),
        ("ZMPOP 1 z MID", "-ERR syntax error"),
        ("ZMPOP 1 z MIN COUNT", "-ERR syntax error"),
        (
            "ZMPOP 1 z MIN COUNT 0",
            "-ERR count should be greater than 0",
        ),
        ("ZMPOP 1 z MIN COUNT 1 COUNT 1", "-ERR syntax error"),
    ]);
}

#[test]
fn zrandmember_samples_with_and_without_repetition() {
    let mut bench = Bench::new();
    bench.check(&[
        ("ZRANDMEMBER z", "nil"),
        ("ZRANDMEMBER z 5", "[]"),
        ("ZADD z 1 a", ":1"),
        ("ZRANDMEMBER z", "a"),
        ("ZRANDMEMBER z -3", "[a, a, a]"),
        ("ZRANDMEMBER z 3 WITHSCORES", "[a, 1]"),
        ("ZRANDMEMBER z 0", "[]"),
        ("ZRANDMEMBER z 1 WITHSCORE", "-ERR syntax error"),
        (
            "ZRANDMEMBER z x",
            "-ERR value is not an integer or out of range",
        ),
        (
            "ZRANDMEMBER z 9223372036854775807 WITHSCORES",
            "-ERR value is out of range",
        ),
        (
            "ZRANDMEMBER z -9000000000",
            "-ERR value is out of range, at most 1048576 elements can be returned with repetition",
        ),
    ]);
    for member in 0..50 {
        bench.run(&format!("ZADD many {member} m{member}"));
    }
    let shown = bench.run("ZRANDMEMBER many 20");
    let mut members: Vec<&str> = shown.trim_matches(['[', ']']).split(", ").collect();
    members.sort_unstable();
    members.dedup();
    assert_eq!(members.len(), 20, "{shown}");
}

#[test]
fn a_scan_shows_every_member_once() {
    let mut bench = Bench::new();
    for member in 0..100 {
        bench.run(&format!("ZADD z {member} m{member}"));
    }
    let (mut cursor, mut seen) = ("0".to_owned(), std::collections::BTreeSet::new());
    loop {
        let page = bench.run(&format!("ZSCAN z {cursor} COUNT 7"));
        let (next, members) = page[1..].split_once(", ").expect("a cursor and a page");
        let members = members.trim_matches(['[', ']']).to_owned();
        let mut words = members.split(", ");
        while let (Some(member), Some(score)) = (words.next(), words.next()) {
            assert_eq!(member[1..], *score);
            assert!(seen.insert(member.to_owned()), "{member} twice");
        }
        next.clone_into(&mut cursor);
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(seen.len(), 100);
    bench.check(&[
        ("ZSCAN z 0 COUNT 1000 MATCH m42", "[0, [m42, 42]]"),
        ("ZSCAN nosuch 0 MATCH", "[0, []]"),
        ("ZSCAN z x", "-ERR invalid cursor"),
        ("ZSCAN z 0 COUNT 0", "-ERR syntax error"),
        ("ZSCAN z 0 TYPE zset", "-ERR syntax error"),
    ]);
}

#[test]
fn resp3_has_doubles_and_pairs() {
    let mut bench = Bench::new();
    bench.run_bytes(&[b"HELLO", b"3"]);
    let cases: &[(&str, &str)] = &[
        ("ZADD z 1.5 a 2 b 3 c 4 d", ":4\r\n"),
        ("ZSCORE z a", ",1.5\r\n"),
        ("ZRANGE z 0 0 WITHSCORES", "*1\r\n*2\r\n$1\r\na\r\n,1.5\r\n"),
        ("ZRANK z a WITHSCORE", "*2\r\n:0\r\n,1.5\r\n"),
        ("ZPOPMIN z", "*2\r\n$1\r\na\r\n,1.5\r\n"),
        ("ZPOPMIN z 1", "*1\r\n*2\r\n$1\r\nb\r\n,2\r\n"),
        (
            "ZMPOP 1 z MIN",
            "*2\r\n$1\r\nz\r\n*1\r\n*2\r\n$1\r\nc\r\n,3\r\n",
        ),
        ("ZUNION 1 z WITHSCORES", "*1\r\n*2\r\n$1\r\nd\r\n,4\r\n"),
        ("ZADD w 1 a 2 b", ":2\r\n"),
        ("BZPOPMAX none w 0", "*3\r\n$1\r\nw\r\n$1\r\nb\r\n,2\r\n"),
        (
            "BZMPOP 0 1 w MIN",
            "*2\r\n$1\r\nw\r\n*1\r\n*2\r\n$1\r\na\r\n,1\r\n",
        ),
        ("ZSCAN z 0", "*2\r\n$1\r\n0\r\n*2\r\n$1\r\nd\r\n$1\r\n4\r\n"),
        ("ZMPOP 1 nosuch MIN", "_\r\n"),
    ];
    for (line, reply) in cases {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let out = bench.run_bytes(&words);
        assert_eq!(String::from_utf8_lossy(&out), *reply, "{line}");
    }
}
