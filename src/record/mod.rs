//! Records: the causal history and live cells of one key, and the rules by which they change. Like
//! [`version`](crate::version), this module is pure data.
//!
//! A key is one causal object. Its *history* (or *clock*) is the set of dots that this replica has seen, live or
//! superseded. A dot that the history covers and no cell carries has been removed, so a removal leaves only history. A
//! string has one *cell*, a hash has one per field and a set has one per member. A cell holds *siblings*: the versions
//! that no known write has superseded.
//!
//! - [`Record::merge_into`] merges all incoming state, whatever its path. A caller that stores the result then calls
//!   [`Record::trim`] with the partition's floor.
//! - `write` applies local writes, `counter` applies and sums increments, `view` computes what readers see, `flush`
//!   applies FLUSHDB, `succession` keeps an expired string out of the next one, and `codec` encodes records.

pub mod codec;
pub mod collection;
pub mod counter;
mod edit;
mod flush;
pub mod losers;
mod merge;
mod patch;
mod siblings;
mod sketches;
pub mod stream;
mod succession;
mod superseded;
mod view;
mod volatile;
mod write;
mod write_kind;

use std::fmt;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::types::{ActorIndex, Hlc, WallMs};
use crate::version::{Dot, Floor, History, Interval};

pub use codec::{
    Below, CodecError, Counted, Peek, Plain, Simple, UNREADABLE, collection_mark, decode, encode,
    encode_simple, peek, plain, plain_dot, simple_len, write_simple,
};
pub use codec::{bare_dot, simple_expiry};
pub use collection::Collection;
pub use counter::Counts;
pub use edit::{Edit, Move, Piece};
pub use flush::unflushed;
#[cfg(any(test, feature = "simulation"))]
pub use merge::merge;
pub use patch::Patch;
pub use superseded::{sole_dot, supersedes};
pub use view::{SIBLINGS_MAX, SIBLINGS_WARN};
pub use write::Payload;
pub use write_kind::WriteKind;

/// The data type of a cell. If concurrent writes give a key cells of several types, the key shows the first type in
/// this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    /// A string, or a counter; its element is empty.
    String = 0,
    /// A list; the element is a position.
    List = 1,
    /// A hash; the element is a field.
    Hash = 2,
    /// A set; the element is a member.
    Set = 3,
    /// A sorted set; the element is a member, the value its score.
    SortedSet = 4,
    /// A `HyperLogLog`; one cell of registers.
    HyperLogLog = 5,
    /// The expiry time of a collection, rather than a data type. It has one cell, whose versions hold the time in
    /// `expiry`.
    Deadline = 6,
    /// A stream; the elements are its entries, and the state of its writers and groups.
    Stream = 7,
}

impl Kind {
    /// The name that TYPE returns.
    pub fn name(self) -> &'static str {
        match self {
            Self::String | Self::HyperLogLog => "string",
            Self::List => "list",
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Deadline => "none",
            Self::Stream => "stream",
        }
    }

    /// The kind that is encoded as `code`.
    pub fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::String,
            1 => Self::List,
            2 => Self::Hash,
            3 => Self::Set,
            4 => Self::SortedSet,
            5 => Self::HyperLogLog,
            6 => Self::Deadline,
            7 => Self::Stream,
            _ => return None,
        })
    }
}

/// The stored result of one write to one cell.
#[derive(Clone, PartialEq, Eq)]
pub struct Version {
    /// The unique ID of the write.
    pub dot: Dot,
    /// The timestamp by which `lww` ranks the version. It equals the dot's time, except that EXPIRE, PERSIST and GETEX
    /// keep the stamp of the existing value.
    pub stamp: Hlc,
    /// The time from which the version counts as deleted.
    pub expiry: Option<WallMs>,
    /// The value. `None` for a tombstone, or after an expired value was dropped.
    pub value: Option<Bytes>,
    /// Counter state. Empty in most versions.
    pub counts: Counts,
}

