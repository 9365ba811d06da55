//! Active expiry: the pass that finds the keys whose time has come.
//!
//! Each database of a partition has an index of expiry times (`Space::expiring`). It holds *tokens*, which are hashes
//! of keys, so one entry can stand for several keys. Housekeeping works through it with a budget.
//!
//! A string's life ends in two steps: `strings` *reaps* it, which leaves a tombstone, and `tombstones` later drops
//! that. `collections` and `fields` expire differently, and `cold` covers the keys that are only on disk.
//!
//! A key is *prepared* while an undecided transaction may write it. Expiry skips a prepared or locked key at first, and
//! then queues for its lock.

pub mod cold;
mod collections;
pub mod fields;
pub mod gc_rule;
pub(super) mod index;
mod strings;
mod tombstones;

use std::sync::atomic::Ordering;

use self::strings::reap;
use super::Keyspace;
use super::collection::removed_counters::RemovedCounters;
use super::partition::Space;
use crate::engine::keyspace::locked::views::Reaper;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::storage::wal::batch::WriteBatch;
use crate::engine::transaction::{KeyLock, KeyLocks, LedgerView};
use crate::protocol::transaction::LockId;
use crate::protocol::transaction::locks::Scope;
use crate::store::table::entry;
use crate::types::{Database, KeyLocation, PartitionId, Token, WallMs};

pub use collections::{ExpiryOutcome, Overdue};
pub use fields::Expired;
pub use tombstones::{Fate, count_dead, forget, forget_first, forget_one};

/// Expiry queues for the lock of a key that is this much overdue. Most locks end sooner, and need no task.
const QUEUES_AFTER_MS: u64 = 200;

/// Reaps up to `budget` expired keys, and returns their number. Expired collections and hashes with expired fields are
/// added to `overdue` instead, and checked again later. Keys that the holders of `locks` still need are left to a later
/// call.
pub fn reap_due(
    keyspace: &Keyspace,
    write_batch: &mut WriteBatch,
    now: WallMs,
    budget: usize,
    overdue: &mut Vec<Overdue>,
    locks: &dyn KeyLocks,
) -> usize {
    let partitions = from_random_start(keyspace, write_batch);
    let floors = &keyspace.floors;
    floors.removals.tend(floors, write_batch, now);
    let mut pass = ExpiryPass {
        keyspace,
        write_batch,
        now,
        budget,
        locks,
        reaped: 0,
        overdue: Vec::new(),
    };
    for id in partitions {
        let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
            continue;
        };
        // A prepared transaction may extend the TTL of its keys.
        let prepared = LedgerView::of(keyspace, id, &partition).prepared_keys();
        for (database, space) in partition.spaces_mut() {
            RemovedCounters::age(space, now, &floors.removals);
            pass.expire_keys(id, database, space, &prepared);
            pass.expire_fields(id, database, space, &prepared);
        }
        if pass.budget_left() == 0 {
            break;
        }
    }
    overdue.append(&mut pass.overdue);
    let expired = &keyspace.sums.expired_keys;
    expired.fetch_add(pass.reaped as u64, Ordering::Relaxed);
    pass.reaped
}

/// All partitions, starting at a random one, so that busy ones do not starve the others.
fn from_random_start(
    keyspace: &Keyspace,
    write_batch: &mut WriteBatch,
) -> impl Iterator<Item = PartitionId> + use<> {
    let count = keyspace.partition_count();
    let first = write_batch.sampler.below(usize::from(count)) as u16;
    (first..count).chain(0..first).map(PartitionId)
}

/// One call of [`reap_due`].
struct ExpiryPass<'a> {
    keyspace: &'a Keyspace,
    write_batch: &'a mut WriteBatch,
    now: WallMs,
    /// The most keys to reap or to list as overdue.
    budget: usize,
    locks: &'a dyn KeyLocks,
    reaped: usize,
    overdue: Vec<Overdue>,
}

