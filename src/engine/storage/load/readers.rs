//! The threads that read the LSM tree.
//!
//! Reads from the page cache need a thread per core, and long jobs to amortize the wake-ups. A disk needs many reads in
//! flight. So the pool measures its reads, and starts more threads while they are slow. A read that has only
//! waited for a core is not slow, because more threads would make that wait longer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::TrySendError;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::loader::Job;
use crate::env::{Clock, task};

/// These threads never end. One can run a scan while the other loads keys.
const THREADS_MIN: usize = 2;

/// The most reads in flight. At a millisecond each, they exceed the IOPS of common network volumes.
const THREADS_MAX: usize = 64;

/// A further thread ends after this long without a job.
const IDLE: Duration = Duration::from_secs(10);

/// Readers run no scripts, and `ulimit -d` counts whole stacks.
const STACK_BYTES: usize = 1 << 20;

/// The capacity of the job queue. When it is full, callers wait.
const QUEUE: usize = 4_096;

/// The keys of one job while reads are fast.
const JOB_KEYS: usize = 16;

/// So many jobs are worth a wake-up, and an idle core should not wait for more.
const UNWOKEN_JOBS_MAX: usize = 16;

/// Reads that take longer on average wait for a device.
const SLOW: Duration = Duration::from_micros(100);

/// A sample counts as this long at most, so that one long wait does not make reads look slow.
const SAMPLE_MAX: Duration = Duration::from_micros(500);

/// The least time between two samples. Each asks the kernel, which costs about as much as a read from the page cache.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(4);

/// The number of samples in the moving average.
const SAMPLES: u32 = 16;

/// Larger values take long on any disk, and many at once would take much memory. They count as fast.
const LARGE_BYTES: usize = 256 << 10;

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that are in a job.
    running: usize,
    /// The moving average of the time for which the read of a key waits for the disk.
    latency: Duration,
    sampled_at: Option<Instant>,
    is_closed: bool,
}

pub(super) struct Readers {
    state: Mutex<State>,
    signal: Condvar,
    cores: usize,
}

/// When a thread is woken for a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wake {
    Now,
    /// When a [`LaterWake`] is dropped, or once many jobs wait. A wake-up costs about as much as a read from the page
    /// cache, so several such reads should share one.
    Later,
}

/// See [`Readers::wake_later`].
pub(super) struct LaterWake<'r> {
    readers: &'r Arc<Readers>,
    jobs: usize,
}

impl Drop for LaterWake<'_> {
    fn drop(&mut self) {
        self.readers.wake(self.readers.state.lock(), self.jobs);
    }
}

impl Readers {
    pub(super) fn start(has_threads: bool) -> std::io::Result<Arc<Self>> {
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        let readers = Arc::new(Self {
            state: Mutex::default(),
            signal: Condvar::new(),
            cores: cores.clamp(THREADS_MIN, THREADS_MAX),
        });
        if has_threads {
            (0..THREADS_MIN).try_for_each(|_| readers.add_thread(&mut readers.state.lock()))?;
        }
        Ok(readers)
    }

