//! Expiry of a collection. A deadline *covers* the elements that its writer had seen, and those written later by nodes
//! that knew of it. Only these expire. An element that was added concurrently survives (counterexample F13).
//!
//! The deadline has its own cell, so elements need no expiry time. The cell's value lists the covered dots:
//!
//! ```text
//!   empty                 all dots, because there was no other replica
//!   1 | then per actor: id 8, intervals ...
//! ```
//!
//! A deadline covers all future writes of its own actor. Another actor that writes to the collection adds a sibling
//! with the same expiry time and stamp ([`Collection::join_deadline`]). In a cluster, each later write gives its actor's
//! version a new dot. So whatever survives a concurrent DEL, EXPIRE or expiry still has a deadline that covers it.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::record::collection::Collection;
use crate::record::{Cell, Counts, Kind, Record, Version};
use crate::types::{ActorIndex, Hlc, WallMs};
use crate::version::wire::{Reader, WireError, put_intervals};
use crate::version::{ActorTable, Dot, Floor, History, Interval, Mint};

const FORMAT: u8 = 1;

/// All past and future dots of an actor.
const ALL_TIME: Interval = Interval {
    from: Hlc(0),
    to: Hlc(u64::MAX),
};

impl Collection {
    /// EXPIRE, PERSIST: replaces the deadline with one that covers the dots encoded in `seen`.
    pub fn put_deadline(
        &mut self,
        expiry: Option<WallMs>,
        seen: Bytes,
        mint: Mint,
        gone: impl FnMut(Dot),
    ) {
        self.take_deadline(gone);
        let version = version((expiry, mint.dot.hlc), seen, mint.dot);
        self.set_single(Kind::Deadline, SmallVec::from_iter([version]));
        self.cover(mint);
    }

    /// Adds a sibling of the current deadline that covers the writes of `mint`'s actor, starting at `from`. It covers
    /// no other local element, because EXPIRE may not have seen those. If the actor has a version already, the sibling
    /// replaces it and covers the same dots.
    ///
    /// The other versions stay, since their actors may keep writing under them. `known` gets their dots, because the
    /// delta includes those versions and its history must cover them.
    pub fn join_deadline(
        &mut self,
        from: Hlc,
        mint: Mint,
        actors: &ActorTable,
        known: impl FnMut(Dot),
    ) {
        let Some(cell) = self.deadline_cell() else {
            return;
        };
        let dots = cell.versions.iter().map(|version| version.dot);
        dots.for_each(known);
        let shown = cell.winner(actors).map(|shown| (shown.expiry, shown.stamp));
        let mut versions = cell.versions.clone();
        let is_own = |it: &Version| {
            it.dot.actor == mint.dot.actor && it.value.as_ref().is_some_and(|it| !it.is_empty())
        };
        let own = versions
            .iter()
            .rposition(is_own)
            .and_then(|place| versions.remove(place).value);
        let seen = own.unwrap_or_else(|| {
            let mut seen = vec![FORMAT];
            put_actor(
                &mut seen,
                mint.dot.actor,
                &[Interval { from, ..ALL_TIME }],
                actors,
            );
            seen.into()
        });
        versions.extend(shown.map(|shown| version(shown, seen, mint.dot)));
        versions.sort_by_key(|version| version.dot);
        self.set_single(Kind::Deadline, versions);
        self.cover(mint);
    }

    /// Removes the deadline, and calls `gone` with its dots. Returns whether there was one.
    pub fn take_deadline(&mut self, gone: impl FnMut(Dot)) -> bool {
        let versions = self.versions(Kind::Deadline, b"");
        self.set_single(Kind::Deadline, SmallVec::new());
        versions.iter().map(|version| version.dot).for_each(gone);
        !versions.is_empty()
    }

    /// Whether the collection has a deadline cell.
    pub fn has_deadline(&self) -> bool {
        self.deadline_cell().is_some()
    }

    fn deadline_cell(&self) -> Option<&Cell> {
        self.single.iter().find(|cell| cell.kind == Kind::Deadline)
    }

    /// Whether there is a deadline that does not cover new writes by `me`.
    pub fn is_ruled_by_others(&self, me: ActorIndex) -> bool {
        let Some(cell) = self.deadline_cell() else {
            return false;
        };
        let covers_me = |version: &Version| {
            version.dot.actor == me || version.value.as_ref().is_none_or(Bytes::is_empty)
        };
        !cell.versions.iter().any(covers_me)
    }

    /// Encodes the dots that a new deadline covers: all local cells, and all future writes by `me`.
    pub fn seen(&self, me: ActorIndex, floor: &Floor, actors: &ActorTable) -> Bytes {
        let mut seen = self.clock.clone();
        self.digest.add_floor_to(floor, &mut seen);
        seen.insert(me, ALL_TIME);
        let mut bytes = vec![FORMAT];
        let mut intervals: SmallVec<[Interval; 2]> = SmallVec::new();
        let mut all = seen.iter().peekable();
        while let Some((actor, interval)) = all.next() {
            intervals.push(interval);
            if all.peek().is_some_and(|(next, _)| *next == actor) {
                continue;
            }
            if actor == me || self.digest.has(actor) {
                put_actor(&mut bytes, actor, &intervals, actors);
            }
            intervals.clear();
        }
        bytes.into()
    }

