//! The source of the bytes that a value is decoded from: a payload in memory, or a file that is read as it arrives.

use std::borrow::Cow;

/// Bytes that are taken off the front. `None`: there are too few.
pub trait Input<'a> {
    /// Takes `N` bytes.
    fn array<const N: usize>(&mut self) -> Option<[u8; N]>;

    /// Takes `length` bytes. Memory grows with the bytes that are there, not with `length`.
    fn slice(&mut self, length: usize) -> Option<Cow<'a, [u8]>>;

    /// A number that grows by one with each byte that is taken, and may wrap.
    fn position(&self) -> u64;

    /// Notes that decoding is about to fail because a string is longer than the limit.
    fn note_too_long(&mut self) {}
}

impl<'a> Input<'a> for &'a [u8] {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.split_first_chunk::<N>()?;
        *self = rest;
        Some(*taken)
    }

    fn slice(&mut self, length: usize) -> Option<Cow<'a, [u8]>> {
        self.split_off(..length).map(Cow::Borrowed)
    }

    fn position(&self) -> u64 {
        (self.len() as u64).wrapping_neg()
    }
}
