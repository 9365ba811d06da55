//! Restores one record from a backup.
//!
//! A restore runs at the key's seat, like any write. By default the record is merged, so later writes and deletes
//! prevail. With ANEW or REPLACE it is written as a new version, which brings back a deleted key.
//!
//! | Function | Effect |
//! |---|---|
//! | `Node::restore` | Merges the record, which keeps its dots (`merge.rs`) |
//! | `Restorer::replace` | Writes the record's value and siblings with new dots |
//! | `Node::write_anew` | Does the same, but only if the key does not exist |
//! | `Restorer::append` | Adds one slice of a large collection with new dots |
//!
//! Records arrive in the `Portable` format, which names its own actors. To find the visible value, they are merged into
//! a *scratch* keyspace: a temporary one in memory, on which the ordinary read code resolves siblings and TTLs.

use super::{Position, RestoreTarget};
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::engine::keyspace::portable::Portable;
use crate::engine::keyspace::write::NewVersion;
use crate::engine::keyspace::{Founding, Keyspace};
use crate::engine::{Incoming, WriteBatch};
use crate::node::Node;
use crate::record::{Collection, Kind, Record, Version, WriteKind};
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
        Restorer::of(self).write(keys, key, copies, Hidden::Keep)
    }
}

/// Writes the records of a backup to locked keys. Each error is the reply.
#[derive(Clone, Copy)]
pub struct Restorer<'n> {
    node: &'n Node,
}

impl<'n> Restorer<'n> {
    pub fn of(node: &'n Node) -> Self {
        Self { node }
    }

    /// See [`Node::restore`].
    fn merge(self, keys: &mut Locked<'_>, key: &[u8], saved: &[u8]) -> Result<Restored, String> {
        let portable = self.parse_for_merge(saved)?;
        let interned = portable.actors.iter();
        let interned = interned.map(|actor| self.node.engine().intern_actor(*actor));
        let actors: Vec<ActorIndex> = interned.collect::<Result<_, _>>()?;
        RestoreTarget::new(keys, key).merge(&portable, &actors)
    }

    /// Adds the elements of a record to a key, as new writes.
    pub fn append(
        self,
        keys: &mut Locked<'_>,
        key: &[u8],
        saved: &[u8],
    ) -> Result<Restored, String> {
        let portable = parse_portable(saved)?;
        let mut actors = ActorTable::default();
        let now = keys.now;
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
            let (name, value) = (&*element.name(), element.value());
            // Only a hash field can have a TTL of its own. One that has expired is left out.
            if kind != Kind::Hash {
                change.put(name, value);
            } else if element.deadline().is_none_or(|at| at > now) {
                change.put_expiring(name, value.bytes(), element.deadline());
            }
        }
        Ok(Restored::Taken)
    }

    /// Like [`Node::write_anew`], but replaces an existing key.
    pub fn replace(
        self,
        keys: &mut Locked<'_>,
        key: &[u8],
        copies: &[&[u8]],
    ) -> Result<Restored, String> {
        self.write(keys, key, copies, Hidden::Replace)
    }

    fn write(
        self,
        keys: &mut Locked<'_>,
        key: &[u8],
        copies: &[&[u8]],
        hidden: Hidden,
    ) -> Result<Restored, String> {
        let copies = copies.iter().copied().map(parse_portable);
        let copies: Vec<Portable<'_>> = copies.collect::<Result<_, _>>()?;
        for copy in &copies {
            // The versions get new dots, so the clock need not follow a copy that is far ahead.
            self.node.time().advance_if_near(copy.latest());
        }
        // The scratch keyspace holds only this key, so its real database does not matter.
        let copies: Vec<_> = copies
            .into_iter()
            .map(|copy| (Database(0), key, copy))
            .collect();
        // It gets no policies, so that no merge function runs.
        in_scratch(None, keys.now, &copies, |scratch| {
            copy_key(keys, key, scratch, hidden)
        })
        .map_err(|refusal| refusal.to_string())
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
pub fn with_scratch<T>(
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
    scratch.locks.lock_all();
    for ((database, key, copy), actors) in copies.iter().zip(&indexes) {
        scratch.database = *database;
        let incoming = Incoming {
            place: keyspace.place(key),
            key,
            record: copy.record,
            actors,
        };
        // Cannot fail: its actors are known, and it has been decoded before.
        let _ = scratch.replica().absorb_at_once(&incoming);
    }
    read(&mut scratch)
}

/// What a restore does with the values that a key has although it looks missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Hidden {
    Replace,
    Keep,
}

