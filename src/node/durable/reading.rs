//! One read of a key from the tree, and its place in the table afterwards.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use super::cells::{self, Found, Makings, unflushed};
use super::loader::{Extent, FLAWED_PAUSE, Loads};
use super::more;
use crate::node::keyspace::{Keyspace, Place};
use crate::node::partition::Space;
use crate::record::{self, Collection, Record};
use crate::store::key::append_record_key;
use crate::store::table::{Entry, entry};
use crate::store::tree::Tree;
use crate::types::{Database, Token};
use crate::version::Floor;

/// A key that is to be read. Whoever asked may go before a reader has taken the job: then the placeholder
/// goes with it, and others who wait look for themselves.
pub(super) struct Reading {
    pub(super) keyspace: Weak<Keyspace>,
    pub(super) loads: Arc<Loads>,
    pub(super) place: Place,
    pub(super) database: Database,
    pub(super) key: Vec<u8>,
    pub(super) extent: Extent,
    /// There is no placeholder, or none any more: one that stands there by now is another's.
    pub(super) ended: bool,
}

impl Reading {
    pub(super) fn read(mut self, tree: &dyn Tree, name_key: &[u8; 16]) {
        let Some(keyspace) = self.keyspace.upgrade() else {
            return;
        };
        let (place, database) = (self.place, self.database);
        let extent = std::mem::replace(&mut self.extent, Extent::Whole);
        if let Extent::More(serial, head, wanted) = extent {
            let of = (place, database, self.key.as_slice());
            let read = more::read_more(&keyspace, tree, name_key, of, (serial, *head), wanted);
            if let Err(error) = read {
                tracing::error!(%error, "cells of a collection could not be read from the tree");
                let flawed = (place, database, self.key.clone());
                self.loads.flawed.lock().push(flawed);
                std::thread::sleep(FLAWED_PAUSE);
            }
            return;
        }
        let mut name = Vec::new();
        let named = (place.partition, database, place.token);
        append_record_key(&mut name, named, &self.key, name_key);
        let actors = keyspace.actors.lock().clone();
        let makings = Makings {
            element_key: keyspace.element_key(),
            actors: &actors,
        };
        let read = match &extent {
            Extent::Cells(wanted, serial) => {
                let flushed = keyspace.flushed.load();
                let marker = flushed.get(usize::from(database.0));
                let since = (marker.unwrap_or(Floor::NONE), *serial);
                let of = (name.as_slice(), self.key.as_slice());
                cells::read_some(tree, of, (wanted, name_key), since, makings)
            }
            Extent::Whole | Extent::More(..) => cells::read(tree, &name, &self.key, makings),
        };
        if let Err(error) = &read {
            tracing::error!(%error, "a key could not be read from the tree: what concerns it is refused");
            keyspace.sums.unreadable.fetch_add(1, Relaxed);
            let at = keyspace.use_clock.load(Relaxed);
            let unreadable = &mut *self.loads.unreadable.lock();
            unreadable.push_back((at, place, database, self.key.clone()));
        }
        install(&keyspace, place, database, &self.key, read);
        self.ended = true;
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        if !self.ended
            && let Some(keyspace) = self.keyspace.upgrade()
        {
            let mut partition = keyspace.lock(self.place.partition);
            take_placeholder(
                partition.space_mut(self.database),
                self.place.token,
                &self.key,
            );
        }
        let waiter = (self.database, std::mem::take(&mut self.key));
        let waiters = self.loads.waiting.lock().remove(&waiter);
        for waiter in waiters.unwrap_or_default() {
            // Whoever waited may have gone.
            let _ = waiter.send(());
        }
    }
}

/// False: FLUSHALL took it away.
fn take_placeholder(space: &mut Space, token: Token, key: &[u8]) -> bool {
    let found = space.table.get(token, key);
    let pinned = found.is_some_and(|found| found.is(entry::LOADING));
    pinned && space.table.remove(token, key).is_some()
}

