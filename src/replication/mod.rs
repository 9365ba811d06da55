//! Replication: the path of a request between nodes, without I/O.
//!
//! The cluster as a worker drives it: routing, replication, reads that ask others, forwarded commands.
//!
//! ```text
//!   connection ─► dispatch ─► route ─► here: table, batch ──► outbox ──► link ──► peer's replica
//!                              │                                          ▲             │
//!                              └──► elsewhere: link ── Command ───────────┘   Ack, Answer, ReadAnswer
//!   pipeline: the replies of one pass over the input, each until it has its quorum
//! ```
//!
//! No socket, task or clock here: drivers in `server` write [`Link::out`] and [`Served::out`], and hand
//! in what arrives. What is always true: a reply leaves only when W distinct nodes have committed what
//! it acknowledges, or R hold what it shows; what a peer sent is understood or its link is closed.
//!
//! - `route`: where a command runs.
//! - `pipeline`, `quorum`: what its reply waits for.
//! - `read_repair`: replicas that differ.
//! - `data_plane`, `link`, `wakeups`: the coordinator's side of peer links.
//! - `replica`, `rpc`: the replica's side, and internal requests.
//! - `expiry`: expiry of collections.
//! - `codec`: the wire format.

mod codec;
mod data_plane;
mod expiry;
mod link;
mod pipeline;
mod quorum;
mod read_repair;
mod replica;
mod route;
pub mod rpc;
mod shedding;
mod stalls;
pub(crate) mod transaction;
mod wakeups;

pub use codec::Malformed;
pub use codec::forwarded::{Ask, NOT_SEAT_REPLY, TOO_LATE, put_answers, put_farewell};
pub use data_plane::Plane;
pub use link::{Fate, Link};
pub use pipeline::{Anew, Asked, Pass, Span};
pub use quorum::hedge::travel_ms;
pub use quorum::read_before_write::Consulted;
pub use read_repair::Late;
pub use replica::{Served, put_synced};
pub use route::Hook;
pub use rpc::client::{Question, Whom};

#[cfg(test)]
mod tests;
