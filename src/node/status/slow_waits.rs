//! Measures how long requests wait for a slow disk, so that the node can judge its health (`membership/health.rs`).
//!
//! Waits that overlap count once. A long wait counts while it runs, so it shows in every second that it covers.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk_answer::DiskAnswer;
use super::phases::{self, Phase};
use crate::membership::{StorageDelays, Strain};
use crate::node::Node;

/// A wait that has run for this long is slow, however much work it is for.
const LONG_US: u64 = 1_000_000;

/// The time during which at least one slow wait of some kind was running.
#[derive(Debug, Default)]
pub struct SlowWaits(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The start and the number of each wait that [`SlowWaits::time`] is timing.
    running: BTreeMap<(u64, u64), Arc<DiskAnswer>>,
    started: u64,
    counted_until_us: u64,
    untaken_us: u64,
}

/// Ends a wait, even if its future is dropped.
struct Running<'a>(&'a SlowWaits, (u64, u64));

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.0.lock().running.remove(&self.1);
    }
}

impl SlowWaits {
    /// Counts a slow wait up to now.
    pub fn add(&self, began_us: u64, now_us: u64) {
        let state = &mut *self.0.lock();
        state.untaken_us += now_us.saturating_sub(began_us.max(state.counted_until_us));
        state.counted_until_us = state.counted_until_us.max(now_us);
    }

    /// Times a wait. From its result, `slow_us` computes the duration at which it is slow.
    pub async fn time<T>(
        &self,
        node: &Node,
        phase: Phase,
        wait: impl Future<Output = T>,
        slow_us: impl FnOnce(&T) -> u64,
    ) -> T {
        let began_us = node.mono_us();
        let answer = DiskAnswer::new(node.clock.clone(), None);
        let _running = self.begin(began_us, Arc::clone(&answer));
        phases::mark(began_us);
        let (result, answered) = answer.of(wait).await;
        let (now_us, answered_us) = (node.mono_us(), node.mono_us_at(answered));
        phases::spend(phase.here(), now_us);
        if answered_us >= began_us + slow_us(&result) {
            self.add(began_us, answered_us.min(now_us));
        }
        result
    }

    fn begin(&self, now_us: u64, answer: Arc<DiskAnswer>) -> Running<'_> {
        let state = &mut *self.0.lock();
        state.started += 1;
        state.running.insert((now_us, state.started), answer);
        Running(self, (now_us, state.started))
    }

    /// The time since the last call. `other_us` is the start of a running wait that the caller times itself.
    fn take_ms(&self, other_us: Option<u64>, now_us: u64) -> u64 {
        let own_us = (self.0.lock().running.iter())
            .find_map(|((began_us, _), answer)| answer.is_awaited().then_some(*began_us));
        let oldest_us = own_us.into_iter().chain(other_us).min();
        if let Some(began_us) = oldest_us.filter(|it| now_us >= it + LONG_US) {
            self.add(began_us, now_us);
        }
        std::mem::take(&mut self.0.lock().untaken_us) / 1_000
    }
}

/// The delays since the last call.
pub fn take_storage_delays(node: &Node) -> StorageDelays {
    let (stats, now_us) = (&node.stats, node.mono_us());
    StorageDelays {
        log_ms: stats.log_waits.take_ms(stats.oldest_commit_us(), now_us),
        read_ms: stats.read_waits.take_ms(None, now_us),
        strain: node.disk.as_ref().map_or(Strain::Idle, |it| it.strain()),
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake as _;

    use super::*;
    use crate::env::Clock;

    #[test]
    fn a_wait_does_not_count_while_its_worker_is_busy() {
        let (waits, answer) = (SlowWaits::default(), DiskAnswer::new(Clock::System, None));
        let _running = waits.begin(0, Arc::clone(&answer));
        answer.wake();
        assert_eq!(waits.take_ms(None, 5_000_000), 0);
    }

    #[test]
    fn a_long_wait_counts_once_and_while_it_runs() {
        let waits = SlowWaits::default();
        let running = waits.begin(0, DiskAnswer::new(Clock::System, None));
        let taken = [999, 1_000, 2_500].map(|ms| waits.take_ms(None, ms * 1_000));
        assert_eq!(taken, [0, 1_000, 1_500]);
        drop(running);
        waits.add(0, 3_000_000);
        waits.add(2_000_000, 3_100_000);
        assert_eq!(waits.take_ms(None, 9_000_000), 600);
        assert_eq!(waits.take_ms(Some(8_000_000), 9_000_000), 1_000);
    }
}
