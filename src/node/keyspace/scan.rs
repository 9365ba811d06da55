//! Operations on the whole keyspace: SCAN, KEYS, RANDOMKEY and counts.
//!
//! Scans lock one partition at a time, unless the caller holds them all.
//!
//! SCAN's cursor is 1 + (partition, 12 bits | the token's top 40 bits). It is below 2^53, stateless, and valid on any
//! node and after a restart. Keys that share these bits are returned in one reply. A key that exists throughout a scan
//! is returned at least once.
//!
//! A *token* is the hash that orders the keys of a partition. The memtable is divided into *pages*, each with one range
//! of tokens. A step reads a page, adds the *cold* keys that only the LSM tree has in that range, and repeats until it
//! has enough keys or has used its budget. A partition is `complete` if it has no cold keys.

mod cold;
mod digests;
pub(in crate::node) mod recount;
mod select;
pub(in crate::node) mod stored;
mod unreaped;

pub use digests::{HeldPage, Wanted};
pub(crate) use select::Select;
pub(in crate::node) use stored::{TokenRange, read_stored};

use std::collections::BTreeSet;

use super::Place;
use super::locked::Locked;
use crate::env::rng::Sampler;
use crate::node::storage::DiskEngine;
use crate::record::{Collection, Kind};
use crate::store::table::{Slot, entry};
use crate::types::{Database, PartitionId, Token};

/// Bits of the token in a cursor.
const TOKEN_BITS: u32 = 40;

/// The result of one scan step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scanned {
    /// Where the next step begins, or 0 at the end.
    pub cursor: u64,
    /// Live keys, and the type that each shows.
    pub keys: Vec<(Vec<u8>, Kind)>,
}

/// What INFO shows of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseSummary {
    /// The number of keys, including expired ones that are not reaped yet.
    pub keys: u64,
    /// Hot keys with a deadline.
    pub expires: u64,
    /// Their average remaining TTL, in milliseconds.
    pub average_ttl_ms: u64,
}

/// Entries that a step may examine per requested key. Skipped entries cost time too, and a step blocks its worker.
const EXAMINED_PER_KEY: usize = 10;

fn cursor_of(partition: PartitionId, token: Token) -> u64 {
    1 + (u64::from(partition.0) << TOKEN_BITS | token.0 >> (64 - TOKEN_BITS))
}

/// A cursor from which a scan returns this key.
pub fn cursor_at(place: Place) -> u64 {
    cursor_of(place.partition, place.token)
}

/// The partition of a cursor. One beyond the last means that the scan has ended.
pub fn partition_of(cursor: u64) -> PartitionId {
    place_of(cursor).0
}

fn place_of(cursor: u64) -> (PartitionId, Token) {
    let place = cursor.saturating_sub(1);
    let token = place & ((1 << TOKEN_BITS) - 1);
    (
        PartitionId((place >> TOKEN_BITS) as u16),
        Token(token << (64 - TOKEN_BITS)),
    )
}

/// The first token that has a later cursor.
fn behind(token: Token) -> Option<Token> {
    let step = 1u64 << (64 - TOKEN_BITS);
    (token.0 & !(step - 1)).checked_add(step).map(Token)
}

/// What to read of one partition.
struct RangeQuery<'a> {
    select: Select<'a>,
    id: PartitionId,
    from: Token,
    /// A read of the LSM tree stops at a cursor boundary after `wanted` keys, or after `left` entries.
    wanted: usize,
    left: usize,
}

/// The selected keys in one range of tokens.
struct Stretch {
    keys: Vec<(Token, Vec<u8>, Kind)>,
    /// The token at which the next range begins, or `None` at the end of the partition.
    end: Option<Token>,
    /// Entries looked at.
    looked: usize,
}

