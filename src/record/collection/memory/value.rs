//! The value of an element: bytes, or a score.

use crate::datatypes::brief::Brief;
use crate::record::Kind;

/// The value of an element.
#[derive(Clone, Debug, PartialEq)]
pub enum ElementValue {
    /// The value of a hash field or list element. Empty in a set.
    Bytes(Brief),
    /// The score of a sorted set member.
    Score(f64),
}

impl ElementValue {
    /// The value of a set's member.
    pub fn none() -> Self {
        Self::Bytes(Brief::default())
    }

    /// Decodes the value of a version. An invalid score reads as 0.
    pub fn from_bytes(kind: Kind, bytes: &[u8]) -> Self {
        if kind == Kind::SortedSet {
            let bits = bytes.try_into().map_or(0, u64::from_le_bytes);
            let score = f64::from_bits(bits);
            return Self::Score(if score.is_nan() { 0.0 } else { score });
        }
        Self::Bytes(bytes.into())
    }

    /// Calls `take` with the value as a version stores it.
    pub fn with_bytes<T>(&self, take: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Bytes(bytes) => take(bytes),
            Self::Score(score) => take(&score.to_bits().to_le_bytes()),
        }
    }

    /// The bytes of the value. Empty for a score.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Score(_) => &[],
        }
    }

    /// The score, or 0 for bytes. A stored negative zero is returned as positive zero.
    pub fn score(&self) -> f64 {
        match self {
            Self::Bytes(_) => 0.0,
            Self::Score(score) => *score + 0.0,
        }
    }
}
