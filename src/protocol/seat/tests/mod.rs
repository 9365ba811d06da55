//! Tests of seats: exact effect lists, the codec, and a cluster model with faults and injected
//! bugs.

mod codec;
mod lists;
mod model;
mod progress;
mod rank;
mod scenarios;
mod sim;

use crate::types::NodeId;

/// A bug injected into the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Correct.
    None,
    /// Yields to a claim, but keeps serving.
    ServeAfterYield,
    /// Starts with no promise, and so may break the promises made before the restart.
    TrustAfterRestart,
    /// Assumes that an owner that yields again has promised no other node in between.
    ReuseOutdatedSync,
}

fn node(id: u8) -> NodeId {
    NodeId(u128::from(id))
}

/// A table whose partition `p` is owned by nodes p + 1, p + 2, ... of `nodes`, `n` of them.
fn table(partitions: u16, nodes: u8, n: u8) -> Vec<Vec<NodeId>> {
    let owners = |p: u16| {
        let places = (0..n).map(move |i| (p as u8 % nodes + i) % nodes + 1);
        places.map(node).collect()
    };
    (0..partitions).map(owners).collect()
}
