//! The incremental request parser, for arrays of bulk strings and inline commands.
//!
//! Its input is untrusted, so it guarantees three things:
//!
//! - Linear work. It keeps its position, so it scans each byte once however the stream is fragmented.
//! - Bounded memory. Lengths are checked against [`Limits`] first, and allocations are bounded by the bytes received.
//! - Strict syntax. It checks terminators and accepts only canonical lengths. Error messages are Redis's, because
//!   clients and tests match them.

use memchr::{memchr, memchr2};

use super::argv::{Argv, Ranges};
use super::inline::{self, SplitError};
use super::limits::{Limits, MAX_REQUEST_BYTES, ProtocolError};
use super::number::parse_i64;

/// The result of a parse attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The request is complete. The caller drops `consumed` bytes from the buffer after using it.
    Complete {
        /// Length of the request in bytes.
        consumed: usize,
    },
    /// Call again with the same bytes and more.
    Incomplete {
        /// The minimum number of bytes still needed. It is the client's claim, within the limits, so allocate only as
        /// the bytes arrive.
        missing: usize,
    },
}

/// Reusable storage for one request's arguments.
#[derive(Debug, Default)]
pub struct Request {
    ranges: Ranges,
    /// The decoded arguments of an inline request. `ranges` then points into this buffer.
    words: Vec<u8>,
    inline: bool,
}

impl Request {
    /// No arguments.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the arguments. `buffer` must be the one that was parsed.
    pub fn argv<'a>(&'a self, buffer: &'a [u8]) -> Argv<'a> {
        let bytes = if self.inline { &self.words } else { buffer };
        Argv::new(bytes, &self.ranges, self.inline)
    }

    /// Resets for the next request. Frees the capacity of an unusually large one, which thousands of idle connections
    /// would otherwise hold.
    fn clear(&mut self) {
        const KEPT: usize = 512;
        self.ranges.clear();
        if self.ranges.capacity() > KEPT {
            self.ranges = Ranges::new();
        }
        if self.inline {
            self.inline = false;
            self.words.clear();
            self.words.shrink_to(KEPT);
        }
    }
}

/// Parses requests from a growing buffer. `buffer` must begin at the current request, and `request` must stay the same
/// until that is complete. Do not reuse the reader after an error.
#[derive(Debug, Default)]
pub struct RequestReader {
    /// Bytes of the request understood so far. `position + scanned` never exceeds the length of the buffer.
    position: usize,
    /// Bytes from `position` on that are known not to end the line.
    scanned: usize,
    /// Arguments still to come. Zero: the request has not begun.
    remaining: usize,
    /// Length of the argument that begins at `position`, when its head has been read.
    bulk: Option<usize>,
}

/// The result of parsing a length line.
enum Line {
    Length {
        value: i64,
        next: usize,
    },
    Malformed,
    /// The line has exceeded its limit without an end.
    Endless,
    /// The line is incomplete.
    Open,
}

impl RequestReader {
    /// A reader at the start of a connection.
    pub fn new() -> Self {
        Self::default()
    }

    /// Continues parsing. An empty line, `*0` and a negative count are complete requests without arguments.
    pub fn next(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        request: &mut Request,
    ) -> Result<Progress, ProtocolError> {
        if self.remaining == 0 {
            request.clear();
            match buffer.first() {
                None => return Ok(Progress::Incomplete { missing: 1 }),
                Some(b'*') => {}
                Some(_) => return self.parse_inline(buffer, limits, request),
            }
            match self.parse_line(buffer, limits) {
                Line::Open => return Ok(Progress::Incomplete { missing: 1 }),
                Line::Endless => return Err(ProtocolError::TooBigMultibulkCount),
                Line::Malformed => return Err(ProtocolError::InvalidMultibulkLength),
                Line::Length { value, next } => {
                    self.remaining = limits.multibulk_length(value)?;
                    if self.remaining == 0 {
                        return Ok(self.complete(next));
                    }
                    self.position = next;
                    self.scanned = 0;
                }
            }
        }
        self.parse_arguments(buffer, limits, request)
    }

    fn parse_arguments(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        request: &mut Request,
    ) -> Result<Progress, ProtocolError> {
        while self.remaining > 0 {
            if self.bulk.is_none() && self.parse_short_arguments(buffer, limits, request) {
                break;
            }
            let length = match self.bulk.take() {
                Some(length) => length,
                None => match self.parse_bulk_head(buffer, limits)? {
                    Some(length) => length,
                    None => return Ok(Progress::Incomplete { missing: 1 }),
                },
            };
            let start = self.position;
            let end = start.saturating_add(length);
            if end > MAX_REQUEST_BYTES - 2 {
                return Err(ProtocolError::TooBigRequest);
            }
            match buffer.get(end..) {
                Some([b'\r', b'\n', ..]) => {}
                None | Some([] | [_]) => {
                    self.bulk = Some(length);
                    let missing = end + 2 - buffer.len();
                    return Ok(Progress::Incomplete { missing });
                }
                Some(_) => return Err(ProtocolError::UnterminatedBulk),
            }
            request.ranges.push((start as u32, end as u32));
            self.position = end + 2;
            self.remaining -= 1;
        }
        Ok(self.complete(self.position))
    }

