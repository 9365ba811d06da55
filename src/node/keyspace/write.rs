//! The write path of strings.
//!
//! Under the partition's lock, a write assigns a dot, builds the record, updates the key count and expiry index, and
//! adds a log entry to the write batch. A record with one version and one actor takes a fast path that never decodes
//! it. The general path uses [`Record::write`].

mod contexts;
mod counter;
mod install;
pub(crate) mod patch;
mod single_version;
mod trim;
mod ttl;

pub(in crate::node) use install::{Write, drop_collection, is_tree, unindex};
pub(super) use single_version::merge_plain;
pub(in crate::node) use trim::Trimmer;

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use smallvec::SmallVec;

use super::Place;
use super::events::SIBLINGS;
use super::large_values::AHEAD_BYTES;
use super::locked::{Locked, Refusal};
use crate::node::sim_hooks::observer;
use crate::node::transaction::ReservedDots;
use crate::record::{self, Collection, Kind, Payload, Peek, Record, SIBLINGS_WARN, Simple};
use crate::store::table::{Content, entry};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Hlc, PartitionId, WallMs};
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
    pub(in crate::node) fn exactly(expiry: Option<WallMs>) -> Self {
        expiry.map_or(Self::Never, Self::At)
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
        self.overwrite(key, Some(value), expiry, None)
    }

    /// The expiry time of a write with KEEPTTL. A merge function that fails does not prevent the write.
    pub(crate) fn kept_expiry(&mut self, key: &[u8]) -> Result<Option<WallMs>, Refusal> {
        match self.expiry_of(key) {
            Err(Refusal::Unmerged(_)) => Ok(self.record(key)?.last_expiry_of_siblings(self.now)),
            found => Ok(found?.unwrap_or_else(|| self.policy_expiry(key))),
        }
    }

    /// DEL: supersedes all local versions with a tombstone. Writes nothing for a missing key.
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Refusal> {
        let exists = match self.exists(key) {
            // DEL needs the merged value only for its reply, so it proceeds if the merge function fails.
            Err(Refusal::Unmerged(_)) => true,
            exists => exists?,
        };
        if !exists {
            // Hidden data must be deleted too: an expired collection whose TTL may be extended, and siblings that
            // currently merge to nil. Both could become visible later.
            let place = self.place(key);
            if self.collection_at(place, key).is_some()
                || self.needs_merge(key)
                || self.hides_local_value(key)
            {
                self.overwrite(key, None, None, None)?;
            }
            return Ok(false);
        }
        self.overwrite(key, None, None, None)?;
        Ok(true)
    }

    /// Whether a deleted local key still has the value of a concurrent write, which keeps it from being collected.
    fn hides_local_value(&mut self, key: &[u8]) -> bool {
        let now = self.now;
        self.stage.has_local_keys()
            && self
                .record(key)
                .is_ok_and(|record| record.live_siblings(now).count() > 0)
    }

    pub(super) fn note_received_sibling(&self, key: &[u8]) {
        let keyspace = self.keyspace;
        keyspace.sums.siblings_received.fetch_add(1, Relaxed);
        keyspace.events.note(SIBLINGS, self.database, key);
    }

    pub(super) fn note_siblings(&self, key: &[u8], before: usize, after: usize) {
        let sums = &self.keyspace.sums;
        if after > before && after > 1 {
            sums.siblings_created
                .fetch_add((after - before.max(1)) as u64, Relaxed);
            // The merge of an intent sends the event, and its dry run does not.
            if self.stage.command.captured.is_none() {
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
    pub(super) fn may_extend(&self, place: Place, key: &[u8], mine: bool) -> bool {
        self.has_kept_own_writes(place.partition, mine)
            && !ReservedDots::of(self, place).are_ahead_of(key)
    }

    /// Whether this node has neither dropped nor lost one of its writes of a key. `mine` means that it has written the
    /// key, and has not dropped it since.
    #[inline]
    pub(super) fn has_kept_own_writes(&self, partition: PartitionId, mine: bool) -> bool {
        if self.keyspace.is_forgetful() {
            return false;
        }
        if is_planted(Wrong::FallbackExtends) {
            return true;
        }
        let last_dropped = self.partition(partition).last_dropped;
        if mine || last_dropped.is_none() {
            return true;
        }
        let own_floor = self.partition(partition).floor.get(self.keyspace.actor());
        may_extend(mine, last_dropped, own_floor)
    }

    /// Assigns the dot of a new write to a key with this history.
    pub(in crate::node) fn mint_for(
        &mut self,
        place: Place,
        key: &[u8],
        history: &History,
    ) -> Mint {
        let mine = self
            .partition(place.partition)
            .space(self.database)
            .and_then(|space| space.table.get(place.token, key))
            .is_some_and(|found| found.is(entry::MINE));
        let extend = self.may_extend(place, key, mine);
        mint(history, self.keyspace.actor(), self.tick(), extend)
    }

    /// Replaces all local versions with one. A `value` of `None` writes a tombstone. `stamp` overrides the LWW
    /// timestamp.
    #[inline]
    pub(in crate::node) fn overwrite(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
        stamp: Option<Hlc>,
    ) -> Result<(), Refusal> {
        let place = self.place(key);
        // A write that keeps the stamp changes only the expiry time.
        if let Some(draft) = self
            .stage
            .command
            .draft
            .as_mut()
            .filter(|_| stamp.is_none())
        {
            draft.replaced(self.database, key);
        }
        let stamp = stamp.or(self.backdated);
        if value.is_none() && self.needs_mark(place, key) {
            return self.overwrite_general(place, key, value, expiry, stamp);
        }
        if !self.fits_simple_record(place, key)? {
            if single_version::overwrite_plain(self, place, key, value, expiry, stamp)? {
                return Ok(());
            }
            return self.overwrite_general(place, key, value, expiry, stamp);
        }
        let hlc = self.tick();
        let simple = Simple {
            dot: Dot::new(self.keyspace.actor(), hlc),
            stamp: stamp.unwrap_or(hlc),
            expiry,
            value,
            counted: None,
        };
        self.put_simple(place, key, &simple, true);
        Ok(())
    }

    #[inline]
    fn enter(&mut self, write: &Write<'_>, content: impl install::NewRecord) {
        observer::changing(self, write.place, write.key);
        let (partition, write_batch) = self.partition_and_write_batch(write.place.partition);
        write.apply(partition, write_batch, content);
        observer::changed(self, write.place, write.key);
    }

    #[inline]
    fn write_of<'k>(
        &self,
        place: Place,
        key: &'k [u8],
        simple: &Simple<'_>,
        mine: bool,
    ) -> Write<'k> {
        Write {
            place,
            database: self.database,
            key,
            live: simple.value.is_some(),
            expiry: simple.expiry,
            hlc: simple.dot.hlc,
            used: self.used,
            mine,
        }
    }

    /// Stores a simple record, local or received.
    #[inline]
    pub(super) fn put_simple(&mut self, place: Place, key: &[u8], simple: &Simple<'_>, mine: bool) {
        self.keep_base(place, key, |dot| {
            dot.actor == simple.dot.actor && dot.hlc <= simple.dot.hlc
        });
        let write = self.write_of(place, key, simple, mine);
        let fill = |bytes: &mut [u8]| {
            record::write_simple(simple, bytes);
        };
        let content = match self.stage.ahead.take(simple) {
            None => Content::Written(record::simple_len(simple), fill),
            Some(record) => Content::Shared(record),
        };
        self.enter(&write, content);
    }

    /// Whether the key's next record can have one version and the history `{actor: [0, t]}`. That needs an absent key,
    /// or a gapless history of this actor alone. Another actor's writes must be superseded explicitly, because the log
    /// and other owners may hold them without knowing our floor.
    #[inline]
    pub(super) fn fits_simple_record(&self, place: Place, key: &[u8]) -> Result<bool, Refusal> {
        let keyspace = self.keyspace;
        let space = self.partition(place.partition).space(self.database);
        let found = space.and_then(|space| space.table.get(place.token, key));
        let Some(found) = found.filter(|found| !found.is(entry::ABSENT)) else {
            return Ok(self.may_extend(place, key, false));
        };
        let Peek::Simple(Simple { dot, .. }) = record::peek(found.record())? else {
            return Ok(false);
        };
        let is_ours = dot.actor == keyspace.actor();
        Ok(is_ours && self.may_extend(place, key, found.is(entry::MINE)))
    }

    /// A collection's clock and string cell, without its elements. A write that supersedes them all needs no more.
    pub(super) fn collection_header(&self, place: Place, key: &[u8]) -> Option<Record> {
        let collection = self.collection_at(place, key)?;
        let strings = collection.single().iter();
        let strings = strings.filter(|cell| cell.kind == Kind::String).cloned();
        let clock = crate::node::sim_hooks::injected_bugs::cleared(collection.clock());
        Some(Record::from_parts(clock, strings.collect()))
    }

    fn overwrite_general(
        &mut self,
        place: Place,
        key: &[u8],
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
        stamp: Option<Hlc>,
    ) -> Result<(), Refusal> {
        let collection = self.collection_header(place, key);
        let had_parts = collection.is_some();
        let mut record = match collection {
            Some(apart) => apart,
            None => self.record(key)?,
        };
        let before = record.sibling_count();
        let mint = self.mint_for(place, key, record.history());
        let seen = dots(&record);
        match value {
            None if had_parts && before == 0 => record.cover(mint),
            Some(value) => {
                let value = Some(self.stage.ahead.take_value(value));
                let payload = Payload {
                    value,
                    expiry,
                    stamp,
                };
                record.overwrite(mint, Kind::String, Bytes::new(), payload);
            }
            None => {
                record.delete_all(mint);
                record.backdate(mint.dot, stamp);
            }
        }
        self.note_siblings(key, before, record.sibling_count());
        // Keep a collection's whole clock, because it is what supersedes the elements.
        if !had_parts
            && before == 0
            && !self.keyspace.floors.is_alone()
            && record.history().may_be_trimmed()
        {
            // The collection has been emptied, and another owner may have missed a removal that only the floor covers.
            record.know(&self.partition(place.partition).floor);
        } else if !had_parts {
            Trimmer::at(self, place).trim(&mut record, &seen);
        }
        self.put_record(place, key, &record, mint.dot.hlc);
        Ok(())
    }

    /// For tests: stores a record as it is.
    #[cfg(test)]
    pub(in crate::node) fn put_whole(&mut self, key: &[u8], record: &Record) {
        let place = self.place(key);
        let last = record.dots().map(|dot| dot.hlc).max().unwrap_or_default();
        self.put_record(place, key, record, last);
    }

    /// Stores the result of a local write.
    pub(in crate::node) fn put_record(
        &mut self,
        place: Place,
        key: &[u8],
        record: &Record,
        hlc: Hlc,
    ) {
        let untrimmed = self.untrimmed(place, key, record);
        let mut record = untrimmed.map_or(Cow::Borrowed(record), Cow::Owned);
        let marked = self.update_mark(place, key, &mut record);
        self.put(place, key, &record, marked.unwrap_or(hlc), true);
    }

    /// Stores a record, local or received.
    pub(in crate::node) fn put(
        &mut self,
        place: Place,
        key: &[u8],
        record: &Record,
        hlc: Hlc,
        mine: bool,
    ) {
        self.keep_base(place, key, |dot| record.history().covers(dot));
        let mut encoded = Vec::new();
        record::encode(record, &mut encoded);
        if Collection::is_needed_for(record) {
            self.put_collection(place, key, record, &encoded, hlc, mine);
            return;
        }
        let shown = (record.has_value(), record.last_expiry());
        self.put_encoded(place, key, encoded, shown, hlc, mine);
    }

    /// Like [`Self::put`], for an encoded record. `live` means that some version has a value, and `expiry` is when the
    /// last one expires. The caller has called [`Self::keep_base`].
    pub(super) fn put_encoded(
        &mut self,
        place: Place,
        key: &[u8],
        encoded: impl AsRef<[u8]> + Into<Bytes>,
        (live, expiry): (bool, Option<WallMs>),
        hlc: Hlc,
        mine: bool,
    ) {
        let write = Write {
            place,
            database: self.database,
            key,
            live,
            expiry,
            hlc,
            used: self.used,
            mine,
        };
        let length = encoded.as_ref().len();
        let content = if length > AHEAD_BYTES {
            Content::Shared(encoded.into())
        } else {
            let fill = |bytes: &mut [u8]| bytes.copy_from_slice(encoded.as_ref());
            Content::Written(length, fill)
        };
        self.enter(&write, content);
    }
}

/// The dots of a record's versions.
pub(in crate::node) fn dots(record: &Record) -> SmallVec<[Dot; 2]> {
    record.dots().collect()
}
