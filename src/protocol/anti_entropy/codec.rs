//! Wire format of anti-entropy.
//!
//! This is format version 1, frozen by `tests/fixtures/antientropy_v1.hex`. The decoders never
//! panic, whatever a peer sends.
//!
//! ```text
//!   rows     1, count, rows
//!   row      level (1), partition; then: count | nothing | database (1) | database (1), group (1)
//!   hashes   1, count, hashes of 8 bytes
//! ```

use thiserror::Error;

use super::row::{HASHES_MAX, Row};
use super::tree::FAN;
use crate::types::{Database, PartitionId};
use crate::version::wire::{Reader, WireError, put_varint};

const VERSION: u8 = 1;

/// An error in decoding rows or hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BadHashes {
    /// Written by a version that this build does not know.
    #[error("Merkle hash message of unknown version {0}")]
    Version(u8),
    /// The input is truncated, has trailing bytes, or requests too many hashes.
    #[error("malformed Merkle hash message")]
    Malformed,
}

impl From<WireError> for BadHashes {
    fn from(_: WireError) -> Self {
        Self::Malformed
    }
}

fn begin(bytes: &[u8]) -> Result<Reader<'_>, BadHashes> {
    let mut reader = Reader::new(bytes);
    match reader.byte()? {
        VERSION => Ok(reader),
        version => Err(BadHashes::Version(version)),
    }
}

fn expect_end<T>(reader: &Reader<'_>, value: T) -> Result<T, BadHashes> {
    if reader.is_empty() {
        Ok(value)
    } else {
        Err(BadHashes::Malformed)
    }
}

/// Appends rows.
pub fn encode_rows(rows: &[Row], out: &mut Vec<u8>) {
    out.push(VERSION);
    put_varint(out, rows.len() as u64);
    for row in rows {
        let (level, partition) = match row {
            Row::Partitions(first, _) => (0, first),
            Row::Databases(partition) => (1, partition),
            Row::Groups(partition, _) => (2, partition),
            Row::Leaves(partition, ..) => (3, partition),
        };
        out.push(level);
        put_varint(out, u64::from(partition.0));
        match row {
            Row::Partitions(_, count) => put_varint(out, u64::from(*count)),
            Row::Databases(_) => {}
            Row::Groups(_, database) => out.push(database.0),
            Row::Leaves(_, database, group) => out.extend_from_slice(&[database.0, *group]),
        }
    }
}

/// Reads rows that ask for no more than [`HASHES_MAX`] hashes.
pub fn decode_rows(bytes: &[u8]) -> Result<Vec<Row>, BadHashes> {
    let mut reader = begin(bytes)?;
    let short = |number: u64| u16::try_from(number).map_err(|_| BadHashes::Malformed);
    let (mut rows, mut hashes) = (Vec::new(), 0);
    for _ in 0..reader.varint()? {
        let level = reader.byte()?;
        let partition = PartitionId(short(reader.varint()?)?);
        let row = match level {
            0 => Row::Partitions(partition, short(reader.varint()?)?),
            1 => Row::Databases(partition),
            2 => Row::Groups(partition, Database(reader.byte()?)),
            3 => {
                let (database, group) = (Database(reader.byte()?), reader.byte()?);
                if usize::from(group) >= FAN {
                    return Err(BadHashes::Malformed);
                }
                Row::Leaves(partition, database, group)
            }
            _ => return Err(BadHashes::Malformed),
        };
        hashes += row.width();
        if hashes > HASHES_MAX {
            return Err(BadHashes::Malformed);
        }
        rows.push(row);
    }
    expect_end(&reader, rows)
}

/// Appends hashes.
pub fn encode_hashes(hashes: &[u64], out: &mut Vec<u8>) {
    out.push(VERSION);
    put_varint(out, hashes.len() as u64);
    for hash in hashes {
        out.extend_from_slice(&hash.to_le_bytes());
    }
}

/// Reads hashes.
pub fn decode_hashes(bytes: &[u8]) -> Result<Vec<u64>, BadHashes> {
    let mut reader = begin(bytes)?;
    let mut hashes = Vec::new();
    for _ in 0..reader.varint()? {
        hashes.push(reader.fixed_u64()?);
    }
    expect_end(&reader, hashes)
}
