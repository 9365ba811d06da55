//! The indexed values of a row, packed into one allocation. The format never leaves the process.
//!
//! A count of cells in two bytes comes first. Each cell's slot and end follow, in order of the slots, and then the
//! cells. A field that the document has gets a cell of values, and perhaps one with the text that it sorts by.
//!
//! | Field | Each value |
//! |---|---|
//! | TEXT | The number of a word, in four bytes. [`VALUE_BOUNDARY`] lies between the strings of a JSON array |
//! | TAG | The tag, after its length |
//! | NUMERIC | A [`NumberKey`] |
//! | GEO | The latitude and the longitude, as two of those |
//! | VECTOR | See [`super::vector`] |

use std::ops::Range;
use std::sync::Arc;

use super::codec::Reader;
use super::order::SortKey;
use super::schema::{FieldId, FieldKind};
use crate::datatypes::geo::Place;

/// Keeps a phrase from spanning two strings. No word has this number.
pub(super) const VALUE_BOUNDARY: u32 = u32::MAX;

/// A slot in two bytes, and an end in four.
const ENTRY_BYTES: usize = 6;

/// A number in a form that sorts as an integer, and as big-endian bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NumberKey(pub(super) u64);

impl NumberKey {
    const SIGN: u64 = 1 << 63;

    pub(super) fn new(number: f64) -> Self {
        // The addition turns −0 into 0.
        let bits = (number + 0.0).to_bits();
        Self(if bits & Self::SIGN == 0 {
            bits | Self::SIGN
        } else {
            !bits
        })
    }

    fn number(self) -> f64 {
        f64::from_bits(if self.0 & Self::SIGN == 0 {
            !self.0
        } else {
            self.0 & !Self::SIGN
        })
    }

    pub(super) fn bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }
}

fn values_slot(field: FieldId) -> u16 {
    2 * field as u16
}

/// Cells must be added in order of their fields, with the values before the text to sort by.
#[derive(Default)]
pub(super) struct CellsBuilder {
    entries: Vec<u8>,
    /// The caller appends a cell's values here, and then closes it.
    pub(super) out: Vec<u8>,
}

impl CellsBuilder {
    pub(super) fn close_values(&mut self, field: FieldId) {
        self.close(values_slot(field));
    }

    pub(super) fn add_sort_text(&mut self, field: FieldId, text: &[u8]) {
        self.out.extend_from_slice(text);
        self.close(values_slot(field) + 1);
    }

    fn close(&mut self, slot: u16) {
        self.entries.extend(slot.to_le_bytes());
        self.entries.extend((self.out.len() as u32).to_le_bytes());
    }

    pub(super) fn finish(self) -> Arc<[u8]> {
        let count = ((self.entries.len() / ENTRY_BYTES) as u16).to_le_bytes();
        [&count, self.entries.as_slice(), &self.out].concat().into()
    }
}

#[derive(Clone, Copy)]
pub(super) struct Cells<'a>(pub(super) &'a [u8]);

impl<'a> Cells<'a> {
    fn range(self, slot: u16) -> Option<Range<usize>> {
        let (count, rest) = self.0.split_first_chunk()?;
        let entries = rest.get(..usize::from(u16::from_le_bytes(*count)) * ENTRY_BYTES)?;
        let start = count.len() + entries.len();
        let entries = entries.as_chunks::<ENTRY_BYTES>().0;
        let found = entries.binary_search_by_key(&slot, |[a, b, ..]| u16::from_le_bytes([*a, *b]));
        let end = |position: usize| match entries.get(position) {
            Some([_, _, end @ ..]) => start + u32::from_le_bytes(*end) as usize,
            None => start,
        };
        found.ok().map(|it| end(it.wrapping_sub(1))..end(it))
    }

    /// Where a field's values are. `None` if the document lacks the field.
    pub(super) fn values_range(self, field: FieldId) -> Option<Range<usize>> {
        self.range(values_slot(field))
    }

    pub(super) fn values(self, field: FieldId) -> &'a [u8] {
        let values = self.values_range(field).and_then(|it| self.0.get(it));
        values.unwrap_or_default()
    }

    pub(super) fn words(self, field: FieldId) -> impl ExactSizeIterator<Item = u32> {
        let words = self.values(field).as_chunks().0.iter();
        words.map(|bytes| u32::from_le_bytes(*bytes))
    }

    pub(super) fn tags(self, field: FieldId) -> impl Iterator<Item = &'a [u8]> {
        let mut reader = Reader(self.values(field));
        std::iter::from_fn(move || reader.bytes())
    }

    pub(super) fn numbers(self, field: FieldId) -> impl ExactSizeIterator<Item = NumberKey> {
        let numbers = self.values(field).as_chunks().0.iter();
        numbers.map(|bytes| NumberKey(u64::from_be_bytes(*bytes)))
    }

    pub(super) fn places(self, field: FieldId) -> impl Iterator<Item = Place> {
        let mut numbers = self.numbers(field).map(NumberKey::number);
        std::iter::from_fn(move || {
            let (latitude, longitude) = (numbers.next()?, numbers.next()?);
            Some(Place {
                longitude,
                latitude,
            })
        })
    }

    /// Calls `visit` with each term of a TAG, NUMERIC or GEO field. The term of a place is its latitude.
    pub(super) fn for_each_term(
        self,
        field: FieldId,
        kind: FieldKind,
        visit: impl FnMut(&'a [u8]),
    ) {
        let numbers = self.values(field).chunks_exact(size_of::<NumberKey>());
        match kind {
            FieldKind::Tag { .. } => self.tags(field).for_each(visit),
            FieldKind::Numeric => numbers.for_each(visit),
            FieldKind::Geo => numbers.step_by(2).for_each(visit),
            FieldKind::Text { .. } | FieldKind::Vector(_) => {}
        }
    }

    /// A field sorts by its first value.
    pub(super) fn sort_key(self, field: FieldId, kind: FieldKind) -> SortKey<&'a [u8]> {
        let text = || self.0.get(self.range(values_slot(field) + 1)?);
        let key = match kind {
            FieldKind::Numeric => {
                let first = self.numbers(field).next();
                first.map(|key| SortKey::Number(key.number()))
            }
            // The text is omitted if it equals the first tag.
            FieldKind::Tag { .. } => text()
                .or_else(|| self.tags(field).next())
                .map(SortKey::Text),
            _ => text().map(SortKey::Text),
        };
        key.unwrap_or(SortKey::Missing)
    }
}
