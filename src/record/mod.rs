//! Records: what is stored for one key, that is, its clock and its live cells, and the few laws by
//! which they change. Pure values, like all of [`version`](crate::version).
//!
//! A key is one causal object. Its *history* says which dots are live or superseded here; a dot that
//! it covers and that no cell carries is removed, so removals leave nothing behind but the history.
//! A string has one cell, a hash one per field, a set one per member. A cell holds *siblings*: the
//! versions that no known write has superseded.
//!
//! - [`Record::merge_into`] is the one function by which state arrives, on every path. Whoever
//!   stores the result calls [`Record::trim`] with the partition's floor.
//! - `write`: what a mint does to a record. `counter`: what increments do, and how they add up. `view`:
//!   what a reader is shown. `flush`: what a flush leaves. `codec`: bytes.

pub mod codec;
pub mod collection;
pub mod counter;
mod flush;
mod hyperloglog;
pub(crate) mod merge;
mod patch;
pub(crate) mod stream;
mod view;
mod write;

use std::fmt;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::types::{ActorIndex, Hlc, WallMs};
use crate::version::{Dot, Floor, History, Interval};

pub use codec::{
    Below, CodecError, Counted, Peek, Plain, Simple, UNREADABLE, collection_mark, decode, encode,
    encode_simple, peek, plain, plain_dot, simple_len, write_simple,
};
pub use collection::Collection;
pub use counter::Counts;
pub use flush::unflushed;
pub use merge::merge;
pub use patch::Patch;
pub use view::{SIBLINGS_MAX, SIBLINGS_WARN};
pub use write::Payload;

/// What a cell is a part of. The order decides which type a key shows when concurrent writes have
/// given it cells of several.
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
    /// No type: when a collection expires. Its one cell's versions have that as their expiry.
    Deadline = 6,
    /// A stream; the elements are its entries, and the state of its writers and groups.
    Stream = 7,
}

impl Kind {
    /// The name that TYPE answers.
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

    /// The kind that is written as `code`.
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

/// One write of one cell, as far as it is still needed.
#[derive(Clone, PartialEq, Eq)]
pub struct Version {
    /// Its name.
    pub dot: Dot,
    /// The time by which `lww` ranks it: the dot's, unless EXPIRE, PERSIST or GETEX minted it; these
    /// keep the value's.
    pub stamp: Hlc,
    /// From when on it counts as deleted.
    pub expiry: Option<WallMs>,
    /// The value. `None` is a tombstone, or a value dropped past its expiry.
    pub value: Option<Bytes>,
    /// What it is to a counter; nothing, for the most.
    pub counts: Counts,
}

impl Version {
    /// Whether a reader may see its value: neither deleted nor expired.
    pub fn is_live(&self, now: WallMs) -> bool {
        self.value.is_some() && self.expiry.is_none_or(|expiry| now < expiry)
    }

    /// Is it nothing but a dot and a value?
    pub fn is_plain(&self) -> bool {
        self.stamp == self.dot.hlc
            && self.expiry.is_none()
            && self.value.is_some()
            && self.counts.is_none()
    }

    /// Gives the actors that it names other numbers.
    pub fn rename<E>(
        &mut self,
        name: &mut impl FnMut(ActorIndex) -> Result<ActorIndex, E>,
    ) -> Result<(), E> {
        let seen = self.counts.seen.iter_mut().map(|seen| &mut seen.dot);
        for dot in seen.chain([&mut self.dot]) {
            dot.actor = name(dot.actor)?;
        }
        self.counts.seen.sort_by_key(counter::Seen::order);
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

/// The siblings of one (kind, element), by dot, never none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    /// What it is a part of.
    pub kind: Kind,
    /// Which part: empty for a string.
    pub element: Bytes,
    /// Sorted by dot, each dot once.
    pub versions: SmallVec<[Version; 1]>,
}

/// One key: its clock and its live cells.
///
/// Always: cells are sorted by (kind, element), each once; none is empty; and a live dot is covered
/// by the history or by the floor of the partition that holds the record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    history: History,
    cells: Vec<Cell>,
}

impl Record {
    /// A record from its parts. Cells and versions are put in order; empty cells go.
    pub fn from_parts(history: History, cells: Vec<Cell>) -> Self {
        let mut record = Self { history, cells };
        record.cells.retain(|cell| !cell.versions.is_empty());
        record
            .cells
            .sort_by(|a, b| (a.kind, &a.element).cmp(&(b.kind, &b.element)));
        for cell in &mut record.cells {
            cell.versions.sort_by_key(|version| version.dot);
            cell.versions.dedup_by_key(|version| version.dot);
        }
        record
    }

