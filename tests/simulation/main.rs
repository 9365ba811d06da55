//! Simulator tests, run with `cargo simulate` (docs/internals/simulator.md).

#![allow(
    clippy::print_stdout,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::too_many_lines,
    clippy::unwrap_used,
    reason = "a report for people, timed by the real clock"
)]

mod abandoned_requests;
mod absences;
mod activation;
mod batches;
mod bloom_filters;
mod clocks;
mod commit_shortcuts;
mod compound_writes;
#[cfg(feature = "jemalloc")]
mod costs;
mod cut_off;
mod deadlines;
mod deciding;
mod deletes;
mod disk_limit;
mod disk_limit_types;
mod documents;
mod eviction;
mod exact_replies;
mod flushes;
mod flushes_in_exec;
mod forgetting;
mod former_writers;
mod gathering;
mod injected_bugs;
mod lagging_owners;
mod large_cluster;
mod late_applies;
mod late_writes;
mod local_writes;
mod long_strings;
mod long_transactions;
mod long_work;
mod lost_writes;
mod merge_forms;
mod merges;
mod message_filters;
mod mixed_keys;
mod network_faults;
mod no_quorum;
mod observers;
mod one_address;
mod one_node_fails;
mod one_partition;
mod one_server;
mod optimistic_reads;
mod oracle;
mod pacing;
mod pairing;
mod partial_failures;
mod pipeline_order;
mod pipelined_scripts;
mod placement;
mod progress;
mod pubsub;
mod quorums;
mod racing_changes;
mod random_runs;
mod read_batches;
mod recorded_seeds;
mod redis_version;
mod report;
mod retirement;
mod retries;
mod returning_node;
mod rolling_restart;
mod safe_writes;
mod scenarios;
mod search;
mod sentinel;
mod serializability;
mod service;
mod sessions;
mod several_keys;
mod sites;
mod sloppy_reads;
mod slow_causes;
mod snapshots;
mod streams;
mod strong;
mod strong_commands;
mod thresholds;
mod tracking;
mod transactions;
mod unread_keys;
mod upkeep;
mod visible_writes;
mod witnesses;

use dynamo::testing::sim::Bug;
use parking_lot::Mutex;

/// Use the server's allocator, because a run makes about a million small allocations.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The injected bug with this name.
fn named(name: &str) -> Option<Bug> {
    let mut all = Bug::ALL.iter().copied();
    all.find(|bug| format!("{bug:?}") == name)
}

/// Prints the log lines that `SIM_LOG` selects.
fn show_logs() {
    if let Ok(filter) = std::env::var("SIM_LOG") {
        // Another test may have installed the subscriber.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .without_time()
            .try_init();
    }
}

/// Calls `act` for each item, on all cores. Takes the items in order, each only when a core is free.
fn each<T>(items: impl Iterator<Item = T> + Send, act: impl Fn(T) + Sync) {
    let items = Mutex::new(items);
    let work = || std::iter::from_fn(|| items.lock().next()).for_each(&act);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
}
