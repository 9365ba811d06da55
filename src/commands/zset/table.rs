//! Command table for individual sorted set members and pops.

use super::{add, members, pop};
use crate::commands::collection::{reach_of_draws, reach_of_step};
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Dependence, Flag, Group, KeySpec, Semantics, Trait,
};
use crate::record::Kind;

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "zadd",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "update"]),
        // This also looks up scores and options as members, which is harmless.
        cells: Cells::at(Kind::SortedSet, 2, -1, 1),
        acl: &[Acl::SortedSet],
        summary: "Adds members to a sorted set, or changes their scores.",
        complexity: "O(log(N)) for each item added, where N is the number of elements in the sorted set.",
        args: &[
            Arg::key("key"),
            Arg::one_of("condition", &[Arg::word("nx", "NX"), Arg::word("xx", "XX")])
                .maybe()
                .since("3.0.2"),
            Arg::one_of(
                "comparison",
                &[Arg::word("gt", "GT"), Arg::word("lt", "LT")],
            )
            .maybe()
            .since("6.2.0"),
            Arg::word("change", "CH").maybe().since("3.0.2"),
            Arg::word("increment", "INCR").maybe().since("3.0.2"),
            Arg::block(
                "data",
                &[
                    Arg::new("score", ArgKind::Double),
                    Arg::new("member", ArgKind::String),
                ],
            )
            .many(),
        ],

        semantics: Semantics::ReadModifyWrite,
        dependence: Dependence::of_zadd,
        traits: &[Trait::Overwrites],
        run: add::zadd,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zincrby",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: 4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        cells: Cells::at(Kind::SortedSet, 3, 3, 1),
        acl: &[Acl::SortedSet],
        summary: "Adds a number to the score of a member of a sorted set.",
        complexity: "O(log(N)) where N is the number of elements in the sorted set.",
        args: &[
            Arg::key("key"),
            Arg::new("increment", ArgKind::Integer),
            Arg::new("member", ArgKind::String),
        ],

        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Blind,
        run: add::zincrby,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrem",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: -3,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "delete"]),
        cells: Cells::at(Kind::SortedSet, 2, -1, 1),
        acl: &[Acl::SortedSet],
        summary: "Removes members from a sorted set.",
        complexity: "O(M*log(N)) with N being the number of elements in the sorted set and M the number of elements to be removed.",
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).many()],

        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::RemovesByName],
        run: add::zrem,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zscore",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: 3,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        cells: Cells::at(Kind::SortedSet, 2, 2, 1),
        acl: &[Acl::SortedSet],
        summary: "Reads the score of a member of a sorted set.",
        complexity: "O(1)",
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String)],

        semantics: Semantics::QuorumRead,
        run: members::zscore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zmscore",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        cells: Cells::at(Kind::SortedSet, 2, -1, 1),
        acl: &[Acl::SortedSet],
        summary: "Reads the scores of members of a sorted set.",
        complexity: "O(N) where N is the number of members being requested.",
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).many()],

        semantics: Semantics::QuorumRead,
        run: members::zmscore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zcard",
        group: Group::SortedSet,
        since: "1.2.0",
        arity: 2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO"]),
        cells: Cells::None,
        acl: &[Acl::SortedSet],
        summary: "Counts the members of a sorted set.",
        complexity: "O(1)",
        args: &[Arg::key("key")],

        semantics: Semantics::QuorumRead,
        run: members::zcard,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrank",
        group: Group::SortedSet,
        since: "2.0.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns the rank of a member of a sorted set, by ascending scores.",
        complexity: "O(log(N))",
        args: &[
            Arg::key("key"),
            Arg::new("member", ArgKind::String),
            Arg::word("withscore", "WITHSCORE").maybe().since("7.2.0"),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::Reach(members::reach_of_rank),
        run: members::zrank,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrevrank",
        group: Group::SortedSet,
        since: "2.0.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns the rank of a member of a sorted set, by descending scores.",
        complexity: "O(log(N))",
        args: &[
            Arg::key("key"),
            Arg::new("member", ArgKind::String),
            Arg::word("withscore", "WITHSCORE").maybe().since("7.2.0"),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::Reach(members::reach_of_reverse_rank),
        run: members::zrevrank,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zrandmember",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::SortedSet],
        summary: "Returns random members of a sorted set.",
        complexity: "O(N) where N is the number of elements returned",
        args: &[
            Arg::key("key"),
            Arg::block(
                "options",
                &[
                    Arg::new("count", ArgKind::Integer),
                    Arg::word("withscores", "WITHSCORES").maybe(),
                ],
            )
            .maybe(),
        ],
        tips: &["nondeterministic_output"],
        divergence: Some("A negative count returns at most 1,048,576 elements."),
        semantics: Semantics::QuorumRead,
        cells: Cells::Reach(reach_of_draws),
        run: members::zrandmember,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zscan",
        group: Group::SortedSet,
        since: "2.8.0",
        arity: -3,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        cells: Cells::Reach(reach_of_step),
        acl: &[Acl::SortedSet],
        summary: "Iterates over the members and scores of a sorted set.",
        complexity: "O(1) for every call. O(N) for a complete iteration, including enough command calls for the cursor to return back to 0. N is the number of elements inside the collection..",
        args: &[
            Arg::key("key"),
            Arg::new("cursor", ArgKind::Integer),
            Arg::new("pattern", ArgKind::Pattern).with("MATCH").maybe(),
            Arg::new("count", ArgKind::Integer).with("COUNT").maybe(),
            Arg::word("noscores", "NOSCORES").maybe(),
        ],
        tips: &["nondeterministic_output"],
        semantics: Semantics::QuorumRead,
        run: members::zscan,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zpopmin",
        group: Group::SortedSet,
        since: "5.0.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "delete"]),
        acl: &[Acl::SortedSet],
        summary: "Pops the lowest-scoring members of a sorted set.",
        complexity: "O(log(N)*M) with N being the number of elements in the sorted set, and M being the number of elements popped.",
        args: &[Arg::key("key"), Arg::new("count", ArgKind::Integer).maybe()],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::Reach(pop::reach_of_count),
        run: pop::zpopmin,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zpopmax",
        group: Group::SortedSet,
        since: "5.0.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "delete"]),
        acl: &[Acl::SortedSet],
        summary: "Pops the highest-scoring members of a sorted set.",
        complexity: "O(log(N)*M) with N being the number of elements in the sorted set, and M being the number of elements popped.",
        args: &[Arg::key("key"), Arg::new("count", ArgKind::Integer).maybe()],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::Reach(pop::reach_of_count),
        run: pop::zpopmax,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zmpop",
        group: Group::SortedSet,
        since: "7.0.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["RW", "access", "delete"],
        },
        acl: &[Acl::SortedSet],
        summary: "Pops members from the first non-empty sorted set.",
        complexity: "O(K) + O(M*log(N)) where K is the number of provided keys, N being the number of elements in the sorted set, and M being the number of elements popped.",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::one_of("where", &[Arg::word("min", "MIN"), Arg::word("max", "MAX")]),
            Arg::new("count", ArgKind::Integer).with("COUNT").maybe(),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::Reach(pop::reach_of_count),
        run: pop::zmpop,
        ..CommandSpec::DEFAULT
    },
];
