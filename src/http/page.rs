//! The page /metrics: every metric of the catalog with its present value.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use crate::acl::{DEFAULT, Reason};
use crate::commands::Registry;
use crate::engine::memory;
use crate::engine::storage::DiskEngine;
use crate::metrics as catalog;
use crate::metrics::{Metric, Page};
use crate::node::Node;
use crate::node::replication::service::Service;
use crate::node::replication::zone_lag::{Lag, LagMeter};
use crate::node::status::cluster_stats::Report;
use crate::node::status::doctor::{RecentFindings, write_metric};
use crate::node::status::jobs::JobReport;
use crate::node::status::obstacles::{OBSTACLES, StorageUse};
use crate::node::status::stats::CommandStats;
use crate::session::{Account, Gauge};

/// The label of the sum of all series whose names are hidden.
const HIDDEN: &str = "*";

/// Unless `shows_names`, the page has no word that a client has chosen.
pub fn page(node: &Node, shows_names: bool) -> String {
    let mut page = Page::default();
    process(node, &mut page);
    write_metric(&RecentFindings::of(node), &mut page);
    traffic(node, &mut page);
    errors(node, shows_names, &mut page);
    tls(node, &mut page);
    commands(node, &mut page);
    super::latency::histograms(node, &mut page);
    users(node, shows_names, &mut page);
    keyspace(node, &mut page);
    search(node, &mut page);
    cluster(node, &mut page);
    zone_lag(node, &mut page);
    jobs(node, &mut page);
    backups(node, &mut page);
    transactions(node, &mut page);
    if let Some(disk) = &node.disk {
        storage(disk, &mut page);
    }
    page.finish()
}

fn all(page: &mut Page, rows: &[(Metric, u64)]) {
    for (metric, value) in rows {
        page.put(*metric, value);
    }
}

fn process(node: &Node, page: &mut Page) {
    let engine = if node.engine().is_logged() {
        "fjall"
    } else {
        "memory"
    };
    page.head(catalog::BUILD_INFO);
    let redis_version = node.config.load().client.redis_version.to_string();
    let labels = [env!("CARGO_PKG_VERSION"), &redis_version, engine];
    page.sample(catalog::BUILD_INFO, &labels, 1);
    let up = node.clock.wall().0.saturating_sub(node.started.0);
    page.put(catalog::UPTIME, up as f64 / 1_000.0);
    let (system, user) = memory::cpu_seconds();
    page.head(catalog::CPU);
    page.sample(catalog::CPU, &["system"], system);
    page.sample(catalog::CPU, &["user"], user);
    page.put(catalog::READY, u8::from(node.readiness().is_ok()));
    page.head(catalog::BLOCKED);
    for it in OBSTACLES {
        page.sample(catalog::BLOCKED, &[it.name], u8::from(it.is_present(node)));
    }
    page.head(catalog::IMPAIRED);
    for (reason, holds) in node.routing().impairments() {
        page.sample(catalog::IMPAIRED, &[reason], u8::from(holds));
    }
    let share = StorageUse::of(node).map(|it| it.used as f64 / it.limit as f64);
    page.put(catalog::STORAGE_USED, share.unwrap_or(0.0));
    let figures = memory::figures(&node.keyspace);
    let config = node.config.load();
    let dirty = node.keyspace.sums.dirty_bytes.load(Relaxed).max(0) as u64;
    all(
        page,
        &[
            (catalog::MEMORY_ALLOCATED, figures.allocated),
            (catalog::MEMORY_RESIDENT, figures.rss),
            (catalog::MAX_MEMORY, config.storage.max_memory),
            (catalog::TABLE_BYTES, figures.table),
            (catalog::DIRTY_BYTES, dirty),
            (
                catalog::SERVER_LOG_DROPPED,
                crate::env::log::dropped_lines(),
            ),
        ],
    );
}

