//! Decides how a node stays within `storage.max_disk`: when it reclaims space, what it evicts and which writes it
//! admits. `server/disk_limit.rs` is the driver.
//!
//! Only a compaction frees space, and it writes the new files before it deletes the old ones. So a node that evicts
//! keeps its data well below the limit. The *size* here is that of the commit log and the current files of the LSM tree.

use std::collections::BTreeMap;

/// Eviction reduces the size to this percentage of the limit.
const TARGET_PERCENT: u64 = 40;

/// Eviction begins at this percentage, early enough that writes can continue while it runs.
const EVICT_PERCENT: u64 = 50;

/// Client writes wait from this percentage on. A full compaction then temporarily takes 116 % of the limit, and a flush
/// adds about 6 %.
const HOLD_PERCENT: u64 = 58;

/// Replica writes from other nodes cannot wait, so the node refuses them from this percentage on.
const SHED_PERCENT: u64 = 80;

/// A node that does not evict starts to reclaim garbage at this percentage.
const COMPACT_PERCENT: u64 = 90;

/// With the old files that backups keep open, a node that evicts may take this percentage. It is below the peak of a
/// compaction, because deleting the files takes a moment.
const BACKUP_PERCENT: u64 = 105;

/// The same for a node that does not evict. It leaves room for one compaction of a full node.
const BACKUP_NO_EVICTION_PERCENT: u64 = 210;

/// The most buckets in the histogram of eviction ranks. Keys in one bucket count as equally ranked.
const BUCKETS_MAX: usize = 4_096;

/// Which writes a node takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    All,
    /// Clients' writes wait for eviction.
    Hold,
    /// Clients' writes wait, and replica writes that add data are refused.
    Shed,
    /// Clients' writes that add data are refused.
    Refuse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) bytes: u64,
    pub(crate) evicts: bool,
}

impl Limit {
    pub(crate) fn percent(self, percent: u64) -> u64 {
        self.bytes / 100 * percent
    }

    /// Below this size, the node accepts all writes.
    pub(crate) fn admitted_bytes(self) -> u64 {
        self.percent(if self.evicts { HOLD_PERCENT } else { 100 })
    }

    /// Which writes the node accepts at this size. `is_stuck` means that eviction cannot make room.
    pub(crate) fn admission(self, size: u64, is_stuck: bool) -> Admission {
        if size < self.admitted_bytes() {
            Admission::All
        } else if is_stuck || !self.evicts {
            Admission::Refuse
        } else if size < self.percent(SHED_PERCENT) {
            Admission::Hold
        } else {
            Admission::Shed
        }
    }

    /// Whether backups may keep `old` bytes of replaced files beside data of this size.
    pub(crate) fn can_keep(self, old: u64, size: u64) -> bool {
        let most = if self.evicts {
            BACKUP_PERCENT
        } else {
            BACKUP_NO_EVICTION_PERCENT
        };
        // Indexes and filters count as old bytes, and cancelling a backup would not free them.
        old <= size / 8 || old + size <= self.percent(most)
    }

    pub(crate) fn must_reclaim(self, size: u64) -> bool {
        size >= self.percent(if self.evicts {
            EVICT_PERCENT
        } else {
            COMPACT_PERCENT
        })
    }

    /// The share of the live bytes that may stay, if a logical byte takes `ratio` bytes on disk. Tombstones displace at
    /// most half of the keys, because each eviction adds one.
    pub(crate) fn kept_share(self, usage: &Usage, ratio: f64) -> f64 {
        let target = self.percent(TARGET_PERCENT) as f64 / ratio;
        (target - usage.dead as f64).max(target / 2.0) / usage.live.max(1) as f64
    }
}

/// The result of scanning some partitions, in logical bytes (as opposed to the size of the files).
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) live: u64,
    /// Tombstones, and elements of deleted collections.
    pub(crate) dead: u64,
    /// Everything read from the LSM tree, including keys whose deletes are not flushed yet.
    pub(crate) scanned: u64,
    /// The evictable bytes by rank, without the lowest `shift` bits of the rank.
    buckets: BTreeMap<u64, u64>,
    shift: u32,
}

impl Usage {
    /// Counts a live key. Higher ranks are evicted first, and a key without a rank is never evicted.
    pub(crate) fn add(&mut self, rank: Option<u64>, bytes: u64) {
        self.live += bytes;
        if let Some(rank) = rank {
            *self.buckets.entry(rank >> self.shift).or_default() += bytes;
        }
        while self.buckets.len() > BUCKETS_MAX {
            self.shift += 1;
            for (bucket, bytes) in std::mem::take(&mut self.buckets) {
                *self.buckets.entry(bucket >> 1).or_default() += bytes;
            }
        }
    }

    /// The live bytes that the policy never evicts.
    pub(crate) fn unevictable(&self) -> u64 {
        self.live - self.buckets.values().sum::<u64>()
    }

    pub(crate) fn has_victims(&self) -> bool {
        !self.buckets.is_empty()
    }

    /// Selects the keys to evict so that `kept` bytes stay. Returns `None` if no key needs to or can be evicted.
    pub(crate) fn cutoff(&self, kept: u64) -> Option<Cutoff> {
        debug_assert!(
            self.buckets.values().sum::<u64>() <= self.live,
            "only live keys can be evicted"
        );
        let (mut left, mut cutoff) = (self.live.saturating_sub(kept), None);
        for (bucket, bytes) in self.buckets.iter().rev() {
            if left == 0 {
                break;
            }
            cutoff = Some(Cutoff {
                bucket: *bucket,
                shift: self.shift,
                left,
            });
            left = left.saturating_sub(*bytes);
        }
        cutoff
    }
}

/// Selects all keys above a bucket of ranks, and `left` bytes of the keys in it.
#[derive(Clone, Debug)]
pub(crate) struct Cutoff {
    bucket: u64,
    shift: u32,
    left: u64,
}

impl Cutoff {
    /// Whether to evict a key of this rank and size. A key in the boundary bucket uses up part of `left`.
    pub(crate) fn takes(&mut self, rank: u64, bytes: u64) -> bool {
        let bucket = rank >> self.shift;
        if bucket == self.bucket && self.left > 0 {
            self.left = self.left.saturating_sub(bytes);
            return true;
        }
        bucket > self.bucket
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cutoff_takes_the_excess_from_the_highest_ranks() {
        let ranks = || (0..50_000_u64).map(|n| n * 7_919 % 50_000);
        let mut usage = Usage::default();
        ranks().for_each(|rank| usage.add(Some(rank), 10));
        usage.add(None, 100_000);
        assert!(usage.cutoff(600_000).is_none());
        for (kept, count, lowest) in [(499_950, 10_005, 39_980), (0, 50_000, 0)] {
            let mut cutoff = usage.cutoff(kept).expect("an excess");
            let taken: Vec<u64> = ranks().filter(|rank| cutoff.takes(*rank, 10)).collect();
            assert_eq!(taken.len(), count);
            assert!(taken.iter().all(|rank| *rank >= lowest));
        }
    }
}
