//! The part of a string with siblings that a write has changed, so that the other siblings need not travel again.
//!
//! That part is a *causal delta*: a record with only the history that the write has seen. Its merge removes the
//! versions that the write has removed, and leaves the others alone. So it needs no base, and no format of its own.

use super::{Cell, Kind, Record};
use crate::version::{Dot, History};

impl Record {
    /// Whether the record has versions of a string that is no counter, and nothing else.
    pub fn is_only_string(&self) -> bool {
        matches!(&*self.cells, [only] if only.kind == Kind::String)
            && !self.is_counted()
            && !self.has_volatile_mark()
    }

    /// The delta that turns a [string](Self::is_only_string) with the versions `before` into this one. `seen` is the
    /// history that the write has added. `None`: the delta would not save half of the values' bytes.
    pub fn change_of_siblings(&self, before: &[Dot], mut seen: History) -> Option<Self> {
        let removed = before.iter().filter(|it| self.version(**it).is_none());
        let added = self.dots().filter(|it| !before.contains(it));
        removed
            .copied()
            .chain(added)
            .for_each(|it| seen.insert_dot(it));
        // A version that the history covers and the delta omits would count as removed.
        let covered = self.siblings().iter().filter(|it| seen.covers(it.dot));
        let cell = Cell {
            kind: Kind::String,
            element: bytes::Bytes::new(),
            versions: covered.cloned().collect(),
        };
        let has_version = !cell.versions.is_empty();
        let change = Self::from_parts(seen, vec![cell]);
        let saves_half = 2 * change.value_bytes() <= self.value_bytes();
        (self.is_only_string() && has_version && saves_half).then_some(change)
    }

    fn value_bytes(&self) -> usize {
        let values = self.siblings().iter().filter_map(|it| it.value.as_ref());
        values.map(bytes::Bytes::len).sum()
    }
}
