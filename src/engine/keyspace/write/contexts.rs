//! PUTCTX and DELCTX: writes that supersede exactly the versions that a client has read.
//!
//! The client returns the causal *context* of its read. Suppose that it has read the siblings `a` and `b`, and `c` has
//! arrived since. Its write `d` removes `a` and `b`, and leaves the siblings `c` and `d`. A plain SET would remove all
//! three. The context joins the record's history, so the other replicas remove `a` and `b` too, even if those arrive
//! later.
//!
//! `write_with_context` is the general path. Two others avoid decoding a large collection: `write_over_all` if the
//! context covers all its elements, and `delete_seen` if it covers only some. The latter first finds the survivors with
//! a scan in chunks (a *sieve*). The `observer` and `injected_bugs` act only in simulations.

use bytes::Bytes;

use super::{Author, NewVersion, Trimmer, dots};
use crate::engine::keyspace::Place;
use crate::engine::keyspace::collection::finish::CollectionWrite;
use crate::engine::keyspace::collection::removed_counters::KeyRemovals;
use crate::engine::keyspace::locked::views::CausalAccess;
use crate::engine::keyspace::locked::{Readiness, Refusal};
use crate::engine::sim_hooks::{injected_bugs, observer};
use crate::engine::storage::wal::batch::Shape;
use crate::record::collection::Arrival;
use crate::record::{self, Cell, Kind, Payload, Record, SIBLINGS_MAX, WriteKind};
use crate::store::log::EntryKind;
use crate::types::injected::{Bug, inject};
use crate::types::{Hlc, WallMs};
use crate::version::{Dot, History, Mint};

/// A longer floor could make a context too long for a client to send back.
const CONTEXT_ACTORS_MAX: usize = 2_000;

impl CausalAccess<'_, '_> {
    /// The string versions of a key, and a context that covers the whole key. Does not read a collection's elements.
    pub fn versions(&mut self, key: &[u8]) -> Result<(Record, History), Refusal> {
        let place = self.locked.locks.place(key);
        let floor = self.locked.locks.floor_at(place.partition);
        let Some(collection) = self.locked.collection_at(place, key) else {
            let record = self.locked.record(key)?;
            let context = record.context(&floor);
            return Ok((record, context));
        };
        let mut context = collection.context(&floor);
        // The collection's history may have dropped old actors that the floor covers. The context must cover them too.
        if floor.len() <= CONTEXT_ACTORS_MAX {
            context.untrim(&floor);
        }
        let string = collection.single().iter();
        let string = string.filter(|cell| cell.kind == Kind::String).cloned();
        let record = Record::from_parts(collection.clock().clone(), string.collect());
        Ok((record, context))
    }

    /// The conflicts in a collection: its types if there are several, and the elements that have siblings.
    pub fn conflicts(&mut self, key: &[u8]) -> (Vec<(Kind, usize)>, Vec<Cell>) {
        let place = self.locked.locks.place(key);
        let Some(collection) = self.locked.collection_at(place, key) else {
            return (Vec::new(), Vec::new());
        };
        let types = Some(collection.types()).filter(|types| types.len() > 1);
        (types.unwrap_or_default(), collection.divided().collect())
    }

    /// Writes a value, or a tombstone for `None`, over the versions that `context` covers. Returns the record after the
    /// write and the dot of the new version.
    pub fn write_with_context(
        &mut self,
        key: &[u8],
        context: &History,
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
    ) -> Result<(Record, Dot), Refusal> {
        let new = NewVersion::new(value, expiry);
        self.write_version(key, context, new, WriteKind::Contextual, SIBLINGS_MAX)
    }

    /// Like [`Self::write_with_context`], for a version of a backup. It keeps its kind, and any number of siblings.
    pub fn restore_version(
        &mut self,
        key: &[u8],
        context: &History,
        new: NewVersion<'_>,
        kind: WriteKind,
    ) -> Result<(), Refusal> {
        self.write_version(key, context, new, kind, usize::MAX)
            .map(drop)
    }

