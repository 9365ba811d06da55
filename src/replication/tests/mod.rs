//! Test harness: three nodes without sockets.
//!
//! One thread passes the frames between the nodes in order, unless a link is cut. With [`World::seated`], each node
//! also runs its seat state machine.

mod bodies;
mod changes;
mod fallbacks;
mod forgetting;
mod groups;
mod large;
mod long_scripts;
mod long_work;
mod one_round;
mod outages;
mod parts;
mod paths;
mod published;
mod quorums;
mod read_batches;
mod scripts;
mod seats;
mod sloppy;
mod slow_peers;
mod steps;
mod strong;
mod undecodable;
mod units;
mod waiting;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::*;
use crate::commands::Registry;
use crate::commands::dispatch::{Dispatch, Ended};
use crate::config::{Config, Engine};
use crate::control::routing_table::{NodeIndexes, Quorums, Sources, build};
use crate::engine::replication::outbox::Outbox;
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo, Route, RoutingTable, Target};
use crate::engine::{HeldPage, Locked, Wanted, WriteBatch};
use crate::env::Clock;
use crate::membership::Members;
use crate::node::status::stats::WorkerStats;
use crate::node::{Founded, Identity, Node, Part};
use crate::peer::FrameReader;
use crate::protocol::partition_sync::{RecordPosition, RecordRange, compare};
use crate::protocol::seat::seating::{Act, Seating};
use crate::protocol::seat::{Input, Standing};
use crate::resp::{OwnedArgv, Reply};
use crate::ring::{Capacity, Layout, Member, with_fewest_moves};
use crate::session::{ClientHandle, Session};
use crate::types::{ClusterId, Database, Hlc, KeyRef, MonoMs, NodeId, PartitionId, WallMs};

struct Peer {
    node: Arc<Node>,
    plane: DataPlane,
    write_batch: WriteBatch,
    stats: WorkerStats,
    session: Session,
    /// Indexed by the requesting peer.
    served: Vec<Served>,
    /// Forwarded commands that are not answered yet, and answers that have not left.
    asked: Vec<Running>,
    answers: Vec<Vec<u8>>,
    /// The last command was refused because this node is not its seat.
    refuses: bool,
    /// The next command is a rerun whose reads are already compared.
    compared: bool,
    seating: Seating,
    indexes: NodeIndexes,
    /// The nodes that this one considers up.
    up: BTreeSet<usize>,
    published: u64,
}

/// A command on its way to its reply.
struct Running {
    /// The forwarding node and its request.
    ask: Option<(usize, ForwardedRequest)>,
    words: Vec<String>,
    pending: PendingReplies,
    output: Vec<u8>,
    executed: bool,
    /// This node refused the command because it is not the seat.
    refused: bool,
    consulted: Consulted,
}

/// A partition sync that a seat state machine has requested.
#[derive(Clone, Copy)]
struct Exchange {
    by: usize,
    with: usize,
    claim: Hlc,
    partition: PartitionId,
}

struct World {
    peers: Vec<Peer>,
    cut: BTreeSet<(usize, usize)>,
    layout: Option<Arc<Layout>>,
    /// A second live layout, which receives writes.
    next_layout: Option<Arc<Layout>>,
    now: u64,
    seat_frames: Vec<(usize, usize, Vec<u8>)>,
    exchanges: Vec<Exchange>,
    /// The nodes that became seated, in order.
    seated: Vec<usize>,
    /// Injected bug: this node's workers do not see the decisions of its seat state machine.
    deaf: Option<usize>,
}

const PARTITIONS: u16 = 64;

const CLUSTER: ClusterId = ClusterId(7);

fn session() -> Session {
    let nowhere = "127.0.0.1:1".parse().expect("an address");
    Session::new(Arc::new(ClientHandle::new(1, nowhere, nowhere, 0, 0)), true)
}

/// A frame reader over received bytes.
fn arrived(bytes: &[u8]) -> FrameReader {
    let mut reader = FrameReader::new(CLUSTER);
    reader.room().extend_from_slice(bytes);
    reader
}

fn id(of: usize) -> NodeId {
    NodeId(of as u128 + 1)
}

