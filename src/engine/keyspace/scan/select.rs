//! Which keys a scan returns.
//!
//! `in_table` judges a memtable entry, and `in_tree` a record on disk. Both return the key's type if it is selected,
//! and otherwise `None`, as do the `of_*` helpers. A large collection is judged on disk by its header (`Head`). Its
//! `single` cells are those that are no elements, such as a concurrently written string.

use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::locked::string_parts::StringType;
use crate::engine::keyspace::partition::Space;
use crate::record::collection::stored::Head;
use crate::record::{self, Cell, Kind, Peek, Record};
use crate::store::table::{Entry, entry};
use crate::types::WallMs;
use crate::version::History;

/// The keys that a scan returns.
#[derive(Clone, Copy, Debug)]
pub enum Select<'a> {
    /// Keys that exist.
    Live,
    /// Keys that the key count includes: those that hold a value, even if it is hidden.
    Counted,
    /// Keys with this prefix that have siblings.
    Conflicts(&'a [u8]),
    /// The strings of one type, as [`StringType::of`] judges them.
    Strings {
        wanted: StringType,
        has_documents: bool,
    },
}

impl Select<'_> {
    /// The entries that one step may examine, however few keys it is asked for.
    pub(super) fn min_examined(self) -> usize {
        match self {
            Self::Live | Self::Counted | Self::Strings { .. } => 1_000,
            // Most entries are rejected by their header.
            Self::Conflicts(_) => 10_000,
        }
    }

    /// The type of a memtable entry, if it is selected.
    pub(super) fn in_table(
        self,
        keyspace: &Keyspace,
        space: &Space,
        found: &Entry,
        now: WallMs,
    ) -> Option<Kind> {
        // Skip tombstones, which are not counted, and placeholders.
        if !found.is(entry::COUNTED) || found.is(entry::ABSENT | entry::LOADING) {
            return None;
        }
        let (key, bytes) = (found.key(), found.record());
        if !self.admits(key) {
            return None;
        }
        if !matches!(record::peek(bytes), Ok(Peek::Collection(_) | Peek::Packed)) {
            return self.of_record(keyspace, key, bytes, now);
        }
        let collection = space.collections.of(bytes, keyspace.element_key())?;
        let shown = || {
            let string = keyspace.lists_sibling(key, collection.single(), now);
            let string = string.then_some(Kind::String);
            string.or_else(|| collection.shown_kind(now, || keyspace.actors.read().clone()))
        };
        match self {
            Self::Live | Self::Counted => shown(),
            Self::Conflicts(_) => conflict_among(keyspace, collection.single(), now),
            Self::Strings { .. } => {
                shown().filter(|kind| *kind == Kind::String)?;
                self.of_strings(keyspace, key, strings_of(collection.single())?, now)
            }
        }
    }

    /// The type of a record of the LSM tree, if it is selected.
    pub(super) fn in_tree(
        self,
        keyspace: &Keyspace,
        key: &[u8],
        bytes: &[u8],
        now: WallMs,
    ) -> Option<Kind> {
        if !self.admits(key) {
            return None;
        }
        if !Head::is(bytes) {
            return self.of_record(keyspace, key, bytes, now);
        }
        let Ok(head) = Head::decode(bytes) else {
            return self.of_undecodable();
        };
        let shown = || {
            let string = keyspace.lists_sibling(key, &head.single, now);
            let string = string.then_some(Kind::String);
            string.or_else(|| head.shown_kind(now, || keyspace.actors.read().clone()))
        };
        match self {
            Self::Live | Self::Counted => shown(),
            Self::Conflicts(_) => conflict_among(keyspace, &head.single, now),
            Self::Strings { .. } => {
                shown().filter(|kind| *kind == Kind::String)?;
                self.of_strings(keyspace, key, strings_of(&head.single)?, now)
            }
        }
    }

    /// A key that does not decode is listed as a string. A client that copies all keys then gets an error for it,
    /// instead of missing it.
    fn of_undecodable(self) -> Option<Kind> {
        match self {
            Self::Live | Self::Counted => Some(Kind::String),
            Self::Strings { wanted, .. } => (wanted == StringType::Plain).then_some(Kind::String),
            Self::Conflicts(_) => None,
        }
    }

    /// Judges a live string by its value.
    fn of_value(self, value: &[u8]) -> Option<Kind> {
        match self {
            Self::Strings {
                wanted,
                has_documents,
            } if wanted != StringType::of(value, has_documents) => None,
            _ => Some(Kind::String),
        }
    }

    /// Judges a key that shows a string by its winner. A merge function gives a document if all siblings are documents.
    fn of_strings(
        self,
        keyspace: &Keyspace,
        key: &[u8],
        record: Record,
        now: WallMs,
    ) -> Option<Kind> {
        if keyspace.merge_function(key, &record, now).is_none() {
            return self.of_value(&keyspace.shown_version(key, &record, now)?.value?);
        }
        let read = record.into_read();
        let values = read.live_siblings(now).filter_map(|it| it.value.as_deref());
        // This picks a plain sibling, if there is one.
        self.of_value(values.min_by_key(|value| StringType::of(value, true))?)
    }

    /// Whether the key's name allows it to be selected.
    fn admits(self, key: &[u8]) -> bool {
        match self {
            Self::Live | Self::Counted | Self::Strings { .. } => true,
            Self::Conflicts(prefix) => key.starts_with(prefix),
        }
    }

    /// Judges an encoded record. One that is `Simple` or has a `plain_dot` has no siblings, and so no conflict.
    fn of_record(self, keyspace: &Keyspace, key: &[u8], bytes: &[u8], now: WallMs) -> Option<Kind> {
        let Ok(peeked) = record::peek(bytes) else {
            return self.of_undecodable();
        };
        match (self, peeked) {
            // The count ignores expiry times and types.
            (Self::Counted, Peek::Simple(simple)) => simple.value.map(|_| Kind::String),
            (Self::Counted, _) => record::decode(bytes)
                .is_ok_and(|it| it.has_value())
                .then_some(Kind::String),
            (Self::Conflicts(_), Peek::Simple(_)) => None,
            (Self::Conflicts(_), _) if record::plain_dot(bytes).is_some() => None,
            (Self::Conflicts(_), _) => conflict_in(keyspace, record::decode(bytes).ok()?, now),
            // `Live` and `Strings` go by what a client sees.
            (_, Peek::Simple(simple)) if simple.expiry.is_some_and(|at| at <= now) => None,
            (_, Peek::Simple(simple)) => self.of_value(simple.value?),
            _ => self.of_shown(keyspace, key, bytes, now),
        }
    }

    /// Judges a record that needs decoding by the type that it shows, for `Live` and `Strings`.
    fn of_shown(self, keyspace: &Keyspace, key: &[u8], bytes: &[u8], now: WallMs) -> Option<Kind> {
        let Ok(decoded) = record::decode(bytes) else {
            return self.of_undecodable();
        };
        let shown = if keyspace.lists_sibling(key, decoded.cells(), now) {
            Kind::String
        } else {
            decoded.shown_kind(now, &keyspace.actors.read())?
        };
        match (self, shown) {
            (Self::Live, kind) => Some(kind),
            (_, Kind::String) => self.of_strings(keyspace, key, decoded, now),
            _ => None,
        }
    }
}

/// The string versions among a collection's `single` cells. It has some after concurrent writes of different types.
fn strings_of(cells: &[Cell]) -> Option<Record> {
    let strings = cells.iter().find(|cell| cell.kind == Kind::String)?;
    let cells = vec![strings.clone()];
    Some(Record::from_parts(History::default(), cells))
}

fn conflict_among(keyspace: &Keyspace, cells: &[Cell], now: WallMs) -> Option<Kind> {
    conflict_in(keyspace, strings_of(cells)?, now)
}

/// Counters and sketches merge by themselves, so their versions are no conflict.
fn conflict_in(keyspace: &Keyspace, record: Record, now: WallMs) -> Option<Kind> {
    let mut read = record.into_read();
    read.unite_sketches(now, &keyspace.actors.read());
    read.has_conflict(now).then_some(Kind::String)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::fixture::Fixture;

    #[test]
    fn a_key_in_a_later_format_is_listed() {
        let fixture = Fixture::new(1, false);
        let kind = Select::Live.in_tree(&fixture.keyspace, b"k", &[4, 0, 0], WallMs(1));
        assert_eq!(kind, Some(Kind::String));
    }
}
