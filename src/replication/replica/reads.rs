//! Answers the read frames of a coordinator. Each item of a frame has a [`Purpose`]:
//!
//! | Purpose | The answer | Function |
//! |---|---|---|
//! | `Compare` | Whether the key's digest is equal | `Served::answer_key` |
//! | `Witness` | The key's digest | `Served::answer_key` |
//! | `Leaves` | Which Merkle leaves of a batch of reads are equal | `confirm_leaves` |
//! | `Vote`, `Promise` | An epoch, for strong keys | `votes::answer` |
//!
//! If a digest differs, the replica returns its full record, unless it is a large collection. A cold key is loaded
//! before the replica answers, because "not found" together with a floor means that the key was deleted.
//!
//! A *digest* is a hash of a key's versions, and 0 if it has none. The *floor* gives the times up to which this node
//! has seen every write of a partition. Its *promise* is the latest claim to the seat that it has seen. A key is *cold*
//! if it is only on disk.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use smallvec::SmallVec;

use super::Served;
use super::answers::Answers;
use crate::engine::repair::collection_sync::SyncView;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Locked, Place, TOGETHER, WriteBatch, digest_of};
use crate::peer::Parsed;
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::LockId;
use crate::protocol::transaction::locks::Scope;
use crate::record::collection::delta::Delta;
use crate::record::{self, Record};
use crate::replication::codec::epochs;
use crate::replication::codec::leaves::{self, Leaf};
use crate::replication::codec::operations::announce_actors;
use crate::replication::codec::stamp::stamp_field;
use crate::replication::codec::{self, DigestReply, Malformed, Purpose, ReadItem};
use crate::replication::data_plane::DataPlane;
use crate::replication::quorum::votes;
use crate::store::log::append_record;
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{Database, KeyLocation, MonoMs, PartitionId, WallMs};
use crate::version::Floor;
use crate::version::wire::Reader;

/// This node's copy of a key whose digest differs.
struct LocalCopy<'l> {
    reply: DigestReply,
    record: Cow<'l, [u8]>,
    floor: Arc<Floor>,
}

/// Builds the answer for a differing key: the full record, or only the causal history of a large collection.
///
/// The answer includes the floor, which is the only evidence that a missing version was deleted. For a large collection
/// it covers only earlier generations of the key. The rest of the floor reaches other nodes much later, and their reads
/// would wait for it.
fn copy_of<'l>(locked: &'l Locked<'_>, item: &ReadItem<'_>) -> LocalCopy<'l> {
    let floor = locked.locks.floor_at(item.place.partition);
    if SyncView(locked).is_large(item.place, item.key) {
        let ours = SyncView(locked).cells(item.place, item.key);
        // A history travels as a record without versions.
        let clock = Record::from_parts(ours.context(&floor), Vec::new());
        let mut bytes = Vec::new();
        record::encode(&clock, &mut bytes);
        return LocalCopy {
            reply: DigestReply::History,
            record: Cow::Owned(bytes),
            floor: Arc::new(ours.live_dots().floor_before(&floor)),
        };
    }
    let (reply, record) = match locked.export(item.place, item.key).encoded() {
        Some(record) if !record.is_empty() => (DigestReply::Differs, record),
        _ => (DigestReply::Nothing, Cow::default()),
    };
    LocalCopy {
        reply,
        record,
        floor,
    }
}

/// Is this node the partition's seat, in a cluster with transactions?
fn holds_locks(plane: &DataPlane, partition: PartitionId) -> bool {
    plane.routing.has_transactions() && plane.seat(partition) == Some(NodeIndex::ME)
}

/// Is this node the key's seat, and has a transaction locked the key?
#[inline]
fn is_locked(plane: &DataPlane, keys: &Locked<'_>, place: Place) -> bool {
    let (locks, Place { partition, token }) = (&plane.node.transactions.locks, place);
    let database = keys.database;
    let scope = || Scope::Keys([LockId { database, token }].into());
    locks.may_block(keys)
        && holds_locks(plane, partition)
        && locks.blocks(keys, partition, &scope(), MonoMs(plane.batch_us / 1_000))
}

