//! Processes one key of a backup without a keyspace.
//!
//! A backup stores a large collection in several *pieces*. This file joins them, and lets the key supersede that of an
//! earlier backup. For a restore, it splits the key into *slices* that each fit one request.
//!
//! Pieces and slices are portable records, which name their own actors. A record has *cells*, each an element with its
//! versions, and a history. *Singleton* cells (`is_single`) hold a string or the TTL. A merge deletes every version
//! that a record's history covers and that the record lacks, so a slice must not cover the dots of another.

use super::elements::cell_bytes;
use crate::engine::keyspace::digest::digest_of;
use crate::engine::keyspace::portable;
use crate::engine::keyspace::portable::{NotPortable, Portable};
use crate::protocol::snapshot::{Piece, Position};
use crate::record::collection::is_single;
use crate::record::{Cell, Kind, Record, Version, WriteKind};
use crate::types::{Hlc, WallMs};
use crate::version::{ActorTable, Floor, History, Interval};

/// All pieces of one key.
#[derive(Debug)]
pub struct SavedKey {
    pub position: Position,
    /// The portable record of each piece.
    pub records: Vec<Box<[u8]>>,
    /// The key was read from an incremental backup, so it has changed since the full backup.
    pub is_changed: bool,
}

/// Collects consecutive pieces into keys.
#[derive(Debug, Default)]
pub struct Collector(Vec<Box<[u8]>>);

impl Collector {
    /// Adds a piece, and returns the key if that was its last piece.
    pub fn add(&mut self, piece: Piece) -> Option<SavedKey> {
        self.0.push(piece.record);
        if !piece.is_last {
            return None;
        }
        Some(SavedKey {
            position: piece.position,
            records: std::mem::take(&mut self.0),
            is_changed: false,
        })
    }
}

impl SavedKey {
    /// Joins the pieces into one portable record.
    pub fn take_record(&mut self) -> Result<Vec<u8>, NotPortable> {
        let mut records = std::mem::take(&mut self.records);
        if records.len() == 1 {
            return Ok(records.swap_remove(0).into_vec());
        }
        let mut actors = ActorTable::default();
        let mut history = History::default();
        let mut cells = Vec::new();
        for piece in records {
            let (seen, mut more) = Portable::parse(&piece)?.in_table(&mut actors)?.into_parts();
            history.join(&seen);
            cells.append(&mut more);
        }
        encode(Record::from_parts(history, cells), &actors)
    }

    fn history(&self, actors: &mut ActorTable) -> Result<History, NotPortable> {
        let mut history = History::default();
        for piece in &self.records {
            history.join(Portable::parse(piece)?.in_table(actors)?.history());
        }
        Ok(history)
    }

    /// Adds the history that the key has in an earlier backup. It then supersedes that backup, even if the cluster has
    /// dropped the tombstones in between.
    pub fn supersede(&mut self, earlier: &Self) -> Result<(), NotPortable> {
        let mut actors = ActorTable::default();
        let past = earlier.history(&mut actors)?;
        // The history goes into an extra piece without cells. A deleted key has no piece yet, and always gets one.
        if self.records.is_empty() || !self.history(&mut actors)?.includes(&past) {
            let past = Record::from_parts(past, Vec::new());
            self.records.push(encode(past, &actors)?.into());
        }
        Ok(())
    }

    /// The key as it is after a later backup has found it deleted.
    pub fn into_deleted(self) -> Result<Self, NotPortable> {
        let mut deleted = Self {
            position: self.position.clone(),
            records: Vec::new(),
            is_changed: true,
        };
        deleted.supersede(&self)?;
        Ok(deleted)
    }
}

/// The digest of a piece's live dots, and whether it has a value. The XOR of a key's digests does not depend on how the
/// key was cut into pieces.
pub fn piece_digest(record: &[u8]) -> Result<(u64, bool), NotPortable> {
    let piece = Portable::parse(record)?;
    let digest = digest_of(piece.record, &piece.actors).ok_or(NotPortable::Damaged)?;
    Ok((digest, piece.decoded.has_value()))
}

fn encode(record: Record, actors: &ActorTable) -> Result<Vec<u8>, NotPortable> {
    let mut out = Vec::new();
    portable::encode_decoded(record, actors, &mut out).ok_or(NotPortable::Damaged)?;
    Ok(out)
}

