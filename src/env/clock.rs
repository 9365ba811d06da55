//! Clocks: wall time for data, monotonic time for durations and deadlines.

#[cfg(feature = "simulation")]
pub(crate) mod stopped;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::types::WallMs;

/// Where a node takes its time from: the system's clocks, or one that a test moves.
#[derive(Clone, Debug, Default)]
pub enum Clock {
    /// The machine's clocks.
    #[default]
    System,
    /// Wall milliseconds set by hand; shared by all clones.
    Manual(Arc<AtomicU64>),
    /// The clocks of a simulated machine. Monotonic time is the runtime's, which advances only when all tasks are
    /// waiting. Wall time adds this offset in milliseconds.
    #[cfg(feature = "simulation")]
    Simulated(Arc<AtomicU64>),
}

impl Clock {
    /// Wall-clock milliseconds since the epoch.
    pub fn wall(&self) -> WallMs {
        match self {
            Self::System => WallMs(
                SystemTime::now()
                    .duration_since(UNIX_EPOCH)
                    .map_or(0, |d| d.as_millis() as u64),
            ),
            Self::Manual(ms) => WallMs(ms.load(Ordering::Relaxed)),
            #[cfg(feature = "simulation")]
            Self::Simulated(ahead_ms) => WallMs(
                ahead_ms
                    .load(Ordering::Relaxed)
                    .wrapping_add(simulated_ms()),
            ),
        }
    }

    /// Wall-clock microseconds since the epoch, for TIME and MONITOR.
    pub fn wall_micros(&self) -> u64 {
        match self {
            Self::System => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |d| d.as_micros() as u64),
            Self::Manual(ms) => ms.load(Ordering::Relaxed) * 1_000,
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => self.wall().0 * 1_000,
        }
    }

    /// Whether this is the clock of a simulated machine, which has no threads.
    pub(crate) fn is_simulated(&self) -> bool {
        !matches!(self, Self::System | Self::Manual(_))
    }

    /// Now, for measuring durations.
    pub fn now(&self) -> Instant {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(machine) => stopped::now(machine),
            _ => Instant::now(),
        }
    }
}

/// Sleeps on the tokio timer.
pub async fn sleep(duration: Duration) {
    #[cfg(feature = "simulation")]
    stopped::sleep(duration).await;
    #[cfg(not(feature = "simulation"))]
    tokio::time::sleep(duration).await;
}

#[cfg(feature = "simulation")]
thread_local! {
    static BEGAN: std::cell::Cell<Option<tokio::time::Instant>> = const { std::cell::Cell::new(None) };
}

/// Starts simulated time on this thread, at zero.
#[cfg(feature = "simulation")]
pub fn begin_simulation() -> tokio::time::Instant {
    let now = tokio::time::Instant::now();
    BEGAN.set(Some(now));
    stopped::forget();
    now
}

/// Milliseconds since the simulation of this thread began.
#[cfg(feature = "simulation")]
pub fn simulated_ms() -> u64 {
    BEGAN
        .get()
        .map_or(0, |began| began.elapsed().as_millis() as u64)
}
