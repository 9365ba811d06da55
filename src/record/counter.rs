//! Counters: increments from all nodes add up, in whatever order they arrive.
//!
//! A counter's cell holds *values*, written by commands such as SET, and *runs*. A run is the total of a series of
//! increments by one actor. It is one version, which each increment replaces under a new dot, so it merges like any
//! other version. Writing a value ends the writer's own runs. Other actors may continue theirs concurrently, so the
//! value carries a *note* ([`Seen`]) of how much of each run the writer had seen.
//!
//! ```text
//!   A: SET 10, INCR        value 10, run a +1          B, partitioned: INCR INCR       value 10, run b +2
//!   merged                 value 10, runs a +1, b +2: 13
//!   A: SET 7               value 7, has seen b +2      B, partitioned: INCR            value 10, runs a +1, b +3
//!   merged                 value 7, run b +3, of which +2 was seen: 8
//! ```
//!
//! So an increment counts until a node that has seen it writes a value. Invariants:
//!
//! - Only a run's own actor continues it, and only if that actor has held the record ever since. Otherwise the actor
//!   starts a new run (counterexamples F1b, G3).
//! - A removed element has no place for notes. So an actor starts a new run of an element when a network partition
//!   begins, and a removal on the other side takes exactly the old one (decision 9).
//! - A run is identified by its actor and start time. If a cell holds several versions of one run, the latest counts.
//! - A version changes only when retired runs are folded (`fold.rs`), or a run's TTL ends or is replaced (`ttl.rs`).

mod fold;
mod intent_tag;
mod number;
mod rebase;
mod strings;
mod ttl;

use std::cmp::Ordering;

use bytes::Bytes;
use smallvec::SmallVec;

use super::{Kind, Version};
use crate::types::Hlc;
use crate::types::planted::{Wrong, inject, is_planted};
use crate::version::{ActorTable, Dot, Floor, History, Mint, lww_order};
pub(super) use fold::fold_runs;
pub(crate) use intent_tag::{IntentId, IntentTag, IntentTags};
use number::Number;

/// An actor continues its run through a network partition once it has this many in a cell. They are folded only after
/// its restart, so a link that flaps would otherwise grow a busy counter without bound.
const OWN_RUNS_MAX: usize = 8;

/// The versions of one cell, by dot.
pub type Versions = SmallVec<[Version; 1]>;

/// The counter state of a version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Set if the version is a run. Its value is then the run's starting number plus the run's increments. That is the
    /// counter's value if no other actor has incremented it.
    pub run: Option<Run>,
    /// Notes on the runs that the writer replaced and that may continue concurrently, and intent tags
    /// (`intent_tag.rs`). Sorted by dot.
    pub seen: Box<[Seen]>,
}

/// Increments of one actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The start time, which is unique among an actor's runs in one cell. It is 0 if the key was missing and no other
    /// node could have seen an earlier run.
    pub began: Hlc,
    /// The counter's value when the run began, as the bits of an `i64` or `f64`. A hash field's run starts from 0
    /// instead, unless an earlier release began it.
    pub from: u64,
}

/// A note of the state that a run had when a write replaced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The last increment that was seen.
    pub dot: Dot,
    /// When the run began.
    pub began: Hlc,
    /// The run's total up to `dot`, as the bits of an `i64` or `f64`.
    pub amount: u64,
}

impl Seen {
    /// Entries are stored in this order. A tag may have the dot of a note.
    pub(crate) fn order(&self) -> (Dot, bool) {
        (self.dot, self.tag().is_some())
    }
}

impl Counts {
    /// Whether there is no counter state.
    #[inline]
    pub fn is_none(&self) -> bool {
        self.run.is_none() && self.seen.is_empty()
    }
}

/// A run that contributes to the sum, with the latest note on it.
#[derive(Clone, Copy)]
struct ActiveRun<'v> {
    version: &'v Version,
    run: Run,
    seen: Option<Seen>,
}

