//! The operations that a worker has queued for replicas.
//!
//! An *operation* is a record, a delta or a hint, encoded as a log entry. Each peer has a [`Batch`] of them, which is
//! sent with the worker's next group. They are numbered consecutively, so one number acknowledges many. They are queued
//! under the partition's lock, so those of one key are sent in order.
//!
//! [`Outbox`] gives a write to every other owner in one of three ways: directly, as a hint to a fallback node, or as a
//! key in the owner's missed list.
//!
//! A *group* is what a worker commits to its log at once. A *fallback* is a node that keeps writes (*hints*) for an
//! unreachable owner. A *missed list* names the keys to send to an owner later. A partition's *targets* are its other
//! reachable owners and the fallbacks. All `queue_*` functions end in `Outbox::queue`, which chooses among these.

use std::cell::LazyCell;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::routing_table::{NodeIndex, RoutingTable};
use super::shared_entries::{LargeEntry, SharedEntries};
use crate::engine::AHEAD_BYTES;
use crate::engine::keyspace::Place;
use crate::engine::storage::wal::batch::Shape;
use crate::protocol::seat::Epoch;
use crate::store::log::{
    EntryKind, append_delta, append_delta_head, append_opaque, append_opaque_head, append_record,
    append_record_head,
};
use crate::types::{Database, KeyRef, PartitionId, Token, Writes};

/// Flags an operation that forwards existing data: a repair, a hint or a missed key. Any other operation is a new
/// write, which its sender may coordinate only as the seat.
pub const PASSED_ON: u8 = 4;

/// Flags a write with a client's context. It never gets a new dot to outrank a sibling (`restamp.rs`), because a client
/// may hold a context with its dots.
pub const EXACT: u8 = 8;

/// Flags a write of the same command or EXEC, in the same partition, as the previous operation. A replica applies them
/// together.
pub const UNITED: u8 = 16;

/// Flags a write of a zone's seat. The replica does not check it against the partition's seat. It is always [`EXACT`].
pub const ZONE_LOCAL: u8 = 32;

/// The most bytes preallocated for the next group.
const NEXT_BYTES: usize = 16 << 10;

/// Operations for one node since the last group.
#[derive(Debug, Default)]
pub struct Batch {
    /// The encoded log entries. A large one has only a *placeholder* here: the same entry with an empty record.
    ops: Vec<u8>,
    /// The large entries, in the order of their placeholders.
    large: Vec<LargeEntry>,
    /// The encoded receipts of the forwarded writes among the operations.
    pub receipts: Vec<u8>,
    /// The removals among the operations that the node must remember (`removed_counters`), each with its length.
    pub removals: Vec<u8>,
    /// For each partition in which some of those writes decide, the epoch of the first.
    pub decided: Vec<(PartitionId, Epoch)>,
    /// The bytes of keys and data in repairs. They are not new writes, so the lag between zones leaves them out.
    pub repair_bytes: usize,
    /// The number of queued operations.
    pub count: u32,
    /// The sequence number of the last operation queued. The first has number 1.
    pub last: u64,
}

impl Batch {
    /// The queued bytes.
    pub fn len(&self) -> usize {
        let extra = self.large.iter().map(LargeEntry::extra_bytes);
        self.ops.len() + extra.sum::<usize>()
    }

    /// Whether no operation is queued.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Queues a large record by reference, without copying it.
    fn share(&mut self, flags: u8, key_ref: KeyRef<'_>, record: &Bytes) {
        let from = self.ops.len();
        let mut head = Vec::new();
        append_record_head(&mut head, flags, key_ref, record.len());
        append_record(&mut self.ops, flags, key_ref, &[]);
        self.large.push(LargeEntry {
            placeholder: from..self.ops.len(),
            head: head.into(),
            record: record.clone(),
        });
    }

    /// Like [`Self::share`], for a delta.
    fn share_delta(&mut self, flags: u8, key_ref: KeyRef<'_>, delta: &Bytes) {
        let from = self.ops.len();
        let mut head = Vec::new();
        append_delta_head(&mut head, flags, key_ref, delta.len());
        append_delta(&mut self.ops, flags, key_ref, &[]);
        self.large.push(LargeEntry {
            placeholder: from..self.ops.len(),
            head: head.into(),
            record: delta.clone(),
        });
    }

    /// Queues a hint. `hint` holds the owner's ID and one operation.
    fn add_hint(&mut self, mut hint: Self) {
        let (from, bytes) = (self.ops.len(), hint.len());
        append_opaque(&mut self.ops, EntryKind::HINT, &hint.ops);
        // If the operation is large, the whole hint just appended is a placeholder. The real entry is the hint's header
        // with the full length, the owner's ID, the operation's header, and the record.
        if let Some(inner) = hint.large.pop() {
            let mut head = Vec::new();
            append_opaque_head(&mut head, EntryKind::HINT, bytes);
            hint.ops.truncate(inner.placeholder.start);
            self.large.push(LargeEntry {
                placeholder: from..self.ops.len(),
                head: [&*head, &*hint.ops, &*inner.head].concat().into(),
                record: inner.record,
            });
        }
    }

