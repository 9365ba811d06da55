//! Tombstone garbage collection (GC): the watermarks of this node's partitions.
//!
//! The floors of this node's partitions (`protocol::gc`): who raises them, who is told of them, and
//! when they go.
//!
//! What is always true: all that a floor rests on is in the log, and so is the floor, on the disk; who drops records of
//! a partition that others have, or has lost some, has no floor there. When something is in the log a
//! [`Moment`] knows; how long ago it was written says nothing.

pub(crate) mod tombstones;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;

use crate::node::keyspace::Keyspace;
use crate::node::keyspace::locked::Locked;
use crate::node::storage::wal::barrier::Moment;
use crate::protocol::gc;
use crate::types::{ActorIndex, Hlc, PartitionId, WallMs};
use crate::version::Floor;

/// How far floors have come.
#[derive(Debug, Default)]
pub struct Floors {
    /// Whatever is written up to here is in the log: this node may say that it knows its own.
    settled: AtomicU64,
    /// The same of the moment in which the present period began: all of that is in the log when the next begins.
    ripens: AtomicU64,
    /// Nobody else has anything to say of any key: increments of all lives are taken together.
    alone: AtomicBool,
    /// Grows whenever a partition loses its floor: what was learned before counts no more.
    lost: AtomicU64,
    /// Dead records of this time or later stay, so that owners forget at the same moments.
    pub until: AtomicU64,
    /// Deadlines up to this time of the wall clock are past by everybody's: hybrid time may be hours ahead of them all.
    pub ended: AtomicU64,
    /// Nobody is away, nor was for a while.
    pub all_there: AtomicBool,
    /// Whatever was written up to here, by whomever, has come to all its owners.
    everywhere: AtomicU64,
    /// The floors in the LSM tree's metadata. A start replays no write that they cover. `None`: there is no LSM tree.
    flushed: ArcSwapOption<gc::Floors>,
}

impl Floors {
    pub(in crate::node) fn new(alone: bool) -> Self {
        Self {
            alone: AtomicBool::new(alone),
            until: AtomicU64::new(u64::MAX),
            ended: AtomicU64::new(u64::MAX),
            ..Self::default()
        }
    }

    /// Other nodes have copies from now on.
    pub fn have_company(&self) {
        self.alone.store(false, Ordering::Release);
    }

    /// Has nobody else copies?
    pub(in crate::node) fn is_alone(&self) -> bool {
        self.alone.load(Ordering::Acquire)
    }

    /// Does everybody know of deletes that have been known here for long? Whoever does not may go on with increments
    /// that were deleted.
    pub fn have_all_heard(&self) -> bool {
        self.is_alone() || self.all_there.load(Ordering::Relaxed)
    }

    /// Whatever was written up to here, by whomever, has come to all its owners.
    pub fn raise_everywhere(&self, to: Hlc) {
        self.everywhere.fetch_max(to.0, Ordering::AcqRel);
    }

    /// Is a deadline past by everybody's clock, and what ended with it to be forgotten? Whoever forgets it earlier takes
    /// an increment that another node still makes for a number by itself, which has no deadline.
    pub(in crate::node) fn is_long_past(&self, deadline: Option<WallMs>) -> bool {
        let until = Hlc(self.until.load(Ordering::Relaxed)).wall();
        let ended = WallMs(self.ended.load(Ordering::Relaxed));
        deadline.is_none_or(|at| at <= until.min(ended))
    }

    /// Records the floors that are now durable in the LSM tree's metadata.
    pub(in crate::node) fn set_flushed(&self, floors: gc::Floors) {
        self.flushed.store(Some(Arc::new(floors)));
    }

    /// The floors that must also cover a tombstone before it is dropped, if any.
    ///
    /// A write can reach the commit log after the delete that superseded it, in a later segment. While a start would
    /// replay that segment, only the tombstone keeps the write dead. In a cluster, the other owners' floors do.
    pub(in crate::node) fn replay_bound(&self) -> Option<Arc<gc::Floors>> {
        self.flushed.load_full().filter(|_| self.is_alone())
    }

    /// How often floors were lost.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Acquire)
    }

    /// Has this node told others that it knows its own writes up to here?
    pub(in crate::node) fn has_said(&self, hlc: Hlc) -> bool {
        hlc.0 <= self.settled.load(Ordering::Acquire)
    }

    /// Some partition has lost its floor. Called under its lock.
    pub(in crate::node) fn lose(&self) {
        self.lost.fetch_add(1, Ordering::AcqRel);
    }
}

impl Keyspace {
    /// What this node knows of a partition, for others: its own writes as well, if it has dropped none.
    pub fn known(&self, id: PartitionId) -> Floor {
        let settled = Hlc(self.floors.settled.load(Ordering::Acquire));
        let partition = self.lock(id);
        let mut floor = partition.floor.as_ref().clone();
        if partition.last_dropped.is_none() && !self.is_forgetful() && settled > Hlc(0) {
            floor.raise(self.actor(), settled);
        }
        floor
    }

