//! Inserts and removes the elements of a collection, and updates its digest, its size and its list of unflushed cells
//! (`notes`). A small collection is packed (`small`). Any other has a tree for each type (`parts`), and `rest` tracks
//! its cells that are only on disk.

use std::ops::Range;

use crate::record::Kind;
use crate::record::collection::memory::form::Small;
use crate::record::collection::memory::order::{self, Created};
use crate::record::collection::memory::packed::{Item, New, Packed, Replaced, Stamps};
use crate::record::collection::{Brief, Collection, Element, ElementValue};
use crate::types::Hlc;
use crate::version::{ActorTable, Dot, Floor, Mint};

/// What a write to an element replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stood {
    /// The element is new.
    Nothing,
    /// One or more values, which were dropped.
    Value,
    /// A counter. The new version records how much of other actors' increments it has seen (see `record::counter`).
    Counter,
}

impl Collection {
    /// Writes one element, superseding all its local versions, and calls `gone` with their dots. `settled` returns the
    /// floor below which no other node can still change anything. Also returns the element's creation time.
    pub fn put(
        &mut self,
        kind: Kind,
        name: &[u8],
        value: ElementValue,
        mint: Mint,
        settled: impl FnOnce() -> Floor,
        mut gone: impl FnMut(Dot),
    ) -> (Stood, Hlc) {
        self.clock.insert(mint.dot.actor, mint.interval());
        let goes = |dot| {
            gone(dot);
            true
        };
        let created = if self.keeps_order(kind) {
            Created::Inherited
        } else {
            Created::At(mint.dot.hlc)
        };
        let value = match self.put_plain(kind, name, (mint.dot, created, value), goes) {
            Ok(dated) => return dated,
            Err(value) => value,
        };
        let created = created.resolve(order::created(&self.versions(kind, name)), mint.dot.hlc);
        let element = Element::new(self.prefix(kind, name), name.into(), mint.dot, value);
        let element = element.created_at(created);
        let stood = match self.place(kind, element, gone) {
            Some(old) if old.is_counted() => {
                self.counter_writer().add_overwrite_notes(
                    kind,
                    name,
                    &old.versions(),
                    mint,
                    &settled(),
                );
                Stood::Counter
            }
            Some(_) => Stood::Value,
            None => Stood::Nothing,
        };
        (stood, created)
    }

    /// Sets the `lww` stamp of an element or TTL that was just written. The write must not yet have reached the commit
    /// log or another node.
    #[cold]
    pub fn backdate(&mut self, kind: Kind, name: &[u8], stamp: Hlc) {
        let mut versions = self.versions(kind, name);
        for version in &mut versions {
            version.stamp = stamp;
        }
        self.set_cell(kind, name, versions, &ActorTable::default());
    }

