//! Tracks the changed cells that the next flush must write to the LSM tree.

use super::incremental_delete::IncrementalDelete;
use crate::datatypes::brief::Brief;
use crate::record::Kind;
use crate::record::collection::memory::packed::leaf::Elements;
use crate::record::collection::stored::{Stored, encode_element};
use crate::record::collection::views::Unflushed;
use crate::record::collection::{Element, ElementRef};

/// The cells that have not been flushed to the LSM tree.
#[derive(Clone, Debug, Default)]
pub enum Unkept {
    /// No cell of this generation has been flushed.
    #[default]
    All,
    /// These cells have changed since the last flush. The list may have duplicates.
    Some(Vec<(Kind, Brief)>),
}

/// The trackers that must be notified of each changed element.
#[derive(Clone, Debug, Default)]
pub(in crate::record::collection) struct Notes {
    pub(in crate::record::collection) unkept: Unkept,
    pub(in crate::record::collection) sieve: Option<Box<IncrementalDelete>>,
}

impl Notes {
    /// Whether [`Self::note`] does anything.
    pub(in crate::record::collection) fn is_tracking(&self) -> bool {
        matches!(self.unkept, Unkept::Some(_)) || self.sieve.is_some()
    }

    #[inline]
    pub(in crate::record::collection) fn note(&mut self, kind: Kind, name: &Brief) {
        if let Unkept::Some(changed) = &mut self.unkept {
            changed.push((kind, name.clone()));
        }
        if let Some(sieve) = &mut self.sieve {
            sieve.note(kind, name);
        }
    }
}

/// A snapshot of an unflushed cell. It shares long names and values with the collection, so it is cheap to take. The
/// flusher can encode it without access to the collection.
#[derive(Debug)]
pub enum Changed {
    /// The element exists.
    Here(Kind, Element),
    /// The element with this place and name was removed.
    Gone(Kind, u64, Brief),
}

impl Changed {
    /// The cell's kind, place and name.
    #[inline]
    pub fn position(&self) -> (Kind, u64, &[u8]) {
        match self {
            Self::Here(kind, element) => (*kind, element.prefix(), element.name()),
            Self::Gone(kind, prefix, name) => (*kind, *prefix, &**name),
        }
    }

    /// Encodes the cell for the LSM tree.
    pub fn stored(&self) -> Stored<'_> {
        let (kind, prefix, element) = self.position();
        let bytes = match self {
            Self::Here(_, element) => Some(encode_element(element)),
            Self::Gone(..) => None,
        };
        Stored {
            kind,
            prefix,
            element,
            bytes,
        }
    }
}

/// The cells that a flush has taken, in batches. Each batch follows the previous one in the order of kinds and places.
#[derive(Debug, Default)]
pub struct Changes {
    listed: Vec<Changed>,
    /// Snapshots of the parts of a new collection, last first. They are decoded outside the partition's lock.
    whole: Vec<(Kind, Elements)>,
    /// The next element of the last snapshot.
    rank: usize,
}

impl Changes {
    /// The size of a batch from a snapshot. Decoded elements take several times the memory of packed ones.
    const BATCH_CELLS: usize = 1_024;

    /// The number of cells that are left.
    pub fn cell_count(&self) -> usize {
        let whole = self.whole.iter().map(|(_, elements)| elements.len());
        self.listed.len() + whole.sum::<usize>() - self.rank
    }
}

impl Iterator for Changes {
    type Item = Vec<Changed>;

    fn next(&mut self) -> Option<Vec<Changed>> {
        let Some((kind, elements)) = self.whole.last() else {
            return Some(std::mem::take(&mut self.listed)).filter(|it| !it.is_empty());
        };
        let last = elements.at(self.rank + Self::BATCH_CELLS);
        let last = last.map_or(u64::MAX, ElementRef::prefix);
        let end = elements.rank_where(|place, _| place <= last);
        let batch = elements.range(self.rank..end);
        let batch = batch
            .map(|it| Changed::Here(*kind, it.to_element()))
            .collect();
        self.rank = end;
        if end == elements.len() {
            self.rank = 0;
            self.whole.pop();
        }
        Some(batch)
    }
}

impl Unflushed<'_> {
    /// Returns the unflushed cells, and marks them as flushed.
    pub fn take_cells(&mut self) -> Changes {
        let mut changes = Changes::default();
        match std::mem::replace(&mut self.0.notes.unkept, Unkept::Some(Vec::new())) {
            Unkept::All => {
                self.0.share();
                let parts = self.0.trees().iter().rev();
                changes.whole = parts.map(|it| (it.kind, it.elements.clone())).collect();
            }
            Unkept::Some(mut names) => {
                names.sort_unstable();
                names.dedup();
                let changed = |(kind, name): (Kind, Brief)| match self.0.element(kind, &name) {
                    Some(element) => Changed::Here(kind, element.to_element()),
                    None => Changed::Gone(kind, self.0.prefix(kind, &name), name),
                };
                changes.listed = names.into_iter().map(changed).collect();
            }
        }
        changes
    }
}
