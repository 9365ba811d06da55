//! Command table for unions, intersections and differences of sorted sets.

use super::combine;
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Flag, Group, KeySpec, Semantics, Trait,
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "zunion",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Returns the union of sorted sets.",
        complexity: "O(N)+O(M*log(M)) with N being the sum of the sizes of the input sorted sets, and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::new("weight", ArgKind::Integer)
                .with("WEIGHTS")
                .maybe()
                .many(),
            Arg::one_of(
                "aggregate",
                &[
                    Arg::word("sum", "SUM"),
                    Arg::word("min", "MIN"),
                    Arg::word("max", "MAX"),
                    Arg::word("count", "COUNT").since("8.8.0"),
                ],
            )
            .with("AGGREGATE")
            .maybe(),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        run: combine::zunion,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zunionstore",
        group: Group::SortedSet,
        since: "2.0.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 1,
            count: 2,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Stores the union of sorted sets in a key.",
        complexity: "O(N)+O(M log(M)) with N being the sum of the sizes of the input sorted sets, and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::key("destination"),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::new("weight", ArgKind::Integer)
                .with("WEIGHTS")
                .maybe()
                .many(),
            Arg::one_of(
                "aggregate",
                &[
                    Arg::word("sum", "SUM"),
                    Arg::word("min", "MIN"),
                    Arg::word("max", "MAX"),
                    Arg::word("count", "COUNT").since("8.8.0"),
                ],
            )
            .with("AGGREGATE")
            .maybe(),
        ],

        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::StoresFirst],
        run: combine::zunionstore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zinter",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Returns the intersection of sorted sets.",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of input sorted sets and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::new("weight", ArgKind::Integer)
                .with("WEIGHTS")
                .maybe()
                .many(),
            Arg::one_of(
                "aggregate",
                &[
                    Arg::word("sum", "SUM"),
                    Arg::word("min", "MIN"),
                    Arg::word("max", "MAX"),
                    Arg::word("count", "COUNT").since("8.8.0"),
                ],
            )
            .with("AGGREGATE")
            .maybe(),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::common(false),
        run: combine::zinter,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zinterstore",
        group: Group::SortedSet,
        since: "2.0.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 1,
            count: 2,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Stores the intersection of sorted sets in a key.",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of input sorted sets and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::key("destination"),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::new("weight", ArgKind::Integer)
                .with("WEIGHTS")
                .maybe()
                .many(),
            Arg::one_of(
                "aggregate",
                &[
                    Arg::word("sum", "SUM"),
                    Arg::word("min", "MIN"),
                    Arg::word("max", "MAX"),
                    Arg::word("count", "COUNT").since("8.8.0"),
                ],
            )
            .with("AGGREGATE")
            .maybe(),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::common(true),
        traits: &[Trait::StoresFirst],
        run: combine::zinterstore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zintercard",
        group: Group::SortedSet,
        since: "7.0.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Counts the members of the intersection of sorted sets.",
        complexity: "O(N*K) worst case with N being the smallest input sorted set, K being the number of input sorted sets.",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::new("limit", ArgKind::Integer).with("LIMIT").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::common(false),
        traits: &[Trait::Limited],
        run: combine::zintercard,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zdiff",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Returns the difference of sorted sets.",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the size of the first set, and K is the size of the result set.",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::except(false),
        run: combine::zdiff,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "zdiffstore",
        group: Group::SortedSet,
        since: "6.2.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 1,
            count: 2,
            usage: &["RO", "access"],
        },
        acl: &[Acl::SortedSet],
        summary: "Stores the difference of sorted sets in a key.",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the size of the first set, and K is the size of the result set.",
        args: &[
            Arg::key("destination"),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::except(true),
        traits: &[Trait::StoresFirst],
        run: combine::zdiffstore,
        ..CommandSpec::DEFAULT
    },
];
