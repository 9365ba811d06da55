//! Takes the properties that a command wants from a hit and its document: those of RETURN or LOAD, or all of them.

use super::SearchError;
use super::arguments::Arguments;
use super::document::{Body, Document};
use super::error::check_limit;
use super::limits::COLUMNS_MAX;
use super::partial::Hit;
use super::schema::{FieldKind, KeyType, Locator, Schema};
use super::text::folded;
use super::value::Value;
use crate::datatypes::brief::Brief;
use crate::json::{self, Budget};
use crate::resp::Argv;
use crate::resp::number::parse_f64;

/// The property that holds a document's key.
pub(super) const KEY: &[u8] = b"__key";

#[derive(Debug, Default)]
pub(super) struct Projection {
    pub(super) names: Vec<Brief>,
    sources: Vec<Source>,
    /// Whether a record also gets the rest of a hash, or the whole JSON document as `$`.
    pub(super) includes_all: bool,
}

#[derive(Debug)]
pub(super) enum Source {
    /// The property is missing, until a stage computes it.
    Nowhere,
    Key,
    Score,
    Distance(usize),
    Document(Locator, Conversion),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Conversion {
    /// For FT.SEARCH, which computes nothing.
    Unchanged,
    /// JSON numbers become numbers.
    Typed,
    /// So does the text of a hash field.
    Numeric,
    LowerCase,
}

/// The properties of one row of a result.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// In the order of their names, which all rows share.
    pub(super) values: Vec<Value>,
    /// See [`Projection::includes_all`].
    pub(super) rest: Vec<(Brief, Value)>,
}

impl Record {
    pub(super) fn get(&self, column: usize) -> &Value {
        self.values.get(column).unwrap_or(&Value::Missing)
    }

    pub(super) fn bytes(&self) -> usize {
        let pair = |(name, value): &(Brief, Value)| {
            size_of::<Brief>() + name.apart_bytes() + value.bytes()
        };
        size_of::<Self>()
            + self.values.iter().map(Value::bytes).sum::<usize>()
            + self.rest.iter().map(pair).sum::<usize>()
    }
}

/// An identifier, and the name that `AS` gives it.
pub(super) type Aliased<'a> = (&'a [u8], Option<&'a [u8]>);

/// Parses the list of RETURN or LOAD.
pub(super) fn parse_aliased<'a>(
    list: Argv<'a>,
    option: &str,
) -> Result<Vec<Aliased<'a>>, SearchError> {
    let mut arguments = Arguments::new(list);
    let mut properties = Vec::new();
    while let Some(identifier) = arguments.next() {
        let incomplete = || format!("{option} path AS name - must be accompanied with NAME");
        let name = arguments.take_keyword("AS").then(|| arguments.next());
        let name = name.map(|name| name.ok_or_else(|| SearchError::Invalid(incomplete())));
        properties.push((identifier, name.transpose()?));
        check_limit(properties.len(), COLUMNS_MAX, "properties in a result")?;
    }
    Ok(properties)
}

impl Source {
    /// Resolves the name of a schema's field, a hash field or a path.
    pub(super) fn find(schema: &Schema, identifier: &[u8], conversion: Conversion) -> Self {
        if let Some(field) = schema.find(identifier).map(|id| schema.field(id)) {
            let conversion = match (conversion, field.kind) {
                (Conversion::Typed, FieldKind::Numeric) => Conversion::Numeric,
                _ => conversion,
            };
            return Self::Document(field.locator.clone(), conversion);
        }
        match schema.key_type {
            _ if identifier == KEY => Self::Key,
            KeyType::Json if !identifier.starts_with(b"$") => Self::Nowhere,
            key_type => Locator::parse(key_type, identifier)
                .map_or(Self::Nowhere, |locator| Self::Document(locator, conversion)),
        }
    }
}

