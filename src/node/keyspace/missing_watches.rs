//! Lets WATCH see a key that was created and has since left no record.
//!
//! A flush, an eviction or tombstone GC removes every trace of a key, which then looks as if it had never been written.
//! So the seat notes each missing key that a client watches, with the fingerprint to show while it has no record.
//! Creating the key changes that fingerprint.

use std::collections::BTreeMap;

use super::inspect::after_creation;
use crate::types::Token;

/// The most keys that a node notes in one database. The partitions have equal shares.
const NOTED_MAX: usize = 1 << 17;

/// The missing keys of one space that were watched last. No UNWATCH reaches the seat, so the oldest are dropped.
#[derive(Debug, Default)]
pub(in crate::node) struct MissingWatches {
    recent: BTreeMap<Token, u64>,
    older: BTreeMap<Token, u64>,
}

impl MissingWatches {
    /// Notes that a client watches a missing key, and has got this fingerprint.
    pub(super) fn note(&mut self, token: Token, fingerprint: u64, partitions: u16) {
        if self.recent.len() >= NOTED_MAX / 2 / usize::from(partitions) {
            self.older = std::mem::take(&mut self.recent);
        }
        self.older.remove(&token);
        self.recent.insert(token, fingerprint);
    }

    /// Changes the fingerprint of a key that has been created, if it is noted.
    #[cold]
    pub(super) fn created(&mut self, token: Token) {
        if let Some(fingerprint) = self.recent.get_mut(&token).or(self.older.get_mut(&token)) {
            *fingerprint = after_creation(*fingerprint);
        }
    }

    /// The fingerprint of a key without a record, if it is noted.
    pub(super) fn fingerprint(&self, token: Token) -> Option<u64> {
        self.recent.get(&token).or(self.older.get(&token)).copied()
    }
}
