//! Command table for list pops, moves and conditional pushes.

use super::ends;
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Dependence, Flag, Group, KeySpec, Semantics,
};

pub(in crate::commands) const ENDS: &[CommandSpec] = &[
    CommandSpec {
        name: "lpushx",
        group: Group::List,
        since: "2.2.0",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "insert"]),
        cells: Cells::Reach(ends::reach_of_one),
        acl: &[Acl::List],
        summary: "Prepends elements to a list only if it exists.",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple arguments.",
        args: &[Arg::key("key"), Arg::new("element", ArgKind::String).many()],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Conditional,
        run: ends::lpushx,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "rpushx",
        group: Group::List,
        since: "2.2.0",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "insert"]),
        cells: Cells::Reach(ends::reach_of_one),
        acl: &[Acl::List],
        summary: "Appends elements to a list only if it exists.",
        complexity: "O(1) for each element added, so O(N) to add N elements when the command is called with multiple arguments.",
        args: &[Arg::key("key"), Arg::new("element", ArgKind::String).many()],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Conditional,
        run: ends::rpushx,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "lpop",
        group: Group::List,
        since: "1.0.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "delete"]),
        cells: Cells::Reach(ends::reach_of_count),
        acl: &[Acl::List],
        summary: "Pops elements from the head of a list.",
        complexity: "O(N) where N is the number of elements returned",
        args: &[
            Arg::key("key"),
            Arg::new("count", ArgKind::Integer).maybe().since("6.2.0"),
        ],
        semantics: Semantics::ReadModifyWrite,
        run: ends::lpop,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "rpop",
        group: Group::List,
        since: "1.0.0",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "delete"]),
        cells: Cells::Reach(ends::reach_of_count),
        acl: &[Acl::List],
        summary: "Pops elements from the tail of a list.",
        complexity: "O(N) where N is the number of elements returned",
        args: &[
            Arg::key("key"),
            Arg::new("count", ArgKind::Integer).maybe().since("6.2.0"),
        ],
        semantics: Semantics::ReadModifyWrite,
        run: ends::rpop,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "lmpop",
        group: Group::List,
        since: "7.0.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 1,
            usage: &["RW", "access", "delete"],
        },
        cells: Cells::Reach(ends::reach_of_count),
        acl: &[Acl::List],
        summary: "Pops elements from the first non-empty list.",
        complexity: "O(N+M) where N is the number of provided keys and M is the number of elements returned.",
        args: &[
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::one_of(
                "where",
                &[Arg::word("left", "LEFT"), Arg::word("right", "RIGHT")],
            ),
            Arg::new("count", ArgKind::Integer).with("COUNT").maybe(),
        ],
        semantics: Semantics::ReadModifyWrite,
        run: ends::lmpop,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "lmove",
        group: Group::List,
        since: "6.2.0",
        arity: 5,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::Range {
            first: 1,
            last: 2,
            step: 1,
            usage: &["RW", "access", "delete"],
        },
        others: &["RW", "insert"],
        cells: Cells::Reach(ends::reach_of_one),
        acl: &[Acl::List],
        summary: "Moves an element from one list to another.",
        complexity: "O(1)",
        args: &[
            Arg::key("source"),
            Arg::key("destination"),
            Arg::one_of(
                "wherefrom",
                &[Arg::word("left", "LEFT"), Arg::word("right", "RIGHT")],
            ),
            Arg::one_of(
                "whereto",
                &[Arg::word("left", "LEFT"), Arg::word("right", "RIGHT")],
            ),
        ],
        semantics: Semantics::ReadModifyWrite,
        run: ends::lmove,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "rpoplpush",
        group: Group::List,
        since: "1.2.0",
        arity: 3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::Range {
            first: 1,
            last: 2,
            step: 1,
            usage: &["RW", "access", "delete"],
        },
        others: &["RW", "insert"],
        cells: Cells::Reach(ends::reach_of_one),
        acl: &[Acl::List],
        summary: "LMOVE source destination RIGHT LEFT.",
        complexity: "O(1)",
        args: &[Arg::key("source"), Arg::key("destination")],
        semantics: Semantics::ReadModifyWrite,
        run: ends::rpoplpush,
        ..CommandSpec::DEFAULT
    },
];
