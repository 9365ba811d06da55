//! Removes expired records and old tombstones from the LSM tree.
//!
//! No in-memory index lists cold records that have expired, can be garbage-collected or were deleted by FLUSHDB. The
//! flusher finds them with a slow scan of the tree, the *sweep*.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::dirty::is_permanent;
use crate::node::storage::DiskEngine;
use crate::node::storage::cells::{head_of, surviving_flushdb};
use crate::node::storage::metadata::meta;
use crate::protocol::gc::Floors;
use crate::record;
use crate::record::collection::stored::Head;
use crate::store::key::{
    RecordKey, generation_of, parse_record_key, parse_record_value, partition_of, partition_range,
};
use crate::store::tree::{Change, Tree, TreeError};
use crate::types::{Database, PartitionId, WallMs};
use crate::version::Floor;

/// The most records in one step. There are ten steps a second.
const STEP_RECORDS: usize = 2_000;

/// The most bytes in one step, which matters for large values.
const STEP_BYTES: usize = 4 << 20;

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
    /// The tree entries to delete.
    dead: Vec<Change>,
    /// The names and values of the tombstones among `dead`, which must also leave the Merkle tree.
    forgotten: Vec<(Vec<u8>, Vec<u8>)>,
}

impl StepFindings {
    fn is_full(&self) -> bool {
        self.records >= STEP_RECORDS || self.bytes >= STEP_BYTES
    }
}

