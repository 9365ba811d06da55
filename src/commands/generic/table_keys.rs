//! Command table for checking, deleting, renaming and listing keys of any type.

use super::{existing, walks};
use crate::commands::spec::differs;
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Dependence, Flag, Group, Join, KeySpec, Plan, Scan,
    Semantics, Trait,
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "del",
        arity: -2,
        flags: &[Flag::Write],
        keys: KeySpec::range(1, -1, &["RM", "delete"]),
        cells: Cells::None,
        summary: "Deletes keys.",
        complexity: "O(N), N keys, and M more for a key of M elements",
        args: &[Arg::key("key").many()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        plan: Plan::PerKey(Join::Sum),
        traits: &[Trait::Deletes],
        run: existing::del,
        ..CommandSpec::write(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "unlink",
        arity: -2,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::range(1, -1, &["RM", "delete"]),
        cells: Cells::None,
        summary: "Deletes keys, freeing their memory in the background.",
        complexity: "O(1) for each key",
        args: &[Arg::key("key").many()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        plan: Plan::PerKey(Join::Sum),
        traits: &[Trait::Deletes],
        run: existing::unlink,
        ..CommandSpec::write(Group::Generic, "4.0.0")
    },
    CommandSpec {
        name: "exists",
        arity: -2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::range(1, -1, &["RO"]),
        cells: Cells::None,
        summary: "Counts which of the keys exist.",
        complexity: "O(N), N keys",
        args: &[Arg::key("key").many()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        plan: Plan::PerKey(Join::Sum),
        traits: &[Trait::KeepsIdleTime],
        run: existing::exists,
        ..CommandSpec::read(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "type",
        arity: 2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::one(1, &["RO"]),
        cells: Cells::None,
        summary: "Returns the type of the value.",
        args: &[Arg::key("key")],
        traits: &[Trait::LooksUp, Trait::KeepsIdleTime],
        run: existing::type_of,
        ..CommandSpec::read(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "touch",
        arity: -2,
        flags: &[Flag::Readonly, Flag::Fast],
        keys: KeySpec::range(1, -1, &["RO"]),
        cells: Cells::None,
        summary: "Counts the keys that exist, and marks them used.",
        complexity: "O(N), N keys",
        args: &[Arg::key("key").many()],
        tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
        plan: Plan::PerKey(Join::Sum),
        traits: &[Trait::LooksUp],
        run: existing::touch,
        ..CommandSpec::read(Group::Generic, "3.2.1")
    },
    CommandSpec {
        name: "rename",
        arity: 3,
        flags: &[Flag::Write],
        /* key 1: RW access delete; key 2: OW update */
        keys: KeySpec::range(1, 2, &["RW", "access", "delete"]),
        others: &["OW", "update"],
        summary: "Renames a key, overwriting the destination.",
        args: &[Arg::key("key"), Arg::key("newkey")],
        traits: &[Trait::StoresLast, Trait::Transfers],
        dependence: |_| Dependence::Takes,
        run: existing::rename,
        ..CommandSpec::update(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "renamenx",
        arity: 3,
        flags: &[Flag::Write, Flag::Fast],
        /* key 1: RW access delete; key 2: OW insert */
        keys: KeySpec::range(1, 2, &["RW", "access", "delete"]),
        others: &["OW", "insert"],
        summary: "Renames a key unless the new name is taken.",
        args: &[Arg::key("key"), Arg::key("newkey")],
        traits: &[
            Trait::StoresLast,
            Trait::Transfers,
            Trait::SparesDestination,
        ],
        dependence: |_| Dependence::IfPresent,
        run: existing::renamenx,
        ..CommandSpec::update(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "copy",
        arity: -3,
        flags: &[Flag::Write, Flag::Denyoom],
        /* key 1: RO access; key 2: OW update */
        keys: KeySpec::range(1, 2, &["RO", "access"]),
        others: &["OW", "update"],
        summary: "Copies a value to another key.",
        complexity: "O(N), N elements; O(1) for a string",
        args: &[
            Arg::key("source"),
            Arg::key("destination"),
            Arg::integer("destination-db").with("DB").maybe(),
            Arg::word("replace", "REPLACE").maybe(),
        ],
        traits: &[
            Trait::LooksUp,
            Trait::StoresLast,
            Trait::Transfers,
            Trait::SparesDestination,
            Trait::CrossesDatabases,
        ],
        dependence: |_| Dependence::Takes,
        run: existing::copy,
        ..CommandSpec::update(Group::Generic, "6.2.0")
    },
    CommandSpec {
        name: "move",
        arity: 3,
        flags: &[Flag::Write, Flag::Fast],
        keys: KeySpec::one(1, &["RW", "access", "update"]),
        summary: "Moves a key to another database.",
        args: &[Arg::key("key"), Arg::integer("db")],
        traits: &[
            Trait::Transfers,
            Trait::SparesDestination,
            Trait::CrossesDatabases,
        ],
        dependence: |_| Dependence::Takes,
        run: existing::move_key,
        ..CommandSpec::update(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "randomkey",
        arity: 1,
        flags: &[Flag::Readonly],
        keys: KeySpec::All,
        summary: "Returns a random key.",
        tips: &["request_policy:all_shards", "nondeterministic_output"],
        semantics: Semantics::Coverage,
        divergence: differs(
            "It fails with CLUSTERDOWN if the reachable nodes have no key and a SCAN would fail.",
        ),
        plan: Plan::Scan(Scan::Random),
        run: walks::randomkey,
        ..CommandSpec::new(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "keys",
        arity: 2,
        flags: &[Flag::Readonly],
        keys: KeySpec::All,
        acl: &[Acl::Keyspace, Acl::Dangerous],
        summary: "Lists the keys that match a pattern.",
        complexity: "O(N), N keys in the database",
        args: &[Arg::new("pattern", ArgKind::Pattern)],
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        semantics: Semantics::Coverage,
        divergence: differs(
            "In a cluster, it reads each partition from R owners and merges the results. It fails with CLUSTERDOWN if \
             too few are reachable. Unless R is 1, it also asks the partition's seat, if that is a reachable owner. \
             With one partition and strong keys, it reads at the seat instead.",
        ),
        plan: Plan::Scan(Scan::Keys),
        run: walks::keys,
        ..CommandSpec::new(Group::Generic, "1.0.0")
    },
    CommandSpec {
        name: "scan",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::All,
        summary: "Iterates over the keys. A reply holds at most 64 MB.",
        complexity: "O(1) for a call, O(N) for the walk, N keys",
        args: &[
            Arg::integer("cursor"),
            Arg::new("pattern", ArgKind::Pattern).with("MATCH").maybe(),
            Arg::integer("count").with("COUNT").maybe(),
            Arg::string("type").with("TYPE").maybe().since("6.0.0"),
        ],
        tips: &["nondeterministic_output", "request_policy:special"],
        semantics: Semantics::Coverage,
        divergence: differs(
            "In a cluster, it reads each partition from R owners and merges the results. It fails with CLUSTERDOWN if \
             too few are reachable. Unless R is 1, it also asks the partition's seat, if that is a reachable owner. \
             COUNT defaults to 50 in a cluster. With one partition and strong keys, it reads at the seat instead.",
        ),
        plan: Plan::Scan(Scan::Page),
        run: walks::scan,
        ..CommandSpec::new(Group::Generic, "2.8.0")
    },
];
