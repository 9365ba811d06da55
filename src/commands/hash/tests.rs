//! Hashes through the dispatcher, as Redis 7.2 answers.

pub(in crate::commands) mod expiry;

use crate::commands::testing::Bench;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

#[test]
fn fields_are_added_and_removed() {
    Bench::new().check(&[
        ("HSET h a 1 b 2", ":2"),
        ("HSET h a 3 c 4", ":1"),
        ("HGET h a", "3"),
        ("HGET h x", "nil"),
        ("HGET none a", "nil"),
        ("HMGET h a x b", "[3, nil, 2]"),
        ("HMGET none a b", "[nil, nil]"),
        ("HLEN h", ":3"),
        ("TYPE h", "+hash"),
        ("EXISTS h", ":1"),
        ("DBSIZE", ":1"),
        ("HDEL h a x", ":1"),
        ("HDEL h b c", ":2"),
        ("EXISTS h", ":0"),
        ("DBSIZE", ":0"),
        ("TYPE h", "+none"),
        ("HLEN h", ":0"),
        ("HDEL h b", ":0"),
        ("HGETALL h", "[]"),
        ("HMSET h f v", "+OK"),
        ("HGETALL h", "[f, v]"),
    ]);
}

#[test]
fn other_types_and_arities_are_refused() {
    let mut bench = Bench::new();
    bench.run("SET s 1");
    bench.run("HSET h f 1");
    bench.check(&[
        ("HSET s f 1", WRONG_TYPE),
        ("HGET s f", WRONG_TYPE),
        ("HMGET s f", WRONG_TYPE),
        ("HGETALL s", WRONG_TYPE),
        ("HLEN s", WRONG_TYPE),
        ("HDEL s f", WRONG_TYPE),
        ("GET h", WRONG_TYPE),
        ("INCR h", WRONG_TYPE),
        ("SADD h x", WRONG_TYPE),
        ("GETEX h EX x", WRONG_TYPE),
        (
            "LCS s h MINMATCHLEN x",
            "-ERR The specified keys must contain string values",
        ),
        (
            "HSET h f",
            "-ERR wrong number of arguments for 'hset' command",
        ),
        (
            "HSET h f 1 g",
            "-ERR wrong number of arguments for 'hset' command",
        ),
        (
            "HMSET h f 1 g",
            "-ERR wrong number of arguments for 'hmset' command",
        ),
        (
            "HGET h",
            "-ERR wrong number of arguments for 'hget' command",
        ),
        ("HGET h f", "1"),
    ]);
}

#[test]
fn generic_commands_work_on_hashes() {
    Bench::new().check(&[
        ("HSET h f 1", ":1"),
        ("DEL h", ":1"),
        ("HGET h f", "nil"),
        ("SET h x", "+OK"),
        ("GET h", "x"),
        ("DEL h", ":1"),
        ("HSET h f 2", ":1"),
        ("SET h y", "+OK"),
        ("GET h", "y"),
        ("SET h x PX 5", "+OK"),
        ("FLUSHALL", "+OK"),
        ("HSET h f 3", ":1"),
        ("KEYS *", "[h]"),
        ("FLUSHALL", "+OK"),
        ("HLEN h", ":0"),
    ]);
}

#[test]
fn a_large_hash_keeps_every_field() {
    let mut bench = Bench::new();
    for number in 0..5_000 {
        let line = format!("HSET h field{number} {number}");
        assert_eq!(bench.run(&line), ":1");
    }
    assert_eq!(bench.run("HLEN h"), ":5000");
    for number in (0..5_000).step_by(7) {
        let line = format!("HGET h field{number}");
        assert_eq!(bench.run(&line), number.to_string());
    }
    for number in 0..5_000 {
        let line = format!("HDEL h field{number}");
        assert_eq!(bench.run(&line), ":1");
    }
    assert_eq!(bench.run("EXISTS h"), ":0");
}

#[test]
fn a_key_ttl_covers_the_entire_hash() {
    let mut bench = Bench::new();
    bench.check(&[
        ("HSET h f 1", ":1"),
        ("TTL h", ":-1"),
        ("EXPIRE h 10", ":1"),
        ("TTL h", ":10"),
        ("HSET h g 2", ":1"),
        ("TTL h", ":10"),
        ("PERSIST h", ":1"),
        ("TTL h", ":-1"),
        ("PEXPIRE h 100", ":1"),
        ("PEXPIRE h 50 GT", ":0"),
    ]);
    bench.pass(100);
    bench.check(&[
        ("HGET h f", "nil"),
        ("EXISTS h", ":0"),
        ("TYPE h", "+none"),
        ("KEYS *", "[]"),
        ("TTL h", ":-2"),
        ("HSET h new 3", ":1"),
        ("HGETALL h", "[new, 3]"),
        ("TTL h", ":-1"),
        ("EXPIRE h -1", ":1"),
        ("EXISTS h", ":0"),
        ("HSET h f 1", ":1"),
        ("EXPIRE h 10", ":1"),
        ("HDEL h f", ":1"),
        ("HSET h f 1", ":1"),
        ("TTL h", ":-1"),
        ("EXPIRE h 10", ":1"),
        ("SET h string XX KEEPTTL", "+OK"),
        ("TTL h", ":10"),
        ("GET h", "string"),
    ]);
}

