//! Logs the removals of ordinary keys, sends them to the other owners, and reads them back.
//!
//! A [`Saved`] entry names actors by their IDs, so the same bytes serve the commit log, the LSM tree's metadata and a
//! peer. `tests/fixtures/removal_v1.hex` freezes them. Release 0.9.0 skips them in all three places.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

use super::{Counts, KeyRemovals};
use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::locked::Locked;
use crate::engine::storage::wal::batch::WriteBatch;
use crate::record::Kind;
use crate::record::counter::{PortableCount, RemovedCount};
use crate::store::log::EntryKind;
use crate::types::{Actor, Database, Hlc, PartitionId, WallMs};
use crate::version::ActorTable;
use crate::version::wire::codec::{self, DecodeError, put_bytes, wire_enum, wire_struct};

#[derive(Debug)]
pub(super) enum Saved {
    /// Removed elements of one key.
    Key {
        database: Database,
        key: Box<[u8]>,
        elements: Vec<SavedElement>,
    },
    /// The lists of `outage`.
    Outage {
        writers: Vec<Actor>,
        unsplit: Vec<(Hlc, Hlc)>,
    },
}

#[derive(Debug)]
pub(super) struct SavedElement {
    kind: u8,
    name: Box<[u8]>,
    count: PortableCount,
}

wire_enum!(Saved {
    0 => Key { database, key, elements },
    1 => Outage { writers, unsplit },
});
wire_struct!(SavedElement { kind, name, count });

fn encode(database: Database, key: &[u8], counts: &Counts, actors: &ActorTable) -> Vec<u8> {
    let elements = counts.iter().map(|((kind, name), count)| SavedElement {
        kind: *kind as u8,
        name: name.as_ref().into(),
        count: count.portable(actors),
    });
    codec::encode(&Saved::Key {
        database,
        key: key.into(),
        elements: elements.collect(),
    })
}

fn counts_of(elements: Vec<SavedElement>, actors: &ActorTable) -> Counts {
    let counts = elements.into_iter().filter_map(|it| {
        let name = (Kind::from_code(it.kind)?, Bytes::from(it.name));
        Some((name, RemovedCount::from_portable(&it.count, actors)))
    });
    counts.collect()
}

impl KeyRemovals<'_, '_> {
    /// Logs these removals, and sends them ahead of the delta that makes them.
    #[cold]
    pub fn publish(self, counts: &Counts) {
        let Self { locked, place, key } = self;
        let entry = encode(locked.database, key, counts, &locked.keyspace.actors.read());
        log(locked.keyspace, locked.batch, &entry);
        let Some(outbox) = locked.batch.outbox.as_mut().filter(|it| it.on) else {
            return;
        };
        let routing = outbox.routing.clone();
        let targets = routing.route(place.partition).targets.iter();
        for owner in targets.filter(|it| it.stands_for.is_none()) {
            put_bytes(&mut outbox.batch(owner.to).removals, &entry);
        }
    }
}

fn log(keyspace: &Keyspace, batch: &mut WriteBatch, entry: &[u8]) {
    keyspace.floors.removals.log(batch);
    batch.add_opaque(EntryKind::REMOVAL, entry);
}

/// Remembers and logs an entry from a peer, the commit log or the LSM tree.
pub fn learn(
    keyspace: &Keyspace,
    batch: &mut WriteBatch,
    now: WallMs,
    entry: &[u8],
) -> Result<(), DecodeError> {
    match codec::decode(entry)? {
        Saved::Outage { writers, unsplit } => keyspace.floors.removals.restore(writers, unsplit),
        Saved::Key {
            database,
            key,
            elements,
        } => {
            if super::room(keyspace).is_some() {
                let counts = counts_of(elements, &keyspace.actors.read());
                let place = keyspace.place(&key);
                let mut locked = Locked::new(keyspace, database, now, batch);
                locked.locks.lock_at(place.partition);
                KeyRemovals::of(&mut locked, place, &key).hold(&counts, true);
                drop(locked);
                log(keyspace, batch, entry);
            }
        }
    }
    Ok(())
}

/// All entries, if they have changed since the last call. Concurrent changes are in a later log segment.
pub fn changed(keyspace: &Keyspace) -> Option<Vec<(EntryKind, Vec<u8>)>> {
    let outage = &keyspace.floors.removals;
    if !outage.is_changed.swap(false, Relaxed) {
        return None;
    }
    let mut entries = Vec::from_iter(outage.saved());
    if !entries.is_empty() {
        for id in (0..keyspace.partition_count()).map(PartitionId) {
            let partition = keyspace.lock(id);
            let actors = keyspace.actors.read();
            for (database, space) in partition.spaces() {
                let keys = space.removed_counters.iter().flat_map(|it| &it.held);
                entries.extend(keys.map(|(key, counts)| encode(database, key, counts, &actors)));
            }
        }
    }
    let entries = entries.into_iter().map(|it| (EntryKind::REMOVAL, it));
    Some(entries.collect())
}
