//! Excerpts of streams that hold only some of the pending entries.
//!
//! All pending entries share one place, so a range of places has all of them or none. A *split* excerpt instead knows
//! how many it lacks, and asks for ranges of their names. A [`Mark`] then holds that place and a name. A mark
//! at [`ASSIGNEE_PLACE`] asks for the entries of one consumer.

use std::ops::Range;

use crate::record::Kind;
use crate::record::collection::{Collection, Lack, Lacking, Mark, Places, Span};
use crate::record::stream::name::PENDING_PLACE;
use crate::record::stream::{ASSIGNEE_PLACE, AssignmentIndex, Stream, UnloadedAssignments};

/// An excerpt is split only if the stream has more pending entries than this. Fewer cost less than another request.
const UNSPLIT_MAX: usize = 32;

/// Whether the receiver of an excerpt understands a split one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingEntries {
    Together,
    Split,
}

const FIRST: Mark = Mark::of_score(PENDING_PLACE);
const END: Mark = Mark::of_score(PENDING_PLACE + 1);

impl Lacking {
    /// Ends a range of places before it runs into the pending entries, unless the request is for all elements.
    pub(in crate::record::collection) fn short_of_pending(&self, (from, to): Places) -> Places {
        match self.place.cmp(&PENDING_PLACE) {
            std::cmp::Ordering::Less if self.cells != usize::MAX => {
                (from, to.min(PENDING_PLACE - 1))
            }
            std::cmp::Ordering::Greater => (from.max(PENDING_PLACE + 1), to),
            _ => (from, to),
        }
    }
}

impl Collection {
    /// The number of pending entries, if an excerpt of this collection is to be split.
    pub(in crate::record::collection) fn pending_to_split(
        &self,
        form: PendingEntries,
    ) -> Option<usize> {
        if form == PendingEntries::Together || self.count(Kind::Stream) == 0 {
            return None;
        }
        self.known_around(Kind::Stream, PENDING_PLACE)?;
        Some(self.pending_between(&FIRST, &END).len()).filter(|count| *count > UNSPLIT_MAX)
    }

    /// The ranks of the loaded pending entries between two marks.
    pub(in crate::record::collection) fn pending_between(
        &self,
        from: &Mark,
        to: &Mark,
    ) -> Range<usize> {
        let rank =
            |mark: &Mark| self.elements_before(Kind::Stream, |at, name| (at, name) < mark.parts());
        rank(from)..rank(to)
    }

    /// The ranges of pending entries that answer a request.
    pub(in crate::record::collection) fn pending_ranges(&self, span: &Span) -> Vec<(Mark, Mark)> {
        if span.from.score != ASSIGNEE_PLACE {
            return vec![self.pending_bounds(span)];
        }
        let with_neighbours = |name: &[u8]| {
            let span = Span::between(Mark::before(PENDING_PLACE, name), END);
            self.pending_bounds(&span.limited(false, 2))
        };
        let mut ranges: Vec<(Mark, Mark)> = Vec::new();
        for name in Stream(self).assigned_names(&span.from.member) {
            let (from, to) = with_neighbours(&name);
            match ranges.last_mut() {
                Some((_, end)) if from <= *end => *end = to,
                _ => ranges.push((from, to)),
            }
        }
        ranges
    }

    /// The bounds of the pending entries in a span, and of the one before them.
    fn pending_bounds(&self, span: &Span) -> (Mark, Mark) {
        let (all, first) = (
            self.pending_between(&FIRST, &END),
            self.pending_between(&span.from, &END).start,
        );
        let before = |rank: Option<usize>| {
            let element = self.element_at(Kind::Stream, rank.filter(|it| all.contains(it))?)?;
            Some(Mark::before(PENDING_PLACE, element.element()))
        };
        (
            before(first.checked_sub(1)).unwrap_or(FIRST),
            before(first.checked_add(span.most)).unwrap_or(END),
        )
    }

    /// How many pending entries a split excerpt lacks. `None`: this is no split excerpt.
    pub(crate) fn unloaded_pending(&self) -> Option<usize> {
        self.rest.as_ref()?.pending
    }

    pub(in crate::record) fn unloaded_assignments(&self) -> Option<&UnloadedAssignments> {
        Some(&self.rest.as_ref()?.assignments)
    }

    pub(in crate::record) fn assignment_index(&self) -> Option<&AssignmentIndex> {
        Some(&self.part(Kind::Stream)?.assignments)
    }

    /// Whether a split excerpt has the range that would hold this name.
    pub(super) fn has_pending_range(&self, name: &[u8]) -> bool {
        self.rest
            .as_ref()
            .filter(|rest| rest.pending.is_some())
            .is_some_and(|rest| {
                let mark = Mark::before(self.prefix(Kind::Stream, name), name);
                rest.scores.around(&mark).is_some_and(|(_, to)| mark < *to)
            })
    }

    /// Checks that a split excerpt has the pending entries between two names, the one before them, and `more` behind
    /// them. Returns their ranks.
    pub(crate) fn pending_around(
        &self,
        first: &[u8],
        last: &[u8],
        more: usize,
    ) -> Result<Range<usize>, Lack> {
        let most = more
            .saturating_add(1)
            .clamp(super::reach::LEAST_CELLS, super::reach::MOST_CELLS);
        let lack =
            |from: &Mark| Lack::Scores(Span::between(from.clone(), END).limited(false, most));
        let first = Mark::before(PENDING_PLACE, first);
        let known = self
            .rest
            .as_ref()
            .and_then(|rest| rest.scores.around(&first));
        let (from, to) = known.ok_or_else(|| lack(&first))?;
        let named = self.pending_between(&first, &Mark::behind(PENDING_PLACE, last));
        let (loaded, end) = (
            self.pending_between(from, to),
            named.end.saturating_add(more),
        );
        if loaded.start == named.start && *from != FIRST {
            Err(lack(from))
        } else if loaded.end < end && *to != END {
            Err(lack(to))
        } else {
            Ok(named.start.saturating_sub(1).max(loaded.start)..end.min(loaded.end))
        }
    }
}
