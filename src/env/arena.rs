//! Lets the threads of a process share one arena of the allocator.
//!
//! jemalloc returns the pages of freed memory, but keeps their address range for the arena that had them. `ulimit`
//! counts that range. With an arena for each thread, what one client has freed would be lost to all others.

#[cfg(feature = "jemalloc")]
use tikv_jemalloc_ctl::{Access, AsName as _};

/// The shared arena's number. It also serves huge allocations, unlike the arenas that jemalloc creates by itself.
#[cfg(feature = "jemalloc")]
static SHARED: std::sync::OnceLock<u32> = std::sync::OnceLock::new();

/// From now on, this thread and each new one of [`super::task`] allocate from one arena.
pub(crate) fn share() {
    #[cfg(feature = "jemalloc")]
    match Access::<u32>::read("arenas.create\0".name()) {
        Ok(arena) => {
            SHARED.get_or_init(|| arena);
        }
        Err(error) => tracing::warn!(%error, "failed to create a shared memory arena"),
    }
    join();
}

/// Moves the calling thread to the shared arena, if there is one.
pub(crate) fn join() {
    #[cfg(feature = "jemalloc")]
    if let Some(arena) = SHARED.get()
        && let Err(error) = "thread.arena\0".name().write(*arena)
    {
        tracing::warn!(%error, "failed to join the shared memory arena");
    }
}

/// The address space that the allocator has kept for reuse, when it last updated its statistics.
#[cfg(feature = "jemalloc")]
pub(crate) fn reusable_bytes() -> u64 {
    let name = SHARED.get().map_or_else(
        || "stats.retained\0".to_owned(),
        |arena| format!("stats.arenas.{arena}.retained\0"),
    );
    Access::<usize>::read(name.as_str().name()).map_or(0, |bytes| bytes as u64)
}

/// The system's allocator unmaps what it does not need.
#[cfg(not(feature = "jemalloc"))]
pub(crate) fn reusable_bytes() -> u64 {
    0
}

/// The length of the longest address range that the shared arena has kept, by the statistics of [`reusable_bytes`].
#[cfg(feature = "jemalloc")]
pub(crate) fn longest_reusable_range() -> u64 {
    let read = |class: usize, figure: &str| {
        let name = format!("stats.arenas.{}.extents.{class}.{figure}\0", SHARED.get()?);
        Access::<usize>::read(name.as_str().name()).ok()
    };
    // jemalloc counts the ranges of each size class. A read beyond the last class fails.
    let means = (0..).map_while(|class| match read(class, "nretained")? {
        0 => Some(0),
        count => Some(read(class, "retained_bytes")? / count),
    });
    means.max().unwrap_or(0) as u64
}

#[cfg(not(feature = "jemalloc"))]
pub(crate) fn longest_reusable_range() -> u64 {
    0
}
