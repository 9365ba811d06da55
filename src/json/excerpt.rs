//! The part of a document that one command needs, as a small document of its own.
//!
//! A static path leads to one array or object, of which the excerpt has at most one child. The command runs on the
//! excerpt as it would on the whole. The other children and the rest of the document stay text, and are copied around
//! the result. For any other path, the excerpt is the whole document.

use std::ops::Range;

use serde_json::Map;

use super::outline::{Item, Outline, Scan};
use super::path::Selector;
use super::write::count_values;
use super::{
    Budget, JsonError, JsonPath, MARKER, TEXT_BYTES_MAX, VALUES_MAX, Value, parse_within,
    to_compact, to_stored, values,
};

/// What a command needs of a match. Of a match of another type than the need is for, it gets the shape.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    Everything,
    /// A scalar, or whether an array or an object is empty. The command leaves those alone, or replaces them.
    Shape,
    /// The names of an object's members. The command only reads.
    Names,
    /// This member of an object.
    Member(&'a str),
    /// The place before this index of an array, or its end.
    Gap(Option<i64>),
    /// The element nearest to this index.
    Element(i64),
    /// No element. Those outside this range of JSON.ARRTRIM are dropped.
    Trimmed {
        start: i64,
        stop: i64,
    },
}

pub struct Excerpt<'t> {
    pub value: Value,
    /// The path to the matches within `value`.
    pub path: JsonPath,
    /// The elements that the matched array has besides those in `value`.
    pub omitted: usize,
    frame: Option<Frame<'t>>,
}

/// The text around the children of an excerpt.
struct Frame<'t> {
    /// Up to and including the opening bracket.
    head: &'t [u8],
    earlier: &'t [u8],
    later: &'t [u8],
    tail: &'t [u8],
    nesting: usize,
    /// The frame has no more values than this.
    values: usize,
}

impl<'t> Excerpt<'t> {
    pub fn open(
        text: &'t [u8],
        scan: Scan<'_, 't>,
        path: &JsonPath,
        need: Need<'_>,
        budget: &mut Budget,
    ) -> Result<Self, JsonError> {
        let depth = path.depth() + usize::from(!matches!(need, Need::Everything | Need::Shape));
        if path.is_static()
            && !(path.is_root() && matches!(need, Need::Everything))
            && let Some(outline) = scan(text, depth, budget)
        {
            let mut cutter = Cutter {
                outline: &outline,
                path,
                budget,
            };
            if let Some(excerpt) = cutter.cut(need)? {
                return Ok(excerpt);
            }
        }
        Ok(Self::whole(parse_within(text, budget)?, path))
    }

    pub fn whole(value: Value, path: &JsonPath) -> Self {
        Self {
            value,
            path: path.clone(),
            omitted: 0,
            frame: None,
        }
    }

    pub fn matches(&self, budget: &mut Budget) -> Result<Vec<&Value>, JsonError> {
        self.path.select(&self.value, budget)
    }

    /// The stored form of the whole document, after a change of `value`.
    pub fn into_stored(self, budget: &mut Budget) -> Result<Vec<u8>, JsonError> {
        let Some(frame) = self.frame else {
            return to_stored(&self.value);
        };
        let values = frame.values + count_values(&self.value, frame.nesting)?;
        let own = to_compact(&self.value);
        let inner = own.get(1..own.len() - 1).expect("it has brackets");
        let runs = [frame.earlier, inner, frame.later].into_iter();
        let runs = runs.filter(|it| !it.is_empty());
        let mut parts = vec![MARKER, frame.head];
        parts.extend(runs.flat_map(|it| [b",", it]).skip(1));
        parts.push(frame.tail);
        let length = parts.iter().skip(1).map(|it| it.len()).sum();
        if length > TEXT_BYTES_MAX {
            return Err(JsonError::TooLong);
        }
        budget.allocate(length)?;
        let stored = parts.concat();
        let text = stored.split_at(MARKER.len()).1;
        if values > VALUES_MAX && Outline::scan(text, 0, budget).is_none() {
            return Err(JsonError::TooManyValues);
        }
        Ok(stored)
    }
}

/// `None`: only the whole document gives the command's result.
type Cut<'t> = Result<Option<Excerpt<'t>>, JsonError>;

struct Cutter<'a, 't> {
    outline: &'a Outline<'t>,
    path: &'a JsonPath,
    budget: &'a mut Budget,
}

