//! Deterministic hashes of partitions and nodes. They give each partition its own pseudorandom
//! order of nodes, which is the same on every machine.
//!
//! These functions are frozen, because different releases must agree on fallbacks. The golden tests
//! check this.

use crate::types::{NodeId, PartitionId};

/// The finalizer of `SplitMix64`. Each input bit flips about half of the output bits.
pub(super) const fn mix(value: u64) -> u64 {
    let z = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// A sort key that shuffles the partitions.
pub(super) const fn of_partition(partition: PartitionId) -> u64 {
    mix(partition.0 as u64)
}

/// A sort key that shuffles the nodes differently for each partition.
pub(super) const fn draw(partition: PartitionId, node: NodeId) -> u64 {
    let node = mix(node.0 as u64 ^ mix((node.0 >> 64) as u64));
    mix(node ^ of_partition(partition))
}

/// `64 - log2(draw)` with 32 fractional bits, and never 0. The logarithm is interpolated linearly
/// between powers of two, so it is at most 0.09 too small.
///
/// This is the score of weighted rendezvous hashing: divided by its weight, a node's score is the
/// lowest with a probability proportional to that weight. It uses integers because floating-point
/// logarithms differ between machines.
pub(super) const fn rendezvous_score(draw: u64) -> u64 {
    let draw = draw | 1;
    let whole = draw.ilog2();
    let fraction = (draw << (63 - whole)) << 1 >> 32;
    (64 << 32) - ((whole as u64) << 32 | fraction)
}
