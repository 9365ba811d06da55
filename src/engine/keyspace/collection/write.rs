//! The write path of collections.
//!
//! [`Locked::change`] opens or creates a key's collection. Each changed element gets its own dot. When the handle is
//! dropped, all changes are added to the write batch as one delta.
//!
//! Invariants:
//!
//! - A removal is always followed by a new dot, if necessary one without a version. So the history of its delta
//!   always has a time that is new to the other replicas (counterexample G1).
//! - Changes are batched even if the command fails halfway, so the memtable, the log and the replicas agree.
//! - A collection without elements ceases to exist.
//!
//! Terms:
//!
//! - The *clock* is the collection's causal history. A dot that it covers, and that no element has, is removed.
//! - A *delta* has the changed elements, and a history with their new dots and the dots that those supersede.
//! - To *mint* is to assign a dot. A `Mint` also has the interval of this actor's times that the write adds to the
//!   clock.
//! - A *singleton* is a cell that is no element: the key's expiry time (*deadline*), or a string under the same key.
//! - A *draft* records what a transaction does to its copies of keys. It then takes the place of the delta.

mod begin;
mod deadline;
mod delta;
mod fields;
mod fill;
mod stream;

use std::ops::Range;

use smallvec::SmallVec;

use super::finish::CollectionWrite;
use super::removed_counters::{Counts, KeyRemovals};
use crate::datatypes::position::{self, Position};
use crate::engine::keyspace::Place;
use crate::engine::keyspace::locked::Locked;
use crate::engine::keyspace::partition::Space;
use crate::engine::keyspace::write::Author;
use crate::engine::storage::wal::batch::Shape;
use crate::record::collection::delta::Written;
use crate::record::collection::{Brief, Element, ElementRef, ElementValue, RunRules, Stood};
use crate::record::counter::{IntentTag, IntentTags, RemovedCount};
use crate::record::{Collection, Kind};
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{ActorIndex, Hlc};
use crate::version::{Dot, Floor, History, Mint, mint};

const OPENED_FOR_WRITE: &str = "taken in hand by `change`, and held until the end";

/// A write of up to this many elements keeps their versions for its delta. More would need an allocation.
const WRITTEN_MAX: usize = 8;

type Superseded = SmallVec<Dot, 4>;

/// A handle for writing one collection. Dropping it stores the collection and adds the delta to the write batch.
pub struct Change<'c, 'a> {
    locked: &'c mut Locked<'a>,
    place: Place,
    key: &'c [u8],
    kind: Kind,
    /// The collection, taken out of the memtable. It is `Some` from the opening until the drop.
    collection: Option<Box<Collection>>,
    /// The collection's index in the slab, which stores the large ones. `None` for a small (packed) or a new one.
    number: Option<u32>,
    /// The memtable entry already has the flags and the access time that this write would set.
    is_noted: bool,
    /// The next dot's interval may extend back to this actor's previous dot. That is wrong if the node has dropped a
    /// write in between: other replicas would take that write as removed.
    extend: bool,
    /// What the delta adds to the key's clock.
    history: History,
    /// The dots of replaced and removed elements. They enter `history` at the end, sorted, because each insertion
    /// before other intervals would move those.
    superseded: Superseded,
    /// The log, a replica or a transaction needs the changes. Otherwise they are not tracked, and no delta is built.
    has_consumer: bool,
    /// Elements that changed, some perhaps twice.
    changed: SmallVec<Brief, 5>,
    /// The versions of the first `changed` elements, as long as each change was a plain put. This saves their lookups.
    written: SmallVec<Written, WRITTEN_MAX>,
    /// All changed elements are new, so the delta of a new collection can be encoded without lookups.
    adds_only: bool,
    /// This write has put all elements of a new collection, and `changed` does not list them.
    is_filled: bool,
    /// The removed elements that the log and the replicas must remember too.
    removals: Counts,
    /// The singleton cells that were changed or removed.
    single: SmallVec<Kind, 1>,
    /// Something was put or removed. Otherwise `finish` only gives the collection back.
    touched: bool,
    /// This write has created the collection.
    begun: bool,
    /// At the opening, the key still had the deadline of a deleted collection, which must not apply to this write.
    has_leftover: bool,
    /// An element was removed, and no dot has been assigned since. `touch` sets it, and `mint` clears it.
    needs_dot: bool,
    /// The latest timestamp that this write has assigned.
    last: Hlc,
    /// The timestamp of this write's first dot.
    first: Option<Hlc>,
}

