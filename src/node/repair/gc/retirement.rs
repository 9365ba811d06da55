//! This node's shared state for retiring dead actors (`protocol::gc::retirement`).
//!
//! Each start of a node is a new actor, so histories and counters would grow with every restart. An actor is *retired*
//! once it writes no more, and all owners have its surviving writes. A *round* proves that. It alternates anti-entropy
//! with a *census*, in which every member names the actors whose writes can still arrive.
//!
//! This module has three jobs:
//!
//! - It answers a census, and tracks the incoming connections for that.
//! - It collects the writes that the next round should cover by raising the *floors* (GC watermarks).
//! - It holds the result of the last round, which lets a counter *fold* the increments of retired actors into one sum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::membership::Capability;
use crate::node::transaction::LedgerScan;
use crate::node::{Locked, Node};
use crate::protocol::gc::retirement::Presence;
use crate::protocol::seat::Partitions;
use crate::types::planted::{Wrong, inject};
use crate::types::{Actor, ActorIndex, Hlc, NodeId, PartitionId};
use crate::version::{Floor, History};

/// The result of a round. It is not persisted, so a node on an old disk starts without one.
#[derive(Debug)]
pub(crate) struct Retired {
    /// The retired actors, each with the time of the first census.
    pub(crate) actors: Arc<Floor>,
    /// The partitions for which the result holds.
    pub(crate) partitions: Partitions,
    /// How often a partition had lost its floor when the round began. A further loss invalidates the result.
    pub(crate) lost: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Retirement {
    /// The result of the last successful round.
    pub(crate) retired: ArcSwapOption<Retired>,
    /// For each actor, the latest write above its floor that forces a record to keep a tombstone or a long history.
    pub(crate) uncovered: Mutex<Floor>,
    /// The incoming connections, oldest first, each with the signal that closes it.
    connected: Mutex<Vec<(NodeId, Actor, Arc<Notify>)>>,
    /// The number of restored records and of intents merged for other actors. A change makes a running round fail.
    restored: AtomicU64,
}

/// The guard of one incoming connection. The peer's actor cannot be retired while the guard exists.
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
    /// Registers an incoming connection from the process `actor` of `peer`.
    pub(crate) fn connect(&self, peer: NodeId, actor: Actor) -> Connected<'_> {
        let close = Arc::new(Notify::new());
        self.connected
            .lock()
            .push((peer, actor, Arc::clone(&close)));
        Connected(self, close)
    }

    /// The actors of the connected peers. If a restarted peer still has an old connection, signals it to close and
    /// returns `None`.
    pub(in crate::node) fn connected_actors(&self) -> Option<Vec<Actor>> {
        let connected = self.connected.lock();
        let (mut latest, mut are_current) = (BTreeMap::new(), true);
        // The newest connection of each peer comes first, and shows its current actor.
        for (peer, actor, close) in connected.iter().rev() {
            let current = *latest.entry(*peer).or_insert(*actor);
            if *actor != current {
                close.notify_one();
                are_current = false;
            }
        }
        are_current.then(|| latest.into_values().collect())
    }

    /// Records that old dots have entered the records, from a backup or from another actor's prepared transaction. This
    /// fails a running round, because more writes of their actors may follow.
    pub(in crate::node) fn note_restored(&self) {
        self.restored.fetch_add(1, Relaxed);
    }

    /// Asks the next round to raise `floor` until it covers `history`. Skips an actor that has no entry in `floor`,
    /// because that actor may be known only from a backup.
    pub(in crate::node) fn want_covered(&self, history: &History, floor: &Floor) {
        self.want_writes_covered(history.iter().map(|(actor, span)| (actor, span.to)), floor);
    }

    /// Like [`Self::want_covered`], for the times of some writes.
    pub(in crate::node) fn want_writes_covered(
        &self,
        writes: impl Iterator<Item = (ActorIndex, Hlc)>,
        floor: &Floor,
    ) {
        let mut uncovered = self.uncovered.lock();
        for (actor, at) in writes {
            if floor.get(actor).is_some_and(|end| end < at) {
                uncovered.raise(actor, at);
            }
        }
    }
}

/// This node's answer to a census. Returns `None` if the node has lost writes, evicts keys, is still closing old
/// connections, or cannot list its prepared transactions (intents) now.
pub(crate) fn census_answer(node: &Node) -> Option<Presence> {
    let keyspace = &node.keyspace;
    if keyspace.is_forgetful() || keyspace.eviction.is_on() {
        return None;
    }
    let retirement = &keyspace.floors.retirement;
    let mut connected = retirement.connected_actors()?;
    // The writes of an intent arrive when it commits, even if their actor has ended.
    connected.extend(LedgerScan::of(node).actors_with_intents()?);
    let actor = keyspace.actors.lock().actor(keyspace.actor())?;
    Some(Presence {
        actor,
        connected,
        clock: keyspace.tick(node.clock.wall()),
        layout: node.routing().written,
        restored: retirement.restored.load(Relaxed),
    })
}

impl Locked<'_> {
    /// The retired actors whose increments a counter in this partition may fold together, each up to a time. `None` if
    /// folding is not safe now.
    pub(in crate::node) fn retired(&self, partition: PartitionId) -> Option<Arc<Floor>> {
        let floors = &self.keyspace.floors;
        // A single node has no replicas (`fanout`), and so no rounds.
        let routing = &self.stage.fanout.as_ref()?.view;
        let guard = floors.retirement.retired.load();
        let retired = guard.as_deref()?;
        // An owner that is down or stopping may return with an older release, whose merge would prefer the unfolded
        // form of the counter.
        let is_staying = |owner| {
            routing.is_reachable(owner) && routing.node(owner).is_some_and(|it| !it.drained)
        };
        let are_all_there = routing.route(partition).keepers().all(is_staying);
        inject!(Wrong::UnreachableIsDead, are_all_there = true);
        let may_fold = are_all_there
            && retired.lost == floors.lost()
            && retired.partitions.contains(partition)
            && routing.supports(Capability::Retirement);
        may_fold.then(|| Arc::clone(&retired.actors))
    }
}
