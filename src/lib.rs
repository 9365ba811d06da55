//! A Redis-protocol server with Dynamo-style replication.
//!
//! The modules are listed in reading order, lowest layer first. `tests/tidy/main.rs` defines and enforces which may
//! import which.

// `eprintln!` blocks on a full pipe and panics on a closed one. Use `tracing`.
#![warn(clippy::print_stderr)]

// Foundations: IDs, time, randomness and settings.
pub mod types;

mod tls;

pub mod env;

pub mod config;

pub mod metrics;

// Pure data types and their operations.
pub mod datatypes;
pub mod glob;
mod json;
pub mod rdb;
pub mod resp;

// Public only for the fuzz targets.
#[doc(hidden)]
#[allow(
    rustdoc::private_intra_doc_links,
    reason = "its page is for contributors"
)]
pub mod search;

pub mod version;

pub mod record;

pub mod ring;

mod acl;

// Protocols, as pure state machines.
pub mod membership;

pub mod protocol;

// Synchronous storage.
pub mod store;

// Shared state: sessions, peer links and the node.
pub mod session;

pub mod peer;

pub mod node;

// Redis commands and the server.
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
