//! Gossip: every node's state reaches every node (paper, sections 4.8.1 and 4.8.2).
//!
//! ```text
//!   A, once a second                     B, picked at random
//!   summary (8 bytes)          ──▶       equal: the round is over
//!                              ◀──       digest: what B has of a range of keys
//!   delta: A's items, wants    ──▶       joins the items
//!   joins                      ◀──       items that A wanted; the next digest, if A's delta says so
//! ```
//!
//! A node that makes or learns a change also pushes it to a few peers at once, one time only.
//! Pushes reach nearly all nodes in a few hops. Rounds reach the rest, and make up for lost
//! messages. Every tenth round also goes to a seed, which need not be a known member, so that two
//! halves of a cluster find each other.
//!
//! Invariants:
//! - `Persist` precedes every effect that depends on its items, and the driver executes effects in
//!   order.
//! - Only merges change the state.
//! - Only a node itself raises its incarnation. It overrides any other description of itself with a
//!   greater one.

mod apply;
mod step_rng;

use std::collections::BTreeSet;

use bytes::Bytes;

use self::step_rng::StepRng;
use super::facts::{Fact, GossipedLayout};
use super::member::{MemberEntry, Status};
use super::message::Message;
use super::state::{Item, ItemKey, State};
use crate::types::{Actor, Hlc, MonoMs, NodeId};

/// Time between rounds: the paper's one peer a second.
pub const ROUND_MS: u64 = 1000;

/// The maximum number of seeds used. This is plenty for finding the cluster.
pub const MAX_SEEDS: usize = 32;

/// One round in this many also goes to a seed. Ten seconds is fast enough to heal a split cluster,
/// and with 200 nodes a seed gets twenty rounds a second.
const SEED_EVERY: u64 = 10;

/// The number of peers that a change is pushed to. Pushes reach all but about e^-3 of n nodes, in
/// log3(n) hops.
const PUSH_TO: usize = 3;

/// The minimum time between pushes. Changes in between are batched, which bounds the traffic when
/// hundreds of nodes start at once.
const PUSH_GAP_MS: u64 = 50;

/// A change that this node makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// This node's new description. The entry's incarnation, ID, status and first-seen time are
    /// ignored.
    Described(Box<MemberEntry>),
    /// A joining node was admitted.
    Admitted(Box<MemberEntry>),
    /// A node's status has advanced.
    Advanced {
        /// The node.
        node: NodeId,
        /// Its new status.
        status: Status,
    },
    /// A fact was set, or deleted with an empty value.
    FactSet {
        /// Its name.
        name: Bytes,
        /// Its value.
        value: Bytes,
        /// The time of this node's hybrid clock.
        hlc: Hlc,
    },
    /// A fact was set with a stamp of the caller's choice. It has no effect unless that wins.
    FactStamped(Bytes, Fact),
    /// A layout was committed.
    LayoutCommitted(GossipedLayout),
}

/// An event for the gossip machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The deadline passed.
    Ticked,
    /// A message came.
    Received {
        /// The sender, as authenticated by the link.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// This node changed something.
    Changed(Change),
}

/// An action for the driver. Effects must be executed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Peers know this node under another actor, from an incarnation that its saved state does not
    /// record.
    LivedSince(Actor),
    /// Make these items durable before the next effect is carried out.
    Persist(Vec<Item>),
    /// Send to a member.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Send to a seed's address.
    SendSeed {
        /// The address, as it was configured.
        address: String,
        /// The message.
        message: Message,
    },
    /// These member entries have changed.
    MembersChanged(Vec<NodeId>),
    /// These facts have changed.
    FactsChanged(Vec<Bytes>),
    /// This node has a new layout.
    LayoutChanged(GossipedLayout),
    /// Two layouts have one number: stage the loser's changes again, if it was committed here.
    LayoutDisputed {
        /// The one that every node keeps.
        kept: GossipedLayout,
        /// The discarded layout.
        lost: GossipedLayout,
    },
    /// Another node has this node's name, so it now uses its default name.
    LoseName {
        /// The name.
        name: String,
        /// The node that keeps it.
        keeper: NodeId,
    },
    /// This node was removed: it takes no part from now on.
    Retire(Status),
    /// A local change or a received item was rejected.
    Refuse {
        /// The item's key.
        key: ItemKey,
        /// The cause.
        reason: Reason,
    },
}

