//! Checks that the pending entries which a command will read are in memory.
//!
//! A stream on disk loads all of them with its groups. Only a transaction's copy can have some
//! (`record/collection/loading/pending.rs`).

use super::name::{self, PENDING};
use super::{EntryKey, Pending, Read, Stream};
use crate::datatypes::stream::Id;
use crate::record::Kind;
use crate::record::collection::MARK_BYTES;

impl Stream<'_> {
    /// Whether no pending entry is missing, once a group has been read.
    pub(super) fn has_all_pending(self) -> bool {
        self.0
            .split_stream()
            .unloaded_pending()
            .is_none_or(|count| count == 0)
    }

    /// Requires all groups with all their pending entries.
    pub fn require_all_pending(self) -> Read<()> {
        self.require(PENDING)
    }

    /// Requires a group, its pending entries with this ID, the one before them, and `more` behind them. An
    /// acknowledgement needs one on each side.
    pub fn require_pending(self, group: &[u8], id: Id, more: usize) -> Read<()> {
        self.require_member(group, None)?;
        if self.has_all_pending() {
            return Ok(());
        }
        let [first, last] =
            [EntryKey::first(id), EntryKey::last(id)].map(|key| name::pending(group, key));
        if first.len() >= MARK_BYTES {
            return self.require_all_pending();
        }
        let ranks = self
            .0
            .split_stream()
            .pending_around(&first, &last, more.max(1))?;
        let state = self.group(group)?.unwrap_or_default();
        let within = name::within(PENDING, group);
        // Commands skip the entries that were acknowledged on another node, and so read further.
        let has_stale = self.0.elements(Kind::Stream, ranks).any(|it| {
            it.name().starts_with(&within) && state.has_acknowledged(EntryKey::of(&it.name()))
        });
        if has_stale {
            self.require_all_pending()
        } else {
            Ok(())
        }
    }

    /// Requires all groups, their pending entries between two IDs, and what the acknowledgement of those needs.
    pub fn require_references(self, first: Id, last: Id) -> Read<()> {
        let groups = self.groups()?;
        if self.has_all_pending() {
            return Ok(());
        }
        groups.iter().try_for_each(|(group, _)| {
            self.require_matching(group, first, 1, |key, _| key.id > last)
        })
    }

    /// Requires a group's pending entries from an ID on, until `count` of them match.
    pub fn require_matching(
        self,
        group: &[u8],
        first: Id,
        count: usize,
        matches: impl Fn(EntryKey, &Pending) -> bool,
    ) -> Read<()> {
        /// The search starts with at most this many entries, because the group may have far fewer than `count`.
        const FIRST_MAX: usize = 100;
        let mut window = count.clamp(1, FIRST_MAX);
        loop {
            self.require_pending(group, first, window)?;
            if self.has_all_pending() {
                return Ok(());
            }
            let seen = || self.stored_pending(group, first).take(window);
            if seen().count() < window
                || seen().filter(|(key, it)| matches(*key, it)).count() >= count
            {
                return Ok(());
            }
            window *= 4;
        }
    }
}
