//! Rebalance driver: commits layouts and carries out layout changes.
//!
//! Feeds gossip and worker events to the state machine in `protocol::rebalance`, and executes its effects in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::{Control, Event};
use crate::env::task;
use crate::membership::{
    Capability, Change, Input as GossipInput, Layout as GossipLayout, MemberEntry, State, Status,
};
use crate::node::Node;
use crate::protocol::partition_sync::Purpose;
use crate::protocol::rebalance::{
    Effect, Input, PROGRESS_PREFIX, Progress, Transition, World, fact_name, node_of,
};
use crate::repair::gc::replication_barrier::end_writes;
use crate::ring::{Capacity, Layout, LayoutId, Member, Placement, claim_with, decode, encode};
use crate::types::{ColdCollect as _, MonoMs, NodeId};
use crate::worker::inbox::WorkerMessage;

/// A node that has left the layout runs this much longer, and until its hints are delivered. Gossip needs a round or
/// two to reach everyone.
const LEAVE_MS: u64 = 2_000;

/// What this node knows of layouts.
pub(super) struct Layouts {
    transition: Transition,
    /// The layouts in the gossip state, by number.
    kept: Vec<Arc<Layout>>,
    progress: BTreeMap<NodeId, Progress>,
}

impl Layouts {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            transition: Transition::new(me),
            kept: Vec::new(),
            progress: BTreeMap::new(),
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

    /// Reloads the layouts and the members' progress from the gossip state.
    fn refresh(&mut self, state: &State, partitions: u16) {
        let known = std::mem::take(&mut self.kept);
        let decoded = state.layouts().iter().filter_map(|layout| {
            let same = |known: &&Arc<Layout>| known.hash() == layout.hash;
            if let Some(known) = known.iter().find(same) {
                return Some(Arc::clone(known));
            }
            match decode(&layout.bytes) {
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
            }
        });
        self.kept = decoded.collect();
        let announced = state.facts().with_prefix(PROGRESS_PREFIX);
        let announced =
            announced.filter_map(|(name, value)| Some((node_of(name)?, Progress::decode(value)?)));
        self.progress = announced.cold_collect();
    }
}

impl Control {
    /// Steps the rebalance state machine if its inputs have changed.
    pub(super) fn refresh_layouts(&mut self) {
        let partitions = self.node.keyspace.partition_count();
        while std::mem::take(&mut self.look) {
            self.layouts.refresh(self.gossip.state(), partitions);
            self.step_rebalance(Input::Looked);
        }
    }

    /// Steps the rebalance state machine and executes its effects.
    pub(super) fn step_rebalance(&mut self, input: Input) {
        let mut effects = Vec::new();
        let was_changing = self.layouts.is_changing();
        let world = World {
            layouts: &self.layouts.kept,
            members: self.gossip.state().members(),
            progress: &self.layouts.progress,
            up: &self.up,
            w: self.write_quorum(),
        };
        self.layouts.transition.step(&world, input, &mut effects);
        let report = self.layouts.transition.report(&world);
        let now_ms = self.node.mono_ms();
        self.node.transfers.set_report(report, now_ms);
        for effect in effects {
            match effect {
                Effect::Publish => self.layouts_changed(),
                Effect::Settle { ticket } => self.settle(ticket),
                Effect::Exchange {
                    ticket,
                    partition,
                    with,
                    gives,
                } => {
                    let purpose = Purpose::Move { ticket, gives };
                    self.send_to_first_worker(WorkerMessage::Move(purpose, partition, with));
                }
                Effect::Say(progress) => self.gossip_progress(&progress),
                Effect::TakeBack(read) => self.roll_back(read),
            }
        }
        if was_changing && !self.layouts.is_changing() {
            let number = self.layouts.reads().map_or(0, |layout| layout.number());
            tracing::info!(number, "the layout is in effect");
            // Nodes that wait to join can be placed now.
            self.live(crate::membership::LifecycleInput::MembersChanged);
        }
    }

