//! Command table for inspecting and serializing values, and for waiting on replication.

use super::{dump, object, wait};
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Flag, Group, KeySpec, Semantics, Trait,
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "object",
        group: Group::Generic,
        since: "2.2.3",
        arity: -2,
        summary: "Commands that inspect a value.",
        complexity: "By subcommand",
        subcommands: &[
            CommandSpec {
                name: "encoding",
                group: Group::Generic,
                since: "2.2.3",
                arity: 3,
                flags: &[Flag::Readonly],
                keys: KeySpec::one(2, &["RO"]),
                acl: &[Acl::Keyspace],
                summary: "Returns the encoding of a value.",
                args: &[Arg::key("key")],
                tips: &["nondeterministic_output"],
                semantics: Semantics::QuorumRead,
                cells: Cells::Reach(object::reach_of_encoding),
                traits: &[Trait::LooksUp],
                run: object::object_encoding,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "freq",
                group: Group::Generic,
                since: "4.0.0",
                arity: 3,
                flags: &[Flag::Readonly],
                keys: KeySpec::one(2, &["RO"]),
                acl: &[Acl::Keyspace],
                summary: "Returns a key's logarithmic access frequency.",
                divergence: Some("Each node of a cluster keeps its own count."),
                args: &[Arg::key("key")],
                tips: &["nondeterministic_output"],
                semantics: Semantics::QuorumRead,
                cells: Cells::None,
                traits: &[Trait::LooksUp],
                run: object::object_freq,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "help",
                group: Group::Generic,
                since: "6.2.0",
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                acl: &[Acl::Keyspace],
                summary: "Lists the subcommands.",
                run: object::object_help,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "idletime",
                group: Group::Generic,
                since: "2.2.3",
                arity: 3,
                flags: &[Flag::Readonly],
                keys: KeySpec::one(2, &["RO"]),
                acl: &[Acl::Keyspace],
                summary: "Returns the seconds since a key was last used.",
                args: &[Arg::key("key")],
                tips: &["nondeterministic_output"],
                semantics: Semantics::QuorumRead,
                cells: Cells::None,
                traits: &[Trait::LooksUp],
                run: object::object_idletime,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "refcount",
                group: Group::Generic,
                since: "2.2.3",
                arity: 3,
                flags: &[Flag::Readonly],
                keys: KeySpec::one(2, &["RO"]),
                acl: &[Acl::Keyspace],
                summary: "Returns the reference count of a value.",
                args: &[Arg::key("key")],
                tips: &["nondeterministic_output"],
                semantics: Semantics::QuorumRead,
                cells: Cells::None,
                traits: &[Trait::LooksUp],
                run: object::object_refcount,
                ..CommandSpec::DEFAULT
            },
        ],
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "dump",
        group: Group::Generic,
        since: "2.6.0",
        arity: 2,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::Keyspace],
        summary: "Serializes the value of a key.",
        complexity: "O(N), N bytes of the value",
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output"],
        semantics: Semantics::QuorumRead,
        traits: &[Trait::ShowsGroups, Trait::LooksUp],
        run: dump::dump,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "restore",
        group: Group::Generic,
        since: "2.6.0",
        arity: -4,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::one(1, &["OW", "update"]),
        acl: &[Acl::Keyspace, Acl::Dangerous],
        summary: "Creates a key from a serialized value.",
        complexity: "O(N), N bytes of the value; O(N log N) for a sorted set",
        args: &[
            Arg::key("key"),
            Arg::new("ttl", ArgKind::Integer),
            Arg::new("serialized-value", ArgKind::String),
            Arg::word("replace", "REPLACE").maybe().since("3.0.0"),
            Arg::word("absttl", "ABSTTL").maybe().since("5.0.0"),
            Arg::new("seconds", ArgKind::Integer)
                .with("IDLETIME")
                .maybe()
                .since("5.0.0"),
            Arg::new("frequency", ArgKind::Integer)
                .with("FREQ")
                .maybe()
                .since("5.0.0"),
        ],
        semantics: Semantics::ReadModifyWrite,
        cells: Cells::None,
        run: dump::restore,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "wait",
        group: Group::Generic,
        since: "3.0.0",
        arity: 3,
        acl: &[Acl::Connection],
        summary: "Waits until the connection's earlier writes have reached a number of replicas.",
        args: &[
            Arg::new("numreplicas", ArgKind::Integer),
            Arg::new("timeout", ArgKind::Integer),
        ],
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        divergence: Some(
            "An acknowledged write already has W copies, so up to W - 1 replicas count immediately, using the lowest \
             W of the cluster, any policy and the connection. For more, it waits until all writes of all nodes have \
             reached their owners. With local writes, it counts the owners one by one.",
        ),
        run: wait::wait,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "waitaof",
        group: Group::Generic,
        since: "7.2.0",
        arity: 4,
        flags: &[Flag::Noscript],
        acl: &[Acl::Connection],
        summary: "Waits until the connection's earlier writes are fsynced, locally and on replicas.",
        args: &[
            Arg::new("numlocal", ArgKind::Integer),
            Arg::new("numreplicas", ArgKind::Integer),
            Arg::new("timeout", ArgKind::Integer),
        ],
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        divergence: Some(
            "In a cluster, replicas count once all writes of all nodes are fsynced on their owners. None counts while \
             a node is down. Use QUORUM DW to wait for a single write.",
        ),
        run: wait::waitaof,
        ..CommandSpec::DEFAULT
    },
];
