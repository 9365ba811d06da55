//! Random sampling from a partly loaded collection.
//!
//! Elements are ordered by a keyed hash, so they form a shuffled deck, which is cut at a random place. If k of n cards
//! have been turned over, a draw picks one of those with probability k/n, and otherwise turns over the next card. Every
//! element is thus equally likely, and disk reads are sequential.

use std::collections::BTreeMap;

use super::reach::{Lack, STEP_BITS};
use crate::record::Kind;
use crate::record::collection::Collection;
use crate::record::collection::views::LoadPlanner;

/// The bound on the random number of cards that are turned over before the first draw. This offsets the bias of a cut,
/// which favours an element that follows a wide gap between hashes.
const PASSED_MAX: usize = 64;

/// The sampling state of one collection.
#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Deck {
    /// The place at which the deck was cut.
    cut: u64,
    /// The distance from `cut` up to which elements have been turned over.
    turned: u64,
    /// The number of elements to turn over before the first draw.
    passed: usize,
}

impl Deck {
    pub(in crate::record::collection) fn new(seed: u64) -> Self {
        Self {
            cut: seed >> STEP_BITS << STEP_BITS,
            turned: 0,
            passed: seed as usize % PASSED_MAX,
        }
    }

    /// The place at which the cards that are not yet turned over begin.
    fn next(&self) -> u64 {
        self.cut.wrapping_add(self.turned)
    }
}

impl Collection {
    /// Maps random ranks among all elements of `kind` to ranks among the loaded ones, in hash order. Equal ranks stay
    /// equal, and distinct ranks stay distinct.
    #[inline]
    pub fn draw(&mut self, kind: Kind, ranks: &mut [usize]) {
        if self.unloaded_count(kind) > 0 {
            turn_over(self, kind, ranks);
        }
    }
}

impl LoadPlanner<'_> {
    /// What must be loaded before `draws` elements can be sampled.
    pub(super) fn lacking_draws(self, kind: Kind, draws: usize) -> Option<Lack> {
        let deck = &self.0.rest.as_ref()?.deck;
        let (next, cells) = (deck.next(), draws.saturating_add(deck.passed));
        self.lacking_from(kind, next, false, cells).or_else(|| {
            // The deck wraps around after the last place.
            let behind =
                self.0.loaded_count(kind) - self.0.elements_before(kind, |place, _| place < next);
            self.lacking_from(kind, 0, false, cells.saturating_sub(behind))
        })
    }
}

fn turn_over(collection: &mut Collection, kind: Kind, ranks: &mut [usize]) {
    let here = collection.loaded_count(kind);
    let Some(deck) = collection.rest.as_ref().map(|rest| rest.deck.clone()) else {
        return;
    };
    let before = |end: u64| collection.elements_before(kind, |place, _| place < end);
    let first = before(deck.cut);
    let around = if deck.next() < deck.cut { here } else { 0 };
    let known = before(deck.next()) + around - first + deck.passed;
    let mut new = BTreeMap::new();
    for rank in ranks {
        let next = known + new.len();
        if *rank >= known {
            *rank = *new.entry(*rank).or_insert(next);
        }
        *rank = (first + *rank) % here.max(1);
    }
    let last = (known + new.len()).checked_sub(1);
    let last = last.and_then(|last| collection.element_at(kind, (first + last) % here.max(1)));
    let last = last.map(|last| last.prefix().wrapping_sub(deck.cut));
    if let (Some(rest), Some(last)) = (&mut collection.rest, last) {
        rest.deck.turned = deck.turned.max(last.saturating_add(1));
        rest.deck.passed = 0;
    }
}
