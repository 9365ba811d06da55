//! Loads more elements of a partly loaded collection.
//!
//! Commands on the loaded elements continue during the read. Their changes are newer than the tree's data, and take
//! precedence.
//!
//! `More::read` runs without a lock, and reads the *cells* (elements) that a command lacks. `More::install` adds them
//! under the partition's lock. The collection may have been evicted and loaded again in between. Each partial load
//! therefore has a random *serial* number, and a result for another serial is discarded.
//!
//! A collection lives in a slab, `Space::collections`. Its memtable entry is a *mark* that holds its slab index
//! (`number`). Its *settled* bytes are the size that the memtable's total includes, so each change adds the difference.

use std::sync::atomic::Ordering;

use super::loader::TreeReader;
use super::point_read::{in_place_of_collection, insert_entry};
use super::range_read::Part;
use crate::node::keyspace::Keyspace;
use crate::node::keyspace::partition::{Partition, Residency, Space};
use crate::node::storage::DiskEngine;
use crate::node::storage::cache::is_evictable;
use crate::node::storage::cells::{self, DecodeContext, Found};
use crate::record::collection::Lack;
use crate::record::{CodecError, Collection};
use crate::store::table::entry;
use crate::store::tree::TreeError;
use crate::types::KeyRef;
use crate::version::History;

/// Identifies the partly loaded collection that a read is for.
#[derive(Clone, Copy)]
pub(in crate::node::storage) struct PartialTarget {
    /// Distinguishes separate loads of the same key.
    serial: Option<u64>,
    /// The lifetime of the collection, which is part of its cells' names in the tree.
    generation: u64,
}

impl PartialTarget {
    pub(in crate::node::storage) fn new(collection: &Collection) -> Self {
        Self {
            serial: collection.serial(),
            generation: collection.generation(),
        }
    }
}

/// The result of reading more of a collection.
pub(in crate::node::storage) enum More {
    Part(Part),
    Whole(Box<Collection>),
    /// The tree has no collection there any more.
    Nothing,
}

impl More {
    /// Reads the cells that `lack` describes. Blocks.
    pub(in crate::node::storage) fn read(
        TreeReader { tree, name_key }: TreeReader<'_>,
        name: &[u8],
        key: &[u8],
        target: PartialTarget,
        lack: Lack,
        decoding: DecodeContext<'_>,
    ) -> Result<Self, TreeError> {
        // The real collection is behind the lock. An empty one of its generation computes the same names of cells.
        let empty = Collection::new(History::default(), target.generation, *decoding.element_key);
        if let Some(part) = Part::read(tree, name, &empty, lack, name_key)? {
            return Ok(Self::Part(part));
        }
        // `lack` asks for the whole collection.
        Ok(match cells::read(tree, name, key, decoding)? {
            Some(Found::Collection(whole)) => Self::Whole(whole),
            Some(Found::Record(_)) | None => Self::Nothing,
        })
    }

    /// Adds the cells to their collection, if it is still in memory. Fails if the tree no longer has the collection.
    pub(in crate::node::storage) fn install(
        self,
        keyspace: &Keyspace,
        space: &mut Space,
        key_ref: KeyRef<'_>,
        PartialTarget { serial, .. }: PartialTarget,
    ) -> Result<(), CodecError> {
        match self {
            Self::Nothing => return Err(CodecError::Unreadable),
            Self::Whole(whole) => {
                complete(keyspace, space, key_ref, serial, whole);
            }
            Self::Part(part) => {
                let number = partial_index(space, key_ref, serial);
                if let Some(collection) =
                    number.and_then(|number| space.collections.get_mut(number))
                {
                    let actors = keyspace.actors.read().clone();
                    if let Err(error) = part.put_into(collection, &actors) {
                        // The collection now needs a full read. That fails too, and marks the key as unreadable.
                        tracing::error!(%error, "failed to decode a collection element in the LSM tree");
                    }
                    let before = collection.settled_bytes() as isize;
                    keyspace.add_sums(collection.settle_bytes() as isize - before, 0);
                }
            }
        }
        Ok(())
    }
}

/// The slab index of the partly loaded collection, if it still has this serial number. If it was written, evicted and
/// loaded again meanwhile, the read is stale. A `serial` of `None` matches any: cache warming detects evictions by
/// itself.
fn partial_index(space: &Space, key_ref: KeyRef<'_>, serial: Option<u64>) -> Option<u32> {
    let number = space.number_of(key_ref.token, key_ref.key)?;
    let collection = space.collections.get(number)?;
    let is_same_load = serial.is_none() || collection.serial() == serial;
    (collection.is_partial() && is_same_load).then_some(number)
}

