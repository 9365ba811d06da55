//! Active expiry of keys, and removal of old tombstones.
//!
//! Expired keys are *reaped*, and tombstones below the floor are dropped (*forgotten*). Both are logged, and neither is
//! replicated. A reaped version loses its value but keeps its dot and expiry time, so replicas still compare equal.
//! Collections expire differently: see `collections`. `gc_rule` decides which tombstones may go.
//!
//! Each database of a partition has an index of expiry times (`Space::expiring`) and a queue of tombstones
//! (`Space::dead`). Both hold tokens, so one entry can stand for several keys, or for a key that has been written
//! since. Housekeeping works through both with a budget.
//!
//! A string's life ends in two steps: `reap_due` turns it into a tombstone, and `forget` later drops that. An entry has
//! the flag `COUNTED` until the first step. A *token* is a key's hash, and a key is *prepared* while an undecided
//! transaction may write it. Expiry skips a prepared or locked key at first, and then queues for its lock.

pub(in crate::node) mod cold;
mod collections;
pub(in crate::node) mod fields;
pub(in crate::node) mod gc_rule;
pub(super) mod index;

use std::sync::atomic::Ordering;

use self::gc_rule::GcPass;
use super::Keyspace;
use super::collection::removed_counters::RemovedCounters;
use super::events::EXPIRED;
use super::locked::Locked;
use super::partition::Space;
use crate::node::Node;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::sim_hooks::copies;
use crate::node::storage::wal::batch::WriteBatch;
use crate::node::transaction::{KeyLock, LedgerView, Upkeep};
use crate::protocol::gc::outage::OutageId;
use crate::protocol::transaction::LockId;
use crate::protocol::transaction::locks::Scope;
use crate::record::{self, Peek, Record};
use crate::store::table::{Entry, entry};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Database, Hlc, KeyLocation, KeyRef, PartitionId, Token, WallMs};

pub use collections::{Ended, Overdue};
pub(crate) use fields::Expired;

/// How often a key with losing values is checked until its delete or expiry is stable.
const LOSERS_PERIOD_MS: u64 = 5_000;

/// Expiry queues for the lock of a key that is this much overdue. Most locks end sooner, and need no task.
const QUEUES_AFTER_MS: u64 = 200;

/// Reaps up to `budget` expired keys, and returns their number. Expired collections and hashes with expired fields are
/// added to `overdue` instead, and checked again later.
pub fn reap_due(
    keyspace: &Keyspace,
    write_batch: &mut WriteBatch,
    now: WallMs,
    budget: usize,
    overdue: &mut Vec<Overdue>,
) -> usize {
    reap_due_except(keyspace, write_batch, now, budget, overdue, None)
}

