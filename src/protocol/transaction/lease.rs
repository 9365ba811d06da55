//! How long a lease an executor asks for, and when it renews it.
//!
//! A run on copies occupies the executor's worker, which can renew nothing meanwhile. So the lease must cover the next
//! run in advance, and grows with the work so far. A small transaction keeps a short lease, because its keys stay
//! locked for that long if its executor dies.

use crate::types::MonoMs;

/// A step or a run gets a millisecond for this many keys, which is several times what it needs.
const KEYS_PER_MS: usize = 10;

/// A run gets a millisecond for this many bytes of a whole collection, because a script may use each element as a key.
const BYTES_PER_MS: usize = 500;

/// The next run may take this many times as long as all before it, because it gets further.
const RUN_GROWTH: u64 = 4;

/// Half the time for which other requests wait for a running transaction.
const ALLOWANCE_MAX_MS: u64 = 15_000;

/// The longest lease, unless a script has run for over half of it.
const LEASE_MAX_MS: u64 = 15_000;

/// A restart asks for at most this many times the last lease. The attempt may have been long only because its node has
/// stalled, and a release is easily lost just then.
const RESTART_GROWTH: u64 = 4;

/// The lease for the restart of an attempt that has taken `took_ms`, of which its commands have run for `running_ms`.
pub fn lease_of_restart(lease_ms: u64, took_ms: u64, running_ms: u64) -> u64 {
    let most_ms = LEASE_MAX_MS
        .min(RESTART_GROWTH * lease_ms)
        .max(2 * running_ms);
    (2 * took_ms).min(most_ms).max(lease_ms)
}

/// The lease of one attempt, at all its seats.
#[derive(Debug)]
pub struct Lease {
    /// The length for an attempt that has done no work.
    base_ms: u64,
    /// No seat ends the lease before this.
    until: MonoMs,
    /// The keys that the attempt has asked for.
    pub keys: usize,
    /// The size of the keys that it has asked for whole.
    pub bytes: usize,
    /// The time that its runs have taken.
    pub running_ms: u64,
}

impl Lease {
    pub fn new(base_ms: u64) -> Self {
        Self {
            base_ms,
            until: MonoMs(0),
            keys: 0,
            bytes: 0,
            running_ms: 0,
        }
    }

    /// The extra time that the attempt's next step or run may take.
    pub fn allowance_ms(&self) -> u64 {
        let for_size = (self.keys / KEYS_PER_MS + self.bytes / BYTES_PER_MS) as u64;
        ALLOWANCE_MAX_MS.min(for_size + RUN_GROWTH * self.running_ms)
    }

    pub fn length_ms(&self) -> u64 {
        self.base_ms + self.allowance_ms()
    }

    /// Returns whether the executor must renew the lease at all seats now, and assumes that it does. A small
    /// transaction does so only if it `has_round` to send anyway.
    pub fn renew(&mut self, now: MonoMs, has_round: bool) -> bool {
        let (until, margin_ms) = (now.0 + self.length_ms(), self.base_ms / 2);
        let is_due =
            until > self.until.0 + margin_ms && (has_round || self.allowance_ms() > margin_ms);
        if is_due {
            self.until = MonoMs(until);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted() -> Lease {
        let mut lease = Lease::new(400);
        lease.keys = 2;
        assert!(lease.renew(MonoMs(0), true));
        lease
    }

    #[test]
    fn a_small_transaction_renews_at_half_time_and_adds_no_round() {
        let mut lease = granted();
        assert_eq!(lease.length_ms(), 400);
        assert!(!lease.renew(MonoMs(200), true));
        assert!(!lease.renew(MonoMs(300), false));
        assert!(lease.renew(MonoMs(300), true));
        assert!(!lease.renew(MonoMs(500), true));
    }

    /// Regression: after a stall of 5 s, a lock whose release was lost stayed for 11 s.
    #[test]
    fn only_its_own_commands_give_a_restart_a_long_lease_at_once() {
        assert_eq!(lease_of_restart(400, 5, 0), 400);
        assert_eq!(lease_of_restart(400, 500, 0), 1_000);
        assert_eq!(lease_of_restart(400, 5_400, 0), 1_600);
        assert_eq!(lease_of_restart(6_400, 20_000, 0), LEASE_MAX_MS);
        assert_eq!(lease_of_restart(400, 20_000, 19_000), 38_000);
    }

    #[test]
    fn each_kind_of_work_extends_the_lease_in_advance() {
        let kinds: [fn(&mut Lease); 3] = [
            |lease| lease.keys = 20_000,
            |lease| lease.bytes = 1_000_000,
            |lease| lease.running_ms = 500,
        ];
        for add in kinds {
            let mut lease = granted();
            add(&mut lease);
            assert!(lease.renew(MonoMs(1), false));
            assert_eq!(lease.length_ms(), 2_400);
            assert!(!lease.renew(MonoMs(2), false));
            lease.keys = 10_000_000;
            assert_eq!(lease.allowance_ms(), ALLOWANCE_MAX_MS);
        }
    }
}
