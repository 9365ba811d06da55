//! What stands between the children of an inner node. Their prefixes stand side by side, apart from their names: those of
//! a million items stay in a processor's cache, and are searched without a branch.

use crate::datatypes::brief::Brief;
use crate::types::fetch_all;

/// The least name that may stand right of it.
#[derive(Clone, Debug)]
pub(super) struct Separator {
    pub(super) prefix: u64,
    pub(super) name: Brief,
}

/// In their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Separators {
    prefixes: Vec<u64>,
    names: Vec<Brief>,
}

impl Separators {
    pub(super) fn is_empty(&self) -> bool {
        self.prefixes.is_empty()
    }

    #[inline]
    pub(super) fn prefix(&self, at: usize) -> Option<u64> {
        self.prefixes.get(at).copied()
    }

    /// Asks for what a search reads.
    #[inline]
    pub(super) fn fetch(&self) {
        fetch_all(&self.prefixes);
    }

    /// How many are no greater than this.
    #[inline]
    pub(super) fn up_to(&self, prefix: u64, name: &[u8]) -> usize {
        let less = self.prefixes.partition_point(|one| *one < prefix);
        if self.prefix(less) == Some(prefix) {
            return self.by_name(less, prefix, name);
        }
        less
    }

    /// The same where some have this very prefix, behind `less` others. Names are far: only theirs are looked at.
    #[cold]
    fn by_name(&self, less: usize, prefix: u64, name: &[u8]) -> usize {
        let names = self.names.get(less..self.with(prefix)).unwrap_or_default();
        less + names.partition_point(|one| **one <= *name)
    }

    /// How many have no greater prefix.
    #[inline]
    pub(super) fn with(&self, prefix: u64) -> usize {
        self.prefixes.partition_point(|one| *one <= prefix)
    }

    /// How many are `before` some bound, which holds for the first ones and for none behind them.
    pub(super) fn count(&self, before: impl Fn(u64, &[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.prefixes.len());
        while low < high {
            let middle = low + (high - low) / 2;
            let one = self.prefix(middle).zip(self.names.get(middle));
            if one.is_some_and(|(prefix, name)| before(prefix, name)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    pub(super) fn insert(&mut self, at: usize, separator: Separator) {
        self.prefixes.insert(at, separator.prefix);
        self.names.insert(at, separator.name);
    }

    pub(super) fn remove(&mut self, at: usize) -> Separator {
        Separator {
            prefix: self.prefixes.remove(at),
            name: self.names.remove(at),
        }
    }

    /// Gives up the one at this place, and those behind it.
    pub(super) fn split(&mut self, at: usize) -> (Separator, Self) {
        let behind = Self {
            prefixes: self.prefixes.split_off(at + 1),
            names: self.names.split_off(at + 1),
        };
        (self.remove(at), behind)
    }

    /// The other way round.
    pub(super) fn join(&mut self, between: Separator, mut behind: Self) {
        self.insert(self.prefixes.len(), between);
        self.prefixes.append(&mut behind.prefixes);
        self.names.append(&mut behind.names);
    }
}
