//! Splits oversized frames into chunks, and reassembles them. No I/O.
//!
//! ```text
//!  long frame   | length | CRC | kind | flags | cluster id | layout | hlc | extensions? | body ... |
//!                              `--- cut into pieces from here on ---------------------------------´
//!  chunk        a frame of its own, whose body is:  bytes still to come (varint) | piece
//! ```
//!
//! The chunks of a frame are consecutive, with no other frame between them. The first gives the total length, so an
//! excessive frame is rejected before it is buffered. Memory grows with the bytes received, not with the claimed
//! length.

use super::frame::{FRAME_BYTES_MAX, FrameError, Header, SEAL_BYTES, encode, seal, write};
use super::kind::FrameKind;
use crate::version::wire::{Reader, put_varint};

/// The payload of one chunk. It is small enough to stay in the CPU cache between the checksum and the copy.
pub const CHUNK_BYTES: usize = 64 << 10;

/// The limit for a reassembled frame. It is twice the longest request, which leaves ample room for metadata.
pub const LONG_BYTES_MAX: usize = 2 << 30;

/// Appends a frame of any length, splitting it into chunks if needed.
pub fn encode_long(
    header: &Header,
    extensions: &[(u64, &[u8])],
    body: impl FnOnce(&mut Vec<u8>),
    out: &mut Vec<u8>,
) {
    let start = out.len();
    write(header, extensions, body, out);
    if out.len() - start <= FRAME_BYTES_MAX {
        return seal(out, start).expect("the length was checked above");
    }
    let long = out.split_off(start);
    let header = Header {
        kind: FrameKind::CHUNK,
        ..*header
    };
    let pieces = long.get(SEAL_BYTES..).unwrap_or_default();
    let mut left = pieces.len();
    out.reserve(left + left / 1_000 + FRAME_BYTES_MAX);
    for piece in pieces.chunks(CHUNK_BYTES) {
        left -= piece.len();
        let body = |out: &mut Vec<u8>| {
            put_varint(out, left as u64);
            out.extend_from_slice(piece);
        };
        encode(&header, body, out).expect("a chunk is far shorter than the longest frame");
    }
}

/// A frame that is being reassembled.
#[derive(Debug, Default)]
pub(super) struct Reassembly {
    bytes: Vec<u8>,
    left: usize,
}

impl Reassembly {
    /// Are more chunks to come?
    pub(super) fn is_open(&self) -> bool {
        self.left > 0
    }

    /// The bytes received so far, starting at the frame's kind.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Appends the body of the next chunk. Returns true if it was the last.
    pub(super) fn take(&mut self, body: &[u8]) -> Result<bool, FrameError> {
        let mut reader = Reader::new(body);
        let left = usize::try_from(reader.varint()?).unwrap_or(usize::MAX);
        let piece = reader.rest();
        let all = left.saturating_add(piece.len());
        if piece.is_empty() || (self.is_open() && all != self.left) {
            return Err(FrameError::Malformed);
        }
        if all > LONG_BYTES_MAX {
            return Err(FrameError::TooLarge {
                bytes: all,
                limit: LONG_BYTES_MAX,
            });
        }
        self.bytes.extend_from_slice(piece);
        self.left = left;
        Ok(left == 0)
    }

    /// Frees the buffer, and resets for the next frame.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
