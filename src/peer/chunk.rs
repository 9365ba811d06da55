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

use super::frame::{
    FRAME_BYTES_MAX, FrameError, HEADER_BYTES, Header, SEAL_BYTES, encode, seal, write,
};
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
    split_in_place(header, out, start);
}

/// Replaces the long frame at `start` with its chunks. It first moves the frame back by the size of all their headers,
/// so that no chunk overwrites bytes that are still to be read.
fn split_in_place(header: &Header, out: &mut Vec<u8>, start: usize) {
    const VARINT_BYTES_MAX: usize = 10;
    let header = Header {
        kind: FrameKind::CHUNK,
        ..*header
    };
    let long = start + SEAL_BYTES..out.len();
    let room = long.len().div_ceil(CHUNK_BYTES) * (HEADER_BYTES + VARINT_BYTES_MAX);
    let (first, end) = (long.start + room, long.end + room);
    // Small frames may follow, and must not double the buffer.
    out.reserve_exact(room + FRAME_BYTES_MAX);
    out.resize(end, 0);
    out.copy_within(long, first);
    let (mut written, mut chunk) = (start, Vec::new());
    for from in (first..end).step_by(CHUNK_BYTES) {
        let to = end.min(from + CHUNK_BYTES);
        let body = |chunk: &mut Vec<u8>| {
            put_varint(chunk, (end - to) as u64);
            chunk.extend_from_slice(out.get(from..to).unwrap_or_default());
        };
        chunk.clear();
        encode(&header, body, &mut chunk).expect("a chunk is far shorter than the longest frame");
        let free = out
            .get_mut(written..to)
            .and_then(|free| free.get_mut(..chunk.len()));
        free.expect("there is room for every header")
            .copy_from_slice(&chunk);
        written += chunk.len();
    }
    out.truncate(written);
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