impl Locked<'_> {
    /// One step of SCAN: about `count` keys, or fewer if most entries are tombstones. Reading cold keys from `durable`
    /// may block, so the caller then runs this on a reader thread.
    pub fn scan(&mut self, cursor: u64, count: usize, durable: Option<&DiskEngine>) -> Scanned {
        self.scan_of(cursor, count, durable, &|_| true)
    }

    /// Like [`Self::scan`], but stops at the first partition that `mine` rejects. An owner of that partition can
    /// continue from the cursor.
    pub fn scan_of(
        &mut self,
        cursor: u64,
        count: usize,
        durable: Option<&DiskEngine>,
        mine: &dyn Fn(PartitionId) -> bool,
    ) -> Scanned {
        let mut scanner = Scanner {
            locked: self,
            durable,
            mine,
        };
        scanner.step(Select::Live, cursor, count)
    }

    /// A random key of the partitions that `mine` accepts. Samples random pages first, and falls back to a scan.
    pub fn random_key(
        &mut self,
        durable: Option<&DiskEngine>,
        mine: &dyn Fn(PartitionId) -> bool,
    ) -> Option<Vec<u8>> {
        // The scanner borrows all of `self`, so a placeholder stands in for the sampler meanwhile.
        let mut sampler = std::mem::replace(&mut self.stage.sampler, Sampler::seeded(0));
        let mut scanner = Scanner {
            locked: self,
            durable,
            mine,
        };
        let found = scanner.sampled_key(&mut sampler);
        self.stage.sampler = sampler;
        found
    }

    /// Keys and deadlines of every database that has any.
    pub fn summaries(&mut self) -> Vec<(Database, DatabaseSummary)> {
        // By database, each with the sum of its deadlines.
        let mut all: Vec<(DatabaseSummary, u128)> = Vec::new();
        self.for_each_partition(|_, partition| {
            for (database, space) in partition.spaces() {
                let index = usize::from(database.0);
                all.resize_with(all.len().max(index + 1), Default::default);
                let (summary, deadlines) = all.get_mut(index).expect("resized above");
                *deadlines += space.expiring.sum();
                summary.keys += space.keys;
                summary.expires += space.expiring.len() as u64;
            }
        });
        let now = u128::from(self.now.0);
        let all = (0..=u8::MAX).map(Database).zip(all);
        let shown = all.filter_map(|(database, (mut summary, sum))| {
            let average = sum.checked_div(u128::from(summary.expires)).unwrap_or(now);
            summary.average_ttl_ms = average.saturating_sub(now) as u64;
            (summary.keys > 0 && database != Database::INTERNAL).then_some((database, summary))
        });
        shown.collect()
    }
}

/// Searches the keys of the selected database, in memory and on disk.
pub(crate) struct Scanner<'l, 'a> {
    pub(crate) locked: &'l mut Locked<'a>,
    /// Where the cold keys are. Reading them may block.
    pub(crate) durable: Option<&'l DiskEngine>,
    /// Accepts the partitions to search.
    pub(crate) mine: &'l dyn Fn(PartitionId) -> bool,
}

impl Scanner<'_, '_> {
    /// [`Locked::scan_of`] for the keys that `select` names.
    pub(crate) fn step(&mut self, select: Select<'_>, cursor: u64, count: usize) -> Scanned {
        let (mut id, mut from) = place_of(cursor);
        let mut keys = Vec::new();
        let partitions = self.locked.keyspace().partition_count();
        let mut left = count
            .saturating_mul(EXAMINED_PER_KEY)
            .max(select.min_examined());
        while id.0 < partitions {
            if !(self.mine)(id) {
                let cursor = cursor_of(id, from);
                return Scanned { cursor, keys };
            }
            let query = RangeQuery {
                select,
                id,
                from,
                wanted: count.saturating_sub(keys.len()).max(1),
                left,
            };
            let stretch = self.read_page(&query);
            left = left.saturating_sub(stretch.looked);
            let mut last = None;
            for (token, key, kind) in stretch.keys {
                // A cursor cannot point between keys that share its bits.
                let group = token.0 >> (64 - TOKEN_BITS);
                if keys.len() >= count && last != Some(group) {
                    let cursor = cursor_of(id, token);
                    return Scanned { cursor, keys };
                }
                last = Some(group);
                keys.push((key, kind));
            }
            (id, from) = match stretch.end {
                Some(end) => (id, end),
                None => (PartitionId(id.0 + 1), Token(0)),
            };
            if (keys.len() >= count || left == 0) && id.0 < partitions {
                let cursor = cursor_of(id, from);
                return Scanned { cursor, keys };
            }
        }
        Scanned { cursor: 0, keys }
    }

