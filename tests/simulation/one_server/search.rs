//! A depth-first search for a serial order of steps that respects real time, and gives the same replies on the model.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Model, State};
use super::reply::Value;
use super::request::{Call, KeySet, Request};

/// The problem is NP-complete. Most histories need a few runs of the model for each step.
const RUNS_MAX: usize = 15_000;

const POSITIONS_MAX: usize = 40_000;

/// The model picks among at most five elements, so this many tries miss one less than once in a billion times.
const RANDOM_TRIES: usize = 100;

/// A request, or a part of one, that takes effect at one instant.
pub(super) struct Step {
    /// Its request's place in the history.
    pub(super) exchange: usize,
    pub(super) database: usize,
    pub(super) request: Request,
    /// `None`: any reply.
    pub(super) reply: Option<Value>,
    pub(super) keys: KeySet,
    /// The outcome is unknown. It cannot take effect after a step on its keys that began after its end.
    pub(super) is_optional: bool,
    /// Its clock may be behind that of an earlier step. What has expired by then stays gone.
    pub(super) may_read_clock_early: bool,
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
    /// The steps of its pipeline that cannot follow it.
    pub(super) after: Vec<usize>,
    /// The steps that are another way to explain the same reply.
    pub(super) rivals: Vec<usize>,
    /// The WATCH whose key must not change before this step.
    pub(super) watch: Option<usize>,
}

/// The keys that may vanish at any moment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evictable {
    None,
    WithTtl,
    All,
}

pub(super) enum Verdict {
    Explained,
    /// No order gets past this step. The model's reply is from the order that got furthest.
    Stuck {
        step: usize,
        model_reply: Value,
    },
    Undecided,
}

/// A set of steps.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Steps(Vec<u64>);

impl Steps {
    fn of(steps: &[Step], is_member: impl Fn(&Step) -> bool) -> Self {
        let word = |chunk: &[Step]| {
            chunk
                .iter()
                .rev()
                .fold(0, |word, it| word << 1 | u64::from(is_member(it)))
        };
        Self(steps.chunks(64).map(word).collect())
    }

    fn has(&self, step: usize) -> bool {
        self.0[step / 64] >> (step % 64) & 1 == 1
    }

    fn remove(&mut self, step: usize) {
        self.0[step / 64] &= !(1 << (step % 64));
    }

    fn is_within(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(own, other)| own & !other == 0)
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        let words = self.0.iter().enumerate().filter(|(_, word)| **word != 0);
        words.flat_map(|(index, word)| {
            (0..64)
                .filter(move |bit| word >> bit & 1 == 1)
                .map(move |bit| index * 64 + bit)
        })
    }
}

/// The state after some steps, and the steps that must still run.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Progress {
    required: Steps,
    state: State,
    /// Each WATCH whose EXEC is still to come.
    watches: Vec<usize>,
}

#[derive(Clone)]
struct Position {
    progress: Progress,
    optional: Steps,
}

/// What to try at a position. The search runs the model only when it gets to a move.
#[derive(Clone, Copy)]
enum Move {
    Run { step: usize, time_ms: u64 },
    Evict { database: usize, key: usize },
}

