//! Installs a record in the memtable. Every write or merge of a string or a packed collection ends here.
//!
//! [`Write::install`] keeps all of these consistent, under the partition's lock:
//!
//! 1. Open backups and search indexes learn of the change first, while the old record is still there.
//! 2. The old record leaves the expiry index and the Merkle tree. If it was a large collection, that is freed.
//! 3. The new record enters the memtable, dirty if there is a log, and the Merkle tree.
//! 4. The write batch gets the changes of size, and the entry for the log and the replicas.
//! 5. The key count, WATCH, the expiry index and the queue of tombstones are updated.
//!
//! `collection/finish.rs` does the same for a collection in tree form.

use crate::node::keyspace::Place;
use crate::node::keyspace::eviction::victims::Use;
use crate::node::keyspace::expiry::index::Deadlines;
use crate::node::keyspace::large_values::AHEAD_BYTES;
use crate::node::keyspace::lazy_free::{free, free_collection, is_long};
use crate::node::keyspace::partition::{Partition, Space};
use crate::node::storage::wal::batch::WriteBatch;
use crate::record::collection::packed_deadline;
use crate::record::{self, Peek};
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

/// Who has written a key while this node has held it. It decides how much history the next local write may claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum Author {
    /// As far as the entry shows, only other nodes. This node may have written the key earlier, and dropped it.
    Others,
    /// This node has written the key, and has not dropped it since. Others may have written it too.
    ThisNode,
}

impl Author {
    /// The author of a key with this memtable entry, or without one.
    #[inline]
    pub(in crate::node) fn of(found: Option<&Entry>) -> Self {
        match found {
            Some(found) if found.is(entry::MINE) => Self::ThisNode,
            _ => Self::Others,
        }
    }

    /// The entry's flag that stores it.
    #[inline]
    pub(in crate::node) fn flag(self) -> u8 {
        u8::from(self == Self::ThisNode) * entry::MINE
    }
}

/// The Merkle digests of the replaced record and the new one, if the caller has them. The others are computed.
#[derive(Clone, Copy, Default)]
pub(in crate::node) struct KnownDigests {
    pub(in crate::node) old: Option<u64>,
    pub(in crate::node) new: Option<u64>,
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
    /// The latest time in the record. A FLUSHDB marker at or above it covers the whole write.
    pub(in crate::node) hlc: Hlc,
    /// The access time, for eviction.
    pub(in crate::node) used: Use,
    pub(in crate::node) author: Author,
}

impl Write<'_> {
    /// Installs a string or a tombstone, and adds the full record to the write batch.
    #[inline]
    pub(in crate::node) fn apply(
        &self,
        partition: &mut Partition,
        write_batch: &mut WriteBatch,
        content: impl NewRecord,
    ) {
        let space = partition.space_mut(self.database);
        let add = |batch: &mut WriteBatch, entry: &Entry, by| self.add_to_batch(batch, entry, by);
        self.install(space, write_batch, content, 0, KnownDigests::default(), add);
    }

    /// Puts the record into the memtable. `add_to_batch` gets the new entry and the change in the key count (-1, 0 or
    /// 1).
    #[inline]
    pub(in crate::node::keyspace) fn install(
        &self,
        space: &mut Space,
        write_batch: &mut WriteBatch,
        content: impl NewRecord,
        extra_flags: u8,
        digests: KnownDigests,
        add_to_batch: impl FnOnce(&mut WriteBatch, &Entry, i8),
    ) {
        let token = self.place.token;
        let KnownDigests { old, new } = digests;
        space.will_change(token, self.key);
        space.newest = space.newest.max(self.hlc);
        let counted = if self.live { entry::COUNTED } else { 0 };
        let dirty = if write_batch.logged { entry::DIRTY } else { 0 };
        let set = extra_flags | self.author.flag() | dirty | counted;
        let mut change = i8::from(self.live);
        // A search of the expiry index misses the CPU cache, so an unchanged deadline avoids it.
        let mut keeps_expiry = false;
        if let Some(mut found) = space.table.get_mut(token, self.key, write_batch.logged) {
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
                let woken = &mut write_batch.invited;
                space.waiting.wake_removed(self.key, self.hlc.wall(), woken);
                drop_collection(space, token, self.key, write_batch);
                let again = space.table.get_mut(token, self.key, write_batch.logged);
                found = again.expect("the entry stays");
            } else {
                space.hashes.toggle_known(token, found.record(), old);
            }
            self.used.write(found);
            content.replace_in(found);
            space.hashes.toggle_known(token, found.record(), new);
            let clear = entry::COUNTED | entry::MINE | entry::COLLECTION;
            found.change_state(set, entry::ABSENT | clear & !set);
            write_batch.table_bytes += found.bytes() as isize - before as isize;
            if write_batch.logged {
                let dirty_before = if was_dirty { before } else { 0 };
                write_batch.dirty_bytes += found.bytes() as isize - dirty_before as isize;
            }
            add_to_batch(write_batch, found, change);
        } else {
            let mut entry = content.into_entry(self.key, set);
            entry.set_used(self.used.first());
            space.hashes.toggle_known(token, entry.record(), new);
            write_batch.table_bytes += entry.bytes() as isize;
            if write_batch.logged {
                write_batch.dirty_bytes += entry.bytes() as isize;
            }
            add_to_batch(write_batch, &entry, change);
            space.table.insert(token, entry);
        }
        self.update_indexes(space, change, keeps_expiry);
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
    fn update_indexes(&self, space: &mut Space, change: i8, keeps_expiry: bool) {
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

/// Removes a key's tree-form collection. Its entry stays, and the caller must overwrite it.
#[cold]
pub(in crate::node) fn drop_collection(
    space: &mut Space,
    token: Token,
    key: &[u8],
    write_batch: &mut WriteBatch,
) {
    let number = space.number_of(token, key);
    if let Some(gone) = number.and_then(|it| space.collections.remove(it)) {
        space.hashes.leave(token, &gone);
        write_batch.table_bytes -= gone.settled_bytes() as isize;
        write_batch.dirty_bytes -= gone.dirty_bytes() as isize;
        space.stale |= gone.is_kept();
        if let Some(at) = gone.indexed() {
            space.expiring.remove(&(at, token));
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
    let bytes = entry.record();
    let expiry = match record::peek(bytes) {
        Ok(Peek::Simple(simple)) => simple.expiry,
        Ok(Peek::Packed) => packed_deadline(bytes),
        Ok(Peek::General) => match record::plain(bytes) {
            Ok(Some(plain)) => plain.version.expiry,
            _ => record::decode(bytes).ok().and_then(|it| it.last_expiry()),
        },
        // A tree-form collection has its deadline in the slab.
        Ok(Peek::Collection(_)) | Err(_) => None,
    };
    if let Some(at) = expiry {
        expiring.remove(&(at, token));
    }
}