    /// Lets the threads end once the queue is empty.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.signal.notify_all();
    }

    /// The number of keys that one job should read, out of a batch with this many.
    pub(super) fn job_keys(&self, batch_keys: usize) -> usize {
        let state = self.state.lock();
        if state.threads > 0 && state.latency > SLOW {
            // Slow reads get a job each, so that they run in parallel. Once every thread has work, that gains nothing,
            // and jobs grow with the batch and the queue.
            (batch_keys + state.jobs.len())
                .div_ceil(THREADS_MAX)
                .clamp(1, JOB_KEYS)
        } else {
            JOB_KEYS
        }
    }

    pub(super) fn is_slow(&self) -> bool {
        self.state.lock().latency > SLOW
    }

    /// Runs the read of one key. If a sample is due, also returns how long it has waited, for [`Self::record`].
    pub(super) fn measure<T>(&self, read: impl FnOnce() -> T) -> (T, Option<Duration>) {
        let now = Clock::System.now();
        let mut state = self.state.lock();
        // A pool without threads has no use for samples.
        let is_due = state.threads > 0
            && state
                .sampled_at
                .is_none_or(|at| now >= at + SAMPLE_INTERVAL);
        if is_due {
            state.sampled_at = Some(now);
        }
        drop(state);
        if !is_due {
            return (read(), None);
        }
        let (waits, began) = (task::thread_waits(), Clock::System.now());
        let result = read();
        let took = Clock::System.now().duration_since(began);
        // Where the kernel does not count a thread's waits, the time alone decides.
        let has_waited = took > SLOW && (waits.is_none() || task::thread_waits() != waits);
        (result, Some(if has_waited { took } else { Duration::ZERO }))
    }

    /// Takes the sample of a read that has found so many bytes.
    pub(super) fn record(&self, waited: Duration, bytes: usize) {
        let sample = if bytes >= LARGE_BYTES {
            Duration::ZERO
        } else {
            waited.min(SAMPLE_MAX)
        };
        let mut state = self.state.lock();
        state.latency = (state.latency * (SAMPLES - 1) + sample) / SAMPLES;
    }

    /// Queues a job. A pool without threads is disconnected.
    pub(super) fn try_send(
        self: &Arc<Self>,
        job: Job,
        wake: Wake,
    ) -> Result<(), TrySendError<Job>> {
        let mut state = self.state.lock();
        if state.threads == 0 {
            return Err(TrySendError::Disconnected(job));
        }
        if state.jobs.len() >= QUEUE {
            return Err(TrySendError::Full(job));
        }
        state.jobs.push_back(job);
        if wake == Wake::Now || state.jobs.len().is_multiple_of(UNWOKEN_JOBS_MAX) {
            self.wake(state, 1);
        }
        Ok(())
    }

    /// Wakes the threads for so many jobs when it is dropped. Take it before they are queued with [`Wake::Later`].
    pub(super) fn wake_later(self: &Arc<Self>, jobs: usize) -> LaterWake<'_> {
        LaterWake {
            readers: self,
            jobs,
        }
    }

    /// Wakes or starts a thread for each of so many queued jobs, within the limit.
    fn wake(self: &Arc<Self>, mut state: MutexGuard<'_, State>, jobs: usize) {
        // The number of jobs that should be running now.
        let wanted = self.limit(&state).min(state.running + state.jobs.len());
        while state.threads < wanted {
            if let Err(error) = self.add_thread(&mut state) {
                tracing::debug!(%error, "failed to start another reader thread");
                break;
            }
        }
        let count = wanted.saturating_sub(state.running).min(jobs);
        drop(state);
        for _ in 0..count {
            self.signal.notify_one();
        }
    }

    /// The number of jobs that may run at once.
    fn limit(&self, state: &State) -> usize {
        if state.latency > SLOW {
            THREADS_MAX
        } else {
            self.cores
        }
    }

    fn add_thread(self: &Arc<Self>, state: &mut State) -> std::io::Result<()> {
        let readers = Arc::clone(self);
        let name = format!("reader-{}", state.threads);
        task::thread_with_stack(&name, STACK_BYTES, Box::new(move || readers.run()))?;
        state.threads += 1;
        Ok(())
    }

    /// A reader thread. It runs jobs within the limit, and ends when the pool closes or no longer needs it.
    fn run(&self) {
        let (mut state, mut is_idle) = (self.state.lock(), false);
        loop {
            if state.running < self.limit(&state)
                && let Some(job) = state.jobs.pop_front()
            {
                state.running += 1;
                MutexGuard::unlocked(&mut state, job);
                state.running -= 1;
                is_idle = false;
            } else if state.is_closed || (is_idle && state.threads > THREADS_MIN) {
                state.threads -= 1;
                return;
            } else {
                is_idle = self.signal.wait_for(&mut state, IDLE).timed_out();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};

    use super::*;

    fn after_reads(bytes: usize, read: impl Fn()) -> Arc<Readers> {
        let readers = Readers::start(true).expect("starts");
        for _ in 0..SAMPLES {
            readers.state.lock().sampled_at = None;
            let ((), sample) = readers.measure(&read);
            readers.record(sample.expect("it is due"), bytes);
        }
        readers
    }

    fn after_slow_reads(bytes: usize) -> Arc<Readers> {
        after_reads(bytes, || std::thread::sleep(SAMPLE_MAX))
    }

    /// Regression: on two busy cores, reads from the page cache started 46 threads.
    #[test]
    #[cfg(target_os = "linux")]
    fn reads_that_only_lack_a_core_get_no_more_threads() {
        let readers = after_reads(400, || {
            let until = Clock::System.now() + 2 * SAMPLE_MAX;
            while Clock::System.now() < until {
                std::thread::yield_now();
            }
        });
        assert!(!readers.is_slow());
        assert_eq!(readers.limit(&readers.state.lock()), readers.cores);
        readers.close();
    }

    /// Regression: two threads read 2,000 keys a second from a disk that takes a millisecond.
    #[test]
    fn slow_reads_run_side_by_side() {
        let readers = after_slow_reads(400);
        assert_eq!(readers.job_keys(THREADS_MAX), 1);
        assert_eq!(readers.job_keys(4 * THREADS_MAX), 4);
        let all = Arc::new(Barrier::new(THREADS_MAX));
        let (sender, ended) = mpsc::channel();
        for _ in 0..2 * THREADS_MAX {
            let (all, sender) = (Arc::clone(&all), sender.clone());
            let job = move || sender.send(all.wait()).expect("the test waits");
            readers
                .try_send(Box::new(job), Wake::Now)
                .expect("has room");
        }
        for _ in 0..2 * THREADS_MAX {
            ended
                .recv_timeout(Duration::from_mins(1))
                .expect("all run at once");
        }
        assert!(readers.state.lock().threads <= THREADS_MAX);
        readers.close();
    }

    #[test]
    fn jobs_that_share_a_wake_up_all_run() {
        let readers = Readers::start(true).expect("starts");
        let (sender, ended) = mpsc::channel();
        for (count, is_dropped) in [(1, true), (UNWOKEN_JOBS_MAX, false)] {
            // A thread that is about to wait would take the jobs by itself.
            std::thread::sleep(Duration::from_millis(20));
            let mut later = Some(readers.wake_later(count));
            for sender in std::iter::repeat_n(sender.clone(), count) {
                let job = move || sender.send(()).expect("the test waits");
                readers
                    .try_send(Box::new(job), Wake::Later)
                    .expect("has room");
            }
            drop(later.take_if(|_| is_dropped));
            // Without a wake-up, a thread would look only after `IDLE`.
            ended.recv_timeout(IDLE / 2).expect("a thread is woken");
            drop(later);
            assert_eq!(ended.iter().take(count - 1).count(), count - 1);
        }
        readers.close();
    }

    #[test]
    fn large_values_get_no_more_threads() {
        let readers = after_slow_reads(LARGE_BYTES);
        assert_eq!(readers.limit(&readers.state.lock()), readers.cores);
        assert_eq!(readers.job_keys(1), JOB_KEYS);
        readers.close();
    }
}
