//! Translates the actors in another node's records.
//!
//! A dot names its actor by a short index into its node's actor table, and each node numbers the actors in the order
//! in which it has met them. So whatever arrives from a peer, a backup or an intent is translated before it is merged.

use super::NotAbsorbed;
use crate::record::collection::delta::Delta;
use crate::record::{self, Patch, Record};
use crate::types::ActorIndex;
use crate::version::{Dot, History};

/// This node's index of each of the sender's actors, by the sender's index. Every method returns its argument with
/// this node's indexes, and fails on an actor that the sender has not announced.
#[derive(Clone, Copy)]
pub struct ActorMap<'a>(pub &'a [ActorIndex]);

impl ActorMap<'_> {
    #[inline]
    pub(super) fn index(self, actor: ActorIndex) -> Result<ActorIndex, NotAbsorbed> {
        let ours = self.0.get(actor.0 as usize).copied();
        ours.ok_or(NotAbsorbed::UnknownActor(actor.0))
    }

    #[inline]
    pub fn dot(self, dot: Dot) -> Result<Dot, NotAbsorbed> {
        Ok(Dot::new(self.index(dot.actor)?, dot.hlc))
    }

    #[inline]
    pub fn history(self, theirs: &History) -> Result<History, NotAbsorbed> {
        let mut ours = History::default();
        for (actor, interval) in theirs.iter() {
            ours.insert(self.index(actor)?, interval);
        }
        Ok(ours)
    }

    pub fn record(self, record: Record) -> Result<Record, NotAbsorbed> {
        let (history, mut cells) = record.into_parts();
        for version in cells.iter_mut().flat_map(|cell| &mut cell.versions) {
            version.rename(&mut |actor| self.index(actor))?;
        }
        Ok(Record::from_parts(self.history(&history)?, cells))
    }

    pub(super) fn decode(self, record: &[u8]) -> Result<Record, NotAbsorbed> {
        self.record(record::decode(record)?)
    }

    /// Translates a patch, which is a partial write of a string. It has actors in the dot of the version that it
    /// changes, and in the new record's header (`hollow`).
    pub fn encoded_patch(self, bytes: &[u8]) -> Result<Vec<u8>, NotAbsorbed> {
        let patch = Patch::decode(bytes)?;
        let mut new = patch.hollow()?;
        new.history = self.history(&new.history)?;
        new.version.dot = self.dot(new.version.dot)?;
        Ok(Patch::between(
            self.dot(patch.changed)?,
            &new,
            &patch.edit(),
        ))
    }
}

/// Re-encodes a received record with local actor indexes.
pub fn translated_record(record: &[u8], actors: &[ActorIndex]) -> Result<Vec<u8>, NotAbsorbed> {
    let mut out = Vec::with_capacity(record.len() + 8);
    record::encode(&ActorMap(actors).decode(record)?, &mut out);
    Ok(out)
}

/// Decodes a received delta, with local actor indexes.
pub fn translated_delta(delta: &[u8], actors: &[ActorIndex]) -> Result<Delta, NotAbsorbed> {
    Delta::decode(delta)?.renamed(|actor| ActorMap(actors).index(actor))
}

/// The history of a received record, with local actor indexes.
pub fn translated_clock(record: &[u8], actors: &[ActorIndex]) -> Result<History, NotAbsorbed> {
    Ok(ActorMap(actors).decode(record)?.history().clone())
}
