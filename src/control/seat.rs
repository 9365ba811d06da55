//! Seat driver.
//!
//! Feeds layouts, peer status, frames and worker events to the seat state machine (`docs/internals/seats.md`), and
//! executes its effects in order.

pub(crate) mod effects;
pub(super) mod zone;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::incumbent::Tenure;
use super::{Control, Event};
use crate::control::seat::effects::{Act, Seating};
use crate::control::seat::zone::ZoneSeating;
use crate::env::task;
use crate::membership::{Capability, DetectorInput, drained, refuses};
use crate::peer::FrameKind;
use crate::protocol::partition_sync::Purpose;
use crate::protocol::seat::{Input, Partitions};
use crate::ring::Layout;
use crate::types::planted::{Wrong, inject};
use crate::types::{Actor, Hlc, NodeId, PartitionId, Writes};
use crate::worker::inbox::WorkerMessage;

impl Control {
    fn hlc(&self) -> Hlc {
        self.node.keyspace.tick(self.node.clock.wall())
    }

    /// The seat machine of the cluster, or that of the zone if it has started.
    fn seating_of(&mut self, scope: Writes) -> Option<&mut Seating> {
        match scope {
            Writes::Global => Some(&mut self.seating),
            Writes::Local => self.zone.as_mut().map(|zone| &mut zone.seating),
        }
    }

    /// Starts the zone's seat machine if a policy, a session or a peer needs it.
    pub(super) fn start_zone_seats(&mut self) {
        let node = &self.node;
        if self.zone.is_some()
            || !(node.seats.is_zone_wanted() || node.keyspace.policies.load().has_local())
            || !node.routing().supports(Capability::LocalWrites)
        {
            return;
        }
        let routing = node.shared_routing();
        self.zone = Some(ZoneSeating::new(self.node.id));
        for known in routing
            .nodes
            .iter()
            .filter(|known| !known.reachable && !known.name.is_empty())
        {
            // Without a layout, the machine has no effects.
            self.step_zone(&Input::BelievedDown(known.id));
        }
        self.layouts_changed();
    }

    /// The members that the live layouts put in this node's zone.
    fn zone_members(&self) -> BTreeSet<NodeId> {
        let config = self.node.config.load();
        let all = || self.layouts.live().iter().flat_map(|it| it.members());
        let me = all().find(|member| member.id == self.node.id);
        let zone = me.map_or(config.node.zone.as_str(), |me| &*me.zone);
        let here = all().filter(|member| *member.zone == *zone && !self.is_removed(member.id));
        here.map(|member| member.id).collect()
    }

    /// Shows an input to the zone's seat machine, and returns that machine's effects.
    fn step_zone(&mut self, input: &Input) -> Vec<Act> {
        let Some(mut zone) = self.zone.take() else {
            return Vec::new();
        };
        if matches!(input, Input::LayoutsChanged { .. }) {
            zone.members = self.zone_members();
        }
        let acts = zone.follow(self.now(), || self.hlc(), input);
        self.zone = Some(zone);
        acts
    }

    /// Steps the seat state machines and executes their effects.
    pub(super) fn seat(&mut self, input: Input) {
        let in_zone = self.step_zone(&input);
        self.step_cluster(input, in_zone);
    }

    /// Steps the cluster's seat machine. Executes its effects, and then those of the zone's.
    fn step_cluster(&mut self, input: Input, in_zone: Vec<Act>) {
        let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
        self.seating.step(now, hlc, input, &mut acts);
        self.act(Writes::Global, acts);
        self.act(Writes::Local, in_zone);
    }

    /// Promises that the control task will run again within `within_us`. If it missed the previous deadline, it first
    /// reports the stall to the state machine. Until then, workers do not trust their seats.
    pub(super) fn renew_stall_deadline(&mut self, within_us: u64) {
        if self.node.pulses.has_stood_still(self.node.mono_us()) {
            self.seat(Input::StoodStill);
        }
        self.node.pulses.expect(self.node.mono_us() + within_us);
    }

    /// Handles a seat frame.
    pub(super) fn seat_frame_received(&mut self, scope: Writes, from: NodeId, body: &[u8]) {
        let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
        if let Some(seating) = self.seating_of(scope) {
            seating.received(now, hlc, (from, body), &mut acts);
        }
        self.act(scope, acts);
        // The next frame may be a pre-vote, which needs the new ranking.
        self.check_incumbent();
    }

