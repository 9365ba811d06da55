//! What readers see of a collection as a whole: its visible type, expiry time and digest. The type and expiry time can
//! also be read from a stored header, without loading any element.
//!
//! A key's TTL ends only the elements that it covers (`expiry/deadline.rs`). That gives three terms:
//!
//! - A *survivor* is an element that the TTL does not cover, such as one that was added concurrently with the EXPIRE.
//!   It keeps the key alive after the deadline.
//! - A *join* is a version of the TTL by which a node extends it to its own later writes.
//! - A TTL is a *leftover* if only joins remain after a DEL, and the key has been created again. The key
//!   then shows no TTL, and its new elements are survivors.

use super::Collection;
use super::expiry::deadline::{has_only_joins, is_leftover};
use super::memory::digest::Digest;
use super::stored::Head;
use crate::record::{Cell, Kind};
use crate::types::{Actor, WallMs};
use crate::version::ActorTable;

impl Collection {
    /// The type that the key shows: the first that has a live cell. `None`: the key does not exist.
    pub fn shown_kind(&self, now: WallMs, actors: impl Fn() -> ActorTable) -> Option<Kind> {
        kind_of(self, true, now, actors)
    }

    /// The collection's expiry time, from the deadline that wins under `lww`.
    pub fn deadline(&self, actors: impl Fn() -> ActorTable) -> Option<WallMs> {
        deadline(&self.single, actors)
    }

    /// The digest that replicas compare. It is equal on all nodes that hold the same live dots. `None` if an actor is
    /// not in `actors`.
    pub fn digest(&self, actors: &[Actor]) -> Option<u64> {
        self.digest.value(actors)
    }
}

impl Head {
    /// The type that the key shows, as in [`Collection::shown_kind`].
    pub fn shown_kind(&self, now: WallMs, actors: impl Fn() -> ActorTable) -> Option<Kind> {
        let len = self
            .counts
            .iter()
            .fold(0_u64, |sum, (_, count)| sum.saturating_add(*count));
        let is_empty = self.field_deadlines.is_some_and(|it| it.covers(len, now));
        let kinds = self
            .counts
            .iter()
            .map(|(kind, _)| *kind)
            .filter(|_| !is_empty);
        shown_kind(
            &self.single,
            kinds,
            || self.may_have_leftover_deadline(),
            now,
            actors,
        )
    }

    /// Like `KeyTtl::is_leftover`. A header with neither a digest nor elements cannot rule it out once
    /// the EXPIRE is deleted.
    pub fn may_have_leftover_deadline(&self) -> bool {
        if !has_only_joins(&self.single) {
            return false;
        }
        let Some(packed) = &self.packed else {
            return self
                .digest
                .as_ref()
                .is_none_or(|it| is_leftover(&self.single, it));
        };
        let mut digest = Digest::default();
        for item in packed.iter() {
            item.for_each_dot(|dot| digest.toggle(dot));
        }
        for version in self.single.iter().flat_map(|cell| &cell.versions) {
            digest.toggle(version.dot);
        }
        is_leftover(&self.single, &digest)
    }

    /// The collection's expiry time, as in [`Collection::deadline`].
    pub fn deadline(&self, actors: impl Fn() -> ActorTable) -> Option<WallMs> {
        deadline(&self.single, actors)
    }
}

/// Like [`Collection::shown_kind`], as if the string beside the collection were deleted.
pub fn kind_behind_string(
    collection: &Collection,
    now: WallMs,
    actors: impl Fn() -> ActorTable,
) -> Option<Kind> {
    kind_of(collection, false, now, actors)
}

#[inline]
fn kind_of(
    collection: &Collection,
    counts_string: bool,
    now: WallMs,
    actors: impl Fn() -> ActorTable,
) -> Option<Kind> {
    let visible = collection.visible(now, &actors);
    let first = match &visible.rest {
        None => visible.first_loaded_kind(),
        Some(_) => visible.kinds().next(),
    };
    let first = first.filter(|_| !visible.field_ttls().have_all_expired(now));
    if visible.single.is_empty() {
        return first;
    }
    let single = match &visible.single[..] {
        [string, rest @ ..] if string.kind == Kind::String && !counts_string => rest,
        all => all,
    };
    let has_survivors = || visible.is_partial() && visible.ttl().is_leftover();
    shown_kind(single, first.into_iter(), has_survivors, now, &actors)
}

/// Chooses the visible type from the singleton cells and the sorted kinds that have elements. `has_survivors`
/// answers for elements that are not loaded. Only a scan looks at an expired collection without loading its survivors.
fn shown_kind(
    single: &[Cell],
    mut element_kinds: impl Iterator<Item = Kind>,
    has_survivors: impl Fn() -> bool,
    now: WallMs,
    actors: impl Fn() -> ActorTable,
) -> Option<Kind> {
    let is_live = |cell: &&Cell| {
        if cell.kind == Kind::Deadline {
            return false;
        }
        let read = (*cell).clone().into_read();
        match read.versions.as_slice() {
            [only] => only.is_live(now),
            _ => read.winner(&actors()).is_some_and(|v| v.is_live(now)),
        }
    };
    let singleton_kind = single.iter().find(is_live).map(|cell| cell.kind);
    if deadline(single, &actors).is_some_and(|expiry| expiry <= now) && !has_survivors() {
        return singleton_kind;
    }
    match (singleton_kind, element_kinds.next()) {
        (Some(singleton), Some(element)) => Some(singleton.min(element)),
        (singleton, element) => singleton.or(element),
    }
}

fn deadline(single: &[Cell], actors: impl Fn() -> ActorTable) -> Option<WallMs> {
    let cell = single.iter().find(|cell| cell.kind == Kind::Deadline)?;
    match cell.versions.as_slice() {
        [first, others @ ..] if others.iter().all(|it| it.expiry == first.expiry) => first.expiry,
        _ => cell.winner(&actors())?.expiry,
    }
}
