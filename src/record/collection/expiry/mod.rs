//! Expiry of a whole collection and of single hash fields.

pub(super) mod deadline;
pub(super) mod field_index;
pub(super) mod field_ttl;
mod survivors;
