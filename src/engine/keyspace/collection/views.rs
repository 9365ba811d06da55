//! Typed views of collections for commands.
//!
//! Each type has a read-only view, and its own write methods on `Change`. A view borrows a tree-form collection from
//! the memtable, or the copy of a packed one that [`Locked`] holds.
//!
//! Ranks start at 0. Hashes and sets are ranked by the element's hash, which is the same on every node, so an HSCAN or
//! SSCAN cursor works on any of them. A small hash lists its fields in insertion order.
//!
//! A small collection is *packed* into one record, and a large one is in *tree form*. A large one may be only partly
//! loaded from disk, so a command first loads its `Reach`: the elements that it reads. An element's *place* or *prefix*
//! is the 64-bit number by which it is ordered, here its hash.

mod bounds;
mod change;
mod list;
mod sorted_set;
mod stream;
mod whole;

use std::ops::Range;

pub use bounds::{LexBound, ScoreBound};
pub use list::ListView;
pub use sorted_set::SortedSetView;
pub use whole::Whole;

use smallvec::SmallVec;

use crate::engine::keyspace::Place;
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::record::collection::{ElementRef, Reach, STEP_BITS};
use crate::record::{self, Collection, Kind, Peek};
use crate::types::WallMs;

/// The result of one step of HSCAN, SSCAN or ZSCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The cursor of the next step, or 0 at the end.
    pub cursor: u64,
    /// The ranks of the elements that this step returns.
    pub ranks: Range<usize>,
}

/// Bits of an element's hash that a cursor leaves out: cursors stay below 2^53, as JavaScript needs.
const CURSOR_SHIFT: u32 = STEP_BITS;

/// The lowest element hash that a step with this cursor returns.
fn place_of(cursor: u64) -> u64 {
    cursor.saturating_sub(1) << CURSOR_SHIFT
}

/// The elements that must be loaded for one scan step.
pub fn scan_reach(kind: Kind, cursor: u64, count: usize) -> Reach {
    Reach::From(kind, place_of(cursor), count)
}

/// One step of a scan. A cursor is 1 plus the top bits of an element's hash, so 0 can mean both the start and the end.
fn scan(collection: &Collection, kind: Kind, cursor: u64, count: usize) -> Scan {
    let start = place_of(cursor);
    // In a partly loaded collection, stop at the last hash of the loaded range.
    let loaded_until = collection.loaded().known_until(kind, start);
    let loaded_end = collection.elements_before(kind, |prefix, _| prefix <= loaded_until);
    let from = collection.elements_before(kind, |prefix, _| prefix < start);
    let mut to = from.saturating_add(count.max(1)).min(loaded_end);
    let top_bits_at = |rank: usize| {
        let element = collection.element_at(kind, rank)?;
        Some(element.prefix() >> CURSOR_SHIFT)
    };
    // Return all elements that share a cursor in the same step.
    let last = to.checked_sub(1).and_then(top_bits_at);
    while to < loaded_end && top_bits_at(to) == last {
        to += 1;
    }
    let has_more_on_disk = loaded_until < u64::MAX;
    let cursor = match top_bits_at(to) {
        Some(next) if to < loaded_end => next + 1,
        // Continue just after the loaded range: add 1 for the next hash, and 1 as every cursor does.
        _ if has_more_on_disk => (loaded_until >> CURSOR_SHIFT) + 2,
        _ => 0,
    };
    Scan {
        cursor,
        ranks: from..to,
    }
}

impl Locked<'_> {
    /// A hash to read; `None`: there is no such key.
    pub fn hash(&mut self, key: &[u8]) -> Result<Option<HashView<'_>>, Refusal> {
        let now = self.now;
        Ok(self
            .collection(key, Kind::Hash)?
            .map(|hash| HashView(hash, now)))
    }

    /// A set to read.
    pub fn members(&mut self, key: &[u8]) -> Result<Option<SetView<'_>>, Refusal> {
        Ok(self.collection(key, Kind::Set)?.map(SetView))
    }

    /// Views of several sets, in the order of their keys. Fails with WRONGTYPE if any key holds another type.
    pub fn members_of_each<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<SmallVec<Option<SetView<'_>>, 4>, Refusal> {
        let mut found: SmallVec<(&[u8], Option<Place>), 4> = SmallVec::new();
        // A lookup decodes a packed set into `self.opened`, and the next lookup discards it. So the first pass saves
        // those sets, and the second borrows all views at once.
        let mut packed = Vec::new();
        for key in keys {
            let is_there = self.collection(key, Kind::Set)?.is_some();
            let opened = self.opened.pop().filter(|_| is_there);
            found.push((key, is_there.then(|| self.locks.place(key))));
            packed.extend(opened);
        }
        self.opened = packed;
        let locked: &Self = self;
        let mut packed = locked.opened.iter();
        let set = |(key, place): (&[u8], Option<Place>)| {
            // A set that exists and is no tree is packed, and `packed` has those in the order of their keys.
            let tree = locked.tree_at(place?, key);
            tree.or_else(|| packed.next())
                .map(|it| SetView(locked.visible(it)))
        };
        Ok(found.into_iter().map(set).collect())
    }

    /// A sorted set to read.
    pub fn sorted_set(&mut self, key: &[u8]) -> Result<Option<SortedSetView<'_>>, Refusal> {
        Ok(self.collection(key, Kind::SortedSet)?.map(SortedSetView))
    }

    /// The key's set or sorted set, with its type. Returns `None` for a missing key or another type.
    pub fn any_members(&mut self, key: &[u8]) -> Option<(&Collection, Kind)> {
        let kind = self.kind(key).ok().flatten();
        let kind = kind.filter(|kind| matches!(kind, Kind::Set | Kind::SortedSet))?;
        let collection = self.collection(key, kind).ok().flatten()?;
        Some((collection, kind))
    }

    /// A list to read.
    pub fn list(&mut self, key: &[u8]) -> Result<Option<ListView<'_>>, Refusal> {
        Ok(self.collection(key, Kind::List)?.map(ListView))
    }

    /// Maps random ranks below the collection's size to the ranks of loaded elements. They change only if it is partly
    /// loaded.
    pub fn draw(&mut self, key: &[u8], kind: Kind, ranks: &mut [usize]) {
        let place = self.locks.place(key);
        let space = self.space_mut(place.partition);
        let found = space.table.get(place.token, key);
        // Only the tree form can be partly loaded. Its record holds its index in `collections`.
        if let Some(Ok(Peek::Collection(number))) = found.map(|found| record::peek(found.record()))
            && let Some(collection) = space.collections.get_mut(number)
        {
            collection.draw(kind, ranks);
        }
    }
}

