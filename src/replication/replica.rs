//! `Served`: the replica's side of a peer link.
//!
//! It merges the peer's operations, compares its digests and decodes its commands. A driver writes the answers from
//! [`Served::out`]. Operations are acknowledged only after their group is committed.
//!
//! An *operation* is one entry of the peer's commit log, numbered per link. The driver (`server/peers/requests.rs`)
//! passes each frame to [`Served::received`], commits the worker's write batch, and calls [`Served::committed`]. One
//! acknowledgement covers all operations up to a number, and lists those that must not count towards W.
//!
//! Those are the *refused* operations, which this node has not stored, and the *shadowed* ones, which a sibling with a
//! later timestamp hides. An acknowledgement also has a *notice* for each partition that the peer has written without
//! being its seat (`seat_check.rs`). Operation numbers advance in this order: `taken`, `merged()`, `acknowledged`.
//!
//! - An *atomic batch*, or *unit*, is the operations of one command in one partition. They are merged together.
//! - A *stamp* is the epoch, the claim to the seat, under which the peer has written. It is no timestamp.
//! - The flag `PASSED_ON` marks existing data: a repair, a delivered hint or a missed key. No client waits for it.
//! - A layout is *retired* once other nodes rely on a later one.

mod answers;
mod atomic_batch;
mod cold_queue;
mod hints;
mod merge;
mod prefetch;
mod reads;
mod receipts;
mod refusal;
mod seat_check;

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use self::cold_queue::{Cold, Occupied};
use self::merge::Operation;
use self::reads::DeferredRead;
use super::codec::Malformed;
use super::codec::epochs::{self, Epochs};
use super::codec::forwarded::{ForwardedRequest, take_commands};
use super::codec::operations::{Acknowledged, learn_actors, put_ack, put_flagged_ack};
use super::codec::pairing::OFFER;
use super::data_plane::DataPlane;
use super::early_replies::EarlyAnswers;
use crate::engine::keyspace::collection::removed_counters::saved as removals;
use crate::engine::replication::outbox::PASSED_ON;
use crate::engine::storage::Searches;
use crate::engine::storage::wal::payload::key_entry;
use crate::engine::{TOGETHER, WriteBatch};
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::peer::{FrameKind, Parsed};
use crate::store::log::{Body, Entries, EntryKind, EntryRef};
use crate::types::{ActorIndex, NodeId, WallMs};
use crate::version::wire::Reader;
use atomic_batch::skip_atomic_batch;
use prefetch::prefetch;
use seat_check::Observed;

/// How long an acknowledgement may wait for other output of its connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AckHold {
    #[default]
    None,
    UntilFsync,
    UntilHurried,
}

/// The replica's side of one peer link.
#[derive(Debug, Default)]
pub struct Served {
    /// Bytes for the driver to write.
    pub out: Vec<u8>,
    /// The node at the other end. If this is `None`, the peer is treated as holding no seat.
    peer: Option<NodeId>,

    // What the two nodes have sent each other on this connection, and do not send again.
    /// Maps the peer's actor indexes to this node's.
    actors: Vec<ActorIndex>,
    /// How many of this node's actors have been sent to the peer.
    announced: usize,
    /// The long floors that the peer has been sent. Later answers carry only their changes.
    floors: super::codec::watermarks::SentFloors,
    /// The flush markers that the peer has been sent.
    markers: Arc<Vec<crate::version::Floor>>,

    // What is arriving.
    /// The stamps of the current frame, by partition. The peer omits an epoch that this node has accepted.
    frame_epochs: Epochs,
    /// The current frame was routed by a retired layout.
    has_retired_layout: bool,
    /// The replies of the forwarded writes in the current group, which are kept in case the peer fails.
    receipts: receipts::Collector,
    /// The replies to this node's own forwarded writes, which wait for its commit.
    early: EarlyAnswers,

