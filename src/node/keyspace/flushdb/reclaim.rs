//! Frees the tables of a flushed database or a released partition in the background.
//!
//! The tables are detached in constant time. Subtracting their sizes from the totals and freeing them needs no
//! partition lock.

use std::sync::Weak;

use crate::node::keyspace::Keyspace;
use crate::node::keyspace::lazy_free::{free, is_large};
use crate::node::keyspace::partition::Space;
use crate::store::table::entry;

/// Up to this many entries are freed inline, which is cheaper than a handoff to another thread.
const FEW: usize = 1_000;

/// Detached tables. Dropping them updates the keyspace's totals.
#[derive(Default)]
pub(in crate::node) struct Emptied {
    keyspace: Weak<Keyspace>,
    spaces: Vec<Space>,
}

impl Emptied {
    pub(in crate::node) fn of(keyspace: &Keyspace) -> Self {
        Self {
            keyspace: keyspace.me.clone(),
            spaces: Vec::new(),
        }
    }

    pub(in crate::node) fn add(&mut self, space: Space) {
        self.spaces.push(space);
    }

    /// The number of keys in the tables.
    pub(in crate::node) fn keys(&self) -> u64 {
        self.spaces.iter().map(|space| space.keys).sum()
    }

    /// Drops the tables, in the background if they are large. Otherwise they are dropped on return.
    pub(in crate::node) fn dispose(self) {
        let entries: usize = self.spaces.iter().map(|space| space.table.len()).sum();
        if entries > FEW {
            free(self);
        }
    }
}

impl Drop for Emptied {
    fn drop(&mut self) {
        let (mut bytes, mut dirty) = (0, 0);
        for space in &self.spaces {
            for collection in space.collections.iter() {
                bytes += collection.settled_bytes() as isize;
                dirty += collection.dirty_bytes() as isize;
            }
            for slot in space.table.iter() {
                let size = slot.entry.bytes() as isize;
                bytes += size;
                dirty += if slot.entry.is(entry::DIRTY) { size } else { 0 };
            }
        }
        if let Some(keyspace) = self.keyspace.upgrade() {
            keyspace.add_sums(-bytes, -dirty);
        }
        // A table with few entries is dropped on the caller's thread, but can still hold a large collection.
        let has_large = |space: &Space| space.collections.iter().any(is_large);
        if self.spaces.iter().any(has_large) {
            free(std::mem::take(&mut self.spaces));
        }
    }
}
