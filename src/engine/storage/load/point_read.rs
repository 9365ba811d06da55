//! Reads one key from the LSM tree and installs it in memory.
//!
//! The loader has put a *placeholder* into the memtable, so the key cannot change during these steps:
//!
//! 1. `Loads::read` reads the tree without a lock.
//! 2. `PendingRead::install` locks the partition, and replaces the placeholder by a record, a collection, or a marker
//!    for an absent or unreadable key. If the placeholder is gone, the result may be stale and is discarded.
//! 3. Dropping the `PendingRead` wakes the waiting commands.
//!
//! A read of more *cells* (elements) of a partly loaded collection has no placeholder: see `partial_load`.
//!
//! FLUSHDB does not touch the tree. It leaves a version vector, its *marker*, and step 2 drops what that covers.

use std::collections::btree_map::Entry::Occupied;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use super::loader::{Extent, Loads, READ_ERROR_PAUSE, TreeReader};
use super::partial_load::{More, PartialTarget};
use super::readers::Readers;
use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::collection::slab::pack;
use crate::engine::keyspace::partition::{Residency, Space};
use crate::engine::sim_hooks::observer;
use crate::engine::storage::cells;
use crate::engine::storage::cells::{DecodeContext, Found, surviving_flushdb};
use crate::record::{self, CodecError, Collection, Record};
use crate::store::key::record_key;
use crate::store::table::{Entry, entry};
use crate::store::tree::TreeError;
use crate::types::{Database, KeyRef, OwnedKey, Token};
use crate::version::Floor;

/// A pending read of one key. If it is dropped before it runs, it removes its placeholder and wakes the other waiters,
/// which retry.
pub(in crate::engine::storage) struct PendingRead {
    pub(super) keyspace: Weak<Keyspace>,
    pub(super) loads: Arc<Loads>,
    /// Identifies this read. Only the latest read of a key may replace its placeholder.
    pub(super) number: u64,
    pub(super) target: OwnedKey,
    pub(super) extent: Extent,
    /// This read has inserted a placeholder, and has yet to remove it. Otherwise any placeholder for the key belongs to
    /// another read.
    pub(super) has_placeholder: bool,
    /// A command waits for this key. Otherwise the read is a prefetch, and may be skipped.
    pub(super) is_required: bool,
}

impl PendingRead {
    /// Reads the key and installs it. Returns its size if it was cold, and otherwise 0. Blocks.
    pub(super) fn run(mut self, reader: TreeReader<'_>, readers: &Readers) -> usize {
        let Some(keyspace) = self.keyspace.upgrade() else {
            return 0;
        };
        // A field cannot be moved out of a type with `Drop`. The substitute is never read.
        let extent = std::mem::replace(&mut self.extent, Extent::Whole);
        let key_ref = self.target.to_ref();
        // Only the read is measured, because a wait for the partition says nothing about the disk.
        let (result, sample) =
            readers.measure(|| self.loads.read(&keyspace, reader, key_ref, extent));
        if matches!(result, ReadResult::FailedPartial) {
            // The waiters retry as soon as they are woken, so slow them down.
            std::thread::sleep(READ_ERROR_PAUSE);
            return 0;
        }
        let bytes = self.finish(&keyspace, result);
        if let Some(waited) = sample {
            readers.record(waited, bytes);
        }
        bytes
    }

    /// Like [`Self::run`], with the record from a scan that began after this read had its placeholder.
    pub(super) fn install_scanned(self, record: Vec<u8>) -> usize {
        let Some(keyspace) = self.keyspace.upgrade() else {
            return 0;
        };
        keyspace.sums.cold_reads.fetch_add(1, Relaxed);
        self.finish(&keyspace, ReadResult::Key(Some(Found::Record(record))))
    }

    /// Installs the result. A simulated machine does that after a delay.
    fn finish(self, keyspace: &Arc<Keyspace>, result: ReadResult) -> usize {
        #[cfg(feature = "simulation")]
        if self.loads.is_simulated.load(Relaxed) {
            // The record's size is known only after the delay, so the key's stands in for it.
            let (keyspace, bytes) = (Arc::clone(keyspace), self.target.to_ref().key.len());
            let install = Box::new(move || _ = self.install(&keyspace, result));
            crate::engine::storage::simulated::run_later(install, std::time::Duration::ZERO);
            return bytes;
        }
        self.install(keyspace, result)
    }

