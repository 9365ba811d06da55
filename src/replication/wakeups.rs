//! Wakes the connections that wait for peers.
//!
//! Who waits for other nodes, and for what: what a peer sends wakes those whom it concerns, and time those whose time
//! it is. Were all woken, each of fifty clients would be looked at fifty times for one reply, and each of ten thousand
//! that wait for a slow node a hundred times a second.

use std::task::{Context, Poll, Waker};
use std::time::Instant;

use smallvec::SmallVec;

use super::data_plane::Plane;
use super::pipeline::{Pass, Waits};
use super::quorum::write::Copies;
use crate::node::replication::routing_table::NodeIndex;

/// Who was sent something, and its number there.
type Sent = SmallVec<[(NodeIndex, u64); 3]>;

/// What comes first of all that a pass waits for.
#[derive(Debug)]
enum Awaited {
    /// Whatever comes may be it, and so may what nobody tells of: this node's own copy grows.
    Anything,
    /// The answer to this command.
    Answer(NodeIndex, u64),
    /// The word of one of these owners on what was read.
    Word(Sent),
    /// One more copy of a write than there are, in any of these operations.
    Copy(Sent, usize),
}

/// One who waits, to be looked at again once something has come, or its time.
#[derive(Debug)]
pub(crate) struct Waiting {
    waker: Waker,
    awaited: Awaited,
    /// When it ends as it stands.
    deadline: Instant,
    /// It may ask somebody else before, and is woken each time that the clock is looked at, and from this time on, in
    /// microseconds, by whatever comes.
    hedges_from_us: Option<u64>,
}

impl Waiting {
    /// For the first reply of a pass that is not settled.
    fn of(plane: &Plane, pass: &Pass, deadline: Instant, waker: Waker) -> Self {
        let open = pass.items.get(pass.settled.len()).map(|item| &item.waits);
        if matches!(open, Some(Waits::Lock(ticket)) if ticket.subscribe(&waker)) {
            waker.wake_by_ref();
        }
        let awaited = match open {
            Some(Waits::Sent { to, number, .. }) => Awaited::Answer(*to, *number),
            Some(Waits::Read(read)) if read.open().next().is_some() => {
                Awaited::Word(read.open().collect())
            }
            Some(Waits::Before(asked)) if !asked.sent.is_empty() => {
                Awaited::Word(Sent::from_slice(&asked.sent))
            }
            Some(Waits::Written { copies, wanted }) => {
                // All are needed: whoever waits for the first that is short need not look at the others.
                let is_short =
                    |one: &&Copies| copies.len() == 1 || one.short(plane, *wanted).is_some();
                let short = copies.iter().find(is_short);
                short.map_or(Awaited::Anything, |one| plane.copy_of(one))
            }
            None => match pass.told.last() {
                Some((to, number)) => Awaited::Answer(*to, *number),
                None => Awaited::Anything,
            },
            _ => Awaited::Anything,
        };
        // Others may be asked instead.
        let hedges_from_us = match open {
            Some(Waits::Read(read)) => read.next_hedge_us(plane),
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

impl Plane {
    /// Waits until a pass is settled, or its deadline is over. Poll again after each wake.
    pub fn poll(
        &mut self,
        pass: &mut Pass,
        (now, deadline): (Instant, Instant),
        context: &mut Context<'_>,
    ) -> Poll<()> {
        self.let_count();
        let late = now >= deadline
            && now >= deadline + self.respite()
            && pass.is_out_of_time(self, now, deadline);
        if pass.advance(self, late) {
            return Poll::Ready(());
        }
        let waiting = Waiting::of(self, pass, deadline, context.waker().clone());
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

    /// Is there something more for the next group since this was last called?
    pub fn take_asking(&mut self) -> bool {
        std::mem::take(&mut self.is_asking)
    }

    /// Does anybody wait?
    pub fn is_waited_for(&self) -> bool {
        !self.waiting.is_empty() || !self.held.is_empty()
    }

    /// Lets acknowledgements count that were held, and wakes everyone who waits.
    pub fn wake(&mut self) {
        self.let_count();
        self.waiting.drain(..).for_each(|one| one.waker.wake());
    }

    /// Something has come from a peer: wakes those for whom it may be enough, and those who may have to ask another one.
    pub fn wake_concerned(&mut self) {
        self.let_count();
        let now_us = self.pass_us;
        let may_hedge = |from_us: u64| now_us >= from_us;
        self.wake_those(|plane, one| {
            one.hedges_from_us.is_some_and(may_hedge) || plane.has_come(&one.awaited)
        });
    }

    /// Time has passed: wakes those whose time it is, and those for whom something has changed that no frame told of: a
    /// link was given up, a request has never left, a write that was minted again is committed here.
    pub fn wake_due(&mut self, now: Instant) {
        self.let_count();
        let respite = self.respite();
        self.wake_those(|plane, one| {
            let is_due = one.hedges_from_us.is_some() || now >= one.deadline + respite;
            is_due || plane.has_come(&one.awaited)
        });
    }

    fn wake_those(&mut self, is_meant: impl Fn(&Self, &Waiting) -> bool) {
        let mut waiting = std::mem::take(&mut self.waiting);
        let plane = &*self;
        waiting.retain(|one| {
            // A held acknowledgement can ask for a restamp. Only a request that is polled starts the group for it.
            let is_woken = plane.is_asking || is_meant(plane, one);
            if is_woken {
                one.waker.wake_by_ref();
            }
            !is_woken
        });
        self.waiting = waiting;
    }

    fn has_come(&self, awaited: &Awaited) -> bool {
        match awaited {
            Awaited::Anything => true,
            Awaited::Answer(to, number) => self.link_of(*to).is_none_or(|link| {
                !link.commands.is_waiting(*number) && !self.is_held(*to, *number)
            }),
            Awaited::Word(asked) => asked.iter().any(|(to, number)| {
                self.link_of(*to)
                    .is_none_or(|link| !link.reads.is_waiting(*number))
            }),
            // Another operation may stand for it, whose copies come by other numbers.
            Awaited::Copy(sent, copies) => {
                self.copies(sent) != *copies || sent.iter().any(|one| self.again.is_minted(*one))
            }
        }
    }

    /// One more copy of these operations than there are.
    fn copy_of(&self, copies: &Copies) -> Awaited {
        // Of several the last one's are counted: those before it may be short where it is not.
        let had = if copies.count > 1 {
            0
        } else {
            self.copies(&copies.sent)
        };
        Awaited::Copy(copies.sent.clone(), had)
    }

    /// How many nodes have these operations; whose disk has them, too, counts twice.
    fn copies(&self, sent: &[(NodeIndex, u64)]) -> usize {
        let has = |synced| {
            let those = sent.iter();
            those
                .filter(|(to, number)| self.has(*to, *number, synced))
                .count()
        };
        has(false) + has(true)
    }
}
