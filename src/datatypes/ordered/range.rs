//! Double-ended iteration over an ordered set.

use super::Packing;
use super::leaf::{Items, Slot};
use super::node::Node;
use super::search::Spot;

/// Items of a range of ranks. Each end descends from the root once for each leaf.
#[derive(Clone, Debug)]
pub struct Range<'a, P: Packing> {
    root: Option<&'a Node<P>>,
    /// What is left of the leaf at each end. The two may overlap.
    front: Option<Items<'a, P>>,
    back: Option<Items<'a, P>>,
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

    /// Goes to the leaf of the next item, and takes that.
    #[inline(never)]
    fn turn_front(&mut self) -> Option<P::Item<'a>> {
        let (spot, leaf) = Spot::of_rank(self.root?, self.from - 1)?;
        self.front
            .insert(leaf.items(spot.slot(), leaf.end())?)
            .next()
    }

    #[inline(never)]
    fn turn_back(&mut self) -> Option<P::Item<'a>> {
        let (spot, leaf) = Spot::of_rank(self.root?, self.to)?;
        let items = leaf.items(Slot::default(), leaf.after(spot.slot())?)?;
        self.back.insert(items).next_back()
    }
}

impl<'a, P: Packing> Iterator for Range<'a, P> {
    type Item = P::Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.from == self.to {
            return None;
        }
        self.from += 1;
        let next = self.front.as_mut().and_then(Items::next);
        next.or_else(|| self.turn_front())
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
        let next = self.back.as_mut().and_then(Items::next_back);
        next.or_else(|| self.turn_back())
    }
}

impl<P: Packing> ExactSizeIterator for Range<'_, P> {}
