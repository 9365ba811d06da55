//! The eviction policies. Records the accesses of keys, and scores keys for eviction. The callers pick the victims.
//!
//! The memory engine deletes keys according to Redis's `maxmemory-policy`. The disk engine uses the same access times
//! to drop clean copies from its cache, and to evict at `storage.max_disk`.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use super::replicated::Pressure;
use crate::env::rng::{Sampler, sample_u64};
use crate::store::table::{Entry, entry};

/// Redis's eviction policies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EvictionPolicy {
    /// Refuse writes.
    #[default]
    NoEviction,
    /// The least recently used key.
    AllKeysLru,
    /// The least frequently used key.
    AllKeysLfu,
    /// Any key.
    AllKeysRandom,
    /// The least recently used key with an expiry.
    VolatileLru,
    /// The least frequently used key with an expiry.
    VolatileLfu,
    /// Any key with an expiry.
    VolatileRandom,
    /// The key that expires soonest.
    VolatileTtl,
}

const NAMES: [(&str, EvictionPolicy); 8] = [
    ("noeviction", EvictionPolicy::NoEviction),
    ("allkeys-lru", EvictionPolicy::AllKeysLru),
    ("allkeys-lfu", EvictionPolicy::AllKeysLfu),
    ("allkeys-random", EvictionPolicy::AllKeysRandom),
    ("volatile-lru", EvictionPolicy::VolatileLru),
    ("volatile-lfu", EvictionPolicy::VolatileLfu),
    ("volatile-random", EvictionPolicy::VolatileRandom),
    ("volatile-ttl", EvictionPolicy::VolatileTtl),
];

impl EvictionPolicy {
    /// By Redis's name.
    pub fn parse(name: &str) -> Option<Self> {
        NAMES
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, p)| *p)
    }

    /// All names, for error messages.
    #[cfg(any(test, feature = "simulation"))]
    pub fn names() -> impl Iterator<Item = &'static str> {
        NAMES.iter().map(|(name, _)| *name)
    }

    /// Does it count frequency rather than recency?
    pub fn counts_frequency(self) -> bool {
        matches!(self, Self::AllKeysLfu | Self::VolatileLfu)
    }

    /// Does it only look at keys with an expiry?
    pub fn only_volatile(self) -> bool {
        matches!(
            self,
            Self::VolatileLru | Self::VolatileLfu | Self::VolatileRandom | Self::VolatileTtl
        )
    }
}

/// Eviction settings as the hot path reads them.
#[derive(Debug, Default)]
pub struct Eviction {
    /// The policy's index in `NAMES`.
    policy: AtomicU8,
    /// The limit on the memtable's logical size, or 0 for no limit.
    pub bound: AtomicU64,
    pub pressure: Pressure,
}

impl Eviction {
    /// The policy.
    #[inline]
    pub fn policy(&self) -> EvictionPolicy {
        let number = usize::from(self.policy.load(Ordering::Relaxed));
        NAMES
            .get(number)
            .map_or(EvictionPolicy::NoEviction, |(_, policy)| *policy)
    }

    /// Whether keys are evicted at the memory limit.
    pub fn is_on(&self) -> bool {
        self.bound.load(Ordering::Relaxed) > 0 && self.has_policy()
    }

    /// Whether the policy allows evicting keys.
    #[inline]
    pub fn has_policy(&self) -> bool {
        self.policy() != EvictionPolicy::NoEviction
    }

    /// Changes the policy.
    pub fn set_policy(&self, policy: EvictionPolicy) {
        let number = NAMES
            .iter()
            .position(|(_, known)| *known == policy)
            .unwrap_or_default();
        self.policy.store(number as u8, Ordering::Relaxed);
    }
}

/// The initial frequency of a key. It is above 0, so that new keys are not evicted first.
pub const LFU_START: u32 = 5;
/// Minutes for one step of decay.
const LFU_DECAY_MINUTES: u32 = 1;
/// Redis's `lfu-log-factor`: each step of the frequency takes about this many more accesses than the one before.
const LFU_FACTOR: u32 = 10;

/// Records an access in an entry. LRU stores the time in seconds. LFU stores Redis's logarithmic counter: 16 bits of
/// minutes and 8 bits of count.
#[derive(Clone, Copy, Debug)]
pub struct Use {
    /// Seconds since the node started.
    pub now: u32,
    /// The policy is LFU.
    pub frequency: bool,
}

