//! Two laws over random histories of all types, on three replicas that are cut apart and lag:
//!
//! 1. Every replica reads the same with garbage collection as without it.
//! 2. If every write leaves its key with a TTL, no key lives for ever.
//!
//! `GC_SEEDS` sets the number of histories, and `GC_FROM` the first seed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::commands::testing::Bench;
use crate::env::rng::Sampler;
use crate::node::keyspace::expiry::{Overdue, forget, reap_due};
use crate::node::replication::outbox::Fanout;
use crate::node::{Incoming, Locked};
use crate::types::planted::{Wrong, plant};
use crate::types::{ActorIndex, Database};
use crate::version::Floor;

/// A read, and the writes of one type. `#` stands for the number of the step.
const TYPES: [(&str, &[&str]); 9] = [
    (
        "GET k",
        &[
            "SET k v#",
            "SET k v# PX 900",
            "APPEND k #",
            "SET k v# KEEPTTL",
        ],
    ),
    (
        "GET k",
        &["INCR k", "INCRBY k 100", "DECRBY k 7", "SET k #000 PX 900"],
    ),
    ("PFCOUNT k", &["PFADD k #"]),
    (
        "HMGET k f g",
        &[
            "HSET k f #",
            "HINCRBY k f 1",
            "HINCRBY k g 1",
            "HDEL k f",
            "HDEL k g",
        ],
    ),
    (
        "HMGET k f g",
        &[
            "HSET k g #",
            "HSETEX k PX 400 FIELDS 1 f #",
            "HINCRBY k f 1",
            "HPEXPIRE k 900 FIELDS 1 f",
            "HDEL k f",
        ],
    ),
    (
        "SMISMEMBER k a b",
        &["SADD k a", "SADD k b", "SREM k a", "SREM k b"],
    ),
    (
        "ZRANGE k 0 -1 WITHSCORES",
        &["ZADD k # a", "ZINCRBY k 1 a", "ZINCRBY k 1 b", "ZPOPMIN k"],
    ),
    (
        "LRANGE k 0 -1",
        &["RPUSH k #", "LPUSH k #", "LPOP k", "LSET k 0 #"],
    ),
    ("XRANGE k - +", &["XADD k * f #", "XTRIM k MAXLEN 1"]),
];
const ANY_TYPE: [&str; 5] = [
    "DEL k",
    "DEL k",
    "PEXPIRE k 400",
    "PEXPIRE k 3000",
    "PERSIST k",
];
const REPLICAS: usize = 3;

#[derive(Clone, Debug)]
enum Step {
    Run(usize, String),
    Wait(u64),
    /// Cuts one replica off, or heals the cut. Writes stay in flight until a later step delivers them.
    Cut(Option<usize>),
    /// Delivers the writes of one replica to its side.
    Send(usize),
    /// Delivers all writes and repairs all replicas, within each side.
    Sync,
    Collect(usize),
}

fn history(seed: u64) -> (&'static str, Vec<Step>) {
    let mut random = Sampler::seeded(seed);
    let (read, writes) = TYPES[seed as usize % TYPES.len()];
    let step = |number: usize| {
        let at = random.below(REPLICAS);
        match random.below(20) {
            0..6 => Step::Run(
                at,
                writes[random.below(writes.len())].replace('#', &number.to_string()),
            ),
            6..9 => Step::Run(at, ANY_TYPE[random.below(ANY_TYPE.len())].to_owned()),
            9..11 => Step::Wait(500),
            11 => Step::Cut(Some(at).filter(|_| random.below(3) > 0)),
            12 => Step::Send(at),
            13..17 => Step::Sync,
            _ => Step::Collect(at),
        }
    };
    (read, (1..60).map(step).collect())
}

struct Cluster {
    replicas: [Bench; REPLICAS],
    /// The log entries in flight, by sender and receiver.
    in_flight: [[Vec<u8>; REPLICAS]; REPLICAS],
    cut_off: Option<usize>,
    has_gc: bool,
}

impl Bench {
    fn with_key<T>(&mut self, action: impl FnOnce(&mut Locked<'_>) -> T) -> T {
        let now = self.node.clock.wall();
        let mut keys = Locked::new(&self.node.keyspace, Database(0), now, &mut self.stage);
        keys.lock_one(b"k");
        action(&mut keys)
    }

    /// Merges the record of `from`, and adopts its floor if `learns`, as anti-entropy does.
    fn repair_from(&mut self, from: &mut Self, learns: bool) {
        let (ours, theirs) = (
            Arc::clone(&self.node.keyspace),
            Arc::clone(&from.node.keyspace),
        );
        let names = theirs.actors.lock().entries().to_vec();
        let actors: Vec<ActorIndex> = names
            .iter()
            .map(|it| ours.actors.lock().intern(*it).0)
            .collect();
        if let Some(record) = &from.with_key(|keys| keys.spelled_at(theirs.place(b"k"), b"k")) {
            let incoming = Incoming {
                place: ours.place(b"k"),
                key: b"k",
                record,
                actors: &actors,
            };
            self.with_key(|keys| keys.absorb_at_once(&incoming))
                .expect("it decodes");
            self.stage.log.clear();
        }
        if learns {
            let floor = from.with_key(|keys| keys.floor_of(b"k"));
            self.learn(
                floor
                    .iter()
                    .map(|(actor, to)| (actors[actor.0 as usize], to))
                    .collect(),
            );
        }
    }

    fn learn(&self, floor: Floor) {
        let keyspace = &self.node.keyspace;
        keyspace.raise_floors(
            &[(keyspace.partition_of(b"k"), floor)].into(),
            keyspace.floors.lost(),
        );
    }
}

impl Cluster {
    fn new(has_gc: bool) -> Self {
        let replicas = std::array::from_fn(|_| {
            let mut bench = Bench::new();
            bench.stage.logged = true;
            bench.stage.fanout = Some(Box::new(Fanout::new(bench.node.view.load_full())));
            bench.node.keyspace.floors.have_company();
            bench
        });
        Self {
            replicas,
            in_flight: Default::default(),
            cut_off: None,
            has_gc,
        }
    }

