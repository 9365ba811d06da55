//! Removes expired records and old tombstones from the LSM tree.
//!
//! No in-memory index lists cold records that have expired, can be garbage-collected or were deleted by FLUSHDB. The
//! flusher finds them with a slow scan of the tree, the *sweep*. It speeds up where it finds many.
//!
//! Each ingestion adds a run, and every ten runs start a merge. So the sweep leaves the delete of a key to the next
//! flush, and deletes the cells of old generations in large batches.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::dirty::is_permanent;
use crate::node::keyspace::partition::Partition;
use crate::node::storage::DiskEngine;
use crate::node::storage::cells::{head_of, surviving_flushdb};
use crate::node::storage::metadata::meta;
use crate::protocol::gc::Floors;
use crate::record;
use crate::record::collection::stored::Head;
use crate::store::key::{
    RecordKey, generation_of, parse_record_key, parse_record_value, partition_of, partition_range,
};
use crate::store::table::{Entry, entry};
use crate::store::tree::{Tree, TreeError};
use crate::types::{PartitionId, WallMs};
use crate::version::Floor;

/// The records in a step that finds nothing. There are up to ten steps a second.
const STEP_RECORDS: usize = 2_000;

/// Each entry that a step loads or deletes extends it by this many records.
const RECORDS_PER_FIND: usize = 10;

/// The most records in one step. Active expiry reaps that many before the next step.
const STEP_RECORDS_MAX: usize = 20_000;

/// The most bytes in one step, which matters for large values.
const STEP_BYTES: usize = 4 << 20;

/// Dead cells are deleted once their names have this size, or when the scan ends.
const CELL_BATCH_BYTES: usize = 4 << 20;

/// The pause between two scans is this multiple of a scan's duration, within the bounds below.
const REST_FACTOR: u32 = 9;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// The progress of one scan of the whole tree.
#[derive(Default)]
pub(in crate::node::storage) struct Walk {
    from: Vec<u8>,
    began: Option<Instant>,
    /// When the next scan may begin.
    rests_until: Option<Instant>,
    /// Some record will expire or become collectable later, so another scan is needed.
    again: bool,
    /// A part of the tree could not be read.
    has_gaps: bool,
    /// Identifies the scan, so that a running step notices a restart by FLUSHDB.
    number: u64,
}

/// The tree keys of cells of old generations, in ascending order. Flushes may run while they wait for their delete,
/// because a generation never returns.
#[derive(Default)]
pub(in crate::node::storage) struct DeadCells {
    names: Vec<Vec<u8>>,
    bytes: usize,
}

impl Walk {
    /// Begins again, at once.
    pub(in crate::node::storage) fn restart(&mut self) {
        *self = Self {
            number: self.number + 1,
            ..Self::default()
        };
    }

    /// Requests another scan after this one.
    pub(super) fn want_again(&mut self) {
        self.again = true;
    }
}

/// The findings of one step.
#[derive(Default)]
struct StepFindings {
    /// The floors stored in the tree's metadata.
    kept: Floors,
    records: usize,
    bytes: usize,
    /// The last tree key visited.
    last: Vec<u8>,
    /// Another scan is needed.
    again: bool,
    /// The entries that were loaded or will be deleted.
    finds: usize,
}

impl StepFindings {
    fn is_full(&self) -> bool {
        let records = (STEP_RECORDS + self.finds * RECORDS_PER_FIND).min(STEP_RECORDS_MAX);
        self.records >= records || self.bytes >= STEP_BYTES
    }
}