fn place(id: NodeId) -> usize {
    id.0 as usize - 1
}

/// The index of `other` in the routing table of `me`, which lists itself first.
fn index(me: usize, other: usize) -> NodeIndex {
    NodeIndex(match other.cmp(&me) {
        std::cmp::Ordering::Equal => 0,
        std::cmp::Ordering::Less => other as u16 + 1,
        std::cmp::Ordering::Greater => other as u16,
    })
}

fn member(of: usize) -> Member {
    Member {
        id: id(of),
        zone: "".into(),
        capacity: Capacity::ONE,
    }
}

impl World {
    fn empty() -> Self {
        let founded = Founded::random(PARTITIONS);
        Self {
            peers: (0..3).map(|id| Peer::new(id, &founded)).collect(),
            cut: BTreeSet::new(),
            layout: None,
            next_layout: None,
            now: 0,
            seat_frames: Vec::new(),
            exchanges: Vec::new(),
            seated: Vec::new(),
            deaf: None,
        }
    }

    fn connect(&mut self) {
        for me in 0..3 {
            for other in (0..3).filter(|other| *other != me) {
                self.peers[me].plane.connected(index(me, other));
                // Each node knows the others' clocks, so no write waits for a probe.
                let [now_us, shown_us] = [me, other].map(|at| self.peers[at].node.mono_us());
                let link = self.peers[me].plane.links.get_mut(index(me, other));
                link.clock.record(Some(shown_us), now_us);
            }
        }
    }

    /// Three nodes that own everything; the first is every partition's seat.
    fn of_three() -> Self {
        let mut world = Self::empty();
        for me in 0..3 {
            world.set_routing(me, &[0, 1, 2]);
        }
        world.connect();
        world.pump();
        world
    }

    /// Chooses `READS AVAILABLE` for all clients, so that their decisions run in place. This world has no executor.
    fn decide_without_owners(&mut self) {
        for peer in &mut self.peers {
            peer.session.quorum.reads = Some(crate::types::Reads::Available);
        }
    }

    /// Three nodes with a real layout, each partition with its seat.
    fn seated() -> Self {
        let mut world = Self::empty();
        let found = Layout::found(member(0), PARTITIONS, 3).expect("a cluster of one");
        let layout =
            with_fewest_moves(&found, &[member(0), member(1), member(2)], 3).expect("of three");
        world.start_all(Arc::new(layout));
        world
    }

    fn start_all(&mut self, layout: Arc<Layout>) {
        self.layout = Some(layout);
        for me in 0..3 {
            self.start(me);
        }
        self.connect();
        self.pass_time(100);
    }

    /// Starts a node's seat state machine. Members beyond the three nodes are down.
    fn start(&mut self, me: usize) {
        let layout = self.layout.clone().expect("a layout");
        let table = |layout: &Arc<Layout>| {
            let ids = (0..PARTITIONS).map(PartitionId);
            ids.map(|it| layout.owners(it).collect()).collect()
        };
        let layouts = self.layout.iter().chain(&self.next_layout);
        let live = layouts.map(table).collect();
        self.peers[me].seating = Seating::new(id(me));
        self.peers[me].up = BTreeSet::from([0, 1, 2]);
        for absent in 3..layout.members().len() {
            self.seat(me, Input::BelievedDown(id(absent)));
        }
        self.seat(me, Input::LayoutsChanged { live, n: 3, w: 2 });
        self.publish(me);
    }

    fn hlc(&self, me: usize) -> Hlc {
        self.peers[me].node.keyspace.tick(WallMs(1_000 + self.now))
    }

    fn seat(&mut self, me: usize, input: Input) {
        let (now, hlc, mut acts) = (MonoMs(self.now), self.hlc(me), Vec::new());
        self.peers[me].seating.step(now, hlc, input, &mut acts);
        self.act(me, acts);
    }

