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
//! A small collection is *packed* into its memtable entry. A large one is in *tree form*: it lives in the slab
//! `Space::collections`, and its entry only refers to it. `collection/finish.rs` takes the same steps for those.
//!
//! A `Space` holds one database's keys in one partition, and a *token* is a key's hash. A Merkle leaf is an XOR of
//! digests, so the same *toggle* adds a record and removes it. An entry has these flags:
//!
//! | Flag | Meaning |
//! |---|---|
//! | `COUNTED` | The key count includes it |
//! | `DIRTY` | It is not yet flushed to the LSM tree |
//! | `MINE` | Its `Author` is this node |
//! | `COLLECTION` | It holds or refers to a collection |
//! | `ABSENT` | It only says that the key is missing |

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

/// The source of an entry's new record: a full `Content`, or a `Splice` that edits the old record in place.
pub(in crate::node) trait NewRecord {
    /// Overwrites the record of an existing entry.
    fn replace_in(self, entry: &mut Entry);

    /// Creates the entry of a key that has none, with the flags `state`.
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
    /// When active expiry must look at the key.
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
        let (no_flags, unknown) = (0, KnownDigests::default());
        self.install(space, write_batch, content, no_flags, unknown, add);
    }

    /// Puts the record into the memtable. `add_to_batch` gets the new entry and the change in the key count (-1, 0 or
    /// 1). `extra_flags` are set on the entry, besides the flags that follow from `self`.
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
        let flags = extra_flags | self.author.flag() | dirty | counted;
        let mut count_change = i8::from(self.live);
        // An unchanged expiry time stays in the index, because a search of that index misses the CPU cache.
        let mut keeps_expiry = false;
        // With a commit log (`logged`), this lookup also tells the next flush to visit the entry.
        if let Some(mut found) = space.table.get_mut(token, self.key, write_batch.logged) {
            // Take the old record out of the count, the expiry index and the Merkle tree (`hashes`).
            let old_bytes = found.bytes();
            count_change -= i8::from(found.is(entry::COUNTED));
            keeps_expiry = self.live
                && found.is(entry::COUNTED)
                && self.expiry.is_some()
                && self.expiry == record::simple_expiry(found.record());
            if !keeps_expiry {
                unindex(&mut space.expiring, found, token);
            }
            let was_dirty = found.is(entry::DIRTY);
            if is_tree(found) {
                // Clients may be blocked on the collection that this record replaces.
                let woken = &mut write_batch.invited;
                space.waiting.wake_removed(self.key, self.hlc.wall(), woken);
                drop_collection(space, token, self.key, write_batch);
                // `drop_collection` has borrowed the whole space, so the entry must be looked up again.
                let again = space.table.get_mut(token, self.key, write_batch.logged);
                found = again.expect("the entry stays");
            } else {
                space.hashes.toggle_known(token, found.record(), old);
            }
            // Note the access for eviction, and put the new record in.
            self.used.write(found);
            content.replace_in(found);
            space.hashes.toggle_known(token, found.record(), new);
            // Set the new flags, and clear those that only described the old record.
            let of_old_record = entry::COUNTED | entry::MINE | entry::COLLECTION;
            found.change_state(flags, entry::ABSENT | (of_old_record & !flags));
            write_batch.table_bytes += found.bytes() as isize - old_bytes as isize;
            if write_batch.logged {
                let dirty_before = if was_dirty { old_bytes } else { 0 };
                write_batch.dirty_bytes += found.bytes() as isize - dirty_before as isize;
            }
            add_to_batch(write_batch, found, count_change);
        } else {
            // The key has no entry, so there is nothing to take out.
            let mut entry = content.into_entry(self.key, flags);
            entry.set_used(self.used.first());
            space.hashes.toggle_known(token, entry.record(), new);
            write_batch.table_bytes += entry.bytes() as isize;
            if write_batch.logged {
                write_batch.dirty_bytes += entry.bytes() as isize;
            }
            add_to_batch(write_batch, &entry, count_change);
            space.table.insert(token, entry);
        }
        self.update_indexes(space, count_change, keeps_expiry);
    }

    /// Adds the entry's full record to the write batch. A large record is added by reference, to avoid a copy under the
    /// lock.
    #[inline]
    fn add_to_batch(&self, write_batch: &mut WriteBatch, entry: &Entry, count_change: i8) {
        let key_ref = self.place.in_database(self.database).with_key(self.key);
        match entry.shared().filter(|it| it.len() > AHEAD_BYTES) {
            Some(record) => write_batch.add_shared(key_ref, record, count_change, self.hlc),
            None => write_batch.add_record(key_ref, entry.record(), count_change, self.hlc),
        }
    }

    /// Updates the key count, the expiry index and the queue of tombstones.
    #[inline]
    fn update_indexes(&self, space: &mut Space, count_change: i8, keeps_expiry: bool) {
        let token = self.place.token;
        space.count_write(token, count_change);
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
        // If the LSM tree has elements of the collection, a background scan must remove them.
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
    // `bare_dot` recognizes the most common record, a string without a TTL, from its first bytes.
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
            _ => record::decode(bytes).ok().and_then(|it| it.first_due()),
        },
        // A tree-form collection has its deadline in the slab.
        Ok(Peek::Collection(_)) | Err(_) => None,
    };
    if let Some(at) = expiry {
        expiring.remove(&(at, token));
    }
}
