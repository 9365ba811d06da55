//! The state of one worker's connection to one peer.
//!
//! A link retains operations until they are acknowledged, and tracks the digest reads and commands that await answers.
//! It does no I/O: a driver writes [`Link::out`] and passes in the frames that arrive.
//!
//! - `writes`: replicated operations. They are sent again after a reconnect.
//! - `outgoing`, `in_flight`: digest reads and forwarded commands. They end with their connection.
//! - `request_age`: the deadlines of forwarded writes.
//! - `pace`: output that may wait.
//! - `timer`: the age of awaited operations, also for the metrics.
//!
//! An *operation* is one log entry for the peer to merge. A *digest read* asks the peer to compare a hash of a key's
//! versions. A peer's *promised epoch* names the latest seat that it has accepted for a partition. Times that end in
//! `_us` are on this node's monotonic clock.

pub mod in_flight;
mod outgoing;
pub(super) mod pace;
pub mod request_age;
mod timer;
mod writes;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use super::codec::epochs::Epochs;
use super::codec::framing::{Awaits, Marks, encode_apply, put_frame};
use super::codec::operations::announce_actors;
use super::codec::watermarks::SentFloors;
use super::quorum::decision::Notices;
use super::quorum::p99::Latency;
use super::read_repair::DeferredAnswer;
use super::read_repair::collections::PeerHistory;
use crate::node::clients::script_cache::Name;
use crate::node::replication::zone_lag::LinkGauge;
use crate::peer::{FrameKind, Header, LongFrames};
use crate::protocol::seat::Epoch;
use crate::types::{Actor, ActorIndex};
use in_flight::{Answered, Requests};
use request_age::PeerClock;
use writes::Writes;

/// A peer that reports lost data is asked last for this long.
const REBUILDING_US: u64 = 1_000_000;

/// The result of a digest read, after the replica's record has been merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compared {
    /// The replica's copy matches the digest.
    Equal,
    /// The replica has a different copy, so the read must run again.
    Grown,
    /// The replica has a different copy, of which this node has all by now. The read runs again if it still can.
    Known,
    /// The replica contributes nothing: it has no record, or its record could not be merged.
    Behind,
}

/// A replica's answer to a digest read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaAnswer {
    pub(super) compared: Compared,
    /// The replica's causal history of a large collection. The read waits until the local copy covers it.
    pub(super) ahead: Option<Box<PeerHistory>>,
    /// The replica's promised epoch, if requested.
    pub(super) promised: Option<Epoch>,
    /// The digest of a witness whose copy counts towards R, or of a large collection that has the requested versions.
    pub(super) digest: Option<u64>,
    /// Whether the answer counts towards R. "Not found" from a replica that has lost data does not.
    pub(super) counts: bool,
    /// The replica has sent a value for which this node has no room, so its answer is not an empty one.
    pub(super) is_unmerged: bool,
}

/// The outcome of operations that no client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryStatus {
    /// They may still be acknowledged.
    OnTheirWay,
    /// The peer has committed them all.
    Committed,
    /// Not all of them will ever be acknowledged.
    Lost,
}

/// An operation that a sibling with a later timestamp shadows at a peer.
#[derive(Debug, PartialEq, Eq)]
pub struct Shadowed {
    /// Its number on the link.
    pub number: u64,
    /// Its log entry.
    pub entry: Vec<u8>,
    /// After this time its client may have an error, so it must not be restamped.
    pub restamp_until_us: u64,
}

/// The state of one worker's connection to one peer.
#[derive(Debug, Default)]
pub struct Link {
    /// The peer's reports of other seats.
    pub(super) notices: Notices,
    /// The last command that was sent before this node's promises last changed.
    pub(super) before_promises: u64,
    // The connection and its output.
    /// The connection is established.
    pub up: bool,
    /// The next flush visits this link. See `Links::get_mut`.
    pub(super) flush_due: bool,
    /// Bytes for the driver to write.
    pub out: Vec<u8>,
    /// The rest of the long frames that begin in `out`.
    pub long: LongFrames,
    /// Bytes that the driver has taken but not yet written, including those of abandoned requests.
    pub unwritten: Rc<Cell<usize>>,
    pub(super) pace: pace::Pace,

    // Replicated writes and digest reads.
    writes: Writes,
    pub(super) reads: Requests<ReplicaAnswer>,
    /// A pending read needs the peer's promised epoch. `consult` sets this, and `flush` takes it.
    consulting: bool,
    /// Read answers that wait for a key to load from this node's disk.
    pub(super) late: Vec<DeferredAnswer>,
    /// The peer's read latency.
    pub(super) latency: Latency,
    pub(super) timer: timer::Timer,
    /// Publishes the age and size of the unacknowledged operations, if the lag between zones is measured.
    pub(super) gauge: Option<Arc<LinkGauge>>,

