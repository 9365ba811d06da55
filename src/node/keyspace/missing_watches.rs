//! Lets WATCH see a key that was created and has since left no record.
//!
//! A flush, an eviction or tombstone GC removes every trace of a key, which then looks as if it had never been written.
//! So the seat notes each missing key that a client watches, and gives it a random fingerprint, its *ticket*. Any write
//! of the key removes the note.
//!
//! Invariant: without its note, a key has another fingerprint than the ticket. So a lost note can abort a transaction,
//! but never lets one pass.
//!
//! A *fingerprint* is the hash of a key's versions that WATCH takes and EXEC compares. A *token* is the hash of its
//! name.

use std::collections::BTreeMap;

use super::inspect::MISSING;
use crate::node::status::memory_watch;
use crate::types::{Token, WallMs};

/// A node keeps at least the last this many notes of a database. The partitions have equal shares.
const NOTES_KEPT: usize = 1 << 16;

/// It also keeps each note for this long, unless memory is short. One transaction can then watch any number of keys.
const KEPT_MS: u64 = 10_000;

/// What the seat knows about a missing key that a client has watched.
#[derive(Clone, Copy, Debug)]
pub(super) struct Note {
    pub(super) ticket: u64,
    /// The fingerprint of the key's dead record, if it had one.
    pub(super) exact: u64,
    /// How often this node had lost a seat by then. After another loss it may have missed a write, so the note is void.
    pub(super) seat_losses: u64,
}

/// The missing keys of one space that were watched last. No UNWATCH reaches the seat, so the oldest are dropped. When
/// `recent` is full, it replaces `older`.
#[derive(Debug, Default)]
pub(in crate::node) struct MissingWatches {
    recent: BTreeMap<Token, Note>,
    older: BTreeMap<Token, Note>,
    /// When `older` got its last note.
    rotated_ms: u64,
}

impl MissingWatches {
    /// Notes that a client watches a missing key.
    pub(super) fn note(&mut self, token: Token, note: Note, now: WallMs, partitions: u16) {
        let is_full = self.recent.len() >= NOTES_KEPT / usize::from(partitions);
        let has_older_expired = now.0.abs_diff(self.rotated_ms) >= KEPT_MS;
        if is_full && (has_older_expired || memory_watch::is_short()) {
            (self.older, self.rotated_ms) = (std::mem::take(&mut self.recent), now.0);
        }
        self.older.remove(&token);
        self.recent.insert(token, note);
    }

    /// Ends the ticket of a key that has been written.
    #[cold]
    pub(super) fn written(&mut self, token: Token) {
        self.recent.remove(&token);
        self.older.remove(&token);
    }

    /// The valid ticket of a missing key whose record has the fingerprint `exact`.
    pub(super) fn ticket(&self, token: Token, exact: u64, seat_losses: u64) -> Option<u64> {
        let note = self.recent.get(&token).or_else(|| self.older.get(&token))?;
        // The tombstone must be the same one, or have been collected since.
        let is_valid = note.seat_losses == seat_losses && [note.exact, MISSING].contains(&exact);
        is_valid.then_some(note.ticket)
    }
}
