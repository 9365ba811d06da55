//! Encoded operations that hold their large records and deltas by reference.
//!
//! The buffer has a *placeholder* for each large operation: the same entry with an empty record. So the buffer
//! always parses, and code that needs only keys and flags never touches a large record.
//!
//! ```text
//!  buffer:   [entry 1][placeholder 2][entry 3]
//!  as sent:  [entry 1][head 2][record 2 ...........][entry 3]
//! ```

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::store::log::{Entries, EntryRef};

/// An entry whose record is held by reference.
#[derive(Clone, Debug)]
pub(super) struct LargeEntry {
    /// The position of its placeholder in the buffer.
    pub(super) placeholder: Range<usize>,
    /// The real entry, up to the record.
    pub(super) head: Bytes,
    pub(super) record: Bytes,
}

impl LargeEntry {
    /// By how much the entry is longer than its placeholder.
    pub(super) fn extra_bytes(&self) -> usize {
        self.head.len() + self.record.len() - self.placeholder.len()
    }
}

/// A sequence of entries. All ranges are positions in `buffer`, and begin and end between two entries.
#[derive(Debug)]
pub struct SharedEntries {
    pub buffer: Vec<u8>,
    /// In the order of their placeholders.
    pub(super) large: Vec<LargeEntry>,
    /// Tells other workers that the entries may not have arrived yet (`wal/chains.rs`).
    pub in_flight: Option<Arc<()>>,
}

impl From<Vec<u8>> for SharedEntries {
    #[inline]
    fn from(buffer: Vec<u8>) -> Self {
        Self {
            buffer,
            large: Vec::new(),
            in_flight: None,
        }
    }
}

impl SharedEntries {
    /// The length of all entries with their records.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes_in(0..self.buffer.len())
    }

    /// Like [`Self::bytes`], for some entries.
    #[inline]
    pub fn bytes_in(&self, range: Range<usize>) -> usize {
        let extra = self.large_in(range.clone()).map(LargeEntry::extra_bytes);
        range.len() + extra.sum::<usize>()
    }

    #[inline]
    fn large_in(&self, range: Range<usize>) -> impl Iterator<Item = &LargeEntry> {
        let large = self.large.iter();
        large.filter(move |entry| range.contains(&entry.placeholder.start))
    }

    /// Parses the buffer. Each entry comes with the length of its omitted record, which is 0 unless it is a
    /// placeholder.
    pub fn placeholders(&self) -> impl Iterator<Item = (EntryRef<'_>, usize)> {
        let mut entries = Entries::new(&self.buffer);
        let mut large = self.large.iter().peekable();
        std::iter::from_fn(move || {
            let at = self.buffer.len() - entries.left();
            let omitted = large.next_if(|entry| entry.placeholder.start == at);
            let bytes = omitted.map_or(0, |entry| entry.record.len());
            let entry = entries.next()?.expect("this node has encoded the entry");
            Some((entry, bytes))
        })
    }

    /// The entries with their records, as parts to concatenate. Large records are not copied.
    pub fn parts(&self, range: Range<usize>) -> Vec<Bytes> {
        let copy = |range| Bytes::copy_from_slice(self.slice(range));
        let (mut parts, mut from) = (Vec::new(), range.start);
        for entry in self.large_in(range.clone()) {
            parts.push(copy(from..entry.placeholder.start));
            parts.extend([entry.head.clone(), entry.record.clone()]);
            from = entry.placeholder.end;
        }
        parts.push(copy(from..range.end));
        parts
    }

    #[inline]
    fn slice(&self, range: Range<usize>) -> &[u8] {
        self.buffer.get(range).expect("the range is in the buffer")
    }

    /// The entries with their records, in one piece.
    #[inline]
    pub fn joined(&self, range: Range<usize>) -> Cow<'_, [u8]> {
        if self.large_in(range.clone()).next().is_none() {
            return Cow::Borrowed(self.slice(range));
        }
        Cow::Owned(self.parts(range).concat())
    }

    /// Like [`Self::joined`], for all entries.
    pub fn into_joined(self) -> Vec<u8> {
        if self.large.is_empty() {
            return self.buffer;
        }
        self.parts(0..self.buffer.len()).concat()
    }

    /// Some of the entries. Large records are not copied.
    pub fn select(&self, range: Range<usize>) -> Self {
        let large = self.large_in(range.clone()).map(|entry| LargeEntry {
            placeholder: entry.placeholder.start - range.start..entry.placeholder.end - range.start,
            ..entry.clone()
        });
        Self {
            large: large.collect(),
            buffer: self.slice(range).to_vec(),
            in_flight: None,
        }
    }
}
