//! The read quorum of a whole pipeline, with one request for each peer.
//!
//! A read notes the hash of its key's Merkle leaf under the partition lock. If a second owner has the same hash, it has
//! the same versions of every key in that leaf. So that owner looks up no key, and reads nothing from its disk.
//!
//! A batch can only confirm. Any other key falls back to [`Read`], which compares digests, repairs and hedges.
//!
//! This fast path applies to pipelined, multi-key or cold reads with R = 2 on an owner (`route/read_batch.rs`). A key
//! whose leaf is not confirmed is *doubted*. `replication/tests/read_batches.rs` checks that a batch shows the same
//! writes and makes the same repairs as reads key by key.
//!
//! The life of a batch:
//!
//! 1. Each read writes its reply, and calls `add_key` and `end_command`.
//! 2. `send` queues the requests. An answer is a bitmap, with a bit set for each confirmed key.
//! 3. `advance` takes the answers. All keys of a late or lost request are doubted.
//! 4. `finish` gives each command that may have to run again a `Read` of its own. The other replies are final.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::counter::{Hedging, ReadRequest};
use super::hedge::is_worth_waiting;
use super::read::{Read, ReadQuorum, SEAT_HEDGE_DELAY_US};
use crate::engine::Place;
use crate::engine::replication::routing_table::NodeIndex;
use crate::replication::codec::leaves::{LEAVES_MAX, Leaf, request};
use crate::replication::codec::{Purpose, ReadItem};
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::Status;
use crate::replication::pipeline::{Item, SavedSession, Span, Waits};
use crate::session::Quorum;
use crate::types::threshold::Threshold;
use crate::types::{Database, PartitionId, Reads, Token, Writes};

/// The only quorum that a batch serves: this node and one other owner.
pub(in crate::replication) const BATCH_QUORUM: ReadQuorum = ReadQuorum {
    r: 2,
    // A key that is not confirmed has a second owner. If that fails, the retry has the key's own quorum.
    reads: Some(Reads::Strict),
};

/// Stands for the digest of a copy that may have changed since it was read. It equals no replica's digest.
const UNKNOWN_DIGEST: u64 = u64::MAX;

/// The bitmap of a request without a usable answer.
const NONE_CONFIRMED: u64 = 0;

/// A command whose reply waits for the batch.
#[derive(Debug)]
struct Command {
    /// Where its request and its reply are in the connection's buffers.
    span: Span,
    /// The session's quorum, for a second run.
    quorum: Option<Quorum>,
    /// The index after that of its last key.
    keys_end: usize,
}

#[derive(Debug)]
struct Key {
    leaf: Leaf,
    /// The owner that confirms it.
    to: NodeIndex,
    /// The offset in `ReadBatch::names` after its name.
    name_end: usize,
}

/// An owner that confirms some of the keys.
#[derive(Clone, Copy, Debug)]
struct Peer {
    to: NodeIndex,
    /// It is the seat of one of them, so a read waits longer for it.
    is_seat: bool,
}

/// An open request. It covers the first `count` keys of its peer from index `first` on.
#[derive(Clone, Copy, Debug)]
struct Request {
    peer: Peer,
    number: u64,
    first: usize,
    count: usize,
}

/// The reads of one pipeline that are confirmed together.
#[derive(Debug, Default)]
pub struct ReadBatch {
    commands: Vec<Command>,
    /// The keys of all commands, in order. `names` has their names back to back.
    keys: Vec<Key>,
    names: Vec<u8>,
    /// The number of keys that are in a request.
    sent: usize,
    /// The peers of the other keys.
    peers: SmallVec<Peer, 4>,
    open: SmallVec<Request, 4>,
    /// No request to a seat is late before this time.
    seats_hedging: Hedging,
    /// The keys that must be compared one by one. Later reads of a key follow the first, to show no older state.
    doubted: BTreeSet<Token>,
}

impl ReadBatch {
    /// The number of commands.
    pub(in crate::replication) fn len(&self) -> usize {
        self.commands.len()
    }

    /// A peer that gets a request anyway, and passes the test.
    #[inline]
    pub(in crate::replication) fn find_peer(
        &self,
        test: impl Fn(NodeIndex) -> bool,
    ) -> Option<NodeIndex> {
        self.peers.iter().map(|it| it.to).find(|to| test(*to))
    }

