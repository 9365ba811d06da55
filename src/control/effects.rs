//! Steps the gossip, failure detector and lifecycle state machines for the control task, and executes their effects in
//! order. An effect waits until the state that it depends on is durable.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use tokio::sync::mpsc;

use super::{Control, gossip_bytes, links, state_file};
use crate::membership::{
    Change, DRAINED_PREFIX, DetectorEffect, DetectorInput, Effect as GossipEffect,
    Input as GossipInput, JoinAnswer, JoinRefusal, LifecycleEffect, LifecycleInput, Message,
    Namespace, Status, TOO_OLD, View as LifecycleView, drained, held_up,
};
use crate::node::control::rebalance::Held;
use crate::node::status::jobs::Job;
use crate::peer::FrameKind;
use crate::protocol::rebalance::PROGRESS_PREFIX;
use crate::protocol::seat::Input as SeatInput;
use crate::types::{Hlc, MonoMs, NodeId, hex};

/// The interval between attempts to save the state after a failure.
const SAVE_RETRY_MS: u64 = 1_000;

impl Control {
    pub(super) fn gossip(&mut self, input: GossipInput) {
        self.gossip_all([input]);
    }

    /// Feeds several inputs to gossip, then executes their effects together.
    pub(super) fn gossip_all(&mut self, inputs: impl IntoIterator<Item = GossipInput>) {
        let mut effects = Vec::new();
        for input in inputs {
            let (now, bits) = (self.now(), crate::env::rng::random_u64());
            self.gossip.step(now, bits, input, &mut effects);
        }
        self.gossiped(effects);
    }

    /// Executes gossip's effects. The whole state is saved once, before any effect that depends on it.
    pub(super) fn gossiped(&mut self, effects: Vec<GossipEffect>) {
        // Check for data loss first, because the saved state will name the current incarnation.
        for effect in &effects {
            if let GossipEffect::LivedSince(life) = effect {
                super::data_loss::detect_data_loss(&self.node, *life, Hlc(0));
            }
        }
        let persists = |effect: &GossipEffect| matches!(effect, GossipEffect::Persist(_));
        let has_changed = effects.iter().any(persists);
        if has_changed {
            self.persist();
        }
        let (mut members, mut changed, mut drains) = (false, BTreeSet::new(), false);
        for effect in effects {
            match effect {
                GossipEffect::LivedSince(_) | GossipEffect::Persist(_) => {}
                GossipEffect::Send { to, .. } if self.memory.lags() => self.send_write_refusal(to),
                GossipEffect::SendSeed { .. } if self.memory.lags() => {}
                GossipEffect::Send { to, message } => {
                    self.node.stats.peers.gossip_messages.fetch_add(1, Relaxed);
                    self.links
                        .send(to, FrameKind::GOSSIP, &gossip_bytes(&message));
                }
                GossipEffect::SendSeed { address, message } => {
                    let body = gossip_bytes(&message);
                    let events = self.events.clone();
                    super::seed_gossip::gossip_with_seed(&self.node, address, body, events);
                }
                GossipEffect::MembersChanged(_) => members = true,
                GossipEffect::FactsChanged(names) => {
                    let progress = |name: &Bytes| name.starts_with(PROGRESS_PREFIX);
                    if names.iter().any(progress) {
                        self.layouts.mark_stale();
                    }
                    drains |= names.iter().any(|name| name.starts_with(DRAINED_PREFIX));
                    let shared = names.iter().filter(|name| !progress(name));
                    changed.extend(shared.map(|name| Namespace::of(name)));
                }
                GossipEffect::LayoutChanged(_) => self.layouts.mark_stale(),
                GossipEffect::LayoutDisputed { kept, lost } => {
                    tracing::warn!(
                        number = kept.number,
                        kept = %hex(&kept.rank),
                        lost = %hex(&lost.rank),
                        "two layouts were committed with the same number, so one is discarded. \
                         If its changes are missing, stage them again; see RING STATUS and RING MAP"
                    );
                    self.layouts.mark_stale();
                }
                GossipEffect::LoseName { name, keeper } => {
                    tracing::warn!(name, %keeper, "another member has this name; using the default name");
                }
                GossipEffect::Retire(status @ Status::Left) => {
                    tracing::info!(?status, "this node has left the cluster: stopping");
                    self.node.shutdown.request();
                }
                GossipEffect::Retire(status) => {
                    tracing::error!(?status, "this node was removed from the cluster: stopping");
                    self.node.shutdown.request();
                }
                GossipEffect::Refuse { key, reason } => {
                    tracing::warn!(?key, ?reason, "rejected a gossip item");
                }
            }
        }
        let facts = !changed.is_empty();
        if members || facts {
            self.learn_missing_data();
        }
        if facts {
            self.learn(changed);
        }
        if members {
            self.layouts.mark_stale();
            self.members_changed();
            self.live(LifecycleInput::MembersChanged);
        }
        if drains {
            self.announce_warming();
        }
        if members || facts {
            self.reports_changed();
        }
        if has_changed {
            self.publish_hash();
        }
    }