    /// Takes the number of queued operations and their bytes.
    #[cfg(test)]
    pub fn take(&mut self) -> (u32, Vec<u8>) {
        let (count, ops) = self.take_shared();
        (count, ops.into_joined())
    }

    /// Takes the number of queued operations and their bytes, without copying large records.
    #[inline]
    pub fn take_shared(&mut self) -> (u32, SharedEntries) {
        // The next group will be about as long. Growing the buffer would copy it.
        let next = Vec::with_capacity((2 * self.ops.len()).min(NEXT_BYTES));
        let ops = SharedEntries {
            buffer: std::mem::replace(&mut self.ops, next),
            large: std::mem::take(&mut self.large),
            in_flight: None,
        };
        self.repair_bytes = 0;
        (std::mem::take(&mut self.count), ops)
    }

    /// Adopts an empty buffer, if the batch has none.
    pub fn reuse(&mut self, buffer: Vec<u8>) {
        if self.ops.capacity() == 0 {
            self.ops = buffer;
        }
    }
}

/// A write that could be sent neither to an owner nor to a fallback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    /// The owner.
    pub owner: NodeIndex,
    /// Where the key lives.
    pub partition: PartitionId,
    /// Its database.
    pub database: Database,
    /// Its token.
    pub token: Token,
    /// The key.
    pub key: Box<[u8]>,
    /// The size of the key and its record or delta, or 0 for a repair.
    pub bytes: usize,
}

/// Consecutive operations in one partition. Each of its targets receives all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Touched {
    /// The partition.
    pub partition: PartitionId,
    /// The number of operations.
    pub count: u32,
}

/// The role of the node that gets an operation.
enum Receiver {
    Owner,
    /// It keeps the operation as a hint for an unreachable owner, and has no copy of the key.
    Fallback,
}

/// A worker's outgoing operations for all peers.
#[derive(Debug)]
pub struct Outbox {
    /// The routing table in use.
    pub routing: Arc<RoutingTable>,
    /// The batch of each peer, by node index.
    pub batches: Vec<Batch>,
    /// The nodes with a non-empty batch, in order of their first operation. A group usually concerns few of all known
    /// nodes.
    pub filled: Vec<NodeIndex>,
    /// The partitions that the current command has written, in order. The router waits for a quorum in each, and clears
    /// the list when the command ends.
    pub touched: SmallVec<Touched, 2>,
    /// The writes that the worker has yet to add to the missed lists.
    pub missed: Vec<Missed>,
    /// The links hold this for as long as they retain the queued operations, if those have a long string.
    pub in_flight: Option<Arc<()>>,

    // The rest describes the current write. `WriteBatch` and the router set it beforehand, and `queue` follows it.
    /// Whether it is replicated. The writes of commands are. Merging, local expiry and tombstone GC are not.
    pub on: bool,
    /// It has a client's context, so it gets the flag `EXACT`.
    pub exact: bool,
    /// It is not sent now. Its key goes to the missed lists of all other owners.
    pub defers: bool,
    /// Whether it follows the ordinary route, or the zone's route for keys with `WRITES LOCAL`.
    pub writes: Writes,
    /// The owners in other zones that are too far behind to get a local write. It goes to their missed lists.
    pub congested: SmallVec<NodeIndex, 2>,
}

impl KeyRef<'_> {
    /// The key's partition and token.
    pub fn place(&self) -> Place {
        let (partition, token) = (self.partition, self.token);
        Place { partition, token }
    }

    /// Describes a write of this key that `owner` does not get. `bytes` is the size of its record or delta.
    fn missed_by(&self, owner: NodeIndex, bytes: usize) -> Missed {
        Missed {
            owner,
            partition: self.partition,
            database: self.database,
            token: self.token,
            key: self.key.into(),
            bytes: self.key.len() + bytes,
        }
    }
}

impl Outbox {
    /// An empty outbox.
    pub fn new(routing: Arc<RoutingTable>) -> Self {
        Self {
            routing,
            batches: Vec::new(),
            filled: Vec::new(),
            touched: SmallVec::new(),
            missed: Vec::new(),
            in_flight: None,
            on: false,
            exact: false,
            defers: false,
            writes: Writes::Global,
            congested: SmallVec::new(),
        }
    }

    /// The operations for one node.
    pub fn batch(&mut self, to: NodeIndex) -> &mut Batch {
        batch_for(&mut self.batches, to)
    }

