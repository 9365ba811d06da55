//! Elements by chance, of a collection that is here in part.
//!
//! Their order by a keyed hash is a shuffled deck, which is cut at a place by chance. A draw falls among those that were
//! turned over as often as these are of all; otherwise it is the next card. So every element is as likely as any other,
//! and what is read stands side by side.

use std::collections::BTreeMap;

use super::Collection;
use super::reach::{Lack, STEP_BITS};
use crate::datatypes::ordered::Item as _;
use crate::record::Kind;

/// Up to so many are turned over before the first draw: a cut falls more often before an element behind a wide gap.
const PASSED_MAX: usize = 64;

/// See the module's head.
#[derive(Clone, Debug)]
pub(super) struct Deck {
    /// Where it was cut.
    cut: u64,
    /// How far behind that elements have been turned over.
    turned: u64,
    /// How many are passed before the first draw.
    passed: usize,
}

impl Deck {
    pub(super) fn new(chance: u64) -> Self {
        Self {
            cut: chance >> STEP_BITS << STEP_BITS,
            turned: 0,
            passed: chance as usize % PASSED_MAX,
        }
    }

    fn next(&self) -> u64 {
        self.cut.wrapping_add(self.turned)
    }
}

impl Collection {
    /// What must be read before so many draws.
    pub(super) fn lacking_draws(&self, kind: Kind, draws: usize) -> Option<Lack> {
        let deck = &self.rest.as_ref()?.deck;
        let (next, cells) = (deck.next(), draws.saturating_add(deck.passed));
        self.lacking_from(kind, (next, false), cells).or_else(|| {
            // Behind the last place the deck goes on with the first.
            let behind = self.here(kind) - self.elements_before(kind, |place, _| place < next);
            self.lacking_from(kind, (0, false), cells.saturating_sub(behind))
        })
    }

    /// Makes of ranks by chance among all elements of a kind ranks by hash among those that are here. Equal ones stay
    /// equal, and different ones different.
    #[inline]
    pub fn draw(&mut self, kind: Kind, ranks: &mut [usize]) {
        if self.elsewhere(kind) > 0 {
            self.turn_over(kind, ranks);
        }
    }

    fn turn_over(&mut self, kind: Kind, ranks: &mut [usize]) {
        let here = self.here(kind);
        let Some(deck) = self.rest.as_ref().map(|rest| rest.deck.clone()) else {
            return;
        };
        let before = |end: u64| self.elements_before(kind, |place, _| place < end);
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
        let last = last.and_then(|last| self.element_at(kind, (first + last) % here.max(1)));
        let last = last.map(|last| last.prefix().wrapping_sub(deck.cut));
        if let (Some(rest), Some(last)) = (&mut self.rest, last) {
            rest.deck.turned = deck.turned.max(last.saturating_add(1));
            rest.deck.passed = 0;
        }
    }
}
