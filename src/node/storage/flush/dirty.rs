//! Collects the dirty records of a partition, in the key order of the LSM tree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::agenda::{Agenda, Event};
use super::flusher::Absent;
use crate::node::keyspace::partition::Space;
use crate::node::storage::cells::{cell_change, head_change, index_change};
use crate::node::storage::{DiskEngine, LARGE_GROUP_BYTES};
use crate::record::collection::{Changed, Indexed};
use crate::record::{self, Peek};
use crate::store::key::{append_record_value, record_key};
use crate::store::table::{Content, entry};
use crate::store::tree::{Change, Value, ValueChange};
use crate::types::{Database, PartitionId, Token};

/// The pause between two checks of whether a large record is still in use.
const UNSHARED_PAUSE: Duration = Duration::from_millis(10);

/// The flusher makes one such pause for this many bytes of a record at most. A healthy link is faster.
const BYTES_PER_PAUSE: usize = 256 << 10;

/// Lends a record to the memtable without counting as a reference to its buffer.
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

/// The dirty records taken from a partition. Cells are encoded later, without the partition's lock.
#[derive(Default)]
pub(in crate::node::storage) struct Taken {
    pub(in crate::node::storage) changes: Vec<Change>,
    /// Large records by their key in the tree. `changes` has no values for them.
    shared: BTreeMap<Vec<u8>, LargeRecord>,
    cells: Vec<TakenCells>,
    /// The partition's release number, if the LSM tree still has records from before its release.
    given_up: Option<u64>,
    summary: Summary,
}

/// What the flush must remember of a partition's dirty records, after it has written them.
#[derive(Default)]
pub(super) struct Summary {
    /// The dropped keys, whose markers can then leave the memtable.
    pub(super) absent: Vec<Absent>,
    /// The expiries and floors that the records wait for.
    pub(super) agenda: Agenda,
    pub(super) dirty_bytes: i64,
}

/// The changes of one collection.
struct TakenCells {
    name: Vec<u8>,
    generation: u64,
    changed: Vec<Changed>,
    indexed: Vec<Indexed>,
}

impl DiskEngine {
    /// Takes the dirty records of one partition for the flush `epoch`, sorted in tree order. It may wait for large
    /// records as long as `wait_left` lasts.
    pub(super) fn collect(
        &self,
        id: PartitionId,
        epoch: u8,
        wait_left: &mut Duration,
    ) -> (impl Iterator<Item = ValueChange> + use<>, Summary) {
        let mut taken = self.take_dirty(id, epoch);
        let summary = std::mem::take(&mut taken.summary);
        let (given_up, large) = (taken.given_up, std::mem::take(&mut taken.shared));
        let shared = large
            .into_iter()
            .map(|(name, large)| (name, self.share(id, large, wait_left)));
        let mut shared: BTreeMap<Vec<u8>, Value> = shared.collect();
        let mut changes = taken.into_changes(&self.name_key);
        // Already sorted by token, except for collisions, which clients cannot provoke.
        changes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.delete_released(id, given_up, &mut changes);
        let changes = changes
            .into_iter()
            .map(move |change| match shared.remove(&change.0) {
                Some(value) => (change.0, Some(value)),
                None => Value::wrap(change),
            });
        (changes, summary)
    }

