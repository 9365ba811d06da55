//! Replication: the path of a request between nodes, without I/O.
//!
//! This module routes commands, replicates writes and runs quorum reads for one worker.
//!
//! ```text
//!   connection ─► dispatch ─► route ─► here: table, batch ──► outbox ──► link ──► peer's replica
//!                              │                                          ▲             │
//!                              └──► elsewhere: link ── Command ───────────┘   Ack, Answer, ReadAnswer
//!   pipeline: holds the replies of one batch of requests until each has its quorum
//! ```
//!
//! The drivers in `server` own the sockets, tasks and timers. They write `Link::out` and [`Served::out`], and pass
//! in the frames that arrive. A reply is sent only when W distinct nodes have committed its writes, or R nodes hold
//! the data that it shows. A malformed frame closes its link.
//!
//! Some names recur in all files. The *entry node* is the node to which the client is connected. An *operation* is one
//! log entry sent to a replica, and a *group* is all the writes that a worker commits together. A *unit* is an EXEC,
//! or the writes that a replica must merge together. A *digest* is a hash of a key's versions.
//!
//! - `route`: which path a command takes.
//! - `pipeline`, `quorum`: what its reply waits for.
//! - `read_repair`: replicas that differ.
//! - `shared_loads`: cold keys, which all owners load at the same time.
//! - `data_plane`, `links`, `link`, `wakeups`: the coordinator's side of peer links.
//! - `replica`, `rpc`: the replica's side, and internal requests.
//! - `pairing`, `early_replies`: a write between two nodes, in one round trip.
//! - `lease`: writes that a load balancer may have given up.
//! - `transaction`: the steps of a transaction at a seat.
//! - `stalls`, `shedding`: silent and slow peers.
//! - `phases`: whom a slow request has waited for.
//! - `expiry`, `flush_quorum`, `search`, `zone_lag`: the rules of those features that concern several nodes.
//! - `codec`: the wire format.
//!
//! A field `asked` refers to a request as its client has sent it.

mod codec;
mod data_plane;
mod early_replies;
mod expiry;
mod flush_quorum;
mod lease;
mod link;
mod links;
mod pairing;
mod phases;
mod pipeline;
mod quorum;
mod read_repair;
mod replica;
mod route;
pub mod rpc;
pub mod search;
mod shared_loads;
mod shedding;
mod stalls;
pub mod transaction;
mod wakeups;
mod zone_lag;

pub use codec::Malformed;
pub use codec::forwarded::put_answers_with_digests;
pub use codec::forwarded::{ForwardedRequest, NOT_SEAT_REPLY, TOO_LATE, put_answers, put_farewell};
pub use data_plane::DataPlane;
pub use flush_quorum::FlushQuorum;
pub use link::DeliveryStatus;
#[cfg(test)]
pub use link::Link;
pub use link::request_age::LateWrite;
pub use pairing::{Pairer, Partner, Watched};
pub use phases::Holdup;
pub use pipeline::lost::{LostWrite, LostWriteFinding};
pub use pipeline::overtime::{GRACE_FROM_MS, OVERTIME_MAX};
pub use pipeline::regroup::regroup;
pub use pipeline::{PendingReplies, RetryState, SavedSession, Span};
pub use quorum::hedge::travel_ms;
pub use quorum::read_before_write::Consulted;
pub use quorum::read_before_write::Heard;
pub use read_repair::DeferredAnswer;
pub use replica::AckHold;
pub use replica::{Served, put_synced};
pub use route::Router;
pub use route::path::Split;
pub use rpc::client::NodeRequest;
pub use shared_loads::{ALL_OWNERS, load_ahead};

#[cfg(test)]
mod tests;
