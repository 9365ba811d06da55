//! Reads one key from the LSM tree and installs it in memory.

use std::collections::btree_map::Entry::Occupied;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use super::loader::{Extent, Loads, Name, Named, READ_ERROR_PAUSE};
use super::partial_load::{More, PartialTarget};
use crate::node::keyspace::collection::slab::pack;
use crate::node::keyspace::partition::{Known, Space};
use crate::node::keyspace::{Keyspace, Place};
use crate::node::sim_hooks::observer::{self, Change, Happened};
use crate::node::storage::cells::{self, DecodeContext, Found, LoadMeter, surviving_flushdb};
use crate::record::{self, CodecError, Collection, Record};
use crate::store::key::record_key;
use crate::store::table::{Entry, entry};
use crate::store::tree::Tree;
use crate::types::{Database, Token};
use crate::version::Floor;

/// A pending read of one key. If it is dropped before it runs, it removes its placeholder and wakes the other waiters,
/// which retry.
pub(in crate::node::storage) struct Reading {
    pub(in crate::node::storage) keyspace: Weak<Keyspace>,
    pub(in crate::node::storage) loads: Arc<Loads>,
    /// Identifies this read. Only the latest read of a key may replace its placeholder.
    pub(in crate::node::storage) number: u64,
    pub(in crate::node::storage) place: Place,
    pub(in crate::node::storage) name: Name,
    pub(in crate::node::storage) extent: Extent,
    /// This read owns no placeholder. Any placeholder for the key belongs to another read.
    pub(in crate::node::storage) ended: bool,
    /// A command waits for this key. Otherwise the read is a prefetch, and may be skipped.
    pub(super) is_required: bool,
}

impl Reading {
    /// Reads the key and installs it. Returns its size if it was cold, and otherwise 0. Blocks.
    pub(in crate::node::storage) fn read(mut self, tree: &dyn Tree, name_key: &[u8; 16]) -> usize {
        let Some(keyspace) = self.keyspace.upgrade() else {
            return 0;
        };
        let of = (self.place, self.name.database, &*self.name.key);
        let extent = std::mem::replace(&mut self.extent, Extent::Whole);
        let read = self.loads.read(&keyspace, (tree, name_key), of, extent);
        if matches!(read, Read::FailedPartial) {
            std::thread::sleep(READ_ERROR_PAUSE);
            return 0;
        }
        self.finish(&keyspace, read)
    }

    /// The key's name in the LSM tree.
    pub(super) fn tree_key(&self, name_key: &[u8; 16]) -> Vec<u8> {
        let place = (self.place.partition, self.name.database, self.place.token);
        record_key(place, &self.name.key, name_key)
    }

    /// Like [`Self::read`], with the record from a scan that began after this read had its placeholder.
    pub(super) fn install_scanned(self, record: Vec<u8>) -> usize {
        let Some(keyspace) = self.keyspace.upgrade() else {
            return 0;
        };
        keyspace.sums.cold_reads.fetch_add(1, Relaxed);
        self.finish(&keyspace, Read::Key(Some(Found::Record(record))))
    }

    /// Installs the result. A simulated machine does that after a delay.
    fn finish(self, keyspace: &Arc<Keyspace>, read: Read) -> usize {
        #[cfg(feature = "simulation")]
        if self.loads.is_simulated.load(Relaxed) {
            let keyspace = Arc::clone(keyspace);
            crate::node::storage::simulated::run_later(Box::new(move || {
                self.install(&keyspace, read);
            }));
            return 0;
        }
        self.install(keyspace, read)
    }

    fn install(mut self, keyspace: &Keyspace, read: Read) -> usize {
        let of @ (place, database, key) = (self.place, self.name.database, &*self.name.key);
        let mut partition = keyspace.lock(place.partition);
        let space = partition.space_mut(database);
        let was_here = std::mem::replace(&mut self.ended, true);
        if was_here || self.take_placeholder(space) {
            // The error can be ignored, because each waiter checks the key again.
            let _ = read.put(keyspace, space, of);
            observer::tell(|| Happened::To(database, key.into(), Change::Merged));
        }
        match partition.look(database, place.token, key) {
            Known::Here(found) if !was_here => found.bytes(),
            Known::Partly(collection) if !was_here => collection.settled_bytes(),
            Known::Absent => {
                let keys = partition.keys();
                if partition.cold.note_miss(keys) {
                    self.loads.scans.lock().push_back(place.partition);
                }
                0
            }
            _ => 0,
        }
    }

