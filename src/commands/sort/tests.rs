//! SORT through the dispatcher, as redis-server 7.0.15 answers.

use crate::commands::testing::Bench;

const NOT_A_NUMBER: &str = "-ERR One or more scores can't be converted into double";
const SYNTAX: &str = "-ERR syntax error";

#[test]
fn elements_are_sorted_as_numbers_or_as_texts() {
    Bench::new().check(&[
        ("RPUSH l 3 10 1 2", ":4"),
        ("SORT l", "[1, 2, 3, 10]"),
        ("SORT l DESC", "[10, 3, 2, 1]"),
        ("SORT l ALPHA", "[1, 10, 2, 3]"),
        ("SORT l DESC ALPHA ASC", "[1, 10, 2, 3]"),
        ("SORT l LIMIT 1 2", "[2, 3]"),
        ("SORT l LIMIT -5 1", "[1]"),
        ("SORT l LIMIT 1 -1", "[2, 3, 10]"),
        ("SORT l LIMIT 9 1", "[]"),
        ("SORT l BY nosort", "[3, 10, 1, 2]"),
        ("SORT l BY nosort DESC LIMIT 1 2", "[1, 10]"),
        ("SORT_RO l", "[1, 2, 3, 10]"),
        ("RPUSH l x", ":5"),
        ("SORT l", NOT_A_NUMBER),
        ("SORT none", "[]"),
        ("SADD s b a", ":2"),
        ("SORT s", NOT_A_NUMBER),
        ("SORT s ALPHA DESC", "[b, a]"),
        ("ZADD z 2 a 1 b", ":2"),
        ("SORT z BY nosort", "[b, a]"),
        ("SORT z ALPHA", "[a, b]"),
    ]);
}

#[test]
fn numbers_are_read_as_strtod_reads_them() {
    let mut bench = Bench::new();
    bench.run_words(&["RPUSH", "l", "inf", " 2", "", "0x10", "-inf"]);
    assert_eq!(bench.run("SORT l"), "[-inf, ,  2, 0x10, inf]");
    for wrong in ["nan", "1e400", "2 ", " "] {
        bench.run_words(&["RPUSH", "l", wrong]);
        assert_eq!(bench.run("SORT l"), NOT_A_NUMBER, "{wrong}");
        bench.run("RPOP l");
    }
}

/// The keys of BY and GET may be in any partition.
#[test]
fn other_keys_give_weights_and_values() {
    let mut bench = Bench::new();
    bench.check(&[("RPUSH l a b c", ":3"), ("SORT l BY w_*", "[a, b, c]")]);
    for (element, weight) in [("a", 3), ("b", 1), ("c", 2)] {
        bench.run(&format!("SET w_{element} {weight}"));
        bench.run(&format!(
            "HSET h_{element} weight {} name the-{element}",
            10 - weight
        ));
    }
    bench.check(&[
        ("SORT l BY w_*", "[b, c, a]"),
        ("SORT l BY h_*->weight", "[a, c, b]"),
        (
            "SORT l BY w_* GET # GET h_*->name",
            "[b, the-b, c, the-c, a, the-a]",
        ),
        ("SORT l BY w_* LIMIT 0 1 GET w_*", "[1]"),
        // A key of the wrong type, a pattern without a star and an empty field all yield nil.
        (
            "SORT l ALPHA LIMIT 0 1 GET h_* GET w_*->x GET fixed GET h_*->",
            "[nil, nil, nil, nil]",
        ),
        ("SORT l BY w_* GET h_*->name GET none_* STORE to", ":6"),
        ("LRANGE to 0 -1", "[the-b, , the-c, , the-a, ]"),
        ("SET w_b much", "+OK"),
        ("SORT l BY w_* STORE to", NOT_A_NUMBER),
        ("SORT l BY w_* ALPHA", "[c, a, b]"),
        ("LLEN to", ":6"),
        ("SORT none STORE to", ":0"),
        ("EXISTS to", ":0"),
        ("SADD s 2 1", ":2"),
        ("SORT s BY nosort STORE w_a", ":2"),
        ("LRANGE w_a 0 -1", "[1, 2]"),
    ]);
}

/// Mistaking the next argument for the destination would lock the wrong partition and panic.
#[test]
fn a_destination_may_be_called_like_an_option() {
    Bench::new().check(&[
        ("SORT none STORE store ASC", ":0"),
        ("RPUSH l 2 1", ":2"),
        ("SORT l STORE store ASC", ":2"),
        ("LRANGE store 0 -1", "[1, 2]"),
        ("SORT l STORE by STORE limit DESC", ":2"),
        ("LRANGE limit 0 -1", "[2, 1]"),
        ("EXISTS by ASC DESC STORE", ":0"),
        ("COMMAND GETKEYS SORT l STORE store ASC", "[l, store]"),
        ("COMMAND GETKEYS SORT l STORE by STORE limit", "[l, limit]"),
    ]);
}

#[test]
fn inside_a_transaction_it_sees_other_keys_too() {
    Bench::new().check(&[
        ("RPUSH l a b", ":2"),
        ("MULTI", "+OK"),
        ("SET w_a 2", "+QUEUED"),
        ("SORT l BY w_* GET w_*", "+QUEUED"),
        ("EXEC", "[+OK, [nil, 2]]"),
    ]);
}

#[test]
fn options_are_checked_before_the_key() {
    Bench::new().check(&[
        ("SET k v", "+OK"),
        ("SORT k FOO", SYNTAX),
        ("SORT k LIMIT 1", SYNTAX),
        ("SORT k STORE", SYNTAX),
        ("SORT_RO k STORE d", SYNTAX),
        (
            "SORT k LIMIT x 1",
            "-ERR value is not an integer or out of range",
        ),
        (
            "SORT k",
            "-WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        (
            "COMMAND GETKEYS SORT a BY w_* GET store STORE d STORE e",
            "[a, e]",
        ),
        ("COMMAND GETKEYS SORT a LIMIT 1 STORE d", "[a]"),
        ("COMMAND GETKEYS SORT_RO a STORE d", "[a]"),
    ]);
}