    /// One memtable page from a token on, joined with the cold keys in its range. The tree is opened after the memtable
    /// is read, so a key that moves between them is not missed.
    fn read_page(&mut self, query: &RangeQuery<'_>) -> Stretch {
        let (select, id, from) = (query.select, query.id, query.from);
        let database = self.locked.database;
        let now = self.locked.now;
        let keyspace = self.locked.keyspace();
        let durable = self.durable;
        // 1. Under the lock, list the page's entries as (token, key, type). The type is `None` if the key is not
        //    selected.
        let (mut resident, mut end, complete, mut looked) =
            self.locked.with_partition(id, |partition| {
                let Some(space) = partition.space(database) else {
                    return (Vec::new(), None, partition.complete, 0);
                };
                // Warming may have marked the partition complete while one key is still loading.
                let is_loading = |slot: &Slot| slot.entry.is(entry::LOADING);
                let complete = partition.complete && !space.table.page(from).any(is_loading);
                let (mut resident, mut looked) = (Vec::new(), 0);
                // A key that is being loaded is still in the tree, and only there.
                for slot in space.table.page(from).filter(|slot| !is_loading(slot)) {
                    looked += 1;
                    // Whether a partly loaded collection exists can depend on the cells that only the tree has. So if
                    // the tree has its current state, it is left to the scan of the tree.
                    let collection = || space.standing_for(&slot.entry);
                    if !complete
                        && collection().is_some_and(Collection::is_partial)
                        && durable.is_some_and(|it| it.flushed_test()(&slot.entry))
                    {
                        continue;
                    }
                    let kind = select.in_table(keyspace, space, &slot.entry, now);
                    // An entry that is not selected still hides its older record in the tree.
                    if kind.is_some() || !complete {
                        resident.push((slot.token, slot.entry.key().to_vec(), kind));
                    }
                }
                (resident, space.table.page_end(from), complete, looked)
            });
        let mut keys = Vec::new();
        // 2. Add the cold keys. If that scan stops early, the range ends there for the memtable's keys too.
        if let Some(durable) = self.durable.filter(|_| !complete) {
            let hot: BTreeSet<&[u8]> = resident.iter().map(|(_, key, _)| key.as_slice()).collect();
            let (cold, _is_readable) =
                cold::ColdScan::new(keyspace, database, now, query).run(durable, end, &hot);
            if let Some(stopped) = cold.end {
                end = Some(stopped);
                resident.retain(|(token, _, _)| *token < stopped);
            }
            keys = cold.keys;
            looked += cold.looked;
        }
        let resident = resident.into_iter();
        keys.extend(resident.filter_map(|(token, key, kind)| Some((token, key, kind?))));
        keys.sort_unstable();
        Stretch { keys, end, looked }
    }

    /// Tries random memtable pages. If they have no live key, scans from a random partition on, and then from the
    /// start.
    fn sampled_key(&mut self, sampler: &mut Sampler) -> Option<Vec<u8>> {
        const TRIES: usize = 100;
        let database = self.locked.database;
        let now = self.locked.now;
        let keyspace = self.locked.keyspace();
        let partitions = usize::from(self.locked.keyspace().partition_count());
        for _ in 0..TRIES {
            let id = PartitionId(sampler.below(partitions) as u16);
            let choice = sampler.bits();
            if !(self.mine)(id) {
                continue;
            }
            let found = self.locked.with_partition(id, |partition| {
                let space = partition.space(database)?;
                let kind = |slot: &Slot| Select::Live.in_table(keyspace, space, &slot.entry, now);
                let page = space.table.sample_page(choice);
                let live: Vec<_> = page.filter(|slot| kind(slot).is_some()).collect();
                // Scales `choice` to `0..live.len()`.
                let index = ((u128::from(choice) * live.len() as u128) >> 64) as usize;
                live.get(index).map(|slot| slot.entry.key().to_vec())
            });
            if found.is_some() {
                return found;
            }
        }
        let start = cursor_of(PartitionId(sampler.below(partitions) as u16), Token(0));
        let found = self.first_key(start);
        found.or_else(|| self.first_key(0))
    }

    /// The first key from this cursor on, in the accepted partitions.
    fn first_key(&mut self, mut cursor: u64) -> Option<Vec<u8>> {
        loop {
            let step = self.step(Select::Live, cursor, 1);
            if step.cursor == 0 || !step.keys.is_empty() {
                return step.keys.into_iter().next().map(|(key, _)| key);
            }
            cursor = step.cursor;
            let (id, _) = place_of(cursor);
            if !(self.mine)(id) {
                let next = PartitionId(id.0 + 1);
                if next.0 >= self.locked.keyspace().partition_count() {
                    return None;
                }
                cursor = cursor_of(next, Token(0));
            }
        }
    }
}

#[cfg(test)]
mod tests;
