//! Combines the hints of one key.
//!
//! Collection deltas are stored as they arrive. They are merged when the hint is read, or when they
//! reach the hint's size. So the amortized cost of a write depends only on its own size.

use bytes::Bytes;

use super::Hint;
use crate::record::collection::delta::Delta;
use crate::record::{Record, decode, encode};
use crate::version::Floor;

/// The memory overhead of an unmerged delta.
const OVERHEAD_BYTES: u64 = 64;

/// Deltas that are not yet merged into their hint.
#[derive(Debug, Default)]
pub(super) struct Added {
    deltas: Vec<Bytes>,
    bytes: u64,
}

impl Added {
    pub(super) fn is_empty(&self) -> bool {
        self.deltas.is_empty()
    }

    /// Their total size, including overhead.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The cost of storing `delta` unmerged, or `None` if it is time to merge.
    pub(super) fn room(&self, beside: &Hint, delta: &Bytes) -> Option<u64> {
        let more = delta.len() as u64 + OVERHEAD_BYTES;
        (self.bytes + more < beside.record.len() as u64).then_some(more)
    }

    pub(super) fn push(&mut self, delta: Bytes) {
        self.bytes += delta.len() as u64 + OVERHEAD_BYTES;
        self.deltas.push(delta);
    }

    /// The deltas as `(bytes, is_delta)` pairs, for [`joined`].
    pub(super) fn parts(&self) -> impl Iterator<Item = (&Bytes, bool)> {
        self.deltas.iter().map(|delta| (delta, true))
    }
}

/// Merges `(bytes, is_delta)` pairs into one. The result is a delta only if all parts are. Hints
/// are self-contained, so no floor applies. Returns `None` if there is no part, or one cannot be
/// decoded.
pub(super) fn joined<'b>(parts: impl Iterator<Item = (&'b Bytes, bool)>) -> Option<(Bytes, bool)> {
    let (mut whole, mut deltas) = (None::<Record>, Vec::new());
    for (bytes, is_delta) in parts {
        if is_delta {
            deltas.push(Delta::decode(bytes).ok()?);
            continue;
        }
        let record = decode(bytes).ok()?;
        match &mut whole {
            Some(whole) => {
                whole.merge_into(Floor::NONE, record, Floor::NONE);
            }
            None => whole = Some(record),
        }
    }
    let mut bytes = Vec::new();
    let is_delta = whole.is_none();
    let delta = (!deltas.is_empty()).then(|| Delta::joined(deltas));
    match (whole, delta) {
        (Some(mut record), delta) => {
            if let Some(delta) = delta {
                record.merge_into(Floor::NONE, delta.record(), Floor::NONE);
            }
            encode(&record, &mut bytes);
        }
        (None, Some(delta)) => delta.encode(&mut bytes),
        (None, None) => return None,
    }
    Some((Bytes::from(bytes.into_boxed_slice()), is_delta))
}
