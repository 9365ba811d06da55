//! Patches: the form in which a partial write to a long string is logged and replicated, when the receiver already has
//! the old value. A patch is equivalent to the full record, but setting one bit does not send the entire bitmap.
//!
//! ```text
//! | 3 | changed: actor 4, hlc 8 | made: actor 4, hlc 8 | head length | head | value length | at | bytes ... |
//! | 4 | the same up to the value length | size of the pieces | piece: at, length, bytes ... | at | bytes ... |
//! | 5 | the same up to the value length | size of the moves | move: from, to, length ... | the rest of form 4 |
//! ```
//!
//! *Changed* is the dot of the version that the receiver must have, and *made* is the dot of the new version. The head
//! is the new record up to its value, which comes last in a single-version record. The second form changes several
//! ranges. The third also moves some (`edit.rs`), and needs `Capability::ReleaseTen`. `tests/fixtures/patch_v*.hex`
//! freeze all three.

use super::codec::{CodecError, Plain};
use super::{Edit, Move, Piece};
use crate::datatypes::string::MAX_LENGTH;
use crate::types::{ActorIndex, Hlc};
use crate::version::Dot;
use crate::version::wire::codec::Wire;
use crate::version::wire::{Reader, put_varint};

/// The first byte, which distinguishes a patch from a collection's delta.
const FORMAT: u8 = 3;

/// The first byte of a patch with several pieces.
const SEVERAL: u8 = 4;

/// The first byte of a patch with moves.
const MOVING: u8 = 5;

/// The longest value that a patch may produce. A BITFIELD field must start within the maximum string length, but can
/// end up to eight bytes past it.
const VALUE_BYTES_MAX: usize = MAX_LENGTH + 8;

fn take_piece<'a>(reader: &mut Reader<'a>) -> Result<Piece<'a>, CodecError> {
    let (at, length) = (reader.varint()?, reader.varint()?);
    Ok((at as usize, reader.bytes(length)?))
}

/// A change to some byte ranges of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patch<'a> {
    /// The version that the patch applies to.
    pub changed: Dot,
    /// The version that the patch produces.
    pub made: Dot,
    head: &'a [u8],
    value_len: usize,
    /// The encoded moves.
    moves: &'a [u8],
    /// The encoded pieces before the last.
    earlier: &'a [u8],
    at: usize,
    bytes: &'a [u8],
}

