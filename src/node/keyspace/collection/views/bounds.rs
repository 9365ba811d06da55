//! The bounds of ranges of a sorted set.
//!
//! The score index orders members by score and then by name. It stores a score as a *prefix*: an integer with the same
//! order. A `Mark` is a position between two members of that index, and a `Span` is the range between two marks.

use crate::record::collection::{Mark, Span, score_prefix};

/// A bound of scores: `5`, `(5`, `-inf`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ScoreBound {
    /// This score belongs to the range.
    Included(f64),
    /// This score does not.
    Excluded(f64),
}

impl ScoreBound {
    /// The span of the score index from this lower bound to the upper bound `greatest`.
    pub fn up_to(self, greatest: Self) -> Span {
        // The mark lies before all members with this score or, if `is_behind`, after them.
        let mark = |score, is_behind| Mark::of_score(score_prefix(score) + u64::from(is_behind));
        let from = match self {
            Self::Included(score) => mark(score, false),
            Self::Excluded(score) => mark(score, true),
        };
        let to = match greatest {
            Self::Included(score) => mark(score, true),
            Self::Excluded(score) => mark(score, false),
        };
        Span::between(from, to)
    }

    /// For a lower bound: whether the score is below the range.
    pub(super) fn is_above(self, prefix: u64) -> bool {
        match self {
            Self::Included(score) => prefix < score_prefix(score),
            Self::Excluded(score) => prefix <= score_prefix(score),
        }
    }

    /// For an upper bound: whether the score is above the range.
    pub(super) fn is_below(self, prefix: u64) -> bool {
        match self {
            Self::Included(score) => prefix > score_prefix(score),
            Self::Excluded(score) => prefix >= score_prefix(score),
        }
    }
}

/// A bound of members: `[a`, `(a`, `-`, `+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LexBound<'b> {
    /// Before all members: `-`.
    Least,
    /// After all members: `+`.
    Greatest,
    /// This member belongs to the range.
    Included(&'b [u8]),
    /// This member does not.
    Excluded(&'b [u8]),
}

impl LexBound<'_> {
    /// The length of the bound's member in bytes, or 0 for `-` and `+`.
    pub(super) fn len(self) -> usize {
        match self {
            Self::Least | Self::Greatest => 0,
            Self::Included(member) | Self::Excluded(member) => member.len(),
        }
    }

    /// The bound's position among the members with this score, as a lower or an upper bound.
    pub(super) fn mark(self, score: u64, is_greatest: bool) -> Mark {
        match (self, is_greatest) {
            (Self::Least, _) => Mark::FIRST,
            (Self::Greatest, _) => Mark::END,
            (Self::Included(member), false) | (Self::Excluded(member), true) => {
                Mark::before(score, member)
            }
            (Self::Included(member), true) | (Self::Excluded(member), false) => {
                Mark::behind(score, member)
            }
        }
    }

    /// For a lower bound: whether the member is below the range.
    pub(super) fn is_above(self, member: &[u8]) -> bool {
        match self {
            Self::Least => false,
            Self::Greatest => true,
            Self::Included(bound) => member < bound,
            Self::Excluded(bound) => member <= bound,
        }
    }

    /// For an upper bound: whether the member is above the range.
    pub(super) fn is_below(self, member: &[u8]) -> bool {
        match self {
            Self::Least => true,
            Self::Greatest => false,
            Self::Included(bound) => member > bound,
            Self::Excluded(bound) => member >= bound,
        }
    }
}