/// Like [`reap_due`], but it leaves the keys that the transactions of `node` still need to a later call.
pub(crate) fn reap_due_except(
    keyspace: &Keyspace,
    write_batch: &mut WriteBatch,
    now: WallMs,
    budget: usize,
    overdue: &mut Vec<Overdue>,
    node: Option<&Node>,
) -> usize {
    let partitions = from_random_start(keyspace, write_batch);
    let mut pass = ExpiryPass {
        keyspace,
        write_batch,
        now,
        budget,
        node,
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
            RemovedCounters::age(space, now);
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
    node: Option<&'a Node>,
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
        let postpones = |node: &Node| node.postpones_expiry(lock.partition, lock.id, deadline);
        let must_wait = prepared.contains(&lock.id) || self.node.is_some_and(postpones);
        if must_wait
            && self.now.0.saturating_sub(due.0) >= QUEUES_AFTER_MS
            && let Some(node) = self.node
        {
            node.defer_upkeep(lock, Upkeep::Expire);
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
            && let Some((due, token)) = space.expiring.pop_due(self.now)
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
                        let to_wake = &mut self.write_batch.invited;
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
        for entry in skipped {
            space.expiring.insert(entry);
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
        let seat = match &self.write_batch.fanout {
            Some(fanout) if tracking.is_on() => fanout.view.route(id).seat,
            _ => None,
        };
        seat.is_some_and(|it| it != NodeIndex::ME) && !tracking.may_have_shown(token, expiry)
    }
}

impl Locked<'_> {
    /// Reaps an expired string ahead of [`reap_due`], on a single node. Returns whether it did.
    pub(crate) fn reap_now(&mut self, key: &[u8]) -> bool {
        if !self.is_alone() || !self.is_unreaped(key) {
            return false;
        }
        let place = self.place(key);
        let (id, token) = (place.partition, place.token);
        let (keyspace, database, now) = (self.keyspace, self.database, self.now);
        let prepared = LedgerView::of(keyspace, id, self.partition(id)).prepared_keys();
        if prepared.contains(&LockId { database, token }) {
            return false;
        }
        let (partition, write_batch) = self.partition_and_write_batch(id);
        let at = place.in_database(database).with_key(key);
        let space = partition.space_mut(database);
        let is_gone = reap(keyspace, space, write_batch, at, now);
        let expired = &keyspace.sums.expired_keys;
        expired.fetch_add(u64::from(is_gone), Ordering::Relaxed);
        is_gone
    }
}

/// Drops the expired values of one key, and the plain ones that have lost to a stable delete or expiry. Returns true if
/// the key leaves the key count because it has expired.
fn reap(
    keyspace: &Keyspace,
    space: &mut Space,
    write_batch: &mut WriteBatch,
    at: KeyRef<'_>,
    now: WallMs,
) -> bool {
    space.will_change(at.token, at.key);
    let Some(found) = space.table.get_mut(at.token, at.key, write_batch.logged) else {
        return false;
    };
    if !found.is(entry::COUNTED) || found.is(entry::LOADING | entry::ABSENT) {
        return false;
    }
    // These are the two forms of a string. A collection is never reaped.
    let Ok(Peek::Simple(_) | Peek::General) = record::peek(found.record()) else {
        return false;
    };
    let Ok(mut decoded) = record::decode(found.record()) else {
        return false;
    };
    let mut has_changed = decoded.drop_expired_values(now);
    let (mut next, mut was_deleted) = (decoded.last_expiry(), false);
    if decoded.sibling_count() > 1 {
        let pass = GcPass::new(keyspace, now);
        match pass.hides_values_from(at.key, &decoded) {
            Some(from) if from > now => next = Some(from),
            Some(from) if pass.end_losers(at.partition, &mut decoded, from) => {
                // A value of PUTCTX may be left, with a TTL of its own.
                (has_changed, next, was_deleted) = (true, decoded.last_expiry(), from.0 == 0);
            }
            // Each key has its own moment in the period, so the checks spread out, and repeated ones coincide.
            Some(_) => {
                next = Some(WallMs(
                    now.0 + LOSERS_PERIOD_MS - now.0.wrapping_add(at.token.0) % LOSERS_PERIOD_MS,
                ));
            }
            None => {}
        }
    }
    if let Some(next) = next.filter(|it| *it > now) {
        space.expiring.insert((next, at.token));
    }
    if !has_changed {
        return false;
    }
    if is_planted(Wrong::ExpiryForgets) && !decoded.has_value() {
        space.hashes.toggle(at.token, found.record());
        decoded = Record::default();
    }
    // Store the record without the values. Its dots are the same, so the Merkle tree needs no update.
    let mut encoded = Vec::new();
    record::encode(&decoded, &mut encoded);
    let before = found.bytes() as isize;
    let was_dirty = found.is(entry::DIRTY);
    found.set_record(encoded.len(), |bytes| bytes.copy_from_slice(&encoded));
    let is_gone = !decoded.has_value();
    let set_flags = if write_batch.logged { entry::DIRTY } else { 0 };
    let cleared_flags = if is_gone { entry::COUNTED } else { 0 };
    found.change_state(set_flags, cleared_flags);
    let after = found.bytes() as isize;
    write_batch.table_bytes += after - before;
    if write_batch.logged {
        write_batch.dirty_bytes += after - if was_dirty { before } else { 0 };
    }
    let count_change = -i8::from(is_gone);
    write_batch.add_record(at, &encoded, count_change, keyspace.clock.last());
    if is_gone {
        if !was_deleted {
            keyspace.events.note(EXPIRED, at.database, at.key);
        }
        space.change_count(at.token, -1);
        let last = decoded.dots().map(|dot| dot.hlc).max().unwrap_or_default();
        // In a cluster, queue it by its expiry time, so that all owners drop it together. Those on which it was cold
        // reap it later than the others.
        match decoded.last_deadline() {
            Some(expiry) if write_batch.fanout.is_some() => {
                space
                    .dead
                    .push_ahead(last.max(Hlc::from_wall(expiry)), at.token);
            }
            _ => space.dead.push(last, at.token),
        }
    }
    is_gone && !was_deleted
}

/// Updates the tombstone counts in the keyspace's totals. Unpins tombstones if their outage has ended.
pub fn count_dead(keyspace: &Keyspace) {
    let pressure = &keyspace.eviction.pressure;
    let (mut queued, mut pinned, mut pinned_bytes) = (0, 0, 0);
    for id in keyspace.partition_ids() {
        let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
            // A long script holds the partition. Keep the old totals, because partial ones would be too low.
            return;
        };
        for (_, space) in partition.spaces_mut() {
            if let Some(pins) = &space.pins {
                if pressure.outages.lock().current().is_some() {
                    pinned += pins.count;
                    pinned_bytes += pins.bytes;
                } else {
                    space.unpin();
                }
            }
            queued += space.dead.len() as u64;
        }
    }
    keyspace.sums.dead.store(queued + pinned, Ordering::Relaxed);
    pressure.queued.store(queued, Ordering::Relaxed);
    pressure.pinned_bytes.store(pinned_bytes, Ordering::Relaxed);
}

