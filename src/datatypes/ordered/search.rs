//! Finds where an item is or belongs. Most prefixes are uniformly distributed hashes, so a prefix predicts its position
//! in a leaf. The search thus waits for memory once per leaf, where a binary search would wait five times.

use super::Packing;
use super::leaf::{Leaf, Slot, WHOLE};
use super::node::Node;
use super::separators::Separators;

/// The child index at each level, from the root down. A tree gains a level only when its root is full, so it takes
/// billions of leaves to exceed this.
type Path = [u8; 8];

const SHALLOW: &str = "a path has room for each level";

/// The position of an item, or where to insert it.
#[derive(Debug)]
pub struct Spot {
    pub(super) path: Path,
    /// `Ok` if the item exists, and `Err` for an insertion point.
    pub(super) at: Result<Slot, Slot>,
    /// An item inserted here precedes or follows all others.
    pub(super) is_edge: bool,
}

impl Spot {
    /// The spot of the item at `rank`, and its leaf.
    #[inline]
    pub(super) fn of_rank<P: Packing>(root: &Node<P>, rank: usize) -> Option<(Self, &Leaf<P>)> {
        (rank < root.len()).then(|| Self::before_rank(root, rank))
    }

    /// The insertion point behind all items, or before them.
    #[inline]
    pub(super) fn beyond<P: Packing>(root: &Node<P>, is_last: bool) -> Self {
        let (spot, _) = Self::before_rank(root, if is_last { root.len() } else { 0 });
        Self {
            at: Err(spot.slot()),
            is_edge: true,
            ..spot
        }
    }

    #[inline]
    fn before_rank<P: Packing>(mut node: &Node<P>, mut rank: usize) -> (Self, &Leaf<P>) {
        let mut path = Path::default();
        let mut steps = path.iter_mut();
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let (at, is_edge) = (Ok(leaf.slot(rank)), false);
                    return (Self { path, at, is_edge }, leaf);
                }
                Node::Inner(inner) => {
                    let (at, left) = inner.child_at(rank);
                    *steps.next().expect(SHALLOW) = at as u8;
                    (node, rank) = (inner.child(at), left);
                }
            }
        }
    }

    #[inline]
    pub(super) fn slot(&self) -> Slot {
        let (Ok(slot) | Err(slot)) = self.at;
        slot
    }
}

/// A search target, with the prefix bounds of the subtree being searched. The first and the last subtree lack one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search<'n> {
    pub(super) prefix: u64,
    name: &'n [u8],
    from: Option<u64>,
    to: Option<u64>,
}

impl<'n> Search<'n> {
    /// Starts a search of an entire set.
    #[inline]
    pub(super) fn new(prefix: u64, name: &'n [u8]) -> Self {
        Self {
            prefix,
            name,
            from: None,
            to: None,
        }
    }

    /// Finds the target's position in the subtree of `node`, and its leaf.
    pub(super) fn spot<P: Packing>(mut self, mut node: &Node<P>) -> (Spot, &Leaf<P>) {
        let mut path = Path::default();
        let mut steps = path.iter_mut();
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let share = self.share(leaf);
                    leaf.fetch_near(share);
                    let at = leaf.search(share, |item| {
                        let by_name = || (*P::name(item)).cmp(self.name);
                        P::prefix(item).cmp(&self.prefix).then_with(by_name)
                    });
                    let is_edge = at.is_err_and(|slot| {
                        slot.index == 0 && self.from.is_none()
                            || slot.index == leaf.len() && self.to.is_none()
                    });
                    return (Spot { path, at, is_edge }, leaf);
                }
                Node::Inner(inner) => {
                    let at = inner.separators.up_to(self.prefix, self.name);
                    self.enter(&inner.separators, at);
                    *steps.next().expect(SHALLOW) = at as u8;
                    node = inner.child(at);
                }
            }
        }
    }

    /// Narrows the bounds to the child with this index.
    #[inline]
    pub(super) fn enter(&mut self, separators: &Separators, at: usize) {
        self.from = separators.prefix(at.wrapping_sub(1)).or(self.from);
        self.to = separators.prefix(at).or(self.to);
    }

    /// Predicts the target's position in its leaf, as a fraction of [`WHOLE`], by linear interpolation.
    #[inline]
    pub(super) fn share<P: Packing>(&self, leaf: &Leaf<P>) -> usize {
        let at = |slot| leaf.get(slot).map(P::prefix);
        let from = self.from.or_else(|| at(Slot::default())).unwrap_or(0);
        let to = self
            .to
            .or_else(|| at(leaf.before(leaf.end())?))
            .unwrap_or(0);
        // Pushes and new entries end up here.
        if self.prefix >= to && to > from {
            return WHOLE - 1;
        }
        let width = to.saturating_sub(from);
        let before = self.prefix.saturating_sub(from).min(width);
        let shift = 32_u32.saturating_sub(width.leading_zeros());
        ((before >> shift) * WHOLE as u64 / ((width >> shift) + 1)) as usize
    }
}
