//! Command table for sorted set ranges.

use super::range;
use crate::commands::{Acl, Arg, ArgKind, CommandSpec, Flag, Group, KeySpec, Semantics, Trait};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "zcount",
        group: Group::SortedSet,
        since: "2.0.0",
        arity: 4,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Counts the members of a sorted set with scores in a range.",
        complexity: "O(log(N)) with N being the number of elements in the sorted set.",
        args: &[
            Arg::key("key"),
            Arg::new("min", ArgKind::Double),
            Arg::new("max", ArgKind::Double),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::SCORES_COUNTED,
        run: range::zcount,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zlexcount",
        group: Group::SortedSet,
        since: "2.8.9",
        arity: 4,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Counts the members of a sorted set in a lexicographical range.",
        complexity: "O(log(N)) with N being the number of elements in the sorted set.",
        args: &[
            Arg::key("key"),
            Arg::new("min", ArgKind::String),
            Arg::new("max", ArgKind::String),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::MEMBERS_COUNTED,
        run: range::zlexcount,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrange",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns members of a sorted set in a range of ranks, scores or members.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements returned.",
        args: &[
            Arg::key("key"),
            Arg::new("start", ArgKind::String),
            Arg::new("stop", ArgKind::String),
            Arg::one_of(
                "sortby",
                &[Arg::word("byscore", "BYSCORE"), Arg::word("bylex", "BYLEX")],
            )
            .maybe()
            .since("6.2.0"),
            Arg::word("rev", "REV").maybe().since("6.2.0"),
            Arg::block(
                "limit",
                &[
                    Arg::new("offset", ArgKind::Integer),
                    Arg::new("count", ArgKind::Integer),
                ],
            )
            .with("LIMIT")
            .maybe()
            .since("6.2.0"),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::ANY,
        run: range::zrange,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrangestore",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -5,
        flags: &[Flag::Write, Flag::Denyoom],
        /* key 1: OW update; key 2: RO access */
        keys: KeySpec::Range {
            first: 1,
            last: 2,
            step: 1,
            usage: &["OW", "update"],
        },
        others: &["RO", "access"],
        acl: &[Acl::SortedSet],
        summary: "Stores a range of a sorted set in another key.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements stored into the destination key.",
        args: &[
            Arg::key("dst"),
            Arg::key("src"),
            Arg::new("min", ArgKind::String),
            Arg::new("max", ArgKind::String),
            Arg::one_of(
                "sortby",
                &[Arg::word("byscore", "BYSCORE"), Arg::word("bylex", "BYLEX")],
            )
            .maybe(),
            Arg::word("rev", "REV").maybe(),
            Arg::block(
                "limit",
                &[
                    Arg::new("offset", ArgKind::Integer),
                    Arg::new("count", ArgKind::Integer),
                ],
            )
            .with("LIMIT")
            .maybe(),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: range::STORED,
        traits: &[Trait::StoresFirst],
        run: range::zrangestore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrevrange",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns members of a sorted set in a range of ranks, in reverse.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements returned.",
        args: &[
            Arg::key("key"),
            Arg::new("start", ArgKind::Integer),
            Arg::new("stop", ArgKind::Integer),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::RANKS_BACK,
        run: range::zrevrange,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrangebyscore",
        group: Group::SortedSet,
        since: "1.0.5",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns members of a sorted set with scores in a range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::new("min", ArgKind::Double),
            Arg::new("max", ArgKind::Double),
            Arg::word("withscores", "WITHSCORES").maybe().since("2.0.0"),
            Arg::block(
                "limit",
                &[
                    Arg::new("offset", ArgKind::Integer),
                    Arg::new("count", ArgKind::Integer),
                ],
            )
            .with("LIMIT")
            .maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::SCORES,
        run: range::zrangebyscore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrevrangebyscore",
        group: Group::SortedSet,
        since: "2.2.0",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns members of a sorted set with scores in a range, in reverse.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::new("max", ArgKind::Double),
            Arg::new("min", ArgKind::Double),
            Arg::word("withscores", "WITHSCORES").maybe(),
            Arg::block(
                "limit",
                &[
                    Arg::new("offset", ArgKind::Integer),
                    Arg::new("count", ArgKind::Integer),
                ],
            )
            .with("LIMIT")
            .maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::SCORES_BACK,
        run: range::zrevrangebyscore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrangebylex",
        group: Group::SortedSet,
        since: "2.8.9",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns members of a sorted set in a lexicographical range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::new("min", ArgKind::String),
            Arg::new("max", ArgKind::String),
            Arg::block(
                "limit",
                &[
                    Arg::new("offset", ArgKind::Integer),
                    Arg::new("count", ArgKind::Integer),
                ],
            )
            .with("LIMIT")
            .maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::MEMBERS,
        run: range::zrangebylex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrevrangebylex",
        group: Group::SortedSet,
        since: "2.8.9",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns members of a sorted set in a lexicographical range, in reverse.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements being returned. If M is constant (e.g. always asking for the first 10 elements with LIMIT), you can consider it O(log(N)).",
        args: &[
            Arg::key("key"),
            Arg::new("max", ArgKind::String),
            Arg::new("min", ArgKind::String),
            Arg::block(
                "limit",
                &[
                    Arg::new("offset", ArgKind::Integer),
                    Arg::new("count", ArgKind::Integer),
                ],
            )
            .with("LIMIT")
            .maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: range::MEMBERS_BACK,
        run: range::zrevrangebylex,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zremrangebyrank",
        group: Group::SortedSet,
        since: "2.0.0",
        arity: 4,
        flags: &[Flag::Write],
        keys: KeySpec::one(1, &["RW", "delete"]),
        acl: &[Acl::SortedSet],
        summary: "Removes members of a sorted set in a range of ranks.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
        args: &[
            Arg::key("key"),
            Arg::new("start", ArgKind::Integer),
            Arg::new("stop", ArgKind::Integer),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: range::RANKS,
        run: range::zremrangebyrank,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zremrangebyscore",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: 4,
        flags: &[Flag::Write],
        keys: KeySpec::one(1, &["RW", "delete"]),
        acl: &[Acl::SortedSet],
        summary: "Removes members of a sorted set with scores in a range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
        args: &[
            Arg::key("key"),
            Arg::new("min", ArgKind::Double),
            Arg::new("max", ArgKind::Double),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: range::SCORES,
        run: range::zremrangebyscore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zremrangebylex",
        group: Group::SortedSet,
        since: "2.8.9",
        arity: 4,
        flags: &[Flag::Write],
        keys: KeySpec::one(1, &["RW", "delete"]),
        acl: &[Acl::SortedSet],
        summary: "Removes members of a sorted set in a lexicographical range.",
        complexity: "O(log(N)+M) with N being the number of elements in the sorted set and M the number of elements removed by the operation.",
        args: &[
            Arg::key("key"),
            Arg::new("min", ArgKind::String),
            Arg::new("max", ArgKind::String),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: range::MEMBERS,
        run: range::zremrangebylex,
        ..CommandSpec::DEFAULT
    },
];
