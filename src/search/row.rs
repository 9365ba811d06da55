//! Builds a row from a document. This is the costly part of indexing, and it needs no lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::cells::{CellsBuilder, NumberKey, VALUE_BOUNDARY};
use super::codec::put_bytes;
use super::document::{Document, Scalar, Selection};
use super::error::shown;
use super::limits::SORTED_TEXT_BYTES_MAX;
use super::schema::{Field, FieldId, FieldKind, Flag, Schema};
use super::text::{fold_case, folded, for_each_word};
use super::vector::VectorSpace;
use crate::datatypes::brief::Brief;
use crate::datatypes::geo::Place;
use crate::resp::number::parse_f64;
use crate::types::{Hlc, PartitionId, WallMs};

/// What the index needs to know about a key besides its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyState {
    pub(crate) partition: PartitionId,
    /// The time of the last write, which breaks ties. It must be the same on all replicas.
    pub(crate) written: Hlc,
    pub(crate) deadline: Option<Deadline>,
    pub(crate) has_siblings: bool,
}

/// The next time at which a key's content changes without a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) time: WallMs,
    /// Whether all of the key expires then, and not only a field or a sibling.
    pub(crate) ends_key: bool,
}

/// A key, ready for [`super::Index::update`].
#[derive(Debug)]
pub(crate) struct Row {
    pub(super) key: Brief,
    pub(super) state: KeyState,
    /// `None` if the key is no document of the index's type. An error says why a document cannot be indexed.
    pub(super) values: Option<Result<Values, String>>,
}

impl Row {
    /// `document` is `None` if a read shows none. Such a key still needs a row if it has a deadline or siblings, since
    /// a document can appear when they change.
    pub(crate) fn new(
        schema: &Schema,
        key: &[u8],
        state: KeyState,
        document: Option<&Document<'_>>,
    ) -> Self {
        let values = document
            .filter(|document| document.key_type() == schema.key_type)
            .map(|document| Values::new(schema, &document.select(schema)?));
        Self {
            key: key.into(),
            state,
            values,
        }
    }
}

/// What a query reads of a document.
#[derive(Clone, Debug)]
pub(super) struct Content {
    /// See [`super::cells`].
    pub(super) cells: Arc<[u8]>,
    /// From [`Selection::hash`].
    pub(super) hash: u64,
    /// The number of words, each times the weight of its field.
    pub(super) length: u32,
    /// The same for the most frequent word of any field.
    pub(super) max_frequency: f32,
}

/// Content whose words have numbers of its own. An index replaces them by its numbers.
#[derive(Debug)]
pub(super) struct Values {
    pub(super) content: Content,
    /// The distinct words of each TEXT field. A word's number is its position.
    pub(super) words: Vec<(FieldId, Vec<Brief>)>,
}

impl Values {
    pub(super) fn new(schema: &Schema, selection: &Selection<'_>) -> Result<Self, String> {
        let mut cells = CellsBuilder::default();
        let mut words = Vec::new();
        let (mut length, mut max_frequency) = (0.0, 0.0_f64);
        for (id, (field, scalars)) in schema.fields.iter().zip(&selection.0).enumerate() {
            let Some(scalars) = scalars else { continue };
            let mut sort_text = scalars.first().and_then(|first| sort_text(field, *first));
            match field.kind {
                FieldKind::Text { .. } if field.has(Flag::NoIndex) => {}
                FieldKind::Text { weight } => {
                    let (distinct, counts) = push_words(schema, field, scalars, &mut cells.out);
                    length += weight * f64::from(counts.iter().sum::<u32>());
                    let highest = counts.into_iter().max().unwrap_or(0);
                    max_frequency = max_frequency.max(weight * f64::from(highest));
                    words.push((id, distinct));
                }
                FieldKind::Tag { separator } => {
                    let first = push_tags(field, separator, scalars, &mut cells.out);
                    sort_text.take_if(|text| Some(&*text) == first.as_ref());
                }
                FieldKind::Numeric => push_numbers(scalars, &mut cells.out)?,
                FieldKind::Geo => push_places(scalars, &mut cells.out)?,
                FieldKind::Vector(vector) => push_vectors(vector.space, scalars, &mut cells.out)?,
            }
            cells.close_values(id);
            if let Some(text) = sort_text {
                cells.add_sort_text(id, &text);
            }
        }
        let content = Content {
            cells: cells.finish(),
            hash: selection.hash(),
            length: length.ceil() as u32,
            max_frequency: max_frequency as f32,
        };
        Ok(Self { content, words })
    }
}