/// Why a change or item was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The limit on items of its kind is reached.
    Full,
    /// It exceeds its size limit.
    TooLarge,
    /// It refers to an unknown node, or to a layout older than those kept.
    Unknown,
}

/// What a node starts with.
#[derive(Clone, Debug)]
pub struct Start {
    /// The node's configured entry, with this incarnation's actor. Its status and first-seen time
    /// are used only if `state` has no entry for it.
    pub me: MemberEntry,
    /// The saved state.
    pub state: State,
    /// The seed addresses. The first [`MAX_SEEDS`] are used, excluding the node's own.
    pub seeds: Vec<String>,
}

/// One node's gossip state machine.
#[derive(Clone, Debug)]
pub struct Gossip {
    pub(super) state: State,
    /// The entry that this node announces for itself.
    me: MemberEntry,
    seeds: Vec<String>,
    retired: bool,
    rounds: u64,
    next_round: MonoMs,
    /// The changed keys that are waiting to be pushed.
    unpushed: BTreeSet<ItemKey>,
    push_from: MonoMs,
    /// The losing layouts that have already been reported.
    reported: BTreeSet<(u64, [u8; 16])>,
}

impl Gossip {
    /// Starts gossip, and announces the node's current description under a new incarnation.
    pub fn start(now: MonoMs, bits: u64, start: Start, effects: &mut Vec<Effect>) -> Self {
        let Start {
            me,
            state,
            mut seeds,
        } = start;
        seeds.retain(|address| *address != me.peer_address);
        seeds.truncate(MAX_SEEDS);
        let mut gossip = Self {
            state,
            me: me.clone(),
            seeds,
            retired: false,
            rounds: 0,
            next_round: now,
            unpushed: BTreeSet::new(),
            push_from: now,
            reported: BTreeSet::new(),
        };
        // Randomize the first round, so that nodes that start together do not gossip in step.
        gossip.next_round.0 += bits % ROUND_MS;
        let mut chance = StepRng(bits);
        match gossip.state.members().get(me.id).map(|entry| entry.status) {
            Some(status) if status.is_removed() => {
                gossip.retired = true;
                effects.push(Effect::Retire(status));
            }
            Some(_) => {
                let change = Change::Described(Box::new(me));
                gossip.change(now, &mut chance, change, effects);
            }
            None => {
                let change = Change::Admitted(Box::new(me));
                gossip.change(now, &mut chance, change, effects);
            }
        }
        gossip
    }

    /// The current state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The entry that this node announces for itself.
    #[cfg(test)]
    pub fn me(&self) -> &MemberEntry {
        &self.me
    }

    /// When to step with [`Input::Ticked`]; never, once the node was removed.
    pub fn deadline(&self) -> Option<MonoMs> {
        if self.retired {
            None
        } else if self.unpushed.is_empty() {
            Some(self.next_round)
        } else {
            Some(self.next_round.min(self.push_from))
        }
    }

    /// Handles one input. `bits` must be fresh random bits.
    pub fn step(&mut self, now: MonoMs, bits: u64, input: Input, effects: &mut Vec<Effect>) {
        if self.retired {
            return;
        }
        let mut chance = StepRng(bits);
        match input {
            Input::Ticked => self.tick(now, &mut chance, effects),
            Input::Received { from, message } => {
                self.receive(now, &mut chance, from, message, effects);
            }
            Input::Changed(change) => self.change(now, &mut chance, change, effects),
        }
    }