impl DiskEngine {
    /// Scans the next records of the tree. Drops collectable tombstones and records that a FLUSHDB covers. Loads
    /// expired records into the memtable, where they are reaped. No flush may run meanwhile.
    pub(in crate::node::storage) fn sweep_step(&self) {
        let applier = &self.applier;
        if !applier.sweep.load(Ordering::Acquire) {
            return;
        }
        let mut dead_cells = applier.sweeping.lock();
        let now = self.clock.now();
        let rests_until = applier.walk.lock().rests_until;
        if rests_until.is_some_and(|until| now < until) {
            return;
        }
        // Dropped keys are dirty. They must leave room for writers, and on the disk for their own flush.
        let room = self.free_bytes().unwrap_or(u64::MAX);
        let dirty_max = room.min(self.limits.dirty_bytes()) / 2;
        let must_wait = || self.dirty_bytes() > dirty_max;
        if must_wait() || self.stopping.load(Ordering::Acquire) {
            return;
        }
        let (from, number) = {
            let mut walk = applier.walk.lock();
            walk.began.get_or_insert(now);
            (walk.from.clone(), walk.number)
        };
        if from.is_empty() {
            // A FLUSHDB may have restarted the scan in the middle of a batch.
            self.delete(&mut dead_cells);
        }
        let mut met = StepFindings {
            kept: self.stored_floors(),
            ..StepFindings::default()
        };
        let mut heads = Heads::new(&*self.tree);
        let mut is_cut = false;
        let visited = self.tree.visit(&from, None, &mut |name, value| {
            self.meet(&mut heads, &mut met, &mut dead_cells, (name, value));
            met.records += 1;
            met.bytes += name.len() + value.len();
            met.last.clear();
            met.last.extend_from_slice(name);
            is_cut = met.is_full() || must_wait();
            if is_cut {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        let next = match &visited {
            Ok(()) => is_cut.then(|| [&*met.last, &[0]].concat()),
            // Leave the rest of the unreadable partition to the next scan, and continue with the others.
            Err(_) => self.next_partition(from.as_slice().max(&met.last)),
        };
        if next.is_none() || dead_cells.bytes >= CELL_BATCH_BYTES {
            self.delete(&mut dead_cells);
        }
        let mut walk = applier.walk.lock();
        if walk.number != number {
            return;
        }
        walk.again |= met.again || visited.is_err();
        if let Err(error) = visited
            && !std::mem::replace(&mut walk.has_gaps, true)
        {
            tracing::warn!(%error, "the GC scan is skipping an unreadable part of the LSM tree");
        }
        if let Some(next) = next {
            walk.from = next;
            return;
        }
        if !walk.again {
            applier.sweep.store(false, Ordering::Release);
        }
        let took = walk
            .began
            .map_or(Duration::ZERO, |began| now.duration_since(began));
        let least = if walk.has_gaps { PAUSE_MAX } else { PAUSE_MIN };
        let rest = (took * REST_FACTOR).clamp(least, PAUSE_MAX);
        walk.restart();
        walk.rests_until = Some(now + rest);
    }

    /// The first tree key of the partition after that of `name`, if there is one.
    fn next_partition(&self, name: &[u8]) -> Option<Vec<u8>> {
        let next = partition_of(name).0.saturating_add(1);
        let is_there = next < self.keyspace.partition_count();
        is_there.then(|| partition_range(PartitionId(next)).0)
    }

    /// The floors stored in the tree's metadata. Recovery replays no write at or below them.
    pub(in crate::node::storage) fn stored_floors(&self) -> Floors {
        let kept = self.tree.get_meta(meta::FLOORS).ok().flatten();
        let floors = kept.and_then(|bytes| meta::decode_floors(&bytes));
        floors.map(|(_, floors)| floors).unwrap_or_default()
    }

    /// The flush that replaced their headers is durable, so this needs no fsync of the log.
    fn delete(&self, batch: &mut DeadCells) {
        let cells = std::mem::take(batch);
        if cells.names.is_empty() {
            return;
        }
        let deletes = || cells.names.iter().map(|name| (name.clone(), None));
        if let Err(reason) = self.retry_while_full(|| self.tree.ingest(&mut deletes())) {
            self.fail_unless_stopping(&reason);
        }
    }

    /// Handles one tree entry, and records the result in `met`.
    fn meet(
        &self,
        heads: &mut Heads<'_>,
        met: &mut StepFindings,
        dead_cells: &mut DeadCells,
        (name, value): (&[u8], &[u8]),
    ) {
        let Some(place) = parse_record_key(name) else {
            return;
        };
        if !place.rest.is_empty() {
            if !heads.has(name) {
                dead_cells.names.push(name.to_vec());
                dead_cells.bytes += name.len();
                met.finds += 1;
            }
            return;
        }
        heads.note(name, value);
        let Some((key, bytes)) = parse_record_value(place.name, value) else {
            return;
        };
        let outcome = if Head::is(bytes) {
            self.meet_head(&place, key, bytes)
        } else {
            self.meet_record(&place, key, bytes, &met.kept)
        };
        met.again |= outcome != Outcome::Permanent;
        met.finds += usize::from(outcome == Outcome::Found);
    }

    /// Loads an expired key, so that active expiry finds it.
    fn load_expired(&self, place: &RecordKey<'_>, key: &[u8]) -> Outcome {
        if self.loader.load_head(&self.keyspace, place.database, key) {
            Outcome::Found
        } else {
            Outcome::Later
        }
    }

    /// Makes the next flush delete a key from the tree. `hashed` is the record that the Merkle tree has for it.
    fn drop_key(
        &self,
        partition: &mut Partition,
        (place, key): (&RecordKey<'_>, &[u8]),
        hashed: Option<&[u8]>,
    ) -> Outcome {
        let is_released = partition.given_up.is_some();
        // The Merkle trees of a complete partition have only what its memtable has.
        let hashed = hashed.filter(|_| !partition.complete);
        let space = partition.space_mut(place.database);
        // A version in the memtable is at least as new. The next flush deletes a released partition anyway.
        if is_released || space.table.get(place.token, key).is_some() {
            return Outcome::Later;
        }
        if let Some(record) = hashed {
            space.hashes.toggle(place.token, record);
        }
        let marker = Entry::marker(key, entry::ABSENT | entry::DIRTY);
        let bytes = marker.bytes() as isize;
        space.table.insert(place.token, marker);
        self.keyspace.add_sums(bytes, bytes);
        Outcome::Found
    }

    /// Drops a collection header that a FLUSHDB covers, whose cells follow in a later scan. Loads an expired one.
    fn meet_head(&self, place: &RecordKey<'_>, key: &[u8], bytes: &[u8]) -> Outcome {
        if surviving_flushdb(&self.keyspace, place.database, bytes).is_none() {
            return self.drop_key(&mut self.keyspace.lock(place.partition), (place, key), None);
        }
        let actors = || self.keyspace.actors.lock().clone();
        // If it were loaded before the grace period ends, it would only be evicted again.
        let late = |at: WallMs| WallMs(at.0.saturating_add(self.keyspace.grace_ms()));
        let due = Head::decode(bytes).ok().and_then(|head| {
            let fields = head.field_deadlines.map(|fields| fields.first);
            head.deadline(actors)
                .map(late)
                .into_iter()
                .chain(fields)
                .min()
        });
        match due {
            None => Outcome::Permanent,
            Some(at) if at <= self.now() => self.load_expired(place, key),
            Some(_) => Outcome::Later,
        }
    }

    /// Drops a record that a FLUSHDB or the floors cover, and loads an expired one. `kept` has the floors that the
    /// tree's metadata stores.
    fn meet_record(
        &self,
        place: &RecordKey<'_>,
        key: &[u8],
        bytes: &[u8],
        kept: &Floors,
    ) -> Outcome {
        let left = surviving_flushdb(&self.keyspace, place.database, bytes);
        let (flushed, bytes) = (left.is_none(), left.as_deref().unwrap_or(bytes));
        if !flushed && is_permanent(bytes) {
            return Outcome::Permanent;
        }
        let Ok(decoded) = record::decode(bytes) else {
            return Outcome::Permanent;
        };
        let now = self.now();
        let mut partition = self.keyspace.lock(place.partition);
        let floors = &self.keyspace.floors;
        let heard = floors.have_all_heard();
        let goes = |floor: &Floor| decoded.is_forgettable(floor, heard, now);
        // Check the tree's floor too: replaying a group that was logged late would resurrect the key.
        let kept = kept.get(&place.partition).unwrap_or(Floor::NONE);
        let has_ended = !decoded.has_value() && floors.has_ended_everywhere(&decoded, now);
        if flushed {
            return self.drop_key(&mut partition, (place, key), None);
        }
        if has_ended && goes(&partition.floor) && goes(kept) {
            // A FLUSHDB may have come before the lock, and has then reset the Merkle tree.
            let hashed = surviving_flushdb(&self.keyspace, place.database, bytes);
            let outcome = self.drop_key(&mut partition, (place, key), hashed.as_deref());
            let forgotten = &self.keyspace.sums.forgotten;
            forgotten.fetch_add(u64::from(outcome == Outcome::Found), Ordering::Relaxed);
            return outcome;
        }
        if has_ended {
            floors
                .retirement
                .want_covered(decoded.history(), &partition.floor);
        }
        drop(partition);
        if decoded.has_value() && decoded.is_dead(now) {
            return self.load_expired(place, key);
        }
        Outcome::Later
    }
}

/// Finds the current generation of the collection that a scanned cell belongs to.
struct Heads<'t> {
    tree: &'t dyn Tree,
    /// The last key's name, and its generation if it is a collection. An error means a format of a later release.
    last: (Vec<u8>, Result<Option<u64>, TreeError>),
}

impl<'t> Heads<'t> {
    fn new(tree: &'t dyn Tree) -> Self {
        Self {
            tree,
            last: (Vec::new(), Ok(None)),
        }
    }

    fn note(&mut self, name: &[u8], value: &[u8]) {
        let found = parse_record_key(name).and_then(|at| parse_record_value(at.name, value));
        let head = found.map_or(Ok(None), |(_, bytes)| head_of(bytes));
        let generation = head.map(|head| head.map(|head| head.generation));
        self.last = (name.to_vec(), generation);
    }

    /// Whether the cell belongs to its key's current generation. True if that cannot be determined.
    fn has(&mut self, cell: &[u8]) -> bool {
        let Some(parsed) = parse_record_key(cell) else {
            return true;
        };
        let Some(name) = cell.get(..cell.len() - parsed.rest.len()) else {
            return true;
        };
        if self.last.0 != name {
            match self.tree.get(name) {
                Ok(Some(value)) => self.note(name, &value),
                Ok(None) => self.last = (name.to_vec(), Ok(None)),
                Err(_) => return true,
            }
        }
        let Ok(generation) = self.last.1 else {
            return true;
        };
        generation_of(parsed.rest).is_none_or(|of| Some(of) == generation)
    }
}

/// What the sweep has done with a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The record needs no further visit.
    Permanent,
    /// The record must be checked again in a later scan.
    Later,
    /// The key was loaded or dropped. A later scan checks that it is gone.
    Found,
}
