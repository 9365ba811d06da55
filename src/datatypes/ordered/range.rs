//! Double-ended iteration over an ordered set.

use super::Packing;
use super::leaf::{Leaf, Slot};
use super::node::Node;
use super::search::Spot;

/// Items of a range of ranks. Each end descends from the root once for each leaf.
#[derive(Clone, Debug)]
pub struct Range<'a, P: Packing> {
    root: Option<&'a Node<P>>,
    /// The slot before the next item.
    front: Option<(&'a Leaf<P>, Slot)>,
    /// The slot behind the last item.
    back: Option<(&'a Leaf<P>, Slot)>,
    from: usize,
    to: usize,
}

impl<P: Packing> Default for Range<'_, P> {
    fn default() -> Self {
        Self {
            root: None,
            front: None,
            back: None,
            from: 0,
            to: 0,
        }
    }
}

impl<'a, P: Packing> Range<'a, P> {
    pub(super) fn new(root: &'a Node<P>, from: usize, to: usize) -> Self {
        Self {
            root: Some(root),
            from,
            to: to.max(from),
            ..Self::default()
        }
    }

    #[inline(never)]
    fn seek(&self, rank: usize) -> Option<(&'a Leaf<P>, Slot)> {
        let (spot, leaf) = Spot::of_rank(self.root?, rank)?;
        Some((leaf, spot.slot()))
    }
}

impl<'a, P: Packing> Iterator for Range<'a, P> {
    type Item = P::Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.from == self.to {
            return None;
        }
        let here = self.front.filter(|(leaf, slot)| slot.index < leaf.len());
        let (leaf, slot) = here.or_else(|| self.seek(self.from))?;
        (self.front, self.from) = (Some((leaf, leaf.after(slot)?)), self.from + 1);
        leaf.get(slot)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.to - self.from, Some(self.to - self.from))
    }
}

impl<P: Packing> DoubleEndedIterator for Range<'_, P> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.from == self.to {
            return None;
        }
        self.to -= 1;
        let here = (self.back).and_then(|(leaf, slot)| Some((leaf, leaf.before(slot)?)));
        let (leaf, slot) = here.or_else(|| self.seek(self.to))?;
        self.back = Some((leaf, slot));
        leaf.get(slot)
    }
}

impl<P: Packing> ExactSizeIterator for Range<'_, P> {}
