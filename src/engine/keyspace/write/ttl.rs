//! Sets the expiry time of a key: for a write that gives none, and for commands that change only the TTL.
//!
//! A new TTL is a write with its own dot. But the value keeps its *stamp*, the time by which last-writer-wins (LWW)
//! ranks siblings. Otherwise an EXPIRE could win against a concurrent SET, and bring the old value back.

use bytes::Bytes;

use super::patch::LongString;
use super::{NewVersion, Trimmer, dots};
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::record::{Edit, Kind, Record};
use crate::types::injected::{Bug, inject};
use crate::types::{Database, WallMs};

impl Locked<'_> {
    /// The time from which a new TTL counts. It is later than `now` only while clocks disagree and no majority decides.
    #[inline]
    pub fn ttl_base(&self) -> WallMs {
        WallMs(self.now.0 + self.keyspace.clock.spread_ms())
    }

    /// The expiry time that the key's policy gives to a write without a TTL.
    pub fn policy_expiry(&self, key: &[u8]) -> Option<WallMs> {
        let ttl = self.keyspace.policies.load().of(key).ttl_seconds;
        // Transaction ledgers must not expire, even if a policy's prefix matches their keys.
        let ttl = ttl.filter(|_| self.database != Database::INTERNAL)?;
        Some(WallMs(
            self.ttl_base().0.saturating_add(ttl.saturating_mul(1_000)),
        ))
    }

    /// EXPIRE, PERSIST, GETEX: writes a version with a new expiry time, and the same value and LWW timestamp. Returns
    /// whether the key exists.
    pub fn set_expiry(&mut self, key: &[u8], expiry: Option<WallMs>) -> Result<bool, Refusal> {
        // Two fast paths avoid decoding the record: a counter of this node, and a long string.
        // The first does not apply to a transaction's copy of the key.
        if let Some(at) = expiry {
            if let Some(draft) = &mut self.batch.command.draft {
                draft.mark_ttl_set(self.database, key);
            } else if self.counters().expire_counter(key, at)? {
                return Ok(true);
            }
        }
        // An edit without pieces changes only the expiry time.
        if LongString::at(self, key).edit(
            |it| Edit::overwriting(it, []),
            super::Deadline::exactly(expiry),
        ) {
            return Ok(true);
        }
        // Any other type stores its expiry time apart from its elements.
        if let Some(kind) = self.kind(key)?.filter(|kind| *kind != Kind::String) {
            self.change(key, kind)?.set_deadline(expiry);
            return Ok(true);
        }
        let record = self.record(key)?;
        let now = self.now;
        if self.keyspace.merge_function(key, &record, now).is_some() {
            return self.expire_merged_value(key, &record, expiry);
        }
        if record.sibling_count() > 1 || record.is_counted() {
            return Ok(self.expire_winner(key, record, expiry));
        }
        let only = record.siblings().first();
        let Some(only) = only.filter(|version| version.is_live(now)) else {
            return Ok(false);
        };
        // The version keeps its stamp, so that it cannot outrank a later value that this node has not seen.
        let (value, stamp) = (only.value.clone(), Some(only.stamp));
        inject!(Bug::ExpireIsAWrite, stamp = None);
        let length = value.as_ref().map_or(0, Bytes::len);
        // No byte of the value changes, so a long one can be logged as an empty patch.
        LongString::at(self, key).with_part(&Edit::overwriting(length, []), |locked| {
            let new = NewVersion::new(value.as_deref(), expiry);
            locked.overwrite(key, NewVersion { stamp, ..new })
        })?;
        Ok(true)
    }

    /// `set_expiry` for siblings that the policy's merge function combines. The merged value replaces them, and gets
    /// the expiry time.
    fn expire_merged_value(
        &mut self,
        key: &[u8],
        record: &Record,
        expiry: Option<WallMs>,
    ) -> Result<bool, Refusal> {
        let Some(merged) = self.peek(key)?.map(|shown| shown.value.to_vec()) else {
            return Ok(false);
        };
        // A counter must keep its increments, so its siblings are resolved without an overwrite if possible.
        if record.is_counted() {
            if self.batch.runs_on_copies() {
                // In a transaction, an increment of 0 tells the seat the merged value, so that it resolves the siblings
                // in the same way.
                self.counters().note_increment(key);
            }
            self.counters().resolve_counter(key, &merged)?;
            if self.record(key)?.sibling_count() == 1 {
                // Nothing is left to merge, so this recurses only once.
                return self.set_expiry(key, expiry);
            }
        }
        self.overwrite(key, NewVersion::new(Some(&merged), expiry))?;
        Ok(true)
    }

    /// `set_expiry` for a counter or for siblings. Only the shown version gets the expiry time. The others keep theirs.
    fn expire_winner(&mut self, key: &[u8], mut record: Record, expiry: Option<WallMs>) -> bool {
        let place = self.locks.place(key);
        let Some(shown) = self.keyspace.shown_version(key, &record, self.now) else {
            return false;
        };
        let mint = self.mint_for(place, key, record.history());
        let seen = dots(&record);
        record.retime(shown.dot, mint, expiry);
        if record.sibling_count() > 1 {
            // Nodes that all extend a TTL would otherwise add a sibling with each round trip.
            record.drop_retimed_copies(mint.dot);
        }
        Trimmer::at(self, place).trim(&mut record, &seen);
        self.put_record(place, key, &record, mint.dot.hlc);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datatypes::string::parse_integer;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::types::Hlc;
    use crate::version::{Dot, Mint};

    #[test]
    fn a_counter_expires_as_its_decoded_record_would() {
        for start in [None, Some("0"), Some("7")] {
            let mut fixture = Fixture::new(4, false);
            if let Some(start) = start {
                fixture.set("k", start, None);
            }
            for (round, increments) in (1..).zip([1, 0, 2, 1]) {
                fixture.run(|keys| {
                    for _ in 0..increments {
                        let sum = |old: &[u8]| Ok::<_, Refusal>(parse_integer(old).unwrap() + 1);
                        keys.counters().increment(b"k", sum).unwrap();
                    }
                    let (mut wanted, at) = (
                        keys.record(b"k").unwrap(),
                        WallMs(keys.now.0 + 1_000 * round),
                    );
                    assert_eq!(keys.counters().expire_counter(b"k", at), Ok(true));
                    let keyspace = keys.keyspace;
                    let mint = Mint {
                        dot: Dot::new(keyspace.actor(), keyspace.clock.last()),
                        interval_from: Hlc(0),
                    };
                    assert!(wanted.expire(mint, Some(at), keys.now, &keyspace.actors.read()));
                    assert_eq!(keys.record(b"k"), Ok(wanted), "{start:?}, round {round}");
                });
            }
        }
    }
}
