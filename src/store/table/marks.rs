//! A 512-bit filter of the entries in a page that may be dirty. Reading an entry costs a cache miss, so the flusher
//! uses this filter to skip most clean ones.

use crate::types::Token;

const WORDS: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks([u64; WORDS]);

/// The word and mask for a token. Uses the low bits, because the keys of a page share their high bits.
#[inline]
fn place(token: Token) -> (usize, u64) {
    let word = (token.0 >> 6) as usize % WORDS;
    (word, 1 << (token.0 % 64))
}

impl Marks {
    /// Marks a token as dirty.
    #[inline]
    pub(super) fn add(&mut self, token: Token) {
        let (word, bit) = place(token);
        if let Some(word) = self.0.get_mut(word) {
            *word |= bit;
        }
    }

    /// May the entry of this key be dirty?
    #[inline]
    pub(super) fn has(&self, token: Token) -> bool {
        let (word, bit) = place(token);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Is no entry dirty?
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_have_no_false_negatives_and_few_false_positives() {
        let mut marks = Marks::default();
        assert!(marks.is_empty());
        let token = |i: u64| Token(i.wrapping_mul(0x9E37_79B9_7F4A_7C15));
        (0..30).for_each(|i| marks.add(token(i)));
        assert!(!marks.is_empty() && (0..30).all(|i| marks.has(token(i))));
        assert!((30..430).filter(|i| marks.has(token(*i))).count() < 60);
    }
}
