//! A large collection of which only some cells are here: those that somebody has asked for, and those that
//! have changed since. The others stand in the tree alone.
//!
//! Always: what is here of a cell is as late as what the tree has, or later; what is not here has not
//! changed since its collection came into the table. Clock, counts and digest are those of the whole.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::field_index::FieldIndex;
use super::lots::Deck;
use super::ranks::Landmarks;
use super::reach::{Known, LEAST_CELLS};
use super::scores::KnownScores;
use super::stored::{DIGESTED_CELLS, Head, decode_versions};
use super::{Collection, Element, ElementKey, is_single, marked, score_prefix};
use crate::record::Kind;
use crate::record::codec::CodecError;
use crate::version::{ActorTable, Floor, History};

/// See the module's head.
#[derive(Clone, Debug)]
pub(super) struct Rest {
    /// Cells that only the tree has, by kind.
    counts: SmallVec<[(Kind, u64); 1]>,
    /// Names that have no cell: the tree has none, or it is gone since.
    absent: BTreeSet<(Kind, Box<[u8]>)>,
    /// Where no cell is that only the tree has.
    pub(super) known: Known,
    /// The same by score.
    pub(super) scores: KnownScores,
    /// How many of them stand before which marks.
    pub(super) landmarks: Landmarks,
    /// Which elements are drawn next.
    pub(super) deck: Deck,
    /// Which coming into the table this is: a number by chance.
    serial: u64,
    /// A flush has killed some of the others, or they do not decode: nothing can be said before all of
    /// them were read.
    is_doubtful: bool,
}

/// Logical bytes of a name that is known to be absent, beside its own.
const ABSENT_BYTES: usize = 64;

impl Rest {
    pub(super) fn count(&self, kind: Kind) -> u64 {
        let found = self.counts.iter().find(|(of, _)| *of == kind);
        found.map_or(0, |(_, count)| *count)
    }

    /// A name has no cell any more.
    pub(super) fn gone(&mut self, kind: Kind, place: u64, name: &[u8]) -> usize {
        if self.known.around(kind, place).is_none() && self.absent.insert((kind, name.into())) {
            ABSENT_BYTES + name.len()
        } else {
            0
        }
    }

    /// A name has a cell again.
    pub(super) fn came(&mut self, kind: Kind, name: &[u8]) -> usize {
        if !self.absent.is_empty() && self.absent.remove(&(kind, name.into())) {
            ABSENT_BYTES + name.len()
        } else {
            0
        }
    }
}

impl Collection {
    /// The collection of a head, none of its cells here yet. `None`: it must be read whole, being small,
    /// written by an earlier version, flushed in part, or in conflict with a string, as which commands
    /// would write all of it anew.
    pub fn from_head_alone(
        mut head: Head,
        marker: &Floor,
        serial: u64,
        element_key: ElementKey,
    ) -> Option<Self> {
        let digest = head.digest.clone()?;
        let mut single = head.single.iter();
        if !digest.is_above(marker) || single.any(|cell| cell.kind != Kind::Deadline) {
            return None;
        }
        let (counts, landmarks) = (head.counts.clone(), std::mem::take(&mut head.landmarks));
        let field_index = head.field_deadlines.map(FieldIndex::unread);
        let mut collection = Self::from_head(head, element_key);
        collection.field_index = field_index;
        collection.digest = digest;
        collection.bytes += landmarks.bytes();
        collection.rest = Some(Box::new(Rest {
            counts,
            absent: BTreeSet::new(),
            known: Known::default(),
            scores: KnownScores::default(),
            landmarks,
            deck: Deck::new(serial),
            serial,
            is_doubtful: false,
        }));
        Some(collection)
    }

    /// Are there cells that only the tree has?
    pub fn is_partial(&self) -> bool {
        let rest = self.rest.as_ref();
        rest.is_some_and(|rest| rest.counts.iter().any(|(_, count)| *count > 0))
    }

    /// How many are here.
    pub fn len_here(&self) -> usize {
        self.kinds().map(|kind| self.here(kind)).sum()
    }

    /// Logical bytes of all of it, if the others are like these.
    pub fn bytes_of_all(&self) -> usize {
        if !self.is_partial() {
            return self.bytes;
        }
        let here = self.parts.iter().flat_map(|part| part.elements.iter());
        let sample = here.take(LEAST_CELLS).map(Element::bytes).sum::<usize>();
        let each = sample / self.len_here().clamp(1, LEAST_CELLS);
        self.bytes + each * (self.len() - self.len_here())
    }

