//! The thread that samples the memory of the process, so that a command can read its room without a system call.
//!
//! It also returns freed memory to the system. jemalloc does that only while the same thread keeps allocating, and its
//! own background threads are not available on every system.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::headroom::{free_bytes, memory_limit};
use super::memory::{purge, spare_bytes};

/// This fraction of the memory is no room. It takes what is allocated between two samples.
const RESERVE_FRACTION: u64 = 16;

/// Fewer spare bytes are not worth the page faults of their next use.
const SPARE_BYTES: u64 = 8 << 20;

/// How long spare pages may wait for reuse, as in jemalloc, unless half of the memory is in use.
const SPARE_MS: u64 = 10_000;

/// Without the thread, as in the simulator, there is always room.
static ROOM_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);

/// The bytes that the process could still take at the last sample.
#[inline]
pub(crate) fn room_bytes() -> u64 {
    ROOM_BYTES.load(Relaxed)
}

/// Whether the process is about to reach its memory limit.
#[inline]
pub(in crate::node) fn is_short() -> bool {
    room_bytes() == 0
}

/// Runs for ever.
pub(super) fn run() {
    let mut spare_ms = 0;
    loop {
        let (limit, mut free) = (memory_limit(), free_bytes());
        if spare_bytes() < SPARE_BYTES {
            spare_ms = 0;
        } else if spare_ms >= SPARE_MS || free < limit / 2 && spare_ms >= 1_000 || free < limit / 4
        {
            purge();
            (free, spare_ms) = (free_bytes(), 0);
        }
        let room = free.saturating_sub(limit / RESERVE_FRACTION);
        ROOM_BYTES.store(room, Relaxed);
        // Writes fill up to a gigabyte a second.
        let rest_ms = (room >> 20).clamp(10, 1_000);
        std::thread::sleep(Duration::from_millis(rest_ms));
        spare_ms += rest_ms;
    }
}
