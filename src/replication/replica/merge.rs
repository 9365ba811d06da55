//! Merges a replicated write, or *operation*, into this node's copy, and notes the result for the acknowledgement.
//!
//! An operation is refused if this node has no room for it. One on a *cold* key, which is only on disk, waits for the
//! load, and so do later operations on that key. The writes of one command in a partition form a *unit*, and are merged
//! or wait together (`atomic_batch.rs`).

use std::collections::{BTreeMap, BTreeSet};

use super::Served;
use super::atomic_batch::{Loaded, Origin};
use crate::node::clients::tracking::Cause;
use crate::node::replication::outbox::{EXACT, PASSED_ON, ZONE_LOCAL};
use crate::node::storage::LoadBatch;
use crate::node::{Absorbed, Incoming, Locked, Node, NotAbsorbed, WriteBatch};
use crate::protocol::seat::Epoch;
use crate::record::Patch;
use crate::record::collection::delta::Delta;
use crate::replication::codec::operations::{Payload, key_entry};
use crate::store::log::Entries;
use crate::types::{ActorIndex, Database, KeyLocation, KeyRef, NodeId, PartitionId, WallMs};

/// A decoded operation from the peer.
#[derive(Clone, Copy)]
pub(super) struct Operation<'a> {
    pub(super) number: u64,
    /// The flags of the log entry.
    pub(super) flags: u8,
    /// The epoch that came with it.
    pub(super) stamp: Option<Epoch>,
    pub(super) named: KeyRef<'a>,
    pub(super) payload: Payload<'a>,
}

/// An operation or [atomic batch](super::atomic_batch) that waits for a load, or behind another that does.
#[derive(Debug)]
pub(super) struct Cold {
    /// The log entries as received.
    entries: Box<[u8]>,
    /// The number of the first operation.
    pub(super) number: u64,
    stamp: Option<Epoch>,
    /// The key that is to be loaded next.
    key: (Database, Box<[u8]>),
    /// The load progress of an atomic batch, or `None` for a single operation.
    unit: Option<Loaded>,
}

/// The keys and partitions of the operations that have waited since the queue was last empty. A later operation waits
/// too if it has the same key, or the same partition and either is a unit.
#[derive(Debug, Default)]
pub(super) struct Occupied {
    keys: BTreeSet<KeyLocation>,
    /// For each partition, whether one of those operations is an atomic batch.
    partitions: BTreeMap<PartitionId, bool>,
}

impl Occupied {
    fn add(&mut self, named: KeyRef<'_>, is_unit: bool) {
        self.keys.insert(named.location());
        *self.partitions.entry(named.partition).or_default() |= is_unit;
    }

    #[inline]
    fn blocks(&self, named: KeyRef<'_>, is_unit: bool) -> bool {
        let key = named.location();
        let has_unit = self.partitions.get(&named.partition);
        has_unit.is_some_and(|has_unit| *has_unit || is_unit || self.keys.contains(&key))
    }
}

/// The result of merging one operation.
pub(super) struct Merged {
    pub(super) absorbed: Result<Absorbed, NotAbsorbed>,
    /// A sibling with a later timestamp hides the write from plain reads, so the seat must restamp it.
    pub(super) is_shadowed: bool,
}

impl<'a> Operation<'a> {
    /// Iterates over already validated entries, numbering them from `first`.
    pub(super) fn all(
        entries: &'a [u8],
        first: u64,
        stamp: Option<Epoch>,
    ) -> impl Iterator<Item = Self> + Clone {
        let numbered = (first..).zip(Entries::new(entries).flatten());
        numbered.filter_map(move |(number, entry)| {
            let (named, payload) = key_entry(&entry)?;
            Some(Self {
                number,
                flags: entry.flags,
                stamp,
                named,
                payload,
            })
        })
    }

