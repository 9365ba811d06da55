//! Tombstone garbage collection (GC): the watermarks of this node's partitions.
//!
//! A partition's *floor* maps each actor to the time up to which this node has seen all of that actor's writes. With
//! the floor `a: 90`, a version `(a, 10)` that this node does not hold must be dead, so it needs no tombstone. This
//! module raises, reports and drops the floors that `protocol::gc` computes. `repair/gc.rs` is the driver.
//!
//! Each floor is stored in its partition, and `gc::Floors` is a map of them. The `NodeFloors` of this module is the
//! state that all partitions share.
//!
//! Invariants:
//!
//! - A floor is durable in the log, and so is every write that it covers. Only a [`Moment`] proves that a write is
//!   logged: it is a time, with the write batches that were still open then. A write's age proves nothing.
//! - A node's own entry stays below the *reserved* dots, which it has given to prepared transactions and not yet
//!   merged.
//! - A node has no floor for a partition in which it has dropped or lost records that other nodes hold. It would take
//!   their versions for deleted. Likewise, a *forgetful* node, which has noticed that it was rolled back, does not
//!   raise its own entry.
//!
//! This node's own entry rises in *periods*: the start of one period is reported when the next begins, by which time
//! its writes are logged. A tombstone must also be older than the *horizon*, up to which deletes have met all
//! concurrent writes (`horizon`). The floors of actors that write no more are raised by `retirement`, and those of
//! nodes that have dropped their own writes by `former_writers`.

pub mod former_writers;
pub mod horizon;
pub mod retirement;
pub mod tombstones;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::collection::removed_counters::Outage;
use crate::engine::keyspace::locked::views::Watermarks;
use crate::engine::sim_hooks::observer;
use crate::engine::storage::wal::barrier::{FloorLimits, Moment};
use crate::protocol::gc;
use crate::types::{ActorIndex, Hlc, NodeId, PartitionId, WallMs};
use crate::version::Floor;

/// For partitions with reserved dots, the earlier times that replace the fields of `NodeFloors` with the same names.
#[derive(Debug, Default)]
struct Limits {
    settled: FloorLimits,
    period_start: FloorLimits,
}

/// The node-wide state of tombstone GC. Times are hybrid times (`Hlc`) unless stated otherwise.
#[derive(Debug, Default)]
pub struct NodeFloors {
    // How far this node's floors may rise.
    /// All local writes up to this time are logged, so the node may include them in the floors that it reports.
    settled: AtomicU64,
    /// The start of the current period. It becomes `settled` when the next period begins.
    period_start: AtomicU64,
    /// The time that this node has last given in a census. The owners of a partition may raise its entry so far.
    announced: AtomicU64,
    /// A new period changes `settled` and `period_start` under this lock, so that they match their limits.
    limits: Mutex<Limits>,
    /// No other node has copies, so the counter increments of all incarnations can be combined.
    alone: AtomicBool,
    /// Incremented when a partition loses its floor, which invalidates floors that were learned earlier.
    lost: AtomicU64,
    /// Held while floors are logged, and while a partition is released. So no floor follows the release that voids it.
    pub logging: Mutex<()>,

    // Which tombstones may be dropped. `server/housekeeping.rs` keeps the first three fields current.
    /// Tombstones from this time on are retained, so that all owners collect them at the same time.
    pub until: AtomicU64,
    /// A wall time that every node's clock has passed. Hybrid time is unsuitable, because it may be hours ahead.
    pub ended: AtomicU64,
    /// All members have been reachable for some time.
    pub all_there: AtomicBool,
    /// All nodes' writes up to this time have reached all their owners.
    everywhere: AtomicU64,
    /// The floors in the LSM tree's metadata. A start replays no write that they cover. `None`: there is no LSM tree.
    flushed: ArcSwapOption<gc::Floors>,
    /// The monotonic time until which the floors rise quickly, because tombstones crowd the disk.
    hurries_until_ms: AtomicU64,
    /// The actors that write no more.
    pub retirement: retirement::Retirement,
    pub releases: former_writers::Releases,

