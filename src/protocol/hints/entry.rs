//! The log format of a hint.
//!
//! This is commit log entry kind 4, version 1. The format is frozen: `tests/fixtures/hint_v1_*.hex`
//! must always decode.
//!
//! ```text
//!   1 | kind | owner u128 | partition u16 | database u8 | token u64 | version | key length, key
//!   kind = 1, kept:        ... | layout | taken u64 | record length, record
//!   kind = 2, removed:     ...
//!   kind = 3, kept delta:  like 1, but the record is a delta
//!   kind = 4, added:       like 3, but the delta merges into the lower versions
//! ```
//!
//! Fixed-width integers are little-endian, and the others are LEB128. A kept entry holds the full
//! merged hint, and replaces all earlier entries for its owner and key. An added entry holds only
//! the new delta. `version` orders the entries, because threads may log them out of order.

use bytes::Bytes;
use thiserror::Error;

use super::Hint;
use crate::record::collection::delta::Delta;
use crate::record::{CodecError, Peek, decode, peek};
use crate::types::{Database, Hlc, NodeId, PartitionId, Token};
use crate::version::wire::{Reader, WireError, put_varint};

/// The format version: the first byte of every entry.
const FORMAT: u8 = 1;
const KEPT: u8 = 1;
const REMOVED: u8 = 2;
const KEPT_DELTA: u8 = 3;
const ADDED: u8 = 4;

/// A commit log entry for a hint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The full state of a hint at this version.
    Kept {
        /// Rises with every change of any hint of this node.
        version: u64,
        /// The merged hint.
        hint: Hint,
    },
    /// A delta added to the hint with the same owner and key.
    Added {
        /// The hint's new version, from the same counter as in [`Entry::Kept`].
        version: u64,
        /// A delta.
        hint: Hint,
    },
    /// A hint was delivered, and is gone unless a later version is kept.
    Removed(Removed),
}

/// Identifies a delivered hint, and the version up to which it is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// The owner it was meant for.
    pub owner: NodeId,
    /// The key's partition.
    pub partition: PartitionId,
    /// The key's database.
    pub database: Database,
    /// The key's token.
    pub token: Token,
    /// The key.
    pub key: Bytes,
    /// The version that was acknowledged.
    pub version: u64,
}

/// An error in decoding an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum EntryError {
    /// Written by a later version of this program, or damaged.
    #[error("the entry has unknown format version {0}")]
    UnknownFormat(u8),
    /// The entry kind is not part of the format.
    #[error("the entry has unknown kind {0}")]
    UnknownSort(u8),
    /// The bytes end too early.
    #[error("the entry is truncated")]
    Truncated,
    /// The encoding is not canonical, or has trailing bytes.
    #[error("the entry has a non-canonical encoding")]
    NotCanonical,
    /// The record inside does not decode.
    #[error("the hint's record is damaged: {0}")]
    Record(#[from] CodecError),
}

impl From<WireError> for EntryError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Truncated => Self::Truncated,
            WireError::NotCanonical => Self::NotCanonical,
        }
    }
}

/// Appends an entry.
pub fn encode_entry(entry: &Entry, out: &mut Vec<u8>) {
    let (kind, owner, partition, database, token, version, key) = match entry {
        Entry::Kept { version, hint } => (
            if hint.is_delta { KEPT_DELTA } else { KEPT },
            hint.owner,
            hint.partition,
            hint.database,
            hint.token,
            *version,
            &hint.key,
        ),
        Entry::Added { version, hint } => (
            ADDED,
            hint.owner,
            hint.partition,
            hint.database,
            hint.token,
            *version,
            &hint.key,
        ),
        Entry::Removed(gone) => (
            REMOVED,
            gone.owner,
            gone.partition,
            gone.database,
            gone.token,
            gone.version,
            &gone.key,
        ),
    };
    out.extend_from_slice(&[FORMAT, kind]);
    out.extend_from_slice(&owner.0.to_le_bytes());
    out.extend_from_slice(&partition.0.to_le_bytes());
    out.push(database.0);
    out.extend_from_slice(&token.0.to_le_bytes());
    put_varint(out, version);
    put_varint(out, key.len() as u64);
    out.extend_from_slice(key);
    if let Entry::Kept { hint, .. } | Entry::Added { hint, .. } = entry {
        put_varint(out, hint.layout);
        out.extend_from_slice(&hint.taken.0.to_le_bytes());
        put_varint(out, hint.record.len() as u64);
        out.extend_from_slice(&hint.record);
    }
}

/// Decodes an entry. It copies no more bytes than the input has.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, EntryError> {
    let mut reader = Reader::new(bytes);
    let format = reader.byte()?;
    if format != FORMAT {
        return Err(EntryError::UnknownFormat(format));
    }
    let kind = reader.byte()?;
    if !matches!(kind, KEPT | REMOVED | KEPT_DELTA | ADDED) {
        return Err(EntryError::UnknownSort(kind));
    }
    let owner = NodeId(u128::from_le_bytes(fixed(&mut reader)?));
    let partition = PartitionId(u16::from_le_bytes(fixed(&mut reader)?));
    let database = Database(reader.byte()?);
    let token = Token(reader.fixed_u64()?);
    let version = reader.varint()?;
    let key_length = reader.varint()?;
    let key = Bytes::copy_from_slice(reader.bytes(key_length)?);
    if kind == REMOVED {
        return expect_end(
            &reader,
            Entry::Removed(Removed {
                owner,
                partition,
                database,
                token,
                key,
                version,
            }),
        );
    }
    let layout = reader.varint()?;
    let taken = Hlc(reader.fixed_u64()?);
    let record_length = reader.varint()?;
    let record = reader.bytes(record_length)?;
    let is_delta = kind != KEPT;
    check(record, is_delta)?;
    let hint = Hint {
        owner,
        partition,
        database,
        token,
        key,
        record: Bytes::copy_from_slice(record),
        is_delta,
        layout,
        taken,
    };
    let entry = if kind == ADDED {
        Entry::Added { version, hint }
    } else {
        Entry::Kept { version, hint }
    };
    expect_end(&reader, entry)
}

/// Returns `entry` unless there are trailing bytes.
fn expect_end(reader: &Reader<'_>, entry: Entry) -> Result<Entry, EntryError> {
    if reader.is_empty() {
        Ok(entry)
    } else {
        Err(EntryError::NotCanonical)
    }
}

/// Validates an encoded record or delta, without a full decode where possible.
pub(super) fn check(bytes: &[u8], is_delta: bool) -> Result<(), CodecError> {
    if is_delta {
        return Delta::decode(bytes).map(drop);
    }
    match peek(bytes)? {
        Peek::Simple(_) => Ok(()),
        Peek::General | Peek::Collection(_) | Peek::Packed => decode(bytes).map(drop),
    }
}

fn fixed<const LENGTH: usize>(reader: &mut Reader<'_>) -> Result<[u8; LENGTH], WireError> {
    let bytes = reader.bytes(LENGTH as u64)?;
    bytes.try_into().map_err(|_| WireError::Truncated)
}
