//! Merge functions and CONFLICTS on one node.

use std::sync::atomic::Ordering::Relaxed;

use crate::commands::testing::Bench;

/// Joins the versions in the order given, with `-` for a delete.
const JOIN: &str = "for i = 1, #v do v[i] = v[i] or '-' end return table.concat(v, '+')";

fn load(bench: &mut Bench, body: &str, flags: &str) {
    let code = format!(
        "#!lua name=lib\nlocal calls = 0\nredis.register_function{{function_name = 'f', flags = {{{flags}}}, \
         callback = function(keys, v) {body} end}}"
    );
    assert_eq!(
        bench.run_words(&["FUNCTION", "LOAD", "REPLACE", &code]),
        "lib"
    );
}

/// A node whose keys under `k` merge by this function, and on which each of `writes` has seen no other.
fn merging(body: &str, writes: &[&str]) -> Bench {
    let mut bench = Bench::new();
    load(&mut bench, body, "'no-writes'");
    assert_eq!(bench.run("POLICY SET k MERGE f"), "+OK");
    for write in writes {
        bench.pass(1);
        assert!(bench.run(write).starts_with('['), "{write}");
    }
    bench
}

const TWO: &[&str] = &["PUTCTX k '' 1", "PUTCTX k '' 2"];
const DELETED_LAST: &[&str] = &["PUTCTX k '' 1", "DELCTX k ''"];

fn versions(bench: &mut Bench) -> String {
    let reply = bench.run("GETVERSIONS k");
    let (_, values) = reply.split_once(", ").unwrap();
    values.strip_suffix(']').unwrap().to_owned()
}

#[test]
fn every_read_sees_the_merged_value_and_stores_nothing() {
    for (writes, merged, stored) in [(TWO, "2+1", "[2, 1]"), (DELETED_LAST, "-+1", "[1]")] {
        let mut bench = merging(JOIN, writes);
        bench.check(&[
            ("GET k", merged),
            ("MGET k other", &format!("[{merged}, nil]")),
            ("STRLEN k", ":3"),
            ("GETRANGE k 1 2", "+1"),
            ("EXISTS k", ":1"),
            ("TYPE k", "+string"),
            ("KEYS *", "[k]"),
            ("CONFLICTS 0", "[0, [k]]"),
            ("SETNX k x", ":0"),
            ("EVAL return(redis.call('GET',KEYS[1])) 1 k", merged),
            ("MULTI", "+OK"),
            ("GET k", "+QUEUED"),
            ("EXEC", &format!("[{merged}]")),
            ("COPY k copy", ":1"),
            ("GET copy", merged),
        ]);
        for other_type in ["SADD k x", "SMEMBERS k"] {
            assert!(bench.run(other_type).starts_with("-WRONGTYPE"));
        }
        assert_eq!(
            bench.run_bytes(&[b"DUMP", b"k"]),
            bench.run_bytes(&[b"DUMP", b"copy"])
        );
        assert_eq!(versions(&mut bench), stored);
    }
}

#[test]
fn every_write_that_reads_starts_from_the_merged_value() {
    for (write, reply, left) in [
        ("APPEND k x", ":3", "[21x]"),
        ("INCR k", ":22", "[22]"),
        ("INCRBYFLOAT k 0.5", "21.5", "[21.5]"),
        ("SETRANGE k 0 x", ":2", "[x1]"),
        ("SETBIT k 7 1", ":0", "[31]"),
        ("SET k x IFEQ 21", "+OK", "[x]"),
        ("SET k x IFEQ 2", "nil", "[2, 1]"),
        ("GETSET k x", "21", "[x]"),
        ("GETDEL k", "21", "[]"),
        ("EXPIRE k 10", ":1", "[21]"),
        (
            "EVAL return(redis.call('APPEND',KEYS[1],'x')) 1 k",
            ":3",
            "[21x]",
        ),
    ] {
        let mut bench = merging("return v[1] .. v[2]", TWO);
        assert_eq!(bench.run(write), reply, "{write}");
        assert_eq!(versions(&mut bench), left, "{write}");
    }
}