    // The horizon, which stops while unreachable members are enough to accept writes.
    /// Take no other lock while holding this one.
    pub horizon: Mutex<gc::horizon::Horizon>,
    /// Unreachable members could be accepting writes at the last observation.
    was_split: AtomicBool,
    /// The hybrid time at which `was_split` last became true.
    split_at: AtomicU64,
    /// Until this time, this node may have lacked a write that another side of a split had acknowledged.
    split_until: AtomicU64,
    /// A copy of whether the horizon has any partition with stranded writes.
    awaits_stranded: AtomicBool,
    /// The state of the removals that are remembered for those writes.
    pub removals: Outage,
    /// A tombstone waits for the horizon, so the driver should try to move it. The driver resets this.
    pub awaits_horizon: AtomicBool,
    /// The least W that a client of this node has chosen, or `u8::MAX`. Clients of an unreachable node may do the same.
    least_chosen_w: AtomicU8,
    /// The same for each member, as far as gossip has brought it.
    pub announced_ws: Mutex<BTreeMap<NodeId, u8>>,
}

impl NodeFloors {
    pub fn new(alone: bool) -> Self {
        Self {
            alone: AtomicBool::new(alone),
            // The maximum means "no limit so far".
            until: AtomicU64::new(u64::MAX),
            ended: AtomicU64::new(u64::MAX),
            least_chosen_w: AtomicU8::new(u8::MAX),
            ..Self::default()
        }
    }

    /// Shortens the GC periods for the next minute.
    pub fn hurry(&self, now_ms: u64) {
        self.hurries_until_ms
            .store(now_ms + 60_000, Ordering::Relaxed);
    }

    pub fn is_hurried(&self, now_ms: u64) -> bool {
        now_ms < self.hurries_until_ms.load(Ordering::Relaxed)
    }

    /// Records a W that a client has chosen with QUORUM.
    pub fn note_chosen_w(&self, w: u8) {
        self.least_chosen_w.fetch_min(w, Ordering::Relaxed);
    }

    /// The least W that a client has chosen since the start, if it is below `usual`.
    pub fn chosen_w_below(&self, usual: u8) -> Option<u8> {
        Some(self.least_chosen_w.load(Ordering::Relaxed)).filter(|w| *w < usual)
    }

    /// Records that the node is no longer alone: other nodes have copies from now on.
    pub fn have_company(&self) {
        self.alone.store(false, Ordering::Release);
    }

    pub fn is_alone(&self) -> bool {
        self.alone.load(Ordering::Acquire)
    }

    /// Whether every node has seen the older deletes. A node that has not may still increment a deleted counter.
    pub fn have_all_heard(&self) -> bool {
        self.is_alone() || self.all_there.load(Ordering::Relaxed)
    }

    /// Records that all nodes' writes up to `to` have reached all their owners.
    pub fn raise_everywhere(&self, to: Hlc) {
        self.everywhere.fetch_max(to.0, Ordering::AcqRel);
    }

    /// The latest expiry time that all owners treat as past.
    pub fn passed_everywhere(&self) -> WallMs {
        let until = Hlc(self.until.load(Ordering::Relaxed)).wall();
        until.min(WallMs(self.ended.load(Ordering::Relaxed)))
    }

    /// Records the floors that are now durable in the LSM tree's metadata.
    pub fn set_flushed(&self, floors: gc::Floors) {
        self.flushed.store(Some(Arc::new(floors)));
    }

    /// The floors with which a start would begin its replay. `None`: there is no LSM tree.
    pub fn flushed(&self) -> Option<Arc<gc::Floors>> {
        self.flushed.load_full()
    }

    /// The floors that must also cover a tombstone before it is dropped, if any.
    ///
    /// A write can reach the commit log after the delete that superseded it, in a later segment. A restart could then
    /// replay the write alone, and revive the key. So a single node keeps the tombstone until the flushed floors cover
    /// it. In a cluster, the other owners' floors remove such a write.
    pub fn replay_bound(&self) -> Option<Arc<gc::Floors>> {
        self.flushed().filter(|_| self.is_alone())
    }