impl Use {
    /// The initial value for a new entry.
    #[inline]
    pub fn first(self) -> u32 {
        if self.frequency {
            used_often(self.now, LFU_START as u8)
        } else {
            self.now
        }
    }

    /// Records an access.
    #[inline]
    pub fn touch(self, entry: &mut Entry) {
        if self.frequency {
            self.count(entry, sample_u64() as u32);
        } else if entry.used() != self.now {
            entry.set_used(self.now);
        }
    }

    /// Records a write, before it changes the entry. A recreated key starts without earlier accesses.
    #[inline]
    pub fn write(self, entry: &mut Entry) {
        if entry.is(entry::COUNTED) {
            self.touch(entry);
        } else {
            entry.set_used(self.first());
        }
    }

    /// Whether recording an access would leave the entry unchanged.
    #[inline]
    pub fn is_noted(self, entry: &Entry) -> bool {
        !self.frequency && entry.used() == self.now
    }

    /// Ranks an entry by the time since its last access, longest highest. LFU knows only the minute, so its frequency
    /// decides within one.
    pub fn idle_rank(self, entry: &Entry) -> u32 {
        let used = entry.used();
        if self.frequency {
            idle_minutes(used, self.now) << 8 | (0xFF - (used & 0xFF))
        } else {
            self.now.wrapping_sub(used)
        }
    }

    /// Decays the frequency, and then increments it with a probability that falls as it grows. `chance` is random.
    fn count(self, entry: &mut Entry, chance: u32) {
        let count = decayed(entry.used(), self.now);
        let base = count.saturating_sub(LFU_START);
        let grow = count < 255 && chance.is_multiple_of(base * LFU_FACTOR + 1);
        entry.set_used(used_often(self.now, count as u8 + u8::from(grow)));
    }
}

/// Encodes the LFU value of an entry that is accessed now and has this frequency.
pub fn used_often(now: u32, count: u8) -> u32 {
    ((now / 60) & 0xFFFF) << 8 | u32::from(count)
}

/// Decodes the frequency from the LFU value `used`, and applies its decay up to `now`.
pub fn decayed(used: u32, now: u32) -> u32 {
    (used & 0xFF).saturating_sub(idle_minutes(used, now) / LFU_DECAY_MINUTES)
}

/// The minutes since the last access, from the LFU value `used`.
fn idle_minutes(used: u32, now: u32) -> u32 {
    (now / 60).wrapping_sub(used >> 8) & 0xFFFF
}

/// An entry's eviction priority. Higher values are evicted first.
pub fn idleness(
    entry: &Entry,
    expiry_ms: Option<u64>,
    policy: EvictionPolicy,
    now: u32,
    sampler: &mut Sampler,
) -> u64 {
    match policy {
        EvictionPolicy::AllKeysLfu | EvictionPolicy::VolatileLfu => {
            255 - u64::from(decayed(entry.used(), now))
        }
        // The soonest expiry ranks highest, and a key without one lowest.
        EvictionPolicy::VolatileTtl => u64::MAX - expiry_ms.unwrap_or(u64::MAX),
        EvictionPolicy::AllKeysRandom | EvictionPolicy::VolatileRandom => sampler.bits(),
        // LRU: the seconds since the last access.
        _ => u64::from(now.wrapping_sub(entry.used())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_names_are_parsed() {
        for (name, policy) in NAMES {
            assert_eq!(EvictionPolicy::parse(name), Some(policy));
        }
        assert_eq!(EvictionPolicy::parse("nosuch"), None);
    }

    #[test]
    fn frequency_grows_ever_slower_and_decays() {
        let mut entry = Entry::marker(b"k", 0);
        let (now, frequency) = (0, true);
        let used = Use { now, frequency };
        entry.set_used(used.first());
        for _ in 0..1_000 {
            used.count(&mut entry, 0);
        }
        assert_eq!(decayed(entry.used(), 0), 255);
        assert_eq!(decayed(entry.used(), 100 * 60), 155);
        assert_eq!(decayed(entry.used(), 1_000 * 60), 0);
    }
}