    fn tick(&mut self, now: MonoMs, chance: &mut StepRng, effects: &mut Vec<Effect>) {
        if now >= self.next_round {
            self.round(chance, effects);
            // After a pause, skip the missed rounds.
            self.next_round.0 += ROUND_MS;
            if self.next_round <= now {
                self.next_round = MonoMs(now.0 + ROUND_MS);
            }
        }
        self.push(now, chance, effects);
    }

    fn round(&mut self, chance: &mut StepRng, effects: &mut Vec<Effect>) {
        let message = Message::Summary(self.state.summary());
        let peers = self.peers();
        let peer = chance.pick(peers.len()).and_then(|at| peers.get(at));
        if let Some(&to) = peer {
            let message = message.clone();
            effects.push(Effect::Send { to, message });
        }
        if peer.is_none() || self.rounds.is_multiple_of(SEED_EVERY) {
            let seed = chance.pick(self.seeds.len());
            if let Some(address) = seed.and_then(|at| self.seeds.get(at)) {
                effects.push(Effect::SendSeed {
                    address: address.clone(),
                    message,
                });
            }
        }
        self.rounds += 1;
    }

    /// The other members that are not removed, including those that seem down.
    fn peers(&self) -> Vec<NodeId> {
        let members = self.state.members().present();
        members
            .map(|entry| entry.id)
            .filter(|id| *id != self.me.id)
            .collect()
    }

    fn receive(
        &mut self,
        now: MonoMs,
        chance: &mut StepRng,
        from: NodeId,
        message: Message,
        effects: &mut Vec<Effect>,
    ) {
        let sender = self.state.members().get(from);
        if let Some(sender) = sender.filter(|sender| sender.status.is_removed()) {
            // Ignore a removed node's message, but inform it of its removal. Reply only to
            // summaries, so that two nodes that disagree cannot reply to each other forever.
            if matches!(message, Message::Summary(_)) {
                let message = Message::Items(vec![Item::Member(sender.clone())]);
                effects.push(Effect::Send { to: from, message });
            }
            return;
        }
        match message {
            Message::Summary(summary) => {
                if summary != self.state.summary() {
                    self.send_digest(from, None, effects);
                }
            }
            Message::Digest(digest) => {
                let delta = self.state.delta(&digest);
                if !delta.is_empty() {
                    let message = Message::Delta(delta);
                    effects.push(Effect::Send { to: from, message });
                }
            }
            Message::Delta(delta) => {
                let has: Vec<(ItemKey, u64)> = delta
                    .items
                    .iter()
                    .map(|item| (item.key(), item.fingerprint()))
                    .collect();
                self.learn(now, chance, delta.items, effects);
                if self.retired {
                    return;
                }
                self.send_wanted(from, &delta.wanted, &has, effects);
                if delta.resume.is_some() {
                    self.send_digest(from, delta.resume.as_ref(), effects);
                }
            }
            Message::Items(items) => self.learn(now, chance, items, effects),
            // `lifecycle` handles join messages.
            Message::Ask(_) | Message::Answer(_) => {}
        }
    }

    fn send_digest(&self, to: NodeId, from: Option<&ItemKey>, effects: &mut Vec<Effect>) {
        let message = Message::Digest(self.state.digest(from));
        effects.push(Effect::Send { to, message });
    }

    /// Sends the wanted items, except those that the peer's delta shows that it already has.
    fn send_wanted(
        &self,
        to: NodeId,
        wanted: &[ItemKey],
        has: &[(ItemKey, u64)],
        effects: &mut Vec<Effect>,
    ) {
        let fingerprints = self.state.fingerprints();
        let mut keys = wanted.iter().filter(|key| {
            let theirs = has.iter().find(|(held, _)| held == *key);
            theirs.map(|(_, fingerprint)| fingerprint) != fingerprints.get(*key)
        });
        loop {
            let items = self.gather(&mut keys);
            if items.is_empty() {
                return;
            }
            let message = Message::Items(items);
            effects.push(Effect::Send { to, message });
        }
    }
}