    /// What has come to all its owners: where keys are evicted no floor lasts, and what is dead may be forgotten up to here.
    /// `None`: floors tell. This judges nothing that comes: what is not here may have been evicted, and live on elsewhere.
    pub fn everywhere(&self) -> Option<Arc<Floor>> {
        if !self.eviction.is_on() {
            return None;
        }
        let to = Hlc(self.floors.everywhere.load(Ordering::Acquire));
        let actors = self.actors.lock().len() as u32;
        let all = (0..actors).map(|index| (ActorIndex(index), to));
        Some(Arc::new(all.collect()))
    }

    /// Begins a period at this moment, that of the last one being [in the log](Moment::is_logged): what this node has
    /// written in these partitions by now.
    pub fn begin_period(
        &self,
        moment: &Moment,
        ids: impl Iterator<Item = PartitionId>,
    ) -> gc::Floors {
        let settled = self.floors.ripens.swap(moment.at.0, Ordering::AcqRel);
        self.floors.settled.fetch_max(settled, Ordering::AcqRel);
        self.own_floors(moment.at, ids)
    }

    /// What this node has written up to then, where it has dropped nothing.
    pub(in crate::node) fn own_floors(
        &self,
        until: Hlc,
        ids: impl Iterator<Item = PartitionId>,
    ) -> gc::Floors {
        if self.is_forgetful() {
            return gc::Floors::new();
        }
        let own: Floor = [(self.actor(), until)].into_iter().collect();
        let is_known = |id: &PartitionId| self.lock(*id).last_dropped.is_none();
        ids.filter(is_known).map(|id| (id, own.clone())).collect()
    }

    /// Raises floors, unless one was lost since `lost` was read.
    pub fn raise_floors(&self, floors: &gc::Floors, lost: u64) {
        for (id, floor) in floors {
            if id.0 >= self.partition_count() {
                continue;
            }
            let mut partition = self.lock(*id);
            if self.floors.lost() != lost {
                return;
            }
            self.rising(*id, &partition.floor, floor);
            Arc::make_mut(&mut partition.floor).join(floor);
        }
    }

    /// A node on its own knows all that it has ever written, and there is nothing else to know.
    pub fn raise_own_floor(&self, to: Hlc) {
        for id in self.partition_ids() {
            Arc::make_mut(&mut self.lock(id).floor).raise(self.actor(), to);
        }
        // Whoever joins now is told so, and may say it again.
        self.floors.settled.fetch_max(to.0, Ordering::AcqRel);
        self.floors.raise_everywhere(to);
        self.floors.alone.store(true, Ordering::Release);
    }

    /// Data was lost: nothing is known but what records say.
    pub fn drop_floors(&self) {
        for id in self.partition_ids() {
            let mut partition = self.lock(id);
            partition.floor = Arc::default();
            self.floors.lose();
        }
    }
}

impl Locked<'_> {
    /// The floor of a locked partition.
    pub fn floor_at(&self, partition: PartitionId) -> Arc<Floor> {
        Arc::clone(&self.partition(partition).floor)
    }

    /// That of a key's partition.
    pub fn floor_of(&mut self, key: &[u8]) -> Arc<Floor> {
        let place = self.place(key);
        self.floor_at(place.partition)
    }

    /// Below this nobody else has anything to say of any key of a partition; `None`: somebody always may.
    pub(in crate::node) fn settled(&self, partition: PartitionId) -> Option<Arc<Floor>> {
        let alone = self.is_alone() && self.keyspace.floors.is_alone();
        alone.then(|| self.floor_at(partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::keyspace::fixture::Fixture;
    use crate::version::Dot;

    /// What a start has not read yet counts as used, and goes where others own it. The node vouched for nothing that it
    /// wrote there later: once deleted, that was remembered for ever.
    #[test]
    fn who_lets_go_of_nothing_of_its_own_knows_what_it_writes_later() {
        let mut fixture = Fixture::new(1, false);
        let keyspace = Arc::clone(&fixture.keyspace);
        let p = PartitionId(0);
        // The second time something of its own goes.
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

    /// Others brought back with a large collection what this node had said of itself while it was alone. It passed for a
    /// write that was lost, and the node for one that had lost its memory.
    #[test]
    fn what_was_said_alone_is_an_own_word_among_others() {
        let fixture = Fixture::new(1, false);
        let keyspace = &fixture.keyspace;
        let said = keyspace.tick(fixture.now);
        keyspace.raise_own_floor(said);
        keyspace.floors.have_company();
        keyspace.begin_period(&keyspace.moment(), std::iter::empty());
        assert!(keyspace.floors.has_said(said));
    }

    #[test]
    fn who_has_dropped_something_knows_nothing_by_itself() {
        let mut fixture = Fixture::new(2, false);
        fixture.set("k", "v", None);
        let keyspace = Arc::clone(&fixture.keyspace);
        let (p, q) = (PartitionId(0), PartitionId(1));
        assert_eq!(keyspace.known(p), Floor::default());
        let now = keyspace.clock.last();
        let own: Floor = [(keyspace.actor(), now)].into_iter().collect();
        let learned = keyspace.begin_period(&keyspace.moment(), [p, q].into_iter());
        assert_eq!(learned, [(p, own.clone()), (q, own.clone())].into());
        // In the log for sure is what was written before the period.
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
        // What was learned before is of no use.
        keyspace.raise_floors(&learned, lost);
        let still = [p, q].into_iter().filter(|id| !has_floor(*id)).count();
        assert_eq!(still, gone);
    }
}
