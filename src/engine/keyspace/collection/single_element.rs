//! Fast paths for the most common writes of one element: a put into a short packed collection, and a push onto a
//! list in tree form.
//!
//! Each assigns the same dot and emits the same delta as a [`Change`](super::write::Change) would. It applies only to a
//! key without a TTL that this node has written before. Otherwise it changes nothing, and the command opens a `Change`.
//!
//! The test `the_fast_paths_store_and_log_what_a_change_does` compares the two.
//!
//! A *packed* collection is one record in its memtable entry. One in *tree form* lives in the slab (`slab.rs`). Its
//! *clock* is its causal history, with intervals of time for each actor. Both paths only *extend* this node's interval
//! to the new dot. That is safe if the node has held the key since its last write, which the flag `MINE` says.

use super::finish::{CollectionWrite, is_noted};
use crate::datatypes::position;
use crate::engine::keyspace::locked::Locked;
use crate::engine::keyspace::partition::KnownDigests;
use crate::engine::keyspace::write::Author;
use crate::engine::sim_hooks::observer;
use crate::engine::storage::wal::batch::Shape;
use crate::record::collection::{Brief, LocalPut, PutEffect, PutElement};
use crate::record::{self, Kind, Peek};
use crate::store::table::entry;
use crate::types::Hlc;
use crate::types::injected::{Bug, is_injected};
use crate::version::mint;

