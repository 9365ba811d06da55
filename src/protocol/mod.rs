//! Pure state machines of the cluster protocols. They use no clock, socket, file or task.
//!
//! - `activation`: the start of a strong policy.
//! - `anti_entropy`: Merkle tree comparison.
//! - `client_lease`: when a load balancer may have given up the client connections.
//! - `client_maps`: which node lists a partition for cluster clients.
//! - `cluster_time`: the time on which the members' clocks agree.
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
//! - `turn`: the order of changes to layouts, users, indexes, functions, policies and settings.
//! - `write_pace`: how writes slow down to the pace of the flusher.

pub mod activation;
pub mod anti_entropy;
pub mod client_lease;
pub mod client_maps;
pub mod cluster_time;
pub mod collection_sync;
pub mod copies;
pub mod disk_limit;
pub mod fence;
pub mod gc;
pub mod hints;
pub mod missed_keys;
pub mod partition_sync;
pub mod pubsub;
pub mod rebalance;
pub mod receipts;
pub mod saved_floors;
pub mod search;
pub mod seat;
pub mod snapshot;
pub mod throttle;
pub mod tracking;
pub mod transaction;
pub mod turn;
pub mod write_pace;
pub mod zone_lag;