/// A hash as of the given time. The view hides fields that have expired by then, but those keep their ranks until they
/// are removed.
#[derive(Clone, Copy, Debug)]
pub struct HashView<'v>(pub &'v Collection, WallMs);

impl<'v> HashView<'v> {
    /// The value of a field.
    pub fn get(&self, field: &[u8]) -> Option<&'v [u8]> {
        let value = self.0.value(Kind::Hash, field);
        value.filter(|_| !self.0.field_ttls().is_expired(field, self.1))
    }

    /// When a field expires. `None`: it has no TTL, or is missing.
    pub fn deadline(self, field: &[u8]) -> Option<WallMs> {
        self.0
            .field_ttls()
            .deadline(field)
            .filter(|at| *at > self.1)
    }

    /// Does any field have a TTL?
    pub fn has_deadlines(self) -> bool {
        self.0.field_ttls().summary().is_some()
    }

    /// All fields with their values and deadlines, as [`Locked::put_hash`] takes them.
    pub fn with_deadlines(
        self,
    ) -> impl ExactSizeIterator<Item = (&'v [u8], &'v [u8], Option<WallMs>)> + Clone {
        self.iter()
            .map(move |(field, value)| (field, value, self.deadline(field)))
    }

    /// How many expired fields still have a rank.
    pub fn expired(self) -> usize {
        self.0.field_ttls().expired_count(self.1)
    }

    /// How many fields there are.
    pub fn len(&self) -> usize {
        self.0.count(Kind::Hash) - self.expired()
    }

    /// Whether there are no fields.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Fields and values of these ranks.
    pub fn range(
        &self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (&'v [u8], &'v [u8])> + ExactSizeIterator + Clone + use<'v>
    {
        let elements = self.0.elements(Kind::Hash, ranks);
        let fields = elements.map(ElementRef::pair);
        self.0.field_ttls().unexpired(fields, self.1)
    }

    /// All fields and values. Those of a small hash are in insertion order.
    pub fn iter(
        &self,
    ) -> impl DoubleEndedIterator<Item = (&'v [u8], &'v [u8])> + ExactSizeIterator + Clone + use<'v>
    {
        self.0.field_ttls().unexpired(self.0.fields(), self.1)
    }

    /// Whether Redis would pack it. A new HSCAN then returns all of it in one step, as in Redis.
    pub fn is_small(self) -> bool {
        self.0.is_small()
    }

    /// The field at a rank, unless it has expired. A random rank gives a random field.
    pub fn at(&self, rank: usize) -> Option<(&'v [u8], &'v [u8])> {
        let element = self.0.element_at(Kind::Hash, rank)?;
        let is_live = element.deadline().is_none_or(|at| at > self.1);
        is_live.then(|| element.pair())
    }

    /// One step of HSCAN: about `count` fields.
    pub fn scan(&self, cursor: u64, count: usize) -> Scan {
        scan(self.0, Kind::Hash, cursor, count)
    }
}

/// A set.
#[derive(Clone, Copy, Debug)]
pub struct SetView<'v>(pub &'v Collection);

impl<'v> SetView<'v> {
    /// Whether some members are only on disk. The set then supports lookups of loaded members, but not iteration.
    pub fn is_partial(self) -> bool {
        self.0.is_partial()
    }

    /// Whether Redis would pack it. A new SSCAN then returns all of it in one step, as in Redis.
    pub fn is_small(self) -> bool {
        self.0.is_small()
    }

    /// The number by which every large set orders this member.
    pub fn place_of(self, member: &[u8]) -> u64 {
        self.0.prefix(Kind::Set, member)
    }

    /// Is it a member?
    pub fn contains(self, member: &[u8]) -> bool {
        self.0.value(Kind::Set, member).is_some()
    }

    /// How many members there are.
    pub fn len(self) -> usize {
        self.0.count(Kind::Set)
    }

    /// The count that SCARD returns. It differs from `len` only under an injected bug.
    pub fn cardinality(self) -> usize {
        self.0.cardinality(Kind::Set)
    }

    /// Members of these ranks.
    pub fn range(
        self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = &'v [u8]> + ExactSizeIterator + Clone + use<'v> {
        self.0.members(ranks)
    }

    /// All members.
    pub fn iter(
        self,
    ) -> impl DoubleEndedIterator<Item = &'v [u8]> + ExactSizeIterator + Clone + use<'v> {
        self.range(0..self.len())
    }

    /// The member at a rank. A random rank gives a random member.
    pub fn at(self, rank: usize) -> Option<&'v [u8]> {
        self.0.bytes_at(Kind::Set, rank)
    }

    /// One step of SSCAN: about `count` members.
    pub fn scan(self, cursor: u64, count: usize) -> Scan {
        scan(self.0, Kind::Set, cursor, count)
    }
}
