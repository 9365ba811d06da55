//! The retired actors (`protocol::gc::retirement`), and what a round needs to know of this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use crate::membership::Capability;
use crate::node::{Locked, Node};
use crate::protocol::gc::retirement::Presence;
use crate::protocol::seat::Partitions;
use crate::types::{Actor, PartitionId};
use crate::version::{Floor, History};

/// The result of a round. It is not persisted, so a node on an old disk starts without one.
#[derive(Debug)]
pub(crate) struct Retired {
    /// The retired actors, each with the time of the first census.
    pub(crate) actors: Arc<Floor>,
    pub(crate) partitions: Partitions,
    /// The result holds while the count of lost floors is this.
    pub(crate) lost: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Retirement {
    pub(crate) retired: ArcSwapOption<Retired>,
    /// The writes that keep a tombstone or a long history, because they are above their actor's floor.
    pub(crate) uncovered: Mutex<Floor>,
    /// The actor of each incoming connection.
    connected: Mutex<Vec<Actor>>,
    restored: AtomicU64,
}

/// Keeps an actor from being retired.
pub(crate) struct Connected<'a>(&'a Retirement, Actor);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        let mut connected = self.0.connected.lock();
        if let Some(place) = connected.iter().position(|it| *it == self.1) {
            connected.swap_remove(place);
        }
    }
}

impl Retirement {
    pub(crate) fn connect(&self, actor: Actor) -> Connected<'_> {
        self.connected.lock().push(actor);
        Connected(self, actor)
    }

    /// Counts a record from a backup. More writes of its actors may follow.
    pub(in crate::node) fn note_restored(&self) {
        self.restored.fetch_add(1, Relaxed);
    }

    /// Asks for `floor` to be raised over `history`. An actor without an entry may be known only from a backup, so it
    /// gets none.
    pub(in crate::node) fn want_covered(&self, history: &History, floor: &Floor) {
        let mut uncovered = self.uncovered.lock();
        for (actor, interval) in history.iter() {
            if floor.get(actor).is_some_and(|end| end < interval.to) {
                uncovered.raise(actor, interval.to);
            }
        }
    }
}

impl Node {
    /// This node's answer to a census. `None`: it has lost writes, or drops its copies of evicted keys.
    pub(crate) fn presence(&self) -> Option<Presence> {
        let keyspace = &self.keyspace;
        if keyspace.is_forgetful() || keyspace.eviction.is_on() {
            return None;
        }
        let retirement = &keyspace.floors.retirement;
        let mut connected = retirement.connected.lock().clone();
        connected.sort_unstable();
        connected.dedup();
        let actor = keyspace.actors.lock().actor(keyspace.actor())?;
        Some(Presence {
            actor,
            connected,
            clock: keyspace.tick(self.clock.wall()),
            layout: self.view.load().written,
            restored: retirement.restored.load(Relaxed),
        })
    }
}

impl Locked<'_> {
    /// The writes whose counter runs may be folded in this partition.
    pub(in crate::node) fn retired(&self, partition: PartitionId) -> Option<Arc<Floor>> {
        let (floors, view) = (&self.keyspace.floors, &self.stage.fanout.as_ref()?.view);
        let guard = floors.retirement.retired.load();
        let retired = guard.as_deref()?;
        let holds = retired.lost == floors.lost()
            && retired.partitions.contains(partition)
            && view.supports(Capability::Retirement);
        holds.then(|| Arc::clone(&retired.actors))
    }
}