/// Compares the leaves of a batch of reads. Returns a bit for each one that confirms its key.
fn confirm_leaves(
    plane: &DataPlane,
    keys: &mut Locked<'_>,
    request: &ReadItem<'_>,
) -> Result<u64, Malformed> {
    let node = &plane.node;
    let mut confirmed = 0;
    let all = leaves::leaves_of(request, node.keyspace.partition_count())?;
    for (bit, leaf) in all.clone().enumerate() {
        // Warm the CPU cache for the next `TOGETHER` leaves, without holding a partition.
        if bit % TOGETHER == 0 {
            keys.locks.unlock();
            let next = all.clone().skip(bit).map(|it| (it.database, it.place));
            node.keyspace.prefetch_leaves(next);
        }
        confirmed |= u64::from(confirms_leaf(plane, keys, &leaf)) << bit;
    }
    keys.locks.unlock();
    Ok(confirmed)
}

/// Whether this node is an authoritative owner with the same Merkle leaf, and no transaction has locked the key.
#[inline]
fn confirms_leaf(plane: &DataPlane, keys: &mut Locked<'_>, leaf: &Leaf) -> bool {
    let partition = leaf.place.partition;
    keys.database = leaf.database;
    let is_authoritative =
        plane.routing.route(partition).mine && !plane.node.rebuild_state.lacks(partition);
    if !is_authoritative || keys.locks.lock_unless_stuck(partition).is_err() {
        return false;
    }
    let is_equal = keys.leaf_hash(leaf.place) == Some(leaf.hash);
    inject!(Bug::BatchIgnoresLeaves, is_equal = true);
    if is_injected(Bug::BatchIgnoresLocks) {
        return is_equal;
    }
    is_equal && !is_locked(plane, keys, leaf.place)
}

/// What a node that does not own a key knows of it.
enum HintMatch {
    /// There is no hint, so the answer does not count.
    Nothing,
    /// The hint matches the digest.
    Equal,
    /// The hint is a different record or a delta. Holds a log entry with its causal history.
    History(Vec<u8>),
}

/// Compares a digest with the hints stored for unreachable owners.
fn compare_with_hints(plane: &DataPlane, item: &ReadItem<'_>) -> HintMatch {
    let route = plane.routing.route(item.place.partition);
    let owners = route
        .keepers()
        .filter_map(|owner| plane.routing.node(owner));
    let owners = owners.map(|known| known.id);
    let kept = &plane.node.keyspace.handoff;
    let Some(hint) = kept.latest_of(owners, item.database, item.key, item.place) else {
        return HintMatch::Nothing;
    };
    let history = if hint.is_delta {
        Delta::decode(&hint.record).map(|delta| delta.history)
    } else if digest_of(&hint.record, &plane.actors) == Some(item.digest) {
        return HintMatch::Equal;
    } else {
        record::decode(&hint.record).map(|record| record.history().clone())
    };
    let Ok(history) = history else {
        return HintMatch::Nothing;
    };
    let mut clock = Vec::new();
    record::encode(&Record::from_parts(history, Vec::new()), &mut clock);
    HintMatch::History(entry_of(item, &clock))
}

/// Encodes a record as a log entry.
fn entry_of(item: &ReadItem<'_>, record: &[u8]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(item.key.len() + record.len() + 40);
    let Place { partition, token } = item.place;
    let ReadItem { database, key, .. } = *item;
    append_record(
        &mut entry,
        0,
        KeyLocation::new(partition, database, token).with_key(key),
        record,
    );
    entry
}

/// A read whose key must be loaded from the disk first.
#[derive(Debug)]
pub(super) struct DeferredRead {
    database: Database,
    key: Box<[u8]>,
    /// The request, encoded as the body of a frame with one item.
    body: Vec<u8>,
    /// The coordinator reads before a write, and wants this node's promised epoch.
    wants_promises: bool,
}

impl DeferredRead {
    fn new(number: u64, item: &ReadItem<'_>, wants_promises: bool) -> Self {
        let mut body = Vec::new();
        // The first request's number, and the count of requests.
        codec::put_numbers(&mut body, &[number, 1]);
        codec::put_read(&mut body, item);
        Self {
            database: item.database,
            key: item.key.into(),
            body,
            wants_promises,
        }
    }
}

impl Served {
    pub(super) fn read(
        &mut self,
        plane: &mut DataPlane,
        frame: &Parsed<'_>,
        write_batch: &mut WriteBatch,
        now: WallMs,
    ) -> Result<(), Malformed> {
        let wants_promises = frame.extensions.get(epochs::PROMISES).is_some();
        self.compare(plane, frame.body, wants_promises, write_batch, now)
    }

