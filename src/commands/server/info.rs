//! INFO: sections and fields that redis-cli, `redis_exporter`, `RedisInsight` and Datadog read, and our
//! own section `# Dynamo`.

use std::fmt::{Display, Write as _};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;

use crate::acl::Reason;
use crate::commands::spec::announced_modules;
use crate::commands::{Context, Flow, Outcome, Registry};
use crate::config::machine_memory;
use crate::engine::changes::tracking::Counts;
use crate::env::service;
use crate::node::clients::sentinel::reported_master;
use crate::node::status::cluster_stats::Report;
use crate::resp::Argv;
use crate::session::Gauge;
use crate::types::Printable;

type Section = (&'static str, fn(&mut Context<'_>, &mut String));

/// The sections in Redis's order. Those in `NOT_BY_DEFAULT` appear only on request, or with `all`.
const SECTIONS: &[Section] = &[
    ("server", server),
    ("clients", clients),
    ("memory", memory_section),
    ("persistence", persistence),
    ("stats", stats),
    ("replication", replication),
    ("cpu", cpu),
    ("modules", modules),
    ("errorstats", errorstats),
    ("cluster", |context, out| {
        out.push_str("# Cluster\r\n");
        let is_enabled = context.session.handle.is_cluster_client;
        line(out, "cluster_enabled:", &u8::from(is_enabled));
    }),
    ("keyspace", keyspace),
    ("dynamo", dynamo),
    ("commandstats", commandstats),
    ("latencystats", latencystats),
];

const NOT_BY_DEFAULT: [&str; 2] = ["commandstats", "latencystats"];

/// Room for the default sections.
const USUAL_BYTES: usize = 8 << 10;

pub(super) fn info(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let wanted: Vec<String> = argv
        .from(1)
        .iter()
        .map(|name| String::from_utf8_lossy(name).to_lowercase())
        .collect();
    let all = wanted
        .iter()
        .any(|name| name == "all" || name == "everything");
    let default = wanted.is_empty() || wanted.iter().any(|name| name == "default");
    let mut out = String::with_capacity(USUAL_BYTES);
    for (name, write) in SECTIONS {
        let by_default = default && !NOT_BY_DEFAULT.contains(name);
        if all || by_default || wanted.iter().any(|wanted| wanted == name) {
            if !out.is_empty() {
                out.push_str("\r\n");
            }
            write(context, &mut out);
        }
    }
    context.reply.verbatim("txt", out.as_bytes());
    Ok(Flow::Done)
}

/// Appends a field. `label` is its name and a colon. A value such as a path or a system's error cannot start another
/// line.
fn line(out: &mut String, label: &str, value: &dyn Display) {
    out.push_str(label);
    let start = out.len();
    // Writing to a string does not fail.
    let _ = write!(out, "{value}");
    if !Printable::is_plain(out.as_bytes().split_at(start).1) {
        let text = out.split_off(start);
        let _ = write!(out, "{}", Printable::new(&text));
    }
    out.push_str("\r\n");
}

/// Appends `name:value` lines.
macro_rules! fields {
    ($out:expr, $title:literal, $($name:literal => $value:expr),* $(,)?) => {{
        $out.push_str(concat!("# ", $title, "\r\n"));
        lines!($out, $($name => $value),*);
    }};
}

/// Like `fields!`, without a section title.
macro_rules! lines {
    ($out:expr, $($name:literal => $value:expr),* $(,)?) => {{
        $($crate::commands::server::info::line($out, concat!($name, ":"), &$value);)*
    }};
}

mod cluster;
mod summary;

fn uptime(context: &Context<'_>) -> u64 {
    context.keys.now.0.saturating_sub(context.node.started.0) / 1_000
}

