//! Waits until all open write batches are in the commit log.
//!
//! A worker's changes stay in its batch for as long as a long command or a slow disk takes. Meanwhile peers may receive
//! them, and other workers may log later changes. So before a floor is persisted, the batches that were open at its
//! [`Moment`] must be logged.
//!
//! Invariant: a change is added to the batch under the same lock as it is applied to the memtable. From then until its
//! group is logged, the batch's counter is odd.
//!
//! A *group* is what a batch holds between two commits. The counter goes 0 (empty), 1 (first group open), 2 (logged), 3
//! (second group open), and so on. A `Moment` notes the odd counters, and is logged once each of them has changed. A
//! *floor* is a GC watermark, which claims that this node has every write up to some time.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::batch::WriteBatch;
use super::patches::Parts;
use crate::engine::changes::tracking::Notices;
use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::long_scripts::Busy;
use crate::engine::storage::metadata::counts::{Reset, UnloggedChanges};
use crate::types::{Hlc, PartitionId};

/// The group counter of one write batch. It is odd while a group is open. Only that batch writes it, so a separate load
/// and store cannot race.
#[derive(Clone, Debug, Default)]
pub struct Groups(Arc<BatchState>);

/// What other threads can see of a write batch.
#[derive(Debug, Default)]
struct BatchState {
    number: AtomicU64,
    changes: UnloggedChanges,
}

impl Groups {
    #[inline]
    pub(super) fn changes(&self) -> &UnloggedChanges {
        &self.0.changes
    }

    /// Opens a group. The next holder of the partition's lock sees this.
    #[inline]
    pub fn begin(&self) {
        let number = self.0.number.load(Ordering::Relaxed);
        self.0.number.store(number | 1, Ordering::Relaxed);
    }

    /// Opens a group if none is open, and returns it. The caller must add an entry.
    pub(super) fn open(&self) -> OpenGroup {
        self.begin();
        OpenGroup {
            batch: Arc::downgrade(&self.0),
            number: self.0.number.load(Ordering::Relaxed),
        }
    }

    /// Marks the group as logged, by advancing to the next even number.
    #[inline]
    pub fn end(&self) {
        let number = self.0.number.load(Ordering::Relaxed);
        self.0.number.store((number | 1) + 1, Ordering::Release);
    }
}

/// Whether a counter with this value has an open group.
fn is_open(number: u64) -> bool {
    number % 2 == 1
}

/// The counters of all logged write batches, and the total number of groups of dropped batches. That total keeps
/// `Moment::groups` from falling when a counter is removed.
#[derive(Debug, Default)]
pub struct WriteBatches(Mutex<(Vec<Groups>, u64)>);

impl WriteBatches {
    /// Registers a new write batch, and removes the counters of dropped ones.
    fn register(&self) -> Groups {
        let (all, dropped_groups) = &mut *self.0.lock();
        // Keep the counter of a batch that was dropped with an open group, which will never be logged.
        all.retain(|groups| {
            let number = groups.0.number.load(Ordering::Acquire);
            let has_batch = Arc::strong_count(&groups.0) > 1;
            let is_needed = has_batch || is_open(number);
            *dropped_groups += if is_needed { 0 } else { number / 2 };
            is_needed
        });
        let groups = Groups::default();
        all.push(groups.clone());
        groups
    }

    /// Voids the unlogged changes of these key counts. The caller holds the locks of their partitions and of the log.
    pub(in crate::engine::storage) fn void_changes(&self, reset: Reset) {
        let (all, _) = &*self.0.lock();
        for groups in all {
            groups.changes().void(reset);
        }
    }

    /// The total number of groups, and the open ones.
    fn count_groups(&self) -> (u64, Vec<OpenGroup>) {
        let (all, dropped_groups) = &*self.0.lock();
        let (mut sum, mut open) = (*dropped_groups, Vec::new());
        for groups in all {
            let number = groups.0.number.load(Ordering::Acquire);
            // A logged group has added two to the counter, and an open one has added one.
            sum += number.div_ceil(2);
            if is_open(number) {
                let batch = Arc::downgrade(&groups.0);
                open.push(OpenGroup { batch, number });
            }
        }
        (sum, open)
    }
}

/// For each partition, a time that precedes its *reserved* dots, if it has any. A prepared transaction has assigned
/// those dots but not merged them yet, so the floor must stay below them.
pub type FloorLimits = BTreeMap<PartitionId, Hlc>;

/// A group that was open at some moment.
#[derive(Debug)]
pub(super) struct OpenGroup {
    batch: Weak<BatchState>,
    /// The odd value that the batch's counter had.
    number: u64,
}

impl OpenGroup {
    pub(super) fn is_logged(&self) -> bool {
        // `WriteBatches` keeps the state of a batch for as long as its group is open.
        let batch = self.batch.upgrade();
        batch.is_none_or(|it| it.number.load(Ordering::Acquire) != self.number)
    }

    /// Whether only `WriteBatches` still holds the batch's state.
    fn is_dropped(&self) -> bool {
        self.batch.strong_count() <= 1
    }
}

