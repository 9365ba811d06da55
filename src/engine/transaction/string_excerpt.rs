//! A transaction's copy of a long string: its length, the bytes at hand, and the bytes that the run has written.
//!
//! The keyspace of the copies holds only a placeholder with the key's TTL. A read of bytes that are not at hand returns
//! zeroes, and the run does not count. The next run gets those bytes from the seat.
//!
//! A *run* is one execution of the transaction's commands. One that does not count is discarded and repeated.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::datatypes::string::coalesced;
use crate::engine::keyspace::write::patch::is_worth_patching;
use crate::protocol::transaction::effect::Pieces;
use crate::record::Edit;
use crate::types::threshold::Threshold;

/// Shorter strings are copied whole, which costs less than a second round.
pub(super) const EXCERPT_BYTES_MIN: usize = 16 << 10;

/// The seat sends ranges together if at most this many bytes lie between them.
const GAP_BYTES: usize = 64;

/// After this many requests the executor fetches the whole string. A script may derive each offset from its last read.
const REQUESTS_MAX: usize = 3;

/// Byte strings by their offsets. No two overlap.
type Sparse<T> = BTreeMap<usize, T>;

#[derive(Debug, Default)]
pub struct StringExcerpt {
    /// The length before the run.
    stored_len: usize,
    /// The length with the writes. It is never below `stored_len`.
    len: usize,
    /// The known parts of the value before the run.
    stored: Sparse<Bytes>,
    /// The run's writes, which take precedence.
    written: Sparse<Vec<u8>>,
    /// The value with all writes, once a command has needed it in one piece.
    whole: Option<Vec<u8>>,
    /// The ranges that the run has read and that were not at hand.
    pub(super) lacked: Vec<Range<usize>>,
    /// A command has read the whole value.
    is_read: bool,
    /// The run has overwritten or deleted the key.
    pub is_replaced: bool,
}

impl StringExcerpt {
    /// The value that stands for the string in the keyspace of the copies. Like any long string, it is no number, and
    /// OBJECT ENCODING calls it `raw`.
    pub const PLACEHOLDER: &'static [u8] = &[b'?'; 64];

    pub(super) fn new(len: usize, stored: Sparse<Bytes>) -> Self {
        Self {
            stored_len: len,
            len,
            stored,
            ..Self::default()
        }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether every read will find its bytes.
    pub(super) fn is_complete(&self) -> bool {
        let first_piece = self.stored.get(&0);
        first_piece.is_some_and(|it| it.len() == self.stored_len)
    }

    /// Reads a range, and adds it to `lacked` unless all of its stored bytes are at hand.
    pub fn read(&mut self, range: Range<usize>) -> Vec<u8> {
        let mut out = vec![0; range.len()];
        // Bytes beyond the stored length are zeroes unless the run has written them, so they cannot be lacking.
        let needed = range.start..range.end.min(self.stored_len);
        if overlay(&self.stored, range.start, &mut out) < needed.len() {
            self.lacked.push(needed);
        }
        overlay(&self.written, range.start, &mut out);
        out
    }

    /// The whole value with the run's writes. As with `read`, missing bytes are zeroes and are noted in `lacked`.
    pub fn whole(&mut self) -> &[u8] {
        self.is_read = true;
        if self.written.is_empty() && self.is_complete() {
            return self.stored.get(&0).map_or_default(|it| &it[..]);
        }
        let whole = self.whole.take().unwrap_or_else(|| self.read(0..self.len));
        self.whole.insert(whole)
    }

    pub fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        self.len = self.len.max(end);
        if let Some(whole) = &mut self.whole {
            Edit::overwriting(whole.len(), [(at, bytes)]).apply(whole, 0);
        }
        // Overwrite the existing pieces, and add new ones only for the gaps between them.
        let first = first_near(&self.written, at);
        let mut covered_to = at;
        let mut gaps = Vec::new();
        for (&start, piece) in self.written.range_mut(first..end) {
            copy_overlap(at, bytes, start, piece);
            gaps.push(covered_to..start);
            covered_to = covered_to.max(start + piece.len());
        }
        gaps.push(covered_to..end);
        for gap in gaps.into_iter().filter(|gap| gap.start < gap.end) {
            let mut piece = vec![0; gap.len()];
            copy_overlap(at, bytes, gap.start, &mut piece);
            self.written.insert(gap.start, piece);
        }
    }