/// Puts what the tree had in the place of the placeholder.
fn install(
    keyspace: &Keyspace,
    place: Place,
    database: Database,
    key: &[u8],
    read: Result<Option<Found>, crate::store::tree::TreeError>,
) {
    keyspace.sums.cold_reads.fetch_add(1, Relaxed);
    let mut partition = keyspace.lock(place.partition);
    let space = partition.space_mut(database);
    if !take_placeholder(space, place.token, key) {
        return;
    }
    let entry = if let Ok(read) = read {
        if install_found(keyspace, space, (database, place.token), key, read) {
            return;
        }
        Entry::marker(key, entry::ABSENT)
    } else {
        unreadable(key)
    };
    keyspace.add_sums(entry.bytes() as isize, 0);
    space.table.insert(place.token, entry);
}

/// Stands for a key that the disk does not give.
pub(super) fn unreadable(key: &[u8]) -> Entry {
    let record = record::UNREADABLE;
    Entry::new(key, 0, record.len(), |to| to.copy_from_slice(record))
}

/// Puts into the table what the tree had for a key that is not in it. False: nothing that lives.
pub(super) fn install_found(
    keyspace: &Keyspace,
    space: &mut Space,
    (database, token): (Database, Token),
    key: &[u8],
    found: Option<Found>,
) -> bool {
    let entry = match found {
        Some(Found::Record(bytes)) => {
            unflushed(keyspace, database, &bytes).map(|left| cold_entry(keyspace, key, &left))
        }
        Some(Found::Collection(mut collection)) => keyspace.flushed_by(database, |marker| {
            if !marker.is_empty() {
                collection.strip(marker, &keyspace.actors.lock());
            }
            if !collection.is_plain() {
                return Some(cold_collection(keyspace, space, (token, key), collection));
            }
            let left = collection.into_plain().unflushed(marker)?;
            Some(in_place_of_collection(keyspace, space, key, &left))
        }),
        None => None,
    };
    let Some(entry) = entry else {
        return false;
    };
    enter(keyspace, space, token, entry);
    true
}

/// Puts an entry into a table that has none of its key.
pub(super) fn enter(keyspace: &Keyspace, space: &mut Space, token: Token, entry: Entry) {
    keyspace.add_sums(entry.bytes() as isize, 0);
    super::cache::index_expiry(space, token, &entry);
    space.table.insert(token, entry);
}

/// An entry over what a flush has left of a collection that has no element any more. It is dirty: the tree is to
/// have it instead of the head.
pub(super) fn in_place_of_collection(
    keyspace: &Keyspace,
    space: &mut Space,
    key: &[u8],
    left: &Record,
) -> Entry {
    space.stale = true;
    let mut encoded = Vec::new();
    record::encode(left, &mut encoded);
    let mut entry = cold_entry(keyspace, key, &encoded);
    entry.change_state(entry::DIRTY, 0);
    keyspace.add_sums(0, entry.bytes() as isize);
    entry
}

/// A clean entry that stands for a collection of the tree.
fn cold_collection(
    keyspace: &Keyspace,
    space: &mut Space,
    (token, key): (Token, &[u8]),
    mut collection: Box<Collection>,
) -> Entry {
    let deadline = collection.deadline(|| keyspace.actors.lock().clone());
    collection.index(deadline);
    if let Some(at) = deadline {
        space.expiring.insert((at, token));
    }
    keyspace.add_sums(collection.settle_bytes() as isize, 0);
    space.hashes.met(token, &mut collection);
    let mark = record::collection_mark(space.collections.add(collection));
    let state = entry::COUNTED | entry::COLLECTION;
    let mut entry = Entry::new(key, state, mark.len(), |to| to.copy_from_slice(&mark));
    entry.set_used(keyspace.use_now().first());
    entry
}

/// A clean entry over a record of the tree.
pub(super) fn cold_entry(keyspace: &Keyspace, key: &[u8], bytes: &[u8]) -> Entry {
    let counted = match record::peek(bytes) {
        Ok(record::Peek::Simple(simple)) => simple.value.is_some(),
        _ => record::decode(bytes).is_ok_and(|decoded| decoded.has_value()),
    };
    let state = if counted { entry::COUNTED } else { 0 };
    let mut entry = Entry::new(key, state, bytes.len(), |to| to.copy_from_slice(bytes));
    entry.set_used(keyspace.use_now().first());
    entry
}
