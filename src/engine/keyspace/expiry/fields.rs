//! Active expiry of hash fields.
//!
//! Every node hides an expired field. The seat removes it, as HDEL would. A value needs no grace period: a write that
//! has extended the TTL has a dot of its own, which the removal does not cover. But that write does not copy a
//! counter's increments, so a counter waits as long as an expired collection.
//!
//! Only an unpacked hash has field TTLs, so this file looks hashes up with `tree_at`, which skips packed collections.
//!
//! There are three steps. `FieldChecks` schedules each hash, and `check_fields` lists those that are due. Then
//! `reclaim_fields` removes their fields, or `expired_part` describes the removal for a transaction.

use std::collections::BTreeSet;

use crate::engine::keyspace::events::{DELETED, FIELD_EXPIRED};
use crate::engine::keyspace::locked::views::Reaper;
use crate::engine::keyspace::partition::Space;
use crate::engine::transaction::Operation;
use crate::record::collection::{Brief, ElementRef, Lack, Reach, Span};
use crate::record::{Collection, Kind};
use crate::types::{Hlc, Token, WallMs};

/// The longest time until a hash is checked. It bounds how long the entry of a deleted or evicted hash stays.
const CHECK_MAX_MS: u64 = 600_000;

/// The delay before a hash with expired fields is checked again, in case this node is not the seat that removes them.
const RECHECK_MS: u64 = 10_000;

/// Expired fields that are read from disk at a time.
const READ_FIELDS: usize = 4_096;

/// The schedule of checks for expired fields in resident hashes. Each hash stores the time of its next check. An entry
/// with another time is ignored, so outdated entries need no removal.
///
/// It is separate from the index of key TTLs, which also tells eviction and INFO which keys are volatile.
#[derive(Debug, Default)]
pub struct FieldChecks(BTreeSet<(WallMs, Token)>);

impl FieldChecks {
    /// Schedules a check of a changed hash for its earliest field expiry, or within `CHECK_MAX_MS`.
    #[inline]
    pub fn changed(&mut self, token: Token, hash: &mut Collection, now: WallMs) {
        if let Some(deadlines) = hash.field_ttls().summary() {
            let latest = WallMs(now.0 + CHECK_MAX_MS);
            self.schedule(token, hash, deadlines.first.min(latest));
        }
    }

    /// Schedules an immediate check of a hash that has entered the memtable, if it has had field TTLs.
    pub fn loaded(&mut self, token: Token, hash: &mut Collection) {
        if let Some(check) = hash.field_ttls_mut().next_check() {
            // Forget any earlier plan, which could keep `schedule` from adding an entry. Time 0 is always due.
            *check = None;
            self.schedule(token, hash, WallMs(0));
        }
    }

    /// Schedules a check for `at`, unless an earlier one is scheduled.
    fn schedule(&mut self, token: Token, hash: &mut Collection, at: WallMs) {
        // `next_check` is where the hash stores its time. A hash without an index of field TTLs has no such place.
        if let Some(check) = hash.field_ttls_mut().next_check()
            && check.is_none_or(|planned| at < planned)
        {
            *check = Some(at);
            self.0.insert((at, token));
        }
    }

    /// The hashes whose check is due, or may have been put off although further fields expire meanwhile.
    pub(in crate::engine::keyspace) fn due(&self, now: WallMs) -> impl Iterator<Item = Token> {
        let due = self
            .0
            .iter()
            .take_while(move |(at, _)| at.0 <= now.0 + RECHECK_MS);
        due.map(|(_, token)| *token)
    }

    fn pop_due(&mut self, now: WallMs) -> Option<(WallMs, Token)> {
        self.0.first().filter(|(at, _)| *at <= now)?;
        self.0.pop_first()
    }
}