    // The next acknowledgement.
    /// The number of the last operation received, committed or not.
    taken: u64,
    /// The number of the last operation acknowledged. It never passes one that still waits for its key.
    acknowledged: u64,
    /// Refused since the last acknowledgement.
    refused: Vec<u64>,
    /// Merged since the last acknowledgement, but shadowed by a sibling (F6 in `docs/internals/records.md`).
    shadowed: Vec<u64>,
    /// Merged writes whose seat epochs are not checked yet.
    observed: Observed,
    /// The peer waits for this node's fsync.
    wants_disk: bool,
    /// The peer has asked for an fsync on this connection, as every strong write does. From then on, acknowledgements
    /// carry the `majority_flags`.
    has_wanted_disk: bool,
    /// The last operation whose acknowledgement must leave at its commit, and not wait for an fsync.
    last_urgent: u64,
    /// The last operation whose acknowledgement must not wait until the peer hurries this node.
    last_awaited: u64,
    /// How long the last acknowledgement may wait.
    pub ack_hold: AckHold,
    /// The peer has asked for the acknowledgements that are held. The driver takes the flag.
    pub is_hurried: bool,
    /// An operation has changed nothing, so its log entry may still be in another worker's write batch. The driver
    /// takes the flag. With `always` or strong keys, it then persists all workers' batches before it reports an fsync.
    pub has_duplicate: bool,

    // What waits for keys from the disk.
    /// Operations that wait for keys to load. Later operations are not acknowledged before them.
    cold: VecDeque<Cold>,
    /// Their keys and partitions, which decide whether a later operation must queue behind them.
    occupied: Occupied,
    /// How far the waiting operations have been searched for cold keys.
    searches: Searches,
    /// Reads that wait for keys to load.
    deferred_reads: Vec<DeferredRead>,
}

impl Served {
    /// Creates the state for a connection from `peer`.
    pub fn of(peer: NodeId) -> Self {
        Self {
            peer: Some(peer),
            ..Self::default()
        }
    }

    /// Handles one frame. Commands go to `requests`: the driver runs them, in order.
    pub fn received(
        &mut self,
        plane: &mut DataPlane,
        frame: &Parsed<'_>,
        write_batch: &mut WriteBatch,
        requests: &mut Vec<ForwardedRequest>,
    ) -> Result<(), Malformed> {
        let node = Arc::clone(&plane.node);
        // Reject a peer whose hybrid clock is too far ahead.
        if !node.observe(frame.header.hlc) {
            return Err(Malformed);
        }
        let now = node.clock.wall();
        self.has_retired_layout = frame.header.layout < plane.routing.least;
        match frame.header.kind {
            FrameKind::ACTORS => learn_actors(&node, &mut self.actors, frame.body)?,
            FrameKind::RECEIPTS => self.receipts.begin(frame)?,
            FrameKind::REMOVALS => {
                let mut entries = Reader::new(frame.body);
                while !entries.is_empty() {
                    removals::learn(&node.keyspace, write_batch, now, entries.prefixed()?)
                        .map_err(|_| Malformed)?;
                }
            }
            FrameKind::APPLY => {
                let stamps = frame.extensions.get(epochs::STAMPS);
                self.frame_epochs = stamps.map_or(Ok(Epochs::new()), epochs::take_epochs)?;
                self.wants_disk |= frame.extensions.get(epochs::DISK).is_some();
                self.has_wanted_disk |= self.wants_disk;
                self.apply(&node, frame.body, write_batch, now)?;
                if frame.extensions.get(epochs::UNAWAITED).is_none() {
                    self.last_awaited = self.taken;
                    if frame.extensions.get(epochs::ONLY_FSYNC).is_none() {
                        self.last_urgent = self.taken;
                    }
                }
            }
            FrameKind::HURRY => (self.last_urgent, self.is_hurried) = (self.taken, true),
            FrameKind::EARLY_ANSWER => {
                if let Some(seat) = self.peer.and_then(|it| plane.routing.index_of(it)) {
                    self.early.receive(plane, seat, frame)?;
                }
            }
            // Under a retired layout, the reader could mistake this node's "not found" for an owner's. Without an
            // answer it asks other nodes, and learns the new layout meanwhile.
            FrameKind::READ if self.has_retired_layout => {}
            FrameKind::READ => {
                plane.pairing.note_read(plane.batch_us);
                if plane.has_strong {
                    node.transactions.note_replica_use(plane.batch_us / 1_000);
                }
                self.read(plane, frame, write_batch, now)?;
            }
            FrameKind::COMMAND => take_commands(frame, node.mono_us(), requests)?,
            _ => {}
        }
        Ok(())
    }

    /// Reads the numbers of a frame's operations.
    #[inline]
    fn take_numbers(&mut self, body: &mut Reader<'_>) -> Result<Range<u64>, Malformed> {
        let (first, count) = (body.varint()?, body.varint()?);
        if first == 0 || count == 0 {
            return Err(Malformed); // operations are counted from 1
        }
        let end = first.checked_add(count).ok_or(Malformed)?;
        if self.taken == 0 {
            // Numbering continues across connections. This one acknowledges only the operations that it received.
            self.acknowledged = first - 1;
            self.early.spoil(first - 1);
        }
        Ok(first..end)
    }

