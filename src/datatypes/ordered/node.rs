//! The nodes of an ordered set: how they are searched, split and joined.

use super::Item;
use super::cow_box::CowBox;
use super::leaf::{self, LEAF_MAX, Leaf};
use super::search::Search;
use super::separators::{Separator, Separators};

/// The most children of an inner node. A million items need four levels.
pub(super) const CHILDREN_MAX: usize = 64;

/// A node that has shrunk below a quarter looks for a neighbour to join.
const fn is_small(len: usize, max: usize) -> bool {
    len < max / 4
}

/// A leaf with items, or an inner node.
#[derive(Clone, Debug)]
pub(super) enum Node<T> {
    Leaf(Leaf<T>),
    Inner(CowBox<Inner<T>>),
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self::Leaf(Leaf::new())
    }
}

/// An inner node: children, with a separator between each pair.
#[derive(Clone, Debug)]
pub(super) struct Inner<T> {
    pub(super) len: usize,
    pub(super) separators: Separators,
    pub(super) children: Vec<Node<T>>,
}

impl<T> Default for Inner<T> {
    fn default() -> Self {
        Self {
            len: 0,
            separators: Separators::default(),
            children: Vec::new(),
        }
    }
}

impl<T: Clone> Node<T> {
    /// Makes every inner node copy-on-write. All inner nodes below a shared one are shared already.
    pub(super) fn share(&mut self) {
        if let Self::Inner(inner) = self {
            if let CowBox::Owned(owned) = inner {
                owned.children.iter_mut().for_each(Self::share);
            }
            inner.share();
        }
    }
}

fn separator<T: Item>(item: &T) -> Separator {
    Separator {
        prefix: item.prefix(),
        name: item.shared_name(),
    }
}

impl<T> Inner<T> {
    /// The index of the child that holds `rank`, and the rank within that child. A rank past the end maps to the last
    /// child. Searches from the nearer end.
    pub(super) fn child_at(&self, mut rank: usize) -> Option<(usize, usize)> {
        let mut children = self.children.iter().enumerate();
        if rank < self.len / 2 {
            return children.find_map(|(place, child)| {
                let Some(left) = rank.checked_sub(child.len()) else {
                    return Some((place, rank));
                };
                rank = left;
                None
            });
        }
        let mut before = self.len;
        children.rev().find_map(|(place, child)| {
            before -= child.len();
            Some((place, rank.checked_sub(before)?))
        })
    }
}

impl<T> Node<T> {
    /// The number of items in the subtree.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Leaf(items) => items.len(),
            Self::Inner(inner) => inner.len,
        }
    }

    /// Whether the node should be merged with a neighbour.
    fn is_small(&self) -> bool {
        match self {
            Self::Leaf(items) => is_small(items.len(), LEAF_MAX),
            Self::Inner(inner) => is_small(inner.children.len(), CHILDREN_MAX),
        }
    }
}

impl<T: Item> Node<T> {
    /// Returns the leaf at the end of `path`, and adds `more` to the counts along the way.
    #[inline]
    pub(super) fn leaf_mut(&mut self, path: &[u8], more: usize) -> Option<&mut Leaf<T>> {
        let (mut node, mut path) = (self, path.iter());
        loop {
            match node {
                Self::Leaf(items) => return Some(items),
                Self::Inner(inner) => {
                    inner.len += more;
                    node = inner.children.get_mut(usize::from(*path.next()?))?;
                }
            }
        }
    }

    /// Returns the last or first leaf, and counts one more item along the way. Returns `None` and changes nothing if
    /// the leaf is full.
    #[inline]
    pub(super) fn end_with_room(&mut self, is_last: bool) -> Option<&mut Leaf<T>> {
        let end = |children: &[Self]| if is_last { children.len() - 1 } else { 0 };
        let mut looked = &*self;
        while let Self::Inner(inner) = looked {
            looked = inner.children.get(end(&inner.children))?;
        }
        if looked.len() == LEAF_MAX {
            return None;
        }
        let mut node = self;
        loop {
            match node {
                Self::Leaf(items) => return Some(items),
                Self::Inner(inner) => {
                    inner.len += 1;
                    let at = end(&inner.children);
                    node = inner.children.get_mut(at)?;
                }
            }
        }
    }

