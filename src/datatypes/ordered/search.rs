//! Where an item stands, or would stand. Prefixes are mostly hashes, spread evenly: where one of them is
//! among its neighbours can be told from its size, and the few that stand there are looked at together. So a
//! search waits for memory once in a leaf, where halving it would wait five times.

use std::cmp::Ordering;
use std::ops::Range;

use smallvec::SmallVec;

use super::Item;
use super::leaf::{LEAF_MAX, Leaf};
use super::node::Node;
use super::separators::Separators;

/// So many items around where one should be are looked at together: eight times of ten it is among them.
const NEAR: usize = 6;

/// So many items of one prefix are looked at one after the other.
const SHARED: usize = 4;

/// Where an item stands, or would stand.
#[derive(Debug)]
pub struct Spot {
    /// Which child, from the root down.
    pub(super) path: SmallVec<[u8; 8]>,
    /// In that leaf.
    pub(super) at: Result<usize, usize>,
    /// It takes one more.
    pub(super) has_room: bool,
}

/// What is looked for, and between which prefixes all stands that it is looked for among.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sought<'n> {
    prefix: u64,
    name: &'n [u8],
    from: u64,
    to: u64,
    /// It mostly stands behind all others, or before them.
    at_end: bool,
}

impl<'n> Sought<'n> {
    /// In the whole of a set.
    pub(super) fn new(prefix: u64, name: &'n [u8]) -> Self {
        Self {
            prefix,
            name,
            from: 0,
            to: u64::MAX,
            at_end: false,
        }
    }

    /// The same of what is pushed: the ends are looked at first.
    pub(super) fn at_end(prefix: u64, name: &'n [u8]) -> Self {
        Self {
            at_end: true,
            ..Self::new(prefix, name)
        }
    }

    /// Where it is, below this root.
    pub(super) fn spot<T: Item>(mut self, mut node: &Node<T>) -> Spot {
        let mut path = SmallVec::new();
        loop {
            match node {
                Node::Leaf(items) => {
                    let (at, has_room) = (self.among(items), items.len() < LEAF_MAX);
                    return Spot { path, at, has_room };
                }
                Node::Inner(inner) => {
                    let at = self.enter(&inner.separators);
                    path.push(at as u8);
                    let child = inner.children.get(at);
                    node = child.expect("there is a child on either side of each separator");
                }
            }
        }
    }

    /// The places of a leaf that a search there looks at first.
    #[inline]
    pub(super) fn nearby(&self, len: usize) -> Range<usize> {
        let from = self.near(len);
        from..len.min(from + NEAR)
    }

    /// Where its prefix stands in a leaf, or would.
    #[inline]
    pub(super) fn by_prefix<T: Item>(&self, items: &Leaf<T>) -> Result<usize, usize> {
        let at = self.first(items.len(), |at| items.get(at).map(Item::prefix));
        match items.get(at) {
            Some(item) if item.prefix() == self.prefix => Ok(at),
            _ => Err(at),
        }
    }

    /// The item in a leaf, or where it would be.
    #[inline]
    pub(super) fn among<T: Item>(&self, items: &Leaf<T>) -> Result<usize, usize> {
        let at = self.first(items.len(), |at| items.get(at).map(Item::prefix));
        match items.get(at).filter(|item| item.prefix() == self.prefix) {
            Some(item) if item.name() == self.name => Ok(at),
            Some(_) => self.by_name(items, at),
            None => Err(at),
        }
    }

    /// The same where others have its prefix, from `first` on: few, as a rule, and the rest of the leaf is far.
    #[inline(never)]
    fn by_name<T: Item>(&self, items: &Leaf<T>, first: usize) -> Result<usize, usize> {
        let order = |item: &T| (item.prefix(), item.name()).cmp(&(self.prefix, self.name));
        for (at, item) in (first..).zip(items.range(first..)).take(SHARED) {
            match order(item) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(at),
                Ordering::Greater => return Err(at),
            }
        }
        items.binary_search_by(order)
    }

    /// The child of an inner node that has, or would have, the item. From now on it is looked for there.
    #[inline]
    pub(super) fn enter(&mut self, separators: &Separators) -> usize {
        self.enter_at(separators, separators.up_to(self.prefix, self.name))
    }

    /// The same by its prefix alone: the last child that may have that.
    #[inline]
    pub(super) fn enter_by_prefix(&mut self, separators: &Separators) -> usize {
        self.enter_at(separators, separators.with(self.prefix))
    }

    #[inline]
    fn enter_at(&mut self, separators: &Separators, at: usize) -> usize {
        self.from = separators.prefix(at.wrapping_sub(1)).unwrap_or(self.from);
        self.to = separators.prefix(at).unwrap_or(self.to);
        at
    }

    /// The first of so many whose prefix is not below the one that is sought.
    #[inline]
    fn first(&self, len: usize, prefix: impl Fn(usize) -> Option<u64>) -> usize {
        let is_before = |at: usize| prefix(at).is_some_and(|prefix| prefix < self.prefix);
        if self.at_end {
            if len > 0 && is_before(len - 1) {
                return len;
            }
            if !is_before(0) {
                return 0;
            }
        }
        let from = self.near(len);
        // Counted, not searched: no look waits for the one before it.
        let before = (0..NEAR).filter(|near| is_before(from + near)).count();
        let (mut low, mut high) = match before {
            0 => (0, from),
            all if all == NEAR => (from + NEAR, len),
            some => return from + some,
        };
        while low < high {
            let middle = low + (high - low) / 2;
            if is_before(middle) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The first of the few places around where it should be.
    #[inline]
    fn near(&self, len: usize) -> usize {
        let from = self.guess(len).saturating_sub(NEAR / 2);
        from.min(len.saturating_sub(NEAR))
    }

    /// Where it should be if prefixes are spread evenly, told from the first 32 bits in which they differ.
    #[inline]
    fn guess(&self, places: usize) -> usize {
        let width = self.to.saturating_sub(self.from);
        let before = self.prefix.saturating_sub(self.from).min(width);
        let shift = 32_u32.saturating_sub(width.leading_zeros());
        let share = (before >> shift) * places as u64 / (width >> shift).max(1);
        (share as usize).min(places.saturating_sub(1))
    }
}
