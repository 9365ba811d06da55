//! Excerpts of streams that hold only some of the pending entries.
//!
//! All pending entries share one place, so a range of places has all of them or none. A *split* excerpt instead knows
//! how many it lacks, and asks for ranges of their names. A [`Mark`] then holds that place and a name. A mark
//! at [`ASSIGNEE_PLACE`] asks for the entries of one consumer.
//!
//! The groups share one place too, and so do the consumers. A *sparse* excerpt is a split one that also knows how many
//! of those it lacks. It asks for them by name.

use std::cmp::Ordering;
use std::ops::Range;

use crate::record::Kind;
use crate::record::collection::views::SplitStream;
use crate::record::collection::{Collection, Lack, Lacking, Mark, Places, Span};
use crate::record::stream::name::{CONSUMER_PLACE, GROUP_PLACE, PENDING_PLACE};
use crate::record::stream::{ASSIGNEE_PLACE, AssignmentIndex, Stream, UnloadedAssignments};
use crate::types::threshold::Threshold;

/// An excerpt is split only if the stream has more pending entries than this. Fewer cost less than another request.
const UNSPLIT_MAX: usize = 32;

/// The most partial form of a stream's excerpt that its receiver understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamExcerpt {
    Plain,
    Split,
    /// It is sparse only if the stream has more groups and consumers than this.
    Sparse {
        above: usize,
    },
}

impl StreamExcerpt {
    /// For an executor with a replica, whose requests cost as much as a few elements.
    pub const LOCAL: Self = Self::Sparse { above: 16 };

    /// For any other. Each of its requests costs a round trip and a run.
    pub const REMOTE: Self = Self::Sparse { above: 128 };
}

/// What an excerpt of a stream counts instead of listing it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::record::collection) struct Counted {
    /// The pending entries, if it is split.
    pub(in crate::record::collection) pending: Option<usize>,
    /// The groups and consumers, if it is sparse.
    pub(in crate::record::collection) members: Option<usize>,
}

const FIRST: Mark = Mark::of_score(PENDING_PLACE);
const END: Mark = Mark::of_score(PENDING_PLACE + 1);

impl Counted {
    /// Ends the range of places that answers a request before it runs into elements that are only counted, unless the
    /// request is for all elements.
    pub(in crate::record::collection) fn limit(self, asked: &Lacking, places: Places) -> Places {
        let (from, to) = places;
        if self.pending.is_none() {
            return (from, to);
        }
        match asked.place.cmp(&PENDING_PLACE) {
            Ordering::Less if asked.cells == usize::MAX => (from, to),
            Ordering::Less if self.members.is_some() && !asked.is_back => {
                let mut shared = [GROUP_PLACE, CONSUMER_PLACE].into_iter();
                (
                    from,
                    shared.find(|it| *it > asked.place).unwrap_or(PENDING_PLACE) - 1,
                )
            }
            Ordering::Less => (from, to.min(PENDING_PLACE - 1)),
            Ordering::Greater => (from.max(PENDING_PLACE + 1), to),
            Ordering::Equal => (from, to),
        }
    }
}

impl Collection {
    pub(in crate::record) fn assignment_index(&self) -> Option<&AssignmentIndex> {
        Some(&self.part(Kind::Stream)?.assignments)
    }
}

impl<'c> SplitStream<'c> {
    /// What an excerpt of this collection is to count.
    pub(in crate::record::collection) fn counted(self, form: StreamExcerpt) -> Counted {
        if form == StreamExcerpt::Plain || self.0.count(Kind::Stream) == 0 {
            return Counted::default();
        }
        let Some((loaded_from, _)) = self.0.loaded().known_around(Kind::Stream, PENDING_PLACE)
        else {
            return Counted::default();
        };
        let members = self
            .pending_between(&Mark::of_score(GROUP_PLACE), &FIRST)
            .len();
        let is_sparse =
            loaded_from == 0 && matches!(form, StreamExcerpt::Sparse { above } if members > above);
        let pending = self.pending_between(&FIRST, &END).len();
        Counted {
            pending: (is_sparse
                || Threshold::WholePendingEntries.is_exceeded(pending, UNSPLIT_MAX))
            .then_some(pending),
            members: is_sparse.then_some(members),
        }
    }