    /// Inserts an item into the full leaf at the end of `path`. If this node splits, returns the separator and the new
    /// right neighbour.
    pub(super) fn split(&mut self, path: &[u8], at: usize, item: T) -> Option<(Separator, Self)> {
        match self {
            Self::Leaf(items) => {
                let right = leaf::split(items, at, item);
                Some((separator(right.front()?), Self::Leaf(right)))
            }
            Self::Inner(inner) => {
                let (child, path) = path.split_first()?;
                let child = usize::from(*child);
                inner.len += 1;
                let (between, right) = inner.children.get_mut(child)?.split(path, at, item)?;
                inner.adopt(child, between, right)
            }
        }
    }

    /// Adds a new root above a root that has split.
    pub(super) fn grow(&mut self, separator: Separator, right: Self) {
        let (left, mut separators) = (std::mem::take(self), Separators::default());
        separators.insert(0, separator);
        *self = Self::Inner(CowBox::new(Inner {
            len: left.len() + right.len(),
            separators,
            children: vec![left, right],
        }));
    }

    pub(super) fn remove(&mut self, mut target: Search<'_>) -> Option<T> {
        match self {
            Self::Leaf(items) => {
                let at = target.find_in_leaf(items).ok()?;
                leaf::take(items, at)
            }
            Self::Inner(inner) => {
                let at = target.enter(&inner.separators);
                let removed = inner.children.get_mut(at)?.remove(target)?;
                inner.shrunk(at);
                Some(removed)
            }
        }
    }

    /// Removes the item at `rank`.
    pub(super) fn remove_at(&mut self, rank: usize) -> Option<T> {
        match self {
            Self::Leaf(items) => leaf::take(items, rank),
            Self::Inner(inner) => {
                let (place, rank) = inner.child_at(rank)?;
                let removed = inner.children.get_mut(place)?.remove_at(rank)?;
                inner.shrunk(place);
                Some(removed)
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

impl<T: Item> Inner<T> {
    /// Inserts the right half of a child that has split. The result is as for [`Node::split`].
    fn adopt(
        &mut self,
        at: usize,
        between: Separator,
        right: Node<T>,
    ) -> Option<(Separator, Node<T>)> {
        self.separators.insert(at, between);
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
        let (between, separators) = self.separators.split(middle - 1);
        let right = Self {
            len: children.iter().map(Node::len).sum(),
            separators,
            children,
        };
        self.len -= right.len;
        Some((between, Node::Inner(CowBox::new(right))))
    }

    /// Updates the count and rebalances, after a child has lost an item.
    fn shrunk(&mut self, at: usize) {
        self.len -= 1;
        if self.children.get(at).is_some_and(Node::is_small) {
            self.join_around(at);
        }
    }

    /// Joins a small child with a neighbour if both fit into one; drops it when it is empty.
    fn join_around(&mut self, at: usize) {
        if self.children.get(at).is_some_and(|child| child.len() == 0) {
            self.children.remove(at);
            if !self.separators.is_empty() {
                self.separators.remove(at.saturating_sub(1));
            }
            return;
        }
        for left in [at.wrapping_sub(1), at] {
            if self.join(left) {
                return;
            }
        }
    }

    /// Joins a child with its right neighbour, if they fit.
    fn join(&mut self, left: usize) -> bool {
        let Some([one, other]) = self.children.get(left..left.wrapping_add(2)) else {
            return false;
        };
        let fits = match (one, other) {
            (Node::Leaf(a), Node::Leaf(b)) => a.len() + b.len() <= LEAF_MAX,
            (Node::Inner(a), Node::Inner(b)) => a.children.len() + b.children.len() <= CHILDREN_MAX,
            _ => false,
        };
        if !fits {
            return false;
        }
        let right = self.children.remove(left + 1);
        let between = self.separators.remove(left);
        match (self.children.get_mut(left), right) {
            (Some(Node::Leaf(items)), Node::Leaf(mut more)) => {
                items.reserve_exact(more.len());
                items.append(&mut more);
            }
            (Some(Node::Inner(inner)), Node::Inner(mut more)) => {
                inner.len += more.len;
                inner
                    .separators
                    .join(between, std::mem::take(&mut more.separators));
                inner.children.append(&mut more.children);
            }
            _ => {}
        }
        true
    }
}
