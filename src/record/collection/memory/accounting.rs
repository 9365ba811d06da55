//! Bookkeeping that the keyspace stores in a collection: its current contribution to the size totals, the expiry index
//! and the Merkle tree. The next change needs these values to replace that contribution.

use crate::record::collection::Collection;
use crate::types::WallMs;

impl Collection {
    /// The logical size that the memtable's total currently includes.
    pub fn settled_bytes(&self) -> usize {
        self.settled
    }

    /// Records the current logical size as accounted for, and returns it.
    pub fn settle_bytes(&mut self) -> usize {
        self.settled = self.bytes;
        self.bytes
    }

    /// Counts a change that is in the commit log but not yet in the LSM tree.
    pub fn add_dirty(&mut self, bytes: usize) {
        self.dirty += bytes;
    }

    /// The logical size of the changes not yet flushed to the LSM tree.
    pub fn dirty_bytes(&self) -> usize {
        self.dirty
    }

    /// Returns the size of the unflushed changes, and resets it to zero.
    pub fn take_dirty(&mut self) -> usize {
        std::mem::take(&mut self.dirty)
    }

    /// Records the key's time in the expiry index, and returns the previous one.
    pub fn index(&mut self, deadline: Option<WallMs>) -> Option<WallMs> {
        std::mem::replace(&mut self.indexed, deadline)
    }

    /// Records the key's digest in the Merkle tree, and returns the previous one.
    pub fn hash(&mut self, digest: u64) -> u64 {
        std::mem::replace(&mut self.hashed, digest)
    }

    /// The key's digest in the Merkle tree.
    pub fn hashed(&self) -> u64 {
        self.hashed
    }

    /// The key's time in the expiry index.
    pub fn indexed(&self) -> Option<WallMs> {
        self.indexed
    }
}
