//! Persists hints and missed keys in the LSM tree.
//!
//! They must outlive their log segments. Each hint has its own metadata entry, which is written when it changes and
//! deleted when it is gone. All missed lists share one entry.

use super::{Handoff, encode_entry};
use crate::protocol::hints::HintPlace;
use crate::protocol::missed_keys;
use crate::protocol::missed_keys::Noted;
use crate::store::log::EntryKind;

/// Hints encoded per hold of the lock, which bounds the wait for a write.
const HINTS_PER_LOCK: usize = 64;

/// The log entries stored under one metadata key.
type Entries = Vec<(EntryKind, Vec<u8>)>;

impl Handoff {
    /// Visits the hints that have changed since the last call. A removed hint has no entries. Concurrent changes are in
    /// a later log segment, and are visited next time.
    pub fn changed_hints(&self, mut each: impl FnMut(HintPlace, Entries)) {
        let changed = self.0.lock().book.take_changed();
        for some in changed.chunks(HINTS_PER_LOCK) {
            let machines = &mut *self.0.lock();
            for place in some {
                let entries = machines.book.entries_at(*place);
                let encoded = entries.iter().map(|entry| {
                    let mut bytes = Vec::new();
                    encode_entry(entry, &mut bytes);
                    (EntryKind::HINT, bytes)
                });
                each(*place, encoded.collect());
            }
        }
    }

    /// All missed lists, if they have changed since the last call. They may hold a million keys, so they are read
    /// without the lock that writes need.
    pub fn changed_missed(&self) -> Option<Entries> {
        let mut machines = self.0.lock();
        if !std::mem::take(&mut machines.missed_changed) {
            return None;
        }
        let noted = machines.missed.noted();
        drop(machines);
        let encoded = noted.iter().flat_map(Noted::entries).map(|entry| {
            let mut bytes = Vec::new();
            missed_keys::encode_entry(&entry, &mut bytes);
            (EntryKind::MISSED, bytes)
        });
        Some(encoded.collect())
    }
}
