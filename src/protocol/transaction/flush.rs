//! The data of FLUSHDB and FLUSHALL as a transaction (`docs/internals/transactions.md#flushes`).
//!
//! Frozen by `tests/fixtures/intent_v3.hex`.

use crate::types::{Actor, Database, Hlc};
use crate::version::wire::codec::wire_struct;

/// What a committed flush does: it raises the markers of these databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flush {
    pub databases: Vec<Database>,
    pub marker: Vec<(Actor, Hlc)>,
}

wire_struct!(Flush { databases, marker });

/// One member's upper bounds on the writes that it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The member's own clock, and a time for each peer's current incarnation, as in `Fixed::named`.
    pub named: Vec<(Actor, Hlc)>,
    /// All other actors that it knows, with its own clock.
    pub others: Vec<(Actor, Hlc)>,
    /// A bound on all that it received before its last start.
    pub began: Hlc,
}

wire_struct!(Bounds {
    named,
    others,
    began
});
