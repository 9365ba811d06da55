//! Tombstone garbage collection (GC): a watermark ("floor") says which tombstones can be dropped.
//!
//! A delete must be remembered for as long as an old copy of the value can return. Each owner
//! decides locally when it no longer needs the tombstone for that.
//!
//! Each owner of a partition has a *floor*, which maps actors to hybrid times. The owner has seen
//! all of an actor's writes to the partition up to that time: each is either live here or
//! superseded. The floor is thus part of every key's causal history, even if the key has no record.
//! A tombstone at or below the floor adds no information and is dropped. An old copy is still
//! rejected, by whatever path it arrives.
//!
//! ```text
//!   owner                                          other owner
//!    ├── request the partition's floor ─────────────▶│
//!    │◀──────────────────────────── its floor, S ────┤  includes its own writes
//!    ├── compare Merkle trees, sync differences ────▶│  `anti_entropy`, `partition_sync`
//!    ┆                                               │
//!    floor := floor ∨ S      later, once S is logged after all the writes that it covers
//! ```
//!
//! # Invariant
//!
//! A replica *considers a write dead* if its history or floor covers the write and the write is not
//! live there. Every write that a replica considers dead was in fact superseded.
//!
//! *Proof*, by the events that can change a replica:
//!
//! 1. It writes. A node has its own writes: it raises its own entry under the partition lock, and
//!    only while it has dropped no record of the partition above that entry.
//! 2. It merges another copy. A version stays unless the other side considers it dead, which by
//!    induction is correct.
//! 3. It adopts a peer's floor S. It has synced all differences in a comparison that began after S
//!    was read. Each write that S covers was then live on both sides or on neither. If on neither,
//!    the peer already considered it dead.
//! 4. It drops a tombstone at or below the floor. It considers the same writes dead as before.
//! 5. It drops or loses other records. It then has no floor.
//! 6. It crashes and loses the end of its log. A floor is logged after the writes that it covers,
//!    so it is lost with them.
//! 7. It raises the entry of a retired actor, or of one that has dropped its own writes. It has then
//!    merged every such write that any member holds (`retirement.rs`).
//! 8. It adopts the floor of a backup. It has merged all of that backup's records, so this is like event 3. ∎
//!
//! It follows that:
//!
//! - *No acknowledged write is lost.* A merge drops only superseded writes.
//! - *No deleted value returns.* A replica that acknowledged a delete considers the deleted writes
//!   dead forever. Its floor accompanies its replies about a key
//!   ([`Record::absorb`](crate::record::Record::absorb)), and R + W > N.
//! - *Floors do not wait for unreachable owners.* Such an owner stalls only its own entry, so only
//!   the tombstones of its last writes stay until it returns. This costs no safety: the other
//!   owners' floors then show that its old copies are dead.
//!
//! A tombstone must also meet the writes that are concurrent with it. `horizon.rs` decides when it has.
//!
//! See `docs/internals/tombstone-gc.md` for details, and
//! `docs/internals/decisions.md#13-floors-without-rounds` for the rejected alternative.

mod gained;
pub mod horizon;
mod machine;
pub mod outage;
pub mod retirement;

#[cfg(test)]
pub use machine::Due;
pub use machine::{Floors, Rising};

#[cfg(test)]
mod tests;