impl Space {
    /// Runs up to `budget` checks, and returns the hashes that may have expired fields. Postpones a hash if `is_held`
    /// says that a transaction holds it. That also gets the hash's earliest deadline.
    pub(super) fn check_fields(
        &mut self,
        now: WallMs,
        budget: usize,
        is_held: impl Fn(Token, WallMs) -> bool,
    ) -> Vec<(Token, Box<[u8]>)> {
        let mut due = Vec::new();
        for _ in 0..budget {
            let Some((at, token)) = self.field_checks.pop_due(now) else {
                break;
            };
            for key in self.table.keys_of(token) {
                let number = self.number_of(token, &key);
                let Some(hash) = number.and_then(|number| self.collections.get_mut(number)) else {
                    continue;
                };
                match hash.field_ttls_mut().next_check() {
                    // Clear the planned time, so that a later one can be scheduled below.
                    Some(planned) if *planned == Some(at) => *planned = None,
                    // The entry is outdated.
                    _ => continue,
                }
                // Nothing may be due, because the earliest field can have been removed or extended since.
                let earliest = hash.field_ttls().summary().map(|it| it.first);
                let Some(earliest) = earliest.filter(|at| *at <= now) else {
                    self.field_checks.changed(token, hash, now);
                    continue;
                };
                if is_held(token, earliest) {
                    // Retry in the next pass. With `now`, this loop would pop the entry again.
                    self.field_checks.schedule(token, hash, WallMs(now.0 + 1));
                } else {
                    let again = WallMs(now.0 + RECHECK_MS);
                    self.field_checks.schedule(token, hash, again);
                    due.push((token, key));
                }
            }
        }
        due
    }
}

/// What has expired of a collection.
#[derive(Debug, PartialEq, Eq)]
pub enum Expired {
    /// The key's own TTL has ended, and no element survives.
    Key,
    /// Every field of the hash has expired, so the key must be deleted.
    AllFields,
    /// The operation that removes some fields.
    Fields(Operation),
    /// The caller must load the key first.
    Cold,
}

impl Reaper<'_, '_> {
    /// Finds what active expiry would remove from a collection, with at most `limit` fields. It writes nothing, but
    /// may request a load, and then returns [`Expired::Cold`]. `None`: there is nothing to remove.
    pub fn expired_part(&mut self, key: &[u8], limit: usize) -> Option<Expired> {
        let keys = &mut *self.locked;
        let (place, now) = (keys.locks.place(key), keys.now);
        let deadline = keys
            .collection_at(place, key)?
            .deadline(|| keys.keyspace.actors.read().clone());
        if deadline.is_some_and(|at| at <= now) {
            // Load what decides whether the key exists. It still does if it has elements that its TTL does not cover.
            if keys.loads().request_header(key).is_pending() {
                return Some(Expired::Cold);
            }
            return (keys.exists(key) == Ok(false)).then_some(Expired::Key);
        }
        if keys.tree_at(place, key)?.field_ttls().summary()?.first > now {
            return None;
        }
        let readiness = keys
            .loads()
            .request_reach(key, |hash| reach_of_reclaim(hash, now));
        if readiness.is_pending() {
            return Some(Expired::Cold);
        }
        let hash = keys.tree_at(place, key)?;
        if hash.field_ttls().have_all_expired(now) {
            return Some(Expired::AllFields);
        }
        let expired = hash.field_ttls().expired_fields(now).take(limit);
        let fields: Vec<Box<[u8]>> = expired.map(|field| field.to_vec().into()).collect();
        (!fields.is_empty()).then_some(Expired::Fields(Operation::Remove {
            kind: Kind::Hash,
            names: fields,
        }))
    }

