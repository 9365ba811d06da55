//! Active expiry of keys, and removal of old tombstones.
//!
//! Expired keys are *reaped*, and tombstones below the floor are dropped (*forgotten*). Neither is a write. A reaped
//! version loses its value but keeps its dot and expiry time, so replicas still compare equal. Collections expire
//! differently: see `collections`.

mod collections;
pub(in crate::node) mod fields;
pub(super) mod index;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Keyspace;
use super::events::EXPIRED;
use super::locked::Locked;
use super::partition::Space;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::storage::wal::batch::WriteBatch;
use crate::node::transaction::LedgerView;
use crate::protocol::gc::outage::OutageId;
use crate::protocol::transaction::LockId;
use crate::record::{self, Peek, Record};
use crate::store::table::{Entry, entry};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Database, Hlc, PartitionId, Token, WallMs};
use crate::version::Floor;

pub use collections::{Ended, Overdue};
pub(crate) use fields::Expired;

/// Reaps up to `budget` expired keys, and returns their number. Expired collections and hashes with expired fields are
/// added to `overdue` instead, and checked again later.
pub fn reap_due(
    keyspace: &Keyspace,
    stage: &mut WriteBatch,
    now: WallMs,
    budget: usize,
    overdue: &mut Vec<Overdue>,
) -> usize {
    let mut reaped = 0;
    let before = overdue.len();
    let partitions = keyspace.partition_count();
    // Start at a random partition, so that busy ones do not starve the others.
    let first = stage.sampler.below(usize::from(partitions)) as u16;
    for id in (first..partitions).chain(0..first).map(PartitionId) {
        let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
            continue;
        };
        // A prepared transaction may extend the TTL of its keys.
        let prepared = LedgerView::of(keyspace, id, &partition).prepared_keys();
        for (database, space) in partition.spaces_mut() {
            let mut skipped = Vec::new();
            while reaped + overdue.len() - before < budget
                && let Some((at, token)) = space.expiring.pop_due(now)
            {
                if prepared.contains(&LockId { database, token }) {
                    skipped.push((at, token));
                    continue;
                }
                let mark = stage.notices.mark();
                for key in space.table.keys_of(token) {
                    if let Some(since) = space.overdue_since(token, &key, now) {
                        // The collection is rechecked until the seat deletes it. Notify clients only the first time.
                        if since == at {
                            stage.notices.removed(database, &key);
                            space.waiting.removed(&key, now, &mut stage.invited);
                        }
                        overdue.push(Overdue {
                            partition: id,
                            database,
                            key,
                            since,
                        });
                        continue;
                    }
                    let place = Reaped {
                        id,
                        database,
                        token,
                        key: &key,
                    };
                    reaped += usize::from(reap(keyspace, space, stage, &place, now));
                }
                if is_left_to_seat(keyspace, stage, (id, token), at) {
                    stage.notices.withdraw(mark);
                }
            }
            for due in skipped {
                space.expiring.insert(due);
            }
            let left = budget.saturating_sub(reaped + overdue.len() - before);
            let is_held = |token| prepared.contains(&LockId { database, token });
            for key in space.check_fields((now, left), is_held) {
                // This replica hides the fields from now on, even if the seat removes them later.
                stage.notices.removed(database, &key);
                overdue.push(Overdue {
                    partition: id,
                    database,
                    key,
                    since: now,
                });
            }
        }
        if reaped + overdue.len() - before >= budget {
            break;
        }
    }
    let expired = &keyspace.sums.expired_keys;
    expired.fetch_add(reaped as u64, Ordering::Relaxed);
    reaped
}

/// Whether only the key's seat, which is another node, must report this expiry to tracking clients.
fn is_left_to_seat(
    keyspace: &Keyspace,
    stage: &WriteBatch,
    (id, token): (PartitionId, Token),
    expiry: WallMs,
) -> bool {
    let fanout = stage.fanout.as_ref().filter(|_| keyspace.tracking.is_on());
    let seat = fanout.and_then(|it| it.view.route(id).seat);
    seat.is_some_and(|it| it != NodeIndex::ME) && !keyspace.tracking.may_have_shown(token, expiry)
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
        let (partition, stage) = self.partition_and_stage(id);
        let at = Reaped {
            id,
            database,
            token,
            key,
        };
        let is_gone = reap(keyspace, partition.space_mut(database), stage, &at, now);
        let expired = &keyspace.sums.expired_keys;
        expired.fetch_add(u64::from(is_gone), Ordering::Relaxed);
        is_gone
    }
}