    /// Adds a key of the current command. [`Self::end_command`] or [`Self::drop_command`] must follow.
    #[inline]
    pub(in crate::replication) fn add_key(
        &mut self,
        leaf: Leaf,
        name: &[u8],
        to: NodeIndex,
        is_seat: bool,
    ) {
        match self.peers.iter_mut().find(|it| it.to == to) {
            Some(peer) => peer.is_seat |= is_seat,
            None => self.peers.push(Peer { to, is_seat }),
        }
        self.names.extend_from_slice(name);
        let name_end = self.names.len();
        self.keys.push(Key { leaf, to, name_end });
    }

    /// Makes the current command wait for its keys.
    #[inline]
    pub(in crate::replication) fn end_command(&mut self, quorum: Option<Quorum>) {
        self.commands.push(Command {
            span: Span::default(),
            quorum,
            keys_end: self.keys.len(),
        });
    }

    /// Removes the keys of the current command.
    pub(in crate::replication) fn drop_command(&mut self) {
        let keys = self.commands.last().map_or(0, |it| it.keys_end);
        self.keys.truncate(keys);
        let bytes = self.keys.last().map_or(0, |it| it.name_end);
        self.names.truncate(bytes);
    }

    /// Gives the last command its place in the output and the input.
    #[inline]
    pub(in crate::replication) fn place_last(&mut self, span: Span) {
        if let Some(command) = self.commands.last_mut() {
            command.span = span;
        }
    }

    /// Queues the requests for the keys that were added since the last call.
    pub(in crate::replication) fn send(&mut self, plane: &mut DataPlane) {
        let mut leaves = std::mem::take(&mut plane.read_batches.encoded);
        for peer in std::mem::take(&mut self.peers) {
            let unsent = self.keys.iter().enumerate().skip(self.sent);
            let mut keys = unsent.filter(|(_, key)| key.to == peer.to).peekable();
            while let Some(&(first, _)) = keys.peek() {
                leaves.clear();
                let mut count = 0;
                while !Threshold::ComparedLeaves.is_reached(count, LEAVES_MAX)
                    && let Some((_, key)) = keys.next()
                {
                    key.leaf.encode(&mut leaves);
                    count += 1;
                }
                let number = plane.links.get_mut(peer.to).compare(&request(&leaves));
                self.open.push(Request {
                    peer,
                    number,
                    first,
                    count,
                });
            }
        }
        plane.read_batches.encoded = leaves;
        self.sent = self.keys.len();
        self.seats_hedging.from_us = plane.batch_us + SEAT_HEDGE_DELAY_US;
    }

    /// The open requests.
    pub(in crate::replication) fn open(&self) -> impl Iterator<Item = ReadRequest> {
        self.open.iter().map(|it| (it.peer.to, it.number))
    }

    /// The open requests, each of which hedges by itself.
    pub(in crate::replication) fn hedged(&self) -> impl Iterator<Item = (ReadRequest, Hedging)> {
        self.open()
            .zip(self.open.iter().map(|it| self.hedging(it.peer)))
    }

    fn hedging(&self, peer: Peer) -> Hedging {
        if peer.is_seat {
            self.seats_hedging
        } else {
            Hedging::AT_ONCE
        }
    }

    /// Processes the answers so far, and returns whether no request is left.
    pub(in crate::replication) fn advance(
        &mut self,
        plane: &mut DataPlane,
        timed_out: bool,
    ) -> bool {
        debug_assert_eq!(self.sent, self.keys.len());
        for request in std::mem::take(&mut self.open) {
            let (to, number) = (request.peer.to, request.number);
            // `fall_back` asks a late peer last.
            let waits = is_worth_waiting(
                plane,
                (to, number),
                self.hedging(request.peer),
                request.count,
            );
            match plane
                .links
                .take_read_answer(to, number, timed_out || !waits)
            {
                Status::Waiting => self.open.push(request),
                Status::Answered(answer) => {
                    // The answer to a batch has its bitmap in the place of a digest.
                    let doubted = self.doubt(request, answer.digest.unwrap_or(NONE_CONFIRMED));
                    let (confirmed, now_us) = (request.count - doubted, plane.batch_us);
                    plane.read_batches.breaker.count(confirmed, doubted, now_us);
                }
                Status::Lost | Status::Unsent => {
                    self.doubt(request, NONE_CONFIRMED);
                }
            }
        }
        self.open.is_empty()
    }

