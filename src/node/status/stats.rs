//! The node's counters.
//!
//! Each worker has its own block of hot-path counters, which only it writes. Readers sum the blocks.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::cluster_stats::Peers;
use super::durations::{Latencies, PeerLatencies};
use super::slow_waits::SlowWaits;
use crate::engine::DiskEngine;
use crate::metrics::Histogram;
use crate::protocol::throttle::{STEPS, step_of};
use crate::types::WallMs;

/// A counter with one writer: no locked instruction on the hot path.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `by`. Only the owning worker may call this.
    #[inline]
    pub fn add(&self, by: u64) {
        self.0.store(
            self.0.load(Ordering::Relaxed).wrapping_add(by),
            Ordering::Relaxed,
        );
    }

    /// The sum so far.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Resets to zero, for CONFIG RESETSTAT. It may race with a concurrent addition.
    pub fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// Calls of one command.
#[derive(Debug, Default)]
pub struct CommandStats {
    /// Executed.
    pub calls: Counter,
    /// The total execution time.
    pub nanos: Counter,
    /// Refused before execution.
    pub rejected: Counter,
    /// Answered with an error.
    pub failed: Counter,
    /// Durations by power of two of microseconds, for latency percentiles.
    pub buckets: [Counter; 24],
}

impl CommandStats {
    pub fn histogram(&self) -> Histogram {
        Histogram {
            buckets: self.buckets.each_ref().map(Counter::get),
            nanos: self.nanos.get(),
        }
    }

    fn counters(&self) -> impl Iterator<Item = &Counter> {
        let sums = [&self.calls, &self.nanos, &self.rejected, &self.failed];
        sums.into_iter().chain(&self.buckets)
    }
}

/// One worker's counters.
#[derive(Debug)]
pub struct WorkerStats {
    /// By the command's number in the table.
    pub commands: Box<[CommandStats]>,
    /// Commands of this node's clients, and calls of the scripts that ran here.
    pub total_commands: Counter,
    /// Reads that ran on this node, for any node's clients.
    pub ran_reads: Counter,
    /// The same for writes.
    pub ran_writes: Counter,
    /// The same for all other commands.
    pub ran_others: Counter,
    /// Writes that this worker has paired as their seat.
    pub paired_writes: Counter,
    /// The end-to-end latency of this worker's clients.
    pub latencies: Latencies,
    /// Bytes read from clients.
    pub input_bytes: Counter,
    /// Bytes written to clients.
    pub output_bytes: Counter,
    /// Keys found by reads.
    pub hits: Counter,
    /// Keys missed by reads.
    pub misses: Counter,
    /// A histogram of batch latencies in a cluster, with the buckets of `protocol::throttle`.
    pub answered: [Counter; STEPS],
    /// When the running commit counts as stalled, in microseconds. `u64::MAX` if there is none.
    pub commit_due_us: AtomicU64,
}

/// A commit that takes this long means that the disk has stalled, and is not merely slow.
const STALL_US: u64 = 5_000_000;

impl WorkerStats {
    /// Counters for `commands` commands.
    pub fn new(commands: usize) -> Self {
        Self {
            commands: (0..commands).map(|_| CommandStats::default()).collect(),
            total_commands: Counter::default(),
            ran_reads: Counter::default(),
            ran_writes: Counter::default(),
            ran_others: Counter::default(),
            paired_writes: Counter::default(),
            latencies: Latencies::default(),
            input_bytes: Counter::default(),
            output_bytes: Counter::default(),
            hits: Counter::default(),
            misses: Counter::default(),
            answered: std::array::from_fn(|_| Counter::default()),
            commit_due_us: AtomicU64::new(u64::MAX),
        }
    }

    /// Records the latency of a batch of requests.
    #[inline]
    pub fn answered(&self, us: u64) {
        if let Some(count) = self.answered.get(step_of(us)) {
            count.add(1);
        }
    }

    /// Records the start of a group commit.
    pub fn commits(&self, now_us: u64) {
        self.commit_due_us
            .store(now_us + STALL_US, Ordering::Relaxed);
    }

    /// Stops the timer of the commit that began at this time, unless a later one has followed.
    pub fn disk_answered(&self, began_us: u64) {
        let (timer, order) = (&self.commit_due_us, Ordering::Relaxed);
        let _ = timer.compare_exchange(began_us + STALL_US, u64::MAX, order, order);
    }

    /// Records the end of a group commit, successful or not.
    pub fn committed(&self) {
        self.commit_due_us.store(u64::MAX, Ordering::Relaxed);
    }
}

