//! Seats: chooses the one node that coordinates the writes of each partition.
//!
//! In the Dynamo paper (section 4.5), the coordinator is typically the first node of the preference
//! list. `docs/internals/seats.md` explains this protocol in full.
//!
//! One owner of each partition, the seat, coordinates all of its writes while it is reachable. This
//! makes a read-modify-write atomic, and ordinary clients create no siblings. There is no election:
//! the reachable owners agree on a seat, and a write of an ordinary key does not wait for one. Only
//! strong keys, and the pre-vote of a cluster with one partition, need a majority.
//!
//! ```text
//!  S (seat)        C (claimant)         D (owner)
//!   │  ✗ believed down  │                   │
//!   │                   ├─ Claim (t, C) ───▶│  promises (t, C): a write of S is foreign from now on
//!   │                   │◀───────── Yield ──┤
//!   │                   │                   │  C coordinates: reads N − W + 1 owners before each
//!   │                   │◀════ exchange ═══▶│  read-modify-write
//!   │                   │                   │  C is seated: its own copy is enough
//! ```
//!
//! # Invariants
//!
//! An owner's promises only increase, even across restarts. A restarted owner acts as if it had
//! promised its start time to no node ([`Epoch::forgotten`]). Its hybrid clock puts that time above
//! all its earlier promises. Each epoch is claimed only once.
//!
//! A claimant is seated once N − W + 1 owners in every live layout, itself included, have promised
//! its epoch and then synced the partition with it (an *exchange*). Every set of W owners of a
//! layout includes one of them.
//!
//! A seat claims again after a layout change or an owner's restart. An owner needs no new sync if
//! it synced under the previous claim and has promised no other node since ([`Message::Kept`]),
//! because it has accepted no serialized write from another node.
//!
//! A write is **serialized** (or *clean*) if all of these hold:
//!
//! 1. W owners in each live layout acknowledged it without a [`Notice`].
//! 2. At that point, its coordinator still promised the epoch under which the write began
//!    ([`SeatMap::promised`]).
//! 3. The coordinator was seated, or had first read `reads` owners in each layout (itself included)
//!    that promised that epoch.
//!
//! **Guarantee.** Of any two serialized writes of a partition, one saw the other. A serialized
//! write sees every serialized write that was acknowledged before it began.
//!
//! Proof. Writes of the same epoch ran on one node under one lock. Otherwise, let write a have the
//! earlier epoch, and write b the later epoch, of node Y. Among the W owners that acknowledged a is
//! one, x, that promised Y. It merged a before it promised: a replica merges first and then checks
//! its promise, so its acknowledgement would otherwise have carried a notice. Y read x or synced
//! with it after the promise, so b saw a. The same holds if x is Y or the coordinator of a.
//!
//! Two nodes can both *believe* that they are seated only while the earlier one has received no
//! claim or acknowledgement from the later one's N − W + 1 owners. In that time none of its writes
//! can get W acknowledgements without a notice, and a notice unseats it. When all nodes are
//! connected and no message is in flight, the first-ranked owner is the only seat (`rank`). With
//! one partition, a healthy seat ranks first (`pre_vote`).
//!
//! Not guaranteed: on a superseded seat, a command that writes nothing (GET, or SETNX returning 0)
//! may miss the newest write. Unserialized writes, including those that count a fallback, have no
//! order. They merge.
//!
//! # For the driver
//!
//! - Execute effects in order. Send messages and deltas to a peer over one FIFO link. Reordering
//!   them is safe, but leaves more writes unserialized.
//! - Call [`SeatMap::standing`] under the partition lock, and [`SeatMap::observe_write`] after
//!   merging the write.
//! - Attach [`SeatMap::stamp`] to each write. It adds no bytes for an owner that has yielded.
//! - Report partitions that are being rebuilt ([`Input::Lacks`]), so that the local copy does not
//!   count for this node's claims. Its replies and syncs must not count for other nodes' claims
//!   either: its promise holds, but its data is incomplete.

mod batch;
mod codec;
mod interface;
mod machine;
mod map;
mod message;
mod partitions;
mod peer_events;
mod pre_vote;
mod rank;
pub mod seating;
mod state;
mod zone;

#[cfg(test)]
pub use codec::MAX_MESSAGE_BYTES;
pub use codec::decode;
pub use interface::{Effect, Input};
pub use machine::Seats;
#[cfg(test)]
pub use machine::{HOLD_MS, RESEND_MS};
pub use map::{Incumbency, SeatMap, Standing};
pub use message::{Epoch, Message, Notice};
pub use partitions::{MAX_PARTITIONS, Partitions};
pub use rank::{Preferences, Reports};
pub use zone::ZoneSeating;

#[cfg(test)]
mod tests;