struct Reaped<'k> {
    id: PartitionId,
    database: Database,
    token: Token,
    key: &'k [u8],
}

/// Drops the expired values of one key. Returns true if no value is left, so that the key leaves the key count.
fn reap(
    keyspace: &Keyspace,
    space: &mut Space,
    stage: &mut WriteBatch,
    at: &Reaped<'_>,
    now: WallMs,
) -> bool {
    space.preserve(at.token, at.key);
    let Some(found) = space.table.get_mut(at.token, at.key, stage.logged) else {
        return false;
    };
    if !found.is(entry::COUNTED) || found.is(entry::LOADING | entry::ABSENT) {
        return false;
    }
    let mut decoded = match record::peek(found.record()) {
        Ok(Peek::Simple(_) | Peek::General) => match record::decode(found.record()) {
            Ok(decoded) => decoded,
            Err(_) => return false,
        },
        Ok(Peek::Collection(_) | Peek::Packed) | Err(_) => return false,
    };
    if !decoded.drop_expired_values(now) {
        return false;
    }
    if is_planted(Wrong::ExpiryForgets) {
        decoded = Record::default();
    }
    let mut encoded = Vec::new();
    record::encode(&decoded, &mut encoded);
    let (before, was_dirty) = (found.bytes() as isize, found.is(entry::DIRTY));
    found.set_record(encoded.len(), |bytes| bytes.copy_from_slice(&encoded));
    let gone = !decoded.has_value();
    let dirty = if stage.logged { entry::DIRTY } else { 0 };
    let counted = if gone { entry::COUNTED } else { 0 };
    found.change_state(dirty, counted);
    let after = found.bytes() as isize;
    stage.table_bytes += after - before;
    if stage.logged {
        stage.dirty_bytes += after - if was_dirty { before } else { 0 };
    }
    let minted = keyspace.clock.last();
    let change = -i8::from(gone);
    stage.record(
        at.id,
        at.database,
        at.token,
        at.key,
        &encoded,
        change,
        minted,
    );
    if gone {
        keyspace.events.note(EXPIRED, at.database, at.key);
        space.keys = space.keys.saturating_sub(1);
        let last = decoded.dots().map(|dot| dot.hlc).max().unwrap_or_default();
        // In a cluster, queue it by its expiry time, so that all owners drop it together.
        let ended = decoded.last_deadline().filter(|_| stage.fanout.is_some());
        let since = ended.map_or(last, |at| last.max(Hlc::from_wall(at)));
        space.dead.push(since, at.token);
    } else if let Some(next) = decoded.last_expiry() {
        space.expiring.insert((next, at.token));
    }
    gone
}