    fn act(&mut self, me: usize, acts: Vec<Act>) {
        for act in acts {
            match act {
                Act::Publish => self.publish(me),
                Act::Send { to, body } => self.seat_frames.push((me, place(to), body)),
                Act::HandOver { ticket, to, .. } => {
                    // Pending writes are sent before the yield.
                    self.carry(me, place(to));
                    let mut acts = Vec::new();
                    let now = MonoMs(self.now);
                    self.peers[me].seating.handed_over(now, ticket, &mut acts);
                    self.act(me, acts);
                }
                Act::Exchange {
                    claim,
                    partitions,
                    with,
                } => {
                    let each = with.iter().map(|with| place(*with));
                    for with in each {
                        self.exchanges
                            .extend(partitions.iter().map(|partition| Exchange {
                                by: me,
                                with,
                                claim,
                                partition,
                            }));
                    }
                }
                Act::Seated(_) => self.seated.push(me),
                Act::Unseated(..) => {}
            }
        }
    }

    /// Publishes the routing table of `me` from its state machines.
    fn publish(&mut self, me: usize) {
        let layout = self.layout.clone().expect("a layout");
        if self.deaf == Some(me) {
            return;
        }
        let peer = &mut self.peers[me];
        peer.published += 1;
        let up = peer.up.clone();
        let seats = peer.seating.map();
        let before = peer.node.shared_routing();
        let sources = Sources {
            before: None,
            members: &Members::default(),
            layout: &layout,
            others: self.next_layout.as_slice(),
            least: 0,
            quorums: Quorums {
                r: 2,
                w: 2,
                dw: 0,
                sloppy: true,
                request_timeout_ms: 1_000,
            },
            up: &|id| up.contains(&place(id)),
            seats: &seats,
        };
        let mut made = build(
            peer.published,
            &mut peer.indexes,
            &sources,
            &BTreeSet::new(),
        );
        let is_like = before.nodes.len() == made.nodes.len()
            && (before.nodes.iter().zip(&made.nodes)).all(|(a, b)| a.reachable == b.reachable);
        if is_like {
            let sources = Sources {
                before: Some(&before),
                ..sources
            };
            let again = build(
                peer.published,
                &mut peer.indexes,
                &sources,
                &BTreeSet::new(),
            );
            assert_eq!(
                again, made,
                "routes are taken over only where they are the same"
            );
        }
        // The tables are made without member entries.
        (made.knows_members, made.capabilities) = (true, crate::membership::Capabilities::all());
        peer.node.routing.store(Arc::new(made));
    }

    /// Makes `me` consider `other` up or down.
    fn believe(&mut self, me: usize, other: usize, up: bool) {
        if up {
            self.peers[me].up.insert(other);
            self.seat(me, Input::BelievedUp(id(other)));
        } else {
            self.peers[me].up.remove(&other);
            self.exchanges
                .retain(|one| one.by != me || one.with != other);
            self.seat(me, Input::BelievedDown(id(other)));
        }
        self.publish(me);
    }

    /// Cuts and disconnects all links of a node.
    fn isolate(&mut self, node: usize) {
        for other in (0..3).filter(|other| *other != node) {
            self.cut.extend([(node, other), (other, node)]);
            self.peers[node].plane.disconnected(index(node, other));
            self.peers[other].plane.disconnected(index(other, node));
        }
    }

    fn detect(&mut self, node: usize, up: bool) {
        for other in (0..3).filter(|other| *other != node) {
            self.believe(other, node, up);
            self.believe(node, other, up);
        }
    }

    fn heal(&mut self) {
        self.cut.clear();
        self.connect();
    }

    /// Advances all nodes in steps of 5 ms.
    fn pass_time(&mut self, ms: u64) {
        let until = self.now + ms;
        while self.now < until {
            self.now += 5;
            for me in 0..3 {
                let (now, hlc, mut acts) = (MonoMs(self.now), self.hlc(me), Vec::new());
                self.peers[me].seating.ticked(now, hlc, &mut acts);
                self.act(me, acts);
            }
            self.pump();
        }
    }