    /// Step 2. Returns the key's size if it was cold, and otherwise 0.
    fn install(mut self, keyspace: &Keyspace, result: ReadResult) -> usize {
        let key_ref = self.target.to_ref();
        let KeyRef { database, key, .. } = key_ref;
        let mut partition = keyspace.lock(key_ref.partition);
        let space = partition.space_mut(database);
        let was_cold = std::mem::take(&mut self.has_placeholder);
        // A cold key's result is current if its placeholder is still there. `More::install` checks its own result.
        if !was_cold || self.take_placeholder(space) {
            // The error can be ignored, because each waiter checks the key again.
            let _ = result.install(keyspace, space, key_ref);
            // This only informs the simulator.
            observer::loaded(database, key);
        }
        match partition.look_up(key_ref) {
            Residency::Here(found) if was_cold => found.bytes(),
            Residency::Partly(collection) if was_cold => collection.accounted.bytes,
            Residency::Absent => {
                // The read was wasted. After enough of those, a scan rebuilds the Bloom filter of cold keys.
                let keys = partition.keys();
                if partition.cold.note_miss(keys) {
                    self.loads.scans.lock().push_back(key_ref.partition);
                }
                0
            }
            _ => 0,
        }
    }

    /// Removes this read's placeholder. Returns false if it is already gone.
    fn take_placeholder(&self, space: &mut Space) -> bool {
        let waiting = self.loads.waiting.lock();
        let latest = waiting.get(&self.target);
        latest.is_some_and(|latest| latest.read_number == self.number)
            && take_placeholder(space, self.target.token, &self.target.key)
    }
}

/// The result of a read from the tree.
pub(in crate::engine::storage) enum ReadResult {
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
    pub(in crate::engine::storage) fn read(
        &self,
        keyspace: &Keyspace,
        reader: TreeReader<'_>,
        key_ref: KeyRef<'_>,
        extent: Extent,
    ) -> ReadResult {
        let TreeReader { tree, name_key } = reader;
        let KeyRef { database, key, .. } = key_ref;
        let refuse = || {
            self.record_unreadable(keyspace, key_ref.into());
            ReadResult::Unreadable
        };
        // While one command has suspended eviction, there is a ceiling (not 0) at which its keys have filled the
        // memory. Clients' cold keys are then refused. The node's own keys and partly loaded collections are exempt.
        let ceiling = self.ceiling_bytes.load(Relaxed) as i64;
        let is_full = ceiling > 0 && keyspace.sums.table_bytes.load(Relaxed) > ceiling;
        let is_exempt = database == Database::INTERNAL || matches!(extent, Extent::More(..));
        if is_full && !is_exempt {
            return refuse();
        }
        let name = record_key(key_ref, name_key);
        let actors = keyspace.actors.read().clone();
        let decoding = DecodeContext {
            element_key: keyspace.element_key(),
            actors: &actors,
        };
        let read = match extent {
            Extent::More(target, lack) => {
                return match More::read(reader, &name, key, target, lack, decoding) {
                    Ok(more) => ReadResult::More(target, more),
                    Err(error) => {
                        tracing::error!(%error, "failed to read collection elements from the LSM tree");
                        // The cache thread marks the key as unreadable, once its changes are flushed.
                        self.failed_partials.lock().push(key_ref.into());
                        ReadResult::FailedPartial
                    }
                };
            }
            Extent::Cells(wanted, serial) => {
                let marker = keyspace.flushed_by(database, Floor::clone);
                cells::read_some(reader, &name, key, &wanted, &marker, serial, decoding)
            }
            Extent::Whole => cells::read(tree, &name, key, decoding),
        };
        keyspace.sums.cold_reads.fetch_add(1, Relaxed);
        match read {
            Ok(found) => ReadResult::Key(found),
            Err(error) => {
                tracing::error!(%error, "failed to read a key from the LSM tree; commands on it are refused");
                // A lack of memory does not count as damage to the disk.
                if error != TreeError::NoMemory {
                    keyspace.sums.unreadable.fetch_add(1, Relaxed);
                }
                refuse()
            }
        }
    }
}

impl ReadResult {
    /// Installs the result in the memtable. Fails if a partly loaded collection gained nothing from the read.
    pub(in crate::engine::storage) fn install(
        self,
        keyspace: &Keyspace,
        space: &mut Space,
        key_ref: KeyRef<'_>,
    ) -> Result<(), CodecError> {
        let key = key_ref.key;
        let entry = match self {
            Self::FailedPartial => return Err(CodecError::Unreadable),
            Self::More(target, more) => return more.install(keyspace, space, key_ref, target),
            Self::Unreadable => unreadable_marker(key),
            Self::Key(found) => {
                if install_found(keyspace, space, key_ref, found) {
                    return Ok(());
                }
                // A marker without a record keeps the waiters from reading the tree again.
                new_entry(keyspace, key, entry::ABSENT, &[])
            }
        };
        keyspace.add_sums(space.load(key_ref.token, entry));
        Ok(())
    }
}

