//! Keeps a removed count of HINCRBY or ZINCRBY from returning with another site's next increment.
//!
//! An increment carries the total of its actor's *run*, and a removed element has no place for a *note* of how much of
//! that run the removal has seen (`record/counter.rs`). So the seat that removes a counter of a local key remembers the
//! notes for a while. If the element returns, the seat adds a version with them, under the lock of the merge.
//! Its own clients thus never see the removed count again, and other nodes only until that write arrives.
//!
//! A concurrent change of the TTL copies the value to which a counter was set. The seat replaces that by 0 in the same
//! way. That applies to a string too, whose tombstone outranks the copy only until the next increment.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::node::keyspace::Place;
use crate::node::keyspace::locked::Locked;
use crate::node::keyspace::partition::Space;
use crate::record::collection::Element;
use crate::record::counter::RemovedCount;
use crate::record::{Cell, Kind, Record};
use crate::types::{WallMs, Writes};

/// A removal is remembered for one or two such periods. A site that is silent for longer is cut off, and its actors
/// begin new runs.
const PERIOD_MS: u64 = 10_000;

/// The removed counters of one key, by type and element.
type Counts = BTreeMap<(Kind, Bytes), RemovedCount>;

/// The recent removals in one database of a partition.
#[derive(Debug, Default)]
pub(in crate::node) struct RemovedCounters {
    /// By key, for the previous period and the current one.
    periods: [BTreeMap<Box<[u8]>, Counts>; 2],
    period: u64,
}

impl RemovedCounters {
    /// Forgets the old removals of a space. Call it several times in a period.
    pub(in crate::node) fn age(space: &mut Space, now: WallMs) {
        space.removed_counters.take_if(|all| {
            if std::mem::replace(&mut all.period, now.0 / PERIOD_MS) != all.period {
                let [previous, current] = &mut all.periods;
                *previous = std::mem::take(current);
            }
            all.periods.iter().all(BTreeMap::is_empty)
        });
    }
}

/// The removed counters of one locked key.
pub(in crate::node) struct KeyRemovals<'l, 'a> {
    locked: &'l mut Locked<'a>,
    place: Place,
    key: &'l [u8],
}

impl<'l, 'a> KeyRemovals<'l, 'a> {
    pub(in crate::node) fn of(locked: &'l mut Locked<'a>, place: Place, key: &'l [u8]) -> Self {
        Self { locked, place, key }
    }

    /// Remembers a counter that a command has removed.
    #[cold]
    pub(in crate::node) fn note(self, kind: Kind, element: &Element) {
        self.remember(Counts::from([count_of(kind, element)]));
    }

    /// Remembers the counters in memory, because a command is about to replace the whole key.
    #[cold]
    pub(in crate::node) fn note_all(self) {
        let counts = self
            .locked
            .collection_at(self.place, self.key)
            .map(|collection| {
                collection
                    .counters()
                    .map(|(kind, it)| count_of(kind, it))
                    .collect::<Counts>()
            });
        if let Some(counts) = counts.filter(|it| !it.is_empty()) {
            self.remember(counts);
        }
    }

    /// Remembers a string counter that a command is about to replace. Its notes need no memory, but its value does.
    #[cold]
    pub(in crate::node) fn note_string(self, record: &Record) {
        let count = RemovedCount::of(Kind::String, record.siblings());
        if count.has_value() {
            self.remember(Counts::from([((Kind::String, Bytes::new()), count)]));
        }
    }

    /// Removes a string counter's old value again, if a merge has brought it back into `record`.
    #[inline]
    pub(in crate::node) fn remove_value_again(self, record: &mut Record) {
        let Self { locked, place, key } = self;
        let counts = KeyRemovals::of(locked, place, key).among(record.cells());
        let actors = &locked.keyspace.actors;
        let mut counts = counts.values();
        let Some(count) = counts.find(|it| it.is_base_of(record.siblings(), &actors.read())) else {
            return;
        };
        write_in_zone(locked, |locked| {
            let mint = locked.mint_for(place, key, record.history());
            record.discount(count, mint, &actors.read());
            locked.put_record(place, key, record, mint.dot.hlc);
        });
    }

    fn remember(self, counts: Counts) {
        let period = self.locked.now.0 / PERIOD_MS;
        let all = &mut self.locked.space_mut(self.place.partition).removed_counters;
        let all = all.get_or_insert_with(|| {
            Box::new(RemovedCounters {
                period,
                ..RemovedCounters::default()
            })
        });
        let [_, current] = &mut all.periods;
        let known = current.entry(self.key.into()).or_default();
        for (name, count) in counts {
            known.entry(name).or_default().join(&count);
        }
    }

    /// What is remembered of the elements that a merge brings.
    pub(in crate::node) fn among(self, cells: &[Cell]) -> Counts {
        let mut found = Counts::new();
        let all = self
            .locked
            .space_mut(self.place.partition)
            .removed_counters
            .iter();
        for known in all
            .flat_map(|it| &it.periods)
            .filter_map(|it| it.get(self.key))
        {
            for name in cells.iter().map(|it| (it.kind, it.element.clone())) {
                if let Some(count) = known.get(&name) {
                    found.entry(name).or_default().join(count);
                }
            }
        }
        found
    }

    /// Removes these counts again, as far as the merge has brought them back.
    #[cold]
    pub(in crate::node) fn remove_again(self, counts: &Counts) {
        let Self { locked, place, key } = self;
        let actors = || locked.keyspace.actors.read().clone();
        let live = locked
            .collection_at(place, key)
            .filter(|it| !it.has_expired(locked.now, actors));
        let shown = live.and_then(|it| it.shown_kind(locked.now, actors));
        let shown = shown.filter(|it| matches!(it, Kind::Hash | Kind::SortedSet));
        let Some(kind) = shown else {
            return;
        };
        write_in_zone(locked, |locked| {
            let mut change = locked
                .change(key, kind)
                .expect("the key shows a live collection of this type");
            for ((_, element), count) in counts.iter().filter(|((of, _), _)| *of == kind) {
                change.discount(element, count);
            }
        });
    }
}

/// Makes a replicated write of a local key during a merge. A single node makes none.
fn write_in_zone(locked: &mut Locked<'_>, write: impl FnOnce(&mut Locked<'_>)) {
    let Some(fanout) = &mut locked.stage.fanout else {
        return;
    };
    let route = std::mem::replace(&mut fanout.writes, Writes::Local);
    let was_replicating = locked.stage.set_replicating(true);
    write(locked);
    locked.stage.set_replicating(was_replicating);
    if let Some(fanout) = &mut locked.stage.fanout {
        fanout.writes = route;
    }
}

fn count_of(kind: Kind, element: &Element) -> ((Kind, Bytes), RemovedCount) {
    let name = Bytes::copy_from_slice(element.element());
    ((kind, name), RemovedCount::of(kind, &element.versions()))
}
