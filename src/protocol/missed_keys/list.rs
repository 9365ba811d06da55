//! The list of missed keys.
//!
//! It adds notes, and collapses them into partition syncs on overflow. The `resend` module sends
//! them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::notes::OwnerNotes;
use super::queue::{NoteQueue, NoteState, QueueSnapshot};
use super::{Entry, MissedFaults, MissedLimits, MissedMetrics, NoteLocation};
use crate::protocol::hints::Owners;
use crate::types::threshold::Threshold;
use crate::types::{MonoMs, NodeId, PartitionId};

/// The longest key that gets a note. A longer key schedules a sync of its partition. So every note
/// fits in a block, and a few 512 MB keys cannot fill the list.
pub const NOTED_KEY_MAX: usize = 4096;

/// A quarter of the range of the queue's 32-bit positions, which keeps them unique.
const OWNER_BYTES_MAX: u64 = 1 << 30;

/// The largest list, about 16,000 keys, that is stored key by key. Each flush rewrites the lists, so a longer one is
/// stored as syncs of its partitions, which replace its keys only after a restart.
pub const STORED_BYTES_MAX: u64 = 1 << 20;

/// The keys and partitions that a coordinator could not deliver, by owner.
#[derive(Debug)]
pub struct MissedList {
    limits: MissedLimits,
    faults: MissedFaults,
    pub(super) owners: Owners,
    pub(super) lists: BTreeMap<NodeId, OwnerNotes>,
    pub(super) next_batch: u64,
    pub(super) next_retry: Option<MonoMs>,
    pub(super) delivered: u64,
    collapsed: u64,
}

impl MissedList {
    /// Creates an empty list. Use [`Replay`](super::Replay) to recover one from a log.
    pub fn new(limits: MissedLimits, owners: Owners) -> Self {
        Self::with_faults(limits, owners, MissedFaults::default())
    }

    /// Like [`Self::new`], but with injected bugs.
    pub fn with_faults(limits: MissedLimits, owners: Owners, faults: MissedFaults) -> Self {
        let owner_bytes = limits.owner_bytes.min(OWNER_BYTES_MAX);
        Self {
            limits: MissedLimits { owner_bytes },
            faults,
            owners,
            lists: BTreeMap::new(),
            next_batch: 1,
            next_retry: None,
            delivered: 0,
            collapsed: 0,
        }
    }

    /// Notes that `owner` lacks this node's current record of the key. The caller must log the
    /// returned entries, in order, in the record's commit group. There are none if the key is
    /// already queued: its note is then in an earlier group, or in one that another thread is
    /// committing.
    pub fn note<'a>(
        &mut self,
        owner: NodeId,
        place: NoteLocation,
        key: &'a [u8],
    ) -> SmallVec<Entry<'a>, 2> {
        let notes = self.lists.entry(owner).or_default();
        if notes.partitions.contains_key(&place.0) {
            return SmallVec::new();
        }
        if Threshold::MissedKeyBytes.is_exceeded(key.len(), NOTED_KEY_MAX) {
            return SmallVec::from([note_partitions(notes, owner, vec![place.0])]);
        }
        match notes.queue.find(place, key) {
            Some(NoteState::Waiting) => return SmallVec::new(),
            Some(NoteState::Sent) if self.faults.ignore_while_sent => return SmallVec::new(),
            Some(NoteState::Sent) => notes.has_duplicates = true,
            None => {}
        }
        if notes.queue.bytes() + NoteQueue::cost(key) > self.limits.owner_bytes {
            self.collapsed += 1;
            return collapse(notes, owner, place.0, self.faults);
        }
        let sequence = notes.allocate_sequence();
        notes.queue.push(sequence, place, key);
        debug_assert!(
            notes.queue.find(place, key).is_some(),
            "a noted key is pending"
        );
        SmallVec::from([Entry::Noted {
            owner,
            sequence,
            place,
            key: Cow::Borrowed(key),
        }])
    }

    /// Schedules a partition sync with `owner`. The caller must log the returned entry.
    pub fn note_partition(&mut self, owner: NodeId, partition: PartitionId) -> Entry<'static> {
        let notes = self.lists.entry(owner).or_default();
        note_partitions(notes, owner, vec![partition])
    }

    /// Whether the key, or a sync of its partition, is pending for `owner`.
    pub fn is_noted(&self, owner: NodeId, place: NoteLocation, key: &[u8]) -> bool {
        self.lists.get(&owner).is_some_and(|notes| {
            let exchanging = notes.exchanging.map(|(partition, _)| partition);
            notes.queue.find(place, key).is_some()
                || notes.partitions.contains_key(&place.0)
                || exchanging == Some(place.0)
        })
    }

    /// A snapshot of each owner's notes. It copies no keys, so it is cheap even for a long list.
    pub fn noted(&self) -> Vec<Noted> {
        let noted = self.lists.iter().map(|(owner, notes)| {
            let partitions = notes.partitions.iter();
            let partitions = partitions.map(|(id, sequence)| (*id, *sequence));
            Noted {
                owner: *owner,
                keys: notes.queue.notes(),
                bytes: notes.queue.bytes(),
                partitions: partitions.chain(notes.exchanging).collect(),
            }
        });
        noted.collect()
    }

    /// Each owner that has notes, with its number of keys and of partitions.
    pub fn by_owner(&self) -> impl Iterator<Item = (NodeId, u64, u64)> + '_ {
        let lacking = self.lists.iter().filter(|(_, notes)| !notes.is_empty());
        lacking.map(|(owner, notes)| {
            let partitions = notes.partition_count() as u64;
            (*owner, notes.queue.len() as u64, partitions)
        })
    }

    /// The current metrics.
    pub fn metrics(&self) -> MissedMetrics {
        let mut metrics = MissedMetrics {
            delivered: self.delivered,
            collapsed: self.collapsed,
            ..MissedMetrics::default()
        };
        for notes in self.lists.values() {
            metrics.owners += u64::from(!notes.is_empty());
            metrics.keys += notes.queue.len() as u64;
            metrics.partitions += notes.partition_count() as u64;
            metrics.bytes += notes.queue.bytes();
        }
        metrics
    }
}

