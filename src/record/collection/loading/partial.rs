//! Partly loaded collections. Memory holds only the cells that were requested or have changed. The others are only in
//! the LSM tree.
//!
//! Invariants: a loaded cell is at least as new as its copy on disk. An unloaded cell has not changed since the
//! collection entered the memtable. The clock, counts and digest describe the entire collection.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::ranks::Landmarks;
use super::reach::LoadedRanges;
use super::sampling::Deck;
use super::scores::LoadedScores;
use crate::record::Kind;
use crate::record::codec::CodecError;
use crate::record::collection::expiry::field_index::FieldIndex;
use crate::record::collection::stored::{Head, decode_versions, loads_in_part};
use crate::record::collection::views::{LoadedCells, Loading};
use crate::record::collection::{
    Brief, Collection, Element, ElementKey, is_single, marked, score_prefix,
};
use crate::record::stream::UnloadedAssignments;
use crate::record::stream::name::{GROUP_PLACE, PENDING_PLACE};
use crate::version::{ActorTable, Floor, History};

/// Tracks the unloaded part of a collection.
#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Unloaded {
    /// The number of unloaded cells of each kind.
    counts: SmallVec<(Kind, u64), 1>,
    /// Names that are known to have no cell, because none was on disk or it has been removed.
    absent: BTreeSet<(Kind, Box<[u8]>)>,
    /// The ranges of places that are fully loaded.
    pub(in crate::record::collection) known: LoadedRanges,
    /// The ranges of scores that are fully loaded.
    pub(in crate::record::collection) scores: LoadedScores,
    /// The number of unloaded pending entries, in a [split excerpt](super::pending) of a stream.
    pub(in crate::record::collection) pending: Option<usize>,
    /// Their numbers by consumer.
    pub(in crate::record::collection) assignments: UnloadedAssignments,
    /// The number of unloaded groups and consumers, in a sparse excerpt of a stream.
    pub(in crate::record::collection) members: Option<usize>,
    /// The number of unloaded cells before each landmark.
    pub(in crate::record::collection) landmarks: Landmarks,
    /// The state of random sampling.
    pub(super) deck: Deck,
    /// A random number that identifies this load of the collection into the memtable.
    serial: u64,
    /// A flush marker covers some unloaded cells, or some fail to decode. The collection must be fully loaded before
    /// use.
    is_doubtful: bool,
    /// False in an [extract](Collection::extract) of a fully loaded collection.
    is_on_disk: bool,
}

/// The logical size of an entry of `absent`, excluding the name.
const ABSENT_BYTES: usize = 64;

impl Unloaded {
    fn new(counts: SmallVec<(Kind, u64), 1>, landmarks: Landmarks, serial: u64) -> Self {
        Self {
            counts,
            absent: BTreeSet::new(),
            known: LoadedRanges::default(),
            scores: LoadedScores::default(),
            pending: None,
            members: None,
            assignments: UnloadedAssignments::default(),
            landmarks,
            deck: Deck::new(serial),
            serial,
            is_doubtful: false,
            is_on_disk: true,
        }
    }

    pub(in crate::record::collection) fn count(&self, kind: Kind) -> u64 {
        let found = self.counts.iter().find(|(of, _)| *of == kind);
        found.map_or(0, |(_, count)| *count)
    }

    /// Records that a name has no cell. Returns the logical bytes added.
    pub(in crate::record::collection) fn gone(
        &mut self,
        kind: Kind,
        place: u64,
        name: &[u8],
    ) -> usize {
        if self.known.around(kind, place).is_none() && self.absent.insert((kind, name.into())) {
            ABSENT_BYTES + name.len()
        } else {
            0
        }
    }

    /// Records that a name has a cell again. Returns the logical bytes freed.
    pub(in crate::record::collection) fn note_present(&mut self, kind: Kind, name: &[u8]) -> usize {
        if !self.absent.is_empty() && self.absent.remove(&(kind, name.into())) {
            ABSENT_BYTES + name.len()
        } else {
            0
        }
    }
}

