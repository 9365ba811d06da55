//! Bookkeeping that the keyspace stores in a collection: its current contribution to the size totals, the expiry index
//! and the Merkle tree. The next change needs these values to replace that contribution.

use crate::record::collection::Collection;
use crate::types::WallMs;

/// What the keyspace's summaries currently hold for a collection. Only the keyspace reads and changes it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Accounted {
    /// The logical size that the memtable's total includes.
    pub bytes: usize,
    /// The logical size of the changes that are in the commit log, but not yet in the LSM tree.
    pub dirty_bytes: usize,
    /// The time under which the key is listed in the expiry index.
    pub expiry: Option<WallMs>,
    /// The key's digest in the Merkle tree.
    pub digest: u64,
}

impl Accounted {
    /// Returns the size of the unflushed changes, and resets it to zero.
    pub fn take_dirty_bytes(&mut self) -> usize {
        std::mem::take(&mut self.dirty_bytes)
    }

    /// Records the key's time in the expiry index, and returns the previous one.
    pub fn replace_expiry(&mut self, expiry: Option<WallMs>) -> Option<WallMs> {
        std::mem::replace(&mut self.expiry, expiry)
    }

    /// Records the key's digest in the Merkle tree, and returns the previous one.
    pub fn replace_digest(&mut self, digest: u64) -> u64 {
        std::mem::replace(&mut self.digest, digest)
    }
}

impl Collection {
    /// Records the current logical size as accounted for, and returns it.
    pub fn settle_bytes(&mut self) -> usize {
        self.accounted.bytes = self.bytes();
        self.accounted.bytes
    }
}