    fn bytes(&self) -> &'a [u8] {
        let (Payload::Record(bytes) | Payload::Delta(bytes) | Payload::Patch(bytes)) = self.payload;
        bytes
    }

    /// What the merge can add to the disk. A short patch can make a long string.
    #[inline]
    pub(super) fn stored_bytes(&self) -> usize {
        match self.payload {
            Payload::Patch(bytes) => Patch::decode(bytes).map_or(0, |it| it.value_len()),
            Payload::Record(bytes) | Payload::Delta(bytes) => bytes.len(),
        }
    }

    /// The payload, if it is a full record.
    pub(super) fn record(&self) -> Option<&'a [u8]> {
        matches!(self.payload, Payload::Record(_)).then(|| self.bytes())
    }

    fn incoming(&self, actors: &'a [ActorIndex]) -> Incoming<'a> {
        Incoming {
            place: self.named.place(),
            key: self.named.key,
            record: self.bytes(),
            actors,
        }
    }

    /// Merges the operation. The caller holds the partition lock.
    #[inline]
    pub(super) fn merge(&self, locked: &mut Locked<'_>, actors: &[ActorIndex]) -> Merged {
        let incoming = self.incoming(actors);
        let absorbed = match self.payload {
            Payload::Record(_) => locked.absorb(&incoming),
            Payload::Delta(_) => locked.absorb_delta(&incoming),
            Payload::Patch(_) => locked.absorb_patch(&incoming),
        };
        // A repair has no waiting client, and a write with a context is meant to leave siblings.
        let may_hide = self.flags & (PASSED_ON | EXACT) == 0;
        let is_shadowed = may_hide
            && match absorbed {
                Ok(Absorbed::Changed { hidden }) => hidden,
                Ok(Absorbed::Known) => locked.hides(&incoming),
                _ => false,
            };
        Merged {
            absorbed,
            is_shadowed,
        }
    }
}

impl Served {
    /// Merges an operation or the atomic batch that it begins, or queues it behind a load.
    pub(super) fn merge_or_queue(
        &mut self,
        node: &Node,
        first: Operation<'_>,
        is_unit: bool,
        entries: &[u8],
        write_batch: &mut WriteBatch,
        now: WallMs,
    ) {
        let named = first.named;
        let origin = Origin {
            first: first.number,
            stamp: first.stamp,
        };
        let is_behind = self.occupied.blocks(named, is_unit);
        let unloaded = Loaded::default();
        let waits = match (is_behind, is_unit) {
            (true, _) => Some((named, unloaded)),
            (false, true) => self.merge_unit(node, entries, unloaded, origin, write_batch, now),
            (false, false) => {
                (!self.try_merge(node, &first, write_batch, now)).then_some((named, unloaded))
            }
        };
        if let Some((named, loaded)) = waits {
            self.occupied.add(named, is_unit);
            self.cold.push_back(Cold {
                entries: entries.into(),
                number: first.number,
                stamp: first.stamp,
                key: (named.database, named.key.into()),
                unit: is_unit.then_some(loaded),
            });
        }
    }

    /// Whether this node accepts an operation although it is short of disk space. It accepts deletes. It also accepts
    /// new writes from a sender that is full too, because such a sender admits only commands that add no data. At
    /// `storage.max_disk`, it accepts strong keys.
    #[cold]
    pub(super) fn may_use_reserve(&self, node: &Node, operation: &Operation<'_>) -> bool {
        let routing = node.routing();
        let sender = self.peer.and_then(|peer| routing.index_of(peer));
        let is_admitted = operation.flags & PASSED_ON == 0
            && sender.is_some_and(|it| routing.condition(it).is_read_only);
        let is_removal = || match operation.payload {
            Payload::Record(bytes) => crate::record::decode(bytes).is_ok_and(|it| !it.has_value()),
            Payload::Delta(bytes) => Delta::decode(bytes).is_ok_and(|it| it.only_removes()),
            Payload::Patch(_) => false,
        };
        let (named, durable) = (operation.named, node.durable.as_ref());
        durable.is_some_and(|it| {
            it.may_merge_protected(named.database, named.key, operation.bytes().len())
        }) || (is_admitted || is_removal()) && node.may_merge_removal()
    }

    /// Merges or refuses one operation. Returns false if the key must be loaded first.
    fn try_merge(
        &mut self,
        node: &Node,
        operation: &Operation<'_>,
        write_batch: &mut WriteBatch,
        now: WallMs,
    ) -> bool {
        if !node.fits_copy(operation.stored_bytes(), write_batch)
            || node
                .may_merge(operation.bytes().len(), write_batch)
                .is_err()
                && !self.may_use_reserve(node, operation)
        {
            self.refused.push(operation.number);
            return true;
        }
        if let Some(record) = operation.record() {
            write_batch.ahead.copy_record(record);
        }
        write_batch.notices.cause = self.cause_of(node, operation);
        let mut locked = Locked::new(&node.keyspace, operation.named.database, now, write_batch);
        locked.lock_at(operation.named.partition);
        let merged = operation.merge(&mut locked, &self.actors);
        drop(locked);
        write_batch.notices.cause = Cause::Other;
        write_batch.ahead.clear();
        if merged.absorbed == Ok(Absorbed::Cold) {
            return false;
        }
        self.note_result(node, operation, &merged);
        true
    }