    /// Handles the body of a frame of operations.
    fn apply(
        &mut self,
        node: &Node,
        body: &[u8],
        write_batch: &mut WriteBatch,
        now: WallMs,
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body);
        let Range { start: first, end } = self.take_numbers(&mut reader)?;
        let entries = reader.rest();
        let (mut number, mut prefetched) = (first, first);
        let mut left = Entries::new(entries);
        loop {
            // Warm the CPU cache for the next `TOGETHER` keys.
            if end - first > 1 && number >= prefetched {
                prefetch(node, left.clone());
                prefetched = number + TOGETHER as u64;
            }
            let before = entries.len() - left.left();
            let Some(entry) = left.next() else { break };
            let entry = entry.map_err(|_| Malformed)?;
            let followers = skip_atomic_batch(&entry, &mut left);
            let after = entries.len() - left.left();
            let bytes = entries.get(before..after).expect("`left` only shrinks");
            let numbers = number..=number + followers;
            self.handle_entry(node, &entry, bytes, numbers, write_batch, now)?;
            number += 1 + followers;
        }
        // The frame must hold exactly as many operations as it has announced.
        if number != end {
            return Err(Malformed);
        }
        self.taken = self.taken.max(number - 1);
        self.receipts.store_if_complete(self.taken);
        Ok(())
    }

    /// Handles one operation or atomic batch: merges it, stores it as a hint, or queues it until its key is loaded.
    /// `entry` is its first operation. `bytes` and `numbers` cover all of them.
    fn handle_entry(
        &mut self,
        node: &Node,
        entry: &EntryRef<'_>,
        bytes: &[u8],
        numbers: RangeInclusive<u64>,
        write_batch: &mut WriteBatch,
        now: WallMs,
    ) -> Result<(), Malformed> {
        if self.has_retired_layout && entry.flags & PASSED_ON == 0 {
            // The current owners would miss this write (counterexample F11). The sender learns the layout by gossip.
            self.refused.extend(numbers);
            return Ok(());
        }
        if let Some((named, payload)) = key_entry(entry) {
            if named.partition.0 >= node.keyspace.partition_count() {
                return Err(Malformed);
            }
            let mut stamps = self.frame_epochs.iter();
            let stamp = stamps.find(|(at, _)| *at == named.partition);
            let first = Operation {
                number: *numbers.start(),
                flags: entry.flags,
                stamp: stamp.map(|(_, epoch)| *epoch),
                named,
                payload,
            };
            let is_atomic_batch = numbers.start() != numbers.end();
            // The receipts keep the keys of their writes, so that this node can spread those if the peer fails.
            if self.receipts.is_open() && entry.flags & PASSED_ON == 0 {
                let group = &mut self.receipts.group;
                group.add_key(named.database, named.key);
                if is_atomic_batch {
                    // The first key was added above. Only the keys matter here, not the numbers or the stamp.
                    for one in Operation::all(bytes, 0, None).skip(1) {
                        group.add_key(one.named.database, one.named.key);
                    }
                }
            }
            self.merge_or_queue(node, first, is_atomic_batch, bytes, write_batch, now);
            return Ok(());
        }
        match entry.body {
            Body::Opaque(bytes) if entry.kind == EntryKind::HINT => {
                if !self.keep_hint(node, bytes, write_batch)? {
                    self.refused.extend(numbers);
                }
                Ok(())
            }
            _ => Err(Malformed),
        }
    }

    /// The number up to which all received operations are merged.
    pub fn merged(&self) -> u64 {
        let waiting = self.cold.front();
        waiting.map_or(self.taken, |cold| cold.number - 1)
    }

    /// Whether an operation or a read waits for a key from the disk.
    pub fn is_loading(&self) -> bool {
        !self.cold.is_empty() || !self.deferred_reads.is_empty()
    }

    /// Is an acknowledgement due?
    pub fn owes(&self, merged: u64) -> bool {
        merged > self.acknowledged
    }

    /// Whether no reply waits for the unacknowledged operations: neither at the peer, nor here for a command that this
    /// worker has forwarded to it.
    pub fn is_unawaited(&self, plane: &DataPlane) -> bool {
        let seat = self.peer.and_then(|it| plane.routing.index_of(it));
        let link = seat.and_then(|it| plane.links.get(it));
        self.last_awaited.max(self.last_urgent) <= self.acknowledged
            && !(self.wants_disk || self.is_loading())
            && link.is_none_or(|it| it.commands.waiting_bytes() == 0)
    }

    /// Returns the peer's request for an fsync acknowledgement. The request stays while operations wait for their keys,
    /// because this acknowledgement does not cover them.
    pub fn take_wants_disk(&mut self) -> bool {
        let wants_disk = self.wants_disk;
        self.wants_disk &= !self.cold.is_empty();
        wants_disk
    }

    /// Refuses all unacknowledged operations up to `merged`, because they will never reach the commit log or must not
    /// count.
    pub fn refuse_through(&mut self, merged: u64) {
        self.refused.retain(|number| *number > merged);
        self.refused.extend(self.acknowledged + 1..=merged);
        self.shadowed.retain(|number| *number > merged);
    }

    /// Acknowledges the committed operations up to `number`, once. Adds notices for partitions whose seat the peer does
    /// not hold. The operations up to `synced` are fsynced too.
    pub fn committed(&mut self, plane: &DataPlane, number: u64, synced: u64) {
        if number <= self.acknowledged {
            return;
        }
        let hold = if self.last_urgent > self.acknowledged {
            AckHold::None
        } else if self.last_awaited > self.acknowledged {
            AckHold::UntilFsync
        } else {
            AckHold::UntilHurried
        };
        // The flags are read before the notices. A node that has lost data abstains until it has relearned its
        // promises. In the other order, that could end in between, and the peer would count a vote that lacks its
        // notice.
        let has_flags = self.has_wanted_disk || plane.routing.seats.is_empty();
        let flags = has_flags.then(|| majority_flags(&plane.node));
        let peer = self.peer.unwrap_or(NodeId(0));
        let notices = self.observed.notices(&plane.node, peer);
        if std::mem::take(&mut self.observed.has_bypassed) {
            // The notices cover all merged operations, also those that a later acknowledgement will count.
            self.refuse_through(self.taken);
        }
        self.acknowledged = number;
        let ack = Acknowledged {
            committed: number,
            synced,
            refused: std::mem::take(&mut self.refused),
            shadowed: std::mem::take(&mut self.shadowed),
            notices,
            interrupted: std::mem::take(&mut self.observed.interrupted),
            served: std::mem::take(&mut self.observed.served),
        };
        self.ack_hold = hold;
        if ack.has_objection() {
            self.ack_hold = AckHold::None;
            // The objection may concern any operation that has arrived.
            self.early.spoil(self.taken);
        }
        self.acknowledge_receipts(&ack, &plane.node.routing().seats);
        let flags = flags.unwrap_or_default().into_iter().flatten();
        let uptime = uptime_for_lease(&plane.node, &ack);
        let offer = plane.offer_to(peer).encode();
        let fields = flags
            .map(|tag| (tag, [].as_slice()))
            .chain(uptime.as_ref().map(|it| (epochs::UPTIME, it.as_slice())))
            .chain([(OFFER, offer.as_slice())]);
        put_flagged_ack(&plane.header(), &mut self.out, &ack, fields);
    }

    /// Answers the writes of this worker's clients that its committed copies complete.
    #[inline]
    pub fn answer_early(&mut self, plane: &mut DataPlane) {
        self.early.deliver(plane, self.acknowledged);
    }
}

