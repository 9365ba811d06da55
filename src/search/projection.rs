//! Takes the properties that a command wants from a hit and its document: those of RETURN or LOAD, or all of them.

use super::SearchError;
use super::arguments::Arguments;
use super::budget::{MemoryBudget, json_budget};
use super::cells::Cells;
use super::document::{Body, Document};
use super::error::check_limit;
use super::limits::COLUMNS_MAX;
use super::order::SortKey;
use super::partial::Hit;
use super::row::Content;
use super::schema::{FieldId, FieldKind, Flag, KeyType, Locator, Schema};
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
    Document(Column),
}

/// A property that comes from the document.
#[derive(Debug)]
pub(super) struct Column {
    locator: Locator,
    conversion: Conversion,
    /// The schema's field with this value.
    field: Option<FieldId>,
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
        if let Some(id) = schema.find(identifier) {
            let field = schema.field(id);
            let conversion = match (conversion, field.kind) {
                (Conversion::Typed, FieldKind::Numeric) => Conversion::Numeric,
                _ => conversion,
            };
            return Self::Document(Column {
                locator: field.locator.clone(),
                conversion,
                field: Some(id),
            });
        }
        match schema.key_type {
            _ if identifier == KEY => Self::Key,
            KeyType::Json if !identifier.starts_with(b"$") => Self::Nowhere,
            key_type => Locator::parse(key_type, identifier).map_or(Self::Nowhere, |locator| {
                // Without its name, a NUMERIC field has other rules for its type.
                let field = schema.fields.iter().position(|it| {
                    it.identifier == identifier && !matches!(it.kind, FieldKind::Numeric)
                });
                Self::Document(Column {
                    locator,
                    conversion,
                    field,
                })
            }),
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

    /// One for each property.
    fn columns(&self) -> impl Iterator<Item = Option<&Column>> {
        self.sources.iter().map(|source| match source {
            Source::Document(column) => Some(column),
            _ => None,
        })
    }

    /// For each property, the schema's field that it shows.
    pub(super) fn fields(&self) -> impl Iterator<Item = Option<FieldId>> {
        self.columns().map(|it| it?.field)
    }

    pub(super) fn locators(&self) -> impl Iterator<Item = &Locator> {
        self.columns().flatten().map(|it| &it.locator)
    }

    pub(super) fn needs_documents(&self) -> bool {
        self.includes_all || self.locators().next().is_some()
    }

    /// Whether it takes some fields from documents, and all of them are SORTABLE.
    pub(super) fn is_sortable(&self, schema: &Schema) -> bool {
        let is_sortable = |it: &Column| {
            it.field
                .is_some_and(|id| schema.field(id).has(Flag::Sortable))
        };
        self.needs_documents() && !self.includes_all && self.columns().flatten().all(is_sortable)
    }

    /// Those fields, if the row knows them, and `admits` accepts the bytes of each.
    pub(super) fn row_values(
        &self,
        schema: &Schema,
        content: &Content,
        admits: &mut dyn FnMut(usize) -> bool,
    ) -> Option<Box<[SortKey<Brief>]>> {
        let cells = Cells(&content.cells);
        let mut value = |column: &Column| {
            let (field, kind) = column.field.map(|id| (id, schema.field(id).kind))?;
            let key = cells.sort_key(field, kind);
            let length = if let SortKey::Text(text) = key {
                text.len()
            } else {
                0
            };
            match column.conversion {
                _ if !admits(size_of::<SortKey<Brief>>() + length) => None,
                Conversion::LowerCase => Some(key.convert()),
                _ => cells.shown(field, kind),
            }
        };
        // With the exact capacity, the conversion to a box does not allocate again.
        let mut values = Vec::with_capacity(self.columns().flatten().count());
        for column in self.columns().flatten() {
            values.push(value(column)?);
        }
        Some(values.into())
    }

    /// It counts each value at once, since many properties can copy one large value.
    pub(super) fn record(
        &self,
        hit: &Hit,
        document: Option<&Document<'_>>,
        memory: &mut MemoryBudget,
    ) -> Result<Record, SearchError> {
        let (budget, mut carried) = (&mut json_budget(), hit.values.iter().flatten());
        let mut values = Vec::with_capacity(self.sources.len());
        for source in &self.sources {
            let value = match (source, document) {
                (Source::Key, _) => Value::Text(hit.key.clone()),
                (Source::Score, _) => Value::Number(hit.score),
                (Source::Distance(clause), _) => {
                    let distance = hit.distances.get(*clause).copied().flatten();
                    distance.map_or(Value::Missing, Value::Number)
                }
                (Source::Document(column), Some(document)) => column.load(document, budget)?,
                (Source::Document(column), None) => {
                    match carried.next().expect("a hit without values is fetched") {
                        SortKey::Text(text) if column.conversion == Conversion::Numeric => {
                            from_text(text, column.conversion)
                        }
                        SortKey::Text(text) => Value::Text(text.clone()),
                        SortKey::Number(boolean) => Value::Number(*boolean),
                        SortKey::Missing => Value::Missing,
                    }
                }
                (Source::Nowhere, _) => Value::Missing,
            };
            memory.reserve(value.bytes())?;
            values.push(value);
        }
        let pairs = match document.filter(|_| self.includes_all).map(|it| &it.0) {
            Some(Body::Hash { pairs, .. }) => pairs.as_slice(),
            Some(Body::Json { text, .. }) => &[(b"$".as_slice(), *text)],
            Some(Body::Matches(_)) | None => &[],
        };
        let pairs = pairs
            .iter()
            .filter(|(name, _)| self.position(name).is_none());
        memory.reserve(size_of::<Record>())?;
        let mut rest = Vec::new();
        for (name, text) in pairs {
            memory.reserve(size_of::<(Brief, Value)>() + name.len() + text.len())?;
            rest.push(((*name).into(), Value::text(text)));
        }
        Ok(Record { values, rest })
    }
}

impl Column {
    /// A path gives its first match.
    fn load(&self, document: &Document<'_>, budget: &mut Budget) -> Result<Value, SearchError> {
        if let Some(text) = document.hash_field(&self.locator) {
            return Ok(from_text(text, self.conversion));
        }
        let matches = document.matches(&self.locator, budget);
        let matches = matches.map_err(|error| SearchError::Invalid(error.to_string()))?;
        Ok(matches
            .first()
            .map_or(Value::Missing, |it| from_json(it, self.conversion)))
    }
}

fn from_text(text: &[u8], conversion: Conversion) -> Value {
    match conversion {
        Conversion::Numeric => parse_f64(text).map_or_else(|| Value::text(text), Value::Stored),
        Conversion::LowerCase => Value::text(&folded(text)),
        Conversion::Unchanged | Conversion::Typed => Value::text(text),
    }
}

pub(super) fn from_json(value: &json::Value, conversion: Conversion) -> Value {
    match (value, value.as_f64()) {
        (json::Value::Null, _) => Value::Missing,
        (json::Value::String(text), _) => Value::text(text.as_bytes()),
        (json::Value::Bool(boolean), _) => Value::boolean(*boolean),
        // A long integer keeps all its digits only as text.
        (_, Some(number)) if value.is_f64() || conversion != Conversion::Unchanged => {
            Value::Stored(number)
        }
        _ => Value::text(&json::to_compact(value)),
    }
}
