//! The actor under which this node writes, and the two ways in which a running node changes it.
//!
//! - After a rollback (`rollback`), it begins a new incarnation, because it no longer stands for the old one's writes.
//! - If its entry in a partition's floor cannot rise, it goes on to a *successor* (`repair/gc/renewal.rs`). It stays
//!   the same incarnation, so its links, locks and transactions go on. Its peers count all the actors of that
//!   incarnation as running.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use super::locks::PartitionLocks;
use crate::engine::Keyspace;
use crate::engine::repair::gc::former_writers::NO_WRITE;
use crate::types::{Actor, ActorIndex, WallMs};

#[derive(Debug)]
pub(super) struct OwnActor {
    /// The commit log has the actor before it is stored here.
    index: AtomicU32,
    incarnation: AtomicU64,
    /// Set from the detection of a rollback until `index` has been replaced.
    is_forgetful: AtomicBool,
}

impl OwnActor {
    pub(super) fn new(index: ActorIndex, actor: Actor) -> Self {
        Self {
            index: AtomicU32::new(index.0),
            incarnation: AtomicU64::new(actor.0),
            is_forgetful: AtomicBool::new(false),
        }
    }
}

impl Keyspace {
    /// The actor of local writes.
    #[inline]
    pub fn actor(&self) -> ActorIndex {
        ActorIndex(self.own_actor.index.load(Ordering::Relaxed))
    }

    /// The name by which peers know this run of the process.
    pub fn incarnation(&self) -> Actor {
        Actor(self.own_actor.incarnation.load(Ordering::Acquire))
    }

    /// Whether this is the actor of local writes, or another of its incarnation.
    pub fn is_own_actor(&self, index: ActorIndex) -> bool {
        let actor = self.actors.read().actor(index);
        actor.is_some_and(|it| it.shares_incarnation(self.incarnation()))
    }

    /// Whether the node has detected a rollback, and has no new actor yet.
    #[inline]
    pub fn is_forgetful(&self) -> bool {
        self.own_actor.is_forgetful.load(Ordering::Acquire)
    }

    /// Records that a peer has an unknown dot of this actor. Returns true the first time.
    pub fn note_rollback(&self) -> bool {
        !self.own_actor.is_forgetful.swap(true, Ordering::AcqRel)
    }

    /// Switches to a new actor after a rollback.
    pub fn begin_incarnation(&self, index: ActorIndex) {
        let actor = self.actors.read().actor(index);
        let actor = actor.expect("the caller has interned it");
        self.own_actor.incarnation.store(actor.0, Ordering::Release);
        self.own_actor.index.store(index.0, Ordering::Release);
        self.own_actor.is_forgetful.store(false, Ordering::Release);
    }

    /// Switches to a successor that has no writes yet. Returns false if a script holds a partition, or after a
    /// rollback.
    pub fn switch_to_successor(&self, successor: ActorIndex, now: WallMs) -> bool {
        // A command reads the actor several times under its locks, and must get the same one.
        let (mut locks, former) = (PartitionLocks::new(self), self.actor());
        if locks.try_lock_all().is_err() || self.is_forgetful() || !self.is_own_actor(successor) {
            return false;
        }
        // `begin_incarnation` takes no lock.
        let (index, order) = (&self.own_actor.index, Ordering::SeqCst);
        if (index.compare_exchange(former.0, successor.0, order, order)).is_err() {
            return false;
        }
        let began = self.tick(now);
        for id in self.partition_ids() {
            let partition = locks.partition_mut(id);
            // A round raises only an entry that exists. The former actor may have had no period yet to get one.
            if partition.is_used() && partition.has_own_writes(former) {
                Arc::make_mut(&mut partition.floor).raise(former, NO_WRITE);
            }
            // This covers no write either. It shows that the dropped records had none of the successor.
            if partition.last_dropped.is_some() {
                Arc::make_mut(&mut partition.floor).raise(successor, began);
            }
        }
        // For the same reason, the successor must not take a stream's run for its own, whose end may have been dropped.
        self.stream_owners.fetch_add(1, Ordering::Relaxed);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::types::PartitionId;

    #[test]
    fn a_successor_has_its_own_writes_and_adds_no_entry_over_dropped_ones() {
        for is_released in [false, true] {
            let mut fixture = Fixture::new(1, false);
            let keyspace = Arc::clone(&fixture.keyspace);
            let (id, former, name) = (PartitionId(0), keyspace.actor(), keyspace.incarnation());
            fixture.set("k", "v", None);
            if is_released {
                assert_eq!(keyspace.let_go(id, None, || true).ok(), Some(true));
                fixture.set("later", "v", None);
            }
            let [stranger, successor] = [Actor(name.0 + 1), name.successor(u64::MAX)]
                .map(|it| keyspace.actors.lock().intern(it).0);
            assert!(!keyspace.switch_to_successor(stranger, fixture.now));
            assert!(keyspace.switch_to_successor(successor, fixture.now));
            assert_eq!(
                (keyspace.actor(), keyspace.incarnation()),
                (successor, name)
            );
            let partition = keyspace.lock(id);
            assert!(partition.has_own_writes(successor));
            assert_eq!(
                partition.floor.get(former),
                (!is_released).then_some(NO_WRITE)
            );
        }
    }
}
