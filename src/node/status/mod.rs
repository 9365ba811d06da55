//! What the node reports about itself.
//!
//! - `stats`, `cluster_stats`, `durations`, `memory`, `peers`: figures for INFO and /metrics.
//! - `audit_log`: who has changed what.
//! - `doctor`: RING DOCTOR.
//! - `events`: recent joins and failovers.
//! - `history`, `hot_keys`: RING TRAFFIC and RING HOTKEYS.
//! - `headroom`, `memory_watch`: how much more memory the process may take.
//! - `jobs`: the results of background jobs.
//! - `latency`, `slowlog`: LATENCY and SLOWLOG.
//! - `obstacles`: why the node refuses or stalls requests.
//! - `hash_tags`, `policy_advice`: what the doctor learns from sampled keys.
//! - `readiness`, `freshness`, `caught_up`: `/readyz`.
//! - `redis_files`: data of Redis that waits for an import.
//! - `second_cluster`: other clusters that this node has met.

pub(crate) mod audit_log;
pub(crate) mod caught_up;
pub mod cluster_stats;
pub mod doctor;
pub(crate) mod durations;
mod events;
pub(crate) mod freshness;
mod hash_tags;
pub(crate) mod headroom;
pub(crate) mod history;
mod hot_keys;
pub(crate) mod jobs;
pub mod latency;
pub mod memory;
pub(crate) mod memory_watch;
pub(crate) mod obstacles;
pub(crate) mod peers;
pub(crate) mod policy_advice;
mod readiness;
pub(crate) mod redis_files;
pub(crate) mod second_cluster;
pub mod slowlog;
pub mod stats;