impl Change<'_, '_> {
    fn space(&mut self) -> &mut Space {
        self.locked.space_mut(self.place.partition)
    }

    /// The collection as it is, changes included.
    pub fn collection(&self) -> &Collection {
        self.collection.as_deref().expect(OPENED_FOR_WRITE)
    }

    /// Borrows the collection and the delta's history together.
    fn parts(&mut self) -> (&mut Collection, &mut History) {
        let collection = self.collection.as_deref_mut().expect(OPENED_FOR_WRITE);
        (collection, &mut self.history)
    }

    /// How many elements there are now.
    pub fn len(&self) -> usize {
        self.collection().count(self.kind)
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Assigns the next dot, and adds it to the delta's history.
    #[inline]
    fn mint(&mut self) -> Mint {
        let keyspace = self.locked.keyspace;
        if self.kind == Kind::Stream && self.first.is_none() {
            // Skip one timestamp. Later deltas can name every dot of this delta, but not the skipped time. So a replica
            // that misses this delta sees a gap in its history.
            self.locked.tick();
        }
        let hlc = if is_injected(Bug::CellsShareADot) && self.last > Hlc(0) {
            self.last
        } else {
            self.locked.tick()
        };
        let clock = self.collection().clock();
        let mint = mint(clock, keyspace.actor(), hlc, self.extend);
        // The next dot of this write directly follows this one, so its interval can claim no unknown write.
        self.extend = true;
        self.needs_dot = false;
        self.touched = true;
        self.last = hlc;
        self.first.get_or_insert(hlc);
        if self.has_consumer {
            self.history.insert(mint.dot.actor, mint.interval());
        }
        mint
    }

    /// Lists a changed element for the delta.
    #[inline]
    fn note(&mut self, element: &[u8]) {
        if self.has_consumer {
            self.changed.push(Brief::from(element));
        }
    }

    #[inline]
    fn note_removed(&mut self, removed: &Element) {
        self.note(removed.name());
        if matches!(self.kind, Kind::Hash | Kind::SortedSet) {
            let removals = KeyRemovals::of(self.locked, self.place, self.key);
            removals.note(self.kind, removed.into(), &mut self.removals);
        }
    }

    /// Takes what was removed out of an element, if it has returned there. Only `writers` can have stranded a write.
    pub(super) fn discount(
        &mut self,
        element: &[u8],
        count: &RemovedCount,
        writers: &[ActorIndex],
    ) {
        let (kind, keyspace) = (self.kind, self.locked.keyspace);
        let before = self.collection().versions(kind, element);
        let mut versions = before.clone();
        versions.retain(|it| !(count.precedes_removal(it) && writers.contains(&it.dot.actor)));
        let has_returned = count.has_returned(&versions);
        if !has_returned && versions.len() == before.len() {
            return;
        }
        let mint = self.mint();
        self.adds_only = false;
        let count = has_returned.then_some(count);
        let (collection, history) = self.parts();
        collection.counter_writer().discount(
            (kind, element),
            versions,
            count,
            mint,
            &keyspace.actors.read(),
        );
        // The delta has the whole cell, so it must cover the versions that stay, and those that go.
        before.iter().for_each(|it| history.insert_dot(it.dot));
        self.note(element);
    }

    /// Writes a field with its value, a set member, or a member with its score. Returns true if the element is new.
    pub fn put(&mut self, element: &[u8], value: ElementValue) -> bool {
        let mint = self.mint();
        self.put_minted(element, value, mint)
    }

    /// Like `put`, with a dot that is already assigned.
    fn put_minted(&mut self, element: &[u8], value: ElementValue, mint: Mint) -> bool {
        let (kind, partition) = (self.kind, self.place.partition);
        let locked = &*self.locked;
        // On a single node, this is the floor below which no write can be concurrent. In a cluster it is empty.
        let settled = || {
            let floor = locked.watermarks().settled(partition);
            floor.as_deref().cloned().unwrap_or_default()
        };
        let note_superseded = note_superseded(self.has_consumer, &mut self.superseded);
        let collection = self.collection.as_deref_mut().expect(OPENED_FOR_WRITE);
        // `written` must line up with `changed`, so the caching stops at the first change that it lacks.
        let count = self.changed.len();
        let is_cached = self.has_consumer && count == self.written.len() && count < WRITTEN_MAX;
        let cached = is_cached.then(|| value.clone());
        // `replaced` is what the element held before. `created` keeps the fields of a small hash in insertion order.
        let (replaced, created) =
            collection.put(kind, element, value, mint, settled, note_superseded);
        // `Written` has no room for an earlier timestamp or for the state of a replaced counter, so those are not
        // cached.
        if let Some(stamp) = locked.backdated {
            collection.backdate(kind, element, stamp);
        } else if let Some(value) = cached.filter(|_| replaced != Stood::Counter) {
            let dot = mint.dot;
            self.written.push(Written {
                dot,
                created,
                value,
            });
        }
        let new = replaced == Stood::Nothing;
        self.adds_only &= new;
        self.note(element);
        new
    }

    /// Increments an element to `to`. Concurrent increments are added together. `tag` names the transaction behind the
    /// increment, so that it counts once even if two seats apply it.
    pub fn increment(&mut self, element: &[u8], to: &ElementValue, tag: Option<IntentTag>) {
        if let Some(draft) = &mut self.locked.batch.command.draft {
            let collection = self.collection.as_deref().expect(OPENED_FOR_WRITE);
            let before = collection
                .element(self.kind, element)
                .map(ElementRef::value);
            let before = before.as_ref();
            draft.mark_incremented(self.locked.database, self.key, self.kind, element, before);
        }
        let mint = self.mint();
        self.adds_only = false;
        let (kind, keyspace) = (self.kind, self.locked.keyspace);
        // A counter is a sum of *runs*, each with one actor's consecutive increments. `RunRules` says when a run may be
        // continued or folded into another. No other node can change the versions below `settled`, and the `retired`
        // actors write no more.
        let settled = self.locked.watermarks().settled(self.place.partition);
        let settled = settled.as_deref().unwrap_or(Floor::NONE);
        let retired = self.locked.watermarks().retired(self.place.partition);
        let (collection, history) = self.parts();
        let add_to_history = |dot: Dot| history.insert_dot(dot);
        let actors = keyspace.actors.read();
        let rules = RunRules {
            settled,
            retired: retired.as_deref().unwrap_or(Floor::NONE),
            split_at: keyspace.floors.split_at(),
            tags: IntentTags { new: tag },
        };
        collection.counter_writer().increment(
            (kind, element),
            to,
            mint,
            rules,
            &actors,
            add_to_history,
        );
        drop(actors);
        // A draft has the element as incremented. Listing it would also mark it as overwritten.
        if !self.locked.batch.runs_on_copies() {
            self.note(element);
        }
    }

    /// Inserts a list element at the position that `place` computes from the list and the new dot. The dot is given as
    /// its time and its actor's ID.
    pub(super) fn put_at(
        &mut self,
        value: &[u8],
        place: impl FnOnce(&Collection, (u64, u64)) -> Position,
    ) {
        let mint = self.mint();
        let actor = self.locked.actor_id(mint.dot.actor);
        let position = place(self.collection(), (mint.dot.hlc.0, actor));
        self.put_minted(&position, ElementValue::Bytes(value.into()), mint);
    }

    /// RPUSH, LPUSH: puts an element behind the last of a list, or before the first.
    #[inline]
    pub(super) fn push_at_end(&mut self, value: &[u8], is_last: bool) {
        let (mint, value) = (self.mint(), Brief::from(value));
        let dot = (mint.dot.hlc.0, self.locked.actor_id(mint.dot.actor));
        let end = self.collection().end_position(is_last);
        inject!(Bug::PlacesGoByTime, end = None);
        // The next position usually follows from the first 8 bytes of the end's. Otherwise it takes an ordinary put.
        let prefix = end.as_ref().map(|(prefix, _)| *prefix);
        let Some(next) = prefix.and_then(|prefix| position::next_to(prefix, is_last, dot)) else {
            let position = position::beside(end.as_ref().map(|(_, end)| &**end), is_last, dot);
            self.put_minted(&position, ElementValue::Bytes(value), mint);
            return;
        };
        if self.has_consumer {
            self.changed.push(next.1.clone());
        }
        self.parts().0.push_beyond(next, value, mint, is_last);
    }

    /// Removes an element, and returns its value.
    pub fn remove(&mut self, element: &[u8]) -> Option<ElementValue> {
        let (kind, gone) = (
            self.kind,
            note_superseded(self.has_consumer, &mut self.superseded),
        );
        let collection = self.collection.as_deref_mut().expect(OPENED_FOR_WRITE);
        let removed = collection.take(kind, element, gone)?;
        self.note_removed(&removed);
        if kind == Kind::Hash {
            // If a transaction puts the field again, it comes last in the insertion order.
            self.displace(element);
        }
        self.touch();
        Some(removed.into_parts().1)
    }

    /// Makes sure that the write assigns another dot before it ends, as every removal must. It changes no element.
    #[inline]
    pub fn touch(&mut self) {
        (self.adds_only, self.needs_dot, self.touched) = (false, true, true);
    }

    /// The rank of a loaded element, chosen by the random number `chance`. See [`Locked::draw`].
    #[inline]
    pub fn draw(&mut self, chance: u64) -> usize {
        let kind = self.kind;
        let mut rank = chance as usize % self.len().max(1);
        self.parts().0.draw(kind, std::slice::from_mut(&mut rank));
        rank
    }

    /// Removes and returns the element at `rank`, in score order if `scored`.
    pub(super) fn remove_rank(
        &mut self,
        rank: usize,
        scored: bool,
    ) -> Option<(Brief, ElementValue)> {
        let gone = note_superseded(self.has_consumer, &mut self.superseded);
        let collection = self.collection.as_deref_mut().expect(OPENED_FOR_WRITE);
        let removed = if scored {
            collection.take_scored(rank, gone)?
        } else {
            collection.take_at(self.kind, rank, gone)?
        };
        self.note_removed(&removed);
        self.touch();
        Some(removed.into_parts())
    }

    /// Removes the elements of a list or a stream that have these ranks among the loaded ones.
    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let (len, has_consumer, changed) = (self.len(), self.has_consumer, &mut self.changed);
        let removed = |name| changed.extend(has_consumer.then_some(name));
        let gone = note_superseded(has_consumer, &mut self.superseded);
        let collection = self.collection.as_deref_mut().expect(OPENED_FOR_WRITE);
        collection.take_range(self.kind, ranks, removed, gone);
        if self.len() < len {
            self.touch();
        }
    }

