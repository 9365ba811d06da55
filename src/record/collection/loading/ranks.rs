//! Ranks in a partly loaded list or sorted set.
//!
//! The header of a large collection has a sparse rank index. Each *landmark* is a position in the order, with the
//! number of elements before it. The landmarks divide the collection into *sections*. An element's rank is found by
//! counting from a landmark, so at most one section must be loaded.
//!
//! Invariant: an element is loaded before it changes, so only loading changes the number of unloaded elements before a
//! landmark. Their positions within a section are unknown. The code treats them as one block, directly after the loaded
//! range at the section's start. That is exact once the caller has loaded what the `lacking_*` methods return. Other
//! loaded elements may get a wrong rank, but neighbours still get consecutive ranks.
//!
//! An *overall* rank counts all elements, and a *loaded* rank only those in memory. A `lacking_*` method returns the
//! part that the caller must load next (a [`Lack`]), or `None` if it has all that it needs.

use std::ops::Range;

use super::reach::{Lack, STEP_BITS};
use crate::record::Kind;
use crate::record::codec::CodecError;
use crate::record::collection::{Collection, Mark, Span, marked};
use crate::version::wire::{Reader, put_varint};

/// The target number of sections in a large collection. It is small because every flush of a change rewrites the
/// header.
const SECTIONS: usize = 256;

/// The smallest target size of a section, in elements.
const SECTION_CELLS: usize = 256;

/// The logical size of a landmark, excluding its member.
const LANDMARK_BYTES: usize = 40;

/// The sparse rank index. In a list, a mark's `score` holds the 64-bit prefix of an element's position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::record::collection) struct Landmarks {
    /// Sorted.
    marks: Vec<Mark>,
    /// The number of unloaded elements before each mark. In a header, this counts all elements.
    before: Vec<u64>,
}

impl Landmarks {
    /// Computes the landmarks to store in the header.
    pub(in crate::record::collection) fn of(collection: &Collection) -> Self {
        let mut landmarks = Self::default();
        let Some(kind @ (Kind::List | Kind::SortedSet)) = collection.large_kind() else {
            return landmarks;
        };
        let step = collection.count(kind).div_ceil(SECTIONS).max(SECTION_CELLS);
        let mut known = collection
            .ranks(kind)
            .candidate_marks(step)
            .into_iter()
            .peekable();
        while let Some((mark, rank)) = known.next() {
            // Small sections are joined.
            let since = landmarks.before.last().map(|last| rank - *last as usize);
            if since.is_none_or(|since| since >= step * 3 / 4) || known.peek().is_none() {
                landmarks.marks.push(mark);
                landmarks.before.push(rank as u64);
            }
        }
        landmarks
    }

    pub(in crate::record::collection) fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    pub(in crate::record::collection) fn bytes(&self) -> usize {
        let each = |mark: &Mark| LANDMARK_BYTES + mark.member.len();
        self.marks.iter().map(each).sum()
    }

    /// Records that the element at this position was loaded.
    pub(in crate::record::collection) fn note_loaded(&mut self, at: (u64, &[u8])) {
        let section = self.section_of(at);
        for before in self.before.iter_mut().skip(section) {
            *before = before.saturating_sub(1);
        }
    }

    fn section_of(&self, at: (u64, &[u8])) -> usize {
        let is_before = |mark: &Mark| (mark.score, mark.member.as_slice()) <= at;
        self.marks.partition_point(is_before)
    }

    /// Appends the number of landmarks, then each mark with the number of elements since the previous one.
    pub(in crate::record::collection) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.marks.len() as u64);
        let mut last = 0;
        for (mark, before) in self.marks.iter().zip(&self.before) {
            mark.encode(out);
            put_varint(out, before - last);
            last = *before;
        }
    }

    /// Decodes the landmarks of a collection of `count` elements.
    pub(in crate::record::collection) fn decode(
        reader: &mut Reader<'_>,
        count: u64,
    ) -> Result<Self, CodecError> {
        let (mut all, mut before) = (Self::default(), 0_u64);
        for _ in 0..reader.varint()? {
            let mark = Mark::decode(reader)?;
            before = before.saturating_add(reader.varint()?);
            if before > count || all.marks.last().is_some_and(|last| *last >= mark) {
                return Err(CodecError::NotCanonical);
            }
            all.marks.push(mark);
            all.before.push(before);
        }
        Ok(all)
    }
}

