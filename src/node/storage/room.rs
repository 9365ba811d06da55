//! Admits a long value only if the disk has room for it. A short request, such as SETRANGE, can create such a value.
//!
//! A commit group that does not fit on the disk stops all writes of the node. So a write is admitted only if it leaves
//! the *reserve* free, which is the free space below which the node refuses writes.
//!
//! The free space shows a value only once it is logged. Until then its worker holds a *claim* on the room, so that two
//! workers cannot both be admitted to the same bytes. A worker has at most one claim, for its whole write batch.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{DiskEngine, LARGE_GROUP_BYTES};
use crate::node::status::doctor::words::size;
use crate::node::{Node, WriteBatch};

/// The reserve covers shorter values, even one from each of a thousand connections.
const LONG_BYTES: usize = 32 << 10;

/// A seat needs this many times a value's length: the log and the LSM tree each hold the value, and the reserve grows
/// by as much for its compaction.
const SEAT_COPIES: usize = 3;

/// A replica asks for less, so that it takes what a seat with an equal disk has admitted.
const REPLICA_COPIES: usize = 2;

/// A claim ends after this long if its command has written nothing, or only a patch.
const CLAIM_LIFETIME: Duration = Duration::from_secs(2);

/// Room for the value that a worker is building.
struct Claim {
    worker: ThreadId,
    bytes: u64,
    until: Instant,
}

/// What the workers share about long values.
#[derive(Default)]
pub(super) struct LongValues {
    claims: Mutex<Vec<Claim>>,
    /// A peer's value has not fitted since the control task last looked.
    has_refused_copy: AtomicBool,
}

impl LongValues {
    /// Ends this worker's claim. Call it once the free space and the dirty bytes reflect the worker's group.
    pub(super) fn end_claim(&self) {
        let worker = thread::current().id();
        self.claims.lock().retain(|it| it.worker != worker);
    }
}

impl DiskEngine {
    /// Whether `bytes` more leave the reserve free. If so, other workers count them from now on.
    #[cold]
    pub(super) fn claim_room(&self, bytes: u64) -> bool {
        let (worker, now) = (thread::current().id(), self.clock.now());
        let mut claims = self.long_values.claims.lock();
        // The new claim replaces this worker's earlier one. Expired claims go too.
        claims.retain(|it| it.worker != worker && now < it.until);
        let needed = bytes + claims.iter().map(|it| it.bytes).sum::<u64>();
        // Each SETBIT of a large bitmap comes here, so ample room costs no system call. The last reading may be a
        // second old, so it is trusted only with a margin of two.
        let last_seen_spare = self.seen_spare.load(Relaxed);
        let is_ample = 2 * (needed + self.dirty_bytes()) < last_seen_spare;
        let leaves_reserve = |free: u64| free >= needed + self.reserve_bytes();
        // If the free space cannot be determined, the write is admitted.
        let fits = is_ample || self.free_bytes().is_none_or(leaves_reserve);
        if fits {
            let until = now + CLAIM_LIFETIME;
            claims.push(Claim {
                worker,
                bytes,
                until,
            });
        }
        fits
    }

    /// Whether [`Node::fits_copy`] has refused a value since the last call. The control task takes that as a sign that
    /// this node cannot accept writes (`control/read_only.rs`).
    pub(crate) fn take_refused_copy(&self) -> bool {
        self.long_values.has_refused_copy.swap(false, Relaxed)
    }
}

/// The room on a node's disk, beside the writes that one worker has not logged yet.
#[derive(Clone, Copy, Default)]
pub(crate) struct DiskRoom<'n> {
    /// `None`: nothing is checked.
    engine: Option<&'n DiskEngine>,
    batched_bytes: usize,
}

impl DiskRoom<'_> {
    /// Checks that a value of this length may be written. The error is the reply.
    #[inline]
    pub(crate) fn check(self, bytes: usize) -> Result<(), String> {
        if bytes < LONG_BYTES || self.fits(bytes, SEAT_COPIES) {
            return Ok(());
        }
        Err(no_room(bytes))
    }

    /// Whether the disk has room for the batch as it is. Only then may the batch grow further.
    #[inline]
    pub(crate) fn holds_batch(self) -> bool {
        self.fits(0, SEAT_COPIES)
    }

    /// Claims room for `copies` times the batch and `bytes` more. A small batch is not checked.
    #[inline]
    fn fits(self, bytes: usize, copies: usize) -> bool {
        let total = self.batched_bytes + bytes;
        let claim = |engine: &DiskEngine| engine.claim_room((copies * total) as u64);
        total <= LARGE_GROUP_BYTES || self.engine.is_none_or(claim)
    }

    /// Like [`Self::fits`], for a peer's value. Records a refusal.
    #[cold]
    fn admit_copy(self, bytes: usize) -> bool {
        let fits = self.fits(bytes, REPLICA_COPIES);
        if !fits && let Some(engine) = self.engine {
            engine.long_values.has_refused_copy.store(true, Relaxed);
        }
        fits
    }
}

#[cold]
fn no_room(bytes: usize) -> String {
    let needed = size((SEAT_COPIES * bytes) as u64);
    format!(
        "MISCONF this write needs {needed} of disk space, which is not free (see storage.reserve_bytes). Nothing was \
         written"
    )
}

impl Node {
    #[inline]
    pub(crate) fn disk_room(&self, write_batch: &WriteBatch) -> DiskRoom<'_> {
        DiskRoom {
            engine: self.durable.as_deref(),
            batched_bytes: write_batch.disk_bytes(),
        }
    }

    /// Whether the disk has room for a peer's value of this length.
    #[inline]
    pub(crate) fn fits_copy(&self, bytes: usize, write_batch: &WriteBatch) -> bool {
        bytes < LONG_BYTES || self.disk_room(write_batch).admit_copy(bytes)
    }
}
