//! Decides when the control task polls the heartbeats and scans its peers.
//!
//! Both take time for each peer, and each peer wakes the task about once a second. So they run on a timer, or the cost
//! of an idle node would grow with the square of the cluster's size. The timer is aligned with the failure detector's
//! idle probes, so that one wake-up serves both.

use crate::membership::PROBE_GRID_MS;
use crate::types::MonoMs;

/// How often the heartbeats are polled, and how often the peers are scanned.
#[derive(Clone, Copy, Debug)]
struct Intervals {
    poll_ms: u64,
    scan_ms: u64,
}

/// The intervals during traffic.
const BUSY: Intervals = Intervals {
    poll_ms: PROBE_GRID_MS,
    scan_ms: 2 * PROBE_GRID_MS,
};

/// Both intervals while idle. The first request can go unnoticed for this long.
pub(super) const IDLE_MS: u64 = 100;

/// How long to keep the short intervals after traffic, because more is likely to follow.
const BUSY_MS: u64 = 200;

/// What is due at a wake-up. Each includes the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    Nothing,
    Poll,
    Scan,
}

/// The control task's periodic timer.
#[derive(Debug, Default)]
pub(super) struct Pulse {
    busy_until: MonoMs,
    polled: MonoMs,
    scanned: MonoMs,
}

impl Pulse {
    /// Records that the workers have talked to a peer, or that the layout is changing.
    pub(super) fn note_traffic(&mut self, now: MonoMs) {
        self.busy_until = MonoMs(now.0 + BUSY_MS);
    }

    fn intervals(&self) -> Intervals {
        if self.polled < self.busy_until {
            return BUSY;
        }
        Intervals {
            poll_ms: IDLE_MS,
            scan_ms: IDLE_MS,
        }
    }

    /// When [`Self::take_due`] has work next.
    pub(super) fn deadline(&self) -> MonoMs {
        let Intervals { poll_ms, scan_ms } = self.intervals();
        next_multiple(self.polled, poll_ms).min(next_multiple(self.scanned, scan_ms))
    }

    pub(super) fn take_due(&mut self, now: MonoMs) -> Due {
        if now < self.deadline() {
            return Due::Nothing;
        }
        let next_scan = next_multiple(self.scanned, self.intervals().scan_ms);
        self.polled = now;
        if now < next_scan {
            return Due::Poll;
        }
        self.scanned = now;
        Due::Scan
    }
}

fn next_multiple(after: MonoMs, interval_ms: u64) -> MonoMs {
    MonoMs((after.0 + 1).next_multiple_of(interval_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times in one second at which at least `work` is due, if something wakes the task every millisecond.
    fn times(work: Due, has_traffic: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut pulse = Pulse::default();
        let mut is_due = |ms: &u64| {
            if has_traffic(*ms) {
                pulse.note_traffic(MonoMs(*ms));
            }
            pulse.take_due(MonoMs(*ms)) >= work
        };
        (1..=1_000).filter(&mut is_due).collect()
    }

    #[test]
    fn wake_ups_add_no_scans() {
        assert_eq!(times(Due::Poll, |_| false).len(), 10);
        assert_eq!(times(Due::Scan, |_| false).len(), 10);
        assert_eq!(times(Due::Poll, |_| true).len(), 50);
        assert_eq!(times(Due::Scan, |_| true).len(), 25);
    }

    #[test]
    fn no_scan_is_later_than_the_idle_interval_when_traffic_starts_or_ends() {
        for burst_ms in 1..=300 {
            let scans = times(Due::Scan, |ms| ms == burst_ms);
            assert!(scans.is_sorted_by(|a, b| b - a <= IDLE_MS), "{scans:?}");
            assert!(scans.ends_with(&[800, 900, 1_000]), "{scans:?}");
        }
    }
}