    /// Handles the end of a handover: the workers have sent all writes made under the old seat.
    pub(super) fn handed_over(&mut self, scope: Writes, ticket: u64) {
        let (now, mut acts) = (self.now(), Vec::new());
        if let Some(seating) = self.seating_of(scope) {
            seating.handed_over(now, ticket, &mut acts);
        }
        self.act(scope, acts);
    }

    /// Handles the workers' seat events and the state machine's timer.
    pub(super) fn seats_ticked(&mut self) {
        let (inputs, ticket) = self.node.seats.take();
        let (mut acts, mut in_zone) = (Vec::new(), Vec::new());
        for input in inputs {
            in_zone.extend(self.step_zone(&input));
            let (now, hlc) = (self.now(), self.hlc());
            self.seating.step(now, hlc, input, &mut acts);
        }
        self.act(Writes::Global, acts);
        self.act(Writes::Local, in_zone);
        self.node.seats.published(ticket);
        self.start_zone_seats();
        for scope in [Writes::Global, Writes::Local] {
            let deadline = self.seating_of(scope).and_then(|it| it.deadline());
            if deadline.is_none_or(|at| at > self.now()) {
                continue;
            }
            let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
            if let Some(seating) = self.seating_of(scope) {
                seating.ticked(now, hlc, &mut acts);
            }
            self.act(scope, acts);
        }
        if self.quorum_of_seats != self.write_quorum() {
            self.layouts_changed();
        }
        if self.reported_rebuild_version != self.node.wholeness.changes() {
            self.report_rebuild_state();
        }
    }

    /// The fewest owners that claims and partition moves assume to hold an acknowledged write. A strong write needs only
    /// a majority, even if `cluster.w` is higher.
    pub(super) fn write_quorum(&self) -> u8 {
        let w = self.node.config.load().cluster.w;
        let needs_majorities = self.node.transactions.needs_majorities(&self.node.keyspace);
        inject!(Wrong::StrongClaimFollowsW, needs_majorities = false);
        if !needs_majorities {
            return w;
        }
        // With one or two owners, a majority is all of them.
        let sizes = self
            .layouts
            .live()
            .iter()
            .map(|layout| layout.replicas() as u8);
        sizes.filter(|n| *n > 2).fold(w, |w, n| w.min(n / 2 + 1))
    }

    /// Handles a change of the live layouts, of W or of the owners' ranking.
    pub(super) fn layouts_changed(&mut self) {
        self.quorum_of_seats = self.write_quorum();
        self.tenure = self.current_tenure();
        self.seating.set_sticky(self.tenure != Tenure::ByRank);
        let host = match self.tenure {
            Tenure::ByRank => self.gathered_on,
            Tenure::Sticky(incumbent) => incumbent,
        };
        self.mark_removed_down();
        if self.layouts.live().is_empty() {
            return self.publish();
        }
        // The seats of local keys never gather.
        let in_zone = self.step_zone(&self.ranking(None));
        self.step_cluster(self.ranking(host), in_zone);
        self.report_rebuild_state();
        self.publish();
    }

    /// The live layouts for a seat machine. Healthy owners rank first, then impaired, drained and read-only ones. Among
    /// equals, `host` is first.
    fn ranking(&self, host: Option<NodeId>) -> Input {
        let (live, facts) = (self.layouts.live(), self.gossip.state().facts());
        let (drained, refuses) = (drained(facts), refuses(facts));
        let owners = |layout: &Layout, partition| -> Vec<NodeId> {
            let mut owners: Vec<_> = layout.owners(partition).collect();
            if owners.iter().all(|owner| self.is_removed(*owner)) {
                // No write needs a quorum of them: see `control::routing_table`.
                owners.clear();
            }
            owners.sort_by_key(|owner| {
                let is_impaired = self.impaired.contains_key(owner);
                let health = (refuses.contains(owner), drained.get(owner), is_impaired);
                (health, Some(*owner) != host)
            });
            owners
        };
        let table = |layout: &Arc<Layout>| -> Vec<Vec<NodeId>> {
            let ids = (0..layout.partitions()).map(PartitionId);
            ids.map(|partition| owners(layout, partition)).collect()
        };
        let n = live.iter().map(|layout| layout.replicas() as u8).max();
        Input::LayoutsChanged {
            live: live.iter().map(table).collect(),
            n: n.unwrap_or(1),
            w: self.quorum_of_seats,
        }
    }

