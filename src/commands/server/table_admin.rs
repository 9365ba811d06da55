//! Command table for server administration and monitoring.

use super::{latency, memory, node, slow, snapshot};
use crate::commands::spec::differs;
use crate::commands::{
    Acl, Arg, Broadcast, Cells, CommandSpec, Flag, Group, KeySpec, Plan, Semantics, Trait,
};

const NODE_REPORT: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_nodes",
    "response_policy:special",
];

const SHARD_REPORT: &[&str] = &[
    "nondeterministic_output",
    "request_policy:all_shards",
    "response_policy:special",
];

const ASYNC: Arg = Arg::one_of(
    "async",
    &[
        Arg::word("async", "ASYNC").since("4.0.0"),
        Arg::word("sync", "SYNC").since("6.2.0"),
    ],
);

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "save",
        arity: 1,
        flags: &[
            Flag::Admin,
            Flag::Noscript,
            Flag::NoAsyncLoading,
            Flag::NoMulti,
        ],
        summary: "Writes everything to disk, and waits for it.",
        complexity: "O(N), N keys in all databases",
        divergence: differs(
            "It writes no RDB file, so it fails while the data directory has an RDB file or an AOF. It also fails on \
             the memory engine.",
        ),
        run: node::save,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "bgsave",
        arity: -1,
        flags: &[Flag::Admin, Flag::Noscript, Flag::NoAsyncLoading],
        summary: "Writes everything to disk in the background.",
        args: &[Arg::word("schedule", "SCHEDULE").maybe().since("3.2.2")],
        divergence: differs(
            "It writes no RDB file, and fails where SAVE does. Valkey's CANCEL is absent.",
        ),
        run: node::bgsave,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "bgrewriteaof",
        arity: 1,
        flags: &[Flag::Admin, Flag::Noscript, Flag::NoAsyncLoading],
        summary: "Same as BGSAVE. The commit log is truncated as its data is flushed to the LSM tree.",
        divergence: differs("It writes no AOF, and fails where SAVE does."),
        run: node::bgrewriteaof,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "sync",
        arity: 1,
        flags: &[
            Flag::Admin,
            Flag::Noscript,
            Flag::NoAsyncLoading,
            Flag::NoMulti,
        ],
        summary: "Sends an RDB file of the whole cluster, for `redis-cli --rdb`.",
        complexity: "O(N), N keys in all databases",
        divergence: differs(
            "No changes follow, so it refuses replicas. The user must be allowed to read all keys.",
        ),
        traits: &[Trait::Audited],
        run: snapshot::sync,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "replconf",
        arity: -1,
        flags: &[
            Flag::Admin,
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::AllowBusy,
        ],
        summary: "Sets the options of SYNC.",
        divergence: differs(
            "Only `capa eof`, `rdb-only` and `rdb-filter-only functions` have an effect.",
        ),
        run: snapshot::replconf,
        ..CommandSpec::new(Group::Server, "3.0.0")
    },
    CommandSpec {
        name: "lastsave",
        arity: 1,
        flags: &[Flag::Loading, Flag::Stale, Flag::Fast],
        acl: &[Acl::Admin, Acl::Dangerous],
        summary: "Returns the time of the last flush to disk, or that of an RDB file or AOF in the data directory.",
        tips: &["nondeterministic_output"],
        run: node::lastsave,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "flushdb",
        arity: -1,
        flags: &[Flag::Write],
        keys: KeySpec::All,
        acl: &[Acl::Keyspace, Acl::Dangerous],
        summary: "Empties the database.",
        complexity: "O(N), N keys in the database",
        args: &[ASYNC.maybe()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        semantics: Semantics::NodeWide,
        divergence: differs(
            "An unreachable member is flushed up to 2 s after its last contact. Later writes survive.",
        ),
        plan: Plan::Broadcast(Broadcast::FlushDb),
        traits: &[Trait::Audited],
        run: node::flushdb,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "flushall",
        arity: -1,
        flags: &[Flag::Write],
        keys: KeySpec::All,
        acl: &[Acl::Keyspace, Acl::Dangerous],
        summary: "Empties all databases.",
        complexity: "O(N), N keys in all databases",
        args: &[ASYNC.maybe()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        semantics: Semantics::NodeWide,
        divergence: differs(
            "An unreachable member is flushed up to 2 s after its last contact. Later writes survive.",
        ),
        plan: Plan::Broadcast(Broadcast::FlushAll),
        traits: &[Trait::Audited],
        run: node::flushall,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "memory",
        arity: -2,
        summary: "Commands about the use of memory.",
        complexity: "By subcommand",
        subcommands: &[
            CommandSpec {
                name: "doctor",
                arity: 2,
                summary: "Reports problems with memory.",
                tips: SHARD_REPORT,
                run: memory::memory_doctor,
                ..CommandSpec::new(Group::Server, "4.0.0")
            },
            CommandSpec {
                name: "help",
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                summary: "Lists the subcommands.",
                run: memory::memory_help,
                ..CommandSpec::new(Group::Server, "4.0.0")
            },
            CommandSpec {
                name: "malloc-stats",
                arity: 2,
                summary: "Reports the allocator's statistics.",
                complexity: "By allocator",
                tips: SHARD_REPORT,
                run: memory::memory_malloc_stats,
                ..CommandSpec::new(Group::Server, "4.0.0")
            },
            CommandSpec {
                name: "purge",
                arity: 2,
                summary: "Asks the allocator to give memory back.",
                complexity: "By allocator",
                tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
                run: memory::memory_purge,
                ..CommandSpec::new(Group::Server, "4.0.0")
            },
            CommandSpec {
                name: "stats",
                arity: 2,
                // It counts keys in every partition, inside EXEC too.
                keys: KeySpec::All,
                summary: "Breaks down the memory in use.",
                tips: SHARD_REPORT,
                run: memory::memory_stats,
                ..CommandSpec::new(Group::Server, "4.0.0")
            },
            CommandSpec {
                name: "usage",
                arity: -3,
                flags: &[Flag::Readonly],
                keys: KeySpec::one(2, &["RO"]),
                summary: "Estimates a key's memory use.",
                complexity: "O(N), N samples",
                args: &[
                    Arg::key("key"),
                    Arg::integer("count").with("SAMPLES").maybe(),
                ],
                cells: Cells::Reach(memory::reach_of_usage),
                traits: &[Trait::ShowsGroups, Trait::KeepsIdleTime],
                run: memory::memory_usage,
                ..CommandSpec::read(Group::Server, "4.0.0")
            },
        ],
        ..CommandSpec::new(Group::Server, "4.0.0")
    },
    CommandSpec {
        name: "slowlog",
        arity: -2,
        summary: "Commands about the log of slow commands.",
        complexity: "By subcommand",
        subcommands: &[
            CommandSpec {
                name: "get",
                arity: -2,
                flags: &[Flag::Admin, Flag::Loading, Flag::Stale],
                summary: "Reads entries of the slow log.",
                complexity: "O(N), N entries returned",
                args: &[Arg::integer("count").maybe()],
                tips: &["request_policy:all_nodes", "nondeterministic_output"],
                traits: &[Trait::Report, Trait::CrossesTenants],
                run: slow::slowlog_get,
                ..CommandSpec::new(Group::Server, "2.2.12")
            },
            CommandSpec {
                name: "causes",
                arity: -2,
                flags: &[Flag::Admin, Flag::Loading, Flag::Stale],
                summary: "Lists slow requests, each with the phase and the node that took the most time.",
                complexity: "O(N), N entries returned",
                args: &[Arg::integer("count").maybe()],
                tips: &["request_policy:all_nodes", "nondeterministic_output"],
                traits: &[Trait::Report, Trait::CrossesTenants],
                run: slow::slowlog_causes,
                divergence: differs(
                    "Only dynamo has it. See [slow requests](troubleshooting.md#slow-requests).",
                ),
                ..CommandSpec::new(Group::Server, "0.10.0")
            },
            CommandSpec {
                name: "len",
                arity: 2,
                flags: &[Flag::Admin, Flag::Loading, Flag::Stale],
                summary: "Counts the entries of the slow log.",
                tips: &[
                    "request_policy:all_nodes",
                    "response_policy:agg_sum",
                    "nondeterministic_output",
                ],
                run: slow::slowlog_len,
                ..CommandSpec::new(Group::Server, "2.2.12")
            },
            CommandSpec {
                name: "reset",
                arity: 2,
                flags: &[Flag::Admin, Flag::Loading, Flag::Stale],
                summary: "Empties the slow log.",
                complexity: "O(N), N entries",
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                run: slow::slowlog_reset,
                ..CommandSpec::new(Group::Server, "2.2.12")
            },
            CommandSpec {
                name: "help",
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                summary: "Lists the subcommands.",
                run: slow::slowlog_help,
                ..CommandSpec::new(Group::Server, "6.2.0")
            },
        ],
        ..CommandSpec::new(Group::Server, "2.2.12")
    },
    CommandSpec {
        name: "latency",
        arity: -2,
        summary: "Commands about latency.",
        complexity: "By subcommand",
        subcommands: &[
            CommandSpec {
                name: "doctor",
                arity: 2,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                summary: "Reports on latency in sentences.",
                tips: NODE_REPORT,
                run: latency::latency_doctor,
                ..CommandSpec::new(Group::Server, "2.8.13")
            },
            CommandSpec {
                name: "graph",
                arity: 3,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                summary: "Draws the latency of an event.",
                args: &[Arg::string("event")],
                tips: NODE_REPORT,
                run: latency::latency_graph,
                ..CommandSpec::new(Group::Server, "2.8.13")
            },
            CommandSpec {
                name: "help",
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                summary: "Lists the subcommands.",
                run: latency::latency_help,
                ..CommandSpec::new(Group::Server, "2.8.13")
            },
            CommandSpec {
                name: "histogram",
                arity: -2,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                summary: "Shows how the latencies of commands are distributed.",
                complexity: "O(N), N commands shown",
                args: &[Arg::string("command").maybe().many()],
                tips: NODE_REPORT,
                run: latency::latency_histogram,
                ..CommandSpec::new(Group::Server, "7.0.0")
            },
            CommandSpec {
                name: "history",
                arity: 3,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                summary: "Lists the latest latencies of an event.",
                args: &[Arg::string("event")],
                tips: NODE_REPORT,
                run: latency::latency_history,
                ..CommandSpec::new(Group::Server, "2.8.13")
            },
            CommandSpec {
                name: "latest",
                arity: 2,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                summary: "Lists the latest latency of each event.",
                tips: NODE_REPORT,
                run: latency::latency_latest,
                ..CommandSpec::new(Group::Server, "2.8.13")
            },
            CommandSpec {
                name: "reset",
                arity: -2,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                summary: "Clears the recorded latencies.",
                args: &[Arg::string("event").maybe().many()],
                tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
                run: latency::latency_reset,
                ..CommandSpec::new(Group::Server, "2.8.13")
            },
        ],
        ..CommandSpec::new(Group::Server, "2.8.13")
    },
    CommandSpec {
        name: "monitor",
        arity: 1,
        flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Streams every command that the server receives.",
        traits: &[Trait::ChangesReplies],
        run: node::monitor,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "shutdown",
        arity: -1,
        flags: &[
            Flag::Admin,
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::NoMulti,
            Flag::AllowBusy,
        ],
        summary: "Stops the server cleanly.",
        complexity: "O(N) when saving, N keys in all databases, else O(1)",
        args: &[
            Arg::one_of(
                "nosave_save",
                &[Arg::word("nosave", "NOSAVE"), Arg::word("save", "SAVE")],
            )
            .maybe(),
            Arg::word("now", "NOW").maybe().since("7.0.0"),
            Arg::word("force", "FORCE").maybe().since("7.0.0"),
            Arg::word("abort", "ABORT").maybe().since("7.0.0"),
        ],
        divergence: differs("NOW and FORCE have no effect. Valkey's SAFE and FAILOVER are absent."),
        traits: &[Trait::Audited],
        run: node::shutdown,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
    CommandSpec {
        name: "lolwut",
        arity: -1,
        flags: &[Flag::Readonly, Flag::Fast],
        summary: "Returns a drawing and the version.",
        args: &[Arg::integer("version").with("VERSION").maybe()],
        run: node::lolwut,
        ..CommandSpec::new(Group::Server, "5.0.0")
    },
    CommandSpec {
        name: "debug",
        arity: -2,
        flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Commands for debugging the server.",
        divergence: differs("Only DEBUG SLEEP exists, and it blocks only its own client."),
        complexity: "By subcommand",
        run: node::debug,
        ..CommandSpec::new(Group::Server, "1.0.0")
    },
];
