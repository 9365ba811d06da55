//! Seat driver.
//!
//! Drives the seat machine (`docs/internals/seats.md`): what it hears of layouts, beliefs, frames and workers, and
//! what it decides, done in its order.

pub(crate) mod effects;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{Control, Event};
use crate::control::seat::effects::Act;
use crate::env::task;
use crate::membership::{DetectorInput, drained, refuses};
use crate::peer::FrameKind;
use crate::protocol::seat::{Input, Partitions};
use crate::ring::Layout;
use crate::types::{Actor, Hlc, NodeId, PartitionId};
use crate::worker::inbox::WorkerMessage;

impl Control {
    fn hlc(&self) -> Hlc {
        self.node.keyspace.tick(self.node.clock.wall())
    }

    /// Tells the machine what has happened.
    pub(super) fn seat(&mut self, input: Input) {
        let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
        self.seating.step(now, hlc, input, &mut acts);
        self.act(acts);
    }

    /// The task will be here again within so long. If it is late itself the machine hears of that first: until then
    /// workers do not trust its last word.
    pub(super) fn come_by(&mut self, within_us: u64) {
        if self.node.pulses.has_stood_still(self.node.mono_us()) {
            self.seat(Input::StoodStill);
        }
        self.node.pulses.expect(self.node.mono_us() + within_us);
    }

    /// A seat frame.
    pub(super) fn seat_said(&mut self, from: NodeId, body: &[u8]) {
        let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
        self.seating.received(now, hlc, (from, body), &mut acts);
        self.act(acts);
    }

    /// Workers have sent what was minted before a handover.
    pub(super) fn handed_over(&mut self, ticket: u64) {
        let (now, mut acts) = (self.now(), Vec::new());
        self.seating.handed_over(now, ticket, &mut acts);
        self.act(acts);
    }

    /// Time has passed, and workers may have news.
    pub(super) fn seats_ticked(&mut self) {
        let (inputs, ticket) = self.node.seats.take();
        let mut acts = Vec::new();
        for input in inputs {
            let (now, hlc) = (self.now(), self.hlc());
            self.seating.step(now, hlc, input, &mut acts);
        }
        self.act(acts);
        self.node.seats.published(ticket);
        if self.seating.deadline().is_some_and(|at| at <= self.now()) {
            let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
            self.seating.ticked(now, hlc, &mut acts);
            self.act(acts);
        }
        if self.quorum_of_seats != self.write_quorum() {
            self.layouts_changed();
        }
        if self.wholeness_told != self.node.wholeness.changes() {
            self.tell_wholeness();
        }
    }

    fn write_quorum(&self) -> u8 {
        self.node.config.load().cluster.w
    }

    /// Another layout is live, or another W.
    pub(super) fn layouts_changed(&mut self) {
        let w = self.write_quorum();
        self.quorum_of_seats = w;
        self.give_up_removed();
        let live = self.layouts.live();
        if live.is_empty() {
            return self.publish();
        }
        // Healthy owners rank first, then impaired, drained and read-only ones.
        let facts = self.gossip.state().facts();
        let (drained, refuses) = (drained(facts), refuses(facts));
        let owners = |layout: &Layout, partition| -> Vec<NodeId> {
            let mut owners: Vec<_> = layout.owners(partition).collect();
            if owners.iter().all(|owner| self.is_removed(*owner)) {
                // No write needs a quorum of them: see `control::routing_table`.
                owners.clear();
            }
            owners.sort_by_key(|owner| {
                let is_impaired = self.impaired.contains_key(owner);
                (refuses.contains(owner), drained.get(owner), is_impaired)
            });
            owners
        };
        let table = |layout: &Arc<Layout>| -> Vec<Vec<NodeId>> {
            let ids = (0..layout.partitions()).map(PartitionId);
            ids.map(|partition| owners(layout, partition)).collect()
        };
        let n = live.iter().map(|layout| layout.replicas() as u8).max();
        let (live, n) = (live.iter().map(table).collect(), n.unwrap_or(1));
        self.seat(Input::LayoutsChanged { live, n, w });
        self.tell_wholeness();
        self.publish();
    }

    /// Who was removed owns partitions until the layouts that say so retire, and no detector watches it: no seat waits
    /// for its word.
    pub(super) fn give_up_removed(&mut self) {
        let live = self.layouts.live().iter();
        let members = live.flat_map(|layout| layout.members());
        let ids = members.map(|member| member.id);
        let removed: BTreeSet<NodeId> = ids.filter(|id| self.is_removed(*id)).collect();
        if !removed.is_empty() {
            // Nor does a write, where all owners of a layout were.
            self.routed = None;
        }
        for node in removed {
            self.seat(Input::BelievedDown(node));
        }
    }

    /// A handshake has shown a node's present life: one that has started anew has forgotten what it
    /// promised, also if nobody missed it.
    pub(super) fn lives(&mut self, peer: NodeId, life: Actor) {
        if let Some(index) = self.node.view.load().index_of(peer) {
            self.node.pulses.lives(index, life, Hlc(0));
        }
        self.tell_former(peer, life);
        self.detect(DetectorInput::Contacted(peer));
        let before = self.lives.insert(peer, life);
        if before.is_some_and(|before| before != life) {
            self.detect(DetectorInput::Restarted(peer));
            self.seat(Input::BelievedDown(peer));
            if self.up.contains(&peer) {
                self.seat(Input::BelievedUp(peer));
            }
        }
    }

    fn act(&mut self, acts: Vec<Act>) {
        for act in acts {
            match act {
                // The first shows all that was decided: the others find nothing new.
                Act::Publish => self.publish(),
                Act::Send { to, body } => self.send(to, FrameKind::SEAT, &body),
                Act::HandOver {
                    ticket,
                    partitions,
                    to,
                } => self.hand_over(ticket, &partitions, to),
                Act::Exchange {
                    claim,
                    partitions,
                    with,
                } => self.exchange(claim, &partitions, with),
                Act::Seated(partitions) => {
                    tracing::debug!(partitions = partitions.len(), "seated");
                    self.tell_first(WorkerMessage::Seated(partitions));
                }
                // Claimed anew, since others own them now.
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

    fn hand_over(&self, ticket: u64, partitions: &Partitions, to: NodeId) {
        for partition in partitions.iter() {
            // Whoever held it has decided under the old view, and has put what it minted with what
            // its worker is to send; whoever takes it now sees the new one.
            drop(self.node.keyspace.lock(partition));
        }
        let (workers, events) = (self.workers.clone(), self.events.clone());
        let run = async move {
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
            let _ = events.send(Event::HandedOver(ticket)).await;
        };
        task::local("handover", run);
    }

    /// Worker 0 exchanges partitions for the node.
    fn exchange(&self, claim: Hlc, partitions: &Partitions, with: Vec<NodeId>) {
        for to in with {
            self.tell_first(WorkerMessage::Exchange(claim, partitions.clone(), to));
        }
    }

    /// Tells worker 0, which does the node's own errands.
    pub(super) fn tell_first(&self, what: WorkerMessage) {
        let Some(worker) = self.workers.first().cloned() else {
            return;
        };
        task::local("errand", async move {
            // A worker that is gone has none.
            let _ = worker.send(what).await;
        });
    }
}