impl Head {
    /// Builds a collection from the header, with no elements loaded.
    ///
    /// Returns `None` if it must be loaded in full: it is small, an earlier release wrote it, `marker` may cover part
    /// of it, or it conflicts with a string (string commands rewrite the entire record).
    pub fn into_partial(
        mut self,
        marker: &Floor,
        serial: u64,
        element_key: ElementKey,
    ) -> Option<Collection> {
        let digest = self.digest.clone()?;
        let mut single = self.single.iter();
        if !digest.is_above(marker) || single.any(|cell| cell.kind != Kind::Deadline) {
            return None;
        }
        let (counts, landmarks) = (self.counts.clone(), std::mem::take(&mut self.landmarks));
        let field_index = self.field_deadlines.map(FieldIndex::unloaded);
        let mut collection = self.into_collection(element_key);
        collection.field_index = field_index;
        collection.digest = digest;
        collection.bytes += landmarks.bytes();
        collection.rest = Some(Box::new(Unloaded::new(counts, landmarks, serial)));
        Some(collection)
    }
}

impl Collection {
    /// A partly loaded copy that has the header and the named elements, with their versions. Writes to those elements
    /// give the same deltas as on the collection itself. The elements must be loaded, or known to be missing.
    #[must_use]
    pub fn extract(&self, names: &[(Kind, &[u8])]) -> Self {
        let mut copy = Self::new(self.clock.clone(), self.generation, self.element_key);
        for cell in &self.single {
            copy.set_single(cell.kind, cell.versions.clone());
        }
        for (kind, name) in names {
            if let Some(element) = self.element(*kind, name) {
                copy.place(*kind, element.to_element(), |_| {});
            }
        }
        let left_out = |kind| (kind, (self.count(kind) - copy.count(kind)) as u64);
        let mut rest = Unloaded::new(
            self.kinds().map(left_out).collect(),
            Landmarks::default(),
            0,
        );
        rest.is_on_disk = self.is_partial();
        copy.rest = Some(Box::new(rest));
        copy.digest.clone_from(&self.digest);
        copy
    }

    /// Whether some cells are only on disk.
    pub fn is_partial(&self) -> bool {
        let rest = self.rest.as_ref();
        rest.is_some_and(|rest| rest.counts.iter().any(|(_, count)| *count > 0))
    }

    /// Whether it has no singleton cell other than a deadline.
    pub fn has_elements_alone(&self) -> bool {
        self.single.iter().all(|cell| cell.kind == Kind::Deadline)
    }

    /// Whether this is a large collection that has only elements, and `context` covers them all. False negatives are
    /// safe.
    pub fn is_all_seen_by(&self, context: &History) -> bool {
        (self.is_partial() || loads_in_part(self.len()))
            && self.has_elements_alone()
            && self.digest.is_within(context)
    }

    /// The number of cells of `kind` that are only on disk.
    #[inline]
    pub(in crate::record::collection) fn unloaded_count(&self, kind: Kind) -> usize {
        self.rest.as_ref().map_or(0, |rest| rest.count(kind)) as usize
    }
}

impl LoadedCells<'_> {
    /// Like `Collection::is_partial`, but an extract answers for the collection that it was taken from.
    #[inline]
    pub(in crate::record::collection) fn has_cells_on_disk(self) -> bool {
        self.0.rest.as_ref().is_some_and(|rest| rest.is_on_disk) && self.0.is_partial()
    }

    /// The number of loaded elements.
    pub fn cell_count(self) -> usize {
        self.0.kinds().map(|kind| self.0.loaded_count(kind)).sum()
    }

    /// The logical size with the loaded elements decoded, as a copy for a transaction or a message has them. It also
    /// measures the work of visiting them all.
    pub fn decoded_bytes(self) -> usize {
        let elements: usize = self.0.parts.iter().map(|part| part.elements.len()).sum();
        self.0.bytes() + elements * size_of::<Element>()
    }

    /// Estimates the logical size of the entire collection from the loaded elements.
    pub fn bytes_of_all(self) -> usize {
        let here: usize = self.0.parts.iter().map(|part| part.bytes()).sum();
        let loaded = self.cell_count();
        self.0.bytes() + here / loaded.max(1) * (self.0.len() - loaded)
    }

    /// See `Loading::doubt`.
    pub fn is_doubtful(self) -> bool {
        self.0.rest.as_ref().is_some_and(|rest| rest.is_doubtful)
    }

    /// The random number that identifies this partial load. `None` if the collection was loaded in full.
    pub fn serial(self) -> Option<u64> {
        self.0.rest.as_ref().map(|rest| rest.serial)
    }

    /// Whether the cell is loaded or known to be absent.
    pub fn knows(self, kind: Kind, name: &[u8]) -> bool {
        let Some(rest) = self.0.rest.as_ref().filter(|rest| rest.count(kind) > 0) else {
            return true;
        };
        is_single(kind)
            || self.0.element(kind, name).is_some()
            || rest.absent.contains(&(kind, Box::from(name)))
            || rest.known.around(kind, self.0.prefix(kind, name)).is_some()
            || self.0.split_stream().has_pending_range(name)
    }
}