/// Updates the tombstone counts in the keyspace's totals. Unpins tombstones if their outage has ended.
pub fn count_dead(keyspace: &Keyspace) {
    let pressure = &keyspace.eviction.pressure;
    let (mut queued, mut pinned, mut pinned_bytes) = (0, 0, 0);
    for id in keyspace.partition_ids() {
        let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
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
pub fn forget(keyspace: &Keyspace, stage: &mut WriteBatch, now: WallMs, budget: usize) -> usize {
    let until = Hlc(keyspace.floors.until.load(Ordering::Relaxed));
    let heard = keyspace.floors.have_all_heard();
    let everywhere = keyspace.everywhere();
    let replay_bound = keyspace.floors.replay_bound();
    // With a disk, look beyond the horizon too. The queue then sheds the tombstones that have left the memtable.
    let stable = if stage.logged {
        until
    } else {
        keyspace.floors.stable_until(now).hlc
    };
    let (mut looked, mut forgotten) = (0, 0);
    let partitions = keyspace.partition_count();
    // Start at a random partition, so that none starves.
    let first = stage.sampler.below(usize::from(partitions)) as u16;
    for id in (first..partitions).chain(0..first).map(PartitionId) {
        let Ok(mut partition) = keyspace.lock_unless_busy(id) else {
            continue;
        };
        let floor = Arc::clone(everywhere.as_ref().unwrap_or(&partition.floor));
        // After dropping records, the node has no floor for its own writes, and uses the other actors' instead.
        let others = || floor.iter().map(|(_, hlc)| hlc).max();
        let by_age = crate::node::sim_hooks::injected_bugs::forgets(heard)
            .then(|| until.min(keyspace.clock.last()));
        let known = by_age.or_else(|| floor.get(keyspace.actor()));
        let known = known.or_else(|| partition.last_dropped.and_then(|_| others()));
        let known = known.unwrap_or_default().min(until);
        let known = if by_age.is_some() {
            known
        } else {
            known.min(stable)
        };
        let again = keyspace.clock.last().max(known.next());
        // A partition that has dropped records logs no floors, so its bound would never rise.
        let bound = replay_bound
            .as_ref()
            .filter(|_| partition.last_dropped.is_none());
        let bound = bound.map(|floors| floors.get(&id).unwrap_or(Floor::NONE));
        let goes = |record: &Record| {
            let covers = |floor: &Floor| record.is_forgettable(floor, heard, now);
            let is_known = covers(&floor) && bound.is_none_or(covers);
            if !is_known {
                keyspace
                    .floors
                    .retirement
                    .want_covered(record.history(), &floor);
            }
            is_known && keyspace.floors.has_ended_everywhere(record, now) || by_age.is_some()
        };
        for (_, space) in partition.spaces_mut() {
            while looked < budget
                && let Some(token) = space.dead.pop(known)
            {
                looked += 1;
                for key in space.table.keys_of(token) {
                    match forget_one(space, stage, token, &key, goes) {
                        Fate::Forgotten => forgotten += 1,
                        Fate::Alive => {}
                        // Check again when the floor reaches the current time.
                        Fate::Waits => space.dead.push(again, token),
                    }
                }
            }
        }
        if looked == budget {
            break;
        }
    }
    keyspace
        .sums
        .forgotten
        .fetch_add(forgotten, Ordering::Relaxed);
    looked
}

/// Drops a partition's oldest tombstone, even if some owner lacks it, or pins it for an `outage`. Returns false if it
/// finds none up to `until`.
pub(super) fn forget_first(
    keyspace: &Keyspace,
    stage: &mut WriteBatch,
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
    for (_, space) in partition.spaces_mut() {
        let mut looked = 0;
        while forgotten == 0
            && looked < CHECKED_ENTRIES_MAX
            && let Some(token) = space.dead.pop(until)
        {
            if outage.is_some_and(|outage| space.pin(token, outage)) {
                return true;
            }
            looked += 1;
            for key in space.table.keys_of(token) {
                match forget_one(space, stage, token, &key, |it| it.history().last() <= until) {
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

pub(super) enum Fate {
    Forgotten,
    /// Written again since, or gone already.
    Alive,
    /// A tombstone that must stay: the floor does not cover it, or not every node has seen it or its expiry.
    Waits,
}

/// Drops the key's record if it is a tombstone and `goes` accepts it.
pub(super) fn forget_one(
    space: &mut Space,
    stage: &mut WriteBatch,
    token: Token,
    key: &[u8],
    goes: impl Fn(&Record) -> bool,
) -> Fate {
    let Some(found) = space.table.get(token, key) else {
        return Fate::Alive;
    };
    if found.is(entry::COUNTED | entry::ABSENT | entry::LOADING) {
        return Fate::Alive;
    }
    let Ok(decoded) = record::decode(found.record()) else {
        return Fate::Alive;
    };
    if decoded.has_value() {
        return Fate::Alive;
    }
    if !goes(&decoded) {
        return Fate::Waits;
    }
    let Some(gone) = space.table.remove(token, key) else {
        return Fate::Alive;
    };
    debug_assert!(
        !gone.is(entry::COLLECTION),
        "GC has dropped a collection with elements"
    );
    space.hashes.toggle(token, gone.record());
    stage.table_bytes -= gone.bytes() as isize;
    if stage.logged {
        // The marker makes the flusher delete the key from the tree, and is removed afterwards.
        if gone.is(entry::DIRTY) {
            stage.dirty_bytes -= gone.bytes() as isize;
        }
        let marker = Entry::marker(key, entry::ABSENT | entry::DIRTY);
        stage.table_bytes += marker.bytes() as isize;
        stage.dirty_bytes += marker.bytes() as isize;
        space.table.insert(token, marker);
    }
    Fate::Forgotten
}

#[cfg(test)]
mod tests;
