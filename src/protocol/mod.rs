//! Pure state machines of the cluster protocols. They use no clock, socket, file or task.
//!
//! - `activation`: the start of a strong policy.
//! - `anti_entropy`: Merkle tree comparison.
//! - `client_lease`: when a load balancer may have given up the client connections.
//! - `cluster_time`: the time on which the members' clocks agree.
//! - `codec`: the encoding of their messages.
//! - `collection_sync`: element-level repair of a large collection.
//! - `fence`: what a node admits while its clients move to another cluster.
//! - `gc`: the watermark of tombstone garbage collection.
//! - `hints`: hinted handoff.
//! - `missed_keys`: keys that a replica missed when no fallback existed.
//! - `partition_sync`: page-by-page sync of a partition between two replicas.
//! - `pubsub`: the delivery of published messages to other nodes.
//! - `search`: the messages of a query.
//! - `rebalance`: the change from one layout to the next.
//! - `seat`: the choice of the coordinator of each partition.
//! - `throttle`: rate control of background work.
//! - `tracking`: the change feed of client-side caching.
//! - `write_pace`: how writes slow down to the pace of the flusher.

pub(crate) mod activation;
pub mod anti_entropy;
pub(crate) mod client_lease;
pub(crate) mod cluster_time;
pub(crate) mod codec;
pub mod collection_sync;
pub(crate) mod copies;
pub(crate) mod disk_limit;
pub(crate) mod fence;
pub mod gc;
pub mod hints;
pub mod missed_keys;
pub mod partition_sync;
pub(crate) mod pubsub;
pub mod rebalance;
pub(crate) mod receipts;
pub(crate) mod search;
pub mod seat;
pub(crate) mod snapshot;
pub mod throttle;
pub(crate) mod tracking;
pub(crate) mod transaction;
pub(crate) mod write_pace;
pub(crate) mod zone_lag;
