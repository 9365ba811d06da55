//! Score order in a partly loaded sorted set. A large sorted set has a score index in the LSM tree, with one entry per
//! member. Ranges of the index are loaded like ranges of cells.
//!
//! Invariant: the index lists each member under the score of its cell on disk. The index only selects the cells to
//! read, so a stale extra entry is harmless.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::reach::{LEAST_CELLS, Lack, MOST_CELLS};
use crate::record::collection::stored::loads_in_part;
use crate::record::collection::views::{LoadPlanner, Loading, Unflushed};
use crate::record::collection::{Brief, score_prefix};
use crate::record::{CodecError, Kind};
use crate::version::wire::Reader;
use crate::version::wire::codec::put_bytes;

/// The index orders members with equal scores by this many leading bytes. Members that share them are loaded together.
pub const MARK_BYTES: usize = 256;

/// A position between members, in score order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// See [`score_prefix`].
    pub score: u64,
    /// The mark precedes the members with that score that start with these bytes.
    pub member: Vec<u8>,
}

impl Mark {
    /// Before all members.
    pub const FIRST: Self = Self::of_score(0);
    /// After all members. No score has this prefix.
    pub const END: Self = Self::of_score(u64::MAX);

    /// Before all members of a score.
    pub const fn of_score(score: u64) -> Self {
        let member = Vec::new();
        Self { score, member }
    }

    /// Before a member.
    pub fn before(score: u64, member: &[u8]) -> Self {
        let member = marked(member).to_vec();
        Self { score, member }
    }

    /// After a member.
    pub fn behind(score: u64, member: &[u8]) -> Self {
        let mut mark = Self::before(score, member);
        if member.len() < MARK_BYTES {
            mark.member.push(0);
        } else {
            // The index replaces the rest of a long member with a 16-byte hash.
            mark.member.extend([u8::MAX; 17]);
        }
        mark
    }

    /// The mark as a tuple, for comparison with members.
    pub(in crate::record::collection) fn parts(&self) -> (u64, &[u8]) {
        (self.score, &self.member)
    }

    pub(in crate::record::collection) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.score.to_le_bytes());
        put_bytes(out, &self.member);
    }

    pub(in crate::record::collection) fn decode(
        reader: &mut Reader<'_>,
    ) -> Result<Self, CodecError> {
        let (score, length) = (reader.fixed_u64()?, reader.varint()?);
        let member = reader.bytes(length)?;
        let marks = [Self::before(score, member), Self::behind(score, member)];
        let mark = marks.into_iter().find(|mark| mark.member == member);
        mark.ok_or(CodecError::NotCanonical)
    }
}

/// The prefix of a member that determines its position in the index.
pub fn marked(member: &[u8]) -> &[u8] {
    member.get(..MARK_BYTES).unwrap_or(member)
}

/// A range of members in score order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The lower bound.
    pub from: Mark,
    /// The upper bound.
    pub to: Mark,
    /// The limit counts backwards from `to`.
    pub is_back: bool,
    /// The maximum number of members.
    pub most: usize,
}

impl Span {
    /// All members between two marks.
    pub fn between(from: Mark, to: Mark) -> Self {
        Self {
            from,
            to,
            is_back: false,
            most: usize::MAX,
        }
    }

    /// Limits the span to its first `most` members, or its last if `is_back`.
    #[must_use]
    pub fn limited(self, is_back: bool, most: usize) -> Self {
        Self {
            is_back,
            most,
            ..self
        }
    }
}

/// The fully loaded score ranges, as a map from start to end. No two overlap or are adjacent.
#[derive(Clone, Debug, Default)]
pub(in crate::record::collection) struct LoadedScores(BTreeMap<Mark, Mark>);

impl LoadedScores {
    /// The loaded range that contains `mark`, including its bounds.
    pub(in crate::record::collection) fn around(&self, mark: &Mark) -> Option<(&Mark, &Mark)> {
        let mut before = self.0.range((Bound::Unbounded, Bound::Included(mark)));
        before.next_back().filter(|(_, to)| mark <= *to)
    }

    fn add(&mut self, mut from: Mark, mut to: Mark) {
        if let Some((first, _)) = self.around(&from) {
            from = first.clone();
        }
        if let Some((_, last)) = self.around(&to) {
            to = last.clone();
        }
        self.0.retain(|first, _| *first < from || to < *first);
        self.0.insert(from, to);
    }
}