impl Version {
    /// The sort key of a cell's versions.
    pub fn order(&self) -> Dot {
        self.dot
    }

    /// Whether a reader may see its value: neither deleted nor expired.
    pub fn is_live(&self, now: WallMs) -> bool {
        self.value.is_some() && self.expiry.is_none_or(|expiry| now < expiry)
    }

    /// Whether the version has only a dot and a value.
    #[cfg(test)]
    pub fn is_plain(&self) -> bool {
        self.stamp == self.dot.hlc
            && self.expiry.is_none()
            && self.value.is_some()
            && self.counts.is_none()
    }

    /// Maps every actor index in the version through `name`.
    pub fn rename<E>(
        &mut self,
        name: &mut impl FnMut(ActorIndex) -> Result<ActorIndex, E>,
    ) -> Result<(), E> {
        let seen = self.counts.annotations.iter_mut().map(|seen| &mut seen.dot);
        for dot in seen.chain([&mut self.dot]) {
            dot.actor = name(dot.actor)?;
        }
        self.counts
            .annotations
            .sort_by_key(counter::Annotation::order);
        Ok(())
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.dot.actor.0, self.dot.hlc.0)?;
        if self.stamp != self.dot.hlc {
            write!(f, "@{}", self.stamp.0)?;
        }
        if let Some(expiry) = self.expiry {
            write!(f, " until {}", expiry.0)?;
        }
        match &self.value {
            Some(value) => write!(f, " {value:?}"),
            None => write!(f, " tombstone"),
        }?;
        if self.counts.is_none() {
            return Ok(());
        }
        write!(f, " {:?}", self.counts)
    }
}

/// The siblings of one (kind, element), sorted by dot. A cell of a record has at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    /// The data type.
    pub kind: Kind,
    /// The field, member or list position. Empty for a string.
    pub element: Bytes,
    /// Sorted by dot, each dot once.
    pub versions: SmallVec<Version, 1>,
}

/// One key: its clock and its live cells.
///
/// Invariants: cells are unique and sorted by (kind, element), and none is empty. Every live dot is covered by the
/// history or by the floor of the record's partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    history: History,
    cells: Vec<Cell>,
}

impl Record {
    /// Builds a record. Sorts the cells and their versions, and drops empty cells.
    pub fn from_parts(history: History, cells: Vec<Cell>) -> Self {
        let mut record = Self { history, cells };
        record.cells.retain(|cell| !cell.versions.is_empty());
        record
            .cells
            .sort_by(|a, b| (a.kind, &a.element).cmp(&(b.kind, &b.element)));
        for cell in &mut record.cells {
            cell.versions.sort_by_key(Version::order);
            cell.versions.dedup_by_key(|version| version.dot);
        }
        record
    }

    /// Splits the record into its history and cells.
    pub fn into_parts(self) -> (History, Vec<Cell>) {
        (self.history, self.cells)
    }

    /// The stored causal history, which may omit dots that the floor covers.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The cells, by (kind, element).
    pub fn cells(&self) -> &[Cell] {
        &self.cells
    }

    /// The cell of this name.
    pub fn cell(&self, kind: Kind, element: &[u8]) -> Option<&Cell> {
        let place = self.place(kind, element).ok()?;
        self.cells.get(place)
    }

