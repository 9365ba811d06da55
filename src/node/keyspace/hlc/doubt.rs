//! Limits what a member does by its wall clock between its start and the confirmation of its time
//! (`docs/internals/cluster-time.md`).
//!
//! Commands use that clock, so a lone node can serve. But the node removes expired data only up to a time that has
//! certainly passed, and its hybrid time goes beyond that only for a client's write.
//!
//! The reason is that neither can be undone if the clock turns out to be ahead. The control task moves through the
//! states:
//!
//! 1. `begin_doubt`: the node has started, and knows only the time that its data shows to have passed.
//! 2. `narrow_doubt`: more time has certainly passed, or the peers have shown their clocks, so data may be exchanged.
//! 3. `end_doubt`: the time is confirmed, and the limits end.
//!
//! The *lease* is the ceiling of hybrid time, which must be on disk before the clock gets there.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{HybridClock, NodeTime, SKEW_MAX_MS};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Hlc, WallMs};

/// How far a write may take hybrid time beyond the time that has passed. Peers still accept such a node.
const WRITE_AHEAD_MAX_MS: u64 = SKEW_MAX_MS / 2;

/// A data connection waits at most this long for the time, in case no control connection works.
const HEARING_MAX: Duration = Duration::from_secs(2);

/// Whether a node that opens its data may go by its machine's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClockAtStart {
    Trusted,
    /// The node has peers, and its control task will end the doubt.
    Doubted,
}

/// What a node knows while its time is not confirmed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Doubt {
    /// A time that has certainly passed. `None`: the node has started without data.
    pub(crate) passed: Option<WallMs>,
    /// The peers have shown their clocks, although that has not confirmed the time.
    has_heard_peers: bool,
    /// A client has written since the start.
    has_written: bool,
}

impl Doubt {
    /// How far hybrid time may follow the wall clock.
    pub(super) fn wall_max(self) -> WallMs {
        match (self.passed, self.has_written) {
            // No write needs the wall clock yet. Without data the bound is 0, so hybrid time only counts up.
            (passed, false) => passed.unwrap_or_default(),
            // Writes need the wall clock, but a wrong one must not take the node so far that its peers refuse it.
            (Some(passed), true) => WallMs(passed.0 + WRITE_AHEAD_MAX_MS),
            // No known time can serve as a base, so there is no bound.
            (None, true) => Hlc(u64::MAX).wall(),
        }
    }
}

impl HybridClock {
    /// `None`: the time is confirmed.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        *self.doubt.lock()
    }

    pub(in crate::node) fn begin_doubt(&self, passed: Option<WallMs>) {
        self.change_doubt(|_| {
            Some(Doubt {
                passed,
                has_heard_peers: false,
                has_written: false,
            })
        });
    }

    /// Records what the node has learned since its start. A doubt that has ended does not return.
    pub(crate) fn narrow_doubt(&self, passed: Option<WallMs>, has_heard_peers: bool) {
        self.change_doubt(|doubt| {
            Some(Doubt {
                passed,
                has_heard_peers,
                ..doubt?
            })
        });
        if has_heard_peers {
            self.heard.notify_waiters();
        }
    }

    /// Changes the doubt, and recomputes `wall_limit` and `awaits_write`, which the request path reads without the
    /// lock.
    pub(super) fn change_doubt(&self, change: impl FnOnce(Option<Doubt>) -> Option<Doubt>) {
        let mut doubt = self.doubt.lock();
        *doubt = change(*doubt);
        let leased = self.limit.load(Relaxed);
        let wall_limit = doubt.map_or(leased, |it| leased.min(Hlc::from_wall(it.wall_max()).0));
        self.wall_limit.store(wall_limit, Relaxed);
        let awaits_write = doubt.is_some_and(|it| !it.has_written);
        self.awaits_write.store(awaits_write, Relaxed);
    }

    /// `wall`, capped at the time that hybrid time may follow.
    pub(in crate::node) fn followed(&self, wall: WallMs) -> WallMs {
        self.doubt().map_or(wall, |it| it.wall_max().min(wall))
    }

    /// `wall`, capped at the time that has certainly passed. A node that has started without data has no cap.
    pub(in crate::node) fn certain(&self, wall: WallMs) -> WallMs {
        if is_planted(Wrong::UnconfirmedClockExpires) {
            return wall;
        }
        self.doubt()
            .and_then(|it| it.passed)
            .map_or(wall, |passed| passed.min(wall))
    }
}

impl NodeTime<'_> {
    /// The time up to which background work may remove expired data.
    pub(crate) fn certain(self) -> WallMs {
        self.hybrid().certain(self.0.clock.wall())
    }

    pub(crate) fn end_doubt(self) {
        self.hybrid().change_doubt(|_| None);
        self.catch_up_with_wall();
        self.hybrid().heard.notify_waiters();
    }

    /// Lets hybrid time follow the unconfirmed clock, because a write must rank after those that other nodes have made
    /// while this one was down. The first call can block on the disk.
    #[inline]
    pub(crate) fn write_despite_doubt(self) {
        let clock = self.hybrid();
        if clock.awaits_write.load(Relaxed) {
            self.begin_writing();
        }
    }

    #[cold]
    fn begin_writing(self) {
        let clock = self.hybrid();
        let written = |doubt: Option<Doubt>| {
            Some(Doubt {
                has_written: true,
                ..doubt?
            })
        };
        // Extend the lease before `change_doubt` clears `awaits_write`. Until then, the writes of other workers come
        // here and wait too, instead of taking a timestamp that is too low.
        if let Some(doubt) = written(clock.doubt()) {
            self.reach(self.0.clock.wall().min(doubt.wall_max()));
        }
        clock.change_doubt(written);
    }

    /// Advances hybrid time after a step of wall time, without waiting for the next renewal of the lease.
    pub(crate) fn catch_up_with_wall(self) {
        self.reach(self.hybrid().followed(self.0.clock.wall()));
    }

    /// Advances hybrid time to `time`, and extends the lease if necessary.
    fn reach(self, time: WallMs) {
        // This fails only for a time that is far ahead of the wall clock.
        let _ = self.advance_to(Hlc::from_wall(time));
    }

    /// Whether the node may exchange data with its peers. Before, it would run their requests by an unchecked clock.
    pub(crate) fn is_heard(self) -> bool {
        self.hybrid().doubt().is_none_or(|it| it.has_heard_peers)
    }

    /// Waits for [`Self::is_heard`].
    pub(crate) async fn until_heard(self) {
        // Register before the check, so that a notification in between is not lost.
        let heard = self.hybrid().heard.notified();
        if !self.is_heard() {
            let _ = tokio::time::timeout(HEARING_MAX, heard).await;
        }
    }
}