    /// Gives `me` a routing table in which the nodes in `up` are reachable.
    fn set_routing(&mut self, me: usize, up: &[usize]) {
        let known = |id: usize| NodeInfo {
            id: NodeId(id as u128 + 1),
            name: format!("n{id}"),
            zone: String::new(),
            peer_address: String::new(),
            client_address: String::new(),
            tls_address: String::new(),
            version: String::new(),
            cluster_address: String::new(),
            replica_port: None,
            sentinel_port: None,
            member: true,
            linked: true,
            drained: false,
            warms: false,
            reachable: up.contains(&id),
            unpromised: false,
            capabilities: crate::membership::Capabilities::all(),
            actor: None,
            too_old: None,
            gone: false,
            condition: crate::engine::replication::routing_table::Condition::default(),
        };
        let mut nodes = vec![known(me)];
        nodes.extend((0..3).filter(|other| *other != me).map(known));
        let others = (0..3).filter(|other| *other != me);
        let route = Route {
            owners: (0..3).map(|owner| index(me, owner)).collect(),
            seat: up.first().map(|seat| index(me, *seat)),
            targets: others
                .clone()
                .filter(|other| up.contains(other))
                .map(|other| Target {
                    to: index(me, other),
                    stands_for: None,
                })
                .collect(),
            missed: others
                .filter(|other| !up.contains(other))
                .map(|other| index(me, other))
                .collect(),
            mine: true,
            ..Route::default()
        };
        let peer = &mut self.peers[me];
        let routing = RoutingTable {
            stable_since: 0,
            number: peer.plane.routing.number + 1,
            layout: 2,
            written: 2,
            least: 0,
            nodes,
            routes: vec![route; usize::from(PARTITIONS)].into(),
            n: 3,
            widest: 3,
            r: 2,
            w: 2,
            dw: 0,
            request_timeout_ms: 1_000,
            has_fallbacks: true,
            alone: false,
            unseated: false,
            seats: Arc::default(),
            zone: None,
            serves_zone: false,
            preferences: Arc::default(),
            client_priority: crate::engine::replication::routing_table::ClientPriority::Preferred,
            knows_members: true,
            capabilities: crate::membership::Capabilities::all(),
        };
        peer.node.routing.store(Arc::new(routing));
        peer.plane.refresh(&mut peer.write_batch);
    }

    /// Runs a command at a node, and returns its reply once it settles or times out.
    fn run(&mut self, at: usize, words: &[&str]) -> String {
        let mut running = Running::new(None, words);
        for _ in 0..ROUNDS {
            self.peers[at].advance(&mut running, false);
            if running.is_settled() {
                break;
            }
            self.now += 5;
            self.pump();
        }
        if !running.is_settled() {
            self.peers[at].pass_deadlines();
            self.peers[at].advance(&mut running, true);
        }
        String::from_utf8(running.output).expect("text")
    }

    /// Delivers all pending frames and their answers.
    fn pump(&mut self) {
        for me in 0..3 {
            for other in (0..3).filter(|other| *other != me) {
                self.carry(me, other);
            }
        }
        for (from, to, body) in std::mem::take(&mut self.seat_frames) {
            if self.cut.contains(&(from, to)) {
                continue;
            }
            let (now, mut acts) = (MonoMs(self.now), Vec::new());
            let time = self.peers[from].node.keyspace.clock.last();
            assert!(self.peers[to].node.observe(time));
            let hlc = self.hlc(to);
            self.peers[to]
                .seating
                .received(now, hlc, (id(from), &body), &mut acts);
            self.act(to, acts);
        }
        for one in std::mem::take(&mut self.exchanges) {
            self.exchange(one);
        }
        for me in 0..3 {
            let node = Arc::clone(&self.peers[me].node);
            let (inputs, ticket) = node.seats.take();
            for input in inputs {
                self.seat(me, input);
            }
            node.seats.published(ticket);
            self.peers[me].plane.count_held_acks();
            self.peers[me].work(me);
        }
    }

    fn carry(&mut self, me: usize, other: usize) {
        let to = index(me, other);
        let peer = &mut self.peers[me];
        peer.plane.refresh(&mut peer.write_batch);
        peer.plane.flush(&mut peer.write_batch);
        peer.plane.own_leaving();
        peer.plane.own_committed();
        if self.cut.contains(&(me, other)) {
            return;
        }
        let sent = std::mem::take(&mut peer.plane.links.get_mut(to).out);
        let answers = self.peers[other].serve(me, &sent);
        if self.cut.contains(&(other, me)) {
            return;
        }
        let peer = &mut self.peers[me];
        let mut frames = arrived(&answers);
        while let Some(frame) = frames.next_frame().expect("what a node answers parses") {
            let received = peer.plane.received(to, &frame, &mut peer.write_batch);
            received.expect("what a node answers parses");
        }
    }

