//! Clusters of real processes on loopback: commands that concern several nodes; and faults under load,
//! with clients on every node that record what they are told, and checks of what was promised
//! (`docs/internals/testing.md` names the guarantee that each scenario checks).
//!
//! `DYNAMO_FAULT_SECONDS=10` makes every fault last that long.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test of processes lives in real time and uses threads; a panic is how it fails"
)]

#[path = "cluster/bootstrap.rs"]
mod bootstrap;
#[path = "cluster/certificates.rs"]
mod certificates;
#[path = "cluster/changes.rs"]
mod changes;
#[path = "cluster/checker.rs"]
mod checker;
#[path = "cluster/clients.rs"]
mod clients;
#[path = "cluster/cold.rs"]
mod cold;
#[path = "cluster/commands.rs"]
mod commands;
mod common;
#[path = "cluster/console.rs"]
mod console;
#[path = "cluster/copies.rs"]
mod copies;
#[path = "cluster/faults.rs"]
mod faults;
#[path = "cluster/forgetting.rs"]
mod forgetting;
#[path = "cluster/full_disk.rs"]
mod full_disk;
#[path = "cluster/growth.rs"]
mod growth;
#[path = "cluster/history.rs"]
mod history;
#[path = "cluster/hosts.rs"]
mod hosts;
#[path = "cluster/latency.rs"]
mod latency;
#[path = "cluster/long_scripts.rs"]
mod long_scripts;
#[path = "cluster/losses.rs"]
mod losses;
#[path = "cluster/narrow.rs"]
mod narrow;
#[path = "cluster/nodes.rs"]
mod nodes;
#[path = "cluster/operations.rs"]
mod operations;
#[path = "cluster/planted.rs"]
mod planted;
#[path = "cluster/quorums.rs"]
mod quorums;
#[path = "cluster/repair.rs"]
mod repair;
#[path = "cluster/scenarios.rs"]
mod scenarios;
#[path = "cluster/second_cluster.rs"]
mod second_cluster;
#[path = "cluster/secrets.rs"]
mod secrets;
#[path = "cluster/shown.rs"]
mod shown;
#[path = "cluster/tls_peers.rs"]
mod tls_peers;
#[path = "cluster/tls_ports.rs"]
mod tls_ports;
#[path = "cluster/users.rs"]
mod users;
#[path = "cluster/waiting.rs"]
mod waiting;
