//! The deltas of long strings in intents.
//!
//! The dry run writes a *hollow* copy, which lacks the value. The result becomes a [`Patch`] if every node that gets
//! the intent has been sent the *base*, the version that it changes. Otherwise it becomes a whole record.
//! [`bases`](super::bases) keeps the base while the intent exists.
//!
//! An *intent* stores the writes of a prepared transaction, and the *dry run* computes them on copies. A patch has only
//! the changed *pieces*, each an offset with bytes. It names the dot of its base (`changed`) and its own (`made`). An
//! `Outline` is a string with one version, without its bytes.
//!
//! `Hollowed` makes the write at the prepare. After the commit, `resolve` checks that the patch can still be applied.

use bytes::Bytes;

use super::{LedgerView, select};
use crate::engine::keyspace::write::patch::Outline;
use crate::engine::{Locked, NotAbsorbed};
use crate::protocol::transaction::Branch;
use crate::protocol::transaction::deltas::Write;
use crate::protocol::transaction::effect::{Effect, Operation};
use crate::protocol::transaction::ledger::Field;
use crate::record::{self, Patch, Record};
use crate::version::Dot;

/// What a dry run has left out of a long string and of its effect.
#[derive(Debug)]
pub(super) struct Hollowed {
    base: Outline,
    value: Bytes,
    operation: Operation,
}

impl Hollowed {
    /// `None`: the effect is no patch, so the dry run needs an ordinary copy.
    pub(super) fn of(effect: &Effect, base: Outline, value: Bytes) -> Option<Self> {
        let operation = effect.operations.first().filter(|_| effect.patches())?;
        let fits = operation.edit(base.length).fits(base.length);
        fits.then(|| Self {
            base,
            value,
            operation: operation.clone(),
        })
    }

    /// The copy for the dry run: the base's record with a value of length 0.
    pub(super) fn record(&self) -> Vec<u8> {
        self.base.hollow.head(0)
    }

    /// Turns the hollow record that the dry run has written into a patch or a whole record.
    pub(super) fn complete(&self, keys: &mut Locked<'_>, write: &mut Write, is_seated: bool) {
        let name = select(keys, &write.key);
        let (base, edit) = (self.base.dot(), self.operation.edit(self.base.length));
        // A patch replaces its base, so the new record must be a single version that supersedes the base. Only a seated
        // node whose replicas have that base uses one.
        let new = Outline::of(&write.bytes).filter(|new| {
            is_seated && new.hollow.history.covers(base) && replicas_have(keys, name, base)
        });
        if let Some(new) = new {
            write.bytes = Patch::between(base, &new.hollow, &edit).into();
            write.is_delta = true;
        } else {
            let mut value = self.value.to_vec();
            edit.apply(&mut value, 0);
            write.bytes = fill_hollow(&write.bytes, &value.into()).into();
        }
    }
}

/// Puts the value into a hollow record.
fn fill_hollow(hollow: &[u8], value: &Bytes) -> Vec<u8> {
    let hollow = record::decode(hollow).expect("the dry run has just encoded it");
    let (mut cells, mut out) = (hollow.cells().to_vec(), Vec::new());
    for version in cells.iter_mut().flat_map(|cell| &mut cell.versions) {
        // A tombstone stays one.
        version.value = version.value.is_some().then(|| value.clone());
    }
    let whole = Record::from_parts(hollow.history().clone(), cells);
    record::encode(&whole, &mut out);
    out
}

/// Whether this worker's next write of the key goes only to owners that will have this version. A single node has no
/// fanout, and so no replica that could lack it.
fn replicas_have(keys: &mut Locked<'_>, name: &[u8], version: Dot) -> bool {
    let place = keys.locks.place(name);
    keys.batch.outbox.as_ref().is_none_or(|outbox| {
        let location = place.in_database(keys.database);
        !outbox.uses_fallback(place.partition)
            && keys.batch.parts.unsent(location, version, outbox).is_some()
    })
}

/// Replaces a committed patch with a whole record, unless this node and its replicas have exactly its base. The key
/// must be loaded. The first case that applies decides:
///
/// | This node has | The write becomes |
/// |---|---|
/// | Only the base, which it has sent to the replicas | The same patch |
/// | The base in the key, or saved in the ledger | The whole patched record |
/// | Merged the patch already, or flushed the base | Its own record, or no bytes if it has none |
/// | None of these | An error, until another owner delivers the base |
pub fn resolve(
    keys: &mut Locked<'_>,
    branch: Branch,
    write: &mut Write,
) -> Result<(), NotAbsorbed> {
    let name = select(keys, &write.key);
    let patch = Patch::decode(&write.bytes)?;
    let (place, base) = (keys.locks.place(name), patch.changed);
    let only = keys.record_bytes_at(place, name).and_then(Outline::of);
    if only.is_some_and(|it| it.dot() == base) && replicas_have(keys, name, base) {
        return Ok(());
    }
    // This node's own record, which has no bytes if the key is missing.
    let encoded = keys.export(place, name).encoded().unwrap_or_default();
    let encoded = encoded.into_owned();
    let ours = match keys.record_bytes_at(place, name) {
        Some(_) => record::decode(&encoded)?,
        None => Record::default(),
    };
    let is_obsolete = ours.history().covers(patch.made)
        || keys.locks.floor_covers(place, patch.made)
        || keys.watermarks().is_flushed_dot(base);
    let at = branch.partition;
    let ledger = LedgerView::of(keys.keyspace, at, keys.locks.partition(at));
    // The base may be a sibling here, or saved in the ledger.
    write.bytes = if let Some(value) = ours.version(base).and_then(|it| it.value.as_ref()) {
        patch.apply(value)?.into()
    } else if let Some(value) = ledger.saved_base(Field::base(branch.id, &patch))? {
        patch.apply(&value)?.into()
    } else if is_obsolete {
        encoded.into()
    } else {
        return Err(NotAbsorbed::Unfounded);
    };
    write.is_delta = false;
    Ok(())
}
