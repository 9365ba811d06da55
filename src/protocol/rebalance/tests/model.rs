//! A randomized model test of rebalancing.
//!
//! It runs five members with lagging gossip, delayed writes, restarts during a change, conflicting
//! commits and full disks. Every read must see all earlier acknowledged writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Fault, layout};
use crate::membership::{LAYOUTS_KEPT, Members};
use crate::protocol::rebalance::{Effect, Input, Progress, Transition, World};
use crate::ring::Layout;
use crate::types::{NodeId, PartitionId};

const NODES: u128 = 5;
const W: usize = 2;

/// The number of partitions that get writes. The others would behave alike.
const WRITTEN: u64 = 6;

struct Rng(u64);

impl Rng {
    fn below(&mut self, many: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        ((self.0 >> 11) % many.max(1) as u64) as usize
    }
}

/// The workers' routing table.
#[derive(Clone, Default)]
struct View {
    live: Vec<Arc<Layout>>,
    reads: Option<Arc<Layout>>,
    least: u64,
    number: u64,
}

struct Exchange {
    ticket: u64,
    partition: PartitionId,
    with: NodeId,
    /// The recipient.
    to: NodeId,
    /// The sender's writes when the sync began.
    held: BTreeSet<u64>,
}

struct Node {
    id: NodeId,
    machine: Transition,
    layouts: BTreeMap<u64, Arc<Layout>>,
    /// Each member's latest announcement, with its timestamp.
    announced: BTreeMap<NodeId, (u64, Progress)>,
    view: View,
    settling: Vec<(u64, u64)>,
    exchanges: Vec<Exchange>,
    holds: BTreeMap<PartitionId, BTreeSet<u64>>,
    up: bool,
    /// Its disk is full: it refuses writes, but serves reads.
    is_full: bool,
}

struct Write {
    id: u64,
    by: NodeId,
    partition: PartitionId,
    /// The numbers of the coordinator's routing table and of its newest layout.
    view: (u64, u64),
    quorums: Vec<Vec<NodeId>>,
    in_flight: Vec<NodeId>,
    has: BTreeSet<NodeId>,
    /// Its coordinator's process has ended.
    forgotten: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    writes: Vec<Write>,
    acknowledged: BTreeMap<PartitionId, BTreeSet<u64>>,
    rng: Rng,
    stamps: u64,
    fault: Fault,
    changes: u64,
    /// Whether a full node gets a larger disk when it must store more.
    has_disks: bool,
}

impl Node {
    fn world(&self) -> (Vec<Arc<Layout>>, BTreeMap<NodeId, Progress>) {
        let announced = self
            .announced
            .iter()
            .map(|(node, (_, announced))| (*node, *announced));
        (
            self.layouts.values().cloned().collect(),
            announced.collect(),
        )
    }

    fn learn(&mut self, layouts: &BTreeMap<u64, Arc<Layout>>) {
        for (number, layout) in layouts {
            let oldest = self.layouts.keys().next().copied().unwrap_or(0);
            match self.layouts.get(number) {
                Some(known) if known.hash() <= layout.hash() => {}
                None if self.layouts.len() >= LAYOUTS_KEPT && *number < oldest => {}
                _ => {
                    self.layouts.insert(*number, Arc::clone(layout));
                }
            }
        }
        while self.layouts.len() > LAYOUTS_KEPT {
            self.layouts.pop_first();
        }
    }
}

