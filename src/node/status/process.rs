//! The memory and the CPU time of the process, for INFO.
//!
//! Asking the kernel and the allocator costs more than the rest of INFO, which many libraries send on each new
//! connection. So calls in quick succession share one reading.

use parking_lot::Mutex;

use crate::engine::Keyspace;
use crate::engine::memory::{self, MemoryFigures};

/// A reading serves for this long. The kernel reports CPU time in such steps.
const AGE_MAX_MS: u64 = 10;

/// Memory is read again once the data has changed by this much, so that a client sees the effect of its last command.
/// The allocator's count is no more exact, because of its caches.
const CHANGE_MAX_BYTES: u64 = 16 << 10;

/// A value, and the monotonic time at which it was read.
#[derive(Debug, Default)]
struct Reading<T>(Mutex<Option<(T, u64)>>);

impl<T: Copy> Reading<T> {
    fn get(&self, now_ms: u64, is_current: impl FnOnce(&T) -> bool, read: impl FnOnce() -> T) -> T {
        let mut last = self.0.lock();
        let recent = last.filter(|(value, at_ms)| now_ms < at_ms + AGE_MAX_MS && is_current(value));
        last.insert(recent.unwrap_or_else(|| (read(), now_ms))).0
    }
}

/// The latest readings.
#[derive(Debug, Default)]
pub struct ProcessReadings {
    memory: Reading<MemoryFigures>,
    cpu: Reading<(f64, f64)>,
}

impl ProcessReadings {
    pub fn memory(&self, keyspace: &Keyspace, now_ms: u64) -> MemoryFigures {
        let table = memory::table_bytes(keyspace);
        let is_current = |it: &MemoryFigures| it.table.abs_diff(table) < CHANGE_MAX_BYTES;
        let figures = self
            .memory
            .get(now_ms, is_current, || memory::figures(keyspace));
        MemoryFigures { table, ..figures }
    }

    /// Seconds in the system and in the program.
    pub fn cpu_seconds(&self, now_ms: u64) -> (f64, f64) {
        self.cpu.get(now_ms, |_| true, memory::cpu_seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_shared_while_it_is_recent_and_current() {
        let reading = Reading::default();
        let get = |now_ms, is_current| reading.get(now_ms, |_| is_current, || now_ms);
        assert_eq!([get(5, true), get(5 + AGE_MAX_MS - 1, true)], [5, 5]);
        assert_eq!(get(5 + AGE_MAX_MS, true), 5 + AGE_MAX_MS);
        assert_eq!(get(6 + AGE_MAX_MS, false), 6 + AGE_MAX_MS);
    }
}
