//! Counts and finds the pending entries of each consumer, without reading the others.
//!
//! An *assignee* is the consumer that has a pending entry, or the group itself after XNACK. It has the name of that
//! consumer's or group's element. A *stale* pending entry is stored, but was acknowledged on another node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use super::name::{self, CONSUMER, GROUP, Name, PENDING};
use super::{EntryKey, Group, Pending, Read, Stream};
use crate::datatypes::stream::Id;
use crate::record::collection::{ElementRef, Lack, MARK_BYTES, Mark, Span};
use crate::record::{CodecError, Kind};
use crate::version::wire::codec::put_bytes;
use crate::version::wire::{Reader, put_varint};

/// The place in a request for the pending entries of one consumer.
pub const ASSIGNEE_PLACE: u64 = name::CONSUMER_PLACE;

/// The assignee and the value of an element, if it is a pending entry.
fn assignee_of(element: ElementRef<'_>) -> Option<(Name, Pending)> {
    let name = element.name();
    let group = name::group_of(PENDING, &name)?;
    let pending = Pending::decode(element.bytes());
    let assignee = if pending.is_released() {
        name::group(group)
    } else {
        name::consumer(group, &pending.consumer)
    };
    Some((assignee, pending))
}

/// The values of the consumers of one group, by their names.
fn of_consumers<'m, T>(
    all: &'m BTreeMap<Name, T>,
    group: &[u8],
) -> impl Iterator<Item = (&'m [u8], &'m T)> + use<'m, T> {
    let within = name::within(CONSUMER, group);
    all.range(within.clone()..)
        .map_while(move |(name, value)| Some((name.strip_prefix(&*within)?, value)))
}

/// The pending entries that are in memory, by assignee. It includes stale ones.
#[derive(Clone, Debug, Default)]
struct Assignments {
    keys: BTreeMap<Name, BTreeSet<EntryKey>>,
    /// No released entry has a later turn.
    last_turn: u64,
}

impl Assignments {
    fn add(&mut self, element: ElementRef<'_>) {
        if let Some((assignee, pending)) = assignee_of(element) {
            if pending.is_released() {
                self.last_turn = self.last_turn.max(pending.delivered_ms);
            }
            let key = EntryKey::of(&element.name());
            self.keys.entry(assignee).or_default().insert(key);
        }
    }

    fn remove(&mut self, element: ElementRef<'_>) {
        if let Some((assignee, _)) = assignee_of(element) {
            let keys = self.keys.get_mut(&assignee);
            let keys = keys.expect("the index has every pending entry");
            keys.remove(&EntryKey::of(&element.name()));
            if keys.is_empty() {
                self.keys.remove(&assignee);
            }
        }
    }
}

/// Builds the [`Assignments`] at their first use, and keeps them current from then on.
#[derive(Clone, Debug, Default)]
pub struct AssignmentIndex(OnceLock<Box<Assignments>>);

impl AssignmentIndex {
    #[inline]
    pub(in crate::record) fn add(&mut self, element: ElementRef<'_>) {
        if let Some(built) = self.0.get_mut() {
            built.add(element);
        }
    }

    #[inline]
    pub(in crate::record) fn remove(&mut self, element: ElementRef<'_>) {
        if let Some(built) = self.0.get_mut() {
            built.remove(element);
        }
    }
}

/// What a split excerpt knows of the pending entries that it lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnloadedAssignments {
    counts: BTreeMap<Name, usize>,
    last_turn: u64,
    may_be_stale: bool,
}

