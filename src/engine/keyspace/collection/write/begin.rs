//! Opens a collection for writing, or creates a new generation of it.
//!
//! A *generation* is one lifetime of a collection, from its creation to its deletion. The collection is *lent* to the
//! `Change`: it leaves the memtable, and every path must store or restore it.
//!
//! | The key has | `change` |
//! |---|---|
//! | A live collection of this type | Opens it |
//! | A live value of another type | Fails with WRONGTYPE |
//! | An expired collection | Deletes it. Opens the elements that its TTL did not cover, or starts a generation |
//! | No value | Starts a generation, which continues the key's causal history |

use smallvec::SmallVec;

use super::Change;
use crate::engine::keyspace::Place;
use crate::engine::keyspace::collection::finish::is_noted;
use crate::engine::keyspace::collection::removed_counters::Counts;
use crate::engine::keyspace::collection::slab::Lent;
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::engine::keyspace::write::Author;
use crate::engine::sim_hooks::observer;
use crate::engine::transaction::ReservedDots;
use crate::record::{self, Collection, Kind};
use crate::store::table::{Entry, entry};
use crate::types::Hlc;
use crate::version::History;

/// The result of looking up a key for writing.
struct Taken {
    place: Place,
    /// Its collection, if it is live.
    live: Option<Lent>,
    /// The key has an expired collection.
    expired: bool,
    /// The memtable entry already has the flags and the access time that this write would set.
    is_noted: bool,
    /// The first dot may claim all times since this actor's previous dot, because the node knows all its writes of the
    /// key.
    extend: bool,
}

impl<'a> Locked<'a> {
    /// Opens a key's collection for writing, or creates it. Fails with WRONGTYPE.
    #[inline]
    pub fn change<'c>(&'c mut self, key: &'c [u8], kind: Kind) -> Result<Change<'c, 'a>, Refusal> {
        let taken = self.open_for_write(key, kind)?;
        if taken.live.is_some() {
            return Ok(Change::of(self, key, kind, taken));
        }
        let expired = taken.expired;
        let mut change = Change::of(self, key, kind, taken);
        change.begin(expired)?;
        Ok(change)
    }

    /// Takes the key's collection out for writing, if it is live. Fails if the collection has another type.
    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "what it gives would go through memory, and be waited for"
    )]
    fn open_for_write(&mut self, key: &[u8], kind: Kind) -> Result<Taken, Refusal> {
        let (used, logged) = (self.used, self.batch.logged);
        let place = self.locks.place(key);
        observer::changing(self, place, key);
        // A prepared transaction may have dots that are not merged yet. This write must not claim to have seen them.
        let has_reserved_dots = ReservedDots::of(self, place).are_ahead_of(key);
        let now = self.now;
        let keyspace = self.keyspace;
        let space = self.space_mut(place.partition);
        // Open snapshots and search indexes must see the collection before it leaves the memtable.
        space.will_change(place.token, key);
        let found = space.table.get(place.token, key);
        let found = found.filter(|found| !found.is(entry::ABSENT | entry::LOADING));
        let author = Author::of(found);
        let is_noted = found.is_some_and(|found| is_noted(found, used, logged));
        let record = found.map(Entry::record);
        // A damaged record fails the write, instead of passing for a missing collection.
        record.map(record::peek).transpose()?;
        let mut live = record.and_then(|at| space.collections.lend_of(at, keyspace.element_key()));
        // A collection without a slab index is packed (small), and was just decoded from its record. `met` gives it its
        // current digest, which the write must take out of the Merkle tree.
        if let Some((None, packed)) = &mut live {
            space.hashes_mut().met(place.token, packed);
        }
        let has_collection = live.is_some();
        let actors = || keyspace.actors.read().clone();
        let shown = live
            .as_ref()
            .map_or(Ok(None), |(_, it)| keyspace.shown_kind_of(key, it, now));
        // Give it back if it shows another type or has expired. With survivors, an expired one still shows its type.
        if let Some((number, other)) =
            live.take_if(|(_, it)| shown != Ok(Some(kind)) || it.ttl().has_expired(now, actors))
        {
            space.collections.restore(number, other);
            if shown?.is_some_and(|shown| shown != kind) {
                return Err(Refusal::WrongType);
            }
        }
        Ok(Taken {
            place,
            expired: has_collection && live.is_none(),
            is_noted: is_noted && live.is_some(),
            live,
            extend: !has_reserved_dots && self.has_kept_own_writes(place.partition, author),
        })
    }

    /// Like [`Self::change`], but returns `None` for a missing key.
    #[inline]
    pub fn change_there<'c>(
        &'c mut self,
        key: &'c [u8],
        kind: Kind,
    ) -> Result<Option<Change<'c, 'a>>, Refusal> {
        let taken = self.open_for_write(key, kind)?;
        if taken.live.is_none() {
            // Fails if the key has another type, and finds the survivors of an expired collection.
            if self.collection(key, kind)?.is_some() {
                return self.change(key, kind).map(Some);
            }
            return Ok(None);
        }
        Ok(Some(Change::of(self, key, kind, taken)))
    }
}

impl<'c, 'a> Change<'c, 'a> {
    #[inline]
    fn of(locked: &'c mut Locked<'a>, key: &'c [u8], kind: Kind, taken: Taken) -> Self {
        let (number, collection) = taken.live.unzip();
        Self {
            place: taken.place,
            key,
            kind,
            has_leftover: collection
                .as_deref()
                .is_some_and(|it| it.ttl().is_leftover()),
            collection,
            number: number.flatten(),
            is_noted: taken.is_noted,
            extend: taken.extend,
            history: History::default(),
            superseded: SmallVec::new(),
            has_consumer: locked.batch.has_consumer(),
            changed: SmallVec::new(),
            written: SmallVec::new(),
            adds_only: true,
            is_filled: false,
            removals: Counts::new(),
            single: SmallVec::new(),
            touched: false,
            begun: false,
            needs_dot: false,
            last: Hlc(0),
            first: None,
            locked,
        }
    }

    /// Starts a new generation that supersedes the key's remaining record. An `expired` collection is deleted first,
    /// and any elements that survive its expiry are kept.
    fn begin(&mut self, expired: bool) -> Result<(), Refusal> {
        let keyspace = self.locked.keyspace;
        if expired {
            self.locked.reaper().delete_expired_at(self.place, self.key);
            // The delete was this actor's previous write of the key, so no unknown one lies in between.
            self.extend = true;
            if self.open_survivors()? {
                return Ok(());
            }
        }
        let before = self.locked.record(self.key)?;
        let shown = keyspace.shown_kind(self.key, &before, self.locked.now)?;
        if shown.is_some() {
            // The key has no live collection, so this is a string.
            return Err(Refusal::WrongType);
        }
        // A prepared transaction may still need the old string, as the base of a patch.
        let has_seen_patch = |_| false;
        self.locked.keep_base(self.place, self.key, has_seen_patch);
        // A random number identifies the generation.
        let generation = self.locked.batch.sampler.bits();
        let actors = keyspace.actors.read();
        let key = *keyspace.element_key();
        let mut collection = Collection::from_record(before, generation, key, &actors);
        // The new generation supersedes the old tombstone and TTL. The delta lists them, so replicas remove them too.
        let (history, single) = (&mut self.history, &mut self.single);
        collection.take_single(|kind, dot| {
            history.insert_dot(dot);
            // This runs for each version, and a cell can have several.
            if single.last() != Some(&kind) {
                single.push(kind);
            }
        });
        collection.begin_packed(self.kind);
        self.collection = Some(Box::new(collection));
        self.begun = true;
        Ok(())
    }
}