impl Projection {
    pub(super) fn position(&self, name: &[u8]) -> Option<usize> {
        self.names.iter().position(|it| **it == *name)
    }

    /// Returns the property's position. If it exists, it keeps its source.
    pub(super) fn add(&mut self, name: &[u8], source: Source) -> Result<usize, SearchError> {
        if let Some(position) = self.position(name) {
            return Ok(position);
        }
        self.names.push(name.into());
        self.sources.push(source);
        check_limit(self.names.len(), COLUMNS_MAX, "properties in a result")?;
        Ok(self.names.len() - 1)
    }

    pub(super) fn needs_documents(&self) -> bool {
        let mut sources = self.sources.iter();
        self.includes_all || sources.any(|source| matches!(source, Source::Document(..)))
    }

    /// Calls `reserve` with the bytes of each value, since many properties can copy one large value.
    pub(super) fn record(
        &self,
        hit: &Hit,
        document: Option<&Document<'_>>,
        reserve: &mut dyn FnMut(usize) -> Result<(), SearchError>,
    ) -> Result<Record, SearchError> {
        let budget = &mut Budget::default();
        let mut values = Vec::with_capacity(self.sources.len());
        for source in &self.sources {
            let value = match (source, document) {
                (Source::Key, _) => Value::Text(hit.key.clone()),
                (Source::Score, _) => Value::Number(hit.score),
                (Source::Distance(clause), _) => {
                    let distance = hit.distances.get(*clause).copied().flatten();
                    distance.map_or(Value::Missing, Value::Number)
                }
                (Source::Document(locator, conversion), Some(document)) => {
                    load(document, locator, *conversion, budget)?
                }
                (Source::Nowhere | Source::Document(..), _) => Value::Missing,
            };
            reserve(value.bytes())?;
            values.push(value);
        }
        let pairs = match document.filter(|_| self.includes_all).map(|it| &it.0) {
            Some(Body::Hash { pairs, .. }) => pairs.as_slice(),
            Some(Body::Json { text, .. }) => &[(b"$".as_slice(), *text)],
            None => &[],
        };
        let pairs = pairs
            .iter()
            .filter(|(name, _)| self.position(name).is_none());
        let mut record = Record {
            values: Vec::new(),
            rest: pairs
                .map(|(name, text)| ((*name).into(), Value::text(text)))
                .collect(),
        };
        reserve(record.bytes())?;
        record.values = values;
        Ok(record)
    }
}

/// A path gives its first match.
fn load(
    document: &Document<'_>,
    locator: &Locator,
    conversion: Conversion,
    budget: &mut Budget,
) -> Result<Value, SearchError> {
    Ok(match (&document.0, locator) {
        (Body::Hash { by_name, .. }, Locator::HashField(name)) => {
            match (by_name.get(name.as_slice()), conversion) {
                (None, _) => Value::Missing,
                (Some(text), Conversion::Numeric) => {
                    parse_f64(text).map_or_else(|| Value::text(text), Value::Stored)
                }
                (Some(text), Conversion::LowerCase) => Value::text(&folded(text)),
                (Some(text), _) => Value::text(text),
            }
        }
        (Body::Json { root, .. }, Locator::Path(path)) => {
            let matches = path.select(root, budget);
            let matches = matches.map_err(|error| SearchError::Invalid(error.to_string()))?;
            match matches.first().map(|first| (*first, first.as_f64())) {
                None | Some((json::Value::Null, _)) => Value::Missing,
                Some((json::Value::String(text), _)) => Value::text(text.as_bytes()),
                Some((json::Value::Bool(boolean), _)) => Value::boolean(*boolean),
                // A long integer keeps all its digits only as text.
                Some((value, Some(number)))
                    if value.is_f64() || conversion != Conversion::Unchanged =>
                {
                    Value::Stored(number)
                }
                Some((value, _)) => Value::text(&json::to_compact(value)),
            }
        }
        _ => Value::Missing,
    })
}
