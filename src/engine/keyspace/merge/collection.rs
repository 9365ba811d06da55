//! Merges a collection, or a delta of one, from another replica.
//!
//! A *delta* affects only the cells (elements) that it lists. A full record also removes every cell that its history
//! covers. `merge_arrival` is the general merge of both. Three kinds of delta have fast paths, which change nothing
//! unless they apply:
//!
//! | Delta | Fast path | Compared with the general merge in |
//! |---|---|---|
//! | Many elements for an empty key | `try_merge_filling` | `collection/tests.rs` |
//! | A few new values | `try_merge_puts` | `record/collection/tests/packed.rs` |
//! | New values for fields of a packed hash | `try_merge_overwrites` | `record/collection/tests/overwrites.rs` |
//!
//! Terms:
//!
//! - An `Arrival` is a decoded delta or full record, and a *clock* is a collection's causal history.
//! - A small collection is *packed* into its record. A large one is stored in a slab, under a `number`.
//! - A merge *lends* the collection from the memtable, and must then store or restore it.
//! - A *generation* is a random ID for one lifetime of a collection. Elements on disk with another one are deleted.
//! - A *sieve* is an incremental delete: a scan in chunks for the elements that survive a record with few cells.
//! - A dot that the GC *floor* covers has been seen here, and one that the FLUSHDB *marker* covers is deleted. Neither
//!   may be added again, so the fast paths leave both to the general merge.
//!
//! Each path encodes the change for the write batch, which needs it if it `has_consumer`, such as the commit log. Each
//! ends with `detect_rollback`: if the peer has a later dot (`top`) of this node's own actor than this node had, then
//! this node may have lost data.

use std::sync::atomic::Ordering::Relaxed;

use super::{Absorbed, Incoming, NotAbsorbed, translated_delta};
use crate::engine::keyspace::Place;
use crate::engine::keyspace::collection::finish::CollectionWrite;
use crate::engine::keyspace::collection::removed_counters::KeyRemovals;
use crate::engine::keyspace::lazy_free::is_large;
use crate::engine::keyspace::locked::Readiness;
use crate::engine::keyspace::locked::views::LocalReplica;
use crate::engine::keyspace::partition::{KnownDigests, Residency};
use crate::engine::keyspace::rewrites::BeforeMerge;
use crate::engine::keyspace::write::Author;
use crate::engine::sim_hooks::observer;
use crate::engine::storage::wal::batch::Shape;
use crate::record::collection::delta::Delta;
use crate::record::collection::{Arrival, ElementRef, Fill, Filling, Puts};
use crate::record::{self, Collection, Peek, Record};
use crate::store::log::EntryKind;
use crate::store::table::Entry;
use crate::store::table::entry::ABSENT;
use crate::types::injected::{Bug, is_injected};
use crate::version::{Floor, History};

impl LocalReplica<'_, '_> {
    /// Merges another node's delta into the local copy. The key's partition must be locked.
    pub fn absorb_delta(&mut self, incoming: &Incoming<'_>) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        if Filling::is_long(incoming.record)
            && let Some(absorbed) = self.try_merge_filling(incoming)
        {
            return absorbed;
        }
        let translate = |actor| incoming.actor_map().index(actor).ok();
        if let Some(puts) = &Puts::read(incoming.record, translate)
            && !KeyRemovals::of(self.locked, place, key).are_held()
            && self.try_merge_puts(place, key, puts)
        {
            return Ok(Absorbed::Changed { hidden: false });
        }
        let mut delta = translated_delta(incoming.record, incoming.actors)?;
        // A deleted collection may have left its TTL here, in a `General` record. If the sender has collected that, its
        // delta does not mention it. The old TTL must not expire the new elements.
        if let Some(stored) = self.locked.record_bytes_at(place, key)
            && record::peek(stored) == Ok(Peek::General)
        {
            delta.supersede_ttl_of(&record::decode(stored)?);
        }
        self.take_delta((place, key), delta)
    }

