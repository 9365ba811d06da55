//! The recent messages of idempotent producers, by which XADD recognises a retry.
//!
//! ```text
//! window:   | prefix | 0 |                                     seconds, messages per producer
//! counts:   | prefix | 1 |                                     messages added, duplicates
//! by name:  | prefix | 2 | producer 16 | message 16 | ID 16 |
//! by entry: | prefix | 3 | producer 16 | ID 16 | message 16 |
//! ```
//!
//! The prefix is that of the consumers of a group whose name is too long to exist. So every release with streams
//! stores, merges and loads these elements, and none takes them for entries.

use std::ops::Range;

use sha2::{Digest as _, Sha256};

use super::name::{CONSUMER, Name};
use super::value::{decode_pair, encode_pair};
use super::{Read, Stream};
use crate::datatypes::brief::Brief;
use crate::datatypes::stream::Id;
use crate::record::Kind;

const PREFIX: [u8; 5] = [CONSUMER, 0xff, 0xff, 0xff, 0xff];
const WINDOW: u8 = 0;
const COUNTS: u8 = 1;
const BY_NAME: u8 = 2;
const BY_ENTRY: u8 = 3;

/// Precedes a fingerprint that takes the place of a name in a payload.
const SAVED_PREFIX: &[u8] = b"\0dynamo:";

/// Each new message checks this many stored ones for expiry. That removes the messages of inactive producers.
const SWEPT: u64 = 4;

fn name(tag: u8, numbers: &[u128]) -> Name {
    let numbers = numbers.iter().flat_map(|number| number.to_be_bytes());
    PREFIX.into_iter().chain([tag]).chain(numbers).collect()
}

/// The three numbers in the name of a `BY_NAME` or `BY_ENTRY` element.
fn numbers(name: &[u8]) -> Option<[u128; 3]> {
    let [first, second, third] = name.get(PREFIX.len() + 1..)?.as_chunks::<16>().0 else {
        return None;
    };
    Some([*first, *second, *third].map(u128::from_be_bytes))
}

/// The first 128 bits of a SHA-256. They stand for a name of any length.
fn fingerprint<'w>(words: impl IntoIterator<Item = &'w [u8]>) -> u128 {
    let mut hasher = Sha256::new();
    for word in words {
        hasher.update((word.len() as u64).to_le_bytes());
        hasher.update(word);
    }
    let hash: [u8; 32] = hasher.finalize().into();
    hash.first_chunk()
        .map_or(0, |half| u128::from_be_bytes(*half))
}

/// The message name that IDMPAUTO derives from fields and values. The order of the fields does not matter.
pub fn content_name(words: &[&[u8]]) -> [u8; 16] {
    let mut pairs: Vec<&[&[u8]]> = words.chunks(2).collect();
    pairs.sort_unstable();
    fingerprint(pairs.into_iter().flatten().copied()).to_be_bytes()
}

/// Identifies a message by the fingerprints of its producer's ID and of its own ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    pub producer: u128,
    name: u128,
}

impl Message {
    pub fn new(producer: &[u8], name: &[u8]) -> Self {
        Self {
            producer: fingerprint([producer]),
            name: fingerprint([name]),
        }
    }

    /// The names that stand for the producer and the message in a payload.
    pub fn saved(self) -> [Vec<u8>; 2] {
        [self.producer, self.name].map(|it| [SAVED_PREFIX, it.to_be_bytes().as_slice()].concat())
    }

    /// Like [`Self::new`], for the names in a payload: real ones, or those of [`Self::saved`].
    pub fn restored(producer: &[u8], name: &[u8]) -> Self {
        let [producer, name] = [producer, name].map(|word| {
            let saved = word
                .strip_prefix(SAVED_PREFIX)
                .and_then(|it| <[u8; 16]>::try_from(it).ok());
            saved.map_or_else(|| fingerprint([word]), u128::from_be_bytes)
        });
        Self { producer, name }
    }

    /// The names of the two elements which record that this message was added as the entry `id`.
    pub fn elements(self, id: Id) -> [Name; 2] {
        [
            name(BY_NAME, &[self.producer, self.name, id.0]),
            name(BY_ENTRY, &[self.producer, id.0, self.name]),
        ]
    }
}

