//! The deltas of long strings in intents.
//!
//! The dry run writes a *hollow* copy, which lacks the value. The result becomes a [`Patch`] if every node that gets
//! the intent has been sent the *base*, the version that it changes. Otherwise it becomes a whole record.
//!
//! Only strong keys get patches. On any other key, a concurrent write could replace the base at the next seat.

use bytes::Bytes;

use super::select;
use crate::node::keyspace::write::patch::Outline;
use crate::node::{Locked, NotAbsorbed};
use crate::protocol::transaction::Branch;
use crate::protocol::transaction::deltas::Write;
use crate::protocol::transaction::effect::{Effect, Operation, Pieces, Text};
use crate::record::{self, Patch, Piece, Record, length_with, write_pieces};
use crate::types::WallMs;
use crate::version::Dot;

pub(super) fn borrowed(pieces: &[(u64, Text)]) -> Vec<Piece<'_>> {
    pieces
        .iter()
        .map(|(at, bytes)| (*at as usize, &**bytes))
        .collect()
}

/// What a dry run has left out of a long string and of its effect.
#[derive(Debug)]
pub(super) struct Hollowed {
    base: Outline,
    value: Bytes,
    pieces: Pieces,
}

impl Hollowed {
    pub(super) fn of(effect: &Effect, base: Outline, value: Bytes) -> Option<Self> {
        let [Operation::Patch { pieces, .. }] = effect.operations.as_slice() else {
            return None;
        };
        Some(Self {
            base,
            value,
            pieces: pieces.clone(),
        })
    }

    /// The copy for the dry run.
    pub(super) fn record(&self) -> Vec<u8> {
        self.base.hollow.head(0)
    }

    /// Completes the hollow record that the dry run has written. If that gives a patch, returns the value of its base.
    pub(super) fn complete(
        &self,
        keys: &mut Locked<'_>,
        write: &mut Write,
        is_seated: bool,
    ) -> Option<Bytes> {
        let (name, pieces) = (select(keys, &write.key), borrowed(&self.pieces));
        let (base, length) = (self.base.dot(), length_with(self.base.length, &pieces));
        let new = Outline::of(&write.bytes).filter(|new| {
            is_seated
                && new.hollow.history.covers(base)
                && self.lives_long_enough(new.hollow.version.expiry)
                && keys.keyspace().policies.load().is_strong(name)
                && have_replicas(keys, name, base)
        });
        if let Some(new) = new {
            write.bytes = Patch::between(base, &new.hollow, length, &pieces).into();
            write.is_delta = true;
            return Some(self.value.clone());
        }
        let mut value = self.value.to_vec();
        write_pieces(&mut value, &pieces);
        write.bytes = filled(&write.bytes, &value.into()).into();
        None
    }

    /// An owner without the intent drops the base when it expires, so a patch must not outlive it.
    fn lives_long_enough(&self, new_expiry: Option<WallMs>) -> bool {
        let end = self.base.hollow.version.expiry;
        end.is_none_or(|end| new_expiry.is_some_and(|new| new <= end))
    }
}

/// Puts the value into a hollow record.
fn filled(hollow: &[u8], value: &Bytes) -> Vec<u8> {
    let hollow = record::decode(hollow).expect("the dry run has just encoded it");
    let (mut cells, mut out) = (hollow.cells().to_vec(), Vec::new());
    for version in cells.iter_mut().flat_map(|cell| &mut cell.versions) {
        version.value = version.value.is_some().then(|| value.clone());
    }
    record::encode(
        &Record::from_parts(hollow.history().clone(), cells),
        &mut out,
    );
    out
}

/// Whether this worker's next write of the key goes only to owners to which it has sent this version.
fn have_replicas(keys: &mut Locked<'_>, name: &[u8], version: Dot) -> bool {
    let place = keys.place(name);
    keys.stage.fanout.as_ref().is_none_or(|fanout| {
        let of = (place.partition, keys.database, place.token);
        let mut targets = fanout.view.route(place.partition).targets.iter();
        targets.all(|it| it.stands_for.is_none())
            && keys.stage.parts.has_sent(of, version, fanout.view.number)
    })
}

/// Replaces a committed patch with a whole record, unless this node and its replicas have exactly its base. The key
/// must be loaded. Fails if the base has yet to arrive.
///
/// If the patch is merged already, or a concurrent write has replaced its base, that record is this node's own. It is
/// empty if the key has none.
pub(super) fn resolve(
    keys: &mut Locked<'_>,
    branch: Branch,
    write: &mut Write,
) -> Result<(), NotAbsorbed> {
    let (name, patch) = (select(keys, &write.key), Patch::decode(&write.bytes)?);
    let (place, base) = (keys.place(name), patch.changed);
    let kept = keys
        .partition_mut(branch.partition)
        .reservations
        .take_base(branch.id, &write.key);
    let only = keys.record_bytes_at(place, name).and_then(Outline::of);
    if only.is_some_and(|it| it.dot() == base) && have_replicas(keys, name, base) {
        return Ok(());
    }
    let encoded = keys
        .encoded_at(place, name)
        .unwrap_or_default()
        .into_owned();
    let ours = match keys.record_bytes_at(place, name) {
        Some(_) => record::decode(&encoded)?,
        None => Record::default(),
    };
    let has_seen = |dot| {
        ours.history().covers(dot) || keys.floor_covers(place, dot) || keys.is_flushed_dot(dot)
    };
    // A new TTL gives the base another dot, and keeps its timestamp.
    let stored = ours.siblings().iter().find(|it| {
        it.dot == base || has_seen(base) && it.stamp == base.hlc && it.dot.hlc > base.hlc
    });
    let is_outranked = ours.siblings().iter().any(|it| it.stamp > patch.made.hlc);
    write.bytes = match kept.or_else(|| stored?.value.clone()) {
        Some(value) => patch.apply(&value).into(),
        None if has_seen(base) || is_outranked => encoded.into(),
        None => return Err(NotAbsorbed::Unfounded),
    };
    write.is_delta = false;
    Ok(())
}
