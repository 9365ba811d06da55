//! Expiry of collections.
//!
//! The end of a collection that is past its deadline: whoever coordinates its partition deletes it, as a client would.
//!
//! No copy deletes the cells by itself, as it does with the value of a string. What was left would be a clock without
//! cells, and that says of all that it covers that it was removed: a node that was away while others prolonged the
//! deadline would take their cells from them when it is back.

use std::borrow::Cow;

use crate::node::keyspace::locked::Locked;
use crate::node::keyspace::partition::Space;
use crate::node::keyspace::{Keyspace, Place};
use crate::record::Collection;
use crate::record::collection::packed_deadline;
use crate::types::{Database, PartitionId, Token, WallMs};

/// Where other nodes have copies, a collection is ended so long after its deadline unless all is calm: who has moved
/// the deadline in time may not have been heard yet.
const GRACE_MS: u64 = 60_000;

/// After so long a collection that was not ended is looked at again: others coordinate it, or its time is not up.
const AGAIN_MS: u64 = 10_000;

/// A collection that was found to be past its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overdue {
    /// Where it lives.
    pub partition: PartitionId,
    /// In which database.
    pub database: Database,
    /// Its key.
    pub key: Box<[u8]>,
    /// Its deadline.
    pub since: WallMs,
}

/// What has become of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It has ended.
    Yes,
    /// There is none any more, or its time is not up.
    Not,
    /// Some of it has to be read first.
    Cold,
}

impl Keyspace {
    /// How long after its deadline a collection is ended where all is not calm.
    pub fn grace_ms(&self) -> u64 {
        if self.floors.is_alone() { 0 } else { GRACE_MS }
    }
}

impl Space {
    /// The deadline of a collection that is past it. It is in the index for the next look, then.
    pub(in crate::node) fn overdue_since(
        &mut self,
        token: Token,
        key: &[u8],
        now: WallMs,
    ) -> Option<WallMs> {
        let found = self.table.get(token, key)?;
        let deadline = match self.standing_for(found) {
            Some(tree) => tree.indexed(),
            None => packed_deadline(found.record()),
        };
        let since = deadline.filter(|at| *at <= now)?;
        self.expiring.insert((WallMs(now.0 + AGAIN_MS), token));
        Some(since)
    }
}

impl Locked<'_> {
    /// Ends a collection whose deadline was `grace_ms` ago; what that does not rule stays. The caller coordinates its
    /// partition, and has locked it.
    pub fn end(&mut self, overdue: &Overdue, grace_ms: u64) -> Ended {
        let key = &*overdue.key;
        let place = self.keyspace.place(key);
        let Some(collection) = self.collection_at(place, key) else {
            return Ended::Not;
        };
        let actors = || self.keyspace.actors.lock().clone();
        let is_due = |at: WallMs| at.0.saturating_add(grace_ms) <= self.now.0;
        if !collection.deadline(actors).is_some_and(is_due) {
            return Ended::Not;
        }
        if self.lacks_cells_at((place, key), std::iter::empty()) {
            return Ended::Cold;
        }
        self.end_at(place, key);
        Ended::Yes
    }

    /// Ends a collection that is past its deadline. Whoever only has some of its cells in the table has looked whether
    /// these are enough.
    pub(in crate::node) fn end_at(&mut self, place: Place, key: &[u8]) {
        let Some(collection) = self.collection_at(place, key) else {
            return;
        };
        let mut left = if collection.has_only_expired_fields(self.now) {
            collection.without_parts()
        } else {
            collection.past_deadline(&self.keyspace.actors.lock())
        };
        let mint = self.mint_for(place, key, left.history());
        left.cover(mint);
        self.put_record(place, key, &left, mint.dot.hlc);
    }

    /// Will some of a collection that is past its deadline be left? Then all of it has to be there.
    pub(in crate::node) fn outlives_its_deadline(&self, collection: &Collection) -> bool {
        let actors = || self.keyspace.actors.lock().clone();
        collection.has_deadline()
            && collection.deadline(actors).is_some_and(|at| at <= self.now)
            && collection.is_ruled_in_part(&self.keyspace.actors.lock())
    }

    /// The collection of a key, in either form.
    pub(in crate::node) fn collection_at(
        &self,
        place: Place,
        key: &[u8],
    ) -> Option<Cow<'_, Collection>> {
        let space = self.partition(place.partition).space(self.database)?;
        let record = space.table.get(place.token, key)?.record();
        space.collections.of(record, self.keyspace.element_key())
    }

    /// The collection of a key, unless it is packed.
    pub(in crate::node) fn tree_at(&self, place: Place, key: &[u8]) -> Option<&Collection> {
        let number = self.number_of(place, key)?;
        let space = self.partition(place.partition).space(self.database)?;
        space.collections.get(number)
    }

    /// The number of the collection that stands under a key.
    pub(in crate::node) fn number_of(&self, place: Place, key: &[u8]) -> Option<u32> {
        let space = self.partition(place.partition).space(self.database)?;
        space.number_of(place.token, key)
    }
}
