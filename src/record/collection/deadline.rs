//! When a collection ends, and what ends then: the cells that whoever gave it the deadline had seen, and what has been
//! written since by somebody who knew of it. A cell that was added out of sight of both lives on (F13).
//!
//! The deadline stands in a cell of its own, whose value says which dots it rules. So no cell carries a time:
//!
//! ```text
//!   nothing               all: nobody else had a copy
//!   1 | then per actor: id 8, intervals ...
//! ```
//!
//! What its own actor writes it rules in advance. Another that writes under it puts the same deadline beside it, no later
//! in rank ([`Collection::join_deadline`]).

use bytes::Bytes;
use smallvec::SmallVec;

use super::Collection;
use crate::record::{Cell, Counts, Kind, Record, Version};
use crate::types::{ActorIndex, Hlc, WallMs};
use crate::version::wire::{Reader, WireError, put_intervals};
use crate::version::{ActorTable, Dot, Floor, History, Interval, Mint};

const FORMAT: u8 = 1;

/// All that an actor has minted, and will.
const EVER: Interval = Interval {
    from: Hlc(0),
    to: Hlc(u64::MAX),
};

impl Collection {
    /// EXPIRE, PERSIST: a minted deadline over the one that stands here. It rules what is `seen`.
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

    /// The deadline that stands here, once more, for what `mint`'s actor writes `from` this time on, and for nothing else
    /// that is here: EXPIRE may not have seen it. The other stays: who gave it may go on writing under it. Its dots are
    /// given to `known`: a delta shows them, and whoever takes it has heard of them.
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
        let mut seen = vec![FORMAT];
        let after = Interval { from, ..EVER };
        put_actor(&mut seen, mint.dot.actor, &[after], actors);
        let seen = Bytes::from(seen);
        let mut versions = cell.versions.clone();
        versions.extend(shown.map(|shown| version(shown, seen, mint.dot)));
        versions.sort_by_key(|version| version.dot);
        self.set_single(Kind::Deadline, versions);
        self.cover(mint);
    }

    /// Takes the deadline away: a write that has seen it. True: there was one.
    pub fn take_deadline(&mut self, gone: impl FnMut(Dot)) -> bool {
        let versions = self.versions(Kind::Deadline, b"");
        self.set_single(Kind::Deadline, SmallVec::new());
        versions.iter().map(|version| version.dot).for_each(gone);
        !versions.is_empty()
    }

    /// Has it one?
    pub fn has_deadline(&self) -> bool {
        self.deadline_cell().is_some()
    }

    fn deadline_cell(&self) -> Option<&Cell> {
        self.single.iter().find(|cell| cell.kind == Kind::Deadline)
    }

    /// Does it have a deadline that does not rule what this actor writes now?
    pub fn is_ruled_by_others(&self, me: ActorIndex) -> bool {
        let Some(cell) = self.deadline_cell() else {
            return false;
        };
        let rules_me = |version: &Version| {
            version.dot.actor == me || version.value.as_ref().is_none_or(Bytes::is_empty)
        };
        !cell.versions.iter().any(rules_me)
    }

    /// What a deadline rules that `me` mints now: all cells that are here.
    pub fn seen(&self, me: ActorIndex, floor: &Floor, actors: &ActorTable) -> Bytes {
        let mut seen = self.clock.clone();
        self.digest.vouched(floor, &mut seen);
        seen.insert(me, EVER);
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

    /// What its deadline rules, if that is not all of it. Of several that have not seen each other the one that is shown
    /// rules what any of them does.
    fn ruled_part(&self, actors: &ActorTable) -> Option<History> {
        let mut ruled = History::default();
        for version in self.deadline_cell().iter().flat_map(|cell| &cell.versions) {
            let value = version.value.as_deref().unwrap_or_default();
            // One that a later version wrote rules all, as all did once.
            if value.first() != Some(&FORMAT) || take_seen(value, actors, &mut ruled).is_err() {
                return None;
            }
        }
        (!self.digest.is_within(&ruled)).then_some(ruled)
    }

    /// Does its deadline end some of it only?
    pub fn is_ruled_in_part(&self, actors: &ActorTable) -> bool {
        self.ruled_part(actors).is_some()
    }

    /// What is left of it past its deadline: its clock, and what that does not rule.
    pub fn past_deadline(&self, actors: &ActorTable) -> Record {
        let Some(ruled) = self.ruled_part(actors) else {
            return self.without_parts();
        };
        let (history, mut cells) = self.record().into_parts();
        cells.retain(|cell| cell.kind != Kind::Deadline);
        for cell in cells.iter_mut().filter(|cell| !super::is_single(cell.kind)) {
            cell.versions.retain(|version| !ruled.covers(version.dot));
        }
        Record::from_parts(history, cells)
    }

    /// Its clock, and the cells that are one to a kind, but for its deadline.
    pub(crate) fn without_parts(&self) -> Record {
        let single = self.single.iter();
        let left = single.filter(|cell| cell.kind != Kind::Deadline).cloned();
        Record::from_parts(self.clock.clone(), left.collect())
    }
}

/// Appends what is ruled of one actor's; of one that is not known nothing is here.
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

/// Adds what a deadline rules to `ruled`. An actor that is not known here has written nothing here.
fn take_seen(value: &[u8], actors: &ActorTable, ruled: &mut History) -> Result<(), WireError> {
    let mut reader = Reader::new(value);
    reader.byte()?;
    while !reader.is_empty() {
        let actor = actors.index(crate::types::Actor(reader.fixed_u64()?));
        reader.intervals(|interval| {
            if let Some(actor) = actor {
                ruled.insert(actor, interval);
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

    /// Two members, of this actor and of another.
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
    fn what_a_deadline_rules_is_written_as_it_always_was() {
        let actors = ActorTable::from_entries([Actor(0xA1), Actor(0xB2)]).expect("two");
        let mut set = set(&actors);
        let seen = set.seen(ME, Floor::NONE, &actors);
        let digits = include_str!("../../../tests/fixtures/deadline_v1.hex");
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
        // As earlier versions wrote it, and as later ones may.
        for value in [&b""[..], b"\x02whatever"] {
            set.put_deadline(Some(WallMs(1)), value.into(), mint, |_| {});
            assert!(!set.is_ruled_in_part(&actors));
            assert_eq!(set.past_deadline(&actors).cells(), []);
        }
    }
}
