//! Restores one record from a backup.
//!
//! A restore runs at the key's seat, like any write. By default the record is merged, so later writes and deletes
//! prevail. With ANEW or REPLACE it is written as a new version, which brings back a deleted key.
//!
//! | Function | Effect |
//! |---|---|
//! | `Node::restore` | Merges the record, which keeps its dots (`merge.rs`) |
//! | `Restorer::replace` | Writes the record's visible value with new dots |
//! | `Node::write_anew` | Does the same, but only if the key does not exist |
//! | `Restorer::append` | Adds one slice of a large collection with new dots |
//!
//! Records arrive in the `Portable` format, which names its own actors. To find the visible value, they are merged into
//! a *scratch* keyspace: a temporary one in memory, on which the ordinary read code resolves siblings and TTLs.

use super::portable::Portable;
use super::{Position, RestoreTarget};
use crate::membership::Capability;
use crate::node::keyspace::locked::{Locked, Refusal};
use crate::node::keyspace::write::{Deadline, NewVersion};
use crate::node::keyspace::{Founding, Keyspace};
use crate::node::{Incoming, Node, WriteBatch};
use crate::record::{Collection, Kind, Version};
use crate::types::{ActorIndex, ColdSort as _, Database, Hlc, WallMs};
use crate::version::{ActorTable, Floor, History, lww_order};

const FUTURE_TIMESTAMP: &str = "ERR record timestamp is in the future; check this node's clock, or restore with ANEW to assign a new timestamp";

/// The outcome of restoring a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restored {
    /// The record has changed the key.
    Taken,
    /// Nothing was written. The key already has the record, or a write or delete that supersedes it, or the record is
    /// deleted or expired. With ANEW, it is enough that the key exists.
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
        Restorer::of(self).merge(keys, key, saved)
    }

    /// Merges a backup's copies of a key and writes the result as new versions, unless the key exists.
    pub fn write_anew(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        copies: &[&[u8]],
    ) -> Result<Restored, String> {
        if keys.exists(key).map_err(|refusal| refusal.to_string())? {
            return Ok(Restored::Known);
        }
        Restorer::of(self).replace(keys, key, copies)
    }
}

/// Writes the records of a backup to locked keys. Each error is the reply.
#[derive(Clone, Copy)]
pub(crate) struct Restorer<'n> {
    node: &'n Node,
}

impl<'n> Restorer<'n> {
    pub(crate) fn of(node: &'n Node) -> Self {
        Self { node }
    }

    /// See [`Node::restore`].
    fn merge(self, keys: &mut Locked<'_>, key: &[u8], saved: &[u8]) -> Result<Restored, String> {
        let portable = self.parse_for_merge(saved)?;
        self.check_capabilities(&portable)?;
        let interned = portable.actors.iter();
        let interned = interned.map(|actor| self.node.intern_actor(*actor));
        let actors: Vec<ActorIndex> = interned.collect::<Result<_, _>>()?;
        RestoreTarget::new(keys, key).merge(&portable, &actors)
    }

    /// Adds the elements of a record to a key, as new writes.
    pub(crate) fn append(
        self,
        keys: &mut Locked<'_>,
        key: &[u8],
        saved: &[u8],
    ) -> Result<Restored, String> {
        let portable = parse_portable(saved)?;
        let mut actors = ActorTable::default();
        let now = keys.now;
        self.check_capabilities(&portable)?;
        let record = portable
            .in_table(&mut actors)
            .map_err(|error| format!("ERR {error}"))?;
        // This collection is never stored, so it needs no generation, and gets 0.
        let slice = Collection::from_record(record, 0, *self.node.keyspace.element_key(), &actors);
        let kind = slice
            .kinds()
            .next()
            .ok_or("ERR the record has no elements")?;
        let mut elements: Vec<_> = slice.elements(kind, 0..slice.count(kind)).collect();
        // A small hash lists its fields in the order of their writes, so keep that order.
        elements.sort_by_key(|element| element.dot().hlc);
        let mut change = keys
            .change(key, kind)
            .map_err(|refusal| refusal.to_string())?;
        for element in elements {
            let (name, value) = (element.element(), element.value());
            // Only a hash field can have a TTL of its own. One that has expired is left out.
            if kind != Kind::Hash {
                change.put(name, value.clone());
            } else if element.deadline().is_none_or(|at| at > now) {
                change.put_expiring(name, value.bytes(), element.deadline());
            }
        }
        Ok(Restored::Taken)
    }

