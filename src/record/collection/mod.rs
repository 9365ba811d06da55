//! A collection in memory. Like a [`Record`], it has one clock and live cells. The cells are indexed, so changing one
//! element costs O(log n) on every replica.
//!
//! - A *part* holds the cells of one kind, ordered by a 64-bit *place* (or *prefix*): the hash of a field or member, or
//!   the start of a list position. A sorted set also has a score index. A kind that has only one cell (the expiry time,
//!   or a concurrently written string or `HyperLogLog`) is stored separately, as a *singleton* [`Cell`].
//! - A part is a tree whose leaves are byte strings of packed elements. A small collection is one such string (`form`).
//! - An element shows the `lww` winner of its cell, and keeps the other siblings.
//! - Loading, expiry, merging and the other jobs each borrow the collection through one of its [`views`].
//!
//! Invariants: no part is empty. Every live dot is covered by the clock or by the partition's floor. The digest matches
//! the live dots. [`Collection::record`] returns an equivalent record.

mod by_rank;
mod conflict;
pub mod delta;
pub mod excerpt;
mod expiry;
mod listing;
mod loading;
mod memory;
mod prefetch;
pub mod presence;
pub mod shown;
pub mod stored;
mod sync;
pub mod views;
mod write;

use std::sync::OnceLock;

use smallvec::SmallVec;

use super::counter::Versions;
use super::{Cell, Kind, Record, Version};
pub use crate::datatypes::brief::Brief;
use crate::types::injected::Miscount;
use crate::version::{ActorTable, History, Mint};
pub(super) use expiry::deadline::FORMAT as DEADLINE_FORMAT;
use expiry::field_index::FieldIndex;
pub use expiry::field_index::{FIELD_DEADLINE_MAX, indexed_kind};
use loading::partial::Unloaded;
pub use loading::pending::StreamExcerpt;
pub use loading::reach::{LEAST_CELLS, Lack, Lacking, MOST_CELLS, Reach, STEP_BITS};
use loading::scores::Index;
pub use loading::scores::{Indexed, MARK_BYTES, Mark, Span, marked};
use memory::accounting::Accounted;
use memory::digest::Digest;
pub use memory::element::Element;
pub use memory::element::prefix as place_of;
use memory::form::Small;
pub use memory::packed::leaf::ElementRef;
pub use memory::packed::local_put::{LocalPut, PutEffect};
pub use memory::packed::record::{
    Summary, deadline as packed_deadline, digest as packed_digest,
    has_leftover as packed_has_leftover, summary as packed_summary,
};
use memory::part::Part;
pub use memory::part::{Scored, score_prefix};
pub use memory::singleton::is_single;
pub use memory::value::ElementValue;
pub use sync::filling::Filling;
pub use sync::merge::Arrival;
pub use sync::puts::{PutElement, Puts};
pub use sync::range::Places;
pub use write::change::Stood;
pub use write::counter::RunRules;
use write::dirty::Notes;
pub use write::dirty::{Changed, Changes, Unkept};
pub use write::fill::{FILL_MIN, Fill};

/// The cluster-wide key of the hash function that orders elements.
pub type ElementKey = [u8; 16];

/// A hash, set, list, sorted set or stream in memory, with its causal history (`clock`).
///
/// `single` holds the singleton cells, and `notes` tracks changed elements for the next flush and for an incremental
/// delete. `miscount` is zero unless the simulator injects a bug.
#[derive(Clone, Debug)]
pub struct Collection {
    clock: History,
    /// Identifies this collection's cells in the LSM tree. Cells of other generations belong to deleted collections
    /// with the same key.
    generation: u64,
    /// Its elements in trees. Empty while they are packed: readers use [`Self::trees`].
    parts: SmallVec<Box<Part>, 1>,
    /// Its elements in the packed form.
    small: Option<Small>,
    /// Tracks the cells that are only on disk, if the collection is partly loaded.
    rest: Option<Box<Unloaded>>,
    single: Vec<Cell>,
    digest: Digest,
    element_key: ElementKey,
    /// Logical bytes, without the elements and their indexes.
    bytes: usize,
    notes: Notes,
    /// The state of a sorted set's score index on disk.
    index: Index,
    /// The fields of a hash that have a TTL.
    field_index: Option<Box<FieldIndex>>,
    /// What readers see after the deadline, once one has needed it.
    survivors: OnceLock<Box<Self>>,
    /// Its shares in the summaries of the keyspace.
    pub accounted: Accounted,
    miscount: Miscount,
}

