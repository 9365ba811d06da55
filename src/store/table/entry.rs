//! A memtable entry. The key and the record share one allocation, as in Valkey and the Dynamo paper's object buffer. A
//! hit then costs one cache miss for the slot and one for the bytes.
//!
//! ```text
//! used u32 | state u8 | epoch u8 | key length u8 (255: u32 follows) | key | record
//! ```
//!
//! `used` is the time of the last access, or the LFU counter. `state` holds the flags defined below. `epoch` identifies
//! the flush that last collected the entry.
//!
//! A large record may have a separate allocation, which it shares with the commit log and peer links.

use bytes::{Bytes, BytesMut};

use crate::types::{fetch, fetch_all};

/// This actor wrote the record and has held it since, so its next write may extend its interval (counterexamples F1b
/// and G9).
pub const MINE: u8 = 0x01;
/// The record is not yet flushed to the LSM tree, and must not be evicted.
pub const DIRTY: u8 = 0x02;
/// The key is being loaded from disk. Commands on it wait, and nothing else may modify the entry.
pub const LOADING: u8 = 0x04;
/// The key is known to be missing, after a disk lookup or garbage collection.
pub const ABSENT: u8 = 0x08;
/// The entry is included in the key count.
pub const COUNTED: u8 = 0x10;
/// The record is a packed collection, or a reference to a collection in the slab.
pub const COLLECTION: u8 = 0x20;
/// The record is a packed collection, but the LSM tree still holds it as a header and separate cells. Those cells
/// become garbage once the record is flushed.
pub const HAS_CELLS: u8 = 0x40;

const FIXED: usize = 7;
const LONG_KEY: u8 = 255;

/// A spliced record's header can grow by this much before the value moves. That fits a TTL and a few more actors.
const HEAD_ROOM: usize = 64;

/// Key, record and their bookkeeping.
#[derive(Debug)]
pub struct Entry(Form);

#[derive(Debug)]
enum Form {
    /// All in one allocation.
    Inline(Box<[u8]>),
    Separate(Box<Separate>),
}

#[derive(Debug)]
struct Separate {
    /// Everything but the record.
    head: Box<[u8]>,
    record: Bytes,
    /// The allocation that ends with `record`, if it has room for a longer header.
    buffer: Option<Bytes>,
}

/// The source of an entry's new record.
#[derive(Debug)]
pub enum Content<F> {
    /// A length, and a function that writes that many bytes.
    Written(usize, F),
    /// A shared buffer.
    Shared(Bytes),
}

/// Replaces the header of a record, and edits the value that follows it.
#[derive(Clone, Copy)]
pub struct Splice<'a> {
    pub head: &'a [u8],
    pub old_value_len: usize,
    pub value_len: usize,
    /// Gets the old value, with zeroes up to the new length.
    pub edit: &'a dyn Fn(&mut [u8]),
}

impl Splice<'_> {
    /// Writes into a record that has room for both values, and the old one in its new place.
    fn write(&self, record: &mut [u8]) {
        let (head, value) = record.split_at_mut(self.head.len());
        head.copy_from_slice(self.head);
        (self.edit)(value);
    }

    /// Returns a writable buffer that ends with the old value. Copies the value only if `buffer` has other references
    /// or too little room, or if it has shrunk to less than half of the buffer.
    fn make_room(&self, buffer: Bytes) -> BytesMut {
        let start = buffer.len() - self.old_value_len;
        let old = match buffer.try_into_mut() {
            Ok(own)
                if self.head.len() <= start
                    && (own.capacity() / 2..=own.capacity())
                        .contains(&(start + self.value_len)) =>
            {
                return own;
            }
            Ok(own) => own.freeze(),
            Err(shared) => shared,
        };
        // A value that grows is likely to grow again.
        let spare = if self.value_len > self.old_value_len {
            self.old_value_len / 8
        } else {
            0
        };
        let room = HEAD_ROOM + self.head.len();
        let mut new = BytesMut::with_capacity(room + self.value_len + spare);
        new.resize(room, 0);
        new.extend_from_slice(old.split_at(start).1);
        new
    }
}

impl Entry {
    /// An entry with room for `record_len` bytes, which `fill` writes.
    pub fn new(key: &[u8], state: u8, record_len: usize, fill: impl FnOnce(&mut [u8])) -> Self {
        let key_header = if key.len() < usize::from(LONG_KEY) {
            0
        } else {
            4
        };
        let mut bytes = vec![0; FIXED + key_header + key.len() + record_len].into_boxed_slice();
        let (fixed, rest) = bytes.split_at_mut(FIXED + key_header);
        if let Some(byte) = fixed.get_mut(4) {
            *byte = state;
        }
        if let Some((length, long)) = fixed.get_mut(6..).and_then(<[u8]>::split_first_mut) {
            if long.is_empty() {
                *length = key.len() as u8;
            } else {
                *length = LONG_KEY;
                long.copy_from_slice(&(key.len() as u32).to_le_bytes());
            }
        }
        let (stored_key, record) = rest.split_at_mut(key.len());
        stored_key.copy_from_slice(key);
        fill(record);
        Self(Form::Inline(bytes))
    }

