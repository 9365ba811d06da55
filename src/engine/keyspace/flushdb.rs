//! FLUSHDB and FLUSHALL.
//!
//! Each database has a *marker*, which is a version vector. Dots at or below it are dead wherever they turn up: in
//! memory, on disk, in a late operation or on a returning replica. Each member first reports its latest
//! timestamps, and then all members receive the joined vector. A transaction keeps commands out in between,
//! because a write that read a key then would store the old content above it (`docs/internals/transactions.md`).
//!
//! Invariants: a marker only grows. It never changes whether a dot above it is live or removed.
//!
//! | Step | Where | Function |
//! |---|---|---|
//! | Report (*fix*) the latest timestamps | Each member | `Node::fix`, `Node::flush_bounds` |
//! | Join the reports into a marker | The client's node | `joined`, `marker_of` |
//! | Store the marker, and delete what it covers | Each member | `Node::take_markers`, `flush_below` |
//!
//! For example, the marker `{a: 10, b: 6}` deletes the write `(b, 5)`, and `(b, 7)` survives it. A single node needs
//! only `Locked::flush`. A stored marker has the type `Floor`, but is not the GC floor. An *incarnation* is one run of
//! a node process, with its own actor.

pub mod reclaim;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::blocked::wake_flushed;
use super::lazy_free::{free, free_collection};
use super::locked::views::Watermarks;
use super::partition::Space;
use super::write::Author;
use super::{Keyspace, Place};
use crate::engine::sim_hooks::observer;
use crate::engine::{Locked, Policies};
use crate::protocol::transaction::flush::{Bounds, Flush};
use crate::record::{self, Collection, Record};
use crate::store::table::{TokenEntry, entry};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Actor, ActorIndex, Database, Hlc, PartitionId, Token};
use crate::version::{Dot, Floor};
use reclaim::Emptied;

/// One member's reply in the first round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fixed {
    /// The member's own clock, and the last time received from each peer's current incarnation. For an absent peer it
    /// is the time at which that must have noticed its absence.
    pub named: Vec<(Actor, Hlc)>,
    /// All other known actors, such as earlier incarnations. Each has the member's own clock, which is above all that
    /// the member has received from it.
    pub others: Vec<(Actor, Hlc)>,
}

/// The marker of one database, by actor ID.
pub type Marker = Vec<(Actor, Hlc)>;

/// Joins the members' replies into a marker.
pub fn joined(replies: &[Fixed]) -> Marker {
    let mut named = BTreeMap::new();
    let raise = |into: &mut BTreeMap<Actor, Hlc>, (actor, hlc): (Actor, Hlc)| {
        let at = into.entry(actor).or_insert(hlc);
        *at = hlc.max(*at);
    };
    for one in replies.iter().flat_map(|fixed| &fixed.named) {
        raise(&mut named, *one);
    }
    let mut marker = named.clone();
    for one in replies.iter().flat_map(|fixed| &fixed.others) {
        // A running actor's reported time takes precedence, so that its later writes survive.
        if !named.contains_key(&one.0) {
            raise(&mut marker, *one);
        }
    }
    if is_injected(Bug::FlushIsScalar) {
        let last = marker.values().copied().max().unwrap_or_default();
        marker.values_mut().for_each(|at| *at = last);
    }
    marker.into_iter().collect()
}

/// Whether every key is strong.
pub fn are_all_strong(policies: &Policies) -> bool {
    // The empty key has the policy of all keys that match no longer prefix.
    policies.is_strong(b"") && policies.iter().all(|(_, it)| it.strong)
}

/// The marker of a flush that has locked all partitions. With strong keys, the members are a majority of the owners.
///
/// An unreachable member's writes count until it must have noticed its absence. Its later ones are concurrent with the
/// flush and survive. But no write of a strong key may survive, so such keys widen the marker.
pub fn marker_of(all: &[Bounds], policies: &Policies) -> Marker {
    let fixed = all.iter().map(|it| Fixed {
        named: it.named.clone(),
        others: it.others.clone(),
    });
    let mut marker = joined(&fixed.collect::<Vec<_>>());
    if are_all_strong(policies) {
        // One time serves for all actors. A later write needs a majority, which gives it a later time.
        let last = marker.iter().map(|(_, at)| *at).max().unwrap_or_default();
        marker.iter_mut().for_each(|(_, at)| *at = last);
    } else if policies.has_strong() {
        // A member that has restarted may be the only one with a write, and no longer knows its time. So for each actor
        // that a member has not heard from since its start (`began`), cover all times up to that start.
        for (actor, at) in &mut marker {
            let unheard = all
                .iter()
                .filter(|it| it.others.iter().any(|(other, _)| other == actor));
            *at = unheard.map(|it| it.began).fold(*at, Hlc::max);
        }
    }
    marker
}

