//! Replica rebuild: tracks whether this node has lost data.
//!
//! A node loses acknowledged data if its disk is lost or rolled back, or if it restarts with the memory engine. Until
//! it has synced a partition with all other owners, it is not authoritative there, and its "not found" does not count.
//!
//! All owners are needed, because each write had its own W, set by its client or by the configuration of that time. No
//! smaller set is known to hold every acknowledged write.
//!
//! Invariant: a marker file records the loss before the node announces its new incarnation, and stays until the rebuild
//! is complete. A restart therefore cannot hide the loss.
//!
//! A rebuild has these steps:
//!
//! 1. `lose` records the loss.
//! 2. `advance` names the next owner to sync each partition with, and `exchanged` records each finished sync.
//! 3. `advance` removes the marker once all partitions are rebuilt.
//! 4. `promises_renewed` lets the node vote on strong keys again. A *promise* is the latest seat epoch that it has
//!    accepted. A node that has forgotten one could vote for a seat that was already replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::engine::replication::routing_table::{NodeIndex, NodeInfo, Route, RoutingTable};
use crate::engine::storage::loss_marker::{FILE, TEXT, is_marked};
use crate::env::files;
use crate::membership::losses::Loss;
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{NodeId, PartitionId};

/// The progress of a rebuild.
#[derive(Debug, Default)]
struct Lost {
    /// The partitions that have been rebuilt.
    rebuilt: BTreeSet<PartitionId>,
    /// For each other partition, the owners that it has been synced with since the loss.
    exchanged: BTreeMap<PartitionId, BTreeSet<NodeId>>,
}

impl Lost {
    /// Whether this node owns the partition in some live layout (`kept`), and has not rebuilt it.
    fn needs(&self, id: PartitionId, route: &Route) -> bool {
        route.kept() && !self.rebuilt.contains(&id)
    }

    /// The other owners that the partition must still be synced with. A removed (`gone`) node's data cannot be
    /// recovered, so the rebuild does not wait for it.
    fn unsynced<'r>(
        &self,
        id: PartitionId,
        route: &Route,
        routing: &'r RoutingTable,
    ) -> impl Iterator<Item = &'r NodeInfo> {
        let synced = self.exchanged.get(&id);
        let is_synced = move |node: NodeId| synced.is_some_and(|with| with.contains(&node));
        let others = route.owners.iter().filter(|it| **it != NodeIndex::ME);
        let others = others.filter_map(|it| routing.node(*it));
        others.filter(move |it| !it.gone && !is_synced(it.id))
    }
}

/// Tracks which partitions lack data after a loss.
#[derive(Debug, Default)]
pub struct RebuildState {
    /// Whether `lost` is `Some`, for readers without its lock.
    is_partial: AtomicBool,
    /// The running rebuild, if any.
    lost: Mutex<Option<Lost>>,
    /// The marker file. `None` with the memory engine.
    file: Option<PathBuf>,
    /// Grows when the set of complete partitions changes. The control task compares it to know when to report that set.
    changes: AtomicU64,
    /// This incarnation knows about the loss, and its rebuild covers all earlier losses.
    noticed: AtomicBool,
    /// The node may have lost seat promises with its data, and has not renewed them yet.
    lacks_promises: AtomicBool,
    /// The control task has yet to gossip the loss.
    is_unannounced: AtomicBool,
    /// The losses of all members that gossip shows as unsettled.
    pub unsettled: Mutex<Vec<Loss>>,
}

impl RebuildState {
    /// Reads the marker in the data directory. With `None`, nothing is persisted.
    pub fn new(directory: Option<PathBuf>) -> Self {
        let marked = directory.as_deref().is_some_and(is_marked);
        let file = directory.map(|directory| directory.join(FILE));
        Self {
            is_partial: AtomicBool::new(marked),
            lost: Mutex::new(marked.then(Lost::default)),
            file,
            changes: AtomicU64::new(0),
            noticed: AtomicBool::new(marked),
            lacks_promises: AtomicBool::new(marked),
            is_unannounced: AtomicBool::new(marked),
            unsettled: Mutex::default(),
        }
    }

    /// Records a loss: marks all partitions as incomplete, and persists the marker.
    pub fn lose(&self) -> io::Result<()> {
        // The node stops trusting its data before the marker's fsync, which can be slow. The lock keeps `advance` from
        // removing the marker before it is written.
        let mut lost = self.lost.lock();
        *lost = Some(Lost::default());
        self.is_partial.store(true, Ordering::Release);
        self.lacks_promises.store(true, Ordering::Release);
        self.is_unannounced.store(true, Ordering::Release);
        self.changes.fetch_add(1, Ordering::Release);
        if let Some(file) = &self.file {
            files::replace(file, TEXT.as_bytes())?;
        }
        self.noticed.store(true, Ordering::Release);
        Ok(())
    }