/// The state of the score index on disk.
#[derive(Clone, Debug)]
pub(in crate::record::collection) enum Index {
    /// There is no index.
    None,
    /// The index is current except for these members, each listed with its previous score. A member may occur
    /// repeatedly.
    Kept(Vec<(Brief, Option<u64>)>),
}

impl Index {
    /// Records that a member was added, removed or given a new score.
    #[inline]
    pub(in crate::record::collection) fn note(&mut self, member: &Brief, before: Option<f64>) {
        if let Self::Kept(moved) = self {
            moved.push((member.clone(), before.map(score_prefix)));
        }
    }

    pub(in crate::record::collection) fn is_kept(&self) -> bool {
        matches!(self, Self::Kept(_))
    }
}

/// An entry to add to the index or remove from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Indexed {
    /// See [`score_prefix`].
    pub score: u64,
    /// The member.
    pub member: Brief,
    /// True to add the entry, false to remove it.
    pub is_here: bool,
}

impl Unflushed<'_> {
    /// Returns the unflushed index changes, and marks them as flushed. Creates the index once the set is large. Call it
    /// before `Collection::head`, which records whether there is an index.
    pub fn take_score_entries(&mut self) -> Vec<Indexed> {
        let entry = |score, member: &Brief, is_here| Indexed {
            score,
            member: member.clone(),
            is_here,
        };
        let Index::Kept(moved) = &mut self.0.index else {
            let count = self.0.count(Kind::SortedSet);
            if !loads_in_part(count) || self.0.is_partial() {
                return Vec::new();
            }
            self.0.index = Index::Kept(Vec::new());
            let all = self.0.scored(0..count);
            let all = all.map(|one| entry(one.prefix(), &one.0.shared_name(), true));
            return all.collect();
        };
        let mut moved = std::mem::take(moved);
        // A member's first change has the score that is on disk.
        moved.sort_by(|a, b| a.0.cmp(&b.0));
        moved.dedup_by(|later, first| later.0 == first.0);
        let mut entries = Vec::with_capacity(moved.len());
        for (member, before) in &moved {
            let element = self.0.element(Kind::SortedSet, member);
            let now = element.map(|element| score_prefix(element.score()));
            if now != *before {
                entries.extend(before.map(|score| entry(score, member, false)));
                entries.extend(now.map(|score| entry(score, member, true)));
            }
        }
        entries
    }
}

impl LoadPlanner<'_> {
    /// What must be loaded to have the members of a span.
    pub(super) fn lacking_scores(self, span: Span) -> Option<Lack> {
        if span.is_of_deadlines() {
            return self.0.field_ttls().lacking(&span);
        }
        let rest = self.0.rest.as_ref();
        let rest = rest.filter(|rest| rest.count(Kind::SortedSet) > 0 && span.from < span.to)?;
        let Span {
            mut from,
            mut to,
            is_back,
            most,
        } = span;
        let (ranks, mut known) = (self.0.ranks(Kind::SortedSet), 0);
        if is_back && let Some((first, _)) = rest.scores.around(&to) {
            known = ranks.loaded_before(&to) - ranks.loaded_before(first);
            to = first.clone();
        } else if !is_back && let Some((_, last)) = rest.scores.around(&from) {
            known = ranks.loaded_before(last) - ranks.loaded_before(&from);
            from = last.clone();
        }
        let more = most.saturating_sub(known);
        if more == 0 || from >= to {
            return None;
        }
        if !self.0.index.is_kept() || self.touches_all(Kind::SortedSet, known) {
            return Some(Lack::All);
        }
        let span = Span::between(from, to);
        let most = more
            .min(ranks.max_unloaded_in(&span))
            .clamp(LEAST_CELLS, MOST_CELLS);
        Some(Lack::Scores(span.limited(is_back, most)))
    }
}

impl Loading<'_> {
    /// Records that all indexed members between two marks have been passed to [`Self::learn`]. Forces a full load if
    /// the index turns out to disagree with the header.
    pub fn learned_scores(&mut self, from: Mark, to: Mark) {
        if self
            .0
            .field_index
            .as_mut()
            .is_some_and(|index| !index.learned(&from, &to))
        {
            self.doubt();
        }
        let Some(rest) = &mut self.0.rest else {
            return;
        };
        rest.scores.add(from, to);
        let is_all = rest.scores.around(&Mark::FIRST) == Some((&Mark::FIRST, &Mark::END));
        if is_all && rest.count(Kind::SortedSet) > 0 {
            self.doubt();
        }
    }
}