/// Converts between overall and loaded ranks, and finds what a rank needs loaded. It addresses sections by number, and
/// the section after the last one starts at [`Mark::END`].
#[derive(Clone, Copy)]
pub struct RankIndex<'c> {
    collection: &'c Collection,
    kind: Kind,
    landmarks: &'c Landmarks,
}

static NO_LANDMARKS: Landmarks = Landmarks {
    marks: Vec::new(),
    before: Vec::new(),
};

impl Collection {
    /// The ranks of a list, or of a sorted set in score order.
    #[inline]
    pub fn ranks(&self, kind: Kind) -> RankIndex<'_> {
        let rest = self.rest.as_ref().filter(|rest| rest.count(kind) > 0);
        RankIndex {
            collection: self,
            kind,
            landmarks: rest.map_or(&NO_LANDMARKS, |rest| &rest.landmarks),
        }
    }
}

impl RankIndex<'_> {
    fn start(self, section: usize) -> Mark {
        let landmark = |number| self.landmarks.marks.get(number).cloned();
        let number = section.checked_sub(1);
        number.map_or(Mark::FIRST, |number| landmark(number).unwrap_or(Mark::END))
    }

    /// The number of unloaded elements before a section.
    fn unloaded_before(self, section: usize) -> usize {
        let all = self.collection.unloaded_count(self.kind);
        let before = |number| self.landmarks.before.get(number).map(|n| *n as usize);
        let number = section.checked_sub(1);
        number.map_or(0, |number| before(number).unwrap_or(all).min(all))
    }

    /// The number of loaded elements before a mark.
    pub(in crate::record::collection) fn loaded_before(self, mark: &Mark) -> usize {
        match self.kind {
            Kind::List if *mark == Mark::END => self.collection.loaded_count(Kind::List),
            Kind::List => self
                .collection
                .elements_before(Kind::List, |at, _| at < mark.score),
            _ => self
                .collection
                .scored_before(|score, member| (score, marked(member)) < mark.parts()),
        }
    }

    /// The rank at which a section begins.
    fn rank(self, section: usize) -> usize {
        self.loaded_before(&self.start(section)) + self.unloaded_before(section)
    }

    /// Binary search for the last section that satisfies `holds`. Section 0 must satisfy it.
    fn last(self, holds: impl Fn(usize) -> bool) -> usize {
        let (mut low, mut high) = (0, self.landmarks.marks.len());
        while low < high {
            let middle = (low + high).div_ceil(2);
            if holds(middle) {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        low
    }

    /// The section that holds this overall rank.
    fn of_rank(self, rank: usize) -> usize {
        self.last(|section| self.rank(section) <= rank)
    }

    /// The loaded rank at which the section's block of unloaded elements belongs.
    fn unloaded_start(self, section: usize) -> usize {
        let (start, rest) = (self.start(section), self.collection.rest.as_ref());
        let known = rest.and_then(|rest| match self.kind {
            Kind::List => {
                let (_, last) = rest.known.around(Kind::List, start.score)?;
                Some(last.checked_add(1).map_or(Mark::END, Mark::of_score))
            }
            _ => rest.scores.around(&start).map(|(_, to)| to.clone()),
        });
        self.loaded_before(&known.unwrap_or(start))
    }

    /// What must be loaded to have `cells` elements from the section's start on.
    fn lacking_after(self, section: usize, cells: usize) -> Option<Lack> {
        let start = self.start(section);
        if self.kind == Kind::List {
            return self.collection.load_planner().lacking_from(
                Kind::List,
                start.score,
                false,
                cells,
            );
        }
        self.lacking_members(Span::between(start, Mark::END).limited(false, cells), cells)
    }

    /// What must be loaded to have the `cells` elements before the section's start.
    fn lacking_before(self, section: usize, cells: usize) -> Option<Lack> {
        let start = self.start(section);
        if self.kind == Kind::List {
            let place = if start == Mark::END {
                start.score
            } else {
                start.score.checked_sub(1)?
            };
            return self
                .collection
                .load_planner()
                .lacking_from(Kind::List, place, true, cells);
        }
        self.lacking_members(
            Span::between(Mark::FIRST, start).limited(true, cells),
            cells,
        )
    }

    /// What must be loaded to have a span of a sorted set that is limited to `cells` members.
    fn lacking_members(self, span: Span, cells: usize) -> Option<Lack> {
        let lack = self.collection.load_planner().lacking_scores(span)?;
        let is_all = self
            .collection
            .load_planner()
            .touches_all(Kind::SortedSet, cells);
        Some(if is_all { Lack::All } else { lack })
    }

    /// A mark just before the loaded element at `rank`, or after the last one if there is no such element.
    fn mark_at(self, rank: usize) -> Option<Mark> {
        if self.kind == Kind::List {
            let step =
                |rank| Some(self.collection.element_at(Kind::List, rank)?.prefix() >> STEP_BITS);
            let step = step(rank).or_else(|| Some(step(rank.checked_sub(1)?)? + 1))?;
            return step.checked_mul(1 << STEP_BITS).map(Mark::of_score);
        }
        let at = |rank: usize| self.collection.scored(rank..rank + 1).next();
        Some(match (rank.checked_sub(1).and_then(at), at(rank)) {
            (Some(last), None) => Mark::behind(last.prefix(), last.member()),
            (Some(last), Some(next)) if last.prefix() < next.prefix() => {
                Mark::of_score(next.prefix())
            }
            (_, next) => Mark::before(next?.prefix(), next?.member()),
        })
    }

    /// Candidate landmarks with their ranks: the existing ones, plus one per `step` elements in fully loaded sections.
    /// If possible, the first precedes all elements and the last follows them. Elements added at either end then fall
    /// into sections that need no disk read.
    fn candidate_marks(self, step: usize) -> Vec<(Mark, usize)> {
        let (mut known, last) = (Vec::new(), self.landmarks.marks.len());
        for section in 0..=last {
            let (start, end) = (self.start(section), self.start(section + 1));
            let loaded = self.loaded_before(&start)..self.loaded_before(&end);
            let unloaded = self.unloaded_before(section);
            if section > 0 {
                known.push((start.clone(), loaded.start + unloaded));
            }
            if unloaded == self.unloaded_before(section + 1) && !loaded.is_empty() {
                let after_all = (section == last).then_some(loaded.end);
                let marks = loaded.step_by(step).chain(after_all);
                let marks = marks.filter_map(|rank| self.mark_at(rank));
                for mark in marks.filter(|mark| start < *mark) {
                    let rank = self.loaded_before(&mark) + unloaded;
                    known.push((mark, rank));
                }
            }
        }
        known.dedup();
        known
    }

    /// What must be loaded to have the first `cells` elements.
    pub(super) fn lacking_front(self, cells: usize) -> Option<Lack> {
        self.lacking_after(0, cells)
    }

    /// What must be loaded to have the last `cells` elements.
    pub(super) fn lacking_back(self, cells: usize) -> Option<Lack> {
        let after_last = self.landmarks.marks.len() + 1;
        self.lacking_before(after_last, cells)
    }

    /// What must be loaded to read `ranks`: those elements, and all between them and the nearest landmark.
    pub(super) fn lacking_ranks(self, ranks: Range<usize>) -> Option<Lack> {
        if ranks.is_empty() || self.collection.unloaded_count(self.kind) == 0 {
            return None;
        }
        let first = self.of_rank(ranks.start);
        let after_last = self.of_rank(ranks.end - 1) + 1;
        let cells_forward = ranks.end - self.rank(first);
        let cells_backward = self.rank(after_last).saturating_sub(ranks.start);
        // Nothing is lacking if the elements are loaded from either side.
        let forward = self.lacking_after(first, cells_forward)?;
        let backward = self.lacking_before(after_last, cells_backward)?;
        Some(if cells_forward <= cells_backward {
            forward
        } else {
            backward
        })
    }

    /// What must be loaded to rank a loaded member: all members between it and the previous or next landmark.
    pub(super) fn lacking_rank_of(self, member: Span) -> Option<Lack> {
        let section = self.landmarks.section_of(member.from.parts());
        let from_previous = Span::between(self.start(section), member.to);
        let to_next = Span::between(member.from, self.start(section + 1));
        let forward = self
            .collection
            .load_planner()
            .lacking_scores(from_previous)?;
        let backward = self
            .collection
            .load_planner()
            .lacking_scores(to_next.limited(true, usize::MAX))?;
        Some(if member.is_back { backward } else { forward })
    }

    /// What must be loaded to count a span: the members before its first landmark and after its last.
    pub(super) fn lacking_count(self, span: Span) -> Option<Lack> {
        let Some(within) = self.sections_within(&span) else {
            return self.collection.load_planner().lacking_scores(span);
        };
        let first = Span::between(span.from, self.start(within.start));
        let last = Span::between(self.start(within.end), span.to);
        let first = self.collection.load_planner().lacking_scores(first);
        first.or_else(|| self.collection.load_planner().lacking_scores(last))
    }

    /// The number of members in a span. The members that `Reach::Count` needs must be loaded.
    pub fn count_within(self, span: &Span) -> usize {
        let loaded = self.loaded_before(&span.to);
        let loaded = loaded.saturating_sub(self.loaded_before(&span.from));
        let within = self.sections_within(span).unwrap_or_default();
        loaded + self.unloaded_before(within.end) - self.unloaded_before(within.start)
    }

    /// An upper bound on the number of unloaded members in a span.
    pub(super) fn max_unloaded_in(self, span: &Span) -> usize {
        let [first, last] =
            [&span.from, &span.to].map(|mark| self.landmarks.section_of(mark.parts()));
        self.unloaded_before(last + 1)
            .saturating_sub(self.unloaded_before(first))
    }

    /// The sections between the first landmark of a span and its last.
    fn sections_within(self, span: &Span) -> Option<Range<usize>> {
        let first = self.landmarks.section_of(span.from.parts()) + 1;
        let last = self.landmarks.section_of(span.to.parts());
        (first <= last).then_some(first..last)
    }

    /// Converts a loaded element's overall rank to its loaded rank, in a list or in a sorted set in score order.
    #[inline]
    pub fn loaded_rank(self, rank: usize) -> usize {
        if self.collection.unloaded_count(self.kind) == 0 {
            return rank;
        }
        let section = self.of_rank(rank);
        match rank - self.unloaded_before(section) {
            loaded if loaded < self.unloaded_start(section) => loaded,
            _ => rank.saturating_sub(self.unloaded_before(section + 1)),
        }
    }

    /// Like [`Self::loaded_rank`], for a range of ranks.
    pub fn loaded_ranks(self, ranks: Range<usize>) -> Range<usize> {
        if ranks.is_empty() {
            return 0..0;
        }
        self.loaded_rank(ranks.start)..self.loaded_rank(ranks.end - 1) + 1
    }

    /// The inverse of [`Self::loaded_ranks`].
    pub fn overall_ranks(self, loaded: Range<usize>) -> Range<usize> {
        if loaded.is_empty() {
            return 0..0;
        }
        if self.collection.unloaded_count(self.kind) == 0 {
            return loaded;
        }
        let overall = |rank: usize| {
            let section = self.last(|section| self.loaded_before(&self.start(section)) <= rank);
            let follows_unloaded = rank >= self.unloaded_start(section);
            rank + self.unloaded_before(section + usize::from(follows_unloaded))
        };
        overall(loaded.start)..overall(loaded.end - 1) + 1
    }
}
