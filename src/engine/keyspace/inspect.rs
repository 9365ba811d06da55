//! Reads the metadata of a key: existence, type, size and idle time.
//!
//! Most methods first read the key as a string, with `peek` or `show`. `Refusal::WrongType` then means that it is a
//! live collection.
//!
//! The file also computes *fingerprints*. WATCH takes a key's fingerprint, and EXEC compares it. It is a hash of the
//! key's dots, with the flags `LIVE` and `HAS_RECORD` in its lowest bits. Expiry changes no dot, so it only clears
//! `LIVE`. An *exact* fingerprint also changes with writes that change nothing visible, which `rewrites.rs` hides from
//! WATCH.

use super::collection::views::SetView;
use super::locked::views::{Fingerprints, Inspector};
use super::locked::{Access, Locked, Refusal};
use crate::datatypes::encoding::Encoding;
use crate::record::{self, Kind, Peek};
use crate::types::WallMs;
use crate::version::Dot;

/// The fingerprint of a key without a record.
pub(super) const MISSING: u64 = 0;

/// Set in the fingerprint of a key that has a value.
const LIVE: u64 = 1;

/// Set in every hashed fingerprint, so that a tombstone's is distinct from `MISSING`.
const HAS_RECORD: u64 = 2;

/// Whether two fingerprints show that the key was neither written nor expired in between. Collecting its tombstone is
/// no change.
pub fn is_as_it_was(then: u64, now: u64) -> bool {
    then == now || (!is_live(then) && now == MISSING)
}

/// Whether an exact fingerprint is that of a key with a value.
pub fn is_live(fingerprint: u64) -> bool {
    fingerprint & LIVE != 0
}

/// A random stand-in for the fingerprint of a watched key that is missing (`watch_notes.rs`). It has `LIVE`, so
/// that `is_as_it_was` matches it only with itself.
pub(super) fn new_ticket(random: u64) -> u64 {
    random | LIVE
}

/// Makes a fingerprint by replacing the lowest bits of a hash with the flags.
fn with_flags(hash: u64, has_value: bool) -> u64 {
    let live = if has_value { LIVE } else { 0 };
    (hash & !LIVE) | HAS_RECORD | live
}

