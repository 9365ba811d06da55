//! Removes expired records and old tombstones from the LSM tree.
//!
//! No in-memory index lists cold records that have expired, can be garbage-collected or were deleted by FLUSHDB. The
//! flusher finds them with a slow scan of the tree, the *sweep*. It speeds up where it finds many, and reads only
//! the ranges in which a partition's [`Agenda`] has something due.
//!
//! Each ingestion adds a run, and every ten runs start a merge. So the sweep leaves the delete of a key to the next
//! flush, and deletes the cells of old generations in large batches.
//!
//! The disk limit cannot wait for that pace. It asks for an *urgent* scan, which starts at once and has no pauses.
//!
//! A scan (`Walk`) runs in short *steps* between flushes. `sweep_step` calls `sweep_range`, which calls
//! `visit_entry`:
//!
//! - An expired key is loaded into the memtable, where active expiry deletes it.
//! - A key that FLUSHDB has deleted gets a dirty "absent" marker, which the next flush turns into a delete.
//! - So does a tombstone below the *floor*, the version vector up to which this node has seen every write. It goes
//!   at the same age as one in the memtable, so the owners' Merkle trees stay equal whichever of them have it cached.
//! - A *cell* (an element of a collection) is deleted unless its header has the same *generation* (lifetime).
//! - A record that is not due yet adds the `Event` that it waits for to the partition's agenda.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::agenda::{Agenda, Event, Present, Ranges};
use super::timetable::Timetable;
use crate::node::keyspace::expiry::gc_rule::GcPass;
use crate::node::keyspace::partition::{Partition, Space};
use crate::node::sim_hooks::copies;
use crate::node::storage::DiskEngine;
use crate::node::storage::cells::{head_of, surviving_flushdb};
use crate::node::storage::metadata::meta;
use crate::node::storage::wal::batch::WriteBatch;
use crate::protocol::gc::Floors;
use crate::record::collection::stored::Head;
use crate::record::{self, Record};
use crate::store::key::{
    generation_of, parse_record_key, parse_record_value, partition_range, token_range,
};
use crate::store::table::{Entry, entry};
use crate::store::tree::{Tree, TreeError, TreeSizes};
use crate::types::threshold::Threshold;
use crate::types::{KeyLocation, KeyRef, PartitionId, WallMs};
use crate::version::Floor;

/// The records in a step that finds nothing. There are up to ten steps a second.
const STEP_RECORDS: usize = 2_000;

/// Each entry that a step loads or deletes extends it by this many records, which pays for a few slices.
const RECORDS_PER_FIND: usize = 128;

/// Each further range of a partition counts as this many records.
const RECORDS_PER_SEEK: usize = 16;

/// The timetables of one database take at most this fraction of the cache's size, within the bounds below. The upper
/// one limits the search for the slices that are due to a few milliseconds.
const TIMETABLE_FRACTION: u64 = 8;
const TIMETABLE_BYTES_MIN: u64 = 1 << 20;
const TIMETABLE_BYTES_MAX: u64 = 64 << 20;

/// The most entries of `Walk::loaded`, which then takes a megabyte. The slices of further keys are read again.
const LOADED_MAX: usize = 1 << 15;

/// The most records in one step. Active expiry reaps that many before the next step.
const STEP_RECORDS_MAX: usize = 20_000;

/// The most bytes in one step, which matters for large values.
const STEP_BYTES: usize = 4 << 20;

/// Dead cells are deleted once their names have this size, or when the scan ends.
const CELL_BATCH_BYTES: usize = 4 << 20;

/// The pause after a scan that has removed no key is this multiple of its duration, within the bounds below.
const REST_FACTOR: u32 = 9;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_mins(1);

/// For `Present::has_come`, with an event that does not depend on floors.
const NO_FLOORS: &[&Floor] = &[];

