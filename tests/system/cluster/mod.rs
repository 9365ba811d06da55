//! Tests clusters of real processes on loopback: multi-node commands, and faults under load. Clients on every node
//! record a history, which is checked against the guarantees. `docs/internals/testing.md` lists the guarantee of each
//! scenario.
//!
//! `DYNAMO_FAULT_SECONDS=10` sets the duration of every fault.

mod all_nodes;
mod audit;
mod backups;
mod balancer;
mod basic_faults;
mod bootstrap;
mod certificates;
mod changes;
mod checker;
mod clients;
mod cold;
mod commands;
mod console;
mod copies;
mod databases;
mod expiring_keys;
mod faults;
mod forgetting;
mod full_cache;
mod full_disk;
mod growth;
mod history;
mod hosts;
mod large_values;
mod latency;
mod long_scripts;
mod losses;
mod memory_limit;
mod mirror;
mod narrow;
mod nodes;
mod one_server;
pub(crate) mod operations;
mod pairs;
mod passwords;
mod planted;
mod pubsub;
mod quorums;
mod remedies;
mod repair;
mod restores;
mod s3_mock;
mod s3_servers;
mod scenarios;
mod search;
mod seaweed;
mod second_cluster;
mod secrets;
mod series;
mod shards;
mod shown;
mod small_disk;
mod sweep;
mod switch;
mod tls_peers;
mod tls_ports;
mod users;
mod waiting;
mod whole_collections;
