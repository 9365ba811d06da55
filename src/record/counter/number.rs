//! Counter arithmetic.

use bytes::Bytes;

use crate::datatypes::string::parse_integer;
use crate::record::Kind;

/// A double for scores, and otherwise a 64-bit integer. Integers wrap, so a sum that fits is correct in any order of
/// addition.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum Number {
    Integer(i64),
    Double(f64),
}

impl Number {
    pub(super) fn from_bits(kind: Kind, bits: u64) -> Self {
        if kind == Kind::SortedSet {
            Self::Double(f64::from_bits(bits))
        } else {
            Self::Integer(bits as i64)
        }
    }

    pub(super) fn bits(self) -> u64 {
        match self {
            Self::Integer(number) => number as u64,
            Self::Double(number) => number.to_bits(),
        }
    }

    /// Parses a version's value. Returns `None` if it is not a number.
    pub(super) fn read(kind: Kind, value: &[u8]) -> Option<Self> {
        if kind == Kind::SortedSet {
            let bits = u64::from_le_bytes(value.try_into().ok()?);
            return Some(Self::Double(f64::from_bits(bits)));
        }
        parse_integer(value).ok().map(Self::Integer)
    }

    pub(super) fn bytes(self) -> Bytes {
        match self {
            Self::Integer(number) => {
                Bytes::copy_from_slice(itoa::Buffer::new().format(number).as_bytes())
            }
            Self::Double(number) => Bytes::copy_from_slice(&number.to_bits().to_le_bytes()),
        }
    }

    pub(super) fn is_finite(self) -> bool {
        match self {
            Self::Integer(_) => true,
            Self::Double(number) => number.is_finite(),
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => Self::Integer(a.wrapping_add(b)),
            (Self::Double(a), Self::Double(b)) if !(a + b).is_nan() => Self::Double(a + b),
            // Infinities that cancel each other.
            _ => Self::Double(0.0),
        }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        self.plus(match other {
            Self::Integer(number) => Self::Integer(number.wrapping_neg()),
            Self::Double(number) => Self::Double(-number),
        })
    }
}
