//! What the node reports about itself.
//!
//! - `stats`, `cluster_stats`, `durations`, `peers`: figures for INFO and /metrics.
//! - `audit_log`: who has changed what.
//! - `doctor`: RING DOCTOR.
//! - `events`: recent joins and failovers.
//! - `history`, `hot_keys`: RING TRAFFIC and RING HOTKEYS.
//! - `jobs`: the results of background jobs.
//! - `latency`, `slowlog`: LATENCY and SLOWLOG.
//! - `phases`: where the time of a request goes.
//! - `obstacles`: why the node refuses or stalls requests.
//! - `hash_tags`, `policy_advice`, `split_risks`: what the doctor learns from sampled keys.
//! - `readiness`, `freshness`, `caught_up`: `/readyz`.
//! - `redis_files`: data of Redis that waits for an import.
//! - `second_cluster`: other clusters that this node has met.
//! - `slow_waits`, `disk_answer`: the time that requests lose to a slow disk.

pub mod audit_log;
pub mod caught_up;
pub mod cluster_stats;
pub mod disk_answer;
pub mod doctor;
pub mod durations;
mod events;
pub mod freshness;
mod hash_tags;
pub mod history;
mod hot_keys;
pub mod jobs;
pub mod latency;
pub mod obstacles;
pub mod peers;
pub mod phases;
pub mod policy_advice;
pub mod process;
mod readiness;
pub mod redis_files;
pub mod second_cluster;
pub mod slow_waits;
pub mod slowlog;
pub mod split_risks;
pub mod stats;
