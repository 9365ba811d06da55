//! Command table for SORT and `SORT_RO`.

use super::first_named_cold;
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Flag, Group, KeySpec, Semantics, Trait,
};

const ORDER: &[Arg] = &[Arg::word("asc", "ASC"), Arg::word("desc", "DESC")];

const LIMIT: &[Arg] = &[Arg::integer("offset"), Arg::integer("count")];

/// Fields shared by both commands.
const SORT: CommandSpec = CommandSpec {
    arity: -2,
    acl: &[Acl::Set, Acl::SortedSet, Acl::List, Acl::Dangerous],
    complexity: "O(N+M*log(M)) where N is the number of elements in the list or set to sort, and M the number of returned elements.",
    ..CommandSpec::new(Group::Generic, "1.0.0")
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "sort",
        since: "1.0.0",
        flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
        keys: KeySpec::Sorted { stores: true },
        summary: "Sorts a list, set or sorted set, and returns or stores the result.",
        args: &[
            Arg::key("key"),
            Arg::new("by-pattern", ArgKind::Pattern).with("BY").maybe(),
            Arg::block("limit", LIMIT).with("LIMIT").maybe(),
            Arg::new("get-pattern", ArgKind::Pattern)
                .with("GET")
                .maybe()
                .many(),
            Arg::one_of("order", ORDER).maybe(),
            Arg::word("sorting", "ALPHA").maybe(),
            Arg::key("destination").with("STORE").maybe(),
        ],
        semantics: Semantics::ReadModifyWrite,
        cells: Cells::Own(|keys, argv| first_named_cold(keys, argv, true)),
        traits: &[Trait::StoresLast],
        run: super::sort,
        ..SORT
    },
    CommandSpec {
        name: "sort_ro",
        since: "7.0.0",
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::Sorted { stores: false },
        summary: "SORT without STORE.",
        args: &[
            Arg::key("key"),
            Arg::new("by-pattern", ArgKind::Pattern).with("BY").maybe(),
            Arg::block("limit", LIMIT).with("LIMIT").maybe(),
            Arg::new("get-pattern", ArgKind::Pattern)
                .with("GET")
                .maybe()
                .many(),
            Arg::one_of("order", ORDER).maybe(),
            Arg::word("sorting", "ALPHA").maybe(),
        ],
        semantics: Semantics::QuorumRead,
        cells: Cells::Own(|keys, argv| first_named_cold(keys, argv, false)),
        run: super::sort_ro,
        ..SORT
    },
];
