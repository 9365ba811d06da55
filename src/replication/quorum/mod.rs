//! Quorum counting for reads and writes.
//!
//! - `read`: the read quorum.
//! - `read_batch`: the read quorum of a whole pipeline.
//! - `witness`: the read quorum of a node without a copy.
//! - `write`, `acks`: count acknowledgements.
//! - `hedge`, `p99`: hedged reads.
//! - `read_before_write`: the quorum read when there is no seat.
//! - `majority`, `votes`: the write and read quorums of strong keys.
//! - `restamp`: waits for a restamped write.

pub(crate) mod acks;
pub(crate) mod hedge;
pub(crate) mod majority;
pub(crate) mod p99;
pub(crate) mod read;
pub(crate) mod read_batch;
pub(crate) mod read_before_write;
pub(crate) mod restamp;
pub(crate) mod votes;
pub(crate) mod witness;
pub(crate) mod write;