fn server(context: &mut Context<'_>, out: &mut String) {
    static EXECUTABLE: LazyLock<PathBuf> =
        LazyLock::new(|| std::env::current_exe().unwrap_or_default());
    let config = context.node.config.load();
    let up = uptime(context);
    fields!(out, "Server",
        "redis_version" => config.client.redis_version,
        "server_name" => "dynamo",
        "dynamo_version" => env!("CARGO_PKG_VERSION"),
        "redis_git_sha1" => "00000000",
        "redis_git_dirty" => 0,
        "redis_build_id" => "dynamo",
        "redis_mode" => context.session.handle.mode(),
        "os" => std::env::consts::OS,
        "arch_bits" => usize::BITS,
        "multiplexing_api" => "epoll",
        "process_id" => std::process::id(),
        "process_supervised" => if service::is_supervised() { "systemd" } else { "no" },
        "run_id" => context.node.run_id,
        "tcp_port" => config.client_port(),
        "server_time_usec" => context.node.clock.wall_micros(),
        "uptime_in_seconds" => up,
        "uptime_in_days" => up / 86_400,
        "hz" => 10,
        "configured_hz" => 10,
        "executable" => EXECUTABLE.display(),
        "config_file" => config.file.as_deref().map_or(String::new(), |f| f.display().to_string()),
        "io_threads_active" => u8::from(context.node.stats.serving_workers.load(Relaxed) > 1),
    );
}

fn clients(context: &mut Context<'_>, out: &mut String) {
    let clients = &context.node.clients;
    fields!(out, "Clients",
        "connected_clients" => clients.len(),
        "cluster_connections" => 0,
        "maxclients" => context.node.config.load().client.max_clients,
        "client_recent_max_input_buffer" => 0,
        "client_recent_max_output_buffer" => 0,
        "blocked_clients" => clients.total(Gauge::Blocked),
        "tracking_clients" => context.node.keyspace.tracking.counts().clients,
        "pubsub_clients" => clients.total(Gauge::Subscribed),
        "watching_clients" => clients.total(Gauge::Watching),
        "clients_in_timeout_table" => 0,
    );
}

fn memory_section(context: &mut Context<'_>, out: &mut String) {
    let node = context.node;
    let figures = node.stats.process.memory(&node.keyspace, node.mono_ms());
    let config = context.node.config.load();
    let human = |bytes: u64| format!("{:.2}M", bytes as f64 / f64::from(1 << 20));
    let ratio = |bytes: u64, to: u64| format!("{:.2}", bytes as f64 / to.max(1) as f64);
    let percent = |part: u64, of: u64| format!("{:.2}%", 100.0 * part as f64 / of.max(1) as f64);
    let excess = |bytes: u64, over: u64| i128::from(bytes) - i128::from(over);
    let (scripts, script_bytes) = context.node.scripts.size();
    let libraries = context.node.functions.libraries();
    let library_bytes: usize = libraries.values().map(|it| it.code.len()).sum();
    fields!(out, "Memory",
        "used_memory" => figures.allocated,
        "used_memory_human" => human(figures.allocated),
        "used_memory_rss" => figures.rss,
        "used_memory_rss_human" => human(figures.rss),
        "used_memory_peak" => figures.peak,
        "used_memory_peak_human" => human(figures.peak),
        "used_memory_peak_perc" => percent(figures.allocated, figures.peak),
        "used_memory_overhead" => figures.allocated.saturating_sub(figures.table),
        "used_memory_startup" => 0,
        "used_memory_dataset" => figures.table,
        "used_memory_dataset_perc" => percent(figures.table, figures.allocated),
        "used_memory_lua" => 0,
        "number_of_cached_scripts" => scripts,
        "number_of_functions" => libraries.values().map(|it| it.functions.len()).sum::<usize>(),
        "number_of_libraries" => libraries.len(),
        "used_memory_scripts_eval" => script_bytes,
        "used_memory_functions" => library_bytes,
        "used_memory_scripts" => script_bytes + library_bytes,
        "used_memory_scripts_human" => human((script_bytes + library_bytes) as u64),
        "total_system_memory" => machine_memory(),
        "total_system_memory_human" => human(machine_memory()),
        "maxmemory" => config.storage.max_memory,
        "maxmemory_human" => human(config.storage.max_memory),
        "maxmemory_policy" => config.storage.eviction,
        "allocator_allocated" => figures.allocated,
        "allocator_active" => figures.active,
        "allocator_resident" => figures.resident,
        "allocator_frag_ratio" => ratio(figures.active, figures.allocated),
        "allocator_rss_ratio" => ratio(figures.resident, figures.active),
        "rss_overhead_ratio" => ratio(figures.rss, figures.resident),
        "mem_fragmentation_ratio" => ratio(figures.rss, figures.allocated),
        "allocator_frag_bytes" => excess(figures.active, figures.allocated),
        "allocator_rss_bytes" => excess(figures.resident, figures.active),
        "rss_overhead_bytes" => excess(figures.rss, figures.resident),
        "mem_fragmentation_bytes" => excess(figures.rss, figures.allocated),
        "active_defrag_running" => 0,
        "mem_allocator" => if cfg!(feature = "jemalloc") { "jemalloc" } else { "libc" },
        "mem_clients_normal" => context.node.clients.total(Gauge::OutputBytes),
        "lazyfree_pending_objects" => 0,
        "lazyfreed_objects" => 0,
    );
}