    /// How often a partition has lost its floor. A caller reads this before it learns floors, and passes it to
    /// `raise_floors`.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Acquire)
    }

    /// Whether this node may have reported a time from which a peer's floor covers its own writes up to `hlc`.
    pub fn may_have_reported(&self, hlc: Hlc) -> bool {
        let settled = self.settled.load(Ordering::Acquire);
        hlc.0 <= settled.max(self.announced.load(Ordering::Acquire))
    }

    /// Records the time that this node is about to give in a census.
    pub fn announce(&self, clock: Hlc) {
        self.announced.fetch_max(clock.0, Ordering::AcqRel);
    }

    /// Records that a partition has lost its floor. The caller holds its lock.
    pub fn lose(&self) {
        self.lost.fetch_add(1, Ordering::AcqRel);
    }
}

impl Keyspace {
    /// The floor to report to peers. It includes this node's own logged writes, if it has them all.
    pub fn known(&self, id: PartitionId) -> Floor {
        let settled = {
            let limits = self.floors.limits.lock();
            let settled = Hlc(self.floors.settled.load(Ordering::Acquire));
            limited(settled, &limits.settled, id)
        };
        let partition = self.lock(id);
        let mut floor = partition.floor.as_ref().clone();
        let has_own_writes = partition.has_own_writes(self.actor()) && !self.is_forgetful();
        // `settled` is 0 until the first period has ended.
        if has_own_writes && settled > Hlc(0) {
            floor.raise(self.actor(), settled);
        }
        floor
    }

    /// A substitute floor for a cache, where evictions void the real ones: the writes that have reached all owners.
    /// Tombstones are collected up to it. `None` without eviction. Never use it to reject an incoming version, which
    /// may only have been evicted here.
    pub fn everywhere(&self) -> Option<Arc<Floor>> {
        if !self.eviction.is_on() {
            return None;
        }
        let to = Hlc(self.floors.everywhere.load(Ordering::Acquire));
        let actors = self.actors.lock().len() as u32;
        let all = (0..actors).map(|index| (ActorIndex(index), to));
        Some(Arc::new(all.collect()))
    }

    /// Starts a GC period, and returns the floors of this node's own writes up to `moment`. The previous period's
    /// moment must be [logged](Moment::is_logged).
    pub fn begin_period(
        &self,
        moment: &Moment,
        ids: impl Iterator<Item = PartitionId>,
    ) -> gc::Floors {
        // The previous period's start becomes `settled`, and `moment` takes its place. Each time moves with its limits.
        let mut limits = self.floors.limits.lock();
        limits.settled = std::mem::replace(&mut limits.period_start, moment.limits.clone());
        let settled = self.floors.period_start.swap(moment.at.0, Ordering::AcqRel);
        self.floors.settled.fetch_max(settled, Ordering::AcqRel);
        drop(limits);
        self.own_floors(moment, ids)
    }

    /// Floors for this node's own writes up to `moment`, in the partitions where it has them all. A partition that
    /// a long script keeps locked is left out, and keeps its earlier floor.
    pub fn own_floors(
        &self,
        moment: &Moment,
        ids: impl Iterator<Item = PartitionId>,
    ) -> gc::Floors {
        if self.is_forgetful() {
            return gc::Floors::new();
        }
        let actor = self.actor();
        let own = |id| Floor::from_iter([(actor, limited(moment.at, &moment.limits, id))]);
        let has_own_writes = |id: &PartitionId| {
            self.lock_unless_stuck(*id)
                .is_ok_and(|partition| partition.has_own_writes(actor))
        };
        ids.filter(has_own_writes).map(|id| (id, own(id))).collect()
    }

    /// Raises floors, unless one was lost since `lost` was read.
    pub fn raise_floors(&self, floors: &gc::Floors, lost: u64) {
        for (id, floor) in floors {
            if id.0 >= self.partition_count() {
                continue;
            }
            let mut partition = self.lock(*id);
            // A loss is counted under the partition's lock, so this check must be made under each lock.
            if self.floors.lost() != lost {
                return;
            }
            // This only informs the simulator.
            observer::rising(self, *id, &partition.floor, floor);
            Arc::make_mut(&mut partition.floor).join(floor);
        }
    }

