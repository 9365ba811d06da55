//! A counted B+ tree with packed leaves. Each inner node stores the number of items below it, so rank queries cost
//! O(log n), like insertion and removal.
//!
//! Items are ordered by an eight-byte prefix, then by name. The item chooses its prefix: a hash, a score or the start
//! of a list position. A leaf holds its items as one byte string, in the encoding of a [`Packing`], and readers borrow
//! them from there.
//!
//! Invariants: all leaves have the same depth, and only the root may be empty. A node that shrinks below a quarter of
//! its capacity is merged with a neighbour if both fit into one node.

mod cow_box;
mod keys;
mod leaf;
mod node;
mod prefetch;
mod range;
mod search;
mod separators;

use std::cmp::Ordering;
use std::fmt::Debug;
use std::ops::Deref;

use super::brief::Brief;
use super::position::Position;
pub use keys::{Key, Keys};
use leaf::Leaf;
use node::Node;
pub use range::Range;
use search::Search;
pub use search::Spot;

/// The encoding of a leaf's items. Each leaf has its own value, so that items can omit what neighbours have in common.
pub trait Packing: Clone + Debug {
    /// An item as it is inserted, and as a leaf keeps it if it is too long to pack.
    type Owned: Clone + Debug;
    /// An item as it is read.
    type Item<'a>: Copy
    where
        Self: 'a;

    /// The packing for a new leaf of the same tree, whose first item is `first`.
    #[must_use]
    fn rebased(&self, first: &Self::Owned) -> Self;
    /// Appends an item, or nothing if it cannot be packed or is obviously long.
    fn pack(&self, item: &Self::Owned, out: &mut Vec<u8>);
    /// Reads what [`Self::pack`] has appended.
    fn unpack<'a>(&'a self, packed: &'a [u8]) -> Self::Item<'a>;
    /// Reads an item that is not packed.
    fn lend(item: &Self::Owned) -> Self::Item<'_>;
    /// Copies an item. It shares the long parts of one that is not packed.
    fn own(item: Self::Item<'_>) -> Self::Owned;
    /// The memory that an item takes if it is not packed.
    fn apart_bytes(item: &Self::Owned) -> usize;
    /// Compared first.
    fn prefix(item: Self::Item<'_>) -> u64;
    /// Compared second.
    fn name(item: Self::Item<'_>) -> Name<'_>;
    /// An owned copy of the name, for use as a separator in inner nodes.
    fn shared_name(item: Self::Item<'_>) -> Brief;
}

/// The name of an item.
#[derive(Clone, Debug)]
pub enum Name<'a> {
    /// The leaf has all its bytes.
    Stored(&'a [u8]),
    /// The leaf has it in parts.
    Built(Position),
}

impl Deref for Name<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Stored(name) => name,
            Self::Built(name) => name,
        }
    }
}

/// An ordered set with access by name and by rank.
#[derive(Clone, Debug)]
pub struct Ordered<P: Packing> {
    root: Node<P>,
    bytes: usize,
}

impl<P: Packing + Default> Default for Ordered<P> {
    fn default() -> Self {
        Self::new(P::default())
    }
}

impl<P: Packing> Ordered<P> {
    /// An empty set. Its leaves derive their packings from this one.
    pub fn new(packing: P) -> Self {
        let root = Node::Leaf(Leaf::new(packing));
        Self { root, bytes: 0 }
    }

    /// A copy that shares its inner nodes with this set. A later write copies only the nodes on its path, with their
    /// leaves.
    #[must_use]
    pub fn snapshot(&mut self) -> Self {
        self.share();
        self.clone()
    }

    /// Makes each clone a [snapshot](Self::snapshot), until the next write.
    pub fn share(&mut self) {
        self.root.share();
    }

    /// How many items there are.
    pub fn len(&self) -> usize {
        self.root.len()
    }

    /// Whether the set has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// About how much memory the items take, with their share of the nodes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The item of this name.
    #[inline]
    pub fn get(&self, prefix: u64, name: &[u8]) -> Option<P::Item<'_>> {
        self.find(prefix, name).1
    }

    /// The item of this name, and where it is or belongs. The spot is valid until the next change.
    #[inline]
    pub fn find(&self, prefix: u64, name: &[u8]) -> (Spot, Option<P::Item<'_>>) {
        let (spot, leaf) = Search::new(prefix, name).spot(&self.root);
        let item = spot.at.ok().and_then(|slot| leaf.get(slot));
        (spot, item)
    }

