//! Groups a backup's records by key, for a restore with `anew`.
//!
//! A key has several records if they came from hints, or from several owners because none was authoritative. They are
//! usually close together. If incomplete groups use too much memory, further keys are postponed to another pass over
//! the backup.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crate::store::log::SavedRef;

/// No new group is started while incomplete groups use this many bytes.
const WAITING_BYTES: usize = 1 << 30;

/// Approximate memory overhead of a record.
const COPY_BYTES: usize = 200;

/// The records of one key that have been read so far.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Gathered {
    pub(super) database: u8,
    pub(super) key: Vec<u8>,
    pub(super) records: Vec<Vec<u8>>,
}

/// Buffers the records of each key until all of them have been read.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The number of unread records by key hash, for keys that have several.
    left: BTreeMap<u64, usize>,
    waiting: BTreeMap<u64, Vec<Gathered>>,
    /// Memory used by `waiting`. Once it reaches `room`, new keys are postponed.
    bytes: usize,
    room: usize,
    /// Like `left`, for the next pass.
    postponed: BTreeMap<u64, usize>,
    /// An earlier pass has handled all keys except the postponed ones.
    only_postponed: bool,
}

pub(super) fn hash(saved: &SavedRef<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (saved.database.0, saved.key).hash(&mut hasher);
    hasher.finish()
}

/// Estimates the memory that these groups use.
fn size(together: &[Gathered]) -> usize {
    let records = together.iter().flat_map(|one| &one.records);
    let records: usize = records.map(|record| COPY_BYTES + record.len()).sum();
    records + together.iter().map(|one| one.key.len()).sum::<usize>()
}

impl Copies {
    /// Takes the key hash of every record in the backup.
    pub(super) fn of(mut hashes: Vec<u64>) -> Self {
        hashes.sort_unstable();
        let same = hashes.chunk_by(|one, other| one == other);
        let several = same.filter(|same| same.len() > 1);
        let left = several.filter_map(|same| Some((*same.first()?, same.len())));
        Self {
            left: left.collect(),
            room: WAITING_BYTES,
            ..Self::default()
        }
    }

    /// Prepares the next pass, and returns whether one is needed. Each pass completes at least one key.
    pub(super) fn again(&mut self) -> bool {
        self.left = std::mem::take(&mut self.postponed);
        self.only_postponed = true;
        !self.left.is_empty()
    }

    /// Adds a record, and returns the groups that it completes.
    pub(super) fn take(&mut self, saved: &SavedRef<'_>) -> Vec<Gathered> {
        let hash = hash(saved);
        if self.skips_in_this_pass(hash) {
            return Vec::new();
        }
        let mut together = self.waiting.remove(&hash).unwrap_or_default();
        self.bytes -= size(&together);
        let (database, key, record) = (saved.database.index(), saved.key, saved.record.to_vec());
        // Hashes can collide.
        let same = |one: &&mut Gathered| one.database == database && one.key == key;
        match together.iter_mut().find(same) {
            Some(same) => same.records.push(record),
            None => together.push(Gathered {
                database,
                key: key.to_vec(),
                records: vec![record],
            }),
        }
        match self.left.get_mut(&hash) {
            Some(left) if *left > 1 => {
                *left -= 1;
                self.bytes += size(&together);
                self.waiting.insert(hash, together);
                Vec::new()
            }
            _ => together,
        }
    }

    /// Whether this pass skips the key, because it is done or postponed. Postpones it if memory is full.
    fn skips_in_this_pass(&mut self, hash: u64) -> bool {
        if !self.left.contains_key(&hash) {
            return self.only_postponed || self.postponed.contains_key(&hash);
        }
        let begins = !self.waiting.contains_key(&hash);
        if begins && self.bytes >= self.room {
            let left = self.left.remove(&hash);
            self.postponed.extend(left.map(|left| (hash, left)));
            return true;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Database;

    #[test]
    fn a_group_is_returned_with_its_last_record() {
        let saved = |key, record| SavedRef {
            database: Database(0),
            key,
            record,
        };
        let all: [SavedRef<'_>; 4] = [
            saved(b"a", b"1"),
            saved(b"b", b"2"),
            saved(b"a", b"3"),
            saved(b"c", b"4"),
        ];
        let mut copies = Copies::of(all.iter().map(hash).collect());
        let taken = all.iter().map(|saved| {
            let together = copies.take(saved).into_iter();
            let records = together.flat_map(|one| one.records);
            records.collect::<Vec<_>>().concat()
        });
        let taken: Vec<Vec<u8>> = taken.collect();
        assert_eq!(taken, [&b""[..], b"2", b"13", b"4"]);
    }

    /// A partition without an authoritative owner must not be held in memory all at once.
    #[test]
    fn keys_over_the_memory_limit_wait_for_another_pass() {
        let keys: [&[u8]; 7] = [b"a", b"b", b"c", b"d", b"b", b"a", b"c"];
        let all = keys.map(|key| SavedRef {
            database: Database(0),
            key,
            record: b"record",
        });
        let mut copies = Copies::of(all.iter().map(hash).collect());
        // Room for one key.
        copies.room = 1;
        let mut readings = Vec::new();
        loop {
            let taken = all.iter().flat_map(|saved| copies.take(saved));
            let taken = taken.map(|one| (one.key, one.records.len()));
            readings.push(taken.collect::<Vec<_>>());
            assert_eq!(copies.bytes, 0, "nothing waits any more");
            if !copies.again() {
                break;
            }
        }
        let one = |key: &[u8], records: usize| (key.to_vec(), records);
        let expected = [
            vec![one(b"d", 1), one(b"a", 2)],
            vec![one(b"b", 2)],
            vec![one(b"c", 2)],
        ];
        assert_eq!(readings, expected);
    }
}
