//! Deltas: the form of a collection write in the commit log, on the wire and in a hint. A delta holds the changed cells
//! with their current versions. Its history has each new dot's interval and exactly the dots that were removed. Its
//! size depends on the change, not on the size of the collection.
//!
//! ```text
//! | format 1 | flags 0 | history | number of cells | kind | element | number of versions | versions ...
//! ```
//!
//! History and versions are encoded as in a general record. Cells are unique and sorted by (kind, element), because a
//! delta that listed a cell twice would undo itself when redelivered. A delta uses version 2 if and only if it has
//! counter state (HINCRBY, ZINCRBY). Both versions are frozen: `tests/fixtures/delta_v*.hex` must always decode.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use smallvec::SmallVec;

use super::memory::packed::Stamps;
use super::memory::packed::leaf::Elements;
use super::memory::part::sorted_by;
use super::sync::puts::PutElement;
use super::{Collection, ElementRef, ElementValue, FILL_MIN, is_single};
use crate::record::codec::{self, CodecError, general};
use crate::record::merge::{Side, merge_versions};
use crate::record::{Cell, Kind, Record, Version};
use crate::types::injected::{Bug, is_injected};
use crate::types::{ActorIndex, Hlc};
use crate::version::wire::{Reader, put_varint};
use crate::version::{Dot, Floor, History};

/// The format version, and first byte, of a delta without counter state.
pub const FORMAT: u8 = 1;

/// The first byte of a delta with counter state.
const COUNTING: u8 = 2;

/// About how much more a cell takes in a delta than in a leaf, which omits most of a position or an entry's name.
const CELL_BYTES: usize = 32;

/// The changes that a write makes to a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// The dots that the write adds to the key's causal history.
    pub history: History,
    /// The cells it changes, sorted. One without versions was removed.
    pub cells: Vec<Cell>,
}

impl Delta {
    /// Whether it adds no data.
    pub fn only_removes(&self) -> bool {
        let mut versions = self.cells.iter().flat_map(|cell| &cell.versions);
        versions.all(Version::is_volatile_mark)
    }

    /// The record that results from applying the delta to an empty replica.
    pub fn record(&self) -> Record {
        Record::from_parts(self.history.clone(), self.cells.clone())
    }

    /// Combines deltas into one that has the same effect as merging each in turn.
    pub fn joined(all: impl IntoIterator<Item = Self>) -> Self {
        let mut history = History::default();
        let mut cells: BTreeMap<(Kind, Bytes), SmallVec<Version, 1>> = BTreeMap::new();
        for delta in all {
            let here = Side::new(&history, Floor::NONE);
            let there = Side::new(&delta.history, Floor::NONE);
            for cell in delta.cells {
                match cells.entry((cell.kind, cell.element)) {
                    Entry::Vacant(place) => {
                        place.insert(cell.versions);
                    }
                    Entry::Occupied(mut place) => {
                        let ours = std::mem::take(place.get_mut());
                        *place.get_mut() = merge_versions(ours, here, cell.versions, there);
                    }
                }
            }
            history.join(&delta.history);
        }
        let cell = |((kind, element), versions)| Cell {
            kind,
            element,
            versions,
        };
        let cells = cells.into_iter().map(cell).collect();
        Self { history, cells }
    }

    /// Maps every actor index in the delta through `name`.
    pub fn renamed<E>(
        mut self,
        mut name: impl FnMut(ActorIndex) -> Result<ActorIndex, E>,
    ) -> Result<Self, E> {
        let mut history = History::default();
        for (actor, interval) in self.history.iter() {
            history.insert(name(actor)?, interval);
        }
        for cell in &mut self.cells {
            for version in &mut cell.versions {
                version.rename(&mut name)?;
            }
            cell.versions.sort_by_key(Version::order);
        }
        let cells = self.cells;
        Ok(Self { history, cells })
    }