    /// The fast path of a write, which updates the element in place with one search. The collection must be fully
    /// loaded, and the element must be missing or have one plain version that `goes` accepts. Otherwise returns the
    /// value as the error, and changes no element. The result includes the element's creation time.
    #[inline]
    pub(in crate::record::collection) fn put_plain(
        &mut self,
        kind: Kind,
        name: &[u8],
        version: (Dot, Created, ElementValue),
        goes: impl FnOnce(Dot) -> bool,
    ) -> Result<(Stood, Hlc), ElementValue> {
        let (dot, created, value) = version;
        if self.stays_packed(kind)
            && let Some(Small { packed, .. }) = &mut self.small
        {
            let item = packed.find(name);
            if packed.admits(name, value.bytes(), item.as_ref()) {
                let old = match item.map(|item| (item.at(), item.as_put())) {
                    Some((at, Some(old))) if goes(old.dot) => Some((at, old)),
                    Some(_) => return Err(value),
                    None => None,
                };
                let created = created.resolve(old.as_ref().map(|(_, old)| old.created), dot.hlc);
                let stamps = Stamps { dot, created };
                if let (Some(item), Some((_, old))) = (item, &old)
                    && let Some(patch) = item.patch(*old, stamps, value.bytes())
                {
                    self.digest.replace(old.dot, dot.hlc);
                    packed.apply(patch, value.bytes());
                    return Ok((Stood::Value, created));
                }
                let stood = old.as_ref().map_or(Stood::Nothing, |_| Stood::Value);
                let replaced = old.map(|(at, old)| {
                    self.digest.toggle(old.dot);
                    Replaced::new(kind, at, old.created == created)
                });
                self.digest.toggle(dot);
                value.with_bytes(|value| {
                    packed.put(New::plain(name, value, stamps), replaced, &self.element_key);
                });
                return Ok((stood, created));
            }
            self.unpack();
        }
        let prefix = self.prefix(kind, name);
        let part = self.parts.iter_mut().find(|part| part.kind == kind);
        let Some(part) = part.filter(|_| self.rest.is_none()) else {
            return Err(value);
        };
        let (spot, old) = part.elements.find(prefix, name);
        let (name, before, created) = match old.map(|old| (old, old.as_put())) {
            Some((old, Some(stamps))) if goes(stamps.dot) => {
                self.digest.toggle(stamps.dot);
                part.assignments.remove(old);
                let created = created.resolve(Some(stamps.created), dot.hlc);
                (old.shared_name(), Some(old.score()), created)
            }
            Some(_) => return Err(value),
            None => (name.into(), None, created.resolve(None, dot.hlc)),
        };
        self.digest.toggle(dot);
        self.notes.note(kind, &name);
        if kind == Kind::SortedSet {
            self.index.note(&name, before);
        }
        let element = Element::new(prefix, name, dot, value).created_at(created);
        part.put(&spot, element, before);
        Ok((before.map_or(Stood::Nothing, |_| Stood::Value), created))
    }

    /// Inserts an element, and returns the one that it replaces.
    pub(in crate::record::collection) fn place(
        &mut self,
        kind: Kind,
        element: Element,
        gone: impl FnMut(Dot),
    ) -> Option<Element> {
        if element.is_plain() {
            self.digest.toggle(element.dot());
        } else {
            element.dots().for_each(|dot| self.digest.toggle(dot));
        }
        let deadline = element.deadline().filter(|_| kind == Kind::Hash);
        if self.stays_packed(kind)
            && let Some(Small { packed, .. }) = &mut self.small
        {
            let (name, value) = (element.name(), element.value().bytes());
            let item = packed.find(name);
            if deadline.is_none() && packed.admits(name, value, item.as_ref()) {
                let old = item.map(|item| item.element(&self.element_key));
                let created = item.map(|item| (item.at(), item.stamps().created));
                element.with_packed(kind, |new| {
                    let replaced =
                        created.map(|(at, old)| Replaced::new(kind, at, old == new.stamps.created));
                    packed.put(new, replaced, &self.element_key);
                });
                self.digest.remove(old.as_ref(), gone);
                return old;
            }
            self.unpack();
        }
        self.notes.note(kind, element.shared());
        if let Some(rest) = &mut self.rest {
            self.bytes -= rest.note_present(kind, element.name());
        }
        let is_indexed = kind == Kind::SortedSet && self.index.is_kept();
        let member = is_indexed.then(|| element.shared().clone());
        let field = deadline.map(|_| element.shared().clone());
        let old = self.part_mut(kind).insert(element);
        let before = old.as_ref().and_then(Element::deadline);
        if kind == Kind::Hash
            && before != deadline
            && let Some(field) = field.as_ref().or(old.as_ref().map(Element::shared))
        {
            self.field_ttls_mut().move_deadline(field, before, deadline);
        }
        if let Some(member) = member {
            let before = old.as_ref().map(|old| old.value().score());
            self.index.note(&member, before);
        }
        self.digest.remove(old.as_ref(), gone);
        old
    }

