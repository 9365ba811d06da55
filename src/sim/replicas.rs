//! The replica checker, which runs after every step of a machine: two owners that have merged the same writes of a key
//! show the same value, whatever each has collected, loaded from disk or replayed.
//!
//! It keeps each node's last copy of each key, and compares a changed copy with the others. Two copies have the same
//! writes if each node has seen the other's history, and they differ only by a dead record that GC has dropped
//! somewhere. A history alone does not prove it, because a key's first write covers all earlier dots of its actor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use super::machine::Machine;
use super::oracle::Violation;
use crate::engine::keyspace::merge::ActorMap;
use crate::engine::sim_hooks::copies::take_collected;
use crate::engine::sim_hooks::observer::{Happened, KeyEvent};
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::Host;
use crate::node::Node;
use crate::record::{Collection, Kind, Record};
use crate::types::{ActorIndex, Database, WallMs};
use crate::version::{ActorTable, Dot, History, Interval};

type Key = (Database, Box<[u8]>);

/// What one run of a node process has of a key.
#[derive(Debug, Default)]
struct Replica {
    record: Record,
    /// The dots of the record's versions.
    dots: BTreeSet<Dot>,
    /// The dots of all versions that it has held.
    held: BTreeSet<Dot>,
    /// All that its histories and floors have covered.
    seen: History,
}

/// A dead record that a node has dropped.
#[derive(Debug)]
struct Past {
    dots: BTreeSet<Dot>,
    expiry: Option<WallMs>,
}

/// The checker's state for one key.
#[derive(Debug, Default)]
struct Copies {
    replicas: BTreeMap<Host, Replica>,
    /// The dots of all versions that any node has held.
    written: BTreeSet<Dot>,
    /// The dropped records that no write is concurrent with. Such a write can miss a tombstone, as in a full cache.
    pasts: Vec<Past>,
    collectors: BTreeSet<Host>,
}

impl Copies {
    fn note_collected(&mut self, host: Host, dead: &Record) {
        self.collectors.insert(host);
        let dots: BTreeSet<Dot> = dead.dots().collect();
        let seen = &mut self.replicas.entry(host).or_default().seen;
        seen.join(dead.history());
        let seen = seen.clone();
        let mut stored = self.replicas.values().flat_map(|it| &it.dots);
        if stored.all(|dot| seen.covers(*dot)) && self.pasts.iter().all(|it| it.dots != dots) {
            let expiry = dead.last_deadline();
            self.pasts.push(Past { dots, expiry });
        }
    }

    /// Stores a node's copy. `now` is the time on its clock.
    fn note_copy(&mut self, host: Host, record: Record, floor: &History, now: WallMs) {
        let replica = self.replicas.entry(host).or_default();
        replica.seen.join(floor);
        let dots: BTreeSet<Dot> = record.dots().collect();
        let is_writer = !dots.is_subset(&self.written);
        self.pasts.retain(|past| {
            let is_unseen = !past.dots.iter().all(|dot| replica.seen.covers(*dot));
            // The record is still live for a node whose clock is behind by more than GC allows for.
            let is_live = past.expiry > Some(now) && !past.dots.is_disjoint(&replica.dots);
            !(is_live || is_writer && is_unseen)
        });
        replica.seen.join(record.history());
        replica.held.extend(&dots);
        self.written.extend(&dots);
        (replica.record, replica.dots) = (record, dots);
    }

    /// Whether `other` has merged all that `one` holds, and lacks only versions whose end `one` knows.
    fn is_merged_by(&self, one: &Replica, other: &Replica) -> bool {
        let has_ended = |dot: &Dot| {
            let mut pasts = self.pasts.iter();
            pasts.any(|past| past.dots.contains(dot) && past.dots.is_subset(&one.held))
        };
        other.seen.includes(one.record.history()) && one.dots.difference(&other.dots).all(has_ended)
    }

    /// Describes how another copy with the same writes differs from that of `host`.
    fn difference(&self, host: Host, now: WallMs, actors: &ActorTable) -> Option<String> {
        let ours = self.replicas.get(&host)?;
        let others = self.replicas.iter().filter(|it| *it.0 != host);
        let mut peers = others.filter(|(_, theirs)| {
            self.is_merged_by(ours, theirs)
                && self.is_merged_by(theirs, ours)
                && ours.record.cells() != theirs.record.cells()
        });
        peers.find_map(|(peer, theirs)| {
            let records = [&ours.record, &theirs.record];
            let [here, there] = records.map(|it| shown(it, now, actors));
            let cells = records.map(Record::cells);
            (here != there)
                .then(|| format!("node {host} shows {here}, and node {peer} {there}: {cells:?}"))
        })
    }
}

