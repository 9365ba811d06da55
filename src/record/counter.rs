//! Counters: increments from all nodes add up, in whatever order they arrive.
//!
//! A counter's cell holds *values*, written by commands such as SET, and *runs*. A run is the total of a series of
//! increments by one actor. It is one version, which each increment replaces under a new dot, so it merges like any
//! other version. Writing a value ends the writer's own runs. Other actors may continue theirs concurrently, so the
//! value carries a *note* of how much of each run the writer had seen.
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
//!   begins, and a removal on the other side takes exactly the old one (decision 9). `OWN_RUNS_MAX` limits that.
//!   For the increments before that, the remover writes its notes when the element returns (`removed.rs`).
//! - A change of a TTL copies only a value, never a run or a sum. So it brings back no increment that was removed.
//! - A run is identified by its actor and start time. If a cell holds several versions of one run, the latest counts.
//! - A version changes only when retired runs are folded (`fold.rs`), or a run's TTL ends or is replaced (`ttl.rs`).

mod base;
mod exact_score;
mod fold;
mod intent_tag;
mod number;
mod rebase;
mod removed;
mod strings;
mod ttl;

use std::cmp::Ordering;

use bytes::Bytes;
use smallvec::SmallVec;

use super::{Kind, Version};
use crate::types::Hlc;
use crate::types::injected::{Bug, has_injected_bug, inject, is_injected};
use crate::version::{ActorTable, Dot, Floor, History, Mint, lww_order};
pub(super) use base::stranded_bases;
pub(super) use exact_score::keep_score_exact;
pub(super) use fold::fold_runs;
pub use intent_tag::{IntentId, IntentTag, IntentTags};
use number::Number;
pub use removed::{PortableCount, RemovedCount};

/// An actor continues its run through a network partition once it has this many in a cell. They are folded only after
/// its restart, so a link that flaps would otherwise grow a busy counter without bound.
/// The simulator never lowers it, because a removal across a split is exact only below it.
const OWN_RUNS_MAX: usize = 8;

/// The versions of one cell, by dot.
pub type Versions = SmallVec<Version, 1>;

/// The counter state of a version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Set if the version is a run. Its value is then the run's starting number plus the run's increments. That is the
    /// counter's value if no other actor has incremented it.
    pub run: Option<Run>,
    /// The version's annotations, sorted by dot.
    pub annotations: Box<[Annotation]>,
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

/// An entry beside a version's value. Most are notes: each records the state that a run had when a write replaced it,
/// and exists while that run may continue concurrently. Intent tags (`intent_tag.rs`), fold marks (`fold.rs`) and a
/// run's stored TTL (`ttl.rs`) reuse the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Annotation {
    /// The last increment that was seen.
    pub dot: Dot,
    /// When the run began.
    pub began: Hlc,
    /// The run's total up to `dot`, as the bits of an `i64` or `f64`.
    pub amount: u64,
}

impl Annotation {
    /// Entries are stored in this order. A tag may have the dot of a note.
    pub fn order(&self) -> (Dot, bool) {
        (self.dot, self.tag().is_some())
    }
}

impl Counts {
    /// Whether there is no counter state.
    #[inline]
    pub fn is_none(&self) -> bool {
        self.run.is_none() && self.annotations.is_empty()
    }
}

/// A run that contributes to the sum.
#[derive(Clone, Copy)]
struct ActiveRun<'v> {
    /// The latest version of the run in its cell.
    version: &'v Version,
    /// A copy of `version.counts.run`.
    run: Run,
    /// The latest note on the run. Its dot is before that of `version`, so some increments still count.
    note: Option<Annotation>,
}

impl ActiveRun<'_> {
    /// The run's total, including the part that a note covers.
    fn amount(&self, kind: Kind) -> Number {
        self.end_value(kind).minus(self.start_value(kind))
    }

    fn start_value(&self, kind: Kind) -> Number {
        Number::from_bits(kind, self.run.from)
    }

    /// The number that the run has reached: its starting number plus its increments.
    fn end_value(&self, kind: Kind) -> Number {
        let value = self.version.value.as_deref().unwrap_or_default();
        Number::read(kind, value).unwrap_or(self.start_value(kind))
    }

    /// Adds the increments that no note covers to `sum`. If `sum` is the run's starting number, returns exactly the
    /// number that its node showed. With doubles, adding the difference could round differently.
    fn added_to(&self, kind: Kind, sum: Number) -> Number {
        match self.note {
            None if sum == self.start_value(kind) => self.end_value(kind),
            None => sum.plus(self.amount(kind)),
            Some(note) => {
                let overwritten = Number::from_bits(kind, note.amount);
                sum.plus(self.amount(kind).minus(overwritten))
            }
        }
    }
}