    /// Takes it apart.
    pub fn into_parts(self) -> (History, Vec<Cell>) {
        (self.history, self.cells)
    }

    /// The key's clock, as far as it is stored.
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

    /// All live dots of all cells, tombstones too.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.cells
            .iter()
            .flat_map(|cell| cell.versions.iter().map(|version| version.dot))
    }

    /// The version that was minted last, as far as is known.
    pub fn latest(&self) -> Option<&Version> {
        let versions = self.cells.iter().flat_map(|cell| &cell.versions);
        versions.max_by_key(|version| version.dot)
    }

    /// The latest time that it knows of, be it of a version or of what was removed.
    pub fn last(&self) -> Hlc {
        let dots = self.dots().map(|dot| dot.hlc);
        dots.fold(self.history.last(), Hlc::max)
    }

    /// Whether there is neither history nor cell: the same as having no record.
    pub fn is_empty(&self) -> bool {
        self.history.is_empty() && self.cells.is_empty()
    }

    /// Drops the part of the history that `floor` implies. A record of one live version keeps the
    /// history that its simple encoding stands for, which is free.
    pub fn trim(&mut self, floor: &Floor) {
        self.trim_after(floor, &[]);
    }

    /// The same after a change. What covers the versions that were live `before` stays, for once: log and
    /// other owners may hold them still, and learn that they are superseded from this record alone.
    pub fn trim_after(&mut self, floor: &Floor, before: &[Dot]) {
        if floor.is_empty() {
            return;
        }
        self.history = self.history.without_floor(floor);
        self.spell_out(floor, before);
    }

    /// Takes in what another copy holds: its record, and what its floor says of the versions that are here.
    /// What is dead below our own floor counts as forgotten, but for increments that may go on. False: that was
    /// known.
    pub fn absorb(
        &mut self,
        floor: &Floor,
        mut theirs: Self,
        their_floor: &Floor,
        now: WallMs,
    ) -> bool {
        let before: SmallVec<[Dot; 2]> = self.dots().collect();
        theirs.spell_out(their_floor, &before);
        // Who still has what ended here by its deadline may have counted on: that ends with it.
        let is_there =
            |version: &Version| version.expiry.is_some() && theirs.version(version.dot).is_some();
        let mut is_outlived = false;
        if !floor.is_empty()
            && self.is_forgettable(floor, false, now)
            && !self.siblings().iter().any(is_there)
        {
            // By this node's clock it would stay for long, and differ from those who have forgotten it.
            let is_gone = |dot: &Dot| theirs.history.covers(*dot) && theirs.version(*dot).is_none();
            is_outlived = self.last_deadline() > Some(now) && before.iter().all(is_gone);
            *self = Self::default();
        }
        self.merge_into(floor, theirs, Floor::NONE) || is_outlived
    }

    /// Has the history say all that `floor` says.
    pub fn know(&mut self, floor: &Floor) {
        self.history.join_floor(floor);
    }

    /// Has the history say of its own versions, and of these, what `floor` says of them: for whoever does
    /// not know the floor.
    pub fn spell_out(&mut self, floor: &Floor, others: &[Dot]) {
        let dots = self.dots().chain(others.iter().copied());
        let implied = dots.filter(|dot| floor.covers(*dot) && !self.history.covers(*dot));
        let implied: SmallVec<[Dot; 2]> = implied.collect();
        for dot in implied {
            self.history.insert(dot.actor, Interval::up_to(dot.hlc));
        }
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
