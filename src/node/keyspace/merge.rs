//! Merges a record from another replica into the keyspace, under the partition's lock. Replicated writes, read replies,
//! hints and repairs all take this path.

mod collection;
mod export;
#[cfg(test)]
mod laws;

use std::borrow::Cow;

use bytes::Bytes;
pub use collection::{translated_clock, translated_delta};
pub use export::spelled;

use super::Place;
use super::collection::slab::Collections;
use super::lazy_free::is_large;
use super::locked::Locked;
use super::partition::Known;
use crate::node::keyspace::write::{Trimmer, merge_plain};
use crate::record::collection::packed_digest;
use crate::record::{self, CodecError, Collection, Peek, Record, Simple};
use crate::store::table::entry;
use crate::types::planted::{Wrong, inject, is_planted};
use crate::types::{Actor, ActorIndex, Hlc};
use crate::version::{Dot, Floor, History};

/// A received record, which uses the sender's actor indexes.
#[derive(Clone, Copy, Debug)]
pub struct Incoming<'a> {
    /// Where its key lives.
    pub place: Place,
    /// The key.
    pub key: &'a [u8],
    /// The encoded record.
    pub record: &'a [u8],
    /// Our index of each of the sender's actors.
    pub actors: &'a [ActorIndex],
}

/// The outcome of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absorbed {
    /// The local copy already included it.
    Known,
    /// The local copy has changed.
    Changed {
        /// A sibling has a later LWW timestamp, so plain reads do not show the received write (counterexample F6).
        hidden: bool,
    },
    /// Nothing was merged. The caller must [load](crate::node::Node::load) the key, which also runs a pending
    /// incremental delete, and retry.
    Cold,
}

/// Why a record was not merged. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAbsorbed {
    /// It does not decode.
    #[error("the record cannot be decoded: {0}")]
    Damaged(#[from] CodecError),
    /// It is a patch whose base version this node lacks.
    #[error("a string patch arrived without its base version")]
    Unfounded,
    /// It names an actor that the sender has not announced.
    #[error("the record names actor {0}, which was not announced")]
    UnknownActor(u32),
}

