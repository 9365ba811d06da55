//! Clusters of real processes on loopback: commands that concern several nodes; and faults under load,
//! with clients on every node that record what they are told, and checks of what was promised
//! (`docs/internals/testing.md` names the guarantee that each scenario checks).
//!
//! `DYNAMO_FAULT_SECONDS=10` makes every fault last that long.

mod bootstrap;
mod certificates;
mod changes;
mod checker;
mod clients;
mod cold;
mod commands;
mod console;
mod copies;
mod faults;
mod forgetting;
mod full_disk;
mod growth;
mod history;
mod hosts;
mod latency;
mod long_scripts;
mod losses;
mod narrow;
mod nodes;
mod operations;
mod planted;
mod quorums;
mod repair;
mod scenarios;
mod second_cluster;
mod secrets;
mod shown;
mod tls_peers;
mod tls_ports;
mod users;
mod waiting;
