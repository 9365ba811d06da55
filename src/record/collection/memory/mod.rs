//! The representation of a collection in memory: its elements, their containers and derived totals.

pub(super) mod accounting;
pub(super) mod digest;
pub(super) mod element;
pub(super) mod form;
pub(super) mod order;
pub(super) mod packed;
pub(super) mod part;
pub(super) mod singleton;
pub(super) mod value;
