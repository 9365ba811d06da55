//! Reads the entries, groups and consumers of a stream from its collection, for the stream commands.
//!
//! A read fails if it needs elements that are only on disk or missing from an excerpt, and the error names them. So a
//! command finds out what to load by trying its reads before it runs.

use std::hash::Hasher as _;
use std::ops::Range;

use super::name::{self, CONSUMER, EntryKey, GROUP, HEADER, PENDING, RUN};
use super::value::{Consumer, Entry, Group, Header, Pending, Run};
use crate::datatypes::stream::Id;
use crate::record::collection::{
    ElementRef, ElementValue, LEAST_CELLS, Lack, Lacking, MOST_CELLS, STEP_BITS,
};
use crate::record::{Collection, Kind};
use crate::types::injected::{Bug, is_injected};

/// The error says what to load next.
pub type Read<T> = Result<T, Lack>;

const KIND: Kind = Kind::Stream;

/// The mask of the low bits of a place. Places that differ only in these bits are always loaded together.
const STEP: u64 = (1 << STEP_BITS) - 1;

/// A collection of kind [`Kind::Stream`].
#[derive(Clone, Copy, Debug)]
pub struct Stream<'c>(pub &'c Collection);

/// A request to load about `cells` elements, starting at `place`.
fn range(place: u64, is_back: bool, cells: usize) -> Lack {
    Lack::Range(Lacking {
        kind: KIND,
        place,
        is_back,
        cells: cells.clamp(LEAST_CELLS, MOST_CELLS),
    })
}

fn entry_of(element: ElementRef<'_>) -> Entry {
    let value = match element.value() {
        ElementValue::Bytes(bytes) => bytes,
        ElementValue::Score(_) => (&[][..]).into(),
    };
    let key = EntryKey::of(&element.name());
    Entry { key, value }
}

impl<'c> Stream<'c> {
    /// Checks that all elements up to those with this tag are in memory.
    pub(super) fn require(self, tag: u8) -> Read<()> {
        match self.0.loaded().known_around(KIND, 0) {
            Some((_, last)) if last >= name::place_of_tag(tag) => Ok(()),
            known => Err(range(known.map_or(0, |(_, last)| last + 1), false, 0)),
        }
    }

    /// Checks that the number of elements other than entries is known. Only a sparse excerpt can then lack a group or
    /// a consumer.
    fn require_others(self) -> Read<()> {
        self.require(
            match (
                self.0.split_stream().unloaded_members(),
                self.0.split_stream().unloaded_pending(),
            ) {
                (Some(_), _) => RUN,
                (None, Some(_)) => CONSUMER,
                (None, None) => PENDING,
            },
        )
    }

    /// Checks that a group is in memory or known to be missing, and so is this consumer of it.
    pub fn require_member(self, group: &[u8], consumer: Option<&[u8]>) -> Read<()> {
        self.require_others()?;
        if self.0.split_stream().unloaded_members().is_none() {
            return Ok(());
        }
        let consumer = consumer.map(|consumer| name::consumer(group, consumer));
        self.require_names(std::iter::once(name::group(group)).chain(consumer))
    }

    /// Checks that all groups and consumers are in memory.
    pub fn require_members(self) -> Read<()> {
        self.require_others()?;
        self.require(CONSUMER)
    }

    /// How many elements in memory have a smaller name.
    pub(super) fn rank(self, name: &[u8]) -> usize {
        self.0.rank(KIND, name::place(name), name)
    }

    /// The ranks of the loaded entries from `first` to `last`.
    pub fn ranks(self, first: EntryKey, last: EntryKey) -> Range<usize> {
        self.rank(&name::entry(first))..self.rank(&name::entry(last)) + 1
    }