    /// Removes up to `limit` expired fields of a hash, and returns their number. A hash without live fields is deleted,
    /// which counts as one. Returns `None` if the key must be loaded first. The caller coordinates the partition and
    /// holds its lock. `grace_ms` says how long an expired counter must stay, given the time of its oldest version.
    pub fn reclaim_fields(
        &mut self,
        key: &[u8],
        limit: usize,
        grace_ms: &dyn Fn(Hlc) -> u64,
    ) -> Option<usize> {
        let keys = &mut *self.locked;
        let (place, database, now) = (keys.locks.place(key), keys.database, keys.now);
        let deadlines = keys
            .tree_at(place, key)
            // Skip a hash whose own TTL has ended. A write would delete it at once, but that delete must wait in case
            // an extension of the TTL is still on its way.
            .filter(|hash| {
                !hash
                    .ttl()
                    .has_expired(now, || keys.keyspace.actors.read().clone())
            })
            .and_then(|it| it.field_ttls().summary());
        if deadlines.is_none_or(|deadlines| deadlines.first > now) {
            return Some(0);
        }
        let readiness = keys
            .loads()
            .request_reach(key, |hash| reach_of_reclaim(hash, now));
        if readiness.is_pending() {
            // Check again at once, instead of after `RECHECK_MS`.
            let space = keys.space_mut(place.partition);
            let number = space.number_of(place.token, key)?;
            let hash = space.collections.get_mut(number)?;
            let soon = WallMs(now.0 + 1);
            space.field_checks.schedule(place.token, hash, soon);
            return None;
        }
        let hash = keys.tree_at(place, key)?;
        let events = &keys.keyspace.events;
        let before_grace = |written| WallMs(now.0.saturating_sub(grace_ms(written)));
        if hash.field_ttls().have_all_expired(now) {
            // The oldest counter has the longest grace period. Only if that matters are the fields visited.
            let is_due = |written| hash.field_ttls().have_all_expired(before_grace(written));
            if !is_due(Hlc(0)) && !oldest_counter(hash).is_none_or(is_due) {
                return Some(0);
            }
            self.delete_expired_at(place, key);
            events.note(FIELD_EXPIRED, database, key);
            events.note(DELETED, database, key);
            return Some(1);
        }
        let is_due = |field: &Brief| {
            let counter = hash.element(Kind::Hash, field).and_then(counted_since);
            counter.is_none_or(|written| hash.field_ttls().is_expired(field, before_grace(written)))
        };
        let expired = hash.field_ttls().expired_fields(now).take(limit);
        let fields: Vec<Brief> = expired.filter(is_due).collect();
        if fields.is_empty() {
            return Some(0);
        }
        // `change_there` opens an existing hash for writing, and never creates one.
        let Ok(Some(mut change)) = keys.change_there(key, Kind::Hash) else {
            return Some(0);
        };
        for field in &fields {
            change.remove(field);
        }
        events.note(FIELD_EXPIRED, database, key);
        Some(fields.len())
    }
}

/// The time of a counter's oldest version. `None`: the field has no increments.
fn counted_since(field: ElementRef<'_>) -> Option<Hlc> {
    let versions = field.is_counted().then(|| field.versions())?;
    let has_runs = versions.iter().any(|it| it.counts.run.is_some());
    let oldest = versions.iter().map(|it| it.dot.hlc).min();
    oldest.filter(|_| has_runs)
}

/// The least [`counted_since`] of a hash. A field that is only on disk may be a counter of any age.
fn oldest_counter(hash: &Collection) -> Option<Hlc> {
    if hash.is_partial() {
        return Some(Hlc(0));
    }
    let counters = hash.counters();
    counters.filter_map(|(_, it)| counted_since(it)).min()
}

/// What `reclaim_fields` must load. It reads more fields from disk only after it has removed the expired ones in
/// memory.
fn reach_of_reclaim(hash: &Collection, now: WallMs) -> Reach {
    if hash.field_ttls().expired_count(now) > 0 || hash.field_ttls().have_all_expired(now) {
        // The header is always in memory, so this loads nothing.
        return Reach::Head;
    }
    // A hash keeps the expiry times of its fields in the score index. So this loads the fields that expired first.
    let from_back = false;
    let earliest = Span::expired(now).limited(from_back, READ_FIELDS);
    Reach::Lacked(vec![Lack::Scores(earliest)])
}
