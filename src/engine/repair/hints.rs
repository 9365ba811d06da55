//! Hinted handoff: the hints and missed keys that this node holds.
//!
//! A write for an unreachable owner is kept in one of two ways, until that owner returns:
//!
//! - A *fallback*, a node that does not own the key, stores a copy as a *hint* (Dynamo paper, section 4.6).
//! - Without a fallback, the coordinator adds only the key to the owner's *missed list*, and sends its record later.
//!
//! The pure state machines `HintBook` and `MissedList` decide what to keep and when to deliver it. This module puts
//! them under one lock, which writes need only while an owner is unreachable, and logs their new entries. The driver
//! (`repair/hints.rs`) calls `step`, carries out the returned effects, and reports how each delivery has ended.
//!
//! `is_injected` switches on a deliberate bug in the simulator. It is always false in a server.

mod backlog;
mod stored;

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::engine::keyspace::Place;
use crate::engine::replication::outbox::Missed;
use crate::engine::replication::routing_table::{NodeIndex, Route, RoutingTable};
use crate::engine::storage::wal::batch::WriteBatch;
use crate::protocol::hints::{
    self, Hint, HintBook, HintFaults, HintLimits, HintMetrics, Owners, Taken, encode_entry,
};
use crate::protocol::missed_keys::{self, MissedLimits, MissedList, MissedMetrics};
use crate::record;
use crate::record::collection::delta::Delta;
use crate::store::log::EntryKind;
use crate::types::injected::{Bug, is_injected};
use crate::types::{Database, Hlc, MonoMs, NodeId, PartitionId};

/// The hints and missed lists of a node.
#[derive(Debug)]
pub struct Handoff(Mutex<Machines>);

#[derive(Debug)]
struct Machines {
    book: HintBook,
    missed: MissedList,
    /// The missed lists have changed since they were last flushed. The flush resets this in `changed_missed`.
    missed_changed: bool,
    /// The number of the routing table that the machines last received, or 0 before the first step.
    routing: u64,
}

impl Machines {
    /// Detects a change of the missed lists by its log entry, since every change has one.
    fn note_change(&mut self, effects: &[missed_keys::Effect]) {
        for effect in effects {
            self.missed_changed |= matches!(effect, missed_keys::Effect::Log(_));
        }
    }
}

/// The effects that the driver must carry out.
#[derive(Debug, Default)]
pub struct Due {
    /// Effects of the hint machine.
    pub hints: Vec<hints::Effect>,
    /// Effects of the missed lists.
    pub missed: Vec<missed_keys::Effect>,
}

/// Totals of the handoff data for one owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// Hints.
    pub hints: u64,
    /// The size of their keys and records.
    pub hint_bytes: u64,
    /// When the oldest hint was taken.
    pub oldest: Option<Hlc>,
    /// The number of keys in the owner's missed list.
    pub missed_keys: u64,
    /// The number of partitions that need a sync with the owner.
    pub missed_partitions: u64,
}

/// The handoff data for one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OfKey {
    /// Each hint's owner, record size and creation time.
    pub hints: Vec<(NodeId, u64, Hlc)>,
    /// The owners that have missed the key.
    pub missed: Vec<NodeId>,
}

/// What recovery has read for the return of other owners.
#[derive(Debug, Default)]
pub struct Restored {
    hints: hints::Replay,
    missed: missed_keys::Replay,
    /// The entries of `removed_counters`.
    pub removals: Vec<Vec<u8>>,
}

impl Restored {
    /// Replays an entry of the log or the LSM tree's metadata. Returns `None` if it does not parse. Checksums rule out
    /// damage, so it is then from a later release.
    pub fn entry(&mut self, kind: EntryKind, bytes: &[u8]) -> Option<()> {
        match kind {
            EntryKind::HINT => self.hints.apply(hints::decode_entry(bytes).ok()?),
            EntryKind::MISSED => self.missed.apply(missed_keys::decode_entry(bytes).ok()?),
            EntryKind::REMOVAL => self.removals.push(bytes.to_vec()),
            _ => {}
        }
        Some(())
    }
}

impl Default for Handoff {
    fn default() -> Self {
        Self(Mutex::new(Machines {
            book: HintBook::new(hint_limits(), Owners::default(), hint_faults()),
            missed: MissedList::new(MissedLimits::default(), Owners::default()),
            missed_changed: false,
            routing: 0,
        }))
    }
}

impl Handoff {
    /// Installs the recovered state. The machines learn the owners at the first `step`.
    pub fn restore(&self, restored: Restored) {
        let Restored { hints, missed, .. } = restored;
        let machines = &mut *self.0.lock();
        machines.book = hints.finish(hint_limits(), Owners::default(), hint_faults());
        machines.missed = missed.finish(MissedLimits::default(), Owners::default());
        // Replayed entries may be only in the commit log, so the next flush must store the lists.
        machines.missed_changed = true;
    }

    /// Discards all hints, and sets their size limit.
    #[cfg(test)]
    pub fn bound_hints(&self, max_bytes: u64) {
        let limits = HintLimits {
            max_bytes,
            ..hint_limits()
        };
        self.0.lock().book = HintBook::new(limits, Owners::default(), hint_faults());
    }

