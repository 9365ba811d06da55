//! Throttle: limits the rate of background work to protect client latency.
//!
//! Partition syncs and transfers, delivery of hints and missed keys, and Merkle tree builds all
//! follow one *pace*, which adapts to client latency.
//!
//! This is the admission control of the Dynamo paper (section 6.5). Background work gets less time
//! when the p99 latency of recent requests exceeds its target, and more when it is well below.
//!
//! ```text
//!   client requests ──▶ Durations ──▶ look(), each second ──▶ pace
//!   unit of work ──▶ turn() returns a delay ──▶ the work runs ──▶ took() records its duration
//! ```
//!
//! # Invariants
//!
//! - The pace stays between [`FLOOR`] and [`FULL`]. Work continues however slow requests are, and a
//!   unit of work waits at most [`WAIT_MAX_US`].
//! - A pace is evaluated only on the requests that completed while it applied.
//! - Without client requests, nothing is throttled. Work that starts under client load starts at
//!   [`FIRST`].
//!
//! The caller supplies the time.

mod durations;

pub use durations::{Durations, STEPS, step_of};

use super::partition_sync::RUNNING_MAX;
use crate::types::MonoMs;

/// The maximum pace. A pace is the average number of concurrent units of work, in thousandths.
pub const FULL: u64 = RUNNING_MAX as u64 * 1_000;

/// The initial pace under client load. It rises once latencies show that there is room.
pub const FIRST: u64 = FLOOR;

/// The minimum pace: one unit of work running a quarter of the time. This is small next to any
/// sustainable load, yet compares a million keys in minutes.
pub const FLOOR: u64 = 250;

/// The longest delay for a unit of work. A peer may be waiting for it, and times out after ten
/// seconds.
pub const WAIT_MAX_US: u64 = 3_000_000;

/// The assumed duration of a unit before one is measured. Without it, all transfers of a layout
/// change would start at once.
const GUESSED_US: u64 = 20_000;

/// The minimum time between adjustments of the pace.
const ADJUST_MIN_MS: u64 = 1_000;
/// The number of requests that an adjustment waits for.
const SAMPLE_MIN: u64 = 200;
/// The maximum time to wait for that many requests.
const ADJUST_MAX_MS: u64 = 10_000;

/// A kind of background work. Each kind is scheduled separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A page that this node compares with another owner.
    Exchange,
    /// Sending the records that a peer lacks, in answer to a page of its partition sync.
    Answer,
    /// Hints and missed keys.
    Handoff,
    /// Building Merkle trees.
    Trees,
}

/// The schedule of one kind of work.
#[derive(Clone, Copy, Debug, Default)]
struct Schedule {
    /// The earliest start of the next unit.
    next_us: u64,
    /// The average duration of a unit, or 0 before the first.
    unit_us: u64,
}

impl Schedule {
    fn unit_us(&self) -> u64 {
        match self.unit_us {
            0 => GUESSED_US,
            known => known,
        }
    }
}

/// The controller that sets the pace and schedules background work.
#[derive(Debug)]
pub struct Admission {
    pace: u64,
    schedules: [Schedule; 4],
    /// Whether background work was scheduled since the last adjustment.
    worked: bool,
    adjusted_at: MonoMs,
    /// The cumulative latency histogram at the last adjustment.
    answered: Durations,
    p99_us: Option<u64>,
    /// The average p99 latency without background work.
    baseline_p99_us: u64,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            pace: FULL,
            schedules: [Schedule::default(); 4],
            worked: false,
            adjusted_at: MonoMs(0),
            answered: Durations::default(),
            p99_us: None,
            baseline_p99_us: 0,
        }
    }
}

impl Admission {
    /// The present pace, from [`FLOOR`] to [`FULL`].
    pub fn pace(&self) -> u64 {
        self.pace
    }

    /// The p99 request latency at the last adjustment, or `None` if there were no requests.
    pub fn p99_us(&self) -> Option<u64> {
        self.p99_us
    }

    fn schedule(&mut self, work: Work) -> &mut Schedule {
        let [exchange, answer, handoff, trees] = &mut self.schedules;
        match work {
            Work::Exchange => exchange,
            Work::Answer => answer,
            Work::Handoff => handoff,
            Work::Trees => trees,
        }
    }

    /// Schedules a unit of work, and returns how long it must wait, in microseconds.
    pub fn turn(&mut self, work: Work, now_us: u64) -> u64 {
        self.worked = true;
        let pace = self.pace;
        debug_assert!(
            (FLOOR..=FULL).contains(&pace),
            "background work never stops"
        );
        let schedule = self.schedule(work);
        if pace == FULL {
            schedule.next_us = now_us;
            return 0;
        }
        let at = schedule.next_us.clamp(now_us, now_us + WAIT_MAX_US);
        schedule.next_us = at + schedule.unit_us() * 1_000 / pace;
        at - now_us
    }

    /// Whether a unit of work would have to wait now.
    pub fn is_early(&mut self, work: Work, now_us: u64) -> bool {
        self.pace < FULL && self.schedule(work).next_us > now_us
    }

    /// Records the duration of a unit of work, excluding its wait.
    pub fn took(&mut self, work: Work, us: u64) {
        let piece = &mut self.schedule(work).unit_us;
        *piece = average(*piece, us);
    }

    /// Adjusts the pace. `answered` is the cumulative histogram of all requests. `target_ms` is the
    /// p99 target, and 0 disables throttling. The effective target is at least twice the p99
    /// without background work.
    pub fn look(&mut self, now: MonoMs, target_ms: u64, answered: &Durations) {
        let (since, age) = (answered.since(&self.answered), now.0 - self.adjusted_at.0);
        let few = (1..SAMPLE_MIN).contains(&since.count());
        if age < ADJUST_MIN_MS || few && age < ADJUST_MAX_MS {
            return;
        }
        (self.adjusted_at, self.answered) = (now, answered.clone());
        self.p99_us = since.p99_us();
        let worked = std::mem::take(&mut self.worked);
        if let Some(p99) = self.p99_us.filter(|_| !worked) {
            self.baseline_p99_us = average(self.baseline_p99_us, p99);
        }
        self.pace = match self.p99_us {
            Some(p99) if target_ms > 0 => self.next(worked, p99, target_ms * 1_000),
            _ => FULL,
        };
    }

    fn next(&self, worked: bool, p99: u64, target: u64) -> u64 {
        let target = target.max(2 * self.baseline_p99_us);
        let next = if !worked {
            FIRST
        } else if p99 > target {
            // Slow down in proportion to the excess, by at least an eighth and at most three
            // quarters.
            let fitting = self.pace * target / p99;
            fitting.clamp(self.pace / 4, self.pace * 7 / 8)
        } else if p99 < target / 4 * 3 {
            self.pace * 3 / 2
        } else {
            self.pace
        };
        next.clamp(FLOOR, FULL)
    }
}

/// An exponential moving average with weight 1/8. The first sample initializes it.
fn average(of: u64, next: u64) -> u64 {
    if of == 0 { next } else { (of * 7 + next) / 8 }
}

#[cfg(test)]
mod tests;
