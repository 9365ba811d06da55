//! Three replicas of one key, whose network and background work a test drives step by step.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::commands::testing::Bench;
use crate::engine::keyspace::expiry::{Overdue, forget, reap_due};
use crate::engine::repair::gc::horizon::HorizonInputs;
use crate::engine::repair::gc::retirement::Retired;
use crate::engine::replication::outbox::Outbox;
use crate::engine::{Incoming, Locked};
use crate::protocol::gc::horizon::{Horizon, Time};
use crate::types::{Actor, ActorIndex, Database, Hlc};
use crate::version::Floor;

pub(super) const REPLICAS: usize = 3;

/// Enough actors for a counter to fold, and for a clock to be trimmed.
const CHURN_ACTORS: usize = 26;

#[derive(Clone, Debug)]
pub(super) enum Step {
    Run(usize, String),
    Wait(u64),
    /// Cuts one replica off, or heals the cut. Writes stay in flight until a later step delivers them.
    Cut(Option<usize>),
    /// Delivers the writes of one replica to its side.
    Send(usize),
    /// Delivers all writes and repairs all replicas, within each side.
    Sync,
    Collect(usize),
    /// Gives a replica a new actor, and takes what GC keeps only in memory.
    Restart(usize),
    /// Runs a command many times, with a restart after each.
    Churn(usize, String),
}

pub(super) struct Cluster {
    pub(super) replicas: [Bench; REPLICAS],
    /// The log entries in flight, by sender and receiver.
    in_flight: [[Vec<u8>; REPLICAS]; REPLICAS],
    cut_off: Option<usize>,
    has_gc: bool,
    /// The actors that a restart has ended, each with its replica.
    former: Vec<(usize, Actor)>,
}

impl Bench {
    pub(super) fn with_key<T>(&mut self, action: impl FnOnce(&mut Locked<'_>) -> T) -> T {
        let now = self.node.clock.wall();
        let mut keys = Locked::new(&self.node.keyspace, Database(0), now, &mut self.write_batch);
        keys.locks.lock_one(b"k");
        action(&mut keys)
    }

    /// Merges the record of `from`, and adopts its floor if `learns`, as anti-entropy does.
    pub(super) fn repair_from(&mut self, from: &mut Self, learns: bool) {
        let (ours, theirs) = (
            Arc::clone(&self.node.keyspace),
            Arc::clone(&from.node.keyspace),
        );
        let names = theirs.actors.lock().entries().to_vec();
        let actors: Vec<ActorIndex> = names
            .iter()
            .map(|it| ours.actors.lock().intern(*it).0)
            .collect();
        if let Some(record) = &from.with_key(|keys| {
            keys.export(theirs.place(b"k"), b"k")
                .materialized_under(&keys.locks.floor_at(theirs.place(b"k").partition))
        }) {
            let incoming = Incoming {
                place: ours.place(b"k"),
                key: b"k",
                record,
                actors: &actors,
            };
            self.with_key(|keys| keys.replica().absorb_at_once(&incoming))
                .expect("it decodes");
            self.write_batch.log.clear();
        }
        if learns {
            let floor = from.with_key(|keys| keys.locks.floor_of(b"k"));
            self.learn(
                floor
                    .iter()
                    .map(|(actor, to)| (actors[actor.0 as usize], to))
                    .collect(),
            );
        }
    }

    pub(super) fn learn(&self, floor: Floor) {
        let keyspace = &self.node.keyspace;
        keyspace.raise_floors(
            &[(keyspace.partition_of(b"k"), floor)].into(),
            keyspace.floors.lost(),
        );
    }
}

impl Cluster {
    pub(super) fn new(has_gc: bool) -> Self {
        let replicas = std::array::from_fn(|_| {
            let mut bench = Bench::new();
            bench.write_batch.logged = true;
            bench.write_batch.outbox = Some(Box::new(Outbox::new(bench.node.shared_routing())));
            bench.node.keyspace.floors.have_company();
            bench
        });
        Self {
            replicas,
            in_flight: Default::default(),
            cut_off: None,
            has_gc,
            former: Vec::new(),
        }
    }

    pub(super) fn step(&mut self, step: &Step) {
        self.wait(1);
        match *step {
            Step::Run(at, ref line) => {
                self.replicas[at].run(line);
                self.post(at);
            }
            Step::Wait(ms) => self.wait(ms),
            Step::Cut(at) => {
                self.cut_off = at;
                for Bench { node, .. } in &self.replicas {
                    let now = Time {
                        hlc: node.keyspace.clock.last(),
                        wall: node.clock.wall(),
                    };
                    node.keyspace
                        .floors
                        .observe_split(0, now, at.map(|_| Vec::new()));
                }
            }
            Step::Send(from) => self.send(from),
            Step::Sync => self.sync(),
            Step::Collect(at) if self.has_gc => {
                let Bench {
                    node, write_batch, ..
                } = &mut self.replicas[at];
                reap_due(
                    &node.keyspace,
                    write_batch,
                    node.clock.wall(),
                    10,
                    &mut Vec::new(),
                    &**node,
                );
                forget(&node.keyspace, write_batch, node.clock.wall(), 10);
                write_batch.log.clear();
            }
            Step::Collect(_) => {}
            Step::Restart(at) => self.restart(at),
            Step::Churn(at, ref line) => {
                for _ in 0..CHURN_ACTORS {
                    self.replicas[at].run(line);
                    self.restart(at);
                }
                self.post(at);
            }
        }
    }

