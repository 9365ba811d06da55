//! Tracks which replicated writes a peer has.
//!
//! Each write is an *operation* with a number, and the numbers continue across connections. The link *retains* each
//! commit group until the peer acknowledges it. An acknowledgement covers all operations up to a number, but three
//! kinds do not count towards W:
//!
//! - *Refused*: the peer has not merged it, for example because its disk is full.
//! - *Shadowed*: a sibling with a later timestamp hides it there (`quorum/restamp.rs`).
//! - *Given up*: this node has stopped sending it, and has left it to repair.
//!
//! A shadowed write is *restamped*: it is written again with a later timestamp. A strong write needs a *majority* of
//! durable copies instead of W, and a peer that may have lost data *abstains* from that. The *gauge* reports how far
//! the peer lags behind, without the bytes of repairs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::{DeliveryStatus, Link, Shadowed};
use crate::engine::replication::outbox::Batch;
use crate::engine::replication::shared_entries::SharedEntries;
use crate::node::replication::zone_lag::LinkGauge;
use crate::peer::{FrameKind, Header, Parsed};
use crate::replication::codec;
use crate::replication::codec::epochs::{ABSTAINS, DECIDED, DISKLESS, put_epochs};
use crate::replication::codec::framing::{Marks, encode_apply, find_operation, put_extended};
use crate::replication::codec::operations::{Acknowledged, announce_actors};
use crate::types::Actor;
use crate::types::injected::{Bug, inject};
use crate::types::threshold::Threshold;

/// The number of abandoned ranges kept per peer. A request times out long before this many outages have passed.
pub(super) const GIVEN_UP_KEPT: usize = 64;

/// The largest group whose memory is used again.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// Refused operations that are remembered per peer.
pub(super) const REFUSED_KEPT: usize = 100_000;

/// Operations of one group, kept until the peer has them.
#[derive(Debug)]
pub(super) struct Retained {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) ops: SharedEntries,
    /// The earliest deadline of the forwarded writes in the group. No operation of the group is restamped after it.
    restamp_until_us: u64,
    /// When the group was queued, or 0 if the lag is not measured.
    queued_us: u64,
    /// The value of `Writes::repair_bytes` before this group.
    repair_bytes_before: usize,
}

/// The state of the operations sent to a peer.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The number of the last operation sent.
    pub(super) last: u64,
    /// The peer has acknowledged a commit up to this operation, and an fsync up to `synced`. Neither ever falls, and
    /// `synced <= committed <= last`.
    committed: u64,
    synced: u64,
    /// No operation up to this number counts any more, because its refusal may have been forgotten. Its request has
    /// long since ended.
    void: u64,
    /// No operation up to this number counts towards a majority: the peer has abstained, or may have restarted between
    /// its acknowledgement and its fsync.
    pub(super) abstained: u64,
    /// The highest acknowledgement that has arrived. It is ahead of `committed` while that acknowledgement waits for
    /// the seat state machine (`quorum/acks.rs`).
    pub(super) arrived: u64,
    /// The last operation that had been sent when the peer was last marked down.
    pub(super) stranded: u64,
    /// The peer has no disk. It notices every restart as a loss of data, so its copies need no fsync.
    pub(super) is_diskless: bool,
    /// Operations at or below `committed` that were refused or shadowed.
    pub(super) refused: BTreeSet<u64>,
    /// Inclusive ranges of abandoned operations. The peer acknowledges later numbers without having received these.
    given_up: VecDeque<(u64, u64)>,
    /// The groups that are neither acknowledged nor abandoned, in the order of their numbers.
    pub(super) retained: VecDeque<Retained>,
    /// The total size of `retained`.
    pub(super) retained_bytes: usize,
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
        // A forgotten range must not look acknowledged, so `void` rises past it.
        while Threshold::AbandonedRanges.is_exceeded(self.given_up.len(), GIVEN_UP_KEPT)
            && let Some((_, last)) = self.given_up.pop_front()
        {
            self.void = self.void.max(last);
        }
    }
}