impl Loading<'_> {
    /// Forces a full load because the cells on disk do not match the header, for example after FLUSHDB removed some.
    pub fn doubt(&mut self) {
        if let Some(rest) = &mut self.0.rest {
            rest.is_doubtful = true;
        }
    }

    /// Adds a cell that was read from disk, or records its absence if `bytes` is `None`. Ignores a cell that is already
    /// known, because the state in memory may be newer.
    pub fn learn(
        &mut self,
        element: (Kind, &[u8]),
        bytes: Option<&[u8]>,
        actors: &ActorTable,
    ) -> Result<(), CodecError> {
        let (kind, name) = element;
        if self.0.loaded().knows(kind, name) {
            return Ok(());
        }
        let versions = bytes.map(decode_versions).transpose();
        if versions.is_err() {
            self.doubt();
        }
        let versions = versions?.unwrap_or_default();
        let prefix = self.0.prefix(kind, name);
        let element = Element::from_versions(kind, prefix, name, versions, actors);
        let Some(rest) = &mut self.0.rest else {
            return Ok(());
        };
        let Some(element) = element else {
            self.0.bytes += rest.gone(kind, prefix, name);
            return Ok(());
        };
        if let Some((_, count)) = rest.counts.iter_mut().find(|(of, _)| *of == kind) {
            *count -= 1;
        }
        if let Some(count) = rest.pending.as_mut().filter(|_| prefix == PENDING_PLACE) {
            *count = count.saturating_sub(1);
            rest.assignments.learn((&element).into());
        }
        if let Some(count) = &mut rest.members
            && (GROUP_PLACE..PENDING_PLACE).contains(&prefix)
        {
            *count = count.saturating_sub(1);
        }
        rest.landmarks.note_loaded(match kind {
            Kind::SortedSet => (score_prefix(element.value().score()), marked(name)),
            _ => (prefix, &[]),
        });
        if let (Kind::Hash, Some(at), Some(index)) =
            (kind, element.deadline(), &mut self.0.field_index)
        {
            index.learn(element.shared().clone(), at);
        }
        self.0.part_mut(kind).insert(element);
        Ok(())
    }

    /// Finishes a full load. `whole` holds all cells from disk, and the state in memory overrides them. If cells are
    /// missing, returns false and reduces the clock as [`Self::restored`] does.
    pub fn complete(&mut self, mut whole: Collection, actors: &ActorTable) -> bool {
        let counts: Vec<(Kind, u64)> = self
            .0
            .kinds()
            .map(|kind| (kind, self.0.count(kind) as u64))
            .collect();
        let Some(rest) = self.0.rest.take() else {
            return true;
        };
        whole.unpack();
        for (kind, name) in &rest.absent {
            whole.take(*kind, name, |_| {});
        }
        for (kind, places) in rest.known.iter() {
            let mut gone = Vec::new();
            whole.ranges().visit(kind, places, |name, _| {
                if self.0.element(kind, name).is_none() {
                    gone.push(Brief::from(name));
                }
            });
            for name in gone {
                whole.take(kind, &name, |_| {});
            }
        }
        for part in &self.0.parts {
            for element in &part.elements {
                whole.set_cell(part.kind, &element.name(), element.versions(), actors);
            }
        }
        let kinds = (0..).map_while(Kind::from_code);
        for kind in kinds.filter(|kind| is_single(*kind)) {
            whole.set_single(kind, self.0.versions(kind, b""));
        }
        if let Some(index) = &mut self.0.field_index {
            index.complete(whole.field_index);
        }
        self.0.parts = whole.parts;
        self.0.digest = whole.digest;
        self.0.bytes = whole.bytes;
        self.restored(&counts)
    }
}
