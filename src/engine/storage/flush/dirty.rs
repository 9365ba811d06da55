//! Collects the dirty records, in the key order of the LSM tree.
//!
//! Each *step* holds a partition's lock for a few pages of its memtable. A write between two steps is in a later log
//! segment than the flush covers, so the flush may include it or not.
//!
//! Taking a record clears its dirty flag and tags it with the flush's *epoch*, which keeps it in the cache until the
//! flush ends. A small record is copied under the lock. A large one is only referenced there, and copied afterwards. A
//! large collection gives its header and its changed cells.
//!
//! `collect` runs `collect_step` until each partition is done. A step has three phases:
//!
//! 1. Under the lock, `take_dirty` calls `take_page` until it has done `STEP_WORK`.
//! 2. Without the lock, `share` copies the large records.
//! 3. The changes are sorted, and merged with the *cells* (elements of collections), which are encoded on demand.
//!
//! A `TreeChange` is a *name* (a key of the tree) with its value, or with `None` for a delete. An `Agenda` tells the
//! *sweep*, which removes dead entries from the tree, when to read each record. A *released* partition is one that this
//! node has stopped owning: the flush also deletes its old entries (`released.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::MutexGuard;

use super::agenda::Event;
use super::flusher::Flusher;
use crate::engine::keyspace::partition::Space;
use crate::engine::storage::LARGE_GROUP_BYTES;
use crate::engine::storage::cells::{cell_change, head_change, index_change, sort_cells};
use crate::record::collection::{Changes, Indexed};
use crate::record::{self, Peek};
use crate::store::key::{append_record_value, record_key};
use crate::store::table::{Content, entry};
use crate::store::tree::{TreeChange, TreeValue, ValueChange};
use crate::types::threshold::Threshold;
use crate::types::{ColdSort as _, Database, KeyLocation, OwnedKey, PartitionId, Token};

/// The pause between two checks of whether a large record is still in use.
const UNSHARED_PAUSE: Duration = Duration::from_millis(10);

/// The flusher makes one such pause for this many bytes of a record at most. A healthy link is faster.
const BYTES_PER_PAUSE: usize = 256 << 10;

/// A step ends with the page at which it has done this much work. Taking a record or a cell is one unit.
pub(in crate::engine::storage) const STEP_WORK: usize = 1_024;

/// The work of visiting a page.
const PAGE_WORK: usize = 16;

/// Copying this many bytes is one unit of work.
const BYTES_PER_WORK: usize = 1_024;

/// Lends a record to the memtable without counting as a reference to its buffer. `Bytes::is_unique` then shows whether
/// anything else still uses that buffer.
struct Lent(Arc<Bytes>);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A dirty record that has its own buffer.
struct LargeRecord {
    database: Database,
    token: Token,
    key: Box<[u8]>,
    record: Bytes,
}

/// What one flush has collected, apart from the changes themselves.
#[derive(Default)]
pub(in crate::engine::storage) struct Collected {
    /// Tags the collected entries, so that the cache keeps them until this flush ends.
    pub(super) epoch: u8,
    /// The keys that this flush deletes. Their markers leave the memtable when it ends.
    pub(super) absent: Vec<OwnedKey>,
    /// The size of the collected records. It leaves the node's dirty total when the flush ends.
    pub(super) dirty_bytes: i64,
    /// How much longer the flush may wait for large records. The simulator has one thread, and cannot wait.
    pub(super) wait_left: Duration,
}

/// How far a flush has come in one partition.
pub(in crate::engine::storage) struct Cursor {
    id: PartitionId,
    /// Where the next step begins. `None` after the last step.
    pub(in crate::engine::storage) next: Option<(Database, Token)>,
    has_begun: bool,
    /// `Partition::given_up` at the first step: the number of the partition's release, if the LSM tree still had
    /// records from before it.
    release: Option<u64>,
}

impl Cursor {
    pub(in crate::engine::storage) fn new(id: PartitionId) -> Self {
        Self {
            id,
            next: Some((Database(0), Token(0))),
            has_begun: false,
            release: None,
        }
    }
}

