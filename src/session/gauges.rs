//! The figures of a connection that reports sum over all connections.
//!
//! A connection adds each change to the node's totals, so that no report has to visit the connections.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, OnceLock};

/// A figure of one connection. All but the last are 0 or 1.
#[derive(Clone, Copy, Debug)]
pub enum Gauge {
    /// It waits inside a command, such as BLPOP or WAIT, or for CLIENT PAUSE.
    Blocked,
    /// It has subscriptions.
    Subscribed,
    /// It watches keys.
    Watching,
    /// Bytes of replies that are not written yet.
    OutputBytes,
}

const ALL: [Gauge; 4] = [
    Gauge::Blocked,
    Gauge::Subscribed,
    Gauge::Watching,
    Gauge::OutputBytes,
];

impl Gauge {
    #[inline]
    fn of<T>(self, slots: &[T; ALL.len()]) -> &T {
        slots.get(self as usize).expect("each gauge has a slot")
    }
}

/// The sums over the registered connections.
#[derive(Debug, Default)]
pub(super) struct Totals([AtomicI64; ALL.len()]);

impl Totals {
    pub(super) fn get(&self, gauge: Gauge) -> u64 {
        // Two threads can add their changes of one connection in either order.
        gauge.of(&self.0).load(Relaxed).max(0).cast_unsigned()
    }
}

/// The gauges of one connection.
#[derive(Debug, Default)]
pub struct Gauges {
    values: [AtomicU64; ALL.len()],
    /// The session of a peer's requests is never registered, and counts nowhere.
    totals: OnceLock<Arc<Totals>>,
}

impl Gauges {
    #[inline]
    pub fn get(&self, gauge: Gauge) -> u64 {
        gauge.of(&self.values).load(SeqCst)
    }

    /// An unchanged value, which is the usual case, writes no memory.
    #[inline]
    pub fn set(&self, gauge: Gauge, value: u64) {
        if self.get(gauge) != value {
            let before = gauge.of(&self.values).swap(value, SeqCst);
            if let Some(totals) = self.totals.get() {
                let change = value.wrapping_sub(before).cast_signed();
                gauge.of(&totals.0).fetch_add(change, Relaxed);
            }
        }
    }

    /// Makes a new connection count.
    pub(super) fn register(&self, totals: &Arc<Totals>) {
        debug_assert!(ALL.into_iter().all(|it| self.get(it) == 0));
        self.totals.get_or_init(|| Arc::clone(totals));
    }

    pub(super) fn clear(&self) {
        ALL.into_iter().for_each(|gauge| self.set(gauge, 0));
    }
}

impl Drop for Gauges {
    fn drop(&mut self) {
        self.clear();
    }
}
