//! Commands that need more than one node.
//!
//! - `transaction`: commands, scripts and EXECs that run atomically across partitions.
//! - `per_key`: MGET, MSET and DEL, split by key.
//! - `migrate_keys`: MIGRATE, also on a single node.
//! - `watch`: WATCH.
//! - `scan`, `listing`: SCAN, CONFLICTS, KEYS and DBSIZE.
//! - `snapshot`: SYNC.
//! - `broadcast`, `others`: commands for every node.
//! - `legacy`, `sort`: what runs instead of a transaction in the middle of an upgrade.
//! - `rpc`, `replies`: the sub-requests of all these.

mod broadcast;
pub(super) mod legacy;
mod listing;
mod migrate_keys;
mod others;
mod per_key;
pub(super) mod replies;
mod rpc;
mod scan;
mod snapshot;
mod sort;
mod transaction;
mod watch;
