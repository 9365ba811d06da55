//! Keeps a removed hash field or sorted set member from returning with a write that has not seen the removal.
//!
//! An increment carries the total of its actor's *run*, and a removed element has no place for a *note* of how much of
//! that run the removal has seen (`record/counter.rs`). So the seat that removes a counter remembers the notes. If the
//! element returns, that node adds a version with them, under the lock of the merge. Its own clients thus never see the
//! removed count again.
//!
//! - For a local key, the write that brings it back comes from another site. The seat remembers every removal, for 10
//!   to 20 s, and other nodes show the count until its notes arrive.
//! - For an ordinary key, that write is *stranded*: an earlier seat began it as it failed. Removals are remembered from
//!   an owner's failure until its data has been compared (`outage`). They are logged and sent with their delta
//!   (`saved`), so they survive a restart, and every read quorum has an owner that knows them.
//!
//! Without a split, a seat has seen every acknowledged write of an ordinary key. So it also remembers the time of the
//! removal, and drops any earlier version that arrives. That covers the values that HINCRBYFLOAT and HEXPIRE copy, and
//! the elements that a DEL has not loaded.
//!
//! A concurrent change of the TTL copies the value to which a counter was set. The seat replaces that by 0. That
//! applies to a local string too, whose tombstone outranks the copy only until the next increment.

mod outage;
pub mod saved;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

pub use self::outage::Outage;
use crate::engine::keyspace::locked::Locked;
use crate::engine::keyspace::locked::views::Watermarks;
use crate::engine::keyspace::partition::Space;
use crate::engine::keyspace::{Keyspace, Place};
use crate::record::collection::delta::Delta;
use crate::record::collection::{Arrival, ElementRef};
use crate::record::counter::RemovedCount;
use crate::record::{self, Cell, CodecError, Collection, Kind, Record, Version};
use crate::types::injected::{Bug, is_injected};
use crate::types::threshold::Threshold;
use crate::types::{ActorIndex, Hlc, WallMs, Writes};
use crate::version::Floor;

/// The removal of a local counter is remembered for one or two such periods. A site that is silent for longer is cut
/// off, and its actors begin new runs.
const PERIOD_MS: u64 = 10_000;

/// The memory for the removals of one outage, which is enough for about 300,000. Later ones are not remembered.
const HELD_BYTES_MAX: usize = 64 << 20;

/// About what a remembered removal takes, beside its names.
const ENTRY_BYTES: usize = 200;

/// The name under which the removal of a whole key is remembered. No element has this kind.
const WHOLE_KEY: (Kind, Bytes) = (Kind::Deadline, Bytes::new());

/// The removed counters of one key, by type and element.
pub type Counts = BTreeMap<(Kind, Bytes), RemovedCount>;

/// The recent removals in one database of a partition.
#[derive(Debug, Default)]
pub struct RemovedCounters {
    /// Those of local keys, for the previous period and the current one.
    periods: [BTreeMap<Box<[u8]>, Counts>; 2],
    period: u64,
    /// Those of ordinary keys.
    held: BTreeMap<Box<[u8]>, Counts>,
}

impl RemovedCounters {
    /// Forgets the old removals of a space. Call it several times in a period.
    pub fn age(space: &mut Space, now: WallMs, outage: &Outage) {
        space.removed_counters.take_if(|all| {
            if std::mem::replace(&mut all.period, now.0 / PERIOD_MS) != all.period {
                let [previous, current] = &mut all.periods;
                *previous = std::mem::take(current);
            }
            if outage.is_over() {
                all.held.clear();
            }
            all.held.is_empty() && all.periods.iter().all(BTreeMap::is_empty)
        });
    }
}

impl Watermarks<'_, '_> {
    /// When the partition's present seat was claimed, if an earlier seat may hold stranded writes.
    #[inline]
    pub fn doubted_epoch(&self, place: Place) -> Option<Hlc> {
        let view = &self.locked.batch.outbox.as_ref()?.routing;
        // The routing table shows a failure before the GC does.
        let is_in_doubt =
            self.locked.keyspace.floors.awaits_stranded() || view.has_absent_owner(place.partition);
        (is_in_doubt && !is_injected(Bug::StrandedWriteRevives))
            .then(|| view.seats.promised(place.partition).hlc)
    }

