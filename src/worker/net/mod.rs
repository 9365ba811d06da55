//! Socket utilities for peer links.
//!
//! - `dead`: finds the connections whose bytes stay unacknowledged.
//! - `fault_injection`: breaks links for `RING CUT`.
//! - `path`: dials a peer directly or through a relay.
//! - `rare`: polls a future only when it is woken.
//! - `reconnect`: the reconnect policy.
//! - `shared_writer`: a writer that several tasks share.

pub(crate) mod dead;
pub(crate) mod fault_injection;
pub(crate) mod path;
pub(crate) mod rare;
pub(crate) mod reconnect;
pub(crate) mod shared_writer;