    /// Stores the collection and adds the delta to the write batch.
    fn finish(&mut self) {
        // Read this first, because the next steps can assign dots too.
        let has_put = self.first.is_some();
        if self.touched {
            // Drop the TTL of an emptied collection, or make the TTL cover this write.
            self.settle_deadline();
        }
        if is_injected(Bug::RemovalMintsNothing) && std::mem::take(&mut self.needs_dot) {
            self.last = self.last.max(self.locked.keyspace.clock.last());
        }
        if self.needs_dot {
            let mint = self.mint();
            // The dot enters only the clock.
            self.parts().0.cover(mint);
        }
        // There is none if the opening has failed.
        let Some(mut collection) = self.collection.take() else {
            return;
        };
        if !self.touched {
            let number = self.number;
            return self.space().collections.restore(number, collection);
        }
        self.superseded.sort_unstable();
        for dot in &self.superseded {
            self.history.insert_dot(*dot);
        }
        let delta = self.draft_or_encode(&collection, has_put);
        let (locked, place) = (&mut *self.locked, self.place);
        if !self.removals.is_empty() {
            KeyRemovals::of(locked, place, self.key).publish(&self.removals);
        }
        locked
            .watermarks()
            .trim_clock(place.partition, &mut collection);
        let mut write = CollectionWrite::new(locked, place, self.key, self.last, Author::ThisNode);
        write.is_noted = self.is_noted;
        locked.store_collection(write, self.number, collection, Shape::Delta(&delta));
        // The next write reuses the buffer.
        locked.batch.scratch.keep_delta(delta);
    }

    /// Returns the encoded delta. On a transaction's copy, the draft records the changes instead, and the delta is
    /// empty.
    fn draft_or_encode(&mut self, collection: &Collection, has_put: bool) -> Vec<u8> {
        let Some(draft) = &mut self.locked.batch.command.draft else {
            return self.encode_delta(collection);
        };
        if self.is_filled {
            draft.mark_filled(self.locked.database, self.key);
        }
        let elements = self.changed.iter().map(|element| &**element);
        draft.mark_written(self.locked.database, self.key, self.kind, elements, has_put);
        Vec::new()
    }
}

impl Drop for Change<'_, '_> {
    fn drop(&mut self) {
        self.finish();
    }
}

/// A callback that collects superseded dots, if a delta is needed.
#[inline]
fn note_superseded(has_consumer: bool, dots: &mut Superseded) -> impl FnMut(Dot) {
    move |dot| {
        if has_consumer {
            dots.push(dot);
        }
    }
}