    /// Whether an earlier seat may hold a stranded write of a string that this actor last wrote at this time. The next
    /// write then begins an interval of its own, which marks the string's later tombstone as inherited.
    #[inline]
    pub fn is_inherited(&self, place: Place, written: Hlc) -> bool {
        self.doubted_epoch(place) > Some(written)
    }
}

/// Selects what to remember of one removal.
#[derive(Clone, Copy)]
struct Selection {
    /// This node's actor, and when its seat was claimed. What it has written since is not remembered, because it is
    /// mostly new, and would crowd out the rest. `None` until half of the memory is used.
    own: Option<(ActorIndex, Hlc)>,
    /// How many counters of a whole key are remembered.
    counters_max: usize,
    /// See [`RemovedCount::complete_at`].
    complete_at: Hlc,
}

impl Selection {
    fn is_inherited(self, actor: ActorIndex, at: Hlc) -> bool {
        self.own.is_none_or(|(me, since)| actor != me || at < since)
    }

    fn count_of(
        self,
        kind: Kind,
        element: ElementRef<'_>,
    ) -> Option<((Kind, Bytes), RemovedCount)> {
        let is_wanted = (element.is_counted() || self.complete_at > Hlc(0))
            && element.dots().any(|it| self.is_inherited(it.actor, it.hlc));
        is_wanted.then(|| {
            let mut count = RemovedCount::of(kind, &element.versions());
            count.complete_at = self.complete_at;
            ((kind, Bytes::copy_from_slice(element.member())), count)
        })
    }

    /// The counters in memory that `is_removed` accepts. The time of a complete removal stands for all other elements.
    fn counts_of(
        self,
        ours: &Collection,
        is_removed: impl Fn(Kind, ElementRef<'_>) -> bool,
    ) -> Counts {
        let mut writers = ours.clock().iter();
        if ours.count(Kind::Hash) + ours.count(Kind::SortedSet) == 0
            || !writers.any(|(actor, span)| self.is_inherited(actor, span.to))
        {
            return Counts::new();
        }
        let removed = ours.counters().filter(|(kind, it)| is_removed(*kind, *it));
        let removed = removed.filter_map(|(kind, it)| self.count_of(kind, it));
        let mut counts: Counts = removed.take(self.counters_max).collect();
        if self.complete_at > Hlc(0) {
            counts.entry(WHOLE_KEY).or_default().complete_at = self.complete_at;
        }
        counts
    }
}

/// The removed counters of one locked key.
pub struct KeyRemovals<'l, 'a> {
    locked: &'l mut Locked<'a>,
    place: Place,
    key: &'l [u8],
}

impl<'l, 'a> KeyRemovals<'l, 'a> {
    pub fn of(locked: &'l mut Locked<'a>, place: Place, key: &'l [u8]) -> Self {
        Self { locked, place, key }
    }

