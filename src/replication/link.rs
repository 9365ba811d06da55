//! The state of one worker's connection to one peer. One peer as a worker talks to it: operations that are kept until
//! they are acknowledged, digests and commands that wait for answers, and the bytes that are to be written. No socket
//! here: a driver drains [`Link::out`] and hands in what arrives.

pub(crate) mod in_flight;
mod outgoing;
pub(crate) mod request_age;
mod timer;

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use super::codec;
use super::codec::epochs::Epochs;
use super::codec::framing::{encode_apply, operation, put_frame};
use super::codec::operations::Acknowledged;
use super::quorum::p99::Latency;
use super::read_repair::Late;
use super::read_repair::collections::Ahead;
use crate::node::clients::script_cache::Name;
use crate::peer::{FrameKind, Header};
use crate::protocol::seat::Epoch;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Actor, ActorIndex};
use in_flight::{Answered, Requests};
use request_age::PeerClock;

/// Who has lost data is asked last for so many microseconds.
const LACKS_US: u64 = 1_000_000;

/// Operations of one group, kept until the peer has them.
#[derive(Debug)]
struct Retained {
    first: u64,
    last: u64,
    ops: Vec<u8>,
    /// The earliest deadline of the forwarded writes in the group. No operation of the group is restamped after it.
    restamp_until_us: u64,
}

/// What is known of the operations sent to a peer.
#[derive(Debug, Default)]
struct Writes {
    /// The last one ever sent.
    last: u64,
    committed: u64,
    synced: u64,
    /// Up to here nothing counts any more: refusals so old are forgotten, and whoever waited with them.
    void: u64,
    /// At or below `committed`, and refused or hidden all the same.
    refused: BTreeSet<u64>,
    /// First and last of what was given up: the peer acknowledges numbers beyond, and never had these.
    given_up: VecDeque<(u64, u64)>,
    retained: VecDeque<Retained>,
    retained_bytes: usize,
    /// Memory of a group that the peer has, for the next one.
    spare: Vec<u8>,
}

impl Writes {
    /// The peer will never have these operations.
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

/// What a replica said of a digest, once what it sent has been merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compared {
    /// It holds what we showed.
    Equal,
    /// It holds what we did not show: the read must be made again.
    Grown,
    /// It holds nothing.
    Behind,
}

/// An answer to a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    pub(super) compared: Compared,
    /// It has heard of this of a large collection, which is waited for.
    pub(super) ahead: Option<Box<Ahead>>,
    /// What the replica has promised, if it was asked.
    pub(super) promised: Option<Epoch>,
    /// It counts towards R. A replica that finds nothing and has lost data does not.
    pub(super) heard: bool,
}

/// What has become of operations that no client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// They may still be acknowledged.
    OnTheirWay,
    /// The peer has committed them all.
    Committed,
    /// Not all of them will ever be acknowledged.
    Lost,
}

/// An operation that a peer holds behind a greater sibling: its number, the log entry, and the time until which it may
/// be restamped.
pub(crate) type Hidden = (u64, Vec<u8>, u64);

/// See the module's head.
#[derive(Debug, Default)]
pub struct Link {
    /// A connection stands.
    pub(crate) up: bool,
    /// The next group looks at it: see `Plane::link`.
    pub(super) in_hand: bool,
    /// Bytes for the driver to write.
    pub out: Vec<u8>,
    /// Those that it was handed and has not written yet, whether or not anybody still waits for them.
    pub unwritten: Rc<Cell<usize>>,
    writes: Writes,
    pub(super) reads: Requests<Told>,
    /// Answers to them that wait for this node's disk.
    pub(super) late: Vec<Late>,
    /// How long it takes to answer them.
    pub(super) latency: Latency,
    pub(super) timer: timer::Timer,
    /// It has kept a read waiting for longer than it should: others are asked first until it answers.
    pub(super) lags: bool,
    /// When the first request left since the last frame arrived, in microseconds.
    pub(super) silent_since_us: Option<u64>,
    /// Commands are held back (see [`super::stalls`]).
    pub(super) is_stalled: bool,
    /// When a long frame last grew that has not come whole, in microseconds.
    pub(super) grew_us: Option<u64>,
    /// It has lost data: until then, in microseconds, others are asked first.
    pub(super) lacks_until_us: u64,
    /// It has refused a command: until then, in microseconds, writes get their full time to begin.
    pub(super) refused_until_us: u64,
    /// Whoever pends wants to know what is promised.
    consulting: bool,
    pub(super) commands: Requests<Answered>,
    pub(super) clock: PeerClock,
    dates: outgoing::Dates,
    /// Scripts that it was told since the connection stands, each with how often all had been forgotten here by then.
    pub(super) scripts: BTreeSet<(u64, Name)>,
    /// Our index of each of the peer's actors.
    pub(super) actors: Vec<ActorIndex>,
    announced: usize,
}

