//! GROUPBY and its reducers. Groups, and the items of TOLIST, keep the order in which they first occur.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use crate::search::SearchError;
use crate::search::arguments::{keyword, keywords};
use crate::search::collector::MemoryBudget;
use crate::search::error::shown;
use crate::search::meter::Meter;
use crate::search::projection::Record;
use crate::search::value::Value;

/// The steps of a look-up in an ordered map, for each step that one comparison takes.
const LOOK_UP_FACTOR: usize = 16;

keywords! {
    pub(super) enum Reducer {
        Count = "COUNT",
        CountDistinct = "COUNT_DISTINCT",
        Sum = "SUM",
        Min = "MIN",
        Max = "MAX",
        Average = "AVG",
        ToList = "TOLIST",
    }
}

impl Reducer {
    pub(super) fn parse(name: &[u8], arguments: usize) -> Result<Self, SearchError> {
        let Some(reducer) = Self::from_keyword(name) else {
            return Err(match keyword(name).as_str() {
                known @ ("COUNT_DISTINCTISH" | "STDDEV" | "QUANTILE" | "FIRST_VALUE"
                | "RANDOM_SAMPLE" | "COLLECT" | "HLL" | "HLL_SUM") => {
                    SearchError::Unsupported(format!("REDUCE {known}"))
                }
                _ => SearchError::Invalid(format!("No such reducer: {}", shown(name))),
            });
        };
        match (reducer, arguments) {
            (Self::Count, 1..) => Err(SearchError::invalid("Count accepts 0 values only")),
            (Self::Count, 0) | (_, 1) => Ok(reducer),
            _ => Err(SearchError::bad_arguments(
                reducer.keyword(),
                "Expected one property",
            )),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Grouping {
    pub(super) keys: Vec<usize>,
    /// Each with the property that it reads.
    pub(super) reducers: Vec<(Reducer, Option<usize>)>,
}

/// The state of one reducer in one group.
#[derive(Default)]
struct Accumulator {
    count: u64,
    number: Option<f64>,
    distinct: BTreeSet<Value>,
    list: Vec<Value>,
}

impl Accumulator {
    fn add(
        &mut self,
        reducer: Reducer,
        value: &Value,
        memory: &mut MemoryBudget,
        meter: &mut Meter<'_>,
    ) -> Result<(), SearchError> {
        meter.spend_on_bytes(value.bytes())?;
        let combine = match reducer {
            Reducer::Count => {
                self.count += 1;
                return Ok(());
            }
            Reducer::CountDistinct | Reducer::ToList => {
                for item in value.items().iter().filter(|item| item.is_present()) {
                    meter.spend_on_bytes(LOOK_UP_FACTOR * item.bytes())?;
                    if self.distinct.insert(item.clone()) {
                        // The set and the list have spare room, but share the item's text.
                        memory.reserve(4 * size_of::<Value>())?;
                        self.list.push(item.clone());
                    }
                }
                return Ok(());
            }
            Reducer::Sum | Reducer::Average => |a, b| a + b,
            Reducer::Min => f64::min,
            Reducer::Max => f64::max,
        };
        if let Some(number) = value.to_number() {
            self.count += 1;
            self.number = Some(
                self.number
                    .map_or(number, |earlier| combine(earlier, number)),
            );
        }
        Ok(())
    }

    fn finish(self, reducer: Reducer) -> Value {
        Value::Number(match reducer {
            Reducer::Count => self.count as f64,
            Reducer::CountDistinct => self.list.len() as f64,
            Reducer::ToList => return Value::List(self.list.into()),
            Reducer::Sum => self.number.unwrap_or(0.0),
            Reducer::Average => self.number.map_or(f64::NAN, |sum| sum / self.count as f64),
            Reducer::Min => self.number.unwrap_or(f64::INFINITY),
            Reducer::Max => self.number.unwrap_or(f64::NEG_INFINITY),
        })
    }
}

impl Grouping {
    /// The memory of a group, with its entry in the map and its record. Its texts are those of the input.
    fn group_bytes(&self) -> usize {
        4 * size_of::<Record>()
            + 2 * self.keys.len() * size_of::<Value>()
            + self.reducers.len() * (size_of::<Accumulator>() + size_of::<Value>())
    }

    /// A record with lists among its keys joins a group for each combination of their items.
    pub(super) fn run(
        &self,
        records: &[Record],
        memory: &mut MemoryBudget,
        meter: &mut Meter<'_>,
    ) -> Result<Vec<Record>, SearchError> {
        let mut positions = BTreeMap::new();
        let mut groups: Vec<(Vec<Value>, Vec<Accumulator>)> = Vec::new();
        for record in records {
            let lists: Vec<&[Value]> = self.keys.iter().map(|it| record.get(*it).items()).collect();
            let combinations = lists
                .iter()
                .fold(1_usize, |count, it| count.saturating_mul(it.len()));
            // Too many combinations fail before any is formed.
            meter.spend(combinations.saturating_mul(LOOK_UP_FACTOR))?;
            for combination in 0..combinations {
                let key = group_key(&lists, combination);
                meter
                    .spend_on_bytes(LOOK_UP_FACTOR * key.iter().map(Value::bytes).sum::<usize>())?;
                let position = match positions.entry(key) {
                    Entry::Occupied(entry) => *entry.get(),
                    Entry::Vacant(entry) => {
                        memory.reserve(self.group_bytes())?;
                        let accumulators = self.reducers.iter().map(|_| Accumulator::default());
                        groups.push((entry.key().clone(), accumulators.collect()));
                        *entry.insert(groups.len() - 1)
                    }
                };
                let (_, accumulators) = groups.get_mut(position).expect("each key has a group");
                for ((reducer, column), accumulator) in self.reducers.iter().zip(accumulators) {
                    let value = column.map_or(&Value::Missing, |column| record.get(column));
                    accumulator.add(*reducer, value, memory, meter)?;
                }
            }
        }
        let records = groups.into_iter().map(|(mut values, accumulators)| {
            let results = accumulators.into_iter().zip(&self.reducers);
            values.extend(results.map(|(accumulator, (reducer, _))| accumulator.finish(*reducer)));
            Record {
                values,
                rest: Vec::new(),
            }
        });
        Ok(records.collect())
    }
}

/// Takes one item of each list. Records without a property form a group whose key is null.
fn group_key(lists: &[&[Value]], mut combination: usize) -> Vec<Value> {
    let choose = |items: &&[Value]| {
        let item = items.get(combination % items.len());
        combination /= items.len();
        item.filter(|it| it.is_present())
            .cloned()
            .unwrap_or(Value::Null)
    };
    lists.iter().map(choose).collect()
}
