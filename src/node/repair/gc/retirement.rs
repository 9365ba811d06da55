//! The retired actors (`protocol::gc::retirement`), and what a round needs to know of this node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::membership::Capability;
use crate::node::{Locked, Node};
use crate::protocol::gc::retirement::Presence;
use crate::protocol::seat::Partitions;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Actor, NodeId, PartitionId};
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
    /// The incoming connections, oldest first, each with the signal that closes it.
    connected: Mutex<Vec<(NodeId, Actor, Arc<Notify>)>>,
    restored: AtomicU64,
}

/// Keeps an actor from being retired.
pub(crate) struct Connected<'a>(&'a Retirement, Arc<Notify>);

impl Connected<'_> {
    /// Waits until a census finds that the peer has restarted. Its old connection may never close by itself.
    pub(crate) async fn replaced(&self) {
        self.1.notified().await;
    }
}

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        let mut connected = self.0.connected.lock();
        connected.retain(|(.., close)| !Arc::ptr_eq(close, &self.1));
    }
}

impl Retirement {
    pub(crate) fn connect(&self, peer: NodeId, actor: Actor) -> Connected<'_> {
        let close = Arc::new(Notify::new());
        self.connected
            .lock()
            .push((peer, actor, Arc::clone(&close)));
        Connected(self, close)
    }

    /// The connected actors. `None`: some have been replaced, and their connections are now closing.
    fn connected_actors(&self) -> Option<Vec<Actor>> {
        let connected = self.connected.lock();
        let (mut latest, mut are_current) = (BTreeMap::new(), true);
        for (peer, actor, close) in connected.iter().rev() {
            if *latest.entry(*peer).or_insert(*actor) != *actor {
                close.notify_one();
                are_current = false;
            }
        }
        are_current.then(|| latest.into_values().collect())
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
    /// This node's answer to a census. `None`: it has lost writes, drops evicted copies, or is closing connections.
    pub(crate) fn presence(&self) -> Option<Presence> {
        let keyspace = &self.keyspace;
        if keyspace.is_forgetful() || keyspace.eviction.is_on() {
            return None;
        }
        let retirement = &keyspace.floors.retirement;
        let connected = retirement.connected_actors()?;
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
        // An owner that is down or stopping may return with an older release, whose merge would prefer the unfolded carrier.
        let is_staying =
            |owner| view.is_reachable(owner) && view.node(owner).is_some_and(|it| !it.drained);
        let are_all_there = view.route(partition).keepers().all(is_staying);
        let holds = (are_all_there || is_planted(Wrong::UnreachableIsDead))
            && retired.lost == floors.lost()
            && retired.partitions.contains(partition)
            && view.supports(Capability::Retirement);
        holds.then(|| Arc::clone(&retired.actors))
    }
}