    fn step(&mut self, step: &Step) {
        self.wait(1);
        match *step {
            Step::Run(at, ref line) => {
                self.replicas[at].run(line);
                self.post(at);
            }
            Step::Wait(ms) => self.wait(ms),
            Step::Cut(at) => {
                self.cut_off = at;
                for floors in self.replicas.iter().map(|it| &it.node.keyspace.floors) {
                    floors.horizon.lock().observe(0, at.is_some());
                }
            }
            Step::Send(from) => self.send(from),
            Step::Sync => self.sync(),
            Step::Collect(at) if self.has_gc => {
                let Bench { node, stage, .. } = &mut self.replicas[at];
                reap_due(
                    &node.keyspace,
                    stage,
                    node.clock.wall(),
                    10,
                    &mut Vec::new(),
                );
                forget(&node.keyspace, stage, node.clock.wall(), 10);
                stage.log.clear();
            }
            Step::Collect(_) => {}
        }
    }

    fn wait(&self, ms: u64) {
        self.replicas.iter().for_each(|it| it.pass(ms));
    }

    /// Puts a replica's new writes in flight.
    fn post(&mut self, from: usize) {
        let log = std::mem::take(&mut self.replicas[from].stage.log);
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
            to.stage.log.clear();
        }
    }

    fn sync(&mut self) {
        for from in 0..REPLICAS {
            self.send(from);
            let node = &self.replicas[from].node;
            if self.has_gc {
                self.replicas[from].learn(Floor::from_iter([(
                    node.keyspace.actor(),
                    node.horizon_now().hlc,
                )]));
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
                    .begin(node.horizon_now(), |_| true)
                    .expect("nothing is compared");
                horizon.confirm(ticket, Vec::new);
            }
        }
        // The elements that outlive a TTL appear only after this delete, so it also runs without GC.
        if is_whole || self.has_gc {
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
            .collection_grace_ms(since);
        self.replicas[0].with_key(|keys| keys.end(&overdue, grace_ms));
        if self.has_gc && !node.keyspace.floors.horizon.lock().keeps_fields() {
            self.replicas[0].with_key(|keys| keys.reclaim_fields(b"k", usize::MAX));
        }
        self.post(0);
        self.send(0);
    }

    fn read(&mut self, read: &str) -> [[String; 3]; REPLICAS] {
        self.replicas
            .each_mut()
            .map(|it| [read, "PTTL k", "HPTTL k FIELDS 1 f"].map(|line| it.run(line)))
    }
}

/// Heals the cut, and lets every TTL end.
const ENDING: [Step; 4] = [Step::Cut(None), Step::Sync, Step::Wait(5_000), Step::Sync];

type Law = fn(&str, &[Step]) -> Result<(), String>;

fn reads_alike(read: &str, steps: &[Step]) -> Result<(), String> {
    let mut clusters = [true, false].map(Cluster::new);
    for step in steps.iter().chain(&ENDING) {
        let [with, without] = clusters.each_mut().map(|cluster| {
            cluster.step(step);
            cluster.read(read)
        });
        if with != without {
            return Err(format!(
                "after {step:?}: {with:?} with GC, {without:?} without"
            ));
        }
    }
    Ok(())
}

fn ends(_read: &str, steps: &[Step]) -> Result<(), String> {
    let mut cluster = Cluster::new(true);
    for step in steps.iter().chain(&ENDING) {
        cluster.step(step);
        if let Step::Run(at, _) = step {
            cluster.step(&Step::Run(*at, "PEXPIRE k 1500 NX".to_owned()));
        }
    }
    (0..REPLICAS).for_each(|at| cluster.step(&Step::Collect(at)));
    let left = cluster
        .replicas
        .each_mut()
        .map(|it| [it.run("PTTL k"), it.run("DBSIZE")]);
    if left.iter().all(|it| *it == [":-2", ":0"]) {
        Ok(())
    } else {
        Err(format!("PTTL and DBSIZE are {left:?}"))
    }
}

/// The histories that break a law.
fn counterexamples(law: Law) -> impl Iterator<Item = (&'static str, Vec<Step>)> {
    let number =
        |name, default| std::env::var(name).map_or(default, |it| it.parse().expect("a number"));
    let (first, seeds): (u64, u64) = (number("GC_FROM", 0), number("GC_SEEDS", 180));
    (first..first + seeds)
        .map(history)
        .filter(move |(read, steps)| law(read, steps).is_err())
}

/// Fails with the first counterexamples, each without the steps that it does not need.
fn check(law: Law) {
    let shrink = |(read, mut steps): (&str, Vec<Step>)| {
        for at in (0..steps.len()).rev().cycle().take(2 * steps.len()) {
            let shorter: Vec<Step> = steps
                .iter()
                .take(at)
                .chain(steps.iter().skip(at + 1))
                .cloned()
                .collect();
            if at < steps.len() && law(read, &shorter).is_err() {
                steps = shorter;
            }
        }
        format!(
            "{steps:?}\n  {}",
            law(read, &steps).expect_err("it failed before")
        )
    };
    let found: Vec<String> = counterexamples(law).take(4).map(shrink).collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn replicas_read_the_same_with_gc_as_without() {
    check(reads_alike);
}

#[test]
fn no_merge_makes_an_expiring_key_immortal() {
    check(ends);
}

#[test]
fn the_laws_catch_injected_bugs() {
    let bugs: [(Wrong, Law, &str); 5] = [
        (Wrong::GcIgnoresAbsentWriters, reads_alike, "GET"),
        (Wrong::ExpiryIgnoresAbsentWriters, reads_alike, ""),
        (Wrong::SurvivorsLoseTtl, ends, "GET"),
        (Wrong::SurvivorsLoseTtl, ends, "HMGET"),
        (Wrong::SurvivorsLoseTtl, ends, "LRANGE"),
    ];
    for (bug, law, command) in bugs {
        plant(Some(bug));
        let mut histories = (0..3_000)
            .map(history)
            .filter(|(read, _)| read.starts_with(command));
        assert!(
            histories.any(|(read, steps)| law(read, &steps).is_err()),
            "{bug:?} {command}"
        );
    }
    plant(None);
}

#[test]
fn an_increment_after_two_deletes_adds_to_a_concurrent_set() {
    let run = |at, line: &str| Step::Run(at, line.to_owned());
    let deletes = [
        run(0, "SET k 1"),
        Step::Sync,
        run(0, "DEL k"),
        run(2, "DEL k"),
        Step::Sync,
    ];
    let writes = [Step::Collect(1), run(0, "SET k 7"), run(1, "INCR k")];
    assert_eq!(
        reads_alike("GET k", &[&deletes[..], &writes].concat()),
        Ok(())
    );
}

#[test]
fn a_ttl_that_one_owner_has_collected_does_not_reach_a_new_collection() {
    let run = |at, line: &str| Step::Run(at, line.to_owned());
    let steps = [
        run(0, "HSET k f 1"),
        Step::Sync,
        run(0, "PEXPIRE k 3000"),
        run(2, "DEL k"),
        Step::Sync,
        Step::Collect(0),
        run(0, "HSET k f 2"),
        Step::Send(0),
    ];
    assert_eq!(reads_alike("HGET k f", &steps), Ok(()));
}

#[test]
fn an_expired_field_does_not_return_when_its_key_expires() {
    let run = |at, line: &str| Step::Run(at, line.to_owned());
    let steps = [
        run(0, "HSETEX k PX 400 FIELDS 1 f 1"),
        run(0, "HSET k g 1"),
        Step::Wait(500),
        run(0, "PEXPIRE k 400"),
        run(2, "HINCRBY k f 1"),
    ];
    assert_eq!(reads_alike("HGET k f", &steps), Ok(()));
}

#[test]
fn a_long_cut_gives_the_result_of_a_short_one() {
    let cases: [(&[&str], &str, &str, &str); 4] = [
        (&["SET k ann EX 9"], "EXPIRE k 9", "DEL k", "nil"),
        (&["INCR k", "EXPIRE k 1"], "INCR k", "PING", "nil"),
        (&["INCRBY k 500", "EXPIRE k 1"], "EXPIRE k 9", "PING", "500"),
        (&["INCR k", "EXPIRE k 1"], "INCR k", "DEL k", "nil"),
    ];
    for (before, west, east, value) in cases {
        let run = |at, line: &str| Step::Run(at, line.to_owned());
        let cut = [
            Step::Sync,
            Step::Cut(Some(1)),
            run(1, west),
            run(0, east),
            Step::Wait(2_000),
        ];
        let heal = [
            Step::Sync,
            Step::Collect(0),
            Step::Cut(None),
            Step::Collect(2),
            Step::Sync,
        ];
        let mut cluster = Cluster::new(true);
        for step in before
            .iter()
            .map(|line| run(0, line))
            .chain(cut)
            .chain(heal)
        {
            cluster.step(&step);
        }
        for replica in &mut cluster.replicas {
            assert_eq!(replica.run("GET k"), value, "{before:?}, {west}, {east}");
        }
    }
}
