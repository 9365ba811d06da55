//! Command table for `HyperLogLog`.

use crate::commands::{Arg, CommandSpec, Dependence, Flag, Group, KeySpec, Trait};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "pfadd",
        arity: -2,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "insert"]),
        summary: "Adds elements to a HyperLogLog.",
        complexity: "O(1) to add every element.",
        args: &[Arg::key("key"), Arg::string("element").maybe().many()],
        dependence: |_| Dependence::Blind,
        run: super::pfadd,
        ..CommandSpec::update(Group::HyperLogLog, "2.8.9")
    },
    CommandSpec {
        name: "pfcount",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::range(1, -1, &["RW", "access"]),
        summary: "Estimates the number of distinct elements in the union of HyperLogLogs.",
        complexity: "O(N) where N is the number of keys, each of 16384 registers.",
        args: &[Arg::key("key").many()],
        traits: &[Trait::PausedAsWrite],
        run: super::pfcount,
        ..CommandSpec::read(Group::HyperLogLog, "2.8.9")
    },
    CommandSpec {
        name: "pfmerge",
        arity: -2,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::range(1, -1, &["RW", "access", "insert"]),
        others: &["RO", "access"],
        summary: "Merges HyperLogLogs into one.",
        complexity: "O(N) to merge N HyperLogLogs, but with high constant times.",
        args: &[Arg::key("destkey"), Arg::key("sourcekey").maybe().many()],
        traits: &[Trait::Unites],
        run: super::pfmerge,
        ..CommandSpec::update(Group::HyperLogLog, "2.8.9")
    },
];
