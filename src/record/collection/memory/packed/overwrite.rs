//! Merges new values for existing fields into the packed record of a hash, in one pass over its bytes.
//!
//! This is the most common delta of a small hash. The result is the record that `Merger::take_puts` would give,
//! but no `Collection` is built. `tests/overwrites.rs` compares it with that and with the general merge.

use smallvec::SmallVec;

use super::item::{self, Base, Item, Items, Stamps};
use super::record::{Header, Opened};
use super::{New, Packed};
use crate::record::Kind;
use crate::record::collection::memory::digest::Digest;
use crate::record::collection::memory::form::is_within_limits;
use crate::record::collection::sync::puts::{PutElement, Puts};
use crate::types::Actor;
use crate::types::injected::{Bug, is_injected};
use crate::version::{Dot, History};

/// In a longer record, a search for each field is cheaper than a pass over all of them.
const RECORD_BYTES_MAX: usize = 1 << 10;

/// The result of [`Puts::overwrite`].
#[derive(Debug)]
pub struct Overwritten<'a> {
    /// The new packed record.
    pub record: &'a [u8],
    /// The record's clock before and after the merge.
    pub clocks: [History; 2],
    digests: [Digest; 2],
}

impl Overwritten<'_> {
    /// The digest of the record before the merge.
    pub fn old_digest(&self, actors: &[Actor]) -> Option<u64> {
        self.digests[0].value(actors)
    }

    /// The digest of the new record.
    pub fn new_digest(&self, actors: &[Actor]) -> Option<u64> {
        self.digests[1].value(actors)
    }
}

impl Puts<'_> {
    /// Whether each put overwrites a hash field, as far as its sender knew.
    #[inline]
    pub fn are_overwrites(&self) -> bool {
        self.kind == Kind::Hash && self.elements.iter().all(|put| put.created != put.dot.hlc)
    }

    /// Merges these puts, whose dots no floor and no flush marker covers, into a copy of `record` in `buffer`.
    ///
    /// Returns `None` unless the record is a short packed hash without a TTL, and each put replaces one plain version
    /// that its sender had seen and keeps the field's place.
    pub fn overwrite<'b>(&self, record: &[u8], buffer: &'b mut Vec<u8>) -> Option<Overwritten<'b>> {
        if is_injected(Bug::ClockComesAlone) {
            return None;
        }
        if record.len() > RECORD_BYTES_MAX {
            return None;
        }
        let opened = Opened::read(record).ok()?;
        let (base, len, elements) = (opened.base, opened.len, opened.elements);
        let is_known = |put: &PutElement<'_>| opened.clock.covers(put.dot);
        if (base.kind, self.kind) != (Kind::Hash, Kind::Hash)
            || !opened.single.is_empty()
            || self.elements.iter().any(is_known)
        {
            return None;
        }
        // It has no elements, so it encodes the header alone.
        let bytes = Vec::new();
        let shell = Packed { base, len, bytes };
        let is_digested = opened.stored_digest.is_some();
        let mut old_digest = opened.stored_digest.unwrap_or_default();
        let (mut replaced, mut copied) = (SmallVec::<[Dot; 2], 8>::new(), 0);
        let mut size = elements.len();
        buffer.clear();
        for item in Items::new(&base, elements, 0) {
            let mut puts = self.elements.iter();
            let Some(put) = puts.find(|put| item::same(put.name, item.name)) else {
                if !is_digested {
                    item.for_each_dot(|dot| old_digest.toggle(dot));
                }
                continue;
            };
            let old = item.as_put()?;
            size = size - item.value.len() + put.value.len();
            if old.created != put.created
                || !self.history.covers(old.dot)
                || !is_within_limits(Kind::Hash, len, size, || false)
            {
                return None;
            }
            if !is_digested {
                old_digest.toggle(old.dot);
            }
            replaced.push([old.dot, put.dot]);
            let uncopied = elements.get(copied..item.at().end)?;
            append_replaced(&base, &item, old, put, uncopied, buffer);
            copied = item.at().end;
        }
        let mut clock = opened.clock.clone();
        for (actor, interval) in self.history.iter() {
            clock.insert(actor, interval);
        }
        if replaced.len() < self.elements.len() || clock.may_be_trimmed() {
            return None;
        }
        buffer.extend_from_slice(elements.get(copied..)?);
        let new_digest = with_replaced(old_digest.clone(), &replaced);
        let header = Header {
            deadline: None,
            clock: &clock,
            single: &[],
            digest: &new_digest,
        };
        // The header may hold the digest, so it comes last. A copy of the elements then follows it.
        let start = buffer.len();
        shell.encode(header, buffer);
        buffer.extend_from_within(..start);
        Some(Overwritten {
            record: buffer.get(start..)?,
            clocks: [opened.clock, clock],
            digests: [old_digest, new_digest],
        })
    }
}

/// Appends `uncopied`, which ends with `item`, and replaces that item by `put`. `old` is the item's stamps.
#[inline]
fn append_replaced(
    base: &Base,
    item: &Item<'_>,
    old: Stamps,
    put: &PutElement<'_>,
    uncopied: &[u8],
    out: &mut Vec<u8>,
) {
    let (dot, created) = (put.dot, put.created);
    let stamps = Stamps { dot, created };
    out.extend_from_slice(uncopied);
    if let Some(patch) = item.patch(old, stamps, put.value) {
        patch.moved(item.at().end, out.len()).apply(out, put.value);
    } else {
        out.truncate(out.len() - item.at().len());
        item::encode(base, New::plain(put.name, put.value, stamps), out);
    }
}

#[inline]
fn with_replaced(mut digest: Digest, replaced: &[[Dot; 2]]) -> Digest {
    for &[old, new] in replaced {
        if old.actor == new.actor {
            digest.replace(old, new.hlc);
        } else {
            digest.toggle(old);
            digest.toggle(new);
        }
    }
    digest
}
