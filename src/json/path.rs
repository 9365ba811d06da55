//! Paths in Redis's two dialects. Both have one grammar, which is not RFC 9535.
//!
//! A path that starts with `$` is a `JSONPath`, and commands reply for each of its matches. Any other is a *legacy*
//! path. It is read as if it started with `$.`, and commands reply for one match.

mod parser;
mod regex;
mod select;

use super::{Budget, JsonError, Value};

/// A parsed path.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPath {
    segments: Vec<Segment>,
    is_legacy: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Segment {
    /// After `..`: the selector also applies to all descendants.
    is_recursive: bool,
    selector: Selector,
}

/// Chooses among the children of a value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Selector {
    Names(Vec<String>),
    Indexes(Vec<i64>),
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: usize,
    },
    All,
    Filter(Filter),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Filter(Box<Test>);

#[derive(Clone, Debug, PartialEq)]
enum Test {
    Any(Vec<Test>),
    All(Vec<Test>),
    Not(Box<Test>),
    Exists(Operand),
    Compare(Operand, Operator, Operand),
}

#[derive(Clone, Debug, PartialEq)]
enum Operand {
    Literal(Value),
    /// A path from `@`.
    Current(Vec<Segment>),
    /// A path from `$`.
    Root(Vec<Segment>),
}

/// `!=` is the negation of `Equal`, so it also holds for a missing operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
}

impl JsonPath {
    pub fn parse(text: &str) -> Result<Self, JsonError> {
        Ok(Self {
            segments: parser::parse(&Self::normalize(text))?,
            is_legacy: is_legacy(text),
        })
    }

    /// The path of one selector, or the root.
    pub(super) fn of(selector: Option<Selector>) -> Self {
        let segment = selector.map(|selector| Segment {
            is_recursive: false,
            selector,
        });
        Self {
            segments: segment.into_iter().collect(),
            is_legacy: false,
        }
    }

    /// A path of either dialect with `$` at its start, as errors show it.
    pub fn normalize(text: &str) -> String {
        match text {
            "." => "$".to_owned(),
            _ if !is_legacy(text) => text.to_owned(),
            _ if text.starts_with('.') => format!("${text}"),
            _ => format!("$.{text}"),
        }
    }

    pub fn is_legacy(&self) -> bool {
        self.is_legacy
    }

    pub fn is_root(&self) -> bool {
        self.segments.is_empty()
    }

    pub fn depth(&self) -> usize {
        self.segments.len()
    }

    /// The names of the members that lead to all that the path reads. A filter can read the root.
    pub(super) fn leading_names(&self) -> Vec<&str> {
        if self.selectors().any(|it| matches!(it, Selector::Filter(_))) {
            return Vec::new();
        }
        let names = self.segments.iter().map_while(|it| match &it.selector {
            Selector::Names(names) if names.len() == 1 && !it.is_recursive => names.first(),
            _ => None,
        });
        names.map(String::as_str).collect()
    }

    /// The text of the smallest document that has this value where the path leads. Any element is the first.
    pub fn enclose(&self, value: &[u8]) -> Vec<u8> {
        let (mut text, mut ends) = (Vec::new(), Vec::new());
        for selector in self.selectors() {
            if let Selector::Names(names) = selector {
                text.push(b'{');
                text.extend(super::to_compact(&names.first().cloned().into()));
                text.push(b':');
                ends.push(b'}');
            } else {
                text.push(b'[');
                ends.push(b']');
            }
        }
        ends.reverse();
        [&text, value, &ends].concat()
    }

    /// Whether the path has at most one match in any document.
    pub fn is_static(&self) -> bool {
        self.is_direct()
            && !self
                .selectors()
                .any(|it| matches!(it, Selector::Slice { .. }))
    }

    /// Whether each of its steps is one name, one index or a slice.
    pub fn is_direct(&self) -> bool {
        self.segments.iter().all(|segment| {
            !segment.is_recursive
                && match &segment.selector {
                    Selector::Names(names) => names.len() == 1,
                    Selector::Indexes(indexes) => indexes.len() == 1,
                    Selector::Slice { .. } => true,
                    Selector::All | Selector::Filter(_) => false,
                }
        })
    }

    /// The matches, in Redis's order: `..` lists the children of a value before their descendants.
    pub fn select<'v>(
        &self,
        document: &'v Value,
        budget: &mut Budget,
    ) -> Result<Vec<&'v Value>, JsonError> {
        select::select(&self.segments, document, budget)
    }

    pub(super) fn selectors(&self) -> impl DoubleEndedIterator<Item = &Selector> {
        self.segments.iter().map(|segment| &segment.selector)
    }
}

impl Selector {
    /// The elements that a slice selects. It asks for their `count` only if a bound is negative.
    pub(super) fn slice<T>(
        &self,
        elements: impl Iterator<Item = T>,
        count: impl Fn() -> usize,
    ) -> impl Iterator<Item = T> {
        let Self::Slice { start, end, step } = *self else {
            unreachable!("the caller has matched a slice");
        };
        let bound = |it: i64| {
            (if it < 0 {
                (it + count() as i64).max(0)
            } else {
                it
            }) as usize
        };
        // A slice that ends before it starts selects nothing.
        let before_end = elements.take(end.map_or(usize::MAX, bound));
        before_end.skip(start.map_or(0, bound)).step_by(step)
    }

    /// The position that an index names in an array of this length. A negative index counts from the end, and
    /// stops at the first element, as in Redis.
    pub(super) fn position(index: i64, length: usize) -> Option<usize> {
        let index = if index < 0 {
            (index + length as i64).max(0)
        } else {
            index
        };
        usize::try_from(index).ok().filter(|it| *it < length)
    }
}

/// A legacy path may start with a name such as `$ref`.
fn is_legacy(text: &str) -> bool {
    !(text == "$" || text.starts_with("$.") || text.starts_with("$["))
}