    /// The dots of all stored versions, including tombstones.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.cells
            .iter()
            .flat_map(|cell| cell.versions.iter().map(|version| version.dot))
    }

    /// The version with the greatest dot.
    pub fn latest(&self) -> Option<&Version> {
        let versions = self.cells.iter().flat_map(|cell| &cell.versions);
        versions.max_by_key(|version| version.dot)
    }

    /// The latest timestamp in the record, whether of a stored version or of a removed one.
    pub fn last(&self) -> Hlc {
        let dots = self.dots().map(|dot| dot.hlc);
        dots.fold(self.history.last(), Hlc::max)
    }

    /// Whether there is neither history nor cell: the same as having no record.
    pub fn is_empty(&self) -> bool {
        self.history.is_empty() && self.cells.is_empty()
    }

    /// Drops the part of the history that `floor` implies. A record with one live version keeps the history that its
    /// simple encoding implies, which takes no space.
    ///
    /// It keeps covering the dots that were live `before` a change. The commit log and other owners may still hold
    /// those versions, and only this record tells them that they are superseded.
    pub fn trim(&mut self, floor: &Floor, before: &[Dot]) {
        if floor.is_empty() {
            return;
        }
        self.history = self.history.without_floor(floor);
        self.spell_out(floor, before);
    }

    /// Merges another replica's record, and applies that replica's floor to the local versions. A local tombstone below
    /// the local floor counts as garbage-collected, unless it tracks counter runs that may continue. Returns false if
    /// nothing was new.
    pub fn absorb(
        &mut self,
        floor: &Floor,
        mut theirs: Self,
        their_floor: &Floor,
        now: WallMs,
    ) -> bool {
        let before: SmallVec<Dot, 2> = self.dots().collect();
        theirs.spell_out(their_floor, &before);
        self.absorb_with(floor, theirs, now, |dead| !dead.has_annotations())
    }

    /// Like [`Self::absorb`], but a tombstone takes part in the merge unless it `is_collectable`, so that the sender
    /// may have collected it.
    pub fn absorb_with(
        &mut self,
        floor: &Floor,
        mut theirs: Self,
        now: WallMs,
        is_collectable: impl FnOnce(&Self) -> bool,
    ) -> bool {
        // A replica that still holds an expired version may have incremented it. Keep the version, so that those
        // increments expire with it.
        let is_there =
            |version: &Version| version.expiry.is_some() && theirs.version(version.dot).is_some();
        let mut is_outlived = false;
        if !floor.is_empty()
            && self.is_forgettable(floor, true, now)
            && !self.siblings().iter().any(is_there)
            && is_collectable(self)
        {
            // Report a change if the record has yet to expire by this node's clock. Otherwise it could stay for a long
            // time, and differ from the replicas that have dropped it.
            let is_gone = |dot: Dot| theirs.history.covers(dot) && theirs.version(dot).is_none();
            is_outlived = self.last_deadline() > Some(now) && self.dots().all(is_gone);
            *self = Self::default();
        }
        theirs.supersede_remains(self.siblings(), &self.history, floor, now);
        self.merge_into(floor, theirs, Floor::NONE) || is_outlived
    }

    /// Adds all of `floor` to the history.
    pub fn know(&mut self, floor: &Floor) {
        self.history.join_floor(floor);
    }

    /// Extends the history over the live dots and `others` that only `floor` covers, for a receiver that does not know
    /// the floor.
    pub fn spell_out(&mut self, floor: &Floor, others: &[Dot]) {
        let dots = self.dots().chain(others.iter().copied());
        let implied = dots.filter(|dot| floor.covers(*dot) && !self.history.covers(*dot));
        let implied: SmallVec<Dot, 2> = implied.collect();
        for dot in implied {
            self.history.insert(dot.actor, Interval::up_to(dot.hlc));
        }
    }

    /// Whether the history is canonical, and cells and versions are sorted, unique and non-empty.
    fn is_canonical(&self) -> bool {
        let is_sorted = |cell: &Cell| {
            !cell.versions.is_empty() && cell.versions.is_sorted_by(|a, b| a.dot < b.dot)
        };
        self.history.is_canonical()
            && self
                .cells
                .is_sorted_by(|a, b| (a.kind, &a.element) < (b.kind, &b.element))
            && self.cells.iter().all(is_sorted)
    }

    fn place(&self, kind: Kind, element: &[u8]) -> Result<usize, usize> {
        self.cells
            .binary_search_by(|cell| (cell.kind, cell.element.as_ref()).cmp(&(kind, element)))
    }

    fn drop_empty_cells(&mut self) {
        self.cells.retain(|cell| !cell.versions.is_empty());
    }
}

#[cfg(test)]
mod tests;