/// The annotations of all versions.
fn annotations(versions: &[Version]) -> impl Iterator<Item = &Annotation> {
    versions
        .iter()
        .flat_map(|version| version.counts.annotations.iter())
}

/// The latest version of each run, except for runs that a note or a fold mark (`fold.rs`) covers entirely.
fn active_runs(versions: &[Version]) -> SmallVec<ActiveRun<'_>, 2> {
    let mut active = SmallVec::<ActiveRun<'_>, 2>::new();
    let folded_until = fold::last_mark(versions).map(|mark| mark.hlc);
    for version in versions.iter().filter(|it| Some(it.dot.hlc) > folded_until) {
        let Some(run) = version.counts.run else {
            continue;
        };
        let is_same_run = |dot: Dot, began: Hlc| {
            let has_same_start = began == run.began;
            inject!(Bug::RunsGoByActor, has_same_start = true);
            dot.actor == version.dot.actor && has_same_start
        };
        let is_later_version = |other: &Version| {
            let began = other.counts.run.map(|run| run.began);
            other.dot > version.dot && began.is_some_and(|began| is_same_run(other.dot, began))
        };
        let notes = annotations(versions).filter(|entry| entry.tag().is_none());
        let notes = notes.filter(|note| is_same_run(note.dot, note.began));
        let note = notes.max_by_key(|note| note.dot).copied();
        if versions.iter().any(is_later_version) || note.is_some_and(|note| note.dot >= version.dot)
        {
            continue;
        }
        debug_assert!(
            !active.iter().any(
                |it| it.version.dot != version.dot && is_same_run(it.version.dot, it.run.began)
            ),
            "only the latest version of a run counts"
        );
        active.push(ActiveRun { version, run, note });
    }
    active
}

