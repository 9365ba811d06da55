//! Rebalance driver: commits layouts and carries out layout changes.
//!
//! Feeds gossip and worker events to the state machine in `protocol::rebalance`, and executes its effects in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::Control;
use crate::membership::{
    Capability, Change, GossipedLayout, Input as GossipInput, MemberEntry, Members, State, Status,
};
use crate::node::Node;
use crate::node::control::turns;
use crate::protocol::partition_sync::Purpose;
use crate::protocol::rebalance::{
    Effect, Input, PROGRESS_PREFIX, Progress, Transition, World, fact_name, node_of,
};
use crate::protocol::turn::{Step, TurnVerdict};
use crate::ring::{Capacity, Layout, LayoutId, Member, decode, encode};
use crate::types::{ColdCollect as _, Hlc, MonoMs, NodeId};
use crate::worker::inbox::WorkerMessage;

/// A node that has left the layout runs this much longer, and until its hints are delivered. Gossip needs a round or
/// two to reach everyone.
const LEAVE_MS: u64 = 2_000;

/// What this node knows of layouts, and its part in a change of them.
pub(super) struct LayoutDriver {
    node: Arc<Node>,
    transition: Transition,
    /// The layouts in the gossip state, by number.
    kept: Vec<Arc<Layout>>,
    progress: BTreeMap<NodeId, Progress>,
    /// The layouts or the members' progress may have changed since the last refresh.
    is_stale: bool,
    /// When this node will leave, after handing over all its data.
    leaves_at: Option<MonoMs>,
}

