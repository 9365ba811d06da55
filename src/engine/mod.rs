//! The storage engine: the keys of one node, in memory and on disk. It knows nothing of `Node`, which passes it the
//! values that it needs.
//!
//! - `keyspace`: partitions, locking, reads, writes, merging, expiry and eviction.
//! - `storage`: group commit, the commit log, flushing, loading and recovery.
//! - `replication`, `repair`, `transaction`: the parts of these protocols that are stored with the keys, or that a
//!   write uses under its partition's lock.
//! - `changes`: the backups, indexes and client caches that learn of each change.
//! - `memory`: how much more memory the process may take.
//! - `sim_hooks`: hooks for the simulator.

pub mod changes;
pub mod keyspace;
pub mod memory;
pub mod repair;
pub mod replication;
pub mod sim_hooks;
pub mod storage;
pub mod transaction;

pub use keyspace::blocked::Waiter;
pub use keyspace::blocked::{Stay, WaitQueue, Wake, group_needing};
pub use keyspace::collection::views::{
    HashView, LexBound, ListView, ScoreBound, SetView, SortedSetView, scan_reach,
};
pub use keyspace::collection::write::Change;
pub use keyspace::digest::digest_of;
pub use keyspace::hlc::doubt::ClockAtStart;
pub use keyspace::hlc::pace::Pace;
pub use keyspace::inspect::is_as_it_was;
pub use keyspace::large_values::AHEAD_BYTES;
pub use keyspace::locked::string_parts::{StringType, StringView};
pub use keyspace::locked::{Locked, Refusal};
pub use keyspace::merge::{
    Absorbed, Incoming, NotAbsorbed, spelled, translated_clock, translated_delta, translated_record,
};
pub use keyspace::partition::Sizes;
pub use keyspace::policy::{Conflict, Policies, Policy};
pub use keyspace::prefetch::TOGETHER;
pub use keyspace::rewrites::BeforeWrite;
pub use keyspace::scan::{ColdRecords, Scanner, Select};
pub use keyspace::scan::{HeldPage, Wanted, canonical_cursor, cursor_at, partition_of};
pub use keyspace::write::Deadline;
pub use keyspace::{Founding, Keyspace, Place};
pub use storage::DiskEngine;
pub use storage::engine_ref::EngineRef;
pub use storage::wal::barrier::Moment;
pub use storage::wal::batch::WriteBatch;
pub use storage::wal::commit::{Committed, LOG_FAILED};