/// The last computed rates, and the totals at that time. Each array has commands, input bytes and output bytes.
#[derive(Debug, Default)]
struct Rates {
    at_ms: u64,
    sums: [u64; 3],
    per_second: [u64; 3],
}

/// All counters of a node.
#[derive(Debug, Default)]
pub struct Stats {
    workers: Mutex<Vec<Arc<WorkerStats>>>,
    /// The last flush that was noticed, and the write commands that had run by then.
    writes_at_flush: Mutex<(WallMs, u64)>,
    /// The state of the other modules in `node/status`, from here to `history`.
    pub untagged: super::hash_tags::UntaggedPrefixes,
    pub jobs: super::jobs::Jobs,
    pub redis_files: super::redis_files::RedisFiles,
    pub obstacles: super::obstacles::Obstacles,
    pub(super) policy_advice: super::policy_advice::PolicyAdvice,
    pub(super) split_risks: super::split_risks::SplitRisks,
    pub(super) recent_findings: super::doctor::RecentFindings,
    pub process: super::process::ProcessReadings,
    pub hot_keys: super::hot_keys::HotKeys,
    pub events: Mutex<super::events::Events>,
    pub audit: super::audit_log::AuditLog,
    pub history: Mutex<super::history::Readings>,
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections refused at the limit.
    pub rejected_connections: AtomicU64,
    /// Workers that serve clients at present.
    pub serving_workers: AtomicU64,
    /// Stale replicas that a read has found and repaired.
    pub read_repairs: AtomicU64,
    /// Cluster counters.
    pub peers: Peers,
    pub peer_latencies: PeerLatencies,
    /// Writes that were restamped, because a replica had a sibling with a later timestamp.
    pub hidden_writes: AtomicU64,
    /// Reads that asked another owner, since the first was slow.
    pub hedged_reads: AtomicU64,
    /// Reads that did without R owners, because fallbacks were reachable.
    pub sloppy_reads: AtomicU64,
    /// Slow commits and awaited fsyncs, and slow loads of cold keys.
    pub log_waits: SlowWaits,
    pub read_waits: SlowWaits,
    /// The committed transactions whose declared keys are in several partitions, and their commands.
    pub wide_transactions: AtomicU64,
    pub wide_transaction_commands: AtomicU64,
    /// The number of error replies for each code, which is an error's first word.
    errors: Mutex<BTreeMap<String, u64>>,
    rates: Mutex<Rates>,
}

/// Error codes that are counted separately. Scripts can invent any number; the rest count as [`OTHER_CODE`].
const ERROR_WORDS: usize = 128;

const OTHER_CODE: &str = "OTHER";

/// Codes that operators alert on. They are counted separately even after scripts have used up [`ERROR_WORDS`].
const RESERVED_CODES: &[&str] = &[
    "BADCTX",
    "CLUSTERDOWN",
    "ERR",
    "EXECABORT",
    "IOERR",
    "MISCONF",
    "NOAUTH",
    "NOPERM",
    "NOSCRIPT",
    "OOM",
    "THROTTLED",
    "TRYAGAIN",
    "UNCERTAIN",
    "WRONGPASS",
    "WRONGTYPE",
];

/// Characters of an error code that are kept.
const CODE_LENGTH_MAX: usize = 64;

/// Returns the first word of an error in a form that is safe as part of an INFO field's name and as a metric label.
fn error_code(text: &str) -> Cow<'_, str> {
    let is_safe = |c: char| c.is_ascii_graphic() && !"#:,=\"\\".contains(c);
    let word = text.split([' ', '\r', '\n']).next().unwrap_or_default();
    if word.len() <= CODE_LENGTH_MAX && word.chars().all(is_safe) {
        return word.into();
    }
    let kept = word.chars().take(CODE_LENGTH_MAX);
    kept.map(|c| if is_safe(c) { c } else { '_' }).collect()
}

impl Stats {
    /// Returns the number of write commands since the last flush to the LSM tree. The count restarts at the first call
    /// after a flush, so housekeeping calls this periodically too.
    pub fn track_flush(&self, disk: Option<&DiskEngine>) -> u64 {
        let writes = self.sum(|worker| &worker.ran_writes);
        // The memory engine never flushes, so its count never restarts.
        let flushed = disk.map_or(WallMs(0), |it| it.flushes.last_drain());
        let (noticed_flush, writes_then) = &mut *self.writes_at_flush.lock();
        if *noticed_flush != flushed {
            (*noticed_flush, *writes_then) = (flushed, writes);
        }
        writes.saturating_sub(*writes_then)
    }