    /// Notes the keys of a request that have no bit in `confirmed`, and returns their number.
    fn doubt(&mut self, request: Request, confirmed: u64) -> usize {
        if confirmed.trailing_ones() as usize >= request.count {
            return 0;
        }
        let keys = self.keys.iter().skip(request.first);
        let keys = keys.filter(|key| key.to == request.peer.to);
        let mut count = 0;
        for (bit, key) in keys.take(request.count).enumerate() {
            if confirmed >> bit & 1 == 0 {
                self.doubted.insert(key.leaf.place.token);
                count += 1;
            }
        }
        count
    }

    /// Ends a batch without open requests. Adds an item to `items` for each command that may yet run again.
    pub(in crate::replication) fn finish(
        self: Box<Self>,
        plane: &mut DataPlane,
        items: &mut Vec<Item>,
    ) {
        debug_assert!(self.open.is_empty());
        // Even if all keys are confirmed, a read outside the batch may run again, and take later reads along.
        let is_read = |item: &Item| matches!(item.waits, Waits::Read(_) | Waits::Votes(_));
        if !self.doubted.is_empty() || items.iter().any(is_read) {
            self.fall_back(plane, items);
        }
        plane.read_batches.recycle(self);
    }

    /// Gives each command that may run again a [`Read`] of its own, which compares the digests of its doubted keys.
    ///
    /// A pipeline must not show an older state after a newer one. So if a read runs again, the later reads of its
    /// partition do too. Those get a `Read` that asks no replica (`add_confirmed`). On entry, `items` has the waits of
    /// the commands outside the batch.
    #[cold]
    fn fall_back(&self, plane: &mut DataPlane, items: &mut Vec<Item>) {
        let (unbatched, mut keys_from, mut name_from) = (items.len(), 0, 0);
        // A read with an unknown digest runs again. Later reads of its key must too, or they could show an older state.
        let mut unknown = BTreeSet::new();
        // The partitions in which a read may run again.
        let mut unsettled = partitions_read_by(items);
        let (may_postpone, counts_own) = (true, true);
        for command in &self.commands {
            // The loop over the keys sets the command's database.
            let (mut read, mut database) = (Read::new(Writes::Global, may_postpone), Database(0));
            let keys = self.keys.iter().take(command.keys_end).skip(keys_from);
            let places = keys.clone().map(|key| key.leaf.place);
            let may_rerun =
                |it: Place| self.doubted.contains(&it.token) || unsettled.contains(&it.partition);
            if places.clone().any(may_rerun) {
                // A second run reads all keys again, also those that are confirmed.
                unsettled.extend(places.map(|it| it.partition));
            }
            for key in keys {
                let Leaf { place, .. } = key.leaf;
                let name = self.names.get(name_from..key.name_end);
                let name = name.expect("the ends ascend");
                (name_from, database) = (key.name_end, key.leaf.database);
                let item = |digest| ReadItem {
                    purpose: Purpose::Compare,
                    place,
                    database,
                    key: name,
                    digest,
                };
                if self.doubted.contains(&place.token) {
                    let digest = digest_as_read(plane, &key.leaf, name);
                    let digest = digest.filter(|_| !unknown.contains(&place.token));
                    if digest.is_none() {
                        unknown.insert(place.token);
                    }
                    let item = item(digest.unwrap_or(UNKNOWN_DIGEST));
                    read.add(plane, &item, BATCH_QUORUM, counts_own);
                } else if unsettled.contains(&place.partition) {
                    // No replica is asked, so the digest is unused.
                    read.add_confirmed(&item(UNKNOWN_DIGEST));
                }
            }
            keys_from = command.keys_end;
            if !read.is_needless() {
                items.push(Item {
                    span: command.span,
                    asked: SavedSession {
                        database,
                        once: command.quorum,
                        ..SavedSession::default()
                    },
                    waits: Waits::Read(read),
                });
            }
        }
        // A read outside the batch may have asked about a doubted key too. Its answer would predate those requested
        // above, and could confirm an older state after a newer one. So it asks again.
        for item in items.iter_mut().take(unbatched) {
            if let Waits::Read(read) = &mut item.waits {
                read.ask_again(plane, |place: Place| self.doubted.contains(&place.token));
            }
        }
        items.sort_by_key(|item| item.span);
        plane.wants_group = true;
    }

