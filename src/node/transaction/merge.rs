//! Merges the deltas of a committed intent, and sends them to the replicas.
//!
//! They take the path of any replicated write. So a second merge changes nothing, on whichever node it happens, and a
//! late one is a concurrent write.
//!
//! An *intent* holds the *deltas* of a prepared transaction: its writes, with their dots. The node that assigned those
//! dots has a *reservation* of them, which keeps its GC floor below them. `merge_deltas` has four steps:
//!
//! 1. Translate the deltas to this node's actor indexes.
//! 2. Merge all of them locally. A cold key or an error ends the call here, before anything is sent.
//! 3. End the reservation, and queue the expiry events that the prepare has found.
//! 4. Queue the deltas for the replicas, as one atomic batch.

use std::collections::BTreeSet;

use crate::engine::keyspace::collection::removed_counters::KeyRemovals;
use crate::engine::keyspace::merge::{ActorMap, translated_delta, translated_record};
use crate::engine::keyspace::rewrites::reveal_commit;
use crate::engine::keyspace::write::patch::{Outline, is_worth_patching};
use crate::engine::sim_hooks::observer;
use crate::engine::transaction::{patches, select};
use crate::engine::{Absorbed, BeforeWrite, Incoming, Locked, NotAbsorbed};
use crate::node::Node;
use crate::protocol::transaction::deltas::{Deltas, Write};
use crate::protocol::transaction::{Branch, Key};
use crate::record::{CodecError, Patch};
use crate::store::table::entry;
use crate::types::ActorIndex;
use crate::types::injected::has_injected_bug;

/// A greater actor index can only come from a damaged intent.
const ACTOR_INDEX_MAX: u64 = 1 << 24;

