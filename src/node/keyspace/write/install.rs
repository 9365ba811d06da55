//! Installs a record in the memtable and the write batch, and updates counts, sizes and the expiry index.

use crate::node::keyspace::Place;
use crate::node::keyspace::collection::slab::Collections;
use crate::node::keyspace::eviction::victims::Use;
use crate::node::keyspace::expiry::index::Deadlines;
use crate::node::keyspace::large_values::AHEAD_BYTES;
use crate::node::keyspace::lazy_free::{free, free_collection, is_long};
use crate::node::keyspace::partition::{Partition, Space};
use crate::node::repair::anti_entropy::Hashes;
use crate::node::storage::wal::batch::WriteBatch;
use crate::record::collection::packed_deadline;
use crate::record::{self, Peek, Simple};
use crate::store::table::entry::Splice;
use crate::store::table::{Content, Entry, entry};
use crate::types::{Database, Hlc, Token, WallMs};

/// The source of an entry's new record.
pub(in crate::node) trait NewRecord {
    fn replace_in(self, entry: &mut Entry);

    fn into_entry(self, key: &[u8], state: u8) -> Entry;
}

impl<F: FnOnce(&mut [u8])> NewRecord for Content<F> {
    #[inline]
    fn replace_in(self, entry: &mut Entry) {
        // Keep a large old value to free it in the background.
        let long = entry.shared().filter(|old| is_long(old)).cloned();
        entry.hold(self);
        if let Some(long) = long {
            free(long);
        }
    }

    #[inline]
    fn into_entry(self, key: &[u8], state: u8) -> Entry {
        Entry::holding(key, state, self)
    }
}

impl NewRecord for Splice<'_> {
    fn replace_in(self, entry: &mut Entry) {
        entry.splice(&self);
    }

    fn into_entry(self, _: &[u8], _: u8) -> Entry {
        unreachable!("a splice is made from the key's record, under the same lock")
    }
}

/// The parameters for storing one record.
pub(in crate::node) struct Write<'k> {
    pub(in crate::node) place: Place,
    pub(in crate::node) database: Database,
    pub(in crate::node) key: &'k [u8],
    /// Some version has a value, expired or not, so the key is included in the key count.
    pub(in crate::node) live: bool,
    /// When the key's last version expires.
    pub(in crate::node) expiry: Option<WallMs>,
    pub(in crate::node) hlc: Hlc,
    pub(in crate::node) used: Use,
    /// This node has written the key, and has not dropped it since.
    pub(in crate::node) mine: bool,
}

