//! The actor table maps the 64-bit actor IDs in contexts and handshakes to 4-byte local indexes. It is append-only,
//! because records on disk keep their indexes for ever. The store persists a new entry before any record that uses it.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::types::{Actor, ActorIndex};

/// A two-way map between actors and indexes, which are assigned in order of first use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActorTable {
    entries: Vec<Actor>,
    indexes: BTreeMap<Actor, ActorIndex>,
}

/// A persisted table lists an actor twice. It is corrupt, and its indexes cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("actor {0} appears twice in the actor table")]
pub struct DuplicateActor(pub Actor);

impl ActorTable {
    /// Rebuilds a table from its [`Self::entries`].
    pub fn from_entries(entries: impl IntoIterator<Item = Actor>) -> Result<Self, DuplicateActor> {
        let mut table = Self::default();
        for actor in entries {
            if !table.intern(actor).1 {
                return Err(DuplicateActor(actor));
            }
        }
        Ok(table)
    }

    /// All actors, in index order.
    pub fn entries(&self) -> &[Actor] {
        &self.entries
    }

    /// Returns the index of `actor`, and whether this call assigned it.
    pub fn intern(&mut self, actor: Actor) -> (ActorIndex, bool) {
        if let Some(&index) = self.indexes.get(&actor) {
            return (index, false);
        }
        let place = u32::try_from(self.entries.len())
            .expect("an actor is one start of one process: fewer than 2^32 of them");
        let index = ActorIndex(place);
        self.entries.push(actor);
        self.indexes.insert(actor, index);
        (index, true)
    }

    /// The index of `actor`, if it has one.
    pub fn index(&self, actor: Actor) -> Option<ActorIndex> {
        self.indexes.get(&actor).copied()
    }

    /// The actor at `index`.
    pub fn actor(&self, index: ActorIndex) -> Option<Actor> {
        self.entries.get(index.0 as usize).copied()
    }

    /// The known actors of the incarnation that `actor` belongs to.
    pub fn of_incarnation(&self, actor: Actor) -> impl Iterator<Item = (ActorIndex, Actor)> {
        let all = (0..).map(ActorIndex).zip(self.entries.iter().copied());
        all.filter(move |(_, it)| it.shares_incarnation(actor))
    }

    /// How many actors are known.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no actor is known.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}
