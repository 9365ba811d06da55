//! Write quorum: counts the acknowledgements of a write.
//!
//! The copies of a write, and whether they are enough: W of them, and while layouts change W in each.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::node::replication::routing_table::{NodeIndex, Route, Share};
use crate::replication::data_plane::Plane;
use crate::types::planted::{Wrong, is_planted};

/// What a write waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// Copies.
    pub(crate) w: u8,
    /// How many of them are to be fsynced.
    pub(crate) dw: u8,
    /// This node's own is.
    pub(in crate::replication) synced: bool,
}

/// How many copies there are, and how many of them are fsynced.
pub(crate) type Had = (u8, u8);

/// The copies of one partition's part of a write: of so many operations, each of which needs its own W.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Copies {
    /// With this node's own.
    pub(crate) own: bool,
    /// How many operations each node was sent, one after the other.
    pub(in crate::replication) count: u32,
    /// Node and number of the last one there.
    pub(in crate::replication) sent: SmallVec<[(NodeIndex, u64); 3]>,
    /// While layouts change: whose copies count in each of them.
    pub(crate) shares: Option<Arc<[Share]>>,
}

impl Copies {
    /// Those of operations that `route` says where they went; `last`: the number of the last one there.
    pub(crate) fn of(route: &Route, count: u32, mut last: impl FnMut(NodeIndex) -> u64) -> Self {
        let sent = route.targets.iter();
        Self {
            own: true,
            count,
            sent: sent.map(|target| (target.to, last(target.to))).collect(),
            shares: route.shares.clone(),
        }
    }

    /// How many copies there are where quorums are not met; `None`: they are.
    pub(in crate::replication) fn short(&self, plane: &Plane, wanted: Wanted) -> Option<Had> {
        let of = |one: &Self| {
            let again = plane.again.latest(one);
            again.as_ref().unwrap_or(one).short_of_last(plane, wanted)
        };
        let short = of(self);
        if self.count <= 1 || short.is_some() || self.is_sound(plane) {
            return short;
        }
        (1..self.count).filter_map(|n| of(&self.before(n))).min()
    }

    /// Whether the quorums are met without this node's copy.
    pub(in crate::replication) fn is_met_by_others(&self, plane: &Plane, wanted: Wanted) -> bool {
        let others = Self {
            own: false,
            ..self.clone()
        };
        others.short(plane, wanted).is_none()
    }

    /// Has nobody refused any of the operations, nor hidden it? Then whoever has the last one has all.
    fn is_sound(&self, plane: &Plane) -> bool {
        let mut sent = self.sent.iter();
        sent.all(|(to, last)| plane.is_sound(*to, (last + 1 - u64::from(self.count), *last)))
    }

    /// The copies of one operation, so many before the last.
    fn before(&self, n: u32) -> Self {
        let sent = self.sent.iter();
        Self {
            count: 1,
            sent: sent.map(|(to, last)| (*to, last - u64::from(n))).collect(),
            ..self.clone()
        }
    }

    fn short_of_last(&self, plane: &Plane, wanted: Wanted) -> Option<Had> {
        let Some(shares) = &self.shares else {
            return self.short_of(plane, wanted, self.own, |_| true);
        };
        let short = shares.iter().filter_map(|share| {
            let wanted = Wanted {
                w: wanted.w.min(share.n),
                dw: wanted.dw.min(share.n),
                ..wanted
            };
            self.short_of(plane, wanted, self.own && share.own, |to| {
                share.to.contains(&to)
            })
        });
        short.min()
    }

    fn short_of(
        &self,
        plane: &Plane,
        wanted: Wanted,
        own: bool,
        counts: impl Fn(NodeIndex) -> bool,
    ) -> Option<Had> {
        let have = |synced: bool| {
            let others = self.sent.iter().filter(|(to, _)| counts(*to));
            others
                .filter(|(to, number)| plane.has(*to, *number, synced))
                .count() as u8
        };
        let weight = if is_planted(Wrong::OneNodeCountsTwice) {
            2
        } else {
            1
        };
        let acknowledged = u8::from(own) * weight + have(false);
        if wanted.dw == 0 {
            return (acknowledged < wanted.w).then_some((acknowledged, 0));
        }
        let durable = u8::from(own && wanted.synced) + have(true);
        (acknowledged < wanted.w || durable < wanted.dw).then_some((acknowledged, durable))
    }
}