    /// Requests what [`Self::absorb_delta`] needs of the key. Nothing is merged.
    pub fn request_for_delta(&mut self, incoming: &Incoming<'_>) -> Readiness {
        let Incoming { place, key, .. } = *incoming;
        if self.locked.keyspace.may_be_cold.load(Relaxed)
            && let Residency::Partly(_) | Residency::Cold | Residency::Loading =
                self.locked.residency(place, key)
            && let Ok(delta) = Delta::decode(incoming.record)
        {
            let names = delta.cells.iter().map(|cell| (cell.kind, &*cell.element));
            return self.locked.loads().request_cells_at(place, key, names);
        }
        Readiness::Ready
    }

    /// Merges a delta with many new elements into a key that has none. Returns `None`, and changes nothing, if the
    /// general merge is needed.
    #[cold]
    fn try_merge_filling(
        &mut self,
        incoming: &Incoming<'_>,
    ) -> Option<Result<Absorbed, NotAbsorbed>> {
        let Incoming { place, key, .. } = *incoming;
        let ours = match self.locked.residency(place, key) {
            _ if is_injected(Bug::ClockComesAlone) => return None,
            Residency::Absent => Record::default(),
            // The entry of a collection does not decode as a record.
            Residency::Here(found) => record::decode(found.record()).ok()?,
            Residency::Partly(_) | Residency::Cold | Residency::Loading => return None,
        };
        let translate = |actor| incoming.actor_map().index(actor).ok();
        let mut encoded = Vec::new();
        let element_key = self.locked.keyspace.element_key();
        let filling = Filling::read_delta(incoming.record, translate, element_key, &mut encoded)?;
        let elements = filling.elements;
        let floor = self.locked.locks.floor_at(place.partition);
        let are_new = self.locked.flushed_by(|marker| {
            let mut dots = elements.iter().map(ElementRef::dot);
            !dots.any(|dot| ours.history().covers(dot) || floor.covers(dot) || marker.covers(dot))
        });
        // The rest of the delta, without the elements, takes the general merge.
        let arrival = Delta {
            history: filling.history,
            cells: filling.others,
        };
        // A fill only adds. So the key must have no elements, and no old TTL that the delta would have to remove.
        if !are_new || ours.has_elements() || arrival.omits_ttl_of(&ours) {
            return None;
        }
        let shape = Shape::Delta(&encoded);
        Some(self.merge_arrival(place, key, arrival.into(), Some(elements), shape))
    }

    /// Requests what [`Self::absorb`] needs of the key. Nothing is merged.
    pub fn request_for_record(&mut self, incoming: &Incoming<'_>) -> Readiness {
        let keys = &mut *self.locked;
        let Incoming { place, key, .. } = *incoming;
        if keys.loads().request_header_at(place, key).is_pending() {
            return Readiness::Pending;
        }
        // Only a large collection can need more than its header.
        let Some(number) = keys.number_of(place, key) else {
            return Readiness::Ready;
        };
        let (scans, database, now) = (&keys.keyspace.incremental_deletes, keys.database, keys.now);
        let floor = keys.locks.floor_at(place.partition);
        let ours = keys.space_mut(place.partition).collections.get_mut(number);
        let (Some(ours), Ok(arrival)) = (ours, incoming.decode().map(Arrival::from)) else {
            // The merge itself reports a record that does not decode.
            return Readiness::Ready;
        };
        if arrival.replaces(ours, &floor) {
            // No element survives, so none needs to be loaded.
            Readiness::Ready
        } else if arrival.needs_sieve(ours) {
            scans.request_scan(database, key, ours, &arrival, now)
        } else {
            keys.loads().request_whole(key)
        }
    }

