//! The value of a property in a result, and in an expression of FT.AGGREGATE.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::datatypes::brief::Brief;
use crate::resp::Reply;
use crate::resp::number::{format_double, general, parse_f64};

/// The significant digits of a computed number, as in Redis.
const COMPUTED_DIGITS: usize = 12;

#[derive(Clone, Debug, Default)]
pub(super) enum Value {
    /// The row lacks the property, so a reply omits it.
    #[default]
    Missing,
    Null,
    /// A computed number, which a reply rounds.
    Number(f64),
    /// A number from a document, which a reply shows exactly.
    Stored(f64),
    Text(Brief),
    /// It contains no lists.
    List(Arc<[Value]>),
}

impl Value {
    pub(super) fn text(text: &[u8]) -> Self {
        Self::Text(text.into())
    }

    pub(super) fn boolean(is_true: bool) -> Self {
        Self::Number(f64::from(u8::from(is_true)))
    }

    pub(super) fn is_present(&self) -> bool {
        !matches!(self, Self::Missing | Self::Null)
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Null => false,
            Self::Number(number) | Self::Stored(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(items) => !items.is_empty(),
        }
    }

    /// Converts a text too. The empty one is zero, as in Redis.
    pub(super) fn to_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) | Self::Stored(number) => Some(*number),
            Self::Text(text) if text.is_empty() => Some(0.0),
            Self::Text(text) => parse_f64(text),
            Self::Missing | Self::Null | Self::List(_) => None,
        }
    }

    /// Converts a number too.
    pub(super) fn to_text(&self) -> Option<Brief> {
        const INTEGER_LIMIT: f64 = i64::MAX as f64;
        Some(match self {
            Self::Text(text) => text.clone(),
            Self::Number(number) | Self::Stored(number)
                if number.fract() == 0.0 && number.abs() < INTEGER_LIMIT =>
            {
                itoa::Buffer::new().format(*number as i64).as_bytes().into()
            }
            Self::Number(number) => general(*number, COMPUTED_DIGITS).as_bytes().into(),
            Self::Stored(number) => format_double(*number).as_bytes().into(),
            Self::Missing | Self::Null | Self::List(_) => return None,
        })
    }

    /// The items of a list, or else the value itself.
    pub(super) fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    /// Its memory, as if it shared nothing.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Text(text) => text.apart_bytes(),
                Self::List(items) => items.iter().map(Self::bytes).sum(),
                _ => 0,
            }
    }

    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        match (self, self.to_text()) {
            (_, Some(text)) => reply.bulk(&text),
            (Self::List(items), _) => {
                reply.array(items.len());
                items.iter().for_each(|item| item.write(reply));
            }
            _ => reply.null(),
        }
    }

    /// Numbers come first, and then NaN, texts, lists and absent values.
    fn class(&self) -> u8 {
        match self {
            Self::Number(number) | Self::Stored(number) => u8::from(number.is_nan()),
            Self::Text(_) => 2,
            Self::List(_) => 3,
            Self::Missing | Self::Null => 4,
        }
    }
}

/// The total order of sorting and grouping. It converts nothing.
impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        let within_class = match (self, other) {
            (Self::Number(a) | Self::Stored(a), Self::Number(b) | Self::Stored(b)) => {
                a.partial_cmp(b)
            }
            (Self::Text(a), Self::Text(b)) => Some(a.cmp(b)),
            (Self::List(a), Self::List(b)) => Some(a.cmp(b)),
            _ => None,
        };
        within_class.unwrap_or_else(|| self.class().cmp(&other.class()))
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}
