//! Answers a coordinator's digest reads.
//!
//! If a digest differs, the replica returns its full record, unless it is a large collection. A cold key is loaded
//! before the replica answers, because "not found" together with a floor means that the key was deleted.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use smallvec::SmallVec;

use super::Served;
use crate::membership::Capability;
use crate::node::repair::collection_sync::SyncView;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::{Locked, Place, TOGETHER, WriteBatch, digest_of};
use crate::peer::{FrameKind, Header, Parsed};
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::LockId;
use crate::protocol::transaction::locks::Scope;
use crate::record::collection::delta::Delta;
use crate::record::{self, Record};
use crate::replication::codec::epochs;
use crate::replication::codec::framing::{put_extended, put_frame};
use crate::replication::codec::watermarks::{FLOOR_CHANGES, FLOORS, put_floors};
use crate::replication::codec::{self, DigestReply, Malformed, ReadItem};
use crate::replication::data_plane::DataPlane;
use crate::replication::quorum::votes;
use crate::store::log::append_record;
use crate::types::{Database, MonoMs, PartitionId, WallMs};
use crate::version::Floor;
use crate::version::wire::Reader;

/// Builds the answer for a differing key: the full record, or only the causal history of a large collection.
///
/// The answer includes the floor, which is the only evidence that a missing version was deleted. For a large collection
/// it covers only earlier generations of the key. The rest of the floor reaches other nodes much later, and their reads
/// would wait for it.
fn copy_of<'l>(
    locked: &'l Locked<'_>,
    item: &ReadItem<'_>,
) -> (DigestReply, Cow<'l, [u8]>, Arc<Floor>) {
    let floor = locked.floor_at(item.place.partition);
    if SyncView(locked).is_large(item.place, item.key) {
        let ours = SyncView(locked).cells(item.place, item.key);
        let clock = Record::from_parts(ours.context(&floor), Vec::new());
        let mut bytes = Vec::new();
        record::encode(&clock, &mut bytes);
        let former = Arc::new(ours.before(&floor));
        return (DigestReply::Heard, Cow::Owned(bytes), former);
    }
    match locked.encoded_at(item.place, item.key) {
        Some(record) if !record.is_empty() => (DigestReply::Differs, record, floor),
        _ => (DigestReply::Nothing, Cow::default(), floor),
    }
}

/// Is this node the partition's seat, in a cluster whose members all understand the answer "locked"?
fn holds_locks(plane: &DataPlane, partition: PartitionId) -> bool {
    plane.view.has_transactions() && plane.seat(partition) == Some(NodeIndex::ME)
}

/// Is this node the key's seat, and has a transaction locked the key?
fn is_locked(plane: &DataPlane, keys: &Locked<'_>, item: &ReadItem<'_>) -> bool {
    let (locks, Place { partition, token }) = (&plane.node.transactions.locks, item.place);
    let scope = || {
        Scope::Keys(
            [LockId {
                database: item.database,
                token,
            }]
            .into(),
        )
    };
    locks.may_block(keys)
        && holds_locks(plane, partition)
        && locks.blocks(keys, (partition, &scope()), MonoMs(plane.batch_us / 1_000))
}

/// What a node that does not own a key knows of it.
enum HintMatch {
    /// There is no hint, so the answer does not count.
    Nothing,
    /// The hint matches the digest.
    Equal,
    /// The hint is a different record or a delta. Holds a log entry with its causal history.
    Heard(Vec<u8>),
}

impl HintMatch {
    fn put(self, number: u64, answers: &mut Vec<u8>, unheard: &mut Vec<u64>) {
        match self {
            Self::Nothing => {
                unheard.push(number);
                codec::put_digest_reply(answers, number, DigestReply::Equal);
            }
            Self::Equal => codec::put_digest_reply(answers, number, DigestReply::Equal),
            Self::Heard(entry) => {
                codec::put_digest_reply(answers, number, DigestReply::Heard);
                codec::put_bytes(answers, &entry);
            }
        }
    }
}

