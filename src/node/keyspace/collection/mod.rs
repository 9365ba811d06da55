//! Hashes, sets, sorted sets, lists and streams in the keyspace.
//!
//! - `slab`: in-memory storage.
//! - `views`: typed views for commands.
//! - `write`, `finish`: the write path.
//! - `single_element`: fast paths for writes of one element.
//! - `incremental_delete`: deletes in chunks.
//! - `removed_counters`: keeps the removed counts of local keys from returning.
//! - `trim`: keeps clocks short.

pub(in crate::node) mod finish;
pub(super) mod incremental_delete;
pub(in crate::node) mod removed_counters;
mod single_element;
pub(crate) mod slab;
mod trim;
pub mod views;
pub(crate) mod write;
