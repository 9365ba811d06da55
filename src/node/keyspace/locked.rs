//! `Locked`: the guard through which a command reads and writes its keys.
//!
//! It holds the locks of the keys' partitions, taken in ascending order so that two commands cannot deadlock. A command
//! goes through three steps under those locks:
//!
//! 1. `residency` checks that its keys are in memory. If not, the command drops the guard and starts again after a
//!    load.
//! 2. `read` and `string_parts` read them. The values borrow directly from the memtable.
//! 3. [`super::write`] and [`super::collection`] change them, and add the changes to the write batch.
//!
//! This file has the locking, and a cache of *places*. A place is a key's partition and its hash (*token*). Each
//! `lock_*` method here first releases the locks that the guard holds. A `Space` is one database's keys in one
//! partition.

mod excerpts;
mod read;
mod residency;
mod string_parts;
mod unless_busy;

use parking_lot::MutexGuard;
use smallvec::SmallVec;
use std::cell::Cell;
use std::convert::Infallible;

pub(in crate::node) use self::read::Access;
pub(crate) use self::residency::Readiness;
use super::collection::slab::Collections;
use super::eviction::victims::Use;
use super::hlc::Pinned;
use super::merge_policy::MergeFailure;
use super::partition::{Partition, Space};
use super::prefetch::prefetch;
use super::{Keyspace, Place};
use crate::env::Clock;
use crate::node::storage::wal::batch::WriteBatch;
use crate::record::{CodecError, Collection, Record, WriteKind};
use crate::store::table::{Entry, entry};
use crate::types::{ActorIndex, Database, Hlc, PartitionId, WallMs};
use crate::version::Dot;

/// Why a key could not be read or written. Each leaves the key as it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Several versions, under policy `siblings`.
    #[error("CONFLICT {0} concurrent versions of this key; use GETVERSIONS and PUTCTX")]
    Conflict(usize),
    /// Several versions, which the function of policy `merge` could not merge.
    #[error(transparent)]
    Unmerged(Box<MergeFailure>),
    /// The key holds another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// The write would leave more siblings than a key may have.
    #[error("TOOMANYSIBLINGS {0} concurrent versions of this key; resolve them first")]
    TooManySiblings(usize),
    /// The stored bytes do not decode: disk or memory damage that the checksums let through.
    #[error("ERR the record of this key is damaged{or}: {0}", or = other_cause(.0))]
    Damaged(#[from] CodecError),
}

/// The loader also marks a key as unreadable if memory has no room for it.
fn other_cause(error: impl std::borrow::Borrow<CodecError>) -> &'static str {
    match error.borrow() {
        CodecError::Unreadable => ", or the keys of one command have filled the memory",
        _ => "",
    }
}

/// Locked partitions of one command, or of one EXEC.
pub struct Locked<'a> {
    pub(in crate::node) keyspace: &'a Keyspace,
    /// In ascending order of partition, without duplicates.
    guards: SmallVec<[(PartitionId, MutexGuard<'a, Partition>); 1]>,
    /// The database that the connection selected.
    pub database: Database,
    /// The wall-clock time of the current pipeline batch.
    pub now: WallMs,
    /// The worker's write batch. It collects the changes for the commit log and the replicas.
    pub stage: &'a mut WriteBatch,
    /// The access time to record in entries.
    pub(in crate::node) used: Use,
    /// Reads record no access (CLIENT NO-TOUCH).
    pub(crate) no_touch: bool,
    /// The last key's address, length and location. It saves hashing the same slice again. The address identifies the
    /// key only while its buffer lives: see [`Self::forget_places`].
    last_place: Option<(*const u8, usize, Place)>,
    /// Caches the index of the last guard used, since a key needs it several times.
    last_guard: Cell<usize>,
    /// The same for each of the keys that were locked together. `next_place` is the index of the one expected next.
    places: Vec<(*const u8, usize, Place)>,
    next_place: usize,
    /// The record that the last read has decoded. The value that the read returns borrows from it.
    general: Option<Record>,
    /// Likewise, the small (packed) collections that the last read has decoded.
    pub(super) opened: Vec<Collection>,
    /// Set from [`Self::pin_timestamps`] on. It bounds the timestamp of each write.
    pinned: Option<Pinned>,
    /// While this is set, new values compete with concurrent ones as if they had been written at this earlier time.
    pub(crate) backdated: Option<Hlc>,
}

/// A string as GET and similar commands see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shown<'a> {
    /// The value of the winning version.
    pub value: &'a [u8],
    /// Its deadline.
    pub expiry: Option<WallMs>,
}