    /// Iterates from the name `first`, for as long as names share its first `shared` bytes.
    pub(super) fn starting(
        self,
        first: name::Name,
        shared: usize,
    ) -> impl Iterator<Item = ElementRef<'c>> {
        let all = self.0.elements(KIND, self.rank(&first)..usize::MAX);
        all.take_while(move |element| element.name().get(..shared) == first.get(..shared))
    }

    pub(super) fn tagged(self, tag: u8) -> impl Iterator<Item = ElementRef<'c>> {
        self.starting(name::Name::from(&[tag]), 1)
    }

    pub(super) fn value(self, name: &[u8]) -> Option<&'c [u8]> {
        Some(self.0.element(KIND, name)?.bytes())
    }

    /// The stored header. Unlike `totals`, it excludes the last IDs and counts of the runs.
    pub fn header(self) -> Read<Header> {
        self.require(HEADER)?;
        Ok(Header::decode(self.value(&[HEADER]).unwrap_or_default()))
    }

    /// Each run with its number.
    pub fn runs(self) -> Read<impl Iterator<Item = (u64, Run)> + use<'c>> {
        self.require(RUN)?;
        let run = |one: ElementRef<'_>| (name::run_of(&one.name()), Run::decode(one.bytes()));
        Ok(self.tagged(RUN).map(run))
    }

    /// The last ID and the counts of the whole stream.
    pub fn totals(self) -> Read<Header> {
        self.require(RUN)?;
        let mut totals = Header::default();
        for element in self.0.elements(KIND, 0..usize::MAX) {
            let value = element.bytes();
            match element.name().first() {
                Some(&HEADER) => totals = Header::decode(value),
                Some(&RUN) => {
                    let run = Run::decode(value);
                    totals.last = totals.last.max(run.last);
                    totals.added = totals.added.saturating_add(run.added);
                }
                _ => break,
            }
        }
        Ok(totals)
    }

    /// The number of entries. The collection counts the other elements too, so their number must be known.
    pub fn length(self) -> Read<usize> {
        self.require_others()?;
        let others = self.0.rank(KIND, name::BEFORE_ENTRIES, b"");
        let unloaded = self.0.split_stream().unloaded_pending().unwrap_or(0)
            + self.0.split_stream().unloaded_members().unwrap_or(0);
        Ok((self.0.count(KIND) - others).saturating_sub(unloaded))
    }

    /// The ranks of the consecutive loaded entries between two IDs, starting at `first`, or at `last` if `is_back`.
    /// Also returns the place at which loading must continue, if the range is incomplete.
    fn loaded(self, first: Id, last: Id, is_back: bool) -> (Range<usize>, Option<u64>) {
        let (low, high) = (name::place_of_entry(first), name::place_of_entry(last));
        let start = if is_back { high | STEP } else { low & !STEP };
        let Some((from, to)) = self.0.loaded().known_around(KIND, start) else {
            return (0..0, Some(start));
        };
        let (least, greatest) = (EntryKey::first(first), EntryKey::last(last));
        let (least, greatest) = (name::entry(least), name::entry(greatest));
        let begin = self
            .0
            .elements_before(KIND, |at, name| at < from || (at, name) < (low, &*least));
        let end = self.0.elements_before(KIND, |at, name| {
            at <= to && (at, name) <= (high, &*greatest)
        });
        let gap = if is_back {
            (from > low).then(|| from - 1)
        } else {
            (to < high).then(|| to + 1)
        };
        (begin..end, gap)
    }

    /// Up to `count` entries between two IDs, both included, from the first or from the last.
    pub fn entries(self, ids: (Id, Id), is_back: bool, count: usize) -> Read<Vec<Entry>> {
        if ids.0 > ids.1 || count == 0 {
            return Ok(Vec::new());
        }
        let (ranks, gap) = self.loaded(ids.0, ids.1, is_back);
        if let Some(place) = gap.filter(|_| ranks.len() < count) {
            // The range may end long before the count is reached, so loads start small and grow.
            let cells = (count - ranks.len()).min(4 * ranks.len().max(LEAST_CELLS));
            return Err(range(place, is_back, cells));
        }
        let elements = self.0.elements(KIND, ranks);
        if is_injected(Bug::EntriesGoByLocalActor) {
            let mut all: Vec<ElementRef<'_>> = elements.take(count).collect();
            all.sort_by_key(|one| (EntryKey::of(&one.name()).id, one.dot().actor));
            return Ok(all.into_iter().map(entry_of).collect());
        }
        Ok(if is_back {
            elements.rev().take(count).map(entry_of).collect()
        } else {
            elements.take(count).map(entry_of).collect()
        })
    }

    /// The first `count` entries of one run between two IDs.
    pub(super) fn entries_of(self, run: u64, ids: (Id, Id), count: usize) -> Read<Vec<Entry>> {
        let (ranks, gap) = self.loaded(ids.0, ids.1, false);
        let elements = self.0.elements(KIND, ranks.clone());
        let of_run = elements.filter(|element| name::run_of(&element.name()) == run);
        let entries: Vec<Entry> = of_run.take(count).map(entry_of).collect();
        match gap.filter(|_| entries.len() < count) {
            Some(place) => Err(range(place, false, 4 * ranks.len())),
            None => Ok(entries),
        }
    }

    /// The first entry, or the last.
    pub fn end(self, is_last: bool) -> Read<Option<Entry>> {
        Ok(self.entries((Id::ZERO, Id::MAX), is_last, 1)?.pop())
    }

    /// The ID of the first entry, or `0-0`.
    pub fn first_id(self) -> Read<Id> {
        Ok(self.end(false)?.map_or(Id::ZERO, |entry| entry.key.id))
    }

    /// The entries with this ID: at most one, unless nodes chose it concurrently.
    pub fn with_id(self, id: Id) -> Read<Vec<Entry>> {
        self.entries((id, id), false, usize::MAX)
    }

    /// Checks that these elements are in memory, or known to be missing.
    pub fn require_names(self, names: impl Iterator<Item = name::Name>) -> Read<()> {
        let unknown = names
            .filter(|name| !self.0.loaded().knows(KIND, name))
            .take(MOST_CELLS);
        let unknown: Vec<_> = unknown.map(|name| (KIND, Box::from(&*name))).collect();
        if unknown.is_empty() {
            Ok(())
        } else {
            Err(Lack::Cells(unknown))
        }
    }

    /// The entry of each key, if it exists.
    pub fn find(self, keys: impl Iterator<Item = EntryKey> + Clone) -> Read<Vec<Option<Entry>>> {
        let names = keys.map(name::entry);
        self.require_names(names.clone())?;
        Ok(names
            .map(|name| self.0.element(KIND, &name).map(entry_of))
            .collect())
    }

    /// Reads a group. For its consumers and pending entries, see [`Self::require_member`] and
    /// [`Self::require_pending`].
    pub fn group(self, group: &[u8]) -> Read<Option<Group>> {
        self.require_member(group, None)?;
        Ok(self.value(&name::group(group)).map(Group::decode))
    }

    /// How many entries follow the last that a group has delivered. It stops counting at one that is not in memory.
    pub fn undelivered(self, group: &[u8]) -> usize {
        let group = self.group(group).ok().flatten();
        let first = group.and_then(|it| it.last_delivered.next());
        first.map_or(0, |first| self.loaded(first, Id::MAX, false).0.len())
    }

    /// Whether a group exists. Requires the same elements as [`Self::group`].
    pub fn has_group(self, group: &[u8]) -> Read<bool> {
        self.require_member(group, None)?;
        Ok(self.value(&name::group(group)).is_some())
    }

    /// All groups, sorted by name.
    pub fn groups(self) -> Read<Vec<(&'c [u8], Group)>> {
        self.require_others()?;
        self.require(GROUP)?;
        let named = |one: ElementRef<'c>| (one.member().split_at(1).1, Group::decode(one.bytes()));
        Ok(self.tagged(GROUP).map(named).collect())
    }

    /// A consumer, after [`Self::require_member`].
    pub fn consumer(self, group: &[u8], consumer: &[u8]) -> Option<Consumer> {
        debug_assert!(
            self.require_member(group, Some(consumer)).is_ok(),
            "the reach of a command requires the consumer that it reads"
        );
        self.value(&name::consumer(group, consumer))
            .map(Consumer::decode)
    }

    /// The consumers of a group by name, after [`Self::require_members`].
    pub fn consumers(self, group: &[u8]) -> impl Iterator<Item = (&'c [u8], Consumer)> + use<'c> {
        debug_assert!(
            self.require_members().is_ok(),
            "the reach of a command requires the consumers that it lists"
        );
        let first = name::within(CONSUMER, group);
        let shared = first.len();
        self.starting(first, shared).map(move |one| {
            (
                one.member().split_at(shared).1,
                Consumer::decode(one.bytes()),
            )
        })
    }

    /// The stored pending entries of a group that has been read, from an ID on. Some may have been acknowledged on
    /// another node: see [`Self::pending`].
    pub fn stored_pending(
        self,
        group: &[u8],
        first: Id,
    ) -> impl Iterator<Item = (EntryKey, Pending)> + use<'c> {
        debug_assert!(
            self.has_all_pending()
                || self
                    .0
                    .loaded()
                    .knows(KIND, &name::pending(group, EntryKey::first(first))),
            "the reach of a command requires the pending entries that it reads"
        );
        let shared = name::within(PENDING, group).len();
        let all = self.starting(name::pending(group, EntryKey::first(first)), shared);
        all.map(|one| (EntryKey::of(&one.name()), Pending::decode(one.bytes())))
    }

    /// The pending entries of a group, from an ID on.
    pub fn pending<'g>(
        self,
        name: &[u8],
        group: &'g Group,
        first: Id,
    ) -> impl Iterator<Item = (EntryKey, Pending)> + use<'c, 'g> {
        let all = self.stored_pending(name, first);
        all.filter(|(key, _)| !group.has_acknowledged(*key))
    }

    /// The stored pending entries just before and just after one that was removed.
    pub fn pending_beside(self, group: &[u8], key: EntryKey) -> [Option<EntryKey>; 2] {
        let within = name::within(PENDING, group);
        let rank = self.rank(&name::pending(group, key));
        [rank.checked_sub(1), Some(rank)].map(|rank| {
            let name = &*self.0.element_at(KIND, rank?)?.name();
            name.starts_with(&within).then(|| EntryKey::of(name))
        })
    }

    /// A number that changes when a blocked reader may get an answer: after an append, or when a group is moved or
    /// destroyed. A read or an acknowledgement leaves it as it is, or blocked readers would wake each other for ever.
    pub fn signal(self) -> u64 {
        let mut hasher = siphasher::sip::SipHasher13::new();
        let all = self.0.elements(KIND, 0..usize::MAX);
        for element in all.take_while(|one| one.prefix() <= name::place_of_tag(GROUP)) {
            let (name, value) = element.pair();
            hasher.write(name);
            match name.first() {
                Some(&GROUP) => hasher.write(&Group::decode(value).resets.to_le_bytes()),
                _ => hasher.write(value),
            }
        }
        hasher.finish()
    }
}
