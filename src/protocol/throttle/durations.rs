//! A histogram of request latencies.
//!
//! Each power of two of microseconds has four buckets ("steps"). A percentile is thus accurate to a
//! fifth, and recording a request costs one addition.

/// The number of buckets. The last holds everything from about half a minute.
pub const STEPS: usize = 96;

/// The bucket of a duration.
#[inline]
pub fn step_of(us: u64) -> usize {
    if us < 4 {
        return us as usize;
    }
    let power = us.ilog2();
    let step = (power - 1) * 4 + (us >> (power - 2) & 3) as u32;
    (step as usize).min(STEPS - 1)
}

/// The exclusive upper bound of a bucket.
fn end_of(step: usize) -> u64 {
    match step {
        0..4 => step as u64 + 1,
        _ => (5 + step as u64 % 4) << (step / 4 - 1),
    }
}

/// The number of requests in each bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Durations(pub [u64; STEPS]);

impl Default for Durations {
    fn default() -> Self {
        Self([0; STEPS])
    }
}

impl Durations {
    /// The requests recorded since the snapshot `before`.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let mut since = self.clone();
        for (count, before) in since.0.iter_mut().zip(before.0) {
            *count = count.saturating_sub(before);
        }
        since
    }

    /// The total number of requests.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The upper bound of the bucket that holds the 99th percentile, or `None` if there are no
    /// requests.
    pub fn p99_us(&self) -> Option<u64> {
        let mut longer = self.count() / 100;
        for (step, count) in self.0.iter().enumerate().rev() {
            if *count > longer {
                return Some(end_of(step));
            }
            longer -= count;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_contiguous_and_narrow() {
        for us in 0..100_000 {
            let step = step_of(us);
            assert!(us < end_of(step), "{us}");
            assert!(step == 0 || us >= end_of(step - 1), "{us}");
            assert!(end_of(step) <= us + us / 4 + 1, "{us}");
        }
        assert_eq!(step_of(u64::MAX), STEPS - 1);
    }

    #[test]
    fn p99_excludes_the_slowest_percent() {
        let mut all = Durations::default();
        assert_eq!(all.p99_us(), None);
        for us in 0..10_000 {
            all.0[step_of(us)] += 1;
        }
        let p99 = all.p99_us().unwrap();
        assert!((9_900..=12_400).contains(&p99), "{p99}");
        // One slow request sets the p99 of a small sample, but not of a large one.
        let mut few = Durations::default();
        few.0[step_of(10)] = 50;
        few.0[step_of(1_000_000)] = 1;
        assert!(few.p99_us() > Some(1_000_000));
        few.0[step_of(10)] = 500;
        assert_eq!(few.p99_us(), Some(12));
    }
}