impl Flush {
    /// The marker of each database.
    pub fn markers(&self) -> Vec<(Database, Marker)> {
        let all = self.databases.iter();
        all.map(|it| (*it, self.marker.clone())).collect()
    }
}

/// For each partition and database in which keys may have survived, the number of those in memory.
type Survivors = Vec<(PartitionId, Database, u64)>;

impl Keyspace {
    /// All of this node's markers, for a peer that may have missed some.
    pub fn markers(&self) -> Vec<(Database, Marker)> {
        let actors = self.actors.lock();
        let flushed = self.flushed.load();
        let all = flushed.iter().enumerate();
        all.filter(|(_, floor)| !floor.is_empty())
            .map(|(database, floor)| {
                let named = floor
                    .iter()
                    .filter_map(|(index, hlc)| Some((actors.actor(index)?, hlc)));
                (Database(database as u8), named.collect())
            })
            .collect()
    }
}

impl Locked<'_> {
    /// The flush of a single node: empties databases with all partitions locked. If `marks`, raises their markers, so
    /// that earlier writes in the LSM tree, the log, an old copy or a backup stay deleted.
    pub fn flush(&mut self, databases: &[Database], marks: bool) {
        if self.locks.is_unlocked() {
            self.locks.lock_all();
        }
        let keyspace = self.keyspace;
        if marks {
            let (last, actors) = (keyspace.clock.last(), keyspace.actors.read().len());
            let mut flushed = keyspace.flushed.load().as_ref().clone();
            for database in databases {
                let marker = marker_mut(&mut flushed, *database);
                for actor in 0..actors {
                    marker.raise(ActorIndex(actor as u32), last);
                }
            }
            keyspace.flushed.store(Arc::new(flushed));
        }
        let mut emptied = Emptied::of(keyspace);
        self.locks.for_each_partition(|_, partition| {
            for database in databases {
                emptied.add(partition.space_mut(*database).empty());
            }
        });
        keyspace.tracking.publish_all();
        for database in databases {
            wake_flushed(self, *database);
        }
        let keys = emptied.keys();
        emptied.dispose();
        self.batch.writes += 1;
        tracing::info!(keys, databases = databases.len(), "flushed");
    }
}

impl Watermarks<'_, '_> {
    /// Whether a FLUSHDB has deleted the write.
    pub fn is_flushed_dot(&self, dot: Dot) -> bool {
        self.locked.flushed_by(|marker| marker.covers(dot))
    }
}

/// The marker of a database among all markers. It is empty if the database was never flushed.
fn marker_mut(markers: &mut Vec<Floor>, database: Database) -> &mut Floor {
    let index = usize::from(database.0);
    markers.resize_with(markers.len().max(index + 1), Floor::default);
    markers.get_mut(index).expect("resized above")
}

/// Raises the markers of these databases, and deletes all that they cover. The caller has locked all partitions.
pub fn flush_below(locked: &mut Locked<'_>, markers: &[(Database, Floor)]) -> Survivors {
    // Keys vanish here without a write, so the bases of string patches may be gone, and the clients' caches are stale.
    locked.keyspace.chains.clear();
    locked.keyspace.tracking.publish_all();
    let mut flushed = locked.keyspace.flushed.load().as_ref().clone();
    for (database, floor) in markers {
        wake_flushed(locked, *database);
        marker_mut(&mut flushed, *database).join(floor);
    }
    let flushed = Arc::new(flushed);
    locked.keyspace.flushed.store(Arc::clone(&flushed));
    observer::flushed();
    let selected_database = locked.database;
    let (mut left, mut gone) = (Survivors::new(), Vec::new());
    let mut dropped_whole = Emptied::of(locked.keyspace);
    for (database, _) in markers {
        locked.database = *database;
        let marker = flushed.get(usize::from(database.0)).unwrap_or(Floor::NONE);
        let covered_until = covered_until(locked.keyspace, marker);
        let reported = reported_for(locked.keyspace, marker);
        for id in locked.keyspace.partition_ids() {
            let space = locked.locks.partition_mut(id).space_mut(*database);
            if covered_until.is_some_and(|at| space.newest() <= at) {
                // The marker covers even the newest write, so nothing survives.
                dropped_whole.add(space.empty());
                continue;
            }
            // A write may have arrived since this node reported its time, and would survive.
            let is_late = reported.is_none_or(|at| space.newest() > at);
            let keys = flush_partition(locked, id, marker, &mut gone);
            let partition = locked.locks.partition_mut(id);
            let has_cold_keys = !partition.complete;
            let space = partition.space_mut(*database);
            // A surviving tombstone matters too. If it is logged after the marker, a replay subtracts its key again.
            if !space.table.is_empty() || is_late {
                let has_doubtful = || space.collections.iter().any(|it| it.loaded().is_doubtful());
                // `keys` lacks any survivors that are only on disk, and includes the partly loaded collections, which
                // may turn out to be empty (*doubtful*). In both cases the keys must be counted again.
                if (is_late && has_cold_keys) || has_doubtful() {
                    space.begin_recount();
                }
                left.push((id, *database, keys));
            }
        }
    }
    free(gone);
    dropped_whole.dispose();
    locked.database = selected_database;
    locked.batch.writes += 1;
    let kept: u64 = left.iter().map(|(.., keys)| keys).sum();
    tracing::info!(kept, databases = markers.len(), "flushed");
    left
}

