//! Reads the visible value of a key: the path of GET.
//!
//! A string with one version is shown straight from its encoded record, without an allocation. Only a record with
//! several versions (*siblings*) is decoded. The key's policy then decides: the latest version wins, a merge function
//! combines them, or the read fails with CONFLICT. An expired value reads as missing, although its record is still
//! there.
//!
//! `record::peek` tells the stored forms apart: `Simple` is one version by one actor, `General` any other string,
//! `Packed` a small collection inside its record, and `Collection` the index of a large one in the *slab*.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use super::{Locked, Refusal, Shown};
use crate::engine::keyspace::policy::Conflict;
use crate::engine::keyspace::{Keyspace, Place};
use crate::record::{self, Collection, Kind, Peek, Record, Simple};
use crate::types::WallMs;
use crate::version::History;

/// Why a key is read. Only a command that depends on the value fails on siblings, and only a use delays eviction.
#[derive(Clone, Copy, Debug)]
pub enum Access {
    /// It depends on the value, and is a use, as GET.
    Value,
    /// It depends on the value. The write that follows is the use.
    BeforeWrite,
    /// It is only a use, as TOUCH.
    Touch,
    /// It is neither, as TTL and TYPE.
    Metadata,
}

impl Locked<'_> {
    /// A key as GET shows it. Errors: CONFLICT under policy `siblings` or if a merge function fails, WRONGTYPE.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Shown<'_>>, Refusal> {
        // A transaction's copy of a long string is stored outside the memtable. The borrow checker needs both lookups.
        if self.string_excerpt(key).is_some() {
            let found = self.string_excerpt(key);
            return Ok(found.map(|(excerpt, expiry)| Shown {
                value: excerpt.whole(),
                expiry,
            }));
        }
        self.show(key, Access::Value)
    }

    /// A key as TTL and TYPE show it: CONFLICT only if a merge function fails. In a transaction, the value of a long
    /// string is a placeholder.
    pub fn peek(&mut self, key: &[u8]) -> Result<Option<Shown<'_>>, Refusal> {
        self.show(key, Access::Metadata)
    }

    /// Reads a string. Fails with WRONGTYPE if the key shows a collection.
    #[inline]
    pub fn show(&mut self, key: &[u8], access: Access) -> Result<Option<Shown<'_>>, Refusal> {
        let place = self.locks.place(key);
        let (keyspace, now) = (self.keyspace, self.now);
        let Some((found, collections)) = self.locks.find(self.database, place, key) else {
            return Ok(None);
        };
        if matches!(access, Access::Value | Access::Touch) && !self.no_touch {
            self.used.touch(found);
        }
        let versions = match record::peek(found.record())? {
            Peek::Simple(simple) => return Ok(show_simple(simple, now)),
            Peek::General => {
                // One version with a history of several actors needs no decoding either.
                if let Some(plain) = record::plain(found.record())? {
                    return Ok(show_simple(plain.version, now));
                }
                record::decode(found.record())?
            }
            Peek::Collection(_) | Peek::Packed => {
                let Some(collection) = collections.of(found.record(), keyspace.element_key())
                else {
                    return Ok(None);
                };
                // After concurrent writes of different types, a collection can have a string beside it.
                let string = match keyspace.shown_kind_of(key, &collection, now)? {
                    None => return Ok(None),
                    Some(Kind::String) => collection.single().to_vec(),
                    Some(_) => return Err(Refusal::WrongType),
                };
                // A read needs only the versions, so the history can be empty.
                Record::from_parts(History::default(), string)
            }
        };
        // `into_read` sums a counter's increments. The guard keeps the record, so that the result can borrow from it.
        let decoded = self.general.insert(versions.into_read());
        show_general(keyspace, decoded, key, access, now)
    }

    /// The decoded record of a key, with all its versions. A missing key gives an empty record.
    pub fn record(&mut self, key: &[u8]) -> Result<Record, Refusal> {
        let place = self.locks.place(key);
        let Some((found, collections)) = self.locks.find(self.database, place, key) else {
            return Ok(Record::default());
        };
        if !self.no_touch {
            self.used.touch(found);
        }
        if let Some(collection) = collections.of(found.record(), self.keyspace.element_key()) {
            return Ok(collection.record());
        }
        let decoded = record::decode(found.record())?;
        // The expiry of one sibling can change the value, so schedule an invalidation for the clients that cache it.
        let tracking = &self.keyspace.tracking;
        tracking.note_siblings(key, &decoded, self.now);
        Ok(decoded)
    }

    /// The collection of a key, in either form.
    pub fn collection_at(&self, place: Place, key: &[u8]) -> Option<Cow<'_, Collection>> {
        let space = self.space(place.partition)?;
        let record = space.table.get(place.token, key)?.record();
        space.collections.of(record, self.keyspace.element_key())
    }

    /// The collection of a key, unless it is packed.
    pub fn tree_at(&self, place: Place, key: &[u8]) -> Option<&Collection> {
        let number = self.number_of(place, key)?;
        let space = self.space(place.partition)?;
        space.collections.get(number)
    }

    /// The slab index of a key's collection.
    pub fn number_of(&self, place: Place, key: &[u8]) -> Option<u32> {
        let space = self.space(place.partition)?;
        space.number_of(place.token, key)
    }

    /// The key's collection, or `None` for a missing key. Fails with WRONGTYPE if the key has another type.
    pub fn collection(&mut self, key: &[u8], kind: Kind) -> Result<Option<&Collection>, Refusal> {
        let place = self.locks.place(key);
        self.opened.clear();
        let Some((found, collections)) = self.locks.find(self.database, place, key) else {
            return Ok(None);
        };
        if !self.no_touch {
            self.used.touch(found);
        }
        let (now, keyspace) = (self.now, self.keyspace);
        let collection = match record::peek(found.record())? {
            Peek::Collection(number) => collections.get(number),
            Peek::Packed => {
                let opened = Collection::open(found.record(), *keyspace.element_key())?;
                // The guard keeps it for the result to borrow. A bare `push` would allocate room for several.
                self.opened.reserve_exact(1);
                self.opened.push(opened);
                self.opened.last()
            }
            Peek::Simple(_) | Peek::General => {
                // A string gives WRONGTYPE, unless it is deleted or has expired.
                let decoded = record::decode(found.record())?;
                return match keyspace.shown_kind(key, &decoded, now)? {
                    Some(shown) if shown != kind => Err(Refusal::WrongType),
                    _ => Ok(None),
                };
            }
        };
        let actors = || keyspace.actors.read().clone();
        match collection.map_or(Ok(None), |it| keyspace.shown_kind_of(key, it, now))? {
            None => Ok(None),
            Some(shown) if shown == kind => Ok(collection.map(|it| it.visible(now, actors))),
            Some(_) => Err(Refusal::WrongType),
        }
    }
}

