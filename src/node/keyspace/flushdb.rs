//! FLUSHDB and FLUSHALL over many nodes. A flush is a marker: per database a vector
//! actor → hlc; dots at or below it are dead wherever they are met: in a table, a tree, a log, a late
//! operation, a replica that was away. Two rounds make one: each member fixes what it has minted, then
//! the joined vector is made known to all.
//!
//! What is always true: a marker only grows; a dot above it lives, or stays removed, whatever was flushed beside it.

pub(super) mod reclaim;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Place;
use super::lazy_free::{free, free_collection};
use super::partition::Space;
use crate::node::sim_hooks::observer::{self, Happened};
use crate::node::storage::wal::commit::LOG_FAILED;
use crate::node::{Locked, Node};
use crate::record::{self, Collection, Record};
use crate::store::table::{Slot, entry};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Actor, ActorIndex, Database, Hlc, PartitionId, Token};
use crate::version::Floor;
use reclaim::Emptied;

/// What one member says when a flush begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fixed {
    /// Up to where this member has minted, and the last that it has heard from other members: in their
    /// present lives.
    pub named: Vec<(Actor, Hlc)>,
    /// Actors of former lives, and those of which nobody present knows whose they are.
    pub others: Vec<(Actor, Hlc)>,
}

/// The vector of one database, in actors' own names.
pub type Marker = Vec<(Actor, Hlc)>;

/// The marker that follows from what the members have said.
pub fn joined(said: &[Fixed]) -> Marker {
    let mut named = BTreeMap::new();
    let raise = |into: &mut BTreeMap<Actor, Hlc>, (actor, hlc): (Actor, Hlc)| {
        let at = into.entry(actor).or_insert(hlc);
        *at = hlc.max(*at);
    };
    for one in said.iter().flat_map(|fixed| &fixed.named) {
        raise(&mut named, *one);
    }
    let mut marker = named.clone();
    for one in said.iter().flat_map(|fixed| &fixed.others) {
        // Whoever is named speaks for himself: what he minted later lives.
        if !named.contains_key(&one.0) {
            raise(&mut marker, *one);
        }
    }
    if is_planted(Wrong::FlushIsScalar) {
        let last = marker.values().copied().max().unwrap_or_default();
        marker.values_mut().for_each(|at| *at = last);
    }
    marker.into_iter().collect()
}

/// Names of keys that a flush leaves, to count them.
type Left = Vec<(PartitionId, Database, u64)>;

impl Node {
    /// The first round: fixes under all locks what this node has minted.
    pub fn fix(&self, locked: &mut Locked<'_>) -> Fixed {
        locked.lock_all();
        let last = self.keyspace.clock.last();
        let actors = self.keyspace.actors.lock();
        let view = self.view.load();
        let peers = (1..view.nodes.len()).filter_map(|place| {
            self.pulses
                .minted(crate::node::replication::routing_table::NodeIndex(
                    place as u16,
                ))
                .filter(|(_, hlc)| *hlc > Hlc(0))
        });
        let me = actors
            .actor(self.keyspace.actor())
            .map(|actor| (actor, last));
        let named: Vec<_> = me.into_iter().chain(peers).collect();
        let others = actors
            .entries()
            .iter()
            .filter(|actor| named.iter().all(|(known, _)| known != *actor));
        let others = others.map(|actor| (*actor, last)).collect();
        Fixed { named, others }
    }

