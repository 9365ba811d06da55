//! The state that a command keeps from one attempt to the next.

use std::time::Duration;

use super::Router;
use crate::membership::Capability;
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::receipts::Repeat;
use crate::replication::codec::{BRIEF, CommandItem};
use crate::replication::pipeline::{SavedSession, Waits};
use crate::replication::quorum::read_before_write::Consulted;

impl Router<'_> {
    /// Restores the quorum reads and the lock ticket from the next command's previous attempt.
    pub fn set_consulted(&mut self, mut consulted: Consulted) {
        self.gate.ticket = consulted.ticket.take();
        self.consulted = consulted;
    }

    /// Marks the command's reads as already compared with other owners. They are not compared again, or a constantly
    /// written key could never be read.
    pub fn set_compared(&mut self, compared: bool) {
        self.compared = compared;
    }

    /// Records whether the next command was forwarded before, to a node that did not run it.
    pub(crate) fn set_refused(&mut self, was_refused: bool) {
        self.was_refused = was_refused;
    }

    /// Sets the time by which the next write must begin, in microseconds since this node started.
    pub(in crate::replication) fn set_deadline(&mut self, deadline_us: Option<u64>) {
        self.deadline_us = deadline_us;
    }

    /// Marks the next command as the second run of a lost write.
    pub(crate) fn set_repeat(&mut self, repeat: Option<Repeat>) {
        self.repeat = repeat;
    }

    /// Whether the router has declined to repeat a lost write. The caller must not try it again.
    pub(crate) fn declines_repeat(&self) -> bool {
        self.declines_repeat
    }

    /// How many replies wait.
    pub(crate) fn waiting(&self) -> usize {
        self.pending.len()
    }

    /// Does the reply of the command that has just run wait for other nodes?
    pub(crate) fn has_unplaced(&self) -> bool {
        self.unplaced > 0
    }

    /// Sets the time that remains for a command that has already waited.
    pub fn set_left(&mut self, left: Duration) {
        self.left_ms = (left + self.plane.timeout_extension()).as_millis() as u64;
    }

    /// Forwards a command with as much of its time as is left, and returns its number.
    pub(super) fn send_in_time<'k>(
        &mut self,
        to: NodeIndex,
        mut item: CommandItem<'_>,
        write: bool,
        words: impl ExactSizeIterator<Item = &'k [u8]>,
    ) -> u64 {
        let time_ms = match item.timeout_ms {
            0 => self.plane.view.request_timeout_ms,
            own => own,
        };
        // A write always states its timeout: the peer's default differs while a new setting spreads.
        if write || self.left_ms < time_ms {
            item.timeout_ms = time_ms.min(self.left_ms).max(1);
        }
        if write && self.is_brief(to, item.timeout_ms) {
            item.flags |= BRIEF;
        }
        let link = self.plane.link(to);
        if write {
            link.forward_write(&item, words, self.deadline_us)
        } else {
            link.command(&item, words)
        }
    }

    /// Whether a write gets half the usual time to begin, so that a failed seat delays its client by under half a
    /// second. It gets the full time if the seat has just refused a command: that seat may be overloaded, and would
    /// miss the shorter deadline.
    fn is_brief(&self, to: NodeIndex, timeout_ms: u64) -> bool {
        /// With a shorter timeout, the full window is short enough.
        const TIMEOUT_MIN_MS: u64 = 1_000;
        if self.forwarded {
            return self.has_short_window;
        }
        let plane = &*self.plane;
        let has_refused = plane
            .link_of(to)
            .is_some_and(|link| link.refused_until_us > plane.batch_us);
        timeout_ms >= TIMEOUT_MIN_MS
            && !self.was_refused
            && !has_refused
            && plane.view.supports(Capability::LinkHealth)
    }

    /// Takes the quorum reads and the lock ticket, for the command's next attempt.
    pub fn take_consulted(&mut self) -> Consulted {
        let mut consulted = std::mem::take(&mut self.consulted);
        consulted.ticket = self.gate.ticket.take();
        consulted
    }

    /// Saves the session state of a retried command, in case it needs another retry.
    pub fn keep_asked(&mut self, asked: SavedSession) {
        if self.unplaced > 0 {
            self.pending.ask_last(asked);
        }
    }

    /// Schedules a retry of the current command. `silent` suppresses its reply.
    pub fn try_again(&mut self, silent: bool) {
        let consulted = self.take_consulted();
        self.pending.order.postpone(&self.partitions);
        self.push(Waits::Retry { consulted, silent });
    }
}