impl<'a> Locked<'a> {
    /// Creates a guard that holds no lock yet.
    #[inline]
    pub fn new(
        keyspace: &'a Keyspace,
        database: Database,
        now: WallMs,
        write_batch: &'a mut WriteBatch,
    ) -> Self {
        Self {
            keyspace,
            guards: SmallVec::new(),
            database,
            now,
            stage: write_batch,
            used: keyspace.use_now(),
            no_touch: false,
            last_place: None,
            last_guard: Cell::new(0),
            places: Vec::new(),
            next_place: 0,
            general: None,
            opened: Vec::new(),
            pinned: None,
            backdated: None,
        }
    }

    /// Keeps the timestamps of all further writes close to the time of this call, however long the command takes. The
    /// caller must have locked every partition that it will write.
    #[inline]
    pub(crate) fn pin_timestamps(&mut self) {
        self.pinned = Some(self.keyspace.clock.pin(self.now));
    }

    /// Keeps time from going back between the commands of a partition, which would revive an expired key. `now` was
    /// read before the locks were taken, so another worker may have used a later time since.
    #[inline]
    pub(crate) fn catch_up(&mut self, clock: &Clock) {
        match &mut *self.guards {
            [(_, only)] if only.last_command_at <= self.now => only.last_command_at = self.now,
            _ => self.record_time(clock),
        }
    }

    #[inline(never)]
    fn record_time(&mut self, clock: &Clock) {
        if self
            .partitions()
            .any(|(_, it)| it.last_command_at > self.now)
        {
            // The partition's time would be wrong if the clock has been set back.
            self.now = clock.wall();
        }
        for (_, partition) in &mut self.guards {
            partition.last_command_at = self.now;
        }
    }

    /// The timestamp of the next write.
    #[inline]
    pub(crate) fn tick(&mut self) -> Hlc {
        tick(self.keyspace, self.now, self.pinned.as_mut(), None)
    }

    /// The timestamp of the next write of a string, which shows the kind of that write.
    #[inline]
    pub(in crate::node) fn tick_as(&mut self, kind: WriteKind) -> Hlc {
        tick(self.keyspace, self.now, self.pinned.as_mut(), Some(kind))
    }

    /// Whether the keys are a transaction's copies, so that a write changes nothing until the transaction commits.
    #[inline]
    pub(crate) fn runs_on_copies(&self) -> bool {
        self.stage.command.draft.is_some()
    }

