//! ZUNION, ZINTER, ZDIFF, their STORE forms, and ZINTERCARD. Sources may be sets, whose members score 1.
//!
//! An intersection iterates over its smallest source and probes the others. A difference iterates over its first
//! source. Only a union reads every source in full.

use std::ops::Range;

use super::members::show;
use super::range::store;
use crate::commands::args::{Args, double};
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::engine::{Locked, Refusal, SetView, SortedSetView};
use crate::node::status::stats::WorkerStats;
use crate::record::Kind;
use crate::record::collection::place_of;
use crate::resp::Argv;
use crate::resp::number::parse_i64;

/// Members that ZINTERCARD copies per step, which bounds its memory use.
const CARD_STEP: usize = 1_024;

/// A member and its score.
type Scored = (Box<[u8]>, f64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Union,
    Inter,
    Diff,
}

/// How a member's scores from several sources are combined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Aggregate {
    #[default]
    Sum,
    Min,
    Max,
    /// The sum of the weights of the sources that have the member.
    Count,
}

impl Aggregate {
    fn of(self, so_far: f64, score: f64) -> f64 {
        match self {
            // The sum of +inf and -inf counts as 0.
            Self::Sum | Self::Count => number(so_far + score),
            Self::Min if score < so_far => score,
            Self::Max if score > so_far => score,
            Self::Min | Self::Max => so_far,
        }
    }
}

/// Replaces NaN, such as infinity times 0, with 0.
fn number(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// A key to combine.
#[derive(Clone, Copy, Debug)]
struct Source<'a> {
    key: &'a [u8],
    kind: Option<Kind>,
    len: usize,
    weight: f64,
    /// Every member scores 1, as in a set.
    ignores_scores: bool,
}

impl<'a> Source<'a> {
    fn look_up(keys: &mut Locked<'_>, stats: &WorkerStats, key: &'a [u8]) -> Result<Self, Refusal> {
        let kind = keys.kind(key)?;
        let len = match kind {
            Some(Kind::Set) => keys.members(key)?.map_or(0, SetView::len),
            _ => keys.sorted_set(key)?.map_or(0, SortedSetView::len),
        };
        if kind.is_some() {
            stats.hits.add(1);
        } else {
            stats.misses.add(1);
        }
        Ok(Self {
            key,
            kind,
            len,
            weight: 1.0,
            ignores_scores: false,
        })
    }

    fn weighted(&self, score: f64) -> f64 {
        if self.ignores_scores {
            self.weight
        } else {
            self.weight * score
        }
    }

    /// Members and scores of these ranks, weighted.
    fn gather(&self, keys: &mut Locked<'_>, ranks: Range<usize>) -> Result<Vec<Scored>, Refusal> {
        Ok(match self.kind {
            None => Vec::new(),
            Some(Kind::Set) => keys.members(self.key)?.map_or_else(Vec::new, |set| {
                let members = set.range(ranks);
                members.map(|member| (member.into(), self.weight)).collect()
            }),
            Some(_) => keys.sorted_set(self.key)?.map_or_else(Vec::new, |set| {
                // Use hash order: the loaded part of a large set is a prefix in that order.
                let members = set.scanned(ranks);
                members
                    .map(|(member, score)| (member.into(), number(self.weighted(score))))
                    .collect()
            }),
        })
    }

    /// Filters `found` with `keep`, which receives each member's unweighted score in this source.
    fn retain(
        &self,
        keys: &mut Locked<'_>,
        found: &mut Vec<Scored>,
        mut keep: impl FnMut(&mut f64, Option<f64>) -> bool,
    ) -> Result<(), Refusal> {
        if self.kind == Some(Kind::Set) {
            let set = keys.members(self.key)?;
            found.retain_mut(|(member, score)| {
                let is_here = set.is_some_and(|set| set.contains(member));
                keep(score, is_here.then_some(1.0))
            });
        } else {
            let set = keys.sorted_set(self.key)?;
            found.retain_mut(|(member, score)| keep(score, set.and_then(|set| set.score(member))));
        }
        Ok(())
    }
}

/// The parsed arguments.
#[derive(Debug)]
struct Query<'a> {
    operation: Operation,
    sources: Vec<Source<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
}

/// Parses the key count and the source keys.
fn sources<'a>(
    context: &mut Context<'_>,
    args: &mut Args<'a>,
    name: &str,
) -> Result<Vec<Source<'a>>, CommandError> {
    let count = args.integer()?;
    if count < 1 {
        return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
    }
    let count = usize::try_from(count).map_err(|_| CommandError::Syntax)?;
    if count > args.left() {
        return Err(CommandError::Syntax);
    }
    let mut sources = Vec::with_capacity(count);
    for _ in 0..count {
        let source = Source::look_up(&mut context.keys, context.stats, args.bytes()?)?;
        sources.push(source);
    }
    Ok(sources)
}

