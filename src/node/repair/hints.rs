//! Hinted handoff: the hints and missed keys that this node holds.
//!
//! What this node keeps for owners that cannot be reached: hints, where it stands in for one, and missed
//! lists, where nobody does (paper, section 4.6). The machines behind one lock; they are asked only
//! while an owner is away.

mod stored;

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::node::keyspace::Place;
use crate::node::replication::outbox::Missed;
use crate::node::replication::routing_table::{NodeIndex, View};
use crate::node::storage::wal::batch::Stage;
use crate::protocol::hints::{
    self, Hint, HintBook, HintFaults, HintLimits, HintMetrics, Owners, Taken, encode_entry,
};
use crate::protocol::missed_keys::{self, MissedLimits, MissedList, MissedMetrics};
use crate::record;
use crate::record::collection::delta::Delta;
use crate::store::log::EntryKind;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Database, Hlc, MonoMs, NodeId, PartitionId};

/// See the module's head.
#[derive(Debug)]
pub struct Handoff(Mutex<Machines>);

#[derive(Debug)]
struct Machines {
    book: HintBook,
    missed: MissedList,
    /// Since the tree was told of them.
    missed_changed: bool,
    view: u64,
}

impl Machines {
    /// Nothing of a missed list changes that is not logged.
    fn note_change(&mut self, effects: &[missed_keys::Effect]) {
        let is_logged =
            |effect: &missed_keys::Effect| matches!(effect, missed_keys::Effect::Log(_));
        self.missed_changed |= effects.iter().any(is_logged);
    }
}

/// What is to be sent, and what has become of it.
#[derive(Debug, Default)]
pub struct Due {
    /// Of hints.
    pub hints: Vec<hints::Effect>,
    /// Of missed lists.
    pub missed: Vec<missed_keys::Effect>,
}

/// What is kept for one owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// Hints.
    pub hints: u64,
    /// Their keys and records.
    pub hint_bytes: u64,
    /// When the oldest hint was taken.
    pub oldest: Option<Hlc>,
    /// Keys that it is known to lack.
    pub missed_keys: u64,
    /// Partitions that are to be exchanged with it.
    pub missed_partitions: u64,
}

/// What is kept of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OfKey {
    /// For whom, bytes of the record, when it was taken.
    pub hints: Vec<(NodeId, u64, Hlc)>,
    /// Who has missed it.
    pub missed: Vec<NodeId>,
}

/// What log and tree have brought back.
#[derive(Debug, Default)]
pub struct Restored {
    hints: hints::Replay,
    missed: missed_keys::Replay,
}

impl Restored {
    /// One entry of the log, or of the tree's metadata. `None`: it does not parse, and was written by a later
    /// version; of damage checksums tell.
    pub fn entry(&mut self, kind: EntryKind, bytes: &[u8]) -> Option<()> {
        match kind {
            EntryKind::HINT => self.hints.apply(hints::decode_entry(bytes).ok()?),
            EntryKind::MISSED => self.missed.apply(missed_keys::decode_entry(bytes).ok()?),
            _ => {}
        }
        Some(())
    }
}

impl Default for Handoff {
    fn default() -> Self {
        Self(Mutex::new(Machines {
            book: HintBook::with_faults(hint_limits(), Owners::default(), hint_faults()),
            missed: MissedList::new(MissedLimits::default(), Owners::default()),
            missed_changed: false,
            view: 0,
        }))
    }
}

impl Handoff {
    /// Takes over what a former life kept.
    pub fn restore(&self, restored: Restored) {
        let Restored { hints, missed } = restored;
        let machines = &mut *self.0.lock();
        machines.book = hints.finish_with_faults(hint_limits(), Owners::default(), hint_faults());
        machines.missed = missed.finish(MissedLimits::default(), Owners::default());
        machines.missed_changed = true;
    }

    /// Has room for so many bytes of hints, and none yet.
    #[cfg(test)]
    pub fn bound_hints(&self, max_bytes: u64) {
        let limits = HintLimits {
            max_bytes,
            ..hint_limits()
        };
        self.0.lock().book = HintBook::with_faults(limits, Owners::default(), hint_faults());
    }

    /// Keeps a hint; its log entry joins the group. False: refused, and it counts for nothing.
    pub fn take(&self, hint: Hint, stage: &mut Stage) -> bool {
        match self.0.lock().book.take(hint) {
            Taken::Stored(entry) => {
                let mut bytes = Vec::new();
                encode_entry(&entry, &mut bytes);
                if !is_planted(Wrong::HintCountsAtOnce) {
                    stage.own(EntryKind::HINT, &bytes);
                }
                true
            }
            Taken::Refused(_) => false,
        }
    }

