//! The order of hits. It is total, and the same on every node: by the sort key, then by the time of the key's last
//! write, then by its name. A descending order reverses all three, but a missing value always comes last.

use std::cmp::Ordering;
use std::ops::Deref;

use super::schema::FieldId;
use crate::types::Hlc;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SortKey<T> {
    /// Never NaN.
    Number(f64),
    Text(T),
    Missing,
}

impl<T: Deref<Target = [u8]>> SortKey<T> {
    pub(super) fn convert<'a, U: From<&'a [u8]>>(&'a self) -> SortKey<U> {
        match self {
            Self::Number(number) => SortKey::Number(*number),
            Self::Text(text) => SortKey::Text(U::from(text)),
            Self::Missing => SortKey::Missing,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Criterion {
    /// Only the time of the last write.
    Age,
    /// The highest first.
    Score,
    /// That of a vector clause, by its position in the query.
    Distance(usize),
    Field(FieldId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) criterion: Criterion,
    pub(super) is_descending: bool,
}

/// What an [`Order`] compares.
#[derive(Clone, Copy)]
pub(super) struct Rank<'a> {
    pub(super) sort_key: SortKey<&'a [u8]>,
    pub(super) written: Hlc,
    pub(super) key: &'a [u8],
}

impl Order {
    pub(super) fn ascending(criterion: Criterion) -> Self {
        Self {
            criterion,
            is_descending: false,
        }
    }

    /// Chooses among what is known of a hit.
    #[inline]
    pub(super) fn sort_key<'a>(
        self,
        score: f64,
        distances: &[Option<f64>],
        field_key: impl FnOnce(FieldId) -> SortKey<&'a [u8]>,
    ) -> SortKey<&'a [u8]> {
        match self.criterion {
            Criterion::Age => SortKey::Missing,
            Criterion::Score => SortKey::Number(-score),
            Criterion::Distance(clause) => match distances.get(clause) {
                Some(Some(distance)) => SortKey::Number(*distance),
                _ => SortKey::Missing,
            },
            Criterion::Field(field) => field_key(field),
        }
    }

    #[inline]
    pub(super) fn compare(self, a: &Rank<'_>, b: &Rank<'_>) -> Ordering {
        let by_sort_key = match (a.sort_key, b.sort_key) {
            (SortKey::Missing, SortKey::Missing) => Ordering::Equal,
            (SortKey::Missing, _) => return Ordering::Greater,
            (_, SortKey::Missing) => return Ordering::Less,
            (SortKey::Number(a), SortKey::Number(b)) => a.total_cmp(&b),
            (SortKey::Text(a), SortKey::Text(b)) => a.cmp(b),
            (SortKey::Number(_), SortKey::Text(_)) => Ordering::Less,
            (SortKey::Text(_), SortKey::Number(_)) => Ordering::Greater,
        };
        let ordering = by_sort_key.then_with(|| (a.written, a.key).cmp(&(b.written, b.key)));
        if self.is_descending {
            ordering.reverse()
        } else {
            ordering
        }
    }
}
