//! Compares a collection with the copy on another replica, and merges changes from it.

pub(super) mod filling;
pub(super) mod merge;
pub(super) mod puts;
pub(super) mod range;
pub(super) mod trim;