#[test]
fn nil_means_deleted() {
    let absent = [
        ("GET k", "nil"),
        ("EXISTS k", ":0"),
        ("TYPE k", "+none"),
        ("TTL k", ":-2"),
    ];
    for (write, reply) in [
        ("DEL k", ":0"),
        ("INCR k", ":1"),
        ("SADD k x", ":1"),
        ("SETNX k x", ":1"),
    ] {
        let mut bench = merging("return nil", TWO);
        bench.check(&absent);
        bench.check(&[(write, reply), ("CONFLICTS 0", "[0, []]")]);
    }
}

/// Regression: the newest version of the string decided whether it hid the collection.
#[test]
fn the_function_decides_whether_a_string_hides_a_concurrent_collection() {
    let string: &[_] = &[
        ("TYPE k", "+string"),
        ("GET k", "-+1"),
        ("SCAN 0 TYPE string", "[0, [k]]"),
        ("APPEND k x", ":4"),
    ];
    let set: &[_] = &[("TYPE k", "+set"), ("SADD k y", ":1"), ("SCARD k", ":2")];
    for (body, writes, refused, checks) in [
        (JOIN, DELETED_LAST, "SADD k y", string),
        ("return nil", TWO, "GET k", set),
    ] {
        let mut pair = Bench::apart();
        pair[1].check(&[("SADD k x", ":1")]);
        for write in writes {
            pair[0].pass(1);
            pair[0].run(write);
        }
        Bench::meet(&mut pair);
        let bench = &mut pair[0];
        load(bench, body, "'no-writes'");
        bench.check(&[("POLICY SET k MERGE f", "+OK")]);
        assert!(bench.run(refused).starts_with("-WRONGTYPE"), "{refused}");
        bench.check(checks);
    }
}

#[test]
fn the_merged_value_lives_as_long_as_its_last_sibling() {
    let writes = [
        "PUTCTX k '' a EX 30",
        "PUTCTX k '' b EX 20",
        "PUTCTX k '' c EX 10",
    ];
    let mut bench = merging(JOIN, &writes);
    for (value, ttl) in [
        ("c+b+a", ":30"),
        ("b+a", ":20"),
        ("a", ":10"),
        ("nil", ":-2"),
    ] {
        bench.check(&[("GET k", value), ("TTL k", ttl)]);
        bench.pass(10_000);
    }
    let mut bench = merging(JOIN, &["PUTCTX k '' a", "PUTCTX k '' b EX 20"]);
    bench.check(&[("TTL k", ":-1")]);
}

#[test]
fn a_failure_is_a_conflict_and_loses_nothing() {
    for (body, reason) in [
        ("error('bad cart')", "bad cart"),
        ("return redis.error_reply('bad cart')", "failed: bad cart"),
        ("return {}", "returned a table"),
        ("return true", "returned a boolean"),
        ("return redis.call('GET', 'other')", "cannot call commands"),
        ("return redis.pcall('TIME')", "cannot call commands"),
        (
            "while true do pcall(function() while true do end end) end",
            "timed out",
        ),
        ("return string.rep('x', 2^26 - 1)", "not enough memory"),
        ("for _ in pairs({[{}] = 1}) do end", "cannot iterate"),
        ("setmetatable({}, {__mode = 'k'})", "weak tables"),
        ("return tostring(os.clock())", "nonexistent global"),
        ("return tostring(gcinfo())", "nonexistent global"),
    ] {
        let mut bench = merging(body, TWO);
        let in_script = "EVAL return(redis.call('GET',KEYS[1])) 1 k";
        for command in [
            in_script,
            "GET k",
            "STRLEN k",
            "APPEND k x",
            "INCR k",
            "GETDEL k",
            "SADD k x",
        ] {
            let reply = bench.run(command);
            assert!(
                reply.starts_with("-CONFLICT 2 ") && reply.contains(reason),
                "{body}: {command}: {reply}"
            );
        }
        assert_eq!(versions(&mut bench), "[2, 1]");
        load(&mut bench, JOIN, "'no-writes'");
        bench.check(&[("GET k", "2+1")]);
    }
}

