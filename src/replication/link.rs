//! The state of one worker's connection to one peer.
//!
//! A link retains operations until they are acknowledged, and tracks the digest reads and commands that await answers.
//! It does no I/O: a driver writes [`Link::out`] and passes in the frames that arrive.

pub(crate) mod in_flight;
mod outgoing;
pub(crate) mod request_age;
mod timer;

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use super::codec;
use super::codec::epochs::{ABSTAINS, DISKLESS, Epochs};
use super::codec::framing::{Marks, encode_apply, operation, put_frame};
use super::codec::operations::Acknowledged;
use super::codec::watermarks::SentFloors;
use super::quorum::p99::Latency;
use super::read_repair::DeferredAnswer;
use super::read_repair::collections::Ahead;
use crate::node::clients::script_cache::Name;
use crate::node::replication::shared_entries::SharedEntries;
use crate::node::replication::zone_lag::LinkGauge;
use crate::peer::{FrameKind, Header, LongFrames, Parsed};
use crate::protocol::seat::Epoch;
use crate::types::planted::{Wrong, inject};
use crate::types::{Actor, ActorIndex};
use in_flight::{Answered, Requests};
use request_age::PeerClock;

/// A peer that reports lost data is asked last for this long.
const REBUILDING_US: u64 = 1_000_000;

/// Operations of one group, kept until the peer has them.
#[derive(Debug)]
struct Retained {
    first: u64,
    last: u64,
    ops: SharedEntries,
    /// The earliest deadline of the forwarded writes in the group. No operation of the group is restamped after it.
    restamp_until_us: u64,
    /// When the group was queued, or 0 if the lag is not measured.
    queued_us: u64,
    /// The value of `Writes::repair_bytes` before this group.
    repair_bytes_before: usize,
}

/// The state of the operations sent to a peer.
#[derive(Debug, Default)]
struct Writes {
    /// The number of the last operation sent.
    last: u64,
    /// The peer has acknowledged a commit up to this operation, and an fsync up to `synced`.
    committed: u64,
    synced: u64,
    /// No operation up to this number counts any more, because its refusal may have been forgotten. Its request has
    /// long since ended.
    void: u64,
    /// No operation up to this number counts towards a majority: the peer has abstained, or may have restarted between
    /// its acknowledgement and its fsync.
    abstained: u64,
    /// The highest acknowledgement that has arrived, even if it is still held.
    arrived: u64,
    /// The peer has no disk. It notices every restart as a loss of data, so its copies need no fsync.
    is_diskless: bool,
    /// Operations at or below `committed` that were refused or shadowed.
    refused: BTreeSet<u64>,
    /// Inclusive ranges of abandoned operations. The peer acknowledges later numbers without having received these.
    given_up: VecDeque<(u64, u64)>,
    retained: VecDeque<Retained>,
    retained_bytes: usize,
    /// The bytes of all repairs so far.
    repair_bytes: usize,
    /// The buffer of an acknowledged group, kept for reuse.
    spare: Vec<u8>,
}

impl Writes {
    /// Records that the peer will never acknowledge these operations.
    fn give_up(&mut self, first: u64, last: u64) {
        match self.given_up.back_mut() {
            Some((_, end)) if *end + 1 == first => *end = last,
            _ => self.given_up.push_back((first, last)),
        }
        while self.given_up.len() > GIVEN_UP_KEPT
            && let Some((_, last)) = self.given_up.pop_front()
        {
            self.void = self.void.max(last);
        }
    }
}

