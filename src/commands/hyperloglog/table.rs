//! Command table for `HyperLogLog`.

use crate::commands::{
    Acl, Arg, ArgKind, CommandSpec, Dependence, Flag, Group, KeySpec, Semantics, Trait,
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "pfadd",
        group: Group::HyperLogLog,
        since: "2.8.9",
        arity: -2,
        flags: &[Flag::Write, Flag::Denyoom, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "insert"]),
        acl: &[Acl::HyperLogLog],
        summary: "Adds elements to a HyperLogLog.",
        complexity: "O(1) to add every element.",
        args: &[
            Arg::key("key"),
            Arg::new("element", ArgKind::String).maybe().many(),
        ],
        semantics: Semantics::ReadModifyWrite,
        dependence: |_| Dependence::Blind,
        run: super::pfadd,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "pfcount",
        group: Group::HyperLogLog,
        since: "2.8.9",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::Range {
            first: 1,
            last: -1,
            step: 1,
            usage: &["RW", "access"],
        },
        acl: &[Acl::HyperLogLog],
        summary: "Estimates the number of distinct elements in the union of HyperLogLogs.",
        complexity: "O(N) where N is the number of keys, each of 16384 registers.",
        args: &[Arg::key("key").many()],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::PausedAsWrite],
        run: super::pfcount,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "pfmerge",
        group: Group::HyperLogLog,
        since: "2.8.9",
        arity: -2,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::Range {
            first: 1,
            last: -1,
            step: 1,
            usage: &["RW", "access", "insert"],
        },
        others: &["RO", "access"],
        acl: &[Acl::HyperLogLog],
        summary: "Merges HyperLogLogs into one.",
        complexity: "O(N) to merge N HyperLogLogs, but with high constant times.",
        args: &[Arg::key("destkey"), Arg::key("sourcekey").maybe().many()],
        semantics: Semantics::ReadModifyWrite,
        traits: &[Trait::Unites],
        run: super::pfmerge,
        ..CommandSpec::DEFAULT
    },
];
