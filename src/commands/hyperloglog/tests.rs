//! Tests `HyperLogLog` commands on one node, and on two nodes that merge their writes.

use crate::commands::testing::{Bench, apart};

const NOT_ONE: &str = "-WRONGTYPE Key is not a valid HyperLogLog string value.";

#[test]
fn elements_are_counted_once() {
    let mut bench = Bench::new();
    bench.check(&[
        ("PFADD k", ":1"),
        ("PFADD k", ":0"),
        ("PFCOUNT k", ":0"),
        ("PFADD k a b c", ":1"),
        ("PFADD k a b", ":0"),
        ("PFCOUNT k", ":3"),
        ("TYPE k", "+string"),
        ("STRLEN k", ":27"),
        ("EXPIRE k 100", ":1"),
        ("PFADD other c d", ":1"),
        ("PFCOUNT k other none", ":4"),
        ("PFMERGE k other none", "+OK"),
        ("PFCOUNT k", ":4"),
        ("TTL k", ":100"),
        ("PFMERGE new", "+OK"),
        ("PFCOUNT new", ":0"),
    ]);
    // A copy made with GET and SET is still a valid sketch.
    let value = bench.run_bytes(&[b"GET", b"k"]);
    let head = value.iter().position(|byte| *byte == b'\n').unwrap();
    bench.run_bytes(&[b"SET", b"copy", &value[head + 1..value.len() - 2]]);
    bench.check(&[
        ("PFCOUNT copy", ":4"),
        ("PFADD copy e", ":1"),
        ("PFCOUNT copy", ":5"),
    ]);
}

#[test]
fn other_values_are_refused() {
    let mut bench = Bench::new();
    bench.check(&[
        ("SET t text", "+OK"),
        ("PFADD t a", NOT_ONE),
        ("PFCOUNT t", NOT_ONE),
        ("PFCOUNT none t", NOT_ONE),
        ("PFMERGE t", NOT_ONE),
        ("PFMERGE new t", NOT_ONE),
        ("EXISTS new", ":0"),
        ("SADD s a", ":1"),
        (
            "PFADD s a",
            "-WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
    ]);
}

/// The merge keeps each register's maximum. Both nodes return it, to string commands too.
#[test]
fn concurrent_sketches_merge_to_their_union() {
    let mut pair = Bench::apart();
    pair[0].run("PFADD k a b c");
    Bench::meet(&mut pair);
    pair[0].pass(5);
    pair[0].run("PFADD k d e");
    pair[1].run("PFADD k e f");
    // Even the SIBLINGS policy reports no conflict.
    pair[1].run("POLICY SET k SIBLINGS");
    Bench::meet(&mut pair);
    let [first, second] = pair.each_mut().map(|bench| {
        bench.check(&[("PFCOUNT k", ":6"), ("PFADD k a b c d e f", ":0")]);
        bench.run_bytes(&[b"GET", b"k"])
    });
    assert_eq!(first, second);
    // The next write supersedes both versions.
    pair[0].check(&[("PFADD k g", ":1"), ("PFCOUNT k", ":7")]);
    Bench::meet(&mut pair);
    pair[1].check(&[("PFCOUNT k", ":7"), ("DEL k", ":1")]);
    Bench::meet(&mut pair);
    pair[0].check(&[("EXISTS k", ":0")]);
}

/// The other rules of `docs/types.md`.
#[test]
fn pfadd_merges_with_other_concurrent_writes() {
    let before = ["PFADD k a", "PFADD other x y"];
    for (one, other, shown) in [
        ("PFADD k b", "PFMERGE k other", ("PFCOUNT k", ":4")),
        ("PFADD k b", "COPY other k REPLACE", ("PFCOUNT k", ":4")),
        ("PFADD k b", "DEL k", ("EXISTS k", ":0")),
        ("DEL k", "PFADD k b", ("PFCOUNT k", ":2")),
        ("PFADD k b", "SET k text", ("GET k", "text")),
        ("SET k text", "PFADD k b", ("PFCOUNT k", ":2")),
    ] {
        apart(&before, &[one], &[other], &[shown]);
    }
}