    /// Removes this read's placeholder. Returns false if it is already gone.
    fn take_placeholder(&self, space: &mut Space) -> bool {
        let waiting = self.loads.waiting.lock();
        let latest = waiting.get(&self.name);
        latest.is_some_and(|latest| latest.reading == self.number)
            && take_placeholder(space, self.place.token, &self.name.key)
    }
}

/// The result of a read from the tree.
pub(in crate::node::storage) enum Read {
    /// The value of a cold key, if the tree has one.
    Key(Option<Found>),
    /// Reading a cold key failed, or memory has no room for it.
    Unreadable,
    /// More cells of a partly loaded collection.
    More(PartialTarget, More),
    /// Reading more cells failed.
    FailedPartial,
}

impl Loads {
    /// Reads from the tree, and records any read error. Blocks.
    pub(in crate::node::storage) fn read(
        &self,
        keyspace: &Keyspace,
        (tree, name_key): (&dyn Tree, &[u8; 16]),
        (place, database, key): Named<'_>,
        extent: Extent,
    ) -> Read {
        let refuse = || {
            let at = keyspace.use_clock.load(Relaxed);
            self.unreadable
                .lock()
                .push_back((at, place, database, key.to_vec()));
            Read::Unreadable
        };
        let ceiling = self.ceiling_bytes.load(Relaxed) as i64;
        if ceiling > 0
            && database != Database::INTERNAL
            && keyspace.sums.table_bytes.load(Relaxed) > ceiling
            && !matches!(extent, Extent::More(..))
        {
            return refuse();
        }
        let name = record_key((place.partition, database, place.token), key, name_key);
        let actors = keyspace.actors.read().clone();
        let decoding = DecodeContext {
            element_key: keyspace.element_key(),
            actors: &actors,
        };
        let read = match extent {
            Extent::More(coming, lack) => {
                let read = More::read((tree, name_key), (&name, key), coming, lack, decoding);
                return read.map_or_else(
                    |error| {
                        tracing::error!(%error, "failed to read collection elements from the LSM tree");
                        self.flawed.lock().push((place, database, key.to_vec()));
                        Read::FailedPartial
                    },
                    |more| Read::More(coming, more),
                );
            }
            Extent::Cells(wanted, serial) => {
                let marker = keyspace.flushed_by(database, Floor::clone);
                let of = (name.as_slice(), key);
                cells::read_some(tree, of, (&wanted, name_key), (&marker, serial), decoding)
            }
            Extent::Whole => cells::read(tree, &name, key, decoding),
        };
        keyspace.sums.cold_reads.fetch_add(1, Relaxed);
        read.map_or_else(
            |error| {
                tracing::error!(%error, "failed to read a key from the LSM tree; commands on it are refused");
                let is_damage = !LoadMeter::has_caused(&error);
                keyspace.sums.unreadable.fetch_add(is_damage.into(), Relaxed);
                refuse()
            },
            Read::Key,
        )
    }
}

impl Read {
    /// Installs the result in the memtable. Fails if a partly loaded collection gained nothing from the read.
    pub(in crate::node::storage) fn put(
        self,
        keyspace: &Keyspace,
        space: &mut Space,
        (place, database, key): Named<'_>,
    ) -> Result<(), CodecError> {
        let at = (database, place.token);
        let entry = match self {
            Self::FailedPartial => return Err(CodecError::Unreadable),
            Self::More(coming, more) => return more.put(keyspace, space, at, (key, coming)),
            Self::Unreadable => unreadable(key),
            Self::Key(found) => {
                if install_found(keyspace, space, at, key, found) {
                    return Ok(());
                }
                let mut marker = Entry::marker(key, entry::ABSENT);
                marker.set_used(keyspace.use_now().first());
                marker
            }
        };
        keyspace.add_sums(entry.bytes() as isize, 0);
        space.table.insert(place.token, entry);
        Ok(())
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        if !self.ended
            && let Some(keyspace) = self.keyspace.upgrade()
        {
            let mut partition = keyspace.lock(self.place.partition);
            self.take_placeholder(partition.space_mut(self.name.database));
        }
        let waiting = match self.loads.waiting.lock().entry(self.name.clone()) {
            Occupied(latest) if latest.get().reading == self.number => latest.remove(),
            _ => return,
        };
        for waiter in waiting.waiters {
            // The waiter may be gone.
            let _ = waiter.send(());
        }
    }
}

