//! What one node finds in its partitions, and how that travels to the client's node.
//!
//! The encoding is a version byte, the total, and then the hits up to the end. A hit is its key, time, hash and score,
//! a tagged distance for each vector clause, and a tagged sort key. In version 2, a byte follows that says whether the
//! hit carries the values of the reply, and then those, tagged like sort keys.

use std::cmp::Ordering;

use super::budget::check_room;
use super::codec::{Reader, put_bytes};
use super::evaluator::Distances;
use super::order::{Order, Rank, SortKey};
use super::{SearchError, SearchRequest};
use crate::datatypes::brief::Brief;
use crate::types::Hlc;

fn format_version(carries_values: bool) -> u8 {
    1 + u8::from(carries_values)
}

const MISSING: u8 = 0;
const NUMBER: u8 = 1;
const TEXT: u8 = 2;

#[derive(Clone, Debug, PartialEq)]
pub struct Partial {
    /// The number of matches. It ignores the count of a KNN clause.
    pub(super) total: u64,
    /// The first [`SearchRequest::hits_per_node`] of them, in the request's order.
    pub(super) hits: Vec<Hit>,
    pub(super) carries_values: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Hit {
    pub(super) key: Brief,
    pub(super) written: Hlc,
    /// The [fingerprint](super::fetch) of its row.
    pub(super) hash: u64,
    pub(super) score: f64,
    pub(super) distances: Distances,
    /// The value of the field that SORTBY names.
    pub(super) field_key: SortKey<Brief>,
    /// The properties that would otherwise come from the document.
    pub(super) values: Option<Box<[SortKey<Brief>]>>,
}

impl Hit {
    pub(super) fn sort_key(&self, order: Order) -> SortKey<&[u8]> {
        order.sort_key(self.score, &self.distances, |_| self.field_key.convert())
    }

    pub(super) fn compare(&self, other: &Self, order: Order) -> Ordering {
        order.compare(&self.rank(order), &other.rank(order))
    }

    fn rank(&self, order: Order) -> Rank<'_> {
        Rank {
            sort_key: self.sort_key(order),
            written: self.written,
            key: &self.key,
        }
    }

    /// An upper bound, without the values.
    pub(super) fn encoded_bytes(&self) -> usize {
        let text = match &self.field_key {
            SortKey::Text(text) => text.len(),
            SortKey::Number(_) | SortKey::Missing => 0,
        };
        4 + self.key.len() + 3 * 8 + 9 * self.distances.len() + 9 + text
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.key);
        out.extend(self.written.0.to_le_bytes());
        out.extend(self.hash.to_le_bytes());
        out.extend(self.score.to_le_bytes());
        for distance in &self.distances {
            put_sort_key(out, distance.map_or(SortKey::Missing, SortKey::Number));
        }
        put_sort_key(out, self.field_key.convert());
    }

    fn decode(reader: &mut Reader<'_>, clauses: usize) -> Option<Self> {
        let key = reader.bytes()?.into();
        let (written, hash, score) = (Hlc(reader.integer()?), reader.integer()?, reader.number()?);
        let distances = (0..clauses).map(|_| match read_sort_key(reader)? {
            SortKey::Number(distance) => Some(Some(distance)),
            SortKey::Missing => Some(None),
            SortKey::Text(_) => None,
        });
        Some(Self {
            key,
            written,
            hash,
            score,
            distances: distances.collect::<Option<_>>()?,
            field_key: read_sort_key(reader)?,
            values: None,
        })
    }
}

pub(super) fn put_sort_key(out: &mut Vec<u8>, sort_key: SortKey<&[u8]>) {
    match sort_key {
        SortKey::Missing => out.push(MISSING),
        SortKey::Number(number) => {
            out.push(NUMBER);
            out.extend(number.to_le_bytes());
        }
        SortKey::Text(text) => {
            out.push(TEXT);
            put_bytes(out, text);
        }
    }
}

pub(super) fn read_sort_key(reader: &mut Reader<'_>) -> Option<SortKey<Brief>> {
    match reader.byte()? {
        MISSING => Some(SortKey::Missing),
        NUMBER => reader.number().map(SortKey::Number),
        TEXT => reader.bytes().map(|text| SortKey::Text(text.into())),
        _ => None,
    }
}

impl Partial {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![format_version(self.carries_values)];
        out.extend(self.total.to_le_bytes());
        for hit in &self.hits {
            hit.encode(&mut out);
            out.extend(
                self.carries_values
                    .then_some(u8::from(hit.values.is_some())),
            );
            for value in hit.values.iter().flatten() {
                put_sort_key(&mut out, value.convert());
            }
        }
        out
    }

    /// Accepts only what a scan for this request can give.
    pub fn decode(bytes: &[u8], request: &SearchRequest) -> Result<Self, SearchError> {
        // A hit takes about four times its encoding.
        check_room(4 * bytes.len())?;
        Self::read(Reader(bytes), request).ok_or(SearchError::Malformed("partial result"))
    }

    fn read(mut reader: Reader<'_>, request: &SearchRequest) -> Option<Self> {
        let carries_values = request.reads_rows;
        let columns = request.projection.locators().count();
        reader
            .byte()
            .filter(|it| *it == format_version(carries_values))?;
        let total = u64::from(u32::try_from(reader.integer()?).ok()?);
        let mut hits: Vec<Hit> = Vec::new();
        for _ in 0..total.min(request.hits_per_node() as u64) {
            let mut hit = Hit::decode(&mut reader, request.query.vectors.len())?;
            if carries_values && reader.byte().filter(|it| *it <= 1)? == 1 {
                let mut values = Vec::with_capacity(columns);
                for _ in 0..columns {
                    values.push(read_sort_key(&mut reader)?);
                }
                hit.values = Some(values.into());
            }
            let is_in_order = hits
                .last()
                .is_none_or(|last| last.compare(&hit, request.order).is_lt());
            if !is_in_order || !request.schema.covers(&hit.key) {
                return None;
            }
            hits.push(hit);
        }
        reader.is_done().then_some(Self {
            total,
            hits,
            carries_values,
        })
    }
}