/// The time up to which the marker covers every actor. A memtable without later writes is dropped without a scan,
/// which would take half a second per million keys. `None`: data from before this start may be later.
fn covered_until(keyspace: &Keyspace, marker: &Floor) -> Option<Hlc> {
    let actors = keyspace.actors.lock().len();
    let actors = (0..actors).map(|actor| ActorIndex(actor as u32));
    let covered = actors.map(|actor| marker.get(actor).unwrap_or_default());
    // For data from before this start, the only known bound is `began`.
    covered.min().filter(|all| *all >= keyspace.began)
}

/// The time that this node has reported for the marker, which then covers the writes that the node had received.
/// `None`: it has made no report since its start, or the marker does not include its last one.
fn reported_for(keyspace: &Keyspace, marker: &Floor) -> Option<Hlc> {
    let at = Hlc(keyspace.fixed_at.load(Ordering::Relaxed));
    let is_included = marker.get(keyspace.actor()).is_some_and(|own| own >= at);
    (at >= keyspace.began && is_included).then_some(at)
}

/// Applies the marker to one database of one partition, and returns the number of surviving keys. The old memtable is
/// added to `gone`, for the caller to free.
///
/// It has three phases: sort the old entries by what survives, move the partly loaded collections back, and write the
/// other survivors again.
fn flush_partition(
    locked: &mut Locked<'_>,
    id: PartitionId,
    marker: &Floor,
    gone: &mut Vec<Space>,
) -> u64 {
    // Take everything out, and put back what survives.
    let database = locked.database;
    let mut emptied = locked.locks.partition_mut(id).space_mut(database).empty();
    locked.batch.sizes -= emptied.sizes();
    let actors = locked.keyspace.actors.lock().clone();
    let mut survivors: Vec<(Token, Box<[u8]>, Record)> = Vec::new();
    let mut keep = |slot: &TokenEntry, left: Record| {
        if !left.is_flushed(marker) {
            survivors.push((slot.token, slot.entry.key().into(), left));
        }
    };
    // `stale`: the LSM tree has elements of a removed collection, which the GC scan must delete.
    let (element_key, mut stale) = (*locked.keyspace.element_key(), false);
    let mut partial: Vec<(Token, Box<[u8]>, Box<Collection>)> = Vec::new();
    for slot in emptied.table.iter() {
        if slot.entry.is(entry::ABSENT | entry::LOADING) {
            continue;
        }
        let encoded = slot.entry.record();
        if let Some(mut collection) = emptied.collections.remove_of(encoded, &element_key) {
            stale |= collection.is_kept();
            if collection.live_dots().is_below(marker) {
                // No element survives, but the history may still record later removals.
                let past = Record::from_parts(collection.clock().clone(), Vec::new());
                free_collection(collection);
                keep(slot, past);
            } else if collection.is_partial() {
                // Its elements on disk cannot be checked now. This makes its next use load and strip all of it.
                collection.loading().doubt();
                partial.push((slot.token, slot.entry.key().into(), collection));
            } else {
                collection.merger().strip(marker, &actors);
                keep(slot, collection.record());
            }
        } else if let Some(left) = record::unflushed(encoded, marker)
            && let Ok(left) = record::decode(&left)
        {
            keep(slot, left);
        }
    }
    // A partly loaded collection returns as it is.
    for (token, key, collection) in partial {
        let Some(entry) = emptied.table.remove(token, &key) else {
            continue;
        };
        let space = locked.locks.partition_mut(id).space_mut(database);
        let sizes = space.put_back(token, entry, collection);
        locked.batch.sizes += sizes;
    }
    gone.push(emptied);
    rewrite(locked, id, &survivors);
    let space = locked.locks.partition_mut(id).space_mut(database);
    space.stale |= stale;
    space.keys()
}