impl Cluster {
    fn new(seed: u64, fault: Fault) -> Self {
        let first = layout(None, &[1]);
        let node = |number| Node {
            id: NodeId(number),
            machine: Transition::faulty(NodeId(number), fault),
            layouts: BTreeMap::from([(1, Arc::clone(&first))]),
            announced: BTreeMap::new(),
            view: View::default(),
            settling: Vec::new(),
            exchanges: Vec::new(),
            holds: BTreeMap::new(),
            up: true,
            is_full: false,
        };
        Self {
            nodes: (1..=NODES).map(node).collect(),
            writes: Vec::new(),
            acknowledged: BTreeMap::new(),
            rng: Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1),
            stamps: 0,
            fault,
            changes: 0,
            has_disks: false,
        }
    }

    fn step(&mut self, at: usize, input: Input) {
        let up: BTreeSet<NodeId> = self.nodes.iter().filter(|n| n.up).map(|n| n.id).collect();
        let node = &mut self.nodes[at];
        let (layouts, progress) = node.world();
        let members = Members::default();
        let world = World {
            layouts: &layouts,
            members: &members,
            progress: &progress,
            up: &up,
            w: W as u8,
        };
        let mut effects = Vec::new();
        node.machine.step(&world, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Publish => {
                    let node = &mut self.nodes[at];
                    node.view = View {
                        live: node.machine.live().to_vec(),
                        reads: node.machine.reads().cloned(),
                        least: node.machine.least(),
                        number: node.view.number + 1,
                    };
                }
                Effect::Settle { ticket } => {
                    let node = &mut self.nodes[at];
                    node.settling.push((ticket, node.view.number));
                }
                Effect::Exchange {
                    ticket,
                    partition,
                    with,
                    gives,
                } => {
                    let node = &self.nodes[at];
                    let (from, to) = if gives {
                        (node.id, with)
                    } else {
                        (with, node.id)
                    };
                    let newest = node.machine.live().last().unwrap();
                    assert!(newest.owns(to, partition), "{to} need not hold it");
                    let from = self.nodes.iter().find(|node| node.id == from).unwrap();
                    let held = from.holds.get(&partition).cloned().unwrap_or_default();
                    self.nodes[at].exchanges.push(Exchange {
                        ticket,
                        partition,
                        with,
                        to,
                        held,
                    });
                }
                Effect::Say(progress) => {
                    self.stamps += 1;
                    let node = &mut self.nodes[at];
                    node.announced.insert(node.id, (self.stamps, progress));
                }
                Effect::TakeBack(_) => panic!("nobody is removed here"),
            }
        }
    }

    fn gossip(&mut self, from: usize, to: usize) {
        let (layouts, announced) = (
            self.nodes[from].layouts.clone(),
            self.nodes[from].announced.clone(),
        );
        let node = &mut self.nodes[to];
        node.learn(&layouts);
        for (id, announced) in announced {
            let known = node.announced.entry(id).or_insert(announced);
            if announced.0 > known.0 {
                *known = announced;
            }
        }
        self.step(to, Input::Looked);
    }

    /// An owner coordinates a write by its routing table.
    fn write(&mut self, at: usize) {
        let partition = PartitionId(self.rng.below(WRITTEN as usize) as u16);
        let node = &mut self.nodes[at];
        let view = &node.view;
        let owners = |layout: &Arc<Layout>| layout.owners(partition).collect::<Vec<_>>();
        let quorums: Vec<Vec<NodeId>> = view.live.iter().map(owners).collect();
        let all: BTreeSet<NodeId> = quorums.iter().flatten().copied().collect();
        if !all.contains(&node.id) || node.is_full {
            return;
        }
        self.stamps += 1;
        node.holds.entry(partition).or_default().insert(self.stamps);
        let newest = view.live.last().map_or(0, |layout| layout.number());
        self.writes.push(Write {
            id: self.stamps,
            by: node.id,
            partition,
            view: (view.number, newest),
            quorums,
            in_flight: all.iter().copied().filter(|to| *to != node.id).collect(),
            has: BTreeSet::from([node.id]),
            forgotten: false,
        });
    }

    /// Delivers or loses one copy of a write.
    fn deliver(&mut self) {
        let place = self.rng.below(self.writes.len());
        let Some(write) = self.writes.get_mut(place) else {
            return;
        };
        let to = self.rng.below(write.in_flight.len());
        if write.in_flight.is_empty() {
            self.writes.swap_remove(place);
            return;
        }
        let to = write.in_flight.swap_remove(to);
        let node = self.nodes.iter_mut().find(|node| node.id == to).unwrap();
        let takes = node.up && !node.is_full && write.view.1 >= node.view.least;
        if !takes || self.rng.below(12) == 0 {
            return;
        }
        node.holds
            .entry(write.partition)
            .or_default()
            .insert(write.id);
        write.has.insert(to);
        let has = |owners: &Vec<NodeId>| {
            let count = owners
                .iter()
                .filter(|owner| write.has.contains(owner))
                .count();
            count >= W.min(owners.len())
        };
        if !write.forgotten && write.quorums.iter().all(has) {
            let acknowledged = self.acknowledged.entry(write.partition).or_default();
            acknowledged.insert(write.id);
        }
    }

    /// Reads R owners, and returns an error message if they all lack an acknowledged write.
    fn read(&mut self, at: usize) -> Option<String> {
        let partition = PartitionId(self.rng.below(WRITTEN as usize) as u16);
        let by = self.nodes[at].view.reads.clone()?;
        by.member(self.nodes[at].id)?;
        let mut owners: Vec<NodeId> = by.owners(partition).collect();
        let r = 2.min(owners.len());
        while owners.len() > r {
            let gone = self.rng.below(owners.len());
            owners.swap_remove(gone);
        }
        let asked = self.nodes.iter().filter(|node| owners.contains(&node.id));
        let asked: Vec<&Node> = asked.collect();
        if asked.iter().any(|node| !node.up) {
            return None;
        }
        let found = asked.iter().filter_map(|node| node.holds.get(&partition));
        let found: BTreeSet<u64> = found.flatten().copied().collect();
        let lost = self
            .acknowledged
            .get(&partition)?
            .difference(&found)
            .next()?;
        Some(format!(
            "{} reads {partition:?} by layout {} from {owners:?} and misses write {lost}",
            self.nodes[at].id,
            by.number()
        ))
    }

    fn settle(&mut self, at: usize) {
        let Some(&(ticket, view)) = self.nodes[at].settling.first() else {
            return;
        };
        let id = self.nodes[at].id;
        let open = |write: &Write| {
            write.by == id && !write.forgotten && write.view.0 < view && !write.in_flight.is_empty()
        };
        if !self.writes.iter().any(open) {
            self.nodes[at].settling.remove(0);
            self.step(at, Input::Settled(ticket));
        }
    }

    /// Ends one random sync, and all syncs of partitions that get no writes.
    fn exchange(&mut self, at: usize) {
        let empty = |one: &Exchange| u64::from(one.partition.0) >= WRITTEN;
        while let Some(place) = self.nodes[at].exchanges.iter().position(empty) {
            self.end_exchange(at, place);
        }
        let count = self.nodes[at].exchanges.len();
        if count > 0 {
            let place = self.rng.below(count);
            self.end_exchange(at, place);
        }
    }

    fn end_exchange(&mut self, at: usize, place: usize) {
        let Exchange {
            ticket,
            partition,
            with,
            to,
            held,
        } = self.nodes[at].exchanges.swap_remove(place);
        let is_up = self.nodes.iter().any(|node| node.id == with && node.up);
        let taker = self.nodes.iter_mut().find(|node| node.id == to).unwrap();
        let holds = taker.holds.entry(partition).or_default();
        let is_more = !held.is_subset(holds);
        taker.is_full &= !(self.has_disks && is_more);
        let done = is_up && !(taker.is_full && is_more);
        if done {
            holds.extend(held);
        }
        self.step(
            at,
            Input::Exchanged {
                ticket,
                partition,
                with,
                done,
            },
        );
    }

    /// A member that sees no change under way commits one.
    fn commit(&mut self, at: usize) {
        let node = &self.nodes[at];
        let Some(newest) = node.layouts.values().last().cloned() else {
            return;
        };
        if node.machine.is_changing() || newest.member(node.id).is_none() {
            return;
        }
        let mut members: BTreeSet<u128> = newest.members().iter().map(|m| m.id.0).collect();
        let one = 1 + self.rng.below(NODES as usize) as u128;
        if !members.remove(&one) {
            members.insert(one);
        }
        if members.is_empty() {
            return;
        }
        let members: Vec<u128> = members.into_iter().collect();
        let next = layout(Some(&newest), &members);
        self.changes += 1;
        self.nodes[at].layouts.insert(next.number(), next);
        self.nodes[at].learn(&BTreeMap::new());
        self.step(at, Input::Looked);
    }

    fn restart(&mut self, at: usize) {
        let (id, fault) = (self.nodes[at].id, self.fault);
        for write in self.writes.iter_mut().filter(|write| write.by == id) {
            write.forgotten = true;
        }
        let node = &mut self.nodes[at];
        node.machine = Transition::faulty(id, fault);
        node.settling.clear();
        node.exchanges.clear();
        node.up = true;
        self.step(at, Input::Looked);
    }

    /// Runs one random event, and returns any violation.
    fn random_event(&mut self, calm: bool) -> Option<String> {
        let at = self.rng.below(self.nodes.len());
        if !self.nodes[at].up {
            if calm || self.rng.below(8) == 0 {
                self.restart(at);
            }
            return None;
        }
        match self.rng.below(if calm { 60 } else { 100 }) {
            0..14 => {
                let from = self.rng.below(self.nodes.len());
                if self.nodes[from].up && from != at {
                    self.gossip(from, at);
                }
            }
            14..24 => self.settle(at),
            24..40 => self.exchange(at),
            40..60 => self.deliver(),
            60..78 => self.write(at),
            78..96 => return self.read(at),
            96..98 => self.commit(at),
            98 => self.restart(at),
            _ => self.nodes[at].up = false,
        }
        None
    }

    /// Whether all members have completed the change to the newest layout.
    fn is_done(&self) -> bool {
        let newest = self
            .nodes
            .iter()
            .filter_map(|node| node.layouts.values().last());
        let newest = newest.max_by_key(|layout| layout.number()).unwrap();
        let done = |node: &Node| {
            let live = node.machine.live();
            live.len() == 1 && live[0].id() == newest.id() && !node.machine.is_changing()
        };
        let mut members = self.nodes.iter();
        members.all(|node| newest.member(node.id).is_none() || node.up && done(node))
    }
}

