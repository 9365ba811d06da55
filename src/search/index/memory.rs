//! The count of an index's memory. Each structure adds what it allocates, and subtracts the same when it frees that.

use crate::datatypes::brief::Brief;

#[derive(Debug, Default)]
pub(super) struct Memory(usize);

impl Memory {
    pub(super) fn bytes(&self) -> usize {
        self.0
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.0 += bytes;
    }

    pub(super) fn subtract(&mut self, bytes: usize) {
        self.0 = self
            .0
            .checked_sub(bytes)
            .expect("only counted bytes are freed");
    }

    /// Counts how a change grows or shrinks a vector's buffer.
    pub(super) fn change<T>(&mut self, vector: &mut Vec<T>, change: impl FnOnce(&mut Vec<T>)) {
        self.subtract(allocation_bytes(vector.capacity() * size_of::<T>()));
        change(vector);
        self.add(allocation_bytes(vector.capacity() * size_of::<T>()));
    }
}

/// Rounds up to a size class of jemalloc: multiples of 16, and then four classes for each doubling.
pub(super) fn allocation_bytes(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(16))
}

/// An allocation behind an `Arc`, which has two counts before the value.
pub(super) fn shared_bytes(bytes: usize) -> usize {
    allocation_bytes(bytes + 2 * size_of::<usize>())
}

/// Clones of a string share this, so only one of them may count it.
pub(super) fn text_bytes(text: &Brief) -> usize {
    allocation_bytes(text.apart_bytes())
}

/// A B-tree does not show its nodes. They are between half and two thirds full, depending on the order of the keys.
pub(super) const fn tree_entry_bytes<T>() -> usize {
    size_of::<T>() * 15 / 8
}
