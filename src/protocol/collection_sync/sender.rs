//! The sender's state machine of collection sync.
//!
//! The caller passes the current local copy to each step, because it may change between steps.

use super::{Answer, DigestedRange, Question};
use crate::record::collection::{Brief, delta::Delta};
use crate::record::{Cell, Collection, Kind};
use crate::types::threshold::Threshold;
use crate::types::{Actor, Hlc};
use crate::version::{Dot, History};

/// The elements scanned per step. This holds the partition lock for about half a millisecond, on
/// either side.
const STEP_CELLS: usize = 32_768;

/// A `Take` request ends at this many elements, or once their names and values reach `TAKE_BYTES`.
const TAKE_CELLS: usize = 1_024;
const TAKE_BYTES: usize = 64 << 10;

/// How many missing elements are queued, oldest first. They take a few megabytes. Another scan
/// finds the rest.
const LACKING_MAX: usize = 65_536;

/// The comparison after the additions rarely finds a difference, so its ranges are this many times longer.
const VERIFY_FACTOR: usize = 4;

/// The caller's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this request, and call again with the answer.
    Ask(Question),
    /// Release the lock for other work, and call again.
    Again,
    /// The receiver has seen everything that this copy had at the start.
    Done,
    /// The sync was abandoned, because one side has lost its copy or the answer was invalid.
    GivenUp,
}

/// A scan position, or `None` at the end.
type Position = Option<(Kind, u64)>;

const FIRST: Position = Some((Kind::String, 0));

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Requesting the receiver's history.
    Looking,
    /// Comparing digests, to find the removals that the receiver has missed.
    Comparing(Position),
    /// Scanning the local copy for elements with writes that the receiver has not seen.
    Gathering(Position),
    /// Sending those elements, oldest first.
    Sending,
}

/// An element that the receiver lacks. It sorts by its oldest dot that the receiver has not seen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lacking {
    dot: Dot,
    kind: Kind,
    name: Brief,
}

/// Sends one replica the parts of a collection that it lacks.
#[derive(Debug)]
pub struct Sender {
    /// The local history at the start.
    heard: History,
    /// The part of that history that the receiver must end up with.
    upto: History,
    /// The part that the receiver has so far.
    receiver_history: History,
    phase: Phase,
    /// The ranges of the outstanding `Compare` request.
    ranges: Vec<DigestedRange>,
    /// Sorted, the oldest last.
    lacking: Vec<Lacking>,
    /// Whether `lacking` was truncated.
    is_truncated: bool,
    /// Whether the sync has extended the receiver's history since the last comparison began. The receiver may hold
    /// removed elements in that part: a hint has delivered them meanwhile, or truncation has dropped their removal.
    must_compare_again: bool,
    /// Whether the additions are complete, and the comparison only verifies them.
    is_verifying: bool,
    /// The receiver's history once it accepts the outstanding `Take` request.
    pending_history: Option<History>,
}

impl Sender {
    /// Starts a sync from a copy with the history `heard`. Only `upto`, the part that concerns the
    /// collection, is sent. A reader that compares its copy with the receiver's waits for all of
    /// the receiver's history, so it must not be inflated.
    pub fn new(heard: History, upto: History) -> Self {
        Self {
            heard,
            upto,
            receiver_history: History::default(),
            phase: Phase::Looking,
            ranges: Vec::new(),
            lacking: Vec::new(),
            is_truncated: false,
            must_compare_again: false,
            is_verifying: false,
            pending_history: None,
        }
    }