    /// The dots that the deadline covers, or `None` if it covers the entire collection. Among concurrent deadlines, the
    /// winner applies to the union of their dots.
    fn covered_dots(&self, actors: &ActorTable) -> Option<History> {
        let mut covered = History::default();
        for version in self.deadline_cell().iter().flat_map(|cell| &cell.versions) {
            let value = version.value.as_deref().unwrap_or_default();
            // An empty value covers everything, and so does an unknown format from a later release.
            if value.first() != Some(&FORMAT)
                || decode_covered(value, actors, &mut covered).is_err()
            {
                return None;
            }
        }
        (!self.digest.is_within(&covered)).then_some(covered)
    }

    /// Whether some elements may survive the deadline.
    pub fn is_ruled_in_part(&self, actors: &ActorTable) -> bool {
        self.covered_dots(actors).is_some()
    }

    /// The record that remains after expiry: the clock, and the versions that the deadline does not cover.
    pub fn past_deadline(&self, actors: &ActorTable) -> Record {
        let Some(covered) = self.covered_dots(actors) else {
            return self.without_parts();
        };
        let (history, mut cells) = self.record().into_parts();
        cells.retain(|cell| cell.kind != Kind::Deadline);
        if let Some(at) = self.deadline(|| actors.clone()) {
            // A field that has expired before its key ends whole, as if the seat had removed it in time.
            cells.retain(|cell| {
                cell.kind != Kind::Hash || !self.is_field_expired(&cell.element, at)
            });
        }
        for cell in cells
            .iter_mut()
            .filter(|cell| !crate::record::collection::is_single(cell.kind))
        {
            cell.versions.retain(|version| !covered.covers(version.dot));
        }
        Record::from_parts(history, cells)
    }

    /// A record of the clock and the singleton cells, without the deadline.
    pub(crate) fn without_parts(&self) -> Record {
        let single = self.single.iter();
        let left = single.filter(|cell| cell.kind != Kind::Deadline).cloned();
        Record::from_parts(self.clock.clone(), left.collect())
    }
}

/// Appends the covered intervals of one actor. Skips an unknown actor, which has no local writes.
fn put_actor(out: &mut Vec<u8>, actor: ActorIndex, intervals: &[Interval], actors: &ActorTable) {
    if let Some(name) = actors.actor(actor) {
        out.extend_from_slice(&name.0.to_le_bytes());
        put_intervals(out, intervals.iter().copied());
    }
}

fn version((expiry, stamp): (Option<WallMs>, Hlc), seen: Bytes, dot: Dot) -> Version {
    Version {
        dot,
        stamp,
        expiry,
        value: Some(seen),
        counts: Counts::default(),
    }
}

/// Decodes a deadline's value, and adds its dots to `covered`. Skips unknown actors, which have no local writes.
fn decode_covered(
    value: &[u8],
    actors: &ActorTable,
    covered: &mut History,
) -> Result<(), WireError> {
    let mut reader = Reader::new(value);
    reader.byte()?;
    while !reader.is_empty() {
        let actor = actors.index(crate::types::Actor(reader.fixed_u64()?));
        reader.intervals(|interval| {
            if let Some(actor) = actor {
                covered.insert(actor, interval);
            }
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::collection::Value;
    use crate::types::Actor;
    use crate::types::hex;

    const ME: ActorIndex = ActorIndex(0);

    /// A set with one member from this actor and one from another.
    fn set(actors: &ActorTable) -> Collection {
        let mut set = Collection::new(History::default(), 1, [7; 16]);
        for (actor, hlc) in [(0, 5), (1, 9)] {
            let dot = Dot::new(ActorIndex(actor), Hlc(hlc));
            let mint = Mint {
                dot,
                interval_from: Hlc(hlc - 1),
            };
            let name = format!("member-{actor}");
            let of = (Kind::Set, name.as_bytes());
            set.put(of, Value::none(), mint, Floor::default, |_| {});
        }
        assert_eq!(actors.len(), 2);
        set
    }

    #[test]
    fn the_encoding_of_covered_dots_is_frozen() {
        let actors = ActorTable::from_entries([Actor(0xA1), Actor(0xB2)]).expect("two");
        let mut set = set(&actors);
        let seen = set.seen(ME, Floor::NONE, &actors);
        let digits = include_str!("../../../../tests/fixtures/deadline_v1.hex");
        assert_eq!(hex(&seen), digits.trim());
        let mint = Mint {
            dot: Dot::new(ME, Hlc(20)),
            interval_from: Hlc(20),
        };
        set.put_deadline(Some(WallMs(1)), seen, mint, |_| {});
        assert!(!set.is_ruled_in_part(&actors));
        let unseen = Mint {
            dot: Dot::new(ActorIndex(1), Hlc(10)),
            interval_from: Hlc(10),
        };
        let of = (Kind::Set, &b"unseen"[..]);
        set.put(of, Value::none(), unseen, Floor::default, |_| {});
        assert!(set.is_ruled_in_part(&actors));
        let left = set.past_deadline(&actors);
        assert_eq!(left.cells().len(), 1);
        // The value of an earlier release, and a possible future format.
        for value in [&b""[..], b"\x02whatever"] {
            set.put_deadline(Some(WallMs(1)), value.into(), mint, |_| {});
            assert!(!set.is_ruled_in_part(&actors));
            assert_eq!(set.past_deadline(&actors).cells(), []);
        }
    }
}
