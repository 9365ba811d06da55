//! Write quorum: counts the acknowledgements of a write.
//!
//! A write needs W copies. During a layout change, it needs W in each live layout.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::node::replication::routing_table::{NodeIndex, Route, Share};
use crate::replication::data_plane::DataPlane;
use crate::replication::pipeline::Settled;
use crate::types::planted::{Wrong, inject};

/// What a write waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The number of copies required.
    pub(crate) w: u8,
    /// How many of them are to be fsynced.
    pub(crate) dw: u8,
    /// This node's copy is fsynced.
    pub(in crate::replication) synced: bool,
}

/// How many copies there are, and how many of them are fsynced.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyCounts {
    pub(crate) acked: u8,
    pub(crate) fsynced: u8,
}

/// The copies of a command's operations in one partition. Each operation needs its own W.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Copies {
    /// This node's copy counts.
    pub(crate) own: bool,
    /// The number of consecutive operations sent to each node.
    pub(in crate::replication) count: u32,
    /// Each recipient, and the number of the last operation on its link.
    pub(in crate::replication) sent: SmallVec<[(NodeIndex, u64); 3]>,
    /// The nodes whose copies count in each layout. `None`: there is one layout, and all copies count.
    pub(crate) shares: Option<Arc<[Share]>>,
}

impl Copies {
    /// Tracks `count` operations sent along `route`. `last` returns the last operation number for a node.
    pub(crate) fn sent_along(
        route: &Route,
        count: u32,
        mut last: impl FnMut(NodeIndex) -> u64,
    ) -> Self {
        let sent = route.targets.iter();
        // Invariant 8: each copy is on a node of its own.
        let copies_on = |to| sent.clone().filter(|it| it.to == to).count();
        debug_assert!(
            copies_on(NodeIndex::ME) == 0 && sent.clone().all(|it| copies_on(it.to) == 1)
        );
        Self {
            own: true,
            count,
            sent: sent.map(|target| (target.to, last(target.to))).collect(),
            shares: route.shares.clone(),
        }
    }

    /// Returns the copy counts if a quorum is not met, or `None` if all are met.
    pub(in crate::replication) fn short(
        &self,
        plane: &DataPlane,
        wanted: Wanted,
    ) -> Option<CopyCounts> {
        let shortfall = |copies: &Self| {
            let restamped = plane.restamps.latest(copies);
            restamped
                .as_ref()
                .unwrap_or(copies)
                .short_of_last(plane, wanted)
        };
        let short = shortfall(self);
        if self.count <= 1 || short.is_some() || self.all_count(plane) {
            return short;
        }
        (1..self.count)
            .filter_map(|n| shortfall(&self.before(n)))
            .min()
    }

    /// Whether the quorums are met without this node's copy.
    pub(in crate::replication) fn is_met_by_others(
        &self,
        plane: &DataPlane,
        wanted: Wanted,
    ) -> bool {
        let others = Self {
            own: false,
            ..self.clone()
        };
        others.short(plane, wanted).is_none()
    }

    /// Whether no operation was refused, shadowed or abandoned. If so, a node that has the last one has them all.
    fn all_count(&self, plane: &DataPlane) -> bool {
        let mut sent = self.sent.iter();
        sent.all(|(to, last)| plane.all_count(*to, last + 1 - u64::from(self.count), *last))
    }

    /// The copies of the single operation `n` before the last.
    fn before(&self, n: u32) -> Self {
        let sent = self.sent.iter();
        Self {
            count: 1,
            sent: sent.map(|(to, last)| (*to, last - u64::from(n))).collect(),
            ..self.clone()
        }
    }

    /// Like `short`, for the last operation only. Checks each live layout.
    fn short_of_last(&self, plane: &DataPlane, wanted: Wanted) -> Option<CopyCounts> {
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

    /// Checks the quorum of one layout. `own` and `counts` say whether this node and each peer count in it.
    fn short_of(
        &self,
        plane: &DataPlane,
        wanted: Wanted,
        own: bool,
        counts: impl Fn(NodeIndex) -> bool,
    ) -> Option<CopyCounts> {
        let have = |synced: bool| {
            let others = self.sent.iter().filter(|(to, _)| counts(*to));
            others
                .filter(|(to, number)| plane.has(*to, *number, synced))
                .count() as u8
        };
        let acked = u8::from(own) + have(false);
        inject!(Wrong::OneNodeCountsTwice, acked = acked + u8::from(own));
        let fsynced = match wanted.dw {
            0 => 0,
            _ => u8::from(own && wanted.synced) + have(true),
        };
        (acked < wanted.w || fsynced < wanted.dw).then_some(CopyCounts { acked, fsynced })
    }
}

/// Settles a write once W distinct nodes have each operation and DW have fsynced it, or when the time is up (`last`).
pub(crate) fn written(
    plane: &mut DataPlane,
    copies: &[Copies],
    wanted: Wanted,
    last: bool,
) -> Option<Settled> {
    let had = copies
        .iter()
        .filter_map(|copies| copies.short(plane, wanted));
    let Some(CopyCounts { acked, fsynced }) = had.min() else {
        return Some(Settled::Stands);
    };
    if !last {
        return None;
    }
    for one in copies {
        plane.restamps.give_up(one);
    }
    let Wanted { w, dw, .. } = wanted;
    let unmet = if acked < w {
        format!("W={w} not met (acked {acked})")
    } else {
        format!("DW={dw} not met (fsynced {fsynced})")
    };
    Some(Settled::Error(format!(
        "NOQUORUM {unmet}; the write may still become visible"
    )))
}
