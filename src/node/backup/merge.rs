//! Merges a record of a backup into a key.
//!
//! The merge needs the key's real versions, its floor and the FLUSHDB markers. So it runs only at the seat, never on
//! a transaction's copy.
//!
//! A counter keeps a *run* of increments for each actor, and later *folds* old runs into one sum. A sum does not say
//! which runs it includes, so a merge that could lose some is refused.
//!
//! The *floor* covers the writes that the partition has seen, even if their tombstones are gone. A *marker* covers the
//! writes that a FLUSHDB has deleted. A merge never brings either back. The first row that applies gives the outcome:
//!
//! | The backup's record | Outcome |
//! |---|---|
//! | Has expired, and its TTL would delete later writes | `Known`, without a merge |
//! | Would lose increments | `FOLDED` or `FOLDED_IN_BACKUP` |
//! | Changes the key's versions, or is a delete or expiry that is news to the key | `Taken` |
//! | Is deleted or expired, or the key has it or a later write | `Known` |
//! | Is rejected by the floor or a marker | `Forgotten` |

use super::restore::{Restored, parse_portable};
use super::saved_key::is_live;
use crate::engine::keyspace::locked::Readiness;
use crate::engine::keyspace::portable::Portable;
use crate::engine::{Absorbed, Incoming, Locked, Place};
use crate::record::collection::delta::Delta;
use crate::record::{Cell, Kind, Record};
use crate::types::ActorIndex;
use crate::version::{Dot, Floor, History};

/// `dynamo admin restore` matches this error, and goes on with the next key.
pub const FOLDED: &str = "ERR the backup has increments that are older than the counter's folded ones and cannot be merged; restore with REPLACE";

/// The same, if the backup has the folded increments.
pub const FOLDED_IN_BACKUP: &str = "ERR the counter has increments that are older than the backup's folded ones and cannot be merged; restore with REPLACE";

/// A locked key that receives a record of a backup.
pub struct RestoreTarget<'l, 'a> {
    keys: &'l mut Locked<'a>,
    key: &'l [u8],
    place: Place,
}

/// A record of a backup, with this node's actor indexes.
struct Saved {
    record: Record,
    /// The record is neither deleted nor expired.
    is_live: bool,
}

impl<'l, 'a> RestoreTarget<'l, 'a> {
    pub fn new(keys: &'l mut Locked<'a>, key: &'l [u8]) -> Self {
        let place = keys.locks.place(key);
        Self { keys, key, place }
    }

    /// Merges a record. `actors` has the local index of each of its actors. The error is the reply.
    pub(super) fn merge(
        &mut self,
        portable: &Portable<'_>,
        actors: &[ActorIndex],
    ) -> Result<Restored, String> {
        debug_assert!(
            !self.keys.batch.runs_on_copies(),
            "a merge into a copy is lost"
        );
        let (place, key) = (self.place, self.key);
        let Some(saved) = self.admit(portable)? else {
            return Ok(Restored::Known);
        };
        let unchanged = self.why_unchanged(&saved);
        // The digest tells a change of the versions from one of only the history.
        let before = self.digest();
        // An exact write is never restamped. So restored versions keep their dots, even if a sibling shadows them.
        self.keys.batch.set_exact(true);
        let absorbed = if self.is_addition(&saved.record) {
            let (history, cells) = saved.record.into_parts();
            self.keys
                .replica()
                .take_delta((place, key), Delta { history, cells })
        } else {
            let record = portable.record;
            self.keys.replica().absorb_at_once(&Incoming {
                place,
                key,
                record,
                actors,
            })
        };
        self.keys.batch.set_exact(false);
        let has_restored = saved.is_live
            && matches!(absorbed, Ok(Absorbed::Changed { .. }))
            && self.digest() != before;
        match absorbed.map_err(|error| format!("ERR {error}"))? {
            Absorbed::Cold => Err("TRYAGAIN the key is not loaded; nothing was written".to_owned()),
            // A value that has only added to the key's history is not restored.
            Absorbed::Changed { .. } if !saved.is_live || has_restored => Ok(Restored::Taken),
            Absorbed::Changed { .. } | Absorbed::Known => Ok(unchanged),
        }
    }

    /// The result that a merge would have. Nothing is written. Future timestamps are not checked.
    pub fn preview(&mut self, saved: &[u8]) -> Result<Restored, String> {
        let Some(saved) = self.admit(&parse_portable(saved)?)? else {
            return Ok(Restored::Known);
        };
        let unchanged = self.why_unchanged(&saved);
        let mut ours = self.record()?;
        let (keys, before) = (&*self.keys, ours.dots().collect::<Vec<_>>());
        let floor = keys.locks.floor_at(self.place.partition);
        let without_flushed = |marker: &Floor| saved.record.unflushed(marker);
        let Some(theirs) = keys.keyspace.flushed_by(keys.database, without_flushed) else {
            return Ok(unchanged);
        };
        // A backup has no floor of its own.
        let has_changed = ours.absorb(&floor, theirs, Floor::NONE, keys.now);
        // This is the rule of `merge`, applied to a copy: a live record must change the key's versions.
        let is_taken = has_changed && (!saved.is_live || ours.dots().ne(before));
        Ok(if is_taken { Restored::Taken } else { unchanged })
    }

    /// Runs the checks that precede a merge or its preview. `None` means that the record must be skipped.
    fn admit(&mut self, portable: &Portable<'_>) -> Result<Option<Saved>, String> {
        let saved = self.localize(portable)?;
        if self.would_expire_later_writes(&saved)? {
            return Ok(None);
        }
        self.check_folds(&saved.record)?;
        Ok(Some(saved))
    }

