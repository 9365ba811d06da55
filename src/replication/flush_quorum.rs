//! The quorum of FLUSHDB and FLUSHALL. A flush writes every key, so it needs the strictest quorum of any key, in every
//! partition.

use crate::node::replication::routing_table::{NodeIndex, RoutingTable};
use crate::node::{Policies, Policy};
use crate::protocol::transaction::message::NO_MAJORITY;
use crate::session::{Quorum, Reads};
use crate::types::PartitionId;

const NO_LAYOUT: &str = "TRYAGAIN this node does not know all members yet; nothing was written";

/// What a flush needs in each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FlushQuorum {
    pub(crate) r: u8,
    pub(crate) w: u8,
    pub(crate) dw: u8,
    /// It also needs a majority of the owners.
    pub(crate) is_strong: bool,
}

impl FlushQuorum {
    /// The quorums that the client has `asked` for, or else the greatest of all keys.
    pub(crate) fn of(routing: &RoutingTable, policies: &Policies, asked: Quorum) -> Self {
        let all = policies.iter().map(|(_, it)| *it);
        let of_key = |policy: Policy| {
            // A strong key needs a majority instead of the cluster's quorums.
            let (r, w) = if policy.strong {
                (1, 1)
            } else {
                (routing.r, routing.w)
            };
            let is_available = asked.reads.or(policy.reads) == Some(Reads::Available);
            let r = asked.r.or(policy.r).unwrap_or(r).min(routing.n);
            Self {
                r: if is_available { 0 } else { r },
                w: asked.w.or(policy.w).unwrap_or(w).min(routing.widest),
                dw: asked.dw.or(policy.dw).unwrap_or(routing.dw),
                is_strong: policy.strong,
            }
        };
        all.map(of_key)
            .fold(of_key(policies.of(b"")), |one, other| Self {
                r: one.r.max(other.r),
                w: one.w.max(other.w),
                dw: one.dw.max(other.dw),
                is_strong: one.is_strong || other.is_strong,
            })
    }

    /// Checks that these nodes are enough. The error is the client's reply.
    pub(crate) fn check(self, routing: &RoutingTable, nodes: &[NodeIndex]) -> Result<(), String> {
        if !routing.has_layout() {
            return Err(NO_LAYOUT.to_owned());
        }
        let unmet = |name: &str, needed: u8, reached: usize| {
            format!(
                "CLUSTERDOWN {name}={needed} cannot be met (reachable {reached}); nothing was written"
            )
        };
        for (id, route) in (0..).map(PartitionId).zip(routing.routes.iter()) {
            if self.is_strong && !routing.is_majority(id, nodes.iter().copied()) {
                return Err(NO_MAJORITY.to_owned());
            }
            let copies = route
                .short_of(self.w)
                .map(|(_, it)| usize::from(it).min(nodes.len()))
                .or((nodes.len() < self.w.into()).then_some(nodes.len()));
            if let Some(copies) = copies {
                return Err(unmet("W", self.w, copies));
            }
            let owners = route.owners.iter().filter(|it| nodes.contains(it)).count();
            if owners < self.r.into() {
                return Err(unmet("R", self.r, owners));
            }
        }
        Ok(())
    }
}
