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
use crate::metrics::Histogram;
use crate::node::DiskEngine;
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
    pub(crate) fn histogram(&self) -> Histogram {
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
    /// Commands that ran on this node, for any node's clients.
    pub(crate) ran_reads: Counter,
    pub(crate) ran_writes: Counter,
    pub(crate) ran_others: Counter,
    /// The end-to-end latency of this worker's clients.
    pub(crate) latencies: Latencies,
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

/// A commit or fsync of this length is slow. It is several times the fsync of a busy spinning disk.
pub(crate) const SLOW_DISK_US: u64 = 100_000;

impl WorkerStats {
    /// Counters for `commands` commands.
    pub fn new(commands: usize) -> Self {
        Self {
            commands: (0..commands).map(|_| CommandStats::default()).collect(),
            total_commands: Counter::default(),
            ran_reads: Counter::default(),
            ran_writes: Counter::default(),
            ran_others: Counter::default(),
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
    pub(crate) fn disk_answered(&self, began_us: u64) {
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
    pub(crate) untagged: super::hash_tags::UntaggedPrefixes,
    pub(crate) jobs: super::jobs::Jobs,
    pub(crate) redis_files: super::redis_files::RedisFiles,
    pub(crate) obstacles: super::obstacles::Obstacles,
    pub(super) policy_advice: super::policy_advice::PolicyAdvice,
    pub(crate) hot_keys: super::hot_keys::HotKeys,
    pub(crate) events: Mutex<super::events::Events>,
    pub(crate) audit: super::audit_log::AuditLog,
    pub(crate) history: Mutex<super::history::Readings>,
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
    pub(crate) peer_latencies: PeerLatencies,
    /// Writes that were restamped, because a replica had a sibling with a later timestamp.
    pub hidden_writes: AtomicU64,
    /// Reads that asked another owner, since the first was slow.
    pub hedged_reads: AtomicU64,
    /// Reads that did without R owners, because fallbacks were reachable.
    pub(crate) sloppy_reads: AtomicU64,
    /// Milliseconds spent in slow group commits since the control task last took this sum.
    pub(crate) slow_commit_ms: AtomicU64,
    /// The committed transactions whose declared keys are in several partitions, and their commands.
    pub(crate) wide_transactions: AtomicU64,
    pub(crate) wide_transaction_commands: AtomicU64,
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
    "MISCONF",
    "NOAUTH",
    "NOPERM",
    "NOQUORUM",
    "NOSCRIPT",
    "OOM",
    "THROTTLED",
    "TRYAGAIN",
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
    pub(crate) fn track_flush(&self, durable: Option<&DiskEngine>) -> u64 {
        let writes = self.sum(|worker| &worker.ran_writes);
        // The memory engine never flushes, so its count never restarts.
        let flushed = durable.map_or(WallMs(0), DiskEngine::last_drain);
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

    /// Notes the duration of a group commit. Returns whether it was slow.
    #[inline]
    pub(crate) fn commit_took(&self, us: u64) -> bool {
        let is_slow = us >= SLOW_DISK_US;
        if is_slow {
            self.slow_commit_ms.fetch_add(us / 1_000, Ordering::Relaxed);
        }
        is_slow
    }

    /// Whether any worker's commit has stalled.
    pub fn waits_for_disk(&self, now_us: u64) -> bool {
        let workers = self.workers.lock();
        let mut due = workers
            .iter()
            .map(|worker| worker.commit_due_us.load(Ordering::Relaxed));
        due.any(|due_us| due_us <= now_us)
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