    /// The item at `rank`, counted from 0.
    #[inline]
    pub fn at(&self, rank: usize) -> Option<P::Item<'_>> {
        Some(self.find_rank(rank)?.1)
    }

    /// Like [`Self::find`], for the item at `rank`.
    #[inline]
    pub fn find_rank(&self, rank: usize) -> Option<(Spot, P::Item<'_>)> {
        let (spot, leaf) = Spot::of_rank(&self.root, rank)?;
        let item = leaf.get(spot.slot())?;
        Some((spot, item))
    }

    /// The first item.
    pub fn first(&self) -> Option<P::Item<'_>> {
        self.at(0)
    }

    /// The last item.
    pub fn last(&self) -> Option<P::Item<'_>> {
        self.at(self.len().checked_sub(1)?)
    }

    /// Prefetches the memory needed to find or insert items with these prefixes, and to remove them if `will_remove`.
    /// Calls `found` with the items that exist.
    pub fn prefetch<'a>(
        &'a self,
        prefixes: impl Iterator<Item = u64>,
        will_remove: bool,
        found: impl FnMut(P::Item<'a>),
    ) {
        prefetch::prefetch(&self.root, prefixes, will_remove, found);
    }

    /// Inserts an item, or replaces the one of its name.
    #[inline]
    pub fn insert(&mut self, item: P::Owned) {
        let (spot, _) = self.find(P::prefix(P::lend(&item)), &P::name(P::lend(&item)));
        self.put(&spot, item);
    }

    /// Inserts a new item that is known to sort last, or first if `is_last` is false.
    #[inline]
    pub fn push_beyond(&mut self, item: P::Owned, is_last: bool) {
        self.put(&Spot::beyond(&self.root, is_last), item);
    }

    /// Inserts or replaces the item at `spot`.
    #[inline]
    pub fn put(&mut self, spot: &Spot, item: P::Owned) {
        if let Some((separator, right)) = self.root.put(&spot.path, spot, item, &mut self.bytes) {
            self.root.grow(separator, right);
        }
    }

    /// Removes the item that was found at `spot`.
    #[inline]
    pub fn take_out(&mut self, spot: &Spot) {
        assert!(spot.at.is_ok(), "the spot has no item");
        self.remove_from(spot, 1);
    }

    /// Removes the item of this name, if there is one.
    pub fn remove(&mut self, prefix: u64, name: &[u8]) {
        let (spot, _) = self.find(prefix, name);
        if spot.at.is_ok() {
            self.take_out(&spot);
        }
    }

    /// Removes the items of these ranks, a leaf at a time.
    pub fn remove_range(&mut self, ranks: std::ops::Range<usize>) {
        let mut left = ranks.len();
        while let Some((spot, leaf)) = Spot::of_rank(&self.root, ranks.start).filter(|_| left > 0) {
            let count = left.min(leaf.len() - spot.slot().index);
            self.remove_from(&spot, count);
            left -= count;
        }
    }

    /// Removes consecutive items of one leaf.
    fn remove_from(&mut self, spot: &Spot, count: usize) {
        self.root
            .remove(&spot.path, spot.slot(), count, &mut self.bytes);
        self.root.collapse_root();
    }

    /// The number of items that sort before this name.
    pub fn rank(&self, prefix: u64, name: &[u8]) -> usize {
        let (spot, _) = self.find(prefix, name);
        let (mut node, mut rank) = (&self.root, spot.slot().index);
        for at in spot.path.map(usize::from) {
            let Node::Inner(inner) = node else { break };
            (node, rank) = (inner.child(at), rank + inner.items_before(at));
        }
        rank
    }

    /// The number of leading items that satisfy `before`. As with `partition_point`, no later item may satisfy it.
    pub fn rank_where(&self, before: impl Fn(u64, &[u8]) -> bool) -> usize {
        let (mut node, mut rank) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let (Ok(slot) | Err(slot)) = leaf.bisect(|item| {
                        if before(P::prefix(item), &P::name(item)) {
                            Ordering::Less
                        } else {
                            Ordering::Greater
                        }
                    });
                    return rank + slot.index;
                }
                Node::Inner(inner) => {
                    let at = inner.separators.count(&before);
                    rank += inner.items_before(at);
                    node = inner.child(at);
                }
            }
        }
    }

    /// The items of these ranks, from either end.
    pub fn range(&self, ranks: std::ops::Range<usize>) -> Range<'_, P> {
        Range::new(&self.root, ranks.start, ranks.end.min(self.len()))
    }

    /// All items, in order.
    pub fn iter(&self) -> Range<'_, P> {
        self.range(0..self.len())
    }
}

impl<'a, P: Packing> IntoIterator for &'a Ordered<P> {
    type Item = P::Item<'a>;
    type IntoIter = Range<'a, P>;

    fn into_iter(self) -> Range<'a, P> {
        self.iter()
    }
}

#[cfg(test)]
mod tests;