fn persistence(context: &mut Context<'_>, out: &mut String) {
    let node = context.node;
    let last = node
        .disk
        .as_ref()
        .map_or(0, |disk| disk.flushes.last_drain().0 / 1_000);
    let failed = node
        .disk
        .as_ref()
        .is_some_and(|disk| disk.log.failure().is_some());
    let report = node.disk.as_ref().map_or_default(|it| it.report());
    // No save succeeds beside a file of Redis, which stays as it is.
    let stale_since = node.stats.redis_files.written_at();
    let status = |failed: bool| if failed { "err" } else { "ok" };
    fields!(out, "Persistence",
        "loading" => 0,
        "async_loading" => 0,
        "rdb_changes_since_last_save" => node.stats.track_flush(node.disk.as_deref()),
        "rdb_bgsave_in_progress" => 0,
        "rdb_last_save_time" => stale_since.unwrap_or(last),
        "rdb_last_bgsave_status" => status(failed || stale_since.is_some()),
        "rdb_last_bgsave_time_sec" => -1,
        "rdb_current_bgsave_time_sec" => -1,
        "rdb_saves" => report.drains,
        "aof_enabled" => i32::from(node.engine().is_logged()),
        "aof_rewrite_in_progress" => 0,
        "aof_rewrite_scheduled" => 0,
        "aof_last_rewrite_time_sec" => -1,
        "aof_current_rewrite_time_sec" => -1,
        "aof_last_bgrewrite_status" => status(stale_since.is_some()),
        "aof_last_write_status" => status(failed),
        "aof_current_size" => report.tree_bytes + report.log_bytes,
        "aof_base_size" => report.tree_bytes,
    );
}

fn stats(context: &mut Context<'_>, out: &mut String) {
    let stats = &context.node.stats;
    let sums = &context.node.keyspace.sums;
    let commands = stats.sum(|worker| &worker.total_commands);
    let [operations, read, written] = stats.rates(context.keys.now);
    let Counts {
        keys,
        items,
        prefixes,
        ..
    } = context.node.keyspace.tracking.counts();
    let [channels, shard_channels] = context.node.pubsub.channel_counts();
    let kilobytes = |bytes: u64| format!("{:.2}", bytes as f64 / 1_024.0);
    fields!(out, "Stats",
        "total_connections_received" => stats.connections.load(Relaxed),
        "total_commands_processed" => commands,
        "instantaneous_ops_per_sec" => operations,
        "total_net_input_bytes" => stats.sum(|worker| &worker.input_bytes),
        "total_net_output_bytes" => stats.sum(|worker| &worker.output_bytes),
        "instantaneous_input_kbps" => kilobytes(read),
        "instantaneous_output_kbps" => kilobytes(written),
        "rejected_connections" => stats.rejected_connections.load(Relaxed),
        "sync_full" => 0,
        "sync_partial_ok" => 0,
        "sync_partial_err" => 0,
        "expired_keys" => sums.expired_keys.load(Relaxed),
        "evicted_clients" => 0,
        "evicted_keys" => sums.evicted_keys.load(Relaxed),
        "keyspace_hits" => stats.sum(|worker| &worker.hits),
        "keyspace_misses" => stats.sum(|worker| &worker.misses),
        "pubsub_channels" => channels,
        "pubsub_patterns" => context.node.pubsub.patterns(),
        "pubsubshard_channels" => shard_channels,
        "pubsub_gap_disconnections" => context.node.messages.closed_subscribers.load(Relaxed),
        "latest_fork_usec" => 0,
        "total_forks" => 0,
        "tracking_total_keys" => keys,
        "tracking_total_items" => items,
        "tracking_total_prefixes" => prefixes,
        "server_log_dropped_lines" => crate::env::log::dropped_lines(),
        "total_error_replies" => stats.errors().iter().map(|(_, count)| count).sum::<u64>(),
        "slowlog_commands_count" => context.node.slowlog.total(),
        "acl_access_denied_auth" => context.node.users.denials.get(Reason::Auth),
        "acl_access_denied_cmd" => context.node.users.denials.get(Reason::Command),
        "acl_access_denied_key" => context.node.users.denials.get(Reason::Key),
        "acl_access_denied_channel" => context.node.users.denials.get(Reason::Channel),
        "default_user_commands" => context.node.users.default.commands.load(Relaxed),
    );
}

