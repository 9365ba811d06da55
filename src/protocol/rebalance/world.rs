//! Derives the cluster's rebalance state from the progress of its members.
//!
//! It computes the live layouts, the members that a step waits for, and a starting node's progress.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Progress, World};
use crate::membership::LAYOUTS_KEPT;
use crate::ring::{Layout, LayoutId};
use crate::types::NodeId;

/// Whether `node` has not been removed.
pub(super) fn is_present(world: &World<'_>, node: NodeId) -> bool {
    !world.members.is_removed(node)
}

/// What this node has announced. Gossip may not reflect it yet.
#[derive(Clone, Copy)]
pub(super) struct OwnProgress {
    pub(super) me: NodeId,
    pub(super) announced: Option<Progress>,
}

/// The members of `layouts` whose announced progress fails the predicate, except removed ones.
pub(super) fn pending_members(
    world: &World<'_>,
    own: OwnProgress,
    layouts: &[Arc<Layout>],
    it: impl Fn(&Progress) -> bool,
) -> Vec<NodeId> {
    let members = layouts.iter().flat_map(|layout| layout.members());
    let asked: BTreeSet<NodeId> = members.map(|member| member.id).collect();
    let has_announced = |node: &NodeId| {
        let announced = if *node == own.me {
            own.announced.as_ref()
        } else {
            world.progress.get(node)
        };
        announced.is_some_and(&it)
    };
    let asked = asked.into_iter().filter(|node| is_present(world, *node));
    asked.filter(|node| !has_announced(node)).collect()
}

/// Whether all owners of some partition in the newest layout have been removed, while it still has
/// an owner in `read`.
pub(super) fn orphans_partitions(world: &World<'_>, read: LayoutId) -> bool {
    let read = world.layouts.iter().find(|layout| layout.id() == read);
    let (Some(read), Some(newest)) = (read, world.layouts.last()) else {
        return false;
    };
    let is_left = |layout: &Layout, partition| {
        let mut owners = layout.owners(partition);
        owners.any(|owner| is_present(world, owner))
    };
    let members = newest.members().iter().map(|member| member.id);
    let removed = members.filter(|id| !is_present(world, *id));
    let mut theirs = removed.flat_map(|id| newest.partitions_of(id));
    theirs.any(|partition| !is_left(newest, partition) && is_left(read, partition))
}

/// The oldest layout that a member may still read, and all newer ones. `reads` is the number of the layout that this
/// node reads.
pub(super) fn live(world: &World<'_>, me: NodeId, reads: u64) -> Vec<Arc<Layout>> {
    let is_read = |place: usize| {
        let (_, from) = world.layouts.split_at(place);
        let number = from.first().map_or(0, |layout| layout.number());
        let by = |node: NodeId, owns_here: bool| match world.progress.get(&node) {
            _ if node == me => reads <= number,
            Some(announced) => announced.reads.number <= number,
            // Without an announcement, assume that a member reads the first layout that it is in.
            None => owns_here,
        };
        let members = from.iter().enumerate().flat_map(|(later, layout)| {
            let members = layout.members().iter();
            members.map(move |member| (member.id, later == 0))
        });
        let mut members = members.filter(|(node, _)| is_present(world, *node));
        members.any(|(node, owns_here)| by(node, owns_here))
    };
    let places = 0..world.layouts.len();
    let last = world.layouts.len().saturating_sub(1);
    let oldest = places.clone().find(|place| is_read(*place)).unwrap_or(last);
    world.layouts.split_at(oldest).1.to_vec()
}

/// The initial progress of a starting node, or `None` if it cannot take part yet.
pub(super) fn initial_progress(me: NodeId, world: &World<'_>) -> Option<Progress> {
    let newest = world.layouts.last()?;
    if let Some(announced) = world.progress.get(&me) {
        let mut announced = *announced;
        if announced.reads != newest.id() {
            // A change is under way, and this node cannot know whether its disk still has what it had.
            announced.synced = announced.reads;
        }
        return Some(announced);
    }
    let owns = |layout: &Arc<Layout>| layout.member(me).is_some();
    let oldest = world.layouts.first()?;
    match world.layouts.iter().position(owns)? {
        // One of several nodes that bootstrapped together. Later layouts wait for it.
        0 if oldest.number() == 1 && oldest.members().len() > 1 => Some(Progress::at(oldest.id())),
        // This node created the cluster, or its data is from a release that switched layouts
        // immediately.
        0 if newest.number() == 1 || world.layouts.len() >= LAYOUTS_KEPT => {
            Some(Progress::at(newest.id()))
        }
        // Until this node acknowledges, all members read an earlier layout, which it does not know
        // yet.
        0 => None,
        first => {
            let before = world.layouts.get(first - 1)?;
            let of = world.layouts.get(first)?;
            (of.parent() == before.hash()).then(|| Progress::at(before.id()))
        }
    }
}
