//! Finishes a collection write: accounting and logging.
//!
//! Both local writes and merges end here. The collection returns to the memtable, the counts, sizes and expiry index
//! are updated, and the change is added to the write batch.
//!
//! A small collection is *packed* into its memtable entry. A large one is in *tree form*: it lives in the slab
//! (`slab.rs`), and its entry holds only its index there. One without elements becomes a plain record.
//!
//! `CollectionWrite::store` chooses one of three paths: `store_packed`, `store_in_place` for a tree that stays in its
//! slot, or `store_with_new_record`. Each must take the old state out of the following, and put the new state in. A
//! `Space` is one database of a partition.
//!
//! | Where | What it tracks |
//! |---|---|
//! | `space.hashes` | The Merkle tree. The tree form uses `enter` and `leave`. `toggle` adds or removes other records |
//! | `space.expiring` | The keys by expiry time. A collection remembers its own time there (`indexed`) |
//! | `space.count_write` | The number of keys. The flag `COUNTED` marks the entries that it includes |
//! | `table_bytes` | The memtable's size. A collection remembers its share (`settled_bytes`) |
//! | `dirty_bytes` | The bytes that await a flush, if the node has a commit log (`logged`) |

use smallvec::SmallVec;

use super::slab::pack;
use crate::node::keyspace::Place;
use crate::node::keyspace::eviction::victims::Use;
use crate::node::keyspace::locked::Locked;
use crate::node::keyspace::partition::{Partition, Space};
use crate::node::keyspace::write::{
    Author, KnownDigests, Write, drop_collection, is_tree, unindex,
};
use crate::node::sim_hooks::observer;
use crate::node::storage::wal::batch::{Shape, WriteBatch};
use crate::record::{self, Collection, Record};
use crate::store::table::{Content, Entry, entry};
use crate::types::{Database, Hlc, KeyRef, WallMs};

/// The parameters for storing a changed collection.
pub(in crate::node) struct CollectionWrite<'k> {
    pub(in crate::node) place: Place,
    pub(in crate::node) database: Database,
    pub(in crate::node) key: &'k [u8],
    /// The collection's slab index, if it has one.
    pub(in crate::node) number: Option<u32>,
    /// The greatest hybrid time in the change.
    pub(in crate::node) last: Hlc,
    /// The access to record for LRU or LFU eviction.
    pub(in crate::node) used: Use,
    pub(in crate::node) now: WallMs,
    /// Whether this node made the write. If so, the entry gets the flag `MINE`.
    pub(in crate::node) author: Author,
    /// The collection's expiry time.
    pub(in crate::node) deadline: Option<WallMs>,
    /// The memtable entry [needs no update](is_noted), so its lookup is skipped.
    pub(in crate::node) is_noted: bool,
}

/// The flags of a memtable entry whose collection has changed.
fn changed_state(author: Author, logged: bool) -> u8 {
    let dirty = if logged { entry::DIRTY } else { 0 };
    author.flag() | dirty | entry::COUNTED | entry::COLLECTION
}

/// Whether another local write of the collection would leave its entry unchanged. In a burst, this holds after the
/// first write.
#[inline]
pub(in crate::node) fn is_noted(found: &Entry, used: Use, logged: bool) -> bool {
    found.state() == changed_state(Author::ThisNode, logged) && used.is_noted(found)
}

impl Locked<'_> {
    /// Converts a full record with elements to a collection, and stores it.
    pub(in crate::node::keyspace) fn put_collection(
        &mut self,
        place: Place,
        key: &[u8],
        record: &Record,
        encoded: &[u8],
        last: Hlc,
        author: Author,
    ) {
        let keyspace = self.keyspace;
        // A random number tells this lifetime of the collection from earlier ones under the same key.
        let generation = self.stage.sampler.bits();
        let collection = {
            let actors = keyspace.actors.read();
            let key = *keyspace.element_key();
            Collection::from_record(record.clone(), generation, key, &actors)
        };
        observer::changing(self, place, key);
        let write = CollectionWrite::new(self, place, key, last, author);
        self.store_collection(write, None, Box::new(collection), Shape::Record(encoded));
    }

    /// Stores a changed collection. `shape` is the change, for the write batch.
    #[inline]
    pub(in crate::node) fn store_collection(
        &mut self,
        mut write: CollectionWrite<'_>,
        number: Option<u32>,
        collection: Box<Collection>,
        shape: Shape<'_>,
    ) {
        write.number = number;
        write.deadline = collection.deadline(|| self.keyspace.actors.read().clone());
        let (partition, write_batch) = self.partition_and_write_batch(write.place.partition);
        write.store(partition, write_batch, collection, shape);
        observer::changed(self, write.place, write.key);
    }
}

impl<'k> CollectionWrite<'k> {
    /// For a collection that has neither a slab index nor an expiry time, until the caller sets them.
    #[inline]
    pub(in crate::node) fn new(
        locked: &Locked<'_>,
        place: Place,
        key: &'k [u8],
        last: Hlc,
        author: Author,
    ) -> Self {
        Self {
            place,
            database: locked.database,
            key,
            number: None,
            last,
            used: locked.used,
            now: locked.now,
            author,
            deadline: None,
            is_noted: false,
        }
    }

