//! Redis's serialization of one value, used by DUMP and RESTORE, and of all keys in a file (`file`).
//!
//! ```text
//! | type, 1 byte | the value, as in an RDB file | RDB version, 2 | CRC-64 of all before, 8 |
//! ```
//!
//! Integers of the footer are little-endian. [`string`] and [`collection`] have the values, of which a
//! short collection is packed into one string ([`listpack`], [`intset`], and [`ziplist`] of earlier
//! versions); [`length`] has the variable-length integers, [`lzf`] the compression, [`crc64`] the
//! checksum.
//!
//! A payload of any version is accepted if its type is known. Redis and Valkey number their newer types differently.
//!
//! The checksum guards against accidents, not against malice, so the content is treated like
//! any other client input: a length is checked against the bytes that are there, and against
//! [`crate::datatypes::string::MAX_LENGTH`], before anything is allocated. The decoded
//! value takes a small multiple of the size of the payload, with its strings decompressed.

mod bloom;
pub mod collection;
pub mod crc64;
mod document;
pub mod file;
mod foreign;
mod input;
pub mod intset;
pub mod length;
pub mod listpack;
pub mod lzf;
pub mod stream;
pub mod string;
mod texts;
mod value;
pub mod ziplist;

use std::error::Error;
use std::io::Read;

pub use bloom::{dump_string_or_filter, is_filter};
#[cfg(any(test, feature = "simulation"))]
pub use collection::dump_hash;
pub use collection::{dump_hash_with_deadlines, dump_unpacked};
pub use collection::{dump_list, dump_set, dump_sorted_set};
pub use document::{UNREAD_DOCUMENT, dump_string_or_document};
pub use listpack::Packing;
pub use texts::Texts;
pub use value::{PayloadError, RdbValue};

/// The version written: that of Redis 7.0, which every later server reads.
const VERSION_WRITTEN: u16 = 10;

/// Version and checksum at the end of a payload.
const FOOTER: usize = 10;

/// A decoded value. A collection is never empty, and only a list has duplicates.
#[derive(Debug, Clone, PartialEq)]
pub enum Restored {
    /// A string, also one that Redis would hold as an integer.
    String(Vec<u8>),
    /// A list's elements.
    List(Texts),
    /// A set's members.
    Set(Texts),
    /// A hash's fields and values, alternating.
    Hash(Texts),
    /// A sorted set's members, and the score of each; none is NaN.
    SortedSet(Texts, Vec<f64>),
}

/// Why a payload is refused. The text is the whole error reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The footer is missing, or does not fit what it follows.
    #[error("ERR DUMP payload version or checksum are wrong")]
    Footer,
    /// The footer is right, but the value in front of it cannot be read.
    #[error("ERR Bad data format")]
    Format,
}

/// The payload of a string, byte for byte as Redis 7.0 writes it.
pub fn dump_string(value: &[u8]) -> Vec<u8> {
    let mut payload = Payload::new(string::TYPE);
    payload.bytes.reserve(value.len().min(4096) + FOOTER + 16);
    payload.string(value);
    payload.seal()
}

/// Reads the payload of a string, or of a collection that is no stream and has no field deadlines.
pub fn restore(payload: &[u8]) -> Result<Restored, RestoreError> {
    match RdbValue::of_payload(payload) {
        Ok(RdbValue::Plain(value)) => Ok(value),
        Err(PayloadError::Damaged(error)) => Err(error),
        Ok(_) | Err(PayloadError::Unsupported(_)) => Err(RestoreError::Format),
    }
}

/// Reads a whole RDB file and keeps nothing. Returns its length, or what is wrong with it.
pub fn check_file(source: impl Read) -> Result<u64, Box<dyn Error + Send + Sync>> {
    file::read_file(source, |_| Ok(()))
}

/// Precedes each library in a file, and in a payload of FUNCTION DUMP.
const LIBRARY: u8 = 245;

/// The payload of FUNCTION DUMP.
pub fn dump_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Payload { bytes: Vec::new() };
    for code in codes {
        payload.bytes.push(LIBRARY);
        payload.string(code);
    }
    payload.seal()
}

/// The code of each library in such a payload.
pub fn restore_libraries(payload: &[u8]) -> Result<Vec<Vec<u8>>, RestoreError> {
    let (mut body, _) = split_footer(payload).ok_or(RestoreError::Footer)?;
    let mut codes = Vec::new();
    while !body.is_empty() {
        body = body.strip_prefix(&[LIBRARY]).ok_or(RestoreError::Format)?;
        codes.push(
            string::read(&mut body)
                .ok_or(RestoreError::Format)?
                .into_owned(),
        );
    }
    Ok(codes)
}

/// What the footer covers, and the version, if the checksum is right.
fn split_footer(payload: &[u8]) -> Option<(&[u8], u16)> {
    let (covered, checksum) = payload.split_last_chunk::<8>()?;
    let (body, version) = covered.split_last_chunk::<2>()?;
    let is_right = crc64::checksum(covered) == u64::from_le_bytes(*checksum);
    is_right.then_some((body, u16::from_le_bytes(*version)))
}

/// A payload that is being written.
struct Payload {
    bytes: Vec<u8>,
}

impl Payload {
    fn new(kind: u8) -> Self {
        Self { bytes: vec![kind] }
    }

    fn length(&mut self, length: usize) {
        length::write(&mut self.bytes, length as u64);
    }

    fn string(&mut self, value: &[u8]) {
        string::write(&mut self.bytes, value);
    }

    /// Appends the version and the checksum.
    fn seal(self) -> Vec<u8> {
        self.seal_as(VERSION_WRITTEN)
    }

    fn seal_as(mut self, version: u16) -> Vec<u8> {
        self.bytes.extend_from_slice(&version.to_le_bytes());
        let checksum = crc64::checksum(&self.bytes);
        self.bytes.extend_from_slice(&checksum.to_le_bytes());
        self.bytes
    }
}

#[cfg(test)]
mod tests;