fn search(node: &Node, page: &mut Page) {
    let report = node.indexes().report();
    all(
        page,
        &[
            (catalog::SEARCH_INDEXES, report.definitions),
            (catalog::SEARCH_BUILDING, report.building),
            (catalog::SEARCH_DISCARDED, report.discarded),
            (catalog::SEARCH_DOCUMENTS, report.documents),
            (catalog::SEARCH_MEMORY, report.memory_bytes),
            (catalog::SEARCH_MAX_MEMORY, report.memory_limit),
            (catalog::SEARCH_BACKLOG, report.backlog),
        ],
    );
}

fn users(node: &Node, shows_names: bool, page: &mut Page) {
    let accounts = node.users.accounts();
    let named: u64 = accounts.iter().map(|it| u64::from(it.connections())).sum();
    let sums = |value: &dyn Fn(&Account) -> u64| {
        let mut sums = BTreeMap::<&str, u64>::new();
        for account in &accounts {
            let is_shown = shows_names || account.name == DEFAULT;
            let label = if is_shown { &account.name } else { HIDDEN };
            *sums.entry(label).or_default() += value(account);
        }
        sums
    };
    page.head(catalog::USER_CONNECTIONS);
    for (user, sum) in sums(&|it| match it.name.as_str() {
        DEFAULT => (node.clients.len() as u64).saturating_sub(named),
        _ => u64::from(it.connections()),
    }) {
        page.sample(catalog::USER_CONNECTIONS, &[user], sum);
    }
    page.head(catalog::USER_COMMANDS);
    for (user, sum) in sums(&|it| it.commands.load(Relaxed)) {
        page.sample(catalog::USER_COMMANDS, &[user], sum);
    }
    page.head(catalog::USER_DENIED);
    for reason in Reason::ALL {
        for (user, sum) in sums(&|it| it.denials.get(reason)) {
            page.sample(catalog::USER_DENIED, &[user, reason.name()], sum);
        }
    }
}

/// A script's error can begin with a key or a value. A code has only capital letters.
fn errors(node: &Node, shows_names: bool, page: &mut Page) {
    let mut sums = BTreeMap::<String, u64>::new();
    for (word, count) in node.stats.errors() {
        let is_shown = shows_names || word.bytes().all(|it| it.is_ascii_uppercase());
        let label = if is_shown { word } else { HIDDEN.to_owned() };
        *sums.entry(label).or_default() += count;
    }
    page.head(catalog::ERRORS);
    for (word, sum) in sums {
        page.sample(catalog::ERRORS, &[&word], sum);
    }
}

fn jobs(node: &Node, page: &mut Page) {
    let jobs = node.stats.jobs.report(node.mono_ms());
    let mut put = |metric, value: fn(&JobReport) -> u64| {
        page.head(metric);
        for job in &jobs {
            page.sample(metric, &[job.name], value(job));
        }
    };
    put(catalog::JOB_FAILING, |it| it.failing.is_some().into());
    put(catalog::JOB_FAILURES, |it| it.failures);
    put(catalog::JOB_SUCCESS, |it| {
        it.last_success.map_or(0, |at| at.0 / 1_000)
    });
}

fn backups(node: &Node, page: &mut Page) {
    let times = node.facts.last_backup.times();
    let overdue = times.overdue_since(node.clock.wall());
    page.put(
        catalog::LAST_BACKUP,
        times.last.map_or(0, |it| it.0 / 1_000),
    );
    page.put(catalog::BACKUP_OVERDUE, u8::from(overdue.is_some()));
}

fn transactions(node: &Node, page: &mut Page) {
    let stats = &node.transactions.stats;
    page.head(catalog::TRANSACTIONS);
    page.sample(
        catalog::TRANSACTIONS,
        &["committed"],
        stats.committed.load(Relaxed),
    );
    page.sample(
        catalog::TRANSACTIONS,
        &["failed"],
        stats.failed.load(Relaxed),
    );
    page.head(catalog::RESTART_REASONS);
    for (reason, count) in stats.restarts() {
        page.sample(catalog::RESTART_REASONS, &[reason], count);
    }
    page.head(catalog::RERUN_REASONS);
    for (reason, count) in stats.reruns() {
        page.sample(catalog::RERUN_REASONS, &[reason], count);
    }
    page.put(
        catalog::LOCK_WAIT,
        stats.lock_wait_us.load(Relaxed) as f64 / 1e6,
    );
    all(
        page,
        &[
            (catalog::TRANSACTION_RESTARTS, stats.all_restarts()),
            (catalog::TRANSACTION_BATCHES, stats.batches.load(Relaxed)),
            (catalog::LOCK_WAITS, stats.lock_waits.load(Relaxed)),
            (catalog::INTENTS, stats.intents.load(Relaxed)),
            (catalog::INTENTS_RECOVERED, stats.recovered.load(Relaxed)),
        ],
    );
}

