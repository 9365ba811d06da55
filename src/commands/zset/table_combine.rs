//! Command table for unions, intersections and differences of sorted sets.

use super::combine;
use crate::commands::{Arg, Cells, CommandSpec, Flag, Group, KeySpec, Trait};

const AGGREGATE: Arg = Arg::one_of(
    "aggregate",
    &[
        Arg::word("sum", "SUM"),
        Arg::word("min", "MIN"),
        Arg::word("max", "MAX"),
        Arg::word("count", "COUNT").since("8.8.0"),
    ],
);

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "zunion",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::counted(1, &["RO", "access"]),
        summary: "Returns the union of sorted sets.",
        complexity: "O(N)+O(M*log(M)) with N being the sum of the sizes of the input sorted sets, and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::integer("weight").with("WEIGHTS").maybe().many(),
            AGGREGATE.with("AGGREGATE").maybe(),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        run: combine::zunion,
        ..CommandSpec::read(Group::SortedSet, "6.2.0")
    },
    CommandSpec {
        name: "zunionstore",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 1,
            count: 2,
            usage: &["RO", "access"],
        },
        summary: "Stores the union of sorted sets in a key.",
        complexity: "O(N)+O(M log(M)) with N being the sum of the sizes of the input sorted sets, and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::key("destination"),
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::integer("weight").with("WEIGHTS").maybe().many(),
            AGGREGATE.with("AGGREGATE").maybe(),
        ],

        traits: &[Trait::StoresFirst],
        run: combine::zunionstore,
        ..CommandSpec::update(Group::SortedSet, "2.0.0")
    },
    CommandSpec {
        name: "zinter",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::counted(1, &["RO", "access"]),
        summary: "Returns the intersection of sorted sets.",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of input sorted sets and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::integer("weight").with("WEIGHTS").maybe().many(),
            AGGREGATE.with("AGGREGATE").maybe(),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        cells: Cells::common(false),
        run: combine::zinter,
        ..CommandSpec::read(Group::SortedSet, "6.2.0")
    },
    CommandSpec {
        name: "zinterstore",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 1,
            count: 2,
            usage: &["RO", "access"],
        },
        summary: "Stores the intersection of sorted sets in a key.",
        complexity: "O(N*K)+O(M*log(M)) worst case with N being the smallest input sorted set, K being the number of input sorted sets and M being the number of elements in the resulting sorted set.",
        args: &[
            Arg::key("destination"),
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::integer("weight").with("WEIGHTS").maybe().many(),
            AGGREGATE.with("AGGREGATE").maybe(),
        ],

        cells: Cells::common(true),
        traits: &[Trait::StoresFirst],
        run: combine::zinterstore,
        ..CommandSpec::update(Group::SortedSet, "2.0.0")
    },
    CommandSpec {
        name: "zintercard",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::counted(1, &["RO", "access"]),
        summary: "Counts the members of the intersection of sorted sets.",
        complexity: "O(N*K) worst case with N being the smallest input sorted set, K being the number of input sorted sets.",
        args: &[
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::integer("limit").with("LIMIT").maybe(),
        ],

        cells: Cells::common(false),
        traits: &[Trait::Limited],
        run: combine::zintercard,
        ..CommandSpec::read(Group::SortedSet, "7.0.0")
    },
    CommandSpec {
        name: "zdiff",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::counted(1, &["RO", "access"]),
        summary: "Returns the difference of sorted sets.",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the size of the first set, and K is the size of the result set.",
        args: &[
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::word("withscores", "WITHSCORES").maybe(),
        ],

        cells: Cells::except(false),
        run: combine::zdiff,
        ..CommandSpec::read(Group::SortedSet, "6.2.0")
    },
    CommandSpec {
        name: "zdiffstore",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 1,
            count: 2,
            usage: &["RO", "access"],
        },
        summary: "Stores the difference of sorted sets in a key.",
        complexity: "O(L + (N-K)log(N)) worst case where L is the total number of elements in all the sets, N is the size of the first set, and K is the size of the result set.",
        args: &[
            Arg::key("destination"),
            Arg::integer("numkeys"),
            Arg::key("key").many(),
        ],

        cells: Cells::except(true),
        traits: &[Trait::StoresFirst],
        run: combine::zdiffstore,
        ..CommandSpec::update(Group::SortedSet, "6.2.0")
    },
];