    /// The queued bytes for all nodes.
    pub fn bytes(&self) -> usize {
        let batches = self.filled.iter();
        let batches = batches.filter_map(|to| self.batches.get(usize::from(to.0)));
        batches.map(Batch::len).sum()
    }

    /// Queues a record for one node, as a repair.
    pub fn repair(&mut self, to: NodeIndex, key_ref: KeyRef<'_>, record: &[u8]) {
        let batch = batch_for(&mut self.batches, to);
        append_record(&mut batch.ops, PASSED_ON, key_ref, record);
        batch.repair_bytes += key_ref.key.len() + record.len();
        count_operation(batch, to, &mut self.filled);
    }

    /// Like [`Self::repair`], without copying the record.
    pub fn repair_shared(&mut self, to: NodeIndex, key_ref: KeyRef<'_>, record: &Bytes) {
        let batch = batch_for(&mut self.batches, to);
        batch.share(PASSED_ON, key_ref, record);
        batch.repair_bytes += key_ref.key.len() + record.len();
        count_operation(batch, to, &mut self.filled);
    }

    /// Like [`Self::repair`], for a delta.
    pub fn repair_delta(&mut self, to: NodeIndex, key_ref: KeyRef<'_>, delta: &[u8]) {
        let batch = batch_for(&mut self.batches, to);
        append_delta(&mut batch.ops, PASSED_ON, key_ref, delta);
        batch.repair_bytes += key_ref.key.len() + delta.len();
        count_operation(batch, to, &mut self.filled);
    }

    /// Queues a record for all targets of its partition.
    #[inline]
    pub fn queue_record(&mut self, key_ref: KeyRef<'_>, record: &[u8]) {
        self.queue(key_ref, record.len(), |batch, flags, _| {
            append_record(&mut batch.ops, flags, key_ref, record);
        });
    }

    /// Queues the changed part of a string for the owners. A fallback lacks the rest, so it gets the full record.
    pub fn queue_part(&mut self, key_ref: KeyRef<'_>, part: Shape<'_>, record: &[u8]) {
        let (Shape::Record(bytes) | Shape::Delta(bytes)) = part;
        self.queue(key_ref, bytes.len(), |batch, flags, receiver| {
            let ops = &mut batch.ops;
            match (receiver, part) {
                (Receiver::Owner, Shape::Delta(_)) => append_delta(ops, flags, key_ref, bytes),
                (Receiver::Owner, Shape::Record(_)) => append_record(ops, flags, key_ref, bytes),
                (Receiver::Fallback, _) => append_record(ops, flags, key_ref, record),
            }
        });
    }

    /// Whether a write in this partition also goes to a fallback.
    pub fn uses_fallback(&self, partition: PartitionId) -> bool {
        let mut targets = self
            .routing
            .route_for(self.writes, partition)
            .targets
            .iter();
        targets.any(|it| it.stands_for.is_some())
    }

    /// Like [`Self::queue_record`], without copying the record.
    pub fn queue_shared(&mut self, key_ref: KeyRef<'_>, record: &Bytes) {
        self.queue(key_ref, record.len(), |batch, flags, _| {
            batch.share(flags, key_ref, record);
        });
    }

    /// Queues a delta for all targets of its partition.
    pub fn queue_delta(&mut self, key_ref: KeyRef<'_>, delta: &[u8]) {
        // Above this size, a copy for each target would hold the partition's lock too long.
        if delta.len() > AHEAD_BYTES {
            return self.queue_large_delta(key_ref, delta);
        }
        self.queue(key_ref, delta.len(), |batch, flags, _| {
            append_delta(&mut batch.ops, flags, key_ref, delta);
        });
    }

    /// Copies the delta once for all targets, or not at all if there are none.
    #[cold]
    fn queue_large_delta(&mut self, key_ref: KeyRef<'_>, delta: &[u8]) {
        let shared = LazyCell::new(|| Bytes::copy_from_slice(delta));
        self.queue(key_ref, delta.len(), |batch, flags, _| {
            batch.share_delta(flags, key_ref, &shared);
        });
    }

