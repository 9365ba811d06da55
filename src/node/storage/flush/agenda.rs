//! What the stored records of one partition wait for. The sweep skips a partition until one of these events comes.
//!
//! Invariant: an agenda may be due too early, but never too late. A scan replaces it, and a flush only adds to it.
//!
//! The *sweep* scans the LSM tree for expired keys and for tombstones that can be dropped. A tombstone must be behind
//! both the partition's *floor*, up to which this node has seen each actor's writes, and the GC *horizon*, up to which
//! all concurrent writes have arrived.
//!
//! An agenda keeps only the earliest event of each kind. If two strings expire at 10:00 and 11:00, it holds 10:00. The
//! scan at that time meets the other string, and notes 11:00.

use std::sync::atomic::Ordering::Relaxed;

use crate::node::keyspace::Keyspace;
use crate::protocol::gc::horizon::Time;
use crate::record::collection::packed_deadline;
use crate::record::{self, Peek, Record};
use crate::types::{ActorIndex, Hlc, WallMs};
use crate::version::{Dot, Floor};

/// While the horizon is held back, a seat must keep expired collections and fields. Brief holds are normal. After this
/// long, the sweep stops loading such keys.
const LONG_HOLD_MS: u64 = 60_000;

/// The expiry time of a value that has none.
const NEVER: WallMs = WallMs(u64::MAX);

/// An event after which a record needs a visit. Of two events of one kind, the lesser comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    /// Due at once.
    NextScan,
    /// Never due by itself. The next flush adds `NextScan` for it.
    NextFlush,
    StringExpires(WallMs),
    CollectionExpires(WallMs),
    FieldExpires(WallMs),
    /// The GC horizon passes a delete, so that it has met all concurrent writes.
    HorizonPassesWrite(Hlc),
    /// The same for an expiry, which a concurrent write may have extended.
    HorizonPassesExpiry(WallMs),
    /// Every owner treats this expiry time as past.
    AllClocksPass(WallMs),
    /// All members have been reachable for some time. A deleted counter's notes on its increments wait for this.
    AllHaveHeard,
    /// The partition's floor covers this write.
    FloorCovers(ActorIndex, Hlc),
}

impl Event {
    pub(super) fn string_expires(at: Option<WallMs>) -> Self {
        Self::StringExpires(at.unwrap_or(NEVER))
    }

    /// What an encoded record waits for, as far as that shows without a full decode. `None`: it is permanent.
    pub(super) fn of_record(bytes: &[u8]) -> Option<Self> {
        match record::peek(bytes) {
            // A string with one version, in the short encoding.
            Ok(Peek::Simple(it)) if it.value.is_some() => it.expiry.map(Self::StringExpires),
            // A small collection that is stored in one record.
            Ok(Peek::Packed) => packed_deadline(bytes).map(Self::CollectionExpires),
            _ => Some(match record::plain(bytes) {
                // A string with one version, in the general encoding.
                Ok(Some(it)) if it.version.value.is_some() => {
                    Self::string_expires(it.version.expiry)
                }
                // Anything else, such as a tombstone or siblings, needs the full decode of a scan.
                _ => Self::NextScan,
            }),
        }
    }

    /// The events that must all come before a tombstone is collected.
    pub(super) fn of_tombstone(record: &Record) -> impl Iterator<Item = Self> {
        let written = record.dots().map(|dot| Self::HorizonPassesWrite(dot.hlc));
        let expired = record.last_deadline().into_iter();
        let expired =
            expired.flat_map(|at| [Self::HorizonPassesExpiry(at), Self::AllClocksPass(at)]);
        // The floor must cover both the writes that the record has seen and its own versions.
        let history = record.history().iter();
        let seen = history.map(|(actor, span)| Self::FloorCovers(actor, span.to));
        let own = record.dots().map(|it| Self::FloorCovers(it.actor, it.hlc));
        let notes = record.has_annotations().then_some(Self::AllHaveHeard);
        written.chain(expired).chain(seen).chain(own).chain(notes)
    }

    /// Whether one event can stand for both. A floor advances separately for each actor, so each is a kind of its own.
    fn is_same_kind(self, other: Self) -> bool {
        match (self, other) {
            (Self::FloorCovers(one, _), Self::FloorCovers(other, _)) => one == other,
            _ => std::mem::discriminant(&self) == std::mem::discriminant(&other),
        }
    }