impl Link {
    /// Sends and retains a group of operations. There are `count` of them, and the last has the number `last`.
    pub(in crate::replication) fn push_ops(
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
            announce_actors(header, actors, &mut self.announced, &mut self.out);
            let numbers = first..=last;
            encode_apply(header, marks, numbers, &ops, &mut self.out, &mut self.long);
        }
        self.writes.last = last;
        self.writes.retained_bytes += ops.bytes();
        self.writes.retained.push_back(Retained {
            first,
            last,
            ops,
            // There is no deadline until `limit_restamps` sets one, and no time until `update_gauge` does.
            restamp_until_us: u64::MAX,
            queued_us: 0,
            repair_bytes_before: self.writes.repair_bytes,
        });
    }

    /// Sends the receipts of the next group. They are not retained.
    pub fn push_receipts(&mut self, header: &Header, batch: &mut Batch) {
        if self.up {
            let epochs = (!batch.decided.is_empty()).then(|| put_epochs(&batch.decided));
            let field = epochs.as_deref().map(|it| (DECIDED, it));
            put_extended(
                header,
                FrameKind::RECEIPTS,
                field.as_slice(),
                &mut self.out,
                |out| {
                    codec::put_numbers(out, &[batch.last]);
                    out.extend_from_slice(&batch.receipts);
                },
            );
        }
        batch.decided.clear();
        batch.receipts.clear();
        batch.receipts.shrink_to(SPARE_BYTES_MAX);
    }

    /// Sends the removals of the next group. They are not retained either.
    pub fn push_removals(&mut self, header: &Header, removals: &[u8]) {
        if self.up {
            let body = |out: &mut Vec<u8>| out.extend_from_slice(removals);
            put_extended(header, FrameKind::REMOVALS, &[], &mut self.out, body);
        }
    }

    /// Gives up a group of operations without sending it.
    pub fn skip_ops(&mut self, last: u64, count: u32) {
        self.writes.last = last;
        self.writes.give_up(last + 1 - u64::from(count), last);
    }

    /// Notes that the peer is marked down.
    pub fn note_outage(&mut self) {
        self.writes.stranded = self.writes.last;
    }

    /// Lets no operation count that has waited through an outage. On a new connection it would carry this node's
    /// present epoch, so the peer could not tell that another seat has served since.
    pub(super) fn discount_stranded(&mut self) {
        let writes = &mut self.writes;
        let stranded = std::mem::take(&mut writes.stranded);
        let oldest = writes.retained.front().map(|group| group.first);
        if let Some(first) = oldest.map(|it| it.max(writes.committed + 1))
            && first <= stranded
        {
            writes.give_up(first, stranded);
        }
    }

    /// Abandons the unacknowledged operations and returns them, for the caller to record as missed.
    pub fn give_up(&mut self) -> Vec<SharedEntries> {
        let writes = &mut self.writes;
        if let (Some(first), Some(last)) = (writes.retained.front(), writes.retained.back()) {
            // Part of the first group may have been acknowledged.
            let first = first.first.max(writes.committed + 1);
            writes.give_up(first, last.last);
        }
        writes.retained_bytes = 0;
        let groups = std::mem::take(&mut writes.retained);
        groups.into_iter().map(|group| group.ops).collect()
    }

    /// Sets the time until which operations of the group that was pushed last may be restamped.
    pub fn limit_restamps(&mut self, until_us: u64) {
        if let Some(group) = self.writes.retained.back_mut() {
            group.restamp_until_us = until_us;
        }
    }

    /// No operation that has been pushed may be restamped any more.
    pub fn forbid_restamps(&mut self) {
        for group in &mut self.writes.retained {
            group.restamp_until_us = 0;
        }
    }

    /// Whether the acknowledgement is valid. It must not cover operations that were never sent.
    pub fn may_acknowledge(&self, ack: &Acknowledged) -> bool {
        ack.committed <= self.writes.last && ack.synced <= ack.committed
    }

    /// Applies an acknowledgement. Returns the refused operations and the shadowed ones. Neither kind counts towards W.
    pub fn handle_ack(&mut self, ack: &Acknowledged) -> (Vec<SharedEntries>, Vec<Shadowed>) {
        let writes = &mut self.writes;
        writes.committed = writes.committed.max(ack.committed);
        writes.synced = writes.synced.max(ack.synced);
        writes.refused.extend(&ack.refused);
        writes.refused.extend(&ack.shadowed);
        // Copy the refused and shadowed entries out before their groups are dropped below.
        let find = |number: &u64| {
            let mut groups = writes.retained.iter();
            let group = groups.find(|group| (group.first..=group.last).contains(number))?;
            let index = usize::try_from(number - group.first).ok()?;
            let entry = group.ops.select(find_operation(&group.ops.buffer, index)?);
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
        while let Some(group) = writes
            .retained
            .pop_front_if(|it| it.last <= writes.committed)
        {
            writes.retained_bytes -= group.ops.bytes();
            if group.ops.buffer.capacity() <= SPARE_BYTES_MAX {
                writes.spare = group.ops.buffer;
            }
        }
        // A forgotten refusal must not turn into an acknowledgement, so `void` rises past it.
        while Threshold::RefusedWrites.is_exceeded(writes.refused.len(), REFUSED_KEPT)
            && let Some(oldest) = writes.refused.pop_first()
        {
            writes.void = writes.void.max(oldest);
        }
        (refused, shadowed)
    }

    /// Lets a shadowed operation count towards W.
    pub fn count_shadowed(&mut self, number: u64) {
        self.writes.refused.remove(&number);
    }

    /// Records what an acknowledgement up to `number` says about the peer as a voter.
    pub fn note_voter(&mut self, number: u64, frame: &Parsed<'_>) {
        let writes = &mut self.writes;
        writes.arrived = writes.arrived.max(number);
        writes.is_diskless |= frame.extensions.get(DISKLESS).is_some();
        if frame.extensions.get(ABSTAINS).is_some() {
            writes.abstained = writes.arrived;
        }
    }

    /// Has the peer committed (and fsynced, if asked) this operation?
    #[inline]
    pub fn has(&self, number: u64, synced: bool) -> bool {
        let writes = &self.writes;
        let upto = if synced {
            writes.synced
        } else {
            writes.committed
        };
        let refused = !writes.refused.is_empty() && writes.refused.contains(&number);
        inject!(Bug::RefusedCounts, refused = false);
        number <= upto && number > writes.void && !refused && !self.is_given_up(number)
    }

    /// Whether the peer's copies of these operations can count towards a majority.
    pub fn may_vote_for(&self, first: u64, last: u64) -> bool {
        first > self.writes.abstained && self.all_count(first, last)
    }

    /// Whether the peer has this operation, and cannot lose it without noticing.
    pub fn has_durably(&self, number: u64) -> bool {
        let needs_fsync = !self.writes.is_diskless;
        inject!(Bug::StrongSkipsFsync, needs_fsync = false);
        self.has(number, needs_fsync)
    }

    /// Has everything up to this operation been acknowledged, or given up?
    pub fn has_ended(&self, number: u64) -> bool {
        let writes = &self.writes;
        let oldest = writes.retained.front();
        // `skip_ops` can give up an operation while earlier ones are still in flight.
        number <= writes.committed.max(writes.void)
            || self.is_given_up(number) && oldest.is_none_or(|group| group.first > number)
    }

    /// The outcome of the operations `first..=last`. Refused and abandoned operations stay lost after a reconnect.
    pub fn fate(&self, first: u64, last: u64) -> DeliveryStatus {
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
    pub fn all_count(&self, first: u64, last: u64) -> bool {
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

    /// The number of the last operation sent.
    pub fn last_sent(&self) -> u64 {
        self.writes.last
    }

    /// Memory for the next group's operations.
    pub fn take_spare(&mut self) -> Vec<u8> {
        let mut spare = std::mem::take(&mut self.writes.spare);
        spare.clear();
        spare
    }

    /// Excludes the repairs in the group that was pushed last from the gauge.
    pub fn discount(&mut self, repair_bytes: usize) {
        self.writes.repair_bytes += repair_bytes;
    }

    /// Dates the new groups, and publishes the age and size of all unacknowledged ones.
    pub fn update_gauge(&mut self, now_us: u64, register: impl FnOnce() -> Arc<LinkGauge>) {
        let groups = &mut self.writes.retained;
        // 0 stands for "no time", both in a group and in the gauge.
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