    /// Whether this incarnation already knows about a loss, so that another report of an earlier loss can be ignored.
    pub fn is_noticed(&self) -> bool {
        self.noticed.load(Ordering::Acquire)
    }

    /// Returns true once after each loss.
    pub fn take_unannounced(&self) -> bool {
        self.is_unannounced.swap(false, Ordering::AcqRel)
    }

    /// Whether any partition lacks data.
    #[inline]
    pub fn is_partial(&self) -> bool {
        self.is_partial.load(Ordering::Acquire)
    }

    /// Whether this node counts towards the majorities of strong keys.
    #[inline]
    pub fn may_vote(&self) -> bool {
        let has_lost = self.is_partial() || self.lacks_promises.load(Ordering::Acquire);
        inject!(Bug::StrongCountsRebuilding, has_lost = false);
        !has_lost
    }

    /// Records that the seat promises have been renewed after a rebuild.
    pub fn promises_renewed(&self) {
        self.lacks_promises.store(false, Ordering::Release);
    }

    /// Whether this partition lacks data.
    #[inline]
    pub fn lacks(&self, partition: PartitionId) -> bool {
        if is_injected(Bug::LostIsWhole) {
            return false;
        }
        self.is_partial() && {
            let lost = self.lost.lock();
            lost.as_ref()
                .is_some_and(|lost| !lost.rebuilt.contains(&partition))
        }
    }

    /// Counts the changes to the set of complete partitions.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// The partitions of this node that lack data.
    pub fn lacking(&self, routing: &RoutingTable) -> Vec<PartitionId> {
        if !self.is_partial() {
            return Vec::new();
        }
        let ids = (0..routing.routes.len() as u16).map(PartitionId);
        ids.filter(|id| routing.route(*id).kept() && self.lacks(*id))
            .collect()
    }

    /// Whether each partition of this node has been synced with its other owners in this zone.
    pub fn has_synced_zone(&self, routing: &RoutingTable) -> bool {
        let guard = self.lost.lock();
        let Some(lost) = &*guard else {
            return true;
        };
        let routes = (0..).map(PartitionId).zip(routing.zone_routes());
        let mut lacking = routes.filter(|(id, route)| lost.needs(*id, route));
        lacking.all(|(id, route)| lost.unsynced(id, route, routing).next().is_none())
    }

    /// Records that this node now has all that `with` held of a partition when their sync began.
    pub fn exchanged(&self, partition: PartitionId, with: NodeId) {
        if let Some(lost) = &mut *self.lost.lock() {
            lost.exchanged.entry(partition).or_default().insert(with);
        }
    }

