//! The values of a stream's elements. Numbers are varints, and an ID is two of them.
//!
//! ```text
//! header:   | last ID | greatest deleted ID | entries added |
//! run:      | owner | first ID | last ID | entries added |
//! group:    | resets | start ID | last delivered ID | entries read + 1, or 0 | delivered spans | acknowledged spans |
//! spans:    | count | run, first ID, last ID ... |
//! consumer: | seen ms | active ms, or 0 |
//! pending:  | delivered ms | deliveries | previous ID | consumer |
//! entry:    | ms since the previous ID | its sequence number | length, field or value ... |
//! ```
//!
//! A value that ends early reads as zeros from there on.

use super::name::{CONSUMER, EntryKey, GROUP, HEADER, PENDING, RUN};
use super::spans::{Span, Spans};
use crate::datatypes::brief::Brief;
use crate::datatypes::stream::Id;
use crate::types::injected::{Bug, is_injected};
use crate::version::wire::{Reader, put_varint};

struct Decoder<'b>(Reader<'b>);

impl<'b> Decoder<'b> {
    fn new(bytes: &'b [u8]) -> Self {
        Self(Reader::new(bytes))
    }

    fn number(&mut self) -> u64 {
        self.0.varint().unwrap_or(0)
    }

    fn id(&mut self) -> Id {
        Id::new(self.number(), self.number())
    }

    fn spans(&mut self) -> Spans {
        let mut spans = Spans::default();
        for _ in 0..self.number().min(self.0.rest().len() as u64) {
            spans.insert(Span {
                run: self.number(),
                first: self.id(),
                last: self.id(),
            });
        }
        spans
    }
}

struct Encoder(Vec<u8>);

impl Encoder {
    fn new() -> Self {
        Self(Vec::with_capacity(128))
    }

    fn number(mut self, number: u64) -> Self {
        put_varint(&mut self.0, number);
        self
    }

    fn id(self, id: Id) -> Self {
        self.number(id.ms()).number(id.sequence())
    }

    fn spans(self, spans: &Spans) -> Self {
        let all = spans.as_slice();
        let put = |out: Self, span: &Span| out.number(span.run).id(span.first).id(span.last);
        all.iter().fold(self.number(all.len() as u64), put)
    }

    fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn finish(self) -> Brief {
        (*self.0).into()
    }
}

/// Keeps an empty stream in existence, and holds the totals that its runs do not record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub last: Id,
    pub max_deleted: Id,
    pub added: u64,
}

impl Header {
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut input = Decoder::new(bytes);
        Self {
            last: input.id(),
            max_deleted: input.id(),
            added: input.number(),
        }
    }

    pub fn encode(self) -> Brief {
        let out = Encoder::new().id(self.last).id(self.max_deleted);
        out.number(self.added).finish()
    }

    fn join(self, other: Self) -> Self {
        Self {
            last: self.last.max(other.last),
            max_deleted: self.max_deleted.max(other.max_deleted),
            added: self.added.max(other.added),
        }
    }
}

/// A sequence of entries that one writer has appended, with increasing IDs. The writer may continue a run only while it
/// has not lost its own earlier entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// Identifies the node process that may append to the run.
    pub owner: u64,
    pub first: Id,
    pub last: Id,
    pub added: u64,
}

impl Run {
    /// The owner of a run that no writer continues.
    pub const ENDED: u64 = 0;

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut input = Decoder::new(bytes);
        Self {
            owner: input.number(),
            first: input.id(),
            last: input.id(),
            added: input.number(),
        }
    }

    pub fn encode(self) -> Brief {
        let out = Encoder::new().number(self.owner).id(self.first);
        out.id(self.last).number(self.added).finish()
    }

    fn join(self, other: Self) -> Self {
        Self {
            owner: self.owner.min(other.owner),
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            added: self.added.max(other.added),
        }
    }
}

/// A consumer group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// How often the position was reset, for example by XGROUP SETID. Of two concurrent versions, the one with more
    /// resets replaces the other.
    pub(super) resets: u64,
    /// The group delivers only entries after this ID.
    pub(super) start: Id,
    pub last_delivered: Id,
    pub entries_read: Option<u64>,
    pub(super) delivered: Spans,
    /// A pending entry in these spans was acknowledged on another node, and counts as removed.
    pub(super) acknowledged: Spans,
}

impl Group {
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut input = Decoder::new(bytes);
        Self {
            resets: input.number(),
            start: input.id(),
            last_delivered: input.id(),
            entries_read: input.number().checked_sub(1),
            delivered: input.spans(),
            acknowledged: input.spans(),
        }
    }

    pub fn encode(&self) -> Brief {
        let read = self.entries_read.map_or(0, |read| read.saturating_add(1));
        let out = Encoder::new().number(self.resets).id(self.start);
        let out = out.id(self.last_delivered).number(read);
        out.spans(&self.delivered)
            .spans(&self.acknowledged)
            .finish()
    }

    fn join(self, other: Self) -> Self {
        if self.resets != other.resets {
            return std::cmp::max_by_key(self, other, |group| group.resets);
        }
        let is_swapped = other.start < self.start;
        let (mut joined, later) = if is_swapped {
            (other, self)
        } else {
            (self, other)
        };
        joined.last_delivered = joined.last_delivered.max(later.last_delivered);
        // Both versions may have counted the same entries, so counts that differ become unknown.
        joined.entries_read = joined
            .entries_read
            .filter(|_| joined.entries_read == later.entries_read);
        for span in later.delivered.as_slice() {
            joined.delivered.insert(*span);
        }
        for mut span in later.acknowledged.as_slice().iter().copied() {
            // Entries that only one version has skipped must still be delivered and acknowledged.
            if joined.start < later.start {
                span.first = span.first.max(later.start.next().unwrap_or(Id::MAX));
            }
            joined.acknowledged.insert(span);
        }
        joined
    }
}

