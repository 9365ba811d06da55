//! The values that have lost to a delete or an expiry under `lww`.
//!
//! No plain read shows them, but they keep their key from becoming a tombstone. Each owner ends them on its own, as it
//! reaps an expired value. They keep their dots, so replicas still compare equal.

use super::{Kind, Record};
use crate::types::WallMs;

impl Record {
    /// The time from which a string shows nothing, if a losing value is still live then.
    pub(crate) fn hides_values_from(&self) -> Option<WallMs> {
        if self.sibling_count() < 2
            || self
                .cells
                .iter()
                .any(|it| ![Kind::String, Kind::Deadline].contains(&it.kind))
        {
            return None;
        }
        let read = self.read();
        let values = || read.siblings().iter();
        // Only the actors' IDs break a tie, so all versions with the winner's times must have ended.
        let top = values().map(|it| (it.stamp, it.dot.hlc)).max()?;
        let mut winners = values().filter(|it| (it.stamp, it.dot.hlc) == top);
        let from = winners.try_fold(WallMs(0), |from, it| {
            it.expiry
                .or(it.value.is_none().then_some(from))
                .map(|at| at.max(from))
        })?;
        values().any(|it| it.is_live(from)).then_some(from)
    }

    /// When active expiry must look at the record.
    pub(crate) fn first_due(&self) -> Option<WallMs> {
        self.hides_values_from().or_else(|| self.last_expiry())
    }

    /// Ends all values as the winner has ended. `from` is the result of [`Self::hides_values_from`].
    pub(crate) fn end_losers(&mut self, from: WallMs) {
        let strings = self.cells.iter_mut().filter(|it| it.kind == Kind::String);
        for version in strings.flat_map(|it| &mut it.versions) {
            if version.counts.run.is_none() && version.value.take().is_some() {
                version.expiry = Some(from).filter(|at| at.0 > 0);
            }
        }
    }
}