    /// Syncs one page each way. Defers the sync if the link is cut.
    fn exchange(&mut self, one: Exchange) {
        let Exchange {
            by,
            with,
            claim,
            partition,
        } = one;
        if self.cut.contains(&(by, with)) || self.cut.contains(&(with, by)) {
            self.exchanges.push(one);
            return;
        }
        let ours = self.peers[by].page(partition);
        let theirs = self.peers[with].page(partition);
        let difference = compare(&ours.held, &theirs.held);
        self.peers[by].repair(index(by, with), partition, &ours, &difference.send);
        self.peers[with].repair(index(with, by), partition, &theirs, &difference.want);
        self.carry(by, with);
        self.carry(with, by);
        self.seat(
            by,
            Input::Exchanged {
                claim,
                partitions: [partition].into_iter().collect(),
                with: id(with),
            },
        );
    }

    /// A key whose partition this node is the first owner of.
    fn key_of(&self, first: usize) -> String {
        let layout = self.layout.clone().expect("a layout");
        let is_first = |key: &String| {
            let partition = self.peers[0].node.keyspace.place(key.as_bytes()).partition;
            layout.owners(partition).next() == Some(id(first))
        };
        let mut keys = (0..1_000).map(|n| format!("key{n}"));
        keys.find(is_first).expect("each node is somewhere first")
    }

    /// A key of another partition.
    fn key_apart(&self, from: &str) -> String {
        let place = |key: &str| self.peers[0].node.keyspace.place(key.as_bytes()).partition;
        let mut keys = (0..1_000).map(|n| format!("key{n}"));
        let found = keys.find(|key| place(key) != place(from));
        found.expect("they are not all in one")
    }

    /// Its owners, first owner first.
    fn owners(&self, key: &str) -> [usize; 3] {
        let layout = self.layout.clone().expect("a layout");
        let partition = self.peers[0].node.keyspace.place(key.as_bytes()).partition;
        let owners: Vec<usize> = layout.owners(partition).map(place).collect();
        owners.try_into().expect("three of three")
    }

    fn standing(&self, at: usize, key: &str) -> Standing {
        let node = &self.peers[at].node;
        let partition = node.keyspace.place(key.as_bytes()).partition;
        self.peers[at].seating.map().standing(partition)
    }

    fn is_seated(&self, at: usize, key: &str) -> bool {
        matches!(self.standing(at, key), Standing::Seated { .. })
    }
}

/// Rounds that a command is given.
const ROUNDS: usize = 60;

impl Running {
    fn new(ask: Option<(usize, ForwardedRequest)>, words: &[&str]) -> Self {
        Self {
            ask,
            words: words.iter().map(|word| (*word).to_owned()).collect(),
            pending: PendingReplies::default(),
            output: Vec::new(),
            executed: false,
            refused: false,
            consulted: Consulted::default(),
        }
    }

    fn is_settled(&self) -> bool {
        self.executed && self.pending.is_empty()
    }
}

impl Peer {
    fn new(id: usize, founded: &Founded) -> Self {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node_id = NodeId(id as u128 + 1);
        let identity = Identity::made(node_id, CLUSTER, founded);
        let part = Part {
            founds: id == 0,
            alone: false,
            has_copies: true,
        };
        let node = Node::open_as(&identity, config, Clock::System, part).expect("opens");
        let mut write_batch = node.keyspace.write_batch(false);
        write_batch.outbox = Some(Box::new(Outbox::new(node.shared_routing())));
        let mut indexes = NodeIndexes::new(node_id);
        for other in 0..3 {
            indexes.of(NodeId(other + 1));
        }
        Self {
            plane: DataPlane::new(Arc::clone(&node), 32 << 20),
            node,
            write_batch,
            stats: WorkerStats::new(Registry::get().len()),
            session: session(),
            served: (0..3).map(|peer| Served::of(NodeId(peer + 1))).collect(),
            asked: Vec::new(),
            answers: vec![Vec::new(); 3],
            refuses: false,
            compared: false,
            seating: Seating::new(node_id),
            indexes,
            up: BTreeSet::new(),
            published: 0,
        }
    }

