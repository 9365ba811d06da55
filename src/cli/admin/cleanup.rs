//! Undoes unfinished work, such as a multipart upload, both after an error and after SIGINT or SIGTERM.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::progress::note;
use crate::cli::signals::Signals;
use crate::env::task;

type Job = Box<dyn FnOnce() + Send>;

/// The jobs that have not run, oldest first. A job runs under this lock, so the process does not end in the middle of
/// one.
static PENDING: Mutex<BTreeMap<u64, Job>> = Mutex::new(BTreeMap::new());
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Runs a job when it is dropped, or before a signal ends the process. The job must not use another `Cleanup`.
pub(super) struct Cleanup(u64);

impl Cleanup {
    pub(super) fn new(job: impl FnOnce() + Send + 'static) -> Self {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        PENDING.lock().insert(id, Box::new(job));
        Self(id)
    }

    /// The work is finished, so the job does not run.
    pub(super) fn cancel(self) {
        PENDING.lock().remove(&self.0);
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        let mut pending = PENDING.lock();
        if let Some(job) = pending.remove(&self.0) {
            job();
        }
    }
}

/// From now on, SIGINT and SIGTERM run the pending jobs and end the process. A second signal ends it at once.
pub(super) fn run_on_signal() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut signals = runtime.block_on(async { Signals::new() })?;
    let watch = move || {
        let name = runtime.block_on(signals.next());
        // A shell reports these codes for a process that the signal has killed.
        let code = if name == "SIGINT" { 130 } else { 143 };
        let clean_up = move || {
            let mut pending = PENDING.lock();
            note(&format!("{name}: stopping"));
            while let Some((_, job)) = pending.pop_last() {
                job();
            }
            std::process::exit(code)
        };
        if task::thread("cleanup", clean_up).is_ok() {
            runtime.block_on(signals.next());
        }
        std::process::exit(code)
    };
    task::thread("signals", watch).map(drop)
}
