//! The policy `SIBLINGS`: a string exists while any of its versions is live.
//!
//! Under `LWW`, a delete or an expiry with the latest timestamp hides its siblings. Under `SIBLINGS`, commands see only
//! the live versions, so it does not matter whether an update came before or after a concurrent delete.

use super::Keyspace;
use super::locked::Refusal;
use super::policy::Conflict;
use crate::record::collection::shown::kind_behind_string;
use crate::record::{Cell, Collection, Kind, Record, Version};
use crate::types::WallMs;
use crate::version::History;

impl Keyspace {
    /// Whether the key has the policy `SIBLINGS`. A merge function gets the deletes too, so `MERGE` does not count.
    pub fn shows_live_siblings(&self, key: &[u8]) -> bool {
        let policies = self.policies.load();
        policies.of(key).conflict == Conflict::Siblings && policies.function_for(key).is_none()
    }

    /// Whether these cells have a string that the policy shows, whichever of its versions is the latest.
    #[inline]
    pub fn shows_sibling(&self, key: &[u8], cells: &[Cell], now: WallMs) -> bool {
        cells.first().is_some_and(|it| it.has_conflict(now)) && self.shows_live_siblings(key)
    }

    /// The live version of a string that ranks first under the key's policy. It runs no merge function.
    pub fn shown_version(&self, key: &[u8], record: &Record, now: WallMs) -> Option<Version> {
        let mut read = record.clone().into_read();
        if self.shows_sibling(key, read.cells(), now) {
            read.drop_dead_siblings(now);
        }
        let winner = read.winner(&self.actors.read());
        winner.filter(|it| it.is_live(now)).cloned()
    }

    /// Whether a listing takes these cells for a string. It runs no merge function, so a live sibling is enough.
    #[inline]
    pub(super) fn lists_sibling(&self, key: &[u8], cells: &[Cell], now: WallMs) -> bool {
        cells.first().is_some_and(|it| it.has_conflict(now))
            && self.policies.load().of(key).conflict == Conflict::Siblings
    }

    /// The type that a collection shows under its key's policy. It can have a concurrent string beside it.
    #[inline]
    pub fn shown_kind_of(
        &self,
        key: &[u8],
        collection: &Collection,
        now: WallMs,
    ) -> Result<Option<Kind>, Refusal> {
        let actors = || self.actors.read().clone();
        if !self.lists_sibling(key, collection.single(), now) {
            return Ok(collection.shown_kind(now, actors));
        }
        let cell = collection.single().iter().take(1).cloned();
        let string = Record::from_parts(History::default(), cell.collect());
        let shown = self.shown_kind(key, &string, now)?;
        Ok(shown.or_else(|| kind_behind_string(collection, now, actors)))
    }
}