impl Locked<'_> {
    /// Merges one record of another node into ours. Its partition must be locked.
    pub fn absorb(&mut self, incoming: &Incoming<'_>) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        let known = self
            .partition(place.partition)
            .look(self.database, place.token, key);
        let (present, mine) = match known {
            Known::Cold | Known::Loading => {
                // A delete of a large collection needs no more than its clock.
                self.lacks_cells_at((place, key), std::iter::empty());
                return Ok(Absorbed::Cold);
            }
            Known::Partly(_) => {
                let theirs = translated(&record::decode(incoming.record)?, incoming.actors)?;
                return self.merge_into_partial(incoming, theirs);
            }
            Known::Absent => (None, false),
            Known::Here(found) if found.is(entry::COLLECTION) => {
                let theirs = translated(&record::decode(incoming.record)?, incoming.actors)?;
                return self.merge_full_record(incoming, theirs);
            }
            Known::Here(found) => (Some(record::peek(found.record())?), found.is(entry::MINE)),
        };
        let simple = match record::peek(incoming.record)? {
            Peek::Simple(simple) => Some(simple),
            _ => None,
        };
        inject!(Wrong::OverwritesInsteadOfMerging, simple = None);
        if let Some(simple) = simple {
            let actor = translate(simple.dot.actor, incoming.actors)?;
            let simple = Simple {
                dot: Dot::new(actor, simple.dot.hlc),
                ..simple
            };
            let top = match present {
                None => Some(None),
                Some(Peek::Simple(old)) => Some((old.dot.actor == actor).then_some(old.dot.hlc)),
                // The general path below checks records with a longer history.
                Some(_) => None,
            };
            if let Some(top) = top.filter(|_| actor == self.keyspace.actor()) {
                self.detect_rollback(place, top, Some(simple.dot.hlc));
            }
            let flushed = self.is_flushed_dot(simple.dot);
            match present {
                // A FLUSHDB covers the counter's base value but not its increments, so use the general path.
                _ if !flushed
                    && simple.counted.is_some()
                    && simple.dots().any(|dot| self.is_flushed_dot(dot)) => {}
                _ if flushed => return Ok(Absorbed::Known),
                None if self.floor_covers(place, simple.dot) => return Ok(Absorbed::Known),
                // Likewise if the floor covers only its base value.
                None if simple.dots().any(|dot| self.floor_covers(place, dot)) => {}
                None => {
                    self.put_simple(place, key, &simple, false);
                    return Ok(Absorbed::Changed { hidden: false });
                }
                Some(Peek::Simple(old)) if old.dot.actor == actor => {
                    // With one actor and no gaps, the later state includes the earlier.
                    let newer = simple.dot.hlc > old.dot.hlc
                        || (simple.dot == old.dot && simple.value < old.value);
                    if !newer {
                        return Ok(Absorbed::Known);
                    }
                    self.put_simple(place, key, &simple, mine);
                    return Ok(Absorbed::Changed { hidden: false });
                }
                Some(_) => {}
            }
        }
        self.merge_general(incoming, mine)
    }

    /// Like [`Self::absorb`], with the sender's floor as part of the record's history. An empty record means that the
    /// sender has none, so all versions below its floor are dead.
    pub fn absorb_under(
        &mut self,
        incoming: &Incoming<'_>,
        floor: &Floor,
    ) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        if floor.is_empty() && !incoming.record.is_empty() {
            return self.absorb(incoming);
        }
        // The floor applies to all versions, so a partly loaded collection must be loaded in full.
        if self.first_cold(std::iter::once(key)).is_some() {
            return match incoming.record {
                [] => Ok(Absorbed::Cold),
                // A record that supersedes the whole collection needs no load.
                _ => self.absorb(incoming),
            };
        }
        let mut theirs = match incoming.record {
            [] => Record::default(),
            record => translated(&record::decode(record)?, incoming.actors)?,
        };
        // For a large collection, the digest bounds the dots without visiting them.
        let large = self.tree_at(place, key).filter(|ours| is_large(ours));
        if let Some(ours) = large {
            theirs.spell_out(floor, &[]);
            theirs.know(&ours.reached_by(floor));
        } else {
            theirs.spell_out(floor, &self.dots_at(place, key)?);
        }
        if theirs.is_empty() {
            return Ok(Absorbed::Known);
        }
        let mut spelled = Vec::new();
        record::encode(&theirs, &mut spelled);
        let actors = self.keyspace.actors.read().len() as u32;
        let actors: Vec<ActorIndex> = (0..actors).map(ActorIndex).collect();
        self.absorb(&Incoming {
            record: &spelled,
            actors: &actors,
            ..*incoming
        })
    }

    /// Our copy of a key, for the peer that sent `theirs`. Its history includes the peer's dots that our floor covers,
    /// even if no record is left here.
    pub fn copy_against(&self, theirs: &Incoming<'_>) -> Option<Vec<u8>> {
        let Incoming { place, key, .. } = *theirs;
        let ours = self.encoded_at(place, key);
        let floor = &self.partition(place.partition).floor;
        if floor.is_empty() || theirs.record.is_empty() {
            return ours.map(Cow::into_owned);
        }
        let theirs = translated(&record::decode(theirs.record).ok()?, theirs.actors).ok()?;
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

    /// The dots of a resident key's versions.
    fn dots_at(&self, place: Place, key: &[u8]) -> Result<Vec<Dot>, CodecError> {
        let Some(bytes) = self.record_bytes_at(place, key) else {
            return Ok(Vec::new());
        };
        if let Some(collection) = self.collection_at(place, key) {
            return Ok(collection.dots().collect());
        }
        Ok(record::decode(bytes)?.dots().collect())
    }

    fn merge_general(
        &mut self,
        incoming: &Incoming<'_>,
        mine: bool,
    ) -> Result<Absorbed, NotAbsorbed> {
        if let Some(absorbed) = merge_plain(self, incoming, mine)? {
            return Ok(absorbed);
        }
        self.stage.ahead.discard_record(incoming.record);
        let Incoming { place, key, .. } = *incoming;
        let theirs = translated(&record::decode(incoming.record)?, incoming.actors)?;
        if Collection::is_needed_for(&theirs) {
            return self.merge_full_record(incoming, theirs);
        }
        let Some(theirs) = self
            .keyspace
            .flushed_by(self.database, |marker| theirs.unflushed(marker))
        else {
            return Ok(Absorbed::Known);
        };
        let adds = export::adds(&theirs);
        let arrived: Vec<Dot> = theirs.dots().collect();
        let mut ours = match self.record_bytes_at(place, key) {
            Some(_) if is_planted(Wrong::OverwritesInsteadOfMerging) => Record::default(),
            Some(bytes) => record::decode(bytes)?,
            None => Record::default(),
        };
        let me = self.keyspace.actor();
        self.detect_rollback(place, ours.history().top(me), theirs.history().top(me));
        let floor = &self.partition(place.partition).floor;
        let siblings = ours.live_siblings(self.now).count().max(1);
        let before = super::write::dots(&ours);
        let is_collectable = |dead: &Record| {
            !dead.has_annotations() && self.keyspace.floors.is_stable(dead, self.now)
        };
        if !ours.absorb_with(floor, theirs, self.now, is_collectable) {
            return Ok(Absorbed::Known);
        }
        if ours.live_siblings(self.now).count() > siblings {
            self.note_received_sibling(key);
        }
        Trimmer::at(self, place).trim(&mut ours, &before);
        let hidden = !adds && self.is_shadowed(&arrived, &ours);
        self.put(place, key, &ours, ours.last(), mine);
        Ok(Absorbed::Changed { hidden })
    }

    pub(in crate::node) fn floor_covers(&self, place: Place, dot: Dot) -> bool {
        self.partition(place.partition).floor.covers(dot)
    }

    pub(in crate::node) fn is_flushed_dot(&self, dot: Dot) -> bool {
        self.keyspace
            .flushed_by(self.database, |marker| marker.covers(dot))
    }

    /// The stored bytes of a resident key whose place is known.
    pub(in crate::node) fn record_bytes_at(&self, place: Place, key: &[u8]) -> Option<&[u8]> {
        let space = self.partition(place.partition).space(self.database)?;
        let found = space.table.get(place.token, key)?;
        (!found.is(entry::ABSENT | entry::LOADING)).then(|| found.record())
    }

    /// The digest that replicas compare: a hash of the key's live dots, or 0 if there are none. Equal live dots imply
    /// equal histories.
    ///
    /// `actors` is the caller's copy of the actor table.
    #[inline]
    pub fn digest_at(&self, place: Place, key: &[u8], actors: &[Actor]) -> Option<u64> {
        let Some(bytes) = self.record_bytes_at(place, key) else {
            return Some(0);
        };
        let space = self.partition(place.partition).space(self.database)?;
        digest_in(&space.collections, bytes, actors)
    }
}

