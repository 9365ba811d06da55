//! Chooses the next node for a write that a peer refused.
//!
//! Whom a write goes to once the node that was taken for its seat has refused it: another owner, which passes it
//! on if it knows better. Who owns nothing of a partition hears of no claim to it; and where two owners do not
//! hear each other, the seat is not always the first that everybody else can reach.

use std::collections::BTreeMap;

use crate::node::replication::routing_table::NodeIndex;
use crate::replication::data_plane::Plane;
use crate::types::PartitionId;

/// For so many microseconds others are asked: as long as an owner that has yielded names a seat that it does not
/// reach itself.
const ELSEWHERE_US: u64 = 1_000_000;

/// Partitions whose seat has refused a write: how often, and until when that counts.
#[derive(Debug, Default)]
pub(crate) struct Refusals(BTreeMap<PartitionId, (usize, u64)>);

impl Plane {
    /// Whoever was taken for the seat has refused to run a write.
    pub(in crate::replication) fn refused_by_seat(&mut self, partition: PartitionId) {
        let now_us = self.node.mono_us();
        self.refusals.0.retain(|_, (_, until)| *until > now_us);
        let entry = self.refusals.0.entry(partition);
        let (times, until) = entry.or_insert((0, now_us + ELSEWHERE_US));
        *times += 1;
        *until = (*until).max(now_us + ELSEWHERE_US / 2);
    }

    /// Whom a write goes to: the seat, as far as this node knows, or its owners in turn once that has refused. Not
    /// one that is drained, which coordinates nothing and may be about to stop with the write on its way, nor one that
    /// warms up or is impaired, which may take longer than the write has.
    pub(in crate::replication) fn coordinator(&self, partition: PartitionId) -> Option<NodeIndex> {
        let route = self.view.route(partition);
        let refusals = self.refusals.0.get(&partition);
        let times = refusals.filter(|(_, until)| *until > self.pass_us);
        let Some((times, _)) = times.filter(|_| route.seat != Some(NodeIndex::ME)) else {
            return route.seat;
        };
        let rests = |owner| {
            self.view
                .node(owner)
                .is_none_or(|known| known.read_rank().0)
        };
        let asked = |owner: &&NodeIndex| {
            let other = **owner != NodeIndex::ME && Some(**owner) != route.seat;
            other && self.is_up(**owner) && !rests(**owner)
        };
        let others = route.owners.iter().filter(asked).copied();
        let mut all = route.seat.into_iter().chain(others);
        let count = all.clone().count();
        all.nth(times % count.max(1))
    }
}