impl Locked<'_> {
    /// Does the key exist?
    pub fn exists(&mut self, key: &[u8]) -> Result<bool, Refusal> {
        match self.peek(key) {
            Ok(shown) => Ok(shown.is_some()),
            Err(Refusal::WrongType) => Ok(true),
            Err(refusal) => Err(refusal),
        }
    }

    /// For read-modify-write: refuses a key in conflict under policy `siblings`, whatever its type.
    pub fn check(&mut self, key: &[u8]) -> Result<(), Refusal> {
        match self.show(key, Access::BeforeWrite) {
            Ok(_) | Err(Refusal::WrongType) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }

    /// TOUCH: marks the key as used. Does it exist?
    pub fn touch(&mut self, key: &[u8]) -> Result<bool, Refusal> {
        match self.show(key, Access::Touch) {
            Ok(shown) => Ok(shown.is_some()),
            Err(Refusal::WrongType) => Ok(true),
            Err(refusal) => Err(refusal),
        }
    }

    /// The type that clients see, or `None` for a missing key.
    pub fn kind(&mut self, key: &[u8]) -> Result<Option<Kind>, Refusal> {
        match self.peek(key) {
            Ok(shown) => Ok(shown.map(|_| Kind::String)),
            Err(Refusal::WrongType) => {
                let place = self.locks.place(key);
                if let Some(collection) = self.collection_at(place, key) {
                    return self.keyspace.shown_kind_of(key, &collection, self.now);
                }
                let record = self.record(key)?;
                Ok(record.shown_kind(self.now, &self.keyspace.actors.read()))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// The expiry time of a key of any type. Returns `None` for a missing key, and `Some(None)` for one without a TTL.
    #[allow(
        clippy::option_option,
        reason = "a missing key differs from one without a TTL"
    )]
    pub fn expiry_of(&mut self, key: &[u8]) -> Result<Option<Option<WallMs>>, Refusal> {
        match self.peek(key) {
            Ok(shown) => Ok(shown.map(|shown| shown.expiry)),
            Err(Refusal::WrongType) => {
                let place = self.locks.place(key);
                let found = self.collection_at(place, key);
                let actors = || self.keyspace.actors.read().clone();
                Ok(Some(found.and_then(|collection| {
                    collection.ttl().shown_deadline(self.now, actors)
                })))
            }
            Err(refusal) => Err(refusal),
        }
    }
}

impl Inspector<'_, '_> {
    /// Redis's name for the value's encoding, or `None` for a missing key. Does not count as an access.
    pub fn encoding(&mut self, key: &[u8]) -> Result<Option<Encoding>, Refusal> {
        match self.locked.peek(key) {
            Ok(shown) => return Ok(shown.map(|shown| Encoding::of_string(shown.value))),
            Err(Refusal::WrongType) => {}
            Err(refusal) => return Err(refusal),
        }
        let kind = self.locked.kind(key)?;
        let place = self.locked.locks.place(key);
        let stored = self.locked.collection_at(place, key);
        Ok(kind
            .zip(stored.as_deref().map(|it| self.locked.visible(it)))
            .map(|(kind, collection)| match kind {
                Kind::Set if collection.is_small() => Encoding::of_set(SetView(collection).iter()),
                _ if collection.is_small() => Encoding::Listpack,
                Kind::List => Encoding::Quicklist,
                Kind::Stream => Encoding::Stream,
                Kind::SortedSet => Encoding::Skiplist,
                _ => Encoding::Hashtable,
            }))
    }

    /// Returns the key's idle seconds and its access frequency, for OBJECT IDLETIME and FREQ. Both decode the same
    /// field, so only the one that the eviction policy tracks is meaningful.
    pub fn usage(&mut self, key: &[u8]) -> Option<(u32, u32)> {
        let place = self.locked.locks.place(key);
        let now = self.locked.used.now;
        let space = self.locked.space(place.partition)?;
        let found = space.table.get(place.token, key)?;
        Some((
            now.wrapping_sub(found.used()),
            super::eviction::victims::decayed(found.used(), now),
        ))
    }

    /// Applies RESTORE's FREQ under an LFU eviction policy, and its IDLETIME otherwise.
    pub fn set_usage(&mut self, key: &[u8], idle: Option<u32>, frequency: Option<u8>) {
        let place = self.locked.locks.place(key);
        let (now, counts_frequency) = (self.locked.used.now, self.locked.used.frequency);
        let used = if counts_frequency {
            frequency.map(|count| super::eviction::victims::used_often(now, count))
        } else {
            idle.map(|seconds| now.wrapping_sub(seconds))
        };
        let space = self.locked.space_mut(place.partition);
        if let Some(used) = used
            && let Some(found) = space.table.get_mut(place.token, key, false)
        {
            found.set_used(used);
        }
    }

    /// Like [`Self::memory`], without the elements that are only on disk. 0 for a missing key.
    pub fn resident_bytes(&mut self, key: &[u8]) -> usize {
        let part = self.locked.partly(key).map(record::Collection::bytes);
        part.or_else(|| self.memory(key)).unwrap_or(0)
    }

    /// Like [`Self::resident_bytes`], for a copy that has the elements decoded.
    pub fn decoded_bytes(&mut self, key: &[u8]) -> usize {
        let place = self.locked.locks.place(key);
        let large = self
            .locked
            .tree_at(place, key)
            .map(|it| it.loaded().decoded_bytes());
        large.or_else(|| self.memory(key)).unwrap_or(0)
    }

    /// The length of a key's record, which holds a string whole, and none of the elements of a large collection.
    pub fn record_len(&mut self, key: &[u8]) -> usize {
        let place = self.locked.locks.place(key);
        let found = self.locked.entry_at(place, key);
        found.map_or(0, |it| it.record().len())
    }

    /// The bytes that a key takes in memory, including its collection, for MEMORY USAGE.
    pub fn memory(&mut self, key: &[u8]) -> Option<usize> {
        // A transaction's copy of a long string is stored outside the memtable.
        if let Some((excerpt, _)) = self.locked.string_excerpt(key) {
            return Some(key.len() + excerpt.len() + crate::store::table::entry::SLOT_BYTES);
        }
        let place = self.locked.locks.place(key);
        let space = self.locked.space(place.partition)?;
        let found = space.table.get(place.token, key)?;
        let large_collection = space.standing_for(found);
        Some(found.bytes() + large_collection.map_or(0, |it| it.loaded().bytes_of_all()))
    }
}

impl Fingerprints<'_, '_> {
    /// A hash of the state of a key, for [`is_as_it_was`]. Creating a key and deleting it again changes it.
    pub fn exact(&mut self, key: &[u8]) -> u64 {
        let versions = self.of_versions(key);
        if versions == MISSING || is_live(versions) {
            return versions;
        }
        // An emptied collection leaves no version, so only its history shows the writes.
        // It is a `General` record without a string cell. A deleted string has a version, which is hashed already.
        let bytes = self.locked.record_bytes(key);
        let general = bytes.filter(|it| matches!(record::peek(it), Ok(Peek::General)));
        match general.map(record::decode) {
            Some(Ok(dead)) if dead.cell(Kind::String, b"").is_none() => {
                // The shift leaves the two flags alone.
                versions ^ (dead.last().0 << 2)
            }
            _ => versions,
        }
    }

    /// A hash of all versions of a key, including tombstones. The prepared transactions of older releases store it, so
    /// the formula must not change.
    pub fn of_versions(&mut self, key: &[u8]) -> u64 {
        use std::hash::Hasher as _;
        let (now, keyspace) = (self.locked.now, self.locked.keyspace);
        let Some(bytes) = self.locked.record_bytes(key) else {
            return MISSING;
        };
        if let Ok(Peek::Collection(_) | Peek::Packed) = record::peek(bytes) {
            return self.of_collection(key);
        }
        let actors = keyspace.actors.read();
        let mut hasher = siphasher::sip::SipHasher13::new();
        // Hash the actor's ID, because its index differs between nodes.
        let mut note = |version: &Dot| {
            let actor = actors.actor(version.actor).map_or(0, |actor| actor.0);
            hasher.write_u64(actor);
            hasher.write_u64(version.hlc.0);
        };
        // A record with a single version needs no full decoding.
        let only = match record::peek(bytes) {
            Ok(Peek::Simple(simple)) => Some(simple),
            _ => record::plain(bytes).ok().flatten().map(|it| it.version),
        };
        let live = if let Some(simple) = only {
            simple.dots().for_each(|dot| note(&dot));
            simple.value.is_some() && simple.expiry.is_none_or(|at| now < at)
        } else {
            let Ok(decoded) = record::decode(bytes) else {
                // A damaged record has a fixed fingerprint, which differs from all hashed ones and from `MISSING`.
                return LIVE;
            };
            for version in decoded.cells().iter().flat_map(|cell| &cell.versions) {
                note(&version.dot);
            }
            !decoded.is_dead(now)
        };
        with_flags(hasher.finish(), live)
    }

    /// The fingerprint of a collection. Every write adds a dot, so hashing its causal history (`clock`) is enough.
    fn of_collection(&mut self, key: &[u8]) -> u64 {
        use std::hash::Hasher as _;
        let keys = &mut *self.locked;
        let place = keys.locks.place(key);
        let Some(collection) = keys.collection_at(place, key) else {
            return MISSING;
        };
        let actors = keys.keyspace.actors.read();
        let mut hasher = siphasher::sip::SipHasher13::new();
        for (index, interval) in collection.clock().iter() {
            hasher.write_u64(actors.actor(index).map_or(0, |actor| actor.0));
            hasher.write_u64(interval.to.0);
        }
        let shown = collection.shown_kind(keys.now, || actors.clone());
        if shown.is_some() && collection.ttl().has_expired(keys.now, || actors.clone()) {
            // Elements that the TTL did not cover keep the key alive. The others are gone, so the hash must change.
            hasher.write_u8(1);
        }
        with_flags(hasher.finish(), shown.is_some())
    }
}
