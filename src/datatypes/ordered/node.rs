//! The nodes of an ordered set: how they are searched, split and joined.

use super::Packing;
use super::cow_box::CowBox;
use super::leaf::{LEAF_BYTES, Leaf, Slot};
use super::search::Spot;
use super::separators::{Separator, Separators};

/// The most children of an inner node. A million short items need four levels. The first write after a snapshot copies
/// this many leaves.
pub(super) const CHILDREN_MAX: usize = 32;

/// A leaf with items, or an inner node.
#[derive(Clone, Debug)]
pub(super) enum Node<P: Packing> {
    Leaf(Leaf<P>),
    Inner(CowBox<Inner<P>>),
}

/// An inner node: children, with a separator between each pair.
#[derive(Clone, Debug)]
pub(super) struct Inner<P: Packing> {
    len: usize,
    pub(super) separators: Separators,
    pub(super) children: Vec<Node<P>>,
}

impl<P: Packing> Default for Inner<P> {
    fn default() -> Self {
        Self {
            len: 0,
            separators: Separators::default(),
            children: Vec::new(),
        }
    }
}

const ON_PATH: &str = "a path has the index of a child for each level";

impl<P: Packing> Node<P> {
    /// Makes every inner node copy-on-write. All inner nodes below a shared one are shared already.
    pub(super) fn share(&mut self) {
        if let Self::Inner(inner) = self {
            if let CowBox::Owned(owned) = inner {
                owned.children.iter_mut().for_each(Self::share);
            }
            inner.share();
        }
    }

    /// The number of items in the subtree.
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.len(),
            Self::Inner(inner) => inner.len,
        }
    }

    /// How full the node is, and its capacity.
    fn fill(&self) -> (usize, usize) {
        match self {
            Self::Leaf(leaf) => (leaf.weight(), LEAF_BYTES),
            Self::Inner(inner) => (inner.children.len(), CHILDREN_MAX),
        }
    }

    /// Puts an item into the leaf at the end of `path`. If this node splits, returns the separator and the new right
    /// neighbour.
    pub(super) fn put(
        &mut self,
        path: &[u8],
        spot: &Spot,
        item: P::Owned,
        total: &mut usize,
    ) -> Option<(Separator, Self)> {
        match self {
            Self::Leaf(leaf) => {
                let right = leaf.put(spot.at, spot.is_edge, item, total)?;
                let first = right.get(Slot::default()).expect("neither half is empty");
                let (prefix, name) = (P::prefix(first), P::shared_name(first));
                Some((Separator { prefix, name }, Self::Leaf(right)))
            }
            Self::Inner(inner) => {
                inner.len += usize::from(spot.at.is_err());
                let (at, child, path) = inner.follow(path);
                let (between, right) = child.put(path, spot, item, total)?;
                inner.adopt(at, between, right)
            }
        }
    }

    /// Adds a new root above a root that has split.
    pub(super) fn grow(&mut self, separator: Separator, right: Self) {
        let left = std::mem::replace(self, Self::Inner(CowBox::new(Inner::default())));
        if let Self::Inner(root) = self {
            root.len = left.len() + right.len();
            root.separators.insert(0, separator);
            root.children = vec![left, right];
        }
    }

    /// Removes `count` items from the leaf at the end of `path`.
    pub(super) fn remove(&mut self, path: &[u8], from: Slot, count: usize, total: &mut usize) {
        match self {
            Self::Leaf(leaf) => leaf.remove(from, count, total),
            Self::Inner(inner) => {
                inner.len -= count;
                let (at, child, path) = inner.follow(path);
                child.remove(path, from, count, total);
                let (fill, capacity) = child.fill();
                if fill < capacity / 4 {
                    inner.join_around(at, total);
                }
            }
        }
    }

    /// Replaces a root that has one child with that child.
    pub(super) fn collapse_root(&mut self) {
        while let Self::Inner(inner) = self
            && inner.children.len() == 1
            && let Some(only) = inner.children.pop()
        {
            *self = only;
        }
    }
}