impl Write<'_> {
    #[inline]
    pub(in crate::node) fn apply(
        &self,
        partition: &mut Partition,
        write_batch: &mut WriteBatch,
        content: impl NewRecord,
    ) {
        let space = partition.space_mut(self.database);
        self.install(
            space,
            write_batch,
            (content, 0),
            [None; 2],
            |write_batch, entry, change| {
                self.add_to_batch(write_batch, entry, change);
            },
        );
    }

    /// Puts the record into the memtable, and sets the extra entry flags in `state`. `note` adds the write to the
    /// batch, and gets the change in the key count (-1, 0 or 1). The caller passes the Merkle digests of the old and
    /// the new record if it knows them.
    #[inline]
    pub(in crate::node::keyspace) fn install(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        (content, state): (impl NewRecord, u8),
        [old_digest, new_digest]: [Option<u64>; 2],
        note: impl FnOnce(&mut WriteBatch, &Entry, i8),
    ) {
        let token = self.place.token;
        space.will_change(token, self.key);
        space.newest = space.newest.max(self.hlc);
        let counted = if self.live { entry::COUNTED } else { 0 };
        let mine = if self.mine { entry::MINE } else { 0 };
        let set = state | mine | if write_batch.logged { entry::DIRTY } else { 0 } | counted;
        let mut change = i8::from(self.live);
        // A search of the expiry index misses the CPU cache, so an unchanged deadline avoids it.
        let mut keeps_expiry = false;
        if let Some(found) = space.table.get_mut(token, self.key, write_batch.logged) {
            let before = found.bytes();
            change -= i8::from(found.is(entry::COUNTED));
            keeps_expiry = self.live
                && found.is(entry::COUNTED)
                && self.expiry.is_some()
                && self.expiry == record::simple_expiry(found.record());
            if !keeps_expiry {
                unindex(&mut space.expiring, found, token);
            }
            let was_dirty = found.is(entry::DIRTY);
            if is_tree(found) {
                let beside = (
                    &mut space.collections,
                    &mut space.expiring,
                    &mut space.hashes,
                );
                drop_collection(beside, &mut space.stale, (found, token), write_batch);
                space
                    .waiting
                    .removed(self.key, self.hlc.wall(), &mut write_batch.invited);
            } else {
                space.hashes.toggle_known(token, found.record(), old_digest);
            }
            self.used.write(found);
            content.replace_in(found);
            space.hashes.toggle_known(token, found.record(), new_digest);
            let clear = entry::COUNTED | entry::MINE | entry::COLLECTION;
            found.change_state(set, entry::ABSENT | clear & !set);
            write_batch.table_bytes += found.bytes() as isize - before as isize;
            if write_batch.logged {
                let dirty_before = if was_dirty { before } else { 0 };
                write_batch.dirty_bytes += found.bytes() as isize - dirty_before as isize;
            }
            note(write_batch, found, change);
        } else {
            let mut entry = content.into_entry(self.key, set);
            entry.set_used(self.used.first());
            space.hashes.toggle_known(token, entry.record(), new_digest);
            write_batch.table_bytes += entry.bytes() as isize;
            if write_batch.logged {
                write_batch.dirty_bytes += entry.bytes() as isize;
            }
            note(write_batch, &entry, change);
            space.table.insert(token, entry);
        }
        self.index(space, change, keeps_expiry);
    }

    /// Adds the entry's full record to the write batch.
    #[inline]
    fn add_to_batch(&self, write_batch: &mut WriteBatch, entry: &Entry, change: i8) {
        let key_ref = self.place.in_database(self.database).with_key(self.key);
        match entry.shared().filter(|it| it.len() > AHEAD_BYTES) {
            Some(record) => write_batch.add_shared(key_ref, record, change, self.hlc),
            None => write_batch.add_record(key_ref, entry.record(), change, self.hlc),
        }
    }

    /// Updates the key count, the expiry index and the queue of tombstones.
    #[inline]
    fn index(&self, space: &mut Space, change: i8, keeps_expiry: bool) {
        let token = self.place.token;
        space.count_write(token, change);
        if let Some(at) = self.expiry.filter(|_| self.live && !keeps_expiry) {
            space.expiring.insert((at, token));
        }
        if !self.live {
            space.dead.push(self.hlc, token);
        }
    }
}

/// Whether an entry refers to a tree-form collection: one that is stored in the slab, and not packed into the entry.
#[inline]
pub(in crate::node) fn is_tree(found: &Entry) -> bool {
    found.is(entry::COLLECTION) && !matches!(record::peek(found.record()), Ok(Peek::Packed))
}

/// Removes the tree-form collection of an entry that is being overwritten.
#[cold]
pub(in crate::node) fn drop_collection(
    (collections, expiring, hashes): (&mut Collections, &mut Deadlines, &mut Hashes),
    stale: &mut bool,
    (found, token): (&Entry, Token),
    write_batch: &mut WriteBatch,
) {
    if let Ok(Peek::Collection(number)) = record::peek(found.record())
        && let Some(gone) = collections.remove(number)
    {
        hashes.leave(token, &gone);
        write_batch.table_bytes -= gone.settled_bytes() as isize;
        write_batch.dirty_bytes -= gone.dirty_bytes() as isize;
        *stale |= gone.is_kept();
        if let Some(at) = gone.indexed() {
            expiring.remove(&(at, token));
        }
        free_collection(gone);
    }
}

/// Takes a record's deadline out of the index before the record changes.
#[inline]
pub(in crate::node) fn unindex(expiring: &mut Deadlines, entry: &Entry, token: Token) {
    if !expiring.is_empty()
        && entry.is(entry::COUNTED)
        && record::bare_dot(entry.record()).is_none()
    {
        remove_deadline(expiring, entry, token);
    }
}

fn remove_deadline(expiring: &mut Deadlines, entry: &Entry, token: Token) {
    match record::peek(entry.record()) {
        Ok(Peek::Simple(Simple {
            expiry: Some(at), ..
        })) => {
            expiring.remove(&(at, token));
        }
        Ok(Peek::Packed) => {
            if let Some(at) = packed_deadline(entry.record()) {
                expiring.remove(&(at, token));
            }
        }
        Ok(Peek::General) => {
            let expiry = match record::plain(entry.record()) {
                Ok(Some(plain)) => plain.version.expiry,
                _ => record::decode(entry.record())
                    .ok()
                    .and_then(|it| it.last_expiry()),
            };
            if let Some(at) = expiry {
                expiring.remove(&(at, token));
            }
        }
        _ => {}
    }
}
