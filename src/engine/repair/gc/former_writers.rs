//! Raises the floors of *former writers*: running nodes that have written to a partition, and then dropped their copy.
//!
//! Only a node that holds all its writes can raise its own entry. After a move, after serving as a fallback, or after
//! an eviction, it cannot, so the tombstones of its writes would stay for as long as it runs. A round of retirement
//! brings every owner those writes, like those of a dead actor. The owner then raises the entry itself. A node that
//! owns the partition again thereby passes its dropped writes, and from then on raises its entry as before. An actor
//! that has a successor (`repair/gc/renewal.rs`) is a former writer of every partition.
//!
//! Invariant: a round raises only an entry that exists. A partition that has lost all its copies has none, so it still
//! accepts the actor's writes from a backup. A fallback has none either, until it reports its release to the owners.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::partition::{Partition, Space};
use crate::engine::transaction::IntentActors;
use crate::protocol::gc::Floors;
use crate::types::{Actor, ActorIndex, Hlc, PartitionId};
use crate::version::Floor;

/// The time of an entry that covers no write, and so need not be logged. It only lets a round raise the entry.
pub const NO_WRITE: Hlc = Hlc(1);

/// The reports of released partitions.
#[derive(Debug, Default)]
pub struct Releases {
    /// This node's releases that the owners do not know of, each with the actors whose writes it had.
    unsent: Mutex<Floors>,
    received: AtomicU64,
}

impl Releases {
    pub fn queue(&self, id: PartitionId, actors: &Floor) {
        self.unsent.lock().entry(id).or_default().join(actors);
    }

    /// A caller that fails to send one must queue it again.
    pub fn take_unsent(&self) -> Floors {
        std::mem::take(&mut self.unsent.lock())
    }

    /// The number of reports from peers. Each needs a round that begins after it.
    pub fn received(&self) -> u64 {
        self.received.load(Relaxed)
    }
}

/// An actor of a member, with that member's time at the first census of a round.
#[derive(Clone, Copy, Debug)]
pub struct Writer {
    pub actor: Actor,
    pub index: ActorIndex,
    /// After the round, its writes up to this time are here, or in an intent.
    pub clock: Hlc,
}

/// The former writers of a node's partitions.
#[derive(Clone, Copy)]
pub struct FormerWriters<'k>(pub &'k Keyspace);

impl FormerWriters<'_> {
    /// Queues the report of a partition that this node is about to release, if it may have written there.
    pub(in crate::engine) fn note_release(self, id: PartitionId, partition: &Partition) {
        let is_written = |space: &Space| space.newest() > Hlc(0) || !space.table.is_empty();
        if partition.keys() > 0 || partition.spaces().any(|(_, space)| is_written(space)) {
            // An earlier release has reported this node's own actor, and the owners may have lost all copies since.
            let me = Some(self.0.actor()).filter(|me| partition.has_own_writes(*me));
            let actors = partition.floor.iter().map(|(actor, _)| actor).chain(me);
            self.0.floors.releases.queue(id, &entries_for(actors));
        }
    }

    /// Takes a peer's report of a release, and gives each of its actors an entry.
    pub fn receive_release(self, id: PartitionId, actors: Vec<ActorIndex>) {
        let floors = &self.0.floors;
        let entries = Floors::from([(id, entries_for(actors.into_iter()))]);
        self.0.raise_floors(&entries, floors.lost());
        floors.releases.received.fetch_add(1, Relaxed);
    }

    /// Whether this node has dropped own writes of a partition, and has no entry there that a round could raise.
    pub fn lacks_own_entry(self, id: PartitionId) -> bool {
        let (me, partition) = (self.0.actor(), self.0.lock_unless_busy(id));
        partition.is_ok_and(|it| !it.has_own_writes(me) && it.floor.get(me).is_none())
    }

    /// Gives the actor `me` an entry in partitions where another owner has one, unless a floor was lost since `lost`.
    pub fn add_own_entries(
        self,
        ids: impl Iterator<Item = PartitionId>,
        me: ActorIndex,
        lost: u64,
    ) {
        let entries = ids.map(|id| (id, entries_for(std::iter::once(me))));
        self.0.raise_floors(&entries.collect(), lost);
    }

    /// Adds the entries that a successful round has proved for a partition to `floors`. Returns false if a prepared
    /// transaction holds one back, so that another round is needed.
    ///
    /// `writers` are the actors of this node, and of the members that do not own the partition. `intents` are from
    /// before the round's last pass, which has brought the writes of all intents that had ended by then.
    pub fn cover(
        self,
        id: PartitionId,
        writers: impl Iterator<Item = Writer>,
        intents: &IntentActors,
        floors: &mut Floors,
    ) -> bool {
        let (me, partition) = (self.0.actor(), self.0.lock(id));
        let is_former = |it: &Writer| {
            partition.floor.get(it.index).is_some()
                && (it.index != me || !partition.has_own_writes(me))
        };
        let mut is_complete = true;
        for writer in writers.filter(is_former) {
            // Only this node's reservations say where the dots of an intent begin.
            let is_held = if writer.actor.shares_incarnation(self.0.incarnation()) {
                let limit = partition.reservations.floor_limit();
                limit.is_some_and(|at| at < writer.clock)
            } else {
                intents.contains(&(id, writer.actor))
            };
            if is_held {
                is_complete = false;
            } else {
                let floor = floors.entry(id).or_default();
                floor.raise(writer.index, writer.clock);
            }
        }
        is_complete
    }
}