    /// Requests as much of the key as it takes to merge a record into it or, if `appends`, to add its elements.
    pub fn request_load(&mut self, saved: &[u8], appends: bool) -> Readiness {
        let key = self.key;
        if self.keys.loads().request_header(key).is_pending() {
            return Readiness::Pending;
        }
        // A partly loaded collection needs only the record's own elements, if the record can remove no others.
        if self.keys.partly(key).is_some()
            && let Ok(portable) = Portable::parse(saved)
        {
            let only_adds = |saved: Saved| self.is_addition(&saved.record);
            if appends || self.localize(&portable).is_ok_and(only_adds) {
                let cells = portable.decoded.cells().iter();
                let elements = cells.map(|cell| (cell.kind, &*cell.element));
                return self.keys.loads().request_cells(key, elements);
            }
        }
        self.keys.loads().request_whole(key)
    }

    /// Translates a record to this node's actor indexes. Unknown actors get unused ones, in a copy of the table.
    fn localize(&self, portable: &Portable<'_>) -> Result<Saved, String> {
        let mut actors = self.keys.keyspace.actors.lock().clone();
        let record = portable
            .clone()
            .in_table(&mut actors)
            .map_err(|error| format!("ERR {error}"))?;
        let is_live = is_live(&record, self.keys.now, &actors);
        Ok(Saved { record, is_live })
    }

    fn record(&mut self) -> Result<Record, String> {
        self.keys
            .record(self.key)
            .map_err(|refusal| refusal.to_string())
    }

    /// A hash of the key's current versions. It does not depend on the history.
    fn digest(&self) -> Option<u64> {
        let actors = self.keys.keyspace.actors.lock();
        self.keys
            .export(self.place, self.key)
            .digest(actors.entries())
    }

    /// Whether the key is a large collection that has seen none of the record's history. The record then removes
    /// nothing, so no replica needs to load or visit the other elements.
    fn is_addition(&self, theirs: &Record) -> bool {
        // `tree_at` finds only a large collection, not a packed one. Its `clock` is its history.
        self.keys.tree_at(self.place, self.key).is_some_and(|ours| {
            let mut seen = ours.clock().clone();
            seen.join_floor(&self.keys.locks.floor_at(self.place.partition));
            !theirs.cells().is_empty() && seen.common(theirs.history()).is_empty()
        })
    }

    /// Whether the record has expired, and clients have since created the key without seeing it. A merge would apply
    /// the old TTL to their data.
    fn would_expire_later_writes(&mut self, saved: &Saved) -> Result<bool, String> {
        let has_expired = !saved.is_live && saved.record.has_value();
        if !has_expired {
            return Ok(false);
        }
        let theirs = saved.record.history();
        let is_later =
            |ours: &History| ours.last() > theirs.last() && ours.common(theirs).is_empty();
        if let Some(ours) = self.keys.collection_at(self.place, self.key) {
            return Ok(is_later(ours.clock()));
        }
        Ok(is_later(self.record()?.history()))
    }

    /// The result of a merge that leaves the key as it is. Call it before the merge, which may give the key a record.
    fn why_unchanged(&self, saved: &Saved) -> Restored {
        let keys = &*self.keys;
        let covers = |marker: &Floor| saved.record.dots().any(|dot| marker.covers(dot));
        // If a FLUSHDB has deleted the record, a later write of the key does not count as superseding it.
        let is_superseded = keys.record_bytes_at(self.place, self.key).is_some()
            && !keys.keyspace.flushed_by(keys.database, covers);
        if is_superseded || !saved.is_live {
            Restored::Known
        } else {
            Restored::Forgotten
        }
    }

    /// Refuses a merge that would lose increments. A fold *hides* all runs up to its time, on the assumption that its
    /// sum includes them. That is wrong for a run that the folding side has never seen.
    ///
    /// For example, one side has folded up to the time 20, and only the other has a run of +3 at the time 10. The
    /// merged counter would lack those 3. The error is `FOLDED` if the fold is ours, and `FOLDED_IN_BACKUP` otherwise.
    fn check_folds(&mut self, theirs: &Record) -> Result<(), String> {
        if !theirs.is_counted() {
            return Ok(());
        }
        let floor = self.keys.locks.floor_at(self.place.partition);
        let me = self.keys.keyspace.actor();
        // A native dot is one that an actor of this cluster has assigned.
        let is_native = |dot: Dot| dot.actor == me || floor.get(dot.actor).is_some();
        let check = |saved: &Cell, mut ours: Cell, history: &History| {
            let hides_saved_run = saved.has_run_hidden_by(&ours.versions, history, &floor);
            if hides_saved_run {
                return Err(FOLDED.to_owned());
            }
            // A cluster folds only the runs of its own actors, so another cluster's sum includes none of ours.
            ours.versions.retain(|it| is_native(it.dot));
            let is_foreign = !saved.versions.iter().any(|it| is_native(it.dot));
            let hides_our_run = is_foreign
                && ours.has_run_hidden_by(&saved.versions, theirs.history(), Floor::NONE);
            if hides_our_run {
                return Err(FOLDED_IN_BACKUP.to_owned());
            }
            Ok(())
        };
        // A counter is either an element of a collection, or the key's string.
        let mut cells = theirs.cells().iter().filter(|cell| cell.is_counted());
        if let Some(ours) = self.keys.collection_at(self.place, self.key) {
            return cells
                .try_for_each(|it| check(it, ours.cell(it.kind, &it.element), ours.clock()));
        }
        let ours = self.record()?;
        let saved = cells.find(|it| it.kind == Kind::String);
        match (saved, ours.cell(Kind::String, b"")) {
            (Some(saved), Some(cell)) => check(saved, cell.clone(), ours.history()),
            _ => Ok(()),
        }
    }
}