impl Link {
    /// A connection stands: what the peer has not acknowledged is sent again, for operations are
    /// states and merging one twice changes nothing.
    pub(super) fn connected(
        &mut self,
        header: &Header,
        actors: &[Actor],
        stamps: impl Fn(&[u8]) -> Epochs,
    ) {
        self.up = true;
        self.scripts.clear();
        self.out.clear();
        self.announced = 0;
        self.actors.clear();
        self.announce(header, actors);
        for group in &self.writes.retained {
            let (first, last) = (group.first, group.last);
            let stamps = stamps(&group.ops);
            // Somebody may wait for the disk of any of these.
            encode_apply(
                header,
                (&stamps, true),
                (first, last),
                &group.ops,
                &mut self.out,
            );
        }
    }

    /// Operations nobody has acknowledged, given up: the caller finds them another home.
    pub(super) fn give_up(&mut self) -> Vec<Vec<u8>> {
        let writes = &mut self.writes;
        if let (Some(first), Some(last)) = (writes.retained.front(), writes.retained.back()) {
            // Of the first group some may have been acknowledged.
            let first = first.first.max(writes.committed + 1);
            writes.give_up(first, last.last);
        }
        writes.retained_bytes = 0;
        std::mem::take(&mut writes.retained)
            .into_iter()
            .map(|group| group.ops)
            .collect()
    }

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

    /// Are more than so many bytes on their way: operations that are not acknowledged, requests that
    /// are not answered, or anything that is not written yet?
    pub(super) fn is_full(&self, most: usize) -> bool {
        self.writes.retained_bytes > most || self.is_behind(most)
    }

    /// The same but for operations: one long pass may put in as many at once, which says nothing of the peer.
    pub(super) fn is_behind(&self, most: usize) -> bool {
        let asked = self.commands.waiting_bytes() + self.reads.waiting_bytes();
        asked > most || self.unwritten.get() > most
    }

    /// Is nothing on its way to the peer, or from it?
    pub(super) fn is_idle(&self) -> bool {
        let asked = self.commands.waiting_bytes() + self.reads.waiting_bytes();
        self.writes.retained.is_empty() && asked == 0
    }

    /// Can the peer acknowledge this? Not what it was never sent.
    pub(super) fn may_acknowledge(&self, ack: &Acknowledged) -> bool {
        ack.committed <= self.writes.last && ack.synced <= ack.committed
    }

