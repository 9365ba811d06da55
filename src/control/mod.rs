//! The control task: membership, gossip, failure detection, seats and layout changes.
//!
//! One task drives all these state machines. Their decisions reach the workers as a new routing table,
//! `RoutingTable`.
//!
//! ```text
//!   accepted and dialled control connections ─► events ─► machines ─► effects ─► frames, files, routing table
//!   workers: connection lost, refused, contacts ─┘
//! ```
//!
//! - `bootstrap`, `join`, `seeds`, `state_file`, `catch_up`, `data_loss`: joining and restarting.
//! - `connections`, `links`, `workers`, `inbound`, `effects`: messages to and from the state machines.
//! - `pulse`: the periodic timer.
//! - `cluster_time`, `frame_clocks`: the members' clocks.
//! - `monitor`, `probes`, `opinions`, `relay`, `link_test`, `names`: slow and broken links.
//! - `seat`, `warming`, `read_only`, `health`, `lag`, `gathering`: seats.
//! - `rebalance`, `planner`, `admin`, `settings`: layout changes and cluster-wide settings.
//! - `routing_table`, `publish`: the routing table.

mod admin;
mod bootstrap;
mod catch_up;
mod cluster_time;
mod connections;
mod data_loss;
mod effects;
mod frame_clocks;
mod gathering;
mod health;
mod inbound;
mod join;
mod lag;
mod link_test;
mod links;
mod monitor;
mod names;
mod opinions;
mod planner;
mod policy_checks;
mod probes;
mod publish;
mod pulse;
mod read_only;
mod rebalance;
pub mod relay;
pub mod routing_table;
mod seat;
pub mod second_cluster;
mod seed_gossip;
mod seeds;
mod settings;
mod state_file;
mod warming;
mod workers;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

pub use bootstrap::bootstrap;
pub use join::{JoinError, Joined, check_identity, enter};
pub use links::{accepted, local_of};
pub use state_file::Memory;

use self::cluster_time::TimeKeeper;
use self::connections::Connections;
use self::links::BLOCKED_MAX_US;
use self::monitor::LinkMonitor;
use self::opinions::LeaseRenewal;
use self::publish::Publisher;
use self::pulse::{Due, Pulse};
use self::read_only::WriteRefusal;
use self::rebalance::LayoutDriver;
use self::seat::SeatDriver;
use self::workers::Workers;
use crate::engine::replication::routing_table::NodeIndex;
use crate::env::Clock;
use crate::env::clock::sleep;
use crate::env::rng;
use crate::membership::catch_up::CatchUp;
use crate::membership::gathering::Gathering;
use crate::membership::{
    Belief, DetectorInput, Gossip, Input as GossipInput, Lifecycle, LifecycleInput, Members,
    Message, Start,
};
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::protocol::pubsub::Incarnation;
use crate::protocol::rebalance::Input;
use crate::types::{Hlc, MonoMs, NodeId};
pub use crate::worker::inbox::Event;
use crate::worker::inbox::WorkerMessage;

/// The capacity of the event queue. When it is full, senders wait or drop the event.
const EVENTS: usize = 1024;

/// A longer sleep counts as a stall, because peers mark a node down after about this time.
const STALL_US: u64 = 400_000;

/// The control task. Its parts own the state machines, and it executes their effects, which often feed another part.
pub struct Control {
    node: Arc<Node>,
    stopwatch: Stopwatch,
    events: mpsc::Sender<Event>,
    pulse: Pulse,
    gossip: Gossip,
    /// The cluster state as saved on disk.
    memory: Memory,
    /// When to retry a failed save of the cluster state.
    save_retry_at: MonoMs,
    /// The fetch of the users that a start waits for.
    catch_up: Option<(CatchUp, oneshot::Sender<()>)>,
    lifecycle: Lifecycle,
    /// The setting `cluster.auto_join` as the lifecycle knows it.
    auto_join: bool,
    links: Connections,
    monitor: LinkMonitor,
    time: TimeKeeper,
    layouts: LayoutDriver,
    seats: SeatDriver,
    lease: LeaseRenewal,
    gathering: Gathering,
    refusal: WriteRefusal,
    warming: warming::Warming,
    publisher: Publisher,
    workers: Workers,
}

/// The time of the control task's state machines, which begins at its start.
#[derive(Clone)]
struct Stopwatch {
    clock: Clock,
    began: Instant,
}

impl Stopwatch {
    fn now(&self) -> MonoMs {
        MonoMs((self.clock.now() - self.began).as_millis() as u64)
    }
}

/// The control task and its event queue, ready to run.
pub struct Started {
    pub control: Control,
    pub events: mpsc::Receiver<Event>,
}

