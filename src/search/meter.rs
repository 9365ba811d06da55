//! Counts the work of a query, to bound it and to let the caller cancel it.

use super::SearchError;

/// The steps between two calls of the callback, which may read a clock. They take about 0.2 ms.
const STEPS_PER_CHECK: u64 = 16_384;

/// Comparing or copying so many bytes counts as one step.
const BYTES_PER_STEP: usize = 32;

/// Why work has stopped. It is small, because hot loops return it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stop {
    Cancelled,
    TooCostly,
    NoMemory,
}

impl From<Stop> for SearchError {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Cancelled => Self::Cancelled,
            Stop::NoMemory => Self::NoMemory,
            Stop::TooCostly => Self::Limit("the query is too costly".to_owned()),
        }
    }
}

pub(super) struct Meter<'a> {
    spent: u64,
    next_check: u64,
    limit: u64,
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a> Meter<'a> {
    pub(super) fn new(limit: u64, is_cancelled: &'a dyn Fn() -> bool) -> Self {
        Self {
            spent: 0,
            next_check: 0,
            limit,
            is_cancelled,
        }
    }

    /// Counts steps that the caller is about to take.
    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Stop> {
        self.spent = self.spent.saturating_add(steps as u64);
        if self.spent < self.next_check {
            return Ok(());
        }
        self.check()
    }

    /// Counts one step, and more for a long text.
    #[inline]
    pub(super) fn spend_on_bytes(&mut self, bytes: usize) -> Result<(), Stop> {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    #[cold]
    fn check(&mut self) -> Result<(), Stop> {
        if self.spent > self.limit {
            return Err(Stop::TooCostly);
        }
        if (self.is_cancelled)() {
            return Err(Stop::Cancelled);
        }
        self.next_check = self.spent + STEPS_PER_CHECK;
        Ok(())
    }
}
