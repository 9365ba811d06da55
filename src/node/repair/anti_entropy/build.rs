//! Builds Merkle trees in the background.
//!
//! Each step hashes one page, and holds the partition's lock for microseconds. Cold records are read without the lock.
//! They are used only if nothing was evicted meanwhile, which proves that they are still current.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{GrowingTree, UNREADABLE};
use crate::node::keyspace::Keyspace;
use crate::node::keyspace::partition::Space;
use crate::node::keyspace::scan::{TokenRange, read_stored};
use crate::node::storage::DiskEngine;
use crate::protocol::anti_entropy::{HashTree, contribution};
use crate::record::{self, Peek};
use crate::store::table::entry;
use crate::types::{Database, PartitionId, Token};

/// The most cold records hashed in one step.
const COLD_RECORDS: usize = 1024;

/// The progress of building a partition's trees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hashing {
    /// The trees are complete.
    Built,
    /// There is more to do.
    Going,
    /// There is more to do, and the disk must be read for it: [`Keyspace::hash_cold`].
    Cold,
}

/// A cold record's token, key and digest.
type Found = (Token, Vec<u8>, Option<u64>);

impl Keyspace {
    /// Adds one memtable page to a partition's trees.
    pub fn hash_page(&self, id: PartitionId, databases: u8) -> Hashing {
        let mut partition = self.lock(id);
        let Some((database, from)) = partition.unhashed(databases) else {
            // The trees stay complete even if keys are evicted later.
            partition.hashed = true;
            return Hashing::Built;
        };
        if !partition.complete {
            return Hashing::Cold;
        }
        let space = partition.space_mut(database);
        let to = space.table.page_end(from);
        let at = TokenRange {
            partition: id,
            database,
            from,
            to,
        };
        space.hash_stretch(at, self, &[]);
        // Callers throttle each step, so the many further databases take none while they are empty.
        for database in Database::replicated(databases).filter(|it| *it > Database::INTERNAL) {
            if partition
                .space(database)
                .is_some_and(|it| it.hashes.0.is_none() && it.table.is_empty())
            {
                let all = TokenRange {
                    database,
                    from: Token(0),
                    to: None,
                    ..at
                };
                partition.space_mut(database).hash_stretch(all, self, &[]);
            }
        }
        Hashing::Going
    }

    /// Like [`Self::hash_page`], for a partition with cold keys. Blocks. Returns [`Hashing::Cold`] after a read error.
    pub fn hash_cold(&self, id: PartitionId, databases: u8, durable: &DiskEngine) -> Hashing {
        loop {
            if let Some(progress) = self.hash_cold_page(id, databases, durable) {
                return progress;
            }
        }
    }

    /// `None`: it has only completed an empty database beyond the first 16, which does not count as a step.
    fn hash_cold_page(
        &self,
        id: PartitionId,
        databases: u8,
        durable: &DiskEngine,
    ) -> Option<Hashing> {
        let (at, evictions) = {
            let partition = self.lock(id);
            let Some((database, from)) = partition.unhashed(databases) else {
                return Some(Hashing::Built);
            };
            // After a release, the LSM tree has stale records until the next flush.
            if partition.complete {
                return Some(Hashing::Going);
            }
            let space = partition.space(database);
            let to = space.and_then(|space| space.table.page_end(from));
            let at = TokenRange {
                partition: id,
                database,
                from,
                to,
            };
            (at, partition.evictions)
        };
        let flushed = self.flushed.load_full();
        let actors = self.actors.read().entries().to_vec();
        let read = read_stored(self, durable, at, COLD_RECORDS, &actors, |_| false);
        let Some((cold, stopped)) = read else {
            return Some(Hashing::Cold);
        };
        let TokenRange { database, from, .. } = at;
        let mut partition = self.lock(id);
        let is_current = partition.evictions == evictions
            && partition.unhashed(databases) == Some((database, from))
            && Arc::ptr_eq(&flushed, &self.flushed.load());
        if is_current {
            let to = stopped.or(at.to);
            let space = partition.space_mut(database);
            space.hash_stretch(TokenRange { to, ..at }, self, &cold);
            if database > Database::INTERNAL
                && to.is_none()
                && cold.is_empty()
                && space.table.is_empty()
            {
                return None;
            }
        }
        Some(Hashing::Going)
    }
}

impl Space {
    /// Adds all keys between two tokens to the tree. The memtable takes precedence over `cold`.
    fn hash_stretch(&mut self, at: TokenRange, keyspace: &Keyspace, cold: &[Found]) {
        let (database, to) = (at.database, at.to);
        let (table, collections) = (&self.table, &mut self.collections);
        let tree = HashTree::new(keyspace.has_subleaves());
        let begin = || Box::new(GrowingTree::new(database, tree, &keyspace.actors));
        let kept = self.hashes.0.get_or_insert_with(begin);
        let mut resident: BTreeSet<&[u8]> = BTreeSet::new();
        let mut next = Some(at.from);
        while let Some(at) = next.filter(|at| to.is_none_or(|to| *at < to)) {
            let (slots, end) = table.page_sorted(at);
            for slot in slots {
                // A key that is being loaded still counts as cold.
                if to.is_some_and(|to| slot.token >= to) || slot.entry.is(entry::LOADING) {
                    continue;
                }
                if !cold.is_empty() {
                    resident.insert(slot.entry.key());
                }
                match record::peek(slot.entry.record()) {
                    Ok(Peek::Collection(number)) => {
                        if let Some(collection) = collections.get_mut(number) {
                            kept.enter(slot.token, collection);
                        }
                    }
                    _ => kept.toggle(slot.token, slot.entry.record()),
                }
            }
            next = end;
        }
        for (token, key, digest) in cold {
            if !resident.contains(key.as_slice()) {
                let digest = digest.unwrap_or(UNREADABLE);
                kept.tree
                    .toggle(*token, contribution(database, *token, digest));
            }
        }
        kept.upto = to;
    }
}