    /// Marks removed members as down, so that no seat waits for them. They own partitions until their layouts retire,
    /// but the failure detector no longer watches them.
    pub(super) fn mark_removed_down(&mut self) {
        let live = self.layouts.live().iter();
        let members = live.flat_map(|layout| layout.members());
        let ids = members.map(|member| member.id);
        let removed: BTreeSet<NodeId> = ids.filter(|id| self.is_removed(*id)).collect();
        if !removed.is_empty() {
            // Rebuild the routes, so that no write waits for a layout whose owners were all removed.
            self.routed = None;
        }
        for node in removed {
            self.seat(Input::BelievedDown(node));
        }
    }

    /// Records a peer's incarnation from a handshake. A restarted peer has forgotten its promises, even if it was never
    /// marked down.
    pub(super) fn note_incarnation(&mut self, peer: NodeId, life: Actor) {
        if let Some(index) = self.node.routing().index_of(peer) {
            self.node.pulses.lives(index, life, Hlc(0));
        }
        self.send_last_incarnation(peer, life);
        self.detect(DetectorInput::Contacted(peer));
        let before = self.incarnations.insert(peer, life);
        if before.is_some_and(|before| before != life) {
            self.detect(DetectorInput::Restarted(peer));
            self.seat(Input::BelievedDown(peer));
            if self.up.contains(&peer) {
                self.seat(Input::BelievedUp(peer));
            }
        }
    }

    fn act(&mut self, scope: Writes, acts: Vec<Act>) {
        let (kind, purpose): (FrameKind, fn(Hlc) -> Purpose) = match scope {
            Writes::Global => (FrameKind::SEAT, Purpose::Claim),
            Writes::Local => (FrameKind::ZONE_SEAT, Purpose::ZoneClaim),
        };
        for act in acts {
            match act {
                // The first publish includes all changes, so later ones do nothing.
                Act::Publish => self.publish(),
                Act::Send { to, body } => self.send(to, kind, &body),
                Act::HandOver {
                    ticket,
                    partitions,
                    to,
                } => self.hand_over(scope, ticket, &partitions, to),
                Act::Exchange {
                    claim,
                    partitions,
                    with,
                } => self.exchange(purpose(claim), &partitions, with),
                Act::Seated(partitions) | Act::Unseated(partitions, _)
                    if scope == Writes::Local =>
                {
                    tracing::debug!(partitions = partitions.len(), "the zone's seats changed");
                }
                Act::Seated(partitions) => {
                    tracing::debug!(partitions = partitions.len(), "seated");
                    self.send_to_first_worker(WorkerMessage::Seated(partitions));
                }
                // The owners have changed, so this node claims the seats again.
                Act::Unseated(partitions, seat) if seat == self.node.id => {
                    tracing::debug!(partitions = partitions.len(), "claiming seats again");
                }
                Act::Unseated(partitions, seat) => {
                    let name = self.name(seat);
                    tracing::info!(partitions = partitions.len(), name, %seat, "another node now coordinates");
                }
            }
        }
    }

    /// Waits in the background until every worker has sent its pending writes to the claimant `to`, and then reports
    /// `ticket` to the control task.
    fn hand_over(&self, scope: Writes, ticket: u64, partitions: &Partitions, to: NodeId) {
        let (node, partitions) = (Arc::clone(&self.node), partitions.clone());
        let (workers, events) = (self.workers.clone(), self.events.clone());
        let run = async move {
            for partition in partitions.iter() {
                // The partition's lock is a barrier. Earlier holders used the old routing table and have queued their
                // writes. Later ones see the new table.
                node.keyspace.wait_while_stuck(partition).await;
            }
            let mut sent = Vec::new();
            for worker in workers {
                let (done, wait) = oneshot::channel();
                if worker.send(WorkerMessage::HandOver(to, done)).await.is_ok() {
                    sent.push(wait);
                }
            }
            for wait in sent {
                // A worker that is gone has nothing to send.
                let _ = wait.await;
            }
            let _ = events.send(Event::HandedOver(scope, ticket)).await;
        };
        task::local("handover", run);
    }

    /// Asks worker 0 to sync the partitions with each of these nodes.
    fn exchange(&self, claim: Purpose, partitions: &Partitions, with: Vec<NodeId>) {
        for to in with {
            self.send_to_first_worker(WorkerMessage::Exchange(claim, partitions.clone(), to));
        }
    }

    /// Sends a message to worker 0, which runs the node's background tasks.
    pub(super) fn send_to_first_worker(&self, what: WorkerMessage) {
        let Some(worker) = self.workers.first().cloned() else {
            return;
        };
        task::local("errand", async move {
            // The worker may have stopped.
            let _ = worker.send(what).await;
        });
    }
}
