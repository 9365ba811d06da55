//! The log format of a missed key.
//!
//! This is commit log entry kind 8, version 1. The format is frozen:
//! `tests/fixtures/missed_v1_*.hex` must always decode.
//!
//! ```text
//!   1 | kind | owner u128 | sequence | ...
//!   kind = 1, noted:                partition u16 | database u8 | token u64 | key length, key
//!   kind = 2, forgotten:            nothing more: all keys noted up to the sequence are gone
//!   kind = 3, partitions noted:     count, first partition, gaps less one
//!   kind = 4, partition forgotten:  partition u16, if noted up to the sequence
//! ```
//!
//! Fixed-width integers are little-endian, and the others are LEB128. Each owner has its own
//! sequence numbers. Removals refer to them, so entries can be replayed in any order.

use std::borrow::Cow;

use thiserror::Error;

use super::Place;
use crate::types::{Database, NodeId, PartitionId, Token};
use crate::version::wire::{Reader, WireError, put_varint};

/// A ring has no more partitions than this.
pub const PARTITIONS_MAX: u16 = 4096;

/// The format version: the first byte of every entry.
const FORMAT: u8 = 1;
const NOTED: u8 = 1;
const FORGOTTEN: u8 = 2;
const PARTITIONS_NOTED: u8 = 3;
const PARTITION_FORGOTTEN: u8 = 4;

/// A commit log entry for a missed list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// The owner lacks the record of this key.
    Noted {
        /// The owner that missed the write.
        owner: NodeId,
        /// The note's sequence number.
        sequence: u64,
        /// The key's location.
        place: Place,
        /// The key.
        key: Cow<'a, [u8]>,
    },
    /// Removes the owner's key notes up to a sequence number.
    Forgotten {
        /// The owner that the notes were for.
        owner: NodeId,
        /// The last sequence number to remove.
        sequence: u64,
    },
    /// These partitions need a sync with the owner.
    PartitionsNoted {
        /// The owner to sync with.
        owner: NodeId,
        /// The note's sequence number.
        sequence: u64,
        /// At most [`PARTITIONS_MAX`] partitions, in ascending order.
        partitions: Vec<PartitionId>,
    },
    /// Removes a partition's notes up to a sequence number, normally after a sync.
    PartitionForgotten {
        /// The owner that the notes were for.
        owner: NodeId,
        /// The last sequence number to remove.
        sequence: u64,
        /// The partition.
        partition: PartitionId,
    },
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
    /// The entry is unsorted, out of range or not canonical, or has trailing bytes.
    #[error("the entry has a non-canonical encoding")]
    NotCanonical,
}

impl Entry<'_> {
    /// Returns the entry with an owned key.
    pub fn into_owned(self) -> Entry<'static> {
        match self {
            Self::Noted {
                owner,
                sequence,
                place,
                key,
            } => Entry::Noted {
                owner,
                sequence,
                place,
                key: Cow::Owned(key.into_owned()),
            },
            Self::Forgotten { owner, sequence } => Entry::Forgotten { owner, sequence },
            Self::PartitionsNoted {
                owner,
                sequence,
                partitions,
            } => Entry::PartitionsNoted {
                owner,
                sequence,
                partitions,
            },
            Self::PartitionForgotten {
                owner,
                sequence,
                partition,
            } => Entry::PartitionForgotten {
                owner,
                sequence,
                partition,
            },
        }
    }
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
pub fn encode_entry(entry: &Entry<'_>, out: &mut Vec<u8>) {
    let (kind, owner, sequence) = match entry {
        Entry::Noted {
            owner, sequence, ..
        } => (NOTED, owner, sequence),
        Entry::Forgotten { owner, sequence } => (FORGOTTEN, owner, sequence),
        Entry::PartitionsNoted {
            owner, sequence, ..
        } => (PARTITIONS_NOTED, owner, sequence),
        Entry::PartitionForgotten {
            owner, sequence, ..
        } => (PARTITION_FORGOTTEN, owner, sequence),
    };
    out.extend_from_slice(&[FORMAT, kind]);
    out.extend_from_slice(&owner.0.to_le_bytes());
    put_varint(out, *sequence);
    match entry {
        Entry::Noted {
            place: (partition, database, token),
            key,
            ..
        } => {
            out.extend_from_slice(&partition.0.to_le_bytes());
            out.push(database.0);
            out.extend_from_slice(&token.0.to_le_bytes());
            put_varint(out, key.len() as u64);
            out.extend_from_slice(key);
        }
        Entry::Forgotten { .. } => {}
        Entry::PartitionsNoted { partitions, .. } => {
            put_varint(out, partitions.len() as u64);
            let mut least = 0;
            for partition in partitions {
                put_varint(out, u64::from(partition.0.saturating_sub(least)));
                least = partition.0.saturating_add(1);
            }
        }
        Entry::PartitionForgotten { partition, .. } => {
            out.extend_from_slice(&partition.0.to_le_bytes());
        }
    }
}

/// Decodes an entry. Its key borrows from `bytes`.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry<'_>, EntryError> {
    let mut reader = Reader::new(bytes);
    let format = reader.byte()?;
    if format != FORMAT {
        return Err(EntryError::UnknownFormat(format));
    }
    let kind = reader.byte()?;
    if !(NOTED..=PARTITION_FORGOTTEN).contains(&kind) {
        return Err(EntryError::UnknownSort(kind));
    }
    let owner = NodeId(u128::from_le_bytes(fixed(&mut reader)?));
    let sequence = reader.varint()?;
    let entry = match kind {
        NOTED => {
            let partition = partition(&mut reader)?;
            let place = (
                partition,
                Database(reader.byte()?),
                Token(reader.fixed_u64()?),
            );
            let key_length = reader.varint()?;
            Entry::Noted {
                owner,
                sequence,
                place,
                key: Cow::Borrowed(reader.bytes(key_length)?),
            }
        }
        FORGOTTEN => Entry::Forgotten { owner, sequence },
        PARTITIONS_NOTED => Entry::PartitionsNoted {
            owner,
            sequence,
            partitions: partitions(&mut reader)?,
        },
        _ => Entry::PartitionForgotten {
            owner,
            sequence,
            partition: partition(&mut reader)?,
        },
    };
    if reader.is_empty() {
        Ok(entry)
    } else {
        Err(EntryError::NotCanonical)
    }
}

fn partition(reader: &mut Reader<'_>) -> Result<PartitionId, EntryError> {
    let number = u16::from_le_bytes(fixed(reader)?);
    if number < PARTITIONS_MAX {
        Ok(PartitionId(number))
    } else {
        Err(EntryError::NotCanonical)
    }
}

fn partitions(reader: &mut Reader<'_>) -> Result<Vec<PartitionId>, EntryError> {
    let count = reader.varint()?;
    if count > u64::from(PARTITIONS_MAX) {
        return Err(EntryError::NotCanonical);
    }
    let mut found = Vec::new();
    let mut least = 0;
    for _ in 0..count {
        let number = reader.varint()?.checked_add(least);
        let number = number.filter(|number| *number < u64::from(PARTITIONS_MAX));
        let number = number.ok_or(EntryError::NotCanonical)?;
        found.push(PartitionId(number as u16));
        least = number + 1;
    }
    Ok(found)
}

fn fixed<const LENGTH: usize>(reader: &mut Reader<'_>) -> Result<[u8; LENGTH], WireError> {
    let bytes = reader.bytes(LENGTH as u64)?;
    bytes.try_into().map_err(|_| WireError::Truncated)
}