/// Copies all that clients can read of a key from the scratch keyspace `scratch` to `keys`, with new dots.
fn copy_key(
    keys: &mut Locked<'_>,
    key: &[u8],
    scratch: &mut Locked<'_>,
    hidden: Hidden,
) -> Result<Restored, Refusal> {
    // A counter's versions are read as their sum.
    let saved = scratch.causal().versions(key)?.0.into_read();
    let collection = scratch.whole(key)?;
    let actors = scratch.keyspace.actors.lock();
    let mut versions = versions_to_write(keys, key, &saved, &actors);
    if versions.is_empty() && collection.is_none() {
        return Ok(Restored::Known);
    }
    let (mut kept, mut replaced) = (Vec::new(), History::default());
    // A transaction's effect replaces the whole key, as every write of a strong key does.
    if hidden == Hidden::Keep && !keys.batch.runs_on_copies() {
        kept.extend(
            keys.causal()
                .versions(key)?
                .0
                .into_read()
                .live_siblings(keys.now)
                .cloned(),
        );
    }
    let is_kept = |it: &Version| it.value.is_none() || kept.iter().any(|k| k.value == it.value);
    let ends_hidden = versions.last().is_some_and(|it| it.value.is_none());
    if ends_hidden && collection.is_none() && versions.iter().all(is_kept) {
        // An earlier attempt has restored the key.
        return Ok(Restored::Known);
    }
    kept.retain(|it| versions.iter().all(|new| new.value != it.value));
    if let Some(collection) = collection {
        // This replaces every string, so the kept ones are written again, below a delete that hides them.
        keys.put_all(key, collection)?;
        if let Some(last) = kept.last().filter(|_| versions.is_empty()) {
            versions.push(Version {
                value: None,
                expiry: None,
                ..last.clone()
            });
        }
        for version in &kept {
            let new = NewVersion::new(version.value.as_deref(), version.expiry);
            keys.causal()
                .restore_version(key, &replaced, new, WriteKind::Contextual)?;
        }
    } else if let ([only], []) = (versions.as_slice(), kept.as_slice())
        && only.write_kind(&actors) != Some(WriteKind::Contextual)
    {
        // Unlike the writes below, this one can be the effect of a transaction.
        keys.overwrite(key, NewVersion::new(only.value.as_deref(), only.expiry))?;
        return Ok(Restored::Taken);
    } else {
        replaced = keys.causal().versions(key)?.1;
        replaced.subtract(kept.iter().map(|it| it.dot));
    }
    for version in &versions {
        let new = NewVersion::new(version.value.as_deref(), version.expiry);
        // An earlier release may have written it with a context.
        let kind = version.write_kind(&actors).unwrap_or(WriteKind::Contextual);
        // The first replaces the key. The others have an empty context, so they supersede nothing.
        keys.causal()
            .restore_version(key, &std::mem::take(&mut replaced), new, kind)?;
    }
    Ok(Restored::Taken)
}

/// The live values of a string, and the deletes that decide what it shows. They are in LWW order, so that the same one
/// wins when they are written in turn.
fn versions_to_write(
    keys: &Locked<'_>,
    key: &[u8],
    saved: &Record,
    actors: &ActorTable,
) -> Vec<Version> {
    let now = keys.now;
    // A merge function gets all concurrent deletes, and no expired value.
    let is_merged = keys.keyspace.merge_function(key, saved, now).is_some();
    let mut versions: Vec<Version> = if is_merged {
        saved.unexpired_siblings(now).cloned().collect()
    } else {
        saved.live_siblings(now).cloned().collect()
    };
    if let Some(winner) = saved.winner(actors).filter(|it| !it.is_live(now))
        && !is_merged
        && !versions.is_empty()
    {
        // Under `LWW`, it hides the values. An expired one becomes a delete.
        versions.push(Version {
            value: None,
            expiry: None,
            ..winner.clone()
        });
    }
    versions.cold_sort_by(|a, b| lww_order((a.stamp, a.dot), (b.stamp, b.dot), actors));
    versions
}
