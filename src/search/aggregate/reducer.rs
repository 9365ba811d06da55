//! The reducers of GROUPBY. The items of TOLIST keep the order in which they first occur.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{LOOK_UP_FACTOR, compare};
use crate::resp::Argv;
use crate::search::SearchError;
use crate::search::arguments::{Arguments, keyword};
use crate::search::budget::MemoryBudget;
use crate::search::error::{check_limit, shown};
use crate::search::limits::SAMPLE_MAX;
use crate::search::meter::Meter;
use crate::search::projection::Record;
use crate::search::value::Value;
use crate::types::ColdSort as _;

#[derive(Debug)]
pub(super) struct Reducer {
    function: Function,
    /// The property that it reads.
    column: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
enum Function {
    Count,
    CountDistinct,
    ToList,
    Sum,
    Min,
    Max,
    Average,
    Deviation,
    Quantile(f64),
    First,
    FirstBy { column: usize, is_descending: bool },
    Sample(usize),
}

impl Reducer {
    /// `resolve` gives the position of a property.
    pub(super) fn parse(
        name: &[u8],
        arguments: Argv<'_>,
        resolve: &mut dyn FnMut(&[u8]) -> Result<usize, SearchError>,
    ) -> Result<Self, SearchError> {
        let (option, mut rest) = (keyword(name), Arguments::new(arguments));
        let property = rest.next();
        let function = match option.as_str() {
            "COUNT" if property.is_some() => {
                return Err(SearchError::invalid("Count accepts 0 values only"));
            }
            "COUNT" => Function::Count,
            // Redis estimates the second.
            "COUNT_DISTINCT" | "COUNT_DISTINCTISH" => Function::CountDistinct,
            "TOLIST" => Function::ToList,
            "SUM" => Function::Sum,
            "MIN" => Function::Min,
            "MAX" => Function::Max,
            "AVG" => Function::Average,
            "STDDEV" => Function::Deviation,
            "QUANTILE" => Function::Quantile(rest.number(&option, 1.0)?),
            "FIRST_VALUE" if rest.take_keyword("BY") => Function::FirstBy {
                column: resolve(rest.value(&option)?)?,
                is_descending: !rest.take_keyword("ASC") && rest.take_keyword("DESC"),
            },
            "FIRST_VALUE" => Function::First,
            "RANDOM_SAMPLE" => {
                let size = rest.natural(&option)?;
                check_limit(size, SAMPLE_MAX, "values in a sample")?;
                Function::Sample(size)
            }
            "COLLECT" | "HLL" | "HLL_SUM" => {
                return Err(SearchError::Unsupported(format!("REDUCE {option}")));
            }
            _ => {
                return Err(SearchError::Invalid(format!(
                    "No such reducer: {}",
                    shown(name)
                )));
            }
        };
        if rest.next().is_some() || property.is_none() && !matches!(function, Function::Count) {
            return Err(SearchError::bad_arguments(&option, "Expected one property"));
        }
        let column = property.map(resolve).transpose()?;
        Ok(Self { function, column })
    }

    /// Reduces the records of one group. `seed` chooses a sample.
    pub(super) fn reduce(
        &self,
        records: &[&Record],
        seed: u64,
        memory: &mut MemoryBudget,
        meter: &mut Meter<'_>,
    ) -> Result<Value, SearchError> {
        let column = self.column.unwrap_or(usize::MAX);
        let values = || records.iter().map(|it| it.get(column));
        let numbers = || values().filter_map(Value::to_number);
        let sum = || numbers().reduce(|a, b| a + b);
        let average = || sum().map_or(f64::NAN, |sum| sum / numbers().count() as f64);
        let value_of = |record: Option<&&Record>| {
            let value = record.map(|it| it.get(column)).filter(|it| it.is_present());
            Ok(value.cloned().unwrap_or(Value::Null))
        };
        values().try_for_each(|it| meter.spend_on_bytes(it.bytes()))?;
        Ok(Value::Number(match self.function {
            Function::Count => records.len() as f64,
            Function::CountDistinct => distinct(values(), memory, meter)?.len() as f64,
            Function::ToList => return Ok(Value::List(distinct(values(), memory, meter)?.into())),
            Function::Sum => sum().unwrap_or(0.0),
            Function::Min => numbers().reduce(f64::min).unwrap_or(f64::INFINITY),
            Function::Max => numbers().reduce(f64::max).unwrap_or(f64::NEG_INFINITY),
            Function::Average => average(),
            Function::Deviation => {
                let (mean, count) = (average(), numbers().count());
                let squares: f64 = numbers().map(|it| (it - mean) * (it - mean)).sum();
                if count < 2 {
                    0.0
                } else {
                    (squares / (count - 1) as f64).sqrt()
                }
            }
            Function::Quantile(share) => {
                meter.spend(LOOK_UP_FACTOR * records.len())?;
                let mut sorted: Vec<f64> = numbers().collect();
                sorted.cold_sort_by(f64::total_cmp);
                let rank = (share * sorted.len() as f64).ceil() as usize;
                sorted
                    .get(rank.saturating_sub(1))
                    .copied()
                    .unwrap_or(f64::NAN)
            }
            Function::First => return value_of(records.first()),
            Function::FirstBy {
                column,
                is_descending,
            } => {
                meter.spend_on_bytes(records.iter().map(|it| it.get(column).bytes()).sum())?;
                return value_of(
                    records
                        .iter()
                        .min_by(|a, b| compare(&[(column, is_descending)], a, b)),
                );
            }
            Function::Sample(size) => {
                memory.reserve(size.min(records.len()) * size_of::<Value>())?;
                return Ok(sample(values(), size, seed));
            }
        }))
    }
}

fn distinct<'v>(
    values: impl Iterator<Item = &'v Value>,
    memory: &mut MemoryBudget,
    meter: &mut Meter<'_>,
) -> Result<Vec<Value>, SearchError> {
    let (mut seen, mut list) = (BTreeSet::new(), Vec::new());
    for item in values.flat_map(Value::items).filter(|it| it.is_present()) {
        meter.spend_on_bytes(LOOK_UP_FACTOR * item.bytes())?;
        if seen.insert(item) {
            // The set and the list have spare room, but share the item's text.
            memory.reserve(4 * size_of::<Value>())?;
            list.push(item.clone());
        }
    }
    Ok(list)
}

/// Reservoir sampling.
fn sample<'v>(values: impl Iterator<Item = &'v Value>, size: usize, seed: u64) -> Value {
    let mut chosen = Vec::new();
    for (count, item) in (1_u64..).zip(values.flat_map(Value::items).filter(|it| it.is_present())) {
        let place = xxh3_64_with_seed(&count.to_le_bytes(), seed) % count;
        if chosen.len() < size {
            chosen.push(item);
        } else if let Some(replaced) = chosen.get_mut(place as usize) {
            *replaced = item;
        }
    }
    Value::List(chosen.into_iter().cloned().collect())
}
