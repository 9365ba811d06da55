//! Command table for strings.

use super::{bounded, change, compare, multi_key, read, set};
use crate::commands::args::has_word;
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Dependence, Flag, Group, Join, KeySpec, Plan, Semantics,
    Trait,
};

const IFEQ: Arg = Arg::new("comparison-value", ArgKind::String).with("IFEQ");
const IFNE: Arg = Arg::new("comparison-value", ArgKind::String).with("IFNE");
const IFDEQ: Arg = Arg::new("comparison-digest", ArgKind::String).with("IFDEQ");
const IFDNE: Arg = Arg::new("comparison-digest", ArgKind::String).with("IFDNE");

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "set",
        group: Group::String,
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::one(1, &["RW", "access", "update", "variable_flags"]),
        acl: &[Acl::String],
        summary: "Sets a key to a string, whatever it held.",
        args: &[
            Arg::key("key"),
            Arg::new("value", ArgKind::String),
            Arg::one_of(
                "condition",
                &[
                    Arg::word("nx", "NX"),
                    Arg::word("xx", "XX"),
                    IFEQ.since("8.1.0"),
                    IFNE.since("8.4.0"),
                    IFDEQ.since("8.4.0"),
                    IFDNE.since("8.4.0"),
                ],
            )
            .maybe()
            .since("2.6.12"),
            Arg::word("get", "GET").maybe().since("6.2.0"),
            Arg::one_of(
                "expiration",
                &[
                    Arg::new("seconds", ArgKind::Integer)
                        .with("EX")
                        .since("2.6.12"),
                    Arg::new("milliseconds", ArgKind::Integer)
                        .with("PX")
                        .since("2.6.12"),
                    Arg::new("unix-time-seconds", ArgKind::UnixTime)
                        .with("EXAT")
                        .since("6.2.0"),
                    Arg::new("unix-time-milliseconds", ArgKind::UnixTime)
                        .with("PXAT")
                        .since("6.2.0"),
                    Arg::word("keepttl", "KEEPTTL").since("6.0.0"),
                ],
            )
            .maybe(),
        ],
        semantics: Semantics::QuorumWrite,
        cells: Cells::None,
        narrower_usage: |argv| (!has_word(argv, 3, "get")).then_some(&["OW", "update"]),
        dependence: |argv| Dependence::of_set(argv.from(3)),
        traits: &[Trait::Overwrites],
        run: set::set,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "get",
        group: Group::String,
        arity: 2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::String],
        summary: "Reads a string.",
        args: &[Arg::key("key")],
        semantics: Semantics::QuorumRead,
        run: read::get,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "getdel",
        group: Group::String,
        since: "6.2.0",
        arity: 2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "delete"]),
        acl: &[Acl::String],
        summary: "Reads a string and deletes its key.",
        args: &[Arg::key("key")],
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::LooksUp],
        run: set::getdel,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "getex",
        group: Group::String,
        since: "6.2.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Reads a string and changes its expiry.",
        args: &[
            Arg::key("key"),
            Arg::one_of(
                "expiration",
                &[
                    Arg::new("seconds", ArgKind::Integer).with("EX"),
                    Arg::new("milliseconds", ArgKind::Integer).with("PX"),
                    Arg::new("unix-time-seconds", ArgKind::UnixTime).with("EXAT"),
                    Arg::new("unix-time-milliseconds", ArgKind::UnixTime).with("PXAT"),
                    Arg::word("persist", "PERSIST"),
                ],
            )
            .maybe(),
        ],
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::LooksUp],
        run: set::getex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "getset",
        group: Group::String,
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Sets a string and returns its old value.",
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::LooksUp],
        run: set::getset,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "getrange",
        group: Group::String,
        since: "2.4.0",
        arity: 4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::String],
        summary: "Reads a part of a string.",
        complexity: "O(N), N bytes returned",
        args: &[
            Arg::key("key"),
            Arg::new("start", ArgKind::Integer),
            Arg::new("end", ArgKind::Integer),
        ],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::LooksUp],
        run: read::getrange,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "substr",
        group: Group::String,
        arity: 4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::String],
        summary: "Reads a part of a string.",
        complexity: "O(N), N bytes returned",
        args: &[
            Arg::key("key"),
            Arg::new("start", ArgKind::Integer),
            Arg::new("end", ArgKind::Integer),
        ],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::LooksUp],
        run: read::substr,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "setrange",
        group: Group::String,
        since: "2.2.0",
        arity: 4,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::one(1, &["RW", "update"]),
        acl: &[Acl::String],
        summary: "Writes into a string at an offset.",
        complexity: "O(M), M bytes written",
        args: &[
            Arg::key("key"),
            Arg::new("offset", ArgKind::Integer),
            Arg::new("value", ArgKind::String),
        ],
        semantics: Semantics::ReadModifyWrite,
        run: change::setrange,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "strlen",
        group: Group::String,
        since: "2.2.0",
        arity: 2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO"]),
        acl: &[Acl::String],
        summary: "Returns the length of a string.",
        args: &[Arg::key("key")],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::LooksUp],
        run: read::strlen,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "append",
        group: Group::String,
        since: "2.0.0",
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "insert"]),
        acl: &[Acl::String],
        summary: "Appends bytes to a string.",
        complexity: "O(1) amortized",
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        semantics: Semantics::ReadModifyWrite,
        run: change::append,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "incr",
        group: Group::String,
        arity: 2,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Increments an integer by one.",
        args: &[Arg::key("key")],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Blind,
        run: change::incr,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "incrby",
        group: Group::String,
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Increments an integer by a number.",
        args: &[Arg::key("key"), Arg::new("increment", ArgKind::Integer)],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Blind,
        run: change::incrby,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "decr",
        group: Group::String,
        arity: 2,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Decrements an integer by one.",
        args: &[Arg::key("key")],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Blind,
        run: change::decr,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "decrby",
        group: Group::String,
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Decrements an integer by a number.",
        args: &[Arg::key("key"), Arg::new("decrement", ArgKind::Integer)],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Blind,
        run: change::decrby,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "incrbyfloat",
        group: Group::String,
        since: "2.6.0",
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Adds to a floating-point number.",
        args: &[Arg::key("key"), Arg::new("increment", ArgKind::Double)],
        semantics: Semantics::ReadModifyWrite,
        run: change::incrbyfloat,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "mget",
        group: Group::String,
        arity: -2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::Range {
            first: 1,
            last: -1,
            step: 1,
            usage: &["RO", "access"],
        },
        acl: &[Acl::String],
        summary: "Reads several strings.",
        complexity: "O(N), N keys",
        args: &[Arg::key("key").many()],
        tips: &["request_policy:multi_shard"],
        semantics: Semantics::QuorumRead,
        plan: Plan::PerKey(Join::Concat),
        run: read::mget,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "mset",
        group: Group::String,
        since: "1.0.1",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::Range {
            first: 1,
            last: -1,
            step: 2,
            usage: &["OW", "update"],
        },
        acl: &[Acl::String],
        summary: "Sets several strings.",
        complexity: "O(N), N keys",
        args: &[Arg::block(
            "key_value",
            &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        )
        .many()],
        tips: &[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ],
        semantics: Semantics::QuorumWrite,
        cells: Cells::None,
        plan: Plan::PerKey(Join::Ok),
        dependence: |_| Dependence::Blind,
        traits: &[Trait::Overwrites],
        run: multi_key::mset,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "msetnx",
        group: Group::String,
        since: "1.0.1",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::Range {
            first: 1,
            last: -1,
            step: 2,
            usage: &["OW", "insert"],
        },
        acl: &[Acl::String],
        summary: "Sets several strings if none of the keys exists.",
        complexity: "O(N), N keys",
        args: &[Arg::block(
            "key_value",
            &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        )
        .many()],
        tips: &["request_policy:multi_shard", "response_policy:agg_min"],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Conditional,
        run: multi_key::msetnx,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "msetex",
        group: Group::String,
        since: "8.4.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["OW", "update"],
        },
        acl: &[Acl::String],
        summary: "Sets several strings with one expiry, all or none.",
        complexity: "O(N), N keys",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::block(
                "data",
                &[Arg::key("key"), Arg::new("value", ArgKind::String)],
            )
            .many(),
            Arg::one_of("condition", &[Arg::word("nx", "NX"), Arg::word("xx", "XX")]).maybe(),
            Arg::one_of(
                "expiration",
                &[
                    Arg::new("seconds", ArgKind::Integer).with("EX"),
                    Arg::new("milliseconds", ArgKind::Integer).with("PX"),
                    Arg::new("unix-time-seconds", ArgKind::UnixTime).with("EXAT"),
                    Arg::new("unix-time-milliseconds", ArgKind::UnixTime).with("PXAT"),
                    Arg::word("keepttl", "KEEPTTL"),
                ],
            )
            .maybe(),
        ],
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::Pairs],
        dependence: Dependence::of_msetex,
        run: multi_key::msetex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "delifeq",
        group: Group::String,
        since: "9.0.0",
        arity: 3,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RM", "delete"]),
        acl: &[Acl::String],
        summary: "Deletes a string if it has this value. It comes from Valkey.",
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Conditional,
        run: compare::delifeq,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "delex",
        group: Group::String,
        since: "8.4.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "delete", "variable_flags"]),
        cells: Cells::None,
        acl: &[Acl::String],
        summary: "Deletes a key if its value or digest meets a condition.",
        args: &[
            Arg::key("key"),
            Arg::one_of("condition", &[IFEQ, IFNE, IFDEQ, IFDNE]).maybe(),
        ],
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::NeedsRedis8],
        narrower_usage: |argv| (argv.len() == 2).then_some(&["RM", "delete"]),
        dependence: |_| Dependence::Conditional,
        run: compare::delex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "digest",
        group: Group::String,
        since: "8.4.0",
        arity: 2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::String],
        summary: "Returns the XXH3 hash of a string.",
        complexity: "O(N) where N is the length of the string.",
        args: &[Arg::key("key")],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::LooksUp, Trait::NeedsRedis8],
        run: compare::digest,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "increx",
        group: Group::String,
        since: "8.8.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        acl: &[Acl::String],
        summary: "Increments a number within bounds, and may set its TTL.",
        args: &[
            Arg::key("key"),
            Arg::one_of(
                "increment",
                &[
                    Arg::new("float", ArgKind::Double).with("BYFLOAT"),
                    Arg::new("integer", ArgKind::Integer).with("BYINT"),
                ],
            )
            .maybe(),
            Arg::word("saturate", "SATURATE").maybe(),
            Arg::new("lower", ArgKind::String).with("LBOUND").maybe(),
            Arg::new("upper", ArgKind::String).with("UBOUND").maybe(),
            Arg::one_of(
                "expiration",
                &[
                    Arg::new("seconds", ArgKind::Integer).with("EX"),
                    Arg::new("milliseconds", ArgKind::Integer).with("PX"),
                    Arg::new("unix-time-seconds", ArgKind::UnixTime).with("EXAT"),
                    Arg::new("unix-time-milliseconds", ArgKind::UnixTime).with("PXAT"),
                    Arg::word("persist", "PERSIST"),
                ],
            )
            .maybe(),
            Arg::word("enx", "ENX").maybe(),
        ],
        divergence: Some(
            "Increments on both sides of a network partition can add up beyond a bound.",
        ),
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::NeedsRedis8],
        dependence: |_| Dependence::Conditional,
        run: bounded::increx,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "setnx",
        group: Group::String,
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["OW", "insert"]),
        acl: &[Acl::String],
        summary: "Sets a string if the key does not exist.",
        args: &[Arg::key("key"), Arg::new("value", ArgKind::String)],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Conditional,
        run: set::setnx,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "setex",
        group: Group::String,
        since: "2.0.0",
        arity: 4,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::one(1, &["OW", "update"]),
        acl: &[Acl::String],
        summary: "Sets a string with a TTL in seconds.",
        args: &[
            Arg::key("key"),
            Arg::new("seconds", ArgKind::Integer),
            Arg::new("value", ArgKind::String),
        ],
        semantics: Semantics::QuorumWrite,
        cells: Cells::None,
        dependence: |_| Dependence::Blind,
        traits: &[Trait::Overwrites],
        run: set::setex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "psetex",
        group: Group::String,
        since: "2.6.0",
        arity: 4,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::one(1, &["OW", "update"]),
        acl: &[Acl::String],
        summary: "Sets a string with a TTL in milliseconds.",
        args: &[
            Arg::key("key"),
            Arg::new("milliseconds", ArgKind::Integer),
            Arg::new("value", ArgKind::String),
        ],
        semantics: Semantics::QuorumWrite,
        cells: Cells::None,
        dependence: |_| Dependence::Blind,
        traits: &[Trait::Overwrites],
        run: set::psetex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "lcs",
        group: Group::String,
        since: "7.0.0",
        arity: -3,
        flags: &[Flag::Readonly],
        keys: KeySpec::Range {
            first: 1,
            last: 2,
            step: 1,
            usage: &["RO", "access"],
        },
        acl: &[Acl::String],
        summary: "Finds the longest common subsequence of two strings.",
        complexity: "O(N*M), the lengths of the strings",
        args: &[
            Arg::key("key1"),
            Arg::key("key2"),
            Arg::word("len", "LEN").maybe(),
            Arg::word("idx", "IDX").maybe(),
            Arg::new("len", ArgKind::Integer)
                .with("MINMATCHLEN")
                .maybe(),
            Arg::word("withmatchlen", "WITHMATCHLEN").maybe(),
        ],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::LooksUp],
        run: read::lcs,
        ..CommandSpec::DEFAULT
    },
];