/// The result of a digest read, after the replica's record has been merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compared {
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
pub(crate) struct ReplicaAnswer {
    pub(super) compared: Compared,
    /// The replica's causal history of a large collection. The read waits until the local copy covers it.
    pub(super) ahead: Option<Box<Ahead>>,
    /// The replica's promised epoch, if requested.
    pub(super) promised: Option<Epoch>,
    /// The digest of a witness whose copy counts towards R.
    pub(super) digest: Option<u64>,
    /// Whether the answer counts towards R. "Not found" from a replica that has lost data does not.
    pub(super) heard: bool,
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
pub(crate) struct Shadowed {
    /// Its number on the link.
    pub(crate) number: u64,
    /// Its log entry.
    pub(crate) entry: Vec<u8>,
    /// After this time its client may have an error, so it must not be restamped.
    pub(crate) restamp_until_us: u64,
}

/// The state of one worker's connection to one peer.
#[derive(Debug, Default)]
pub struct Link {
    /// The connection is established.
    pub(crate) up: bool,
    /// The next flush visits this link. See `DataPlane::link`.
    pub(super) flush_due: bool,
    /// Bytes for the driver to write.
    pub out: Vec<u8>,
    /// The rest of the long frames that begin in `out`.
    pub(crate) long: LongFrames,
    /// Bytes that the driver has taken but not yet written, including those of abandoned requests.
    pub unwritten: Rc<Cell<usize>>,
    writes: Writes,
    pub(super) reads: Requests<ReplicaAnswer>,
    /// Read answers that wait for a key to load from this node's disk.
    pub(super) late: Vec<DeferredAnswer>,
    /// The peer's read latency.
    pub(super) latency: Latency,
    pub(super) timer: timer::Timer,
    pub(super) gauge: Option<Arc<LinkGauge>>,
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
    /// A pending read needs the peer's promised epoch.
    consulting: bool,
    pub(super) commands: Requests<Answered>,
    /// The bytes of answers that have arrived since the last check of the memory.
    unchecked_bytes: usize,
    pub(super) clock: PeerClock,
    /// Identifies this link in request IDs. It is assigned at the first forwarded write that gets a receipt.
    pub(super) origin: Option<u64>,
    dates: outgoing::FrameTiming,
    /// Scripts sent on this connection, each with this node's count of script flushes at the time.
    pub(super) scripts: BTreeSet<(u64, Name)>,
    /// Our index of each of the peer's actors.
    pub(super) actors: Vec<ActorIndex>,
    /// How many of this node's actors have been sent on this connection.
    announced: usize,
    /// The floors in the peer's answers to reads.
    pub(super) floors: SentFloors,
}

impl Link {
    /// Handles a new connection by resending all unacknowledged operations. This is safe because merges are idempotent.
    pub(super) fn connected(
        &mut self,
        header: &Header,
        actors: &[Actor],
        stamps: impl Fn(&[u8]) -> Epochs,
    ) {
        self.up = true;
        (self.writes.abstained, self.writes.is_diskless) = (self.writes.arrived, false);
        self.scripts.clear();
        self.out.clear();
        self.long.take();
        self.announced = 0;
        self.actors.clear();
        self.floors = SentFloors::default();
        self.announce(header, actors);
        for group in &self.writes.retained {
            let marks = Marks {
                stamps: &stamps(&group.ops.buffer),
                // Any of these writes may be waiting for an fsync.
                wants_disk: true,
            };
            let numbers = group.first..=group.last;
            encode_apply(
                header,
                marks,
                numbers,
                &group.ops,
                &mut self.out,
                &mut self.long,
            );
        }
    }

    /// Abandons the unacknowledged operations and returns them, for the caller to record as missed.
    pub(super) fn give_up(&mut self) -> Vec<SharedEntries> {
        let writes = &mut self.writes;
        if let (Some(first), Some(last)) = (writes.retained.front(), writes.retained.back()) {
            // Part of the first group may have been acknowledged.
            let first = first.first.max(writes.committed + 1);
            writes.give_up(first, last.last);
        }
        writes.retained_bytes = 0;
        std::mem::take(&mut writes.retained)
            .into_iter()
            .map(|group| group.ops)
            .collect()
    }