impl Drop for PendingRead {
    fn drop(&mut self) {
        if self.has_placeholder
            && let Some(keyspace) = self.keyspace.upgrade()
        {
            let mut partition = keyspace.lock(self.target.partition);
            self.take_placeholder(partition.space_mut(self.target.database));
        }
        let waiting = match self.loads.waiting.lock().entry(self.target.clone()) {
            Occupied(latest) if latest.get().read_number == self.number => latest.remove(),
            // A later read has taken over the waiters.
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
pub(in crate::engine::storage) fn unreadable_marker(key: &[u8]) -> Entry {
    let record = record::UNREADABLE;
    Entry::new(key, 0, record.len(), |to| to.copy_from_slice(record))
}

/// Installs the value read for a cold key. Returns false if there is none, or a FLUSHDB has deleted it.
pub(super) fn install_found(
    keyspace: &Keyspace,
    space: &mut Space,
    key_ref: KeyRef<'_>,
    found: Option<Found>,
) -> bool {
    let (database, token, key) = (key_ref.database, key_ref.token, key_ref.key);
    let entry = match found {
        Some(Found::Record(bytes)) => surviving_flushdb(keyspace, database, &bytes)
            .map(|left| cold_entry(keyspace, key, &left)),
        Some(Found::Collection(mut collection)) => keyspace.flushed_by(database, |marker| {
            if !collection.live_dots().is_above(marker) {
                collection.merger().strip(marker, &keyspace.actors.read());
            }
            // A small collection is packed into its entry.
            if pack(&mut collection, database) {
                return Some(cold_packed(keyspace, key, &collection));
            }
            // A large one is stored beside the memtable.
            if !collection.is_plain() {
                return Some(cold_collection(keyspace, space, token, key, collection));
            }
            // No element is left. The key is absent if the marker covers the rest of its record too.
            let left = collection.into_plain().unflushed(marker)?;
            Some(in_place_of_collection(keyspace, space, key, &left))
        }),
        None => None,
    };
    let Some(entry) = entry else {
        return false;
    };
    keyspace.add_sums(space.load(token, entry));
    true
}

/// The entry for the record that remains after a FLUSHDB has emptied a collection. It is dirty, so that it replaces the
/// header in the tree.
pub(super) fn in_place_of_collection(
    keyspace: &Keyspace,
    space: &mut Space,
    key: &[u8],
    left: &Record,
) -> Entry {
    // The sweep must delete the collection's cells from the tree.
    space.stale = true;
    let mut encoded = Vec::new();
    record::encode(left, &mut encoded);
    let mut entry = cold_entry(keyspace, key, &encoded);
    entry.change_state(entry::DIRTY, 0);
    entry
}

/// A clean entry that holds a loaded collection in packed form.
fn cold_packed(keyspace: &Keyspace, key: &[u8], collection: &Collection) -> Entry {
    let mut record = Vec::with_capacity(256);
    let deadline = collection.deadline(|| keyspace.actors.read().clone());
    collection.encode_packed(deadline, &mut record);
    // Note if the tree has separate cells for it. They become garbage once the packed form is flushed.
    let cells = if collection.is_kept() {
        entry::HAS_CELLS
    } else {
        0
    };
    let state = entry::COUNTED | entry::COLLECTION | cells;
    new_entry(keyspace, key, state, &record)
}

/// Stores a loaded collection, and returns a clean entry that refers to it.
fn cold_collection(
    keyspace: &Keyspace,
    space: &mut Space,
    token: Token,
    key: &[u8],
    collection: Box<Collection>,
) -> Entry {
    let deadline = collection.deadline(|| keyspace.actors.read().clone());
    let (mark, sizes) = space.load_tree(token, collection, deadline);
    keyspace.add_sums(sizes);
    let state = entry::COUNTED | entry::COLLECTION;
    new_entry(keyspace, key, state, &mark)
}

/// An entry that counts as just used.
fn new_entry(keyspace: &Keyspace, key: &[u8], state: u8, bytes: &[u8]) -> Entry {
    let mut entry = Entry::new(key, state, bytes.len(), |to| to.copy_from_slice(bytes));
    entry.set_used(keyspace.use_now().first());
    entry
}

/// A clean entry for a loaded record. It is `COUNTED` as a key unless it is a tombstone.
pub(super) fn cold_entry(keyspace: &Keyspace, key: &[u8], bytes: &[u8]) -> Entry {
    let counted = match record::peek(bytes) {
        Ok(record::Peek::Simple(simple)) => simple.value.is_some(),
        _ => record::decode(bytes).is_ok_and(|decoded| decoded.has_value()),
    };
    let state = if counted { entry::COUNTED } else { 0 };
    new_entry(keyspace, key, state, bytes)
}