impl<P: Packing> Inner<P> {
    #[inline]
    pub(super) fn child(&self, at: usize) -> &Node<P> {
        let child = self.children.get(at);
        child.expect("there is a child on either side of each separator")
    }

    /// The first step of a path: the child's index, the child, and the rest of the path.
    #[inline]
    fn follow<'p>(&mut self, path: &'p [u8]) -> (usize, &mut Node<P>, &'p [u8]) {
        let (at, rest) = path.split_first().expect(ON_PATH);
        let at = usize::from(*at);
        (at, self.children.get_mut(at).expect(ON_PATH), rest)
    }

    /// The index of the child that holds `rank`, and the rank within that child. The rank behind all items maps to the
    /// last child. Searches from the nearer end.
    #[inline]
    pub(super) fn child_at(&self, mut rank: usize) -> (usize, usize) {
        let mut children = self.children.iter().enumerate();
        let found = if 2 * rank < self.len {
            children.find_map(|(place, child)| {
                let Some(left) = rank.checked_sub(child.len()) else {
                    return Some((place, rank));
                };
                rank = left;
                None
            })
        } else {
            let mut before = self.len;
            children.rev().find_map(|(place, child)| {
                before -= child.len();
                Some((place, rank.checked_sub(before)?))
            })
        };
        found.expect("the children have all items")
    }

    /// The number of items in the children before this one. Counts from the nearer end.
    #[inline]
    pub(super) fn items_before(&self, at: usize) -> usize {
        let (before, rest) = self.children.split_at(at);
        if before.len() < rest.len() {
            before.iter().map(Node::len).sum()
        } else {
            self.len - rest.iter().map(Node::len).sum::<usize>()
        }
    }

    /// Inserts the right half of a child that has split. The result is as for [`Node::put`].
    fn adopt(
        &mut self,
        at: usize,
        between: Separator,
        right: Node<P>,
    ) -> Option<(Separator, Node<P>)> {
        self.separators.insert(at, between);
        self.children.reserve_exact(1);
        self.children.insert(at + 1, right);
        if self.children.len() <= CHILDREN_MAX {
            return None;
        }
        let middle = match at {
            0 => 1,
            at if at + 2 >= CHILDREN_MAX => CHILDREN_MAX,
            _ => CHILDREN_MAX / 2,
        };
        let children = self.children.split_off(middle);
        self.children.shrink_to_fit();
        let (between, separators) = self.separators.split(middle - 1);
        let right = Self {
            len: children.iter().map(Node::len).sum(),
            separators,
            children,
        };
        self.len -= right.len;
        Some((between, Node::Inner(CowBox::new(right))))
    }

    /// Joins a small child with a neighbour if both fit into one; drops it when it is empty.
    fn join_around(&mut self, at: usize, total: &mut usize) {
        if self.child(at).len() == 0 {
            self.children.remove(at);
            if !self.separators.is_empty() {
                self.separators.remove(at.saturating_sub(1));
            }
        } else if !self.join(at.wrapping_sub(1), total) {
            self.join(at, total);
        }
    }

    /// Joins a child with its right neighbour, if they fit.
    fn join(&mut self, left: usize, total: &mut usize) -> bool {
        let Some([one, other]) = self.children.get(left..left.wrapping_add(2)) else {
            return false;
        };
        let (fill, capacity) = one.fill();
        if fill + other.fill().0 > capacity {
            return false;
        }
        let right = self.children.remove(left + 1);
        let between = self.separators.remove(left);
        match (self.children.get_mut(left), right) {
            (Some(Node::Leaf(leaf)), Node::Leaf(more)) => leaf.join(more, total),
            (Some(Node::Inner(inner)), Node::Inner(mut more)) => {
                inner.len += more.len;
                inner
                    .separators
                    .join(between, std::mem::take(&mut more.separators));
                inner.children.append(&mut more.children);
            }
            _ => unreachable!("all leaves have the same depth"),
        }
        true
    }
}