    /// Removes an element with all its local versions. A removal needs a dot too, so the caller must also call
    /// [`Self::cover`].
    pub fn take(&mut self, kind: Kind, name: &[u8], gone: impl FnMut(Dot)) -> Option<Element> {
        if self.stays_packed(kind) {
            return self.take_packed(|packed| packed.find(name), gone);
        }
        let prefix = self.prefix(kind, name);
        let part = self.parts.iter_mut().find(|part| part.kind == kind)?;
        let old = part.remove(prefix, name)?;
        Some(self.taken(kind, old, gone))
    }

    /// Like [`Self::take`], for the element at `rank`.
    pub fn take_at(&mut self, kind: Kind, rank: usize, gone: impl FnMut(Dot)) -> Option<Element> {
        // Only lists and sets have the same order when packed as in a tree, so only their ranks carry over.
        if matches!(kind, Kind::List | Kind::Set) && self.stays_packed(kind) {
            return self.take_packed(|packed| packed.iter().nth(rank), gone);
        }
        self.unpack();
        let part = self.parts.iter_mut().find(|part| part.kind == kind)?;
        let old = part.remove_at(rank)?;
        Some(self.taken(kind, old, gone))
    }

    /// Like [`Self::take`], for the sorted set member at `rank` in score order.
    pub fn take_scored(&mut self, rank: usize, gone: impl FnMut(Dot)) -> Option<Element> {
        if self.stays_packed(Kind::SortedSet) {
            return self.take_packed(|packed| packed.iter().nth(rank), gone);
        }
        let (kind, key) = (Kind::SortedSet, &self.element_key);
        let part = self.parts.iter_mut().find(|part| part.kind == kind)?;
        let old = part.remove_scored(rank, key)?;
        Some(self.taken(kind, old, gone))
    }

    /// Like [`Self::take`], for the elements of a list or a stream that have these ranks. It removes them a leaf at a
    /// time, and calls `removed` with each name.
    pub fn take_range(
        &mut self,
        kind: Kind,
        ranks: Range<usize>,
        mut removed: impl FnMut(Brief),
        mut gone: impl FnMut(Dot),
    ) {
        assert!(
            matches!(kind, Kind::List | Kind::Stream),
            "other kinds have indexes"
        );
        if self.stays_packed(kind) {
            // From the back, so that the remaining ranks stay valid.
            for old in ranks
                .rev()
                .filter_map(|it| self.take_at(kind, it, &mut gone))
            {
                removed(old.into_parts().0);
            }
            return;
        }
        let Some(part) = self.parts.iter_mut().find(|part| part.kind == kind) else {
            return;
        };
        for old in part.elements.range(ranks.clone()) {
            let name = old.shared_name();
            part.assignments.remove(old);
            self.notes.note(kind, &name);
            if let Some(rest) = &mut self.rest {
                self.bytes += rest.gone(kind, old.prefix(), &name);
            }
            for dot in old.dots() {
                self.digest.toggle(dot);
                gone(dot);
            }
            removed(name);
        }
        part.elements.remove_range(ranks);
        self.drop_empty(kind);
    }

    fn take_packed(
        &mut self,
        find: impl FnOnce(&Packed) -> Option<Item<'_>>,
        gone: impl FnMut(Dot),
    ) -> Option<Element> {
        let packed = &mut self.small.as_mut()?.packed;
        let item = find(packed)?;
        let (at, old) = (item.at(), item.element(&self.element_key));
        packed.remove(at);
        self.digest.remove(Some(&old), gone);
        Some(old)
    }

    /// Updates the indexes, size and digest after an element was removed from its tree.
    fn taken(&mut self, kind: Kind, old: Element, gone: impl FnMut(Dot)) -> Element {
        self.notes.note(kind, old.shared());
        if kind == Kind::SortedSet {
            self.index.note(old.shared(), Some(old.value().score()));
        } else if kind == Kind::Hash && old.deadline().is_some() {
            self.field_ttls_mut()
                .move_deadline(old.shared(), old.deadline(), None);
        }
        self.drop_empty(kind);
        if let Some(rest) = &mut self.rest {
            self.bytes += rest.gone(kind, old.prefix(), old.name());
        }
        self.digest.remove(Some(&old), gone);
        old
    }
}
