//! Loads more elements of a partly loaded collection.
//!
//! Commands on the loaded elements continue during the read. Their changes are newer than the tree's data, and take
//! precedence.

use std::sync::atomic::Ordering;

use super::loader::Named;
use super::point_read::{enter, in_place_of_collection};
use super::range_read::Part;
use crate::node::keyspace::Keyspace;
use crate::node::keyspace::partition::{Known, Partition, Space};
use crate::node::storage::DiskEngine;
use crate::node::storage::cache::is_evictable;
use crate::node::storage::cells::{self, DecodeContext, Found};
use crate::record::collection::Lack;
use crate::record::{CodecError, Collection};
use crate::store::table::entry;
use crate::store::tree::{Tree, TreeError};
use crate::types::{Database, Token};
use crate::version::History;

/// Identifies the partly loaded collection that a read is for.
#[derive(Clone, Copy)]
pub(in crate::node::storage) struct PartialTarget {
    /// Distinguishes separate loads of the same key.
    serial: Option<u64>,
    generation: u64,
}

impl PartialTarget {
    pub(in crate::node::storage) fn of(collection: &Collection) -> Self {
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
        (tree, name_key): (&dyn Tree, &[u8; 16]),
        (name, key): (&[u8], &[u8]),
        coming: PartialTarget,
        lack: Lack,
        decoding: DecodeContext<'_>,
    ) -> Result<Self, TreeError> {
        let named = Collection::new(History::default(), coming.generation, *decoding.element_key);
        if let Some(part) = Part::read(tree, (name, &named), lack, name_key)? {
            return Ok(Self::Part(part));
        }
        Ok(match cells::read(tree, name, key, decoding)? {
            Some(Found::Collection(whole)) => Self::Whole(whole),
            Some(Found::Record(_)) | None => Self::Nothing,
        })
    }

    /// Adds the cells to their collection, if it is still in memory. Fails if the tree no longer has the collection.
    pub(in crate::node::storage) fn put(
        self,
        keyspace: &Keyspace,
        space: &mut Space,
        (database, token): (Database, Token),
        (key, PartialTarget { serial, .. }): (&[u8], PartialTarget),
    ) -> Result<(), CodecError> {
        match self {
            Self::Nothing => return Err(CodecError::Unreadable),
            Self::Whole(whole) => {
                complete(keyspace, space, (database, token), (key, serial), whole);
            }
            Self::Part(part) => {
                let number = same(space, (token, key), serial);
                if let Some(collection) = number.and_then(|at| space.collections.get_mut(at)) {
                    let actors = keyspace.actors.read().clone();
                    if let Err(error) = part.put_into(collection, &actors) {
                        // The full read that follows fails too, and refuses the key.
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
/// loaded again meanwhile, the read is stale. A `serial` of `None` matches any.
fn same(space: &Space, (token, key): (Token, &[u8]), serial: Option<u64>) -> Option<u32> {
    let number = space.number_of(token, key)?;
    let collection = space.collections.get(number)?;
    let is_it = serial.is_none() || collection.serial() == serial;
    (collection.is_partial() && is_it).then_some(number)
}

/// Adds all remaining cells to a partly loaded collection, except those that a FLUSHDB has deleted.
pub(in crate::node::storage) fn complete(
    keyspace: &Keyspace,
    space: &mut Space,
    (database, token): (Database, Token),
    (key, serial): (&[u8], Option<u64>),
    whole: Box<Collection>,
) {
    let number = same(space, (token, key), serial);
    let Some(collection) = number.and_then(|number| space.collections.get_mut(number)) else {
        return;
    };
    let before = collection.settled_bytes() as isize;
    space.hashes.leave(token, collection);
    let actors = keyspace.actors.read();
    if !collection.complete(*whole, &actors) {
        tracing::error!(
            "collection elements are missing from the LSM tree; truncating the collection's causal \
            history"
        );
    }
    keyspace.flushed_by(database, |marker| {
        if !collection.is_above(marker) {
            collection.strip(marker, &actors);
        }
    });
    drop(actors);
    if collection.is_plain() {
        return end(keyspace, space, (token, key), number);
    }
    space.hashes.enter(token, collection);
    keyspace.add_sums(collection.settle_bytes() as isize - before, 0);
}

/// Replaces a collection that a FLUSHDB has emptied with a plain record. The caller has removed it from the Merkle
/// tree.
fn end(keyspace: &Keyspace, space: &mut Space, (token, key): (Token, &[u8]), number: Option<u32>) {
    let collection = number.and_then(|number| space.collections.remove(number));
    let Some((collection, mark)) = collection.zip(space.table.remove(token, key)) else {
        return;
    };
    let dirty = if mark.is(entry::DIRTY) {
        mark.bytes()
    } else {
        0
    };
    keyspace.add_sums(
        -((collection.settled_bytes() + mark.bytes()) as isize),
        -((collection.dirty_bytes() + dirty) as isize),
    );
    if let Some(at) = collection.indexed() {
        space.expiring.remove(&(at, token));
    }
    let left = in_place_of_collection(keyspace, space, key, &collection.into_plain());
    space.keys = space
        .keys
        .saturating_sub(u64::from(!left.is(entry::COUNTED)));
    space.hashes.toggle(token, left.record());
    enter(keyspace, space, token, left);
}

impl DiskEngine {
    /// Loads a key for a caller that cannot release the partition's lock. Blocks.
    pub(in crate::node) fn read_in_place(
        &self,
        partition: &mut Partition,
        of: Named<'_>,
    ) -> Result<(), CodecError> {
        self.loader.read_in_place(&self.keyspace, partition, of)
    }

    /// Replaces collections that have unreadable cells with an "unreadable" marker, once their changes are flushed.
    /// Commands on them then fail instead of waiting.
    pub(in crate::node::storage) fn refuse_unreadable(&self) {
        let mut dirty = Vec::new();
        for flawed in self.loader.take_unreadable() {
            let (place, database, key) = &flawed;
            let mut partition = self.keyspace.lock(place.partition);
            let epoch = self.applier.epoch.load(Ordering::Acquire);
            let known = partition.look(*database, place.token, key);
            if !matches!(known, Known::Partly(_)) {
                continue;
            }
            let found = partition.space(*database);
            let found = found.and_then(|space| space.table.get(place.token, key));
            if !found.is_some_and(|found| is_evictable(found, epoch)) {
                dirty.push(flawed);
                continue;
            }
            partition.drop_filter();
            let space = partition.space_mut(*database);
            self.evict_key(space, place.token, key);
            self.loader.refuse(&self.keyspace, space, flawed);
        }
        if !dirty.is_empty() {
            self.applier.drain_soon();
            self.loader.requeue_unreadable(dirty);
        }
    }
}
