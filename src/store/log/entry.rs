//! The entries in a group's payload. Encoding is on the hot path, and only appends to a batch buffer. Decoding borrows
//! from its input and never panics.
//!
//! ```text
//!   a record   kind 1 | flags 1 | partition 2 | database 1 | token 8 | length varint | key | length varint | record
//!   any other  kind 1 | flags 1 | length varint | bytes
//! ```

use smallvec::SmallVec;

use crate::types::{Database, KeyLocation, KeyRef, PartitionId, Token};

/// The type of an entry. Unknown kinds decode as opaque bytes, but replay may skip only those from
/// [`EntryKind::OPTIONAL`] on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryKind(pub u8);

impl EntryKind {
    /// The resulting state of a key.
    pub const RECORD: Self = Self(1);
    /// A key and a value of the node's own metadata.
    #[cfg(test)]
    pub const META: Self = Self(2);
    /// A flush marker.
    pub const FLUSH: Self = Self(3);
    /// A record kept for another node.
    pub const HINT: Self = Self(4);
    /// A lease of hybrid time.
    pub const HLC_LEASE: Self = Self(5);
    /// An entry of the actor table.
    pub const ACTOR: Self = Self(6);
    /// A policy of a key prefix.
    pub const POLICY: Self = Self(7);
    /// Adds a key to an owner's missed list, or removes it.
    pub const MISSED: Self = Self(8);
    /// A collection delta or a string patch. The opaque body is
    /// `| partition 2 | database 1 | token 8 | key length varint | key | delta ... |`.
    pub const DELTA: Self = Self(10);
    /// A piece of a group that is too long to be written at once ([`super::pieces()`]).
    pub const PIECE: Self = Self(11);
    /// A partition was released, so its earlier entries no longer count.
    pub const GIVEN_UP: Self = Self(12);
    /// The floors of the node's partitions. They depend only on earlier entries.
    pub const FLOORS: Self = Self(13);
    /// The next entry holds a key's state as another node sent it. It was merged with local state that the entry does
    /// not include.
    pub const BESIDE: Self = Self(17);
    /// The Merkle trees of a partition. They are valid only if the log ends with such entries.
    pub const HASHES: Self = Self(16);
    /// In a backup, a self-contained record: `| database 1 | key length varint | key | record ... |`.
    pub const SAVED: Self = Self(14);
    /// In a backup, its metadata: strings, each preceded by its length as a varint.
    pub const ABOUT: Self = Self(15);
    /// A release that does not know a kind from this number on can safely skip it.
    pub const OPTIONAL: Self = Self(128);
    /// The key counts may be wrong from here on, so a start must count again. It has no body.
    pub const RECOUNT: Self = Self(140);
    /// The times from which the next start resumes.
    pub const CLOCK_MARK: Self = Self(141);
    /// A removal that the node remembers while an owner may hold stranded writes.
    pub const REMOVAL: Self = Self(142);
}

/// Flag bit: this entry created the key.
pub const APPEARED: u8 = 1;
/// Flag bit: this entry removed the key.
pub const VANISHED: u8 = 2;

/// One entry of a group, borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryRef<'a> {
    /// The type of the entry.
    pub kind: EntryKind,
    /// Whether a key appeared ([`APPEARED`]) or vanished ([`VANISHED`]).
    pub flags: u8,
    /// The contents.
    pub body: Body<'a>,
}

/// What an entry holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body<'a> {
    /// The state of a key.
    Record {
        /// The key's partition.
        partition: PartitionId,
        /// Its database.
        database: Database,
        /// Its token.
        token: Token,
        /// The key.
        key: &'a [u8],
        /// The encoded record.
        record: &'a [u8],
    },
    /// Bytes that the log does not interpret.
    Opaque(&'a [u8]),
}

impl EntryRef<'_> {
    /// Whether this entry created the key.
    pub fn appeared(&self) -> bool {
        self.flags & APPEARED != 0
    }

    /// Whether this entry removed the key.
    pub fn vanished(&self) -> bool {
        self.flags & VANISHED != 0
    }
}

/// Appends a record entry to a batch buffer.
#[inline]
pub fn append_record(out: &mut Vec<u8>, flags: u8, key_ref: KeyRef<'_>, record: &[u8]) {
    out.reserve(key_ref.key.len() + record.len() + 34);
    append_place(out, flags, key_ref.location());
    append_bytes(out, key_ref.key);
    append_bytes(out, record);
}

/// Like [`append_record`], but stops after the record's length. The caller adds the record later.
pub fn append_record_head(out: &mut Vec<u8>, flags: u8, key_ref: KeyRef<'_>, record_len: usize) {
    append_place(out, flags, key_ref.location());
    append_bytes(out, key_ref.key);
    append_varint(out, record_len as u64);
}

/// Appends a delta entry to a batch buffer.
pub fn append_delta(out: &mut Vec<u8>, flags: u8, key_ref: KeyRef<'_>, delta: &[u8]) {
    out.reserve(key_ref.key.len() + delta.len() + 24);
    append_delta_head(out, flags, key_ref, delta.len());
    out.extend_from_slice(delta);
}