impl<'a> Query<'a> {
    fn read(
        context: &mut Context<'_>,
        args: &mut Args<'a>,
        operation: Operation,
        name: &str,
        stores: bool,
    ) -> Result<Self, CommandError> {
        let mut query = Self {
            operation,
            sources: sources(context, args, name)?,
            aggregate: Aggregate::default(),
            with_scores: false,
        };
        let combines = operation != Operation::Diff;
        while !args.is_done() {
            if combines && args.left() > query.sources.len() && args.take("WEIGHTS") {
                for source in &mut query.sources {
                    source.weight = double(args.bytes()?)
                        .map_err(|_| CommandError::text("ERR weight value is not a float"))?;
                }
            } else if combines && args.left() > 1 && args.take("AGGREGATE") {
                query.aggregate = if args.take("SUM") {
                    Aggregate::Sum
                } else if args.take("MIN") {
                    Aggregate::Min
                } else if args.take("MAX") {
                    Aggregate::Max
                } else if args.take("COUNT") {
                    Aggregate::Count
                } else {
                    return Err(CommandError::Syntax);
                };
            } else if !stores && args.take("WITHSCORES") {
                query.with_scores = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        for source in &mut query.sources {
            source.ignores_scores = query.aggregate == Aggregate::Count;
        }
        if combines {
            // Use Redis's order, because it affects floating-point sums.
            query.sources.sort_by_key(|source| source.len);
        }
        let copied = match operation {
            Operation::Union => query.sources.len(),
            Operation::Inter | Operation::Diff => 1,
        };
        context.check_sources(query.sources.iter().take(copied).map(|it| it.key))?;
        Ok(query)
    }

    /// Computes the result, in no particular order.
    fn run(&self, keys: &mut Locked<'_>) -> Result<Vec<Scored>, Refusal> {
        let Some((first, others)) = self.sources.split_first() else {
            return Ok(Vec::new());
        };
        Ok(match self.operation {
            Operation::Union => self.union(keys)?,
            Operation::Inter => {
                let mut found = first.gather(keys, 0..first.len)?;
                for other in others {
                    other.retain(keys, &mut found, |so_far, score| {
                        let Some(score) = score else { return false };
                        *so_far = self.aggregate.of(*so_far, other.weighted(score));
                        true
                    })?;
                }
                found
            }
            Operation::Diff => {
                let mut found = first.gather(keys, 0..first.len)?;
                for other in others {
                    other.retain(keys, &mut found, |_, score| score.is_none())?;
                }
                found
            }
        })
    }

    fn union(&self, keys: &mut Locked<'_>) -> Result<Vec<Scored>, Refusal> {
        let (key, mut all) = (keys.keyspace.element_key(), Vec::new());
        for source in &self.sources {
            let gathered = source.gather(keys, 0..source.len)?.into_iter();
            all.extend(
                gathered.map(|(member, score)| {
                    ((place_of(Kind::SortedSet, &member, key), member), score)
                }),
            );
        }
        // Large sources are in this order, so the sort only merges. It keeps the order of each member's scores.
        all.sort_by(|one, other| one.0.cmp(&other.0));
        all.dedup_by(|(member, score), (first, so_far)| {
            let is_same = member == first;
            if is_same {
                *so_far = self.aggregate.of(*so_far, *score);
            }
            is_same
        });
        Ok(all
            .into_iter()
            .map(|((_, member), score)| (member, score))
            .collect())
    }
}

fn combine(context: &mut Context<'_>, argv: Argv<'_>, operation: Operation, name: &str) -> Outcome {
    let mut args = Args::new(argv, 1);
    let query = Query::read(context, &mut args, operation, name, false)?;
    let mut found = query.run(&mut context.keys)?;
    // No score is NaN.
    found.sort_unstable_by(|(a, x), (b, y)| {
        let by_score = x.partial_cmp(y).unwrap_or(std::cmp::Ordering::Equal);
        by_score.then_with(|| a.cmp(b))
    });
    let members = found.iter().map(|(member, score)| (&**member, *score));
    show(&mut context.reply, query.with_scores, members);
    Ok(Flow::Done)
}

fn combine_and_store(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    operation: Operation,
    name: &'static str,
) -> Outcome {
    let mut args = Args::new(argv, 1);
    let destination = args.bytes()?;
    let query = Query::read(context, &mut args, operation, name, true)?;
    let found = query.run(&mut context.keys)?;
    store(context, destination, &found, name)
}

pub(super) fn zunion(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    combine(context, argv, Operation::Union, "zunion")
}

pub(super) fn zinter(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    combine(context, argv, Operation::Inter, "zinter")
}

pub(super) fn zdiff(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    combine(context, argv, Operation::Diff, "zdiff")
}

pub(super) fn zunionstore(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    combine_and_store(context, argv, Operation::Union, "zunionstore")
}

pub(super) fn zinterstore(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    combine_and_store(context, argv, Operation::Inter, "zinterstore")
}

pub(super) fn zdiffstore(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    combine_and_store(context, argv, Operation::Diff, "zdiffstore")
}

pub(super) fn zintercard(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let mut sources = sources(context, &mut args, "zintercard")?;
    let mut limit = 0;
    while !args.is_done() {
        if args.left() < 2 || !args.take("LIMIT") {
            return Err(CommandError::Syntax);
        }
        limit = parse_i64(args.bytes()?)
            .and_then(|limit| usize::try_from(limit).ok())
            .ok_or(CommandError::text("ERR LIMIT can't be negative"))?;
    }
    // LIMIT 0 means no limit.
    let limit = if limit == 0 { usize::MAX } else { limit };
    sources.sort_by_key(|source| source.len);
    let mut count = 0;
    if let Some((first, others)) = sources.split_first() {
        let mut from = 0;
        while from < first.len && count < limit {
            // Steps begin with what the limit still needs, and double.
            let step = (limit - count).max(from).min(CARD_STEP);
            let to = (from + step).min(first.len);
            let mut found = first.gather(&mut context.keys, from..to)?;
            for other in others {
                other.retain(&mut context.keys, &mut found, |_, score| score.is_some())?;
            }
            count += found.len();
            from = to;
        }
    }
    context.reply.integer(count.min(limit) as i64);
    Ok(Flow::Done)
}