    fn is_expiry(self) -> bool {
        matches!(
            self,
            Self::StringExpires(_) | Self::CollectionExpires(_) | Self::FieldExpires(_)
        )
    }
}

/// The node's clocks and GC state at the start of a step of the sweep.
pub(super) struct Present {
    now: WallMs,
    /// How long an expired collection must stay. If it were loaded earlier, it would only be evicted again.
    grace_ms: u64,
    /// Expired hash fields must stay too.
    keeps_fields: bool,
    horizon: Time,
    /// The time that has passed on every node's clock.
    passed_everywhere: WallMs,
    have_all_heard: bool,
}

impl Present {
    pub(super) fn of(keyspace: &Keyspace, now: WallMs) -> Self {
        let floors = &keyspace.floors;
        let (mut grace_ms, mut keeps_fields) = (keyspace.grace_ms(), false);
        // The horizon has long been unable to move, so it decides how long expired collections and fields stay.
        if !floors.is_alone() && floors.held_ms() > LONG_HOLD_MS {
            let horizon = floors.horizon.lock();
            grace_ms = grace_ms.max(horizon.collection_grace_ms(now));
            keeps_fields = horizon.keeps_fields();
        }
        Self {
            now,
            grace_ms,
            keeps_fields,
            horizon: floors.stable_until(now),
            passed_everywhere: floors.passed_everywhere(),
            have_all_heard: floors.have_all_heard(),
        }
    }

    /// Whether the event has come. Only `FloorCovers` reads `floors`, and needs all of them to cover its write.
    pub(super) fn has_come(&self, event: Event, floors: &[&Floor]) -> bool {
        match event {
            Event::NextScan => true,
            Event::NextFlush => false,
            Event::StringExpires(at) => at <= self.now,
            Event::CollectionExpires(at) => at.0.saturating_add(self.grace_ms) <= self.now.0,
            Event::FieldExpires(at) => at <= self.now && !self.keeps_fields,
            Event::HorizonPassesWrite(at) => at <= self.horizon.hlc,
            Event::HorizonPassesExpiry(at) => at <= self.horizon.wall,
            Event::AllClocksPass(at) => at <= self.passed_everywhere,
            Event::AllHaveHeard => self.have_all_heard,
            Event::FloorCovers(actor, at) => floors.iter().all(|it| it.covers(Dot::new(actor, at))),
        }
    }
}

/// The first event of each kind that some record waits for.
#[derive(Clone, Debug, Default)]
pub(in crate::node::storage) struct Agenda {
    events: Vec<Event>,
    /// The latest writes of the tombstones that wait only for a floor.
    pub(super) uncovered: Floor,
}

impl Extend<Event> for Agenda {
    fn extend<I: IntoIterator<Item = Event>>(&mut self, events: I) {
        events.into_iter().for_each(|event| self.add(event));
    }
}

impl Agenda {
    pub(super) fn add(&mut self, event: Event) {
        match self.events.iter_mut().find(|it| it.is_same_kind(event)) {
            Some(first) => *first = event.min(*first),
            None => self.events.push(event),
        }
    }

    pub(super) fn join(&mut self, other: Self) {
        self.extend(other.events);
        self.uncovered.join(&other.uncovered);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub(super) fn awaits_flush(&self) -> bool {
        self.events.contains(&Event::NextFlush)
    }

    /// Whether a scan may find work. If the whole partition is in memory (`is_resident`), expiries need no scan,
    /// because the memtable's expiry index has them all.
    pub(super) fn is_due(&self, present: &Present, floors: &[&Floor], is_resident: bool) -> bool {
        let needs_scan = |it: &&Event| !(is_resident && it.is_expiry());
        let mut events = self.events.iter().filter(needs_scan);
        events.any(|event| present.has_come(*event, floors))
    }

    /// Asks the drivers of the horizon and of retirement for the awaited events. They work only on request. Retirement
    /// is what makes a floor cover an actor that writes no more.
    pub(super) fn request_progress(&self, keyspace: &Keyspace, floor: &Floor) {
        let is_horizon = |it: &Event| {
            matches!(
                it,
                Event::HorizonPassesWrite(_) | Event::HorizonPassesExpiry(_)
            )
        };
        if self.events.iter().any(is_horizon) {
            keyspace.floors.awaits_horizon.store(true, Relaxed);
        }
        let retirement = &keyspace.floors.retirement;
        retirement.want_writes_covered(self.uncovered.iter(), floor);
    }
}