    /// The second round: what is at or below the markers goes, for ever. The error is the reply.
    pub fn take_markers(
        &self,
        locked: &mut Locked<'_>,
        markers: &[(Database, Marker)],
    ) -> Result<(), &'static str> {
        let mut wanted = Vec::new();
        for (database, marker) in markers {
            let mut floor = Floor::default();
            for (actor, hlc) in marker {
                floor.raise(self.intern_actor(*actor)?, *hlc);
            }
            wanted.push((*database, floor));
        }
        locked.lock_all();
        let known = self.keyspace.flushed.load();
        wanted.retain(|(database, floor)| {
            let before = known.get(usize::from(database.0)).unwrap_or(Floor::NONE);
            let mut after = before.clone();
            after.join(floor);
            after != *before
        });
        if wanted.is_empty() {
            return Ok(());
        }
        let left = locked.flush_below(&wanted);
        if let Some(durable) = &self.durable {
            let databases: Vec<Database> = wanted.iter().map(|(database, _)| *database).collect();
            durable
                .log_flush(&databases, &left)
                .map_err(|_| LOG_FAILED)?;
        }
        Ok(())
    }

    /// All markers of this node, for one that may have been away.
    pub fn markers(&self) -> Vec<(Database, Marker)> {
        let actors = self.keyspace.actors.lock();
        let flushed = self.keyspace.flushed.load();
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
    /// Raises the markers of databases, and takes away what they cover. All partitions are locked.
    pub(in crate::node) fn flush_below(&mut self, markers: &[(Database, Floor)]) -> Left {
        self.keyspace().resets.fetch_add(1, Ordering::Release);
        self.keyspace().tracking.publish_all();
        let mut flushed = self.keyspace().flushed.load().as_ref().clone();
        for (database, floor) in markers {
            let index = usize::from(database.0);
            if flushed.len() <= index {
                flushed.resize(index + 1, Floor::default());
            }
            if let Some(marker) = flushed.get_mut(index) {
                marker.join(floor);
            }
        }
        let flushed = Arc::new(flushed);
        self.keyspace().flushed.store(Arc::clone(&flushed));
        observer::tell(|| Happened::Flushed);
        let before = self.database;
        let (mut left, mut gone) = (Left::new(), Vec::new());
        let mut whole = Emptied::of(self.keyspace());
        for (database, _) in markers {
            self.database = *database;
            let marker = flushed.get(usize::from(database.0)).unwrap_or(Floor::NONE);
            let all_below = self.all_below(marker);
            for id in self.keyspace().partition_ids() {
                let space = self.partition_mut(id).space_mut(*database);
                if all_below.is_some_and(|at| space.newest <= at) {
                    whole.add(space.empty());
                    continue;
                }
                let keys = self.flush_partition(id, marker, &mut gone);
                if keys > 0 {
                    left.push((id, *database, keys));
                }
            }
        }
        free(gone);
        whole.let_go();
        self.database = before;
        self.stage.writes += 1;
        let kept: u64 = left.iter().map(|(.., keys)| keys).sum();
        tracing::info!(kept, databases = markers.len(), "flushed");
        left
    }

    /// Up to here a marker covers whatever anybody has written: what has nothing later need not be looked
    /// through, which takes half a second for a million keys.
    fn all_below(&self, marker: &Floor) -> Option<Hlc> {
        let actors = self.keyspace().actors.lock().len();
        let actors = (0..actors).map(|actor| ActorIndex(actor as u32));
        let covered = actors.map(|actor| marker.get(actor).unwrap_or_default());
        // Of what was there before this life it is known only that it is older.
        covered.min().filter(|all| *all >= self.keyspace().began)
    }

    /// Empties one database of one partition but for what lives; how many keys do.
    fn flush_partition(&mut self, id: PartitionId, marker: &Floor, gone: &mut Vec<Space>) -> u64 {
        let (database, mut bytes, mut dirty) = (self.database, 0, 0);
        let mut emptied = self.partition_mut(id).space_mut(database).empty();
        let actors = self.keyspace().actors.lock().clone();
        let mut live: Vec<(Token, Box<[u8]>, Record)> = Vec::new();
        let mut keep = |slot: &Slot, left: Record| {
            if !left.is_flushed(marker) {
                live.push((slot.token, slot.entry.key().into(), left));
            }
        };
        let (key, mut stale) = (*self.keyspace().element_key(), false);
        let mut partial: Vec<(Token, Box<[u8]>, Box<Collection>)> = Vec::new();
        for slot in emptied.table.iter() {
            let size = slot.entry.bytes() as isize;
            bytes += size;
            dirty += if slot.entry.is(entry::DIRTY) { size } else { 0 };
            if slot.entry.is(entry::ABSENT | entry::LOADING) {
                continue;
            }
            if let Some(mut collection) = emptied.collections.remove_of(slot.entry.record(), &key) {
                bytes += collection.settled_bytes() as isize;
                dirty += collection.dirty_bytes() as isize;
                stale |= collection.is_kept();
                if collection.is_below(marker) {
                    let past = Record::from_parts(collection.clock().clone(), Vec::new());
                    free_collection(collection);
                    keep(slot, past);
                } else if collection.is_partial() {
                    collection.doubt();
                    partial.push((slot.token, slot.entry.key().into(), collection));
                } else {
                    collection.strip(marker, &actors);
                    keep(slot, collection.record());
                }
            } else if let Some(left) = record::unflushed(slot.entry.record(), marker)
                && let Ok(left) = record::decode(&left)
            {
                keep(slot, left);
            }
        }
        for (token, key, mut collection) in partial {
            let Some(mut entry) = emptied.table.remove(token, &key) else {
                continue;
            };
            let size = entry.bytes() as isize;
            bytes -= size + collection.settled_bytes() as isize;
            dirty -= collection.dirty_bytes() as isize;
            dirty -= if entry.is(entry::DIRTY) { size } else { 0 };
            let space = self.partition_mut(id).space_mut(database);
            if let Some(at) = collection.indexed() {
                space.expiring.insert((at, token));
            }
            space.field_checks.loaded(token, &mut collection);
            let mark = record::collection_mark(space.collections.add(collection));
            entry.set_record(mark.len(), |to| to.copy_from_slice(&mark));
            space.keys += 1;
            space.table.insert(token, entry);
        }
        gone.push(emptied);
        self.stage.table_bytes -= bytes;
        self.stage.dirty_bytes -= dirty;
        // Put back as any write is: into the log too, behind the marker.
        let fanning = self.stage.fanout.as_mut().map(|fanout| {
            let on = fanout.on;
            fanout.on = false;
            on
        });
        for (token, key, record) in &live {
            let place = Place {
                partition: id,
                token: *token,
            };
            self.put(place, key, record, record.last(), false);
        }
        if let (Some(on), Some(fanout)) = (fanning, &mut self.stage.fanout) {
            fanout.on = on;
        }
        // These were counted by `put`; the log counts them with the marker.
        self.stage
            .changes
            .retain(|change| change.partition != id || change.database != database);
        let space = self.partition_mut(id).space_mut(database);
        space.stale |= stale;
        space.keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::node::Stage;
    use crate::node::keyspace::fixture::Fixture;
    use crate::node::replication::routing_table::{NodeIndex, View};

    #[test]
    fn whoever_is_named_speaks_for_himself() {
        let (a, b, gone) = (Actor(1), Actor(2), Actor(3));
        let said = [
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
        assert_eq!(joined(&said), wanted);
    }

    /// Whoever had not met a member since its restart spoke for the life before, and what that had written last outlived the
    /// flush.
    #[test]
    fn nobody_speaks_for_a_life_that_is_over() {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node = Node::open(config, Clock::System).expect("opens");
        let mut view = View::clone(&node.view.load());
        let other = view.nodes[0].clone();
        view.nodes.push(other);
        node.view.store(Arc::new(view));
        let (peer, former, present) = (NodeIndex(1), Actor(1), Actor(2));
        node.intern_actor(former).expect("there is no log");
        node.pulses.named(peer, former);
        node.pulses.lives(peer, former, Hlc(4));
        let flushed = |theirs: Fixed| {
            let (now, mut stage) = (node.clock.wall(), Stage::unlogged());
            let mut locked = Locked::new(&node.keyspace, Database(0), now, &mut stage);
            let marker = joined(&[node.fix(&mut locked), theirs]);
            let to = marker.into_iter().find(|(actor, _)| *actor == former);
            to.map(|(_, to)| to)
        };
        // It may be writing where nobody here hears of it.
        assert_eq!(flushed(Fixed::default()), Some(Hlc(4)));
        node.pulses.named(peer, present);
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
        fixture.run(|l| l.flush_below(&[(Database(0), marker)]));
        let members: Vec<Vec<u8>> = fixture.run(|l| {
            let set = l.members(b"s").expect("a set").expect("it lives");
            set.iter().map(<[u8]>::to_vec).collect()
        });
        assert_eq!(members, [b"new"]);
        fixture.bytes();
    }

    /// Every entry was looked at with all partitions locked.
    #[test]
    fn what_a_marker_covers_whole_goes_in_a_moment() {
        let clock = Clock::System;
        let mut fixture = Fixture::new(4, false);
        // Others may have the processor at any moment: of some tries the best counts.
        let tries = (0..5).map(|_| {
            let began = clock.now();
            for number in 0..20_000 {
                fixture.set(&number.to_string(), "v", None);
            }
            let built = clock.now();
            let marker = [(fixture.keyspace.actor(), fixture.keyspace.clock.last())];
            let marker: Floor = marker.into_iter().collect();
            fixture.run(|l| l.flush_below(&[(Database(0), marker)]));
            let took = clock.now().duration_since(built);
            assert_eq!(fixture.count(), 0);
            (built.duration_since(began), took)
        });
        let (built, flushed): (Vec<_>, Vec<_>) = tries.unzip();
        let (built, flushed) = (built.iter().min(), flushed.iter().min());
        assert!(
            flushed.map(|took| *took * 100) < built.copied(),
            "{flushed:?} of {built:?}"
        );
    }

    #[test]
    fn what_is_above_the_marker_lives() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("old", "1", None);
        let at = fixture.keyspace.clock.last();
        fixture.now.0 += 5;
        fixture.set("new", "2", Some(1_000));
        let me = fixture.keyspace.actor();
        let marker: Floor = [(me, at)].into_iter().collect();
        let left = fixture.run(|l| l.flush_below(&[(Database(0), marker.clone())]));
        assert!(!fixture.exists("old") && fixture.exists("new"));
        assert_eq!(left.iter().map(|(.., keys)| keys).sum::<u64>(), 1);
        assert_eq!(fixture.count(), 1);
        fixture.bytes();
        // Again: nothing more goes.
        fixture.run(|l| l.flush_below(&[(Database(0), marker)]));
        assert!(fixture.exists("new"));
    }
}
