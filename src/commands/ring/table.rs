//! Command table for RING.

use super::{activity, backup, cut, doctor, explain, fence, others, plan, repair, status};
use crate::commands::spec::differs;
use crate::commands::{
    Arg, ArgKind, Broadcast, Cells, CommandSpec, Flag, Group, KeySpec, Plan, Semantics, Trait, help,
};

const RING: CommandSpec = CommandSpec {
    flags: &[Flag::Admin, Flag::Loading, Flag::Stale],
    ..CommandSpec::new(Group::Dynamo, "0.1.0")
};

const CHANGES: &[Flag] = &[Flag::Admin, Flag::Noscript];

/// A change of the layout, or of the plan for the next one.
const IN_TURN: CommandSpec = CommandSpec {
    flags: CHANGES,
    semantics: Semantics::NodeWide,
    plan: Plan::ClusterSetting,
    traits: &[Trait::Audited],
    ..RING
};

/// These commands wait before they reply, so they cannot run in a transaction.
const WAITS: &[Flag] = &[Flag::Admin, Flag::Noscript, Flag::NoMulti];

const ONE_WRITE: KeySpec = KeySpec::one(2, &["RW", "update"]);

const ONE_KEY: KeySpec = KeySpec::one(2, &["RO", "access"]);

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[CommandSpec {
    name: "ring",
    arity: -2,
    summary: "Commands that inspect and change the cluster.",
    complexity: "Depends on subcommand.",
    traits: &[Trait::RingAdmin],
    subcommands: &[
        CommandSpec {
            name: "status",
            arity: 2,
            summary: "Returns the members, quorums and health of the cluster, as this node sees them.",
            complexity: "O(P + H), P partitions, H hints",
            traits: &[Trait::Report],
            run: status::status,
            ..RING
        },
        CommandSpec {
            name: "map",
            arity: 2,
            summary: "Returns the owners and the seat of every partition.",
            complexity: "O(P), P partitions",
            run: status::map,
            ..RING
        },
        CommandSpec {
            name: "owners",
            arity: 3,
            summary: "Returns the names of a key's owners.",
            args: &[Arg::key("key")],
            run: explain::owners,
            ..RING
        },
        CommandSpec {
            name: "explain",
            arity: 3,
            keys: ONE_KEY,
            summary: "Returns a key's placement, its write targets and this node's record of it.",
            complexity: "O(V), V versions",
            args: &[Arg::key("key")],
            traits: &[Trait::Report],
            run: explain::explain,
            ..RING
        },
        CommandSpec {
            name: "hints",
            arity: 2,
            summary: "Returns the hints and missed keys that this node holds for other nodes.",
            complexity: "O(H), H hints",
            traits: &[Trait::Report],
            run: status::hints,
            ..RING
        },
        CommandSpec {
            name: "links",
            arity: 2,
            summary: "Returns the state and the round trip of this node's link to each other node.",
            complexity: "O(N), N nodes",
            traits: &[Trait::Report],
            run: status::links,
            ..RING
        },
        CommandSpec {
            name: "lag",
            arity: 2,
            summary: "Returns how far each other zone is behind this node's writes.",
            complexity: "O(Q), Q partitions",
            traits: &[Trait::Report],
            run: status::lag,
            ..RING
        },
        CommandSpec {
            name: "settings",
            arity: 2,
            summary: "Returns this node's settings that should be equal on all nodes.",
            traits: &[Trait::Report],
            run: doctor::settings,
            ..RING
        },
        CommandSpec {
            name: "hotkeys",
            arity: 3,
            flags: &[Flag::Admin, Flag::Noscript],
            summary: "Counts the commands on each key for a time, and returns the busiest keys.",
            args: &[Arg::integer("seconds")],
            traits: &[Trait::Report, Trait::CrossesTenants],
            run: activity::hot_keys,
            ..RING
        },
        CommandSpec {
            name: "traffic",
            arity: 2,
            summary: "Returns this node's requests, latencies and conflicts in the last hour.",
            traits: &[Trait::Report],
            run: activity::traffic,
            ..RING
        },
        CommandSpec {
            name: "others",
            arity: -3,
            flags: &[
                Flag::Admin,
                Flag::Noscript,
                Flag::NoMulti,
                Flag::SkipSlowlog,
            ],
            summary: "Runs a command that only reports on every other member, and returns each reply.",
            complexity: "That of the command, on each node",
            args: &[Arg::string("command"), Arg::string("arg").many().maybe()],
            semantics: Semantics::NodeWide,
            plan: Plan::Broadcast(Broadcast::Others),
            run: others::others,
            ..RING
        },
        CommandSpec {
            name: "stage",
            arity: -3,
            summary: "Stages a change to one member, or to the placement of replicas.",
            complexity: "O(P), P partitions, with NOW O(P * N)",
            args: &[
                Arg::one_of(
                    "change",
                    &[
                        Arg::string("node").with("JOIN"),
                        Arg::string("node").with("LEAVE"),
                        Arg::block(
                            "replace",
                            &[Arg::string("gone").with("REPLACE"), Arg::string("node")],
                        ),
                        Arg::block(
                            "weight",
                            &[Arg::string("node").with("WEIGHT"), Arg::double("weight")],
                        ),
                        Arg::block(
                            "zone",
                            &[Arg::string("node").with("ZONE"), Arg::string("zone")],
                        ),
                        Arg::new("placement", ArgKind::PureToken).with("PLACEMENT"),
                    ],
                ),
                Arg::new("now", ArgKind::PureToken).with("NOW").maybe(),
            ],
            run: plan::stage,
            ..IN_TURN
        },
        CommandSpec {
            name: "plan",
            arity: 2,
            summary: "Returns the layout, transfers and warnings that the staged changes would produce.",
            complexity: "O(P * N), P partitions, N nodes",
            run: plan::plan,
            ..RING
        },
        CommandSpec {
            name: "commit",
            arity: 3,
            summary: "Commits the plan with this hash.",
            complexity: "O(P * N), P partitions, N nodes",
            args: &[Arg::string("hash")],
            run: plan::commit,
            ..IN_TURN
        },
        CommandSpec {
            name: "clear",
            arity: 2,
            summary: "Discards all staged changes.",
            run: plan::clear,
            ..IN_TURN
        },
        CommandSpec {
            name: "transfers",
            arity: 2,
            summary: "Returns the partition transfers in progress on all reachable nodes.",
            semantics: Semantics::NodeWide,
            plan: Plan::Broadcast(Broadcast::Transfers),
            run: plan::transfers,
            ..RING
        },
        CommandSpec {
            name: "drain",
            arity: -2,
            flags: CHANGES,
            summary: "Moves all seats off a node, by default this one.",
            args: &[Arg::string("node").maybe()],
            traits: &[Trait::Audited],
            run: plan::drain,
            ..RING
        },
        CommandSpec {
            name: "undrain",
            arity: -2,
            flags: CHANGES,
            summary: "Lets a drained node, by default this one, hold seats again.",
            args: &[Arg::string("node").maybe()],
            traits: &[Trait::Audited],
            run: plan::undrain,
            ..RING
        },
        CommandSpec {
            name: "lost",
            arity: -3,
            summary: "Removes a dead node permanently, giving up data that only it had.",
            complexity: "O(P * N), P partitions, N nodes",
            args: &[Arg::string("node"), Arg::word("anyway", "ANYWAY").maybe()],
            run: plan::lost,
            ..IN_TURN
        },
        CommandSpec {
            name: "aae",
            arity: 2,
            summary: "Returns the state of anti-entropy (Merkle tree repair) on this node.",
            complexity: "O(P + N), P partitions, N nodes",
            traits: &[Trait::Report],
            run: repair::aae,
            ..RING
        },
        CommandSpec {
            name: "compared",
            arity: 2,
            summary: "Returns how long ago this node compared each of its partitions with another owner.",
            complexity: "O(P), P partitions",
            traits: &[Trait::Report],
            run: repair::compared,
            ..RING
        },
        CommandSpec {
            name: "repair",
            arity: -3,
            flags: &[Flag::Admin, Flag::Noscript],
            summary: "Synchronizes a partition, a key or all local partitions with the other owners.",
            complexity: "O(1); the exchanges follow, O(K), K keys",
            args: &[Arg::one_of(
                "what",
                &[
                    Arg::integer("partition"),
                    Arg::string("key").with("KEY"),
                    Arg::word("all", "ALL"),
                ],
            )],
            run: repair::repair,
            ..RING
        },
        CommandSpec {
            name: "doctor",
            arity: 2,
            summary: "Returns the problems that this node sees, with advice.",
            complexity: "O(P + H), P partitions, H hints",
            traits: &[Trait::Report],
            run: doctor::doctor,
            ..RING
        },
        CommandSpec {
            name: "backup",
            arity: 3,
            flags: WAITS,
            summary: "Internal: takes a snapshot or returns a page of records, for `dynamo admin backup`.",
            complexity: "O(N), N records of the page; the first page of a partition also O(K), K keys in memory",
            args: &[Arg::one_of(
                "what",
                &[
                    Arg::integer("partition"),
                    Arg::word("hints", "HINTS"),
                    Arg::word("next", "NEXT"),
                    Arg::word("snapshot", "SNAPSHOT"),
                    Arg::word("floors", "FLOORS"),
                    Arg::word("page", "PAGE"),
                    Arg::word("catchup", "CATCHUP"),
                ],
            )],
            traits: &[Trait::AuditedInBulk],
            run: backup::backup,
            ..RING
        },
        CommandSpec {
            name: "lastbackup",
            arity: -3,
            flags: CHANGES,
            summary: "Records the time of a complete backup, or that no further one is expected.",
            args: &[Arg::one_of(
                "what",
                &[
                    Arg::block(
                        "backup",
                        &[
                            Arg::integer("time-ms"),
                            Arg::integer("due-ms").with("DUE").maybe(),
                        ],
                    ),
                    Arg::word("unscheduled", "UNSCHEDULED"),
                ],
            )],
            traits: &[Trait::Audited],
            run: backup::last_backup,
            ..RING
        },
        CommandSpec {
            name: "fence",
            arity: -3,
            flags: WAITS,
            summary: "Pauses this node's writes, or closes or opens the cluster, for a switch to another cluster.",
            args: &[Arg::one_of(
                "step",
                &[
                    Arg::integer("milliseconds").with("PAUSE"),
                    Arg::word("resume", "RESUME"),
                    Arg::string("source-id").with("AWAIT"),
                    Arg::string("predecessor-id").with("SUCCEED"),
                    Arg::string("target-id").with("RETIRE"),
                    Arg::word("lift", "LIFT"),
                ],
            )],
            traits: &[Trait::Audited],
            run: fence::fence,
            ..RING
        },
        CommandSpec {
            name: "restore",
            arity: -4,
            keys: ONE_WRITE,
            flags: &[Flag::Write, Flag::Denyoom, Flag::Admin, Flag::Noscript],
            semantics: Semantics::ReadModifyWrite,
            summary: "Internal: merges a backup record into a key, for `dynamo admin restore`.",
            args: &[
                Arg::key("key"),
                Arg::string("record").many(),
                Arg::one_of(
                    "mode",
                    &[
                        Arg::word("anew", "ANEW"),
                        Arg::word("replace", "REPLACE"),
                        Arg::word("append", "APPEND"),
                        Arg::word("dryrun", "DRYRUN"),
                    ],
                )
                .maybe(),
            ],
            traits: &[Trait::Restores, Trait::AuditedInBulk],
            cells: Cells::Own(backup::cold_key),
            run: backup::restore,
            ..RING
        },
        CommandSpec {
            name: "restored",
            arity: 3,
            flags: WAITS,
            summary: "Internal: lets the keys of a completely restored backup lose their tombstones.",
            complexity: "O(N), N keys that differ between the owners",
            args: &[Arg::string("floors")],
            traits: &[Trait::Audited],
            run: backup::restored,
            ..RING
        },
        CommandSpec {
            name: "cut",
            arity: -2,
            flags: &[Flag::Admin, Flag::Noscript],
            summary: "Cuts this node's links to the given nodes, for testing.",
            complexity: "O(N), N nodes",
            args: &[
                Arg::string("node").many().maybe(),
                Arg::block("one-way", &[Arg::string("node").with("TO").many()]).maybe(),
            ],
            divergence: differs("Rejected unless the node was started with --allow-faults."),
            traits: &[Trait::Audited],
            run: cut::cut,
            ..RING
        },
        CommandSpec {
            name: "help",
            arity: 2,
            summary: "Lists the subcommands.",
            run: |context, _| help(context, "ring"),
            ..RING
        },
    ],
    ..RING
}];