/// Writes the metrics for this node's view of the cluster and its role in it.
fn cluster(node: &Node, page: &mut Page) {
    let Report {
        layout,
        members,
        reachable,
        owned,
        seated,
        without_seat,
        lacking,
        hints,
        missed,
        peers,
        ..
    } = Report::of(node);
    let (counts, repairs) = (&node.stats.peers, &node.repairs);
    let service = Service::of(&node.routing(), &node.keyspace.policies.load());
    all(
        page,
        &[
            (catalog::PARTITIONS, node.keyspace.partition_count().into()),
            (catalog::MEMBERS, members),
            (catalog::REACHABLE, reachable),
            (catalog::LAYOUT, layout),
            (catalog::OWNED, owned),
            (catalog::SEATED, seated),
            (catalog::WITHOUT_SEAT, without_seat),
            (catalog::BELOW_QUORUM, service.failing() as u64),
            (catalog::AT_RISK, service.at_risk() as u64),
            (
                catalog::REFUSED_DECISIONS,
                counts.refused_decisions.load(Relaxed),
            ),
            (catalog::PEERS_LOST, counts.believed_down.load(Relaxed)),
            (catalog::PEERS_BACK, counts.believed_up.load(Relaxed)),
            (catalog::LINKS, counts.links.load(Relaxed).max(0) as u64),
            (catalog::LINKS_LOST, counts.links_lost.load(Relaxed)),
            (catalog::GOSSIP_ROUNDS, counts.gossip_rounds.load(Relaxed)),
            (
                catalog::GOSSIP_MESSAGES,
                counts.gossip_messages.load(Relaxed),
            ),
            (catalog::FORWARDED, counts.forwarded.load(Relaxed)),
            (catalog::RECOVERED_REPLIES, counts.recovered.load(Relaxed)),
            (catalog::REPEATED_WRITES, counts.repeated.load(Relaxed)),
            (catalog::SERVED, counts.served.load(Relaxed)),
            (catalog::PAIRED_WRITES, node.stats.sum(|w| &w.paired_writes)),
            (catalog::READ_REPAIRS, node.stats.read_repairs.load(Relaxed)),
            (catalog::HEDGED_READS, node.stats.hedged_reads.load(Relaxed)),
            (catalog::SLOPPY_READS, node.stats.sloppy_reads.load(Relaxed)),
            (
                catalog::HIDDEN_WRITES,
                node.stats.hidden_writes.load(Relaxed),
            ),
            (catalog::LACKING, lacking),
            (catalog::AAE_HASHED, repairs.hashed.load(Relaxed)),
            (catalog::AAE_COMPARISONS, repairs.comparisons.load(Relaxed)),
            (catalog::AAE_DIFFERENCES, repairs.differences.load(Relaxed)),
            (catalog::AAE_REPAIRING, repairs.running.load(Relaxed)),
            (catalog::AAE_BYTES, repairs.compared_bytes.load(Relaxed)),
            (catalog::EXCHANGED_RECORDS, repairs.records.load(Relaxed)),
            (catalog::EXCHANGED_BYTES, repairs.record_bytes.load(Relaxed)),
            (catalog::HINTS, hints.count),
            (catalog::HINT_BYTES, hints.bytes),
            (catalog::HINTS_DELIVERED, hints.delivered),
            (catalog::HINTS_REFUSED, hints.refused),
            (catalog::MISSED_OWNERS, missed.owners),
            (catalog::MISSED_KEYS, missed.keys),
            (catalog::MISSED_PARTITIONS, missed.partitions),
            (catalog::MISSED_BYTES, missed.bytes),
            (catalog::MISSED_DELIVERED, missed.delivered),
            (catalog::MISSED_COLLAPSED, missed.collapsed),
        ],
    );
    let pace = node.pacing.report();
    page.put(catalog::FOREGROUND_P99, pace.p99_us as f64 / 1e6);
    page.put(catalog::BACKGROUND_PACE, pace.percent);
    page.put(catalog::HINT_AGE, hints.oldest_age_ms as f64 / 1_000.0);
    page.head(catalog::PEER_UP);
    for (name, up) in peers {
        page.sample(catalog::PEER_UP, &[&name], u8::from(up));
    }
    page.head(catalog::QUORUM_FAILURES);
    for (kind, counter) in [
        ("w", &counts.unmet_w),
        ("r", &counts.unmet_r),
        ("unreachable", &counts.unreachable),
        ("busy", &counts.busy),
    ] {
        page.sample(catalog::QUORUM_FAILURES, &[kind], counter.load(Relaxed));
    }
}

