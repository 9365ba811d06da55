//! The changes of the target that the mirror has undone. It does no I/O.
//!
//! A key that the target's feed names can also differ because the source has just changed it. So a difference is
//! another client's write only if the source's feed stays silent on that key.

use std::collections::BTreeMap;

use super::agreement::QUIET_MS;

/// A worker on the target takes a job again whenever its queue is restored, so the mirror soon leaves a key alone.
const REPAIRS_MAX: u8 = 2;

/// Bounds the mirror's memory.
const KEYS_MAX: usize = 100_000;

#[derive(Default)]
struct Repairs {
    /// The hash of the source's value.
    wanted: u64,
    count: u8,
    /// When the first one was reviewed.
    since_ms: Option<u64>,
    is_reported: bool,
}

#[derive(Default)]
pub(super) struct Undone {
    /// By database and key.
    keys: BTreeMap<(u64, Vec<u8>), Repairs>,
    /// There has been a repair. The caller clears this.
    pub(super) has_grown: bool,
}

impl Undone {
    /// Counts a repair, unless the key has had too many with this value.
    pub(super) fn try_repair(&mut self, database: u64, key: &[u8], wanted: u64) -> bool {
        self.has_grown = true;
        let repairs = self.keys.entry((database, key.to_vec())).or_default();
        if repairs.wanted != wanted {
            *repairs = Repairs {
                wanted,
                ..Repairs::default()
            };
        }
        repairs.count = repairs.count.saturating_add(1);
        repairs.count <= REPAIRS_MAX
    }

    /// Forgets the keys that the source has changed, and returns one that another client is now known to have changed.
    pub(super) fn review(
        &mut self,
        now_ms: u64,
        is_of_source: impl Fn(&[u8]) -> bool,
    ) -> Option<&[u8]> {
        self.keys.retain(|(_, key), _| !is_of_source(key));
        let mut found = None;
        for ((_, key), repairs) in &mut self.keys {
            if now_ms >= *repairs.since_ms.get_or_insert(now_ms) + QUIET_MS && !repairs.is_reported
            {
                repairs.is_reported = true;
                found = Some(key.as_slice());
            }
        }
        found
    }

    pub(super) fn is_full(&self) -> bool {
        self.keys.len() > KEYS_MAX
    }
}