    /// Creates an entry from `content`.
    #[inline]
    pub fn holding<F: FnOnce(&mut [u8])>(key: &[u8], state: u8, content: Content<F>) -> Self {
        match content {
            Content::Written(record_len, fill) => Self::new(key, state, record_len, fill),
            Content::Shared(record) => Self::separate(key, state, record),
        }
    }

    fn separate(key: &[u8], state: u8, record: Bytes) -> Self {
        match Self::marker(key, state).0 {
            Form::Inline(head) => Self(Form::Separate(Box::new(Separate {
                head,
                record,
                buffer: None,
            }))),
            separate @ Form::Separate(_) => Self(separate),
        }
    }

    /// The allocation that starts with the metadata and key. It includes the record unless that is shared.
    #[inline]
    fn head(&self) -> &[u8] {
        match &self.0 {
            Form::Inline(bytes) => bytes,
            Form::Separate(separate) => &separate.head,
        }
    }

    #[inline]
    fn head_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Form::Inline(bytes) => bytes,
            Form::Separate(separate) => &mut separate.head,
        }
    }

    /// An entry without a record, which marks its key as loading or absent.
    pub fn marker(key: &[u8], state: u8) -> Self {
        Self::new(key, state, 0, |_| {})
    }

    #[inline]
    fn key_range(&self) -> (usize, usize) {
        let head = self.head();
        match head.get(6) {
            Some(&LONG_KEY) => {
                let length = head
                    .get(FIXED..FIXED + 4)
                    .and_then(|b| b.try_into().ok())
                    .map_or(0, |b| u32::from_le_bytes(b) as usize);
                (FIXED + 4, FIXED + 4 + length)
            }
            Some(&length) => (FIXED, FIXED + usize::from(length)),
            None => (0, 0),
        }
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        let (from, to) = self.key_range();
        self.head().get(from..to).expect("the head holds the key")
    }

    /// The encoded record; empty for a marker.
    #[inline]
    pub fn record(&self) -> &[u8] {
        if let Form::Separate(separate) = &self.0 {
            return &separate.record;
        }
        let (_, from) = self.key_range();
        self.head().split_at(from).1
    }

    /// The record's buffer, if it has a separate one. Callers can clone it to keep the record without copying.
    #[inline]
    pub fn shared(&self) -> Option<&Bytes> {
        match &self.0 {
            Form::Inline(_) => None,
            Form::Separate(separate) => Some(&separate.record),
        }
    }

    /// Replaces the record, in place when the length allows it.
    #[inline]
    pub fn set_record(&mut self, record_len: usize, fill: impl FnOnce(&mut [u8])) {
        self.hold(Content::Written(record_len, fill));
    }

    /// Like [`Self::set_record`], for any kind of content.
    #[inline]
    pub fn hold<F: FnOnce(&mut [u8])>(&mut self, content: Content<F>) {
        let (_, from) = self.key_range();
        let content = match (&mut self.0, content) {
            (Form::Inline(bytes), Content::Written(record_len, fill))
                if bytes.len() == from + record_len =>
            {
                return fill(bytes.split_at_mut(from).1);
            }
            (_, content) => content,
        };
        let (used, state, epoch) = (self.used(), self.state(), self.epoch());
        let mut next = Self::holding(self.key(), state, content);
        next.set_used(used);
        next.set_epoch(epoch);
        *self = next;
    }

    /// Modifies the record in place.
    pub fn splice(&mut self, splice: &Splice<'_>) {
        let ((_, from), len) = (self.key_range(), splice.head.len() + splice.value_len);
        if let Form::Inline(bytes) = &mut self.0
            && splice.value_len == splice.old_value_len
            && bytes.len() == from + len
        {
            return splice.write(bytes.split_at_mut(from).1);
        }
        let separate = self.make_separate();
        let record = std::mem::take(&mut separate.record);
        let mut buffer = splice.make_room(separate.buffer.take().unwrap_or(record));
        let from = buffer.len() - splice.old_value_len - splice.head.len();
        buffer.resize(buffer.len().max(from + len), 0);
        splice.write(buffer.split_at_mut(from).1);
        buffer.truncate(from + len);
        let buffer = buffer.freeze();
        separate.record = buffer.slice(from..);
        separate.buffer = Some(buffer);
    }

    /// A reference to the record, without a copy. While it exists, a splice must copy the record.
    pub fn share(&mut self) -> Bytes {
        self.make_separate().record.clone()
    }

    fn make_separate(&mut self) -> &mut Separate {
        let (_, from) = self.key_range();
        if let Form::Inline(bytes) = &mut self.0 {
            let buffer = Bytes::from(std::mem::take(bytes));
            self.0 = Form::Separate(Box::new(Separate {
                head: buffer.split_at(from).0.into(),
                record: buffer.slice(from..),
                buffer: Some(buffer),
            }));
        }
        match &mut self.0 {
            Form::Separate(separate) => separate,
            Form::Inline(_) => unreachable!("it was converted above"),
        }
    }

    /// Prefetches the start of the entry, which is all of a small one.
    #[inline]
    pub fn fetch(&self) {
        const SMALL: usize = 256;
        match &self.0 {
            Form::Inline(bytes) => fetch_all(bytes.get(..SMALL).unwrap_or(bytes)),
            Form::Separate(separate) => fetch(&**separate),
        }
    }

    /// The state bits.
    #[inline]
    pub fn state(&self) -> u8 {
        self.head().get(4).copied().unwrap_or_default()
    }

    /// Is any of these bits set?
    #[inline]
    pub fn is(&self, bits: u8) -> bool {
        self.state() & bits != 0
    }

    /// Sets and clears state bits.
    #[inline]
    pub fn change_state(&mut self, set: u8, clear: u8) {
        if let Some(state) = self.head_mut().get_mut(4) {
            *state = (*state & !clear) | set;
        }
    }

    /// The number of the flush that last collected this entry, mod 256.
    pub fn epoch(&self) -> u8 {
        self.head().get(5).copied().unwrap_or_default()
    }

    /// Records the flush that collects this entry.
    pub fn set_epoch(&mut self, epoch: u8) {
        if let Some(byte) = self.head_mut().get_mut(5) {
            *byte = epoch;
        }
    }

    /// When (or how often) the entry was last used, as the eviction policy counts it.
    #[inline]
    pub fn used(&self) -> u32 {
        self.head()
            .first_chunk::<4>()
            .map_or(0, |b| u32::from_le_bytes(*b))
    }

    /// Sets the access time or the LFU counter.
    #[inline]
    pub fn set_used(&mut self, used: u32) {
        if let Some(bytes) = self.head_mut().first_chunk_mut::<4>() {
            *bytes = used.to_le_bytes();
        }
    }

    /// Logical bytes of the entry with its slot in the table.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.head().len() + self.shared().map_or(0, Bytes::len) + SLOT_BYTES
    }
}