/// The dirty records of a step. Cells are encoded later, without the partition's lock.
#[derive(Default)]
pub(in crate::engine::storage) struct Taken {
    pub(in crate::engine::storage) changes: Vec<TreeChange>,
    /// Large records by their key in the tree. `changes` has no values for them.
    shared: BTreeMap<Vec<u8>, LargeRecord>,
    cells: Vec<TakenCells>,
    absent: Vec<OwnedKey>,
    dirty_bytes: usize,
    work: usize,
}

/// The changes of one collection.
struct TakenCells {
    name: Vec<u8>,
    generation: u64,
    changed: Changes,
    /// The changes to its indexes of scores and of field expiry times.
    indexed: Vec<Indexed>,
}

impl Flusher<'_> {
    /// The dirty records of these partitions, in the order of the tree. The iterator takes them step by step.
    pub(in crate::engine::storage) fn collect(
        self,
        collected: &mut Collected,
        ids: impl Iterator<Item = PartitionId>,
    ) -> impl Iterator<Item = ValueChange> {
        let mut cursors = ids.map(Cursor::new).peekable();
        let steps = std::iter::from_fn(move || {
            // Move on to the next partition once this one is done.
            cursors.next_if(|it| it.next.is_none());
            let before = collected.dirty_bytes;
            let (changes, count) = self.collect_step(collected, cursors.peek_mut()?);
            // One step can take a collection of any size, so each change reports its share.
            let share = (collected.dirty_bytes - before).cast_unsigned() / count.max(1) as u64;
            Some(changes.inspect(move |_| self.engine.memory.pacer.note_flushed(share)))
        });
        steps.flatten()
    }

    /// Takes one step's records under the lock, and then encodes and sorts them without it. Also returns their number.
    fn collect_step(
        &self,
        collected: &mut Collected,
        cursor: &mut Cursor,
    ) -> (impl Iterator<Item = ValueChange> + use<>, usize) {
        let mut taken = self.take_dirty(collected, cursor);
        // A released partition is taken whole. `delete_released` deletes every stored name that `changes` lacks, so
        // that must have all of them, including the cells.
        while cursor.release.is_some() && cursor.next.is_some() {
            let mut more = self.take_dirty(collected, cursor);
            taken.changes.append(&mut more.changes);
            taken.shared.extend(more.shared);
            taken.cells.append(&mut more.cells);
        }
        let (id, large) = (cursor.id, std::mem::take(&mut taken.shared));
        let shared = large
            .into_iter()
            .map(|(name, large)| (name, self.share(id, large, &mut collected.wait_left)));
        let mut shared: BTreeMap<Vec<u8>, TreeValue> = shared.collect();
        let cell_count: usize = taken.cells.iter().map(|it| it.changed.cell_count()).sum();
        let (mut changes, mut cells) = taken.into_changes(self.engine.name_key);
        if cursor.release.is_some() {
            // This leaves `cells` empty for the merge below.
            changes.extend(&mut cells);
        }
        // Already sorted by token, except for collisions, which clients cannot provoke.
        changes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.delete_released(id, cursor.release, &mut changes);
        let count = changes.len() + cell_count;
        let merged = merge_sorted(changes.into_iter(), cells);
        let filled = merged.map(move |change| match shared.remove(&change.0) {
            // A large record gets its value only here.
            Some(value) => (change.0, Some(value)),
            None => TreeValue::wrap(change),
        });
        (filled, count)
    }

    /// Copies a large record into a value for the tree. The memtable then gives up its own copy for that one, unless
    /// the key has changed meanwhile.
    fn share(&self, id: PartitionId, large: LargeRecord, wait_left: &mut Duration) -> TreeValue {
        let (key, record) = (large.key, Arc::new(large.record));
        let replace_by = |equal: Bytes| {
            let mut partition = self.keyspace.lock(id);
            let table = &mut partition.space_mut(large.database).table;
            // While `record` holds the buffer, nothing can edit it or reuse its address.
            // So the same address means an unchanged record. The swap changes no byte, and needs no flush (`false`).
            if let Some(found) = table.get_mut(large.token, &key, false)
                && found.record().as_ptr_range() == record.as_ptr_range()
            {
                found.hold(Content::<fn(&mut [u8])>::Shared(equal));
            }
        };
        // While the log or a link refers to the record, its request is in memory too. Wait a while for them to finish,
        // so that the flush's copies do not come on top.
        if record.len() > LARGE_GROUP_BYTES && !wait_left.is_zero() {
            replace_by(Bytes::from_owner(Lent(Arc::clone(&record))));
            for _ in 0..record.len() / BYTES_PER_PAUSE {
                let must_go_on =
                    wait_left.is_zero() || self.engine.stopping.load(Ordering::Acquire);
                if Bytes::is_unique(&record) || must_go_on {
                    break;
                }
                std::thread::sleep(UNSHARED_PAUSE);
                *wait_left = wait_left.saturating_sub(UNSHARED_PAUSE);
            }
        }
        // A tree value is a prefix, which holds the key if that is long, and then the record. An empty record gives the
        // prefix alone.
        let mut head = Vec::new();
        append_record_value(&mut head, &key, &[]);
        let value = TreeValue::shared(&head, &record);
        replace_by(Bytes::from_owner(value.clone()).slice(head.len()..));
        value
    }

    /// The part of a step that holds the partition's lock.
    pub(in crate::engine::storage) fn take_dirty(
        &self,
        collected: &mut Collected,
        cursor: &mut Cursor,
    ) -> Taken {
        let mut taken = Taken::default();
        let mut partition = self.keyspace.lock(cursor.id);
        if !cursor.has_begun {
            cursor.has_begun = true;
            cursor.release = partition.given_up;
        }
        // Stop if the partition was released since the first step. The next flush deletes all that this one stores, so
        // writes from after the release must stay dirty for it.
        if partition.given_up != cursor.release {
            cursor.next = None;
        }
        let is_resident = partition.complete;
        while let Some((first, from)) = cursor.next
            && !Threshold::FlushStepWork.is_reached(taken.work, STEP_WORK)
        {
            // A space is the memtable and the indexes of one database. Find the first one at or after the cursor.
            let Some((database, space)) = partition.spaces_mut().find(|it| it.0 >= first) else {
                cursor.next = None;
                break;
            };
            // A backup must first save its view of this space. That work takes the place of this step.
            if !space.continue_sealing() {
                break;
            }
            let from = if database == first { from } else { Token(0) };
            let page = KeyLocation::new(cursor.id, database, from);
            cursor.next =
                match self.take_page(space, page, collected.epoch, is_resident, &mut taken) {
                    Some(token) => Some((database, token)),
                    // This database is done, so go to the start of the next.
                    None => database.0.checked_add(1).map(|it| (Database(it), Token(0))),
                };
        }
        // Otherwise the next step could take the lock again before a waiting worker wakes up.
        MutexGuard::unlock_fair(partition);
        collected.absent.append(&mut taken.absent);
        collected.dirty_bytes += taken.dirty_bytes as i64;
        taken
    }

    /// Takes the dirty records from a token to the end of its page. Returns the start of the next page, if any.
    /// `is_resident`: the whole partition is in memory.
    fn take_page(
        &self,
        space: &mut Space,
        from: KeyLocation,
        epoch: u8,
        is_resident: bool,
        taken: &mut Taken,
    ) -> Option<Token> {
        // The sweep does not run during a flush, so the tree has these records before it reads the agenda.
        let mut walk = self.engine.sweep.walk.lock();
        let agenda = walk.agenda(from.partition);
        // `stale` here and `HAS_CELLS` below both mean that the tree has obsolete cells, which the sweep must remove.
        // Only the first page takes `stale`. Later, it may be for a key that this flush has passed.
        agenda.is_all_due |= from.token == Token(0) && std::mem::take(&mut space.stale);
        let timetable = agenda.timetable(from.database);
        self.engine.sweeper().fit_timetable(timetable, space);
        taken.work += PAGE_WORK;
        let table = &mut space.table;
        table.collect_dirty_page(from.token, epoch, |token, found| {
            let mut note = |event: Option<Event>| {
                if let Some(event) = event {
                    timetable.add(token, event);
                }
            };
            let key = found.key();
            let key_ref = KeyLocation { token, ..from }.with_key(key);
            let name = record_key(key_ref, &self.engine.name_key);
            taken.dirty_bytes += found.bytes();
            taken.work += 1 + found.bytes() / BYTES_PER_WORK;
            note(found.is(entry::HAS_CELLS).then_some(Event::NextScan));
            if found.is(entry::ABSENT) {
                // An "absent" marker deletes the key from the tree.
                taken.absent.push(key_ref.into());
                taken.changes.push((name, None));
            } else if let Ok(Peek::Collection(number)) = record::peek(found.record()) {
                // The entry refers to a large collection. Take its header, and the cells that have changed.
                let Some(collection) = space.collections.get_mut(number) else {
                    return;
                };
                taken.dirty_bytes += collection.accounted.take_dirty_bytes();
                let expiry = collection.accounted.expiry;
                note(expiry.map(Event::CollectionExpires));
                let fields = collection.field_ttls().summary();
                note(fields.map(|it| Event::FieldExpires(it.first)));
                self.state.has_had_cells.store(true, Ordering::Relaxed);
                let mut indexed = collection.unflushed().take_score_entries();
                indexed.extend(collection.unflushed().take_deadline_entries());
                taken.changes.push(head_change(collection, &name, key));
                let generation = collection.generation();
                let changed = collection.unflushed().take_cells();
                taken.work += changed.cell_count();
                taken.cells.push(TakenCells {
                    name,
                    generation,
                    changed,
                    indexed,
                });
            } else {
                // Any other record is one tree entry. A large one has a buffer that can be shared.
                note(match Event::of_record(found.record()) {
                    Some(it) if is_resident && !it.is_for_cold_keys() => Some(Event::MayBeCold),
                    event => event,
                });
                if let Some(record) = found.shared().cloned() {
                    let large = LargeRecord {
                        database: from.database,
                        token,
                        key: key.into(),
                        record,
                    };
                    taken.shared.insert(name.clone(), large);
                    // This `None` is no delete: `collect_step` fills in the value from `shared`.
                    return taken.changes.push((name, None));
                }
                let mut value = Vec::with_capacity(found.record().len());
                append_record_value(&mut value, key, found.record());
                taken.changes.push((name, Some(value)));
            }
        })
    }
}