    pub(super) fn detect(&mut self, input: DetectorInput) {
        self.detect_at(self.now(), input);
    }

    /// Steps the failure detector, and passes changes of reachability on to the seats and the routing table.
    pub(super) fn detect_at(&mut self, at: MonoMs, input: DetectorInput) {
        let mut effects = Vec::new();
        self.monitor.detector.step(at, input, &mut effects);
        let mut changed = false;
        for effect in effects {
            match effect {
                DetectorEffect::Probe { to } => self.probe(to),
                DetectorEffect::BelievedDown { node } => {
                    if self.layouts.placed().contains(&node) {
                        let name = self.name(node);
                        tracing::warn!(name, %node, "node is unreachable; routing around it");
                    } else {
                        // A newly admitted node may still be starting.
                        let name = self.name(node);
                        tracing::info!(name, %node, "node without partitions is unreachable");
                    }
                    self.node.stats.peers.believed_down.fetch_add(1, Relaxed);
                    changed |= self.monitor.mark_down(node, at);
                    self.time
                        .skip_unseen_timestamps(&self.links, self.monitor.up());
                    self.monitor.update_opinion();
                    self.update_disputes();
                    self.step_seats(SeatInput::BelievedDown(node));
                }
                DetectorEffect::BelievedUp { node } => {
                    tracing::info!(name = self.name(node), %node, "node is reachable again");
                    self.node.stats.peers.believed_up.fetch_add(1, Relaxed);
                    changed |= self.monitor.mark_up(node);
                    self.monitor.update_opinion();
                    self.update_disputes();
                    self.step_seats(SeatInput::BelievedUp(node));
                }
            }
        }
        if changed {
            self.layouts.mark_stale();
            self.disputes_changed();
            self.live(LifecycleInput::MembersChanged);
        }
    }

    /// Steps the lifecycle state machine and returns its effects. Also records which joins wait for which nodes.
    fn decide(&mut self, input: LifecycleInput) -> Vec<LifecycleEffect> {
        let mut effects = Vec::new();
        let members = self.gossip.state().members().clone();
        let (placed, resting) = (self.layouts.placed(), self.resting());
        let view = LifecycleView {
            members: &members,
            reachable: self.monitor.up(),
            placed: &placed,
            resting: &resting,
            is_changing: self.layouts.is_changing(),
            has_copies: self.has_copies(),
            hlc: self.node.keyspace.tick(self.node.clock.wall()),
        };
        let auto_join = self.node.config.load().cluster.auto_join;
        let held = held_up(view, self.node.id).filter(|_| auto_join);
        let held = held.map(|(waiting, silent)| Held { waiting, silent });
        self.node.transfers.set_held(held);
        self.lifecycle.set_layout(self.layouts.newest().cloned());
        self.lifecycle.step(self.now(), view, input, &mut effects);
        effects
    }

    /// Steps the lifecycle state machine and executes its effects.
    pub(super) fn live(&mut self, input: LifecycleInput) {
        for effect in self.decide(input) {
            match effect {
                LifecycleEffect::ClaimLayout { members } => self.claim_in_turn(&members),
                LifecycleEffect::Say(text) => tracing::info!("{text}"),
                LifecycleEffect::Stop { reason } => {
                    let own = self.gossip.state().members().get(self.node.id);
                    if own.is_some_and(|it| it.status == Status::Left) {
                        tracing::info!("{reason}");
                    } else {
                    tracing::error!("{reason}");
}
                    self.node.shutdown.request();
                }
                // These occur only for a join request. `asked` executes them, because it has the connection.
                LifecycleEffect::Admit { .. }
                | LifecycleEffect::GiveUp { .. }
                | LifecycleEffect::Answer { .. }
                | LifecycleEffect::AnswerAdmitted { .. }
                // These occur only while joining.
                | LifecycleEffect::Found { .. }
                | LifecycleEffect::AskSeed { .. }
                | LifecycleEffect::Join { .. }
                | LifecycleEffect::Serve => {}
            }
        }
    }