    /// Queues one operation for every target of its partition, as a hint if the target is a fallback. Records the key
    /// as missed for unreachable owners without a fallback. `encode` appends the operation with the given flags.
    /// `bytes` is the size of its record or delta, which the missed lists add up.
    #[inline]
    fn queue(
        &mut self,
        key_ref: KeyRef<'_>,
        bytes: usize,
        encode: impl Fn(&mut Batch, u8, Receiver),
    ) {
        if !self.on {
            return;
        }
        if self.defers {
            return self.defer(key_ref, bytes);
        }
        let mut flags = match self.writes {
            Writes::Local => ZONE_LOCAL | EXACT,
            Writes::Global if self.exact => EXACT,
            Writes::Global => 0,
        };
        // `touched` covers only the current command, so a match means a further write of it in the same partition.
        match self.touched.last_mut() {
            Some(last) if last.partition == key_ref.partition => {
                last.count += 1;
                flags |= UNITED;
            }
            _ => self.touched.push(Touched {
                partition: key_ref.partition,
                count: 1,
            }),
        }
        let route = self.routing.route_for(self.writes, key_ref.partition);
        for target in &route.targets {
            let stands_for = target.stands_for.and_then(|owner| self.routing.node(owner));
            let batch = batch_for(&mut self.batches, target.to);
            match stands_for {
                None => encode(batch, flags, Receiver::Owner),
                Some(owner) => {
                    let mut hint = Batch::default();
                    hint.ops.extend_from_slice(&owner.id.0.to_le_bytes());
                    // The flags tell an owner how to apply the write. A fallback only stores it, so it gets none.
                    encode(&mut hint, 0, Receiver::Fallback);
                    batch.add_hint(hint);
                }
            }
            count_operation(batch, target.to, &mut self.filled);
        }
        // A local write also goes to the owners in other zones, but does not wait for them.
        let congested = &self.congested;
        for &owner in route.remote.iter().filter(|it| !congested.contains(it)) {
            let batch = batch_for(&mut self.batches, owner);
            encode(batch, flags, Receiver::Owner);
            count_operation(batch, owner, &mut self.filled);
        }
        let skipped = route.remote.iter().filter(|it| congested.contains(it));
        for owner in route.missed.iter().chain(skipped) {
            self.missed.push(key_ref.missed_by(*owner, bytes));
        }
    }

    /// Records the key as missed for all other owners, reachable or not.
    #[cold]
    fn defer(&mut self, key_ref: KeyRef<'_>, bytes: usize) {
        let owners = self.routing.route(key_ref.partition).keepers();
        let others = owners.filter(|it| *it != NodeIndex::ME);
        self.missed
            .extend(others.map(|owner| key_ref.missed_by(owner, bytes)));
    }
}

#[inline]
fn batch_for(batches: &mut Vec<Batch>, to: NodeIndex) -> &mut Batch {
    let index = usize::from(to.0);
    if index >= batches.len() {
        batches.resize_with(index + 1, Batch::default);
    }
    batches
        .get_mut(index)
        .expect("the batches reach to this node: resized above")
}

/// Counts an operation that was added to a node's batch.
#[inline]
fn count_operation(batch: &mut Batch, to: NodeIndex, filled: &mut Vec<NodeIndex>) {
    if batch.is_empty() {
        filled.push(to);
    }
    batch.count += 1;
    batch.last += 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_record_encodes_like_a_copied_one() {
        let record = Bytes::from(vec![7; 300]);
        let key_ref = KeyRef {
            partition: PartitionId(1),
            database: Database(0),
            token: Token(2),
            key: b"key",
        };
        let entries = |encode: &dyn Fn(&mut Batch)| {
            let (mut batch, mut hint) = (Batch::default(), Batch::default());
            append_record(&mut batch.ops, 0, key_ref, b"small");
            encode(&mut batch);
            hint.ops.extend_from_slice(&[9; 16]);
            encode(&mut hint);
            batch.add_hint(hint);
            (batch.len(), batch.take_shared().1)
        };
        let (length, copied) =
            entries(&|batch| append_record(&mut batch.ops, EXACT, key_ref, &record));
        let (shared_length, shared) = entries(&|batch| batch.share(EXACT, key_ref, &record));
        assert_eq!([shared_length, shared.bytes()], [length; 2]);
        let omitted: Vec<usize> = shared.placeholders().map(|(_, bytes)| bytes).collect();
        assert_eq!(omitted, [0, 300, 300]);
        let from = shared.large[0].placeholder.start;
        let later = shared.select(from..shared.buffer.len());
        assert_eq!(later.into_joined(), copied.buffer[from..]);
        assert_eq!(shared.into_joined(), copied.buffer);
    }

    #[test]
    fn a_shared_delta_encodes_like_a_copied_one() {
        let delta = Bytes::from(vec![7; 300]);
        let key_ref = KeyRef {
            partition: PartitionId(1),
            database: Database(0),
            token: Token(2),
            key: b"key",
        };
        let (mut batch, mut copied) = (Batch::default(), Vec::new());
        batch.share_delta(EXACT, key_ref, &delta);
        append_delta(&mut copied, EXACT, key_ref, &delta);
        let shared = batch.take_shared().1;
        let omitted: Vec<usize> = shared.placeholders().map(|(_, bytes)| bytes).collect();
        assert_eq!(omitted, [300]);
        assert_eq!(shared.into_joined(), copied);
    }
}