/// The progress of one scan of the whole tree.
#[derive(Default)]
pub(in crate::node::storage) struct Walk {
    /// What each partition waits for. It outlasts the scan.
    agendas: Vec<Agenda>,
    /// The partition that the scan has reached. It equals their count at the end.
    partition: u16,
    /// The rest of the current range of tree keys, if the scan has begun that partition.
    range: Option<(Vec<u8>, Vec<u8>)>,
    /// The partition's later ranges. Its agenda no longer has them.
    later: Ranges,
    /// The expired keys that were left to active expiry. The next scan checks that none was evicted instead.
    loaded: Vec<(KeyLocation, Event)>,
    began: Option<Instant>,
    /// When the next scan may begin.
    rests_until: Option<Instant>,
    /// The earlier time that applies to a node that refuses writes for lack of space.
    short_rest_until: Option<Instant>,
    /// The disk limit waits for the end of this scan.
    pub(in crate::node::storage) is_urgent: bool,
    /// Keys are expiring or being collected, so the next scan must not be late.
    has_removed: bool,
    /// The last step has used the largest budget on tombstones. The owners differ until all have dropped theirs.
    is_collecting: bool,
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
    /// Agendas are not stored. If the tree `has_work`, the first scan reads all partitions.
    pub(super) fn new(partitions: u16, has_work: bool) -> Self {
        let mut walk = Self {
            agendas: vec![Agenda::default(); partitions.into()],
            ..Self::default()
        };
        if has_work {
            walk.restart_everywhere();
        }
        walk
    }

    /// Begins again at once, and skips no partition.
    pub(super) fn restart_everywhere(&mut self) {
        self.restart();
        self.agendas.iter_mut().for_each(|it| it.is_all_due = true);
    }

    /// Begins again at once. The rest of a partition that the scan has begun is forgotten.
    pub(in crate::node::storage) fn restart(&mut self) {
        *self = Self {
            agendas: std::mem::take(&mut self.agendas),
            loaded: std::mem::take(&mut self.loaded),
            number: self.number + 1,
            is_urgent: self.is_urgent,
            ..Self::default()
        };
    }

    /// Changes with each step that makes progress.
    pub(in crate::node::storage) fn position(&self) -> (u64, u16, Option<Vec<u8>>) {
        let from = self.range.as_ref().map(|(from, _)| from.clone());
        (self.number, self.partition, from)
    }

    pub(super) fn skips_pause(&self) -> bool {
        self.is_urgent || self.is_collecting
    }

    /// Moves on to the partition's next range, or else to the next partition.
    fn advance(&mut self) {
        let id = PartitionId(self.partition);
        let next = self.later.pop_front();
        self.range = next.map(|(database, it)| token_range(id, database, *it.start(), *it.end()));
        self.partition += u16::from(self.range.is_none());
    }

    fn add(&mut self, events: impl IntoIterator<Item = (KeyLocation, Event)>) {
        for (at, event) in events {
            self.agenda(at.partition)
                .timetable(at.database)
                .add(at.token, event);
        }
    }

    fn has_work(&self) -> bool {
        !(self.loaded.is_empty() && self.agendas.iter().all(Agenda::is_empty))
    }

    fn is_resting(&self, now: Instant, lacks_space: bool) -> bool {
        let until = if lacks_space {
            self.short_rest_until
        } else {
            self.rests_until
        };
        until.is_some_and(|until| now < until)
    }

    pub(super) fn agenda(&mut self, id: PartitionId) -> &mut Agenda {
        self.agendas
            .get_mut(usize::from(id.0))
            .expect("each partition has an agenda")
    }

    /// Ends the scan, and returns whether another is needed.
    fn end(&mut self, now: Instant) -> bool {
        let took = self
            .began
            .filter(|_| !self.has_removed)
            .map_or(Duration::ZERO, |began| now.duration_since(began));
        // An unreadable part stays due, so it gets the longest pause.
        let least = if self.has_gaps { PAUSE_MAX } else { PAUSE_MIN };
        self.restart();
        self.rests_until = Some(now + (took * REST_FACTOR).clamp(least, PAUSE_MAX));
        (self.short_rest_until, self.is_urgent) = (Some(now + least), false);
        self.has_work()
    }
}

