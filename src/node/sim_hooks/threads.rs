//! Simulated threads. Each is a set of tasks that stalls at random while the rest of its node runs.

use std::cell::Cell;
use std::time::Duration;

use tokio::task::LocalSet;
use tokio::time::timeout;

use crate::env::clock::sleep;
use crate::env::{rng, task};

/// The longest time between two stalls.
const RUN_MAX_MS: u64 = 400;

thread_local! {
    static STALL_MAX_MS: Cell<u64> = const { Cell::new(0) };
}

/// Sets the longest stall of every thread.
pub(crate) fn set_stall_max_ms(ms: u64) {
    STALL_MAX_MS.set(ms);
}

/// Starts a thread with the tasks that `spawn` starts.
pub(crate) fn start(spawn: impl FnOnce()) {
    let mut tasks = LocalSet::new();
    {
        let _entered = tasks.enter();
        spawn();
    }
    let up_to = |ms: u64| Duration::from_millis(rng::random_u64() % (ms + 1));
    task::local("thread", async move {
        while timeout(up_to(RUN_MAX_MS), &mut tasks).await.is_err() {
            sleep(up_to(STALL_MAX_MS.get())).await;
        }
    });
}