/// Like [`append_delta`], but stops before the delta. The caller adds it later.
#[inline]
pub fn append_delta_head(out: &mut Vec<u8>, flags: u8, key_ref: KeyRef<'_>, delta_len: usize) {
    let key = key_ref.key;
    let key_length = varint(key.len() as u64);
    let length = 11 + key_length.len() + key.len() + delta_len;
    out.extend_from_slice(&[EntryKind::DELTA.0, flags]);
    append_varint(out, length as u64);
    out.extend_from_slice(&key_ref.partition.0.to_le_bytes());
    out.push(key_ref.database.0);
    out.extend_from_slice(&key_ref.token.0.to_le_bytes());
    out.extend_from_slice(&key_length);
    out.extend_from_slice(key);
}

/// Appends an entry of any kind but a record.
///
/// # Panics
/// If the kind is [`EntryKind::RECORD`], whose layout differs.
pub fn append_opaque(out: &mut Vec<u8>, kind: EntryKind, bytes: &[u8]) {
    assert!(
        kind != EntryKind::RECORD,
        "records have a layout of their own"
    );
    append_opaque_head(out, kind, bytes.len());
    out.extend_from_slice(bytes);
}

/// Like [`append_opaque`], but stops after the length. The caller adds the bytes later.
pub fn append_opaque_head(out: &mut Vec<u8>, kind: EntryKind, length: usize) {
    out.extend_from_slice(&[kind.0, 0]);
    append_varint(out, length as u64);
}

#[inline]
fn append_place(out: &mut Vec<u8>, flags: u8, location: KeyLocation) {
    let KeyLocation {
        partition,
        database,
        token,
    } = location;
    let [low, high] = partition.0.to_le_bytes();
    let mut place = [0; 13];
    let [kind, marks, first, second, number, rest @ ..] = &mut place;
    [*kind, *marks] = [EntryKind::RECORD.0, flags];
    [*first, *second, *number] = [low, high, database.0];
    *rest = token.0.to_le_bytes();
    out.extend_from_slice(&place);
}

#[inline]
pub(super) fn append_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    append_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[inline]
pub(super) fn append_varint(out: &mut Vec<u8>, value: u64) {
    if value < 0x80 {
        out.push(value as u8);
    } else {
        out.extend_from_slice(&varint(value));
    }
}

/// LEB128: seven bits a byte, least significant first, the top bit meaning that more follow.
fn varint(mut value: u64) -> SmallVec<u8, 10> {
    let mut bytes = SmallVec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

/// An entry that does not parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed entry")]
pub struct MalformedEntry;

/// The entries of a payload. Ends after the first that does not parse.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    left: &'a [u8],
}

impl<'a> Entries<'a> {
    /// The entries of this payload.
    pub fn new(payload: &'a [u8]) -> Self {
        Self { left: payload }
    }

    /// How many bytes of the payload have not been read.
    pub fn left(&self) -> usize {
        self.left.len()
    }

    /// The flags of the next entry, or 0 at the end.
    #[inline]
    pub fn next_flags(&self) -> u8 {
        self.left.get(1).copied().unwrap_or(0)
    }

    fn take(&mut self) -> Option<EntryRef<'a>> {
        let (&[kind, flags], rest) = self.left.split_first_chunk::<2>()?;
        self.left = rest;
        let kind = EntryKind(kind);
        let body = if kind == EntryKind::RECORD {
            let (partition, database, token) = self.take_place()?;
            Body::Record {
                partition,
                database,
                token,
                key: self.take_bytes()?,
                record: self.take_bytes()?,
            }
        } else {
            Body::Opaque(self.take_bytes()?)
        };
        Some(EntryRef { kind, flags, body })
    }

    fn take_place(&mut self) -> Option<(PartitionId, Database, Token)> {
        let (partition, rest) = self.left.split_first_chunk::<2>()?;
        let (&database, rest) = rest.split_first()?;
        let (token, rest) = rest.split_first_chunk::<8>()?;
        self.left = rest;
        Some((
            PartitionId(u16::from_le_bytes(*partition)),
            Database(database),
            Token(u64::from_le_bytes(*token)),
        ))
    }

    pub(super) fn take_bytes(&mut self) -> Option<&'a [u8]> {
        let mut length = 0u64;
        let mut shift = 0;
        loop {
            let (&byte, rest) = self.left.split_first()?;
            self.left = rest;
            length |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
            shift += 7;
            if shift > 56 {
                return None; // no file is that long
            }
        }
        let (bytes, rest) = self.left.split_at_checked(usize::try_from(length).ok()?)?;
        self.left = rest;
        Some(bytes)
    }
}

/// The parsed body of an [`EntryKind::DELTA`] entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeltaRef<'a> {
    /// The key's partition.
    pub partition: PartitionId,
    /// Its database.
    pub database: Database,
    /// Its token.
    pub token: Token,
    /// The key.
    pub key: &'a [u8],
    /// The encoded delta.
    pub delta: &'a [u8],
}

impl<'a> DeltaRef<'a> {
    /// Reads the bytes of an entry of this kind.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut inner = Entries::new(bytes);
        let (partition, database, token) = inner.take_place()?;
        let key = inner.take_bytes()?;
        Some(Self {
            partition,
            database,
            token,
            key,
            delta: inner.left,
        })
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<EntryRef<'a>, MalformedEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left.is_empty() {
            return None;
        }
        let entry = self.take();
        if entry.is_none() {
            self.left = &[];
        }
        Some(entry.ok_or(MalformedEntry))
    }
}