    /// Appends the delta.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let counting = self.cells.iter().any(Cell::is_counted);
        head(counting, &self.history, self.cells.len(), out);
        for cell in &self.cells {
            cell_head(cell.kind, &cell.element, cell.versions.len(), out);
            for version in &cell.versions {
                general::encode_version(&version.to_stored(cell.kind), out);
            }
        }
    }

    /// The kind and name of the first cell of an encoded delta, and its score if it has one. The delta is not checked.
    pub fn first_cell(bytes: &[u8]) -> Option<(Kind, &[u8], Option<f64>)> {
        let mut reader = Reader::new(bytes.get(2..)?);
        general::skip_history(&mut reader).ok()?;
        reader.varint().ok()?;
        let (kind, name, version) = general::put_cell(&mut reader)?;
        let score = version.filter(|_| kind == Kind::SortedSet);
        let score = score.and_then(|(.., bytes)| bytes.try_into().ok());
        Some((kind, name, score.map(f64::from_le_bytes)))
    }

    /// Decodes a delta. Allocates at most a small multiple of the input's length.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let counting = match (reader.byte()?, reader.byte()?) {
            (format @ (FORMAT | COUNTING), 0) => format == COUNTING,
            (FORMAT | COUNTING, _) => return Err(CodecError::Unknown),
            (format, _) => return Err(CodecError::UnknownFormat(format)),
        };
        let history = general::decode_history(&mut reader)?;
        let mut cells: Vec<Cell> = Vec::new();
        for _ in 0..reader.varint()? {
            let cell = general::decode_cell(&mut reader, true)?;
            if let Some(last) = cells.last()
                && (last.kind, &last.element) >= (cell.kind, &cell.element)
            {
                return Err(CodecError::NotCanonical);
            }
            cells.push(cell);
        }
        if !reader.is_empty() || counting != cells.iter().any(Cell::is_counted) {
            return Err(CodecError::NotCanonical);
        }
        Ok(Self { history, cells })
    }
}

/// Appends a delta with the current state of the named cells. `names` must be sorted and unique.
pub fn encode_changed<'n>(
    collection: &Collection,
    history: &History,
    names: impl ExactSizeIterator<Item = (Kind, &'n [u8])>,
    out: &mut Vec<u8>,
) {
    let start = out.len();
    head(
        false,
        history_to_send(collection.clock(), history),
        names.len(),
        out,
    );
    for (kind, name) in names {
        let unpacked;
        let element = if let Some(packed) = collection.packed(kind) {
            let item = packed.find(name);
            if let Some(item) = item.filter(|_| matches!(kind, Kind::Hash | Kind::Set))
                && let Some(stamps) = item.as_put()
            {
                let put = PutElement {
                    name,
                    dot: stamps.dot,
                    created: if kind == Kind::Hash {
                        stamps.created
                    } else {
                        stamps.dot.hlc
                    },
                    value: item.value,
                };
                put.encode(kind, out);
                continue;
            }
            unpacked = item.map(|item| item.element(&collection.element_key));
            unpacked.as_ref().map(ElementRef::from)
        } else if is_single(kind) {
            None
        } else {
            collection.element(kind, name)
        };
        if element.is_some_and(ElementRef::is_counted)
            && let Some(format) = out.get_mut(start)
        {
            *format = COUNTING;
        }
        match element {
            Some(element) => cell(kind, element, out),
            None if is_single(kind) => {
                versions_of(kind, name, &collection.versions(kind, name), out);
            }
            None => cell_head(kind, name, 0, out),
        }
    }
}

/// The history to send in a delta. It is `history`, and not the key's `clock`, unless a bug is injected.
pub(super) fn history_to_send<'h>(clock: &'h History, history: &'h History) -> &'h History {
    if is_injected(Bug::ClockBeforeCells) {
        clock
    } else {
        history
    }
}

/// The only version of an element that a write has just put.
#[derive(Debug)]
pub struct Written {
    pub dot: Dot,
    pub created: Hlc,
    pub value: ElementValue,
}

/// Like [`encode_changed`] for cells whose versions are known, without looking them up.
pub fn encode_written(
    collection: &Collection,
    history: &History,
    kind: Kind,
    cells: &[(&[u8], &Written)],
    out: &mut Vec<u8>,
) {
    let history = history_to_send(collection.clock(), history);
    head(false, history, cells.len(), out);
    for &(
        name,
        &Written {
            dot,
            created,
            ref value,
        },
    ) in cells
    {
        value.with_bytes(|value| {
            PutElement {
                name,
                dot,
                created,
                value,
            }
            .encode(kind, out);
        });
    }
}

/// Like [`encode_changed`] for a new collection. Encodes all cells of `kind`, which must have no counter state, and the
/// singleton cells in `single`, which must be sorted.
pub fn encode_new(
    collection: &Collection,
    history: &History,
    kind: Kind,
    single: &[Kind],
    out: &mut Vec<u8>,
) {
    head(false, history, collection.count(kind) + single.len(), out);
    all_cells(collection, kind, single, out);
}

