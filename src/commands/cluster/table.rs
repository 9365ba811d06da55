//! Command table for Redis Cluster.

use super::{asking, help, scan, slots, topology, unsupported};
use crate::commands::spec::{Divergence, Run, differs};
use crate::commands::{Arg, ArgKind, CommandSpec, Flag, Group, KeySpec, Trait};

const VARIES: &[&str] = &["nondeterministic_output"];
const ADMIN: &[Flag] = &[Flag::Admin, Flag::Stale];
const SLOT: Arg = Arg::integer("slot");
const NODE: &[Arg] = &[Arg::string("node-id")];
const ONE_ROLE: Divergence =
    differs("Every reachable node is shown as a primary, and the others as failed replicas.");
const OWN_COPY: Divergence = differs("It reads the node's copy of the slot's whole partition.");

const fn query(name: &'static str, arity: i16, summary: &'static str, run: Run) -> CommandSpec {
    CommandSpec {
        name,
        arity,
        flags: &[Flag::Stale],
        tips: VARIES,
        summary,
        run,
        ..CommandSpec::new(Group::Server, "3.0.0")
    }
}

const fn refused(name: &'static str, arity: i16) -> CommandSpec {
    CommandSpec {
        flags: &[Flag::Admin, Flag::NoAsyncLoading, Flag::Stale],
        tips: &[],
        divergence: differs("Refused; use RING."),
        ..query(name, arity, "Administers a Redis Cluster.", unsupported)
    }
}

const fn replicas(name: &'static str) -> CommandSpec {
    CommandSpec {
        flags: ADMIN,
        args: NODE,
        divergence: ONE_ROLE,
        ..query(
            name,
            3,
            "Lists the replicas of a primary.",
            topology::replicas,
        )
    }
}

const SUBCOMMANDS: &[CommandSpec] = &[
    CommandSpec {
        divergence: differs("Each primary is shown as its own only replica."),
        ..query(
            "slots",
            2,
            "Lists the slot ranges and their nodes.",
            topology::slots,
        )
    },
    CommandSpec {
        since: "7.0.0",
        divergence: ONE_ROLE,
        ..query(
            "shards",
            2,
            "Lists the shards and their slots.",
            topology::shards,
        )
    },
    CommandSpec {
        divergence: ONE_ROLE,
        ..query(
            "nodes",
            2,
            "Lists the nodes and their slots.",
            topology::nodes,
        )
    },
    query(
        "info",
        2,
        "Returns the state of the cluster.",
        topology::info,
    ),
    CommandSpec {
        tips: &[],
        ..query("myid", 2, "Returns the node's ID.", topology::myid)
    },
    CommandSpec {
        since: "7.2.0",
        ..query(
            "myshardid",
            2,
            "Returns the ID of the node's shard.",
            topology::myid,
        )
    },
    CommandSpec {
        tips: &[],
        args: &[Arg::string("key")],
        ..query("keyslot", 3, "Returns the slot of a key.", slots::keyslot)
    },
    CommandSpec {
        tips: &[],
        keys: KeySpec::All,
        args: &[SLOT],
        complexity: "O(N), N keys in the partition",
        divergence: OWN_COPY,
        ..query(
            "countkeysinslot",
            3,
            "Counts the keys of a slot.",
            slots::count_keys,
        )
    },
    CommandSpec {
        keys: KeySpec::All,
        args: &[SLOT, Arg::integer("count")],
        complexity: "O(N), N keys in the partition",
        divergence: OWN_COPY,
        ..query("getkeysinslot", 4, "Lists keys of a slot.", slots::get_keys)
    },
    replicas("replicas"),
    replicas("slaves"),
    CommandSpec {
        since: "7.0.0",
        divergence: differs("Always empty; see RING STATUS."),
        ..query(
            "links",
            2,
            "Lists the links to other nodes.",
            topology::links,
        )
    },
    CommandSpec {
        since: "5.0.0",
        flags: &[Flag::Loading, Flag::Stale],
        tips: &[],
        ..query("help", 2, "Lists the subcommands.", help)
    },
    refused("addslots", -3),
    refused("addslotsrange", -4),
    CommandSpec {
        tips: VARIES,
        ..refused("bumpepoch", 2)
    },
    CommandSpec {
        flags: ADMIN,
        tips: VARIES,
        ..refused("count-failure-reports", 3)
    },
    refused("delslots", -3),
    refused("delslotsrange", -4),
    refused("failover", -2),
    refused("flushslots", 2),
    refused("forget", 3),
    refused("meet", -4),
    refused("replicate", 3),
    CommandSpec {
        flags: &[Flag::Admin, Flag::Noscript, Flag::Stale],
        ..refused("reset", -2)
    },
    refused("saveconfig", 2),
    refused("set-config-epoch", 3),
    refused("setslot", -4),
];

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "cluster",
        arity: -2,
        summary: "Commands for Redis Cluster clients. They work only on client.cluster_port.",
        complexity: "By subcommand",
        traits: &[Trait::UsesSession],
        subcommands: SUBCOMMANDS,
        ..CommandSpec::new(Group::Server, "3.0.0")
    },
    CommandSpec {
        name: "clusterscan",
        arity: -2,
        flags: &[Flag::Readonly, Flag::Noscript, Flag::NoMulti],
        summary: "Iterates over the keys of the cluster. It works only on client.cluster_port.",
        complexity: "O(1) for a call, O(N) for the walk, N keys",
        args: &[
            Arg::string("cursor"),
            Arg::new("match-pattern", ArgKind::Pattern)
                .with("MATCH")
                .maybe(),
            Arg::integer("count").with("COUNT").maybe(),
            Arg::string("type").with("TYPE").maybe(),
            Arg::integer("slot").with("SLOT").maybe(),
        ],
        tips: &[
            "nondeterministic_output",
            "request_policy:special",
            "response_policy:special",
        ],
        divergence: differs(
            "Any node serves any cursor, as SCAN does. It is refused in scripts and after MULTI.",
        ),
        traits: &[Trait::UsesSession, Trait::RunsInParts, Trait::ScansCluster],
        run: scan::run,
        ..CommandSpec::new(Group::Generic, "9.1.0")
    },
    CommandSpec {
        name: "asking",
        flags: &[Flag::Fast],
        summary: "Follows an ASK redirection.",
        divergence: differs("It has no effect, because no node sends ASK."),
        traits: &[Trait::UsesSession],
        run: asking,
        ..CommandSpec::new(Group::Connection, "3.0.0")
    },
];
