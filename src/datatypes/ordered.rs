//! An ordered set that counts: a B+ tree whose inner nodes know how many items are below them, so that
//! an item's rank and the item of a rank cost O(log n), as insertion and removal do.
//!
//! Items are ordered by a prefix of eight bytes, which stands in the leaf itself, and then by name:
//! searching a leaf touches the names of equal prefixes only. What the prefix is, the item decides: a
//! hash, a score, the first bytes of a position.
//!
//! Always: leaves are at the same depth; no node but the root is empty; a node that shrank is joined
//! with its neighbour when both fit into one, so that two neighbours are never both less than half full.

mod glance;
mod leaf;
mod node;
mod range;
mod search;
mod separators;

use super::brief::Brief;
use node::Node;
pub use range::Range;
use search::Sought;
pub use search::Spot;

/// What an ordered set holds.
pub trait Item {
    /// Compared first.
    fn prefix(&self) -> u64;
    /// Compared second.
    fn name(&self) -> &[u8];
    /// The name for inner nodes.
    fn shared_name(&self) -> Brief;
}

/// See the module's head.
#[derive(Clone, Debug)]
pub struct Ordered<T> {
    root: Node<T>,
}

impl<T> Default for Ordered<T> {
    fn default() -> Self {
        Self {
            root: Node::default(),
        }
    }
}

impl<T: Item> Ordered<T> {
    /// How many items there are.
    pub fn len(&self) -> usize {
        self.root.len()
    }

    /// Is there none?
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The item of this name.
    pub fn get(&self, prefix: u64, name: &[u8]) -> Option<&T> {
        let (mut node, mut sought) = (&self.root, Sought::new(prefix, name));
        loop {
            match node {
                Node::Leaf(items) => return items.get(sought.among(items).ok()?),
                Node::Inner(inner) => {
                    node = inner.children.get(sought.enter(&inner.separators))?;
                }
            }
        }
    }

    /// Asks for the memory that a search for items of these prefixes will read, and that their coming will move;
    /// `is_going`: and their going. Those that are there are `found`.
    pub fn glance(
        &self,
        prefixes: impl Iterator<Item = u64>,
        is_going: bool,
        found: impl FnMut(&T),
    ) {
        glance::glance(&self.root, prefixes, is_going, found);
    }

    /// Puts an item in its place; gives back the one of the same name that stood there.
    #[inline]
    pub fn insert(&mut self, item: T) -> Option<T> {
        let spot = self.spot(item.prefix(), item.name());
        self.put(&spot, item)
    }

    /// Where the item of this name stands, or would stand, until the next one comes or goes.
    #[inline]
    pub fn spot(&self, prefix: u64, name: &[u8]) -> Spot {
        Sought::new(prefix, name).spot(&self.root)
    }

    /// The same of one that is most likely the last one, or the first.
    #[inline]
    pub fn spot_at_end(&self, prefix: u64, name: &[u8]) -> Spot {
        Sought::at_end(prefix, name).spot(&self.root)
    }

    /// The item that stands there. Its prefix and its name are to stay.
    #[inline]
    pub fn at_spot(&mut self, spot: &Spot) -> Option<&mut T> {
        let at = spot.at.ok()?;
        self.root.leaf_mut(&spot.path, 0)?.get_mut(at)
    }

    /// The same of an item that is most likely the last one, or the first.
    #[inline]
    pub fn push(&mut self, item: T) -> Option<T> {
        let spot = self.spot_at_end(item.prefix(), item.name());
        self.put(&spot, item)
    }

    /// The same of a new one that surely is the last, or the first.
    #[inline]
    pub fn push_beyond(&mut self, item: T, is_last: bool) {
        match self.root.end_with_room(is_last) {
            Some(items) => leaf::put(items, if is_last { items.len() } else { 0 }, item),
            None => drop(self.push(item)),
        }
    }

    /// Puts an item where it was looked for. It is moved once, to where it stays; only a full leaf has anything to tell those above it.
    #[inline]
    pub fn put(&mut self, spot: &Spot, item: T) -> Option<T> {
        match spot.at {
            Ok(_) => return Some(std::mem::replace(self.at_spot(spot)?, item)),
            Err(at) if spot.has_room => leaf::put(self.root.leaf_mut(&spot.path, 1)?, at, item),
            Err(at) => {
                let (separator, right) = self.root.split(&spot.path, at, item)?;
                self.root.grow(separator, right);
            }
        }
        None
    }

    /// Takes an item out.
    pub fn remove(&mut self, prefix: u64, name: &[u8]) -> Option<T> {
        let removed = self.root.remove(Sought::new(prefix, name))?;
        self.root.lower();
        Some(removed)
    }

    /// Takes out the item before which `rank` others stand.
    pub fn remove_at(&mut self, rank: usize) -> Option<T> {
        let removed = self.root.remove_at(rank)?;
        self.root.lower();
        Some(removed)
    }

    /// How many items stand before this name, and whether there is one of it.
    pub fn rank(&self, prefix: u64, name: &[u8]) -> (usize, bool) {
        let before = self.rank_where(|p, n| (p, n) < (prefix, name));
        let there = self
            .at(before)
            .is_some_and(|item| (item.prefix(), item.name()) == (prefix, name));
        (before, there)
    }

    /// How many items stand before the first that is not `before` some bound. `before` holds for a
    /// beginning of the order and for nothing behind it.
    pub fn rank_where(&self, before: impl Fn(u64, &[u8]) -> bool) -> usize {
        let (mut node, mut rank) = (&self.root, 0);
        loop {
            match node {
                Node::Leaf(items) => {
                    return rank + items.partition_point(|i| before(i.prefix(), i.name()));
                }
                Node::Inner(inner) => {
                    let at = inner.separators.count(&before);
                    let passed = inner.children.get(..at).unwrap_or_default();
                    rank += passed.iter().map(Node::len).sum::<usize>();
                    match inner.children.get(at) {
                        Some(child) => node = child,
                        None => return rank,
                    }
                }
            }
        }
    }

    /// The item before which `rank` others stand.
    pub fn at(&self, mut rank: usize) -> Option<&T> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.get(rank),
                Node::Inner(inner) => {
                    let (place, left) = inner.child_at(rank)?;
                    (node, rank) = (inner.children.get(place)?, left);
                }
            }
        }
    }

    /// The first item.
    pub fn first(&self) -> Option<&T> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.front(),
                Node::Inner(inner) => node = inner.children.first()?,
            }
        }
    }

    /// The last item.
    pub fn last(&self) -> Option<&T> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(items) => return items.back(),
                Node::Inner(inner) => node = inner.children.last()?,
            }
        }
    }

    /// The items of these ranks, from either end.
    pub fn range(&self, ranks: std::ops::Range<usize>) -> Range<'_, T> {
        Range::new(&self.root, ranks.start, ranks.end.min(self.len()))
    }

    /// All items, in order.
    pub fn iter(&self) -> Range<'_, T> {
        self.range(0..self.len())
    }
}

impl<'a, T: Item> IntoIterator for &'a Ordered<T> {
    type Item = &'a T;
    type IntoIter = Range<'a, T>;

    fn into_iter(self) -> Range<'a, T> {
        self.iter()
    }
}

#[cfg(test)]
mod tests;
