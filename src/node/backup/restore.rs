//! Restores one record from a backup.
//!
//! A restore runs at the key's seat, like any write. By default the record is merged, so later writes and deletes
//! prevail. With ANEW it is written as a new version, which brings back a deleted key.

use super::portable::Portable;
use crate::membership::Capability;
use crate::node::keyspace::locked::{Locked, Refusal};
use crate::node::keyspace::write::Deadline;
use crate::node::keyspace::{Founding, Keyspace};
use crate::node::{Incoming, Node, Stage};
use crate::record::{Kind, Version};
use crate::types::{ActorIndex, Database, Hlc};
use crate::version::{ActorTable, Floor, History, lww_order};

const FUTURE_TIMESTAMP: &str = "ERR record timestamp is in the future; check this node's clock, or restore with ANEW to assign a new timestamp";

/// The outcome of restoring a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// The record has changed the key.
    Taken,
    /// The key already has the record, or a write or delete that supersedes it.
    Known,
    /// The floor or a FLUSHDB marker covers the record. It was either deleted or never here, and only an operator can
    /// tell which.
    Forgotten,
}

impl Node {
    /// Merges a record of a backup into a key, whose partition is locked. The error is the reply.
    pub fn restore(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        saved: &[u8],
    ) -> Result<Restored, String> {
        let portable = self.checked(saved)?;
        self.check_capabilities(&portable)?;
        let kept = portable.actors.iter();
        let kept = kept.map(|actor| self.intern_actor(*actor));
        let actors: Vec<ActorIndex> = kept.collect::<Result<_, _>>()?;
        let place = keys.place(key);
        let incoming = Incoming {
            place,
            key,
            record: portable.record,
            actors: &actors,
        };
        let before = keys.stage.writes;
        // Restored versions keep their dots, even if a sibling shadows them.
        keys.stage.exact(true);
        let absorbed = keys.absorb_at_once(&incoming);
        keys.stage.exact(false);
        absorbed.map_err(|error| format!("ERR {error}"))?;
        Ok(if keys.stage.writes != before {
            Restored::Taken
        } else if keys.record_bytes_at(place, key).is_some() || portable.decoded.is_dead(keys.now) {
            Restored::Known
        } else {
            Restored::Forgotten
        })
    }

    /// Merges a backup's copies of a key and writes the result as new versions, unless the key exists.
    pub fn write_anew(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        copies: &[&[u8]],
    ) -> Result<Restored, String> {
        let copies = copies.iter().copied().map(parsed);
        let copies: Vec<Portable<'_>> = copies.collect::<Result<_, _>>()?;
        for copy in &copies {
            self.check_capabilities(copy)?;
            // Advance the clock past the copy if possible. Failure is harmless, because the versions get new dots.
            let _ = self.advance_clock_to(copy.latest());
        }
        let text = |refusal: Refusal| refusal.to_string();
        if keys.exists(key).map_err(text)? {
            return Ok(Restored::Known);
        }
        put_shown(keys, key, &copies).map_err(text)
    }

    /// Can every member store this record?
    fn check_capabilities(&self, portable: &Portable<'_>) -> Result<(), String> {
        let cells = portable.decoded.cells();
        let fields = cells.iter().filter(|cell| cell.kind == Kind::Hash);
        let mut versions = fields.flat_map(|cell| &cell.versions);
        if versions.any(|it| it.expires(Kind::Hash).is_some() || it.stamp != it.dot.hlc) {
            self.view.load().require(Capability::FieldExpiry)?;
        }
        match cells.last() {
            Some(cell) if cell.kind == Kind::Stream => {
                self.view.load().require(Capability::Streams)
            }
            _ => Ok(()),
        }
    }

    fn checked<'a>(&self, saved: &'a [u8]) -> Result<Portable<'a>, String> {
        let portable = parsed(saved)?;
        // Future writes of the key must have later timestamps.
        let reached = self.advance_clock_to(portable.latest());
        reached.map_err(|_| FUTURE_TIMESTAMP.to_owned())?;
        Ok(portable)
    }
}

fn parsed(saved: &[u8]) -> Result<Portable<'_>, String> {
    Portable::parse(saved).map_err(|error| format!("ERR {error}"))
}

/// Merges the copies in a scratch keyspace, and writes the visible result with new dots.
fn put_shown(
    keys: &mut Locked<'_>,
    key: &[u8],
    copies: &[Portable<'_>],
) -> Result<Restored, Refusal> {
    let mut table = ActorTable::default();
    let mut numbers = |copy: &Portable<'_>| -> Vec<ActorIndex> {
        let actors = copy.actors.iter();
        actors.map(|actor| table.intern(*actor).0).collect()
    };
    let numbers: Vec<Vec<ActorIndex>> = copies.iter().map(&mut numbers).collect();
    let own = table.intern(crate::types::Actor(crate::env::rng::random_u64()));
    let keyspace = Keyspace::new(Founding {
        partitions: 1,
        token_key: [0; 16],
        context_key: [0; 16],
        actor: own.0,
        actors: table.clone(),
        clock_from: copies
            .iter()
            .map(Portable::latest)
            .max()
            .unwrap_or_default(),
        ceiling: Hlc(u64::MAX >> 1),
        leased: Hlc(0),
        floor: Floor::default(),
        complete: true,
    });
    let mut stage = Stage::unlogged();
    if keys.keyspace().policies.load().function_for(key).is_some() {
        keyspace.adopt_policies(keys.keyspace());
    }
    let mut apart = Locked::new(&keyspace, Database(0), keys.now, &mut stage);
    apart.lock_all();
    for (copy, actors) in copies.iter().zip(&numbers) {
        let incoming = Incoming {
            place: keyspace.place(key),
            key,
            record: copy.record,
            actors,
        };
        // Cannot fail: its actors are known, and it has been decoded before.
        let _ = apart.absorb_at_once(&incoming);
    }
    let record = apart.record(key)?;
    if record.is_dead(keys.now) {
        return Ok(Restored::Known);
    }
    // A merge function also gets the concurrent deletes.
    let siblings: Vec<&Version> = match keys.keyspace().merge_function(key, &record, keys.now) {
        Some(_) => record.unexpired_siblings(keys.now).collect(),
        None => record.live_siblings(keys.now).collect(),
    };
    if siblings.len() > 1 && !record.is_counted() {
        put_siblings(keys, key, siblings, &table)?;
    } else if let Some(whole) = apart.whole(key)? {
        keys.put_all(key, whole)?;
    } else if let Some(shown) = apart.get(key)? {
        keys.set(key, shown.value, deadline(shown.expiry))?;
    }
    Ok(Restored::Taken)
}

fn deadline(expiry: Option<crate::types::WallMs>) -> Deadline {
    expiry.map_or(Deadline::Never, Deadline::At)
}

/// Writes the siblings as concurrent versions, in LWW order, so that the same one wins.
fn put_siblings(
    keys: &mut Locked<'_>,
    key: &[u8],
    mut siblings: Vec<&Version>,
    actors: &ActorTable,
) -> Result<(), Refusal> {
    siblings.sort_by(|a, b| lww_order((a.stamp, a.dot), (b.stamp, b.dot), actors));
    for (place, version) in siblings.into_iter().enumerate() {
        let value = version.value.as_deref();
        if place == 0 {
            keys.overwrite(key, value, version.expiry, None)?;
        } else {
            let unseen = History::default();
            keys.write_with_context(key, &unseen, value, version.expiry)?;
        }
    }
    Ok(())
}
