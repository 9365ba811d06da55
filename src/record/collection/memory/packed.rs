//! The elements of a small collection, packed into one byte string.
//!
//! This is storage only: it finds, inserts and removes elements. [`Collection`](crate::record::collection::Collection)
//! decides what a write or a merge does, in the same code for this form and for the tree.
//!
//! Elements are stored in the order in which clients see them: a hash by creation time, a set by the hash of the
//! member, a sorted set by score and a list by position.

mod item;
pub(in crate::record::collection) mod leaf;
pub(in crate::record::collection) mod local_put;
mod overwrite;
pub mod record;

use std::ops::Range;

use smallvec::SmallVec;

use super::element::prefix;
use crate::record::Kind;
use crate::record::collection::{ElementKey, ElementRef, score_prefix};
use item::Items;
pub(in crate::record::collection) use item::{Base, Item, Stamps, is_position};

/// The encoded elements of a small collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::record::collection) struct Packed {
    base: Base,
    len: usize,
    bytes: Vec<u8>,
}

/// An element to be encoded in the packed form.
#[derive(Clone, Copy, Debug)]
pub(in crate::record::collection) struct New<'a> {
    /// Field, member or position.
    pub(in crate::record::collection) name: &'a [u8],
    /// The value that is shown.
    pub(in crate::record::collection) value: &'a [u8],
    pub(in crate::record::collection) stamps: Stamps,
    /// The encoded versions. Empty if the element has one plain version, which the other fields describe fully.
    pub(in crate::record::collection) versions: &'a [u8],
}

impl<'a> New<'a> {
    /// An element with one version.
    #[inline]
    pub(in crate::record::collection) fn plain(
        name: &'a [u8],
        value: &'a [u8],
        stamps: Stamps,
    ) -> Self {
        Self {
            name,
            value,
            stamps,
            versions: &[],
        }
    }
}

/// A stored element that is about to be replaced.
#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Replaced {
    at: Range<usize>,
    /// The new element has the same place in the order.
    stays: bool,
}

impl Replaced {
    #[inline]
    pub(in crate::record::collection) fn new(
        kind: Kind,
        at: Range<usize>,
        keeps_creation_time: bool,
    ) -> Self {
        let stays = match kind {
            Kind::Hash => keeps_creation_time,
            Kind::SortedSet => false,
            _ => true,
        };
        Self { at, stays }
    }
}

impl Packed {
    pub(in crate::record::collection) fn new(kind: Kind) -> Self {
        Self {
            base: Base::new(kind),
            len: 0,
            bytes: Vec::new(),
        }
    }

    /// Packs elements that are in the stored order already.
    pub(in crate::record::collection) fn of(kind: Kind, elements: &[ElementRef<'_>]) -> Self {
        let mut packed = Self::new(kind);
        for element in elements {
            element
                .to_element()
                .with_packed(kind, |new| packed.append(new));
        }
        packed
    }

    #[inline]
    pub(in crate::record::collection) fn kind(&self) -> Kind {
        self.base.kind
    }

    #[inline]
    pub(in crate::record::collection) fn len(&self) -> usize {
        self.len
    }

    /// The bytes that the elements take.
    pub(in crate::record::collection) fn size(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    pub(in crate::record::collection) fn iter(&self) -> Items<'_> {
        Items::new(&self.base, &self.bytes, 0)
    }

    /// The element of this name.
    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "a call would return the result through memory"
    )]
    pub(in crate::record::collection) fn find(&self, name: &[u8]) -> Option<Item<'_>> {
        if self.kind() != Kind::List {
            return self.iter().named(name);
        }
        self.find_position(name)
    }

    fn find_position(&self, name: &[u8]) -> Option<Item<'_>> {
        let (digits, ..) = item::split_position(name)?;
        self.iter()
            .find(|item| item::same(item.name, digits) && *item.full_name() == *name)
    }

    /// Inserts an element, or replaces the one of the same name.
    #[inline]
    pub(in crate::record::collection) fn put(
        &mut self,
        new: New<'_>,
        old: Option<Replaced>,
        key: &ElementKey,
    ) {
        match old {
            Some(Replaced { at, stays: true }) => return self.splice(at, new),
            Some(Replaced { at, stays: false }) => self.remove(at),
            None => {}
        }
        if self.len == 0 {
            return self.append(new);
        }
        let at = offset_for(&self.base, &self.bytes, new, key);
        self.splice(at..at, new);
        self.len += 1;
    }

    /// Inserts an element of a list that precedes or follows all others.
    pub(in crate::record::collection) fn put_at_end(&mut self, new: New<'_>, is_last: bool) {
        if is_last || self.len == 0 {
            return self.append(new);
        }
        self.splice(0..0, new);
        self.len += 1;
    }

    /// Removes the element that occupies the byte range `at`.
    pub(in crate::record::collection) fn remove(&mut self, at: Range<usize>) {
        self.bytes.drain(at);
        self.len -= 1;
    }

    /// Binary search: the rank and the byte offset of the first element that is not `before` a bound.
    pub(in crate::record::collection) fn partition_point(
        &self,
        before: impl Fn(&Item<'_>) -> bool,
    ) -> (usize, usize) {
        partition_point(&self.base, &self.bytes, before)
    }

    fn append(&mut self, new: New<'_>) {
        if self.len == 0 {
            self.base = Base::of(self.kind(), new.name, new.stamps.dot);
            self.bytes.reserve(item::ROOM);
        }
        item::encode(&self.base, new, &mut self.bytes);
        self.len += 1;
    }

    /// Replaces these bytes by an element.
    #[inline]
    fn splice(&mut self, at: Range<usize>, new: New<'_>) {
        let end = self.bytes.len();
        item::encode(&self.base, new, &mut self.bytes);
        if self.bytes.len() - end == at.len() {
            self.bytes.copy_within(end.., at.start);
            self.bytes.truncate(end);
        } else if at.start < end {
            self.bytes.extend_from_within(at.end..end);
            self.bytes.drain(at.start..end);
        }
    }
}

fn partition_point(
    base: &Base,
    bytes: &[u8],
    before: impl Fn(&Item<'_>) -> bool,
) -> (usize, usize) {
    let offsets: SmallVec<u32, 128> = Items::new(base, bytes, 0)
        .map(|item| item.start as u32)
        .collect();
    let rank = offsets.partition_point(|offset| {
        let item = Items::new(base, bytes, *offset as usize).next();
        item.is_some_and(|item| before(&item))
    });
    let offset = offsets.get(rank).map_or(bytes.len(), |at| *at as usize);
    (rank, offset)
}

/// The byte offset at which a new element belongs in the stored order.
fn offset_for(base: &Base, bytes: &[u8], new: New<'_>, key: &ElementKey) -> usize {
    let (_, offset) = match base.kind {
        Kind::List => partition_point(base, bytes, |item| *item.full_name() < *new.name),
        Kind::Hash => {
            let place = (new.stamps.created, new.name);
            let before = |item: &Item<'_>| (item.stamps().created, item.name) < place;
            // A new field is nearly always the youngest.
            if Items::new(base, bytes, 0)
                .last()
                .is_some_and(|last| before(&last))
            {
                return bytes.len();
            }
            partition_point(base, bytes, before)
        }
        Kind::SortedSet => {
            let place = (score_prefix(item::score_of(new.value)), new.name);
            partition_point(base, bytes, |item| {
                (score_prefix(item.score()), item.name) < place
            })
        }
        kind => {
            let place = (prefix(kind, new.name, key), new.name);
            partition_point(base, bytes, |item| {
                (prefix(kind, item.name, key), item.name) < place
            })
        }
    };
    offset
}