/// Adds all remaining cells to a partly loaded collection, except those that a FLUSHDB has deleted.
pub(in crate::node::storage) fn complete(
    keyspace: &Keyspace,
    space: &mut Space,
    key_ref: KeyRef<'_>,
    serial: Option<u64>,
    whole: Box<Collection>,
) {
    let KeyRef {
        database, token, ..
    } = key_ref;
    let number = partial_index(space, key_ref, serial);
    let Some(collection) = number.and_then(|number| space.collections.get_mut(number)) else {
        return;
    };
    let before = collection.settled_bytes() as isize;
    // The digest may change, so take the collection out of the Merkle tree meanwhile.
    space.hashes.leave(token, collection);
    let actors = keyspace.actors.read();
    if !collection.complete(*whole, &actors) {
        tracing::error!(
            "collection elements are missing from the LSM tree; truncating the collection's causal \
            history"
        );
    }
    // FLUSHDB leaves the LSM tree as it is. Its marker, a version vector, covers the versions that it has deleted.
    keyspace.flushed_by(database, |marker| {
        if !collection.is_above(marker) {
            collection.strip(marker, &actors);
        }
    });
    drop(actors);
    // No element is left.
    if collection.is_plain() {
        return replace_with_record(keyspace, space, key_ref, number);
    }
    space.hashes.enter(token, collection);
    keyspace.add_sums(collection.settle_bytes() as isize - before, 0);
}

/// Replaces a collection that a FLUSHDB has emptied with a plain record. The caller has removed it from the Merkle
/// tree.
fn replace_with_record(
    keyspace: &Keyspace,
    space: &mut Space,
    key_ref: KeyRef<'_>,
    number: Option<u32>,
) {
    let KeyRef { token, key, .. } = key_ref;
    let collection = number.and_then(|number| space.collections.remove(number));
    let Some((collection, mark)) = collection.zip(space.table.remove(token, key)) else {
        return;
    };
    let dirty = if mark.is(entry::DIRTY) {
        mark.bytes()
    } else {
        0
    };
    // Take the collection and its mark out of the memtable's total size and out of its dirty size.
    keyspace.add_sums(
        -((collection.settled_bytes() + mark.bytes()) as isize),
        -((collection.dirty_bytes() + dirty) as isize),
    );
    if let Some(expiry) = collection.indexed() {
        space.expiring.remove(&(expiry, token));
    }
    let left = in_place_of_collection(keyspace, space, key, &collection.into_plain());
    // The collection counted as a key. A record without a value does not.
    space.change_count(token, if left.is(entry::COUNTED) { 0 } else { -1 });
    // Add the record to the Merkle tree.
    space.hashes.toggle(token, left.record());
    insert_entry(keyspace, space, token, left);
}

impl DiskEngine {
    /// Loads a key for a caller that cannot release the partition's lock. Blocks.
    pub(in crate::node) fn read_in_place(
        &self,
        partition: &mut Partition,
        key_ref: KeyRef<'_>,
    ) -> Result<(), CodecError> {
        self.loader
            .read_in_place(&self.keyspace, partition, key_ref)
    }

    /// Replaces collections that have unreadable cells with an "unreadable" marker, once their changes are flushed.
    /// Commands on them then fail instead of waiting.
    pub(in crate::node::storage) fn evict_failed_partials(&self) {
        let mut dirty = Vec::new();
        for failed in self.loader.take_failed_partials() {
            let key_ref = failed.to_ref();
            let (database, token, key) = (key_ref.database, key_ref.token, key_ref.key);
            let mut partition = self.keyspace.lock(key_ref.partition);
            let epoch = self.flusher.epoch.load(Ordering::Acquire);
            let known = partition.look_up(key_ref);
            // Nothing is left to do if it has since been evicted, replaced or loaded in full.
            if !matches!(known, Residency::Partly(_)) {
                continue;
            }
            let found = partition.space(database);
            let found = found.and_then(|space| space.table.get(token, key));
            if !found.is_some_and(|found| is_evictable(found, epoch)) {
                dirty.push(failed);
                continue;
            }
            // The key leaves without entering the Bloom filter of cold keys, which would therefore call it absent.
            partition.drop_filter();
            let space = partition.space_mut(database);
            self.evict_key(space, token, key);
            self.loader.mark_unreadable(&self.keyspace, space, failed);
        }
        if !dirty.is_empty() {
            self.flusher.flush_soon();
            self.loader.requeue_failed_partials(dirty);
        }
    }
}
