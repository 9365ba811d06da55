//! The stages of FT.AGGREGATE. They run on the client's node, over the records of all matches.

mod expression;
mod functions;
mod group;
mod plan;
mod reducer;
mod time;

use std::cmp::Ordering;

use expression::Expression;
use group::Grouping;
pub(super) use plan::Outline;

use super::SearchError;
use super::budget::MemoryBudget;
use super::cursors::Paging;
use super::limits::STEPS_MAX;
use super::meter::Meter;
use super::projection::Record;
use super::value::Value;
use crate::datatypes::brief::Brief;
use crate::types::ColdSort as _;

/// The steps of a look-up in an ordered map, for each step that one comparison takes.
const LOOK_UP_FACTOR: usize = 16;

#[derive(Debug)]
pub(super) struct Pipeline {
    stages: Vec<Stage>,
    /// Those of the properties after the last stage.
    pub(super) names: Vec<Brief>,
    pub(super) paging: Option<Paging>,
}

/// A stage names a property by its position in the records.
#[derive(Debug)]
enum Stage {
    Apply(Expression, usize),
    Filter(Expression),
    Group(Grouping),
    /// Each property, and whether it is descending.
    Sort(Vec<(usize, bool)>),
    Limit {
        offset: usize,
        count: usize,
    },
}

impl Pipeline {
    /// How many matches the stages read, if a LIMIT ends them early.
    pub(super) fn rows_needed(&self) -> Option<usize> {
        match self
            .stages
            .iter()
            .find(|it| !matches!(it, Stage::Apply(..)))?
        {
            Stage::Limit { offset, count } => Some(offset.saturating_add(*count)),
            _ => None,
        }
    }

    /// `total` becomes the number of rows after the last FILTER or GROUPBY.
    pub(super) fn run(
        &self,
        records: &mut Vec<Record>,
        total: &mut u64,
        seed: u64,
        memory: &mut MemoryBudget,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), SearchError> {
        let meter = &mut Meter::new(STEPS_MAX, is_cancelled);
        for stage in &self.stages {
            match stage {
                Stage::Apply(expression, column) => {
                    for record in records.iter_mut() {
                        let value = expression.evaluate(record, meter)?;
                        memory.reserve(value.bytes())?;
                        match record.values.get_mut(*column) {
                            Some(old) => *old = value,
                            None => record.values.push(value),
                        }
                    }
                }
                Stage::Filter(expression) => {
                    for record in std::mem::take(records) {
                        if expression.evaluate(&record, meter)?.is_true() {
                            records.push(record);
                        }
                    }
                    *total = records.len() as u64;
                }
                Stage::Group(grouping) => {
                    *records = grouping.run(records, seed, memory, meter)?;
                    *total = records.len() as u64;
                }
                Stage::Sort(keys) => {
                    let rounds = records.len().max(1).ilog2() as usize;
                    for record in records.iter() {
                        let bytes: usize = keys.iter().map(|key| record.get(key.0).bytes()).sum();
                        meter.spend_on_bytes(rounds * bytes)?;
                    }
                    records.cold_sort_by(|a, b| compare(keys, a, b));
                }
                Stage::Limit { offset, count } => {
                    records.truncate(offset.saturating_add(*count));
                    records.drain(..records.len().min(*offset));
                }
            }
        }
        Ok(())
    }
}

/// An absent value comes last in both directions.
fn compare(keys: &[(usize, bool)], a: &Record, b: &Record) -> Ordering {
    let by_key = |(column, is_descending): &(usize, bool)| {
        let (a, b): (&Value, &Value) = (a.get(*column), b.get(*column));
        if *is_descending && a.is_present() && b.is_present() {
            b.cmp(a)
        } else {
            a.cmp(b)
        }
    };
    let mut orderings = keys.iter().map(by_key);
    orderings.find(|it| it.is_ne()).unwrap_or(Ordering::Equal)
}