/// The overhead per entry: token, pointer, length, control byte and the hash table's unused space.
pub const SLOT_BYTES: usize = 40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_splice_moves_the_value_only_while_it_is_shared() {
        let mut entry = Entry::new(b"key", MINE, 801, |record| record.fill(b'v'));
        let append = |entry: &mut Entry, head: &[u8], at: usize| {
            entry.splice(&Splice {
                head,
                old_value_len: at,
                value_len: at + 2,
                edit: &|value| value[at + 1] = b'x',
            });
            assert!(entry.record().starts_with(&[head, &[b'v'; 800]].concat()));
            assert_eq!(&entry.record()[head.len() + at..], b"\0x");
            entry.record()[head.len()..].as_ptr()
        };
        let address = append(&mut entry, b"h", 800);
        assert_eq!(append(&mut entry, b"a longer header", 802), address);
        assert_eq!(append(&mut entry, b"short", 804), address);
        let (copy, shared) = (entry.record().to_vec(), entry.share());
        assert_ne!(append(&mut entry, b"other", 806), address);
        assert_eq!(shared, copy);
    }

    #[test]
    fn keys_of_any_length_round_trip() {
        for length in [0, 1, 16, 254, 255, 256, 70_000] {
            let key = vec![7; length];
            let mut entry = Entry::new(&key, MINE | DIRTY, 3, |r| r.copy_from_slice(b"abc"));
            assert_eq!(
                (entry.key(), entry.record()),
                (key.as_slice(), b"abc".as_slice())
            );
            entry.set_used(99);
            entry.set_epoch(4);
            entry.set_record(5, |r| r.copy_from_slice(b"12345"));
            assert_eq!(
                (entry.key(), entry.record()),
                (key.as_slice(), b"12345".as_slice())
            );
            assert_eq!(
                (entry.used(), entry.epoch(), entry.state()),
                (99, 4, MINE | DIRTY)
            );
        }
    }

    #[test]
    fn shared_records_work_and_do_not_enlarge_other_entries() {
        assert_eq!(size_of::<Entry>(), 16, "a pointer and a length");
        let shared = || Content::<fn(&mut [u8])>::Shared(Bytes::from_static(b"large"));
        let mut entry = Entry::holding(b"key", MINE, shared());
        entry.set_used(7);
        entry.change_state(DIRTY, 0);
        assert_eq!((entry.key(), entry.record()), (&b"key"[..], &b"large"[..]));
        assert_eq!(entry.shared(), Some(&Bytes::from_static(b"large")));
        assert_eq!(entry.bytes(), FIXED + 3 + 5 + SLOT_BYTES);
        entry.set_record(5, |r| r.copy_from_slice(b"small"));
        assert_eq!((entry.record(), entry.shared()), (&b"small"[..], None));
        entry.hold(shared());
        assert_eq!((entry.key(), entry.record()), (&b"key"[..], &b"large"[..]));
        assert_eq!((entry.used(), entry.state()), (7, MINE | DIRTY));
    }

    #[test]
    fn a_marker_has_no_record() {
        let entry = Entry::marker(b"k", LOADING);
        assert!(entry.is(LOADING) && entry.record().is_empty());
    }
}