#[test]
fn a_hash_is_renamed_and_copied_whole() {
    Bench::new().check(&[
        ("HSET h f 1 g 2", ":2"),
        ("EXPIRE h 10", ":1"),
        ("RENAME h i", "+OK"),
        ("EXISTS h", ":0"),
        ("HMGET i f g", "[1, 2]"),
        ("TTL i", ":10"),
        ("COPY i h", ":1"),
        ("COPY i h", ":0"),
        ("HDEL i f", ":1"),
        ("HMGET h f g", "[1, 2]"),
        ("TTL h", ":10"),
        ("SET s x", "+OK"),
        ("RENAMENX i s", ":0"),
        ("RENAME i s", "+OK"),
        ("TYPE s", "+hash"),
    ]);
}

#[test]
fn hsetnx_and_single_field_reads() {
    let mut bench = Bench::new();
    bench.run("SET s 1");
    bench.check(&[
        ("HSETNX h f 1", ":1"),
        ("HSETNX h f 2", ":0"),
        ("HGET h f", "1"),
        ("HEXISTS h f", ":1"),
        ("HEXISTS h x", ":0"),
        ("HEXISTS none x", ":0"),
        ("HSET h long hello empty ''", ":2"),
        ("HSTRLEN h long", ":5"),
        ("HSTRLEN h empty", ":0"),
        ("HSTRLEN h x", ":0"),
        ("HSTRLEN none x", ":0"),
        ("HSETNX s f 1", WRONG_TYPE),
        ("HEXISTS s f", WRONG_TYPE),
        ("HSTRLEN s f", WRONG_TYPE),
        (
            "HSETNX h f",
            "-ERR wrong number of arguments for 'hsetnx' command",
        ),
    ]);
}

#[test]
fn fields_and_values_come_in_the_same_order() {
    let mut bench = Bench::new();
    bench.run("SET s 1");
    for number in 0..20 {
        bench.run(&format!("HSET h f{number} v{number}"));
    }
    let fields = bench.run("HKEYS h");
    assert_eq!(bench.run("HVALS h"), fields.replace('f', "v"));
    bench.check(&[
        ("HKEYS none", "[]"),
        ("HVALS none", "[]"),
        ("HKEYS s", WRONG_TYPE),
        ("HVALS s", WRONG_TYPE),
    ]);
}

#[test]
fn numeric_fields_are_incremented() {
    let mut bench = Bench::new();
    bench.run("SET s 1");
    bench.check(&[
        ("HINCRBY h n 5", ":5"),
        ("HINCRBY h n -7", ":-2"),
        ("HGET h n", "-2"),
        (
            "HINCRBY h n x",
            "-ERR value is not an integer or out of range",
        ),
        (
            "HINCRBY none n 1x",
            "-ERR value is not an integer or out of range",
        ),
        ("EXISTS none", ":0"),
        ("HSET h t text m 9223372036854775807", ":2"),
        ("HINCRBY h t 1", "-ERR hash value is not an integer"),
        (
            "HINCRBY h m 1",
            "-ERR increment or decrement would overflow",
        ),
        ("HINCRBYFLOAT h f 10.5", "10.5"),
        ("HINCRBYFLOAT h f 0.1", "10.6"),
        ("HINCRBYFLOAT h n 5.0e3", "4998"),
        ("HINCRBYFLOAT h t 1", "-ERR hash value is not a float"),
        ("HINCRBYFLOAT h f abc", "-ERR value is not a valid float"),
        ("HINCRBYFLOAT h f nan", "-ERR value is not a valid float"),
        ("HINCRBYFLOAT h f inf", "-ERR value is NaN or Infinity"),
        ("HINCRBYFLOAT none f inf", "-ERR value is NaN or Infinity"),
        ("HINCRBYFLOAT s f inf", "-ERR value is NaN or Infinity"),
        ("EXISTS none", ":0"),
        ("HSET h i inf", ":1"),
        (
            "HINCRBYFLOAT h i 1",
            "-ERR increment would produce NaN or Infinity",
        ),
        ("HGET h i", "inf"),
        ("HINCRBY s n 1", WRONG_TYPE),
        ("HINCRBYFLOAT s n 1", WRONG_TYPE),
    ]);
}

