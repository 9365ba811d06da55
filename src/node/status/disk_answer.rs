//! Notes when the disk wakes a task. The task's worker may be busy with long work then, which is no slow disk.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Instant;

use parking_lot::Mutex;

use super::stats::WorkerStats;
use crate::env::Clock;

/// The waker of one wait for the disk.
#[derive(Debug)]
pub struct DiskAnswer {
    clock: Clock,
    /// The worker whose commit this is, and the commit's start. Its timer stops at the answer.
    commit: Option<(Arc<WorkerStats>, u64)>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    task: Waker,
    /// The first wake-up since the last poll.
    woken: Option<Instant>,
}

impl DiskAnswer {
    pub fn new(clock: Clock, commit: Option<(Arc<WorkerStats>, u64)>) -> Arc<Self> {
        let state = Mutex::new(State {
            task: Waker::noop().clone(),
            woken: None,
        });
        Arc::new(Self {
            clock,
            commit,
            state,
        })
    }

    /// Whether the task waits for the disk, and not for its worker.
    pub fn is_awaited(&self) -> bool {
        self.state.lock().woken.is_none()
    }

    /// Runs the wait. Returns its result, and the time at which the disk gave that.
    pub async fn of<T>(self: &Arc<Self>, wait: impl Future<Output = T>) -> (T, Instant) {
        let (mut wait, waker) = (pin!(wait), Waker::from(Arc::clone(self)));
        std::future::poll_fn(|context| {
            let woken = {
                let state = &mut *self.state.lock();
                state.task.clone_from(context.waker());
                state.woken.take()
            };
            if let Some((stats, began_us)) = &self.commit {
                stats.commits(*began_us);
            }
            let polled = wait.as_mut().poll(&mut Context::from_waker(&waker));
            polled.map(|result| (result, woken.unwrap_or_else(|| self.clock.now())))
        })
        .await
    }
}

impl Wake for DiskAnswer {
    fn wake(self: Arc<Self>) {
        if let Some((stats, began_us)) = &self.commit {
            stats.disk_answered(*began_us);
        }
        let task = {
            let state = &mut *self.state.lock();
            state.woken.get_or_insert_with(|| self.clock.now());
            state.task.clone()
        };
        task.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use super::*;

    #[test]
    fn a_wait_ends_with_the_answer_and_not_with_the_next_poll() {
        let answer = DiskAnswer::new(Clock::System, None);
        let (disk, wait) = tokio::sync::oneshot::channel();
        let mut wait = pin!(answer.of(wait));
        let context = &mut Context::from_waker(Waker::noop());
        assert!(wait.as_mut().poll(context).is_pending() && answer.is_awaited());
        disk.send(()).unwrap();
        assert!(!answer.is_awaited());
        let busy_from = Clock::System.now();
        while Clock::System.now() == busy_from {}
        assert!(matches!(wait.poll(context), Poll::Ready((Ok(()), at)) if at <= busy_from));
    }
}
