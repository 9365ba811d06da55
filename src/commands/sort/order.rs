//! Sorts elements once their weights are known. Ties are ordered by bytes, so that every node returns the same result.

use std::cmp::Ordering;
use std::ops::Range;

use super::Text;
use super::options::{By, Sort};
use crate::record::Kind;
use crate::resp::number::parse_f64;

/// An element or weight is not a number, and ALPHA was not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("ERR One or more scores can't be converted into double")]
pub struct NotANumber;

/// What an element is sorted by.
enum Weight {
    Number(f64),
    /// `None` sorts first.
    Text(Option<Text>),
}

impl Weight {
    fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Number(a), Self::Number(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            _ => Ordering::Equal,
        }
    }
}

impl Sort<'_> {
    /// Sorts the elements and applies the LIMIT. `weights` has one entry per element, or is empty without a BY pattern.
    pub fn order(
        &self,
        mut elements: Vec<Text>,
        weights: Vec<Option<Text>>,
        is_set: bool,
    ) -> Result<Vec<Text>, NotANumber> {
        let is_forced = is_set && self.orders_sets();
        match self.by {
            By::Nothing if is_forced => {
                elements.sort_unstable();
                if self.descending {
                    elements.reverse();
                }
            }
            By::Nothing if self.descending && !is_set => elements.reverse(),
            By::Nothing => {}
            By::Element if self.alphabetical => {
                elements.sort_unstable();
                if self.descending {
                    elements.reverse();
                }
            }
            By::Element => {
                let weighed = elements.into_iter().map(|element| {
                    let weight = number(&element)?;
                    Ok((Weight::Number(weight), element))
                });
                elements = self.by_weight(weighed.collect::<Result<_, _>>()?);
            }
            By::Weight(_) => {
                let weighed = elements.into_iter().zip(weights).map(|(element, weight)| {
                    let weight = if self.alphabetical {
                        Weight::Text(weight)
                    } else {
                        Weight::Number(weight.map_or(Ok(0.0), |weight| number(&weight))?)
                    };
                    Ok((weight, element))
                });
                elements = self.by_weight(weighed.collect::<Result<_, _>>()?);
            }
        }
        Ok(self.cut(elements))
    }

    /// A set has no order of its own, but a stored list and a script need the same one every time.
    fn orders_sets(&self) -> bool {
        self.store.is_some() || self.is_in_script
    }

    fn by_weight(&self, mut weighed: Vec<(Weight, Text)>) -> Vec<Text> {
        weighed.sort_unstable_by(|(one, first), (other, second)| {
            let order = one.compare(other).then_with(|| first.cmp(second));
            if self.descending {
                order.reverse()
            } else {
                order
            }
        });
        weighed.into_iter().map(|(_, element)| element).collect()
    }

    /// LIMIT.
    fn cut(&self, mut elements: Vec<Text>) -> Vec<Text> {
        let within = self.limited(elements.len());
        elements.truncate(within.end);
        elements.drain(..within.start);
        elements
    }

    fn limited(&self, len: usize) -> Range<usize> {
        let (start, count) = self.limit;
        let start = usize::try_from(start).unwrap_or(0).min(len);
        start..usize::try_from(count).map_or(len, |count| start.saturating_add(count).min(len))
    }

    /// The ranks to return from `len` elements in stored order. `None` if the elements must be sorted first.
    pub fn ranks(&self, kind: Kind, len: usize) -> Option<Range<usize>> {
        let (is_set, within) = (kind == Kind::Set, self.limited(len));
        match self.by {
            By::Nothing if is_set => (!self.orders_sets()).then_some(within),
            By::Nothing if self.descending => Some(len - within.end..len - within.start),
            By::Nothing => Some(within),
            By::Element | By::Weight(_) => None,
        }
    }

    /// Like `ranks`, but clears the LIMIT. The caller passes only these elements to [`Self::order`].
    pub fn take_ranks(&mut self, kind: Kind, len: usize) -> Option<Range<usize>> {
        let ranks = self.ranks(kind, len)?;
        self.limit = (0, -1);
        Some(ranks)
    }

    /// Takes the LIMIT and direction as options for `SORT_RO key BY nosort`, which applies them to a key of any type.
    pub fn take_cut(&mut self) -> Vec<String> {
        if self.by != By::Nothing || self.store.is_some() {
            return Vec::new();
        }
        let (start, count) = std::mem::replace(&mut self.limit, (0, -1));
        let order = if std::mem::take(&mut self.descending) {
            "DESC"
        } else {
            "ASC"
        };
        vec![
            "LIMIT".to_owned(),
            start.to_string(),
            count.to_string(),
            order.to_owned(),
        ]
    }
}

/// Parses a number as `strtod` does: leading whitespace is allowed, and an empty string is 0.
fn number(text: &[u8]) -> Result<f64, NotANumber> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Ok(0.0);
    }
    let is_blank = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let blanks = text.iter().take_while(|byte| is_blank(byte)).count();
    let (_, digits) = text.split_at(blanks);
    parse_f64(digits).ok_or(NotANumber)
}
