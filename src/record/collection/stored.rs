//! The form of a collection in the LSM tree: a header ([`Head`]) under the key's name, followed by one entry per cell.
//! They are always consistent, because one flush writes the header and the changed cells together.
//!
//! ```text
//! head: | format 2 | flags | generation 8 | history | number of kinds | kind, cells ... |
//!       | singleton cells | digest | landmarks | field TTLs |
//! cell: | format 1 or 2 | number of versions | versions ... |
//! ```
//!
//! History, cells and versions are encoded as in a general record. A record starts with 1 or 3, so a header cannot be
//! mistaken for one. A cell has format 2 only if it has counter state. The header's flags are 1: a singleton cell has
//! counter state; 2: a digest of all live dots follows, so that a large collection is usable without its cells; 4: the
//! sorted set has a score index (`scores`); 8: landmarks follow (`ranks`), as a count and then
//! `| score or place 8 | length | member | elements since the last |` for each; 16: hash fields have TTLs
//! (`field_index`), as `| count | first deadline | last deadline |`.
//!
//! `tests/fixtures/collection_v2_*.hex` freeze these formats. The GC scan removes cells of earlier generations.
//!
//! A small collection is one packed record instead (`packed/record.rs`). It is read as a header with all elements.

use smallvec::SmallVec;

use super::expiry::field_index::Summary;
use super::loading::ranks::Landmarks;
use super::memory::digest::Digest;
use super::memory::order::encode_created;
use super::memory::packed::Packed;
use super::memory::packed::record::Opened;
use super::memory::singleton::{decode_single, encode_single};
use super::{Collection, Element, ElementKey, ElementRef, Index, Unkept};
use crate::record::codec::{CodecError, PACKED, general};
use crate::record::collection::views::Loading;
use crate::record::{Cell, Kind, Version};
use crate::types::Actor;
use crate::types::threshold::Threshold;
use crate::version::wire::{Reader, put_varint};
use crate::version::{ActorTable, Dot, Floor, History};

/// The first byte of a header.
pub const HEAD_FORMAT: u8 = 2;

/// Header flag: a singleton cell has counter state.
const COUNTING: u8 = 1;

/// Header flag: a digest follows.
const DIGESTED: u8 = 2;

/// Header flag: the sorted set has a score index.
const INDEXED: u8 = 4;

/// Header flag: landmarks follow.
const RANKED: u8 = 8;

/// Header flag: the hash has field TTLs.
const EXPIRING: u8 = 16;

/// A collection with this many cells stores a digest and an index. A smaller one is loaded in full.
const DIGESTED_CELLS: usize = 1_024;

pub(super) fn loads_in_part(cells: usize) -> bool {
    Threshold::PartialCells.is_reached(cells, DIGESTED_CELLS)
}

/// The first byte of a cell without counter state.
const CELL_FORMAT: u8 = 1;

/// The first byte of a cell with counter state.
const COUNTING_CELL_FORMAT: u8 = 2;

/// The header of a collection, stored under the key's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The generation under which the cells are stored.
    pub generation: u64,
    /// The key's clock.
    pub clock: History,
    /// How many cells of each kind there are.
    pub counts: SmallVec<(Kind, u64), 1>,
    /// The singleton cells.
    pub single: Vec<Cell>,
    /// The LSM tree has a score index for the sorted set.
    pub is_indexed: bool,
    /// The digest of all live dots.
    pub(super) digest: Option<Digest>,
    /// The sparse rank index of a large list or sorted set that has no elements of other kinds.
    pub(super) landmarks: Landmarks,
    /// A summary of a hash's field TTLs.
    pub field_deadlines: Option<Summary>,
    /// The elements of a packed record, which has no cells and generation 0.
    pub(super) packed: Option<Packed>,
}