    /// Marks rebuilt partitions as complete, and returns the next owner to sync each remaining one with.
    ///
    /// Partitions that this node is about to own are included, because their old owners wait for them. Owners are
    /// synced one at a time, so that data is not transferred twice.
    pub fn advance(&self, routing: &RoutingTable) -> io::Result<Vec<(PartitionId, NodeId)>> {
        let mut wanted = Vec::new();
        let mut guard = self.lost.lock();
        let Some(lost) = &mut *guard else {
            return Ok(wanted);
        };
        let (mut is_finished, mut changed) = (true, false);
        for id in (0..routing.routes.len() as u16).map(PartitionId) {
            let route = routing.route(id);
            if !lost.needs(id, route) {
                continue;
            }
            let is_synced = lost.unsynced(id, route, routing).next().is_none();
            is_finished &= is_synced;
            if is_synced {
                lost.rebuilt.insert(id);
                lost.exchanged.remove(&id);
                changed = true;
            } else if let Some(next) = lost.unsynced(id, route, routing).find(|it| it.reachable) {
                wanted.push((id, next.id));
            }
        }
        // A node that owns nothing, for example because it has no layout yet, has rebuilt nothing and keeps its marker.
        if is_finished && routing.routes.iter().any(Route::kept) {
            let mut routes = (0..).map(PartitionId).zip(routing.routes.iter());
            assert!(
                !routes.any(|(id, route)| lost.needs(id, route)),
                "invariant 11: the marker stays until every partition is rebuilt"
            );
            if let Some(file) = &self.file {
                files::remove(file)?;
            }
            *guard = None;
            self.is_partial.store(false, Ordering::Release);
            changed = true;
            tracing::info!("rebuild finished; this node's data is complete");
        }
        self.changes
            .fetch_add(u64::from(changed), Ordering::Release);
        Ok(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three owners of two partitions; N = 3, W = 2.
    fn routing(up: [bool; 2]) -> RoutingTable {
        let mut routing = RoutingTable::alone(NodeId(1), 2);
        for (place, reachable) in up.into_iter().enumerate() {
            let mut known = routing.nodes[0].clone();
            (known.id, known.reachable) = (NodeId(place as u128 + 2), reachable);
            routing.nodes.push(known);
            let index = NodeIndex(place as u16 + 1);
            std::sync::Arc::make_mut(&mut routing.routes)
                .iter_mut()
                .for_each(|route| route.owners.push(index));
        }
        (routing.n, routing.w) = (3, 2);
        routing
    }

    const P: PartitionId = PartitionId(0);
    const Q: PartitionId = PartitionId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    #[test]
    fn a_rebuild_needs_all_other_owners() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join(FILE);
        let state = RebuildState::new(Some(directory.path().to_owned()));
        assert!(!state.is_partial() && !state.lacks(P));
        state.lose().expect("written");
        assert!(file.exists() && state.lacks(P));
        let routing = routing([true, true]);
        let wanted = state.advance(&routing).expect("a file");
        assert_eq!(wanted, [(P, B), (Q, B)]);
        for partition in [P, Q] {
            state.exchanged(partition, B);
        }
        // One of the two others may have missed what this node and the other acknowledged.
        assert!(state.lacks(P));
        let wanted = state.advance(&routing).expect("a file");
        assert_eq!(wanted, [(P, C), (Q, C)]);
        state.exchanged(P, C);
        state.advance(&routing).expect("a file");
        assert_eq!(state.lacking(&routing), [Q]);
        // A restart in between does not hide it.
        assert!(RebuildState::new(Some(directory.path().to_owned())).lacks(P));
        state.exchanged(Q, C);
        assert_eq!(state.advance(&routing).expect("a file"), []);
        assert!(!state.is_partial() && !file.exists());
    }

    /// A node that knows of its loss must not count as complete while it writes the marker.
    #[test]
    fn a_loss_counts_before_its_marker_is_written() {
        let directory = tempfile::tempdir().expect("a directory");
        let state = RebuildState::new(Some(directory.path().to_owned()));
        // A directory in the marker's place makes its write fail.
        std::fs::create_dir(directory.path().join(FILE)).expect("created");
        assert!(!state.lacks(P) && state.may_vote());
        assert!(state.lose().is_err());
        assert!(state.lacks(P) && !state.may_vote());
    }

    #[test]
    fn a_rebuild_waits_for_unreachable_owners_but_not_removed_ones() {
        let state = RebuildState::new(None);
        state.lose().expect("no file");
        let away = routing([true, false]);
        for partition in [P, Q] {
            state.exchanged(partition, B);
        }
        assert_eq!(state.advance(&away).expect("no file"), []);
        assert!(state.is_partial());
        let given_up = RebuildState::new(None);
        given_up.lose().expect("no file");
        let mut without = routing([true, false]);
        without.nodes[2].gone = true;
        assert_eq!(given_up.advance(&without).expect("no file").len(), 2);
        for partition in [P, Q] {
            given_up.exchanged(partition, B);
        }
        assert_eq!(given_up.advance(&without).expect("no file"), []);
        assert!(
            !given_up.is_partial(),
            "nobody waits for who was declared lost"
        );
        let back = routing([true, true]);
        assert_eq!(state.advance(&back).expect("no file").len(), 2);
        // All three nodes have restarted without their data.
        state.lose().expect("no file");
        for (partition, with) in [(P, B), (Q, B), (P, C), (Q, C)] {
            state.exchanged(partition, with);
        }
        assert_eq!(state.advance(&back).expect("no file"), []);
        assert!(!state.is_partial());
    }

    /// W may have been lower when the lost data was written.
    #[test]
    fn a_rebuild_needs_all_owners_even_if_w_equals_n() {
        let state = RebuildState::new(None);
        state.lose().expect("no file");
        let mut routing = routing([true, true]);
        routing.w = routing.n;
        for partition in [P, Q] {
            state.exchanged(partition, C);
        }
        let wanted = state.advance(&routing).expect("no file");
        assert_eq!(wanted, [(P, B), (Q, B)]);
        assert!(state.lacks(P));
    }

    /// The node loses its disk before reads switch to the layout in which it is an owner.
    #[test]
    fn a_joining_node_rebuilds_its_incoming_partitions() {
        let state = RebuildState::new(None);
        state.lose().expect("no file");
        let mut routing = routing([true, true]);
        for route in std::sync::Arc::make_mut(&mut routing.routes) {
            route.mine = false;
            route.owners.retain(|owner| *owner != NodeIndex::ME);
            route.coming.push(NodeIndex::ME);
        }
        assert_eq!(state.lacking(&routing), [P, Q]);
        assert_eq!(state.advance(&routing).expect("no file"), [(P, B), (Q, B)]);
        for (partition, with) in [(P, B), (Q, B), (P, C), (Q, C)] {
            state.exchanged(partition, with);
        }
        assert_eq!(state.advance(&routing).expect("no file"), []);
        assert!(!state.is_partial());
    }

    #[test]
    fn a_single_node_finishes_its_rebuild_at_once() {
        let state = RebuildState::new(None);
        state.lose().expect("no file");
        let alone = RoutingTable::alone(NodeId(1), 2);
        assert_eq!(state.advance(&alone).expect("no file"), []);
        assert!(!state.is_partial());
    }
}