    /// Stores a hint, and adds its log entry to the batch. Returns false if it is refused, and so must not count toward
    /// W.
    pub fn take(&self, hint: Hint, write_batch: &mut WriteBatch) -> bool {
        match self.0.lock().book.take(hint) {
            Taken::Stored(entry) => {
                let mut bytes = Vec::new();
                encode_entry(&entry, &mut bytes);
                if !is_injected(Bug::HintCountsAtOnce) {
                    write_batch.add_opaque(EntryKind::HINT, &bytes);
                }
                true
            }
            Taken::Refused(_) => false,
        }
    }

    /// Records missed keys, and adds their log entries to the batch.
    pub fn note(&self, routing: &RoutingTable, noted: &[Missed], write_batch: &mut WriteBatch) {
        let machines = &mut *self.0.lock();
        let mut bytes = Vec::new();
        if is_injected(Bug::MissedAreForgotten) {
            return;
        }
        for one in noted {
            let Some(owner) = routing.node(one.owner) else {
                continue;
            };
            let place = (one.partition, one.database, one.token);
            for entry in machines.missed.note(owner.id, place, &one.key) {
                bytes.clear();
                missed_keys::encode_entry(&entry, &mut bytes);
                write_batch.add_opaque(EntryKind::MISSED, &bytes);
                machines.missed_changed = true;
            }
        }
    }

    /// Schedules a partition sync with an owner to which a key could not be sent, and adds the log entry to the batch.
    pub fn note_partition(
        &self,
        owner: NodeId,
        partition: PartitionId,
        write_batch: &mut WriteBatch,
    ) {
        let machines = &mut *self.0.lock();
        let mut bytes = Vec::new();
        let entry = machines.missed.note_partition(owner, partition);
        missed_keys::encode_entry(&entry, &mut bytes);
        write_batch.add_opaque(EntryKind::MISSED, &bytes);
        machines.missed_changed = true;
    }

    /// Passes the time, the routing table and the newly reachable peers (`up`) to both machines, and returns their
    /// effects.
    pub fn step(&self, now: MonoMs, hlc: Hlc, routing: &RoutingTable, up: &[NodeIndex]) -> Due {
        let machines = &mut *self.0.lock();
        let mut due = Due::default();
        let is_start = machines.routing == 0;
        if machines.routing != routing.number {
            machines.routing = routing.number;
            let owners = owners(routing);
            let changed = hints::Input::OwnersChanged(owners.clone());
            machines.book.step(now, changed, &mut due.hints);
            // Every routing table has this node, so the default is never used.
            let me = routing.node(NodeIndex::ME).map_or(NodeId(0), |it| it.id);
            let changed = missed_keys::Input::OwnersChanged { owners, me };
            machines.missed.step(now, changed, &mut due.missed);
        }
        // This must follow `OwnersChanged`, because entries for a node that owns nothing are dropped.
        if is_start {
            let started = hints::Input::Started { hlc };
            machines.book.step(now, started, &mut due.hints);
            let started = missed_keys::Input::Started;
            machines.missed.step(now, started, &mut due.missed);
        }
        let reachable = up.iter().filter_map(|up| routing.node(*up));
        for id in reachable.map(|node| node.id) {
            let input = hints::Input::BelievedUp(id);
            machines.book.step(now, input, &mut due.hints);
            let input = missed_keys::Input::BelievedUp(id);
            machines.missed.step(now, input, &mut due.missed);
        }
        let past = |deadline: Option<MonoMs>| deadline.is_some_and(|at| at <= now);
        if past(machines.book.deadline()) {
            let ticked = hints::Input::Ticked { hlc };
            machines.book.step(now, ticked, &mut due.hints);
        }
        if past(machines.missed.deadline()) {
            let ticked = missed_keys::Input::Ticked;
            machines.missed.step(now, ticked, &mut due.missed);
        }
        machines.note_change(&due.missed);
        due
    }

    /// Reports the result of delivering a hint.
    pub fn hint_ended(&self, now: MonoMs, input: hints::Input) -> Vec<hints::Effect> {
        let mut effects = Vec::new();
        self.0.lock().book.step(now, input, &mut effects);
        effects
    }

    /// Reports the result of delivering a batch of missed keys.
    pub fn missed_ended(&self, now: MonoMs, input: missed_keys::Input) -> Vec<missed_keys::Effect> {
        let mut effects = Vec::new();
        let machines = &mut *self.0.lock();
        machines.missed.step(now, input, &mut effects);
        machines.note_change(&effects);
        effects
    }

    /// The database, key and record of each hint. A delta is converted to a record.
    pub fn records(&self) -> Vec<(Database, Bytes, Bytes)> {
        let mut machines = self.0.lock();
        let hints = machines.book.iter().filter_map(|hint| {
            let record = if hint.is_delta {
                let mut bytes = Vec::new();
                record::encode(&Delta::decode(&hint.record).ok()?.record(), &mut bytes);
                Bytes::from(bytes)
            } else {
                hint.record.clone()
            };
            Some((hint.database, hint.key.clone(), record))
        });
        hints.collect()
    }