fn replication(context: &mut Context<'_>, out: &mut String) {
    if let Some((host, port)) = reported_master(context.node, &context.session.handle) {
        fields!(out, "Replication",
            "role" => "slave",
            "master_host" => host,
            "master_port" => port,
            "master_link_status" => "up",
            "slave_read_only" => 0,
        );
    } else {
        fields!(out, "Replication", "role" => "master");
    }
    lines!(out,
        "connected_slaves" => 0,
        "master_failover_state" => "no-failover",
        "master_replid" => &context.node.run_id,
        "master_replid2" => "0000000000000000000000000000000000000000",
        "master_repl_offset" => 0,
        "second_repl_offset" => -1,
        "repl_backlog_active" => 0,
        "repl_backlog_size" => 0,
        "repl_backlog_first_byte_offset" => 0,
        "repl_backlog_histlen" => 0,
    );
}

fn cpu(context: &mut Context<'_>, out: &mut String) {
    let node = context.node;
    let (system, user) = node.stats.process.cpu_seconds(node.mono_ms());
    fields!(out, "CPU",
        "used_cpu_sys" => format!("{system:.6}"),
        "used_cpu_user" => format!("{user:.6}"),
        "used_cpu_sys_children" => "0.000000",
        "used_cpu_user_children" => "0.000000",
    );
}

fn modules(context: &mut Context<'_>, out: &mut String) {
    out.push_str("# Modules\r\n");
    for module in announced_modules(context.node) {
        let (name, version) = (module.name, module.version);
        let _ = write!(
            out,
            "module:name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]\r\n"
        );
    }
}

fn search_fields(context: &Context<'_>, out: &mut String) {
    let (report, search) = (context.node.indexes().report(), &context.node.search);
    lines!(out,
        "search_indexes" => report.definitions,
        "search_indexes_building" => report.building,
        "search_indexes_discarded" => report.discarded,
        "search_documents" => report.documents,
        "search_memory_bytes" => report.memory_bytes,
        "search_max_memory" => report.memory_limit,
        "search_backlog" => report.backlog,
        "search_writes" => match (search.is_full(), search.is_behind()) {
            (true, _) => "refused",
            (false, true) => "paused",
            (false, false) => "accepted",
        },
    );
}

fn errorstats(context: &mut Context<'_>, out: &mut String) {
    out.push_str("# Errorstats\r\n");
    for (word, count) in context.node.stats.errors() {
        let _ = write!(out, "errorstat_{word}:count={count}\r\n");
    }
}

fn keyspace(context: &mut Context<'_>, out: &mut String) {
    out.push_str("# Keyspace\r\n");
    for (database, summary) in context.keys.summaries() {
        let _ = write!(
            out,
            "db{}:keys={},expires={},avg_ttl={}\r\n",
            database.index(),
            summary.keys,
            summary.expires,
            summary.average_ttl_ms
        );
    }
}

