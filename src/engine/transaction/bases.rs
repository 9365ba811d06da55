//! Keeps the base of a patch for as long as an intent names it, so that any seat can apply that intent.
//!
//! An intent stores a partial write of a long string as a *patch*. Its *base* is the version that it changes.
//! A *holder* is an owner that has both the intent and its base. The invariants are:
//!
//! - A prepare counts only holders towards W ([`require_holders`]).
//! - A holder *saves* the base in its ledger before anything but the patch replaces it. The same log group has both
//!   writes. The ledger then carries the value to all owners.
//! - A ledger with entries stays in memory, because that save cannot wait for the disk.
//!
//! A seat can lack the base although no holder has lost it. So holders also save the bases of intents that stay
//! ([`BaseUpkeep`]).
//!
//! An *intent* holds the prepared writes of a transaction, in the partition's *ledger*, a hidden replicated hash. For
//! example, an intent patches version 1 of a key, and a concurrent SET arrives before the commit. The holder copies
//! version 1 into the ledger, and then merges the SET. The seat later builds the patched value from that copy.

use std::collections::BTreeSet;

use super::{Ledger, LedgerView, lock_id, select};
use crate::engine::keyspace::write::patch::Outline;
use crate::engine::storage::DiskEngine;
use crate::engine::{EngineRef, Keyspace, Locked, Place, Refusal, WriteBatch};
use crate::env::Clock;
use crate::protocol::transaction::deltas::Deltas;
use crate::protocol::transaction::effect::Text;
use crate::protocol::transaction::ledger::{Field, Intent};
use crate::protocol::transaction::locks::Scope;
use crate::protocol::transaction::{Branch, Key, TransactionId};
use crate::record::{CodecError, Edit, Patch};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Database, MonoMs, PartitionId, WallMs};
use crate::version::Dot;
use crate::version::wire::codec;

/// The time between two passes of [`BaseUpkeep`]. It is far longer than a healthy commit, and far shorter than a former
/// owner keeps its partition.
const UPKEEP_MS: u64 = 1_000;

/// A patch in an intent, which depends on its base. The dots have this node's actor indexes.
#[derive(Debug)]
struct Dependent {
    key: Key,
    base: Dot,
    /// The ledger's field for the base.
    field: Field,
    /// The version that the patch makes. `None`: this node has no write of its actor.
    made: Option<Dot>,
}

impl LedgerView<'_> {
    /// The patches of those intents that `is_wanted` selects by their encoding. It omits a patch if this node has no
    /// write of the actor of its base. An intent that does not decode needs no base, because no seat applies it.
    fn dependents(
        self,
        keyspace: &Keyspace,
        is_wanted: impl Fn(TransactionId, &[u8]) -> bool,
    ) -> Vec<Dependent> {
        let mut all = Vec::new();
        for (field, value) in self.entries() {
            if let Field::Intent { id } = field
                && is_wanted(id, value)
                && let Ok(Some(deltas)) = codec::decode::<Intent>(value).map(|it| it.deltas)
            {
                // Translates a dot from the intent's actor indexes to this node's.
                let local = |dot: Dot| {
                    let mut actors = deltas.actors.iter();
                    let (_, actor) = actors.find(|(index, _)| *index == u64::from(dot.actor.0))?;
                    Some(Dot::new(keyspace.actors.read().index(*actor)?, dot.hlc))
                };
                all.extend(deltas.patches().filter_map(|(key, patch)| {
                    Some(Dependent {
                        key: key.clone(),
                        base: local(patch.changed)?,
                        field: Field::base(id, &patch),
                        made: local(patch.made),
                    })
                }));
            }
        }
        all
    }

    fn has(self, wanted: Field) -> bool {
        self.entries().any(|(field, _)| field == wanted)
    }

    /// The value of a base that a holder has saved.
    pub(super) fn saved_base(self, wanted: Field) -> Result<Option<Text>, CodecError> {
        let found = self.entries().find(|(field, _)| *field == wanted);
        let value = found.map(|(_, value)| codec::decode(value));
        value.transpose().map_err(|_| CodecError::Unknown)
    }
}