/// Whether a record is neither deleted nor expired.
pub(super) fn is_live(record: &Record, now: WallMs, actors: &ActorTable) -> bool {
    if record.has_elements() {
        record.shown_kind(now, actors).is_some() || has_string(record, now)
    } else {
        !record.is_dead(now)
    }
}

/// Whether a record has a live string, even one that a later delete hides.
fn has_string(record: &Record, now: WallMs) -> bool {
    let cell = record.cell(Kind::String, b"");
    cell.is_some_and(|it| {
        it.clone()
            .into_read()
            .versions
            .iter()
            .any(|it| it.is_live(now))
    })
}

/// A decoded key.
#[derive(Debug, Default)]
pub struct SavedValue {
    record: Record,
    actors: ActorTable,
}

impl SavedValue {
    /// Merges portable records.
    pub fn of(copies: &[impl AsRef<[u8]>]) -> Result<Self, NotPortable> {
        let mut value = Self::default();
        for copy in copies {
            let copy = Portable::parse(copy.as_ref())?.in_table(&mut value.actors)?;
            if value.record.is_empty() {
                value.record = copy;
            } else {
                value.record.merge_into(Floor::NONE, copy, Floor::NONE);
            }
        }
        Ok(value)
    }

    /// The size of the largest element. Returns `None` if the key is not a collection, and so cannot be split.
    pub fn largest_element(&self) -> Option<usize> {
        let largest = self.record.cells().iter().map(cell_bytes).max();
        largest.filter(|_| self.record.has_elements())
    }

    /// Whether the key is neither deleted nor expired.
    pub fn is_live(&self, now: WallMs) -> bool {
        is_live(&self.record, now, &self.actors)
    }

    /// Whether a plain write cannot restore the key, because it has siblings or the value of a PUTCTX.
    pub fn needs_versions(&self) -> bool {
        let is_contextual =
            |it: &Version| it.write_kind(&self.actors) == Some(WriteKind::Contextual);
        let mut values = self
            .record
            .siblings()
            .iter()
            .filter(|it| it.counts.run.is_none());
        self.record.sibling_count() > 1 || values.any(is_contextual)
    }

    /// The value and the expiry time of a string without siblings or increments.
    pub fn plain_string(&self) -> Option<(&[u8], Option<WallMs>)> {
        match self.record.siblings() {
            [only] if !self.record.is_counted() => Some((only.value.as_deref()?, only.expiry)),
            _ => None,
        }
    }

    /// Whether the key has a live string, which may lie beside a concurrently written collection.
    pub fn has_string(&self, now: WallMs) -> bool {
        let shown = self.record.shown_kind(now, &self.actors);
        shown.is_some_and(is_single) || has_string(&self.record, now)
    }

    /// The names and values of the elements, or the values of a string.
    pub fn contents(&self) -> impl Iterator<Item = &[u8]> {
        self.record.cells().iter().flat_map(|cell| {
            let values = cell.versions.iter().filter_map(|it| it.value.as_deref());
            values.chain([&*cell.element])
        })
    }

    /// A small record with a collection's history, its TTL and one element. It is only for a dry run, because a merge
    /// would delete the other elements.
    pub fn outline(&self) -> Result<Vec<u8>, NotPortable> {
        let cells = || self.record.cells().iter();
        let element = cells().find(|cell| {
            !is_single(cell.kind) && cell.versions.iter().any(|it| it.value.is_some())
        });
        let kept = cells().filter(|cell| is_single(cell.kind)).chain(element);
        encode(
            record_of(self.record.history().clone(), kept.cloned().collect()),
            &self.actors,
        )
    }

    /// When a collection expires.
    pub fn deadline(&self, now: WallMs) -> Option<WallMs> {
        // After concurrent writes, a TTL may cover only some elements. The `Collection` then decides what clients see.
        if let Some(collection) = self.record.with_survivors(&self.actors) {
            return collection.ttl().shown_deadline(now, || self.actors.clone());
        }
        self.record
            .cell(Kind::Deadline, b"")?
            .winner(&self.actors)?
            .expiry
    }

    /// The visible elements, in records of about `limit` bytes. Empty unless the key shows a collection.
    pub fn element_slices(self, now: WallMs, limit: usize) -> Result<Vec<Vec<u8>>, NotPortable> {
        let kind = self.record.shown_kind(now, &self.actors);
        // If a TTL covers only some elements, leave out those that have expired.
        let visible = match self.record.with_survivors(&self.actors) {
            Some(collection) => collection.visible(now, || self.actors.clone()).record(),
            None => self.record,
        };
        let (_, mut cells) = visible.into_parts();
        cells.retain(|cell| Some(cell.kind) == kind && !is_single(cell.kind));
        // A hash of few fields lists them in the order of their writes.
        if kind == Some(Kind::Hash) {
            cells.sort_by_key(time_of);
        }
        let slices = chunks(&cells, limit)
            .map(|cells| Record::from_parts(History::default(), cells.to_vec()));
        slices.map(|slice| encode(slice, &self.actors)).collect()
    }

