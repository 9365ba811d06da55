//! CPU cache prefetch for the elements that upcoming commands name. It changes nothing.

use smallvec::SmallVec;

use super::{Collection, score_prefix};
use crate::record::Kind;

impl Collection {
    /// Whether the collection is too large for the CPU caches. Otherwise prefetching costs more than it saves.
    pub fn exceeds_cpu_cache(&self) -> bool {
        const CACHED_ELEMENTS_MAX: usize = 1 << 18;
        self.parts
            .iter()
            .any(|part| part.elements.len() > CACHED_ELEMENTS_MAX)
    }

    /// Prefetches the named elements, and the parts of the score index that setting `scores` would touch.
    pub fn prefetch<'n>(
        &self,
        kind: Kind,
        names: impl Iterator<Item = &'n [u8]>,
        scores: impl Iterator<Item = f64>,
    ) {
        let Some(part) = self.part(kind).filter(|_| self.exceeds_cpu_cache()) else {
            return;
        };
        let mut scores: SmallVec<u64, 32> = scores.map(score_prefix).collect();
        let is_scored = !scores.is_empty();
        let names = names.map(|name| self.prefix(kind, name));
        part.elements.prefetch(names, false, |element| {
            element.fetch();
            scores.extend(is_scored.then(|| score_prefix(element.score())));
        });
        part.scores.prefetch(scores.into_iter(), true, |_| {});
    }
}