    /// Merges the most common delta: new values for a resident collection or a missing key. Returns false, and changes
    /// nothing, if the general merge is needed.
    fn try_merge_puts(&mut self, place: Place, key: &[u8], puts: &Puts<'_>) -> bool {
        let covers = |floor: &Floor| {
            !floor.is_empty() && puts.elements.iter().any(|put| floor.covers(put.dot))
        };
        if covers(&self.locked.locks.partition(place.partition).floor)
            || self.locked.flushed_by(covers)
        {
            return false;
        }
        if puts.are_overwrites() && self.try_merge_overwrites(place, key, puts) {
            return true;
        }
        let keys = &mut *self.locked;
        let (database, me) = (keys.database, keys.keyspace.actor());
        let element_key = keys.keyspace.element_key();
        let partition = keys.locks.partition_mut(place.partition);
        let is_complete = partition.complete;
        let space = partition.space_mut(database);
        space.will_change(place.token, key);
        let found = space.table.get(place.token, key);
        let author = Author::of(found);
        // Without an entry, the key is known to be missing only if the partition has no cold keys.
        let is_new = found.map_or(is_complete, |found| found.is(ABSENT));
        let lent = if is_new {
            // A new collection starts packed, so it has no slab number.
            let mut new = Box::new(Collection::new(History::default(), 0, *element_key));
            new.begin_packed(puts.kind);
            Some((None, new))
        } else {
            found.and_then(|found| space.collections.lend_of(found.record(), element_key))
        };
        let Some((number, mut collection)) = lent else {
            return false;
        };
        // A packed collection was just decoded from its record. It must know its old digest in the Merkle tree.
        if number.is_none() && !is_new {
            space.hashes_mut().met(place.token, &mut collection);
        }
        let our_latest = collection.clock().top(me);
        if !collection.merger().take_puts(puts) {
            space.collections.restore(number, collection);
            return false;
        }
        let mut encoded = Vec::new();
        if keys.batch.has_consumer() {
            puts.encode(collection.clock(), &mut encoded);
        }
        keys.watermarks()
            .trim_clock(place.partition, &mut collection);
        let write = CollectionWrite::new(keys, place, key, puts.history.last(), author);
        keys.store_collection(write, number, collection, Shape::Delta(&encoded));
        keys.detect_rollback(place, our_latest, puts.history.top(me));
        true
    }

    /// Merges new values for the fields of a packed hash, without opening it. Returns false, and changes nothing, if
    /// [`Puts::overwrite`] does not apply.
    fn try_merge_overwrites(&mut self, place: Place, key: &[u8], puts: &Puts<'_>) -> bool {
        let keys = &mut *self.locked;
        // The author is corrected below, once the entry is found.
        let mut write = CollectionWrite::new(keys, place, key, puts.history.last(), Author::Others);
        let (token, me) = (place.token, keys.keyspace.actor());
        let (partition, write_batch) = keys.with_batch(place.partition);
        let space = partition.space_mut(write.database);
        let found = space.table.get(token, key);
        // This path neither creates a key nor wakes blocked clients.
        let Some(found) = found.filter(|it| !it.is(ABSENT) && !space.waiting.has_waiters(key))
        else {
            return false;
        };
        // The merged record is built in a reused buffer, which both exits give back.
        let mut buffer = std::mem::take(&mut write_batch.scratch.packed);
        let Some(merged) = puts.overwrite(found.record(), &mut buffer) else {
            write_batch.scratch.packed = buffer;
            return false;
        };
        write.author = Author::of(Some(found));
        let [old_clock, clock] = &merged.clocks;
        let (our_latest, mut delta) = (old_clock.top(me), Vec::new());
        if write_batch.has_consumer() {
            puts.encode(clock, &mut delta);
        }
        let hashes = space.hashes_mut();
        let digests = KnownDigests {
            old: hashes.digest_with(token, |actors| merged.old_digest(actors)),
            new: hashes.digest_with(token, |actors| merged.new_digest(actors)),
        };
        let shape = Shape::Delta(&delta);
        write.install_packed(space, write_batch, merged.record, digests, shape);
        drop(merged);
        write_batch.scratch.packed = buffer;
        observer::changed(keys, place, key);
        keys.detect_rollback(place, our_latest, puts.history.top(me));
        true
    }