impl DiskEngine {
    /// Scans the next records of the tree. Deletes collectable tombstones and records that a FLUSHDB covers. Loads
    /// expired records into the memtable, where they are reaped.
    pub(in crate::node::storage) fn sweep_step(&self) {
        let applier = &self.applier;
        if !applier.sweep.load(Ordering::Acquire) {
            return;
        }
        let _one_at_a_time = applier.sweeping.lock();
        if self.stopping.load(Ordering::Acquire) {
            return;
        }
        let now = self.clock.now();
        let (from, number) = {
            let mut walk = applier.walk.lock();
            if walk.rests_until.is_some_and(|until| now < until) {
                return;
            }
            walk.began.get_or_insert(now);
            (walk.from.clone(), walk.number)
        };
        let mut met = StepFindings {
            kept: self.stored_floors(),
            ..StepFindings::default()
        };
        let mut heads = Heads::new(&*self.tree);
        let visited = self.tree.visit(&from, None, &mut |name, value| {
            self.meet(&mut heads, &mut met, (name, value));
            met.records += 1;
            met.bytes += name.len() + value.len();
            met.last.clear();
            met.last.extend_from_slice(name);
            if met.is_full() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        let next = match &visited {
            Ok(()) => met.is_full().then(|| [&*met.last, &[0]].concat()),
            // Leave the rest of the unreadable partition to the next scan, and continue with the others.
            Err(_) => self.next_partition(from.as_slice().max(&met.last)),
        };
        if !met.dead.is_empty()
            && let Err(reason) = self.delete(&met.dead)
        {
            self.fail_unless_stopping(&reason);
        }
        for (name, value) in &met.forgotten {
            self.unhash(name, value);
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

    /// Fsyncs the log, then deletes the entries. Otherwise a power loss could undo the cause, such as a FLUSHDB, but
    /// not the deletes.
    fn delete(&self, dead: &[Change]) -> Result<(), String> {
        self.sync_all()?;
        let deleted = self.retry_while_full(|| self.tree.ingest(&mut dead.iter().cloned()));
        deleted.map(|_| ())
    }

    /// Decides what to do with one tree entry, and records that in `met`.
    fn meet(&self, heads: &mut Heads<'_>, met: &mut StepFindings, (name, value): (&[u8], &[u8])) {
        if parse_record_key(name).is_some_and(|parsed| !parsed.rest.is_empty()) {
            if !heads.has(name) {
                met.dead.push((name.to_vec(), None));
            }
            return;
        }
        heads.note(name, value);
        let verdict = self.judge((name, value), &met.kept, self.now());
        met.again |= !matches!(verdict, Verdict::Keep);
        match verdict {
            Verdict::Keep | Verdict::Later => {}
            Verdict::Delete => met.dead.push((name.to_vec(), None)),
            Verdict::Forget => {
                met.dead.push((name.to_vec(), None));
                met.forgotten.push((name.to_vec(), value.to_vec()));
            }
            Verdict::Reap(database, key) => {
                self.loader.load_detached(&self.keyspace, database, &key);
            }
        }
    }

    /// Removes a collected tombstone from the Merkle tree, unless it was loaded into the memtable meanwhile.
    fn unhash(&self, name: &[u8], value: &[u8]) {
        let Some(place) = parse_record_key(name) else {
            return;
        };
        let Some((key, bytes)) = parse_record_value(place.name, value) else {
            return;
        };
        let mut partition = self.keyspace.lock(place.partition);
        // Invalidates reads of the tree that began before the delete.
        partition.evictions += 1;
        let space = partition.space_mut(place.database);
        if !Head::is(bytes)
            && space.table.get(place.token, key).is_none()
            && let Some(left) = surviving_flushdb(&self.keyspace, place.database, bytes)
        {
            space.hashes.toggle(place.token, &left);
        }
    }

    /// Decides on a collection header. One that a FLUSHDB covers is deleted, and its cells follow in a later step. An
    /// expired one is reaped like any other key.
    fn judge_head(&self, place: &RecordKey<'_>, key: &[u8], bytes: &[u8], now: WallMs) -> Verdict {
        if surviving_flushdb(&self.keyspace, place.database, bytes).is_some() {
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
            return match due {
                None => Verdict::Keep,
                Some(at) if at <= now => Verdict::Reap(place.database, key.to_vec()),
                Some(_) => Verdict::Later,
            };
        }
        let partition = self.keyspace.lock(place.partition);
        let known = partition
            .space(place.database)
            .and_then(|s| s.table.get(place.token, key));
        if known.is_none() {
            Verdict::Delete
        } else {
            Verdict::Later
        }
    }

    /// Decides on a record or a collection header. `kept` has the floors that the tree's metadata stores.
    fn judge(&self, (name, value): (&[u8], &[u8]), kept: &Floors, now: WallMs) -> Verdict {
        let Some(place) = parse_record_key(name) else {
            return Verdict::Keep;
        };
        let Some((key, bytes)) = parse_record_value(place.name, value) else {
            return Verdict::Keep;
        };
        if Head::is(bytes) {
            return self.judge_head(&place, key, bytes, now);
        }
        let left = surviving_flushdb(&self.keyspace, place.database, bytes);
        let (flushed, bytes) = (left.is_none(), left.as_deref().unwrap_or(bytes));
        if !flushed && is_permanent(bytes) {
            return Verdict::Keep;
        }
        let Ok(decoded) = record::decode(bytes) else {
            return Verdict::Keep;
        };
        let partition = self.keyspace.lock(place.partition);
        let floors = &self.keyspace.floors;
        let heard = floors.have_all_heard();
        let goes = |floor: &Floor| decoded.is_forgettable(floor, heard, now);
        // Check the tree's floor too: replaying a group that was logged late would resurrect the key.
        let kept = kept.get(&place.partition).unwrap_or(Floor::NONE);
        let has_ended = !decoded.has_value() && floors.has_ended_everywhere(&decoded, now);
        let dead = has_ended && goes(&partition.floor) && goes(kept);
        if flushed || dead {
            // A version in the memtable is newer, and will replace this one.
            let known = partition
                .space(place.database)
                .and_then(|s| s.table.get(place.token, key));
            return match known {
                Some(_) => Verdict::Later,
                None if flushed => Verdict::Delete,
                None => Verdict::Forget,
            };
        }
        if has_ended {
            floors
                .retirement
                .want_covered(decoded.history(), &partition.floor);
        }
        drop(partition);
        if decoded.has_value() && decoded.is_dead(now) {
            return Verdict::Reap(place.database, key.to_vec());
        }
        Verdict::Later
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

enum Verdict {
    /// The record needs no further visit.
    Keep,
    /// The record must be checked again in a later scan.
    Later,
    /// Deleted by FLUSHDB, and already absent from the Merkle tree.
    Delete,
    /// A tombstone below the floor.
    Forget,
    /// The key has expired data. The sweep loads it, so that active expiry finds it.
    Reap(Database, Vec<u8>),
}