    /// Raises all floors on a single node, which has seen every write.
    pub fn raise_own_floor(&self, to: Hlc) {
        for id in self.partition_ids() {
            Arc::make_mut(&mut self.lock(id).floor).raise(self.actor(), to);
        }
        // A node that joins later learns this floor, and may send it back.
        self.floors.settled.fetch_max(to.0, Ordering::AcqRel);
        self.floors.raise_everywhere(to);
        self.floors.alone.store(true, Ordering::Release);
    }

    /// Drops all floors after a data loss.
    pub fn drop_floors(&self) {
        for id in self.partition_ids() {
            let mut partition = self.lock(id);
            partition.floor = Arc::default();
            self.floors.lose();
        }
    }
}

/// `until`, or an earlier time if the partition has reserved dots.
fn limited(until: Hlc, limits: &FloorLimits, id: PartitionId) -> Hlc {
    limits.get(&id).map_or(until, |limit| until.min(*limit))
}

impl Watermarks<'_, '_> {
    /// The floor below which no other node can have concurrent writes. `None` in a cluster.
    pub fn settled(&self, partition: PartitionId) -> Option<Arc<Floor>> {
        // Both must hold: this write batch has no replicas, and no other node has copies from earlier.
        let alone = self.locked.batch.is_alone() && self.locked.keyspace.floors.is_alone();
        alone.then(|| self.locked.locks.floor_at(partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::version::Dot;

    /// After a start, an unread partition counts as used, and is released if the node does not own it. If that disabled
    /// the node's floor there, later tombstones would never be collected.
    #[test]
    fn a_release_without_own_writes_does_not_block_later_floors() {
        let mut fixture = Fixture::new(1, false);
        let keyspace = Arc::clone(&fixture.keyspace);
        let p = PartitionId(0);
        // The second release drops one of its own writes.
        for is_known in [true, false] {
            keyspace.lock(p).complete = false;
            assert_eq!(keyspace.let_go(p, None, || true).ok(), Some(true));
            fixture.set("k", "v", None);
            let written = Dot::new(keyspace.actor(), keyspace.clock.last());
            for _ in 0..2 {
                keyspace.begin_period(&keyspace.moment(), std::iter::empty());
            }
            assert_eq!(keyspace.known(p).covers(written), is_known);
        }
    }

    /// Peers may send that floor back in a collection's history. It must not look like a write that this node has lost.
    #[test]
    fn a_single_nodes_floor_counts_as_reported_after_peers_join() {
        let fixture = Fixture::new(1, false);
        let keyspace = &fixture.keyspace;
        let said = keyspace.tick(fixture.now);
        keyspace.raise_own_floor(said);
        keyspace.floors.have_company();
        keyspace.begin_period(&keyspace.moment(), std::iter::empty());
        assert!(keyspace.floors.may_have_reported(said));
    }

    #[test]
    fn a_release_invalidates_floors_learned_before_it() {
        let mut fixture = Fixture::new(2, false);
        fixture.set("k", "v", None);
        let keyspace = Arc::clone(&fixture.keyspace);
        let (p, q) = (PartitionId(0), PartitionId(1));
        assert_eq!(keyspace.known(p), Floor::default());
        let now = keyspace.clock.last();
        let own: Floor = [(keyspace.actor(), now)].into_iter().collect();
        let learned = keyspace.begin_period(&keyspace.moment(), [p, q].into_iter());
        assert_eq!(learned, [(p, own.clone()), (q, own.clone())].into());
        // Only writes from before the previous period are known to be logged.
        assert_eq!(keyspace.known(p), Floor::default());
        keyspace.begin_period(&keyspace.moment(), std::iter::empty());
        assert_eq!(keyspace.known(p), own);
        let lost = keyspace.floors.lost();
        keyspace.raise_floors(&learned, lost);
        fixture.set("k2", "v", None);
        for id in [p, q] {
            keyspace.let_go(id, None, || true).expect("there is no log");
        }
        let has_floor = |id: PartitionId| !keyspace.lock(id).floor.is_empty();
        assert!(keyspace.floors.lost() > lost);
        let gone = [p, q].into_iter().filter(|id| !has_floor(*id)).count();
        assert!(gone > 0);
        // Floors learned before the release are ignored.
        keyspace.raise_floors(&learned, lost);
        let still = [p, q].into_iter().filter(|id| !has_floor(*id)).count();
        assert_eq!(still, gone);
    }
}