/// Compares a digest with the hints stored for unreachable owners.
fn compare_with_hints(plane: &DataPlane, item: &ReadItem<'_>) -> HintMatch {
    let route = plane.view.route(item.place.partition);
    let owners = route.keepers().filter_map(|owner| plane.view.node(owner));
    let owners = owners.map(|known| known.id);
    let kept = &plane.node.keyspace.handoff;
    let Some(hint) = kept.latest_of(owners, item.database, item.key, item.place) else {
        return HintMatch::Nothing;
    };
    let heard = if hint.is_delta {
        Delta::decode(&hint.record).map(|delta| delta.history)
    } else if digest_of(&hint.record, &plane.actors) == Some(item.digest) {
        return HintMatch::Equal;
    } else {
        record::decode(&hint.record).map(|record| record.history().clone())
    };
    let Ok(heard) = heard else {
        return HintMatch::Nothing;
    };
    let mut clock = Vec::new();
    record::encode(&Record::from_parts(heard, Vec::new()), &mut clock);
    HintMatch::Heard(entry_of(item, &clock))
}

/// Encodes a record as a log entry.
fn entry_of(item: &ReadItem<'_>, record: &[u8]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(item.key.len() + record.len() + 40);
    let Place { partition, token } = item.place;
    append_record(
        &mut entry,
        0,
        partition,
        item.database,
        token,
        item.key,
        record,
    );
    entry
}

fn unread(number: u64, item: &ReadItem<'_>, consulting: bool) -> Unread {
    let mut body = Vec::new();
    codec::put_numbers(&mut body, &[number, 1]);
    codec::put_read(&mut body, item);
    Unread {
        database: item.database,
        key: item.key.into(),
        body,
        consulting,
    }
}

/// A digest whose key must be read from the disk first.
#[derive(Debug)]
pub(super) struct Unread {
    database: Database,
    key: Box<[u8]>,
    /// The request, encoded as the body of a frame with one item.
    body: Vec<u8>,
    /// The coordinator reads before a write, and wants this node's promised epoch.
    consulting: bool,
}

impl Served {
    pub(super) fn read(
        &mut self,
        plane: &mut DataPlane,
        frame: &Parsed<'_>,
        stage: &mut WriteBatch,
        now: WallMs,
    ) -> Result<(), Malformed> {
        let consulting = frame.extensions.get(epochs::PROMISES).is_some();
        self.compare(plane, (frame.body, consulting), stage, now)
    }

    /// Keys that are to be loaded for reads.
    pub fn unread(&self) -> BTreeSet<(Database, Box<[u8]>)> {
        let unread = self.unread.iter();
        unread.map(|one| (one.database, one.key.clone())).collect()
    }

    /// Answers the deferred reads after a load. A read whose key was evicted again keeps waiting.
    pub fn read_again(&mut self, plane: &mut DataPlane, stage: &mut WriteBatch) {
        let now = plane.node.clock.wall();
        for one in std::mem::take(&mut self.unread) {
            // The request was validated on arrival.
            let _ = self.compare(plane, (&one.body, one.consulting), stage, now);
        }
    }

