//! The separator keys of an inner node. Prefixes are stored contiguously, apart from the names. Those of a million
//! items then fit in the CPU cache, and allow a branchless search.

use crate::datatypes::brief::Brief;
use crate::types::fetch_all;

/// A lower bound on the items of the child to its right.
#[derive(Clone, Debug)]
pub(super) struct Separator {
    pub(super) prefix: u64,
    pub(super) name: Brief,
}

/// Sorted separators.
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

    /// Prefetches the prefixes.
    #[inline]
    pub(super) fn fetch(&self) {
        fetch_all(&self.prefixes);
    }

    /// The number of separators that are at most (`prefix`, `name`).
    #[inline]
    pub(super) fn up_to(&self, prefix: u64, name: &[u8]) -> usize {
        let less = self.prefixes.partition_point(|one| *one < prefix);
        if self.prefix(less) == Some(prefix) {
            return self.by_name(less, prefix, name);
        }
        less
    }

    /// Finishes [`Self::up_to`] when equal prefixes start at index `less`. Reads only their names, because names are
    /// rarely cached.
    #[cold]
    fn by_name(&self, less: usize, prefix: u64, name: &[u8]) -> usize {
        let names = self.names.get(less..self.with(prefix));
        let names = names.expect("the prefixes are sorted, and each has a name");
        less + names.partition_point(|one| **one <= *name)
    }

    /// The number of separators whose prefix is at most `prefix`.
    #[inline]
    pub(super) fn with(&self, prefix: u64) -> usize {
        self.prefixes.partition_point(|one| *one <= prefix)
    }

    /// The number of leading separators that satisfy `before`. No later one may satisfy it.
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

    /// Removes and returns the separator at index `at`, and all that follow it.
    pub(super) fn split(&mut self, at: usize) -> (Separator, Self) {
        let behind = Self {
            prefixes: self.prefixes.split_off(at + 1),
            names: self.names.split_off(at + 1),
        };
        let between = self.remove(at);
        self.prefixes.shrink_to_fit();
        self.names.shrink_to_fit();
        (between, behind)
    }

    /// The inverse of [`Self::split`].
    pub(super) fn join(&mut self, between: Separator, mut behind: Self) {
        self.insert(self.prefixes.len(), between);
        self.prefixes.append(&mut behind.prefixes);
        self.names.append(&mut behind.names);
    }
}