    /// The underlying keyspace.
    pub fn keyspace(&self) -> &'a Keyspace {
        self.keyspace
    }

    /// Locks the partition of the only key.
    #[inline]
    pub fn lock_one(&mut self, key: &[u8]) {
        self.lock_placed(key, self.keyspace.place(key));
    }

    /// Like [`Self::lock_one`], for a key whose location is known.
    #[inline]
    pub fn lock_placed(&mut self, key: &[u8], place: Place) {
        self.remember_place(key, place);
        self.guards.clear();
        self.guards
            .push((place.partition, self.keyspace.lock(place.partition)));
    }

    /// Releases all partitions.
    #[inline]
    pub(crate) fn unlock(&mut self) {
        self.guards.clear();
    }

    /// Locks one partition.
    pub fn lock_at(&mut self, partition: PartitionId) {
        self.last_place = None;
        self.guards.clear();
        self.guards.push((partition, self.keyspace.lock(partition)));
    }

    /// Locks the partitions of several keys in ascending order, and prefetches their entries
    /// (`node/keyspace/prefetch.rs`).
    pub fn lock_many<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        let Ok(()) = self.lock_many_by(keys, wait_for);
    }

    /// `lock` decides whether to wait for a partition or to fail.
    fn lock_many_by<'k, E>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
        lock: impl Fn(&'a Keyspace, PartitionId) -> Result<MutexGuard<'a, Partition>, E>,
    ) -> Result<(), E> {
        let keyspace = self.keyspace;
        let placed = keys.map(|key| (key.as_ptr(), key.len(), keyspace.place(key)));
        self.places = placed.collect();
        self.next_place = 0;
        let wanted = self.places.iter().map(|(.., place)| place.partition);
        let mut wanted: SmallVec<[PartitionId; 32]> = wanted.collect();
        wanted.sort_unstable();
        wanted.dedup();
        self.lock_partitions(wanted.into_iter(), lock)?;
        let places = self.places.iter().map(|(.., place)| place);
        prefetch(places.map(|place| (self.partition(place.partition), self.database, place.token)));
        Ok(())
    }

    /// Locks every partition.
    pub fn lock_all(&mut self) {
        let Ok(()) = self.lock_partitions(self.keyspace.partition_ids(), wait_for);
    }

    /// Replaces the held locks by those of `ids`, which must ascend.
    fn lock_partitions<E>(
        &mut self,
        ids: impl Iterator<Item = PartitionId>,
        lock: impl Fn(&'a Keyspace, PartitionId) -> Result<MutexGuard<'a, Partition>, E>,
    ) -> Result<(), E> {
        self.guards.clear();
        self.guards.reserve(ids.size_hint().0);
        for id in ids {
            self.guards.push((id, lock(self.keyspace, id)?));
        }
        Ok(())
    }

    /// The cluster-wide ID of an actor. The last answer is cached, which saves locking the actor table.
    pub(in crate::node) fn actor_id(&mut self, actor: ActorIndex) -> u64 {
        match self.stage.scratch.minted_by {
            Some((known, name)) if known == actor => name,
            _ => {
                let name = self.keyspace.actors.read().actor(actor);
                let name = name.map_or(0, |actor| actor.0);
                self.stage.scratch.minted_by = Some((actor, name));
                name
            }
        }
    }

    /// Is this partition locked?
    pub fn holds(&self, id: PartitionId) -> bool {
        self.guards.iter().any(|(held, _)| *held == id)
    }

    /// The locked partitions.
    #[inline]
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.guards.iter().map(|(id, guard)| (*id, &**guard))
    }

    /// Is nothing locked?
    pub fn is_unlocked(&self) -> bool {
        self.guards.is_empty()
    }

    /// A key's partition and token. The result is cached by the slice's address.
    #[inline]
    pub fn place(&mut self, key: &[u8]) -> Place {
        if let Some((pointer, len, place)) = self.last_place
            && pointer == key.as_ptr()
            && len == key.len()
        {
            return place;
        }
        let cached = self.take_next_place(key);
        let place = cached.unwrap_or_else(|| self.keyspace.place(key));
        self.last_place = Some((key.as_ptr(), key.len(), place));
        place
    }

    /// The cached location of the next key that was locked together. Commands usually visit their keys in order,
    /// possibly several times.
    #[inline]
    fn take_next_place(&mut self, key: &[u8]) -> Option<Place> {
        let (pointer, len, place) = *self.places.get(self.next_place)?;
        if (pointer, len) != (key.as_ptr(), key.len()) {
            return None;
        }
        self.next_place += 1;
        if self.next_place == self.places.len() {
            self.next_place = 0;
        }
        Some(place)
    }

    /// Clears the location cache. Call this when a new key may reuse an earlier key's address.
    pub fn forget_places(&mut self) {
        self.last_place = None;
        self.places.clear();
    }

    /// Supplies the result of the next [`Self::place`] for this slice.
    #[inline]
    pub(crate) fn remember_place(&mut self, key: &[u8], place: Place) {
        debug_assert_eq!(place, self.keyspace.place(key), "the place of another key");
        self.last_place = Some((key.as_ptr(), key.len(), place));
    }

    /// The index of a partition in `guards`. The caller must have locked it, and a single guard is not checked.
    #[inline]
    fn guard_index(&self, id: PartitionId) -> usize {
        if self.guards.len() == 1 {
            return 0;
        }
        let last = self.last_guard.get();
        if self.guards.get(last).is_some_and(|(held, _)| *held == id) {
            return last;
        }
        let found = self.guards.binary_search_by_key(&id, |(held, _)| *held);
        let found =
            found.expect("dispatch locks the partitions of all keys of the command's key spec");
        self.last_guard.set(found);
        found
    }

    /// A locked partition.
    #[inline]
    pub(in crate::node) fn partition(&self, id: PartitionId) -> &Partition {
        let index = self.guard_index(id);
        #[allow(clippy::indexing_slicing, reason = "found just above")]
        &self.guards[index].1
    }

    /// A locked partition, to change it.
    #[inline]
    pub(in crate::node) fn partition_mut(&mut self, id: PartitionId) -> &mut Partition {
        let index = self.guard_index(id);
        #[allow(clippy::indexing_slicing, reason = "found just above")]
        &mut self.guards[index].1
    }

    /// Borrows a locked partition and the write batch together, as a write needs both.
    #[inline]
    pub(super) fn partition_and_write_batch(
        &mut self,
        id: PartitionId,
    ) -> (&mut Partition, &mut WriteBatch) {
        let index = self.guard_index(id);
        #[allow(clippy::indexing_slicing, reason = "found just above")]
        (&mut self.guards[index].1, self.stage)
    }

    /// Like [`Self::partition_and_write_batch`], with a function for [`Self::tick`].
    #[inline]
    pub(super) fn partition_batch_and_clock(
        &mut self,
        id: PartitionId,
    ) -> (&mut Partition, &mut WriteBatch, impl FnOnce() -> Hlc) {
        let index = self.guard_index(id);
        let keyspace = self.keyspace;
        let now = self.now;
        let pinned = self.pinned.as_mut();
        let clock = move || tick(keyspace, now, pinned, None);
        #[allow(clippy::indexing_slicing, reason = "found just above")]
        (&mut self.guards[index].1, self.stage, clock)
    }

    /// Runs `visit` on every partition. The guard must hold all locks or none. With none, it locks each in turn.
    pub fn for_each_partition(&mut self, mut visit: impl FnMut(PartitionId, &mut Partition)) {
        for id in self.keyspace.partition_ids() {
            if self.guards.is_empty() {
                visit(id, &mut self.keyspace.lock(id));
            } else {
                visit(id, self.partition_mut(id));
            }
        }
    }

    /// Runs `visit` on one partition. If the guard holds no locks, it locks the partition for the call.
    pub fn with_partition<T>(
        &mut self,
        id: PartitionId,
        visit: impl FnOnce(&mut Partition) -> T,
    ) -> T {
        if self.guards.is_empty() {
            visit(&mut self.keyspace.lock(id))
        } else {
            visit(self.partition_mut(id))
        }
    }

    /// The selected database's keys in a locked partition, to change them.
    #[inline]
    pub(in crate::node) fn space_mut(&mut self, id: PartitionId) -> &mut Space {
        let database = self.database;
        self.partition_mut(id).space_mut(database)
    }

    /// A key's memtable entry. It may be only a marker, which says that the key is absent or is being loaded.
    #[inline]
    pub(in crate::node) fn entry_at(&self, place: Place, key: &[u8]) -> Option<&Entry> {
        self.partition(place.partition)
            .entry(self.database, place.token, key)
    }

    /// The stored bytes of a resident key, live or dead. Records no access.
    #[inline]
    pub(in crate::node) fn record_bytes(&mut self, key: &[u8]) -> Option<&[u8]> {
        let place = self.place(key);
        let (found, _) = find(&mut self.guards, self.database, place, key)?;
        Some(found.record())
    }

    /// The stored bytes of a resident key whose place is known.
    pub(in crate::node) fn record_bytes_at(&self, place: Place, key: &[u8]) -> Option<&[u8]> {
        let found = self.entry_at(place, key)?;
        (!found.is(entry::ABSENT | entry::LOADING)).then(|| found.record())
    }

    /// Whether this node has certainly seen the write. If it has no version with that dot, the version was superseded.
    pub(in crate::node) fn floor_covers(&self, place: Place, dot: Dot) -> bool {
        self.partition(place.partition).floor.covers(dot)
    }

    /// Whether a FLUSHDB has deleted the write.
    pub(in crate::node) fn is_flushed_dot(&self, dot: Dot) -> bool {
        self.keyspace
            .flushed_by(self.database, |marker| marker.covers(dot))
    }
}