    /// Registers a worker's counters.
    pub fn add_worker(&self, worker: Arc<WorkerStats>) {
        self.workers.lock().push(worker);
    }

    /// All workers' blocks.
    pub fn workers(&self) -> Vec<Arc<WorkerStats>> {
        self.workers.lock().clone()
    }

    /// When the oldest running commit counts as stalled, or `u64::MAX`.
    fn commit_due_us(&self) -> u64 {
        let workers = self.workers.lock();
        let due = workers
            .iter()
            .map(|it| it.commit_due_us.load(Ordering::Relaxed));
        due.fold(u64::MAX, u64::min)
    }

    /// When the oldest running commit began.
    pub(super) fn oldest_commit_us(&self) -> Option<u64> {
        let due_us = self.commit_due_us();
        (due_us != u64::MAX).then(|| due_us.saturating_sub(STALL_US))
    }

    /// Whether any worker's commit has stalled.
    pub fn waits_for_disk(&self, now_us: u64) -> bool {
        self.commit_due_us() <= now_us
    }

    /// Notes an error reply by its first word.
    pub fn error(&self, text: &str) {
        let word = &*error_code(text);
        let mut errors = self.errors.lock();
        if let Some(count) = errors.get_mut(word) {
            *count += 1;
        } else if errors.len() < ERROR_WORDS || RESERVED_CODES.contains(&word) {
            errors.insert(word.to_owned(), 1);
        } else {
            *errors.entry(OTHER_CODE.to_owned()).or_default() += 1;
        }
    }

    /// Counts a command that failed with this cluster error.
    pub fn unmet(&self, text: &str) {
        self.peers.failed(text);
        self.error(text);
    }

    /// Error replies by first word.
    pub fn errors(&self) -> Vec<(String, u64)> {
        self.errors
            .lock()
            .iter()
            .map(|(word, count)| (word.clone(), *count))
            .collect()
    }

    /// Commands, input bytes and output bytes per second since the previous computation. They are recomputed at most
    /// every 100 ms.
    pub fn rates(&self, now: WallMs) -> [u64; 3] {
        let sums = [
            self.sum(|worker| &worker.total_commands),
            self.sum(|worker| &worker.input_bytes),
            self.sum(|worker| &worker.output_bytes),
        ];
        let mut last = self.rates.lock();
        let elapsed = now.0.saturating_sub(last.at_ms);
        if elapsed >= 100 {
            let before = std::mem::replace(&mut last.sums, sums);
            last.at_ms = now.0;
            for ((rate, sum), before) in last.per_second.iter_mut().zip(sums).zip(before) {
                *rate = sum.saturating_sub(before) * 1_000 / elapsed;
            }
        }
        last.per_second
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        for worker in self.workers.lock().iter() {
            for counter in [
                &worker.total_commands,
                &worker.ran_reads,
                &worker.ran_writes,
                &worker.ran_others,
                &worker.input_bytes,
                &worker.output_bytes,
                &worker.hits,
                &worker.misses,
            ] {
                counter.reset();
            }
            worker.latencies.reset();
            let commands = worker.commands.iter();
            commands
                .flat_map(CommandStats::counters)
                .for_each(Counter::reset);
        }
        self.peer_latencies.reset();
        self.connections.store(0, Ordering::Relaxed);
        self.rejected_connections.store(0, Ordering::Relaxed);
        self.errors.lock().clear();
    }

    /// One command's counters, summed over all workers.
    pub fn of_command(&self, number: usize) -> CommandStats {
        let all = CommandStats::default();
        let workers = self.workers.lock();
        for one in workers.iter().filter_map(|it| it.commands.get(number)) {
            for (sum, own) in all.counters().zip(one.counters()) {
                sum.add(own.get());
            }
        }
        all
    }

    /// A sum over all workers.
    pub fn sum(&self, of: impl Fn(&WorkerStats) -> &Counter) -> u64 {
        self.workers
            .lock()
            .iter()
            .map(|worker| of(worker).get())
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_that_takes_seconds_counts_as_a_stall() {
        let (stats, worker) = (Stats::default(), Arc::new(WorkerStats::new(0)));
        stats.add_worker(Arc::clone(&worker));
        worker.commits(7);
        let due_us = 7 + STALL_US;
        assert!(!stats.waits_for_disk(due_us - 1) && stats.waits_for_disk(due_us));
        worker.committed();
        assert!(!stats.waits_for_disk(due_us));
        worker.commits(7);
        for (began_us, waits) in [(6, true), (7, false)] {
            worker.disk_answered(began_us);
            assert_eq!(stats.waits_for_disk(due_us), waits);
        }
    }
}