impl<'a> Patch<'a> {
    /// Whether `bytes` hold a patch, rather than a collection's delta.
    pub fn is(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(&(FORMAT | SEVERAL | MOVING)))
    }

    /// Encodes the patch that turns the version `changed` into the hollow record `new`.
    pub fn between(changed: Dot, new: &Plain<'_>, edit: &Edit<'_>) -> Vec<u8> {
        let (mut moves, mut earlier, mut out) = (Vec::new(), Vec::new(), Vec::new());
        edit.moves.iter().for_each(|it| it.put(&mut moves));
        let mut pieces = edit.pieces.iter().copied();
        let (at, bytes) = pieces.next_back().unwrap_or_default();
        for (at, bytes) in pieces {
            put_varint(&mut earlier, at as u64);
            put_varint(&mut earlier, bytes.len() as u64);
            earlier.extend_from_slice(bytes);
        }
        let patch = Patch {
            changed,
            made: new.version.dot,
            head: &new.head(edit.length),
            value_len: edit.length,
            moves: &moves,
            earlier: &earlier,
            at,
            bytes,
        };
        patch.encode(&mut out);
        out
    }

    /// Appends the encoded patch.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(64 + self.head.len() + self.bytes.len());
        let format = match (self.moves, self.earlier) {
            ([], []) => FORMAT,
            ([], _) => SEVERAL,
            _ => MOVING,
        };
        out.push(format);
        for dot in [self.changed, self.made] {
            out.extend_from_slice(&dot.actor.0.to_le_bytes());
            out.extend_from_slice(&dot.hlc.0.to_le_bytes());
        }
        put_varint(out, self.head.len() as u64);
        out.extend_from_slice(self.head);
        put_varint(out, self.value_len as u64);
        if format == MOVING {
            put_varint(out, self.moves.len() as u64);
            out.extend_from_slice(self.moves);
        }
        if format != FORMAT {
            put_varint(out, self.earlier.len() as u64);
            out.extend_from_slice(self.earlier);
        }
        put_varint(out, self.at as u64);
        out.extend_from_slice(self.bytes);
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let format = reader.byte()?;
        if !Self::is(bytes) {
            return Err(CodecError::Unknown);
        }
        let mut dot = || -> Result<Dot, CodecError> {
            let (actor, rest) = (reader.bytes(4)?, reader.fixed_u64()?);
            let actor = actor.try_into().map_err(|_| CodecError::Truncated)?;
            Ok(Dot::new(ActorIndex(u32::from_le_bytes(actor)), Hlc(rest)))
        };
        let (changed, made) = (dot()?, dot()?);
        let length = reader.varint()?;
        let head = reader.bytes(length)?;
        let value_len = reader.varint()?;
        let mut section = |is_there: bool| -> Result<&'a [u8], CodecError> {
            let size = if is_there { reader.varint()? } else { 0 };
            Ok(reader.bytes(size)?)
        };
        let (moves, earlier) = (section(format == MOVING)?, section(format != FORMAT)?);
        let at = reader.varint()?;
        let mut left = Reader::new(moves);
        while !left.is_empty() {
            Move::take(&mut left).map_err(|_| CodecError::Truncated)?;
        }
        let mut pieces = Reader::new(earlier);
        while !pieces.is_empty() {
            let (at, bytes) = take_piece(&mut pieces)?;
            if at.saturating_add(bytes.len()) as u64 > value_len {
                return Err(CodecError::NotCanonical);
            }
        }
        let bytes = reader.rest();
        // An out-of-range length means corruption. Reject it before `apply` allocates that much.
        if value_len > VALUE_BYTES_MAX as u64
            || format == SEVERAL && earlier.is_empty()
            || format == MOVING && moves.is_empty()
            || at > value_len
            || bytes.len() as u64 > value_len - at
        {
            return Err(CodecError::NotCanonical);
        }
        Ok(Self {
            changed,
            made,
            head,
            value_len: value_len as usize,
            moves,
            earlier,
            at: at as usize,
            bytes,
        })
    }

    /// The new record with an empty value.
    pub fn hollow(&self) -> Result<Plain<'static>, CodecError> {
        Plain::from_head(self.head, self.value_len)
    }

    /// What the patch does to the value.
    pub fn edit(&self) -> Edit<'a> {
        let (mut moves, mut pieces) = (Reader::new(self.moves), Reader::new(self.earlier));
        let earlier = std::iter::from_fn(|| take_piece(&mut pieces).ok());
        Edit {
            length: self.value_len,
            moves: std::iter::from_fn(|| Move::take(&mut moves).ok()).collect(),
            pieces: earlier.chain([(self.at, self.bytes)]).collect(),
        }
    }

    /// How long the new value is.
    pub fn value_len(&self) -> usize {
        self.value_len
    }

    /// Applies the patch to the old `value`, and returns the new encoded record.
    pub fn apply(&self, value: &[u8]) -> Result<Vec<u8>, CodecError> {
        let edit = self.edit();
        if !edit.fits(value.len()) {
            return Err(CodecError::NotCanonical);
        }
        let mut record = Vec::with_capacity(self.head.len() + self.value_len.max(value.len()));
        record.extend_from_slice(self.head);
        record.extend_from_slice(value);
        edit.apply(&mut record, self.head.len());
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proptest::prelude::*;

    use super::*;
    use crate::datatypes::bitfield;
    use crate::record::codec::{Simple, plain};
    use crate::types::hex;
    use crate::version::{History, Interval};

    fn record(value: &[u8], hlc: u64, others: bool) -> Vec<u8> {
        let dot = Dot::new(ActorIndex(1), Hlc(hlc));
        let mut history = History::up_to(dot);
        if others {
            history.insert(ActorIndex(2), Interval::up_to(Hlc(7)));
        }
        let version = Simple {
            dot,
            stamp: dot.hlc,
            expiry: None,
            value: Some(value),
            counted: None,
        };
        let mut bytes = Vec::new();
        Plain { history, version }.encode(&mut bytes);
        bytes
    }

    /// The encoded patch that gives the record `whole`, whose value has changed only in `part`.
    fn patch_of(whole: &[u8], part: Range<usize>) -> Vec<u8> {
        let new = plain(whole).unwrap().expect("one version");
        let value = new.version.value.expect("a value");
        let changed = Dot::new(ActorIndex(1), Hlc(10));
        let edit = Edit::overwriting(value.len(), [(part.start, &value[part])]);
        Patch::between(changed, &new.hollow(), &edit)
    }

    proptest! {
        #[test]
        fn applying_a_patch_reproduces_its_record(
            old in prop::collection::vec(any::<u8>(), 0..40),
            bytes in prop::collection::vec(any::<u8>(), 0..40),
            at in 0..60usize,
            others in any::<bool>(),
        ) {
            let mut value = old.clone();
            value.resize(value.len().max(at + bytes.len()), 0);
            let part = at..at + bytes.len();
            value[part.clone()].copy_from_slice(&bytes);
            let whole = record(&value, 20, others);
            let encoded = patch_of(&whole, part);
            prop_assert!(Patch::is(&encoded));
            let read = Patch::decode(&encoded).expect("encoded here");
            let mut again = Vec::new();
            read.encode(&mut again);
            prop_assert_eq!(&again, &encoded);
            prop_assert_eq!(read.apply(&old), Ok(whole));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let mut bytes = bytes;
            bytes.insert(0, FORMAT);
            for format in [FORMAT, SEVERAL, MOVING] {
                bytes[0] = format;
                let _ = Patch::decode(&bytes);
            }
        }
    }

    /// Even an empty patch allocates the full value, so the length is limited. The limit must allow a field at the very
    /// end of the longest string, or log replay would reject an acknowledged write.
    #[test]
    fn no_patch_makes_a_string_that_is_too_long() {
        let whole = record(b"", 20, false);
        let empty = patch_of(&whole, 0..0);
        let mut patch = Patch::decode(&empty).expect("encoded here");
        let last_field = [&b"SET"[..], b"i64", b"4294967295", b"1"];
        let last_field = bitfield::parse(last_field, false, MAX_LENGTH).expect("an offset in it");
        let longest = last_field[0].bytes().end;
        for (value_len, is_possible) in [(longest, true), (longest + 1, false)] {
            patch.value_len = value_len;
            let mut encoded = Vec::new();
            patch.encode(&mut encoded);
            assert_eq!(Patch::decode(&encoded).is_ok(), is_possible);
        }
    }

    #[test]
    fn version_3_still_opens() {
        let whole = record(b"aXYcdf", 20, true);
        let new = plain(&whole).unwrap().unwrap().hollow();
        let (from, to, length) = (2, 3, 2);
        let edit = Edit {
            moves: vec![Move { from, to, length }],
            ..Edit::overwriting(6, [(1, &b"XY"[..]), (5, &b"f"[..])])
        };
        let encoded = Patch::between(Dot::new(ActorIndex(1), Hlc(10)), &new, &edit);
        assert_eq!(
            hex(&encoded),
            include_str!("../../tests/fixtures/patch_v3.hex").trim()
        );
        let patch = Patch::decode(&encoded).unwrap();
        assert_eq!((patch.edit(), patch.apply(b"abcdefgh")), (edit, Ok(whole)));
        assert_eq!(patch.apply(b"abc"), Err(CodecError::NotCanonical));
    }

    #[test]
    fn version_2_still_opens() {
        let whole = record(b"aXcdef\0YZ", 20, true);
        let new = plain(&whole).unwrap().unwrap().hollow();
        let edit = Edit::overwriting(6, [(1, &b"X"[..]), (7, &b"YZ"[..])]);
        let encoded = Patch::between(Dot::new(ActorIndex(1), Hlc(10)), &new, &edit);
        assert_eq!(
            hex(&encoded),
            include_str!("../../tests/fixtures/patch_v2.hex").trim()
        );
        let patch = Patch::decode(&encoded).unwrap();
        assert_eq!(
            (patch.hollow(), patch.apply(b"abcdef")),
            (Ok(new), Ok(whole))
        );
    }

    #[test]
    fn version_1_still_opens() {
        let whole = record(b"abXdef", 20, true);
        let encoded = patch_of(&whole, 2..3);
        let digits = include_str!("../../tests/fixtures/patch_v1.hex");
        assert_eq!(hex(&encoded), digits.trim());
    }
}
