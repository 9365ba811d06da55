//! Keeps the base value of a string counter from outliving its increments.
//!
//! EXPIRE and PERSIST give only the base value a new dot. A concurrent DEL, flush or eviction has not seen that dot, and
//! removes only the runs. The counter would then show the number at which it began, which is usually 0. So whatever
//! removes the last run also supersedes such a base, as it would have done after the EXPIRE.

use super::Versions;
use super::number::Number;
use crate::record::{Kind, Version};
use crate::types::planted::{Wrong, is_planted};

impl Version {
    /// Whether this value has only had its TTL changed since `run` added to it. A value that was set concurrently with
    /// the run is a write of its own, and must survive the run's removal.
    pub(crate) fn is_retimed_base_of(&self, run: &Self) -> bool {
        let (None, Some(start), Some(value)) = (self.counts.run, run.counts.run, &self.value)
        else {
            return false;
        };
        let is_start = |number| {
            // A run that has continued through an overwrite keeps its earlier start.
            let is_continued = self.counts.seen.iter().any(|it| it.is_note_on(run));
            self.is_zero_base()
                || is_continued
                || number == Number::from_bits(Kind::String, start.from)
        };
        self.stamp != self.dot.hlc
            && self.stamp < run.dot.hlc
            && Number::read(Kind::String, value).is_some_and(is_start)
    }
}

/// The base values of a string's `copy` that are `left` without any run.
pub(in crate::record) fn stranded_bases(copy: &[Version], left: &[Version]) -> Versions {
    if is_planted(Wrong::BaseOutlivesIncrements) {
        return Versions::new();
    }
    if left.iter().any(|it| it.counts.run.is_some()) {
        return Versions::new();
    }
    let is_stranded = |base: &&Version| {
        left.iter().any(|it| it.dot == base.dot)
            && copy.iter().any(|run| base.is_retimed_base_of(run))
    };
    copy.iter().filter(is_stranded).cloned().collect()
}
