//! Writes to a collection by type, and views of a write in progress.
//!
//! A `Change` is one command's open write of a collection. Dropping it stores and logs all its edits as one delta.
//!
//! A list element is named by its *position*, a byte string that sorts between those of its neighbours and ends in its
//! dot. Clients use indexes instead. In a partly loaded list or sorted set, `loaded_rank` converts such an index to the
//! rank among the elements in memory. `Brief` is a small byte string.

use std::ops::Range;

use smallvec::SmallVec;

use super::{HashView, ListView, SortedSetView};
use crate::datatypes::position;
use crate::engine::keyspace::collection::write::Change;
use crate::record::Kind;
use crate::record::collection::{Brief, ElementValue};

/// The orders in which `remove_rank` can count. The stored order is by position in a list, and otherwise by hash.
const STORED_ORDER: bool = false;
const SCORE_ORDER: bool = true;

impl Change<'_, '_> {
    /// The hash as it is now.
    pub fn hash(&self) -> HashView<'_> {
        HashView(self.collection(), self.now())
    }

    /// The sorted set as it is now.
    pub fn sorted_set(&self) -> SortedSetView<'_> {
        SortedSetView(self.collection())
    }

    /// The list as it is now.
    pub fn list(&self) -> ListView<'_> {
        ListView(self.collection())
    }

    /// HSET: sets a field, and returns true if it is new.
    pub fn put_field(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.drop_if_expired(field);
        self.put(field, ElementValue::Bytes(value.into()))
    }

    /// HINCRBY: increments a field to `sum`. Concurrent increments are added together.
    pub fn increment_field(&mut self, field: &[u8], sum: i64) {
        self.drop_if_expired(field);
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(sum).as_bytes();
        self.increment(field, &ElementValue::Bytes(digits.into()), None);
    }

    /// SADD: adds a member, and returns true if it is new. An existing member is written again, so that the add wins
    /// over a concurrent removal.
    pub fn add(&mut self, member: &[u8]) -> bool {
        self.put(member, ElementValue::none())
    }

    /// ZADD: sets a member's score, which must not be NaN. Returns true if the member is new.
    pub fn put_score(&mut self, member: &[u8], score: f64) -> bool {
        self.put(member, ElementValue::Score(score))
    }

    /// ZINCRBY: increments a member to `score`, which must not be NaN. Concurrent increments are added together.
    pub fn increment_score(&mut self, member: &[u8], score: f64) {
        self.increment(member, &ElementValue::Score(score), None);
    }

    /// RPUSH: appends an element.
    pub fn push_back(&mut self, value: &[u8]) {
        self.push_at_end(value, true);
    }

    /// Fills an empty list. The positions end in `origin` instead of a dot, so lists that were filled concurrently with
    /// the same origin merge into one.
    pub fn fill_list<'v>(&mut self, origin: u64, values: impl Iterator<Item = &'v [u8]>) {
        let mut all: Vec<(position::Position, &[u8])> = Vec::new();
        for value in values {
            let last = all.last().map(|(position, _)| &**position);
            // The pair takes the place of a dot's time and actor.
            all.push((position::after(last, (0, origin)), value));
        }
        self.put_all(
            all.iter()
                .map(|(position, value)| (&**position, ElementValue::Bytes((*value).into()))),
        );
    }

    /// LPUSH: puts an element before the first.
    pub fn push_front(&mut self, value: &[u8]) {
        self.push_at_end(value, false);
    }

    /// LINSERT: inserts an element at this index, or at the end if the list is shorter.
    pub fn insert(&mut self, index: usize, value: &[u8]) {
        self.put_at(value, |list, dot| {
            let at = |rank: usize| Some(list.position_at(rank)?.1);
            let left = index.min(list.count(Kind::List)).checked_sub(1);
            match (left.and_then(at).as_deref(), at(index).as_deref()) {
                (Some(left), Some(right)) => position::between(left, right, dot),
                (left @ Some(_), None) => position::after(left, dot),
                (None, right) => position::before(right, dot),
            }
        });
    }

    /// LSET: replaces the element at an index. Returns false if there is none.
    pub fn set_at(&mut self, index: usize, value: &[u8]) -> bool {
        let Some(position) = self.position(index) else {
            return false;
        };
        self.put(&position, ElementValue::Bytes(value.into()));
        true
    }

    /// Removes and returns the element at an index.
    pub fn remove_at(&mut self, index: usize) -> Option<Brief> {
        let rank = self.collection().ranks(Kind::List).loaded_rank(index);
        match self.remove_rank(rank, STORED_ORDER)? {
            (_, ElementValue::Bytes(value)) => Some(value),
            // A list has no scores.
            (_, ElementValue::Score(_)) => None,
        }
    }

    /// SPOP: removes the member of a rank.
    pub fn remove_member(&mut self, rank: usize) -> Option<Brief> {
        self.remove_rank(rank, STORED_ORDER).map(|(name, _)| name)
    }

    /// ZPOPMIN, ZPOPMAX: removes and returns the member and score at a rank.
    pub fn remove_scored_member(&mut self, rank: usize) -> Option<(Brief, f64)> {
        let rank = self.collection().ranks(Kind::SortedSet).loaded_rank(rank);
        let (member, score) = self.remove_rank(rank, SCORE_ORDER)?;
        Some((member, score.score()))
    }

    /// Removes the list elements at these indexes.
    pub fn remove_range(&mut self, indexes: Range<usize>) {
        self.remove_ranks(self.collection().ranks(Kind::List).loaded_ranks(indexes));
    }

    /// Removes the members at these score ranks, and returns their number.
    pub fn remove_scored(&mut self, ranks: Range<usize>) -> usize {
        let ranks = self.collection().ranks(Kind::SortedSet).loaded_ranks(ranks);
        let scored = self.collection().ranked(ranks);
        let names: SmallVec<Brief, 1> = scored.map(|(member, _)| member.into()).collect();
        for name in &names {
            self.remove(name);
        }
        names.len()
    }

    fn position(&self, index: usize) -> Option<Brief> {
        let rank = self.collection().ranks(Kind::List).loaded_rank(index);
        Some(self.collection().position_at(rank)?.1)
    }
}