    fn execute(
        &mut self,
        words: &[&str],
        pending: Option<&mut PendingReplies>,
        output: &mut Vec<u8>,
    ) -> Ended {
        self.execute_for(None, words, pending, &mut Consulted::default(), output)
    }

    fn execute_for(
        &mut self,
        ask: Option<&ForwardedRequest>,
        words: &[&str],
        pending: Option<&mut PendingReplies>,
        consulted: &mut Consulted,
        output: &mut Vec<u8>,
    ) -> Ended {
        self.plane.refresh(&mut self.write_batch);
        let argv = OwnedArgv::from_words(words.iter().map(|word| word.as_bytes()));
        let start = output.len();
        let mut nothing = PendingReplies::default();
        let routed = pending.is_some();
        self.session.is_reported = ask.is_some();
        let pending = pending.unwrap_or(&mut nothing);
        let mut router = match ask {
            Some(ask) => Router::forwarded(&mut self.plane, pending, ask),
            None => Router::new(&mut self.plane, pending).allow_batching(),
        };
        router.set_consulted(std::mem::take(consulted));
        router.set_compared(std::mem::take(&mut self.compared));
        self.write_batch.outbox.as_mut().expect("several nodes").on = true;
        let mut dispatch = Dispatch {
            node: &self.node,
            batch: &mut self.write_batch,
            stats: &self.stats,
            elsewhere: routed.then_some(&mut router),
            now: self.node.clock.wall(),
            instant: self.node.clock.now(),
        };
        let ended = dispatch.execute(&mut self.session, argv.argv(), output);
        *consulted = router.take_consulted();
        self.refuses = router.refuses();
        router.place(Span {
            from: start,
            to: output.len(),
            ..Span::default()
        });
        pending.send_reads(&mut self.plane);
        self.write_batch.outbox.as_mut().expect("several nodes").on = false;
        ended
    }

    /// Advances a command until it finishes or must wait.
    fn advance(&mut self, running: &mut Running, last: bool) {
        let words: Vec<&str> = running.words.iter().map(String::as_str).collect();
        let forwarded = running.ask.is_some();
        loop {
            if !running.executed {
                if !running.pending.is_empty() {
                    if !running.pending.advance(&mut self.plane, last) {
                        return;
                    }
                    running.pending = PendingReplies::default();
                }
                let ask = running.ask.as_ref().map(|(_, ask)| ask);
                // Rounds are not timed here, however busy the machine is.
                let ask = ask.map(|ask| ForwardedRequest {
                    since_us: u64::MAX,
                    user: ask.user.clone(),
                    repeat: ask.repeat.clone(),
                    words: ask.words.clone(),
                    ..*ask
                });
                let ask = ask.as_ref();
                let pending = Some(&mut running.pending);
                let consulted = &mut running.consulted;
                let ended = self.execute_for(ask, &words, pending, consulted, &mut running.output);
                if ended == Ended::Again {
                    if running.pending.is_empty() {
                        continue;
                    }
                    return;
                }
                (running.executed, running.refused) = (true, self.refuses);
            }
            if !running.pending.advance(&mut self.plane, last) {
                return;
            }
            let protocol = self.session.protocol;
            let mut anew = None;
            let mut pending = std::mem::take(&mut running.pending);
            pending.assemble(
                &mut running.output,
                |text, out| Reply::new(out, protocol).error(text),
                |_, how, _| anew = Some(how),
            );
            match anew {
                None => return,
                Some(how) if !how.compared && forwarded => {
                    running.output.extend_from_slice(NOT_SEAT_REPLY);
                    running.refused = true;
                    return;
                }
                Some(how) => {
                    (running.executed, self.compared) = (false, how.compared);
                    if !how.compared {
                        return;
                    }
                }
            }
        }
    }