    /// Like [`Node::write_anew`], but replaces an existing key.
    pub(crate) fn replace(
        self,
        keys: &mut Locked<'_>,
        key: &[u8],
        copies: &[&[u8]],
    ) -> Result<Restored, String> {
        let copies = copies.iter().copied().map(parse_portable);
        let copies: Vec<Portable<'_>> = copies.collect::<Result<_, _>>()?;
        for copy in &copies {
            self.check_capabilities(copy)?;
            // The versions get new dots, so the clock need not follow a copy that is far ahead.
            self.node.time().advance_if_near(copy.latest());
        }
        // The scratch keyspace holds only this key, so its real database does not matter.
        let copies: Vec<_> = copies
            .into_iter()
            .map(|copy| (Database(0), key, copy))
            .collect();
        // The scratch keyspace gets the real policies only if the key has a merge function.
        let has_function = keys.keyspace().policies.load().function_for(key).is_some();
        let (policies, now) = (has_function.then_some(keys.keyspace()), keys.now);
        in_scratch(policies, now, &copies, |scratch| {
            copy_visible(keys, key, scratch)
        })
        .map_err(|refusal| refusal.to_string())
    }

    /// Checks that every member supports the features that the record uses: field TTLs and streams.
    fn check_capabilities(self, portable: &Portable<'_>) -> Result<(), String> {
        let cells = portable.decoded.cells();
        let fields = cells.iter().filter(|cell| cell.kind == Kind::Hash);
        let mut versions = fields.flat_map(|cell| &cell.versions);
        // A version whose `stamp` differs from its dot's time has changed only a TTL, and kept the value's stamp.
        if versions.any(|it| it.expires(Kind::Hash).is_some() || it.stamp != it.dot.hlc) {
            self.node.routing().require(Capability::FieldExpiry)?;
        }
        // Cells are sorted by kind, and streams come last.
        match cells.last() {
            Some(cell) if cell.kind == Kind::Stream => {
                self.node.routing().require(Capability::Streams)
            }
            _ => Ok(()),
        }
    }

    /// Parses a record for a merge, and advances the clock to its latest timestamp.
    fn parse_for_merge(self, saved: &[u8]) -> Result<Portable<'_>, String> {
        let portable = parse_portable(saved)?;
        // Retirement must learn that old dots arrive, because it assumes that no more writes of their actors follow.
        self.node.keyspace.floors.retirement.note_restored();
        // Future writes of the key must have later timestamps.
        let reached = self.node.time().advance_to(portable.latest());
        reached.map_err(|_| FUTURE_TIMESTAMP.to_owned())?;
        Ok(portable)
    }
}

pub(super) fn parse_portable(saved: &[u8]) -> Result<Portable<'_>, String> {
    Portable::parse(saved).map_err(|error| format!("ERR {error}"))
}

