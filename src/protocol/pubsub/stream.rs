//! What an inbox has of one incarnation's messages.
//!
//! Each message below `received` has been delivered, is held, or is older than every subscription.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Entry, Incarnation, Position, Wanted};

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) of: Incarnation,
    pub(super) received: u64,
    /// The incarnation has published at least this many messages.
    pub(super) known: u64,
    /// The node's last known message in any incarnation, and when this node learned of it.
    pub(super) last_message: Option<(Position, u64)>,
    /// `known` will not grow.
    pub(super) is_final: bool,
    /// A time on the incarnation's clock before the oldest subscription. `None`: no contact since that subscription.
    pub(super) since_us: Option<u64>,
    /// The value of `known` that this node's own messages have last stated.
    stated: u64,
    /// The entries that wait for earlier ones, by number.
    held: BTreeMap<u64, Arc<Entry>>,
    pub(super) held_bytes: usize,
}

impl Stream {
    pub(super) fn new(of: Incarnation) -> Self {
        Self {
            of,
            received: 0,
            known: 0,
            last_message: None,
            is_final: false,
            since_us: None,
            stated: 0,
            held: BTreeMap::new(),
            held_bytes: 0,
        }
    }

    /// Records that the incarnation has published this many messages.
    pub(super) fn learn(&mut self, count: u64, now_us: u64) {
        if count > self.known {
            self.known = count;
            self.last_message = Some((self.position(count), now_us));
        }
    }

    /// No message below this number is still to be delivered.
    pub(super) fn delivered(&self) -> u64 {
        self.next_held().map_or(self.received, |it| it.number)
    }

    /// Whether the incarnation has stopped cleanly, and none of its messages is outstanding.
    pub(super) fn has_ended(&self) -> bool {
        self.is_final && self.delivered() >= self.known
    }

    pub(super) fn has(&self, number: u64) -> bool {
        number < self.received || self.held.contains_key(&number)
    }

    /// The held entry that waits for no other entry of this stream.
    pub(super) fn next_held(&self) -> Option<&Arc<Entry>> {
        if self.held.is_empty() {
            return None;
        }
        self.held
            .values()
            .next()
            .filter(|it| it.number < self.received)
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.held.values()
    }

    pub(super) fn hold(&mut self, entry: Arc<Entry>) {
        debug_assert!(!self.has(entry.number));
        self.held_bytes += entry.bytes();
        self.held.insert(entry.number, entry);
        self.receive_held();
    }

    /// Records that no message below `number` is still to be delivered.
    pub(super) fn advance(&mut self, number: u64) {
        while let Some(first) = self.held.first_entry().filter(|it| *it.key() < number) {
            self.held_bytes -= first.remove().bytes();
        }
        self.received = self.received.max(number);
        self.receive_held();
    }

    fn receive_held(&mut self) {
        while self.held.contains_key(&self.received) {
            self.received += 1;
        }
    }

    /// Gives up all known messages, because their subscribers have gone.
    pub(super) fn reset(&mut self) {
        self.advance(self.known);
        self.since_us = None;
    }

    /// The request for the missing messages, if there are any.
    pub(super) fn wanted(&self) -> Option<Wanted> {
        self.missing_until(self.known)
    }

    /// The request for the messages below this number that have not arrived, if there can be any.
    pub(super) fn missing_until(&self, until: u64) -> Option<Wanted> {
        let wanted = Wanted {
            from: self.position(self.received),
            until,
            since_us: self.since_us?,
        };
        (self.received < until).then_some(wanted)
    }

    /// The known position, if it has grown since the last call.
    pub(super) fn take_news(&mut self) -> Option<Position> {
        let before = std::mem::replace(&mut self.stated, self.known);
        (before < self.known).then(|| self.position(self.known))
    }

    fn position(&self, count: u64) -> Position {
        Position {
            actor: self.of.actor,
            count,
        }
    }
}