    /// The edit from the value before the run to this one, if the run has read the former and changed little.
    pub(super) fn edit_to<'v>(&self, value: &'v [u8]) -> Option<Edit<'v>> {
        let may_patch = self.is_read && self.is_complete() && is_worth_patching(value.len());
        Edit::between(self.stored.get(&0).filter(|_| may_patch)?, value)
    }

    /// All that the run has written.
    pub(super) fn pieces(&self) -> Pieces {
        self.written
            .iter()
            .map(|(at, bytes)| (*at as u64, bytes.as_slice().into()))
            .collect()
    }
}

/// The offset of the last piece that begins at or before `at`, or else `at`. No earlier piece reaches `at`.
fn first_near<T>(pieces: &Sparse<T>, at: usize) -> usize {
    let preceding = pieces.range(..=at).next_back();
    preceding.map_or(at, |(start, _)| *start)
}

/// Copies the pieces into `out`, which begins at the offset `at`. Returns the number of bytes copied.
fn overlay<T: AsRef<[u8]>>(pieces: &Sparse<T>, at: usize, out: &mut [u8]) -> usize {
    let near = pieces.range(first_near(pieces, at)..at + out.len());
    near.map(|(start, piece)| copy_overlap(*start, piece.as_ref(), at, out))
        .sum()
}

/// Copies the bytes whose offsets lie in both slices, and returns their number.
fn copy_overlap(from_at: usize, from: &[u8], to_at: usize, to: &mut [u8]) -> usize {
    // If the two do not overlap, one of them becomes empty.
    let (_, from) = from.split_at(to_at.saturating_sub(from_at).min(from.len()));
    let (_, to) = to.split_at_mut(from_at.saturating_sub(to_at).min(to.len()));
    let count = from.len().min(to.len());
    let (to, _) = to.split_at_mut(count);
    to.copy_from_slice(from.split_at(count).0);
    count
}

/// The ranges of one string that the runs of an attempt have lacked so far.
#[derive(Debug, Default)]
pub struct LackedRanges {
    ranges: Vec<Range<usize>>,
    requests: usize,
}

impl LackedRanges {
    /// Adds what a run has lacked. Returns the start and the end of each range to ask for.
    pub fn request(&mut self, excerpt: &StringExcerpt) -> Vec<(u64, u64)> {
        self.requests += 1;
        if Threshold::ExcerptRequests.is_exceeded(self.requests, REQUESTS_MAX) {
            // The seat cuts this range to the string's length.
            return vec![(0, u64::MAX)];
        }
        let all = self.ranges.iter().chain(&excerpt.lacked).cloned();
        self.ranges = coalesced(all.collect(), GAP_BYTES);
        let bounds = |it: &Range<usize>| (it.start as u64, it.end as u64);
        self.ranges.iter().map(bounds).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn write_piece(value: &mut Vec<u8>, at: usize, bytes: &[u8]) {
        Edit::overwriting(value.len(), [(at, bytes)]).apply(value, 0);
    }

    proptest! {
        #[test]
        fn reads_and_pieces_agree_with_a_whole_copy(
            stored in prop::collection::vec(any::<u8>(), 1..30),
            writes in prop::collection::vec((0..40_usize, prop::collection::vec(any::<u8>(), 1..12)), 0..12),
        ) {
            let mut excerpt = StringExcerpt::new(stored.len(), [(0, Bytes::from(stored.clone()))].into());
            let (mut model, mut patched) = (stored.clone(), stored);
            for (at, bytes) in writes {
                excerpt.write(at, &bytes);
                write_piece(&mut model, at, &bytes);
                prop_assert_eq!(excerpt.read(at / 2..model.len()), &model[at / 2..]);
                prop_assert_eq!(excerpt.whole(), model.as_slice());
            }
            for (at, bytes) in excerpt.pieces() {
                write_piece(&mut patched, at as usize, &bytes);
            }
            prop_assert_eq!(patched, model);
            prop_assert!(excerpt.lacked.is_empty());
        }
    }
}
