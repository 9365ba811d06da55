//! Encodes the local copy of a key for another replica, and detects received writes that a sibling shadows.
//!
//! A stored history omits the dots that the partition's floor covers. A peer with a lower floor needs them, so they are
//! *spelled out* (materialized): added to the history of the copy that is sent.
//!
//! | Method | Adds to the history |
//! |---|---|
//! | `encoded_at`, `shared_at` | Nothing |
//! | `spelled_at` | The whole floor |
//! | `copy_against` | The floor, where it covers a version of either side |
//!
//! A write is *shadowed* (hidden) if it is stored, but loses to a sibling with a later timestamp. Its sender is told
//! so.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;

use super::Incoming;
use crate::node::keyspace::Place;
use crate::node::keyspace::locked::Locked;
use crate::record::{self, Collection, Peek, Record};
use crate::types::{Actor, ActorIndex};
use crate::version::{Dot, Floor};

/// Re-encodes a record with `floor` added to its history. Returns `None` if it does not decode.
pub fn spelled(encoded: &[u8], floor: &Floor) -> Option<Vec<u8>> {
    Some(with_floor(record::decode(encoded).ok()?, floor))
}

fn with_floor(mut record: Record, floor: &Floor) -> Vec<u8> {
    let mut encoded = Vec::new();
    record.know(floor);
    record::encode(&record, &mut encoded);
    encoded
}

