//! Partly loaded collections: which cells are in memory, and which ones a command still needs.

pub(super) mod partial;
pub(super) mod pending;
pub(super) mod ranks;
pub(super) mod reach;
pub(super) mod sampling;
pub(super) mod scores;