impl Locked<'_> {
    /// Saves the key's value if a patch still needs it. It must precede any write that can replace a string. `has_seen`
    /// says whether the new record's history covers a dot: a record that has seen the patch needs no base.
    #[inline]
    pub fn keep_base(&mut self, place: Place, key: &[u8], has_seen: impl Fn(Dot) -> bool) {
        // Two cheap tests spare most writes the search: a base needs an intent, and is a long string.
        if LedgerView::may_have_entries(self.locks.partition(place.partition))
            && self.is_long(place, key)
        {
            save_bases(self, place, key, &has_seen);
        }
    }
}

/// Copies the key's value into the ledger for each patch that is based on it, unless that patch is merged or has its
/// copy.
#[cold]
fn save_bases(keys: &mut Locked<'_>, place: Place, key: &[u8], has_seen: &dyn Fn(Dot) -> bool) {
    if is_injected(Bug::BaseIsNotSaved) {
        return;
    }
    // A dry run changes only copies.
    if keys.batch.command.captured.is_some() {
        return;
    }
    let database = keys.database;
    for patch in dependents_of(keys, place, key) {
        let is_merged = |made| has_seen(made) || keys.locks.floor_covers(place, made);
        if patch.made.is_some_and(is_merged) || ledger_at(keys, place.partition).has(patch.field) {
            continue;
        }
        let record = keys.record_bytes_at(place, key);
        let value = record.and_then(|it| crate::record::plain(it).ok()??.version.value);
        let value = Text::from(value.expect("a base has one version, with a value"));
        change_ledger(keys, place.partition, |it| it.put(patch.field, &value));
        // The write to the ledger has selected the internal database.
        keys.database = database;
    }
}

/// Whether this node is a holder of the key's current version, which must be `base`.
pub fn holds_base(keys: &Locked<'_>, place: Place, key: &[u8], base: Dot) -> bool {
    if is_injected(Bug::AnyOwnerIsAHolder) {
        return true;
    }
    let patches = dependents_of(keys, place, key);
    patches.iter().any(|it| it.base == base)
}

/// The patches whose base is the only version of this key.
fn dependents_of(keys: &Locked<'_>, place: Place, key: &[u8]) -> Vec<Dependent> {
    let Some(current) = keys.record_bytes_at(place, key).and_then(Outline::of) else {
        return Vec::new();
    };
    // The locks of an intent rule most intents out, before their deltas are decoded.
    let scope = Scope::Keys([lock_id(keys.keyspace, keys.database, key)].into());
    let ledger = ledger_at(keys, place.partition);
    let mut all = ledger.dependents(keys.keyspace, |_, it| Intent::may_lock(it, &scope));
    all.retain(|it| {
        it.base == current.dot() && it.key.database == keys.database && *it.key.name == *key
    });
    all
}

fn ledger_at<'k>(keys: &'k Locked<'_>, at: PartitionId) -> LedgerView<'k> {
    LedgerView::of(keys.keyspace, at, keys.locks.partition(at))
}

/// Writes to the ledger of any owner. The missed lists then deliver the whole ledger, so a saved base travels with its
/// intent, and the write is no part of the current command's quorum.
fn change_ledger(
    keys: &mut Locked<'_>,
    at: PartitionId,
    change: impl FnOnce(Ledger<'_, '_>) -> Result<(), Refusal>,
) {
    let was_replicating = keys.batch.set_replicating(true);
    let was_deferring = keys.batch.set_deferring(true);
    if let Err(refusal) = change(Ledger::new(keys, at)) {
        tracing::error!(%refusal, "failed to update the saved strings of a transaction");
    }
    keys.batch.set_deferring(was_deferring);
    keys.batch.set_replicating(was_replicating);
    // The cached key locations are now those of the ledger.
    keys.locks.forget_places();
}

/// Follows a new intent with an empty patch of each base, which only a holder acknowledges. The prepare waits for W
/// copies of that too, so it succeeds only with W holders.
pub fn require_holders(keys: &mut Locked<'_>, deltas: &Deltas) {
    // The empty patch is no new write, so it must never get a later timestamp.
    keys.batch.set_exact(true);
    for (key, patch) in deltas.patches() {
        let name = select(keys, key);
        let place = keys.locks.place(name);
        let base = keys.record_bytes_at(place, name).and_then(Outline::of);
        let base = base.filter(|it| it.dot() == patch.changed);
        let base = base.expect("the dry run has read the base under the same lock");
        let key_ref = place.in_database(key.database).with_key(name);
        if let Some(outbox) = &mut keys.batch.outbox {
            keys.batch.parts.send_base(key_ref, base.dot(), outbox);
            let no_change = Edit::overwriting(base.length, []);
            let empty = Patch::between(base.dot(), &base.hollow, &no_change);
            outbox.queue_delta(key_ref, &empty);
        }
    }
    keys.batch.set_exact(false);
}