    /// The deadlines of all writes that this node has forwarded are past.
    fn pass_deadlines(&mut self) {
        for to in [1, 2].map(NodeIndex) {
            self.plane.links.get_mut(to).commands.end_holds();
        }
    }

    /// Advances the commands that other nodes have forwarded.
    fn work(&mut self, _me: usize) {
        for mut running in std::mem::take(&mut self.asked) {
            self.advance(&mut running, false);
            match &running.ask {
                Some((from, ask)) if running.is_settled() => {
                    let reply = (!running.refused).then_some(running.output.as_slice());
                    let answer = (ask.number, reply);
                    put_answers(&self.plane, &[answer], &mut self.answers[*from]);
                }
                _ => self.asked.push(running),
            }
        }
    }

    /// Serves a peer's frames and returns the response bytes.
    fn serve(&mut self, from: usize, bytes: &[u8]) -> Vec<u8> {
        let mut served = std::mem::take(&mut self.served[from]);
        let mut asks = Vec::new();
        let mut frames = arrived(bytes);
        while let Some(frame) = frames.next_frame().expect("what a node sends parses") {
            let received =
                served.received(&mut self.plane, &frame, &mut self.write_batch, &mut asks);
            received.expect("what a node sends parses");
        }
        let merged = served.merged();
        if served.owes(merged) {
            served.committed(&self.plane, merged, 0);
        }
        let mut out = std::mem::take(&mut served.out);
        self.served[from] = served;
        for ask in asks {
            if ask.inner && ask.words.argv().get(0) == rpc::PushMessage::NAME.first().copied() {
                let words: Vec<Box<[u8]>> = ask.words.argv().iter().map(Box::from).collect();
                let mut output = Vec::new();
                let mut reply = Reply::new(&mut output, crate::resp::Protocol::Resp2);
                rpc::answer(
                    &self.node,
                    &mut self.write_batch,
                    ask.database,
                    &words,
                    &mut reply,
                );
                drop(reply);
                put_answers(&self.plane, &[(ask.number, Some(&output[..]))], &mut out);
                continue;
            }
            let text = |word: &[u8]| std::str::from_utf8(word).expect("text").to_owned();
            let words: Vec<String> = ask.words.argv().iter().map(text).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let running = Running::new(Some((from, ask)), &words);
            self.asked.push(running);
        }
        self.work(0);
        out.append(&mut self.answers[from]);
        out
    }

    fn page(&mut self, partition: PartitionId) -> HeldPage {
        let wanted = Wanted {
            partition,
            range: RecordRange::ALL,
            items: usize::MAX,
            databases: 16,
        };
        let page = self.node.held_now(&wanted, &mut self.write_batch);
        page.expect("there is no tree to fail")
    }

    fn repair(
        &mut self,
        to: NodeIndex,
        partition: PartitionId,
        page: &HeldPage,
        at: &[RecordPosition],
    ) {
        for (place, key) in page.keys.iter().filter(|(place, _)| at.contains(place)) {
            let database = place.database;
            let token = place.token;
            let now = self.node.clock.wall();
            let mut locked = Locked::new(&self.node.keyspace, database, now, &mut self.write_batch);
            locked.locks.lock_at(partition);
            let place = crate::engine::Place { partition, token };
            let record = locked
                .export(place, key)
                .encoded()
                .map(std::borrow::Cow::into_owned);
            let named = KeyRef {
                partition,
                database,
                token,
                key,
            };
            let outbox = locked.batch.outbox.as_mut().expect("several nodes");
            outbox.repair(to, named, &record.expect("it was just read"));
        }
    }

    /// Drops a key without the node noticing.
    fn lose(&mut self, key: &str) {
        let place = self.node.keyspace.place(key.as_bytes());
        let mut partition = self.node.keyspace.lock(place.partition);
        let table = &mut partition.space_mut(Database(0)).table;
        assert!(table.remove(place.token, key.as_bytes()).is_some());
    }

    /// Reads the local copy of a key.
    fn own(&mut self, key: &str) -> String {
        let mut output = Vec::new();
        self.execute(&["GET", key], None, &mut output);
        String::from_utf8(output).expect("text")
    }
}
