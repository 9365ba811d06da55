//! The GC horizon: the time up to which deletes and expiries are *causally stable*. Every write that is concurrent with
//! one of them has reached this node. `repair/gc/horizon.rs` is the driver.
//!
//! A floor replaces a tombstone against the writes that it superseded, but not against concurrent ones. A tombstone
//! outranks a concurrent EXPIRE, and an expired counter is the base of a concurrent extension. So both must stay until
//! the horizon has passed them.
//!
//! The horizon moves to the start of a replication barrier when the next barrier has succeeded too. After the first,
//! every writer has seen the delete. After the second, its earlier writes have arrived. Barriers leave out unreachable
//! members only if those are too few to acknowledge a write.

use super::retirement::{Pair, Pass, Progress};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Hlc, WallMs};

/// The horizon lags by at most four days: an outage of three, and one to catch up.
pub(crate) const RETENTION_MS: u64 = 4 * 24 * 3_600_000;

/// After a longer pause, the other members may have gone on without this node.
const PAUSE_MS: u64 = 3_000;

/// One instant on both clocks. Writes have hybrid times, and TTLs end at wall times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Time {
    pub(crate) hlc: Hlc,
    pub(crate) wall: WallMs,
}

/// Identifies a barrier that has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    began: Time,
    splits: u64,
}

#[derive(Debug, Default)]
enum Phase {
    /// Other members may have writes that they could not send here. A node starts in this phase, so a restart during
    /// an outage needs no stored state.
    #[default]
    Split,
    /// Hints and missed keys have arrived. Merkle comparisons find the writes whose hints a restart has lost.
    Comparing(Pass),
    Connected,
}

/// The horizon of one node.
#[derive(Debug, Default)]
pub(crate) struct Horizon {
    phase: Phase,
    /// Counts the observations of a split. A barrier that spans one is void.
    splits: u64,
    /// The start of the last successful barrier.
    confirmed: Option<Time>,
    stable: Time,
    /// The monotonic time of the last observation.
    observed_ms: u64,
    /// The monotonic time since which the horizon could not move.
    held_since_ms: Option<u64>,
}

impl Horizon {
    /// Records whether unreachable members can be accepting writes. The driver calls it several times per second.
    pub(crate) fn observe(&mut self, now_ms: u64, is_split: bool) {
        let before_ms = std::mem::replace(&mut self.observed_ms, now_ms);
        if is_split || now_ms > before_ms + PAUSE_MS {
            (self.phase, self.confirmed) = (Phase::Split, None);
            self.splits += 1;
            self.held_since_ms.get_or_insert(now_ms);
        }
    }

    /// Moves the horizon. Without barriers, only a node that has no peers may do so.
    pub(crate) fn advance(&mut self, to: Time) {
        (self.phase, self.stable, self.held_since_ms) = (Phase::Connected, to, None);
    }

    /// Begins a barrier, unless comparisons come first. It stops waiting for the pairs that are not `is_compared`.
    pub(crate) fn begin(
        &mut self,
        now: Time,
        is_compared: impl Fn(Pair) -> bool,
    ) -> Option<Ticket> {
        self.held_since_ms.get_or_insert(self.observed_ms);
        if let Phase::Comparing(pass) = &mut self.phase {
            pass.retain(is_compared);
            if !pass.is_over() {
                return None;
            }
        }
        Some(Ticket {
            began: now,
            splits: self.splits,
        })
    }

    /// Records that a barrier has succeeded. `pairs` lists what to compare after a split.
    pub(crate) fn confirm(&mut self, ticket: Ticket, pairs: impl FnOnce() -> Vec<Pair>) {
        if ticket.splits != self.splits {
            return;
        }
        if self.is_split() {
            self.phase = Phase::Comparing(Pass::of(&pairs()));
        } else if let Some(before) = self.confirmed.replace(ticket.began) {
            self.advance(before);
        }
    }

    /// Records anti-entropy's progress on a pair.
    pub(crate) fn note(&mut self, pair: Pair, progress: Progress) {
        if let Phase::Comparing(pass) = &mut self.phase {
            pass.note(pair, progress);
        }
    }

    /// Whether no barrier has succeeded since the last split.
    pub(crate) fn is_split(&self) -> bool {
        matches!(self.phase, Phase::Split)
    }

    /// Whether the horizon waits for a heal or a barrier.
    pub(crate) fn is_held(&self) -> bool {
        self.held_since_ms.is_some() || self.is_split()
    }