impl LayoutDriver {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self {
            transition: Transition::new(node.id),
            kept: Vec::new(),
            progress: BTreeMap::new(),
            is_stale: true,
            leaves_at: None,
            node,
        }
    }

    /// The layout that reads use, or `None` if this node knows no usable one yet.
    pub(super) fn reads(&self) -> Option<&Arc<Layout>> {
        self.transition.reads()
    }

    /// The newest committed layout, whether or not it is in effect.
    pub(super) fn newest(&self) -> Option<&Arc<Layout>> {
        self.kept.last()
    }

    /// The layouts that writes go to.
    pub(super) fn live(&self) -> &[Arc<Layout>] {
        self.transition.live()
    }

    /// See [`Transition::least`].
    pub(super) fn least(&self) -> u64 {
        self.transition.least()
    }

    /// Is the cluster on its way to another layout? See [`Transition::is_changing`].
    pub(super) fn is_changing(&self) -> bool {
        self.transition.is_changing()
    }

    /// The members of the newest layout.
    pub(super) fn placed(&self) -> BTreeSet<NodeId> {
        let newest = self.kept.last().into_iter();
        let members = newest.flat_map(|layout| layout.members());
        members.map(|member| member.id).collect()
    }

    /// Reloads the layouts and the members' progress from the gossip state, and returns true, if they are stale.
    fn refresh(&mut self, state: &State) -> bool {
        if !std::mem::take(&mut self.is_stale) {
            return false;
        }
        let partitions = self.node.keyspace.partition_count();
        let known = std::mem::take(&mut self.kept);
        let decoded = state
            .layouts()
            .iter()
            .filter_map(|layout| match decode(&layout.bytes) {
                Ok(decoded) if let Some(same) = known.iter().find(|it| it.id() == decoded.id()) => {
                    Some(Arc::clone(same))
                }
                Ok(decoded) if decoded.partitions() == partitions => {
                    let (number, members) = (decoded.number(), decoded.members().len());
                    tracing::info!(number, members, "a layout was committed");
                    Some(Arc::new(decoded))
                }
                Ok(_) => {
                    tracing::error!("ignoring a layout with a different number of partitions");
                    None
                }
                Err(error) => {
                    tracing::error!(%error, "failed to decode a layout");
                    None
                }
            });
        self.kept = decoded.collect();
        let announced = state.facts().with_prefix(PROGRESS_PREFIX);
        let announced =
            announced.filter_map(|(name, value)| Some((node_of(name)?, Progress::decode(value)?)));
        self.progress = announced.cold_collect();
        true
    }

    /// Makes the next `Control::refresh_layouts` step the state machine.
    pub(super) fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// Steps the state machine, publishes its report, and returns its effects.
    fn step(
        &mut self,
        input: Input,
        members: &Members,
        up: &BTreeSet<NodeId>,
        w: u8,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let world = World {
            layouts: &self.kept,
            members,
            progress: &self.progress,
            up,
            w,
        };
        self.transition.step(&world, input, &mut effects);
        let report = self.transition.report(&world);
        self.node.transfers.set_report(report, self.node.mono_ms());
        effects
    }

    /// The layout that rolls back to `read`. Each of its members commits the same result. Non-members do not, because
    /// they may have missed later layouts.
    fn rolled_back(&self, read: LayoutId) -> Option<Layout> {
        let (me, kept) = (self.node.id, &self.kept);
        let read = kept.iter().find(|layout| layout.id() == read);
        let read = read.filter(|layout| layout.member(me).is_some());
        let (read, newest) = (read?, kept.last()?);
        let (number, next) = (newest.number(), read.again(newest));
        tracing::warn!(
            number,
            "all new owners of some partitions are lost; rolling the layout change back"
        );
        Some(next)
    }

    /// Whether this node may leave: it has handed over its data, gossip has had time to spread that, and no hints
    /// or missed keys remain. It stays while all new owners are unreachable.
    fn poll_leave(&mut self, members: &Members, up: &BTreeSet<NodeId>, now: MonoMs) -> bool {
        let me = self.node.id;
        let own = members.get(me);
        let newest = self.newest();
        let is_done = own.is_some_and(|own| own.status == Status::Leaving)
            && newest.is_some_and(|newest| newest.member(me).is_none())
            && !self.is_changing()
            && self.placed().iter().any(|id| up.contains(id));
        if !is_done {
            self.leaves_at = None;
            return false;
        }
        let at = *self.leaves_at.get_or_insert(MonoMs(now.0 + LEAVE_MS));
        if now < at {
            return false;
        }
        let kept = self.node.keyspace.handoff.kept();
        let owes = kept
            .values()
            .any(|kept| kept.hints > 0 || kept.missed_keys > 0 || kept.missed_partitions > 0);
        if owes {
            self.leaves_at = Some(MonoMs(now.0 + LEAVE_MS));
        }
        !owes
    }

    /// Whether one node could hold all seats.
    pub(super) fn can_gather(&self) -> bool {
        let [layout] = self.live() else {
            return false;
        };
        (2..=layout.replicas()).contains(&layout.members().len())
    }

    #[cfg(test)]
    pub(super) fn leaves_at(&self) -> Option<MonoMs> {
        self.leaves_at
    }
}

impl Control {
    /// Steps the rebalance state machine if its inputs have changed.
    pub(super) fn refresh_layouts(&mut self) {
        while self.layouts.refresh(self.gossip.state()) {
            self.step_rebalance(Input::Looked);
        }
    }

    /// Steps the rebalance state machine and executes its effects.
    pub(super) fn step_rebalance(&mut self, input: Input) {
        let was_changing = self.layouts.is_changing();
        let (members, up) = (self.gossip.state().members(), self.monitor.up());
        let w = self.seats.write_quorum(&self.layouts);
        for effect in self.layouts.step(input, members, up, w) {
            match effect {
                Effect::Publish => self.layouts_changed(),
                Effect::Settle { ticket } => self.workers.settle(ticket),
                Effect::Exchange {
                    ticket,
                    partition,
                    with,
                    gives,
                } => {
                    let purpose = Purpose::Move { ticket, gives };
                    self.workers
                        .send_to_first(WorkerMessage::Move(purpose, partition, with));
                }
                Effect::Say(progress) => self.gossip_progress(&progress),
                Effect::TakeBack(read) => {
                    if let Some(next) = self.layouts.rolled_back(read) {
                        self.commit(&next, None);
                    }
                }
            }
        }
        if was_changing && !self.layouts.is_changing() {
            let number = self.layouts.reads().map_or(0, |layout| layout.number());
            tracing::info!(number, "the layout is in effect");
            // Nodes that wait to join can be placed now.
            self.live(crate::membership::LifecycleInput::MembersChanged);
        }
    }