/// A snapshot of one owner's notes.
#[derive(Debug)]
pub struct Noted {
    owner: NodeId,
    keys: QueueSnapshot,
    bytes: u64,
    partitions: Vec<(PartitionId, u64)>,
}

impl Noted {
    /// The owner, if it is the seat of a partition in which it has missed a key. `seats` has each partition's seat.
    pub fn owner_among(&self, seats: &[NodeId]) -> Option<NodeId> {
        let synced = self.partitions.iter().map(|(id, _)| *id);
        let mut all = synced.chain(self.keys.iter().map(|(_, place, _)| place.0));
        let is_seat = seats.contains(&self.owner)
            && all.any(|id| seats.get(usize::from(id.0)) == Some(&self.owner));
        is_seat.then_some(self.owner)
    }

    /// The log entries from which a restart rebuilds it. They cover every note, but name no key of a list that
    /// exceeds [`STORED_BYTES_MAX`].
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> + '_ {
        let owner = self.owner;
        let mut keys = self.keys.iter();
        let mut collapsed = BTreeMap::new();
        if self.bytes > STORED_BYTES_MAX {
            // Each partition keeps the number of its last key, so only a sync that began after that removes it.
            collapsed.extend(
                keys.by_ref()
                    .map(|(sequence, place, _)| (place.0, sequence)),
            );
        }
        let keys = keys.map(move |(sequence, place, key)| Entry::Noted {
            owner,
            sequence,
            place,
            key: Cow::Borrowed(key),
        });
        let partitions = self.partitions.iter().copied().chain(collapsed);
        let partitions = partitions.map(move |(partition, sequence)| Entry::PartitionsNoted {
            owner,
            sequence,
            partitions: vec![partition],
        });
        keys.chain(partitions)
    }
}

/// Replaces all key notes with syncs of their partitions and of `partition`. Batches in flight are
/// abandoned, because the syncs cover them.
fn collapse<'a>(
    notes: &mut OwnerNotes,
    owner: NodeId,
    partition: PartitionId,
    faults: MissedFaults,
) -> SmallVec<Entry<'a>, 2> {
    let up_to = notes.queue.last_sequence();
    let noted: BTreeSet<PartitionId> = notes.queue.iter().map(|note| note.place.0).collect();
    notes.queue.clear();
    notes.sent.clear();
    let forgotten = Entry::Forgotten {
        owner,
        sequence: up_to,
    };
    if faults.drop_on_overflow {
        return SmallVec::from([forgotten]);
    }
    let mut partitions = noted;
    partitions.insert(partition);
    let partitions = note_partitions(notes, owner, partitions.into_iter().collect());
    SmallVec::from([partitions, forgotten])
}

fn note_partitions<'a>(
    notes: &mut OwnerNotes,
    owner: NodeId,
    partitions: Vec<PartitionId>,
) -> Entry<'a> {
    let sequence = notes.allocate_sequence();
    notes.ages.keep_until(sequence);
    for partition in &partitions {
        notes.partitions.insert(*partition, sequence);
    }
    Entry::PartitionsNoted {
        owner,
        sequence,
        partitions,
    }
}