    // Signs of a slow or impaired peer, which steer new requests.
    /// The peer was late with a read. Other replicas are asked first until it answers.
    pub(super) lags: bool,
    /// When the first request left since the last frame arrived, in microseconds.
    pub(super) silent_since_us: Option<u64>,
    /// When the peer last answered a command that was still awaited, in microseconds.
    pub(super) replied_us: Option<u64>,
    /// Commands are held back (see [`super::stalls`]).
    pub(super) is_stalled: bool,
    /// When more bytes of an incomplete large frame last arrived.
    pub(super) grew_us: Option<u64>,
    /// The peer has lost data. Other replicas are asked first until this time.
    pub(super) rebuilding_until_us: u64,
    /// The peer has found too few copies for a read. Reads are forwarded to other owners first until this time.
    pub(super) lacks_quorum_until_us: u64,
    /// The peer has refused a command. Until this time, writes get the full window to begin instead of the brief one.
    pub(super) refused_until_us: u64,

    // Forwarded commands.
    pub(super) commands: Requests<Answered>,
    /// The bytes of answers that have arrived since the last check of the memory.
    unchecked_bytes: usize,
    /// The peer's monotonic clock, in which the deadlines of forwarded writes are stated.
    pub(super) clock: PeerClock,
    /// Identifies this link in request IDs. It is assigned at the first forwarded write that gets a receipt.
    pub(super) origin: Option<u64>,
    /// The frames of commands that wait for a reading of that clock, and the limit on the next frame's due time.
    dates: outgoing::FrameTiming,
    /// Why the peer's latest slow answers were slow.
    pub(super) named: super::phases::Named,

    // What this connection has carried, and need not carry again.
    /// Scripts sent on this connection, each with this node's count of script flushes at the time.
    pub(super) scripts: BTreeSet<(u64, Name)>,
    /// Our index of each of the peer's actors.
    pub(super) actors: Vec<ActorIndex>,
    /// How many of this node's actors have been sent on this connection.
    announced: usize,
    /// The GC watermarks in the peer's answers to reads. Later ones arrive as differences from these.
    pub(super) floors: SentFloors,
}

impl Link {
    /// Handles a new connection by resending all unacknowledged operations. This is safe because merges are idempotent.
    /// `stamps` returns the seat epochs that must accompany some encoded operations.
    pub(super) fn connected(
        &mut self,
        header: &Header,
        actors: &[Actor],
        stamps: impl Fn(&[u8]) -> Epochs,
    ) {
        self.up = true;
        self.discount_stranded();
        // The peer may have restarted before its fsync, so its earlier acknowledgements count towards no majority.
        (self.writes.abstained, self.writes.is_diskless) = (self.writes.arrived, false);
        // Scripts, actors and floors are sent once for each connection, so both ends start afresh.
        self.scripts.clear();
        self.named.clear();
        self.out.clear();
        self.long.take();
        self.announced = 0;
        self.actors.clear();
        self.floors = SentFloors::default();
        announce_actors(header, actors, &mut self.announced, &mut self.out);
        for group in &self.writes.retained {
            let marks = Marks {
                stamps: &stamps(&group.ops.buffer),
                // Any of these writes may be waiting for an fsync.
                awaits: Awaits::CommitAndFsync,
            };
            let (numbers, ops) = (group.first..=group.last, &group.ops);
            encode_apply(header, marks, numbers, ops, &mut self.out, &mut self.long);
        }
    }

    /// Asks the peer for the acknowledgement that it holds. Returns whether it owes one.
    pub(super) fn hurry(&mut self, header: &Header) -> bool {
        let last = self.writes.retained.back().map_or(0, |group| group.last);
        // Without an answer, the link would count as silent.
        let is_owed = self.pace.take_needs_hurry() && self.up && last > self.writes.arrived;
        if is_owed {
            put_frame(header, FrameKind::HURRY, &mut self.out, |_| {});
        }
        is_owed
    }

    /// Whether the driver may hold [`Self::out`] until the link's next output. Call it once for each write.
    #[inline]
    pub fn take_may_wait(&mut self) -> bool {
        self.pace.take_may_wait(self.out.len()) && self.long.is_empty()
    }

    /// Whether unacknowledged operations, unanswered requests or unwritten output exceed `most` bytes.
    pub(super) fn is_full(&self, most: usize) -> bool {
        self.writes.retained_bytes > most || self.is_behind(most)
    }

    /// The bytes of the first few long messages in flight. A short command on a whole collection causes such messages,
    /// and a healthy peer takes seconds for each.
    #[cold]
    pub(super) fn long_message_bytes(&self) -> usize {
        const LONG_BYTES: usize = 4 << 20;
        /// One commit can take three: the proposal, the intent and the deltas.
        const MESSAGES_MAX: usize = 4;
        let groups = self.writes.retained.iter().map(|group| group.ops.bytes());
        let lengths = groups.chain(self.commands.waiting_lengths());
        lengths
            .filter(|it| *it > LONG_BYTES)
            .take(MESSAGES_MAX)
            .sum()
    }

    /// Like `is_full`, but ignores operations: one large batch can exceed the limit even if the peer is fast.
    pub(super) fn is_behind(&self, most: usize) -> bool {
        let asked = self.commands.waiting_bytes() + self.reads.waiting_bytes();
        asked > most || self.unwritten.get() > most
    }

    /// Whether no operation or request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        let asked = self.commands.waiting_bytes() + self.reads.waiting_bytes();
        self.writes.retained.is_empty() && asked == 0
    }

    /// The peer found nothing, and has lost data: others are asked first for a while.
    pub(super) fn note_data_loss(&mut self, now_us: u64) {
        self.rebuilding_until_us = now_us + REBUILDING_US;
    }
}

#[cfg(test)]
mod tests;
