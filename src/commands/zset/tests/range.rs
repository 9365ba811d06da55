//! Tests of reading, storing, counting and removing ranges by rank, score and member, in both directions.

use crate::commands::testing::Bench;

const SYNTAX: &str = "-ERR syntax error";
const NOT_INTEGER: &str = "-ERR value is not an integer or out of range";
const NOT_BOUND: &str = "-ERR min or max is not a float";
const NOT_ITEM: &str = "-ERR min or max not valid string range item";

fn filled() -> Bench {
    let mut bench = Bench::new();
    bench.check(&[
        ("ZADD z 1 a 2 b 3 c 4 d", ":4"),
        ("ZADD l 0 a 0 b 0 c 0 d", ":4"),
        ("SET s x", "+OK"),
    ]);
    bench
}

#[test]
fn by_rank() {
    filled().check(&[
        ("ZRANGE z 0 -1", "[a, b, c, d]"),
        ("ZRANGE z 1 1", "[b]"),
        ("ZRANGE z -2 10 WITHSCORES", "[c, 3, d, 4]"),
        ("ZRANGE z 5 9", "[]"),
        ("ZRANGE z 0 1 REV", "[d, c]"),
        ("ZREVRANGE z 0 1 WITHSCORES", "[d, 4, c, 3]"),
        ("ZREVRANGE z -1 -1", "[a]"),
        ("ZREVRANGE z 0 1 REV", SYNTAX),
        ("ZRANGE nosuch 0 -1", "[]"),
        ("ZRANGE z a 1", NOT_INTEGER),
        ("ZRANGE z 0 1 LIMIT 0 -1", "[a, b]"),
        (
            "ZRANGE z 0 1 LIMIT 0 1",
            "-ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ),
        ("ZRANGE z 0 1 LIMIT 0", SYNTAX),
    ]);
}

#[test]
fn by_score() {
    filled().check(&[
        ("ZRANGE z 2 3 BYSCORE", "[b, c]"),
        ("ZRANGE z (1 (4 BYSCORE WITHSCORES", "[b, 2, c, 3]"),
        ("ZRANGE z +inf 2 REV BYSCORE", "[d, c, b]"),
        ("ZRANGE z 2 +inf REV BYSCORE", "[]"),
        ("ZRANGE z -inf inf BYSCORE LIMIT 1 2", "[b, c]"),
        ("ZRANGE z inf -inf REV LIMIT 1 2 BYSCORE", "[c, b]"),
        ("ZRANGEBYSCORE z -inf +inf LIMIT 2 -1", "[c, d]"),
        ("ZRANGEBYSCORE z -inf +inf LIMIT -1 2", "[]"),
        ("ZRANGEBYSCORE z -inf +inf LIMIT 0 0", "[]"),
        ("ZRANGEBYSCORE z -inf +inf LIMIT 9 9", "[]"),
        ("ZREVRANGEBYSCORE z 3 1 WITHSCORES LIMIT 0 1", "[c, 3]"),
        ("ZRANGEBYSCORE z 1 2 BYSCORE", SYNTAX),
        ("ZRANGEBYSCORE z 1 2 REV", SYNTAX),
        ("ZRANGE z a 2 BYSCORE", NOT_BOUND),
        ("ZRANGE z 1 ((2 BYSCORE", NOT_BOUND),
        ("ZRANGE z 1 2 BYSCORE LIMIT a 1", NOT_INTEGER),
        ("ZCOUNT z (1 3", ":2"),
        ("ZCOUNT z 3 1", ":0"),
        ("ZCOUNT nosuch 0 1", ":0"),
        ("ZCOUNT z x 1", NOT_BOUND),
    ]);
}

#[test]
fn by_member() {
    filled().check(&[
        ("ZRANGE l - + BYLEX", "[a, b, c, d]"),
        ("ZRANGE l [b (d BYLEX", "[b, c]"),
        ("ZRANGE l + - BYLEX", "[]"),
        ("ZRANGE l + [b BYLEX REV", "[d, c, b]"),
        ("ZRANGE l - + BYLEX LIMIT 1 1", "[b]"),
        ("ZRANGEBYLEX l - [b", "[a, b]"),
        ("ZREVRANGEBYLEX l + - LIMIT 1 2", "[c, b]"),
        ("ZRANGEBYLEX l b c", NOT_ITEM),
        ("ZLEXCOUNT l (a [c", ":2"),
        ("ZLEXCOUNT nosuch - +", ":0"),
        (
            "ZRANGE l - + BYLEX WITHSCORES",
            "-ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ),
    ]);
}

#[test]
fn stored_elsewhere() {
    filled().check(&[
        ("ZRANGESTORE to z 1 2", ":2"),
        ("ZRANGE to 0 -1 WITHSCORES", "[b, 2, c, 3]"),
        ("ZRANGESTORE to z (2 inf BYSCORE LIMIT 0 1", ":1"),
        ("ZRANGE to 0 -1", "[c]"),
        ("ZRANGESTORE s l [c + BYLEX", ":2"),
        ("TYPE s", "+zset"),
        ("ZRANGESTORE z z 0 1 REV", ":2"),
        ("ZRANGE z 0 -1", "[c, d]"),
        ("ZRANGESTORE to nosuch 0 -1", ":0"),
        ("EXISTS to", ":0"),
        ("ZRANGESTORE to z 0 -1 WITHSCORES", SYNTAX),
    ]);
}

#[test]
fn a_source_of_another_type_leaves_the_destination() {
    filled().check(&[
        (
            "ZRANGESTORE z s 0 -1",
            "-WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        ("ZCARD z", ":4"),
    ]);
}

#[test]
fn removed() {
    filled().check(&[
        ("ZREMRANGEBYRANK z 0 0", ":1"),
        ("ZREMRANGEBYSCORE z (2 3", ":1"),
        ("ZRANGE z 0 -1", "[b, d]"),
        ("ZREMRANGEBYLEX l - (c", ":2"),
        ("ZRANGE l 0 -1", "[c, d]"),
        ("ZREMRANGEBYRANK z a 0", NOT_INTEGER),
        ("ZREMRANGEBYSCORE z a 0", NOT_BOUND),
        ("ZREMRANGEBYLEX z a 0", NOT_ITEM),
        ("ZREMRANGEBYRANK nosuch 0 -1", ":0"),
        ("ZREMRANGEBYRANK z -2 -1", ":2"),
        ("EXISTS z", ":0"),
    ]);
}
