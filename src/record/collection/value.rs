//! The value of an element: bytes, or a score.

use crate::datatypes::brief::Brief;
use crate::record::Kind;

/// The value of an element.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A hash's or a list's; empty in a set.
    Bytes(Brief),
    /// A sorted set's.
    Score(f64),
}

impl Value {
    /// The value of a set's member.
    pub fn none() -> Self {
        Self::Bytes(Brief::default())
    }

    /// The value that versions carry as these bytes. Scores that are none read as 0.
    pub fn from_bytes(kind: Kind, bytes: &[u8]) -> Self {
        if kind == Kind::SortedSet {
            let bits = bytes.try_into().map_or(0, u64::from_le_bytes);
            let score = f64::from_bits(bits);
            return Self::Score(if score.is_nan() { 0.0 } else { score });
        }
        if kind == Kind::Stream {
            return Self::Bytes(Brief::unshared(bytes));
        }
        Self::Bytes(bytes.into())
    }

    /// The bytes that versions carry.
    pub fn with_bytes<T>(&self, take: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Bytes(bytes) => take(bytes),
            Self::Score(score) => take(&score.to_bits().to_le_bytes()),
        }
    }

    /// The bytes; none of a score.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Score(_) => &[],
        }
    }

    /// The score; 0 for bytes. A version may carry the zero below 0, which nobody is shown.
    pub fn score(&self) -> f64 {
        match self {
            Self::Bytes(_) => 0.0,
            Self::Score(score) => *score + 0.0,
        }
    }
}