/// Without SORTABLE, a long text is cut one byte beyond the limit, so that a query can see that it was cut.
fn sort_text(field: &Field, first: Scalar<'_>) -> Option<Vec<u8>> {
    let text = first.text();
    match field.kind {
        FieldKind::Numeric | FieldKind::Vector(_) => None,
        _ if field.sorts_folded => Some(folded(text)),
        _ if field.has(Flag::Sortable) => Some(text.to_vec()),
        _ => Some(text.get(..=SORTED_TEXT_BYTES_MAX).unwrap_or(text).to_vec()),
    }
}

/// Returns the distinct words, and how often each occurs.
fn push_words(
    schema: &Schema,
    field: &Field,
    scalars: &[Scalar<'_>],
    out: &mut Vec<u8>,
) -> (Vec<Brief>, Vec<u32>) {
    let mut numbers = BTreeMap::new();
    let (mut distinct, mut counts) = (Vec::new(), Vec::new());
    for (position, scalar) in scalars.iter().enumerate() {
        if position > 0 {
            out.extend(VALUE_BOUNDARY.to_le_bytes());
        }
        let mut push = |word: &[u8]| {
            let number = *numbers.entry(Brief::from(word)).or_insert_with_key(|word| {
                distinct.push(word.clone());
                counts.push(0);
                distinct.len() - 1
            });
            *counts.get_mut(number).expect("each word has a count") += 1;
            out.extend((number as u32).to_le_bytes());
        };
        if scalar.text().is_empty() && field.has(Flag::IndexEmpty) {
            push(b"");
        }
        for_each_word(scalar.text(), |word| {
            if !schema.is_stop_word(word) {
                push(word);
            }
        });
    }
    (distinct, counts)
}

/// Returns the first tag.
fn push_tags(
    field: &Field,
    separator: Option<u8>,
    scalars: &[Scalar<'_>],
    out: &mut Vec<u8>,
) -> Option<Vec<u8>> {
    let mut first = None;
    for scalar in scalars {
        for tag in scalar.text().split(|byte| Some(*byte) == separator) {
            let mut tag = tag.trim_ascii().to_vec();
            if tag.is_empty() && !field.has(Flag::IndexEmpty) {
                continue;
            }
            if !field.has(Flag::CaseSensitive) {
                fold_case(&mut tag);
            }
            put_bytes(out, &tag);
            first.get_or_insert(tag);
        }
    }
    first
}

fn push_numbers(scalars: &[Scalar<'_>], out: &mut Vec<u8>) -> Result<(), String> {
    for scalar in scalars {
        let number = match scalar {
            Scalar::Number(number) => *number,
            _ => parse_f64(scalar.text())
                .ok_or_else(|| format!("Invalid numeric value: '{}'", shown(scalar.text())))?,
        };
        out.extend(NumberKey::new(number).bytes());
    }
    Ok(())
}

/// As in Redis, a place beyond the map's limits matches no radius, and its document is still indexed.
fn push_places(scalars: &[Scalar<'_>], out: &mut Vec<u8>) -> Result<(), String> {
    for text in scalars.iter().map(|scalar| scalar.text()) {
        match parse_place(text) {
            Some(place) if place.is_valid() => {
                out.extend(NumberKey::new(place.latitude).bytes());
                out.extend(NumberKey::new(place.longitude).bytes());
            }
            None if !text.is_empty() => return Err("Invalid geo string".to_owned()),
            _ => {}
        }
    }
    Ok(())
}

/// Parses a longitude and a latitude, with a comma or a space between them.
pub(super) fn parse_place(text: &[u8]) -> Option<Place> {
    let parts = text.split(|byte| matches!(byte, b',' | b' '));
    let mut numbers = parts.filter(|part| !part.is_empty()).map(parse_f64);
    let place = Place {
        longitude: numbers.next()??,
        latitude: numbers.next()??,
    };
    numbers.next().is_none().then_some(place)
}

fn push_vectors(
    space: VectorSpace,
    scalars: &[Scalar<'_>],
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let expected = space.blob_bytes();
    let mut blob = Vec::new();
    for scalar in scalars {
        match scalar {
            Scalar::Number(number) => {
                if !space.element_type.push(*number, &mut blob) {
                    let element_type = space.element_type.keyword();
                    return Err(format!("Invalid vector element for {element_type}"));
                }
                if blob.len() == expected {
                    space.store(&blob, out);
                    blob.clear();
                }
            }
            _ if scalar.text().len() == expected => space.store(scalar.text(), out),
            _ => {
                let size = scalar.text().len();
                return Err(format!(
                    "Could not add vector with blob size {size} (expected size {expected})"
                ));
            }
        }
    }
    Ok(())
}