impl Locked<'_> {
    /// Begins a write that extends this node's interval. `None`: it needs the general path.
    #[inline]
    fn begin_single<'k>(&mut self, key: &'k [u8]) -> Option<CollectionWrite<'k>> {
        if is_injected(Bug::ClockBeforeCells) || is_injected(Bug::PlacesGoByTime) {
            return None;
        }
        // A transaction's run on copies, its dry run, and a write with an earlier timestamp all need a `Change`.
        let is_tentative = self.batch.runs_on_copies() || self.batch.command.captured.is_some();
        if is_tentative || self.backdated.is_some() {
            return None;
        }
        let place = self.locks.place(key);
        observer::changing(self, place, key);
        // The caller replaces the time 0 once it has a dot, and checks the flag `MINE`.
        let write = CollectionWrite::new(self, place, key, Hlc(0), Author::ThisNode);
        self.may_extend(place, key, write.author).then_some(write)
    }

    /// Writes a hash field, or a member of a set or sorted set. `None`: nothing was written.
    pub fn put_element(
        &mut self,
        key: &[u8],
        kind: Kind,
        name: &[u8],
        value: &[u8],
    ) -> Option<PutEffect> {
        let mut write = self.begin_single(key)?;
        let (place, token) = (write.place, write.place.token);
        let put = LocalPut {
            kind,
            name,
            value,
            actor: self.keyspace.actor(),
            element_key: self.keyspace.element_key(),
        };
        let (partition, write_batch, tick) = self.partition_batch_and_clock(place.partition);
        let space = partition.space_mut(write.database);
        space.will_change(token, key);
        // This path wakes no blocked client.
        if space.waiting.has_waiters(key) {
            return None;
        }
        // The entry is queued for a flush already, or `install_packed` does that.
        let slot = space.in_place(token, key)?;
        let found = slot.entry();
        if !found.is(entry::MINE) {
            return None;
        }
        write_batch.scratch.packed.clear();
        // This assigns the dot and builds the new record in the buffer. It declines a record that it cannot patch.
        let applied = put.apply(found.record(), tick, &mut write_batch.scratch.packed)?;
        // The buffer holds the new record. The delta follows it, if the log or a replica needs one.
        let mut buffer = std::mem::take(&mut write_batch.scratch.packed);
        let length = buffer.len();
        if write_batch.has_consumer() {
            let (put, interval) = (applied.put, applied.interval);
            put.encode_delta(kind, interval, applied.replaced, &mut buffer);
        }
        let (record, delta) = buffer.split_at(length);
        write.last = applied.interval.to;
        // In a burst, no flag and no size changes. It is then enough to swap the record, here and in the Merkle tree.
        if is_noted(found, write.used, write_batch.logged) && slot.try_swap(record, write.last) {
            let new_keys = 0;
            write_batch.add(write.key_ref(), Shape::Delta(delta), new_keys, write.last);
        } else {
            let digests = KnownDigests::default();
            write.install_packed(space, write_batch, record, digests, Shape::Delta(delta));
        }
        write_batch.scratch.packed = buffer;
        observer::changed(self, place, key);
        Some(applied.effect)
    }

    /// Pushes a value behind the last element of a list, or before the first. Returns the new length. `None`: nothing
    /// was written.
    pub fn push_element(&mut self, key: &[u8], value: &[u8], is_last: bool) -> Option<usize> {
        let mut write = self.begin_single(key)?;
        let (keyspace, place) = (self.keyspace, write.place);
        let actor = keyspace.actor();
        let origin = self.actor_id(actor);
        let (partition, write_batch, tick) = self.partition_batch_and_clock(place.partition);
        let space = partition.space_mut(write.database);
        space.will_change(place.token, key);
        let found = space.table.get(place.token, key)?;
        let Ok(Peek::Collection(number)) = record::peek(found.record()) else {
            return None;
        };
        let list = space.collections.get(number)?;
        // The general path handles a TTL or a concurrent string (`single`), a clock to trim, and another type.
        if !found.is(entry::MINE)
            || !list.single().is_empty()
            || list.has_long_clock()
            || list.shown_kind(write.now, || keyspace.actors.read().clone()) != Some(Kind::List)
        {
            return None;
        }
        // An element is named by its *position*, which sorts it and ends in its dot. `next_to` derives the new one from
        // the first 8 bytes of the end's, if it can. It returns those bytes as a number, and the full position.
        let (end, _) = list.end_position(is_last)?;
        let may_extend = true;
        let mint = mint(list.clock(), actor, tick(), may_extend);
        let next = position::next_to(end, is_last, (mint.dot.hlc.0, origin))?;
        write.is_noted = is_noted(found, write.used, write_batch.logged);
        (write.number, write.last) = (Some(number), mint.dot.hlc);
        // Nothing may return early once the list has left the slab. `store` puts it back.
        let mut list = space.collections.lend(number)?;
        let mut delta = write_batch.scratch.take_delta();
        if write_batch.has_consumer() {
            let put = PutElement::new(&next.1, mint.dot, value);
            put.encode_delta(Kind::List, mint.interval(), None, &mut delta);
        }
        list.push_beyond(next, Brief::from(value), mint, is_last);
        let length = list.count(Kind::List);
        write.store(partition, write_batch, list, Shape::Delta(&delta));
        write_batch.scratch.keep_delta(delta);
        observer::changed(self, place, key);
        Some(length)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::engine::ListView;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::record::Collection;
    use crate::record::collection::ElementValue;
    use crate::types::{Actor, WallMs};

    /// A command on the key `k`, or an event between two commands.
    #[derive(Clone, Copy, Debug)]
    enum Step {
        Write { name: u8, value: u8 },
        Remove { name: u8 },
        Expire(Option<u64>),
        Wait { ms: u64 },
        Restart,
    }

    fn any_step() -> impl Strategy<Value = Step> {
        prop_oneof![
            60 => (0..12_u8, 0..40_u8).prop_map(|(name, value)| Step::Write { name, value }),
            3 => (0..12_u8).prop_map(|name| Step::Remove { name }),
            1 => Just(Step::Expire(Some(500))),
            3 => Just(Step::Expire(None)),
            6 => (0..12_u32).prop_map(|bits| Step::Wait { ms: 1 << bits }),
            1 => Just(Step::Restart),
        ]
    }

    /// Returns whether a fast path has made the write.
    fn write(locked: &mut Locked<'_>, kind: Kind, name: u8, value: u8, is_fast: bool) -> bool {
        let (is_last, name) = (name.is_multiple_of(2), &[b'm', name]);
        let bytes = vec![
            b'a' + value % 2;
            if value == 39 {
                65
            } else {
                usize::from(value % 3)
            }
        ];
        let value = match kind {
            Kind::Set => ElementValue::none(),
            Kind::SortedSet => ElementValue::Score([0.0, 0.0, -2.0, 1.5][usize::from(value % 4)]),
            _ => ElementValue::Bytes(bytes[..].into()),
        };
        let is_done = is_fast
            && if kind == Kind::List {
                let length = locked.list(b"k").unwrap().map_or(0, ListView::len);
                let pushed = locked.push_element(b"k", &bytes, is_last);
                pushed.inspect(|it| assert_eq!(*it, length + 1)).is_some()
            } else {
                let collection = locked.collection(b"k", kind).unwrap();
                let expected = match collection.and_then(|it| it.element(kind, name)) {
                    Some(old) if old.value() == value => PutEffect::Same,
                    Some(_) => PutEffect::Changed,
                    None => PutEffect::Added,
                };
                let effect = value.with_bytes(|it| locked.put_element(b"k", kind, name, it));
                effect.inspect(|it| assert_eq!(*it, expected)).is_some()
            };
        if !is_done {
            let mut change = locked.change(b"k", kind).unwrap();
            match kind {
                Kind::List => change.push_at_end(&bytes, is_last),
                _ => drop(change.put(name, value)),
            }
        }
        is_done
    }

    fn take_step(fixture: &mut Fixture, kind: Kind, step: Step, is_fast: bool) -> bool {
        let now = fixture.now;
        match step {
            Step::Write { name, value } => {
                return fixture.run(|locked| write(locked, kind, name, value, is_fast));
            }
            Step::Remove { name } => fixture.run(|locked| {
                locked.change(b"k", kind).unwrap().remove(&[b'm', name]);
            }),
            Step::Expire(ms) => fixture.run(|locked| {
                let at = ms.map(|ms| WallMs(now.0 + ms));
                locked.set_expiry(b"k", at).unwrap();
            }),
            Step::Wait { ms } => fixture.now.0 += ms,
            Step::Restart => {
                let actor = fixture.keyspace.actors.intern(Actor(now.0));
                fixture.keyspace.begin_incarnation(actor);
            }
        }
        false
    }

    /// The names in the order that clients see. A packed collection stores them in that order.
    fn listed(collection: &Collection, kind: Kind) -> Vec<Vec<u8>> {
        let ranks = 0..collection.count(kind);
        match kind {
            Kind::Hash => collection.fields().map(|it| it.0.to_vec()).collect(),
            Kind::Set => collection.members(ranks).map(<[u8]>::to_vec).collect(),
            Kind::SortedSet => collection.ranked(ranks).map(|it| it.0.to_vec()).collect(),
            _ => Vec::new(),
        }
    }

    /// Takes the steps with and without the fast paths, and returns how often those have applied.
    fn compare(kind: Kind, steps: &[Step]) -> usize {
        let [mut fast, mut general] = [(); 2].map(|()| Fixture::new(1, true));
        // The list is a tree, and its positions are far from a change of their length.
        for fixture in [&mut fast, &mut general]
            .into_iter()
            .filter(|_| kind == Kind::List)
        {
            for name in 0..200 {
                fixture.run(|locked| write(locked, kind, name, 0, false));
            }
        }
        let state = |fixture: &mut Fixture| {
            let stored = fixture.run(|locked| {
                let place = locked.locks.place(b"k");
                let collection = locked.collection_at(place, b"k");
                let digest = collection.as_ref().map(|it| it.digest(&[Actor(1); 99]));
                let names = collection.map(|it| listed(&it, kind));
                let space = locked.space(place.partition);
                let flags = space.and_then(|it| Some(it.table.get(place.token, b"k")?.state()));
                (locked.record(b"k"), digest, names, flags)
            });
            fixture.bytes();
            let log = std::mem::take(&mut fixture.write_batch.log);
            (stored, log, fixture.count(), fixture.write_batch.writes)
        };
        let mut applied = 0;
        for step in steps {
            applied += usize::from(take_step(&mut fast, kind, *step, true));
            take_step(&mut general, kind, *step, false);
            assert_eq!(state(&mut fast), state(&mut general), "{kind:?} {step:?}");
        }
        applied
    }

    const KINDS: [Kind; 4] = [Kind::Hash, Kind::Set, Kind::SortedSet, Kind::List];

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn the_fast_paths_store_and_log_what_a_change_does(
            steps in prop::collection::vec(any_step(), 20..80),
        ) {
            for kind in KINDS {
                compare(kind, &steps);
            }
        }
    }

    #[test]
    fn repeated_writes_take_the_fast_paths_with_and_without_a_stored_digest() {
        for kind in KINDS {
            for names in [1, 12] {
                let names = (0..names).cycle().take(3 * usize::from(names));
                let steps: Vec<_> = names.map(|name| Step::Write { name, value: 0 }).collect();
                // The general path creates the key, and its digest.
                let general = if kind == Kind::List {
                    0
                } else {
                    1 + usize::from(steps.len() > 3)
                };
                assert_eq!(compare(kind, &steps), steps.len() - general, "{kind:?}");
            }
        }
    }

    #[test]
    fn a_key_of_another_type_is_left_to_the_general_path() {
        let mut fixture = Fixture::new(1, true);
        fixture.run(|locked| {
            write(locked, Kind::Set, 0, 0, false);
            assert_eq!(locked.put_element(b"k", Kind::Hash, b"m\0", b""), None);
            (0..200).for_each(|name| assert!(!write(locked, Kind::Set, name, 0, false)));
            assert_eq!(locked.push_element(b"k", b"v", true), None);
        });
    }
}
