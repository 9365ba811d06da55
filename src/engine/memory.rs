//! Memory as the allocator and the kernel see it.
//!
//! - `headroom`: refuses a large value whose copies would not fit.
//! - `memory_watch`: samples how much more memory the process may take.

pub mod headroom;
pub mod memory_watch;

use std::sync::atomic::{AtomicU64, Ordering};

use crate::config::proc_field_bytes;
use crate::engine::Keyspace;
use crate::env::arena;

/// Figures for INFO memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryFigures {
    /// Allocated by the program.
    pub allocated: u64,
    /// In pages that hold allocations.
    pub active: u64,
    /// In memory, by the allocator's count.
    pub resident: u64,
    /// The highest `allocated` reported so far.
    pub peak: u64,
    /// Resident set of the process.
    pub rss: u64,
    /// The logical size of the memtables.
    pub table: u64,
}

/// The field of `/proc/self/statm` for data and stacks.
const DATA: usize = 5;

static PEAK: AtomicU64 = AtomicU64::new(0);

/// The logical size of the memtables.
pub fn table_bytes(keyspace: &Keyspace) -> u64 {
    keyspace.sums.table_bytes.load(Ordering::Relaxed).max(0) as u64
}

/// Reads the current figures.
pub fn figures(keyspace: &Keyspace) -> MemoryFigures {
    let table = table_bytes(keyspace);
    let rss = resident_set();
    // Without the allocator's statistics, the memtables and the resident set serve as estimates.
    let (allocated, active, resident) = allocator().unwrap_or((table, table, rss));
    let peak = PEAK.fetch_max(allocated, Ordering::Relaxed).max(allocated);
    MemoryFigures {
        allocated,
        active,
        resident,
        peak,
        rss,
        table,
    }
}

/// The allocated bytes, including spare capacity that is not resident. 0 if the allocator does not count them.
fn allocated() -> u64 {
    allocator().map_or(0, |(allocated, ..)| allocated)
}

/// The allocated, active and resident bytes, as in `MemoryFigures`.
#[cfg(feature = "jemalloc")]
fn allocator() -> Option<(u64, u64, u64)> {
    use tikv_jemalloc_ctl::{epoch, stats};
    // jemalloc caches its statistics until its epoch advances.
    epoch::advance().ok()?;
    let read = |value: Result<usize, tikv_jemalloc_ctl::Error>| value.ok().map(|n| n as u64);
    Some((
        read(stats::allocated::read())?,
        read(stats::active::read())?,
        read(stats::resident::read())?,
    ))
}

#[cfg(not(feature = "jemalloc"))]
fn allocator() -> Option<(u64, u64, u64)> {
    None
}

/// Returns the allocator's free pages to the system.
#[cfg(feature = "jemalloc")]
pub fn purge() {
    use tikv_jemalloc_ctl::arenas;
    /// Serializes purges. Each sets the decay time to 0 and restores it, so a concurrent one could restore that 0.
    static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _turn = TURN.lock();
    for number in 0..arenas::narenas::read().unwrap_or(0) {
        if let Err(error) = arena::purge(number) {
            tracing::warn!(%error, "failed to return free memory to the system");
        }
    }
}

/// The system's allocator decides by itself.
#[cfg(not(feature = "jemalloc"))]
pub fn purge() {}

/// The bytes that [`purge`] could return.
pub(super) fn spare_bytes() -> u64 {
    allocator().map_or(0, |(_, active, resident)| resident.saturating_sub(active))
}

/// The bytes that count against `ulimit`, without those that the allocator can use again. They include the stacks.
pub(super) fn mapped() -> u64 {
    // This comes first, because it refreshes the allocator's statistics that `reusable_bytes` reads.
    let allocated = allocated();
    allocated.max(statm(DATA).saturating_sub(arena::reusable_bytes()))
}

/// Whether one allocation of `bytes` would find a free address range under a `ulimit` of `limit`.
pub(super) fn has_free_range(bytes: u64, limit: u64) -> bool {
    // The allocator rounds a size up by as much as a quarter.
    let bytes = bytes + bytes / 4;
    // `allocator` refreshes the statistics.
    statm(DATA) + bytes <= limit
        || allocator().is_some() && bytes <= arena::longest_reusable_range()
}

/// The bytes of the process in memory and in swap. Under a limit, the kernel swaps pages out before the resident set
/// reaches it.
pub(super) fn occupied_bytes() -> u64 {
    occupied_in(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
}

fn occupied_in(status: &str) -> u64 {
    let field = |name| proc_field_bytes(status, name).unwrap_or(0);
    field("VmRSS:") + field("VmSwap:")
}

fn resident_set() -> u64 {
    const RESIDENT: usize = 1;
    statm(RESIDENT)
}

/// A field of `/proc/self/statm`, in bytes.
fn statm(field: usize) -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm
        .split(' ')
        .nth(field)
        .and_then(|pages| pages.parse().ok())
        .unwrap_or(0);
    pages * rustix::param::page_size() as u64
}

/// Seconds of CPU of this process, system and user.
pub fn cpu_seconds() -> (f64, f64) {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The process name may hold spaces, so fields are counted from its closing parenthesis.
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let fields: Vec<&str> = after_name.split(' ').collect();
    let ticks = |index: usize| {
        fields
            .get(index)
            .and_then(|f| f.parse::<f64>().ok())
            .unwrap_or(0.0)
    };
    let hertz = rustix::param::clock_ticks_per_second() as f64;
    // These are `stime` and `utime` in proc(5).
    (ticks(13) / hertz, ticks(12) / hertz)
}

#[cfg(test)]
mod tests {
    #[test]
    fn swapped_pages_count() {
        let status = "VmHWM:\t  900 kB\nVmRSS:\t  300 kB\nRssAnon:\t 200 kB\nVmSwap:\t   40 kB\n";
        assert_eq!(super::occupied_in(status), 340 << 10);
    }
}
