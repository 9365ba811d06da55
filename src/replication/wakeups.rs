//! Wakes the connections that wait for peers. Each waits for the pending replies of one pipeline batch.
//!
//! A frame wakes only the waiters that it concerns, and the timer only those that are due. Waking all would poll each
//! of 50 clients 50 times per reply, and each of 10,000 clients of a slow node 100 times a second.
//!
//! Replies settle in order, so `poll` registers a task only for the event that its first unsettled reply needs. A
//! needless wake-up is harmless, because the task polls and registers again. A read *hedges* by asking another owner
//! when the first is late. No frame announces that, so such a read is also woken by time.

use std::task::{Context, Poll, Waker};
use std::time::Instant;

use smallvec::SmallVec;

use super::data_plane::DataPlane;
use super::links::Links;
use super::pipeline::{PendingReplies, Waits};
use super::quorum::restamp::Restamps;
use super::quorum::write::Copies;
use crate::engine::replication::routing_table::NodeIndex;
use crate::node::Node;

/// Recipients, each with the request's number on its link.
type Recipients = SmallVec<(NodeIndex, u64), 3>;

/// The next event that a batch needs.
#[derive(Debug)]
enum Awaited {
    /// Any frame or tick. The local copy may catch up without a signal.
    Anything,
    /// The answer to this command.
    Answer(NodeIndex, u64),
    /// An answer to one of these digest reads.
    AnyRead(Recipients),
    /// The answers to all of these digest reads.
    AllReads(Recipients),
    /// A change in the acknowledgements of a write: its recipients, and the last result of `count_acks` for them.
    Ack(Recipients, usize),
}

impl Awaited {
    /// The event that one more node acknowledges or fsyncs these operations.
    fn next_ack(links: &Links, copies: &Copies) -> Self {
        // Only the last operation's copies are counted. An earlier one may have fewer, so then any copy wakes the task.
        let had = if copies.count > 1 {
            0
        } else {
            count_acks(links, &copies.sent)
        };
        Self::Ack(copies.sent.clone(), had)
    }

    /// Whether the first of several reads has ended, so that the wait is no longer due to its peer (`phases.rs`).
    fn has_another_holdup(&self, links: &Links) -> bool {
        let Self::AllReads(asked) = self else {
            return false;
        };
        let is_waiting = |(to, number): &(NodeIndex, u64)| {
            links
                .get(*to)
                .is_some_and(|it| it.reads.is_waiting(*number))
        };
        !asked.first().is_none_or(is_waiting)
    }

    fn has_arrived(&self, links: &Links, restamps: &Restamps, node: &Node) -> bool {
        let has_ended = |(to, number): &(NodeIndex, u64)| {
            links
                .get(*to)
                .is_none_or(|link| !link.reads.is_waiting(*number))
        };
        match self {
            Self::Anything => true,
            // An abandoned write is *held* while the peer may still begin it. Its client gets no error before then.
            Self::Answer(to, number) => links.get(*to).is_none_or(|link| {
                !link.commands.is_waiting(*number)
                    && !link.commands.is_held(*number, || node.mono_us())
            }),
            Self::AnyRead(asked) => asked.iter().any(has_ended),
            Self::AllReads(asked) => asked.iter().all(has_ended),
            // A restamped write is acknowledged under other operation numbers.
            Self::Ack(sent, copies) => {
                count_acks(links, sent) != *copies
                    || sent.iter().any(|one| restamps.is_restamped(*one))
            }
        }
    }
}

/// Counts the nodes that have these operations. A node that has fsynced them counts twice.
fn count_acks(links: &Links, sent: &[(NodeIndex, u64)]) -> usize {
    let count = |synced| {
        let holders = sent.iter().filter(|(to, it)| links.has(*to, *it, synced));
        holders.count()
    };
    let (committed, fsynced) = (count(false), count(true));
    committed + fsynced
}

/// A task to wake on an event or at its deadline.
#[derive(Debug)]
struct Waiting {
    waker: Waker,
    awaited: Awaited,
    deadline: Instant,
    /// Set if the read may hedge. Every tick wakes it, and from this time on so does every frame.
    hedges_from_us: Option<u64>,
}