/// Why some deltas were not merged. The caller keeps the intent, and may try all of them again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unmerged {
    #[error("keys must be loaded first")]
    Cold(BTreeSet<Key>),
    #[error("IOERR a committed transaction cannot be applied: {0}")]
    Damaged(#[from] NotAbsorbed),
    /// A new actor could not be written to the commit log. This is the error reply.
    #[error("{0}")]
    Unlogged(&'static str),
}

/// Merges and replicates the deltas, and ends their reservation. `is_isolated` says that the transaction has held its
/// locks here since the prepare.
pub fn merge_deltas(
    node: &Node,
    keys: &mut Locked<'_>,
    Branch { partition, id }: Branch,
    deltas: &mut Deltas,
    is_isolated: bool,
) -> Result<(), Unmerged> {
    let actors = localize(node, deltas)?;
    // First merge all writes locally. Only if none of them fails are they sent, as one unit.
    let was_replicating = keys.batch.set_replicating(false);
    let mut cold = BTreeSet::new();
    // An error is returned only after replication has been switched back on.
    let merged: Result<(), NotAbsorbed> = deltas.writes.iter_mut().try_for_each(|write| {
        observer::committed(id, &write.key);
        // The writes of a key keep their order, so those after a cold one wait too.
        if cold.contains(&write.key) {
            return Ok(());
        }
        if merge_write(keys, id.at(partition), write, &actors, is_isolated)? == Absorbed::Cold {
            cold.insert(write.key.clone());
        }
        Ok(())
    });
    keys.batch.set_replicating(was_replicating);
    // `merge_write` has emptied the patches that leave nothing to send.
    deltas.writes.retain(|write| !write.bytes.is_empty());
    merged?;
    if !cold.is_empty() {
        return Err(Unmerged::Cold(cold));
    }
    let held = keys.locks.partition_mut(partition);
    let reservation = held.reservations.take(id);
    debug_assert!(
        reservation
            .as_ref()
            .is_none_or(|it| held.floor.get(it.actor) <= Some(it.prepared))
            || has_injected_bug(),
        "invariant 14: no floor passes the dots of an intent before their merge"
    );
    if reservation.is_none() {
        // Another process has prepared the intent, so these dots may belong to an actor that is about to retire. This
        // fails a running round of retirement, which assumes that no more of them appear.
        node.keyspace.floors.retirement.note_restored();
    }
    for event in reservation.iter().flat_map(|it| &it.events) {
        let events = &node.keyspace.events;
        events.note(event.kind, event.database, &event.key);
    }
    // `MINE` lets a key's next write claim to have seen all earlier dots of this actor. That is true if this process
    // has assigned these dots, and the partition has since dropped no record that could hold a later one.
    let is_mine = reservation.is_some_and(|it| held.last_dropped <= Some(it.prepared));
    // A write that a sibling hides at a replica is normally written again. That would give these a second dot.
    keys.batch.set_exact(true);
    for write in &deltas.writes {
        replicate(keys, write, is_mine);
    }
    keys.batch.set_exact(false);
    Ok(())
}

/// Rewrites the deltas with this node's actor indexes. A merge expects a translation table, so this returns one that
/// maps each index to itself. It has all of this node's actors, because `patches::resolve` may replace a patch with
/// this node's own record, which can name actors that the intent does not. The partition must be locked.
fn localize(node: &Node, deltas: &mut Deltas) -> Result<Vec<ActorIndex>, Unmerged> {
    // `table` maps the intent's indexes to this node's. `is_local`: they are all equal, so no write needs rewriting.
    let (mut table, mut is_local) = (Vec::new(), true);
    for (index, actor) in &mut deltas.actors {
        // The indexes must ascend.
        if !(table.len() as u64..=ACTOR_INDEX_MAX).contains(index) {
            return Err(NotAbsorbed::from(CodecError::NotCanonical).into());
        }
        let local = node
            .engine()
            .intern_actor(*actor)
            .map_err(Unmerged::Unlogged)?;
        // This sets `table[index]`. It also fills the indexes that the intent leaves out, which no write uses.
        table.resize(*index as usize + 1, local);
        is_local &= *index == u64::from(local.0);
        *index = u64::from(local.0);
    }
    // The list now has the local indexes. They must ascend too, because a retry passes the same deltas.
    deltas.actors.sort_unstable();
    for write in deltas.writes.iter_mut().filter(|_| !is_local) {
        write.bytes = if write.is_patch() {
            ActorMap(&table).encoded_patch(&write.bytes)?.into()
        } else if write.is_delta {
            let mut bytes = Vec::new();
            translated_delta(&write.bytes, &table)?.encode(&mut bytes);
            bytes.into()
        } else {
            translated_record(&write.bytes, &table)?.into()
        };
    }
    let known = node.keyspace.actors.read().len();
    Ok((0..).map(ActorIndex).take(known).collect())
}

/// Merges one write. It may replace a patch with a whole record, or with no bytes if nothing is left to send.
fn merge_write(
    keys: &mut Locked<'_>,
    branch: Branch,
    write: &mut Write,
    actors: &[ActorIndex],
    is_isolated: bool,
) -> Result<Absorbed, NotAbsorbed> {
    if write.is_patch() {
        let key = select(keys, &write.key);
        if keys.loads().request_whole(key).is_pending() {
            return Ok(Absorbed::Cold);
        }
        patches::resolve(keys, branch, write)?;
        if write.bytes.is_empty() {
            return Ok(Absorbed::Known);
        }
    }
    let key = select(keys, &write.key);
    let incoming = Incoming {
        place: keys.locks.place(key),
        key,
        record: &write.bytes,
        actors,
    };
    // A silent write changed nothing visible at the prepare, like SADD of an existing member, so WATCH must not notice
    // it. That holds only under the locks: without them, a client may have removed the member since.
    let before = (write.is_silent && is_isolated).then(|| BeforeWrite::of(keys, key));
    if !write.is_patch() {
        KeyRemovals::of(keys, incoming.place, key).note_commit(&write.bytes, write.is_delta)?;
    }
    let absorbed = if write.is_patch() {
        keys.replica().absorb_patch(&incoming)?
    } else if write.is_delta {
        keys.replica().absorb_delta(&incoming)?
    } else {
        keys.replica().absorb_at_once(&incoming)?
    };
    match before {
        _ if absorbed == Absorbed::Cold => {}
        Some(before) => before.changed_nothing(keys, key),
        None => reveal_commit(keys, incoming.place),
    }
    Ok(absorbed)
}

/// Sends a write even if this node had it already, because the replicas may not.
fn replicate(keys: &mut Locked<'_>, write: &Write, is_mine: bool) {
    let key = select(keys, &write.key);
    let (place, database) = (keys.locks.place(key), keys.database);
    let space = keys.space_mut(place.partition);
    // The transaction may have created the key and deleted it again, which must fail a WATCH of the missing key.
    space.fail_missing_watch(place.token);
    let is_dirty = false;
    if is_mine
        && let Some(found) = space.table.get_mut(place.token, key, is_dirty)
        && !found.is(entry::ABSENT)
    {
        found.change_state(entry::MINE, 0);
    }
    let key_ref = place.in_database(database).with_key(key);
    let Some(outbox) = keys.batch.outbox.as_mut().filter(|it| it.on) else {
        return;
    };
    // Remember which version of a long string the replicas have, so that its next write can be a patch.
    let long_string = if write.is_delta {
        let patch = Patch::decode(&write.bytes).ok();
        if let Some(patch) = patch {
            keys.batch.parts.send_base(key_ref, patch.changed, outbox);
        }
        outbox.queue_delta(key_ref, &write.bytes);
        patch.map(|patch| patch.made)
    } else {
        outbox.queue_record(key_ref, &write.bytes);
        let long = Some(&*write.bytes).filter(|it| is_worth_patching(it.len()));
        long.and_then(Outline::of).map(|it| it.dot())
    };
    if let Some(version) = long_string {
        keys.batch
            .parts
            .note_sent(key_ref.location(), version, outbox);
    }
}
