//! The *survivors* of an expired collection: the elements that its deadline does not cover.
//!
//! The seat deletes the other elements only when no extension of the TTL can arrive. Until then, readers get a view of
//! the survivors. The view equals the result of that delete, so the time of the delete changes no reply.

use super::deadline::covered_dots;
use crate::record::collection::views::KeyTtl;
use crate::record::collection::{Collection, is_single};
use crate::record::{Kind, Record};
use crate::types::WallMs;
use crate::version::{ActorTable, History};

impl Collection {
    /// The collection to read, if [`Self::shown_kind`] finds one: the survivors after the deadline, or else itself.
    #[inline]
    pub fn visible(&self, now: WallMs, actors: impl Fn() -> ActorTable) -> &Self {
        if self.ttl().has_expired(now, &actors) && !self.is_partial() {
            self.ttl().survivors(&actors()).unwrap_or(self)
        } else {
            self
        }
    }

    /// Drops the view after a change.
    #[inline]
    pub fn forget_survivors(&mut self) {
        self.survivors.take();
    }
}

impl<'c> KeyTtl<'c> {
    /// Whether the deadline has passed.
    #[inline]
    pub fn has_expired(self, now: WallMs, actors: impl Fn() -> ActorTable) -> bool {
        !self.0.single.is_empty() && self.0.deadline(actors).is_some_and(|at| at <= now)
    }

    /// Builds the view in O(n), once for each state of the collection.
    #[cold]
    fn survivors(self, actors: &ActorTable) -> Option<&'c Collection> {
        let build = || {
            let left = self.past_deadline(actors);
            Box::new(Collection::from_record(
                left,
                self.0.generation,
                self.0.element_key,
                actors,
            ))
        };
        self.may_have_survivors(actors)
            .then(|| &**self.0.survivors.get_or_init(build))
    }

    /// The expiry time that TTL shows.
    pub fn shown_deadline(self, now: WallMs, actors: impl Fn() -> ActorTable) -> Option<WallMs> {
        self.0
            .deadline(actors)
            .filter(|at| now < *at && !self.is_leftover())
    }

    /// The dots that the deadline covers, or `None` if it covers the entire collection.
    fn covered_part(self, actors: &ActorTable) -> Option<History> {
        covered_dots(&self.0.single, actors).filter(|covered| !self.0.digest.is_within(covered))
    }

    /// Whether some elements may survive the deadline.
    pub fn may_have_survivors(self, actors: &ActorTable) -> bool {
        self.covered_part(actors).is_some()
    }

    /// The record that remains after expiry: the clock, and the versions that the deadline does not cover.
    pub fn past_deadline(self, actors: &ActorTable) -> Record {
        let Some(covered) = self.covered_part(actors) else {
            return self.without_parts();
        };
        let (history, mut cells) = self.without_parts().into_parts();
        let deadline = self.0.deadline(|| actors.clone());
        for part in self.0.trees() {
            let elements = part.elements.iter();
            for element in elements.filter(|it| it.dots().any(|dot| !covered.covers(dot))) {
                // A field that has expired before its key ends whole, as if the seat had removed it in time.
                let has_ended = |at| self.0.field_ttls().is_expired(&element.name(), at);
                if part.kind != Kind::Hash || !deadline.is_some_and(has_ended) {
                    let mut cell = self.0.cell(part.kind, &element.name());
                    cell.versions.retain(|version| !covered.covers(version.dot));
                    cells.push(cell);
                }
            }
        }
        Record::from_parts(history, cells)
    }

    /// A record of the clock and the singleton cells, without the deadline.
    pub fn without_parts(self) -> Record {
        let single = self.0.single.iter();
        let left = single.filter(|cell| cell.kind != Kind::Deadline).cloned();
        Record::from_parts(self.0.clock.clone(), left.collect())
    }
}

impl Record {
    /// The record as a collection, if its deadline does not cover all its elements. Only then can clients see something
    /// other than all elements with that deadline, or none.
    pub fn with_survivors(&self, actors: &ActorTable) -> Option<Collection> {
        self.cell(Kind::Deadline, b"")?.winner(actors)?.expiry?;
        let covered = covered_dots(self.cells(), actors)?;
        let elements = self.cells().iter().filter(|cell| !is_single(cell.kind));
        let has_survivors = elements
            .flat_map(|cell| &cell.versions)
            .any(|it| !covered.covers(it.dot));
        has_survivors.then(|| Collection::from_record(self.clone(), 0, [0; 16], actors))
    }
}