    fn restart(&mut self, at: usize) {
        let node = &self.replicas[at].node;
        let keyspace = &node.keyspace;
        let ended = keyspace.actors.lock().actor(keyspace.actor());
        self.former.push((at, ended.expect("its own actor")));
        let actor = node.engine().intern_actor(Actor(self.former.len() as u64));
        keyspace.begin_incarnation(actor.expect("there is no log"));
        *keyspace.floors.horizon.lock() = Horizon::default();
        keyspace.floors.retirement.retired.store(None);
        keyspace.floors.all_there.store(false, Relaxed);
    }

    /// A floor for the replica `at` that covers the former actors of the replicas that `is_wanted` selects.
    fn former_floor(&self, at: usize, is_wanted: impl Fn(usize) -> bool) -> Floor {
        let node = &self.replicas[at].node;
        let now = HorizonInputs::of(node.time()).now().hlc;
        let former = self.former.iter().filter(|(of, _)| is_wanted(*of));
        former
            .map(|(_, actor)| {
                (
                    node.engine().intern_actor(*actor).expect("there is no log"),
                    now,
                )
            })
            .collect()
    }

    /// Lets all replicas fold counters and trim clocks. They must have all writes.
    fn retire(&self) {
        for (at, replica) in self.replicas.iter().enumerate() {
            let keyspace = &replica.node.keyspace;
            let retired = Retired {
                actors: Arc::new(self.former_floor(at, |_| true)),
                partitions: keyspace.partition_ids().collect(),
                lost: keyspace.floors.lost(),
            };
            keyspace
                .floors
                .retirement
                .retired
                .store(Some(Arc::new(retired)));
        }
    }

    fn wait(&self, ms: u64) {
        self.replicas.iter().for_each(|it| it.pass(ms));
    }

    /// Puts a replica's new writes in flight.
    fn post(&mut self, from: usize) {
        let log = std::mem::take(&mut self.replicas[from].write_batch.log);
        self.in_flight[from]
            .iter_mut()
            .for_each(|link| link.extend(&log));
    }

    fn peers(&self, of: usize) -> Vec<usize> {
        (0..REPLICAS)
            .filter(|it| *it != of && ![Some(of), Some(*it)].contains(&self.cut_off))
            .collect()
    }

    fn send(&mut self, from: usize) {
        for to in self.peers(from) {
            let log = std::mem::take(&mut self.in_flight[from][to]);
            let [from, to] = self.replicas.get_disjoint_mut([from, to]).expect("two");
            to.merge_log(&log, from);
            to.write_batch.log.clear();
        }
    }

    fn sync(&mut self) {
        for from in 0..REPLICAS {
            self.send(from);
            let node = &self.replicas[from].node;
            if self.has_gc {
                let mut own = self.former_floor(from, |of| of == from);
                own.raise(
                    node.keyspace.actor(),
                    HorizonInputs::of(node.time()).now().hlc,
                );
                self.replicas[from].learn(own);
            }
            for to in self.peers(from) {
                let [from, to] = self.replicas.get_disjoint_mut([from, to]).expect("two");
                to.repair_from(from, self.has_gc);
            }
        }
        let is_whole = self.cut_off.is_none();
        for Bench { node, .. } in &self.replicas {
            node.keyspace.floors.all_there.store(is_whole, Relaxed);
            let mut horizon = node.keyspace.floors.horizon.lock();
            // Nothing is in flight, so every barrier succeeds.
            for _ in (0..3).filter(|_| is_whole) {
                let ticket = horizon
                    .begin(HorizonInputs::of(node.time()).now(), |_| true)
                    .expect("nothing is compared");
                horizon.confirm(ticket, Vec::new);
            }
        }
        if self.has_gc && is_whole {
            self.retire();
        }
        if self.has_gc {
            self.expire_at_seat();
        }
    }

    fn expire_at_seat(&mut self) {
        let node = Arc::clone(&self.replicas[0].node);
        let (partition, since) = (node.keyspace.partition_of(b"k"), node.clock.wall());
        let overdue = Overdue {
            partition,
            database: Database(0),
            key: b"k"[..].into(),
            since,
        };
        let grace_ms = node
            .keyspace
            .floors
            .horizon
            .lock()
            .collection_grace_ms(since, Hlc(0));
        self.replicas[0].with_key(|keys| keys.reaper().end_collection(&overdue, grace_ms));
        if !node.keyspace.floors.horizon.lock().keeps_fields() {
            self.replicas[0]
                .with_key(|keys| keys.reaper().reclaim_fields(b"k", usize::MAX, &|_| 0));
        }
        self.post(0);
        self.send(0);
    }

    /// Reads the key on the replicas that `step` has touched.
    pub(super) fn read(&mut self, read: &str, step: &Step) -> Vec<Vec<String>> {
        let touched = match *step {
            Step::Run(at, _) | Step::Collect(at) | Step::Restart(at) | Step::Churn(at, _) => {
                at..at + 1
            }
            Step::Cut(_) => 0..0,
            Step::Wait(_) | Step::Send(_) | Step::Sync => 0..REPLICAS,
        };
        let field_ttl = read.starts_with('H').then_some("HPTTL k FIELDS 1 f");
        let lines = || [read, "PTTL k"].into_iter().chain(field_ttl);
        let replicas = self.replicas[touched].iter_mut();
        replicas
            .map(|it| lines().map(|line| it.run(line)).collect())
            .collect()
    }
}