fn dynamo(context: &mut Context<'_>, out: &mut String) {
    let node = context.node;
    let config = node.config.load();
    let sums = &node.keyspace.sums;
    let report = node.disk.as_ref().map_or_default(|disk| disk.report());
    let undrained = node
        .disk
        .as_ref()
        .map_or(0, |disk| disk.flushes.unflushed_bytes());
    fields!(out, "Dynamo",
        "node_id" => node.id,
        "partitions" => node.keyspace.partition_count(),
        "n_val" => config.cluster.n,
        "r_val" => config.cluster.r,
        "w_val" => config.cluster.w,
        "siblings_created" => sums.siblings_created.load(Relaxed),
        "siblings_received" => sums.siblings_received.load(Relaxed),
        "siblings_resolved" => sums.siblings_resolved.load(Relaxed),
        "conflicts_masked" => sums.conflicts_masked.load(Relaxed),
        "merge_calls" => sums.merge_calls.load(Relaxed),
        "merge_failures" => sums.merge_failures.load(Relaxed),
        "context_rejected" => sums.contexts_rejected.load(Relaxed),
        "table_bytes" => sums.table_bytes.load(Relaxed),
        "dirty_bytes" => sums.dirty_bytes.load(Relaxed),
        "filter_bytes" => sums.filter_bytes.load(Relaxed),
        "cold_reads" => sums.cold_reads.load(Relaxed),
        "cache_evictions" => sums.cache_evictions.load(Relaxed),
        "forgotten" => sums.forgotten.load(Relaxed),
        "dead_records" => sums.dead.load(Relaxed),
        "table_complete" => i32::from(!node.keyspace.may_be_cold()),
        "log_bytes" => report.log_bytes,
        "log_segments" => report.log_segments,
        "log_sequence" => report.log_sequence,
        "log_synced" => report.log_synced,
        "log_undrained_bytes" => undrained,
        "log_failed" => report.failed.as_deref().unwrap_or("no"),
        "disk_full" => i32::from(report.disk_full),
        "stored_bytes" => node.disk.as_ref().map_or(0, |it| it.disk_limit.stored_bytes()),
        "max_disk" => node.disk.as_ref().and_then(|it| it.disk_limit.max_disk()).map_or(0, |it| it.bytes),
        "max_disk_reclaiming" =>
            node.disk.as_ref().map_or(0, |it| u8::from(it.disk_limit.is_reclaiming.load(Relaxed))),
        "tree_bytes" => report.tree_bytes,
        "tree_entries" => report.tree_entries,
        "tree_unmerged" => report.tree_unmerged,
        "tree_compacting" => u8::from(report.tree_compacting),
        "drains" => report.drains,
        "last_drain_ms" => report.last_drain_ms,
    );
    search_fields(context, out);
    let report = Report::of(context.node);
    cluster::fields(context.node, &report, out);
    summary::fields(context.node, &report, out);
}

fn commandstats(context: &mut Context<'_>, out: &mut String) {
    out.push_str("# Commandstats\r\n");
    for command in Registry::get().all() {
        let stats = context.node.stats.of_command(command.number.into());
        let (calls, rejected) = (stats.calls.get(), stats.rejected.get());
        if calls + rejected == 0 {
            continue;
        }
        let (usec, failed) = (stats.nanos.get() / 1_000, stats.failed.get());
        let _ = write!(
            out,
            "cmdstat_{}:calls={calls},usec={usec},usec_per_call={:.2},rejected_calls={rejected},\
             failed_calls={failed}\r\n",
            command.full_name,
            usec as f64 / calls.max(1) as f64
        );
    }
}

/// Percentiles of each command, interpolated within buckets by power of two of microseconds.
fn latencystats(context: &mut Context<'_>, out: &mut String) {
    out.push_str("# Latencystats\r\n");
    for command in Registry::get().all() {
        let stats = context.node.stats.of_command(command.number.into());
        let histogram = stats.histogram();
        if histogram.count() == 0 {
            continue;
        }
        let percentile = |share| histogram.percentile_us(share).unwrap_or_default();
        let _ = write!(
            out,
            "latency_percentiles_usec_{}:p50={:.3},p99={:.3},p99.9={:.3}\r\n",
            command.full_name,
            percentile(0.5),
            percentile(0.99),
            percentile(0.999)
        );
    }
}