impl Control {
    /// Starts the state machines from the saved state and the result of joining.
    pub fn start(
        node: Arc<Node>,
        joined: Joined,
        workers: Vec<mpsc::Sender<WorkerMessage>>,
    ) -> Started {
        let (sender, receiver) = mpsc::channel(EVENTS);
        let Joined {
            memory,
            mut me,
            lifecycle,
        } = joined;
        let (begins, is_first) = (memory.begins(), memory.is_first());
        me.actor = node.keyspace.incarnation();
        // Read the entry before gossip replaces it with the current incarnation's.
        let former = memory.state().members().get(node.id);
        node.messages.start(Incarnation {
            node: node.id,
            actor: me.actor,
            former: former.filter(|it| it.has_started()).map(|it| it.actor),
        });
        // A lone founder has no peer to rebuild from.
        let knows_layout = memory.state().layouts().newest().is_some();
        let is_alone = memory.is_alone() && knows_layout;
        if let Some(former) = former.filter(|_| !is_alone) {
            data_loss::detect_data_loss(&node, former.actor, Hlc(0));
        }
        node.seats.lease.end();
        let config = node.config.load_full();
        let mut effects = Vec::new();
        let start = Start {
            me,
            state: memory.state().clone(),
            seeds: config.peer.seeds.clone(),
        };
        let gossip = Gossip::start(MonoMs(0), rng::random_u64(), start, &mut effects);
        let stopwatch = Stopwatch {
            clock: node.clock.clone(),
            began: node.clock.now(),
        };
        let mut control = Self {
            pulse: Pulse::default(),
            gossip,
            memory,
            save_retry_at: MonoMs(0),
            catch_up: None,
            lifecycle,
            auto_join: config.cluster.auto_join,
            links: Connections::new(Arc::clone(&node), stopwatch.began, sender.clone()),
            monitor: LinkMonitor::new(Arc::clone(&node), stopwatch.clone()),
            time: TimeKeeper::new(Arc::clone(&node), stopwatch.clone()),
            layouts: LayoutDriver::new(Arc::clone(&node)),
            seats: SeatDriver::new(Arc::clone(&node), stopwatch.clone()),
            lease: LeaseRenewal::new(Arc::clone(&node)),
            gathering: gathering::start(node.id),
            refusal: WriteRefusal::default(),
            warming: warming::Warming::default(),
            publisher: Publisher::new(Arc::clone(&node)),
            workers: Workers {
                node: Arc::clone(&node),
                inboxes: workers,
                events: sender.clone(),
            },
            events: sender,
            stopwatch,
            node,
        };
        control.gossiped(effects);
        control.load_facts(begins);
        control.announce_import(is_first);
        control.learn_missing_data();
        control.check_warming();
        control.members_changed();
        control.reports_changed();
        control.refresh_layouts();
        control.layouts_changed();
        control.start_zone_seats();
        control.check_time();
        Started {
            control,
            events: receiver,
        }
    }

    /// A sender through which workers and connections report events to the control task.
    pub fn events(&self) -> mpsc::Sender<Event> {
        self.events.clone()
    }

    fn now(&self) -> MonoMs {
        self.stopwatch.now()
    }

    fn name(&self, node: NodeId) -> String {
        name_in(self.gossip.state().members(), node)
    }

    fn is_removed(&self, node: NodeId) -> bool {
        self.gossip.state().members().is_removed(node)
    }

