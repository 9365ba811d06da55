//! Merges a record from another replica into the keyspace, under the partition's lock. Replicated writes, read replies,
//! hints and repairs all take this path.
//!
//! A version survives unless the other side's causal history covers it and that side no longer has it. So records can
//! arrive in any order, and more than once. `LocalReplica::absorb` uses the cheapest merge that applies:
//!
//! | The two records | Merge |
//! |---|---|
//! | Have one version each, and only the same actor's history | `simple` |
//! | Have one version each, and theirs supersedes ours | `plain` |
//! | Include a collection | `collection` |
//! | Are any other strings | `merge_general`, by the reference merge of `record/merge.rs` |
//!
//! `actor_map` translates the sender's actors, and `export` is the sending side. `laws` tests that replicas converge.
//!
//! The *floor* is the version vector up to which a node has seen every write of the partition. It counts as part of
//! each of that node's histories. `Author` says whether this node has written the key, which a merge must preserve.

mod actor_map;
mod collection;
mod export;
#[cfg(test)]
mod laws;
mod plain;
mod simple;

pub use actor_map::ActorMap;
pub use actor_map::{translated_clock, translated_delta, translated_record};
pub use export::{Export, spelled};

use self::simple::Verdict;
use super::Place;
use super::collection::removed_counters::KeyRemovals;
use super::lazy_free::is_large;
use super::partition::Residency;
use super::rewrites::BeforeMerge;
use crate::engine::keyspace::locked::views::LocalReplica;
use crate::engine::keyspace::write::{Author, Trimmer};
use crate::record::{self, CodecError, Peek, Record};
use crate::store::table::entry;
use crate::types::ActorIndex;
use crate::types::injected::{Bug, is_injected};
use crate::version::{Dot, Floor};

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

impl<'a> Incoming<'a> {
    #[inline]
    pub fn actor_map(&self) -> ActorMap<'a> {
        ActorMap(self.actors)
    }

    /// Decodes the record, with this node's actor indexes.
    fn decode(&self) -> Result<Record, NotAbsorbed> {
        self.actor_map().decode(self.record)
    }
}

/// The outcome of a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absorbed {
    /// The local copy already included it.
    Known,
    /// The local copy has changed.
    Changed {
        /// A sibling has a later LWW timestamp, so plain reads do not show the received write.
        hidden: bool,
    },
    /// Nothing was merged. The caller must load the key, which also runs a pending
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