/// The value of a record with one version, unless it has expired.
#[inline]
fn show_simple(version: Simple<'_>, now: WallMs) -> Option<Shown<'_>> {
    let Simple { value, expiry, .. } = version;
    let value = value.filter(|_| expiry.is_none_or(|at| now < at));
    value.map(|value| Shown { value, expiry })
}

/// The winner of a record with siblings, other types, or an older history.
fn show_general<'r>(
    keyspace: &Keyspace,
    decoded: &'r mut Record,
    key: &[u8],
    access: Access,
    now: WallMs,
) -> Result<Option<Shown<'r>>, Refusal> {
    // As in `Locked::record`, caching clients must hear when a sibling expires.
    keyspace.tracking.note_siblings(key, decoded, now);
    if decoded.has_conflict(now) {
        if keyspace.shows_live_siblings(key) {
            decoded.drop_dead_siblings(now);
        }
        // Combine the siblings if they are sketches, or if the key's policy has a merge function.
        decoded.unite_sketches(now, &keyspace.actors.read());
        keyspace.merge_siblings(key, decoded, now)?;
    }
    let actors = keyspace.actors.read();
    let kind = decoded.shown_kind(now, &actors);
    if kind.is_some_and(|kind| kind != Kind::String) {
        return Err(Refusal::WrongType);
    }
    let siblings = decoded.live_siblings(now).count();
    if siblings > 1 && matches!(access, Access::Value | Access::BeforeWrite) {
        if keyspace.policies.load().of(key).conflict == Conflict::Siblings {
            return Err(Refusal::Conflict(siblings));
        }
        keyspace.sums.conflicts_masked.fetch_add(1, Relaxed);
    }
    // Under `LWW`, if the latest version is a delete or has expired, the key is missing despite a live sibling.
    let winner = decoded.winner(&actors).filter(|it| it.is_live(now));
    let shown = winner.and_then(|it| Some((it.value.as_deref()?, it.expiry)));
    Ok(shown.map(|(value, expiry)| Shown { value, expiry }))
}