    /// Drives the machines for as long as the node lives.
    pub async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let node = Arc::clone(&self.node);
        let mut heard = Vec::new();
        loop {
            // Connection tasks answer probes only while this heartbeat is recent.
            node.heartbeats.heard(NodeIndex::ME, node.mono_us());
            self.renew_stall_deadline(STALL_US);
            ClientLease(&node).observe();
            let now = self.now();
            let zone = self.seats.zone.as_ref();
            let due = [
                self.gossip.deadline(),
                self.lifecycle.deadline(),
                self.monitor.detector.deadline(),
                self.opinions_deadline(),
                self.seats.cluster.deadline(),
                zone.and_then(|zone| zone.seating.deadline()),
            ];
            if self.layouts.is_changing() {
                self.pulse.note_traffic(now);
            }
            let next = due
                .into_iter()
                .flatten()
                .fold(self.pulse.deadline(), Ord::min);
            let wait = Duration::from_millis(next.0.saturating_sub(now.0));
            let due = node.clock.now() + wait;
            tokio::select! {
                biased;
                count = events.recv_many(&mut heard, EVENTS) => {
                    if count == 0 {
                        return;
                    }
                }
                () = node.seats.wait() => {}
                () = node.facts.some() => {}
                () = node.admin_queue.some() => {}
                () = sleep(wait) => {}
            }
            self.monitor
                .woke_late(node.clock.now().saturating_duration_since(due));
            self.renew_stall_deadline(BLOCKED_MAX_US);
            if !heard.is_empty() {
                self.handle_events(heard.drain(..));
            }
            self.tick();
        }
    }

    /// Handles expired timers and polls the state that workers and commands share. It runs after every wake-up, so
    /// work that visits each peer or each fact belongs in [`Self::scan`].
    fn tick(&mut self) {
        let now = self.now();
        let past = |deadline: Option<MonoMs>| deadline.is_some_and(|at| at <= now);
        let due = self.pulse.take_due(now);
        if due >= Due::Poll || past(self.monitor.detector.deadline()) {
            self.poll_heartbeats();
        }
        for peer in self.monitor.unlinked.clone() {
            // A late answer must not make a disconnected peer look healthy for another second.
            if self.monitor.detector.belief(peer) == Belief::Up {
                self.detect(DetectorInput::ConnectionLost(peer));
            }
        }
        if past(self.monitor.detector.deadline()) {
            self.detect(DetectorInput::ProbeDue);
        }
        if past(self.gossip.deadline()) {
            self.node.stats.peers.gossip_rounds.fetch_add(1, Relaxed);
            self.gossip(GossipInput::Ticked);
        }
        if past(self.lifecycle.deadline()) {
            // A layout that it computes must build on the newest one.
            self.refresh_layouts();
            self.live(LifecycleInput::Ticked);
        }
        self.check_opinions();
        if self.time.watch() {
            self.check_time();
        }
        self.time.pace_hybrid_time(&self.links);
        self.announce_loss();
        self.facts_ticked();
        self.poll_catch_up();
        self.seats_ticked();
        for input in self.node.transfers.take_ended() {
            self.step_rebalance(input);
        }
        self.serve_admin_queue();
        if due == Due::Scan {
            self.scan();
        }
        self.refresh_layouts();
    }

    /// Runs the checks that no event announces.
    fn scan(&mut self) {
        self.check_time();
        for peer in self.monitor.due_probes() {
            self.probe(peer);
        }
        self.time
            .follow_silent_clocks(&self.links, self.monitor.up());
        self.retry_failed_save();
        self.check_referral();
        self.check_read_only();
        self.announce_least_w();
        self.announce_import(false);
        self.check_warming();
        self.check_health();
        self.check_lagging();
        self.check_gathering();
        // Leaving depends on the newest layout.
        self.refresh_layouts();
        self.leave_when_done();
    }

    /// Handles a batch of events. Gossip goes last and together: it tolerates delay, and one save then covers all its
    /// messages.
    fn handle_events(&mut self, events: impl IntoIterator<Item = Event>) {
        let mut gossip = Vec::new();
        for event in events {
            self.hear(event, &mut gossip);
        }
        self.gossip_all(gossip);
    }

    fn hear(&mut self, event: Event, gossip: &mut Vec<GossipInput>) {
        match event {
            Event::Frame {
                from,
                kind,
                body,
                back,
            } => self.frame(from, kind, &body, &back, gossip),
            Event::Clocks { from, shown, asked } => {
                if self.links.contains(from) && self.time.read_peer(from, shown, asked) {
                    self.check_time();
                }
            }
            Event::Connected(peer) => {
                self.monitor.unlinked.remove(&peer);
                self.links.refresh_entry(peer, self.gossip.state());
                self.detect(DetectorInput::Heard(peer));
                if self.monitor.relay(peer).is_some() {
                    // The earlier outages were caused by the direct link. Reporting a restart makes the detector probe
                    // and trust the relayed peer at once.
                    self.detect(DetectorInput::Restarted(peer));
                }
            }
            Event::Path(peer, via) => self.set_path(peer, via),
            Event::Unlinked(peer) => {
                self.monitor.unlinked.insert(peer);
                self.hear(Event::Lost(peer), gossip);
            }
            Event::Lost(peer) => {
                // Report earlier heartbeats first, so that they do not count as signs of life after the loss.
                self.poll_heartbeats();
                self.detect(DetectorInput::ConnectionLost(peer));
            }
            Event::Refused(peer) => {
                if let Some((catch_up, _)) = &mut self.catch_up {
                    catch_up.refused(peer);
                }
                self.detect(DetectorInput::ConnectRefused(peer));
            }
            Event::Incarnation(peer, life) => self.note_incarnation(peer, life),
            Event::HandedOver(scope, ticket) => self.handed_over(scope, ticket),
            Event::Settled(ticket) => self.step_rebalance(Input::Settled(ticket)),
        }
    }
}

/// The name of a node, or its ID if it is no known member.
fn name_in(members: &Members, node: NodeId) -> String {
    let entry = members.get(node);
    entry.map_or_else(|| node.to_string(), |entry| entry.name.clone())
}

fn gossip_bytes(message: &Message) -> Bytes {
    Bytes::from(message.encode())
}

#[cfg(test)]
mod tests;
