//! Applies a flush marker (FLUSHDB or FLUSHALL) to a record.
//!
//! The marker removes the versions that it covers, and implies all history up to it. History above the marker must stay
//! even if no version does. It records the removal of later writes, which would otherwise be resurrected if they
//! arrived again.

use std::borrow::Cow;

use super::counter::stranded_bases;
use super::{Peek, Record, decode, encode, peek};
use crate::version::Floor;

impl Record {
    /// Whether `marker` covers all versions and the entire history.
    pub fn is_flushed(&self, marker: &Floor) -> bool {
        !marker.is_empty()
            && self.history.is_below(marker)
            && self.dots().all(|dot| marker.covers(dot))
    }

    /// The record without its flushed versions, whose dots stay covered. `None`: [nothing is left](Self::is_flushed).
    pub fn unflushed(self, marker: &Floor) -> Option<Self> {
        if self.is_flushed(marker) {
            return None;
        }
        if !self.dots().any(|dot| marker.covers(dot)) {
            return Some(self);
        }
        let before = self.siblings().to_vec();
        let mut kept = Self::default();
        // Notes on counter runs stay, because a run may continue between the two rounds of a flush.
        kept.merge_into(marker, self, Floor::NONE);
        kept.supersede_siblings(&stranded_bases(&before, kept.siblings()));
        Some(kept)
    }
}

/// Like [`Record::unflushed`], for an encoded record. Borrows the input if it is unaffected or fails to decode.
pub fn unflushed<'a>(bytes: &'a [u8], marker: &Floor) -> Option<Cow<'a, [u8]>> {
    let untouched = Some(Cow::Borrowed(bytes));
    if marker.is_empty() {
        return untouched;
    }
    match peek(bytes) {
        // The history of a simple record ends at its dot.
        Ok(Peek::Simple(simple)) if marker.covers(simple.dot) => return None,
        Ok(Peek::Simple(simple)) if !simple.dots().any(|dot| marker.covers(dot)) => {
            return untouched;
        }
        _ => {}
    }
    let Ok(record) = decode(bytes) else {
        return untouched;
    };
    let is_touched = record.dots().any(|dot| marker.covers(dot));
    let left = record.unflushed(marker)?;
    if !is_touched {
        return untouched;
    }
    let mut encoded = Vec::with_capacity(bytes.len());
    encode(&left, &mut encoded);
    Some(Cow::Owned(encoded))
}