    /// What to remember of a removal whose time is `at`. `None`: nothing.
    #[inline]
    fn select(&mut self, at: impl FnOnce(&mut Locked<'_>) -> Hlc) -> Option<Selection> {
        let mut selection = Selection {
            own: None,
            counters_max: usize::MAX,
            complete_at: Hlc(0),
        };
        if self.locked.batch.has_local_keys() {
            return Some(selection);
        }
        let (epoch, keyspace) = (
            self.locked.watermarks().doubted_epoch(self.place)?,
            self.locked.keyspace,
        );
        let (used, limit) = room(keyspace)?;
        // The writes of a strong key cannot be stranded.
        if keyspace.policies.load().is_strong(self.key) {
            return None;
        }
        selection.own = (used >= limit / 2).then(|| (keyspace.actor(), epoch));
        // One key must not use up the memory.
        selection.counters_max = limit / ENTRY_BYTES / 16;
        if !keyspace.floors.is_split() {
            selection.complete_at = at(self.locked);
        }
        Some(selection)
    }

    /// Remembers a field or a member that a command has removed. The caller must [`Self::publish`] what this adds to
    /// `unpublished`, so that the log gets a long key once, and not for each element.
    #[inline]
    pub fn note(mut self, kind: Kind, element: ElementRef<'_>, unpublished: &mut Counts) {
        if let Some(selection) = self.select(removal_time) {
            let counts = selection.count_of(kind, element).into_iter().collect();
            if self.keep(&counts) {
                join(unpublished, &counts);
            }
        }
    }

    /// Remembers a collection, because a command is about to replace the whole key.
    #[inline]
    pub fn note_all(mut self) {
        if let Some(selection) = self.select(removal_time) {
            self.note_elements(selection, |_, _| true);
        }
    }

    /// Remembers the counters that `record` supersedes, before a write with a context stores it.
    #[inline]
    pub fn note_missing(mut self, record: &Record) {
        // The context may be old, so the removal is not complete.
        if let Some(selection) = self.select(|_| Hlc(0)) {
            let cells = record.cells();
            self.note_elements(selection, |kind, it| {
                let order = |cell: &Cell| (cell.kind, &*cell.element).cmp(&(kind, it.member()));
                cells.binary_search_by(order).is_err()
                    && it.dots().all(|dot| record.history().covers(dot))
            });
        }
    }

    /// Remembers what a committed transaction's record or delta is about to remove.
    #[inline]
    pub fn note_commit(mut self, bytes: &[u8], is_delta: bool) -> Result<(), CodecError> {
        let Some(mut selection) = self.select(|_| Hlc(u64::MAX)) else {
            return Ok(());
        };
        let Some(ours) = self.locked.collection_at(self.place, self.key) else {
            return Ok(());
        };
        let arrival: Arrival = if is_delta {
            Delta::decode(bytes)?.into()
        } else {
            record::decode(bytes)?.into()
        };
        // What the transaction adds must count as later than its removals.
        let dots = arrival
            .cells
            .iter()
            .flat_map(|it| &it.versions)
            .map(|it| it.dot);
        let added = dots.filter(|it| !ours.clock().covers(*it));
        let before_added = added.map(|it| Hlc(it.hlc.0.saturating_sub(1))).min();
        let at = before_added.unwrap_or(arrival.history.last());
        selection.complete_at = selection.complete_at.min(at);
        let counts = if is_delta {
            // The transaction may have removed a counter and begun it again.
            let is_new = |it: &Version| it.counts.run.is_some_and(|run| run.began > at);
            let cells = arrival.cells.iter().filter(|it| is_countable(it.kind));
            let removed = cells.filter(|it| it.versions.iter().all(is_new));
            let count_of = |cell: &Cell| {
                let element = ours.element(cell.kind, &cell.element)?;
                let is_seen = element.dots().all(|dot| arrival.history.covers(dot));
                selection.count_of(cell.kind, element).filter(|_| is_seen)
            };
            removed.filter_map(count_of).collect()
        } else if arrival.replaces(&ours, Floor::NONE) {
            selection.counts_of(&ours, |_, _| true)
        } else {
            Counts::new()
        };
        drop(ours);
        // The caller replicates the deltas only after it has merged them all.
        let Self { locked, place, key } = self;
        let was_replicating = locked.batch.set_replicating(true);
        KeyRemovals::of(locked, place, key).remember(&counts);
        locked.batch.set_replicating(was_replicating);
        Ok(())
    }

    #[cold]
    fn note_elements(
        self,
        selection: Selection,
        is_removed: impl Fn(Kind, ElementRef<'_>) -> bool,
    ) {
        let ours = self.locked.collection_at(self.place, self.key);
        let counts = ours.map(|it| selection.counts_of(&it, is_removed));
        self.remember(&counts.unwrap_or_default());
    }

    /// Remembers a string counter that a command is about to replace. Its notes need no memory, but its value does.
    #[cold]
    pub fn note_string(self, record: &Record) {
        let count = RemovedCount::of(Kind::String, record.siblings());
        if count.has_value() {
            self.remember(&Counts::from([((Kind::String, Bytes::new()), count)]));
        }
    }

    /// Removes a string counter's old value again, if a merge has brought it back into `record`.
    #[inline]
    pub fn remove_value_again(self, record: &mut Record) {
        let Self { locked, place, key } = self;
        let counts = KeyRemovals::of(locked, place, key).among(record.cells());
        let actors = &locked.keyspace.actors;
        let mut counts = counts.values();
        let Some(count) = counts.find(|it| it.is_base_of(record.siblings(), &actors.read())) else {
            return;
        };
        write_in_merge(locked, key, |locked| {
            let mint = locked.mint_for(place, key, record.history());
            record.discount(count, mint, &actors.read());
            locked.put_record(place, key, record, mint.dot.hlc);
        });
    }

    fn remember(mut self, counts: &Counts) {
        if self.keep(counts) {
            self.publish(counts);
        }
    }

    /// Remembers the removals of the current command in memory. Returns whether they must be published.
    fn keep(&mut self, counts: &Counts) -> bool {
        if counts.is_empty() {
            return false;
        }
        let (batch, key) = (&self.locked.batch, self.key);
        if batch.has_local_keys() {
            let [_, current] = &mut self.all().periods;
            join(current.entry(key.into()).or_default(), counts);
            return false;
        }
        // The notes of a draft or a dry run are dropped with its copies.
        let is_real = !batch.runs_on_copies() && batch.command.captured.is_none();
        self.hold(counts, is_real);
        is_real
    }

    /// Adds removals of an ordinary key.
    fn hold(&mut self, counts: &Counts, is_real: bool) {
        let (keyspace, now, key) = (self.locked.keyspace, self.locked.now, self.key);
        let known = self.all().held.entry(key.into()).or_default();
        if is_real {
            let new = counts.keys().filter(|name| !known.contains_key(*name));
            let bytes: usize = new.map(|(_, name)| ENTRY_BYTES + name.len()).sum();
            let key_bytes = if known.is_empty() { key.len() } else { 0 };
            let outage = &keyspace.floors.removals;
            outage.bytes.fetch_add(key_bytes + bytes, Relaxed);
            outage.extend(keyspace.clock.last().next(), now);
        }
        join(known, counts);
    }

    fn all(&mut self) -> &mut RemovedCounters {
        let period = self.locked.now.0 / PERIOD_MS;
        let all = &mut self.locked.space_mut(self.place.partition).removed_counters;
        all.get_or_insert_with(|| {
            Box::new(RemovedCounters {
                period,
                ..RemovedCounters::default()
            })
        })
    }

    /// Whether a removal is remembered that can end a plain value too.
    #[inline]
    pub fn are_held(self) -> bool {
        let partition = self.locked.locks.partition(self.place.partition);
        let all = partition.space(self.locked.database);
        all.and_then(|it| it.removed_counters.as_ref())
            .is_some_and(|it| it.held.contains_key(self.key))
    }

    /// What is remembered of the elements that a merge brings.
    pub fn among(self, cells: &[Cell]) -> Counts {
        let (keyspace, mut found) = (self.locked.keyspace, Counts::new());
        let Some(all) = &self.locked.space_mut(self.place.partition).removed_counters else {
            return found;
        };
        let mut add = |known: &Counts, cell: &Cell| {
            let name = (cell.kind, cell.element.clone());
            let whole = known.get(&WHOLE_KEY).filter(|_| is_countable(cell.kind));
            for count in known.get(&name).into_iter().chain(whole) {
                found.entry(name.clone()).or_default().join(count);
            }
        };
        for known in all.periods.iter().filter_map(|it| it.get(self.key)) {
            cells.iter().for_each(|cell| add(known, cell));
        }
        let floors = &keyspace.floors;
        if let Some(known) = all.held.get(self.key) {
            let writers = floors.removals.writers(&keyspace.actors.read());
            let may_be_stranded = |it: &Version| writers.contains(&it.dot.actor);
            let cells = cells.iter();
            let cells = cells.filter(|it| it.versions.iter().any(may_be_stranded));
            cells.for_each(|cell| add(known, cell));
        }
        // The other side of a split may have acknowledged the earlier versions.
        for count in found.values_mut() {
            if !floors.removals.was_unsplit(count.complete_at, floors) {
                count.complete_at = Hlc(0);
            }
        }
        found
    }

    /// Removes these counts again, as far as the merge has brought them back.
    #[cold]
    pub fn remove_again(self, counts: &Counts) {
        let Self { locked, place, key } = self;
        let actors = || locked.keyspace.actors.read().clone();
        let live = locked
            .collection_at(place, key)
            .filter(|it| !it.ttl().has_expired(locked.now, actors));
        let shown = live.and_then(|it| it.shown_kind(locked.now, actors));
        let Some(kind) = shown.filter(|it| is_countable(*it)) else {
            return;
        };
        let writers = locked.keyspace.floors.removals.writers(&actors());
        write_in_merge(locked, key, |locked| {
            let mut change = locked
                .change(key, kind)
                .expect("the key shows a live collection of this type");
            for ((_, element), count) in counts.iter().filter(|((of, _), _)| *of == kind) {
                change.discount(element, count, &writers);
            }
        });
    }
}

/// Makes a replicated write during a merge. A single node makes none, and a key that has become strong takes none.
fn write_in_merge(locked: &mut Locked<'_>, key: &[u8], write: impl FnOnce(&mut Locked<'_>)) {
    let policies = locked.keyspace.policies.load();
    let outbox = locked.batch.outbox.as_mut();
    let Some(outbox) = outbox.filter(|_| !policies.is_strong(key)) else {
        return;
    };
    let route = std::mem::replace(
        &mut outbox.writes,
        policies.of(key).writes.unwrap_or(Writes::Global),
    );
    let was_replicating = locked.batch.set_replicating(true);
    write(locked);
    locked.batch.set_replicating(was_replicating);
    if let Some(outbox) = &mut locked.batch.outbox {
        outbox.writes = route;
    }
}

/// The memory that the removals of ordinary keys use, and its limit. `None`: no further one is remembered.
fn room(keyspace: &Keyspace) -> Option<(usize, usize)> {
    let used = keyspace.floors.removals.bytes.load(Relaxed);
    let limit = Threshold::RemovedBytes.limit(used, HELD_BYTES_MAX);
    (used < limit).then_some((used, limit))
}

fn join(known: &mut Counts, counts: &Counts) {
    for (name, count) in counts {
        known.entry(name.clone()).or_default().join(count);
    }
}

fn is_countable(kind: Kind) -> bool {
    matches!(kind, Kind::Hash | Kind::SortedSet)
}

/// The time of a removal that a command makes now.
fn removal_time(locked: &mut Locked<'_>) -> Hlc {
    locked.backdated.unwrap_or_else(|| locked.tick())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::protocol::gc::horizon::Time;
    use crate::types::{Actor, hex, unhex};

    fn removals<'l, 'a>(locked: &'l mut Locked<'a>) -> KeyRemovals<'l, 'a> {
        let place = locked.locks.place(b"key");
        KeyRemovals::of(locked, place, b"key")
    }

    /// A complete removal of one field, at the time 9.
    fn removal(field: &'static str) -> Counts {
        let mut count = RemovedCount::default();
        count.complete_at = Hlc(9);
        Counts::from([((Kind::Hash, Bytes::from(field)), count)])
    }

    #[test]
    fn only_new_notes_that_are_kept_use_up_the_memory() {
        let mut fixture = Fixture::new(1, false);
        let mut remember = |field: &'static str, is_dry_run: bool| {
            fixture.run(|locked| {
                locked.batch.command.captured = is_dry_run.then(Box::default);
                removals(locked).remember(&removal(field));
                locked.batch.command.captured = None;
                locked.keyspace.floors.removals.bytes.load(Relaxed)
            })
        };
        assert_eq!(remember("a", false), 3 + ENTRY_BYTES + 1);
        assert_eq!(remember("a", false), 3 + ENTRY_BYTES + 1);
        assert_eq!(remember("b", true), 3 + ENTRY_BYTES + 1);
        assert_eq!(remember("c", false), 3 + 2 * (ENTRY_BYTES + 1));
    }

    #[test]
    fn stored_removals_open_and_are_stored_alike() {
        let stored = include_str!("../../../../tests/fixtures/removal_v1.hex");
        let mut fixture = Fixture::new(1, false);
        fixture.keyspace.actors.lock().intern(Actor(7));
        for line in stored.lines() {
            let batch = &mut fixture.write_batch;
            saved::learn(&fixture.keyspace, batch, fixture.now, &unhex(line)).unwrap();
        }
        let entries = saved::changed(&fixture.keyspace).unwrap();
        let entries: Vec<String> = entries.iter().map(|(_, it)| hex(it)).collect();
        assert_eq!(entries, Vec::from_iter(stored.lines()));
        assert!(saved::changed(&fixture.keyspace).is_none());
        let floors = &fixture.keyspace.floors;
        floors.observe_split(0, Time::END, Some(Vec::new()));
        let was_unsplit = |time| floors.removals.was_unsplit(Hlc(time), floors);
        assert_eq!([5, 9, 21].map(was_unsplit), [false, true, false]);
    }
}