fn zone_lag(node: &Node, page: &mut Page) {
    let from = node.routing().own_zone().to_owned();
    let mut lags = LagMeter::of(node).zone_lags();
    // With its own zone, the series exist in every cluster.
    lags.push(Lag {
        zone: from.clone(),
        ..Lag::default()
    });
    page.head(catalog::ZONE_LAG);
    for lag in &lags {
        page.sample(
            catalog::ZONE_LAG,
            &[&from, &lag.zone],
            lag.age_ms as f64 / 1_000.0,
        );
    }
    page.head(catalog::ZONE_LAG_BYTES);
    for lag in &lags {
        page.sample(catalog::ZONE_LAG_BYTES, &[&from, &lag.zone], lag.bytes);
    }
}

fn traffic(node: &Node, page: &mut Page) {
    let stats = &node.stats;
    let [channels, _] = node.pubsub.channel_counts();
    let max_clients = node.config.load().client.max_clients;
    all(
        page,
        &[
            (catalog::CONNECTED_CLIENTS, node.clients.len() as u64),
            (catalog::BLOCKED_CLIENTS, node.clients.total(Gauge::Blocked)),
            (
                catalog::SERVING_WORKERS,
                stats.serving_workers.load(Relaxed),
            ),
            (catalog::MAX_CLIENTS, max_clients.into()),
            (catalog::CONNECTIONS, stats.connections.load(Relaxed)),
            (
                catalog::REJECTED_CONNECTIONS,
                stats.rejected_connections.load(Relaxed),
            ),
            (catalog::INPUT_BYTES, stats.sum(|w| &w.input_bytes)),
            (catalog::OUTPUT_BYTES, stats.sum(|w| &w.output_bytes)),
            (catalog::COMMANDS, stats.sum(|w| &w.total_commands)),
            (catalog::HITS, stats.sum(|w| &w.hits)),
            (catalog::MISSES, stats.sum(|w| &w.misses)),
            (catalog::PUBSUB_CHANNELS, channels as u64),
            (catalog::PUBSUB_PATTERNS, node.pubsub.patterns() as u64),
            (
                catalog::PUBSUB_GAP_DISCONNECTIONS,
                node.messages.closed_subscribers.load(Relaxed),
            ),
        ],
    );
}

fn tls(node: &Node, page: &mut Page) {
    let expiries = node.config.load().tls.expiries();
    let now = node.clock.wall().0 / 1_000;
    page.put(
        catalog::TLS_FAILURES,
        crate::env::net::tls::failed_handshakes(),
    );
    page.head(catalog::TLS_EXPIRY);
    for expiry in &expiries {
        page.sample(catalog::TLS_EXPIRY, &[expiry.setting], expiry.at);
    }
    let is_expiring = expiries.iter().any(|expiry| expiry.is_near(now));
    page.put(catalog::TLS_EXPIRING, u8::from(is_expiring));
}

