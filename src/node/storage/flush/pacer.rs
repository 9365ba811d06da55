//! Makes writes wait for the flusher, as `protocol::write_pace` decides.
//!
//! A client's write waits before it runs. A peer's write cannot, because its link carries other requests too. So a
//! replica that is far behind delays its commits instead, and with them the acknowledgements.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use crate::env::clock::sleep;
use crate::node::storage::{DiskEngine, PEER_DIRTY_FACTOR};
use crate::protocol::write_pace::{Grants, WriteBuffer};

/// The pause before a waiting write or commit checks again.
pub(in crate::node::storage) const HOLD: Duration = Duration::from_millis(5);

/// A commit pauses at most this often. It then counts as slow, so a replica that alone is behind gets skipped.
const COMMIT_HOLDS_MAX: usize = 20;

/// The flusher changes this for each record, so it has a cache line of its own.
#[derive(Default)]
#[repr(align(64))]
pub(in crate::node::storage) struct Pacer {
    /// The dirty bytes that the running flush has passed to the LSM tree.
    flushed: AtomicU64,
    /// The last grant.
    granted: AtomicU64,
    grants: Mutex<Grants>,
}

impl Pacer {
    pub(super) fn note_flushed(&self, bytes: u64) {
        self.flushed.fetch_add(bytes, Relaxed);
    }

    pub(super) fn end_flush(&self) {
        let mut grants = self.grants.lock();
        *grants = Grants::default();
        self.granted.store(0, Relaxed);
        self.flushed.store(0, Relaxed);
    }
}

impl DiskEngine {
    /// The write buffer with `factor` times its limit, unless it has ample room.
    #[inline]
    fn tight_buffer(&self, factor: u64) -> Option<WriteBuffer> {
        let limit = self.limits.dirty_bytes().saturating_mul(factor);
        let dirty = self.dirty_bytes();
        WriteBuffer::is_near_limit(limit, dirty).then(|| WriteBuffer {
            limit,
            dirty,
            flushed: self.pacer.flushed.load(Relaxed),
        })
    }

    /// Whether the unflushed data is so near `storage.dirty_bytes` that writes are slowed down.
    pub fn is_behind(&self) -> bool {
        self.tight_buffer(1).is_some_and(WriteBuffer::is_behind)
    }

    /// Whether a client's write must wait for the flusher now.
    #[inline]
    pub(in crate::node::storage) fn paces_writes(&self) -> bool {
        let holds = |it: WriteBuffer| it.holds_writes(self.pacer.granted.load(Relaxed));
        self.tight_buffer(1).is_some_and(holds)
    }

    /// Whether writes wait, and the flusher makes no room for them.
    pub(crate) fn is_flush_stalled(&self) -> bool {
        (self.tight_buffer(1)).is_some_and(|it| self.pacer.grants.lock().is_stalled(it))
    }

    /// Lets a few writes pass if they have waited long enough.
    pub(in crate::node::storage) fn grant_writes(&self, now_ms: u64) {
        let Some(buffer) = self.tight_buffer(1) else {
            return;
        };
        let mut grants = self.pacer.grants.lock();
        if let Some(granted) = grants.take(buffer, now_ms) {
            self.pacer.granted.store(granted, Relaxed);
            // An idle flusher would notice the dirty records only at its next step.
            self.flusher.wake();
        }
    }

    /// Whether peers' writes have outrun the flusher, and are not refused yet.
    #[inline]
    pub(in crate::node::storage) fn paces_commits(&self) -> bool {
        (self.tight_buffer(PEER_DIRTY_FACTOR))
            .is_some_and(|it| it.is_behind() && it.dirty <= it.limit)
    }

    pub(in crate::node::storage) async fn pace_commit(&self) {
        for _ in (0..COMMIT_HOLDS_MAX).take_while(|_| self.paces_commits()) {
            sleep(HOLD).await;
        }
    }
}