    /// Merges a decoded delta that already uses local actor indexes.
    pub fn take_delta(
        &mut self,
        located_key: (Place, &[u8]),
        delta: Delta,
    ) -> Result<Absorbed, NotAbsorbed> {
        let (place, key) = located_key;
        let names = delta.cells.iter().map(|cell| (cell.kind, &*cell.element));
        if self
            .locked
            .loads()
            .request_cells_at(place, key, names)
            .is_pending()
        {
            return Ok(Absorbed::Cold);
        }
        let mut encoded = Vec::new();
        if self.locked.batch.has_consumer() {
            encoded.reserve(256);
            delta.encode(&mut encoded);
        }
        self.merge_arrival(place, key, delta.into(), None, Shape::Delta(&encoded))
    }

    /// Merges a full record into a partly loaded collection. That needs a full load, unless the record supersedes every
    /// cell.
    pub(super) fn merge_into_partial(
        &mut self,
        incoming: &Incoming<'_>,
        theirs: Record,
    ) -> Result<Absorbed, NotAbsorbed> {
        let floor = self.locked.locks.floor_at(incoming.place.partition);
        let arrival = Arrival::from(theirs.clone());
        let resident = self.locked.tree_at(incoming.place, incoming.key);
        if resident.is_some_and(|ours| arrival.replaces(ours, &floor)) {
            return self.merge_full_record(incoming, theirs);
        }
        self.locked.loads().request_whole(incoming.key);
        Ok(Absorbed::Cold)
    }

