//! The write quorum of strong keys: a majority of the owners has fsynced the write within its seat's epoch.
//!
//! Any two majorities share an owner, so the next seat finds the write. Fallbacks do not count, and neither does an
//! owner that has lost data.
//!
//! An *epoch* identifies one claim to the seat. An owner that has accepted a later claim says so with a *notice* in its
//! acknowledgement, which ends this node's epoch. So the write counts only if this node still has that epoch.

use super::write::Copies;
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::seat::Epoch;
use crate::replication::data_plane::DataPlane;
use crate::replication::pipeline::Settled;
use crate::types::PartitionId;
use crate::types::planted::{Wrong, inject};

const UNMET: &str = "NOQUORUM W=majority not met; the write may still become visible";

/// A step's writes in one partition, while they wait for their majority.
#[derive(Clone, Debug)]
pub(crate) struct Majority {
    pub(in crate::replication) partition: PartitionId,
    /// The epoch under which this node has written.
    pub(in crate::replication) epoch: Epoch,
    /// The recipients, and the numbers of the write's operations on their links.
    pub(in crate::replication) copies: Copies,
    /// This node's copy is fsynced, or it has no disk.
    pub(in crate::replication) is_durable: bool,
    /// A copy counts only once it is fsynced. The commit record of an ordinary transaction does without.
    pub(in crate::replication) needs_disk: bool,
}

impl Majority {
    /// Settles the write once it has its majority, or can no longer get one.
    pub(in crate::replication) fn advance(
        &self,
        plane: &DataPlane,
        timed_out: bool,
    ) -> Option<Settled> {
        // An acknowledgement with a notice counts only once the newest routing table reflects it (see `acks`).
        let routing = plane.node.routing();
        let is_seat = routing.seats.strong_epoch(self.partition) == Some(self.epoch);
        inject!(Wrong::StrongIgnoresTenure, is_seat = true);
        let own =
            (self.is_durable && plane.node.rebuild_state().may_vote()).then_some(NodeIndex::ME);
        // With `counts_pending`, it asks whether the copies that may still be acknowledged would be enough.
        let is_met = |counts_pending: bool| {
            let others = self.copies.sent.iter().filter(|(to, newest)| {
                let oldest = newest + 1 - u64::from(self.copies.count);
                plane.link_of(*to).is_some_and(|link| {
                    let has_copy = || {
                        link.has_durably(*newest) || !self.needs_disk && link.has(*newest, false)
                    };
                    let may_get_copy = || counts_pending && routing.is_reachable(*to);
                    link.may_vote_for(oldest, *newest) && (has_copy() || may_get_copy())
                })
            });
            routing.is_majority(self.partition, others.map(|(to, _)| *to).chain(own))
        };
        if is_seat && is_met(false) {
            return Some(Settled::Final);
        }
        let is_hopeless = timed_out || !is_seat || !is_met(true);
        is_hopeless.then(|| Settled::Error(UNMET.to_owned()))
    }
}
