//! Command table for blocking sorted set commands.

use super::pop;
use crate::commands::{Acl, Arg, ArgKind, Cells, CommandSpec, Flag, Group, KeySpec, Semantics};

/// Fields shared by these commands.
const POP: CommandSpec = CommandSpec {
    group: Group::SortedSet,
    since: "5.0.0",
    arity: -3,
    flags: &[Flag::Write, Flag::Blocking, Flag::Fast],
    keys: KeySpec::Range {
        first: 1,
        last: -2,
        step: 1,
        usage: &["RW", "access", "delete"],
    },
    acl: &[Acl::SortedSet],
    complexity: "O(log(N)) with N being the number of elements in the sorted set.",
    args: &[Arg::key("key").many(), Arg::new("timeout", ArgKind::Double)],
    semantics: Semantics::ReadModifyWrite,
    divergence: Some(
        "In a cluster, a member is briefly visible before the blocked client receives it.",
    ),
    ..CommandSpec::DEFAULT
};

pub(in crate::commands) const BLOCKING: &[CommandSpec] = &[
    CommandSpec {
        name: "bzpopmin",
        summary: "Pops the lowest-scoring member of the first non-empty sorted set, or blocks until there is one.",
        cells: Cells::Reach(pop::reach_of_one),
        run: pop::bzpopmin,
        ..POP
    },
    CommandSpec {
        name: "bzpopmax",
        summary: "Pops the highest-scoring member of the first non-empty sorted set, or blocks until there is one.",
        cells: Cells::Reach(pop::reach_of_one),
        run: pop::bzpopmax,
        ..POP
    },
    CommandSpec {
        name: "bzmpop",
        since: "7.0.0",
        arity: -5,
        flags: &[Flag::Write, Flag::Blocking, Flag::Movablekeys],
        keys: KeySpec::Counted {
            destination: 0,
            count: 2,
            usage: &["RW", "access", "delete"],
        },
        summary: "Pops members from the first non-empty sorted set, or blocks until there is one.",
        complexity: "O(K) + O(M*log(N)) where K is the number of provided keys, N being the number of elements in the sorted set, and M being the number of elements popped.",
        args: &[
            Arg::new("timeout", ArgKind::Double),
            Arg::new("numkeys", ArgKind::Integer),
            Arg::key("key").many(),
            Arg::one_of("where", &[Arg::word("min", "MIN"), Arg::word("max", "MAX")]),
            Arg::new("count", ArgKind::Integer).with("COUNT").maybe(),
        ],
        cells: Cells::Reach(pop::reach_of_count),
        check_options: pop::check_bzmpop,
        run: pop::bzmpop,
        ..POP
    },
];