/// Logical bytes of a collection without elements: itself, its box and its slot.
const BASE_BYTES: usize = 320;

impl Record {
    /// Whether the record has elements, and so must be held as a [`Collection`].
    pub fn has_elements(&self) -> bool {
        self.cells().iter().any(|cell| !is_single(cell.kind))
    }
}

impl Collection {
    /// A collection without cells, whose clock is `clock`.
    #[inline]
    pub fn new(clock: History, generation: u64, element_key: ElementKey) -> Self {
        Self {
            clock,
            generation,
            parts: SmallVec::new(),
            small: None,
            rest: None,
            single: Vec::new(),
            digest: Digest::default(),
            element_key,
            bytes: BASE_BYTES,
            notes: Notes::default(),
            index: Index::None,
            field_index: None,
            survivors: OnceLock::new(),
            accounted: Accounted::default(),
            miscount: Miscount::default(),
        }
    }

    /// Builds a collection from a record.
    pub fn from_record(
        record: Record,
        generation: u64,
        element_key: ElementKey,
        actors: &ActorTable,
    ) -> Self {
        let Record { history, cells } = record;
        let mut collection = Self::new(history, generation, element_key);
        collection.keep(cells, actors);
        collection
    }

    /// Copies the collection into a record, in O(n).
    pub fn record(&self) -> Record {
        let parts = self.trees().iter().flat_map(|part| part.cells());
        let cells = parts.chain(self.single.iter().cloned()).collect();
        Record::from_parts(self.clock.clone(), cells)
    }

    /// A copy-on-write copy of the cells and the clock. It has no indexes, so it serves only to read them.
    #[must_use]
    pub fn snapshot(&mut self) -> Self {
        let parts = self.parts.iter_mut().map(|part| {
            Box::new(Part {
                elements: part.elements.snapshot(),
                ..Part::new(part.kind)
            })
        });
        Self {
            parts: parts.collect(),
            small: self.small.clone(),
            rest: self.rest.clone(),
            single: self.single.clone(),
            ..Self::new(self.clock.clone(), self.generation, self.element_key)
        }
    }

    /// Makes [`Self::copy`] cheap until the next write: the copy shares the nodes of the trees.
    pub fn share(&mut self) {
        for part in &mut self.parts {
            part.elements.share();
            part.scores.share();
        }
    }

    /// A copy of a fully loaded collection with its indexes, and without what tracks it in the keyspace or on disk.
    #[must_use]
    pub fn copy(&self) -> Self {
        let parts = self.parts.iter().map(|part| {
            Box::new(Part {
                elements: part.elements.clone(),
                scores: part.scores.clone(),
                ..Part::new(part.kind)
            })
        });
        Self {
            parts: parts.collect(),
            small: self.small.clone(),
            single: self.single.clone(),
            digest: self.digest.clone(),
            bytes: self.bytes,
            field_index: self.field_index.clone(),
            ..Self::new(self.clock.clone(), self.generation, self.element_key)
        }
    }

    /// Converts a collection without elements into a record of its clock and singleton cells.
    pub fn into_plain(self) -> Record {
        Record::from_parts(self.clock, self.single)
    }

    /// Whether the collection has no elements, so that an ordinary record can replace it.
    pub fn is_plain(&self) -> bool {
        self.first_loaded_kind().is_none() && !self.is_partial()
    }

    /// The first kind of which elements are in memory.
    #[inline]
    fn first_loaded_kind(&self) -> Option<Kind> {
        match &self.small {
            Some(Small { packed, .. }) => (packed.len() > 0).then(|| packed.kind()),
            None => self.parts.first().map(|part| part.kind),
        }
    }

    /// The stored causal history, which may omit dots that the floor covers.
    pub fn clock(&self) -> &History {
        &self.clock
    }

    /// The summary of the live dots, which can be compared with a floor without visiting each cell.
    pub fn live_dots(&self) -> &Digest {
        &self.digest
    }

    /// The generation under which the LSM tree stores the cells.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Logical bytes, without the elements of a small collection.
    #[inline]
    pub fn bytes(&self) -> usize {
        let deadlines = self.field_index.as_deref().map_or(0, FieldIndex::bytes);
        self.bytes + deadlines + self.parts.iter().map(|part| part.bytes()).sum::<usize>()
    }