    /// Merges a full record into the key's collection, which is created if necessary.
    pub(super) fn merge_full_record(
        &mut self,
        incoming: &Incoming<'_>,
        mut theirs: Record,
    ) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        let ours = if let Some(header) = self.locked.collection_header(place, key) {
            header
        } else {
            let stored = self.locked.record_bytes_at(place, key);
            stored.map(record::decode).transpose()?.unwrap_or_default()
        };
        // A write that recreates the key supersedes the versions that have expired here. The commit log gets that
        // extended history, so a replay does not depend on the time.
        let floor = &self.locked.locks.partition(place.partition).floor;
        theirs.supersede_remains(ours.siblings(), ours.history(), floor, self.locked.now);
        let mut encoded = Vec::new();
        record::encode(&theirs, &mut encoded);
        self.merge_arrival(place, key, theirs.into(), None, Shape::Record(&encoded))
    }

    /// The general merge of a record or delta into a collection. `shape` is its encoded form, for the write batch.
    /// `fill` has further elements of a delta, which are new to a key that has none.
    fn merge_arrival(
        &mut self,
        place: Place,
        key: &[u8],
        mut arrival: Arrival,
        fill: Option<Fill>,
        shape: Shape<'_>,
    ) -> Result<Absorbed, NotAbsorbed> {
        let keys = &mut *self.locked;
        // 1. Ignore what a FLUSHDB has deleted.
        let flushed = keys.keyspace.flushed.load();
        if let Some(marker) = flushed.get(usize::from(keys.database.0))
            && !marker.is_empty()
        {
            if arrival.history.is_below(marker) {
                return Ok(Absorbed::Known);
            }
            arrival.strip(marker);
        }
        let watched = BeforeMerge::of(keys, place, key, &arrival.history);
        let removed = KeyRemovals::of(keys, place, key).among(&arrival.cells);
        // 2. Take out our collection, or make one from the key's record. A prepared patch may still need the old
        //    string.
        keys.keep_base(place, key, |dot| arrival.history.covers(dot));
        let floor = keys.locks.floor_at(place.partition);
        let keyspace = keys.keyspace;
        let element_key = *keyspace.element_key();
        let (database, now) = (keys.database, keys.now);
        let generation = keys.batch.sampler.bits();
        let actors = keyspace.actors.read();
        let space = keys.space_mut(place.partition);
        space.will_change(place.token, key);
        let found = space.table.get(place.token, key);
        let author = Author::of(found);
        let present = found.filter(|found| !found.is(ABSENT)).map(Entry::record);
        let needs_merge_on_replay = present.is_some() && matches!(shape, Shape::Record(_));
        let lent = present.and_then(|bytes| space.collections.lend_of(bytes, &element_key));
        // Set if the record is only the TTL of a deleted collection, which GC may drop. It is dropped before the merge.
        let mut stale_ttl = None;
        let (number, mut collection) = if let Some(lent) = lent {
            lent
        } else {
            let mut ours = present.map(record::decode).transpose()?.unwrap_or_default();
            if keyspace
                .floors
                .is_stale_ttl(place.partition, &ours, &floor, now)
            {
                let without = Record::from_parts(ours.history().clone(), Vec::new());
                stale_ttl = Some(std::mem::replace(&mut ours, without));
            }
            let made = Collection::from_record(ours, generation, element_key, &actors);
            (None, Box::new(made))
        };
        // 3. Merge: by dropping all elements, element by element, or after a sieve. The sender's floor is passed as
        //    `NONE`, because whatever it has sent of that is in the arrival's history.
        let last = arrival.history.last();
        let me = keyspace.actor();
        let (our_latest, their_latest) = (collection.clock().top(me), arrival.history.top(me));
        let mut outcome_if_unchanged = Absorbed::Known;
        let scans = &keyspace.incremental_deletes;
        let mut drop_old = |gone| space.drop_generation(key, gone);
        // A scan is kept with its collection, so only one in the slab can have it.
        let needs_sieve = number.is_some() && arrival.needs_sieve(&collection);
        let is_costly_to_visit = needs_sieve || is_large(&collection) || collection.is_partial();
        let changed = if is_costly_to_visit && arrival.replaces(&collection, &floor) {
            // No element survives, so all are dropped at once.
            drop_old(collection.empty(generation));
            collection
                .merger()
                .merge(&floor, arrival, Floor::NONE, &actors);
            true
        } else if !needs_sieve {
            let is_filled = fill.is_some_and(|fill| fill.apply_to(&mut collection));
            collection
                .merger()
                .merge(&floor, arrival, Floor::NONE, &actors)
                || is_filled
        } else if scans.request_scan(database, key, &mut collection, &arrival, now)
            == Readiness::Ready
        {
            // A scan in chunks has found the survivors (`collection/incremental_delete.rs`).
            collection
                .sieve()
                .merge_sifted(&floor, (arrival, generation), &actors, drop_old)
        } else {
            // The scan has not finished, so the caller must retry.
            outcome_if_unchanged = Absorbed::Cold;
            false
        };
        drop(actors);
        if !changed {
            space.collections.restore(number, collection);
            return Ok(outcome_if_unchanged);
        }
        // 4. Log and store the result.
        if let Some(dead) = &stale_ttl {
            keys.batch
                .add_collected(place.in_database(database).with_key(key), dead);
        }
        // The log gets the received record and not the result. This entry tells a replay to merge it with the stored
        // key.
        if needs_merge_on_replay {
            keys.batch.add_opaque(EntryKind::BESIDE, &[]);
        }
        keys.watermarks()
            .trim_clock(place.partition, &mut collection);
        let write = CollectionWrite::new(keys, place, key, last, author);
        keys.store_collection(write, number, collection, shape);
        if let Some(watched) = watched {
            watched.merged(keys, key);
        }
        keys.detect_rollback(place, our_latest, their_latest);
        if !removed.is_empty() {
            KeyRemovals::of(keys, place, key).remove_again(&removed);
        }
        Ok(Absorbed::Changed { hidden: false })
    }
}

#[cfg(test)]
mod tests;
