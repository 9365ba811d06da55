//! The control task: membership, gossip, failure detection, seats and layout changes.
//!
//! One task drives all these state machines. Their decisions reach the workers as a new routing table, [`RoutingTable`].
//!
//! ```text
//!   accepted and dialled control connections ─► events ─► machines ─► effects ─► frames, files, routing table
//!   workers: connection lost, refused, contacts ─┘
//! ```
//!
//! - `bootstrap`, `join`, `seeds`, `state_file`, `catch_up`, `data_loss`: joining and restarting.
//! - `links`, `inbound`, `effects`: messages to and from the state machines.
//! - `pulse`: the periodic timer.
//! - `cluster_time`, `frame_clocks`, `silent_clocks`: the members' clocks.
//! - `probes`, `opinions`, `relay`, `link_test`, `names`: slow and broken links.
//! - `seat`, `warming`, `read_only`, `health`, `lag`, `gathering`: seats.
//! - `rebalance`, `admin`, `settings`: layout changes and cluster-wide settings.
//! - `routing_table`, `publish`: the routing table.

mod admin;
mod bootstrap;
mod catch_up;
mod cluster_time;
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
mod names;
mod opinions;
mod policy_checks;
mod probes;
mod publish;
mod pulse;
mod read_only;
mod rebalance;
pub(crate) mod relay;
pub mod routing_table;
mod seat;
pub(crate) mod second_cluster;
mod seed_gossip;
mod seeds;
mod settings;
mod silent_clocks;
mod state_file;
mod warming;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

pub(crate) use bootstrap::bootstrap;
pub(crate) use join::{JoinError, Joined, check_identity, enter};
pub(crate) use links::{accepted, local_of};
pub(crate) use state_file::Memory;

use self::links::{BLOCKED_MAX_US, Outgoing};
use self::pulse::{Due, Pulse};
use crate::control::routing_table::Indexes;
use crate::env::clock::sleep;
use crate::env::rng;
use crate::membership::catch_up::CatchUp;
use crate::membership::gathering::Gathering;
use crate::membership::lag::LagReports;
use crate::membership::{
    Belief, Detector, DetectorInput, Gossip, Health, Input as GossipInput, Lifecycle,
    LifecycleInput, Message, RoundTrips, Start,
};
use crate::node::clients::lease::ClientLease;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::{Node, Policies};
use crate::peer::FrameKind;
use crate::protocol::cluster_time::ClusterTime;
use crate::protocol::pubsub::Incarnation;
use crate::protocol::rebalance::Input;
use crate::protocol::seat::ZoneSeating;
use crate::protocol::seat::seating::Seating;
use crate::types::{Actor, Hlc, MonoMs, NodeId};
pub(crate) use crate::worker::inbox::Event;
use crate::worker::inbox::WorkerMessage;
use rebalance::Layouts;

/// The capacity of the event queue. When it is full, senders wait or drop the event.
const EVENTS: usize = 1024;

/// A longer sleep counts as a stall, because peers mark a node down after about this time.
const STALL_US: u64 = 400_000;

/// The control task's state machines and connections.
pub(crate) struct Control {
    node: Arc<Node>,
    began: Instant,
    gossip: Gossip,
    /// The fetch of the users that a start waits for.
    catch_up: Option<(CatchUp, oneshot::Sender<()>)>,
    lifecycle: Lifecycle,
    detector: Detector,
    time: ClusterTime,
    round_trips: BTreeMap<NodeId, RoundTrips>,
    /// For each peer whose direct link is broken, the member that relays to it.
    relays: BTreeMap<NodeId, NodeId>,
    health: Health,
    link_faults: health::LinkFaults,
    gathering: Gathering,
    layouts: Layouts,
    /// Whether `refresh_layouts` must run, because the layouts or the members' rebalance progress may have changed.
    look: bool,
    /// When this incarnation last refused writes.
    refused_at: Option<MonoMs>,
    memory_full_since: Option<MonoMs>,
    /// When this node will leave, after handing over all its data.
    leaves_at: Option<MonoMs>,
    indexes: Indexes,
    /// The inputs of the current routes.
    routed: Option<publish::Routed>,
    /// The policies with which the service of the current routing table was judged.
    judged_policies: Option<Arc<Policies>>,
    /// The gossiped reports of lagging owners.
    lag_reports: LagReports,
    /// The peers that the failure detector considers up.
    up: BTreeSet<NodeId>,
    links: BTreeMap<NodeId, Outgoing>,
    /// Members whose control connection has broken.
    unlinked: BTreeSet<NodeId>,
    /// Return paths on incoming connections. They are used while the peer is not a known member, or the outgoing
    /// connection is down.
    return_paths: BTreeMap<NodeId, mpsc::Sender<Vec<u8>>>,
    /// The cluster state as saved on disk.
    memory: Memory,
    /// When to retry a failed save of the cluster state.
    save_retry_at: MonoMs,
    events: mpsc::Sender<Event>,
    seating: Seating,
    lease: opinions::LeaseRenewal,
    /// The seats of this node's zone, once `WRITES LOCAL` is in use.
    zone: Option<ZoneSeating>,
    /// The setting `cluster.auto_join` as the lifecycle knows it.
    auto_join: bool,
    /// The W last passed to the seat state machine.
    quorum_of_seats: u8,
    /// The version of the rebuild state last passed to the seat state machine.
    reported_rebuild_version: u64,
    /// Whether the cache is still warming. `None` before the first check.
    warms: Option<bool>,
    /// The last incarnation seen of each member.
    incarnations: BTreeMap<NodeId, Actor>,
    workers: Vec<mpsc::Sender<WorkerMessage>>,
    /// The request and response times of each node index as last reported to the failure detector, in microseconds.
    told: Vec<(u64, u64)>,
    pulse: Pulse,
    /// The earliest time at which `skip_unseen_timestamps` may skip again.
    skips_from: MonoMs,
    /// What a hybrid time that is far ahead would have shown at this node's start, at its reduced pace.
    paced_from: Hlc,
}

