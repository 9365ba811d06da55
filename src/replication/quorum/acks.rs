//! Applies the acknowledgements of replicas to pending writes.
//!
//! An acknowledgement counts at once, unless it carries a notice that this node is not the seat. Then the node gives up
//! the seat before it acknowledges the write (`docs/internals/seats.md`). That peer's later acknowledgements wait too.

use std::sync::Arc;

use crate::node::replication::routing_table::NodeIndex;
use crate::replication::codec::operations::{Acknowledged, given_up};
use crate::replication::data_plane::DataPlane;

/// An acknowledgement from a replica that has promised a later epoch. It counts only after this node is unseated.
pub(crate) struct Held {
    pub(crate) from: NodeIndex,
    /// Identifies the notice to the seat state machine.
    ticket: u64,
    ack: Acknowledged,
}

impl DataPlane {
    /// Counts an acknowledgement. One with a notice, and all later ones from that peer, wait until the seat state
    /// machine has handled the notice.
    pub(in crate::replication) fn acknowledged(&mut self, from: NodeIndex, ack: Acknowledged) {
        let behind = self.held.iter().rev().find(|held| held.from == from);
        let ticket = match (ack.notices.is_empty(), self.view.node(from)) {
            (false, Some(known)) => Some(self.node.seats.promised(known.id, &ack.notices)),
            _ => behind.map(|held| held.ticket),
        };
        match ticket {
            Some(ticket) => self.held.push(Held { from, ticket, ack }),
            None => self.count(from, &ack),
        }
    }

    /// Counts the held acknowledgements once the seat state machine has handled their notices and published the result.
    pub fn let_count(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let node = Arc::clone(&self.node);
        let (ready, held) = std::mem::take(&mut self.held)
            .into_iter()
            .partition(|held| node.seats.is_published(held.ticket));
        self.held = held;
        for Held { from, ack, .. } in ready {
            // Shadowed writes are restamped with the next group, so make sure that there is one.
            self.is_asking |= !ack.hidden.is_empty();
            self.count(from, &ack);
        }
    }

    fn count(&mut self, from: NodeIndex, ack: &Acknowledged) {
        let (back, hidden) = self.link(from).acknowledged(ack);
        #[cfg(test)]
        if self.has_injected_bugs {
            for (number, ..) in hidden {
                self.link(from).let_count(number);
            }
            return;
        }
        self.again.hidden(from, hidden, ack.committed);
        if !back.is_empty() {
            // The peer's disk is full or its log has failed. It has missed these writes as if it were down.
            let routing = Arc::clone(&self.view);
            given_up(from, &routing, &back, &mut self.refused);
        }
        self.measure_acknowledged(from);
    }
}
