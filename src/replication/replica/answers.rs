//! `Answers`: builds the frame with which a replica answers digest reads.
//!
//! Each request gets one entry in the body, which says "equal" or carries a record. The other kinds of answer were
//! added later. They say "equal" there too, and an extension of the frame gives their real meaning (`codec/epochs.rs`).
//!
//! For each request, the caller sets `number`, may call `put_promise` and `discount`, and then adds exactly one answer.
//! A *promise* is the latest claim to the seat that this node has seen.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::peer::{FrameKind, Header};
use crate::protocol::seat::Epoch;
use crate::replication::codec::epochs::{
    DIGESTS, LOCKED, PROMISES, UNHEARD, put_number_list, put_promises,
};
use crate::replication::codec::framing::put_extended;
use crate::replication::codec::stamp::LATEST_STAMP;
use crate::replication::codec::watermarks::{FLOOR_CHANGES, FLOORS, MARKERS, put_floors};
use crate::replication::codec::{self, DigestReply};
use crate::replication::quorum::witness::put_digest;
use crate::resp::Gathered;
use crate::version::Floor;
use crate::version::wire::codec::put_bytes;

#[derive(Default)]
pub(super) struct Answers {
    /// The request that is being answered.
    pub(super) number: u64,
    body: Vec<u8>,
    /// The number of answers in `body`.
    count: usize,
    /// By position in `body`. It may be shorter, and `Epoch::NONE` fills its gaps.
    promises: Vec<Epoch>,
    /// The requests whose answers do not count towards R.
    unheard: Vec<u64>,
    /// The partition's floor (GC watermark) for requests whose digests differ.
    pub(super) floors: Vec<(u64, Arc<Floor>)>,
    /// The requests whose keys a transaction or a script holds.
    locked: Vec<u64>,
    /// Long floors, encoded as changes to those that the peer has been sent before.
    pub(super) floor_changes: Vec<u8>,
    /// The encoded digests of `attach_digest`.
    digests: Vec<u8>,
    /// The encoded markers of FLUSHDB and FLUSHALL, if the peer has not been sent them yet.
    pub(super) markers: Vec<u8>,
    /// Limits the memory of the records in `body`.
    pub(super) records: Gathered,
}

impl Answers {
    /// Reserves room to answer a frame of this size with "equal" throughout.
    pub(super) fn for_request_of(bytes: usize) -> Self {
        Self {
            // This is only an estimate. A request has a key and two hashes, and such an answer has none of them.
            body: Vec::with_capacity(bytes / 4),
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Attaches a promise to the next answer.
    pub(super) fn put_promise(&mut self, epoch: Epoch) {
        self.promises.resize(self.count, Epoch::NONE);
        self.promises.push(epoch);
    }

    /// Keeps the next answer from counting towards R.
    pub(super) fn discount(&mut self) {
        self.unheard.push(self.number);
    }

    #[inline]
    pub(super) fn put_equal(&mut self) {
        self.count += 1;
        codec::put_digest_reply(&mut self.body, self.number, DigestReply::Equal);
    }

    pub(super) fn put_record(&mut self, how: DigestReply, entry: &[u8]) {
        self.count += 1;
        codec::put_digest_reply(&mut self.body, self.number, how);
        put_bytes(&mut self.body, entry);
    }

    /// Answers that this node cannot compare the key.
    pub(super) fn put_unknown(&mut self) {
        self.discount();
        self.put_equal();
    }

    /// Like [`Self::put_unknown`], and withdraws the promise that was attached to this answer.
    pub(super) fn withhold(&mut self) {
        if let Some(promise) = self.promises.get_mut(self.count) {
            *promise = Epoch::NONE;
        }
        // The caller may have discounted this answer already.
        if self.unheard.last() != Some(&self.number) {
            self.discount();
        }
        self.put_equal();
    }

    /// Answers that the read must run at this seat.
    pub(super) fn put_locked(&mut self) {
        self.locked.push(self.number);
        self.put_equal();
    }

    /// Answers with this node's own digest, or with the bitmap for a batch of reads. `None`: its copy does not count.
    pub(super) fn put_witness(&mut self, digest: Option<u64>) {
        if let Some(digest) = digest {
            self.attach_digest(digest);
        }
        self.put_equal();
    }

    /// Attaches this node's digest to the next answer.
    pub(super) fn attach_digest(&mut self, digest: u64) {
        if self.digests.is_empty() {
            // The frame's other requests probably want digests too.
            self.digests.reserve(2 * self.body.capacity());
        }
        put_digest(&mut self.digests, self.number, digest);
    }

    pub(super) fn encode(&self, header: &Header, stamp: Option<[u8; 8]>, out: &mut Vec<u8>) {
        let promises = put_promises(&self.promises);
        let unheard = unless_empty(&self.unheard, put_number_list);
        let floors = unless_empty(&self.floors, put_floors);
        let locked = unless_empty(&self.locked, put_number_list);
        let fields = [
            (PROMISES, promises.as_slice()),
            (UNHEARD, unheard.as_slice()),
            (FLOORS, floors.as_slice()),
            (LOCKED, locked.as_slice()),
            (FLOOR_CHANGES, self.floor_changes.as_slice()),
            (DIGESTS, self.digests.as_slice()),
            (MARKERS, self.markers.as_slice()),
            (LATEST_STAMP, stamp.as_slice().as_flattened()),
        ];
        let fields: SmallVec<(u64, &[u8]), 8> = fields
            .into_iter()
            .filter(|(_, it)| !it.is_empty())
            .collect();
        put_extended(header, FrameKind::READ_ANSWER, &fields, out, |out| {
            out.extend_from_slice(&self.body);
        });
    }
}

fn unless_empty<T>(list: &[T], encode: impl FnOnce(&[T]) -> Vec<u8>) -> Vec<u8> {
    if list.is_empty() {
        Vec::new()
    } else {
        encode(list)
    }
}