/// The control task and its event queue, ready to run.
pub(crate) struct Started {
    pub(crate) control: Control,
    pub(crate) events: mpsc::Receiver<Event>,
}

impl Control {
    /// Starts the state machines from the saved state and the result of joining.
    pub(crate) fn start(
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
        let begins = memory.begins();
        let actor = {
            let actors = node.keyspace.actors.lock();
            actors.actor(node.keyspace.actor())
        };
        me.actor = actor.expect("this life's actor was interned when the keyspace was made");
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
        let mut control = Self {
            began: node.clock.now(),
            gossip,
            catch_up: None,
            lifecycle,
            detector: Detector::default(),
            time: cluster_time::start(&node),
            round_trips: BTreeMap::new(),
            relays: BTreeMap::new(),
            health: Health::default(),
            link_faults: health::LinkFaults::default(),
            gathering: gathering::start(node.id),
            layouts: Layouts::new(node.id),
            look: true,
            refused_at: None,
            memory_full_since: None,
            warms: None,
            leaves_at: None,
            indexes: Indexes::new(node.id),
            routed: None,
            judged_policies: None,
            lag_reports: LagReports::default(),
            up: BTreeSet::new(),
            links: BTreeMap::new(),
            unlinked: BTreeSet::new(),
            return_paths: BTreeMap::new(),
            memory,
            save_retry_at: MonoMs(0),
            events: sender,
            told: Vec::new(),
            pulse: Pulse::default(),
            skips_from: MonoMs(0),
            paced_from: Hlc(0),
            seating: Seating::new(node.id),
            lease: opinions::LeaseRenewal::default(),
            zone: None,
            auto_join: config.cluster.auto_join,
            quorum_of_seats: 0,
            reported_rebuild_version: 0,
            incarnations: BTreeMap::new(),
            workers,
            node,
        };
        control.gossiped(effects);
        control.load_facts(begins);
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
    pub(crate) fn events(&self) -> mpsc::Sender<Event> {
        self.events.clone()
    }

    fn now(&self) -> MonoMs {
        MonoMs((self.node.clock.now() - self.began).as_millis() as u64)
    }

    /// Drives the machines for as long as the node lives.
    pub(crate) async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let node = Arc::clone(&self.node);
        let mut heard = Vec::new();
        loop {
            // Connection tasks answer probes only while this heartbeat is recent.
            node.heartbeats().heard(NodeIndex::ME, node.mono_us());
            self.renew_stall_deadline(STALL_US);
            ClientLease(&node).observe();
            let now = self.now();
            let due = [
                self.gossip.deadline(),
                self.lifecycle.deadline(),
                self.detector.deadline(),
                self.opinions_deadline(),
                self.seating.deadline(),
                self.zone.as_ref().and_then(|zone| zone.seating.deadline()),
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
                () = node.desk.some() => {}
                () = sleep(wait) => {}
            }
            self.woke_late(node.clock.now().saturating_duration_since(due));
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
        if due >= Due::Poll || past(self.detector.deadline()) {
            self.poll_heartbeats();
        }
        for peer in self.unlinked.clone() {
            // A late answer must not make a disconnected peer look healthy for another second.
            if self.detector.belief(peer) == Belief::Up {
                self.detect(DetectorInput::ConnectionLost(peer));
            }
        }
        if past(self.detector.deadline()) {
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
        self.watch_time();
        self.pace_hybrid_time();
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
        self.measure_links();
        self.follow_silent_clocks();
        self.retry_failed_save();
        self.check_referral();
        self.check_read_only();
        self.announce_least_w();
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
            Event::Clocks { from, shown, asked } => self.clocks_shown(from, shown, asked),
            Event::Connected(peer) => {
                self.unlinked.remove(&peer);
                self.refresh_entry(peer);
                self.detect(DetectorInput::Heard(peer));
                if self.relays.contains_key(&peer) {
                    // The earlier outages were caused by the direct link. Reporting a restart makes the detector probe
                    // and trust the relayed peer at once.
                    self.detect(DetectorInput::Restarted(peer));
                }
            }
            Event::Path(peer, via) => self.set_path(peer, via),
            Event::Unlinked(peer) => {
                self.unlinked.insert(peer);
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

    /// Sends a frame on this node's connection to the peer, or on the peer's own connection if that one is down. The
    /// frame may be lost.
    fn send(&self, to: NodeId, kind: FrameKind, body: &[u8]) {
        self.send_frame(to, links::framed(&self.node, kind, body));
    }

    fn send_frame(&self, to: NodeId, frame: Vec<u8>) {
        let link = self.links.get(&to);
        let is_connected = || self.node.links.is_connected(to);
        match (link, self.return_paths.get(&to)) {
            (Some(link), None) => link.send(frame),
            (Some(link), Some(_)) if is_connected() => link.send(frame),
            // The frame is dropped if the queue is full, which gossip tolerates.
            (link, Some(back)) => {
                if let (Err(mpsc::error::TrySendError::Closed(frame)), Some(link)) =
                    (back.try_send(frame), link)
                {
                    link.send(frame);
                }
            }
            (None, None) => {}
        }
    }
}

fn gossip_bytes(message: &Message) -> Bytes {
    Bytes::from(message.encode())
}

#[cfg(test)]
mod tests;