#[test]
fn hrandfield_samples_fields() {
    let mut bench = Bench::new();
    bench.run("SET s 1");
    bench.run("HSET h a 1");
    let out_of_range = "-ERR value is out of range, value must between -9223372036854775807 and \
                        9223372036854775807";
    bench.check(&[
        ("HRANDFIELD h", "a"),
        ("HRANDFIELD none", "nil"),
        ("HRANDFIELD h 0", "[]"),
        ("HRANDFIELD none 5", "[]"),
        ("HRANDFIELD none -5", "[]"),
        ("HRANDFIELD h 5", "[a]"),
        ("HRANDFIELD h -3", "[a, a, a]"),
        ("HRANDFIELD h 5 WITHVALUES", "[a, 1]"),
        ("HRANDFIELD h -2 withvalues", "[a, 1, a, 1]"),
        ("HRANDFIELD h 5 FOO", "-ERR syntax error"),
        ("HRANDFIELD h 5 WITHVALUES x", "-ERR syntax error"),
        (
            "HRANDFIELD h x FOO",
            "-ERR value is not an integer or out of range",
        ),
        ("HRANDFIELD h -9223372036854775808", out_of_range),
        (
            "HRANDFIELD h 9223372036854775807 WITHVALUES",
            "-ERR value is out of range",
        ),
        ("HRANDFIELD h 9223372036854775807", "[a]"),
        ("HRANDFIELD s", WRONG_TYPE),
        ("HRANDFIELD s 1", WRONG_TYPE),
    ]);
    let most = bench.run("HRANDFIELD h -1048577");
    assert!(most.starts_with("-ERR value is out of range"), "{most}");
    bench.session.protocol = crate::resp::Protocol::Resp3;
    let pairs = bench.run_bytes(&[b"HRANDFIELD", b"h", b"1", b"WITHVALUES"]);
    assert_eq!(pairs, b"*1\r\n*2\r\n$1\r\na\r\n$1\r\n1\r\n");
}

/// The fields and values of a full HSCAN.
fn scanned(bench: &mut Bench, options: &str) -> Vec<String> {
    let (mut found, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        let step = bench.run(&format!("HSCAN h {cursor} {options}"));
        let inner = step.trim_start_matches('[').trim_end_matches(']');
        let (next, shown) = inner.split_once(", [").expect("a cursor and an array");
        let shown = shown.split(", ").filter(|one| !one.is_empty());
        found.extend(shown.map(str::to_owned));
        cursor = next.to_owned();
        if cursor == "0" {
            return found;
        }
    }
}

#[test]
fn a_scan_shows_every_field_once() {
    let mut bench = Bench::new();
    bench.run("SET s 1");
    for number in 0..100 {
        bench.run(&format!("HSET h f{number} v{number}"));
    }
    for options in ["", "COUNT 1", "COUNT 7", "COUNT 1000", "COUNT 3 MATCH *"] {
        let found = scanned(&mut bench, options);
        assert_eq!(found.len(), 200, "{options}");
        let pairs: std::collections::BTreeMap<_, _> =
            found.chunks(2).map(|pair| (&pair[0], &pair[1])).collect();
        assert_eq!(pairs.len(), 100, "{options}");
        assert!(pairs.iter().all(|(f, v)| f[1..] == v[1..]), "{pairs:?}");
    }
    let mut found = scanned(&mut bench, "MATCH f1? COUNT 9");
    found.retain(|one| one.starts_with('f'));
    assert_eq!(found.len(), 10);
    bench.check(&[
        ("HSCAN none 0", "[0, []]"),
        ("HSCAN none 0 FOO", "[0, []]"),
        ("HSCAN none x", "-ERR invalid cursor"),
        ("HSCAN s 0 FOO", WRONG_TYPE),
        ("HSCAN h 0 FOO", "-ERR syntax error"),
        ("HSCAN h 0 MATCH", "-ERR syntax error"),
        ("HSCAN h 0 TYPE hash", "-ERR syntax error"),
        ("HSCAN h 0 COUNT 0", "-ERR syntax error"),
        (
            "HSCAN h 0 COUNT x",
            "-ERR value is not an integer or out of range",
        ),
        ("HSCAN h -1", "[0, []]"),
    ]);
}

/// Each case has the writes on each side of a network partition, and the merged result from `docs/types.md`.
#[test]
fn concurrent_changes_merge() {
    let cases: &[(&[&str], &[&str], &str, &str)] = &[
        (
            &["HSET h g 1"],
            &["HSET h k 2"],
            "HMGET h f g k",
            "[0, 1, 2]",
        ),
        (&["HSET h f 1"], &["HDEL h f"], "HGET h f", "1"),
        (&["HSET h g 1"], &["DEL h"], "HGETALL h", "[g, 1]"),
        (&["HDEL h f"], &["HDEL h f"], "EXISTS h", ":0"),
        (&["HDEL h f"], &["HSET h g 1"], "HGETALL h", "[g, 1]"),
        (&["HSETNX h n a"], &["HSETNX h n b"], "HGET h n", "b"),
        (&["HSET h f a"], &["HSET h f b"], "HGET h f", "b"),
        (&["HSET h f a", "HSET h g 1"], &["HDEL h f"], "HLEN h", ":2"),
        (&["HSET k f 1"], &["SET k string"], "GET k", "string"),
        (&["HSET k f 1"], &["SET k string"], "TYPE k", "+string"),
        (&["HINCRBY h f 5"], &["HINCRBY h f 7"], "HGET h f", "12"),
    ];
    for (left, right, asked, answer) in cases {
        let mut pair = Bench::apart();
        pair[0].run("HSET h f 0");
        Bench::meet(&mut pair);
        assert_eq!(pair[1].run("HGET h f"), "0");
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