    /// Splits the record into slices of about `limit` bytes that merge back into it. Each has the versions and the
    /// history of one period, so the receiver's history stays compact. Singleton cells, such as the TTL, come last,
    /// because a TTL that has passed would delete only the slices before it.
    pub fn merge_slices(self, limit: usize) -> Result<Vec<Vec<u8>>, NotPortable> {
        let (mut history, mut cells) = self.record.into_parts();
        // Take the singletons' dots out of the history, or an earlier slice would count as deleting them.
        let singletons: Vec<Cell> = cells.extract_if(.., |cell| is_single(cell.kind)).collect();
        let mut singleton_dots = History::default();
        for version in singletons.iter().flat_map(|cell| &cell.versions) {
            history.subtract([version.dot]);
            singleton_dots.insert_dot(version.dot);
        }
        // Each cell must belong to one period.
        split_siblings(&mut cells);
        cells.sort_unstable_by_key(time_of);
        // Each period ends where the next begins, so together they have the whole history.
        let (mut slices, mut from) = (Vec::new(), Hlc(0));
        let mut periods = chunks(&cells, limit).peekable();
        while let Some(cells) = periods.next() {
            // The last period has no end.
            let next_cell = periods.peek().and_then(|next| next.first());
            let end = next_cell.map_or(Hlc(u64::MAX), time_of);
            let period = history_between(&history, from, end);
            slices.push(encode(record_of(period, cells.to_vec()), &self.actors)?);
            from = end;
        }
        if !singletons.is_empty() {
            let last = Record::from_parts(singleton_dots, singletons);
            slices.push(encode(last, &self.actors)?);
        }
        Ok(slices)
    }
}

/// Gives each version a cell of its own. `record_of` joins them again.
fn split_siblings(cells: &mut Vec<Cell>) {
    let mut siblings = Vec::new();
    for cell in cells.iter_mut() {
        for version in cell.versions.drain(1..) {
            siblings.push(Cell {
                kind: cell.kind,
                element: cell.element.clone(),
                versions: [version].into(),
            });
        }
    }
    cells.append(&mut siblings);
}

/// The part of a history in `start..end`.
fn history_between(history: &History, start: Hlc, end: Hlc) -> History {
    let mut period = History::default();
    for (actor, all) in history.iter() {
        if all.from < end && all.to >= start {
            let (from, to) = (all.from.max(start), all.to.min(Hlc(end.0 - 1)));
            period.insert(actor, Interval { from, to });
        }
    }
    period
}

/// The hybrid time of a cell's first version.
fn time_of(cell: &Cell) -> Hlc {
    cell.versions
        .first()
        .map_or(Hlc(0), |version| version.dot.hlc)
}

/// Splits cells into groups of at most `limit` bytes if possible. Adjacent cells with the same timestamp stay together,
/// because a period of `merge_slices` cannot end between them.
fn chunks(cells: &[Cell], limit: usize) -> impl Iterator<Item = &[Cell]> {
    let mut bytes = 0;
    cells.chunk_by(move |cell, next| {
        bytes += cell_bytes(cell);
        let fits = bytes + cell_bytes(next) <= limit || time_of(cell) == time_of(next);
        if !fits {
            bytes = 0;
        }
        fits
    })
}

/// Builds a record from cells of one version each, in the order of their times.
fn record_of(mut history: History, mut cells: Vec<Cell>) -> Record {
    // A backup of format 1 may have dots that only the floor of its source covered.
    for version in cells.iter().flat_map(|cell| &cell.versions) {
        if !history.covers(version.dot) {
            history.insert_dot(version.dot);
        }
    }
    // Join the cells of each element into one.
    cells.sort_by(|a, b| (a.kind, &a.element).cmp(&(b.kind, &b.element)));
    cells.dedup_by(|next, first| {
        let is_same = (next.kind, &next.element) == (first.kind, &first.element);
        if is_same {
            first.versions.append(&mut next.versions);
        }
        is_same
    });
    Record::from_parts(history, cells)
}