    /// The fast path for complete arguments under 100 bytes, which nearly all are. Returns true if no argument remains.
    ///
    /// It reports no error: it stops before anything unusual, and leaves that to the general path. A fragmented
    /// argument takes the general path too, so `fragmentation_never_changes_the_outcome` in `request/tests/laws.rs`
    /// compares the two.
    #[inline]
    fn parse_short_arguments(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        request: &mut Request,
    ) -> bool {
        let buffer = buffer.get(..MAX_REQUEST_BYTES).unwrap_or(buffer);
        let (mut position, mut remaining) = (self.position, self.remaining);
        while remaining > 0
            && let Some(&[b'$', first, second, third, fourth]) = buffer.get(position..position + 5)
        {
            let digit = |byte: u8| usize::from(byte.wrapping_sub(b'0'));
            let (high, low) = (digit(first), digit(second));
            let (length, start) = if [second, third] == *b"\r\n" && high <= 9 {
                (high, position + 4)
            } else if [third, fourth] == *b"\r\n" && (1..=9).contains(&high) && low <= 9 {
                (high * 10 + low, position + 5)
            } else {
                break;
            };
            let end = start + length;
            if limits.bulk_length(length as i64).is_err()
                || !matches!(buffer.get(end..end + 2), Some(b"\r\n"))
            {
                break;
            }
            request.ranges.push((start as u32, end as u32));
            (position, remaining) = (end + 2, remaining - 1);
            self.scanned = 0;
        }
        (self.position, self.remaining) = (position, remaining);
        remaining == 0
    }

    /// Consumes a `$length` line. Returns `None` if it is incomplete.
    #[inline]
    fn parse_bulk_head(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
    ) -> Result<Option<usize>, ProtocolError> {
        match buffer.get(self.position) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(&other) => return Err(ProtocolError::ExpectedBulk(other)),
        }
        match self.parse_line(buffer, limits) {
            Line::Open => Ok(None),
            Line::Endless => Err(ProtocolError::TooBigBulkCount),
            Line::Malformed => Err(ProtocolError::InvalidBulkLength),
            Line::Length { value, next } => {
                let length = limits.bulk_length(value)?;
                self.position = next;
                self.scanned = 0;
                Ok(Some(length))
            }
        }
    }

    /// Parses the number between the type byte and the next CR LF.
    #[inline]
    fn parse_line(&mut self, buffer: &[u8], limits: &Limits) -> Line {
        let (_, digits) = buffer.split_at(self.position + 1);
        if let Some((value, length)) = short_line(digits) {
            let next = self.position + 1 + length;
            return Line::Length { value, next };
        }
        self.parse_any_line(buffer, limits)
    }

    /// The slow path of `parse_line`, for incomplete, overlong, signed, large or invalid numbers.
    #[cold]
    fn parse_any_line(&mut self, buffer: &[u8], limits: &Limits) -> Line {
        let (_, line) = buffer.split_at(self.position);
        let (_, unseen) = line.split_at(self.scanned);
        let Some(found) = memchr(b'\r', unseen) else {
            self.scanned = line.len();
            return if line.len() > limits.inline {
                Line::Endless
            } else {
                Line::Open
            };
        };
        let end = self.scanned + found;
        if end > limits.inline {
            return Line::Endless;
        }
        match line.get(end + 1) {
            None => {
                self.scanned = end;
                Line::Open
            }
            Some(b'\n') => match line.get(1..end).and_then(parse_i64) {
                Some(value) => Line::Length {
                    value,
                    next: self.position + end + 2,
                },
                None => Line::Malformed,
            },
            Some(_) => Line::Malformed,
        }
    }

    fn parse_inline(
        &mut self,
        buffer: &[u8],
        limits: &Limits,
        request: &mut Request,
    ) -> Result<Progress, ProtocolError> {
        let (_, unseen) = buffer.split_at(self.scanned);
        let Some(found) = memchr2(b'\n', 0, unseen) else {
            self.scanned = buffer.len();
            return if buffer.len() > limits.inline {
                Err(ProtocolError::TooBigInline)
            } else {
                Ok(Progress::Incomplete { missing: 1 })
            };
        };
        let end = self.scanned + found;
        if end > limits.inline {
            return Err(ProtocolError::TooBigInline);
        }
        if buffer.get(end) == Some(&0) {
            return Err(ProtocolError::ZeroInInline);
        }
        let (line, _) = buffer.split_at(end);
        request.inline = true;
        match inline::split(line, limits.args, &mut request.words, &mut request.ranges) {
            Ok(()) => Ok(self.complete(end + 1)),
            Err(SplitError::UnbalancedQuotes) => Err(ProtocolError::UnbalancedQuotes),
            Err(SplitError::TooManyWords) => Err(limits.too_many()),
        }
    }

    fn complete(&mut self, consumed: usize) -> Progress {
        *self = Self::default();
        Progress::Complete { consumed }
    }
}

/// The fast path for a complete line of up to four digits. Returns the number, and the line's length including CR LF.
#[inline]
fn short_line(line: &[u8]) -> Option<(i64, usize)> {
    let digit = |byte: &u8| i64::from(byte - b'0');
    match line {
        [a @ b'0'..=b'9', b'\r', b'\n', ..] => Some((digit(a), 3)),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => Some((digit(a) * 10 + digit(b), 4)),
        _ => longer_line(line),
    }
}

/// The part of `short_line` for three or four digits.
#[inline(never)]
fn longer_line(line: &[u8]) -> Option<(i64, usize)> {
    let digits = match line {
        [b'1'..=b'9', _, _, b'\r', b'\n', ..] => line.get(..3)?,
        [b'1'..=b'9', _, _, _, b'\r', b'\n', ..] => line.get(..4)?,
        _ => return None,
    };
    let value = digits.iter().try_fold(0, |value, byte| {
        let digit = byte.wrapping_sub(b'0');
        (digit <= 9).then(|| value * 10 + i64::from(digit))
    })?;
    Some((value, digits.len() + 2))
}

#[cfg(test)]
mod tests;
