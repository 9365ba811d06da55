//! A hash or a JSON document, as the indexer or a fetch has read it, and the values that a schema selects from it.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::Xxh3Default;

use super::limits::DOCUMENT_BYTES_MAX;
use super::schema::{Field, FieldKind, KeyType, Locator, Schema};
use crate::json::{self, Budget, JsonError, Value};

#[derive(Debug)]
pub(crate) struct Document<'a>(pub(super) Body<'a>);

#[derive(Debug)]
pub(super) enum Body<'a> {
    Hash {
        /// In the order in which a reply shows them.
        pairs: Vec<(&'a [u8], &'a [u8])>,
        by_name: BTreeMap<&'a [u8], &'a [u8]>,
    },
    Json {
        text: &'a [u8],
        root: Value,
    },
}

/// One value of a field. A JSON array gives several.
#[derive(Clone, Copy, Debug)]
pub(super) enum Scalar<'a> {
    Text(&'a [u8]),
    Number(f64),
    Boolean(bool),
}

/// The values of each field of a schema. `None` is a field that the document lacks.
pub(super) struct Selection<'a>(pub(super) Vec<Option<Vec<Scalar<'a>>>>);

impl<'a> Document<'a> {
    /// The indexer needs to pass only the fields among [`Schema::identifiers`].
    pub(crate) fn hash(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        let pairs: Vec<_> = pairs.into_iter().collect();
        let by_name = pairs.iter().copied().collect();
        Self(Body::Hash { pairs, by_name })
    }

    /// Parses a document's text, without the marker of its stored form.
    pub(crate) fn json(text: &'a [u8]) -> Result<Self, JsonError> {
        let root = json::parse(text)?;
        Ok(Self(Body::Json { text, root }))
    }

    pub(super) fn key_type(&self) -> KeyType {
        match self.0 {
            Body::Hash { .. } => KeyType::Hash,
            Body::Json { .. } => KeyType::Json,
        }
    }

    /// An error is the reason why the document cannot be indexed.
    pub(super) fn select(&self, schema: &Schema) -> Result<Selection<'_>, String> {
        let budget = &mut Budget::default();
        let mut bytes = 0;
        let mut fields = Vec::with_capacity(schema.fields.len());
        for field in &schema.fields {
            let scalars = match (&self.0, &field.locator) {
                (Body::Hash { by_name, .. }, Locator::HashField(name)) => by_name
                    .get(name.as_slice())
                    .map(|value| vec![Scalar::Text(value)]),
                (Body::Json { root, .. }, Locator::Path(path)) => {
                    let matches = path.select(root, budget).map_err(|it| it.to_string())?;
                    json_scalars(field, &matches)?
                }
                _ => None,
            };
            let sizes = scalars.iter().flatten().map(|scalar| match scalar {
                Scalar::Text(text) => 1 + text.len(),
                Scalar::Number(_) | Scalar::Boolean(_) => size_of::<f64>(),
            });
            bytes += sizes.sum::<usize>();
            if bytes > DOCUMENT_BYTES_MAX {
                return Err(too_long());
            }
            fields.push(scalars);
        }
        Ok(Selection(fields))
    }
}

fn too_long() -> String {
    format!("The indexed values have more than {DOCUMENT_BYTES_MAX} bytes")
}

/// Opens each array among the matches, and skips nulls.
fn json_scalars<'a>(
    field: &Field,
    matches: &[&'a Value],
) -> Result<Option<Vec<Scalar<'a>>>, String> {
    let mut scalars = Vec::new();
    for value in matches {
        let items = match (value, field.kind) {
            (Value::Null, _) => continue,
            (_, FieldKind::Vector(vector)) => {
                let dimensions = vector.space.dimensions;
                let is_vector = |items: &&Vec<Value>| {
                    items.len() == dimensions && items.iter().all(Value::is_number)
                };
                let items = value.as_array().filter(is_vector);
                items.ok_or_else(|| format!("Invalid vector. Expected {dimensions} numbers"))?
            }
            (Value::Array(items), _) => items.as_slice(),
            _ => std::slice::from_ref(*value),
        };
        if scalars.len() + items.len() > DOCUMENT_BYTES_MAX / size_of::<f64>() {
            return Err(too_long());
        }
        for item in items {
            scalars.push(match (item, item.as_f64(), field.kind) {
                (Value::Null, ..) => continue,
                (_, Some(number), FieldKind::Numeric | FieldKind::Vector(_)) => {
                    Scalar::Number(number)
                }
                (Value::Bool(boolean), _, FieldKind::Tag { .. }) => Scalar::Boolean(*boolean),
                (
                    Value::String(text),
                    _,
                    FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Geo,
                ) => Scalar::Text(text.as_bytes()),
                (.., kind) => return Err(format!("Invalid JSON type for {}", kind.keyword())),
            });
        }
    }
    Ok((!matches.is_empty()).then_some(scalars))
}

impl Selection<'_> {
    /// Equal for two documents if a query cannot tell them apart. Nodes compare it, so it is the same in all releases.
    pub(super) fn hash(&self) -> u64 {
        let mut hasher = Xxh3Default::new();
        for scalars in &self.0 {
            let count = scalars.as_ref().map_or(u64::MAX, |it| it.len() as u64);
            hasher.update(&count.to_le_bytes());
            for scalar in scalars.iter().flatten() {
                match scalar {
                    Scalar::Number(number) => hasher.update(&number.to_le_bytes()),
                    Scalar::Text(_) | Scalar::Boolean(_) => {
                        hasher.update(&(scalar.text().len() as u64).to_le_bytes());
                        hasher.update(scalar.text());
                    }
                }
            }
        }
        hasher.digest()
    }
}

impl<'a> Scalar<'a> {
    /// The value for a TEXT, TAG or GEO field, which never gets a number.
    pub(super) fn text(self) -> &'a [u8] {
        match self {
            Self::Text(text) => text,
            Self::Boolean(true) => b"true",
            Self::Boolean(false) => b"false",
            Self::Number(_) => b"",
        }
    }
}