/// The flags that tell the writer of a strong key that this node does not count towards a majority, or cannot fsync.
fn majority_flags(node: &Node) -> [Option<u64>; 2] {
    let abstains = !node.rebuild_state.may_vote() || node.routing().seats.is_empty();
    [
        abstains.then_some(epochs::ABSTAINS),
        (!node.engine().is_logged()).then_some(epochs::DISKLESS),
    ]
}

/// This node's clock, if the writer should check its client lease against it (`lease.rs`). A notice or a shadowed write
/// may mean that the writer was paused, and would now restamp or commit a request that is long over.
fn uptime_for_lease(node: &Node, ack: &Acknowledged) -> Option<[u8; 8]> {
    let is_superseded = !ack.notices.is_empty() || !ack.shadowed.is_empty();
    (is_superseded && ClientLease(node).closes()).then(|| node.mono_us().to_le_bytes())
}

/// Acknowledges, after [`Served::committed`], that the operations up to `number` are fsynced.
pub fn put_synced(plane: &DataPlane, number: u64, out: &mut Vec<u8>) {
    let acknowledged = Acknowledged {
        committed: number,
        synced: number,
        ..Acknowledged::default()
    };
    put_ack(&plane.header(), out, &acknowledged);
}

#[cfg(test)]
mod tests;