/// Calls `read` on a scratch keyspace with these portable records. It sees them as clients would have at `now`, under
/// the policies of `real`.
pub(crate) fn with_scratch<T>(
    real: &Keyspace,
    now: WallMs,
    records: &[(Position, Vec<u8>)],
    read: impl FnOnce(&mut Locked<'_>) -> T,
) -> Result<T, String> {
    let mut copies = Vec::with_capacity(records.len());
    for (position, record) in records {
        copies.push((position.database, &*position.key, parse_portable(record)?));
    }
    Ok(in_scratch(Some(real), now, &copies, read))
}

/// Merges records into a scratch keyspace, and calls `read` on it. Each copy is a database, a key and its record. The
/// scratch keyspace adopts the policies of the keyspace `policies`, or has none.
fn in_scratch<T>(
    policies: Option<&Keyspace>,
    now: WallMs,
    copies: &[(Database, &[u8], Portable<'_>)],
    read: impl FnOnce(&mut Locked<'_>) -> T,
) -> T {
    let mut table = ActorTable::default();
    let mut indexes = |copy: &Portable<'_>| -> Vec<ActorIndex> {
        let actors = copy.actors.iter();
        actors.map(|actor| table.intern(*actor).0).collect()
    };
    let indexes: Vec<Vec<ActorIndex>> = copies.iter().map(|(.., copy)| indexes(copy)).collect();
    // Nothing of this keyspace is stored or sent, so its own actor and its hash keys are arbitrary.
    let (actor, _) = table.intern(crate::types::Actor(crate::env::rng::random_u64()));
    let latest = copies.iter().map(|(.., copy)| copy.latest()).max();
    let keyspace = Keyspace::new(Founding {
        partitions: 1,
        token_key: [0; 16],
        context_key: [0; 16],
        actor,
        actors: table,
        clock_from: latest.unwrap_or_default(),
        // The clock never reaches this ceiling, and no earlier incarnation has leased any time.
        ceiling: Hlc(u64::MAX >> 1),
        leased: Hlc(0),
        floor: Floor::default(),
        complete: true,
    });
    let mut write_batch = WriteBatch::unlogged();
    if let Some(real) = policies {
        keyspace.adopt_policies(real);
    }
    let mut scratch = Locked::new(&keyspace, Database(0), now, &mut write_batch);
    scratch.lock_all();
    for ((database, key, copy), actors) in copies.iter().zip(&indexes) {
        scratch.database = *database;
        let incoming = Incoming {
            place: keyspace.place(key),
            key,
            record: copy.record,
            actors,
        };
        // Cannot fail: its actors are known, and it has been decoded before.
        let _ = scratch.absorb_at_once(&incoming);
    }
    read(&mut scratch)
}

/// Copies a key's visible value or siblings from the scratch keyspace `scratch` to `keys`, with new dots.
fn copy_visible(
    keys: &mut Locked<'_>,
    key: &[u8],
    scratch: &mut Locked<'_>,
) -> Result<Restored, Refusal> {
    let record = scratch.record(key)?;
    if record.is_dead(keys.now) {
        return Ok(Restored::Known);
    }
    // A merge function also gets the concurrent deletes.
    let siblings: Vec<&Version> = match keys.keyspace().merge_function(key, &record, keys.now) {
        Some(_) => record.unexpired_siblings(keys.now).collect(),
        None => record.live_siblings(keys.now).collect(),
    };
    // The key shows siblings, a collection or a single string. A counter's versions are read as their sum.
    if siblings.len() > 1 && !record.is_counted() {
        put_siblings(keys, key, siblings, &scratch.keyspace().actors.lock())?;
    } else if let Some(collection) = scratch.whole(key)? {
        keys.put_all(key, collection)?;
    } else if let Some(shown) = scratch.get(key)? {
        keys.set(key, shown.value, Deadline::exactly(shown.expiry))?;
    } else {
        return Ok(Restored::Known);
    }
    Ok(Restored::Taken)
}

/// Writes the siblings as concurrent versions, in LWW order, so that the same one wins.
fn put_siblings(
    keys: &mut Locked<'_>,
    key: &[u8],
    mut siblings: Vec<&Version>,
    actors: &ActorTable,
) -> Result<(), Refusal> {
    siblings.cold_sort_by(|a, b| lww_order((a.stamp, a.dot), (b.stamp, b.dot), actors));
    for (place, version) in siblings.into_iter().enumerate() {
        let value = version.value.as_deref();
        // The first replaces the key. The others have an empty context, so they supersede nothing.
        if place == 0 {
            keys.overwrite(key, NewVersion::new(value, version.expiry))?;
        } else {
            let unseen = History::default();
            keys.write_with_context(key, &unseen, value, version.expiry)?;
        }
    }
    Ok(())
}