/// The inputs and findings of one step.
struct StepFindings {
    present: Present,
    /// The step ends when dirty records exceed this size.
    dirty_max: u64,
    records: usize,
    bytes: usize,
    seeks: usize,
    /// What the visited records of the current range wait for.
    events: Vec<(KeyLocation, Event)>,
    /// Additions to the fields of `Agenda` and `Walk` with the same names.
    uncovered: Floor,
    loaded: Vec<(KeyLocation, Event)>,
    has_removed: bool,
    /// The entries that were loaded or will be deleted.
    finds: usize,
    /// The log entries for the dropped tombstones.
    drop_log: Option<WriteBatch>,
}

impl StepFindings {
    fn new(engine: &DiskEngine, dirty_max: u64) -> Self {
        let flushes = engine.flusher.finished_flushes();
        Self {
            present: Present::of(&engine.keyspace, engine.certain_time(), flushes),
            dirty_max,
            records: 0,
            bytes: 0,
            seeks: 0,
            events: Vec::new(),
            uncovered: Floor::default(),
            loaded: Vec::new(),
            has_removed: false,
            finds: 0,
            drop_log: None,
        }
    }

    fn note(&mut self, key_ref: KeyRef<'_>, event: Event) {
        self.events.push((key_ref.location(), event));
    }

    fn work(&self) -> usize {
        self.records + self.seeks * RECORDS_PER_SEEK
    }

    fn is_full(&self) -> bool {
        let records = (STEP_RECORDS + self.finds * RECORDS_PER_FIND).min(STEP_RECORDS_MAX);
        Threshold::SweepRecords.is_reached(self.work(), records) || self.bytes >= STEP_BYTES
    }
}

impl DiskEngine {
    /// Scans the next records of the tree. Drops collectable tombstones and records that a FLUSHDB covers. Loads
    /// expired records into the memtable, where they are reaped. Returns the number of entries read. No flush may run
    /// meanwhile.
    pub(in crate::node::storage) fn sweep_step(&self) -> usize {
        let flusher = &self.flusher;
        if !flusher.needs_sweep.load(Ordering::Acquire) {
            return 0;
        }
        let mut dead_cells = flusher.sweeping.lock();
        let now = self.clock.now();
        if flusher.walk.lock().is_resting(now, self.lacks_space()) {
            return 0;
        }
        // Dropped keys are dirty. They may take half of the write buffer, which leaves room for writers, and half of
        // the free disk space, if that is known, which leaves room for their flush.
        let room = self.free_bytes().unwrap_or(u64::MAX);
        let dirty_max = room.min(self.limits.dirty_bytes()) / 2;
        if self.dirty_bytes() > dirty_max || self.stopping.load(Ordering::Acquire) {
            return 0;
        }
        let (is_first, number) = {
            let mut walk = flusher.walk.lock();
            let is_first = walk.began.is_none();
            walk.began.get_or_insert(now);
            (is_first, walk.number)
        };
        if is_first {
            // A FLUSHDB may have restarted the scan in the middle of a batch, whose names must stay in ascending order.
            self.delete_dead_cells(&mut dead_cells);
            self.check_loaded();
        }
        let mut findings = StepFindings::new(self, dirty_max);
        let mut flow = ControlFlow::Continue(());
        while flow.is_continue() {
            flow = self.sweep_range(number, &mut findings, &mut dead_cells);
        }
        let is_collecting = findings.drop_log.is_some()
            && Threshold::SweepRecords.is_reached(findings.work(), STEP_RECORDS_MAX);
        if let Some(write_batch) = findings.drop_log.take() {
            self.append_unsynced(write_batch);
        }
        let has_ended = flusher.walk.lock().partition == self.keyspace.partition_count();
        if has_ended || dead_cells.bytes >= CELL_BATCH_BYTES {
            self.delete_dead_cells(&mut dead_cells);
        }
        let mut walk = flusher.walk.lock();
        walk.is_collecting = is_collecting;
        walk.has_removed |= findings.has_removed;
        // Another number means that the scan was restarted during this step, and must go on.
        if has_ended && walk.number == number {
            let needs_another = walk.end(now);
            if !needs_another {
                flusher.needs_sweep.store(false, Ordering::Release);
            }
        }
        findings.records
    }