/// The digest of a memtable entry, which may refer to a collection.
#[inline]
pub(in crate::node) fn digest_in(
    collections: &Collections,
    bytes: &[u8],
    actors: &[Actor],
) -> Option<u64> {
    match record::peek(bytes) {
        Ok(Peek::Collection(number)) => collections.get(number)?.digest(actors),
        _ => digest_of(bytes, actors),
    }
}

/// The digest of an encoded record.
#[inline]
pub fn digest_of(bytes: &[u8], actors: &[Actor]) -> Option<u64> {
    let Some(dot) = record::bare_dot(bytes) else {
        return digest_of_any(bytes, actors);
    };
    let live = digest_of_dots(std::iter::once(dot), actors)?;
    Some(live ^ crate::node::sim_hooks::injected_bugs::leaf(bytes))
}

#[inline(never)]
fn digest_of_any(bytes: &[u8], actors: &[Actor]) -> Option<u64> {
    let live = match record::peek(bytes) {
        Ok(Peek::Packed) => return packed_digest(bytes, actors),
        Ok(Peek::Simple(simple)) => digest_of_dots(simple.dots(), actors),
        _ => match record::plain_dot(bytes) {
            Some(dot) => digest_of_dots(std::iter::once(dot), actors),
            None => digest_of_dots(record::decode(bytes).ok()?.dots(), actors),
        },
    };
    Some(live? ^ crate::node::sim_hooks::injected_bugs::leaf(bytes))
}

/// The digest of a plain record with these dots.
#[inline]
pub(super) fn digest_of_dots(mut dots: impl Iterator<Item = Dot>, actors: &[Actor]) -> Option<u64> {
    dots.try_fold(0, |sum, dot| {
        Some(sum ^ dot_hash(*actors.get(dot.actor.0 as usize)?, dot.hlc))
    })
}

/// Hashes a dot. Clients choose neither the actor nor the time, so an unkeyed mixing function is enough.
#[inline]
fn dot_hash(actor: Actor, hlc: Hlc) -> u64 {
    let mut x = actor.0 ^ hlc.0.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    (x ^ (x >> 31)) | 1
}

/// Re-encodes a received record with local actor indexes.
pub fn translated_record(record: &[u8], actors: &[ActorIndex]) -> Result<Vec<u8>, NotAbsorbed> {
    let mut out = Vec::with_capacity(record.len() + 8);
    record::encode(&translated(&record::decode(record)?, actors)?, &mut out);
    Ok(out)
}

pub(super) fn translate(
    actor: ActorIndex,
    actors: &[ActorIndex],
) -> Result<ActorIndex, NotAbsorbed> {
    actors
        .get(actor.0 as usize)
        .copied()
        .ok_or(NotAbsorbed::UnknownActor(actor.0))
}

/// Converts a received record to local actor indexes.
pub(crate) fn translated(record: &Record, actors: &[ActorIndex]) -> Result<Record, NotAbsorbed> {
    let mut history = History::default();
    for (actor, interval) in record.history().iter() {
        history.insert(translate(actor, actors)?, interval);
    }
    let mut cells = record.cells().to_vec();
    for cell in &mut cells {
        cell.element = Bytes::copy_from_slice(&cell.element);
        for version in &mut cell.versions {
            version.rename(&mut |actor| translate(actor, actors))?;
        }
    }
    Ok(Record::from_parts(history, cells))
}
