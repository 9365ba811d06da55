//! Gives a new timestamp to a write that a sibling hides.
//!
//! If a replica reports a sibling with a later timestamp, the coordinator repeats the write with a new dot
//! (counterexample F6). Its clock has passed the sibling by then, so reads show the later of two acknowledged writes
//! despite clock skew. The new version supersedes only the write's own first dot (G5).
//!
//! `docs/internals/counterexamples.md` describes F6 and G5.

use crate::node::keyspace::Place;
use crate::node::keyspace::locked::{Locked, Refusal};
use crate::node::keyspace::partition::Residency;
use crate::node::keyspace::policy::Conflict;
use crate::node::keyspace::write::Trimmer;
use crate::record::{self, Peek};

impl Locked<'_> {
    /// Restamps the write in the operation `sent`. Returns `Some(false)` if that is unnecessary, for example because it
    /// was superseded or the key's policy shows all siblings. Returns `None` if the key is cold or unreadable.
    pub fn mint_again(&mut self, place: Place, key: &[u8], sent: &[u8]) -> Option<bool> {
        let partition = self.partition(place.partition);
        match partition.look(self.database, place.token, key) {
            Residency::Cold | Residency::Loading => None,
            _ => self.restamp_resident(place, key, sent).ok(),
        }
    }

    /// Returns whether it has written a new version.
    fn restamp_resident(&mut self, place: Place, key: &[u8], sent: &[u8]) -> Result<bool, Refusal> {
        if self.keyspace.policies.load().of(key).conflict == Conflict::Siblings {
            return Ok(false);
        }
        let own = self.keyspace.actor();
        let sent = record::decode(sent)?;
        let versions = sent.cells().iter().flat_map(|cell| &cell.versions);
        let mine =
            versions.filter(|version| version.dot.actor == own && !version.is_volatile_mark());
        // An increment is added to its siblings, so it cannot be hidden.
        let value = mine.max_by_key(|version| version.dot.hlc);
        let value = value.filter(|version| version.counts.run.is_none());
        let (Some(sent_dot), Some(bytes)) = (
            value.map(|version| version.dot),
            self.record_bytes_at(place, key),
        ) else {
            return Ok(false);
        };
        // A collection's cells merge by their own rule: none hides another.
        if matches!(record::peek(bytes)?, Peek::Collection(_) | Peek::Packed) {
            return Ok(false);
        }
        let mut record = record::decode(bytes)?;
        let mut live = record.cells().iter().flat_map(|cell| &cell.versions);
        // EXPIRE keeps its value's original timestamp, so it is not restamped.
        if !live.any(|version| version.dot == sent_dot && version.stamp == sent_dot.hlc) {
            return Ok(false);
        }
        let mint = self.mint_for(place, key, record.history());
        if !record.remint_own(sent_dot, mint) {
            return Ok(false);
        }
        Trimmer::at(self, place).trim(&mut record, &[sent_dot]);
        self.put_record(place, key, &record, mint.dot.hlc);
        Ok(true)
    }
}
