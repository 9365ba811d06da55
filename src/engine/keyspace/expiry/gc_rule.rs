//! Decides which tombstones GC may drop (invariant 12): from the memtable, in the sweep, and at the disk limit.
//!
//! A tombstone may go once the partition's floor covers it, and it has met every concurrent write.
//!
//! The *floor* is the version vector up to which this node has seen every write. It rejects the deleted value once the
//! tombstone is gone. The *horizon* is the time up to which all concurrent writes have arrived.
//!
//! `GcPass::due_until` only selects the part of the queue to look at. `GcRule::may_drop` checks both conditions.
//! `injected_bugs::forgets` is false outside simulations.
//!
//! Only a cache differs. In memory it has no floors, and uses `GcPass::everywhere` instead. When it is full, it also
//! drops tombstones that this rule keeps: by age in memory (`forget_first`), and by `Risk` on disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::partition::Partition;
use crate::engine::keyspace::policy::Conflict;
use crate::engine::sim_hooks::injected_bugs;
use crate::protocol::gc::Floors;
use crate::record::Record;
use crate::types::{Hlc, PartitionId, WallMs};
use crate::version::Floor;

/// How long a single node keeps a value that has lost. Only its floor delays its tombstones, so it has no `old_until`.
const SINGLE_NODE_LOSERS_MS: u64 = 60_000;

/// The node's state at the start of one pass over the partitions.
pub struct GcPass<'k> {
    keyspace: &'k Keyspace,
    now: WallMs,
    /// Later tombstones are too young to drop.
    old_until: Hlc,
    /// Every node has seen the older deletes. Until then, a deleted counter keeps its tombstone, because a node that
    /// has missed the delete may still increment it.
    have_all_heard: bool,
    /// With eviction on, this replaces the partitions' floors, which are lost whenever a copy is dropped. It covers the
    /// writes that have reached all owners.
    everywhere: Option<Arc<Floor>>,
    /// On a single node, the floors below which a restart replays no write.
    replay_bounds: Option<Arc<Floors>>,
}

/// The rule for the tombstones of one partition.
pub struct GcRule<'p> {
    pass: &'p GcPass<'p>,
    id: PartitionId,
    pub floor: Arc<Floor>,
    /// It must cover a tombstone too, or a restart could bring the deleted value back.
    replay_bound: Option<&'p Floor>,
}

impl<'k> GcPass<'k> {
    pub fn new(keyspace: &'k Keyspace, now: WallMs) -> Self {
        let floors = &keyspace.floors;
        let old_until = Hlc(floors.until.load(Ordering::Relaxed));
        Self {
            keyspace,
            now,
            old_until,
            have_all_heard: floors.have_all_heard(),
            everywhere: keyspace.everywhere(),
            replay_bounds: floors.replay_bound(),
        }
    }

    /// The time from which a key's plain values are all hidden for good. Only last-writer-wins gives them up.
    pub fn hides_values_from(&self, key: &[u8], record: &Record) -> Option<WallMs> {
        if record.sibling_count() < 2 {
            return None;
        }
        let from = record.hides_values_from(&self.keyspace.actors.read())?;
        let policies = self.keyspace.policies.load();
        (policies.of(key).conflict == Conflict::Lww && policies.function_for(key).is_none())
            .then_some(from)
    }

    /// Ends those values, if the resulting tombstone is as old and as stable as one that may go. Returns whether it
    /// did.
    pub(super) fn end_losers(&self, id: PartitionId, record: &mut Record, from: WallMs) -> bool {
        let tombstone = record.ended_at(from);
        let is_old = if self.old_until == Hlc(u64::MAX) {
            let ended = tombstone.last().wall().max(from);
            self.now.0.saturating_sub(ended.0) >= SINGLE_NODE_LOSERS_MS
        } else {
            tombstone.last() <= self.old_until
        };
        let is_due = self.has_ended_everywhere(id, &tombstone) && is_old;
        if is_due {
            record.end_losers(from, &self.keyspace.actors.read());
        }
        is_due
    }

    /// Whether a tombstone has met all concurrent writes, and its TTL, if any, has ended on every node's clock.
    pub fn has_ended_everywhere(&self, id: PartitionId, tombstone: &Record) -> bool {
        let floors = &self.keyspace.floors;
        floors.is_stable(id, tombstone)
            && tombstone.last_deadline() <= Some(floors.passed_everywhere())
    }

    fn floor_of<'a>(&'a self, partition: &'a Partition) -> &'a Arc<Floor> {
        self.everywhere.as_ref().unwrap_or(&partition.floor)
    }

    /// The time up to which the partition's queued tombstones are worth examining.
    pub(super) fn due_until(&self, partition: &Partition, has_disk: bool) -> Hlc {
        if injected_bugs::forgets(self.have_all_heard) {
            return self.old_until.min(self.keyspace.clock.last());
        }
        let floor = self.floor_of(partition);
        // The queue has one time for each tombstone, but the floor has one for each actor. This node's own time stands
        // in for them. That is only an estimate, which is safe because `may_drop` checks each actor.
        let own = floor.get(self.keyspace.actor());
        // If that time cannot rise, the other actors' stand in. The other owners keep collecting their tombstones.
        let reserved_from = partition.reservations.floor_limit();
        let is_own_held = !partition.has_own_writes(self.keyspace.actor())
            || reserved_from.is_some_and(|limit| own >= Some(limit));
        let covered_until = if is_own_held {
            floor.iter().map(|(_, hlc)| hlc).max()
        } else {
            own
        };
        let due = covered_until.unwrap_or_default().min(self.old_until);
        // With a disk, look beyond the horizon too. The queue then sheds the tombstones that have left the memtable.
        if has_disk {
            due
        } else {
            due.min(self.keyspace.floors.latest_horizon().hlc)
        }
    }

    pub fn rule_for(&self, id: PartitionId, partition: &Partition) -> GcRule<'_> {
        // A partition that has dropped records logs no floors, so its bound would never rise.
        let logs_floors = partition.has_own_writes(self.keyspace.actor());
        let bounds = self.replay_bounds.as_ref().filter(|_| logs_floors);
        GcRule {
            pass: self,
            id,
            floor: Arc::clone(self.floor_of(partition)),
            replay_bound: bounds.map(|floors| floors.get(&id).unwrap_or(Floor::NONE)),
        }
    }
}

impl GcRule<'_> {
    /// The floors that must both cover a tombstone.
    pub fn floors(&self) -> [&Floor; 2] {
        [&self.floor, self.replay_bound.unwrap_or(&self.floor)]
    }

    /// Whether this tombstone may go.
    pub fn may_drop(&self, tombstone: &Record) -> bool {
        let GcPass {
            keyspace,
            now,
            have_all_heard,
            ..
        } = *self.pass;
        let floors = &keyspace.floors;
        let covers = |floor: &Floor| tombstone.is_forgettable(floor, have_all_heard, now);
        let is_covered = covers(&self.floor) && self.replay_bound.is_none_or(covers);
        if !is_covered {
            // The writer may be a process that has ended. Ask the retirement of such actors to raise the floor over it.
            let retirement = &floors.retirement;
            retirement.want_covered(tombstone.history(), &self.floor);
        }
        if injected_bugs::forgets(have_all_heard) {
            return true;
        }
        let may_drop = is_covered && self.pass.has_ended_everywhere(self.id, tombstone);
        assert!(
            !may_drop || tombstone.dots().all(|dot| self.floor.covers(dot)),
            "invariant 12: GC drops a tombstone only at or below the floor"
        );
        may_drop
    }
}
