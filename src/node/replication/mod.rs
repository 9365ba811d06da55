//! The part of replication that the write path uses under the partition lock.
//!
//! - `outbox`: operations queued for replicas.
//! - `receipts`: the replies to writes that other nodes have run.
//! - `restamp`: a new timestamp for a hidden write.
//! - `routing_table`: the routing snapshot.
//! - `shared_entries`: operations that hold their large records by reference.
//! - `zone_table`: its routes for keys with `WRITES LOCAL`.

pub mod outbox;
pub(crate) mod receipts;
mod restamp;
pub mod routing_table;
pub(crate) mod shared_entries;
pub(crate) mod write_quorums;
pub(crate) mod zone_lag;
pub(crate) mod zone_table;