    /// Returns `Cause::Echo` for a new write from the seat, which reports the change to tracking clients itself.
    #[inline]
    pub(super) fn cause_of(&self, node: &Node, operation: &Operation<'_>) -> Cause {
        if !node.keyspace.tracking.is_on() || operation.flags & (PASSED_ON | ZONE_LOCAL) != 0 {
            return Cause::Other;
        }
        let routing = node.routing();
        let seat = routing.route(operation.named.partition).seat;
        match seat.and_then(|seat| routing.node(seat)) {
            Some(seat) if Some(seat.id) == self.peer => Cause::Echo,
            _ => Cause::Other,
        }
    }

    /// Records an operation's result for the next acknowledgement.
    pub(super) fn note_result(&mut self, node: &Node, operation: &Operation<'_>, merged: &Merged) {
        self.has_duplicate |=
            matches!(merged.absorbed, Ok(Absorbed::Known)) && operation.flags & PASSED_ON == 0;
        if merged.is_shadowed {
            self.shadowed.push(operation.number);
        }
        if let Err(error) = &merged.absorbed {
            if *error != NotAbsorbed::Unfounded {
                tracing::error!(%error, "refused an operation from a peer");
            }
            self.refused.push(operation.number);
        } else if operation.flags & PASSED_ON != 0 {
            let peer = self.peer.unwrap_or(NodeId(0));
            let bytes = operation.named.key.len() + operation.bytes().len();
            node.transfers
                .received(operation.named.partition, peer, bytes);
        } else if operation.flags & ZONE_LOCAL == 0 {
            // The seat check must follow the merge. See `seat_check`.
            self.observed
                .record(operation.named.partition, operation.stamp);
        }
    }

    /// The next key to load before waiting operations can go on.
    pub fn cold(&self) -> Option<(Database, &[u8])> {
        self.cold.front().map(|cold| (cold.key.0, &*cold.key.1))
    }

    /// The cold keys of the waiting operations, to be loaded with [`Self::cold`].
    pub(crate) fn cold_keys<'n>(&mut self, node: &'n Node) -> LoadBatch<'n> {
        let mut batch = LoadBatch::new(&node.keyspace);
        let first = self.cold.front().map_or(0, |cold| cold.number);
        self.searches.run(first, || {
            let waiting = self.cold.iter();
            let mut end = first;
            for operation in
                waiting.flat_map(|cold| Operation::all(&cold.entries, cold.number, None))
            {
                if batch.is_full() {
                    break;
                }
                let cell = match operation.payload {
                    Payload::Delta(delta) => Delta::first_cell(delta),
                    Payload::Record(_) | Payload::Patch(_) => None,
                };
                let cell = cell.map(|(kind, name, _)| (kind, name));
                batch.add(operation.named.database, operation.named.key, cell);
                end = operation.number.saturating_add(1);
            }
            end
        });
        batch
    }

    /// Retries the waiting operations in order, after a load.
    pub fn warmed(&mut self, node: &Node, write_batch: &mut WriteBatch) {
        let now = node.clock.wall();
        while let Some(mut cold) = self.cold.pop_front() {
            let entries = &*cold.entries;
            let origin = Origin {
                first: cold.number,
                stamp: cold.stamp,
            };
            if let Some(loaded) = cold.unit {
                let waits = self.merge_unit(node, entries, loaded, origin, write_batch, now);
                let Some((named, loaded)) = waits else {
                    continue;
                };
                (cold.key, cold.unit) = ((named.database, named.key.into()), Some(loaded));
            } else if Operation::all(entries, cold.number, cold.stamp)
                .all(|operation| self.try_merge(node, &operation, write_batch, now))
            {
                continue;
            }
            return self.cold.push_front(cold);
        }
        self.occupied = Occupied::default();
    }
}