impl ExpiryPass<'_> {
    fn budget_left(&self) -> usize {
        self.budget.saturating_sub(self.reaped + self.overdue.len())
    }

    /// Whether a transaction still needs what has expired of a key at `due`. That is any holder of the lock if the
    /// removal `is_write`, because it would then restart. Overdue work is deferred until the key is free.
    fn must_wait(&self, lock: KeyLock, prepared: &Scope, due: WallMs, is_write: bool) -> bool {
        let deadline = if is_write { WallMs(u64::MAX) } else { due };
        let must_wait = prepared.contains(&lock.id) || self.locks.postpones_expiry(lock, deadline);
        if must_wait && self.now.0.saturating_sub(due.0) >= QUEUES_AFTER_MS {
            self.locks.defer_expiry(lock);
        }
        must_wait
    }

    /// Handles the keys whose TTL has ended, except those that are `prepared`.
    fn expire_keys(
        &mut self,
        id: PartitionId,
        database: Database,
        space: &mut Space,
        prepared: &Scope,
    ) {
        let mut skipped = Vec::new();
        while self.budget_left() > 0
            && let Some((due, token)) = space.pop_due(self.now)
        {
            let lock = KeyLock {
                partition: id,
                id: LockId { database, token },
            };
            let is_write = false;
            if self.must_wait(lock, prepared, due, is_write) {
                skipped.push((due, token));
                continue;
            }
            // `hidden` keeps expired collections out of DBSIZE. The check below adds this one again if it is still
            // expired. It cannot judge a cold key.
            if space
                .table
                .slots_of(token)
                .any(|it| it.entry.is(entry::COUNTED))
            {
                space.hidden.remove(&token);
            }
            // Notices invalidate the keys that clients cache. Those after this mark are withdrawn if the seat sends
            // them.
            let mark = self.write_batch.notices.mark();
            for key in space.table.keys_of(token) {
                if let Some(since) = space.recheck_if_overdue(token, &key, self.now) {
                    // An expired collection. Only its seat may delete it, so it is hidden and checked again later.
                    space.hide_if_expired(self.keyspace, token, &key, self.now);
                    let is_first_check = since == due;
                    if is_first_check {
                        self.write_batch.notices.removed(database, &key);
                        let to_wake = &mut self.write_batch.command.invited;
                        space.waiting.wake_removed(&key, self.now, to_wake);
                    }
                    self.overdue.push(Overdue {
                        partition: id,
                        database,
                        key,
                        since,
                    });
                } else if space.number_of(token, &key).is_some() {
                    // The entry is outdated, but the key may be a hash whose fields have all expired.
                    space.hide_if_expired(self.keyspace, token, &key, self.now);
                } else {
                    // A string, or a key that is not due, which `reap` leaves alone.
                    let at = KeyLocation::new(id, database, token).with_key(&key);
                    let is_gone = reap(self.keyspace, space, self.write_batch, at, self.now);
                    self.reaped += usize::from(is_gone);
                }
            }
            if self.is_left_to_seat(id, token, due) {
                self.write_batch.notices.withdraw(mark);
            }
        }
        // They return only now, because the loop would have popped them again.
        for (due, token) in skipped {
            space.check_again(due, token);
        }
    }

    /// Lists the hashes with expired fields as overdue, except those that are `prepared`.
    fn expire_fields(
        &mut self,
        id: PartitionId,
        database: Database,
        space: &mut Space,
        prepared: &Scope,
    ) {
        let is_held = |token, due| {
            let lock = KeyLock {
                partition: id,
                id: LockId { database, token },
            };
            // The removal of any field changes the hash.
            let is_write = true;
            self.must_wait(lock, prepared, due, is_write)
        };
        for (token, key) in space.check_fields(self.now, self.budget_left(), is_held) {
            space.hide_if_expired(self.keyspace, token, &key, self.now);
            // This replica hides the fields from now on, even if the seat removes them later.
            self.write_batch.notices.removed(database, &key);
            self.overdue.push(Overdue {
                partition: id,
                database,
                key,
                since: self.now,
            });
        }
    }

    /// Whether only the key's seat, which is another node, must report this expiry to tracking clients. A replica must
    /// report it too if it may have shown the key after the seat's report.
    fn is_left_to_seat(&self, id: PartitionId, token: Token, expiry: WallMs) -> bool {
        let tracking = &self.keyspace.tracking;
        let seat = match &self.write_batch.outbox {
            Some(outbox) if tracking.is_on() => outbox.routing.route(id).seat,
            _ => None,
        };
        seat.is_some_and(|it| it != NodeIndex::ME) && !tracking.may_have_shown(token, expiry)
    }
}

impl Reaper<'_, '_> {
    /// Reaps an expired string ahead of [`reap_due`], on a single node. Returns whether it did.
    pub fn reap_now(&mut self, key: &[u8]) -> bool {
        let keys = &mut *self.locked;
        if !keys.batch.is_alone() || !keys.is_unreaped(key) {
            return false;
        }
        let place = keys.locks.place(key);
        let (id, token) = (place.partition, place.token);
        let (keyspace, database, now) = (keys.keyspace, keys.database, keys.now);
        let prepared = LedgerView::of(keyspace, id, keys.locks.partition(id)).prepared_keys();
        if prepared.contains(&LockId { database, token }) {
            return false;
        }
        let (partition, write_batch) = keys.with_batch(id);
        let at = place.in_database(database).with_key(key);
        let space = partition.space_mut(database);
        let is_gone = reap(keyspace, space, write_batch, at, now);
        let expired = &keyspace.sums.expired_keys;
        expired.fetch_add(u64::from(is_gone), Ordering::Relaxed);
        is_gone
    }
}

#[cfg(test)]
pub mod tests;