    /// Drops the open requests.
    pub(in crate::replication) fn forget(&self, plane: &mut DataPlane) {
        for (to, number) in self.open() {
            plane.links.get_mut(to).reads.forget(number);
        }
    }
}

/// The partitions of the reads among these items.
fn partitions_read_by(items: &[Item]) -> BTreeSet<PartitionId> {
    let mut partitions = BTreeSet::new();
    for item in items {
        match &item.waits {
            Waits::Read(read) => partitions.extend(read.partitions()),
            Waits::Votes(votes) => partitions.extend([votes.partition]),
            _ => {}
        }
    }
    partitions
}

/// The digest of the copy that a read has shown, if this node still has that copy.
fn digest_as_read(plane: &DataPlane, leaf: &Leaf, name: &[u8]) -> Option<u64> {
    let keyspace = &plane.node.keyspace;
    keyspace.digest_in_leaf(leaf.database, leaf.place, name, leaf.hash, &plane.actors)
}

/// What the batches of one worker share.
#[derive(Debug, Default)]
pub struct ReadBatches {
    #[allow(clippy::vec_box, reason = "the allocations are what is reused")]
    spare: Vec<Box<ReadBatch>>,
    /// The buffer in which a request is encoded.
    encoded: Vec<u8>,
    pub(in crate::replication) breaker: Breaker,
}

impl ReadBatches {
    /// An empty batch.
    pub(in crate::replication) fn take(&mut self) -> Box<ReadBatch> {
        self.spare.pop().unwrap_or_default()
    }

    pub(in crate::replication) fn recycle(&mut self, mut batch: Box<ReadBatch>) {
        /// With the next two, at most 3 MiB for each worker.
        const SPARE_MAX: usize = 48;
        const KEYS_MAX: usize = 256;
        const NAME_BYTES_MAX: usize = 16 << 10;
        let is_small =
            batch.keys.capacity() <= KEYS_MAX && batch.names.capacity() <= NAME_BYTES_MAX;
        if is_small && self.spare.len() < SPARE_MAX {
            batch.commands.clear();
            batch.keys.clear();
            batch.names.clear();
            batch.peers.clear();
            batch.doubted.clear();
            batch.sent = 0;
            self.spare.push(batch);
        }
    }
}

/// Suspends batching while many leaves differ, because each fallback costs its pipeline a round trip. The causes are
/// hot keys that are being written, and tombstones that only one owner has collected so far.
#[derive(Debug, Default)]
pub struct Breaker {
    /// Rises with each doubted key, and falls by one with each confirmed key.
    debt: usize,
    open_until_us: u64,
}

impl Breaker {
    /// Batching pays while fewer than one key in this many is doubted.
    const DOUBT_COST: usize = 32;
    /// A burst of 64 doubted keys is tolerated.
    const DEBT_MAX: usize = 64 * Self::DOUBT_COST;
    /// Long enough that the trial after it is a small share of a busy worker's reads.
    const OPEN_US: u64 = 100_000;

    fn count(&mut self, confirmed: usize, doubted: usize, now_us: u64) {
        self.debt = (self.debt + doubted * Self::DOUBT_COST).saturating_sub(confirmed);
        if self.debt > Self::DEBT_MAX {
            (self.debt, self.open_until_us) = (0, now_us + Self::OPEN_US);
        }
    }

    /// Whether reads must go key by key.
    pub(in crate::replication) fn is_open(&self, now_us: u64) -> bool {
        now_us < self.open_until_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_share_of_doubted_keys_suspends_batching() {
        let mut breaker = Breaker::default();
        (0..10_000).for_each(|_| breaker.count(63, 1, 5));
        assert!(!breaker.is_open(5));
        (0..200).for_each(|_| breaker.count(15, 1, 5));
        assert!(breaker.is_open(5));
        assert!(!breaker.is_open(5 + Breaker::OPEN_US));
    }
}
