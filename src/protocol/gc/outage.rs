//! Tracks the outages during which a memory cache must keep tombstones.
//!
//! A cache has no floors, so only a tombstone keeps an unreachable member's old copy dead. An outage begins whenever
//! another member becomes unreachable. It ends when the horizon has passed the last absence, because the members have
//! then received all that they missed.

use crate::types::{Hlc, NodeId};

/// Identifies an outage on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutageId(u64);

#[derive(Debug, Default)]
pub(crate) struct Outages {
    latest: OutageId,
    absent: Vec<NodeId>,
    /// When a member was last unreachable. `None`: the latest outage has ended.
    absent_at: Option<Hlc>,
}

impl Outages {
    /// Records which members are unreachable now.
    pub(crate) fn observe(&mut self, absent: Vec<NodeId>, now: Hlc, horizon: Hlc) {
        if absent.iter().any(|it| !self.absent.contains(it)) {
            (self.latest, self.absent_at) = (OutageId(self.latest.0 + 1), Some(now));
        } else if absent.is_empty() {
            self.absent_at = self.absent_at.filter(|at| *at >= horizon);
        } else {
            self.absent_at = self.absent_at.and(Some(now));
        }
        self.absent = absent;
    }

    pub(crate) fn current(&self) -> Option<OutageId> {
        self.absent_at.and(Some(self.latest))
    }

    /// Whether the outage only waits for the horizon.
    pub(crate) fn is_healing(&self) -> bool {
        self.absent_at.is_some() && self.absent.is_empty()
    }

    /// Ends the outage early. Returns false if there is none.
    pub(crate) fn abandon(&mut self) -> bool {
        self.absent_at.take().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_until_the_horizon_has_passed_the_last_absence() {
        let mut outages = Outages::default();
        for (absent, now, horizon, expected) in [
            (vec![], 1, 0, None),
            (vec![7], 2, 0, Some(1)),
            (vec![7], 5, 4, Some(1)),
            (vec![7, 8], 6, 4, Some(2)),
            (vec![8], 7, 4, Some(2)),
            (vec![], 8, 7, Some(2)),
            (vec![], 9, 8, None),
            (vec![8], 10, 8, Some(3)),
        ] {
            outages.observe(
                absent.into_iter().map(NodeId).collect(),
                Hlc(now),
                Hlc(horizon),
            );
            assert_eq!(outages.current(), expected.map(OutageId), "at {now}");
        }
        assert!(outages.abandon());
        outages.observe(vec![NodeId(8)], Hlc(11), Hlc(8));
        assert_eq!(outages.current(), None);
    }
}