impl ActiveRun<'_> {
    /// The run's total, including the part that a note covers.
    fn amount(&self, kind: Kind) -> Number {
        let from = Number::from_bits(kind, self.run.from);
        self.to(kind).minus(from)
    }

    /// The number that the run has reached: its starting number plus its increments.
    fn to(&self, kind: Kind) -> Number {
        let value = self.version.value.as_deref().unwrap_or_default();
        Number::read(kind, value).unwrap_or(Number::from_bits(kind, self.run.from))
    }

    /// Adds the run's unseen increments to `sum`. If `sum` is the run's starting number, returns exactly the number
    /// that its node showed. With doubles, adding the difference could round differently.
    fn on(&self, kind: Kind, sum: Number) -> Number {
        match self.seen {
            None if sum == Number::from_bits(kind, self.run.from) => self.to(kind),
            None => sum.plus(self.amount(kind)),
            Some(seen) => {
                let seen = Number::from_bits(kind, seen.amount);
                sum.plus(self.amount(kind).minus(seen))
            }
        }
    }
}

/// The latest version of each run, except for runs that a note or a fold mark (`fold.rs`) covers entirely.
fn active_runs(versions: &[Version]) -> SmallVec<[ActiveRun<'_>; 2]> {
    let seen = || {
        versions
            .iter()
            .flat_map(|version| version.counts.seen.iter())
            .filter(|seen| seen.tag().is_none())
    };
    let mut found = SmallVec::new();
    let folded_until = fold::last_mark(versions).map(|mark| mark.hlc);
    for version in versions.iter().filter(|it| Some(it.dot.hlc) > folded_until) {
        let Some(run) = version.counts.run else {
            continue;
        };
        let of_it = |dot: Dot, began: Hlc| {
            let same = began == run.began;
            inject!(Wrong::RunsGoByActor, same = true);
            dot.actor == version.dot.actor && same
        };
        let goes_on = |other: &Version| {
            let began = other.counts.run.map(|run| run.began);
            other.dot > version.dot && began.is_some_and(|began| of_it(other.dot, began))
        };
        let seen = seen().filter(|seen| of_it(seen.dot, seen.began));
        let seen = seen.max_by_key(|seen| seen.dot).copied();
        if versions.iter().any(goes_on) || seen.is_some_and(|seen| seen.dot >= version.dot) {
            continue;
        }
        found.push(ActiveRun { version, run, seen });
    }
    found
}

/// The values of a cell as readers see them: each one plus all increments that no overwrite has seen. Increments also
/// yield a value if the cell has none, or has a tombstone. A non-numeric value ignores them.
pub(super) fn added_up(kind: Kind, versions: &[Version], actors: &ActorTable) -> Versions {
    let counting = without_hidden_sums(kind, versions, actors);
    let versions = counting.as_deref().unwrap_or(versions);
    let mut runs = active_runs(versions);
    if kind != Kind::String {
        // Every node must use the same order. It affects a sum of doubles, and which run a removed element restarts
        // from.
        runs.sort_by_key(|one| (actors.actor(one.version.dot.actor), one.run.began));
    }
    let duplicates = intent_tag::duplicates(kind, &runs, versions);
    let sum = |start: Number| {
        if is_planted(Wrong::CountersAreTheGreatest) {
            let amounts = runs.iter().map(|one| one.amount(kind));
            let greatest = amounts.max_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
            return greatest.map_or(start, |greatest| start.plus(greatest));
        }
        let sum = runs.iter().fold(start, |sum, one| one.on(kind, sum));
        duplicates.iter().fold(sum, |sum, one| sum.minus(*one))
    };
    let values = versions
        .iter()
        .filter(|version| version.counts.run.is_none());
    let mut read: Versions = values.cloned().collect();
    for value in &mut read {
        match value
            .value
            .as_deref()
            .map(|bytes| Number::read(kind, bytes))
        {
            _ if runs.is_empty() => {}
            Some(Some(number)) => value.value = Some(sum(number).bytes()),
            None if value.expiry.is_none() => {
                value.value = Some(sum(Number::from_bits(kind, 0)).bytes());
                if kind == Kind::String {
                    ttl::inherit(value, versions, &runs);
                }
            }
            Some(None) | None => {}
        }
    }
    let last = runs.iter().max_by_key(|one| one.version.dot);
    if let (true, Some(last)) = (read.is_empty(), last) {
        // A removed element leaves no tombstone. It restarts from its first run: 0 for a field, and the old score for
        // a member.
        let first = runs.iter().min_by_key(|one| one.version.counts.origin());
        let start = first.filter(|_| kind != Kind::String);
        let start = start.map_or(0, |first| first.run.from);
        let mut restored = Version {
            stamp: last.version.dot.hlc,
            value: Some(sum(Number::from_bits(kind, start)).bytes()),
            counts: Counts::default(),
            ..last.version.clone()
        };
        if kind == Kind::String {
            ttl::inherit(&mut restored, versions, &runs);
        }
        read.push(restored);
    }
    read
}