pub(super) struct Search<'a> {
    /// Sorted by their start.
    steps: &'a [Step],
    keys: Vec<String>,
    evictable: Evictable,
    /// The model's clock takes only these values: 0, and the times at which a deadline changes a result.
    times_ms: BTreeSet<u64>,
    model: Model,
    /// The states in which a step can end with its reply.
    results: BTreeMap<(usize, State), Vec<State>>,
    later_states: BTreeMap<(State, u64), State>,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        steps: &'a [Step],
        keys: Vec<String>,
        deadlines_ms: &BTreeSet<u64>,
        evictable: Evictable,
    ) -> Self {
        Self {
            steps,
            model: Model::new(keys.clone()),
            keys,
            evictable,
            times_ms: deadlines_ms
                .iter()
                .flat_map(|it| [*it, it + 1])
                .chain([0])
                .collect(),
            results: BTreeMap::new(),
            later_states: BTreeMap::new(),
        }
    }

    pub(super) fn run(mut self) -> Verdict {
        let start = Position {
            progress: Progress {
                required: Steps::of(self.steps, |it| !it.is_optional),
                state: State::EMPTY,
                watches: Vec::new(),
            },
            optional: Steps::of(self.steps, |it| it.is_optional),
        };
        let mut visited: BTreeMap<Progress, Vec<Steps>> = BTreeMap::new();
        let mut furthest = (0, 0, State::EMPTY);
        let (mut stack, mut reached) = (Vec::<(Position, Vec<Move>)>::new(), vec![start]);
        loop {
            for position in reached.drain(..) {
                let Some(due) = self.next_due(&position) else {
                    return Verdict::Explained;
                };
                // A position with fewer optional steps left offers nothing new.
                let earlier = visited.entry(position.progress.clone()).or_default();
                if !earlier.iter().any(|left| position.optional.is_within(left)) {
                    earlier.push(position.optional.clone());
                    if (self.steps[due].to_ms, due) > (furthest.0, furthest.1) {
                        furthest = (self.steps[due].to_ms, due, position.progress.state);
                    }
                    let moves = self.moves(&position, self.steps[due].to_ms);
                    stack.push((position, moves));
                }
            }
            if self.model.runs > RUNS_MAX || visited.len() > POSITIONS_MAX {
                return Verdict::Undecided;
            }
            let Some((position, moves)) = stack.last_mut() else {
                let (_, due, state) = furthest;
                let step = &self.steps[due];
                let state = self.advance(state, self.time_at(step.from_ms).max(state.time_ms));
                let (model_reply, _) = self.model.apply(state, step.database, &step.request);
                return Verdict::Stuck {
                    step: due,
                    model_reply,
                };
            };
            match moves.pop() {
                Some(next) => reached = self.take(position, next),
                None => drop(stack.pop()),
            }
        }
    }

    /// The required step that ended first.
    fn next_due(&self, position: &Position) -> Option<usize> {
        let mut due: Option<usize> = None;
        for index in position.progress.required.iter() {
            let limit_ms = due.map_or(u64::MAX, |due| self.steps[due].to_ms);
            if self.steps[index].from_ms >= limit_ms {
                break;
            }
            if self.steps[index].to_ms < limit_ms {
                due = Some(index);
            }
        }
        due
    }

    fn time_at(&self, ms: u64) -> u64 {
        *self.times_ms.range(..=ms).next_back().unwrap()
    }

    /// The moves that can come before `due_ms`, the likeliest last.
    fn moves(&mut self, position: &Position, due_ms: u64) -> Vec<Move> {
        let (
            steps,
            Progress {
                required, state, ..
            },
        ) = (self.steps, &position.progress);
        let has_begun = |index: &usize| steps[*index].from_ms < due_ms;
        let mut ready: Vec<usize> = required.iter().take_while(has_begun).collect();
        ready.extend(position.optional.iter().take_while(has_begun));
        ready.retain(|index| !steps[*index].after.iter().any(|it| required.has(*it)));
        ready.sort_by_key(|index| (steps[*index].is_optional, steps[*index].to_ms));
        // A read that fits now can go first in any order, unless it rules out another step or a time.
        for &index in &ready {
            let step = &steps[index];
            if !step.is_optional
                && !step.request.may_write()
                && step.rivals.is_empty()
                && step.watch.is_none()
                && !self.is_watch(index)
                && self.time_at(step.from_ms) <= state.time_ms
                && !position.optional.iter().any(|it| self.rules_out(index, it))
                && !self.results(index, *state).is_empty()
            {
                return vec![Move::Run {
                    step: index,
                    time_ms: state.time_ms,
                }];
            }
        }
        let mut moves = Vec::new();
        for &step in &ready {
            let mut earliest_ms = self.time_at(steps[step].from_ms);
            if !steps[step].may_read_clock_early {
                earliest_ms = earliest_ms.max(state.time_ms);
            }
            let mut earlier = self.advance(*state, earliest_ms);
            moves.push(Move::Run {
                step,
                time_ms: earliest_ms,
            });
            let later_ms = self
                .times_ms
                .range(earliest_ms..=due_ms.max(earliest_ms))
                .skip(1);
            // A later time is worth a try only if something expires then.
            for time_ms in later_ms.copied().collect::<Vec<_>>() {
                let later = self.advance(earlier, time_ms);
                let request = &steps[step].request;
                if !later.has_contents_of(earlier)
                    || request.names_deadline(time_ms)
                    || request.names_deadline(time_ms - 1)
                {
                    moves.push(Move::Run { step, time_ms });
                }
                earlier = later;
            }
        }
        for database in 0..super::model::DATABASES {
            for key in
                (0..self.keys.len()).filter(|key| ready.iter().any(|it| steps[*it].keys.has(*key)))
            {
                let is_evictable = self.model.content(*state, database, key).is_some_and(|it| {
                    match self.evictable {
                        Evictable::None => false,
                        Evictable::WithTtl => it.deadline.is_some(),
                        Evictable::All => true,
                    }
                });
                moves.extend(is_evictable.then_some(Move::Evict { database, key }));
            }
        }
        moves.reverse();
        moves
    }

    fn is_watch(&self, index: usize) -> bool {
        self.steps[index].request.calls[0].command.spec.plan == dynamo::commands::Plan::Watch
    }

    /// Whether an optional step can no longer take effect after another step.
    fn rules_out(&self, index: usize, optional: usize) -> bool {
        let (step, other) = (&self.steps[index], &self.steps[optional]);
        step.keys.overlaps(other.keys)
            && (other.to_ms <= step.from_ms || step.after.contains(&optional))
    }

    fn take(&mut self, position: &Position, next: Move) -> Vec<Position> {
        let mut after = position.clone();
        let (index, time_ms) = match next {
            Move::Run { step, time_ms } => (step, time_ms),
            Move::Evict { database, key } => {
                let delete = Call::exact(&format!("DEL {}", self.keys[key])).into();
                after.progress.state = self
                    .model
                    .apply(position.progress.state, database, &delete)
                    .1;
                return vec![after];
            }
        };
        let (step, state) = (
            &self.steps[index],
            self.advance(position.progress.state, time_ms),
        );
        if self.is_watch(index) {
            after.progress.watches.push(index);
            after.progress.watches.sort_unstable();
        }
        for done in step.rivals.iter().chain([&index]) {
            after.progress.required.remove(*done);
            after.optional.remove(*done);
        }
        for optional in position
            .optional
            .iter()
            .filter(|it| self.rules_out(index, *it))
        {
            after.optional.remove(optional);
        }
        let mut results = self.results(index, state);
        results.retain(|it| !step.is_optional || *it != state);
        let each = results.into_iter();
        each.filter_map(|next| self.change(after.clone(), step.keys, state, next))
            .collect()
    }

    /// Moves a position to the state after a step on these keys. `None`: that aborts an EXEC which has run.
    fn change(
        &self,
        mut position: Position,
        keys: KeySet,
        before: State,
        after: State,
    ) -> Option<Position> {
        position.progress.state = after;
        for watch in std::mem::take(&mut position.progress.watches) {
            let mut left = position
                .progress
                .required
                .iter()
                .chain(position.optional.iter());
            let Some(exec) = left.find(|it| self.steps[*it].watch == Some(watch)) else {
                continue;
            };
            drop(left);
            let Step {
                database,
                keys: watched,
                ..
            } = self.steps[watch];
            let content = |state, key| self.model.content(state, database, key);
            let has_changed = |key: usize| {
                watched.has(key) && keys.has(key) && content(before, key) != content(after, key)
            };
            if !(0..self.keys.len()).any(has_changed) {
                position.progress.watches.push(watch);
            } else if self.steps[exec].is_optional {
                position.optional.remove(exec);
            } else {
                return None;
            }
        }
        Some(position)
    }

    fn advance(&mut self, state: State, time_ms: u64) -> State {
        let later = self.later_states.entry((state, time_ms));
        *later.or_insert_with(|| self.model.advance(state, time_ms))
    }

    fn results(&mut self, index: usize, state: State) -> Vec<State> {
        let step = &self.steps[index];
        let run = || {
            let mut states = Vec::new();
            for _ in 0..if step.request.is_random() {
                RANDOM_TRIES
            } else {
                1
            } {
                let (reply, next) = self.model.apply(state, step.database, &step.request);
                match &step.reply {
                    Some(expected) if *expected == reply => return vec![next],
                    None if !states.contains(&next) => states.push(next),
                    _ => {}
                }
            }
            states
        };
        self.results
            .entry((index, state))
            .or_insert_with(run)
            .clone()
    }
}
