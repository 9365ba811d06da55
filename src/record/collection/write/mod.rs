//! Changes to a collection, and the tracking of changed cells for the next flush.

pub(super) mod change;
pub(super) mod counter;
pub(super) mod delete;
pub(super) mod dirty;
pub(super) mod fill;
pub(super) mod incremental_delete;
pub(super) mod list;