    /// Totals per owner, for operators. Scans all hints.
    pub fn kept(&self) -> BTreeMap<NodeId, Kept> {
        let machines = &mut *self.0.lock();
        let mut all: BTreeMap<NodeId, Kept> = BTreeMap::new();
        for hint in machines.book.iter() {
            let kept = all.entry(hint.owner).or_default();
            kept.hints += 1;
            kept.hint_bytes += (hint.key.len() + hint.record.len()) as u64;
            let oldest = kept.oldest.get_or_insert(hint.taken);
            *oldest = hint.taken.min(*oldest);
        }
        for (owner, keys, partitions) in machines.missed.by_owner() {
            let kept = all.entry(owner).or_default();
            kept.missed_keys = keys;
            kept.missed_partitions = partitions;
        }
        all
    }

    /// The hints and missed-list entries for one key.
    pub fn kept_of(
        &self,
        owners: &[NodeId],
        database: Database,
        key: &[u8],
        place: Place,
    ) -> OfKey {
        let machines = &mut *self.0.lock();
        let name = (place.partition, database, place.token);
        let bytes = Bytes::copy_from_slice(key);
        let mut of = OfKey::default();
        for owner in owners {
            if let Some(hint) = machines.book.get(*owner, name, &bytes) {
                of.hints
                    .push((*owner, hint.record.len() as u64, hint.taken));
            }
            if machines.missed.is_noted(*owner, name, key) {
                of.missed.push(*owner);
            }
        }
        of
    }

    /// The newest hint for a key among these owners. It holds a full record or a delta.
    pub fn latest_of(
        &self,
        owners: impl Iterator<Item = NodeId>,
        database: Database,
        key: &[u8],
        place: Place,
    ) -> Option<Hint> {
        let machines = &mut *self.0.lock();
        let name = (place.partition, database, place.token);
        let bytes = Bytes::copy_from_slice(key);
        let mut latest: Option<Hint> = None;
        for owner in owners {
            if let Some(hint) = machines.book.get(owner, name, &bytes)
                && latest.as_ref().is_none_or(|known| known.taken < hint.taken)
            {
                latest = Some(hint.clone());
            }
        }
        latest
    }

    /// Whether there are no hints and no missed keys.
    pub fn is_empty(&self) -> bool {
        let machines = self.0.lock();
        machines.book.is_empty() && machines.missed.by_owner().next().is_none()
    }

    /// Whether all hints and missed keys are for owners that are down, or cannot write.
    pub fn is_delivered(&self, routing: &RoutingTable) -> bool {
        let machines = self.0.lock();
        let hinted = machines.book.backlogs().map(|(owner, _)| owner);
        let owed = hinted.chain(machines.missed.by_owner().map(|(owner, ..)| owner));
        owed.filter_map(|owner| routing.index_of(owner))
            .all(|owner| !routing.is_reachable(owner) || routing.condition(owner).is_read_only)
    }

    /// One of `nodes` that has yet to receive a hint.
    pub fn awaits_hint(&self, nodes: &[NodeId]) -> Option<NodeId> {
        let machines = &mut *self.0.lock();
        if machines.routing == 0 {
            // Recovered hints get their recipients at the first step.
            return machines.book.iter().map(|it| it.owner).next();
        }
        let mut recipients = machines.book.backlogs().map(|(to, _)| to);
        recipients.find(|to| nodes.contains(to))
    }

    /// A seat that has missed a key of its own partition. `seats` has the seat of each partition.
    pub fn seat_with_missed_keys(&self, seats: &[NodeId]) -> Option<NodeId> {
        // A list can have millions of keys, so it is searched without the lock.
        let lists = self.0.lock().missed.noted();
        lists.iter().find_map(|it| it.owner_among(seats))
    }

    /// For INFO and /metrics.
    pub fn metrics(&self, hlc: Hlc) -> (HintMetrics, MissedMetrics) {
        let machines = self.0.lock();
        (machines.book.metrics(hlc), machines.missed.metrics())
    }
}

fn hint_limits() -> HintLimits {
    let shipped = HintLimits::default();
    if is_injected(Bug::HintsGoByAge) {
        return HintLimits {
            alarm_age_ms: 1,
            ..shipped
        };
    }
    shipped
}

/// The deliberate bugs of the hint machine that a test has switched on.
fn hint_faults() -> HintFaults {
    HintFaults {
        delete_unconditionally: is_injected(Bug::HintGoesUnconditionally),
        drop_by_age: is_injected(Bug::HintsGoByAge),
        ..HintFaults::default()
    }
}

/// The owners of each partition in all live layouts, in the form that the machines take.
fn owners(routing: &RoutingTable) -> Owners {
    let ids = |route: &Route| {
        let keepers = route.keepers().filter_map(|owner| routing.node(owner));
        keepers.map(|node| node.id).collect()
    };
    Owners::new(routing.written, routing.routes.iter().map(ids))
}

#[cfg(test)]
mod tests;