impl Locked<'_> {
    /// The encoded record of a resident key, as owned bytes. A large record is shared instead of copied.
    pub fn shared_at(&self, place: Place, key: &[u8]) -> Option<Bytes> {
        let encoded = || Some(self.encoded_at(place, key)?.into_owned().into());
        self.long_at(place, key).or_else(encoded)
    }

    /// The record of a resident key, only if it is large and shared.
    pub fn long_at(&self, place: Place, key: &[u8]) -> Option<Bytes> {
        self.entry_at(place, key)?.shared().cloned()
    }

    /// The full encoded record of a resident key. `None` if it is missing, unreadable or only partly loaded.
    pub fn encoded_at(&self, place: Place, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let bytes = self.record_bytes_at(place, key)?;
        match record::peek(bytes) {
            Ok(Peek::Collection(_) | Peek::Packed) => {
                let mut encoded = Vec::new();
                self.whole_collection(place, key)?
                    .encode_record(&mut encoded);
                Some(Cow::Owned(encoded))
            }
            Ok(Peek::Simple(_) | Peek::General) => Some(Cow::Borrowed(bytes)),
            // A peer could not decode it either.
            Err(_) => None,
        }
    }

    /// A key's collection, unless it is partly loaded. The receiver would treat the unloaded elements as removed.
    fn whole_collection(&self, place: Place, key: &[u8]) -> Option<Cow<'_, Collection>> {
        self.collection_at(place, key).filter(|it| !it.is_partial())
    }

    /// Like [`Self::encoded_at`], with the floor added to the history, for an owner whose copy differs. For a missing
    /// key, the floor alone tells the peer which versions are dead.
    pub fn spelled_at(&self, place: Place, key: &[u8]) -> Option<Vec<u8>> {
        self.materialized_under(place, key, &self.partition(place.partition).floor)
    }

    /// The actors that may have a version in this copy of a key. `None`: it is cold or unreadable.
    pub(crate) fn writers(&mut self, key: &[u8]) -> Option<Vec<Actor>> {
        let place = self.place(key);
        if self.request_header_at(place, key).is_pending() {
            return None;
        }
        let indexes: BTreeSet<ActorIndex> = if let Some(collection) = self.collection_at(place, key)
        {
            // The elements may not be loaded, but the history (`clock`) names all their actors.
            collection.clock().iter().map(|(actor, _)| actor).collect()
        } else {
            let dots = self.dots_at(place, key).ok()?;
            dots.iter().map(|dot| dot.actor).collect()
        };
        let actors = self.keyspace.actors.read();
        indexes.into_iter().map(|it| actors.actor(it)).collect()
    }

    /// The dot of a string or tombstone that has one version, if it is in memory.
    pub(crate) fn sole_dot_at(&self, place: Place, key: &[u8]) -> Option<Dot> {
        record::sole_dot(self.record_bytes_at(place, key)?)
    }

    /// Whether a key is in memory, and has certainly replaced the version with this dot.
    pub(crate) fn supersedes_at(&self, place: Place, key: &[u8], dot: Dot) -> bool {
        let found = self.record_bytes_at(place, key);
        found.is_some_and(|it| record::supersedes(it, dot))
    }

    /// Like [`Self::spelled_at`], with a part of the floor.
    pub(crate) fn materialized_under(
        &self,
        place: Place,
        key: &[u8],
        floor: &Floor,
    ) -> Option<Vec<u8>> {
        if floor.is_empty() {
            return self.encoded_at(place, key).map(Cow::into_owned);
        }
        let Some(bytes) = self.record_bytes_at(place, key) else {
            return Some(with_floor(Record::default(), floor));
        };
        let record = match record::peek(bytes) {
            Ok(Peek::Collection(_) | Peek::Packed) => self.whole_collection(place, key)?.record(),
            _ => record::decode(bytes).ok()?,
        };
        Some(with_floor(record, floor))
    }

    /// Our copy of a key, for the peer that sent `theirs`. Its history includes the peer's dots that our floor covers,
    /// even if no record is left here. `None`: there is nothing to send, or a record does not decode.
    pub fn copy_against(&self, theirs: &Incoming<'_>) -> Option<Vec<u8>> {
        let Incoming { place, key, .. } = *theirs;
        let ours = self.encoded_at(place, key);
        let floor = &self.partition(place.partition).floor;
        if floor.is_empty() || theirs.record.is_empty() {
            return ours.map(Cow::into_owned);
        }
        let theirs = theirs.decode().ok()?;
        let dots: Vec<Dot> = theirs.dots().collect();
        let mut record = match ours {
            Some(bytes) => record::decode(&bytes).ok()?,
            None => Record::default(),
        };
        record.spell_out(floor, &dots);
        let mut encoded = Vec::new();
        record::encode(&record, &mut encoded);
        (!record.is_empty()).then_some(encoded)
    }

    /// Is there any version of a resident key, live or dead?
    pub fn has_versions(&self, place: Place, key: &[u8]) -> bool {
        self.collection_at(place, key).is_some()
            || self.dots_at(place, key).is_ok_and(|dots| !dots.is_empty())
    }

    /// Whether reading the key from disk has failed. It must then not be reported as absent.
    pub fn is_unreadable(&self, place: Place, key: &[u8]) -> bool {
        self.record_bytes_at(place, key) == Some(record::UNREADABLE)
    }

    /// Whether an already known write is shadowed by a later sibling. It may have arrived by another path, or be resent
    /// after a lost acknowledgement.
    pub fn hides(&self, incoming: &Incoming<'_>) -> bool {
        let Some(bytes) = self.record_bytes_at(incoming.place, incoming.key) else {
            return false;
        };
        // Shadowing needs a string with several versions. That has the `General` encoding, and no single (`plain`) dot.
        if !matches!(record::peek(bytes), Ok(Peek::General)) || record::plain_dot(bytes).is_some() {
            return false;
        }
        let (Ok(theirs), Ok(ours)) = (incoming.decode(), record::decode(bytes)) else {
            return false;
        };
        let arrived: Vec<Dot> = theirs.dots().collect();
        !is_increment(&theirs) && self.is_shadowed(&arrived, &ours)
    }

    /// Whether a received version is live in the record, but is not its winner.
    pub(super) fn is_shadowed(&self, arrived: &[Dot], ours: &Record) -> bool {
        let actors = self.keyspace.actors.read();
        let winner = ours.winner(&actors);
        winner.is_some_and(|winner| !arrived.contains(&winner.dot))
            && ours.dots().any(|live| arrived.contains(&live))
    }
}