    fn write_version(
        &mut self,
        key: &[u8],
        context: &History,
        new: NewVersion<'_>,
        kind: WriteKind,
        siblings_max: usize,
    ) -> Result<(Record, Dot), Refusal> {
        let place = self.locked.locks.place(key);
        let large_collection = self.locked.tree_at(place, key);
        if let Some(covered) = large_collection.filter(|it| it.is_all_seen_by(context)) {
            let clock = covered.clock().clone();
            return Ok(self.write_over_all(place, key, clock, context, new, kind));
        }
        let mut record = self.locked.record(key)?;
        let is_long_string = record.is_only_string() && self.locked.is_long(place, key);
        // If the key is a counter with increments that the client has not seen, they must survive. So `settle` first
        // writes the total as a value with a new dot (`mint`), which stays as a sibling.
        if record.has_runs_beyond(context) {
            let mint = self.locked.mint_for(place, key, record.history());
            record.settle(mint, self.locked.now, &self.locked.keyspace.actors.read());
        }
        let before = record.sibling_count();
        let after = record.sibling_count_after(context);
        // Merges can exceed the limit. A write that adds no sibling must then still succeed.
        if after > siblings_max && after > before {
            return Err(Refusal::TooManySiblings(before));
        }
        let (mint, stamp) = self.mint_version(kind, place, key, record.history());
        observer::has_seen(self.locked, key, context);
        let injected = injected_bugs::context(&record, context, mint);
        let context = injected.as_ref().unwrap_or(context);
        let old_dots = dots(&record);
        match new.value {
            Some(value) => {
                let payload = Payload::value(value.to_vec()).expiring(new.expiry);
                record.write(context, mint, Kind::String, Bytes::new(), payload);
            }
            None => record.delete(context, mint),
        }
        record.backdate(mint.dot, stamp);
        self.locked.note_siblings(key, before, after);
        Trimmer::at(self.locked, place).trim(&mut record, &old_dots);
        if is_long_string {
            let mut seen = context.clone();
            seen.insert(mint.dot.actor, mint.interval());
            self.locked
                .batch
                .parts
                .begin_siblings(&record, &old_dots, seen);
        }
        self.put_exact(place, key, &record, mint.dot.hlc);
        self.locked.batch.parts.end();
        Ok((record, mint.dot))
    }

    /// Assigns the dot of a version of this kind, and its stamp if that differs.
    fn mint_version(
        &mut self,
        kind: WriteKind,
        place: Place,
        key: &[u8],
        history: &History,
    ) -> (Mint, Option<Hlc>) {
        let mark = kind;
        inject!(Bug::ContextsLeaveNoMark, mark = WriteKind::Plain);
        let mint = self.locked.mint_as(mark, place, key, history);
        let stamp = self.locked.backdated.map(|stamp| mark.round_up(stamp));
        if kind == WriteKind::Contextual {
            observer::wrote_with_context(self.locked, key, stamp.unwrap_or(mint.dot.hlc));
        }
        (mint, stamp)
    }

    /// Stores a write that must keep its dot, because the client's next context will name it. An ordinary write is
    /// repeated with a later timestamp if a replica reports that a sibling shadows it.
    fn put_exact(&mut self, place: Place, key: &[u8], record: &Record, hlc: Hlc) {
        KeyRemovals::of(self.locked, place, key).note_missing(record);
        self.locked.batch.set_exact(true);
        self.locked.put_record(place, key, record, hlc);
        self.locked.batch.set_exact(false);
    }

    /// The fast path for a context that covers a whole collection. The general path would remove every element, so this
    /// one starts from the collection's history (`clock`) alone.
    fn write_over_all(
        &mut self,
        place: Place,
        key: &[u8],
        mut clock: History,
        context: &History,
        new: NewVersion<'_>,
        kind: WriteKind,
    ) -> (Record, Dot) {
        let NewVersion { value, expiry, .. } = new;
        let (mint, stamp) = self.mint_version(kind, place, key, &clock);
        observer::has_seen(self.locked, key, context);
        clock.join(context);
        let mut record = Record::from_parts(clock, Vec::new());
        match value.map(|value| Payload::value(value.to_vec()).expiring(expiry)) {
            Some(payload) => record.overwrite(mint, Kind::String, Bytes::new(), payload),
            // The history alone supersedes the elements, so a delete needs no tombstone.
            None => record.cover(mint),
        }
        record.backdate(mint.dot, stamp);
        self.put_exact(place, key, &record, mint.dot.hlc);
        (record, mint.dot)
    }