/// Drops tombstones that the floor covers or, with eviction on, that all owners have. Examines up to `budget`, and
/// returns the number examined.
pub fn forget(
    keyspace: &Keyspace,
    write_batch: &mut WriteBatch,
    now: WallMs,
    budget: usize,
) -> usize {
    let pass = GcPass::new(keyspace, now);
    let (mut examined, mut forgotten) = (0, 0);
    for id in from_random_start(keyspace, write_batch) {
        let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
            continue;
        };
        let rule = pass.rule_for(id, &partition);
        let due_until = pass.due_until(&partition, write_batch.logged);
        // A tombstone that must stay is examined again when the floor reaches the current time. That must be after
        // `due_until`, or this loop would pop it again.
        let retry_at = keyspace.clock.last().max(due_until.next());
        for (database, space) in partition.spaces_mut() {
            while examined < budget
                && let Some(token) = space.dead.pop(due_until)
            {
                examined += 1;
                for key in space.table.keys_of(token) {
                    let key_ref = KeyLocation::new(id, database, token).with_key(&key);
                    match forget_one(space, write_batch, key_ref, |it| rule.may_drop(it)) {
                        Fate::Forgotten => forgotten += 1,
                        Fate::Alive => {}
                        Fate::Waits => space.dead.push(retry_at, token),
                    }
                }
            }
        }
        if examined == budget {
            break;
        }
    }
    let total = &keyspace.sums.forgotten;
    total.fetch_add(forgotten, Ordering::Relaxed);
    examined
}

/// Drops a partition's oldest tombstone, even if some owner lacks it, or pins it for an `outage`. Returns false if it
/// finds none up to `until`.
pub(crate) fn forget_first(
    keyspace: &Keyspace,
    write_batch: &mut WriteBatch,
    id: PartitionId,
    until: Hlc,
    outage: Option<OutageId>,
) -> bool {
    /// The most queue entries to check per database. The queue also holds keys that have been written again.
    const CHECKED_ENTRIES_MAX: usize = 8;
    let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
        return false;
    };
    let mut forgotten = 0;
    for (database, space) in partition.spaces_mut() {
        let mut checked = 0;
        while forgotten == 0
            && checked < CHECKED_ENTRIES_MAX
            && let Some(token) = space.dead.pop(until)
        {
            if outage.is_some_and(|outage| space.pin(token, outage)) {
                return true;
            }
            checked += 1;
            for key in space.table.keys_of(token) {
                let key_ref = KeyLocation::new(id, database, token).with_key(&key);
                let is_old = |it: &Record| it.history().last() <= until;
                match forget_one(space, write_batch, key_ref, is_old) {
                    Fate::Forgotten => forgotten += 1,
                    Fate::Alive => {}
                    // The key has been deleted again since it was queued.
                    Fate::Waits => space.dead.push(keyspace.clock.last(), token),
                }
            }
        }
    }
    if forgotten > 0 {
        // Another owner may send back our own writes of the key, which must not look like a rollback.
        partition.last_dropped = Some(keyspace.clock.last());
        let sum = &keyspace.sums.forgotten;
        sum.fetch_add(forgotten, Ordering::Relaxed);
    }
    forgotten > 0
}

/// What [`forget_one`] has found.
pub(super) enum Fate {
    Forgotten,
    /// Written again since, or gone already.
    Alive,
    /// A tombstone that must stay: the floor does not cover it, or not every node has seen it or its expiry.
    Waits,
}

/// Drops the key's record if it is a tombstone and `may_drop` accepts it.
pub(super) fn forget_one(
    space: &mut Space,
    write_batch: &mut WriteBatch,
    key_ref: KeyRef<'_>,
    may_drop: impl Fn(&Record) -> bool,
) -> Fate {
    let KeyRef { token, key, .. } = key_ref;
    let Some(found) = space.table.get(token, key) else {
        return Fate::Alive;
    };
    // Any of these flags rules out a tombstone: the key has a value, or the entry has no record.
    if found.is(entry::COUNTED | entry::ABSENT | entry::LOADING) {
        return Fate::Alive;
    }
    let Ok(decoded) = record::decode(found.record()) else {
        return Fate::Alive;
    };
    if decoded.has_value() {
        return Fate::Alive;
    }
    if !may_drop(&decoded) {
        return Fate::Waits;
    }
    let Some(gone) = space.table.remove(token, key) else {
        return Fate::Alive;
    };
    debug_assert!(
        !gone.is(entry::COLLECTION),
        "GC has dropped a collection with elements"
    );
    // Tell the simulator, and take the record out of the Merkle tree.
    copies::collected(key_ref, &decoded);
    space.hashes.toggle(token, gone.record());
    write_batch.table_bytes -= gone.bytes() as isize;
    if write_batch.logged {
        // Log the drop, so that a replay does not bring the tombstone back.
        write_batch.add_collected(key_ref, &decoded);
        if gone.is(entry::DIRTY) {
            write_batch.dirty_bytes -= gone.bytes() as isize;
        }
        // The marker makes the flusher delete the key from the LSM tree, and is removed afterwards.
        let marker = Entry::marker(key, entry::ABSENT | entry::DIRTY);
        write_batch.table_bytes += marker.bytes() as isize;
        write_batch.dirty_bytes += marker.bytes() as isize;
        space.table.insert(token, marker);
    }
    Fate::Forgotten
}

#[cfg(test)]
pub(in crate::node) mod tests;