/// Runs one seed, optionally filling each node's disk in turn. Returns any violation, and the
/// number of changes.
fn run(seed: u64, fault: Fault, fills_disks: bool) -> (Option<String>, u64) {
    let mut cluster = Cluster::new(seed, fault);
    for at in 0..cluster.nodes.len() {
        cluster.step(at, Input::Looked);
    }
    for round in 0..6_000u64 {
        if fills_disks && round.is_multiple_of(1_000) {
            let full = (seed + round / 1_000) % NODES as u64;
            for (place, node) in (0..).zip(&mut cluster.nodes) {
                node.is_full = place == full;
            }
        }
        if let Some(wrong) = cluster.random_event(false) {
            return (Some(wrong), cluster.changes);
        }
    }
    cluster.has_disks = true;
    for _ in 0..200_000 {
        if cluster.is_done() {
            return (None, cluster.changes);
        }
        cluster.random_event(true);
    }
    (Some("the change never ends".to_owned()), cluster.changes)
}

#[test]
#[ignore = "second tier: slow"]
fn reads_see_acknowledged_writes_throughout_changes() {
    let mut changes = 0;
    for seed in 1..=12 {
        let (wrong, count) = run(seed, Fault::None, false);
        assert_eq!(wrong, None, "seed {seed}");
        changes += count;
    }
    assert!(changes > 20, "only {changes} changes were tested");
}

/// A read-only member stalls a change only if it must store more.
#[test]
#[ignore = "second tier: slow"]
fn a_full_disk_hides_nothing_and_stops_no_change() {
    for seed in 1..=12 {
        let (wrong, _) = run(seed, Fault::None, true);
        assert_eq!(wrong, None, "seed {seed}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn the_model_catches_injected_bugs() {
    for fault in [
        Fault::SyncBeforeAll,
        Fault::RetireEarly,
        Fault::ReadUnsynced,
    ] {
        let caught = (1..=100).any(|seed| {
            let (wrong, _) = run(seed, fault, false);
            wrong.is_some_and(|wrong| wrong.contains("misses write"))
        });
        assert!(caught, "{fault:?}");
    }
}
