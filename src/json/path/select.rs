//! Evaluates a path, one segment at a time for all matches so far.

use std::cmp::Ordering;

use serde_json::Number;

use super::regex::Regexes;
use super::{Operand, Operator, Segment, Selector, Test};
use crate::json::values::{children, equal};
use crate::json::{Budget, JsonError, Value};

pub(super) fn select<'v>(
    segments: &[Segment],
    root: &'v Value,
    budget: &mut Budget,
) -> Result<Vec<&'v Value>, JsonError> {
    let mut evaluator = Evaluator {
        root,
        budget,
        regexes: Regexes::default(),
    };
    evaluator.follow(segments, root)
}

struct Evaluator<'v, 'b> {
    root: &'v Value,
    budget: &'b mut Budget,
    regexes: Regexes,
}

impl<'v> Evaluator<'v, '_> {
    fn follow(
        &mut self,
        segments: &[Segment],
        start: &'v Value,
    ) -> Result<Vec<&'v Value>, JsonError> {
        let mut matches = vec![start];
        for segment in segments {
            if matches.is_empty() {
                break;
            }
            if segment.is_recursive {
                for value in std::mem::take(&mut matches) {
                    self.add_containers(value, &mut matches)?;
                }
            }
            for value in std::mem::take(&mut matches) {
                self.apply(&segment.selector, value, &mut matches)?;
            }
        }
        Ok(matches)
    }

    fn add(&mut self, value: &'v Value, out: &mut Vec<&'v Value>) -> Result<(), JsonError> {
        self.budget.spend(1)?;
        // Only a long list counts, since a filter builds and frees millions of short ones.
        if out.len() == out.capacity() && out.len() >= 1 << 16 {
            self.budget.allocate(size_of_val(out.as_slice()))?;
        }
        out.push(value);
        Ok(())
    }

    /// Adds a value and its descendants, except those that can have no children.
    fn add_containers(
        &mut self,
        value: &'v Value,
        out: &mut Vec<&'v Value>,
    ) -> Result<(), JsonError> {
        if !value.is_array() && !value.is_object() {
            return self.budget.spend(1);
        }
        self.add(value, out)?;
        children(value).try_for_each(|child| self.add_containers(child, out))
    }

    fn apply(
        &mut self,
        selector: &Selector,
        value: &'v Value,
        out: &mut Vec<&'v Value>,
    ) -> Result<(), JsonError> {
        match (selector, value) {
            (Selector::Names(names), Value::Object(members)) => {
                for name in names {
                    self.budget.spend_on_text(name.len())?;
                    if let Some(member) = members.get(name) {
                        self.add(member, out)?;
                    }
                }
            }
            (Selector::Indexes(indexes), Value::Array(elements)) => {
                self.budget.spend(indexes.len())?;
                let position = |index: &i64| Selector::position(*index, elements.len());
                for element in indexes.iter().filter_map(|it| elements.get(position(it)?)) {
                    self.add(element, out)?;
                }
            }
            (Selector::Slice { .. }, Value::Array(elements)) => {
                for element in selector.slice(elements.iter(), || elements.len()) {
                    self.add(element, out)?;
                }
            }
            (Selector::All, _) => children(value).try_for_each(|child| self.add(child, out))?,
            (Selector::Filter(filter), _) => {
                for child in children(value) {
                    if self.holds(&filter.0, child)? {
                        self.add(child, out)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn holds(&mut self, test: &Test, current: &'v Value) -> Result<bool, JsonError> {
        self.budget.spend(1)?;
        match test {
            Test::Any(tests) | Test::All(tests) => {
                let decisive = matches!(test, Test::Any(_));
                for test in tests {
                    if self.holds(test, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Test::Not(test) => Ok(!self.holds(test, current)?),
            Test::Exists(Operand::Literal(literal)) => Ok(*literal != Value::Bool(false)),
            Test::Exists(operand) => Ok(!self.values(operand, current)?.is_empty()),
            // A comparison holds if it holds for any pair of matches.
            Test::Compare(left, operator, right) => {
                let (lefts, rights) = (self.values(left, current)?, self.values(right, current)?);
                for left in lefts {
                    for right in &rights {
                        if self.compare(left, *operator, right)? {
                            return Ok(true);
                        }
                    }
                }
                Ok(false)
            }
        }
    }

    fn values<'o>(
        &mut self,
        operand: &'o Operand,
        current: &'v Value,
    ) -> Result<Vec<&'o Value>, JsonError>
    where
        'v: 'o,
    {
        self.budget.spend(1)?;
        match operand {
            Operand::Literal(literal) => Ok(vec![literal]),
            Operand::Current(segments) => self.follow(segments, current),
            Operand::Root(segments) => self.follow(segments, self.root),
        }
    }

    fn compare(
        &mut self,
        left: &Value,
        operator: Operator,
        right: &Value,
    ) -> Result<bool, JsonError> {
        self.budget
            .spend_on_text(left.as_str().map_or(0, str::len))?;
        let order = match (left, right) {
            (Value::String(text), Value::String(pattern)) if operator == Operator::Matches => {
                return self.regexes.is_match(pattern, text, self.budget);
            }
            (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
            (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
            (Value::Number(left), Value::Number(right)) => order_numbers(left, right),
            _ => {
                let same = |a: &Number, b: &Number| order_numbers(a, b) == Some(Ordering::Equal);
                equal(left, right, same, self.budget)?.then_some(Ordering::Equal)
            }
        };
        Ok(order.is_some_and(|order| match operator {
            Operator::Equal => order.is_eq(),
            Operator::Less => order.is_lt(),
            Operator::LessOrEqual => order.is_le(),
            Operator::Greater => order.is_gt(),
            Operator::GreaterOrEqual => order.is_ge(),
            Operator::Matches => false,
        }))
    }
}

/// Two integers are compared exactly.
fn order_numbers(left: &Number, right: &Number) -> Option<Ordering> {
    match (left.as_i128(), right.as_i128()) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}