/// Writes per-command metrics, omitting commands that were never called.
fn commands(node: &Node, page: &mut Page) {
    type Of = fn(&CommandStats) -> u64;
    let plain: [(Metric, Of); 3] = [
        (catalog::COMMAND_CALLS, |stats| stats.calls.get()),
        (catalog::COMMAND_REJECTED, |stats| stats.rejected.get()),
        (catalog::COMMAND_FAILED, |stats| stats.failed.get()),
    ];
    let workers = node.stats.workers();
    let sum = |number: u16, of: Of| -> u64 {
        let blocks = workers.iter();
        let blocks = blocks.filter_map(|worker| worker.commands.get(usize::from(number)));
        blocks.map(of).sum()
    };
    let registry = Registry::get();
    for (metric, of) in plain {
        page.head(metric);
        for command in registry.all() {
            let count = sum(command.number, of);
            if count > 0 {
                page.sample(metric, &[&command.full_name], count);
            }
        }
    }
    page.head(catalog::COMMAND_TIME);
    for command in registry.all() {
        let nanos = sum(command.number, |stats| stats.nanos.get());
        if nanos > 0 {
            let seconds = nanos as f64 / 1e9;
            page.sample(catalog::COMMAND_TIME, &[&command.full_name], seconds);
        }
    }
}

fn keyspace(node: &Node, page: &mut Page) {
    let sums = &node.keyspace.sums;
    let counters = [
        (catalog::EXPIRED, &sums.expired_keys),
        (catalog::EVICTED, &sums.evicted_keys),
        (catalog::CACHE_EVICTIONS, &sums.cache_evictions),
        (catalog::COLLISIONS, &sums.collisions),
        (catalog::COLD_READS, &sums.cold_reads),
        (catalog::UNREADABLE, &sums.unreadable),
        (catalog::FORGOTTEN, &sums.forgotten),
        (catalog::SIBLINGS_CREATED, &sums.siblings_created),
        (catalog::SIBLINGS_RECEIVED, &sums.siblings_received),
        (catalog::SIBLINGS_RESOLVED, &sums.siblings_resolved),
        (catalog::CONFLICTS_MASKED, &sums.conflicts_masked),
        (catalog::MERGE_CALLS, &sums.merge_calls),
        (catalog::MERGE_FAILURES, &sums.merge_failures),
        (catalog::CONTEXTS_REJECTED, &sums.contexts_rejected),
    ];
    for (metric, sum) in counters {
        page.put(metric, sum.load(Relaxed));
    }
    page.put(catalog::DEAD, sums.dead.load(Relaxed));
    page.head(catalog::KEYS);
    for (database, keys) in node.keyspace.key_counts().unwrap_or_default() {
        page.sample(catalog::KEYS, &[&database.to_string()], keys);
    }
}

fn storage(disk: &DiskEngine, page: &mut Page) {
    let report = disk.report();
    all(
        page,
        &[
            (catalog::LOG_BYTES, report.log_bytes),
            (catalog::LOG_SEGMENTS, report.log_segments),
            (catalog::LOG_UNDRAINED, disk.flushes.unflushed_bytes()),
            (catalog::LOG_GROUPS, report.log_sequence),
            (catalog::LOG_SYNCED, report.log_synced),
            (catalog::LOG_FAILED, report.failed.is_some().into()),
            (catalog::DISK_FULL, report.disk_full.into()),
            (catalog::DISK_RESERVE, disk.space.reserve_bytes()),
            (catalog::TREE_BYTES, report.tree_bytes),
            (catalog::TREE_ENTRIES, report.tree_entries),
            (catalog::TREE_UNMERGED, report.tree_unmerged),
            (catalog::DRAINS, report.drains),
        ],
    );
    page.head(catalog::DISK_FREE);
    if let Some(free) = report.free_bytes {
        page.sample(catalog::DISK_FREE, &[], free);
    }
    let drained = report.last_drain_ms as f64 / 1_000.0;
    page.put(catalog::LAST_DRAIN, drained);
}
