//! The write path of strings: SET, DEL and every other overwrite.
//!
//! Under the partition's lock, a write assigns a dot, builds the new record, and installs it (`install`). The record's
//! causal history says which versions it supersedes. [`Locked::overwrite`] builds it in the cheapest of three ways:
//!
//! | The old record | Path |
//! |---|---|
//! | Is missing or *simple*: one version, and only this actor's gapless history | Never decodes it |
//! | Is *plain*: one version, and any history | Decodes only the history (`single_version`) |
//! | Has siblings, or is a collection | [`Record::overwrite`], the reference |
//!
//! The test `the_fast_overwrites_agree_with_the_general_one` compares them. PUTCTX is in `contexts`, INCR in `counter`,
//! EXPIRE in `ttl`, and partial writes are in `patch`.
//!
//! A history is a set of time intervals for each actor. To *mint* is to assign a dot with its interval. That normally
//! *extends* back to the actor's previous dot, which keeps the history one interval long. To *trim* a history is to
//! drop what the partition's floor (GC watermark) implies. `self.batch` is the worker's write batch.

mod contexts;
mod counter;
mod install;
pub mod patch;
mod single_version;
mod trim;
mod ttl;

pub use install::{Author, Write};
pub(super) use single_version::put_plain;
pub use trim::Trimmer;

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use smallvec::SmallVec;

use super::Place;
use super::collection::removed_counters::KeyRemovals;
use super::events::SIBLINGS;
use super::large_values::AHEAD_BYTES;
use super::locked::views::LocalReplica;
use super::locked::{Locked, Refusal};
use super::partition::NewRecord;
use crate::engine::sim_hooks::observer;
use crate::engine::transaction::ReservedDots;
use crate::record::{self, Kind, Payload, Peek, Record, SIBLINGS_WARN, Simple, WriteKind};
use crate::store::table::{Content, entry};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Database, Hlc, PartitionId, WallMs};
use crate::version::{Dot, History, Mint, may_extend, mint};

/// The deadline of a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// The policy's default TTL, if any.
    Unset,
    /// No TTL, regardless of the policy. RENAME and COPY use it for a source without one.
    Never,
    /// The current expiry time, or the policy's default for a missing key.
    Keep,
    /// At this wall-clock time.
    At(WallMs),
}

impl Deadline {
    /// This expiry time or none, whatever the key and its policy have.
    pub fn exactly(expiry: Option<WallMs>) -> Self {
        expiry.map_or(Self::Never, Self::At)
    }
}

/// What an overwrite stores.
#[derive(Clone, Copy, Debug)]
pub struct NewVersion<'v> {
    /// `None` is a tombstone.
    value: Option<&'v [u8]>,
    expiry: Option<WallMs>,
    /// The time by which last-writer-wins ranks it, if that is not the time of its dot.
    stamp: Option<Hlc>,
}

impl<'v> NewVersion<'v> {
    pub const TOMBSTONE: Self = Self::new(None, None);

    pub const fn new(value: Option<&'v [u8]>, expiry: Option<WallMs>) -> Self {
        Self {
            value,
            expiry,
            stamp: None,
        }
    }

    #[inline]
    fn with_dot(self, dot: Dot) -> Simple<'v> {
        Simple {
            dot,
            stamp: self.stamp.unwrap_or(dot.hlc),
            expiry: self.expiry,
            value: self.value,
            counted: None,
        }
    }
}

