//! The lifecycle state machine: creates or joins a cluster, admits other nodes and commits their
//! joins.
//!
//! ```text
//!   empty directory, no seeds ──▶ found ──▶ Alone ──────────────┐ others join
//!   empty directory, seeds ─────▶ Waiting ──▶ Joining ──────────┴─▶ Serving
//!                                  asks        admitted, not in     in the layout
//!                                              a layout yet
//! ```
//!
//! A node with seeds never *founds* (creates) a cluster by itself, because a slow start could then
//! create two. Two empty nodes that seed each other both wait, and log why. With `--found`, the
//! operator declares that this is the first node. It still joins a cluster that it finds at its
//! seeds.
//!
//! Any serving member can admit a node. Admitted nodes enter the layout together: one second after
//! the last arrival, the reachable member with the smallest ID commits a layout for all. It does
//! not commit while a member is unreachable, because the change would wait for that member. Data
//! then moves as `protocol::rebalance` describes.
//!
//! A member that is declared lost leaves the layout in the same way. So does a member whose machine
//! returns with an empty disk: a new node with its name and address replaces it.
//!
//! Both sides of a network partition may commit a layout, if one of them has not noticed it yet. The
//! smaller rank wins (`facts`), and the next layout places the nodes that the loser had added.

mod admit;
mod waiting;

pub use admit::held_up;

use std::collections::BTreeSet;
use std::sync::Arc;

use self::waiting::SeedReplies;

use super::member::{MemberEntry, Members, Status};
use super::message::{JoinAnswer, JoinRefusal};
use crate::ring::Layout;
use crate::types::{ClusterId, Hlc, MonoMs, NodeId};

/// Time between two rounds of asking the seeds.
const ASK_MS: u64 = 1000;

/// The time between rounds after a refusal, which needs an operator to fix.
const ASK_REFUSED_MS: u64 = 10_000;

/// The time between log messages of a waiting node.
const LOG_MS: u64 = 10_000;

/// The delay between the last arrival and the commit by `auto_join`.
const CLAIM_MS: u64 = 1000;

/// How long a node with `--found` looks for a cluster at its seeds.
const FOUND_MS: u64 = 3000;

/// The node's stage in its lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The only member of its cluster.
    Alone,
    /// In no cluster; asks its seeds.
    Waiting,
    /// Admitted, and in no layout yet.
    Joining,
    /// A member among others.
    Serving,
    /// The node must exit: it was removed, or it has `--found` and an existing cluster refused it.
    Stopped,
}

/// The node's saved membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Saved {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node's last status.
    pub status: Status,
}

/// How a node starts.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The node's configured entry, with this incarnation's actor.
    pub me: MemberEntry,
    /// Addresses of its seeds.
    pub seeds: Vec<String>,
    /// Whether `--found` was given.
    pub found: bool,
    /// Whether joins are committed without an operator.
    pub auto_join: bool,
    /// Its saved membership, if any.
    pub saved: Option<Saved>,
}

/// The cluster state that a step reads.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The gossiped members. Empty until the node has a cluster.
    pub members: &'a Members,
    /// The nodes that the failure detector considers up.
    pub reachable: &'a BTreeSet<NodeId>,
    /// The members of the newest layout.
    pub placed: &'a BTreeSet<NodeId>,
    /// The members that may lack data because they are drained, warming up or rebuilding.
    pub resting: &'a BTreeSet<NodeId>,
    /// Whether a layout change is in progress, which blocks further commits.
    pub is_changing: bool,
    /// Whether every acknowledged write survives the loss of one member's disk.
    pub has_copies: bool,
    /// The time of this node's hybrid clock.
    pub hlc: Hlc,
}

/// An event for the lifecycle machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The deadline passed.
    Ticked,
    /// A seed answered a join request.
    SeedAnswered {
        /// The sender. It is this node if the seed is its own address.
        from: NodeId,
        /// The answer.
        answer: JoinAnswer,
    },
    /// A seed belongs to a cluster, although its answer may take a long time.
    SeedMet,
    /// A node asks to be admitted.
    JoinAsked {
        /// The node's description of itself.
        entry: Box<MemberEntry>,
    },
    /// The members or their reachability have changed.
    MembersChanged,
    /// `cluster.auto_join` was changed.
    AutoJoinSet(bool),
}