    /// Whether any cell has a value, even an expired one. The key is counted until that value is dropped.
    pub fn has_value(&self) -> bool {
        !self.is_plain()
            || self
                .single
                .iter()
                .filter(|cell| cell.kind != Kind::Deadline)
                .flat_map(|cell| cell.clone().into_read().versions)
                .any(|version| version.value.is_some())
    }

    /// How many cells of a kind there are.
    pub fn count(&self, kind: Kind) -> usize {
        self.loaded_count(kind) + self.unloaded_count(kind)
    }

    /// The count that clients see. It equals [`Self::count`] unless a bug is injected.
    pub fn cardinality(&self, kind: Kind) -> usize {
        self.count(kind) + self.miscount.get()
    }

    /// The number of cells of `kind` in memory.
    #[inline]
    fn loaded_count(&self, kind: Kind) -> usize {
        match &self.small {
            Some(_) => self.packed(kind).map_or(0, memory::packed::Packed::len),
            None => self.part(kind).map_or(0, |part| part.elements.len()),
        }
    }

    /// The kinds that have elements, in order. Singleton cells are excluded.
    pub fn kinds(&self) -> impl Iterator<Item = Kind> + '_ {
        let all = (0..).map_while(Kind::from_code);
        all.filter(|kind| self.count(*kind) > 0)
    }

    /// The singleton cells (see [`is_single`]).
    pub fn single(&self) -> &[Cell] {
        &self.single
    }

    fn part(&self, kind: Kind) -> Option<&Part> {
        let found = self.trees().iter().find(|part| part.kind == kind)?;
        Some(found)
    }

    #[inline]
    fn part_mut(&mut self, kind: Kind) -> &mut Part {
        let place = self.parts.iter().position(|part| part.kind == kind);
        let place = place.unwrap_or_else(|| self.begin_part(kind));
        #[allow(clippy::indexing_slicing, reason = "found or begun above")]
        &mut self.parts[place]
    }

    #[cold]
    fn begin_part(&mut self, kind: Kind) -> usize {
        let place = self.parts.partition_point(|part| part.kind < kind);
        self.parts.insert(place, Box::new(Part::new(kind)));
        place
    }

    fn drop_empty(&mut self, kind: Kind) {
        let mut parts = self.parts.iter();
        let place = parts.position(|part| part.kind == kind && part.elements.is_empty());
        if let Some(place) = place {
            self.parts.remove(place);
        }
    }

    /// The place of an element: the number by which its part orders it.
    #[inline]
    pub fn prefix(&self, kind: Kind, element: &[u8]) -> u64 {
        memory::element::prefix(kind, element, &self.element_key)
    }

    /// The element of this name.
    pub fn element(&self, kind: Kind, name: &[u8]) -> Option<ElementRef<'_>> {
        let part = self.part(kind)?;
        part.elements.get(self.prefix(kind, name), name)
    }

    /// The versions of a cell, none if there is no such cell.
    pub fn versions(&self, kind: Kind, name: &[u8]) -> Versions {
        if is_single(kind) {
            let found = self.single.iter().find(|cell| cell.kind == kind);
            return found.map_or_default(|cell| cell.versions.clone());
        }
        let versions = match self.packed(kind) {
            Some(packed) => packed.find(name).map(|item| item.versions()),
            None => self.element(kind, name).map(ElementRef::versions),
        };
        versions.unwrap_or_default()
    }

    /// Adds the interval of `mint` to the clock.
    pub fn cover(&mut self, mint: Mint) {
        self.clock.insert(mint.dot.actor, mint.interval());
    }

    /// Replaces the versions of a cell. An empty list removes the cell.
    fn set_cell(
        &mut self,
        kind: Kind,
        name: &[u8],
        versions: SmallVec<Version, 1>,
        actors: &ActorTable,
    ) {
        if is_single(kind) {
            self.set_single(kind, versions);
            return;
        }
        let prefix = self.prefix(kind, name);
        match Element::from_versions(kind, prefix, name, versions, actors) {
            Some(element) => {
                self.place(kind, element, |_| {});
            }
            None => {
                self.take(kind, name, |_| {});
            }
        }
    }
}

#[cfg(test)]
mod tests;