    /// Sends the actors that the peer has not been sent yet, because operations refer to them by index.
    fn announce(&mut self, header: &Header, actors: &[Actor]) {
        let Some(new) = actors.get(self.announced..).filter(|new| !new.is_empty()) else {
            return;
        };
        let first = self.announced;
        put_frame(header, FrameKind::ACTORS, &mut self.out, |out| {
            codec::put_actors(out, first, new);
        });
        self.announced = actors.len();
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

    /// Whether the acknowledgement is valid. It must not cover operations that were never sent.
    pub(super) fn may_acknowledge(&self, ack: &Acknowledged) -> bool {
        ack.committed <= self.writes.last && ack.synced <= ack.committed
    }

    /// Sends and retains a group of operations. There are `count` of them, and the last has the number `last`.
    pub(super) fn push_ops(
        &mut self,
        header: &Header,
        actors: &[Actor],
        marks: Marks<'_>,
        last: u64,
        count: u32,
        ops: impl Into<SharedEntries>,
    ) {
        let (first, ops) = (last + 1 - u64::from(count), ops.into());
        if self.up {
            self.announce(header, actors);
            encode_apply(
                header,
                marks,
                first..=last,
                &ops,
                &mut self.out,
                &mut self.long,
            );
        }
        self.writes.last = last;
        self.writes.retained_bytes += ops.bytes();
        self.writes.retained.push_back(Retained {
            first,
            last,
            ops,
            restamp_until_us: u64::MAX,
            queued_us: 0,
            repair_bytes_before: self.writes.repair_bytes,
        });
    }

    /// Sends the receipts of the next group, which ends with operation `last`. They are not retained.
    pub(super) fn push_receipts(&mut self, header: &Header, last: u64, receipts: &mut Vec<u8>) {
        if self.up {
            put_frame(header, FrameKind::RECEIPTS, &mut self.out, |out| {
                codec::put_numbers(out, &[last]);
                out.extend_from_slice(receipts);
            });
        }
        receipts.clear();
        receipts.shrink_to(SPARE_BYTES_MAX);
    }

    /// Gives up a group of operations without sending it.
    pub(super) fn skip_ops(&mut self, last: u64, count: u32) {
        self.writes.last = last;
        self.writes.give_up(last + 1 - u64::from(count), last);
    }

    /// Sets the time until which operations of the group that was pushed last may be restamped.
    pub(crate) fn limit_restamps(&mut self, until_us: u64) {
        if let Some(group) = self.writes.retained.back_mut() {
            group.restamp_until_us = until_us;
        }
    }

    /// No operation that has been pushed may be restamped any more.
    pub(super) fn forbid_restamps(&mut self) {
        for group in &mut self.writes.retained {
            group.restamp_until_us = 0;
        }
    }

    /// Has the peer committed (and fsynced, if asked) this operation?
    #[inline]
    pub(super) fn has(&self, number: u64, synced: bool) -> bool {
        let upto = if synced {
            self.writes.synced
        } else {
            self.writes.committed
        };
        let refused = !self.writes.refused.is_empty() && self.writes.refused.contains(&number);
        inject!(Wrong::RefusedCounts, refused = false);
        number <= upto && number > self.writes.void && !refused && !self.is_given_up(number)
    }

    /// Records what an acknowledgement up to `number` says about the peer as a voter.
    pub(super) fn note_voter(&mut self, number: u64, frame: &Parsed<'_>) {
        let writes = &mut self.writes;
        writes.arrived = writes.arrived.max(number);
        writes.is_diskless |= frame.extensions.get(DISKLESS).is_some();
        if frame.extensions.get(ABSTAINS).is_some() {
            writes.abstained = writes.arrived;
        }
    }

    /// Whether the peer's copies of these operations can count towards a majority.
    pub(super) fn may_vote_for(&self, first: u64, last: u64) -> bool {
        first > self.writes.abstained && self.all_count(first, last)
    }

    /// Whether the peer has this operation, and cannot lose it without noticing.
    pub(super) fn has_durably(&self, number: u64) -> bool {
        let needs_fsync = !self.writes.is_diskless;
        inject!(Wrong::StrongSkipsFsync, needs_fsync = false);
        self.has(number, needs_fsync)
    }

    /// Has everything up to this operation been acknowledged, or given up?
    pub(super) fn has_ended(&self, number: u64) -> bool {
        let writes = &self.writes;
        let pending = writes.retained.front();
        number <= writes.committed.max(writes.void)
            || number == 0
            || self.is_given_up(number) && pending.is_none_or(|group| group.first > number)
    }

    /// The outcome of the operations `first..=last`. Refused and abandoned operations stay lost after a reconnect.
    pub(super) fn fate(&self, first: u64, last: u64) -> DeliveryStatus {
        if !self.all_count(first, last) {
            DeliveryStatus::Lost
        } else if last <= self.writes.committed {
            DeliveryStatus::Committed
        } else if self.up {
            DeliveryStatus::OnTheirWay
        } else {
            DeliveryStatus::Lost
        }
    }

    /// Whether none of these operations was refused, shadowed or abandoned.
    pub(super) fn all_count(&self, first: u64, last: u64) -> bool {
        let writes = &self.writes;
        let mut given_up = writes.given_up.iter();
        first > writes.void
            && writes.refused.range(first..=last).next().is_none()
            && !given_up.any(|(from, to)| *from <= last && first <= *to)
    }

    fn is_given_up(&self, number: u64) -> bool {
        let mut ranges = self.writes.given_up.iter();
        ranges.any(|(first, last)| (first..=last).contains(&&number))
    }

    /// Applies an acknowledgement. Returns the refused operations and the shadowed ones. Neither kind counts towards W.
    pub(super) fn acknowledged(
        &mut self,
        ack: &Acknowledged,
    ) -> (Vec<SharedEntries>, Vec<Shadowed>) {
        let writes = &mut self.writes;
        writes.committed = writes.committed.max(ack.committed);
        writes.synced = writes.synced.max(ack.synced);
        writes.refused.extend(&ack.refused);
        writes.refused.extend(&ack.shadowed);
        let find = |number: &u64| {
            let mut groups = writes.retained.iter();
            let group = groups.find(|group| (group.first..=group.last).contains(number))?;
            let place = usize::try_from(number - group.first).ok()?;
            let entry = group.ops.select(operation(&group.ops.buffer, place)?);
            Some((*number, entry, group.restamp_until_us))
        };
        let refused = ack.refused.iter().filter_map(find);
        let refused = refused.map(|(_, entry, _)| entry).collect();
        let shadowed = ack.shadowed.iter().filter_map(find);
        let shadowed = shadowed.map(|(number, entry, restamp_until_us)| Shadowed {
            number,
            entry: entry.into_joined(),
            restamp_until_us,
        });
        let shadowed = shadowed.collect();
        while let Some(group) = writes.retained.front()
            && group.last <= writes.committed
        {
            writes.retained_bytes -= group.ops.bytes();
            if let Some(gone) = writes.retained.pop_front()
                && gone.ops.buffer.capacity() <= SPARE_BYTES_MAX
            {
                writes.spare = gone.ops.buffer;
            }
        }
        while writes.refused.len() > REFUSED_KEPT
            && let Some(oldest) = writes.refused.pop_first()
        {
            writes.void = writes.void.max(oldest);
        }
        (refused, shadowed)
    }

    /// The number of the last operation sent.
    pub(super) fn last_sent(&self) -> u64 {
        self.writes.last
    }

    /// Memory for the next group's operations.
    pub(super) fn take_spare(&mut self) -> Vec<u8> {
        let mut spare = std::mem::take(&mut self.writes.spare);
        spare.clear();
        spare
    }

    /// Lets a shadowed operation count towards W.
    pub(super) fn count_shadowed(&mut self, number: u64) {
        self.writes.refused.remove(&number);
    }

    /// The peer found nothing, and has lost data: others are asked first for a while.
    pub(super) fn lacks(&mut self, now_us: u64) {
        self.rebuilding_until_us = now_us + REBUILDING_US;
    }
}

/// The number of abandoned ranges kept per peer. A request times out long before this many outages have passed.
const GIVEN_UP_KEPT: usize = 64;

/// The largest group whose memory is used again.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// Refused operations that are remembered per peer.
const REFUSED_KEPT: usize = 100_000;

/// Numbers kept per link for tests and metrics.
impl Link {
    /// Excludes the repairs in the group that was pushed last from the gauge.
    pub(super) fn discount(&mut self, repair_bytes: usize) {
        self.writes.repair_bytes += repair_bytes;
    }

    /// Dates the new groups, and publishes the age and size of all unacknowledged ones.
    pub(super) fn update_gauge(&mut self, now_us: u64, register: impl FnOnce() -> Arc<LinkGauge>) {
        let groups = &mut self.writes.retained;
        let new = groups.iter_mut().rev().take_while(|it| it.queued_us == 0);
        new.for_each(|group| group.queued_us = now_us.max(1));
        let since_us = groups.front().map_or(0, |group| group.queued_us);
        let repairs = groups.front().map_or(0, |group| {
            self.writes.repair_bytes - group.repair_bytes_before
        });
        self.gauge.get_or_insert_with(register).set(
            since_us,
            self.writes.retained_bytes.saturating_sub(repairs) as u64,
        );
    }

    /// Bytes of operations that the peer has not acknowledged.
    pub fn unacknowledged_bytes(&self) -> usize {
        self.writes.retained_bytes
    }
}

#[cfg(test)]
mod tests;