    /// Keys that are to be loaded for reads.
    pub fn unread(&self) -> BTreeSet<(Database, Box<[u8]>)> {
        let deferred = self.deferred_reads.iter();
        deferred
            .map(|one| (one.database, one.key.clone()))
            .collect()
    }

    /// Answers the deferred reads after a load. A read whose key was evicted again keeps waiting.
    pub fn read_again(&mut self, plane: &mut DataPlane, write_batch: &mut WriteBatch) {
        let now = plane.node.clock.wall();
        for one in std::mem::take(&mut self.deferred_reads) {
            // The request was validated on arrival.
            let _ = self.compare(plane, &one.body, one.wants_promises, write_batch, now);
        }
    }

    /// Answers each item in the body of a read frame, or defers it until its key is loaded. A coordinator that reads
    /// before a write `wants_promises`: this node's promised epochs.
    pub(super) fn compare(
        &mut self,
        plane: &mut DataPlane,
        body: &[u8],
        wants_promises: bool,
        write_batch: &mut WriteBatch,
        now: WallMs,
    ) -> Result<(), Malformed> {
        // Read the promises before the records. A write that this answer misses is then merged after the promise was
        // made. So if its sender is not the promised seat, the acknowledgement tells it so.
        let seats = wants_promises.then(|| Arc::clone(&plane.node.routing().seats));
        let mut reader = Reader::new(body);
        let (first, count) = (reader.varint()?, reader.varint()?);
        let keyspace = &plane.node.keyspace;
        let mut answers = Answers::for_request_of(body.len());
        // Each item selects its own database. The items are decoded `TOGETHER` at a time, to prefetch their keys.
        let mut keys = Locked::new(keyspace, Database(0), now, write_batch);
        let mut numbers = first..first.saturating_add(count);
        let mut items: SmallVec<(u64, ReadItem<'_>), TOGETHER> = SmallVec::new();
        while !numbers.is_empty() {
            items.clear();
            for number in numbers.by_ref().take(TOGETHER) {
                let item = codec::take_read(&mut reader, keyspace.partition_count())?;
                items.push((number, item));
            }
            if items.len() > 1 {
                keyspace.prefetch(items.iter().map(|(_, item)| (item.database, item.place)));
            }
            for (number, item) in &items {
                answers.number = *number;
                match item.purpose {
                    Purpose::Compare | Purpose::Witness => {
                        let promised = seats.as_ref().map(|it| it.promised(item.place.partition));
                        self.answer_key(plane, &mut keys, item, promised, &mut answers);
                        keys.locks.unlock();
                    }
                    Purpose::Leaves => {
                        answers.put_witness(Some(confirm_leaves(plane, &mut keys, item)?));
                    }
                    Purpose::Vote | Purpose::Promise => {
                        let epoch = votes::answer(plane, item, keys.batch, now);
                        // The promise is the whole answer, and `Epoch::NONE` denies the vote. "Equal" only fills its
                        // entry.
                        answers.put_promise(epoch.unwrap_or(Epoch::NONE));
                        answers.put_equal();
                    }
                }
            }
        }
        drop(keys);
        if !answers.is_empty() {
            let header = plane.header();
            plane.refresh_actors();
            announce_actors(&header, &plane.actors, &mut self.announced, &mut self.out);
            answers.encode(&header, stamp_field(plane), &mut self.out);
        }
        Ok(())
    }

    /// Answers or defers the read of one key. `promised` is this node's promise, if the coordinator wants it.
    ///
    /// It first rules out what prevents an answer: a lock, a cold key and an unreadable record. A witness then returns
    /// its digest, a fallback compares its hints, and an owner compares its copy.
    #[inline]
    fn answer_key(
        &mut self,
        plane: &DataPlane,
        keys: &mut Locked<'_>,
        item: &ReadItem<'_>,
        promised: Option<Epoch>,
        answers: &mut Answers,
    ) {
        let (node, place, partition) = (&plane.node, item.place, item.place.partition);
        let has_lost_data = node.rebuild_state.lacks(partition);
        keys.database = item.database;
        if promised.is_some() {
            // A read before a write waits for the partition however long that takes. Without a real answer, the
            // coordinator would decide its write on a copy that may be stale.
            keys.locks.lock_at(partition);
        } else if keys.locks.lock_unless_stuck(partition).is_err() {
            // A long script holds the key. The read waits for it at the seat, or does without this owner.
            if holds_locks(plane, partition) {
                return answers.put_locked();
            }
            return answers.put_unknown();
        } else if is_locked(plane, keys, place) {
            return answers.put_locked();
        }
        keys.inspector().note_remote_read(place, item.key);
        let digest = keys.export(place, item.key).digest(&plane.actors);
        let is_missing = digest == Some(0);
        // A cold key looks missing too, so it is loaded first. For a large collection, the header is enough.
        if is_missing
            && node.keyspace.may_be_cold()
            && keys.loads().request_header_at(place, item.key).is_pending()
        {
            let read = DeferredRead::new(answers.number, item, promised.is_some());
            return self.deferred_reads.push(read);
        }
        // Only a key without a digest can be unreadable.
        let is_unreadable = digest.is_none() && keys.export(place, item.key).is_unreadable();
        if let Some(promised) = promised {
            // A replica that lacks data is not authoritative, whatever it has promised.
            let lacks_data = has_lost_data || is_unreadable;
            answers.put_promise(if lacks_data { Epoch::NONE } else { promised });
        }
        if is_unreadable {
            // Together with the floor, "not found" would mean that the coordinator's version was deleted.
            return answers.put_unknown();
        }
        let may_be_lost = has_lost_data && is_missing;
        if item.purpose == Purpose::Witness {
            let is_owner = plane.routing.route(partition).mine;
            return answers.put_witness(digest.filter(|_| is_owner && !may_be_lost));
        }
        // This node owns the partition in no live layout, so it was asked as a fallback.
        if is_missing && !plane.routing.route(partition).kept() {
            keys.locks.unlock();
            return match compare_with_hints(plane, item) {
                HintMatch::Nothing => answers.put_unknown(),
                HintMatch::Equal => answers.put_equal(),
                HintMatch::History(entry) => answers.put_record(DigestReply::History, &entry),
            };
        }
        // This "not found" does not count towards R. It is still sent, so that the coordinator repairs this node.
        if may_be_lost {
            answers.discount();
        }
        if digest == Some(item.digest) {
            return answers.put_equal();
        }
        // With an inverted digest, the coordinator asks for the history of equal versions.
        let equal = digest.filter(|it| *it == !item.digest && !has_lost_data);
        self.answer_with_copy(plane, keys, item, has_lost_data, equal, answers);
    }

    /// Answers a digest that differs. A replica that has lost data sends no floor, which would make its lost versions
    /// look deleted. `equal` is the digest of this node's versions, if the coordinator has the same ones.
    #[cold]
    fn answer_with_copy(
        &mut self,
        plane: &DataPlane,
        keys: &Locked<'_>,
        item: &ReadItem<'_>,
        has_lost_data: bool,
        equal: Option<u64>,
        answers: &mut Answers,
    ) {
        let copy = copy_of(keys, item);
        let floor = copy.floor;
        // The frame has no room for another record, so this answer does not count.
        if answers.records.admit(copy.record.len()).is_err() {
            return answers.withhold();
        }
        // A long floor is sent as changes to an earlier one.
        if !has_lost_data && floor.is_long() {
            let changes = &mut answers.floor_changes;
            self.floors
                .put(changes, answers.number, item.place.partition, floor);
        } else if !has_lost_data && !floor.is_empty() {
            answers.floors.push((answers.number, floor));
        }
        self.add_markers(plane, answers);
        if let (DigestReply::History, Some(digest)) = (copy.reply, equal) {
            answers.attach_digest(digest);
        }
        answers.put_record(copy.reply, &entry_of(item, &copy.record));
    }

    /// Sends new flush markers. They are the only evidence that a flush has removed the coordinator's copy.
    fn add_markers(&mut self, plane: &DataPlane, answers: &mut Answers) {
        if is_injected(Bug::ReadIgnoresFlushes) {
            return;
        }
        let flushed = plane.node.keyspace.flushed.load_full();
        if !flushed.is_empty() && !Arc::ptr_eq(&flushed, &self.markers) {
            answers.markers = crate::version::wire::codec::encode(&plane.node.keyspace.markers());
            self.markers = flushed;
        }
    }
}
