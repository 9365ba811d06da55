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
use super::pipeline::{PendingReplies, Waits};
use super::quorum::write::Copies;
use crate::node::replication::routing_table::NodeIndex;

/// Recipients, each with the request's number on its link.
type Recipients = SmallVec<[(NodeIndex, u64); 3]>;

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
    /// A change in the acknowledgements of a write: its recipients, and the last result of `DataPlane::count_acks` for
    /// them.
    Ack(Recipients, usize),
}

/// A task to wake on an event or at its deadline.
#[derive(Debug)]
pub(crate) struct Waiting {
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
            return Self {
                waker,
                awaited: Awaited::AllReads(reads.open().collect()),
                deadline,
                hedges_from_us: reads.next_hedge_us(plane),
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
            Some(Waits::Sent(sent)) => sent.needed_witness(plane).map(|it| (it.to, it.number)),
            _ => None,
        };
        let awaited = match open {
            _ if witness.is_some() => Awaited::AnyRead(Recipients::from_slice(witness.as_slice())),
            Some(Waits::Sent(sent)) => Awaited::Answer(sent.to, sent.number),
            Some(Waits::Read(read)) if read.open().next().is_some() => {
                Awaited::AnyRead(read.open().collect())
            }
            Some(Waits::Votes(votes)) => Awaited::AnyRead(Recipients::from_slice(&votes.open)),
            Some(Waits::Consult(asked)) if !asked.sent.is_empty() => {
                Awaited::AnyRead(Recipients::from_slice(&asked.sent))
            }
            Some(Waits::Written { copies, wanted }) => {
                // Every partition needs its quorum, so it is enough to watch the first that lacks it.
                let is_short =
                    |one: &&Copies| copies.len() == 1 || one.shortfall(plane, *wanted).is_some();
                let short = copies.iter().find(is_short);
                short.map_or(Awaited::Anything, |one| plane.next_ack(one))
            }
            // All replies are settled, but published messages may still be unanswered.
            None => match pending.pushes.last() {
                Some((to, number)) => Awaited::Answer(*to, *number),
                None => Awaited::Anything,
            },
            _ => Awaited::Anything,
        };
        // Only reads hedge.
        let hedges_from_us = match open {
            Some(Waits::Read(read)) => read.next_hedge_us(plane),
            Some(Waits::Votes(votes)) => votes.next_hedge_us(plane),
            _ => plane.hedges_from_us(witness.into_iter()),
        };
        Self {
            waker,
            awaited,
            deadline,
            hedges_from_us,
        }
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
        self.waiting.push(waiting);
        Poll::Pending
    }

    /// Wakes a task once, after the next frame or tick.
    pub(crate) fn wake_on_any_frame(&mut self, waker: &Waker) {
        self.waiting.push(Waiting {
            waker: waker.clone(),
            awaited: Awaited::Anything,
            deadline: self.node.clock.now(),
            hedges_from_us: None,
        });
    }

    /// Whether requests were queued for the next group since the last call.
    pub fn take_asking(&mut self) -> bool {
        std::mem::take(&mut self.wants_group)
    }

    /// Whether a task waits, replicas must be hurried, or an acknowledgement is held back for the seat state machine
    /// (see `quorum::acks`).
    pub fn is_waited_for(&self) -> bool {
        !self.waiting.is_empty() || !self.held_acks.is_empty() || self.pairing.has_unawaited
    }

    /// Counts the held acknowledgements that are ready, and wakes all waiters.
    pub fn wake(&mut self) {
        self.count_held_acks();
        self.waiting.drain(..).for_each(|one| one.waker.wake());
    }

    /// After a frame, wakes the waiters that it may satisfy and those that may have to hedge.
    pub fn wake_concerned(&mut self) {
        self.count_held_acks();
        let now_us = self.batch_us;
        let may_hedge = |from_us: u64| now_us >= from_us;
        self.wake_those(|plane, one| {
            one.hedges_from_us.is_some_and(may_hedge) || plane.has_arrived(&one.awaited)
        });
    }

    /// On a tick, wakes the waiters that are due. Also covers changes that no frame signals: an abandoned link, an
    /// unsent request, or the local commit of a restamped write.
    pub fn wake_due(&mut self, now: Instant) {
        self.count_held_acks();
        let timeout_extension = self.timeout_extension();
        self.wake_those(|plane, one| {
            let is_due = one.hedges_from_us.is_some() || now >= one.deadline + timeout_extension;
            is_due || plane.has_arrived(&one.awaited)
        });
    }

    fn wake_those(&mut self, is_meant: impl Fn(&Self, &Waiting) -> bool) {
        // The list is taken out, because `is_meant` borrows all of `self`.
        let mut waiting = std::mem::take(&mut self.waiting);
        let plane = &*self;
        waiting.retain(|one| {
            // A held acknowledgement can require that its write is repeated with a later timestamp. Only a polled
            // request starts the commit group that sends it, so `wants_group` wakes every task.
            let is_woken = plane.wants_group || is_meant(plane, one);
            if is_woken {
                one.waker.wake_by_ref();
            }
            !is_woken
        });
        self.waiting = waiting;
    }

    fn has_arrived(&self, awaited: &Awaited) -> bool {
        let has_ended = |(to, number): &(NodeIndex, u64)| {
            self.link_of(*to)
                .is_none_or(|link| !link.reads.is_waiting(*number))
        };
        match awaited {
            Awaited::Anything => true,
            // An abandoned write is *held* while the peer may still begin it. Its client gets no error before then.
            Awaited::Answer(to, number) => self.link_of(*to).is_none_or(|link| {
                !link.commands.is_waiting(*number) && !self.is_held(*to, *number)
            }),
            Awaited::AnyRead(asked) => asked.iter().any(has_ended),
            Awaited::AllReads(asked) => asked.iter().all(has_ended),
            // A restamped write is acknowledged under other operation numbers.
            Awaited::Ack(sent, copies) => {
                self.count_acks(sent) != *copies
                    || sent.iter().any(|one| self.restamps.is_restamped(*one))
            }
        }
    }

    /// The event that one more node acknowledges or fsyncs these operations.
    fn next_ack(&self, copies: &Copies) -> Awaited {
        // Only the last operation's copies are counted. An earlier one may have fewer, so then any copy wakes the task.
        let had = if copies.count > 1 {
            0
        } else {
            self.count_acks(&copies.sent)
        };
        Awaited::Ack(copies.sent.clone(), had)
    }

    /// Counts the nodes that have these operations. A node that has fsynced them counts twice.
    fn count_acks(&self, sent: &[(NodeIndex, u64)]) -> usize {
        let count = |synced| {
            let holders = sent.iter().filter(|(to, it)| self.has(*to, *it, synced));
            holders.count()
        };
        let (committed, fsynced) = (count(false), count(true));
        committed + fsynced
    }
}