impl UnloadedAssignments {
    /// Describes all pending entries of a stream that has them in memory.
    pub(in crate::record) fn of(stream: Stream<'_>) -> Self {
        let all = stream.assignments();
        // Only a group with pending entries can have stale ones.
        let groups = all.keys.keys().filter_map(|assignee| {
            name::group_of(CONSUMER, assignee).or_else(|| assignee.strip_prefix(&[GROUP]))
        });
        let is_clean = |name: &[u8]| {
            let group = stream.group(name);
            group.is_ok_and(|it| it.is_none_or(|group| stream.stale(name, &group).is_empty()))
        };
        let counts = all.keys.iter();
        Self {
            counts: counts
                .map(|(name, keys)| (name.clone(), keys.len()))
                .collect(),
            last_turn: all.last_turn,
            may_be_stale: !groups.collect::<BTreeSet<_>>().into_iter().all(is_clean),
        }
    }

    /// The excerpt has received this element.
    pub(in crate::record) fn learn(&mut self, element: ElementRef<'_>) {
        if let Some(count) = assignee_of(element).and_then(|(it, _)| self.counts.get_mut(&it)) {
            *count = count.saturating_sub(1);
        }
    }

    pub(in crate::record) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.may_be_stale.into());
        put_varint(out, self.last_turn);
        put_varint(out, self.counts.len() as u64);
        for (name, count) in &self.counts {
            put_bytes(out, name);
            put_varint(out, *count as u64);
        }
    }

    pub(in crate::record) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut all = Self {
            may_be_stale: reader.byte()? != 0,
            last_turn: reader.varint()?,
            counts: BTreeMap::new(),
        };
        for _ in 0..reader.varint()? {
            let name = Name::from(reader.prefixed()?);
            all.counts.insert(name, reader.varint()? as u32 as usize);
        }
        Ok(all)
    }
}

/// How many entries a group has pending.
#[derive(Debug, Default)]
pub struct PendingCounts<'c> {
    /// It includes released entries.
    pub total: usize,
    /// The consumers that have some.
    pub consumers: BTreeMap<&'c [u8], usize>,
}