    /// Notes what owners have missed; the log entries join the group.
    pub fn note(&self, view: &View, noted: &[Missed], stage: &mut Stage) {
        let machines = &mut *self.0.lock();
        let mut bytes = Vec::new();
        if is_planted(Wrong::MissedAreForgotten) {
            return;
        }
        for one in noted {
            let Some(owner) = view.node(one.owner) else {
                continue;
            };
            let place = (one.partition, one.database, one.token);
            for entry in machines.missed.note(owner.id, place, &one.key) {
                bytes.clear();
                missed_keys::encode_entry(&entry, &mut bytes);
                stage.own(EntryKind::MISSED, &bytes);
                machines.missed_changed = true;
            }
        }
    }

    /// Notes that a partition is to be exchanged with an owner that a key of it could not be sent to; the log entry joins
    /// the group.
    pub fn note_partition(&self, owner: NodeId, partition: PartitionId, stage: &mut Stage) {
        let machines = &mut *self.0.lock();
        let mut bytes = Vec::new();
        let entry = machines.missed.note_partition(owner, partition);
        missed_keys::encode_entry(&entry, &mut bytes);
        stage.own(EntryKind::MISSED, &bytes);
        machines.missed_changed = true;
    }

    /// Lets the machines look at the time and at the view, and says what is due.
    pub fn step(&self, now: MonoMs, hlc: Hlc, view: &View, up: &[NodeIndex]) -> Due {
        let machines = &mut *self.0.lock();
        let mut due = Due::default();
        let is_start = machines.view == 0;
        if machines.view != view.number {
            machines.view = view.number;
            let owners = owners(view);
            let changed = hints::Input::OwnersChanged(owners.clone());
            machines.book.step(now, changed, &mut due.hints);
            let me = view.node(NodeIndex::ME).map_or(NodeId(0), |node| node.id);
            let changed = missed_keys::Input::OwnersChanged { owners, me };
            machines.missed.step(now, changed, &mut due.missed);
        }
        // Behind the owners: what is noted for a node that owns nothing is not kept.
        if is_start {
            let started = hints::Input::Started { hlc };
            machines.book.step(now, started, &mut due.hints);
            let started = missed_keys::Input::Started;
            machines.missed.step(now, started, &mut due.missed);
        }
        for id in up
            .iter()
            .filter_map(|up| view.node(*up))
            .map(|node| node.id)
        {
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

    /// A hint's sending has ended.
    pub fn hint_ended(&self, now: MonoMs, input: hints::Input) -> Vec<hints::Effect> {
        let mut effects = Vec::new();
        self.0.lock().book.step(now, input, &mut effects);
        effects
    }

    /// A batch of missed keys has ended.
    pub fn missed_ended(&self, now: MonoMs, input: missed_keys::Input) -> Vec<missed_keys::Effect> {
        let mut effects = Vec::new();
        let machines = &mut *self.0.lock();
        machines.missed.step(now, input, &mut effects);
        machines.note_change(&effects);
        effects
    }

    /// The records of all hints: database, key, record.
    pub(in crate::node) fn records(&self) -> Vec<(Database, Bytes, Bytes)> {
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

    /// What is kept for each owner, for operators: walks over all of it.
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

    /// What is kept of one key: hints with their size and age, and who is noted as having missed it.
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

    /// The latest of what is kept of one key for any of these owners: its whole record, or what has changed of it.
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

    /// Is nothing kept for anybody?
    pub fn is_empty(&self) -> bool {
        let machines = self.0.lock();
        machines.book.is_empty() && machines.missed.by_owner().next().is_none()
    }

    /// For INFO and /metrics.
    pub fn metrics(&self, hlc: Hlc) -> (HintMetrics, MissedMetrics) {
        let machines = self.0.lock();
        (machines.book.metrics(hlc), machines.missed.metrics())
    }
}

fn hint_limits() -> HintLimits {
    let shipped = HintLimits::default();
    HintLimits {
        alarm_age_ms: if is_planted(Wrong::HintsGoByAge) {
            1
        } else {
            shipped.alarm_age_ms
        },
        ..shipped
    }
}

fn hint_faults() -> HintFaults {
    HintFaults {
        delete_unconditionally: is_planted(Wrong::HintGoesUnconditionally),
        drop_by_age: is_planted(Wrong::HintsGoByAge),
        ..HintFaults::default()
    }
}

fn owners(view: &View) -> Owners {
    let ids = |route: &crate::node::replication::routing_table::Route| {
        let owners = route.keepers();
        owners
            .filter_map(|owner| view.node(owner))
            .map(|node| node.id)
            .collect()
    };
    Owners::new(view.written, view.routes.iter().map(ids))
}

#[cfg(test)]
mod tests;
