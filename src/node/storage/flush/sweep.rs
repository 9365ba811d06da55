//! Removes expired records and old tombstones from the LSM tree.
//!
//! The slow walk of the applier over the tree: cold records that are flushed, forgettable or expired
//! are in nobody's index, so somebody has to come by.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::dirty::lives_for_ever;
use crate::node::storage::Durable;
use crate::node::storage::cells::{head_of, unflushed};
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

/// Records that the sweep of the tree looks at in one step, ten steps a second.
const STEP_RECORDS: usize = 2_000;

/// And so many bytes: it goes by long values as well.
const STEP_BYTES: usize = 4 << 20;

/// Between two walks it rests so many times as long as one took, within these bounds.
const REST_FACTOR: u32 = 9;
const LEAST_REST: Duration = Duration::from_secs(1);
const MOST_REST: Duration = Duration::from_mins(1);

/// A walk over all of the tree, in steps.
#[derive(Default)]
pub(in crate::node::storage) struct Walk {
    from: Vec<u8>,
    began: Option<Instant>,
    /// The next one begins then.
    rests_until: Option<Instant>,
    /// There is something that dies one day, or may be forgotten one day: somebody has to come again.
    again: bool,
    /// A part of the tree could not be read.
    has_gaps: bool,
    /// Which it is: a flush begins another.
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

    /// Something has come into the tree that needs another walk.
    pub(super) fn want_again(&mut self) {
        self.again = true;
    }
}

/// What one step has met.
#[derive(Default)]
struct Met {
    /// The floors that the tree itself has.
    kept: Floors,
    records: usize,
    bytes: usize,
    /// The last name.
    last: Vec<u8>,
    again: bool,
    dead: Vec<Change>,
    forgotten: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Met {
    /// Is it enough for one step?
    fn is_full(&self) -> bool {
        self.records >= STEP_RECORDS || self.bytes >= STEP_BYTES
    }
}

impl Durable {
    /// Looks at some records of the tree that the table may not have: flushed and forgettable ones
    /// are deleted, expired ones brought into the table, where they are reaped.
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
        let mut met = Met {
            kept: self.kept_floors(),
            ..Met::default()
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
            // Its other records stay until another walk; those of other partitions need not.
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
        let least = if walk.has_gaps { MOST_REST } else { LEAST_REST };
        let rest = (took * REST_FACTOR).clamp(least, MOST_REST);
        walk.restart();
        walk.rests_until = Some(now + rest);
    }

    /// Where the partition behind that of a name begins; `None`: there is none.
    fn next_partition(&self, name: &[u8]) -> Option<Vec<u8>> {
        let next = partition_of(name).0.saturating_add(1);
        let is_there = next < self.keyspace.partition_count();
        is_there.then(|| partition_range(PartitionId(next)).0)
    }

    /// How far the tree itself says that this node knows its partitions: a start reads no segment that tells of anything
    /// before that.
    pub(in crate::node::storage) fn kept_floors(&self) -> Floors {
        let kept = self.tree.get_meta(meta::FLOORS).ok().flatten();
        let floors = kept.and_then(|bytes| meta::decode_floors(&bytes));
        floors.map(|(_, floors)| floors).unwrap_or_default()
    }

    /// What says that these are dead, a flush perhaps, is on the disk before they go: else a loss of power would take
    /// it back, and not them.
    fn delete(&self, dead: &[Change]) -> Result<(), String> {
        self.sync_all()?;
        let deleted = self.retry_while_full(|| self.tree.ingest(&mut dead.iter().cloned()));
        deleted.map(|_| ())
    }

    fn meet(&self, heads: &mut Heads<'_>, met: &mut Met, (name, value): (&[u8], &[u8])) {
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

    /// A record has left the tree, and nobody has brought it into the table before: other owners are not to
    /// find it in the hashes.
    fn unhash(&self, name: &[u8], value: &[u8]) {
        let Some(place) = parse_record_key(name) else {
            return;
        };
        let Some((key, bytes)) = parse_record_value(place.name, value) else {
            return;
        };
        let mut partition = self.keyspace.lock(place.partition);
        // Whoever is reading the tree's older state must not take it for the present.
        partition.evictions += 1;
        let space = partition.space_mut(place.database);
        if !Head::is(bytes)
            && space.table.get(place.token, key).is_none()
            && let Some(left) = unflushed(&self.keyspace, place.database, bytes)
        {
            space.hashes.toggle(place.token, &left);
        }
    }

    /// A collection that a flush has killed goes, and its cells with the next step. One past its deadline
    /// is reaped as any key is.
    fn judge_head(&self, place: &RecordKey<'_>, key: &[u8], bytes: &[u8], now: WallMs) -> Verdict {
        if unflushed(&self.keyspace, place.database, bytes).is_some() {
            let actors = || self.keyspace.actors.lock().clone();
            // Brought in earlier, it would only leave again.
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
        let left = unflushed(&self.keyspace, place.database, bytes);
        let (flushed, bytes) = (left.is_none(), left.as_deref().unwrap_or(bytes));
        if !flushed && lives_for_ever(bytes) {
            return Verdict::Keep;
        }
        let Ok(decoded) = record::decode(bytes) else {
            return Verdict::Keep;
        };
        let partition = self.keyspace.lock(place.partition);
        let floors = &self.keyspace.floors;
        let heard = floors.have_all_heard();
        let goes = |floor: &Floor| decoded.is_forgettable(floor, heard, now);
        // A group may come into the log late: what it tells of would live again.
        let kept = kept.get(&place.partition).unwrap_or(Floor::NONE);
        let has_ended = !decoded.has_value() && floors.is_long_past(decoded.last_deadline());
        let dead = has_ended && goes(&partition.floor) && goes(kept);
        if flushed || dead {
            // A table that has the key decides for itself: its version is newer, and gets here.
            let known = partition
                .space(place.database)
                .and_then(|s| s.table.get(place.token, key));
            return match known {
                Some(_) => Verdict::Later,
                None if flushed => Verdict::Delete,
                None => Verdict::Forget,
            };
        }
        drop(partition);
        if decoded.has_value() && decoded.is_dead(now) {
            return Verdict::Reap(place.database, key.to_vec());
        }
        Verdict::Later
    }
}

/// Which life of which key the cells that the sweep meets are of.
struct Heads<'t> {
    tree: &'t dyn Tree,
    /// A key's name, and its generation, if it is a collection. The error: a later version knows.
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

    /// Is this a cell of the present life of its key? One that cannot be told stays.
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
    /// For ever, as far as can be told.
    Keep,
    /// Until its time has come.
    Later,
    /// Flushed: hash trees do not have it.
    Delete,
    /// Dead below the floor.
    Forget,
    Reap(Database, Vec<u8>),
}