impl Head {
    /// Whether `bytes` hold a collection header, rather than a record.
    pub fn is(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(&(HEAD_FORMAT | PACKED)))
    }

    /// Whether the elements are separate entries in the LSM tree.
    pub fn has_cells(&self) -> bool {
        self.packed.is_none()
    }

    /// Whether a flush marker covers the entire collection.
    pub fn is_flushed(&self, marker: &Floor) -> bool {
        !marker.is_empty() && self.clock.is_below(marker)
    }

    /// Appends the header of a collection that is not packed.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let counting = self.single.iter().any(Cell::is_counted);
        let counting = if counting { COUNTING } else { 0 };
        let digested = self.digest.as_ref().map_or(0, |_| DIGESTED);
        let indexed = if self.is_indexed { INDEXED } else { 0 };
        let ranked = if self.landmarks.is_empty() { 0 } else { RANKED };
        let expiring = self.field_deadlines.map_or(0, |_| EXPIRING);
        out.extend_from_slice(&[
            HEAD_FORMAT,
            counting | digested | indexed | ranked | expiring,
        ]);
        out.extend_from_slice(&self.generation.to_le_bytes());
        general::encode_history(&self.clock, out);
        put_varint(out, self.counts.len() as u64);
        for (kind, count) in &self.counts {
            out.push(*kind as u8);
            put_varint(out, *count);
        }
        encode_single(&self.single, out);
        if let Some(digest) = &self.digest {
            digest.encode(out);
        }
        if ranked != 0 {
            self.landmarks.encode(out);
        }
        if let Some(summary) = self.field_deadlines {
            summary.encode(out);
        }
    }

    /// Decodes a header or a packed record.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        if bytes.first() == Some(&PACKED) {
            return Self::decode_packed(bytes);
        }
        let mut reader = Reader::new(bytes);
        let flags = match (reader.byte()?, reader.byte()?) {
            (HEAD_FORMAT, flags) if flags < 2 * EXPIRING => flags,
            (HEAD_FORMAT, _) => return Err(CodecError::Unknown),
            (format, _) => return Err(CodecError::UnknownFormat(format)),
        };
        let generation = reader.fixed_u64()?;
        let clock = general::decode_history(&mut reader)?;
        let mut counts: SmallVec<(Kind, u64), 1> = SmallVec::new();
        for _ in 0..reader.varint()? {
            let kind = Kind::from_code(reader.byte()?).ok_or(CodecError::Unknown)?;
            let count = reader.varint()?;
            if counts.last().is_some_and(|last| last.0 >= kind) || count == 0 {
                return Err(CodecError::NotCanonical);
            }
            counts.push((kind, count));
        }
        let single = decode_single(&mut reader)?;
        let digest = (flags & DIGESTED != 0).then(|| Digest::decode(&mut reader));
        let digest = digest.transpose()?;
        let landmarks = match counts.as_slice() {
            [(_, count)] if flags & RANKED != 0 => Landmarks::decode(&mut reader, *count)?,
            _ => Landmarks::default(),
        };
        let field_deadlines = (flags & EXPIRING != 0).then(|| Summary::decode(&mut reader));
        let field_deadlines = field_deadlines.transpose()?;
        let is_as_flagged = (flags & COUNTING != 0) == single.iter().any(Cell::is_counted)
            && (flags & RANKED == 0) == landmarks.is_empty();
        if !reader.is_empty() || !is_as_flagged {
            return Err(CodecError::NotCanonical);
        }
        Ok(Self {
            generation,
            clock,
            counts,
            single,
            is_indexed: flags & INDEXED != 0,
            digest,
            landmarks,
            field_deadlines,
            packed: None,
        })
    }

    /// Starts a full load from the header. Pass each cell to `Loading::restore` next.
    pub fn into_collection(self, element_key: ElementKey) -> Collection {
        let mut collection = Collection::new(self.clock, self.generation, element_key);
        for cell in self.single {
            collection.set_single(cell.kind, cell.versions);
        }
        if let Some(packed) = self.packed {
            for item in packed.iter() {
                item.for_each_dot(|dot| collection.digest.toggle(dot));
            }
            collection.small = Some(packed.into());
            return collection;
        }
        collection.notes.unkept = Unkept::Some(Vec::new());
        if self.is_indexed {
            collection.index = Index::Kept(Vec::new());
        }
        collection
    }

    fn decode_packed(bytes: &[u8]) -> Result<Self, CodecError> {
        let opened = Opened::read(bytes)?;
        opened.check()?;
        let packed = opened.elements();
        Ok(Self {
            generation: 0,
            clock: opened.clock,
            counts: [(packed.kind(), packed.len() as u64)].into(),
            single: opened.single,
            is_indexed: false,
            digest: None,
            landmarks: Landmarks::default(),
            field_deadlines: None,
            packed: Some(packed),
        })
    }
}