    #[inline]
    pub(super) fn key_ref(&self) -> KeyRef<'k> {
        self.place.in_database(self.database).with_key(self.key)
    }

    /// Stores the collection, as a plain record if it has no elements, and adds the change to the write batch.
    pub(in crate::node) fn store(
        &self,
        partition: &mut Partition,
        write_batch: &mut WriteBatch,
        mut collection: Box<Collection>,
        shape: Shape<'_>,
    ) {
        let token = self.place.token;
        let space = partition.space_mut(self.database);
        // Open snapshots and search indexes must learn of a change before it happens.
        space.will_change(token, self.key);
        // The cached view of the unexpired elements is now out of date.
        collection.forget_survivors();
        space.newest = space.newest.max(self.last);
        // Clients that block on this key are listed in `invited`, and woken after the command.
        let waiting = &mut space.waiting;
        let invited = &mut write_batch.invited;
        waiting.wake_changed(self.key, &collection, self.now, invited);
        if pack(&mut collection, self.database) {
            return self.store_packed(space, write_batch, collection, shape);
        }
        // Schedule the expiry of hash fields. Only the tree form has field TTLs.
        space.field_checks.changed(token, &mut collection, self.now);
        let has_elements = !collection.is_plain();
        if has_elements && let Some(number) = self.number {
            let count_change = self.store_in_place(space, write_batch, number, collection, shape);
            space.count_write(token, count_change);
            return write_batch.add(self.key_ref(), shape, count_change, self.last);
        }
        self.store_with_new_record(space, write_batch, collection, shape);
    }

    /// Stores a collection that enters the slab or has lost its last element. Its entry needs a new record either way.
    fn store_with_new_record(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        mut collection: Box<Collection>,
        shape: Shape<'_>,
    ) {
        let token = self.place.token;
        let live = collection.has_value();
        let logged = write_batch.logged;
        let found = space.table.get(token, self.key);
        let count_change = i8::from(live) - i8::from(found.is_some_and(|f| f.is(entry::COUNTED)));
        let before = collection.settled_bytes();
        if self.number.is_some() {
            space.hashes.leave(token, &collection);
        }
        // `index` notes the new expiry time in the collection, and returns the old one, which must leave the index.
        let indexed = self.deadline.filter(|_| !collection.is_plain());
        if let Some(at) = collection.index(indexed) {
            space.expiring.remove(&(at, token));
        }
        if logged {
            let (Shape::Delta(bytes) | Shape::Record(bytes)) = shape;
            collection.add_dirty(bytes.len());
            write_batch.dirty_bytes += bytes.len() as isize;
        }
        let (encoded, deadline) = self.move_into_space(space, write_batch, collection, before);
        self.write_entry(space, write_batch, &encoded, live);
        // Insert after the old record's removal from the index, since both may have the same expiry time.
        if let Some(at) = deadline {
            space.expiring.insert((at, token));
        }
        write_batch.add(self.key_ref(), shape, count_change, self.last);
        space.count_write(token, count_change);
        if !live {
            // Queue the tombstone for garbage collection.
            space.dead.push(self.last, token);
        }
    }

    /// Puts the result of `move_into_space` into the key's entry. `live` means that the key has a value.
    fn write_entry(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        encoded: &[u8],
        live: bool,
    ) {
        let (token, logged) = (self.place.token, write_batch.logged);
        // The first byte tells a reference to the slab from a plain record.
        let collection_flag = if encoded.first() == record::collection_mark(0).first() {
            entry::COLLECTION
        } else {
            0
        };
        let counted = if live { entry::COUNTED } else { 0 };
        let dirty = if logged { entry::DIRTY } else { 0 };
        let set = self.author.flag() | dirty | counted | collection_flag;
        let fill = |bytes: &mut [u8]| bytes.copy_from_slice(encoded);
        if let Some(mut found) = space.table.get_mut(token, self.key, logged) {
            unindex(&mut space.expiring, found, token);
            // Without a slab index, the write replaces another value, which must leave the Merkle tree. With one, the
            // caller has done that.
            if self.number.is_none() && is_tree(found) {
                drop_collection(space, token, self.key, write_batch);
                // That call has borrowed all of `space`, so the entry needs another lookup.
                let again = space.table.get_mut(token, self.key, logged);
                found = again.expect("the entry stays");
            } else if self.number.is_none() {
                space.hashes.toggle(token, found.record());
            }
            let before = found.bytes() as isize;
            let was_dirty = found.is(entry::DIRTY);
            self.used.write(found);
            found.set_record(encoded.len(), fill);
            let outdated = entry::ABSENT | entry::COUNTED | entry::MINE | entry::COLLECTION;
            found.change_state(set, outdated);
            write_batch.table_bytes += found.bytes() as isize - before;
            if logged {
                let dirty_before = if was_dirty { before } else { 0 };
                write_batch.dirty_bytes += found.bytes() as isize - dirty_before;
            }
        } else {
            let mut entry = Entry::new(self.key, set, encoded.len(), fill);
            entry.set_used(self.used.first());
            write_batch.table_bytes += entry.bytes() as isize;
            if logged {
                write_batch.dirty_bytes += entry.bytes() as isize;
            }
            space.table.insert(token, entry);
        }
    }

    /// Writes a packed collection into its entry, as a string is written. Only the change enters the write batch.
    fn store_packed(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        collection: Box<Collection>,
        shape: Shape<'_>,
    ) {
        let mut record = std::mem::take(&mut write_batch.scratch.packed);
        record.clear();
        collection.encode_packed(self.deadline, &mut record);
        // Most writes compute the old Merkle digest when they open a packed record. 0 means that it is unknown.
        let old = Some(collection.hashed()).filter(|digest| *digest != 0);
        let new = space.hashes.digest(self.place.token, &collection);
        // A collection that has shrunk to the packed form first returns to its slab slot. `install` then removes it
        // from the size totals and the indexes.
        space.collections.restore(self.number, collection);
        let digests = KnownDigests { old, new };
        self.install_packed(space, write_batch, &record, digests, shape);
        write_batch.scratch.packed = record;
    }

    /// Stores a packed record, with the Merkle digests of the old and the new one if they are known.
    #[inline]
    pub(in crate::node::keyspace) fn install_packed(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        record: &[u8],
        digests: KnownDigests,
        shape: Shape<'_>,
    ) {
        let write = Write {
            place: self.place,
            database: self.database,
            key: self.key,
            live: true,
            expiry: self.deadline,
            hlc: self.last,
            used: self.used,
            author: self.author,
        };
        let content = Content::Written(record.len(), |to: &mut [u8]| to.copy_from_slice(record));
        let add = |batch: &mut WriteBatch, _: &Entry, count_change| {
            batch.add(self.key_ref(), shape, count_change, self.last);
        };
        write.install(space, write_batch, content, entry::COLLECTION, digests, add);
    }

    /// Returns the bytes for the memtable entry: a reference to the slab, or a plain record if there are no elements.
    /// Also returns the entry's deadline. `before` is the collection's previously accounted size.
    fn move_into_space(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        mut collection: Box<Collection>,
        before: usize,
    ) -> (SmallVec<[u8; 32]>, Option<WallMs>) {
        let token = self.place.token;
        if collection.is_plain() {
            write_batch.dirty_bytes -= collection.dirty_bytes() as isize;
            // If the LSM tree has elements of this collection, the GC scan must remove them.
            space.stale |= collection.is_kept();
            if let Some(number) = self.number {
                space.collections.remove(number);
            }
            write_batch.table_bytes -= before as isize;
            let (plain, mut encoded) = (collection.into_plain(), Vec::new());
            record::encode(&plain, &mut encoded);
            space.hashes.toggle(token, &encoded);
            (SmallVec::from_vec(encoded), plain.first_due())
        } else {
            write_batch.table_bytes += collection.settle_bytes() as isize - before as isize;
            space.hashes.enter(token, &mut collection);
            // A collection that already has a slab index goes through `store_in_place` instead.
            let number = space.collections.add(collection);
            let mark = record::collection_mark(number);
            (SmallVec::from_slice(&mark), self.deadline)
        }
    }

    /// The fast path of [`Self::store`], for a collection that keeps its slab index. Returns the change of the key
    /// count.
    fn store_in_place(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        number: u32,
        mut collection: Box<Collection>,
        shape: Shape<'_>,
    ) -> i8 {
        let (Shape::Delta(bytes) | Shape::Record(bytes)) = shape;
        let (token, logged) = (self.place.token, write_batch.logged);
        // `leave` removes the digest that the collection had at its last `enter`, so the pair swaps old for new.
        space.hashes.leave(token, &collection);
        space.hashes.enter(token, &mut collection);
        if collection.indexed() != self.deadline {
            if let Some(at) = collection.index(self.deadline) {
                space.expiring.remove(&(at, token));
            }
            if let Some(at) = self.deadline {
                space.expiring.insert((at, token));
            }
        }
        let before = collection.settled_bytes();
        write_batch.table_bytes += collection.settle_bytes() as isize - before as isize;
        if logged {
            collection.add_dirty(bytes.len());
            write_batch.dirty_bytes += bytes.len() as isize;
        }
        space.collections.give_back(number, collection);
        // The entry's record is only the slab index, which stays. At most its flags and its access time change.
        if self.is_noted {
            return 0;
        }
        let Some(found) = space.table.get_mut(token, self.key, logged) else {
            return 0;
        };
        let count_change = i8::from(!found.is(entry::COUNTED));
        if logged && !found.is(entry::DIRTY) {
            write_batch.dirty_bytes += found.bytes() as isize;
        }
        let set = changed_state(self.author, logged);
        self.used.write(found);
        found.change_state(set, entry::ABSENT | entry::MINE);
        count_change
    }
}