/// The values of a cell as readers see them: each one plus all increments that no overwrite has seen. Increments also
/// yield a value if the cell has none, or has a tombstone. A non-numeric value ignores them.
pub(super) fn summed_values(kind: Kind, versions: &[Version], actors: &ActorTable) -> Versions {
    let counting = without_shadowed_sums(kind, versions, actors);
    let versions = counting.as_deref().unwrap_or(versions);
    let mut runs = active_runs(versions);
    if kind != Kind::String {
        // Every node must use the same order. It affects a sum of doubles, and which run a removed element restarts
        // from.
        runs.sort_by_key(|active| (actors.actor(active.version.dot.actor), active.run.began));
    }
    let duplicates = intent_tag::duplicates(kind, &runs, versions);
    let sum = |start: Number| {
        if is_injected(Bug::CountersAreTheGreatest) {
            let amounts = runs.iter().map(|run| run.amount(kind));
            let greatest = amounts.max_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
            return greatest.map_or(start, |greatest| start.plus(greatest));
        }
        let sum = runs.iter().fold(start, |sum, run| run.added_to(kind, sum));
        let sum = duplicates.iter().copied().fold(sum, Number::minus);
        match sum {
            Number::Double(_) => exact_score::stored(&runs, sum, actors).unwrap_or(sum),
            Number::Integer(_) => sum,
        }
    };
    let values = versions
        .iter()
        .filter(|version| version.counts.run.is_none());
    let mut summed: Versions = values.cloned().collect();
    for value in &mut summed {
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
    let last = runs.iter().max_by_key(|run| run.version.dot);
    if let (true, Some(last)) = (summed.is_empty(), last) {
        // A removed element leaves no tombstone. It restarts from its first run: 0 for a field, and the old score for
        // a member.
        let first = runs.iter().min_by_key(|run| run.version.counts.origin());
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
        summed.push(restored);
    }
    summed
}

/// Up to release 0.8.0, HEXPIRE and HPERSIST wrote a counter's sum as a new value. This returns a hash field's versions
/// without the values of those commands that have lost under `lww`, so that the increments in them count again. Returns
/// `None` if those commands wrote none of the versions.
fn without_shadowed_sums(
    kind: Kind,
    versions: &[Version],
    actors: &ActorTable,
) -> Option<Versions> {
    let is_retimed = |it: &Version| it.stamp != it.dot.hlc && !it.is_unset_base();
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

/// The version that replaces all values of a hash field when its TTL changes. It has the winner's value, stamp and
/// notes, but none of the increments, whose runs stay in the cell. The caller sets its expiry time.
pub(super) fn retimed_base(versions: &[Version], dot: Dot, actors: &ActorTable) -> Version {
    let kind = Kind::Hash;
    let counting = without_shadowed_sums(kind, versions, actors);
    let counting = counting.as_deref().unwrap_or(versions);
    let values = counting.iter().filter(|it| it.counts.run.is_none());
    let values: Versions = values.cloned().collect();
    let shown = winner(&values, actors);
    // Without a value, the sum starts where the first run did. That is 0, unless an earlier release began the run.
    let runs = active_runs(counting);
    let first = runs.iter().min_by_key(|it| it.version.counts.origin());
    let start = first.map_or(0, |it| it.run.from);
    let mut base = Version {
        dot,
        // A counter that was never set ranks below every value.
        stamp: shown.map_or(Hlc(0), |it| it.stamp),
        expiry: None,
        value: match shown {
            Some(shown) => shown.value.clone(),
            None => Some(Number::from_bits(kind, start).bytes()),
        },
        counts: Counts {
            run: None,
            annotations: overwrite_notes(kind, &values, &History::default(), dot, Floor::NONE),
        },
    };
    if shown.map_or(start == 0, Version::is_unset_base) {
        base.make_base(kind);
    }
    base
}

/// The notes for `write`, which overwrites the versions `replaced`: the state of each run that may continue
/// concurrently.
///
/// A run cannot continue if it is the writer's own, if its actor is known to have started a later run, or if `settled`
/// covers it (no other node can still change anything below that floor). Intent tags follow the same rules, except that
/// permanent ones stay until they are settled.
pub(super) fn overwrite_notes(
    kind: Kind,
    replaced: &[Version],
    clock: &History,
    write: Dot,
    settled: &Floor,
) -> Box<[Annotation]> {
    if replaced.iter().all(|version| version.counts.is_none()) {
        return Box::default();
    }
    let note_on = |version: &Version| {
        let run = version.counts.run?;
        let active = ActiveRun {
            version,
            run,
            note: None,
        };
        Some(Annotation {
            dot: version.dot,
            began: run.began,
            amount: active.amount(kind).bits(),
        })
    };
    let inherited = annotations(replaced).copied();
    let mut candidates: Vec<Annotation> = inherited
        .chain(replaced.iter().filter_map(note_on))
        .collect();
    let is_permanent = |entry: &Annotation| entry.tag().is_some_and(|it| it.is_permanent);
    candidates.retain(|entry| {
        !entry.is_mark()
            && !entry.marks_unset_base()
            && (is_permanent(entry) || !clock.spans(entry.dot, write))
            && !settled.covers(entry.dot)
    });
    candidates.sort_by_key(Annotation::order);
    candidates.dedup_by_key(|entry| entry.order());
    let mut kept: Vec<Annotation> = Vec::with_capacity(candidates.len());
    while let Some(entry) = candidates.pop() {
        let supersedes_entry = |later: &Annotation| {
            let is_same_run = later.dot.actor == entry.dot.actor && later.began == entry.began;
            later.tag().is_none() && (is_same_run || clock.spans(entry.dot, later.dot))
        };
        if is_permanent(&entry) || !kept.iter().any(supersedes_entry) {
            kept.push(entry);
        }
    }
    kept.reverse();
    match fold::last_mark(replaced).filter(|mark| !settled.covers(*mark)) {
        Some(mark) => fold::marked(kept, mark, None),
        None => kept.into(),
    }
}

/// One more increment of a cell.
pub(super) struct Increment<'a> {
    pub(super) kind: Kind,
    /// The counter's value after the increment.
    pub(super) result: Bytes,
    /// The dot of the increment. No version of the cell has it yet.
    pub(super) mint: Mint,
    /// The key's clock, which already includes `mint`.
    pub(super) clock: &'a History,
    /// The counter restarts from zero. The existing versions are deleted or expired, and are dropped.
    pub(super) restarts: bool,
    /// No other node can still change the versions below this floor, so they can be folded into one run.
    pub(super) settled: &'a Floor,
    /// Nodes that are now cut off may have seen the actor's increments up to this time, and none since.
    pub(super) split_at: Hlc,
    /// The intent tags that the run gets and keeps.
    pub(super) tags: IntentTags,
}

impl Increment<'_> {
    /// Continues the actor's own run, or begins one.
    pub(super) fn add_to(self, versions: &mut Versions, actors: &ActorTable) {
        let (kind, dot) = (self.kind, self.mint.dot);
        let original = cfg!(debug_assertions).then(|| versions.clone());
        let is_own = |version: &Version| self.clock.spans(version.dot, dot);
        let mut others = versions
            .iter()
            .filter(|version| !is_own(version))
            .peekable();
        let has_others = others.peek().is_some();
        let folds = has_others && others.all(|v| self.settled.covers(v.dot));
        inject!(Bug::AnybodyFolds, folds = has_others);
        let zero = Number::from_bits(kind, 0);
        let summed = if self.restarts {
            Versions::new()
        } else {
            summed_values(kind, versions, actors)
        };
        let shown = winner(&summed, actors);
        let expiry = shown
            .and_then(|it| it.expiry)
            .filter(|_| kind == Kind::String);
        let shown = shown
            .and_then(|it| Number::read(kind, it.value.as_deref()?))
            .unwrap_or(zero);
        let amount = Number::read(kind, &self.result).map_or(zero, |result| result.minus(shown));
        let is_own_run = |version: &Version| {
            if is_injected(Bug::ForeignRunsAreTakenOver) {
                return version.counts.run.is_some();
            }
            version.counts.run.is_some() && is_own(version)
        };
        let continues = |version: &Version| {
            is_own_run(version)
                && (version.dot.hlc > self.split_at
                    || versions.iter().filter(|it| is_own_run(it)).count() >= OWN_RUNS_MAX)
        };
        let (value, run, mut entries) = if self.restarts || folds {
            let notes = overwrite_notes(kind, versions, self.clock, dot, self.settled);
            versions.clear();
            let began = dot.hlc;
            (self.result, Run { began, from: 0 }, notes.into_vec())
        } else if let Some(index) = versions.iter().rposition(continues) {
            let old = versions.remove(index);
            self.assert_may_continue(&old, versions);
            let began = old.dot.hlc;
            let run = old.counts.run.unwrap_or(Run { began, from: 0 });
            let entries = IntentTags::kept(&old, versions);
            (self.continued(&old, shown), run, entries)
        } else if kind == Kind::Hash {
            // The run holds only its increments, so it cannot bring a deleted value back.
            let began = dot.hlc;
            (amount.bytes(), Run { began, from: 0 }, Vec::new())
        } else {
            let (began, from) = (dot.hlc, shown.bits());
            (self.result, Run { began, from }, Vec::new())
        };
        self.tags.add_to(&mut entries, dot, amount);
        let index = versions.partition_point(|version| version.dot < dot);
        let version = Version {
            dot,
            stamp: dot.hlc,
            expiry,
            value: Some(value),
            counts: Counts {
                run: Some(run),
                annotations: entries.into(),
            },
        };
        debug_assert!(
            original.is_none_or(|original| versions.iter().all(|it| original.contains(it))),
            "an increment changes no version under its old dot"
        );
        versions.insert(index, version);
    }

    /// Checks the invariants of continuing the run `old`. `others` are the cell's other versions.
    #[inline]
    fn assert_may_continue(&self, old: &Version, others: &[Version]) {
        let is_own_run =
            |it: &Version| it.counts.run.is_some() && self.clock.spans(it.dot, self.mint.dot);
        debug_assert!(
            is_own_run(old) || has_injected_bug(),
            "only an actor that has held the record ever since continues its run"
        );
        debug_assert!(
            old.dot.hlc > self.split_at
                || others.iter().filter(|it| is_own_run(it)).count() + 1 >= OWN_RUNS_MAX
                || has_injected_bug(),
            "a network partition starts a new run"
        );
    }

    /// The value of the run `old` after this increment, without the increments of other runs.
    fn continued(&self, old: &Version, shown: Number) -> Bytes {
        let read = |value: &[u8]| Number::read(self.kind, value);
        match (old.value.as_deref().and_then(read), read(&self.result)) {
            (Some(before), Some(result)) if before != shown => {
                before.plus(result.minus(shown)).bytes()
            }
            _ => self.result.clone(),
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