/// Computes [`Collection::digest`] from the entries on disk, without building the collection. Ignores the versions that
/// a flush marker covers.
#[derive(Clone, Debug)]
pub struct StoredDigest<'m> {
    digest: Digest,
    marker: &'m Floor,
    /// At least one element is live. Otherwise the collection no longer exists.
    lives: bool,
    /// The live dots of the singleton cells.
    single: SmallVec<Dot, 1>,
}

impl<'m> StoredDigest<'m> {
    /// Starts with the header. Pass each cell to [`Self::cell`] next.
    pub fn of(head: &Head, marker: &'m Floor) -> Self {
        let mut stored = Self {
            digest: Digest::default(),
            marker,
            lives: false,
            single: SmallVec::new(),
        };
        for cell in &head.single {
            stored.take(&cell.versions);
            let dots = cell.versions.iter().map(|version| version.dot);
            stored
                .single
                .extend(dots.filter(|dot| !marker.covers(*dot)));
        }
        for item in head.packed.iter().flat_map(Packed::iter) {
            item.for_each_dot(|dot| {
                if !marker.covers(dot) {
                    stored.digest.toggle(dot);
                    stored.lives = true;
                }
            });
        }
        stored
    }

    /// Adds a cell of the header's generation.
    pub fn cell(&mut self, bytes: &[u8]) -> Result<(), CodecError> {
        let versions = decode_versions(bytes)?;
        self.lives |= self.take(&versions);
        Ok(())
    }

    /// Adds the dots that the flush marker does not cover to the digest. Returns whether there were any.
    fn take(&mut self, versions: &[Version]) -> bool {
        let dots = versions.iter().map(|version| version.dot);
        let mut any = false;
        for dot in dots.filter(|dot| !self.marker.covers(*dot)) {
            self.digest.toggle(dot);
            any = true;
        }
        any
    }

    /// See [`Collection::digest`]. `None` if no element is live, and `Some(None)` if an actor is unknown.
    #[allow(
        clippy::option_option,
        reason = "the same form as `Collection::digest`"
    )]
    pub fn value(&self, actors: &[Actor]) -> Option<Option<u64>> {
        self.lives.then(|| self.digest.value(actors))
    }

    /// The dots of the record that remains if no element is live.
    pub fn left(&self) -> &[Dot] {
        &self.single
    }
}

/// A cell to write to the LSM tree, or delete from it.
pub struct Stored<'c> {
    /// The data type.
    pub kind: Kind,
    /// The element's place.
    pub prefix: u64,
    /// Field, member or position.
    pub element: &'c [u8],
    /// The encoded versions, or `None` to delete the cell.
    pub bytes: Option<Vec<u8>>,
}

impl Collection {
    /// Builds the current header.
    pub fn head(&self) -> Head {
        Head {
            generation: self.generation,
            clock: self.clock.clone(),
            counts: self
                .kinds()
                .map(|kind| (kind, self.count(kind) as u64))
                .collect(),
            single: self.single.clone(),
            is_indexed: self.index.is_kept(),
            digest: loads_in_part(self.len()).then(|| self.digest.clone()),
            landmarks: Landmarks::of(self),
            field_deadlines: self.field_ttls().summary(),
            packed: None,
        }
    }

