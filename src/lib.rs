//! A Redis-protocol server that is a Dynamo inside. Modules in reading order, lowest layer first;
//! each imports only what stands above it in this list (`tests/tidy/main.rs` holds the walls).

// `eprintln!` blocks on a full pipe and panics on a closed one. Use `tracing`.
#![warn(clippy::print_stderr)]

// Ground: ids, time and chance, settings.
pub mod types;

mod tls;

pub mod env;

pub mod config;

pub mod metrics;

// Values: pure data and algebra.
pub mod datatypes;
pub mod glob;
pub mod rdb;
pub mod resp;

pub mod version;

pub mod record;

pub mod ring;

mod acl;

// Machines: protocols as pure steps.
pub mod membership;

pub mod protocol;

// Disk: synchronous storage.
pub mod store;

// Shell: connections' state, the links between nodes, the node.
pub mod session;

pub mod peer;

pub mod node;

// Surface: Redis's commands, the server.
pub mod commands;

pub mod replication;

mod worker;

mod repair;

mod control;

pub mod server;

#[cfg(feature = "simulation")]
pub mod sim;

pub mod http;

pub mod cli;

mod released_paths;
#[doc(hidden)]
pub use released_paths::{cluster, coordinator};
