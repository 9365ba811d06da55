//! The write path: per-worker batches, group commit, and appending to and fsyncing the commit log.

pub(super) mod append;
pub(crate) mod barrier;
pub(in crate::node) mod batch;
pub(in crate::node) mod commit;
pub(crate) mod patches;
pub(crate) mod payload;
pub(super) mod syncer;
mod turns;