/// A record's type, content and expiry time, as a client would read them.
fn shown(record: &Record, now: WallMs, actors: &ActorTable) -> String {
    let collection = Collection::from_record(record.clone(), 0, [0; 16], actors);
    let table = || actors.clone();
    match collection.shown_kind(now, table) {
        None => "nothing".to_owned(),
        Some(Kind::String) => {
            let read = record.clone().into_read();
            format!("{:?}", read.winner(actors).map(|it| (&it.value, it.expiry)))
        }
        Some(kind) => {
            let visible = collection.visible(now, table);
            let elements: Vec<_> = visible
                .elements(kind, 0..visible.count(kind))
                .filter(|it| {
                    kind != Kind::Hash || !visible.field_ttls().is_expired(it.member(), now)
                })
                .map(|it| (it.shared_name(), it.value()))
                .collect();
            let expiry = collection.ttl().shown_deadline(now, table);
            format!("{kind:?} {elements:?} until {expiry:?}")
        }
    }
}

/// The state of the replica checker.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    keys: BTreeMap<Key, Copies>,
    /// All copies use the indexes of this table.
    actors: ActorTable,
    /// The latest time on any clock. Copies are read at this time, because a node may have reaped up to it.
    latest: WallMs,
    /// The last incarnation checked on each host.
    incarnations: BTreeMap<Host, Weak<Node>>,
    /// The first violation.
    pub(super) broken: Option<Violation>,
}

impl Replicas {
    /// Checks the keys that a machine has changed, loaded or collected in its last step, and all keys after a restart.
    pub(super) fn look(&mut self, machine: &Machine, happened: &[Happened]) {
        let collected = take_collected();
        let Some(node) = machine.node().filter(|_| self.broken.is_none()) else {
            return;
        };
        let (host, now) = (machine.host, WallMs(machine.ahead_ms() + simulated_ms()));
        self.latest = self.latest.max(now);
        let mut changed = self.restarted_keys(host, &node);
        for event in happened {
            if let Happened::To(database, key, KeyEvent::Merged | KeyEvent::Written(_)) = event
                && *database != Database::INTERNAL
            {
                changed.insert((*database, key.clone()));
            }
        }
        if changed.is_empty() && collected.is_empty() {
            return;
        }
        let names = node.keyspace.actors.lock().entries().to_vec();
        let indexes: Vec<ActorIndex> = names.iter().map(|it| self.actors.intern(*it).0).collect();
        let renamed = |record: &Record| {
            ActorMap(&indexes)
                .record(record.clone())
                .expect("a node knows its records' actors")
        };
        for dead in collected {
            let key = (dead.database, dead.key);
            if let Some(copies) = self.keys.get_mut(&key) {
                copies.note_collected(host, &renamed(&dead.record));
                changed.insert(key);
            }
        }
        self.broken = changed.iter().find_map(|key| {
            let (record, floor) = node.keyspace.observed_record(key.0, &key.1)?;
            let floor: History = floor
                .iter()
                .filter_map(|(actor, end)| {
                    Some((*indexes.get(actor.0 as usize)?, Interval::up_to(end)))
                })
                .collect();
            let copies = self.keys.entry(key.clone()).or_default();
            copies.note_copy(host, renamed(&record), &floor, now);
            let difference = copies.difference(host, self.latest, &self.actors)?;
            Some(Violation {
                invariant: "owners with the same writes show the same value",
                text: format!(
                    "{} ms, {}: {difference}",
                    simulated_ms(),
                    key.1.escape_ascii()
                ),
            })
        });
    }

    /// If the node is a new incarnation, forgets the host's copies and returns all keys. It may have lost writes.
    fn restarted_keys(&mut self, host: Host, node: &Arc<Node>) -> BTreeSet<Key> {
        let known = self.incarnations.entry(host).or_default();
        if known.as_ptr() == Arc::as_ptr(node) {
            return BTreeSet::new();
        }
        *known = Arc::downgrade(node);
        for copies in self.keys.values_mut() {
            copies.replicas.remove(&host);
        }
        self.keys.keys().cloned().collect()
    }

    /// The nodes that have dropped a dead record of this key of database 0.
    pub(super) fn collectors(&self, key: &[u8]) -> Vec<Host> {
        let copies = self.keys.get(&(Database(0), key.into()));
        copies.map_or_else(Vec::new, |it| it.collectors.iter().copied().collect())
    }
}