impl Taken {
    /// Encodes everything as tree entries. The cells come apart from the rest, and sorted. Each is encoded only when
    /// it is needed, because a collection can have millions.
    pub(in crate::engine::storage) fn into_changes(
        self,
        name_key: [u8; 16],
    ) -> (Vec<TreeChange>, impl Iterator<Item = TreeChange>) {
        let mut changes = self.changes;
        let mut cells = self.cells;
        cells.cold_sort_by(|one, other| one.name.cmp(&other.name));
        for taken in &mut cells {
            let change = |entry| index_change(&taken.name, taken.generation, &entry, &name_key);
            let indexed = std::mem::take(&mut taken.indexed).into_iter();
            changes.extend(indexed.map(change));
        }
        let cells = cells.into_iter().flat_map(move |taken| {
            let (name, generation) = (taken.name, taken.generation);
            let changed = taken.changed.flat_map(move |mut batch| {
                sort_cells(&mut batch, &name_key);
                batch
            });
            changed.map(move |cell| cell_change(&name, generation, &cell, &name_key))
        });
        (changes, cells)
    }
}

/// Merges two sorted sequences.
fn merge_sorted(
    one: impl Iterator<Item = TreeChange>,
    other: impl Iterator<Item = TreeChange>,
) -> impl Iterator<Item = TreeChange> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(first), Some(second)) if second.0 < first.0 => other.next(),
        (Some(_), _) => one.next(),
        (None, _) => other.next(),
    })
}
