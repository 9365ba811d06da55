//! The byte encoding of definitions, requests and partial results. Integers are little-endian, and a string follows
//! its length in four bytes.

use crate::resp::OwnedArgv;

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Encodes a byte that names the format, and then the arguments.
pub(super) fn encode_arguments(format: u8, arguments: impl Iterator<Item: AsRef<[u8]>>) -> Vec<u8> {
    let mut out = vec![format];
    arguments.for_each(|argument| put_bytes(&mut out, argument.as_ref()));
    out
}

/// The inverse of [`encode_arguments`].
pub(super) fn decode_arguments(bytes: &[u8]) -> Option<(u8, OwnedArgv)> {
    let mut reader = Reader(bytes);
    let format = reader.byte()?;
    let mut arguments = Vec::new();
    while !reader.is_done() {
        arguments.push(reader.bytes()?);
    }
    Some((format, OwnedArgv::from_words(arguments)))
}

/// Takes values from the front of a slice. Each method returns `None` if too few bytes are left.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_done(self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(super) fn integer(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Rejects NaN.
    pub(super) fn number(&mut self) -> Option<f64> {
        let number = self.array().map(f64::from_le_bytes);
        number.filter(|number| !number.is_nan())
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_le_bytes(self.array()?);
        self.0.split_off(..length as usize)
    }
}