    /// Gossips this node's rebalance progress.
    fn gossip_progress(&mut self, progress: &Progress) {
        let change = Change::FactSet {
            name: fact_name(self.node.id),
            value: progress.encode(),
            hlc: self.node.keyspace.tick(self.node.clock.wall()),
        };
        self.gossip(GossipInput::Changed(change));
    }

    /// Commits a layout for these members, unless an operator's change has the turn: it may commit one with the same
    /// number. Every change asks this node, so a claim here is enough. It has the oldest ticket, so it keeps the turn
    /// free until the lifecycle tries again.
    pub(super) fn claim_in_turn(&mut self, members: &[NodeId]) {
        let ticket = (Hlc(0), self.node.id);
        turns::answer(&self.node, ticket, Step::End);
        if turns::answer(&self.node, ticket, Step::Claim).verdict == TurnVerdict::Free {
            self.claim(members);
            turns::answer(&self.node, ticket, Step::End);
        }
    }

    /// Gossips a layout, and promotes its nodes to full members. `ballot` is that of an operator's turn.
    pub(super) fn commit(&mut self, next: &Layout, ballot: Option<Hlc>) {
        if let Err(violations) = next.validate() {
            tracing::error!(?violations, "refusing to commit an invalid layout");
            return;
        }
        let (number, members) = (next.number(), next.members().len());
        tracing::info!(number, members, "committing a layout");
        let mut layout = to_gossip_layout(next);
        // Release 0.9.0 takes the rank for the hash.
        if let Some(ballot) = ballot
            && self.node.routing().supports(Capability::ReleaseTen)
        {
            layout = layout.with_ballot(ballot);
        }
        self.gossip(GossipInput::Changed(Change::LayoutCommitted(layout)));
        for member in next.members() {
            let change = Change::Advanced {
                node: member.id,
                status: Status::Member,
            };
            self.gossip(GossipInput::Changed(change));
        }
    }

    /// Computes and commits a layout for these members.
    pub(super) fn claim(&mut self, members: &[NodeId]) {
        if let Some(next) = self.planner().layout_for(members) {
            self.commit(&next, None);
        }
    }

    /// Leaves the cluster once nothing depends on this node.
    pub(super) fn leave_when_done(&mut self) {
        let (members, now) = (self.gossip.state().members(), self.now());
        if self.layouts.poll_leave(members, self.monitor.up(), now) {
            tracing::info!("all data has been handed over; leaving the cluster");
            let (node, status) = (self.node.id, Status::Left);
            self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
        }
    }
}

pub(super) fn to_gossip_layout(layout: &Layout) -> GossipedLayout {
    let mut bytes = Vec::new();
    encode(layout, &mut bytes);
    GossipedLayout {
        number: layout.number(),
        rank: layout.hash(),
        bytes: Bytes::from(bytes),
    }
}

/// A member as the ring sees it.
pub(super) fn ring_member(entry: &MemberEntry) -> Member {
    Member {
        id: entry.id,
        zone: entry.zone.as_str().into(),
        capacity: Capacity::new(entry.capacity_thousandths).unwrap_or(Capacity::ONE),
    }
}

/// A placeholder layout for a node that knows none. No request is routed by it.
pub(super) fn placeholder_layout(node: &Node) -> Layout {
    let member = Member {
        id: node.id,
        zone: "".into(),
        capacity: Capacity::ONE,
    };
    Layout::found(member, node.keyspace.partition_count(), 1)
        .expect("one member owns any number of partitions that the settings allow")
}
