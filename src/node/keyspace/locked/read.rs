//! Reads the visible value of a key.
//!
//! That is its collection or, depending on its policy, the winner or the merge of its versions.

use std::sync::atomic::Ordering;

use super::{Locked, Refusal, Shown, find};
use crate::node::keyspace::Keyspace;
use crate::node::keyspace::policy::Conflict;
use crate::record::{self, Collection, Kind, Peek, Record, Simple};
use crate::types::WallMs;
use crate::version::History;

impl Locked<'_> {
    /// A key as GET shows it. Errors: CONFLICT under policy `siblings` or if a merge function fails, WRONGTYPE.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Shown<'_>>, Refusal> {
        if self.string_excerpt(key).is_some() {
            let found = self.string_excerpt(key);
            return Ok(found.map(|(excerpt, expiry)| Shown {
                value: excerpt.whole(),
                expiry,
            }));
        }
        self.show(key, true, true)
    }

    /// A key as TTL and TYPE show it: CONFLICT only if a merge function fails. In a transaction, the value of a long
    /// string is a placeholder.
    pub fn peek(&mut self, key: &[u8]) -> Result<Option<Shown<'_>>, Refusal> {
        self.show(key, false, false)
    }

    /// Reads a string. `strict` refuses siblings under the policy `siblings`, and `touch` records an access.
    #[inline]
    pub(in crate::node) fn show(
        &mut self,
        key: &[u8],
        strict: bool,
        touch: bool,
    ) -> Result<Option<Shown<'_>>, Refusal> {
        let place = self.place(key);
        let touch = touch && !self.no_touch;
        let Self {
            guards,
            general,
            keyspace,
            now,
            used,
            database,
            ..
        } = self;
        let now = *now;
        let Some((found, collections)) = find(guards, *database, place, key) else {
            return Ok(None);
        };
        if touch {
            used.touch(found);
        }
        match record::peek(found.record())? {
            Peek::Simple(simple) => Ok(show_simple(simple, now)),
            Peek::General => {
                if let Some(plain) = record::plain(found.record())? {
                    return Ok(show_simple(plain.version, now));
                }
                let decoded = general.insert(record::decode(found.record())?.into_read());
                show_general(keyspace, decoded, key, strict, now)
            }
            Peek::Collection(_) | Peek::Packed => {
                let Some(collection) = collections.of(found.record(), keyspace.element_key())
                else {
                    return Ok(None);
                };
                let string = Record::from_parts(
                    History::default(),
                    match collection.shown_kind(now, || keyspace.actors.read().clone()) {
                        None => return Ok(None),
                        Some(Kind::String) => collection.single().to_vec(),
                        Some(_) => return Err(Refusal::WrongType),
                    },
                );
                show_general(
                    keyspace,
                    general.insert(string.into_read()),
                    key,
                    strict,
                    now,
                )
            }
        }
    }

    /// The decoded record of a key, with all its versions. A missing key gives an empty record.
    pub fn record(&mut self, key: &[u8]) -> Result<Record, Refusal> {
        let place = self.place(key);
        let Some((found, collections)) = find(&mut self.guards, self.database, place, key) else {
            return Ok(Record::default());
        };
        if !self.no_touch {
            self.used.touch(found);
        }
        if let Some(collection) = collections.of(found.record(), self.keyspace.element_key()) {
            return Ok(collection.record());
        }
        let decoded = record::decode(found.record())?;
        let tracking = &self.keyspace.tracking;
        tracking.note_siblings(key, &decoded, self.now);
        Ok(decoded)
    }

    /// The key's collection, or `None` for a missing key. Fails with WRONGTYPE if the key has another type.
    pub(crate) fn collection(
        &mut self,
        key: &[u8],
        kind: Kind,
    ) -> Result<Option<&Collection>, Refusal> {
        let place = self.place(key);
        self.opened.clear();
        let Some((found, collections)) = find(&mut self.guards, self.database, place, key) else {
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
                self.opened.reserve_exact(1);
                self.opened.push(opened);
                self.opened.last()
            }
            Peek::Simple(_) | Peek::General => {
                let decoded = record::decode(found.record())?;
                let shown = keyspace.shown_kind(key, &decoded, now)?;
                let is_other = shown.is_some_and(|shown| shown != kind);
                return if is_other {
                    Err(Refusal::WrongType)
                } else {
                    Ok(None)
                };
            }
        };
        let actors = || keyspace.actors.read().clone();
        let shown = collection.and_then(|collection| collection.shown_kind(now, actors));
        match shown {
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
    strict: bool,
    now: WallMs,
) -> Result<Option<Shown<'r>>, Refusal> {
    keyspace.tracking.note_siblings(key, decoded, now);
    if decoded.has_conflict(now) {
        decoded.unite_hyperloglogs(now, &keyspace.actors.read());
        keyspace.merge_siblings(key, decoded, now)?;
    }
    let actors = keyspace.actors.read();
    if decoded
        .shown_kind(now, &actors)
        .is_some_and(|kind| kind != Kind::String)
    {
        return Err(Refusal::WrongType);
    }
    let siblings = decoded.live_siblings(now).count();
    if siblings > 1 && strict {
        if keyspace.policies.load().of(key).conflict == Conflict::Siblings {
            return Err(Refusal::Conflict(siblings));
        }
        keyspace
            .sums
            .conflicts_masked
            .fetch_add(1, Ordering::Relaxed);
    }
    let winner = decoded
        .winner(&actors)
        .filter(|version| version.is_live(now));
    Ok(winner.and_then(|version| {
        version.value.as_deref().map(|value| Shown {
            value,
            expiry: version.expiry,
        })
    }))
}