/// An action for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Generate a cluster ID, persist it with this entry, and start gossip.
    Found {
        /// The node's entry.
        entry: Box<MemberEntry>,
    },
    /// Send a join request to this address.
    AskSeed {
        /// The address, as it was configured.
        address: String,
        /// The node's entry.
        entry: Box<MemberEntry>,
    },
    /// Make the cluster's id durable with this entry, and start gossip.
    Join {
        /// The cluster.
        cluster: ClusterId,
        /// The node's entry as it was admitted.
        entry: Box<MemberEntry>,
    },
    /// Add the node to the gossip state, persist that, and then answer it.
    Admit {
        /// Its entry.
        entry: Box<MemberEntry>,
    },
    /// Declare a member lost, because its disk is gone.
    GiveUp {
        /// The member.
        node: NodeId,
    },
    /// The node is in the cluster already: answer it with the entry that is known.
    AnswerAdmitted {
        /// The node.
        to: NodeId,
    },
    /// Answer a join request.
    Answer {
        /// The node.
        to: NodeId,
        /// The answer.
        answer: JoinAnswer,
    },
    /// Compute and commit a layout with these nodes, which all become members.
    ClaimLayout {
        /// The current and joining members, sorted by ID.
        members: Vec<NodeId>,
    },
    /// Serve clients.
    Serve,
    /// Show this message in the server log and in RING STATUS.
    Say(String),
    /// End the process with this reason.
    Stop { reason: StopReason },
}

/// Why a node must end its process. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The node knows that the cluster has removed it.
    #[error("{}", JoinRefusal::Removed.text())]
    Removed,
    #[error("a seed refused this node: {}", .0.text())]
    Refused(JoinRefusal),
}

/// Brings this node into a cluster, and admits other nodes.
#[derive(Clone, Debug)]
pub struct Lifecycle {
    me: MemberEntry,
    seeds: Vec<String>,
    phase: Phase,
    auto_join: bool,
    cluster: Option<ClusterId>,
    /// When seeds are asked next.
    ask_at: MonoMs,
    /// When the node next logs what it is waiting for.
    log_at: MonoMs,
    /// With `--found`, when to create a cluster if no seed has one.
    found_at: Option<MonoMs>,
    heard: SeedReplies,
    /// The nodes waiting to enter or leave the layout at the last check. A change restarts the
    /// commit delay.
    arrivals: BTreeSet<NodeId>,
    claim_at: Option<MonoMs>,
    /// The unreachable members last reported as blocking the commit.
    blocked_by: BTreeSet<NodeId>,
    /// The newest layout, which says who shares partitions with a member.
    layout: Option<Arc<Layout>>,
}

impl Lifecycle {
    /// Creates the machine of a starting node, and appends its first effects.
    pub fn start(now: MonoMs, setup: Setup, view: View<'_>, effects: &mut Vec<Effect>) -> Self {
        let mut seeds = setup.seeds;
        seeds.truncate(super::gossip::MAX_SEEDS);
        let mut machine = Self {
            me: setup.me,
            seeds,
            phase: Phase::Waiting,
            auto_join: setup.auto_join,
            cluster: setup.saved.map(|saved| saved.cluster),
            ask_at: now,
            log_at: MonoMs(now.0 + LOG_MS),
            found_at: None,
            heard: SeedReplies::default(),
            arrivals: BTreeSet::new(),
            claim_at: None,
            blocked_by: BTreeSet::new(),
            layout: None,
        };
        match setup.saved {
            Some(saved) if saved.status.is_removed() => {
                machine.stop(StopReason::Removed, effects);
            }
            Some(_) => machine.refresh(now, view, effects),
            None if machine.seeds.is_empty() => machine.found(now, view, effects),
            None => {
                machine.found_at = setup.found.then_some(MonoMs(now.0 + FOUND_MS));
                machine.ask(now, effects);
            }
        }
        machine
    }

