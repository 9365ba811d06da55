//! Decodes replies as their bytes arrive.
//!
//! The `redis-protocol` crate decodes each string, error, number and null. It never sees an array or a map: it would
//! recurse without a limit, lose the order of a map, and start again whenever more bytes arrive.

use bytes::{Buf as _, BytesMut};
use redis_protocol::resp3::decode::complete::decode_range;
use redis_protocol::resp3::types::RangeFrame;

use super::{Value, split_line};

/// The deepest nesting that is accepted. Code that walks or drops a [`Value`] recurses.
const DEPTH_MAX: usize = 32;

/// The longest unfinished line. Each call searches it for its end again.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Why bytes do not begin with a reply.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("the reply is incomplete")]
    Incomplete,
    #[error("the server does not speak RESP")]
    Malformed,
    #[error("the reply is nested deeper than {DEPTH_MAX} levels")]
    TooDeep,
}

/// An array, set, push or map whose elements are being read.
struct Aggregate {
    items: Vec<Value>,
    length: usize,
    is_map: bool,
}

/// Holds the part of a reply that has been decoded.
pub struct ReplyDecoder {
    /// The innermost is last.
    open: Vec<Aggregate>,
    depth_max: usize,
}

impl Default for ReplyDecoder {
    fn default() -> Self {
        Self::with_depth(DEPTH_MAX)
    }
}

impl ReplyDecoder {
    pub fn with_depth(depth_max: usize) -> Self {
        Self {
            open: Vec::new(),
            depth_max,
        }
    }

    /// Like [`Self::take`], for a connection's buffer. `None`: more bytes are needed.
    pub fn drain(&mut self, buffer: &mut BytesMut) -> Result<Option<Value>, ParseError> {
        let mut rest = &**buffer;
        let taken = self.take(&mut rest);
        let length = buffer.len() - rest.len();
        buffer.advance(length);
        match taken {
            Err(ParseError::Incomplete) => Ok(None),
            taken => taken.map(Some),
        }
    }

    /// Takes one reply off the front of `bytes`. Of an incomplete reply it takes the complete elements, and the next
    /// call continues after them.
    pub fn take(&mut self, bytes: &mut &[u8]) -> Result<Value, ParseError> {
        loop {
            let value = match self.open.pop_if(|it| it.items.len() == it.length) {
                Some(full) if full.is_map => Some(Value::paired(full.items)),
                Some(full) => Some(Value::Array(full.items)),
                None => self.element(bytes)?,
            };
            match (value, self.open.last_mut()) {
                (Some(value), Some(parent)) => parent.items.push(value),
                (Some(value), None) => return Ok(value),
                (None, _) => {}
            }
        }
    }

    /// Takes a scalar, or opens an aggregate and returns `None`.
    fn element(&mut self, bytes: &mut &[u8]) -> Result<Option<Value>, ParseError> {
        use ParseError::{Incomplete, Malformed, TooDeep};
        let unfinished = if bytes.len() > LINE_BYTES_MAX {
            Malformed
        } else {
            Incomplete
        };
        let (line, rest) = split_line(bytes).ok_or(unfinished)?;
        let value = match line {
            // The nulls of RESP2.
            b"$-1" | b"*-1" => Some(Value::Null),
            [kind @ (b'*' | b'~' | b'>' | b'%'), digits @ ..] => {
                let count: u32 = String::from_utf8_lossy(digits).parse().or(Err(Malformed))?;
                if self.open.len() >= self.depth_max {
                    return Err(TooDeep);
                }
                let is_map = *kind == b'%';
                let length = (count as usize).saturating_mul(1 + usize::from(is_map));
                self.open.push(Aggregate {
                    items: Vec::new(),
                    length,
                    is_map,
                });
                None
            }
            // Attributes nest too, and no request of ours gets any.
            [] | [b'|', ..] => return Err(Malformed),
            [_, text @ ..] => {
                let (frame, length) = decode_range(bytes).or(Err(Malformed))?.ok_or(Incomplete)?;
                let wire = bytes.split_off(..length).ok_or(Malformed)?;
                return scalar(&frame, wire, text).map(Some).ok_or(Malformed);
            }
        };
        *bytes = rest;
        Ok(value)
    }
}

/// Copies a frame out of `wire`. `line` is its first line, without the type.
fn scalar(frame: &RangeFrame, wire: &[u8], line: &[u8]) -> Option<Value> {
    use RangeFrame as Frame;
    let bytes = |(start, end): (usize, usize)| wire.get(start..end);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Some(match *frame {
        Frame::SimpleString { data, .. } => Value::Simple(text(bytes(data)?)),
        Frame::SimpleError { data, .. } | Frame::BlobError { data, .. } => {
            Value::Error(text(bytes(data)?))
        }
        Frame::BlobString { data, .. } | Frame::VerbatimString { data, .. } => {
            Value::Bulk(bytes(data)?.to_vec())
        }
        Frame::Number { data, .. } => Value::Integer(data),
        Frame::Double { .. } | Frame::Boolean { .. } | Frame::BigNumber { .. } => {
            Value::Other(text(line))
        }
        Frame::Null => Value::Null,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decoding a large reply from its start after each read would take quadratic time.
    #[test]
    fn only_an_unfinished_element_stays_in_the_buffer() {
        let wire = format!("*900\r\n{}", "%1\r\n$1\r\na\r\n,1.50\r\n".repeat(900));
        let (mut decoder, mut buffer, mut replies) =
            (ReplyDecoder::default(), BytesMut::new(), vec![]);
        for byte in wire.repeat(2).bytes() {
            buffer.extend([byte]);
            replies.extend(decoder.drain(&mut buffer).unwrap());
            assert!(buffer.len() < 7);
        }
        let map = Value::paired(vec![Value::Bulk("a".into()), Value::Other("1.50".into())]);
        assert_eq!(replies, vec![Value::Array(vec![map; 900]); 2]);
    }

    #[test]
    fn endless_nesting_and_endless_lines_are_refused() {
        for part in ["*1\r\n", "~1\r\n", ">1\r\n", "%1\r\n", "|1\r\n", "++++"] {
            let mut wire = BytesMut::from(part.repeat(300_000).as_str());
            assert!(ReplyDecoder::default().drain(&mut wire).is_err(), "{part}");
        }
    }
}