/// Loads all ledgers that have entries, before a starting node merges anything.
pub fn load_ledgers(keyspace: &Keyspace, disk: &DiskEngine) {
    let mut write_batch = WriteBatch::unlogged();
    for at in keyspace.partition_ids() {
        let mut keys = Locked::new(keyspace, Database::INTERNAL, WallMs(0), &mut write_batch);
        keys.locks.lock_at(at);
        // `request` notes the part that is missing, and the read loads it. One read may not be enough.
        while matches!(ledger_at(&keys, at), LedgerView::Cold)
            && Ledger::new(&mut keys, at).request().is_pending()
        {
            let ledger = keyspace.locate(Database::INTERNAL, keyspace.ledger_key(at));
            if let Err(error) = disk
                .loader
                .read_in_place(keys.locks.partition_mut(at), ledger)
            {
                tracing::error!(%error, partition = at.0, "failed to read a transaction ledger");
                break;
            }
        }
    }
}

/// Saves the bases of intents that stay, and removes saved bases whose intents are gone. It acts on a transaction
/// that two passes in a row have found.
#[derive(Debug, Default)]
pub struct BaseUpkeep {
    /// The transactions that had an intent or a saved base in the last pass.
    found: BTreeSet<Branch>,
    due: MonoMs,
}

impl BaseUpkeep {
    /// Makes a pass if one is due. The caller holds no partition, and commits the batch.
    pub fn run(
        &mut self,
        engine: EngineRef<'_>,
        clock: &Clock,
        write_batch: &mut WriteBatch,
        now: MonoMs,
        is_seated: impl Fn(PartitionId) -> bool,
    ) {
        if now < self.due || engine.refuses_writes() {
            return;
        }
        self.due = MonoMs(now.0 + UPKEEP_MS);
        let keyspace = engine.keyspace;
        let before = std::mem::take(&mut self.found);
        for at in keyspace.partition_ids() {
            let mut keys = Locked::new(keyspace, Database(0), clock.wall(), write_batch);
            let name = keyspace.ledger_key(at);
            // A long script holds the partition. A later pass will visit it.
            if keys.locks.try_lock_one(name, None).is_err() {
                continue;
            }
            if ledger_at(&keys, at).is_unknown()
                && Ledger::new(&mut keys, at).request().is_pending()
            {
                drop(keys);
                engine.load_soon(Database::INTERNAL, name);
                continue;
            }
            let ledger = ledger_at(&keys, at);
            let was_found = |id: TransactionId| before.contains(&id.at(at));
            // The saved bases whose intents are gone.
            let mut leftovers = Vec::new();
            for (field, _) in ledger.entries() {
                if let Field::Intent { id } | Field::Base { id, .. } = field {
                    self.found.insert(id.at(at));
                    if was_found(id) && ledger.intent(id).is_none() {
                        leftovers.push(field);
                    }
                }
            }
            let mut unsaved = ledger.dependents(keyspace, |id, _| was_found(id));
            unsaved.retain(|it| !ledger.has(it.field));
            // Only the seat knows that an intent is gone. Any other node may have yet to receive it.
            if !leftovers.is_empty() && is_seated(at) {
                change_ledger(&mut keys, at, |it| it.remove(&leftovers));
            }
            let cold = save_all(&mut keys, &unsaved);
            drop(keys);
            for key in cold {
                engine.load_soon(key.database, &key.name);
            }
        }
    }
}

/// Saves these bases where this node has them. Returns the keys that must be loaded first.
fn save_all<'d>(keys: &mut Locked<'_>, all: &'d [Dependent]) -> Vec<&'d Key> {
    let mut cold = Vec::new();
    for Dependent { key, .. } in all {
        let name = select(keys, key);
        if keys.loads().request_header(name).is_pending() {
            cold.push(key);
        } else {
            let place = keys.locks.place(name);
            // No record is about to replace the base, so none has seen the patch.
            keys.keep_base(place, name, |_| false);
        }
    }
    cold
}