    /// Advances the sync, given the current local history and collection, and the answer to the
    /// last request.
    pub fn step(
        &mut self,
        copies: (&History, &Collection),
        actors: &[Actor],
        answer: Option<Answer>,
    ) -> Step {
        let (heard, ours) = copies;
        // The copy was evicted or released. Its missing elements would look removed.
        if !heard.includes(&self.heard) {
            return Step::GivenUp;
        }
        match answer {
            None => {}
            Some(Answer::Heard(theirs)) => {
                self.receiver_history = self.heard.common(&theirs);
                self.phase = Phase::Comparing(FIRST);
            }
            Some(Answer::Held { compared, cells }) => {
                let last = compared.checked_sub(1).and_then(|at| self.ranges.get(at));
                let Some(last) = last else {
                    return Step::GivenUp;
                };
                self.phase = Phase::Comparing(position_after(last.kind, last.to));
                let removals = self.removals(ours, &cells);
                if !removals.is_empty() {
                    return self.send(removals, self.receiver_history.clone());
                }
            }
            Some(Answer::Taken(false)) => return Step::GivenUp,
            Some(Answer::Taken(true)) => {
                self.receiver_history = self.pending_history.take().unwrap_or_default();
            }
        }
        match self.phase {
            Phase::Looking => Step::Ask(Question::Look),
            Phase::Comparing(at) => self.compare(ours, actors, at),
            Phase::Gathering(at) => self.gather(ours, at),
            Phase::Sending => self.send_lacking(ours),
        }
    }

    fn compare(&mut self, ours: &Collection, actors: &[Actor], mut at: Position) -> Step {
        // Without a common history, there are no removals to find.
        if at.is_none() || self.receiver_history.is_empty() {
            self.phase = Phase::Gathering(FIRST);
            return Step::Again;
        }
        let size = range_cells(ours.len()) * if self.is_verifying { VERIFY_FACTOR } else { 1 };
        let mut scanned = 0;
        self.ranges.clear();
        while let Some((kind, from)) = at
            && scanned < STEP_CELLS
        {
            let to = ours.ranges().end(kind, from, size);
            self.ranges.push(DigestedRange {
                kind,
                from,
                to,
                digest: ours
                    .ranges()
                    .digest(kind, (from, to), &self.receiver_history, actors),
            });
            scanned += size;
            at = position_after(kind, to);
        }
        Step::Ask(Question::Compare {
            within: self.receiver_history.clone(),
            ranges: self.ranges.clone(),
        })
    }

    /// Returns the local state of the receiver's elements that have a version removed here. An
    /// element that also has a new version is queued with the additions instead. It is queued by
    /// name, because it may be deleted here before its turn.
    fn removals(&mut self, ours: &Collection, theirs: &[Cell]) -> Vec<Cell> {
        let mut removals = Vec::new();
        for cell in theirs {
            let here = ours.cell(cell.kind, &cell.element);
            let is_here = |dot| here.versions.iter().any(|version| version.dot == dot);
            let listed = cell.versions.iter().map(|version| version.dot);
            let mut dead = listed.filter(|dot| !is_here(*dot)).peekable();
            if dead.peek().is_none() {
                continue;
            }
            // These dots may be covered only by the floor, so add them to the history to send.
            dead.for_each(|dot| self.upto.insert_dot(dot));
            let dots = here.versions.iter().map(|version| version.dot);
            let new =
                dots.filter(|dot| self.upto.covers(*dot) && !self.receiver_history.covers(*dot));
            let first = new.min();
            if let Some(dot) = first {
                self.lacking.push(Lacking {
                    dot,
                    kind: cell.kind,
                    name: Brief::from(&*cell.element),
                });
            } else {
                removals.push(here);
            }
        }
        if self.lacking.len() > 2 * LACKING_MAX {
            self.truncate_queue();
        }
        removals
    }

    /// Sorts the queue and truncates it to the oldest [`LACKING_MAX`] elements.
    fn truncate_queue(&mut self) {
        self.lacking.sort_unstable_by(|a, b| b.cmp(a));
        // The full scan finds the elements that the comparison has already queued.
        self.lacking.dedup();
        let kept = Threshold::SyncLackingCells.limit(self.lacking.len(), LACKING_MAX);
        let newest = self.lacking.len().saturating_sub(kept);
        self.lacking.drain(..newest);
        self.is_truncated |= newest > 0;
    }

