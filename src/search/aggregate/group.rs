//! GROUPBY. Groups keep the order in which they first occur.

use std::collections::BTreeMap;

use super::LOOK_UP_FACTOR;
use super::reducer::Reducer;
use crate::search::SearchError;
use crate::search::budget::MemoryBudget;
use crate::search::meter::Meter;
use crate::search::projection::Record;
use crate::search::value::Value;

#[derive(Debug, Default)]
pub(super) struct Grouping {
    pub(super) keys: Vec<usize>,
    pub(super) reducers: Vec<Reducer>,
}

impl Grouping {
    /// The memory of a group, with its entry in the map and its record. Its texts are those of the input.
    fn group_bytes(&self) -> usize {
        4 * size_of::<Record>()
            + 2 * self.keys.len() * size_of::<Value>()
            + self.reducers.len() * size_of::<Value>()
    }

    /// A record with lists among its keys joins a group for each combination of their items.
    pub(super) fn run(
        &self,
        records: &[Record],
        seed: u64,
        memory: &mut MemoryBudget,
        meter: &mut Meter<'_>,
    ) -> Result<Vec<Record>, SearchError> {
        let mut positions: BTreeMap<Vec<&Value>, usize> = BTreeMap::new();
        let mut groups: Vec<(Vec<Value>, Vec<&Record>)> = Vec::new();
        // Most records join an existing group, and allocate nothing.
        let (mut lists, mut key) = (Vec::<&[Value]>::new(), Vec::<&Value>::new());
        for record in records {
            lists.clear();
            lists.extend(self.keys.iter().map(|it| record.get(*it).items()));
            let combinations = lists
                .iter()
                .fold(1_usize, |count, it| count.saturating_mul(it.len()));
            // Too many combinations fail before any is formed.
            meter.spend(combinations.saturating_mul(LOOK_UP_FACTOR))?;
            for combination in 0..combinations {
                key.clear();
                key.extend(group_key(&lists, combination));
                let bytes: usize = key.iter().map(|it| it.bytes()).sum();
                meter.spend_on_bytes(LOOK_UP_FACTOR * bytes)?;
                let position = if let Some(position) = positions.get(&key) {
                    *position
                } else {
                    memory.reserve(self.group_bytes())?;
                    positions.insert(key.clone(), groups.len());
                    groups.push((key.iter().copied().cloned().collect(), Vec::new()));
                    groups.len() - 1
                };
                let (_, members) = groups.get_mut(position).expect("each key has a group");
                memory.reserve(size_of::<&Record>())?;
                members.push(record);
            }
        }
        let mut reduced = Vec::with_capacity(groups.len());
        for (number, (mut values, members)) in (0..).zip(groups) {
            values.reserve_exact(self.reducers.len());
            for reducer in &self.reducers {
                values.push(reducer.reduce(&members, seed ^ number, memory, meter)?);
            }
            reduced.push(Record {
                values,
                rest: Vec::new(),
            });
        }
        Ok(reduced)
    }
}

/// Takes one item of each list. Records without a property form a group whose key is null.
fn group_key<'v>(lists: &[&'v [Value]], mut combination: usize) -> impl Iterator<Item = &'v Value> {
    lists.iter().map(move |items| {
        let item = items.get(combination % items.len());
        combination /= items.len();
        item.filter(|it| it.is_present()).unwrap_or(&Value::Null)
    })
}
