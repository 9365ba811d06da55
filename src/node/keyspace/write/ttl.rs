//! Sets the expiry time of a key: for a write that gives none, and for commands that change only the TTL.

use bytes::Bytes;

use super::patch::LongString;
use super::{NewVersion, Trimmer, dots};
use crate::node::keyspace::locked::{Locked, Refusal};
use crate::record::Kind;
use crate::types::planted::{Wrong, inject};
use crate::types::{Database, WallMs};

impl Locked<'_> {
    /// The expiry time that the key's policy gives to a write without a TTL.
    pub fn policy_expiry(&self, key: &[u8]) -> Option<WallMs> {
        let ttl = self.keyspace.policies.load().of(key).ttl_seconds;
        let ttl = ttl.filter(|_| self.database != Database::INTERNAL)?;
        Some(WallMs(self.now.0.saturating_add(ttl.saturating_mul(1_000))))
    }

    /// EXPIRE, PERSIST, GETEX: writes a version with a new expiry time, and the same value and LWW timestamp. Returns
    /// whether the key exists.
    pub fn set_expiry(&mut self, key: &[u8], expiry: Option<WallMs>) -> Result<bool, Refusal> {
        // Two fast paths avoid decoding the record: a counter of this node, and a long string.
        if let Some(at) = expiry
            && !self.runs_on_copies()
            && self.expire_counter(key, at)?
        {
            return Ok(true);
        }
        if LongString::at(self, key).edit(&[], super::Deadline::exactly(expiry)) {
            return Ok(true);
        }
        if let Some(kind) = self.kind(key)?.filter(|kind| *kind != Kind::String) {
            self.change(key, kind)?.set_deadline(expiry);
            return Ok(true);
        }
        let mut record = self.record(key)?;
        let now = self.now;
        if self.keyspace.merge_function(key, &record, now).is_some() {
            // The expiry time belongs to the merged value, which replaces the siblings.
            let Some(merged) = self.peek(key)?.map(|shown| shown.value.to_vec()) else {
                return Ok(false);
            };
            if record.is_counted() {
                if self.runs_on_copies() {
                    // An increment of 0 tells the seat the merged value, so that it resolves the siblings in the same way.
                    self.note_increment(key);
                }
                self.resolve_counter(key, &merged)?;
                if self.record(key)?.sibling_count() == 1 {
                    return self.set_expiry(key, expiry);
                }
            }
            return self
                .overwrite(key, NewVersion::new(Some(&merged), expiry))
                .map(|()| true);
        }
        if record.sibling_count() > 1 || record.is_counted() {
            // With siblings only the winner gets the deadline; the others keep their own.
            let place = self.place(key);
            let mint = self.mint_for(place, key, record.history());
            let seen = dots(&record);
            if !record.expire(mint, expiry, now, &self.keyspace.actors.read()) {
                return Ok(false);
            }
            if record.sibling_count() > 1 {
                // Nodes that all extend a TTL would otherwise add a sibling with each round trip.
                record.drop_retimed_copies(&self.keyspace.actors.read());
            }
            Trimmer::at(self, place).trim(&mut record, &seen);
            self.put_record(place, key, &record, mint.dot.hlc);
            return Ok(true);
        }
        let only = record.siblings().first();
        let Some(only) = only.filter(|version| version.is_live(now)) else {
            return Ok(false);
        };
        // The version keeps its stamp, so that it cannot outrank a later value that this node has not seen.
        let (value, stamp) = (only.value.clone(), Some(only.stamp));
        inject!(Wrong::ExpireIsAWrite, stamp = None);
        let length = value.as_ref().map_or(0, Bytes::len);
        LongString::at(self, key).with_part(length, &[], |locked| {
            let new = NewVersion::new(value.as_deref(), expiry);
            locked.overwrite(key, NewVersion { stamp, ..new })
        })?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::datatypes::string::parse_integer;
    use crate::node::keyspace::fixture::Fixture;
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
                        keys.increment(b"k", sum).unwrap();
                    }
                    let (mut wanted, at) = (
                        keys.record(b"k").unwrap(),
                        WallMs(keys.now.0 + 1_000 * round),
                    );
                    assert_eq!(keys.expire_counter(b"k", at), Ok(true));
                    let keyspace = keys.keyspace();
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
