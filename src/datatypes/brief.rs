//! A byte string for the names and values of elements, which are many and mostly short. Up to 22 bytes are stored
//! inline, without an allocation. Longer ones are on the heap.

use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::types::fetch_all;

/// The longest string that is stored inline.
const INLINE_MAX: usize = 22;

/// An immutable byte string of three words.
#[derive(Clone)]
pub struct Brief(Form);

#[derive(Clone)]
enum Form {
    /// The length, which is at most `INLINE_MAX`, and the zero-padded bytes.
    Inline(u8, [u8; INLINE_MAX]),
    /// Shared between clones.
    Shared(Arc<[u8]>),
}

impl Brief {
    /// Builds an inline string from the first `len` bytes of big-endian words. `len` must be at most 22, and the
    /// remaining bytes must be zero.
    #[inline]
    pub(super) fn of_words(words: [u64; 3], len: usize) -> Self {
        let (bytes, mut inline) = (words.map(u64::to_be_bytes), [0; INLINE_MAX]);
        inline.copy_from_slice(bytes.as_flattened().split_at(INLINE_MAX).0);
        Self(Form::Inline(len as u8, inline))
    }

    /// Prefetches the first bytes, if they are on the heap.
    #[inline]
    pub fn fetch(&self) {
        if !matches!(self.0, Form::Inline(..)) {
            fetch_all(self.split_at(self.len().min(1)).0);
        }
    }

    /// Its size on the heap.
    pub fn apart_bytes(&self) -> usize {
        match &self.0 {
            Form::Inline(..) => 0,
            // Two reference counts precede the bytes.
            Form::Shared(bytes) => bytes.len() + 2 * size_of::<usize>(),
        }
    }
}

impl Default for Brief {
    fn default() -> Self {
        Self(Form::Inline(0, [0; INLINE_MAX]))
    }
}

impl From<&[u8]> for Brief {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        let mut inline = [0; INLINE_MAX];
        match inline.get_mut(..bytes.len()) {
            Some(place) => {
                place.copy_from_slice(bytes);
                Self(Form::Inline(bytes.len() as u8, inline))
            }
            None => Self(Form::Shared(Arc::from(bytes))),
        }
    }
}

impl Deref for Brief {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Inline(len, bytes) => bytes.split_at(usize::from(*len)).0,
            Form::Shared(bytes) => bytes,
        }
    }
}

impl PartialEq for Brief {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Brief {}

impl PartialOrd for Brief {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Brief {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl fmt::Debug for Brief {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &**self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_round_trip() {
        let long: Vec<u8> = (0..100).collect();
        for len in 0..long.len() {
            let bytes = &long[..len];
            let brief = Brief::from(bytes);
            assert_eq!(&*brief, bytes);
            assert_eq!(&*brief.clone(), bytes);
            assert_eq!(brief.apart_bytes() == 0, len <= INLINE_MAX);
            assert!(brief > Brief::from(&long[..len.saturating_sub(1)]) || len == 0);
        }
        assert!(Brief::from(&b"b"[..]) > Brief::from(&long[..]));
        assert_eq!(Brief::default(), Brief::from(&b""[..]));
    }

    #[test]
    fn a_brief_takes_three_words() {
        assert_eq!(size_of::<Brief>(), 24);
    }
}