impl Waiting {
    /// Waits for the first unsettled reply of a batch.
    fn of(plane: &DataPlane, pending: &PendingReplies, deadline: Instant, waker: Waker) -> Self {
        // The reads that are confirmed together (`quorum/read_batch.rs`) settle before any other reply.
        if let Some(reads) = &pending.reads {
            let times = plane.times();
            let each = reads
                .hedged()
                .filter_map(|(request, it)| it.wait_until_us(&[request], &times));
            return Self {
                waker,
                awaited: Awaited::AllReads(reads.open().collect()),
                deadline,
                hedges_from_us: each.min(),
            };
        }
        let first_unsettled = pending.items.get(pending.settled.len());
        let open = first_unsettled.map(|item| &item.waits);
        // A lock's ticket wakes the task itself. `subscribe` returns true if its signal has come already.
        if matches!(open, Some(Waits::Lock(ticket)) if ticket.subscribe(&waker)) {
            waker.wake_by_ref();
        }
        // A forwarded read may still need the digest of a second owner, its witness.
        let witness = match open {
            Some(Waits::Sent(sent)) => sent.needed_witness(plane).map(|it| it.request),
            _ => None,
        };
        let awaited = match open {
            _ if witness.is_some() => Awaited::AnyRead(Recipients::from(witness.as_slice())),
            Some(Waits::Sent(sent)) => Awaited::Answer(sent.to, sent.number),
            Some(Waits::Read(read)) if read.open().next().is_some() => {
                Awaited::AnyRead(read.open().collect())
            }
            Some(Waits::Votes(votes)) => Awaited::AnyRead(Recipients::from(votes.open.as_slice())),
            Some(Waits::Consult(asked)) if !asked.open.is_empty() => {
                Awaited::AnyRead(Recipients::from(asked.open.as_slice()))
            }
            Some(Waits::Written { copies, wanted }) => {
                // Every partition needs its quorum, so it is enough to watch the first that lacks it.
                let is_short =
                    |one: &&Copies| copies.len() == 1 || one.shortfall(plane, *wanted).is_some();
                let short = copies.iter().find(is_short);
                short.map_or(Awaited::Anything, |one| {
                    Awaited::next_ack(&plane.links, one)
                })
            }
            // All replies are settled, but published messages may still be unanswered.
            None => match pending.pushes.last() {
                Some((to, number)) => Awaited::Answer(*to, *number),
                None => Awaited::Anything,
            },
            _ => Awaited::Anything,
        };
        let hedges_from_us = match (&awaited, open) {
            (Awaited::AnyRead(asked), Some(waits)) => {
                waits.hedging().wait_until_us(asked, &plane.times())
            }
            _ => None,
        };
        Self {
            waker,
            awaited,
            deadline,
            hedges_from_us,
        }
    }
}

/// The tasks of one worker that wait for peers.
#[derive(Debug, Default)]
pub struct Wakeups(Vec<Waiting>);

impl Wakeups {
    /// Wakes a task once, after the next frame or tick.
    pub fn add_for_any_frame(&mut self, waker: &Waker, now: Instant) {
        self.0.push(Waiting {
            waker: waker.clone(),
            awaited: Awaited::Anything,
            deadline: now,
            hedges_from_us: None,
        });
    }

    fn wake_those(&mut self, wants_group: bool, is_meant: impl Fn(&Waiting) -> bool) {
        self.0.retain(|one| {
            // A held acknowledgement can require that its write is repeated with a later timestamp. Only a polled
            // request starts the commit group that sends it, so `wants_group` wakes every task.
            let is_woken = wants_group || is_meant(one);
            if is_woken {
                one.waker.wake_by_ref();
            }
            !is_woken
        });
    }
}

impl DataPlane {
    /// Waits until a batch is settled, or its deadline is over. Poll again after each wake.
    ///
    /// `times` holds the current time and the deadline.
    pub fn poll(
        &mut self,
        pending: &mut PendingReplies,
        times: (Instant, Instant),
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let (now, deadline) = times;
        self.count_held_acks();
        pending.note_poll(now, deadline);
        // The deadline is extended for large transfers, and then by overtime (`pipeline/overtime.rs`).
        let timed_out = now >= deadline
            && now >= deadline + self.timeout_extension()
            && pending.check_overtime(self, now, deadline);
        if pending.advance(self, timed_out) {
            return Poll::Ready(());
        }
        let waiting = Waiting::of(self, pending, deadline, context.waker().clone());
        self.wakeups.0.push(waiting);
        Poll::Pending
    }

    /// Whether requests were queued for the next group since the last call.
    pub fn take_asking(&mut self) -> bool {
        std::mem::take(&mut self.wants_group)
    }

    /// Whether a task waits, replicas must be hurried, or an acknowledgement is held back for the seat state machine
    /// (see `quorum::acks`).
    pub fn is_waited_for(&self) -> bool {
        !self.wakeups.0.is_empty() || !self.held_acks.is_empty() || self.pairing.has_unawaited
    }

    /// Counts the held acknowledgements that are ready, and wakes all waiters.
    pub fn wake(&mut self) {
        self.count_held_acks();
        self.wakeups.0.drain(..).for_each(|one| one.waker.wake());
    }

    /// After a frame, wakes the waiters that it may satisfy and those that may have to hedge.
    pub fn wake_concerned(&mut self) {
        self.count_held_acks();
        let now_us = self.batch_us;
        let may_hedge = |from_us: u64| now_us >= from_us;
        let (links, restamps, node) = (&self.links, &self.restamps, &*self.node);
        self.wakeups.wake_those(self.wants_group, |one| {
            one.hedges_from_us.is_some_and(may_hedge)
                || one.awaited.has_arrived(links, restamps, node)
        });
    }

    /// On a tick, wakes the waiters that are due. Also covers changes that no frame signals: an abandoned link, an
    /// unsent request, or the local commit of a restamped write.
    pub fn wake_due(&mut self, now: Instant) {
        self.count_held_acks();
        let timeout_extension = self.timeout_extension();
        let (links, restamps, node) = (&self.links, &self.restamps, &*self.node);
        self.wakeups.wake_those(self.wants_group, |one| {
            let is_due = one.hedges_from_us.is_some() || now >= one.deadline + timeout_extension;
            is_due
                || one.awaited.has_arrived(links, restamps, node)
                || one.awaited.has_another_holdup(links)
        });
    }
}
