//! Waits until all open write batches are in the commit log.
//!
//! What is in the table and not in the log yet. A worker's changes wait in its stage while it runs a long command or
//! the disk is slow, for as long as that takes; meanwhile other nodes may have them, and other workers' later
//! changes are in the log. So whoever says what this node knows for good first waits for what was there at a
//! [`Moment`].
//!
//! What is always true: a change is staged under the lock under which the table was changed; from then on until its
//! group is in the log the group's number is odd.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::batch::Stage;
use crate::node::clients::tracking::Notices;
use crate::node::keyspace::Keyspace;
use crate::types::Hlc;

/// The groups of one stage, counted: odd while there is one.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct Groups(Arc<AtomicU64>);

impl Groups {
    /// A group has its first entry. Whoever takes the partition's lock next sees it.
    #[inline]
    pub(in crate::node) fn begin(&self) {
        let number = self.0.load(Ordering::Relaxed);
        self.0.store(number | 1, Ordering::Relaxed);
    }

    /// It is in the log.
    #[inline]
    pub(in crate::node) fn end(&self) {
        let number = self.0.load(Ordering::Relaxed);
        self.0.store((number | 1) + 1, Ordering::Release);
    }
}

/// The groups of all stages whose entries go to the log, and how many there were of stages that are gone.
#[derive(Debug, Default)]
pub(in crate::node) struct Staged(Mutex<(Vec<Groups>, u64)>);

impl Staged {
    fn join(&self) -> Groups {
        let (all, gone) = &mut *self.0.lock();
        // A stage that went with something in it is remembered: that never comes into the log.
        all.retain(|groups| {
            let number = groups.0.load(Ordering::Acquire);
            let is_needed = Arc::strong_count(&groups.0) > 1 || number % 2 == 1;
            *gone += if is_needed { 0 } else { number / 2 };
            is_needed
        });
        let groups = Groups::default();
        all.push(groups.clone());
        groups
    }

    /// How many groups there have been, and those that are not in the log.
    fn under_way(&self) -> (u64, Vec<(Groups, u64)>) {
        let (all, gone) = &*self.0.lock();
        let (mut sum, mut under_way) = (*gone, Vec::new());
        for groups in all {
            let number = groups.0.load(Ordering::Acquire);
            sum += number.div_ceil(2);
            if number % 2 == 1 {
                under_way.push((groups.clone(), number));
            }
        }
        (sum, under_way)
    }
}

/// A moment in the life of a keyspace, and what was not in the log then.
#[derive(Debug, Default)]
pub struct Moment {
    /// Everything that this node has named up to here was in the table.
    pub at: Hlc,
    /// Groups until then.
    pub groups: u64,
    under_way: Vec<(Groups, u64)>,
}

impl Moment {
    /// Is everything in the log by now that was in the table then?
    pub fn is_logged(&self) -> bool {
        let is_over =
            |(groups, number): &(Groups, u64)| groups.0.load(Ordering::Acquire) != *number;
        self.under_way.iter().all(is_over)
    }

    /// The same, or what is missing never will be: its stage is gone, as those of a worker that has ended.
    pub fn is_settled(&self) -> bool {
        // One is in the list of all, one here.
        const OURS: usize = 2;
        let is_over = |(groups, number): &(Groups, u64)| {
            groups.0.load(Ordering::Acquire) != *number || Arc::strong_count(&groups.0) <= OURS
        };
        self.under_way.iter().all(is_over)
    }
}

impl Keyspace {
    /// A stage for changes of this keyspace; `logged`: they go to a log.
    pub fn stage(&self, logged: bool) -> Stage {
        let mut stage = Stage::unlogged();
        stage.notices = Notices::of(&self.tracking);
        if logged {
            stage.log_as(self.staged.join());
        }
        stage
    }

    /// Now. No partition is locked.
    pub fn moment(&self) -> Moment {
        let at = self.clock.last();
        // Whoever has named a write by then has staged it when the lock is free.
        self.partition_ids().for_each(|id| drop(self.lock(id)));
        self.moment_at(at)
    }

    /// The same, unless it would have to wait for a long script.
    pub(crate) fn moment_unless_busy(&self) -> Option<Moment> {
        let at = self.clock.last();
        let is_free = self
            .partition_ids()
            .all(|id| self.lock_unless_busy(id).is_ok());
        is_free.then(|| self.moment_at(at))
    }

    fn moment_at(&self, at: Hlc) -> Moment {
        let (groups, under_way) = self.staged.under_way();
        Moment {
            at,
            groups,
            under_way,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::node::keyspace::fixture::Fixture;

    #[test]
    fn a_moment_is_logged_once_all_that_was_staged_by_then_is() {
        let mut fixture = Fixture::new(4, true);
        let before = fixture.keyspace.moment();
        assert!(before.is_logged());
        fixture.set("k", "v", None);
        assert!(before.is_logged());
        let moment = fixture.keyspace.moment();
        assert_eq!(moment.at, fixture.keyspace.clock.last());
        assert!(moment.groups > before.groups && !moment.is_logged());
        let mut other = fixture.keyspace.stage(true);
        other.own(crate::store::log::EntryKind::HINT, b"h");
        other.logged_group();
        assert!(!moment.is_logged(), "another worker's group says nothing");
        fixture.stage.logged_group();
        fixture.stage.clear();
        fixture.set("k", "w", None);
        // The next group is not that one.
        assert!(moment.is_logged() && !fixture.keyspace.moment().is_logged());
    }

    #[test]
    fn what_is_staged_and_lost_never_comes_into_the_log() {
        let fixture = Fixture::new(4, true);
        let mut lost = fixture.keyspace.stage(true);
        lost.own(crate::store::log::EntryKind::HINT, b"h");
        drop(lost);
        for _ in 0..3 {
            drop(fixture.keyspace.stage(true));
            assert!(!fixture.keyspace.moment().is_logged());
        }
    }
}
