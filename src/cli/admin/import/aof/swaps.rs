//! Applies the effect of SWAPDB without running it, because a cluster cannot run it exactly once. All swaps of a file
//! are known in advance, so the import writes each key to the database in which it ends up.

use std::collections::BTreeMap;

/// A permutation of the databases.
#[derive(Debug, Default)]
pub(super) struct Swaps(BTreeMap<u64, u64>);

fn number(word: &[u8]) -> Option<u64> {
    str::from_utf8(word).ok()?.parse().ok()
}

/// The databases of a SWAPDB.
pub(super) fn swapped(words: &[Vec<u8>]) -> Option<(u64, u64)> {
    match words {
        [name, a, b] if name.eq_ignore_ascii_case(b"SWAPDB") => number(a).zip(number(b)),
        _ => None,
    }
}

impl Swaps {
    pub(super) fn get(&self, database: u64) -> u64 {
        self.0.get(&database).copied().unwrap_or(database)
    }

    pub(super) fn exchange(&mut self, a: u64, b: u64) {
        let exchanged = [(a, self.get(b)), (b, self.get(a))];
        self.0.extend(exchanged);
    }

    /// Inverts the permutation. After all swaps, `self` maps each database to its origin, so the inverse maps it to its
    /// destination.
    pub(super) fn inverse(self) -> Self {
        Self(self.0.into_iter().map(|(to, from)| (from, to)).collect())
    }

    /// Replaces the database numbers in a command with their destinations. Returns false for SELECT and SWAPDB, which
    /// are handled here and must not be sent.
    pub(super) fn redirect(&mut self, words: &mut [Vec<u8>], selected: &mut u64) -> bool {
        if let Some((a, b)) = swapped(words) {
            self.exchange(a, b);
            return false;
        }
        match words {
            [name, database] if name.eq_ignore_ascii_case(b"SELECT") => {
                *selected = number(database).unwrap_or(u64::MAX);
                return false;
            }
            [name, _, options @ ..] if name.eq_ignore_ascii_case(b"MOVE") => {
                self.replace_numbers(options);
            }
            [name, _, _, options @ ..] if name.eq_ignore_ascii_case(b"COPY") => {
                self.replace_numbers(options);
            }
            _ => {}
        }
        true
    }

    fn replace_numbers(&self, words: &mut [Vec<u8>]) {
        for word in words {
            if let Some(database) = number(word) {
                *word = self.get(database).to_string().into_bytes();
            }
        }
    }
}
