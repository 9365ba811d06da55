//! The encodings that Redis 7.2 uses with its default limits. Here they depend only on a value's current content. DUMP
//! writes these encodings, and the same numbers of elements limit which collections this node packs.

use crate::resp::number::parse_i64;

/// A form, as OBJECT ENCODING names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// A string that is the canonical decimal form of an integer.
    Int,
    /// A string in one allocation with its object.
    Embstr,
    /// Any other string.
    Raw,
    /// A short collection, in one string.
    Listpack,
    /// Any other list.
    Quicklist,
    /// A short set of integers.
    Intset,
    /// Any other hash or set.
    Hashtable,
    /// Any other sorted set.
    Skiplist,
    /// Any stream.
    Stream,
}

const EMBEDDED_MAX: usize = 44;

/// `hash-max-listpack-entries`, and `set-` and `zset-`.
pub const PACKED_FIELDS_MAX: usize = 512;
pub const PACKED_MEMBERS_MAX: usize = 128;

/// `list-max-listpack-size` at its default of -2.
const PACKED_LIST_BYTES_MAX: usize = 8 * 1024;

/// `hash-max-listpack-value`, and `set-` and `zset-`.
const PACKED_BYTES_MAX: usize = 64;

/// `set-max-intset-entries`.
pub const INTEGERS_MAX: usize = 512;

impl Encoding {
    /// The name in OBJECT ENCODING.
    pub fn name(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::Embstr => "embstr",
            Self::Raw => "raw",
            Self::Listpack => "listpack",
            Self::Quicklist => "quicklist",
            Self::Intset => "intset",
            Self::Hashtable => "hashtable",
            Self::Skiplist => "skiplist",
            Self::Stream => "stream",
        }
    }

    /// The encoding of a string.
    pub fn of_string(value: &[u8]) -> Self {
        if parse_i64(value).is_some() {
            Self::Int
        } else if value.len() <= EMBEDDED_MAX {
            Self::Embstr
        } else {
            Self::Raw
        }
    }

    /// The encoding of a list.
    pub fn of_list<'v>(elements: impl Iterator<Item = &'v [u8]>) -> Self {
        // The listpack's header and terminator.
        let mut bytes = 7;
        for element in elements {
            bytes += packed_bytes(element);
            if bytes > PACKED_LIST_BYTES_MAX {
                return Self::Quicklist;
            }
        }
        Self::Listpack
    }

    /// The encoding of a set.
    pub fn of_set<'v>(mut members: impl ExactSizeIterator<Item = &'v [u8]> + Clone) -> Self {
        let len = members.len();
        if len <= INTEGERS_MAX && members.clone().all(is_integer) {
            Self::Intset
        } else if len <= PACKED_MEMBERS_MAX && members.all(|m| m.len() <= PACKED_BYTES_MAX) {
            Self::Listpack
        } else {
            Self::Hashtable
        }
    }

    /// The encoding of a hash.
    pub fn of_hash<'v>(mut fields: impl ExactSizeIterator<Item = (&'v [u8], &'v [u8])>) -> Self {
        let is_short = |text: &[u8]| text.len() <= PACKED_BYTES_MAX;
        if fields.len() <= PACKED_FIELDS_MAX
            && fields.all(|(field, value)| is_short(field) && is_short(value))
        {
            Self::Listpack
        } else {
            Self::Hashtable
        }
    }

    /// The encoding of a sorted set.
    pub fn of_sorted_set<'v>(mut members: impl ExactSizeIterator<Item = (&'v [u8], f64)>) -> Self {
        if members.len() <= PACKED_MEMBERS_MAX
            && members.all(|(member, _)| member.len() <= PACKED_BYTES_MAX)
        {
            Self::Listpack
        } else {
            Self::Skiplist
        }
    }
}

/// Whether an intset can hold this member.
pub fn is_integer(member: &[u8]) -> bool {
    parse_i64(member).is_some()
}

/// The size of an element in a listpack (see `rdb/listpack.rs`).
pub fn packed_bytes(element: &[u8]) -> usize {
    let (len, integer) = (element.len(), parse_i64(element));
    let bytes = match (integer, len) {
        (Some(0..=0x7f), _) => 1,
        (Some(-0x1000..=0xfff), _) => 2,
        (Some(-0x8000..=0x7fff), _) => 3,
        (Some(-0x80_0000..=0x7f_ffff), _) => 4,
        (Some(-0x8000_0000..=0x7fff_ffff), _) => 5,
        (Some(_), _) => 9,
        (None, 0..=0x3f) => len + 1,
        (None, 0x40..=0xfff) => len + 2,
        (None, _) => len + 5,
    };
    // Each entry ends with its own length, at seven bits per byte.
    bytes
        + match bytes {
            0..=127 => 1,
            128..16_383 => 2,
            16_383..2_097_151 => 3,
            2_097_151..268_435_455 => 4,
            _ => 5,
        }
}
