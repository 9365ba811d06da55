//! The leaves of an ordered set. Each is a ring buffer, so a change at either end moves no items, and any other moves
//! the shorter side.

use std::collections::VecDeque;

/// Sorted items.
pub(super) type Leaf<T> = VecDeque<T>;

/// The capacity of a leaf. An insertion moves at most about 1 KiB, which is seldom in the CPU cache.
pub(super) const LEAF_MAX: usize = 32;

/// Puts an item into a leaf that is not full.
#[inline]
pub(super) fn put<T>(items: &mut Leaf<T>, at: usize, item: T) {
    if items.capacity() == items.len() {
        // Most collections are small, so grow by half instead of doubling.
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

/// Splits a full leaf and then inserts an item, so that no leaf exceeds its capacity. Returns the new right neighbour.
/// An insertion at either end keeps the old items together, so pushes and sorted loads produce full leaves.
pub(super) fn split<T>(items: &mut Leaf<T>, at: usize, item: T) -> Leaf<T> {
    const MIDDLE: usize = LEAF_MAX / 2;
    if at == items.len() {
        return new_end_leaf(item);
    }
    if at == 0 {
        return std::mem::replace(items, new_end_leaf(item));
    }
    // Allocate the full capacity now. In a large tree, the leaf would seldom be cached when it had to grow.
    let mut right = Leaf::with_capacity(LEAF_MAX);
    right.extend(items.drain(MIDDLE..));
    match at.checked_sub(MIDDLE) {
        Some(place @ 1..) => put(&mut right, place, item),
        _ => put(items, at, item),
    }
    right
}

/// Starts a leaf with full capacity, since further pushes will probably fill it.
fn new_end_leaf<T>(item: T) -> Leaf<T> {
    let mut items = Leaf::with_capacity(LEAF_MAX);
    items.push_back(item);
    items
}

/// Removes the item at index `at`.
#[inline]
pub(super) fn take<T>(items: &mut Leaf<T>, at: usize) -> Option<T> {
    let removed = items.remove(at);
    if items.len() * 4 < items.capacity() {
        items.shrink_to(items.len() * 2);
    }
    removed
}
