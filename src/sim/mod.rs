//! The deterministic simulator: whole clusters in one thread, on simulated clocks, network and disks. What
//! runs is what ships: the server's drivers, its machines, its engine; only sockets, time, chance and
//! disks are replaced, at the gates in `env` and `store` (docs/internals/simulator.md).
//!
//! ```text
//!   seed ─► plan: shape, clocks, faults          clients ─► history ─► oracle ─► violations
//!             │                                     │
//!           direct ─► machines (node, disk, clock) ─┴─ network          trace: one hash of it all
//! ```
//!
//! What is always true: a seed gives the same run, bit by bit, on every machine; whoever judges a run sees
//! only what clients saw and what owners show, so that no check knows the mechanism that it is for. One more oracle
//! looks at dots, after every step.

mod application;
mod cache;
mod client;
mod conditions;
mod direct;
mod dots;
mod drill;
mod everywhere;
pub mod history;
mod link;
mod load;
mod machine;
pub mod operate;
pub mod oracle;
mod parts;
pub mod plan;
mod reply;
mod rest;
mod script;
mod strike;
mod verdict;
mod world;

pub use crate::types::planted::Wrong;
pub use application::{Workload, simulate_application};
pub use cache::Cache;
pub use conditions::{deployment, script_in_memory};
pub use direct::{Outcome, simulate};
pub use load::{Pace, Samples, load};
pub use oracle::Violation;
pub use script::{Cluster, script};