    /// Rolls back to layout `read`. Each of its members commits the same result. Non-members do not, because they may
    /// have missed later layouts.
    fn roll_back(&mut self, read: LayoutId) {
        let (me, kept) = (self.node.id, &self.layouts.kept);
        let read = kept.iter().find(|layout| layout.id() == read);
        let read = read.filter(|layout| layout.member(me).is_some());
        let (Some(read), Some(newest)) = (read, kept.last()) else {
            return;
        };
        let (number, next) = (newest.number(), read.again(newest));
        tracing::warn!(
            number,
            "all new owners of some partitions are lost; rolling the layout change back"
        );
        self.commit(&next);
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

    /// Makes every worker adopt the current routing table and finish its earlier writes.
    fn settle(&self, ticket: u64) {
        let (workers, events) = (self.workers.clone(), self.events.clone());
        task::local("settle", async move {
            // A stopping node must not report unfinished writes as settled.
            if end_writes(workers).await {
                let _ = events.send(Event::Settled(ticket)).await;
            }
        });
    }

    /// Leaves the cluster once this node has handed over its data, gossip has had time to spread that, and no hints or
    /// missed keys remain. It stays while all new owners are unreachable.
    pub(super) fn leave_when_done(&mut self) {
        let me = self.node.id;
        let own = self.gossip.state().members().get(me);
        let newest = self.layouts.newest();
        let is_done = own.is_some_and(|own| own.status == Status::Leaving)
            && newest.is_some_and(|newest| newest.member(me).is_none())
            && !self.layouts.is_changing()
            && self.layouts.placed().iter().any(|id| self.up.contains(id));
        if !is_done {
            self.leaves_at = None;
            return;
        }
        let now = self.now();
        let at = *self.leaves_at.get_or_insert(MonoMs(now.0 + LEAVE_MS));
        if now < at {
            return;
        }
        let kept = self.node.keyspace.handoff.kept();
        let owes = kept
            .values()
            .any(|kept| kept.hints > 0 || kept.missed_keys > 0 || kept.missed_partitions > 0);
        if owes {
            self.leaves_at = Some(MonoMs(now.0 + LEAVE_MS));
            return;
        }
        tracing::info!("all data has been handed over; leaving the cluster");
        let (node, status) = (me, Status::Left);
        self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
    }

    /// The reason why this node cannot commit a plan now, if any.
    pub(super) fn commit_refusal(&self) -> Option<String> {
        let changing = "another change is in progress: COMMIT is refused until it finishes";
        let changes = self.layouts.is_changing().then(|| changing.to_owned());
        self.non_owner_refusal().or(changes)
    }

    /// Returns a refusal if this node is not in the newest layout. Layouts take effect without it, so it may have
    /// missed a newer one. It may still commit if all members of that layout were removed.
    pub(super) fn non_owner_refusal(&self) -> Option<String> {
        let placed = self.layouts.placed();
        if placed.contains(&self.node.id) || placed.iter().all(|id| self.is_removed(*id)) {
            return None;
        }
        let members = self.gossip.state().members();
        let mut owners = placed.iter().filter(|id| self.up.contains(id));
        let owner = owners.find_map(|id| members.get(*id));
        let whom = owner.map_or_else(
            || "a node that owns partitions".to_owned(),
            |owner| format!("{} at {}", owner.name, owner.client_address),
        );
        Some(format!(
            "this node owns no partitions and may not know the newest layout: send COMMIT to {whom}"
        ))
    }

    /// How a change of `newest` places replicas, if it also declares the members in `given_up` lost.
    pub(super) fn next_placement(&self, newest: &Layout, given_up: &[NodeId]) -> Placement {
        // An older member would compute another plan, with another hash.
        if !self.node.routing().supports(Capability::GroupedPlacement) {
            Placement::Ungrouped
        } else if given_up.is_empty() && !newest.members().iter().any(|it| self.is_removed(it.id)) {
            Placement::Grouped
        } else {
            Placement::Urgent
        }
    }

    /// Computes and commits a layout for these members.
    pub(super) fn claim(&mut self, members: &[NodeId]) {
        let known = self.gossip.state().members();
        let Some(newest) = self.layouts.newest() else {
            return;
        };
        // Existing members keep their zone and weight.
        let placed = |id: NodeId| newest.member(id).cloned();
        let one = |id: &NodeId| placed(*id).or_else(|| known.get(*id).map(ring_member));
        let chosen: Vec<Member> = members.iter().filter_map(one).collect();
        if chosen.len() != members.len() {
            return;
        }
        let n = self.node.config.load().cluster.n;
        let placement = self.next_placement(newest, &[]);
        let next = match claim_with(newest, &chosen, n, placement) {
            Ok(next) => next.layout,
            Err(error) => {
                tracing::error!(%error, "failed to compute a layout for these members");
                return;
            }
        };
        // A layout that drops a lost member must not wait.
        let only_adds = newest.members().iter().all(|it| members.contains(&it.id));
        if only_adds && let Err(reason) = self.node.policy_rules().check_layout(&next) {
            tracing::warn!(reason, "new nodes get no partitions");
            return;
        }
        self.commit(&next);
    }

    /// Gossips a layout, and promotes its nodes to full members.
    pub(super) fn commit(&mut self, next: &Layout) {
        if let Err(violations) = next.validate() {
            tracing::error!(?violations, "refusing to commit an invalid layout");
            return;
        }
        let (number, members) = (next.number(), next.members().len());
        tracing::info!(number, members, "committing a layout");
        let committed = Change::LayoutCommitted(to_gossip_layout(next));
        self.gossip(GossipInput::Changed(committed));
        for member in next.members() {
            let change = Change::Advanced {
                node: member.id,
                status: Status::Member,
            };
            self.gossip(GossipInput::Changed(change));
        }
    }
}

pub(super) fn to_gossip_layout(layout: &Layout) -> GossipLayout {
    let mut bytes = Vec::new();
    encode(layout, &mut bytes);
    GossipLayout {
        number: layout.number(),
        hash: layout.hash(),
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