impl<'c> Stream<'c> {
    fn assignments(self) -> &'c Assignments {
        static NONE: Assignments = Assignments {
            keys: BTreeMap::new(),
            last_turn: 0,
        };
        let Some(index) = self.0.assignment_index() else {
            return &NONE;
        };
        index.0.get_or_init(|| {
            let mut all = Box::<Assignments>::default();
            self.tagged(PENDING).for_each(|element| all.add(element));
            all
        })
    }

    fn unloaded_assignments(self) -> Option<&'c UnloadedAssignments> {
        self.0
            .split_stream()
            .unloaded_assignments()
            .filter(|_| !self.has_all_pending())
    }

    /// Requires the numbers of pending entries, and all stale ones. The other functions of this file need those.
    pub fn require_counts(self) -> Read<()> {
        self.length()?;
        match self.unloaded_assignments() {
            Some(unloaded) if unloaded.may_be_stale => self.require_all_pending(),
            _ => Ok(()),
        }
    }

    /// The stale entries of a group. Without concurrent writes, its acknowledged spans hold no stored entry.
    pub fn stale(self, name: &[u8], group: &Group) -> Vec<(EntryKey, Pending)> {
        let (mut stale, shared) = (Vec::new(), name::within(PENDING, name).len());
        for span in group.acknowledged.as_slice() {
            let first = name::pending(name, EntryKey::first(span.first));
            for element in self.starting(first, shared) {
                let key = EntryKey::of(&element.name());
                if key.id > span.last {
                    break;
                }
                if key.run == span.run && group.has_acknowledged(key) {
                    stale.push((key, Pending::decode(element.bytes())));
                }
            }
        }
        stale
    }

    pub fn pending_counts(self, name: &[u8], group: &Group) -> PendingCounts<'c> {
        let (loaded, unloaded) = (&self.assignments().keys, self.unloaded_assignments());
        let (mut counts, released) = (PendingCounts::default(), name::group(name));
        counts.total = loaded.get(&released).map_or(0, BTreeSet::len)
            + unloaded.map_or(0, |it| it.counts.get(&released).copied().unwrap_or(0));
        let unloaded = unloaded.into_iter();
        let unloaded = unloaded.flat_map(|it| of_consumers(&it.counts, name));
        let all = of_consumers(loaded, name).map(|(name, keys)| (name, keys.len()));
        for (consumer, count) in all.chain(unloaded.map(|(name, count)| (name, *count))) {
            *counts.consumers.entry(consumer).or_default() += count;
            counts.total += count;
        }
        for (_, pending) in self.stale(name, group) {
            counts.total -= 1;
            let count = counts.consumers.get_mut(&*pending.consumer);
            if let Some(count) = count.filter(|_| !pending.is_released()) {
                *count -= 1;
            }
        }
        counts.consumers.retain(|_, count| *count > 0);
        counts
    }

    /// Requires what [`Self::pending_ends`] reads.
    pub fn require_ends(self, group: &[u8]) -> Read<()> {
        self.require_counts()?;
        self.require_pending(group, Id::ZERO, 1)?;
        self.require_pending(group, Id::MAX, 1)
    }

    /// The IDs of the first and the last pending entry of a group.
    pub fn pending_ends(self, name: &[u8], group: &Group) -> [Option<Id>; 2] {
        let mut behind = name::pending(name, EntryKey::last(Id::MAX));
        behind.push(0);
        let ranks = self.rank(&name::within(PENDING, name))..self.rank(&behind);
        let keys = || {
            let stored = self.0.elements(Kind::Stream, ranks.clone());
            stored.map(|it| EntryKey::of(&it.name()))
        };
        let counts = |key: &EntryKey| !group.has_acknowledged(*key);
        [keys().find(counts), keys().rfind(counts)].map(|key| Some(key?.id))
    }

    /// A turn that no released entry exceeds.
    pub fn last_turn(self) -> u64 {
        let unloaded = self.unloaded_assignments().map_or(0, |it| it.last_turn);
        self.assignments().last_turn.max(unloaded)
    }

    /// The names of a consumer's pending entries that are in memory.
    pub(in crate::record) fn assigned_names(self, assignee: &[u8]) -> Vec<Name> {
        let keys = self.assignments().keys.get(assignee).into_iter().flatten();
        keys.filter_map(|key| Some(name::pending(name::group_of(CONSUMER, assignee)?, *key)))
            .collect()
    }

    /// Requires a consumer, its pending entries, and what their acknowledgement needs.
    pub fn require_assigned(self, group: &[u8], consumer: &[u8]) -> Read<()> {
        self.require_member(group, Some(consumer))?;
        self.require_counts()?;
        let Some(unloaded) = self.unloaded_assignments() else {
            return Ok(());
        };
        let assignee = name::consumer(group, consumer);
        match unloaded.counts.get(&assignee).copied().unwrap_or(0) {
            0 => self
                .assigned_names(&assignee)
                .iter()
                .try_for_each(|it| self.require_pending(group, EntryKey::of(it).id, 1)),
            _ if assignee.len() + name::KEY_BYTES >= MARK_BYTES => self.require_all_pending(),
            count => {
                let span = Span::between(Mark::before(ASSIGNEE_PLACE, &assignee), Mark::END);
                Err(Lack::Scores(span.limited(false, count)))
            }
        }
    }

    /// The pending entries of a consumer from an ID on, as far as they are in memory.
    pub fn assigned<'g>(
        self,
        name: &'g [u8],
        group: &'g Group,
        consumer: &[u8],
        first: Id,
    ) -> impl Iterator<Item = (EntryKey, Pending)> + use<'c, 'g> {
        let keys = self.assignments().keys.get(&name::consumer(name, consumer));
        let keys = keys
            .into_iter()
            .flat_map(move |it| it.range(EntryKey::first(first)..));
        keys.filter(|key| !group.has_acknowledged(**key))
            .map(move |key| {
                let value = self.value(&name::pending(name, *key));
                (
                    *key,
                    Pending::decode(value.expect("the index has only stored entries")),
                )
            })
    }
}