    /// Answers each digest in the body of a read frame, or defers it until its key is loaded. `consulting` means that
    /// the coordinator reads before a write, and wants this node's promised epochs.
    pub(super) fn compare(
        &mut self,
        plane: &mut DataPlane,
        (body, consulting): (&[u8], bool),
        stage: &mut WriteBatch,
        now: WallMs,
    ) -> Result<(), Malformed> {
        let node = Arc::clone(&plane.node);
        // Read the promises before the records. Then any write from a non-seat that this answer misses gets a notice.
        let seats = Arc::clone(&node.view.load().seats);
        let (mut promises, deferred_before) = (Vec::new(), self.unread.len());
        let mut reader = Reader::new(body);
        let (first, count) = (reader.varint()?, reader.varint()?);
        let partitions = node.keyspace.partition_count();
        let (mut answers, mut unheard, mut floors) = (Vec::new(), Vec::new(), Vec::new());
        let (mut blocked, mut changes) = (Vec::new(), Vec::new());
        for number in first..first.saturating_add(count) {
            if count > 1 && (number - first).is_multiple_of(TOGETHER as u64) {
                let mut ahead = Reader::new(reader.rest());
                let next = std::iter::from_fn(|| codec::take_read(&mut ahead, partitions).ok());
                let keys = next.map(|item| (item.database, item.place));
                node.keyspace.glance(keys);
            }
            let item = codec::take_read(&mut reader, partitions)?;
            if votes::is_request(&item) {
                // The promises are in the order of the answers.
                let deferred = self.unread.len() - deferred_before;
                promises.resize((number - first) as usize - deferred, Epoch::NONE);
                promises.push(votes::answer(plane, &item, stage, now).unwrap_or(Epoch::NONE));
                codec::put_digest_reply(&mut answers, number, DigestReply::Equal);
                continue;
            }
            let lacks = node.wholeness.lacks(item.place.partition);
            let promised = seats.promised(item.place.partition);
            let mut locked = Locked::new(&node.keyspace, item.database, now, stage);
            if consulting {
                // Without a real answer, the coordinator would decide its write on a copy that may be stale.
                locked.lock_at(item.place.partition);
            } else if locked.lock_unless_stuck(item.place.partition).is_err() {
                // A long script holds the key. The read waits for it at the seat, or does without this owner.
                if holds_locks(plane, item.place.partition) {
                    blocked.push(number);
                } else {
                    unheard.push(number);
                }
                codec::put_digest_reply(&mut answers, number, DigestReply::Equal);
                continue;
            }
            if !consulting && is_locked(plane, &locked, &item) {
                blocked.push(number);
                codec::put_digest_reply(&mut answers, number, DigestReply::Equal);
                continue;
            }
            locked.note_remote_read(item.place, item.key);
            let digest = locked.digest_at(item.place, item.key, &plane.actors);
            let of_key = (item.place, item.key);
            // For a large collection, the header is enough.
            if digest == Some(0)
                && node.may_be_cold()
                && locked.lacks_cells_at(of_key, [].into_iter())
            {
                self.unread.push(unread(number, &item, consulting));
                continue;
            }
            // Only a key without a digest can be unreadable.
            let is_unreadable = digest.is_none() && locked.is_unreadable(item.place, item.key);
            if consulting {
                // A replica that lacks data is not authoritative, whatever it has promised.
                let vouches = !lacks && !is_unreadable;
                promises.push(if vouches { promised } else { Epoch::NONE });
            }
            if is_unreadable {
                // Together with the floor, "not found" would mean that the coordinator's version was deleted.
                unheard.push(number);
                codec::put_digest_reply(&mut answers, number, DigestReply::Equal);
                continue;
            }
            if digest == Some(0) && !plane.view.route(item.place.partition).kept() {
                drop(locked);
                compare_with_hints(plane, &item).put(number, &mut answers, &mut unheard);
                continue;
            }
            if lacks && digest == Some(0) {
                unheard.push(number);
            }
            if digest == Some(item.digest) {
                codec::put_digest_reply(&mut answers, number, DigestReply::Equal);
                continue;
            }
            let (said, record, floor) = copy_of(&locked, &item);
            if !lacks && floor.is_long() && plane.view.supports(Capability::Retirement) {
                self.floors
                    .put(&mut changes, (number, item.place.partition), floor);
            } else if !lacks && !floor.is_empty() {
                floors.push((number, floor));
            }
            codec::put_digest_reply(&mut answers, number, said);
            codec::put_bytes(&mut answers, &entry_of(&item, &record));
        }
        if answers.is_empty() {
            return Ok(());
        }
        let field = epochs::put_promises(&promises);
        let missing = epochs::put_hidden(&unheard);
        let known = put_floors(&floors);
        let locks = epochs::put_hidden(&blocked);
        let extensions = [
            (!promises.is_empty()).then_some((epochs::PROMISES, &field[..])),
            (!unheard.is_empty()).then_some((epochs::UNHEARD, &missing[..])),
            (!floors.is_empty()).then_some((FLOORS, &known[..])),
            (!blocked.is_empty()).then_some((epochs::LOCKED, &locks[..])),
            (!changes.is_empty()).then_some((FLOOR_CHANGES, &changes[..])),
        ];
        self.send_answers(plane, &extensions, &answers);
        Ok(())
    }

    fn send_answers(
        &mut self,
        plane: &mut DataPlane,
        extensions: &[Option<(u64, &[u8])>],
        answers: &[u8],
    ) {
        let header = plane.header();
        self.announce(plane, &header);
        let extensions: SmallVec<[(u64, &[u8]); 5]> =
            extensions.iter().flatten().copied().collect();
        put_extended(
            &header,
            FrameKind::READ_ANSWER,
            &extensions,
            &mut self.out,
            |out| out.extend_from_slice(answers),
        );
    }

    /// Sends the actors that the peer has not been sent yet, because the records may refer to them.
    fn announce(&mut self, plane: &mut DataPlane, header: &Header) {
        plane.refresh_actors();
        let new = plane.actors.get(self.announced..).unwrap_or_default();
        if new.is_empty() {
            return;
        }
        let first = self.announced;
        put_frame(header, FrameKind::ACTORS, &mut self.out, |out| {
            codec::put_actors(out, first, new);
        });
        self.announced = plane.actors.len();
    }
}