impl<'t> Cutter<'_, 't> {
    fn cut(&mut self, need: Need<'_>) -> Cut<'t> {
        let (path, mut selectors) = (self.path, self.path.selectors());
        let last = selectors.next_back();
        let no_match = || Ok(Some(Excerpt::whole(Value::Null, path)));
        let Some(parent) = selectors.try_fold(self.outline.root(), Item::child) else {
            return no_match();
        };
        let found = last.map_or(Some(parent), |last| parent.child(last));
        match (found, need, last) {
            (Some(found), Need::Member(name), _) if found.is_object() => {
                self.member(found, name, Need::Everything, None)
            }
            (Some(found), Need::Gap(index), _) if found.is_array() => Ok(self.gap(found, index)),
            (Some(found), Need::Element(index), _) if found.is_array() => {
                self.nearest(found, index)
            }
            (Some(found), Need::Trimmed { start, stop }, _) if found.is_array() => {
                Ok(Some(self.trimmed(found, start, stop)))
            }
            (Some(root), _, None) => Ok(Some(Excerpt::whole(self.parse(root, need)?, path))),
            (_, _, Some(Selector::Names(names))) if parent.is_object() => {
                let name = names.first().expect("a static selector has one name");
                self.member(parent, name, need, last.cloned())
            }
            (Some(found), ..) => {
                let value = vec![self.parse(found, need)?].into();
                let first = Some(Selector::Indexes(vec![0]));
                Ok(Some(self.around(parent, Some(found.range()), value, first)))
            }
            (None, ..) => no_match(),
        }
    }

    fn member(
        &mut self,
        object: Item<'_, 't>,
        name: &str,
        need: Need<'_>,
        selector: Option<Selector>,
    ) -> Cut<'t> {
        let mut named = object.members(name);
        let (found, None) = (named.next(), named.next()) else {
            return Ok(None);
        };
        let mut members = Map::new();
        if let Some(found) = found {
            members.insert(name.to_owned(), self.parse(found, need)?);
        }
        let hole = found.map(Item::outer_range);
        Ok(Some(self.around(object, hole, members.into(), selector)))
    }

    fn gap(&self, array: Item<'_, 't>, index: Option<i64>) -> Option<Excerpt<'t>> {
        let omitted = array.children().count();
        let next = array.children().nth(values::gap(index, omitted)?);
        let hole = next.map(|it| it.range().start..it.range().start);
        Some(Excerpt {
            omitted,
            ..self.around(array, hole, Value::Array(Vec::new()), None)
        })
    }

    fn nearest(&mut self, array: Item<'_, 't>, index: i64) -> Cut<'t> {
        let length = array.children().count();
        let found = values::nearest(index, length).and_then(|it| array.children().nth(it));
        let element = found.map(|it| self.parse(it, Need::Everything));
        let value = element.transpose()?.into_iter().collect();
        Ok(Some(Excerpt {
            omitted: length.saturating_sub(1),
            ..self.around(array, found.map(Item::range), value, None)
        }))
    }

    fn trimmed(&self, array: Item<'_, 't>, start: i64, stop: i64) -> Excerpt<'t> {
        let kept = values::kept(start, stop, array.children().count());
        let elements = array.children().take(kept.end).skip(kept.start);
        let run = elements.map(Item::range).reduce(|a, b| a.start..b.end);
        let mut excerpt = self.around(array, None, Value::Array(Vec::new()), None);
        excerpt.omitted = kept.len();
        if let Some(frame) = &mut excerpt.frame {
            frame.earlier = self.outline.slice(run.unwrap_or_default());
        }
        excerpt
    }

    /// The children of `value` take the place of `hole`, or follow the last child. Without a selector, the container
    /// itself is the match.
    fn around(
        &self,
        container: Item<'_, 't>,
        hole: Option<Range<usize>>,
        value: Value,
        selector: Option<Selector>,
    ) -> Excerpt<'t> {
        let (outline, range) = (self.outline, container.range());
        let (start, end) = (range.start + 1, range.end - 1);
        let hole = hole.unwrap_or(end..end);
        let earlier = outline.slice(start..hole.start);
        let later = outline.slice(hole.end..end);
        let frame = Frame {
            head: outline.slice(0..start),
            earlier: earlier.strip_suffix(b",").unwrap_or(earlier),
            later: later.strip_prefix(b",").unwrap_or(later),
            tail: outline.slice(end..outline.root().range().end),
            nesting: self.path.depth() - usize::from(selector.is_some()),
            values: outline.places.values,
        };
        Excerpt {
            value,
            path: JsonPath::of(selector),
            omitted: 0,
            frame: Some(frame),
        }
    }

    fn parse(&mut self, item: Item<'_, 't>, need: Need<'_>) -> Result<Value, JsonError> {
        let text = match (need, item.text()) {
            (Need::Names, [b'{', ..]) => {
                let mut members = Map::new();
                for name in item.children().map(Item::name) {
                    self.budget.allocate(2 * size_of::<Value>() + name.len())?;
                    members.insert(String::from_utf8_lossy(&name).into_owned(), Value::Null);
                }
                return Ok(members.into());
            }
            (Need::Everything, text) => return parse_within(text, self.budget),
            (_, [b'[', _, _, ..]) => b"[0]".as_slice(),
            (_, [b'{', _, _, ..]) => br#"{"":0}"#,
            (_, text) => text,
        };
        parse_within(text, self.budget)
    }
}
