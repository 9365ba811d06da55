//! The data of FLUSHDB and FLUSHALL as a transaction (`docs/internals/flushes.md`).
//!
//! Frozen by `tests/fixtures/intent_v3.hex`.

use super::codec::wire_struct;
use crate::types::{Actor, Database, Hlc};

/// What a committed flush does: it raises the markers of these databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flush {
    pub(crate) databases: Vec<Database>,
    pub(crate) marker: Vec<(Actor, Hlc)>,
}

wire_struct!(Flush { databases, marker });

/// One member's upper bounds on the writes that it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The member's own clock, and the last time received from each peer's current incarnation.
    pub(crate) named: Vec<(Actor, Hlc)>,
    /// All other actors that it knows, with its own clock.
    pub(crate) others: Vec<(Actor, Hlc)>,
    /// A bound on all that it received before its last start.
    pub(crate) began: Hlc,
}

wire_struct!(Bounds {
    named,
    others,
    began
});
