//! The part of replication that the write path uses under the partition lock.
//!
//! - `key_quorums`: a key's R, W and DW.
//! - `outbox`: operations queued for replicas.
//! - `receipts`: the replies to writes that other nodes have run.
//! - `restamp`: a new timestamp for a hidden write.
//! - `routing_table`: the routing snapshot.
//! - `service`: what the node can serve with that snapshot.
//! - `shared_entries`: operations that hold their large records by reference.
//! - `write_quorums`, `zone_lag`: the earlier values of W, and how far other zones are behind.
//! - `zone_table`: the routes for keys with `WRITES LOCAL`.

pub(crate) mod key_quorums;
pub mod outbox;
pub(crate) mod receipts;
mod restamp;
pub mod routing_table;
pub(crate) mod service;
pub(crate) mod shared_entries;
pub(crate) mod write_quorums;
pub(crate) mod zone_lag;
pub(crate) mod zone_table;

/// What all workers know about the progress of replicated writes.
#[derive(Debug)]
pub(crate) struct ReplicationState {
    /// How far other zones are behind this node.
    pub(crate) zone_lag: zone_lag::ZoneLag,
    /// The earlier values of W, for WAIT.
    pub(crate) write_quorums: write_quorums::WriteQuorums,
    /// The replies to forwarded writes of which this node has a copy.
    pub(crate) receipts: receipts::Receipts,
}