/// A point in time, with the groups that were still open then.
#[derive(Debug, Default)]
pub struct Moment {
    /// All of this node's writes up to this timestamp were in the memtable, except for the reserved dots that `limits`
    /// describes.
    pub at: Hlc,
    pub limits: FloorLimits,
    /// The number of groups opened so far.
    pub groups: u64,
    open: Vec<OpenGroup>,
}

impl Moment {
    /// The time up to which the memtable had all of this node's writes, in every partition.
    pub fn complete_until(&self) -> Hlc {
        self.limits.values().copied().fold(self.at, Hlc::min)
    }

    /// Whether all groups that were open have been logged.
    pub fn is_logged(&self) -> bool {
        self.open.iter().all(OpenGroup::is_logged)
    }

    /// Like [`Self::is_logged`], but ignores dropped batches, such as that of a worker that has ended.
    pub fn is_settled(&self) -> bool {
        self.open.iter().all(|it| it.is_logged() || it.is_dropped())
    }
}

/// Takes a [`Keyspace::moment`] one partition at a time. The caller must visit them all.
pub struct MomentWalk<'k> {
    keyspace: &'k Keyspace,
    at: Hlc,
    limits: FloorLimits,
}

impl<'k> MomentWalk<'k> {
    pub fn begin(keyspace: &'k Keyspace) -> Self {
        Self {
            keyspace,
            at: keyspace.clock.last(),
            limits: FloorLimits::new(),
        }
    }

    pub fn visit(&mut self, id: PartitionId) -> Result<(), Busy> {
        let partition = self.keyspace.lock_unless_busy(id)?;
        let limit = partition.reservations.floor_limit();
        self.limits.extend(limit.map(|limit| (id, limit)));
        Ok(())
    }

    pub fn finish(self) -> Moment {
        self.keyspace.moment_at(self.at, self.limits)
    }
}

impl Keyspace {
    /// Creates a write batch. If `logged`, its entries go to the commit log.
    pub fn write_batch(&self, logged: bool) -> WriteBatch {
        let mut write_batch = WriteBatch::unlogged();
        write_batch.notices = Notices::of(&self.tracking);
        write_batch.parts = Parts::of(&self.chains);
        if logged {
            write_batch.log_as(self.write_batches.register());
        }
        write_batch
    }

    /// The current moment. The caller must hold no partition lock.
    pub fn moment(&self) -> Moment {
        let at = self.clock.last();
        // Taking each lock in turn also waits for running writes. One with a timestamp up to `at` is in its batch by
        // the time it releases its lock, so `moment_at` sees its group.
        let limit = |id| Some((id, self.lock(id).reservations.floor_limit()?));
        self.moment_at(at, self.partition_ids().filter_map(limit).collect())
    }

    /// Like [`Self::moment`], but returns `None` instead of waiting for a long script.
    pub fn moment_unless_busy(&self) -> Option<Moment> {
        let mut walk = MomentWalk::begin(self);
        self.partition_ids()
            .try_for_each(|id| walk.visit(id))
            .ok()?;
        Some(walk.finish())
    }

    /// The groups that are open now. They include every change that the caller has seen. This takes no partition lock,
    /// so the result vouches for no time: its `at` is 0.
    pub fn open_groups(&self) -> Moment {
        self.moment_at(Hlc(0), FloorLimits::new())
    }

    fn moment_at(&self, at: Hlc, limits: FloorLimits) -> Moment {
        let (groups, open) = self.write_batches.count_groups();
        Moment {
            at,
            limits,
            groups,
            open,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::keyspace::fixture::Fixture;

    #[test]
    fn a_moment_is_logged_once_its_open_groups_are() {
        let mut fixture = Fixture::new(4, true);
        let before = fixture.keyspace.moment();
        assert!(before.is_logged());
        fixture.set("k", "v", None);
        assert!(before.is_logged());
        let moment = fixture.keyspace.moment();
        assert_eq!(moment.at, fixture.keyspace.clock.last());
        assert!(moment.groups > before.groups && !moment.is_logged());
        let mut other = fixture.keyspace.write_batch(true);
        other.add_opaque(crate::store::log::EntryKind::HINT, b"h");
        other.end_group();
        assert!(!moment.is_logged(), "another worker's group says nothing");
        fixture.write_batch.end_group();
        fixture.write_batch.clear();
        fixture.set("k", "w", None);
        // The moment does not wait for the next group.
        assert!(moment.is_logged() && !fixture.keyspace.moment().is_logged());
    }

    #[test]
    fn a_dropped_open_group_never_counts_as_logged() {
        let fixture = Fixture::new(4, true);
        let mut lost = fixture.keyspace.write_batch(true);
        lost.add_opaque(crate::store::log::EntryKind::HINT, b"h");
        let earlier = fixture.keyspace.moment();
        assert!(!earlier.is_settled());
        drop(lost);
        // A flush must not wait for it, however many moments have noted it.
        assert!(fixture.keyspace.moment().is_settled() && earlier.is_settled());
        for _ in 0..3 {
            drop(fixture.keyspace.write_batch(true));
            assert!(!fixture.keyspace.moment().is_logged());
        }
    }
}