    /// Handles another node's join request, and sends the answer through `back`.
    pub(super) fn asked(&mut self, body: &[u8], back: &mpsc::Sender<Vec<u8>>) {
        let Ok(Message::Ask(entry)) = Message::decode(body) else {
            tracing::warn!("malformed join request");
            return;
        };
        let asking = entry.id;
        for member in self.gossip.state().members().present() {
            if member.id != asking && member.peer_address == entry.peer_address {
                self.node
                    .others
                    .note_returned_empty(member.id, MonoMs(self.node.mono_ms()));
            }
        }
        let effects = if entry.is_too_old() {
            let (name, release) = (&entry.name, entry.version());
            tracing::warn!(name, release, "not admitting a node: {TOO_OLD}");
            let answer = JoinAnswer::Refused(JoinRefusal::too_old());
            vec![LifecycleEffect::Answer { to: asking, answer }]
        } else {
            let entry = Box::new(entry);
            self.decide(LifecycleInput::JoinAsked { entry })
        };
        for effect in effects {
            let answer = match effect {
                LifecycleEffect::Admit { entry } => {
                    tracing::info!(node = %asking, name = entry.name, "admitting a node");
                    self.gossip(GossipInput::Changed(Change::Admitted(entry)));
                    self.admitted(asking)
                }
                LifecycleEffect::GiveUp { node } => {
                    let status = Status::Lost;
                    self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
                    None
                }
                LifecycleEffect::AnswerAdmitted { to } => self.admitted(to),
                LifecycleEffect::Answer { answer, .. } => Some(answer),
                LifecycleEffect::Say(text) => {
                    tracing::info!("{text}");
                    None
                }
                _ => None,
            };
            if let Some(answer) = answer {
                let body = state_file::join_answer(&self.node, answer, self.gossip.state());
                // A full queue means that the node is gone; it asks again.
                let _ = back.try_send(links::framed(&self.node, FrameKind::JOIN_ANSWER, &body));
            }
        }
    }

    /// Whether every acknowledged write is on more than one node.
    fn has_copies(&self) -> bool {
        let newest = self.layouts.newest();
        newest.is_some_and(|layout| layout.replicas() > 1) && self.node.config.load().cluster.w > 1
    }

    /// The members that may lack data. Every drained member counts, because it does not also announce whether its data
    /// is complete.
    fn resting(&self) -> BTreeSet<NodeId> {
        let drained = drained(self.gossip.state().facts());
        drained.into_keys().collect()
    }

    fn admitted(&self, id: NodeId) -> Option<JoinAnswer> {
        let entry = self.gossip.state().members().get(id)?.clone();
        Some(JoinAnswer::Admitted {
            cluster: self.node.cluster,
            entry: Box::new(entry),
        })
    }

    /// Saves the gossip state. Until that succeeds, the node gossips only whether it refuses writes. It still serves
    /// reads.
    fn persist(&mut self) {
        let lagged = self.memory.lags();
        let saved = self.memory.keep(self.gossip.state().clone());
        self.node.record_job(Job::ClusterState.local(), &saved);
        match saved {
            Ok(()) if lagged => tracing::info!("cluster state can be saved again"),
            Err(error) if !lagged => tracing::error!(
                %error,
                "failed to save cluster state; this node will not gossip changes until it succeeds"
            ),
            _ => {}
        }
        self.node.facts.set_unsaved(self.memory.lags());
        self.save_retry_at = MonoMs(self.now().0 + SAVE_RETRY_MS);
    }

    /// Retries a failed save.
    pub(super) fn retry_failed_save(&mut self) {
        if self.memory.lags() && self.now() >= self.save_retry_at {
            self.persist();
            self.reports_changed();
        }
    }
}