    /// Sets the layout whose members are [`View::placed`]. Without one, all members count as owners of all partitions.
    pub fn set_layout(&mut self, layout: Option<Arc<Layout>>) {
        self.layout = layout;
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// When to step with [`Input::Ticked`].
    pub fn deadline(&self) -> Option<MonoMs> {
        match self.phase {
            Phase::Stopped => None,
            Phase::Waiting => {
                let next = self.ask_at.min(self.log_at);
                Some(self.found_at.map_or(next, |found| found.min(next)))
            }
            Phase::Joining => Some(self.log_at),
            Phase::Alone | Phase::Serving => self.claim_at,
        }
    }

    /// Handles one input and appends the resulting effects.
    pub fn step(&mut self, now: MonoMs, view: View<'_>, input: Input, effects: &mut Vec<Effect>) {
        if self.phase == Phase::Stopped {
            return;
        }
        match input {
            Input::Ticked => self.tick(now, view, effects),
            Input::SeedAnswered { from, answer } => self.answered(now, from, answer, effects),
            Input::SeedMet => self.cluster_seen(),
            Input::JoinAsked { entry } => self.handle_join_request(view, *entry, effects),
            Input::MembersChanged => self.refresh(now, view, effects),
            Input::AutoJoinSet(on) => {
                self.auto_join = on;
                self.refresh(now, view, effects);
            }
        }
    }

    fn tick(&mut self, now: MonoMs, view: View<'_>, effects: &mut Vec<Effect>) {
        match self.phase {
            Phase::Waiting => {
                if self.found_at.is_some_and(|at| now >= at) {
                    self.found(now, view, effects);
                    return;
                }
                if now >= self.log_at {
                    effects.push(Effect::Say(self.waiting_for()));
                    self.heard = SeedReplies::default();
                    self.log_at = MonoMs(now.0 + LOG_MS);
                }
                if now >= self.ask_at {
                    self.ask(now, effects);
                }
            }
            Phase::Joining if now >= self.log_at => {
                let text = "admitted; waiting for a member to commit a layout with this node";
                effects.push(Effect::Say(text.to_owned()));
                self.log_at = MonoMs(now.0 + LOG_MS);
            }
            Phase::Alone | Phase::Serving if self.claim_at.is_some_and(|at| now >= at) => {
                self.claim(now, view, effects);
            }
            _ => {}
        }
    }

    fn stop(&mut self, reason: StopReason, effects: &mut Vec<Effect>) {
        self.phase = Phase::Stopped;
        effects.push(Effect::Stop { reason });
    }

    fn found(&mut self, now: MonoMs, view: View<'_>, effects: &mut Vec<Effect>) {
        debug_assert!(
            self.phase == Phase::Waiting && self.cluster.is_none(),
            "a member creates no second cluster"
        );
        debug_assert!(
            self.seeds.is_empty() || self.found_at.is_some(),
            "a node with seeds needs --found"
        );
        self.me.status = Status::Member;
        self.me.first_seen = view.hlc;
        self.found_at = None;
        self.phase = Phase::Alone;
        self.log_at = MonoMs(now.0 + LOG_MS);
        effects.push(Effect::Found {
            entry: Box::new(self.me.clone()),
        });
        effects.push(Effect::ClaimLayout {
            members: vec![self.me.id],
        });
        effects.push(Effect::Serve);
    }

    fn ask(&mut self, now: MonoMs, effects: &mut Vec<Effect>) {
        for address in &self.seeds {
            effects.push(Effect::AskSeed {
                address: address.clone(),
                entry: Box::new(self.me.clone()),
            });
        }
        let refused = self.heard.refused.is_some();
        let wait = if refused { ASK_REFUSED_MS } else { ASK_MS };
        self.ask_at = MonoMs(now.0 + wait);
    }

    /// Handles a seed's answer, if the node is still waiting.
    fn answered(
        &mut self,
        now: MonoMs,
        from: NodeId,
        answer: JoinAnswer,
        effects: &mut Vec<Effect>,
    ) {
        if self.phase != Phase::Waiting {
            return;
        }
        match answer {
            _ if from == self.me.id => self.heard.itself = true,
            JoinAnswer::Waiting => {
                self.heard.waiting.insert(from);
            }
            JoinAnswer::Admitted { cluster, entry } => {
                self.me.describe_as(&entry);
                self.me.status = entry.status;
                self.me.first_seen = entry.first_seen;
                self.cluster = Some(cluster);
                self.phase = Phase::Joining;
                self.found_at = None;
                self.log_at = MonoMs(now.0 + LOG_MS);
                effects.push(Effect::Join { cluster, entry });
            }
            JoinAnswer::Refused(refusal) => {
                let reason = match &refusal {
                    JoinRefusal::Removed => StopReason::Removed,
                    other => StopReason::Refused(other.clone()),
                };
                if refusal == JoinRefusal::Removed || self.found_at.is_some() {
                    // A removed ID can never rejoin, and `--found` must not create a second
                    // cluster.
                    self.stop(reason, effects);
                    return;
                }
                if self.heard.refused.as_ref() != Some(&refusal) {
                    effects.push(Effect::Say(reason.to_string()));
                    self.log_at = MonoMs(now.0 + LOG_MS);
                }
                self.heard.refused = Some(refusal);
                self.ask_at = MonoMs(now.0 + ASK_REFUSED_MS);
            }
        }
    }
}
