//! Quorum counting for reads and writes.
//!
//! - `check`: whether W is met.
//! - `read`: the read quorum.
//! - `write`, `acks`: count acknowledgements.
//! - `hedge`, `p99`: hedged reads.
//! - `read_before_write`: the quorum read when there is no seat.
//! - `restamp`: waits for a restamped write.

pub(crate) mod acks;
pub(crate) mod check;
pub(crate) mod hedge;
pub(crate) mod p99;
pub(crate) mod read;
pub(crate) mod read_before_write;
pub(crate) mod restamp;
pub(crate) mod write;
