//! Lookups and range reads for common commands such as HGET, SMEMBERS, LRANGE and ZRANGE. They read a packed collection
//! directly, without building a tree of its elements.

use std::ops::Range;

use super::memory::packed::{Item, Packed};
use super::{Brief, Collection, ElementRef, score_prefix};
use crate::record::Kind;
use crate::record::collection::views::FieldTtls;
use crate::types::WallMs;

/// A name and its value.
type Pair<'a> = (&'a [u8], &'a [u8]);

/// An iterator that knows its length and runs in both directions, as commands need to write an array reply.
pub trait Listing: DoubleEndedIterator + ExactSizeIterator + Clone {}

impl<I: DoubleEndedIterator + ExactSizeIterator + Clone> Listing for I {}

impl Collection {
    /// The value of a field. A set member has an empty value.
    #[inline]
    pub fn value(&self, kind: Kind, name: &[u8]) -> Option<&[u8]> {
        match self.packed(kind) {
            Some(packed) => Some(packed.find(name)?.value),
            None => Some(self.element(kind, name)?.bytes()),
        }
    }

    /// The score of a member of a sorted set.
    #[inline]
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        match self.packed(Kind::SortedSet) {
            Some(packed) => Some(packed.find(member)?.score()),
            None => Some(self.element(Kind::SortedSet, member)?.score()),
        }
    }

    /// All loaded fields of a hash with their values. A small hash lists them in insertion order, and any other in the
    /// order of the names' hashes.
    pub fn fields(&self) -> impl Listing<Item = Pair<'_>> {
        let (kind, all) = (Kind::Hash, 0..self.loaded_count(Kind::Hash));
        if let Some(packed) = self.packed(kind) {
            return collected(packed, all, |item| (item.name, item.value));
        }
        let Some(part) = self.part(kind).filter(|_| self.keeps_order(kind)) else {
            return Either::Tree(self.elements(kind, all).map(ElementRef::pair));
        };
        let pairs = part.in_small_order().into_iter().map(ElementRef::pair);
        Either::Collected(pairs.collect::<Vec<_>>().into_iter())
    }

    /// The members of a set that have these ranks by hash.
    pub fn members(&self, ranks: Range<usize>) -> impl Listing<Item = &[u8]> {
        match self.packed(Kind::Set) {
            Some(packed) => collected(packed, ranks, |item| item.name),
            None => Either::Tree(self.elements(Kind::Set, ranks).map(ElementRef::member)),
        }
    }

    /// The values of a list that have these ranks.
    pub fn values(&self, ranks: Range<usize>) -> impl Listing<Item = &[u8]> {
        if let Some(packed) = self.packed(Kind::List) {
            return collected(packed, ranks, |item| item.value);
        }
        let elements = self.elements(Kind::List, ranks);
        Either::Tree(elements.map(ElementRef::bytes))
    }

    /// The members of a sorted set that have these ranks by score, with their scores.
    pub fn ranked(&self, ranks: Range<usize>) -> impl Listing<Item = (&[u8], f64)> {
        match self.packed(Kind::SortedSet) {
            Some(packed) => collected(packed, ranks, |item| (item.name, item.score())),
            None => Either::Tree(self.scored(ranks).map(|one| (one.member(), one.score()))),
        }
    }

    /// The member of a set, or the value in a list, that has this rank.
    #[inline]
    pub fn bytes_at(&self, kind: Kind, rank: usize) -> Option<&[u8]> {
        let (name, value) = match self.packed(kind) {
            Some(packed) => packed.iter().nth(rank).map(|one| (one.name, one.value))?,
            None if kind == Kind::Set => return Some(self.element_at(kind, rank)?.member()),
            None => return Some(self.element_at(kind, rank)?.bytes()),
        };
        Some(if kind == Kind::Set { name } else { value })
    }

    /// The list element at `rank`, as its place (the 64-bit sort key) and its full position.
    #[inline]
    pub fn position_at(&self, rank: usize) -> Option<(u64, Brief)> {
        if let Some(packed) = self.packed(Kind::List) {
            let position = packed.iter().nth(rank)?.full_name();
            return Some((self.prefix(Kind::List, &position), (*position).into()));
        }
        let position = self.element_at(Kind::List, rank)?.shared_name();
        Some((self.prefix(Kind::List, &position), position))
    }

    /// Like [`Self::position_at`], for the first or last element in memory.
    #[inline]
    pub fn end_position(&self, is_last: bool) -> Option<(u64, Brief)> {
        let last = self.loaded_count(Kind::List).checked_sub(1)?;
        self.position_at(if is_last { last } else { 0 })
    }

    /// The number of leading sorted set members for which `before(score prefix, member)` is true.
    pub fn scored_before(&self, before: impl Fn(u64, &[u8]) -> bool) -> usize {
        if let Some(packed) = self.packed(Kind::SortedSet) {
            let before = |item: &Item<'_>| before(score_prefix(item.score()), item.name);
            return packed.partition_point(before).0;
        }
        let part = self.part(Kind::SortedSet);
        part.map_or(0, |part| part.scores.rank_where(before))
    }
}

impl FieldTtls<'_> {
    /// Removes the expired fields from a listing.
    #[inline]
    pub fn unexpired<'a, I: Listing<Item = Pair<'a>>>(
        self,
        fields: I,
        now: WallMs,
    ) -> impl Listing<Item = Pair<'a>> + use<'a, I> {
        if self.expired_count(now) == 0 {
            return Either::Tree(fields);
        }
        let live = fields.filter(|(field, _)| !self.is_expired(field, now));
        Either::Collected(live.collect::<Vec<_>>().into_iter())
    }
}

/// Packed elements can only be read forwards, so those of a range are collected first.
fn collected<'a, I: Iterator>(
    packed: &'a Packed,
    ranks: Range<usize>,
    show: impl Fn(Item<'a>) -> I::Item,
) -> Either<I> {
    let mut items = Vec::with_capacity(ranks.len().min(packed.len()));
    items.extend(packed.iter().take(ranks.end).skip(ranks.start).map(show));
    Either::Collected(items.into_iter())
}

/// A listing that was either collected in advance or is read lazily.
enum Either<I: Iterator> {
    Collected(std::vec::IntoIter<I::Item>),
    Tree(I),
}

impl<I: Iterator<Item: Clone> + Clone> Clone for Either<I> {
    fn clone(&self) -> Self {
        match self {
            Self::Collected(items) => Self::Collected(items.clone()),
            Self::Tree(items) => Self::Tree(items.clone()),
        }
    }
}

impl<I: Iterator> Iterator for Either<I> {
    type Item = I::Item;

    #[inline]
    fn next(&mut self) -> Option<I::Item> {
        match self {
            Self::Collected(items) => items.next(),
            Self::Tree(items) => items.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Collected(items) => items.size_hint(),
            Self::Tree(items) => items.size_hint(),
        }
    }
}

impl<I: DoubleEndedIterator> DoubleEndedIterator for Either<I> {
    #[inline]
    fn next_back(&mut self) -> Option<I::Item> {
        match self {
            Self::Collected(items) => items.next_back(),
            Self::Tree(items) => items.next_back(),
        }
    }
}

impl<I: ExactSizeIterator> ExactSizeIterator for Either<I> {}
