//! A sorted set as commands see it.
//!
//! The set may be only partly loaded. Lengths and ranks still refer to the entire set, but a command must first load
//! the members that it reads (its [`Reach`]). A [`Mark`] is a position between two members in score order, and a
//! [`Span`] is the range between two marks.
//!
//! `score_prefix` maps a score to an integer with the same order. A *landmark* is a mark whose rank is stored in the
//! header, so a rank can be computed by loading only the members up to a landmark.

use std::ops::Range;

use super::{LexBound, Scan, ScoreBound, scan};
use crate::record::collection::{MARK_BYTES, Mark, Reach, Span, score_prefix};
use crate::record::{Collection, Kind};

/// A sorted set. Ranks are by (score, member), the least first.
#[derive(Clone, Copy, Debug)]
pub struct SortedSetView<'v>(pub &'v Collection);

impl<'v> SortedSetView<'v> {
    /// A member's score.
    pub fn score(self, member: &[u8]) -> Option<f64> {
        self.0.score(member)
    }

    /// A member's rank; ZREVRANK is `len() - 1 - rank`.
    pub fn rank(self, member: &[u8]) -> Option<usize> {
        let prefix = score_prefix(self.score(member)?);
        let loaded = self.0.scored_before(|p, m| (p, m) < (prefix, member));
        Some(self.to_overall_ranks(loaded..loaded + 1).start)
    }

    /// Converts ranks among the loaded members to ranks in the entire sorted set.
    fn to_overall_ranks(self, loaded: Range<usize>) -> Range<usize> {
        self.0.ranks(Kind::SortedSet).overall_ranks(loaded)
    }

    /// What must be loaded to compute a member's rank, from the lowest or the highest score.
    pub fn reach_of_rank(self, member: &[u8], is_back: bool) -> Reach {
        let Some(score) = self.score(member).map(score_prefix) else {
            // The member is missing or not loaded. Its score must be looked up by name first.
            return Reach::Named(Kind::SortedSet, vec![member.into()]);
        };
        let span = Span::between(Mark::before(score, member), Mark::behind(score, member));
        // This sets no limit, only the direction: whether to load from the next landmark or from the previous one.
        Reach::RankOf(span.limited(is_back, usize::MAX))
    }

    /// The span of the score index between two lexicographic bounds. The error says what must be loaded first.
    pub fn span_by_lex(self, bounds: [LexBound<'_>; 2]) -> Result<Span, Reach> {
        // The first and the last member show whether all scores are equal.
        let ends = Reach::Ends(Kind::SortedSet, 1, 1);
        if self.0.load_planner().lacking(ends.clone()).is_some() {
            return Err(ends);
        }
        let score_at = |rank| self.at(rank).map(|(_, score)| score_prefix(score));
        let common_score = score_at(0).filter(|first| score_at(self.len() - 1) == Some(*first));
        let bounds_fit = bounds.iter().all(|bound| bound.len() < MARK_BYTES);
        // The index can locate the bounds only if all scores are equal and the bounds fit in a mark.
        let score = common_score.filter(|_| bounds_fit).ok_or(Reach::All)?;
        let [least, greatest] = bounds;
        // The flag says whether the bound is the upper one.
        let (from, to) = (least.mark(score, false), greatest.mark(score, true));
        Ok(Span::between(from, to))
    }

    /// How many members there are.
    pub fn len(self) -> usize {
        self.0.count(Kind::SortedSet)
    }

    /// The member of a rank, and its score.
    pub fn at(self, rank: usize) -> Option<(&'v [u8], f64)> {
        self.range(rank..rank.saturating_add(1)).next()
    }

    /// The members and scores at these ranks, lowest first.
    pub fn range(
        self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (&'v [u8], f64)> + ExactSizeIterator + Clone + use<'v>
    {
        self.0
            .ranked(self.0.ranks(Kind::SortedSet).loaded_ranks(ranks))
    }

    /// All members and scores.
    pub fn iter(
        self,
    ) -> impl DoubleEndedIterator<Item = (&'v [u8], f64)> + ExactSizeIterator + Clone + use<'v>
    {
        self.range(0..self.len())
    }

    /// The ranks of the members with scores in these bounds.
    pub fn by_score(self, least: ScoreBound, greatest: ScoreBound) -> Range<usize> {
        let from = self.0.scored_before(|prefix, _| least.is_above(prefix));
        let to = self.0.scored_before(|prefix, _| !greatest.is_below(prefix));
        self.to_overall_ranks(from..to)
    }

    /// The ranks of the members between these bounds. Assumes that all scores are equal.
    pub fn by_lex(self, least: LexBound<'_>, greatest: LexBound<'_>) -> Range<usize> {
        let from = self.0.scored_before(|_, member| least.is_above(member));
        let to = self.0.scored_before(|_, member| !greatest.is_below(member));
        self.to_overall_ranks(from..to)
    }

    /// One step of ZSCAN: about `count` members; show them with [`Self::scanned`].
    pub fn scan(self, cursor: u64, count: usize) -> Scan {
        scan(self.0, Kind::SortedSet, cursor, count)
    }

    /// Members and scores of a step of ZSCAN, whose ranks are by hash.
    pub fn scanned(
        self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (&'v [u8], f64)> + ExactSizeIterator + Clone + use<'v>
    {
        let elements = self.0.elements(Kind::SortedSet, ranks);
        elements.map(|element| (element.member(), element.score()))
    }
}