#[test]
fn blind_writes_work_without_the_function_and_leave_a_key_that_does_not_need_it() {
    for (write, reply) in [
        ("SET k x", "+OK"),
        ("SET k x KEEPTTL", "+OK"),
        ("DEL k", ":1"),
    ] {
        let mut bench = merging("error('no')", TWO);
        bench.check(&[(write, reply)]);
        let before = bench.node.keyspace.sums.merge_calls.load(Relaxed);
        bench.check(&[("SET k 1", "+OK"), ("INCR k", ":2"), ("GET k", "2")]);
        assert_eq!(bench.node.keyspace.sums.merge_calls.load(Relaxed), before);
    }
}

#[test]
fn a_function_keeps_no_state_and_sees_no_address() {
    let body = "calls = calls + 1 return calls .. tostring({}) .. math.random(1e9)";
    let mut bench = merging(
        body,
        &[TWO, &["PUTCTX k2 '' 1", "PUTCTX k2 '' 2"][..]].concat(),
    );
    assert_eq!(bench.run("GET k"), bench.run("GET k2"));
    assert_eq!(bench.node.keyspace.sums.merge_calls.load(Relaxed), 2);
    merging("return 2^53", TWO).check(&[("GET k", "9007199254740992")]);
    merging("return keys[1]", TWO).check(&[("GET k", "k")]);
}

#[test]
fn the_function_must_exist_and_only_read() {
    let mut bench = merging(JOIN, TWO);
    bench.check(&[
        ("POLICY SET k MERGE F W 1", "+OK"),
        ("POLICY GET k", "[conflict, merge, function, f, w, :1]"),
        (
            "POLICY SET k MERGE g",
            "-ERR the merge function 'g' does not exist",
        ),
    ]);
    load(&mut bench, JOIN, "");
    bench.check(&[(
        "POLICY SET x MERGE f",
        "-ERR the merge function 'f' lacks the flag no-writes",
    )]);
    assert!(bench.run("GET k").contains("'f' lacks the flag no-writes"));
    bench.check(&[("FUNCTION DELETE lib", "+OK")]);
    assert!(bench.run("GET k").contains("'f' does not exist"));
    bench.check(&[("POLICY SET k LWW", "+OK"), ("GET k", "2")]);
}

#[test]
fn a_longer_prefix_overrides_the_function() {
    let mut bench = merging(JOIN, &["PUTCTX kk '' 1", "PUTCTX kk '' 2"]);
    bench.check(&[
        ("GET kk", "2+1"),
        ("POLICY SET kk LWW", "+OK"),
        ("GET kk", "2"),
    ]);
}

#[test]
fn conflicts_filters_by_prefix_database_and_user() {
    let writes = [
        "PUTCTX a:1 '' x",
        "PUTCTX a:1 '' y",
        "PUTCTX b:1 '' x",
        "PUTCTX b:1 '' y",
        "PUTCTX a:2 '' x",
    ];
    let mut bench = merging(JOIN, &writes);
    bench.check(&[
        ("CONFLICTS 0 PREFIX a:", "[0, [a:1]]"),
        ("CONFLICTS 0 PREFIX * COUNT 5", "[0, []]"),
        ("CONFLICTS 0 COUNT 0", "-ERR syntax error"),
        ("CONFLICTS x", "-ERR invalid cursor"),
        ("SELECT 1", "+OK"),
        ("CONFLICTS 0", "[0, []]"),
        ("SELECT 0", "+OK"),
        ("ACL SETUSER b on nopass +@all ~b:*", "+OK"),
        ("AUTH b any", "+OK"),
        ("CONFLICTS 0", "[0, [b:1]]"),
    ]);
}