impl LocalReplica<'_, '_> {
    /// Merges one record of another node into ours. Its partition must be locked.
    pub fn absorb(&mut self, incoming: &Incoming<'_>) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        let (ours, author) = match self.locked.residency(place, key) {
            Residency::Cold | Residency::Loading => {
                // Load only the header, which is enough to delete a large collection. The retry asks for more if
                // needed.
                self.locked.loads().request_header_at(place, key);
                return Ok(Absorbed::Cold);
            }
            Residency::Partly(_) => return self.merge_into_partial(incoming, incoming.decode()?),
            Residency::Here(found) if found.is(entry::COLLECTION) => {
                return self.merge_full_record(incoming, incoming.decode()?);
            }
            Residency::Here(found) => {
                (Some(record::peek(found.record())?), Author::of(Some(found)))
            }
            Residency::Absent => (None, Author::Others),
        };
        let mut theirs = match record::peek(incoming.record)? {
            Peek::Simple(theirs) if !is_injected(Bug::OverwritesInsteadOfMerging) => theirs,
            _ => return self.merge_general(incoming, author),
        };
        theirs.dot = incoming.actor_map().dot(theirs.dot)?;
        simple::detect_rollback(self.locked, place, ours.as_ref(), theirs.dot);
        match simple::compare(self.locked, place, ours.as_ref(), &theirs) {
            Verdict::KeepOurs => Ok(Absorbed::Known),
            Verdict::TakeTheirs => {
                self.locked.put_simple(place, key, &theirs, author);
                Ok(Absorbed::Changed { hidden: false })
            }
            Verdict::Undecided => self.merge_general(incoming, author),
        }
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
        if self.locked.loads().request_whole(key).is_pending() {
            return match incoming.record {
                [] => Ok(Absorbed::Cold),
                // A record that supersedes the whole collection needs no load.
                _ => self.absorb(incoming),
            };
        }
        let mut theirs = match incoming.record {
            [] => Record::default(),
            _ => incoming.decode()?,
        };
        // Add the floor to their history wherever it covers one of our dots, so that the ordinary merge removes that
        // version. `spell_out` does that for the given dots, and for the record's own.
        let large = self
            .locked
            .tree_at(place, key)
            .filter(|ours| is_large(ours));
        if let Some(ours) = large {
            // Our dots are too many to list. So add all of the floor that may cover one of them (`reached_by`).
            theirs.spell_out(floor, &[]);
            theirs.know(&ours.live_dots().reached_by(floor));
        } else {
            theirs.spell_out(floor, &self.locked.export(place, key).dots()?);
        }
        if theirs.is_empty() {
            return Ok(Absorbed::Known);
        }
        let mut encoded = Vec::new();
        record::encode(&theirs, &mut encoded);
        // The record has local indexes by now, so each maps to itself.
        let actors = self.locked.keyspace.actors.read().len() as u32;
        let actors: Vec<ActorIndex> = (0..actors).map(ActorIndex).collect();
        self.absorb(&Incoming {
            record: &encoded,
            actors: &actors,
            ..*incoming
        })
    }

    /// Merges by causal histories, into a key that is no collection so far.
    fn merge_general(
        &mut self,
        incoming: &Incoming<'_>,
        author: Author,
    ) -> Result<Absorbed, NotAbsorbed> {
        if let Some(absorbed) = plain::merge_plain(self.locked, incoming, author)? {
            return Ok(absorbed);
        }
        // A large record was copied before the lock was taken, to be stored as it is. That copy is now of no use.
        self.locked
            .batch
            .command
            .ahead
            .discard_record(incoming.record);
        let Incoming { place, key, .. } = *incoming;
        let theirs = incoming.decode()?;
        if theirs.has_elements() {
            return self.merge_full_record(incoming, theirs);
        }
        // Ignore the versions that a FLUSHDB has deleted.
        let unflushed = |marker: &Floor| theirs.unflushed(marker);
        let Some(theirs) = self.locked.flushed_by(unflushed) else {
            return Ok(Absorbed::Known);
        };
        let is_increment = export::is_increment(&theirs);
        let arrived: Vec<Dot> = theirs.dots().collect();
        let mut ours = match self.locked.record_bytes_at(place, key) {
            Some(_) if is_injected(Bug::OverwritesInsteadOfMerging) => Record::default(),
            Some(bytes) => record::decode(bytes)?,
            None => Record::default(),
        };
        let me = self.locked.keyspace.actor();
        // If the peer has a later write of this node's actor than we do, this node may have lost data.
        self.locked
            .detect_rollback(place, ours.history().top(me), theirs.history().top(me));
        let watched = BeforeMerge::of(self.locked, place, key, theirs.history());
        let floor = &self.locked.locks.partition(place.partition).floor;
        // A key's first version does not count as a new sibling.
        let siblings_before = ours.live_siblings(self.locked.now).count().max(1);
        let old_dots = super::write::dots(&ours);
        // Our tombstone takes no part in the merge if the sender may have collected it, so that both get the same
        // result. That is so once it has met all concurrent writes (`is_stable`), unless it has a counter's notes or
        // tags.
        let is_collectable = |dead: &Record| {
            !dead.has_annotations() && self.locked.keyspace.floors.is_stable(place.partition, dead)
        };
        let is_long_string = ours.is_only_string() && self.locked.is_long(place, key);
        let seen = is_long_string.then(|| theirs.history().clone());
        if !ours.absorb_with(floor, theirs, self.locked.now, is_collectable) {
            return Ok(Absorbed::Known);
        }
        if ours.live_siblings(self.locked.now).count() > siblings_before {
            self.note_received_sibling(key);
        }
        // Drop the history that the floor implies.
        Trimmer::at(self.locked, place).trim(&mut ours, &old_dots);
        // Increments add up, so no sibling can shadow one.
        let hidden = !is_increment && self.is_shadowed(&arrived, &ours);
        if let Some(seen) = seen {
            self.locked
                .batch
                .parts
                .begin_siblings(&ours, &old_dots, seen);
        }
        self.locked.put(place, key, &ours, ours.last(), author);
        self.locked.batch.parts.end();
        if let Some(mut watched) = watched {
            if arrived.is_empty() && !old_dots.is_empty() {
                watched.presume_collected(self.locked.keyspace, key);
            }
            watched.merged(self.locked, key);
        }
        if ours.is_counted() {
            KeyRemovals::of(self.locked, place, key).remove_value_again(&mut ours);
        }
        Ok(Absorbed::Changed { hidden })
    }
}
