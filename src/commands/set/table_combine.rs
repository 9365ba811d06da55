//! Command table for operations on several sets.

use super::combine;
use crate::commands::{Arg, Cells, CommandSpec, Flag, Group, KeySpec, Trait};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "sinter",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::range(1, -1, &["RO", "access"]),
        summary: "Reads the members that all sets have.",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.",
        args: &[Arg::key("key").many()],
        tips: &["nondeterministic_output_order"],
        cells: Cells::common(false),
        run: combine::sinter,
        ..CommandSpec::read(Group::Set, "1.0.0")
    },
    CommandSpec {
        name: "sinterstore",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::range(1, -1, &["RW", "update"]),
        others: &["RO", "access"],
        summary: "Stores the members that all sets have.",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.",
        args: &[Arg::key("destination"), Arg::key("key").many()],
        cells: Cells::common(true),
        traits: &[Trait::LooksUp, Trait::StoresFirst],
        run: combine::sinterstore,
        ..CommandSpec::update(Group::Set, "1.0.0")
    },
    CommandSpec {
        name: "sunion",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::range(1, -1, &["RO", "access"]),
        summary: "Reads the members that any of the sets has.",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        args: &[Arg::key("key").many()],
        tips: &["nondeterministic_output_order"],
        run: combine::sunion,
        ..CommandSpec::read(Group::Set, "1.0.0")
    },
    CommandSpec {
        name: "sunionstore",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::range(1, -1, &["OW", "update"]),
        others: &["RO", "access"],
        summary: "Stores the members that any of the sets has.",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        args: &[Arg::key("destination"), Arg::key("key").many()],
        traits: &[Trait::LooksUp, Trait::StoresFirst],
        run: combine::sunionstore,
        ..CommandSpec::update(Group::Set, "1.0.0")
    },
    CommandSpec {
        name: "sdiff",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::range(1, -1, &["RO", "access"]),
        summary: "Reads the members of a set that others do not have.",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        args: &[Arg::key("key").many()],
        tips: &["nondeterministic_output_order"],
        cells: Cells::except(false),
        run: combine::sdiff,
        ..CommandSpec::read(Group::Set, "1.0.0")
    },
    CommandSpec {
        name: "sdiffstore",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::range(1, -1, &["OW", "update"]),
        others: &["RO", "access"],
        summary: "Stores the members of a set that others do not have.",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        args: &[Arg::key("destination"), Arg::key("key").many()],
        cells: Cells::except(true),
        traits: &[Trait::LooksUp, Trait::StoresFirst],
        run: combine::sdiffstore,
        ..CommandSpec::update(Group::Set, "1.0.0")
    },
    CommandSpec {
        name: "sintercard",
        arity: -3,
        flags: &[Flag::Readonly, Flag::Movablekeys],
        keys: KeySpec::counted(1, &["RO", "access"]),
        summary: "Counts the members that all sets have.",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.",
        args: &[
            Arg::integer("numkeys"),
            Arg::key("key").many(),
            Arg::integer("limit").with("LIMIT").maybe(),
        ],
        cells: Cells::common(false),
        traits: &[Trait::Limited],
        run: combine::sintercard,
        ..CommandSpec::read(Group::Set, "7.0.0")
    },
];