    /// One group of operations, with the epochs that the peer has not promised yet, and whether somebody waits for
    /// its disk.
    pub(super) fn push_ops(
        &mut self,
        header: &Header,
        actors: &[Actor],
        marks: (&Epochs, bool),
        (last, count): (u64, u32),
        ops: Vec<u8>,
    ) {
        let first = last + 1 - u64::from(count);
        if self.up {
            self.announce(header, actors);
            encode_apply(header, marks, (first, last), &ops, &mut self.out);
        }
        self.writes.last = last;
        self.writes.retained_bytes += ops.len();
        self.writes.retained.push_back(Retained {
            first,
            last,
            ops,
            restamp_until_us: u64::MAX,
        });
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

    /// Has the peer committed (and fsynced, if asked) this operation?
    #[inline]
    pub(super) fn has(&self, number: u64, synced: bool) -> bool {
        let upto = if synced {
            self.writes.synced
        } else {
            self.writes.committed
        };
        let refused = !self.writes.refused.is_empty()
            && self.writes.refused.contains(&number)
            && !is_planted(Wrong::RefusedCounts);
        number <= upto && number > self.writes.void && !refused && !self.is_given_up(number)
    }

    /// Has everything up to this operation been acknowledged, or given up?
    pub(super) fn has_ended(&self, number: u64) -> bool {
        let writes = &self.writes;
        let pending = writes.retained.front();
        number <= writes.committed.max(writes.void)
            || number == 0
            || self.is_given_up(number) && pending.is_none_or(|group| group.first > number)
    }

    /// What has become of the operations from `first` to `last`. What was refused, or given up before a
    /// connection stood, stays lost when the link is whole.
    pub(super) fn fate(&self, first: u64, last: u64) -> Fate {
        if !self.is_sound(first, last) {
            Fate::Lost
        } else if last <= self.writes.committed {
            Fate::Committed
        } else if self.up {
            Fate::OnTheirWay
        } else {
            Fate::Lost
        }
    }

    /// Was none of these operations refused, hidden or given up?
    pub(super) fn is_sound(&self, first: u64, last: u64) -> bool {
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

    /// The peer acknowledges. Returns the operations that it refused, for another home, and those that
    /// it holds behind a greater sibling, with their numbers: neither counts.
    pub(super) fn acknowledged(&mut self, ack: &Acknowledged) -> (Vec<Vec<u8>>, Vec<Hidden>) {
        let writes = &mut self.writes;
        writes.committed = writes.committed.max(ack.committed);
        writes.synced = writes.synced.max(ack.synced);
        writes.refused.extend(&ack.refused);
        writes.refused.extend(&ack.hidden);
        let find = |number: &u64| {
            let mut groups = writes.retained.iter();
            let group = groups.find(|group| (group.first..=group.last).contains(number))?;
            let entry = operation(&group.ops, usize::try_from(number - group.first).ok()?)?;
            Some((*number, entry.to_vec(), group.restamp_until_us))
        };
        let back = ack.refused.iter().filter_map(find);
        let back = back.map(|(_, entry, _)| entry).collect();
        let hidden = ack.hidden.iter().filter_map(find).collect();
        while let Some(group) = writes.retained.front()
            && group.last <= writes.committed
        {
            writes.retained_bytes -= group.ops.len();
            if let Some(gone) = writes.retained.pop_front()
                && gone.ops.capacity() <= SPARE_BYTES_MAX
            {
                writes.spare = gone.ops;
            }
        }
        while writes.refused.len() > REFUSED_KEPT
            && let Some(oldest) = writes.refused.pop_first()
        {
            writes.void = writes.void.max(oldest);
        }
        (back, hidden)
    }

    /// Memory for the next group's operations.
    pub(super) fn take_spare(&mut self) -> Vec<u8> {
        let mut spare = std::mem::take(&mut self.writes.spare);
        spare.clear();
        spare
    }

    /// What was hidden counts after all.
    pub(super) fn let_count(&mut self, number: u64) {
        self.writes.refused.remove(&number);
    }

    /// The peer found nothing, and has lost data: others are asked first for a while.
    pub(super) fn lacks(&mut self, now_us: u64) {
        self.lacks_until_us = now_us + LACKS_US;
    }
}

/// Outages that are remembered per peer: a request that waits through more has been given up long before.
const GIVEN_UP_KEPT: usize = 64;

/// The largest group whose memory is used again.
const SPARE_BYTES_MAX: usize = 256 << 10;

/// Refused operations that are remembered per peer.
const REFUSED_KEPT: usize = 100_000;

/// Numbers kept per link for tests and metrics.
impl Link {
    /// Bytes of operations that the peer has not acknowledged.
    pub fn unacknowledged_bytes(&self) -> usize {
        self.writes.retained_bytes
    }
}

#[cfg(test)]
mod tests;