fn entries_for(actors: impl Iterator<Item = ActorIndex>) -> Floor {
    actors.map(|actor| (actor, NO_WRITE)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::version::Dot;

    #[test]
    fn an_entry_rises_only_if_it_exists_and_its_actor_has_no_intent() {
        let fixture = Fixture::new(4, false);
        let former = FormerWriters(&fixture.keyspace);
        let [known, reported, prepared, lost] = [0, 1, 2, 3].map(PartitionId);
        let writer = Writer {
            actor: Actor(fixture.keyspace.incarnation().0 + 1),
            index: ActorIndex(1),
            clock: Hlc(90),
        };
        let entry = |at| Floor::from_iter([(writer.index, Hlc(at))]);
        let entries = [(known, entry(10)), (prepared, entry(10))].into();
        fixture.keyspace.raise_floors(&entries, 0);
        former.receive_release(reported, vec![writer.index]);
        let (intents, mut floors) = ([(prepared, writer.actor)].into(), Floors::new());
        let are_complete = [known, reported, prepared, lost]
            .map(|id| former.cover(id, [writer].into_iter(), &intents, &mut floors));
        assert_eq!(are_complete, [true, true, false, true]);
        assert_eq!(floors, [(known, entry(90)), (reported, entry(90))].into());
    }

    /// An entry that it learns from a peer can lie below the dropped writes. If it then raised that entry, it would
    /// take them for deleted.
    #[test]
    fn a_node_raises_its_own_entry_again_only_above_its_dropped_writes() {
        let mut fixture = Fixture::new(1, false);
        let keyspace = std::sync::Arc::clone(&fixture.keyspace);
        let (id, me) = (PartitionId(0), keyspace.actor());
        let before = keyspace.tick(fixture.now);
        fixture.set("k", "v", None);
        assert_eq!(keyspace.let_go(id, None, || true).ok(), Some(true));
        let after = keyspace.tick(fixture.now);
        let later = Dot::new(me, keyspace.tick(fixture.now));
        for (learned, rises) in [(before, false), (after, true)] {
            let entry = [(id, Floor::from_iter([(me, learned)]))].into();
            keyspace.raise_floors(&entry, keyspace.floors.lost());
            for _ in 0..2 {
                let own = keyspace.begin_period(&keyspace.moment(), [id].into_iter());
                assert_eq!(own.contains_key(&id), rises);
            }
            assert_eq!(keyspace.known(id).covers(later), rises);
        }
    }
}