    /// Copies a large record into a value for the tree. The memtable then gives up its own copy for that one, unless the
    /// key has changed meanwhile.
    fn share(&self, id: PartitionId, large: LargeRecord, wait_left: &mut Duration) -> Value {
        let (key, record) = (large.key, Arc::new(large.record));
        let replace_by = |equal: Bytes| {
            let mut partition = self.keyspace.lock(id);
            let table = &mut partition.space_mut(large.database).table;
            // While `record` holds the buffer, nothing can edit it or reuse its address.
            if let Some(found) = table.get_mut(large.token, &key, false)
                && found.record().as_ptr_range() == record.as_ptr_range()
            {
                found.hold(Content::<fn(&mut [u8])>::Shared(equal));
            }
        };
        // While the log or a link refers to the record, its request is in memory too. The copies of a flush would add
        // to both.
        if record.len() > LARGE_GROUP_BYTES && !wait_left.is_zero() {
            replace_by(Bytes::from_owner(Lent(Arc::clone(&record))));
            for _ in 0..record.len() / BYTES_PER_PAUSE {
                if Bytes::is_unique(&record)
                    || wait_left.is_zero()
                    || self.stopping.load(Ordering::Acquire)
                {
                    break;
                }
                std::thread::sleep(UNSHARED_PAUSE);
                *wait_left = wait_left.saturating_sub(UNSHARED_PAUSE);
            }
        }
        let mut head = Vec::new();
        append_record_value(&mut head, &key, &[]);
        let value = Value::shared(&head, &record);
        replace_by(Bytes::from_owner(value.clone()).slice(head.len()..));
        value
    }

    /// The step of [`Self::collect`] that holds the partition's lock.
    pub(in crate::node::storage) fn take_dirty(&self, id: PartitionId, epoch: u8) -> Taken {
        let mut taken = Taken::default();
        let Taken {
            changes,
            shared,
            cells,
            given_up,
            summary:
                Summary {
                    absent,
                    agenda,
                    dirty_bytes,
                },
        } = &mut taken;
        let mut partition = self.keyspace.lock(id);
        *given_up = partition.given_up;
        for (database, space) in partition.spaces_mut() {
            space.seal_snapshots();
            agenda.extend(std::mem::take(&mut space.stale).then_some(Event::NextScan));
            let Space {
                table, collections, ..
            } = space;
            table.collect_dirty(epoch, |token, found| {
                let key = found.key();
                let name = record_key((id, database, token), key, &self.name_key);
                *dirty_bytes += found.bytes() as i64;
                agenda.extend(found.is(entry::HAS_CELLS).then_some(Event::NextScan));
                if found.is(entry::ABSENT) {
                    absent.push((id, database, token, key.into()));
                    changes.push((name, None));
                } else if let Ok(Peek::Collection(number)) = record::peek(found.record()) {
                    let Some(collection) = collections.get_mut(number) else {
                        return;
                    };
                    *dirty_bytes += collection.take_dirty() as i64;
                    agenda.extend(collection.indexed().map(Event::CollectionExpires));
                    let fields = collection.field_deadlines();
                    agenda.extend(fields.map(|it| Event::FieldExpires(it.first)));
                    self.applier.cells.store(true, Ordering::Relaxed);
                    let mut indexed = collection.take_indexed();
                    indexed.extend(collection.take_deadline_entries());
                    changes.push(head_change(collection, &name, key));
                    cells.push(TakenCells {
                        name,
                        generation: collection.generation(),
                        changed: collection.take_changed(),
                        indexed,
                    });
                } else {
                    agenda.extend(Event::of_record(found.record()));
                    if let Some(record) = found.shared().cloned() {
                        let large = LargeRecord {
                            database,
                            token,
                            key: key.into(),
                            record,
                        };
                        shared.insert(name.clone(), large);
                        return changes.push((name, None));
                    }
                    let mut value = Vec::with_capacity(found.record().len());
                    append_record_value(&mut value, key, found.record());
                    changes.push((name, Some(value)));
                }
            });
        }
        drop(partition);
        taken
    }
}

impl Taken {
    /// Encodes everything as tree entries, unsorted.
    pub(in crate::node::storage) fn into_changes(self, name_key: &[u8; 16]) -> Vec<Change> {
        let Self {
            mut changes, cells, ..
        } = self;
        for taken in cells {
            let of = (&*taken.name, taken.generation);
            let (changed, indexed) = (taken.changed.into_iter(), taken.indexed.into_iter());
            changes.extend(changed.map(|cell| cell_change(of, &cell, name_key)));
            changes.extend(indexed.map(|entry| index_change(of, &entry, name_key)));
        }
        changes
    }
}
