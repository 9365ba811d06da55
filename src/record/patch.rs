//! Patches: the form in which a partial write to a long string is logged and replicated, when the receiver already has
//! the old value. A patch is equivalent to the full record, but setting one bit does not send the entire bitmap.
//!
//! ```text
//! | 3 | changed: actor 4, hlc 8 | made: actor 4, hlc 8 | head length | head | value length | at | bytes ... |
//! ```
//!
//! *Changed* is the dot of the version that the receiver must have, and *made* is the dot of the new version. The head
//! is the new record up to its value, which comes last in a single-version record. `tests/fixtures/patch_v1.hex`
//! freezes the format.

use std::ops::Range;

use super::codec::{CodecError, Peek, Simple, peek, plain};
use crate::datatypes::string::MAX_LENGTH;
use crate::types::{ActorIndex, Hlc};
use crate::version::Dot;
use crate::version::wire::{Reader, put_varint};

/// The first byte, which distinguishes a patch from a collection's delta.
const FORMAT: u8 = 3;

/// The longest value that a patch may produce. A BITFIELD field must start within the maximum string length, but can
/// end up to eight bytes past it.
const VALUE_BYTES_MAX: usize = MAX_LENGTH + 8;

/// A change to one byte range of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patch<'a> {
    /// The version that the patch applies to.
    pub changed: Dot,
    /// The version that the patch produces.
    pub made: Dot,
    head: &'a [u8],
    value_len: usize,
    at: usize,
    bytes: &'a [u8],
}

impl<'a> Patch<'a> {
    /// Whether `bytes` hold a patch, rather than a collection's delta.
    pub fn is(bytes: &[u8]) -> bool {
        bytes.first() == Some(&FORMAT)
    }

    /// Builds the patch for an encoded record whose value differs from version `changed` only in `part` and in length.
    /// Returns `None` if the record has several versions or counter state.
    pub fn of(record: &'a [u8], changed: Dot, part: &Range<usize>) -> Option<Self> {
        let version = plain(record).ok()??.version;
        let value = version.value?;
        Some(Self {
            changed,
            made: version.dot,
            head: record.get(..record.len() - value.len())?,
            value_len: value.len(),
            at: part.start,
            bytes: value.get(part.clone())?,
        })
    }

    /// Appends the encoded patch.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(64 + self.head.len() + self.bytes.len());
        out.push(FORMAT);
        for dot in [self.changed, self.made] {
            out.extend_from_slice(&dot.actor.0.to_le_bytes());
            out.extend_from_slice(&dot.hlc.0.to_le_bytes());
        }
        put_varint(out, self.head.len() as u64);
        out.extend_from_slice(self.head);
        put_varint(out, self.value_len as u64);
        put_varint(out, self.at as u64);
        out.extend_from_slice(self.bytes);
    }

    /// Decodes the output of [`Self::encode`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        if reader.byte()? != FORMAT {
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
        let (value_len, at) = (reader.varint()?, reader.varint()?);
        let bytes = reader.rest();
        // An out-of-range length means corruption. Reject it before `apply` allocates that much.
        if value_len > VALUE_BYTES_MAX as u64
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
            at: at as usize,
            bytes,
        })
    }

    /// The new record without its value, if it is a simple record.
    pub fn simple(&self) -> Option<Simple<'a>> {
        match peek(self.head) {
            Ok(Peek::Simple(simple)) if simple.counted.is_none() => Some(simple),
            _ => None,
        }
    }

    /// How long the new value is.
    pub fn value_len(&self) -> usize {
        self.value_len
    }

    /// The bytes that the patch writes.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Which part of the value it changes.
    pub fn part(&self) -> Range<usize> {
        self.at..self.at + self.bytes.len()
    }

    /// Applies the patch to the old `value`, and returns the new encoded record.
    pub fn apply(&self, value: &[u8]) -> Vec<u8> {
        let mut record = Vec::with_capacity(self.head.len() + self.value_len);
        record.extend_from_slice(self.head);
        let kept = value.len().min(self.value_len);
        record.extend_from_slice(value.get(..kept).unwrap_or_default());
        record.resize(self.head.len() + self.value_len, 0);
        let part = self.head.len() + self.at..self.head.len() + self.at + self.bytes.len();
        if let Some(part) = record.get_mut(part) {
            part.copy_from_slice(self.bytes);
        }
        record
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::datatypes::bitfield;
    use crate::record::Plain;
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
            let changed = Dot::new(ActorIndex(1), Hlc(10));
            let patch = Patch::of(&whole, changed, &part).expect("one version");
            let mut encoded = Vec::new();
            patch.encode(&mut encoded);
            prop_assert!(Patch::is(&encoded));
            let read = Patch::decode(&encoded).expect("encoded here");
            prop_assert_eq!(read, patch);
            prop_assert_eq!(read.apply(&old), whole);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let mut bytes = bytes;
            bytes.insert(0, FORMAT);
            let _ = Patch::decode(&bytes);
        }
    }

    /// Even an empty patch allocates the full value, so the length is limited. The limit must allow a field at the very
    /// end of the longest string, or log replay would reject an acknowledged write.
    #[test]
    fn no_patch_makes_a_string_that_is_too_long() {
        let whole = record(b"", 20, false);
        let patch = Patch::of(&whole, Dot::new(ActorIndex(1), Hlc(10)), &(0..0));
        let mut patch = patch.expect("one version");
        let last_field = [&b"SET"[..], b"i64", b"4294967295", b"1"];
        let last_field = bitfield::parse(last_field, false, MAX_LENGTH).expect("an offset in it");
        let longest = bitfield::written(&last_field).end;
        for (value_len, is_possible) in [(longest, true), (longest + 1, false)] {
            patch.value_len = value_len;
            let mut encoded = Vec::new();
            patch.encode(&mut encoded);
            assert_eq!(Patch::decode(&encoded).is_ok(), is_possible);
        }
    }

    #[test]
    fn version_1_still_opens() {
        let whole = record(b"abXdef", 20, true);
        let patch = Patch::of(&whole, Dot::new(ActorIndex(1), Hlc(10)), &(2..3));
        let mut encoded = Vec::new();
        patch.expect("one version").encode(&mut encoded);
        let digits = include_str!("../../tests/fixtures/patch_v1.hex");
        assert_eq!(hex(&encoded), digits.trim());
    }
}
