//! The seat's notes on watched keys. A note gives the fingerprint that WATCH and EXEC see in place of the actual one.
//!
//! A flush, an eviction or tombstone GC removes every trace of a key, which then looks as if it had never been written.
//! So the seat gives each missing key that a client watches a random fingerprint, its *ticket*. Any write of the key
//! removes that note. The note of a collection is its *alias* (`rewrites.rs`). In a cluster that shows a ticket too: a
//! claim compares only versions, so the next seat may have no trace of writes that have cancelled each other.
//!
//! Invariant: without its note, a key shows its actual fingerprint, which is no ticket. So a lost note can abort a
//! transaction, but never lets one pass.
//!
//! A *fingerprint* is the hash of a key's versions that WATCH takes and EXEC compares. A *token* is the hash of its
//! name.

use std::collections::BTreeMap;

use crate::engine::memory::memory_watch;
use crate::protocol::seat::Incumbency;
use crate::types::{Hlc, Token, WallMs};

/// A node keeps at least the last this many tickets of a database, and as many aliases. The partitions have equal
/// shares.
const NOTES_KEPT: usize = 1 << 16;

/// The smallest share of a partition.
const SHARE_MIN: usize = 32;

/// It also keeps each note for this long, unless memory is short. One transaction can then watch any number of keys.
const KEPT_MS: u64 = 10_000;

/// What the seat knows about a key that a client has watched.
#[derive(Clone, Copy, Debug)]
pub(super) struct Note {
    /// The fingerprint that WATCH compares.
    pub(super) shown: u64,
    /// The actual fingerprint. The note applies only while the key has it, or once its dead record has been collected.
    pub(super) exact: u64,
    /// In a cluster, the note ends when this node's hold on the seat changes, because it may then miss a write.
    pub(super) incumbency: Option<[Incumbency; 2]>,
    /// For a strong key in a cluster, the time of the only epoch in which the note is valid.
    pub(super) epoch: Option<Hlc>,
}

/// The tickets or the aliases of one space. No UNWATCH reaches the seat, so the oldest are dropped. When `recent` is
/// full, it replaces `older`.
#[derive(Debug, Default)]
pub struct Notes {
    recent: BTreeMap<Token, Note>,
    older: BTreeMap<Token, Note>,
    /// When `older` got its last note.
    rotated_ms: u64,
}

impl Notes {
    pub(super) fn insert(&mut self, token: Token, note: Note, now: WallMs, partitions: u16) {
        let is_full = self.recent.len() >= SHARE_MIN.max(NOTES_KEPT / usize::from(partitions));
        let has_older_expired = now.0.abs_diff(self.rotated_ms) >= KEPT_MS;
        if is_full && (has_older_expired || memory_watch::is_short()) {
            (self.older, self.rotated_ms) = (std::mem::take(&mut self.recent), now.0);
        }
        self.older.remove(&token);
        self.recent.insert(token, note);
    }

    /// Ends the note of a key that has been written.
    #[cold]
    pub(super) fn written(&mut self, token: Token) {
        self.recent.remove(&token);
        self.older.remove(&token);
    }

    pub(super) fn get(&self, token: Token) -> Option<&Note> {
        self.recent.get(&token).or_else(|| self.older.get(&token))
    }
}
