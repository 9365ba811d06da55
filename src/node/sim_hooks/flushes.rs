//! Lets a simulated run defer the flushes to the LSM tree, as a large tree does under a light load.

use std::cell::Cell;

thread_local! {
    static ARE_DEFERRED: Cell<bool> = const { Cell::new(false) };
}

/// While this is set, the nodes on this thread flush only on request, or when dirty records reach their limit.
pub(crate) fn set_deferred(are_deferred: bool) {
    ARE_DEFERRED.set(are_deferred);
}

pub(in crate::node) fn are_deferred() -> bool {
    ARE_DEFERRED.get()
}