/// How long a stream retains a message for deduplication, and how many messages it retains per producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    pub seconds: u64,
    pub messages: u64,
}

impl Window {
    /// Redis's defaults.
    const DEFAULT: (u64, u64) = (100, 100);

    /// Whether the message of the entry `id` is still within the window. As in Redis, the ID gives its age.
    pub fn covers(self, id: Id, now_ms: u64) -> bool {
        now_ms.saturating_sub(id.ms()) / 1_000 < self.seconds
    }

    pub fn element(self) -> (Name, Brief) {
        (name(WINDOW, &[]), encode_pair(self.seconds, self.messages))
    }
}

/// The totals that XINFO STREAM shows.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    pub added: u64,
    pub duplicates: u64,
}

impl Counts {
    pub fn element(self) -> (Name, Brief) {
        (name(COUNTS, &[]), encode_pair(self.added, self.duplicates))
    }
}

/// The producers of a stream.
#[derive(Clone, Copy)]
pub struct Producers<'c>(Stream<'c>);

impl<'c> Producers<'c> {
    pub fn of(stream: Stream<'c>) -> Read<Self> {
        stream.require(CONSUMER).map(|()| Self(stream))
    }

    /// Whether the stream has ever had an idempotent message, or a window of its own.
    pub fn are_used(self) -> bool {
        self.0
            .starting(Name::from(&PREFIX), PREFIX.len())
            .next()
            .is_some()
    }

    pub fn window(self) -> Window {
        let (seconds, messages) = self
            .0
            .value(&name(WINDOW, &[]))
            .map_or(Window::DEFAULT, decode_pair);
        Window { seconds, messages }
    }

    pub fn counts(self) -> Counts {
        let (added, duplicates) = decode_pair(self.0.value(&name(COUNTS, &[])).unwrap_or_default());
        Counts { added, duplicates }
    }

    /// The ID of the entry that this message added, if that is still within the window.
    pub fn entry_of(self, message: Message, now_ms: u64) -> Option<Id> {
        let first = name(BY_NAME, &[message.producer, message.name]);
        let window = self.window();
        let shared = first.len();
        let found = self
            .0
            .starting(first, shared)
            .filter_map(|it| numbers(&it.name()));
        found
            .map(|[_, _, id]| Id(id))
            .find(|id| window.covers(*id, now_ms))
    }

    /// The ranks of the messages of the producers from `first` to `last`.
    fn ranks(self, first: u128, last: u128) -> Range<usize> {
        self.0.rank(&name(BY_ENTRY, &[first]))
            ..self
                .0
                .rank(&name(BY_ENTRY, &[last, u128::MAX, u128::MAX, 0]))
    }

    fn at(self, rank: usize) -> Option<(Message, Id)> {
        let [producer, id, name] = numbers(&self.0.0.element_at(Kind::Stream, rank)?.name())?;
        Some((Message { producer, name }, Id(id)))
    }

    /// All stored messages by producer, including those that have left the window.
    pub fn messages(self) -> Vec<(Message, Id)> {
        self.ranks(0, u128::MAX)
            .filter_map(|rank| self.at(rank))
            .collect()
    }

    /// The messages to remove before this one is added: its producer's oldest, and a sample of expired ones.
    pub fn displaced_by(self, new: Message, now_ms: u64) -> Vec<(Message, Id)> {
        let window = self.window();
        let own = self.ranks(new.producer, new.producer);
        let all = self.ranks(0, u128::MAX);
        let excess = (own.len() + 1).saturating_sub(window.messages as usize);
        let start = ((new.producer ^ new.name) as u64).wrapping_add(now_ms);
        let sample = (0..SWEPT).filter_map(|step| {
            let offset = start.wrapping_add(step).checked_rem(all.len() as u64)?;
            self.at(all.start + offset as usize)
        });
        let expired = sample.filter(|(_, id)| !window.covers(*id, now_ms));
        own.take(excess)
            .filter_map(|rank| self.at(rank))
            .chain(expired)
            .collect()
    }
}
