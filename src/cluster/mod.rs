//! The cluster as a worker drives it: routing, replication, reads that ask others, forwarded commands.
//!
//! ```text
//!   connection ─► dispatch ─► hook ──► here: table, stage ──► fanout ──► link ──► peer's serve
//!                              │                                          ▲             │
//!                              └──► elsewhere: link ── Command ───────────┘   Ack, Answer, ReadAnswer
//!   pass: the replies of one pass over the input, each until it has its quorum
//! ```
//!
//! No socket, task or clock here: drivers in `server` write [`Link::out`] and [`Served::out`], and hand
//! in what arrives. What is always true: a reply leaves only when W distinct nodes have committed what
//! it acknowledges, or R hold what it shows; what a peer sent is understood or its link is closed.

mod acks;
mod again;
mod ahead;
mod answers;
mod ask;
mod asks;
mod clocks;
mod consult;
mod copies;
mod epochs;
mod floors;
mod frames;
mod hook;
pub mod inner;
mod latency;
mod link;
mod observed;
mod operations;
mod overdue;
mod pass;
mod patience;
mod plane;
mod refusals;
mod requests;
mod seating;
mod serve;
mod unit;
pub mod view;
mod waiting;
mod wire;

pub use answers::Late;
pub use ask::{Question, Whom};
pub use asks::{Ask, NOT_SEAT_REPLY, TOO_LATE, put_answers, put_farewell};
pub use consult::Consulted;
pub use hook::Hook;
pub use link::{Fate, Link};
pub use pass::{Anew, Asked, Pass, Span};
pub use patience::travel_ms;
pub use plane::Plane;
pub use seating::{Act, Seating};
pub use serve::{Served, put_synced};
pub use wire::Malformed;

#[cfg(test)]
mod tests;