    /// How many groups and consumers a sparse excerpt lacks. `None`: this is no sparse excerpt.
    pub fn unloaded_members(self) -> Option<usize> {
        self.0.rest.as_ref()?.members
    }

    /// The ranks of the loaded pending entries between two marks.
    pub(in crate::record::collection) fn pending_between(
        self,
        from: &Mark,
        to: &Mark,
    ) -> Range<usize> {
        let rank = |mark: &Mark| {
            self.0
                .elements_before(Kind::Stream, |at, name| (at, name) < mark.parts())
        };
        rank(from)..rank(to)
    }

    /// The ranges of pending entries that answer a request.
    pub(in crate::record::collection) fn pending_ranges(self, span: &Span) -> Vec<(Mark, Mark)> {
        if span.from.score != ASSIGNEE_PLACE {
            return vec![self.pending_bounds(span)];
        }
        let with_neighbours = |name: &[u8]| {
            let span = Span::between(Mark::before(PENDING_PLACE, name), END);
            self.pending_bounds(&span.limited(false, 2))
        };
        let mut ranges: Vec<(Mark, Mark)> = Vec::new();
        for name in Stream(self.0).assigned_names(&span.from.member) {
            let (from, to) = with_neighbours(&name);
            match ranges.last_mut() {
                Some((_, end)) if from <= *end => *end = to,
                _ => ranges.push((from, to)),
            }
        }
        ranges
    }

    /// The bounds of the pending entries in a span, and of the one before them.
    fn pending_bounds(self, span: &Span) -> (Mark, Mark) {
        let all = self.pending_between(&FIRST, &END);
        let first = self.pending_between(&span.from, &END).start;
        let before = |rank: Option<usize>| {
            let element = self
                .0
                .element_at(Kind::Stream, rank.filter(|it| all.contains(it))?)?;
            Some(Mark::before(PENDING_PLACE, element.member()))
        };
        (
            before(first.checked_sub(1)).unwrap_or(FIRST),
            before(first.checked_add(span.most)).unwrap_or(END),
        )
    }

    /// How many pending entries a split excerpt lacks. `None`: this is no split excerpt.
    pub fn unloaded_pending(self) -> Option<usize> {
        self.0.rest.as_ref()?.pending
    }

    pub(in crate::record) fn unloaded_assignments(self) -> Option<&'c UnloadedAssignments> {
        Some(&self.0.rest.as_ref()?.assignments)
    }

    /// Whether a split excerpt has the range that would hold this name.
    pub(super) fn has_pending_range(self, name: &[u8]) -> bool {
        self.0
            .rest
            .as_ref()
            .filter(|rest| rest.pending.is_some())
            .is_some_and(|rest| {
                let mark = Mark::before(self.0.prefix(Kind::Stream, name), name);
                rest.scores.around(&mark).is_some_and(|(_, to)| mark < *to)
            })
    }

    /// Checks that a split excerpt has the pending entries between two names, the one before them, and `more` behind
    /// them. Returns their ranks.
    pub fn pending_around(
        self,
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
            .0
            .rest
            .as_ref()
            .and_then(|rest| rest.scores.around(&first));
        let (from, to) = known.ok_or_else(|| lack(&first))?;
        let named = self.pending_between(&first, &Mark::behind(PENDING_PLACE, last));
        let loaded = self.pending_between(from, to);
        let end = named.end.saturating_add(more);
        if loaded.start == named.start && *from != FIRST {
            Err(lack(from))
        } else if loaded.end < end && *to != END {
            Err(lack(to))
        } else {
            Ok(named.start.saturating_sub(1).max(loaded.start)..end.min(loaded.end))
        }
    }
}