/// HEXPIRE and HPERSIST write a counter's sum as a new value. This returns a hash field's versions without the sums
/// that have lost under `lww`, so that the increments in them count again. Returns `None` if those commands wrote none
/// of the versions.
fn without_hidden_sums(kind: Kind, versions: &[Version], actors: &ActorTable) -> Option<Versions> {
    let is_retimed = |version: &Version| version.stamp != version.dot.hlc;
    if kind != Kind::Hash || !versions.iter().any(is_retimed) {
        return None;
    }
    let values = versions.iter().filter(|it| it.counts.run.is_none());
    let shown = winner(values, actors)?.dot;
    let counting = versions
        .iter()
        .filter(|it| !is_retimed(it) || it.dot == shown);
    Some(counting.cloned().collect())
}

/// The notes for a value that holds the sum of `versions`, while the runs and their tags stay in the cell.
pub(super) fn included(kind: Kind, versions: &[Version], by: Dot) -> Box<[Seen]> {
    let values = || versions.iter().filter(|it| it.counts.run.is_none());
    let mut notes = noted(kind, versions, &History::default(), by, Floor::NONE).into_vec();
    notes.retain(|seen| seen.tag().is_none() || values().any(|it| it.counts.seen.contains(seen)));
    notes.into()
}

/// The notes for the write `by`, which replaces the versions `gone`: the state of each run that may continue
/// concurrently.
///
/// A run cannot continue if it is the writer's own, if its actor is known to have started a later run, or if `settled`
/// covers it (no other node can still change anything below that floor). Intent tags follow the same rules, except that
/// permanent ones stay until they are settled.
pub(super) fn noted(
    kind: Kind,
    gone: &[Version],
    clock: &History,
    by: Dot,
    settled: &Floor,
) -> Box<[Seen]> {
    if gone.iter().all(|version| version.counts.is_none()) {
        return Box::default();
    }
    let of = |version: &Version| {
        let run = version.counts.run?;
        let one = ActiveRun {
            version,
            run,
            seen: None,
        };
        Some(Seen {
            dot: version.dot,
            began: run.began,
            amount: one.amount(kind).bits(),
        })
    };
    let before = gone.iter().flat_map(|version| version.counts.seen.iter());
    let mut all: Vec<Seen> = before.copied().chain(gone.iter().filter_map(of)).collect();
    let is_permanent = |seen: &Seen| seen.tag().is_some_and(|it| it.is_permanent);
    all.retain(|seen| {
        !seen.is_mark()
            && (is_permanent(seen) || !clock.spans(seen.dot, by))
            && !settled.covers(seen.dot)
    });
    all.sort_by_key(Seen::order);
    all.dedup_by_key(|seen| seen.order());
    let mut last: Vec<Seen> = Vec::with_capacity(all.len());
    while let Some(seen) = all.pop() {
        let is_over = |later: &Seen| {
            let same = later.dot.actor == seen.dot.actor && later.began == seen.began;
            later.tag().is_none() && (same || clock.spans(seen.dot, later.dot))
        };
        if is_permanent(&seen) || !last.iter().any(is_over) {
            last.push(seen);
        }
    }
    last.reverse();
    match fold::last_mark(gone).filter(|mark| !settled.covers(*mark)) {
        Some(mark) => fold::marked(last, mark, None),
        None => last.into(),
    }
}