    /// How long the horizon has waited, in this run of the process.
    pub(crate) fn held_ms(&self) -> u64 {
        self.held_since_ms
            .map_or(0, |since| self.observed_ms.saturating_sub(since))
    }

    /// The time up to which tombstones and expired values may be collected.
    pub(crate) fn time(&self, now: WallMs) -> Time {
        if is_planted(Wrong::GcIgnoresAbsentWriters) {
            return Time::END;
        }
        let bound = WallMs(now.0.saturating_sub(RETENTION_MS));
        Time {
            hlc: self.stable.hlc.max(Hlc::from_wall(bound)),
            wall: self.stable.wall.max(bound),
        }
    }

    /// How long an expired collection must stay, because another member may have extended its TTL. Without a split,
    /// its seat has every extension.
    pub(crate) fn collection_grace_ms(&self, now: WallMs) -> u64 {
        if is_planted(Wrong::ExpiryIgnoresAbsentWriters) {
            return 0;
        }
        if matches!(self.phase, Phase::Connected) {
            return 0;
        }
        now.0.saturating_sub(self.stable.wall.0).min(RETENTION_MS)
    }

    /// Whether expired hash fields must stay, because they may outrank or end the writes of another member.
    pub(crate) fn keeps_fields(&self) -> bool {
        if is_planted(Wrong::ExpiryIgnoresAbsentWriters) {
            return false;
        }
        self.is_split() && self.held_ms() < RETENTION_MS
    }
}

impl Time {
    /// A horizon that holds nothing back.
    pub(crate) const END: Self = Self {
        hlc: Hlc(u64::MAX),
        wall: WallMs(u64::MAX),
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{NodeId, PartitionId};

    const PAIR: Pair = (NodeId(2), PartitionId(0));

    fn at(ms: u64) -> Time {
        Time {
            hlc: Hlc::from_wall(WallMs(ms)),
            wall: WallMs(ms),
        }
    }

    /// Runs a barrier if one may begin, and returns the horizon.
    fn barrier(horizon: &mut Horizon, ms: u64) -> u64 {
        if let Some(ticket) = horizon.begin(at(ms), |_| true) {
            horizon.confirm(ticket, || vec![PAIR]);
        }
        horizon.time(WallMs(ms)).wall.0
    }

    #[test]
    fn a_start_needs_a_barrier_a_comparison_and_two_more_barriers() {
        let horizon = &mut Horizon::default();
        assert!(horizon.keeps_fields());
        assert_eq!([1, 2, 3, 4].map(|ms| barrier(horizon, ms)), [0; 4]);
        assert_eq!(horizon.collection_grace_ms(WallMs(4)), 4);
        horizon.note(PAIR, Progress::Comparing);
        horizon.note(PAIR, Progress::Equal);
        assert_eq!([5, 6, 7].map(|ms| barrier(horizon, ms)), [0, 5, 6]);
        assert_eq!(horizon.collection_grace_ms(WallMs(9)), 0);
        assert!(!horizon.is_held());
    }

    #[test]
    fn a_split_or_a_pause_voids_the_running_barrier() {
        for (now_ms, is_split) in [(1, true), (PAUSE_MS + 1, false)] {
            let mut horizon = Horizon::default();
            horizon.advance(at(1));
            barrier(&mut horizon, 2);
            let ticket = horizon.begin(at(3), |_| true).expect("nothing is compared");
            horizon.observe(now_ms, is_split);
            horizon.confirm(ticket, Vec::new);
            assert!(horizon.is_split());
            assert_eq!(horizon.time(WallMs(9)), at(1));
        }
    }

    #[test]
    fn an_owner_that_has_gone_down_is_not_awaited() {
        let mut horizon = Horizon::default();
        barrier(&mut horizon, 1);
        assert!(horizon.begin(at(2), |_| false).is_some());
    }

    #[test]
    fn a_split_holds_the_horizon_for_four_days() {
        const DAY_MS: u64 = 24 * 3_600_000;
        let mut horizon = Horizon::default();
        horizon.advance(at(DAY_MS));
        for (day, stable) in [(1, 1), (5, 1), (7, 3)] {
            horizon.observe(day * DAY_MS, true);
            assert_eq!(horizon.time(WallMs(day * DAY_MS)), at(stable * DAY_MS));
        }
        assert_eq!(horizon.held_ms(), 6 * DAY_MS);
        assert!(!horizon.keeps_fields());
    }
}
