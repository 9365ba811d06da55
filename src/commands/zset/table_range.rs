//! Command table for sorted set ranges.

use super::range;
use crate::commands::{Arg, CommandSpec, Flag, Group, KeySpec, Trait};

const LIMIT: Arg = Arg::block("limit", &[Arg::integer("offset"), Arg::integer("count")]);

const SORT_BY: Arg = Arg::one_of(
    "sortby",
    &[Arg::word("byscore", "BYSCORE"), Arg::word("bylex", "BYLEX")],
);

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "zcount",
        arity: 4,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Counts the members of a sorted set with scores in a range.",
        complexity: "O(log(N)) with N being the number of elements in the sorted set.",
        args: &[Arg::key("key"), Arg::double("min"), Arg::double("max")],

        cells: range::SCORES_COUNTED,
        run: range::zcount,
        ..CommandSpec::read(Group::SortedSet, "2.0.0")
    },
    CommandSpec {
        name: "zlexcount",
        arity: 4,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Counts the members of a sorted set in a lexicographical range.",
        complexity: "O(log(N)) with N being the number of elements in the sorted set.",
        args: &[Arg::key("key"), Arg::string("min"), Arg::string("max")],

        cells: range::MEMBERS_COUNTED,
        run: range::zlexcount,
        ..CommandSpec::read(Group::SortedSet, "2.8.9")
    },
    CommandSpec {
        name: "zrange",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Returns members of a sorted set in a range of ranks, scores or members.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements returned.",
        args: &[
            Arg::key("key"),
            Arg::string("start"),
            Arg::string("stop"),
            SORT_BY.maybe().since("6.2.0"),
            Arg::word("rev", "REV").maybe().since("6.2.0"),
            LIMIT.with("LIMIT").maybe().since("6.2.0"),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        cells: range::ANY,
        run: range::zrange,
        ..CommandSpec::read(Group::SortedSet, "1.2.0")
    },
    CommandSpec {
        name: "zrangestore",
        arity: -5,
        flags: &[Flag::Write, Flag::Denyoom],
        /* key 1: OW update; key 2: RO access */
        keys: KeySpec::range(1, 2, &["OW", "update"]),
        others: &["RO", "access"],
        summary: "Stores a range of a sorted set in another key.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements stored into the destination key.",
        args: &[
            Arg::key("dst"),
            Arg::key("src"),
            Arg::string("min"),
            Arg::string("max"),
            SORT_BY.maybe(),
            Arg::word("rev", "REV").maybe(),
            LIMIT.with("LIMIT").maybe(),
        ],

        cells: range::STORED,
        traits: &[Trait::StoresFirst],
        run: range::zrangestore,
        ..CommandSpec::update(Group::SortedSet, "6.2.0")
    },
    CommandSpec {
        name: "zrevrange",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Returns members of a sorted set in a range of ranks, in reverse.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements returned.",
        args: &[
            Arg::key("key"),
            Arg::integer("start"),
            Arg::integer("stop"),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        cells: range::RANKS_BACK,
        run: range::zrevrange,
        ..CommandSpec::read(Group::SortedSet, "1.2.0")
    },
    CommandSpec {
        name: "zrangebyscore",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Returns members of a sorted set with scores in a range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::double("min"),
            Arg::double("max"),
            Arg::word("withscores", "WITHSCORES").maybe().since("2.0.0"),
            LIMIT.with("LIMIT").maybe(),
        ],

        cells: range::SCORES,
        run: range::zrangebyscore,
        ..CommandSpec::read(Group::SortedSet, "1.0.5")
    },
    CommandSpec {
        name: "zrevrangebyscore",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Returns members of a sorted set with scores in a range, in reverse.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::double("max"),
            Arg::double("min"),
            Arg::word("withscores", "WITHSCORES").maybe(),
            LIMIT.with("LIMIT").maybe(),
        ],

        cells: range::SCORES_BACK,
        run: range::zrevrangebyscore,
        ..CommandSpec::read(Group::SortedSet, "2.2.0")
    },
    CommandSpec {
        name: "zrangebylex",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Returns members of a sorted set in a lexicographical range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::string("min"),
            Arg::string("max"),
            LIMIT.with("LIMIT").maybe(),
        ],

        cells: range::MEMBERS,
        run: range::zrangebylex,
        ..CommandSpec::read(Group::SortedSet, "2.8.9")
    },
    CommandSpec {
        name: "zrevrangebylex",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        summary: "Returns members of a sorted set in a lexicographical range, in reverse.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::string("max"),
            Arg::string("min"),
            LIMIT.with("LIMIT").maybe(),
        ],

        cells: range::MEMBERS_BACK,
        run: range::zrevrangebylex,
        ..CommandSpec::read(Group::SortedSet, "2.8.9")
    },
    CommandSpec {
        name: "zremrangebyrank",
        arity: 4,
        flags: &[Flag::Write],
        keys: KeySpec::one(1, &["RW", "delete"]),
        summary: "Removes members of a sorted set in a range of ranks.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
        args: &[Arg::key("key"), Arg::integer("start"), Arg::integer("stop")],

        cells: range::RANKS,
        run: range::zremrangebyrank,
        ..CommandSpec::update(Group::SortedSet, "2.0.0")
    },
    CommandSpec {
        name: "zremrangebyscore",
        arity: 4,
        flags: &[Flag::Write],
        keys: KeySpec::one(1, &["RW", "delete"]),
        summary: "Removes members of a sorted set with scores in a range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
        args: &[Arg::key("key"), Arg::double("min"), Arg::double("max")],

        cells: range::SCORES,
        run: range::zremrangebyscore,
        ..CommandSpec::update(Group::SortedSet, "1.2.0")
    },
    CommandSpec {
        name: "zremrangebylex",
        arity: 4,
        flags: &[Flag::Write],
        keys: KeySpec::one(1, &["RW", "delete"]),
        summary: "Removes members of a sorted set in a lexicographical range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
        args: &[Arg::key("key"), Arg::string("min"), Arg::string("max")],

        cells: range::MEMBERS,
        run: range::zremrangebylex,
        ..CommandSpec::update(Group::SortedSet, "2.8.9")
    },
];