/// Stores survivors like writes, so that they are logged again after the marker. They are not replicated, because each
/// owner applies the marker itself.
fn rewrite(locked: &mut Locked<'_>, id: PartitionId, survivors: &[(Token, Box<[u8]>, Record)]) {
    let was_replicating = locked.batch.set_replicating(false);
    for (token, key, record) in survivors {
        let place = Place {
            partition: id,
            token: *token,
        };
        locked.put(place, key, record, record.last(), Author::Others);
    }
    locked.batch.set_replicating(was_replicating);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Engine};
    use crate::engine::WriteBatch;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
    use crate::env::Clock;
    use crate::node::Node;

    #[test]
    fn a_running_actors_reported_time_takes_precedence() {
        let (a, b, gone) = (Actor(1), Actor(2), Actor(3));
        let replies = [
            Fixed {
                named: vec![(a, Hlc(10)), (b, Hlc(4))],
                others: vec![(gone, Hlc(10))],
            },
            Fixed {
                named: vec![(b, Hlc(6))],
                others: vec![(a, Hlc(99)), (gone, Hlc(12))],
            },
        ];
        let wanted = vec![(a, Hlc(10)), (b, Hlc(6)), (gone, Hlc(12))];
        assert_eq!(joined(&replies), wanted);
    }

    /// If a node reported a stale time for a peer's previous incarnation, that incarnation's last writes would survive.
    #[test]
    fn an_ended_incarnation_is_not_reported_as_running() {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node = Node::open(config, Clock::System).expect("opens");
        let mut routing = RoutingTable::clone(&node.routing());
        let other = routing.nodes[0].clone();
        routing.nodes.push(other);
        node.routing.store(Arc::new(routing));
        let (peer, former, present) = (NodeIndex(1), Actor(1), Actor(2));
        node.engine().intern_actor(former).expect("there is no log");
        node.heartbeats.record_member_entry(peer, former);
        node.heartbeats.record_incarnation(peer, former, Hlc(4));
        let flushed = |theirs: Fixed| {
            let (now, mut write_batch) = (node.clock.wall(), WriteBatch::unlogged());
            let mut locked = Locked::new(&node.keyspace, Database(0), now, &mut write_batch);
            let marker = joined(&[node.fix(&mut locked), theirs]);
            let to = marker.into_iter().find(|(actor, _)| *actor == former);
            to.map(|(_, to)| to)
        };
        // It may still be running, and writing out of this node's reach.
        assert_eq!(flushed(Fixed::default()), Some(Hlc(4)));
        node.heartbeats.record_member_entry(peer, present);
        let theirs = Fixed {
            named: vec![(present, Hlc(20))],
            others: vec![(former, Hlc(12))],
        };
        assert!(flushed(theirs) >= Some(Hlc(12)));
    }

    #[test]
    fn a_collection_keeps_what_is_above_the_marker() {
        use crate::record::Kind;
        let mut fixture = Fixture::new(4, false);
        let add = |fixture: &mut Fixture, member: &str| {
            fixture.run(|l| {
                let mut change = l.change(b"s", Kind::Set).expect("a set");
                change.add(member.as_bytes());
            });
        };
        add(&mut fixture, "old");
        let at = fixture.keyspace.clock.last();
        fixture.now.0 += 5;
        add(&mut fixture, "new");
        let me = fixture.keyspace.actor();
        let marker: Floor = [(me, at)].into_iter().collect();
        fixture.run(|l| flush_below(l, &[(Database(0), marker)]));
        let members: Vec<Vec<u8>> = fixture.run(|l| {
            let set = l.members(b"s").expect("a set").expect("it lives");
            set.iter().map(<[u8]>::to_vec).collect()
        });
        assert_eq!(members, [b"new"]);
        fixture.bytes();
    }

    /// A scan would run with all partitions locked.
    #[test]
    fn a_fully_covered_memtable_is_dropped_without_a_scan() {
        let mut fixture = Fixture::new(1, false);
        fixture.set("old", "1", None);
        let at = fixture.keyspace.clock.last();
        // A scan would keep this key. The memtable's newest timestamp is set back to hide it.
        fixture.set("new", "2", None);
        fixture.run(|l| {
            let partition = l.locks.partition_mut(PartitionId(0));
            partition.space_mut(Database(0)).set_newest(at);
        });
        let marker: Floor = [(fixture.keyspace.actor(), at)].into_iter().collect();
        fixture.run(|l| flush_below(l, &[(Database(0), marker)]));
        assert_eq!(fixture.count(), 0);
    }

    #[test]
    fn keys_above_the_marker_survive() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("old", "1", None);
        let at = fixture.keyspace.clock.last();
        fixture.now.0 += 5;
        fixture.set("new", "2", Some(1_000));
        let me = fixture.keyspace.actor();
        let marker: Floor = [(me, at)].into_iter().collect();
        let left = fixture.run(|l| flush_below(l, &[(Database(0), marker.clone())]));
        assert!(!fixture.exists("old") && fixture.exists("new"));
        assert_eq!(left.iter().map(|(.., keys)| keys).sum::<u64>(), 1);
        assert_eq!(fixture.count(), 1);
        fixture.bytes();
        // Applying the marker again changes nothing.
        fixture.run(|l| flush_below(l, &[(Database(0), marker)]));
        assert!(fixture.exists("new"));
    }
}