/// Removes a key's placeholder. Returns false if FLUSHALL or a synchronous load has already removed it.
pub(super) fn take_placeholder(space: &mut Space, token: Token, key: &[u8]) -> bool {
    let found = space.table.get(token, key);
    let pinned = found.is_some_and(|found| found.is(entry::LOADING));
    pinned && space.table.remove(token, key).is_some()
}

/// The marker entry for a key whose read failed.
pub(in crate::node::storage) fn unreadable(key: &[u8]) -> Entry {
    let record = record::UNREADABLE;
    Entry::new(key, 0, record.len(), |to| to.copy_from_slice(record))
}

/// Installs the value read for a cold key. Returns false if there is none, or a FLUSHDB has deleted it.
pub(super) fn install_found(
    keyspace: &Keyspace,
    space: &mut Space,
    (database, token): (Database, Token),
    key: &[u8],
    found: Option<Found>,
) -> bool {
    let entry = match found {
        Some(Found::Record(bytes)) => surviving_flushdb(keyspace, database, &bytes)
            .map(|left| cold_entry(keyspace, key, &left)),
        Some(Found::Collection(mut collection)) => keyspace.flushed_by(database, |marker| {
            if !collection.is_above(marker) {
                collection.strip(marker, &keyspace.actors.read());
            }
            if pack(&mut collection, database) {
                return Some(cold_packed(keyspace, key, &collection));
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

/// Inserts an entry whose key is not in the memtable.
pub(in crate::node::storage) fn enter(
    keyspace: &Keyspace,
    space: &mut Space,
    token: Token,
    entry: Entry,
) {
    keyspace.add_sums(entry.bytes() as isize, 0);
    crate::node::storage::cache::index_expiry(space, token, &entry);
    space.table.insert(token, entry);
}

/// The entry for the record that remains after a FLUSHDB has emptied a collection. It is dirty, so that it replaces the
/// header in the tree.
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

/// A clean entry that holds a loaded collection in packed form.
fn cold_packed(keyspace: &Keyspace, key: &[u8], collection: &Collection) -> Entry {
    let mut record = Vec::with_capacity(256);
    let deadline = collection.deadline(|| keyspace.actors.read().clone());
    collection.encode_packed(deadline, &mut record);
    let cells = if collection.is_kept() {
        entry::HAS_CELLS
    } else {
        0
    };
    let state = entry::COUNTED | entry::COLLECTION | cells;
    let mut entry = Entry::new(key, state, record.len(), |to| to.copy_from_slice(&record));
    entry.set_used(keyspace.use_now().first());
    entry
}

/// Stores a loaded collection, and returns a clean entry that refers to it.
fn cold_collection(
    keyspace: &Keyspace,
    space: &mut Space,
    (token, key): (Token, &[u8]),
    mut collection: Box<Collection>,
) -> Entry {
    let deadline = collection.deadline(|| keyspace.actors.read().clone());
    collection.index(deadline);
    if let Some(at) = deadline {
        space.expiring.insert((at, token));
    }
    keyspace.add_sums(collection.settle_bytes() as isize, 0);
    space.hashes.met(token, &mut collection);
    space.field_checks.loaded(token, &mut collection);
    let mark = record::collection_mark(space.collections.add(collection));
    let state = entry::COUNTED | entry::COLLECTION;
    let mut entry = Entry::new(key, state, mark.len(), |to| to.copy_from_slice(&mark));
    entry.set_used(keyspace.use_now().first());
    entry
}

/// A clean entry for a loaded record.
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