/// Whether the record's latest write is an increment. Increments add up, so no sibling shadows them.
pub(super) fn is_increment(record: &Record) -> bool {
    let last = record.latest();
    last.is_some_and(|last| last.counts.run.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::keyspace::expiry::{forget, reap_due};
    use crate::node::keyspace::fixture::Fixture;
    use crate::node::keyspace::merge::Absorbed;
    use crate::types::{Actor, ActorIndex, Hlc, WallMs};
    use crate::version::Mint;

    /// The operation is resent after a lost acknowledgement, and its sender must still learn that it is shadowed.
    #[test]
    fn a_duplicate_write_is_still_reported_as_hidden() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("k", "ours", None);
        let (place, last) = (fixture.keyspace.place(b"k"), fixture.keyspace.clock.last());
        let actors: Vec<ActorIndex> = (0..10).map(ActorIndex).collect();
        let written = |hlc: Hlc| {
            let dot = Dot::new(ActorIndex(9), hlc);
            let interval_from = Hlc(hlc.0 - 1);
            let mut record = Record::default();
            let payload = record::Payload {
                value: Some(Bytes::from_static(b"theirs")),
                ..Default::default()
            };
            record.overwrite(
                Mint { dot, interval_from },
                record::Kind::String,
                Bytes::new(),
                payload,
            );
            let mut encoded = Vec::new();
            record::encode(&record, &mut encoded);
            encoded
        };
        for (hlc, hidden) in [(Hlc(last.0 - 10), true), (Hlc(last.0 + 10), false)] {
            let record = &written(hlc);
            let incoming = Incoming {
                place,
                key: b"k",
                record,
                actors: &actors,
            };
            let first = fixture.run(|l| l.absorb(&incoming));
            assert_eq!(first, Ok(Absorbed::Changed { hidden }));
            let again = fixture.run(|l| (l.absorb(&incoming), l.hides(&incoming)));
            assert_eq!(again, (Ok(Absorbed::Known), hidden));
        }
    }

    /// Peers whose clocks are ahead have already collected the key. If it stayed here, anti-entropy would resend it
    /// every few seconds.
    #[test]
    fn a_peers_floor_removes_an_expired_version() {
        let mut here = Fixture::new(4, false);
        let (place, now) = (here.keyspace.place(b"k"), here.now);
        here.set("k", "v", Some(3_600_000));
        let ahead = WallMs(now.0 + 7_200_000);
        reap_due(
            &here.keyspace,
            &mut here.write_batch,
            ahead,
            10,
            &mut Vec::new(),
        );
        here.keyspace.raise_own_floor(here.keyspace.clock.last());
        assert!(here.run(|l| l.has_versions(place, b"k")));
        let nothing = Incoming {
            place,
            key: b"k",
            record: &[],
            actors: &[],
        };
        let theirs = here.keyspace.known(place.partition);
        let absorbed = here.run(|l| l.absorb_under(&nothing, &theirs));
        assert_eq!(absorbed, Ok(Absorbed::Changed { hidden: false }));
        assert!(!here.run(|l| l.has_versions(place, b"k")));
    }

    /// The other owner has missed the delete.
    #[test]
    fn the_floor_conveys_a_collected_delete() {
        let [mut here, mut there] = [1, 2].map(|actor| Fixture::of(Actor(actor), 4, false));
        let place = here.keyspace.place(b"k");
        here.set("k", "old", None);
        let old = here.run(|l| l.spelled_at(place, b"k"));
        here.delete("k");
        here.keyspace.raise_own_floor(here.keyspace.clock.last());
        forget(&here.keyspace, &mut here.write_batch, here.now, 10);
        assert!(here.run(|l| l.encoded_at(place, b"k").is_none()));
        let told = here.run(|l| l.spelled_at(place, b"k"));
        let (actor, _) = there.keyspace.actors.lock().intern(Actor(1));
        for (record, exists) in [(old, true), (told, false)] {
            let incoming = Incoming {
                place,
                key: b"k",
                record: &record.expect("there is something to say"),
                actors: &[actor],
            };
            let absorbed = there.run(|l| l.absorb(&incoming));
            assert_eq!(absorbed, Ok(Absorbed::Changed { hidden: false }));
            assert_eq!(there.exists("k"), exists);
        }
    }
}