#[inline]
fn tick(
    keyspace: &Keyspace,
    now: WallMs,
    pinned: Option<&mut Pinned>,
    kind: Option<WriteKind>,
) -> Hlc {
    let next = keyspace.clock.stamp_as(now, kind);
    pinned.map_or(next, |pinned| pinned.bound(next, kind))
}

/// The `lock` argument of `lock_partitions` that waits, and so cannot fail.
fn wait_for(keyspace: &Keyspace, id: PartitionId) -> Result<MutexGuard<'_, Partition>, Infallible> {
    Ok(keyspace.lock(id))
}

/// The entry of a resident key with a value or a tombstone, and the large collections to which it can refer. This is no
/// method, so that the caller can use the other fields of `Locked` while it holds the result.
#[inline(always)]
#[allow(clippy::inline_always, reason = "every read calls it")]
fn find<'g>(
    guards: &'g mut [(PartitionId, MutexGuard<'_, Partition>)],
    database: Database,
    place: Place,
    key: &[u8],
) -> Option<(&'g mut Entry, &'g Collections)> {
    let index = if guards.len() == 1 {
        0
    } else {
        guards
            .binary_search_by_key(&place.partition, |(held, _)| *held)
            .ok()?
    };
    let (_, guard) = guards.get_mut(index)?;
    let Space {
        table, collections, ..
    } = guard.space_mut(database);
    // `false` does not queue the entry for a flush, because a read changes only its access time.
    let found = table.get_mut(place.token, key, false)?;
    (!found.is(entry::ABSENT | entry::LOADING)).then_some((found, collections))
}