impl Collection {
    /// Appends the encoding of [`Self::record`]. A record lists its cells as a delta does, so a large one is not built.
    pub fn encode_record(&self, out: &mut Vec<u8>) {
        let mut kinds = self.kinds();
        let only = kinds.next().filter(|_| kinds.next().is_none());
        let Some(kind) = only.filter(|kind| self.count(*kind) >= FILL_MIN) else {
            return codec::encode(&self.record(), out);
        };
        let is_counted = self.single.iter().any(Cell::is_counted)
            || self
                .elements(kind, 0..usize::MAX)
                .any(ElementRef::is_counted);
        let format = if is_counted {
            codec::COUNTING
        } else {
            codec::FORMAT
        };
        let mut single: Vec<Kind> = self.single.iter().map(|cell| cell.kind).collect();
        single.sort_unstable();
        out.extend_from_slice(&[format, 0]);
        general::encode_history(&self.clock, out);
        put_varint(out, (self.loaded_count(kind) + single.len()) as u64);
        all_cells(self, kind, &single, out);
    }
}

/// Appends all cells of `kind` by name, and the sorted singleton cells in their places.
fn all_cells(collection: &Collection, kind: Kind, single: &[Kind], out: &mut Vec<u8>) {
    let (before, after) = single.split_at(single.partition_point(|one| *one < kind));
    let singles = |kinds: &[Kind], out: &mut Vec<u8>| {
        for one in kinds {
            versions_of(*one, b"", &collection.versions(*one, b""), out);
        }
    };
    singles(before, out);
    if let Some(part) = collection.part(kind) {
        // A large buffer that grows is copied.
        out.reserve(part.elements.bytes() + CELL_BYTES * part.elements.len());
        if matches!(kind, Kind::List | Kind::Stream) {
            part.elements.iter().for_each(|it| cell(kind, it, out));
        } else {
            by_name(&part.elements).for_each(|it| cell(kind, it, out));
        }
    }
    singles(after, out);
}

/// Fields or members in the order of their names. The sort compares the eight bytes behind what all names have in
/// common, and so seldom reads an element.
fn by_name(all: &Elements) -> impl Iterator<Item = ElementRef<'_>> {
    let first = all.first().map_or_default(ElementRef::member);
    let common = all.iter().fold(first.len(), |common, element| {
        let pairs = first.iter().zip(element.member()).take(common);
        pairs.take_while(|(one, other)| one == other).count()
    });
    let sort_key = |element: ElementRef<'_>| {
        let (rest, mut bytes) = (element.member().iter().skip(common), [0; 8]);
        bytes
            .iter_mut()
            .zip(rest)
            .for_each(|(to, from)| *to = *from);
        u64::from_be_bytes(bytes)
    };
    sorted_by(all, sort_key).into_iter().map(|(_, it)| it)
}

fn cell(kind: Kind, element: ElementRef<'_>, out: &mut Vec<u8>) {
    let name = &*element.name();
    let Some(Stamps { dot, created }) = element.as_put() else {
        return versions_of(kind, name, &element.versions(), out);
    };
    element.with_value(|value| {
        let put = PutElement {
            name,
            dot,
            created,
            value,
        };
        put.encode(kind, out);
    });
}

fn versions_of(kind: Kind, name: &[u8], versions: &[Version], out: &mut Vec<u8>) {
    cell_head(kind, name, versions.len(), out);
    for version in versions {
        general::encode_version(&version.to_stored(kind), out);
    }
}

pub(super) fn head(counting: bool, history: &History, cells: usize, out: &mut Vec<u8>) {
    let format = if counting { COUNTING } else { FORMAT };
    out.extend_from_slice(&[format, 0]);
    general::encode_history(history, out);
    put_varint(out, cells as u64);
}

#[inline]
pub(super) fn cell_head(kind: Kind, element: &[u8], versions: usize, out: &mut Vec<u8>) {
    out.push(kind as u8);
    put_varint(out, element.len() as u64);
    out.extend_from_slice(element);
    put_varint(out, versions as u64);
}

/// A cell that was removed, for deltas.
#[cfg(test)]
pub fn removed(kind: Kind, element: &[u8]) -> Cell {
    Cell {
        kind,
        element: Bytes::copy_from_slice(element),
        versions: SmallVec::new(),
    }
}