    /// The kind of the elements, if they all have the same one and are numerous enough for partial loading.
    pub fn large_kind(&self) -> Option<Kind> {
        let mut kinds = self.kinds();
        let only = kinds.next().filter(|_| kinds.next().is_none());
        only.filter(|kind| loads_in_part(self.count(*kind)))
    }

    /// All live dots.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        let parts = self.trees().iter().flat_map(|part| part.elements.iter());
        let single = self.single.iter().flat_map(|cell| &cell.versions);
        parts
            .flat_map(ElementRef::dots)
            .chain(single.map(|version| version.dot))
    }

    /// Whether cells of this generation have been flushed to the LSM tree.
    pub fn is_kept(&self) -> bool {
        matches!(self.notes.unkept, Unkept::Some(_))
    }
}

impl Loading<'_> {
    /// Adds a cell that was read from the LSM tree.
    pub fn restore(
        &mut self,
        kind: Kind,
        element: &[u8],
        bytes: &[u8],
        actors: &ActorTable,
    ) -> Result<(), CodecError> {
        let versions = decode_versions(bytes)?;
        // The cell is already on disk, so do not record it as a change.
        let index = std::mem::replace(&mut self.0.index, Index::None);
        self.0.set_cell(kind, element, versions, actors);
        self.0.index = index;
        if let Some(index) = &mut self.0.field_index {
            index.forget_moves();
        }
        self.0.notes.unkept = Unkept::Some(Vec::new());
        Ok(())
    }

    /// Finishes a full load, and returns whether the cell counts match the header. If cells were lost, reduces the
    /// clock to the remaining dots. Otherwise a merge would treat the lost cells as removed.
    pub fn restored(&mut self, counts: &[(Kind, u64)]) -> bool {
        let all = |(kind, count): &(Kind, u64)| self.0.count(*kind) as u64 == *count;
        if counts.iter().all(all) {
            return true;
        }
        let mut clock = History::default();
        self.0.dots().for_each(|dot| clock.insert_dot(dot));
        self.0.clock = clock;
        false
    }
}

/// Encodes the versions of an element, without building them if it has a single plain one.
pub(super) fn encode_element(element: &Element) -> Vec<u8> {
    /// Enough for everything but the value.
    const HEAD_BYTES: usize = 40;
    if !element.is_plain() {
        return encode_versions(&element.versions());
    }
    let (dot, created) = (element.dot(), element.created());
    element.value().with_bytes(|value| {
        let mut out = Vec::with_capacity(HEAD_BYTES + value.len());
        out.extend_from_slice(&[CELL_FORMAT, 1]);
        general::encode_put_version(dot, encode_created(created, dot.hlc), value, &mut out);
        debug_assert_eq!(out, encode_versions(&element.versions()));
        out
    })
}

pub(super) fn encode_versions(versions: &[Version]) -> Vec<u8> {
    let counting = versions.iter().any(|version| !version.counts.is_none());
    let mut out = vec![if counting {
        COUNTING_CELL_FORMAT
    } else {
        CELL_FORMAT
    }];
    put_varint(&mut out, versions.len() as u64);
    for version in versions {
        general::encode_version(version, &mut out);
    }
    out
}

pub fn decode_versions(bytes: &[u8]) -> Result<SmallVec<Version, 1>, CodecError> {
    let mut reader = Reader::new(bytes);
    let counting = match reader.byte()? {
        format @ (CELL_FORMAT | COUNTING_CELL_FORMAT) => format == COUNTING_CELL_FORMAT,
        format => return Err(CodecError::UnknownFormat(format)),
    };
    let versions = general::decode_versions(&mut reader)?;
    let is_right = counting == versions.iter().any(|version| !version.counts.is_none());
    if versions.is_empty() || !reader.is_empty() || !is_right {
        return Err(CodecError::NotCanonical);
    }
    Ok(versions)
}
