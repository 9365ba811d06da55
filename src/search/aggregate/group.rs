//! GROUPBY. Groups keep the order in which they first occur.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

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
        let mut positions = BTreeMap::new();
        let mut groups: Vec<(Vec<Value>, Vec<&Record>)> = Vec::new();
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
                        groups.push((entry.key().clone(), Vec::new()));
                        *entry.insert(groups.len() - 1)
                    }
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