impl Locked<'_> {
    /// SET and every other overwrite: supersedes all that this node sees of the key.
    pub fn set(&mut self, key: &[u8], value: &[u8], deadline: Deadline) -> Result<(), Refusal> {
        let expiry = match deadline {
            Deadline::At(at) => Some(at),
            Deadline::Keep => self.kept_expiry(key)?,
            Deadline::Unset => self.policy_expiry(key),
            Deadline::Never => None,
        };
        self.overwrite(key, NewVersion::new(Some(value), expiry))
    }

    /// The expiry time of a write with KEEPTTL. A merge function that fails does not prevent the write.
    pub fn kept_expiry(&mut self, key: &[u8]) -> Result<Option<WallMs>, Refusal> {
        match self.expiry_of(key) {
            Err(Refusal::Unmerged(_)) => Ok(self.record(key)?.last_expiry_of_siblings(self.now)),
            // A key that exists keeps its expiry time, or its lack of one. Only a missing key gets the policy's.
            found => Ok(found?.unwrap_or_else(|| self.policy_expiry(key))),
        }
    }

    /// DEL: supersedes all local versions with a tombstone. Returns whether clients could see the key.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Refusal> {
        let exists = match self.exists(key) {
            // DEL needs the merged value only for its reply, so it proceeds if the merge function fails.
            Err(Refusal::Unmerged(_)) => true,
            exists => exists?,
        };
        if exists || self.has_hidden_data(key) {
            self.overwrite(key, NewVersion::TOMBSTONE)?;
        }
        Ok(exists)
    }

    /// Whether a key that looks missing has data that DEL must remove. An expired collection could reappear if its TTL
    /// is extended, and so could siblings that currently merge to nil.
    fn has_hidden_data(&mut self, key: &[u8]) -> bool {
        let place = self.locks.place(key);
        self.collection_at(place, key).is_some() || self.needs_merge(key)
    }

    /// Updates the statistics and sends the event for a local write that has changed the number of siblings.
    pub(super) fn note_siblings(&self, key: &[u8], before: usize, after: usize) {
        let sums = &self.keyspace.sums;
        if after > before && after > 1 {
            sums.siblings_created
                .fetch_add((after - before.max(1)) as u64, Relaxed);
            // A transaction's dry run only captures its writes. The event is sent when they are merged.
            if self.batch.command.captured.is_none() {
                self.keyspace.events.note(SIBLINGS, self.database, key);
            }
            sums.siblings_max.fetch_max(after as u64, Relaxed);
            if after == SIBLINGS_WARN {
                tracing::warn!(
                    key_bytes = key.len(),
                    siblings = after,
                    "a key is accumulating siblings"
                );
            }
        } else if before > 1 && after <= 1 {
            sums.siblings_resolved.fetch_add(1, Relaxed);
        }
    }

    /// Whether a new dot's interval may extend back to this actor's previous dot. That claims all its writes of the key
    /// in between, which is unsafe if the node has dropped or lost one, or if one is still in an intent.
    #[inline]
    pub(super) fn may_extend(&self, place: Place, key: &[u8], author: Author) -> bool {
        self.has_kept_own_writes(place.partition, author)
            && !ReservedDots::of(self, place).are_ahead_of(key)
    }

    /// Whether this node has neither dropped nor lost one of its writes of a key.
    #[inline]
    pub(super) fn has_kept_own_writes(&self, partition: PartitionId, author: Author) -> bool {
        if self.keyspace.is_forgetful() {
            return false;
        }
        if is_injected(Bug::FallbackExtends) {
            return true;
        }
        let last_dropped = self.locks.partition(partition).last_dropped;
        if author == Author::ThisNode || last_dropped.is_none() {
            return true;
        }
        // The key may be among the dropped records. That is harmless once the floor has passed them.
        let own_floor = self
            .locks
            .partition(partition)
            .floor
            .get(self.keyspace.actor());
        may_extend(author == Author::ThisNode, last_dropped, own_floor)
    }

    /// Assigns the dot of a new plain write to a key with this history.
    pub fn mint_for(&mut self, place: Place, key: &[u8], history: &History) -> Mint {
        self.mint_as(WriteKind::Plain, place, key, history)
    }

    fn mint_as(&mut self, kind: WriteKind, place: Place, key: &[u8], history: &History) -> Mint {
        let author = Author::of(self.entry_at(place, key));
        let actor = self.keyspace.actor();
        let own_last = history.top(actor).filter(|_| history.len() == 1);
        let extend = self.may_extend(place, key, author)
            && !own_last.is_some_and(|it| self.watermarks().is_inherited(place, it));
        mint(history, actor, self.tick_as(kind), extend)
    }

    /// Replaces all local versions with one.
    #[inline]
    pub fn overwrite(&mut self, key: &[u8], mut new: NewVersion<'_>) -> Result<(), Refusal> {
        let place = self.locks.place(key);
        // A write that brings its own stamp changes only the expiry time. Any other replaces the value, which a
        // transaction's write set (`draft`) must know. It ranks at its dot, unless the caller has set `backdated`.
        if new.stamp.is_none() {
            if let Some(draft) = &mut self.batch.command.draft {
                draft.mark_replaced(self.database, key);
            }
            new.stamp = self.backdated;
        }
        // In a cache, the tombstone of a key with a TTL gets a second version, its *mark* (`eviction/marks.rs`). The
        // fast paths can store only one.
        if new.value.is_none() && self.needs_mark(place, key) {
            return self.overwrite_general(place, key, new);
        }
        if self.fits_simple_record(place, key)? {
            let hlc = self.tick_as(WriteKind::Plain);
            let simple = new.with_dot(Dot::new(self.keyspace.actor(), hlc));
            self.put_simple(place, key, &simple, Author::ThisNode);
        } else if !single_version::try_overwrite_plain(self, place, key, new)? {
            self.overwrite_general(place, key, new)?;
        }
        Ok(())
    }

    /// Puts the record into the memtable and the write batch. The `observer` is the simulator's.
    #[inline]
    fn install(&mut self, write: &Write<'_>, content: impl NewRecord) {
        observer::changing(self, write.place, write.key);
        let (partition, write_batch) = self.with_batch(write.place.partition);
        write.apply(partition, write_batch, content);
        observer::changed(self, write.place, write.key);
    }

    /// The parameters for storing a record whose only version is `simple`.
    #[inline]
    fn write_of<'k>(
        &self,
        place: Place,
        key: &'k [u8],
        simple: &Simple<'_>,
        author: Author,
    ) -> Write<'k> {
        Write {
            place,
            database: self.database,
            key,
            live: simple.value.is_some(),
            expiry: simple.expiry,
            hlc: simple.dot.hlc,
            used: self.used,
            author,
        }
    }

    /// Stores a simple record, local or received.
    #[inline]
    pub fn put_simple(&mut self, place: Place, key: &[u8], simple: &Simple<'_>, author: Author) {
        // If an intent holds a patch to the old value, save that value before it is replaced.
        self.keep_base(place, key, |dot| {
            dot.actor == simple.dot.actor && dot.hlc <= simple.dot.hlc
        });
        let write = self.write_of(place, key, simple, author);
        let fill = |bytes: &mut [u8]| {
            record::write_simple(simple, bytes);
        };
        // A large value was copied before the lock was taken. A small one is encoded straight into its entry.
        let content = match self.batch.command.ahead.take(simple) {
            None => Content::Written(record::simple_len(simple), fill),
            Some(record) => Content::Shared(record),
        };
        self.install(&write, content);
    }

    /// Whether the key's next record can have one version and the history `{actor: [0, t]}`. That needs an absent key,
    /// or a gapless history of this actor alone. Another actor's writes must be superseded explicitly, because the log
    /// and other owners may hold them without knowing our floor.
    #[inline]
    pub(super) fn fits_simple_record(&self, place: Place, key: &[u8]) -> Result<bool, Refusal> {
        let keyspace = self.keyspace;
        let found = self.entry_at(place, key);
        let Some(found) = found.filter(|found| !found.is(entry::ABSENT)) else {
            return Ok(self.may_extend(place, key, Author::Others) && !self.must_name_floor(key));
        };
        let Peek::Simple(Simple { dot, .. }) = record::peek(found.record())? else {
            return Ok(false);
        };
        let is_ours =
            dot.actor == keyspace.actor() && !self.watermarks().is_inherited(place, dot.hlc);
        Ok(is_ours && self.may_extend(place, key, Author::of(Some(found))))
    }

    /// Whether the first write of a key must supersede all that the floor covers. Another owner may still hold a
    /// tombstone that this node has collected, which a merge function would take for a concurrent delete.
    #[inline]
    fn must_name_floor(&self, key: &[u8]) -> bool {
        !self.batch.is_alone()
            && self.database != Database::INTERNAL
            && self.keyspace.policies.load().function_for(key).is_some()
    }

    /// A collection's clock and string cell, without its elements. A write that supersedes them all needs no more.
    pub fn collection_header(&self, place: Place, key: &[u8]) -> Option<Record> {
        let collection = self.collection_at(place, key)?;
        let strings = collection.single().iter();
        let strings = strings.filter(|cell| cell.kind == Kind::String).cloned();
        // This copies the history, unless a test has injected a bug.
        let clock = crate::engine::sim_hooks::injected_bugs::cleared(collection.clock());
        Some(Record::from_parts(clock, strings.collect()))
    }

    /// The general path of [`Self::overwrite`].
    fn overwrite_general(
        &mut self,
        place: Place,
        key: &[u8],
        new: NewVersion<'_>,
    ) -> Result<(), Refusal> {
        let header = self.collection_header(place, key);
        let was_collection = header.is_some();
        if was_collection {
            KeyRemovals::of(self, place, key).note_all();
        }
        let mut record = header.map_or_else(|| self.record(key), Ok)?;
        if record.is_counted() && self.batch.has_local_keys() {
            KeyRemovals::of(self, place, key).note_string(&record);
        }
        let string_versions = record.sibling_count();
        let mint = self.mint_for(place, key, record.history());
        let old_dots = dots(&record);
        match new.value {
            // A collection needs no tombstone: its history alone supersedes the elements.
            None if was_collection && string_versions == 0 => record.cover(mint),
            Some(value) => {
                let payload = Payload {
                    value: Some(self.batch.command.ahead.take_value(value)),
                    expiry: new.expiry,
                    stamp: new.stamp,
                };
                record.overwrite(mint, Kind::String, Bytes::new(), payload);
            }
            None => {
                record.delete_all(mint);
                record.backdate(mint.dot, new.stamp);
            }
        }
        self.note_siblings(key, string_versions, record.sibling_count());
        let had_no_version = !was_collection && string_versions == 0;
        let has_peers = || !self.keyspace.floors.is_alone();
        if had_no_version && has_peers() && record.history().may_be_trimmed() {
            // The old record is the trimmed history of an emptied collection. Another owner may have missed a removal
            // that now only the floor covers, so the floor joins the history.
            record.know(&self.locks.partition(place.partition).floor);
        } else if !was_collection {
            // Only a string's history is shortened. A collection's whole clock is what supersedes its elements.
            Trimmer::at(self, place).trim(&mut record, &old_dots);
        }
        self.put_record(place, key, &record, mint.dot.hlc);
        Ok(())
    }

    /// For tests: stores a record as it is.
    #[cfg(test)]
    pub fn put_whole(&mut self, key: &[u8], record: &Record) {
        let place = self.locks.place(key);
        let last = record.dots().map(|dot| dot.hlc).max().unwrap_or_default();
        self.put_record(place, key, record, last);
    }

    /// Stores the result of a local write.
    pub fn put_record(&mut self, place: Place, key: &[u8], record: &Record, hlc: Hlc) {
        // A record that replaces a collection must also cover what was trimmed from that collection's history.
        let untrimmed = self.watermarks().untrimmed(place, key, record);
        let mut record = untrimmed.map_or(Cow::Borrowed(record), Cow::Owned);
        if self.must_name_floor(key) && self.record_bytes_at(place, key).is_none() {
            record
                .to_mut()
                .know(&self.locks.partition(place.partition).floor);
        }
        // In a cache, the removal of a key with a TTL gets a mark, which has a later dot (`eviction/marks.rs`).
        let mark_time = self.update_mark(place, key, &mut record);
        let latest = mark_time.unwrap_or(hlc);
        self.put(place, key, &record, latest, Author::ThisNode);
    }

    /// Stores a record, local or received. `hlc` is the latest time in it.
    pub fn put(&mut self, place: Place, key: &[u8], record: &Record, hlc: Hlc, author: Author) {
        self.keep_base(place, key, |dot| record.history().covers(dot));
        let mut encoded = Vec::new();
        record::encode(record, &mut encoded);
        if record.has_elements() {
            self.put_collection(place, key, record, &encoded, hlc, author);
            return;
        }
        let write = Write {
            place,
            database: self.database,
            key,
            live: record.has_value(),
            expiry: record.first_due(),
            hlc,
            used: self.used,
            author,
        };
        self.put_encoded(&write, encoded);
    }

    /// Like [`Self::put`], for an encoded record. The caller has called [`Self::keep_base`].
    fn put_encoded(&mut self, write: &Write<'_>, encoded: impl AsRef<[u8]> + Into<Bytes>) {
        let length = encoded.as_ref().len();
        // A large record keeps its buffer, to avoid a copy under the lock.
        let content = if length > AHEAD_BYTES {
            Content::Shared(encoded.into())
        } else {
            let fill = |bytes: &mut [u8]| bytes.copy_from_slice(encoded.as_ref());
            Content::Written(length, fill)
        };
        self.install(write, content);
    }
}

impl LocalReplica<'_, '_> {
    pub(super) fn note_received_sibling(&self, key: &[u8]) {
        let keyspace = self.locked.keyspace;
        keyspace.sums.siblings_received.fetch_add(1, Relaxed);
        keyspace.events.note(SIBLINGS, self.locked.database, key);
    }
}

/// The dots of a record's versions.
pub fn dots(record: &Record) -> SmallVec<Dot, 2> {
    record.dots().collect()
}