/// Encodes two numbers as a consumer does, so concurrent values join to the greater of each.
pub(super) fn encode_pair(first: u64, second: u64) -> Brief {
    Encoder::new().number(first).number(second).finish()
}

pub(super) fn decode_pair(bytes: &[u8]) -> (u64, u64) {
    let mut input = Decoder::new(bytes);
    (input.number(), input.number())
}

/// When a consumer was last seen, and when it last got an entry (0: never).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    pub seen_ms: u64,
    pub active_ms: u64,
}

impl Consumer {
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut input = Decoder::new(bytes);
        Self {
            seen_ms: input.number(),
            active_ms: input.number(),
        }
    }

    pub fn encode(self) -> Brief {
        let out = Encoder::new().number(self.seen_ms);
        out.number(self.active_ms).finish()
    }

    fn join(self, other: Self) -> Self {
        Self {
            seen_ms: self.seen_ms.max(other.seen_ms),
            active_ms: self.active_ms.max(other.active_ms),
        }
    }
}

/// An entry that was delivered and not acknowledged. Of concurrent versions the greater wins: the later delivery.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pending {
    pub delivered_ms: u64,
    pub deliveries: u64,
    /// As in [`Entry::previous`]. The entry may be gone when it is acknowledged.
    pub previous: Id,
    pub consumer: Brief,
}

impl Pending {
    /// The delivery count saturates at this value.
    pub const DELIVERIES_MAX: u64 = i64::MAX as u64;

    /// Every real delivery time is above this value. An entry that XNACK has released stores a smaller number in
    /// `delivered_ms`: its position among the released entries.
    const TURNS: u64 = 1 << 39;

    /// Whether XNACK has released it. It then has no consumer, and is idle enough for any claim.
    pub fn is_released(&self) -> bool {
        self.consumer.is_empty() && self.delivered_ms < Self::TURNS
    }

    pub fn belongs_to(&self, consumer: &[u8]) -> bool {
        *self.consumer == *consumer && !self.is_released()
    }

    /// The time of the last delivery, or 0 for a released entry.
    pub fn shown_ms(&self) -> u64 {
        if self.is_released() {
            0
        } else {
            self.delivered_ms
        }
    }

    /// Whether it has been idle for at least this long.
    pub fn is_idle(&self, now_ms: u64, least_ms: i64) -> bool {
        self.is_released() || now_ms.saturating_sub(self.delivered_ms) as i64 >= least_ms
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let mut input = Decoder::new(bytes);
        Self {
            delivered_ms: input.number(),
            deliveries: input.number(),
            previous: input.id(),
            consumer: input.0.rest().into(),
        }
    }

    pub fn encode(&self) -> Brief {
        let out = Encoder::new()
            .number(self.delivered_ms)
            .number(self.deliveries);
        out.id(self.previous).bytes(&self.consumer).finish()
    }
}

/// An entry. A long value is shared with the collection.
#[derive(Clone, Debug)]
pub struct Entry {
    pub key: EntryKey,
    pub(super) value: Brief,
}

impl Entry {
    /// The value of an entry with these fields and values.
    pub fn encode<'w>(id: Id, previous: Id, words: impl Iterator<Item = &'w [u8]>) -> Brief {
        let out = Encoder::new().number(id.ms().wrapping_sub(previous.ms()));
        let put = |out: Encoder, word: &[u8]| out.number(word.len() as u64).bytes(word);
        words.fold(out.number(previous.sequence()), put).finish()
    }

    /// The ID of the entry before it in its run, or `0-0`.
    pub fn previous(&self) -> Id {
        let since = Decoder::new(&self.value).id();
        Id::new(self.key.id.ms().wrapping_sub(since.ms()), since.sequence())
    }

    /// Each field, followed by its value.
    pub fn words(&self) -> impl Iterator<Item = &[u8]> {
        let mut input = Decoder::new(&self.value);
        input.id();
        std::iter::from_fn(move || {
            let length = input.0.varint().ok()?;
            input.0.bytes(length).ok()
        })
    }
}

/// Joins the concurrent values of an element, independently of their order. Returns `None` if any one of them will do.
pub fn join<'v>(name: &[u8], values: impl Iterator<Item = &'v [u8]>) -> Option<Brief> {
    Some(match *name.first()? {
        HEADER => values.map(Header::decode).reduce(Header::join)?.encode(),
        RUN => values.map(Run::decode).reduce(Run::join)?.encode(),
        GROUP if is_injected(Bug::LaterGroupWins) => return None,
        GROUP => values.map(Group::decode).reduce(Group::join)?.encode(),
        CONSUMER => values
            .map(Consumer::decode)
            .reduce(Consumer::join)?
            .encode(),
        PENDING => values.map(Pending::decode).max()?.encode(),
        _ => return None,
    })
}