/// One more increment of a cell.
pub(super) struct Increment<'a> {
    pub(super) kind: Kind,
    /// The counter's value after the increment.
    pub(super) to: Bytes,
    pub(super) mint: Mint,
    /// The key's clock, which already includes `mint`.
    pub(super) clock: &'a History,
    /// The counter restarts from zero. The existing versions are deleted or expired, and are dropped.
    pub(super) begins: bool,
    /// No other node can still change the versions below this floor, so they can be folded into one run.
    pub(super) settled: &'a Floor,
    /// Nodes that are now cut off may have seen the actor's increments up to this time, and none since.
    pub(super) split_at: Hlc,
    pub(super) tags: IntentTags<'a>,
}

impl Increment<'_> {
    /// Continues the actor's own run, or begins one.
    pub(super) fn add_to(self, versions: &mut Versions, actors: &ActorTable) {
        let (kind, dot) = (self.kind, self.mint.dot);
        let is_own = |version: &Version| self.clock.spans(version.dot, dot);
        let mut others = versions
            .iter()
            .filter(|version| !is_own(version))
            .peekable();
        let has_others = others.peek().is_some();
        let folds = has_others && others.all(|v| self.settled.covers(v.dot));
        inject!(Wrong::AnybodyFolds, folds = has_others);
        let zero = Number::from_bits(kind, 0);
        let read = if self.begins {
            Versions::new()
        } else {
            added_up(kind, versions, actors)
        };
        let shown = winner(&read, actors);
        let expiry = shown
            .and_then(|it| it.expiry)
            .filter(|_| kind == Kind::String);
        let shown = shown
            .and_then(|it| Number::read(kind, it.value.as_deref()?))
            .unwrap_or(zero);
        let amount = Number::read(kind, &self.to).map_or(zero, |to| to.minus(shown));
        let is_own_run = |version: &Version| {
            if is_planted(Wrong::ForeignRunsAreTakenOver) {
                return version.counts.run.is_some();
            }
            version.counts.run.is_some() && is_own(version)
        };
        let continues = |version: &Version| {
            is_own_run(version)
                && (version.dot.hlc > self.split_at
                    || versions.iter().filter(|it| is_own_run(it)).count() >= OWN_RUNS_MAX)
        };
        let (to, run, mut seen) = if self.begins || folds {
            let seen = noted(kind, versions, self.clock, dot, self.settled);
            versions.clear();
            let began = dot.hlc;
            (self.to, Run { began, from: 0 }, seen.into_vec())
        } else if let Some(place) = versions.iter().rposition(continues) {
            let old = versions.remove(place);
            let began = old.dot.hlc;
            let run = old.counts.run.unwrap_or(Run { began, from: 0 });
            let seen = self.tags.kept(&old, versions);
            (self.continued(&old, shown), run, seen)
        } else if kind == Kind::Hash {
            // The run holds only its increments, so it cannot bring a deleted value back.
            let began = dot.hlc;
            (amount.bytes(), Run { began, from: 0 }, Vec::new())
        } else {
            let (began, from) = (dot.hlc, shown.bits());
            (self.to, Run { began, from }, Vec::new())
        };
        self.tags.add_to(&mut seen, dot, amount);
        let place = versions.partition_point(|version| version.dot < dot);
        let version = Version {
            dot,
            stamp: dot.hlc,
            expiry,
            value: Some(to),
            counts: Counts {
                run: Some(run),
                seen: seen.into(),
            },
        };
        versions.insert(place, version);
    }

    /// The value of the run `old` after this increment, without the increments of other runs.
    fn continued(&self, old: &Version, shown: Number) -> Bytes {
        let read = |value: &[u8]| Number::read(self.kind, value);
        match (old.value.as_deref().and_then(read), read(&self.to)) {
            (Some(before), Some(to)) if before != shown => before.plus(to.minus(shown)).bytes(),
            _ => self.to.clone(),
        }
    }
}

/// The version that wins under `lww`.
pub(super) fn winner<'v>(
    versions: impl IntoIterator<Item = &'v Version>,
    actors: &ActorTable,
) -> Option<&'v Version> {
    versions
        .into_iter()
        .max_by(|a, b| lww_order((a.stamp, a.dot), (b.stamp, b.dot), actors))
}
