//! The leaves of an ordered set. Each is a ring: at either end nothing is moved, and in between the
//! shorter half.

use std::collections::VecDeque;

/// Items in their order.
pub(super) type Leaf<T> = VecDeque<T>;

/// Items of a leaf: an insertion moves at most about 1 KiB, which is seldom near.
pub(super) const LEAF_MAX: usize = 32;

/// Puts an item into a leaf that is not full.
#[inline]
pub(super) fn put<T>(items: &mut Leaf<T>, at: usize, item: T) {
    if items.capacity() == items.len() {
        // Small collections are most of all: they grow by half, not twofold.
        items.reserve_exact((items.len() / 2).clamp(1, LEAF_MAX - items.len()));
    }
    if at == items.len() {
        items.push_back(item);
    } else if at == 0 {
        items.push_front(item);
    } else {
        items.insert(at, item);
    }
}

/// Puts an item into a full leaf, which is split first, so that none ever outgrows its room; its new right neighbour.
/// At the ends the leaf is left full: pushes and loads in order fill leaves to the brim.
pub(super) fn split<T>(items: &mut Leaf<T>, at: usize, item: T) -> Leaf<T> {
    const MIDDLE: usize = LEAF_MAX / 2;
    if at == items.len() {
        return begun(item);
    }
    if at == 0 {
        return std::mem::replace(items, begun(item));
    }
    // With all its room: among many leaves it would seldom be near when it has to grow.
    let mut right = Leaf::with_capacity(LEAF_MAX);
    right.extend(items.drain(MIDDLE..));
    match at.checked_sub(MIDDLE) {
        Some(place @ 1..) => put(&mut right, place, item),
        _ => put(items, at, item),
    }
    right
}

/// A leaf at an end of many: it will be full soon.
fn begun<T>(item: T) -> Leaf<T> {
    let mut items = Leaf::with_capacity(LEAF_MAX);
    items.push_back(item);
    items
}

/// Takes out the item of this place.
#[inline]
pub(super) fn take<T>(items: &mut Leaf<T>, at: usize) -> Option<T> {
    let removed = items.remove(at);
    if items.len() * 4 < items.capacity() {
        items.shrink_to(items.len() * 2);
    }
    removed
}