    /// Whether the key is only a large collection, with elements that the context may not cover.
    pub fn is_partly_seen_by(&mut self, key: &[u8], context: &History) -> bool {
        let place = self.locked.locks.place(key);
        self.locked.tree_at(place, key).is_some_and(|ours| {
            removal(context).needs_sieve(ours)
                && ours.has_elements_alone()
                && !ours.is_all_seen_by(context)
        })
    }

    /// DELCTX of a key that [is partly seen](Self::is_partly_seen_by). Returns the delete's dot, or `None` if the
    /// caller must load the key and retry.
    pub fn delete_seen(&mut self, key: &[u8], context: &History) -> Option<Dot> {
        let keyspace = self.locked.keyspace;
        let database = self.locked.database;
        let now = self.locked.now;
        let place = self.locked.locks.place(key);
        let number = self.locked.number_of(place, key)?;
        let mut arrival = removal(context);
        let space = self.locked.space_mut(place.partition);
        let ours = space.collections.get_mut(number)?;
        let scans = &keyspace.incremental_deletes;
        if scans.request_scan(database, key, ours, &arrival, now) == Readiness::Pending {
            return None;
        }
        // The scan has finished. The delete gets a dot, and is then merged as if it had come from another replica.
        let clock = ours.clock().clone();
        let mint = self.locked.mint_for(place, key, &clock);
        observer::has_seen(self.locked, key, context);
        observer::changing(self.locked, place, key);
        KeyRemovals::of(self.locked, place, key)
            .note_missing(&Record::from_parts(context.clone(), Vec::new()));
        arrival.history.insert(mint.dot.actor, mint.interval());
        // Only the delete's history is logged and replicated, without the surviving elements.
        let mut encoded = Vec::new();
        let delete = Record::from_parts(arrival.history.clone(), Vec::new());
        record::encode(&delete, &mut encoded);
        let floor = self.locked.locks.floor_at(place.partition);
        // If many elements are removed, the survivors get this random ID, and the old generation is dropped at once.
        let generation = self.locked.batch.sampler.bits();
        let space = self.locked.space_mut(place.partition);
        space.will_change(place.token, key);
        let mut ours = space.collections.lend(number)?;
        let free = |gone| space.drop_generation(key, gone);
        ours.sieve()
            .merge_sifted(&floor, (arrival, generation), &keyspace.actors.read(), free);
        // This log entry tells a replay to merge the next record with the stored key, instead of replacing it.
        self.locked.batch.add_opaque(EntryKind::BESIDE, &[]);
        // As in `put_exact`, the delete must keep its dot.
        self.locked.batch.set_exact(true);
        let write = CollectionWrite::new(self.locked, place, key, mint.dot.hlc, Author::ThisNode);
        self.locked
            .store_collection(write, Some(number), ours, Shape::Record(&encoded));
        self.locked.batch.set_exact(false);
        Some(mint.dot)
    }

    /// Like [`Self::delete_seen`], for a caller that cannot retry. It finishes the scan under the lock.
    pub fn delete_seen_at_once(&mut self, key: &[u8], context: &History) -> Option<Dot> {
        let place = self.locked.locks.place(key);
        self.locked
            .at_once((place, key), |keys| keys.causal().delete_seen(key, context))
    }

    /// DELCTX of one type: removes the cells of `kind` that `context` covers.
    pub fn delete_kind(
        &mut self,
        key: &[u8],
        context: &History,
        kind: Kind,
    ) -> Result<(), Refusal> {
        let mut record = self.locked.record(key)?;
        let place = self.locked.locks.place(key);
        let mint = self.locked.mint_for(place, key, record.history());
        let old_dots = dots(&record);
        observer::has_seen(self.locked, key, context);
        record.delete_kind(context, mint, kind);
        Trimmer::at(self.locked, place).trim(&mut record, &old_dots);
        self.put_exact(place, key, &record, mint.dot.hlc);
        Ok(())
    }
}

/// An empty record that supersedes everything in `context`.
fn removal(context: &History) -> Arrival {
    Record::from_parts(context.clone(), Vec::new()).into()
}
