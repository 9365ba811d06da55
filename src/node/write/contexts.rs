//! Writes that come with a context: they supersede exactly what that has seen.

use bytes::Bytes;

use super::dots;
use crate::node::keyspace::Place;
use crate::node::locked::{Locked, Refusal};
use crate::node::planted;
use crate::record::{Kind, Payload, Record, SIBLINGS_MAX};
use crate::types::WallMs;
use crate::version::{Dot, History};

impl Locked<'_> {
    /// PUTCTX and DELCTX: supersedes exactly what `context` has seen. Returns the record after the
    /// write and the dot of the new version.
    pub fn write_with_context(
        &mut self,
        key: &[u8],
        context: &History,
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
    ) -> Result<(Record, Dot), Refusal> {
        let place = self.place(key);
        let collection = self.collection_at(place, key);
        if let Some(seen) = collection.filter(|one| one.is_all_seen_by(context)) {
            let clock = seen.clock().clone();
            return Ok(self.write_over_all((place, key), (clock, context), value, expiry));
        }
        let mut record = self.record(key)?;
        if record.has_runs_beyond(context) {
            let mint = self.mint_for(place, key, record.history());
            record.settle(mint, &self.keyspace.actors.lock());
        }
        let before = record.sibling_count();
        let after = record.sibling_count_after(context);
        if after > SIBLINGS_MAX && after > before {
            return Err(Refusal::TooManySiblings(before));
        }
        let mint = self.mint_for(place, key, record.history());
        self.has_seen(key, context);
        let wrong = planted::context(&record, context, mint);
        let context = wrong.as_ref().unwrap_or(context);
        let seen = dots(&record);
        match value {
            Some(value) => {
                let payload = Payload::value(value.to_vec()).expiring(expiry);
                record.write(context, mint, Kind::String, Bytes::new(), payload);
            }
            None => record.delete(context, mint),
        }
        self.note_siblings(key, before, after);
        self.trim(place, &mut record, &seen);
        self.stage.exact(true);
        self.put_record(place, key, &record, mint.dot.hlc);
        self.stage.exact(false);
        Ok((record, mint.dot))
    }

    /// The same over a collection with this clock, of which the context has seen all: no element is looked at.
    fn write_over_all(
        &mut self,
        (place, key): (Place, &[u8]),
        (mut clock, context): (History, &History),
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
    ) -> (Record, Dot) {
        let mint = self.mint_for(place, key, &clock);
        self.has_seen(key, context);
        clock.join(context);
        let mut record = Record::from_parts(clock, Vec::new());
        match value.map(|value| Payload::value(value.to_vec()).expiring(expiry)) {
            Some(payload) => record.overwrite(mint, Kind::String, Bytes::new(), payload),
            None => record.cover(mint),
        }
        self.stage.exact(true);
        self.put_record(place, key, &record, mint.dot.hlc);
        self.stage.exact(false);
        (record, mint.dot)
    }

    /// DELCTX of one type: of its cells those go that `context` has seen.
    pub fn delete_kind(
        &mut self,
        key: &[u8],
        context: &History,
        kind: Kind,
    ) -> Result<(), Refusal> {
        let mut record = self.record(key)?;
        let place = self.place(key);
        let mint = self.mint_for(place, key, record.history());
        let seen = dots(&record);
        self.has_seen(key, context);
        record.delete_kind(context, mint, kind);
        self.trim(place, &mut record, &seen);
        self.stage.exact(true);
        self.put_record(place, key, &record, mint.dot.hlc);
        self.stage.exact(false);
        Ok(())
    }
}