    fn gather(&mut self, ours: &Collection, mut at: Position) -> Step {
        if self.receiver_history.includes(&self.upto) {
            if !std::mem::take(&mut self.must_compare_again) {
                return Step::Done;
            }
            (self.phase, self.is_verifying) = (Phase::Comparing(FIRST), true);
            return Step::Again;
        }
        let Self {
            upto,
            receiver_history,
            lacking,
            ..
        } = self;
        let mut scanned = 0;
        while let Some((kind, from)) = at
            && scanned < STEP_CELLS
        {
            let to = ours.ranges().end(kind, from, STEP_CELLS - scanned);
            ours.ranges().visit(kind, (from, to), |name, dots| {
                scanned += 1;
                let new = |dot: &&Dot| upto.covers(**dot) && !receiver_history.covers(**dot);
                if let Some(dot) = dots.iter().filter(new).min() {
                    lacking.push(Lacking {
                        dot: *dot,
                        kind,
                        name: name.into(),
                    });
                }
            });
            at = position_after(kind, to);
        }
        self.phase = Phase::Gathering(at);
        if at.is_none() || self.lacking.len() > 2 * LACKING_MAX {
            self.truncate_queue();
        }
        if at.is_none() {
            self.phase = Phase::Sending;
        }
        Step::Again
    }

    /// Sends the next missing elements, with the history up to just before the first unsent one.
    fn send_lacking(&mut self, ours: &Collection) -> Step {
        let (mut cells, mut bytes, mut last) = (Vec::new(), 0, Hlc(0));
        while !Threshold::SyncTakenCells.is_reached(cells.len(), TAKE_CELLS)
            && bytes < TAKE_BYTES
            && let Some(next) = self.lacking.pop()
        {
            let cell = ours.cell(next.kind, &next.name);
            let values = cell.versions.iter().filter_map(|v| v.value.as_ref());
            bytes += cell.element.len() + values.map(bytes::Bytes::len).sum::<usize>();
            last = next.dot.hlc;
            cells.push(cell);
        }
        let heard = match self.lacking.last() {
            Some(next) => self.upto.through(Hlc(next.dot.hlc.0.saturating_sub(1))),
            // Truncation may have dropped other elements with the same timestamp.
            None if self.is_truncated => self.upto.through(Hlc(last.0.saturating_sub(1))),
            None => self.upto.clone(),
        };
        if self.lacking.is_empty() {
            (self.phase, self.is_truncated) = (Phase::Gathering(FIRST), false);
        }
        let mut receiver_history = self.receiver_history.clone();
        receiver_history.join(&heard);
        self.must_compare_again = true;
        self.send(cells, receiver_history)
    }

    /// Builds a `Take` request. `heard` is the history that the receiver will have once it accepts.
    fn send(&mut self, mut cells: Vec<Cell>, heard: History) -> Step {
        cells.sort_by(|a, b| (a.kind, &a.element).cmp(&(b.kind, &b.element)));
        cells.dedup_by(|a, b| (a.kind, &a.element) == (b.kind, &b.element));
        let mut history = heard.common(&self.upto);
        // Include versions written since the start, whose own deltas may still be in flight.
        for version in cells.iter().flat_map(|cell| &cell.versions) {
            history.insert_dot(version.dot);
        }
        debug_assert!(
            heard.includes(&self.receiver_history),
            "the receiver's history only grows"
        );
        self.pending_history = Some(heard);
        Step::Ask(Question::Take {
            base: self.receiver_history.clone(),
            delta: Delta { history, cells },
        })
    }
}

/// The elements per range. About the square root of the total balances the cost of the digests
/// against that of listing a range.
fn range_cells(all: usize) -> usize {
    (all / 2).isqrt().max(16)
}

/// The position after `to`, which may be the start of the next kind.
fn position_after(kind: Kind, to: u64) -> Position {
    match to.checked_add(1) {
        Some(next) => Some((kind, next)),
        None => Some((Kind::from_code(kind as u8 + 1)?, 0)),
    }
}