    /// Has it nothing but elements, and perhaps a deadline?
    pub fn has_elements_alone(&self) -> bool {
        self.single.iter().all(|cell| cell.kind == Kind::Deadline)
    }

    /// Has a context seen every element of a large collection, and is there nothing else? No is always a safe answer.
    pub fn is_all_seen_by(&self, context: &History) -> bool {
        (self.is_partial() || self.len() >= DIGESTED_CELLS)
            && self.has_elements_alone()
            && self.digest.is_within(context)
    }

    /// What the tree has is not what the head says: a flush has killed some of it. All of it is to be read.
    pub fn doubt(&mut self) {
        if let Some(rest) = &mut self.rest {
            rest.is_doubtful = true;
        }
    }

    /// See [`Self::doubt`].
    pub fn is_doubtful(&self) -> bool {
        self.rest.as_ref().is_some_and(|rest| rest.is_doubtful)
    }

    /// Which coming into the table this is, of a collection that came in part.
    pub fn serial(&self) -> Option<u64> {
        self.rest.as_ref().map(|rest| rest.serial)
    }

    /// Cells of a kind that only the tree has.
    #[inline]
    pub(super) fn elsewhere(&self, kind: Kind) -> usize {
        self.rest.as_ref().map_or(0, |rest| rest.count(kind)) as usize
    }

    /// Is it known whether there is such a cell, and which?
    pub fn knows(&self, kind: Kind, name: &[u8]) -> bool {
        let Some(rest) = self.rest.as_ref().filter(|rest| rest.count(kind) > 0) else {
            return true;
        };
        is_single(kind)
            || self.element(kind, name).is_some()
            || rest.absent.contains(&(kind, Box::from(name)))
            || rest.known.around(kind, self.prefix(kind, name)).is_some()
    }

    /// Takes in what the tree has under a name; `None`: nothing. What is known already is later.
    pub fn learn(
        &mut self,
        (kind, name): (Kind, &[u8]),
        bytes: Option<&[u8]>,
        actors: &ActorTable,
    ) -> Result<(), CodecError> {
        if self.knows(kind, name) {
            return Ok(());
        }
        let versions = bytes.map(decode_versions).transpose();
        if versions.is_err() {
            self.doubt();
        }
        let versions = versions?.unwrap_or_default();
        let prefix = self.prefix(kind, name);
        let element = Element::from_versions(kind, prefix, name, versions, actors);
        let Some(rest) = &mut self.rest else {
            return Ok(());
        };
        let Some(element) = element else {
            self.bytes += rest.gone(kind, prefix, name);
            return Ok(());
        };
        if let Some((_, count)) = rest.counts.iter_mut().find(|(of, _)| *of == kind) {
            *count -= 1;
        }
        rest.landmarks.read(match kind {
            Kind::SortedSet => (score_prefix(element.value().score()), marked(name)),
            _ => (prefix, &[]),
        });
        if let (Kind::Hash, Some(at), Some(index)) =
            (kind, element.deadline(), &mut self.field_index)
        {
            index.learn(element.shared().clone(), at);
        }
        self.bytes += element.bytes();
        self.part_mut(kind).insert(element, false);
        Ok(())
    }

    /// All cells of the tree were read into `whole`: what is known here is put over them. False: there are
    /// fewer than there should be, and the clock is cut as by [`Self::restored`].
    pub fn complete(&mut self, mut whole: Self, actors: &ActorTable) -> bool {
        let counts: Vec<(Kind, u64)> = self
            .kinds()
            .map(|kind| (kind, self.count(kind) as u64))
            .collect();
        let Some(rest) = self.rest.take() else {
            return true;
        };
        whole.unpack();
        for (kind, name) in &rest.absent {
            whole.take(*kind, name, |_| {});
        }
        for (kind, places) in rest.known.iter() {
            let mut gone = Vec::new();
            whole.visit(kind, places, |name, _| {
                if self.element(kind, name).is_none() {
                    gone.push(name.clone());
                }
            });
            for name in gone {
                whole.take(kind, &name, |_| {});
            }
        }
        for part in &self.parts {
            for element in &part.elements {
                let (name, versions) = (element.element(), element.versions());
                whole.set_cell(part.kind, name, versions, actors);
            }
        }
        let kinds = (0..).map_while(Kind::from_code);
        for kind in kinds.filter(|kind| is_single(*kind)) {
            whole.set_single(kind, self.versions(kind, b""));
        }
        if let Some(index) = &mut self.field_index {
            index.complete(whole.field_index);
        }
        self.parts = whole.parts;
        self.digest = whole.digest;
        self.bytes = whole.bytes;
        self.restored(&counts)
    }
}
