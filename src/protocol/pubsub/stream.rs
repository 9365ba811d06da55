//! What an inbox has of one incarnation's messages.
//!
//! Each message below `received` has been delivered, is held, has no subscriber here, or is older than every
//! subscription.

use std::collections::BTreeMap;
use std::ops::Range;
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
    /// This node's later messages must follow this many. A message that only some nodes get does not count.
    pub(super) common: u64,
    /// The value of `common` that this node's own messages have last stated, and the first one that did.
    stated: u64,
    stated_at: u64,
    /// The incarnation skips messages, so only it can say whether a missing one is meant for this node.
    pub(super) is_selective: bool,
    /// The start and end of each range of skipped messages that follows a gap.
    skipped: BTreeMap<u64, u64>,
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
            common: 0,
            stated: 0,
            stated_at: 0,
            is_selective: false,
            skipped: BTreeMap::new(),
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

    /// Records that these messages have no subscriber here.
    pub(super) fn skip(&mut self, numbers: Range<u64>) {
        self.is_selective = true;
        if numbers.start <= self.received {
            self.received = self.received.max(numbers.end);
        } else if !numbers.is_empty() {
            let end = self.skipped.entry(numbers.start).or_default();
            *end = numbers.end.max(*end);
        }
        self.receive_held();
    }

    fn receive_held(&mut self) {
        loop {
            let first = self.skipped.first_entry();
            if let Some(range) = first.filter(|it| *it.key() <= self.received) {
                self.received = self.received.max(range.remove());
            } else if self.held.contains_key(&self.received) {
                self.received += 1;
            } else {
                return;
            }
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

    /// The position that this node's message `number` must state, for recipients that lack those from `since` on.
    pub(super) fn take_news(&mut self, since: u64, number: u64) -> Option<Position> {
        if self.stated < self.common {
            (self.stated, self.stated_at) = (self.common, number);
        }
        (self.stated > 0 && self.stated_at >= since).then(|| self.position(self.stated))
    }

    pub(super) fn position(&self, count: u64) -> Position {
        Position {
            actor: self.of.actor,
            count,
        }
    }
}
