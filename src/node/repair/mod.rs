//! The shared state of background repair. The drivers are in `repair/`, the state machines in `protocol/`.
//!
//! - `anti_entropy`: Merkle trees.
//! - `collection_sync`: the causal history of a collection.
//! - `gc`: tombstones and their watermarks.
//! - `hints`: hints and missed keys.
//! - `rebuild`: whether this replica has lost data.
//! - `throttle`: the shared rate limit.

pub mod anti_entropy;
pub(crate) mod collection_sync;
pub mod gc;
pub mod hints;
pub(super) mod rebuild;
pub mod throttle;