    /// Returns the keys that the last scan has loaded to the agenda, unless they have changed since.
    fn check_loaded(&self) {
        let mut loaded = std::mem::take(&mut self.flusher.walk.lock().loaded);
        let count = loaded.len();
        let has_changed = |at: &KeyLocation| {
            let partition = self.keyspace.lock_unless_busy(at.partition).ok()?;
            let slots = partition.space(at.database)?.table.slots_of(at.token);
            slots.map(|it| it.entry.is(entry::DIRTY)).min()
        };
        loaded.retain(|(at, _)| has_changed(at) != Some(true));
        let mut walk = self.flusher.walk.lock();
        walk.has_removed |= loaded.len() < count;
        walk.add(loaded);
    }

    /// Sizes the slices of a database's timetable.
    pub(super) fn fit_timetable(&self, timetable: &mut Timetable, space: &Space) {
        let bytes = self.limits.cache_bytes() / TIMETABLE_FRACTION;
        let bytes = bytes.clamp(TIMETABLE_BYTES_MIN, TIMETABLE_BYTES_MAX) as usize;
        let times_max = bytes / size_of::<u64>() / usize::from(self.keyspace.partition_count());
        timetable.fit(space.keys + space.dead.len() as u64, times_max);
    }

    /// Reads the next range of scan `number`, or skips a partition. Breaks when the step is over.
    fn sweep_range(
        &self,
        number: u64,
        findings: &mut StepFindings,
        dead_cells: &mut DeadCells,
    ) -> ControlFlow<()> {
        // The walk is unlocked during the scan, so a FLUSHDB can restart it. Each `lock_walk()?` then ends this step.
        let lock_walk = || match self.flusher.walk.lock() {
            walk if walk.number == number => ControlFlow::Continue(walk),
            _ => ControlFlow::Break(()),
        };
        let id = PartitionId(lock_walk()?.partition);
        if id.0 == self.keyspace.partition_count() {
            return ControlFlow::Break(());
        }
        let pass = GcPass::new(&self.keyspace, self.certain_time());
        // A long script must not hold up the flusher.
        let Ok(partition) = self.keyspace.lock_unless_busy(id) else {
            return ControlFlow::Break(());
        };
        // FLUSHDB locks the walk under the partitions' locks, so never take them in the other order.
        let mut walk = lock_walk()?;
        for (database, space) in partition.spaces() {
            self.fit_timetable(walk.agenda(id).timetable(database), space);
        }
        let (rule, is_resident) = (pass.rule_for(id, &partition), partition.complete);
        drop(partition);
        // At the start of a partition, take what is due from its agenda. The scan adds what still waits there.
        if walk.range.is_some() {
            findings.seeks += 1;
        } else if walk.agenda(id).is_all_due {
            walk.agenda(id).clear();
            walk.range = Some(partition_range(id));
        } else {
            walk.later = walk
                .agenda(id)
                .take_due(&findings.present, &rule.floors(), is_resident);
            walk.advance();
        }
        let Some((from, end)) = walk.range.clone() else {
            walk.agenda(id)
                .request_progress(&self.keyspace, &rule.floor);
            return ControlFlow::Continue(());
        };
        drop(walk);
        let (mut heads, mut next) = (Heads::new(&*self.tree), None);
        let visited = self.tree.visit(&from, Some(&end), &mut |name, value| {
            self.visit_entry(&mut heads, findings, dead_cells, name, value);
            findings.records += 1;
            findings.bytes += name.len() + value.len();
            if findings.is_full() || self.dirty_bytes() > findings.dirty_max {
                // This is the least tree key after `name`.
                next = Some([name, &[0]].concat());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        let mut walk = lock_walk()?;
        if !Threshold::SweepLoadedKeys
            .is_exceeded(walk.loaded.len() + findings.loaded.len(), LOADED_MAX)
        {
            walk.loaded.append(&mut findings.loaded);
        }
        walk.add(findings.events.drain(..).chain(findings.loaded.drain(..)));
        let agenda = walk.agenda(id);
        agenda
            .uncovered
            .join(&std::mem::take(&mut findings.uncovered));
        agenda.request_progress(&self.keyspace, &rule.floor);
        if let Some(next) = next {
            // The step is full, and the next one resumes in this range.
            walk.range = Some((next, end));
            return ControlFlow::Break(());
        }
        walk.advance();
        let error = match visited {
            Ok(()) if findings.is_full() => return ControlFlow::Break(()),
            Ok(()) => return ControlFlow::Continue(()),
            Err(error) => error,
        };
        // Leave the rest of the unreadable range to the next scan, and continue with the others.
        walk.agenda(id).is_all_due = true;
        if !std::mem::replace(&mut walk.has_gaps, true) {
            tracing::warn!(%error, "the GC scan is skipping an unreadable part of the LSM tree");
        }
        ControlFlow::Break(())
    }

    /// Starts the sweep if a flush has added to an agenda. Returns whether a sweep is pending.
    pub(super) fn plan_sweep(&self, has_changes: bool) -> bool {
        // An agenda keeps the events of records that a flush has replaced. If one step can scan the whole tree, do so
        // to clear those events, so that the sweep can end.
        let fits_one_step = |sizes: TreeSizes| sizes.entries < STEP_RECORDS as u64;
        let rescans_small_tree = has_changes && self.tree.sizes().is_ok_and(fits_one_step);
        let mut walk = self.flusher.walk.lock();
        if walk.has_work() {
            self.flusher.needs_sweep.store(true, Ordering::Release);
        }
        for agenda in &mut walk.agendas {
            agenda.is_all_due |= rescans_small_tree && !agenda.is_empty();
        }
        self.flusher.needs_sweep.load(Ordering::Acquire)
    }

    /// The floors stored in the tree's metadata. Recovery replays no write at or below them.
    pub(in crate::node::storage) fn stored_floors(&self) -> Floors {
        let stored = self.tree.get_meta(meta::FLOORS).ok().flatten();
        let floors = stored.and_then(|bytes| meta::decode_floors(&bytes));
        floors.map(|(_, floors)| floors).unwrap_or_default()
    }

    /// Deletes the batch from the tree. The flush that replaced these cells' headers is durable, so this needs no fsync
    /// of the log.
    fn delete_dead_cells(&self, batch: &mut DeadCells) {
        let cells = std::mem::take(batch);
        if cells.names.is_empty() {
            return;
        }
        self.flusher
            .swept
            .fetch_add(cells.names.len() as u64, Ordering::Relaxed);
        let deletes = || cells.names.iter().map(|name| (name.clone(), None));
        if let Err(reason) = self.retry_while_full(|| self.tree.ingest(&mut deletes())) {
            self.fail_unless_stopping(&reason);
        }
    }

    /// Handles one tree entry, and records the result in `findings`.
    fn visit_entry(
        &self,
        heads: &mut Heads<'_>,
        findings: &mut StepFindings,
        dead_cells: &mut DeadCells,
        name: &[u8],
        value: &[u8],
    ) {
        let Some(place) = parse_record_key(name) else {
            return;
        };
        // A name with a suffix is a cell.
        if !place.rest.is_empty() {
            if !heads.is_current(name) {
                dead_cells.names.push(name.to_vec());
                dead_cells.bytes += name.len();
                findings.finds += 1;
            }
            return;
        }
        heads.note(name, value);
        let Some((key, bytes)) = parse_record_value(place.name, value) else {
            return;
        };
        let key_ref = KeyLocation::new(place.partition, place.database, place.token).with_key(key);
        match surviving_flushdb(&self.keyspace, place.database, bytes) {
            // A FLUSHDB has deleted the key. The cells of a collection follow after the next flush.
            None => {
                findings.note(key_ref, Event::Flushes(self.flusher.finished_flushes() + 1));
                let mut partition = self.keyspace.lock(place.partition);
                // The FLUSHDB has reset the Merkle tree, so that has no record of the key.
                if self.drop_key(findings, &mut partition, key_ref, None) {
                    self.flusher.swept.fetch_add(1, Ordering::Relaxed);
                }
            }
            Some(_) if Head::is(bytes) => self.visit_header(findings, key_ref, bytes),
            Some(left) => self.visit_record(findings, key_ref, &left),
        }
    }

    /// Loads a key after its `expiry`, so that active expiry finds it. A later scan checks that it is gone.
    fn load_expired(&self, findings: &mut StepFindings, key_ref: KeyRef<'_>, expiry: Event) {
        let KeyRef { database, key, .. } = key_ref;
        let was_cold = self.loader.load_header(&self.keyspace, database, key);
        if was_cold {
            findings.finds += 1;
            // A collection may have to wait for its seat.
            findings.has_removed |= matches!(expiry, Event::StringExpires(_));
        } else if is_dirty(&self.keyspace.lock(key_ref.partition), key_ref) {
            // The stored record is outdated, and the flush that replaces it adds to the agenda.
            return;
        }
        findings.loaded.push((key_ref.location(), expiry));
    }

    /// Makes the next flush delete a key from the tree, and returns whether it did. `hashed` is the record that the
    /// Merkle tree has for it.
    fn drop_key(
        &self,
        findings: &mut StepFindings,
        partition: &mut Partition,
        key_ref: KeyRef<'_>,
        hashed: Option<&[u8]>,
    ) -> bool {
        // The next flush replaces a dirty key, and deletes a released partition.
        if partition.given_up.is_some() || is_dirty(partition, key_ref) {
            return false;
        }
        // A complete partition is fully in memory. Its Merkle trees have only what its memtable has, so not this
        // record.
        let hashed = hashed.filter(|_| !partition.complete);
        let space = partition.space_mut(key_ref.database);
        if let Some(found) = space.table.get(key_ref.token, key_ref.key) {
            // Another entry is at least as new. Look again, because it may be evicted before GC finds it there.
            if hashed != Some(found.record()) {
                findings.note(key_ref, Event::MayBeCold);
                return false;
            }
            // A read has loaded this tombstone, which has put it at the end of the GC queue.
            self.evict_key(space, key_ref.token, key_ref.key);
        }
        if let Some(record) = hashed {
            // Toggling a record that the Merkle tree has removes it.
            space.hashes.toggle(key_ref.token, record);
        }
        let marker = Entry::marker(key_ref.key, entry::ABSENT | entry::DIRTY);
        let bytes = marker.bytes() as isize;
        space.table.insert(key_ref.token, marker);
        self.keyspace.add_sums(bytes, bytes);
        findings.finds += 1;
        true
    }

    /// Loads a collection that has expired, or has an expired field.
    fn visit_header(&self, findings: &mut StepFindings, key_ref: KeyRef<'_>, bytes: &[u8]) {
        let Ok(head) = Head::decode(bytes) else {
            return;
        };
        let whole = head.deadline(|| self.keyspace.actors.lock().clone());
        let field = head.field_deadlines.map(|it| Event::FieldExpires(it.first));
        for expiry in whole.map(Event::CollectionExpires).into_iter().chain(field) {
            if findings.present.has_come(expiry, NO_FLOORS) {
                self.load_expired(findings, key_ref, expiry);
            } else {
                findings.note(key_ref, expiry);
            }
        }
    }

    /// Drops a tombstone that the floors cover, and loads an expired string.
    fn visit_record(&self, findings: &mut StepFindings, key_ref: KeyRef<'_>, bytes: &[u8]) {
        // Most records are permanent or not due yet, and need no full decode.
        match Event::of_record(bytes) {
            Some(event) if findings.present.has_come(event, NO_FLOORS) => {}
            Some(later) => return findings.note(key_ref, later),
            None => return,
        }
        let Ok(decoded) = record::decode(bytes) else {
            return;
        };
        let now = self.certain_time();
        if !decoded.has_value() {
            self.visit_tombstone(findings, key_ref, bytes, &decoded, now);
        } else if decoded.is_dead(now) {
            let expiry = Event::StringExpires(decoded.last_expiry().unwrap_or(now));
            self.load_expired(findings, key_ref, expiry);
        } else {
            let expiry = Event::string_expires(decoded.last_expiry());
            findings.note(key_ref, expiry);
        }
    }

    /// Drops a tombstone, or notes what it waits for.
    fn visit_tombstone(
        &self,
        findings: &mut StepFindings,
        key_ref: KeyRef<'_>,
        bytes: &[u8],
        decoded: &Record,
        now: WallMs,
    ) {
        let mut partition = self.keyspace.lock(key_ref.partition);
        let pass = GcPass::new(&self.keyspace, now);
        let rule = pass.rule_for(key_ref.partition, &partition);
        let is_awaited = |event: &Event| !findings.present.has_come(*event, &rule.floors());
        let awaited = Event::of_tombstone(decoded).find(is_awaited);
        if awaited.is_none() && rule.may_drop(decoded) {
            // A FLUSHDB may have come before the lock, and has then reset the Merkle tree.
            let hashed = surviving_flushdb(&self.keyspace, key_ref.database, bytes);
            let is_dropped = self.drop_key(findings, &mut partition, key_ref, hashed.as_deref());
            if is_dropped {
                findings.has_removed = true;
                // The drop goes to the commit log (`true`), but to no other node. `copies` only informs the simulator.
                let new_batch = || self.keyspace.write_batch(true);
                let write_batch = findings.drop_log.get_or_insert_with(new_batch);
                copies::collected(key_ref, decoded);
                write_batch.add_collected(key_ref, decoded);
                self.keyspace.sums.forgotten.fetch_add(1, Ordering::Relaxed);
            }
            return;
        }
        // The tombstone stays. Note the writes that a floor has yet to cover, and the first event that it waits for.
        if rule.has_ended_everywhere(decoded) {
            for (actor, span) in decoded.history().iter() {
                findings.uncovered.raise(actor, span.to);
            }
        }
        // If no event explains the wait, look again: an agenda may be due too early, but never too late.
        findings.note(key_ref, awaited.unwrap_or(Event::NextScan));
    }
}

/// Whether the memtable has a version of the key that the next flush will store.
fn is_dirty(partition: &Partition, key_ref: KeyRef<'_>) -> bool {
    let found = partition.entry(key_ref.database, key_ref.token, key_ref.key);
    found.is_some_and(|it| it.is(entry::DIRTY))
}

/// Finds the current generation of the collection that a scanned cell belongs to.
struct Heads<'t> {
    tree: &'t dyn Tree,
    /// The tree key of the last record or header that was seen.
    name: Vec<u8>,
    /// Its generation, if it is a collection. An error means a format of a later release.
    generation: Result<Option<u64>, TreeError>,
}

impl<'t> Heads<'t> {
    fn new(tree: &'t dyn Tree) -> Self {
        Self {
            tree,
            name: Vec::new(),
            generation: Ok(None),
        }
    }

    /// Remembers a record or header, for the cells that follow it.
    fn note(&mut self, name: &[u8], value: &[u8]) {
        let found = parse_record_key(name).and_then(|at| parse_record_value(at.name, value));
        let head = found.map_or(Ok(None), |(_, bytes)| head_of(bytes));
        self.generation = head.map(|head| head.map(|head| head.generation));
        self.name = name.to_vec();
    }

    /// Whether the cell belongs to its key's current generation. True if that cannot be determined.
    fn is_current(&mut self, cell: &[u8]) -> bool {
        let Some(parsed) = parse_record_key(cell) else {
            return true;
        };
        let (name, _) = cell.split_at(cell.len() - parsed.rest.len());
        // The scan has not passed this cell's header: the step began after it, or it is deleted.
        if self.name != name {
            match self.tree.get(name) {
                Ok(Some(value)) => self.note(name, &value),
                Ok(None) => (self.name, self.generation) = (name.to_vec(), Ok(None)),
                Err(_) => return true,
            }
        }
        let Ok(generation) = self.generation else {
            return true;
        };
        generation_of(parsed.rest).is_none_or(|of| Some(of) == generation)
    }
}

#[cfg(test)]
impl DiskEngine {
    /// Continues the sweep's visit of a tree entry after its check for a FLUSHDB, so that a test can act in between.
    pub(in crate::node::storage) fn resume_visit(&self, name: &[u8], value: &[u8]) {
        let place = parse_record_key(name).expect("the key of a record");
        let (key, bytes) = parse_record_value(place.name, value).expect("a record");
        let key_ref = KeyLocation::new(place.partition, place.database, place.token).with_key(key);
        let mut findings = StepFindings::new(self, u64::MAX);
        self.visit_record(&mut findings, key_ref, bytes);
        if let Some(write_batch) = findings.drop_log {
            self.append_unsynced(write_batch);
        }
    }
}
