//! Elements are put and taken: digest, bytes, and what the tree lacks follow each of them.

use super::{Brief, Collection, Element, Value};
use crate::datatypes::ordered::Item as _;
use crate::record::Kind;
use crate::version::{Dot, Floor, Mint};

/// What a write has found in the place of its element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stood {
    /// The element is new.
    Nothing,
    /// Values, of which nothing is left.
    Value,
    /// Increments: the new version notes how far it has seen them.
    Counter,
}

impl Collection {
    /// A minted write of one element that has seen all of its cell here. The dots that it supersedes
    /// are given to `gone`. Below `settled` nobody else has anything to say any more.
    pub fn put(
        &mut self,
        (kind, name): (Kind, &[u8]),
        value: Value,
        mint: Mint,
        settled: impl FnOnce() -> Floor,
        mut gone: impl FnMut(Dot),
    ) -> Stood {
        self.clock.insert(mint.dot.actor, mint.interval());
        let goes = |dot| {
            gone(dot);
            true
        };
        let value = match self.put_plain((kind, name), false, (mint.dot, value), goes) {
            Ok(stood) => return stood,
            Err(value) => value,
        };
        let element = Element::new(self.prefix(kind, name), name.into(), mint.dot, value);
        match self.place((kind, false), element, gone) {
            Some(old) if old.is_counted() => {
                self.note_seen((kind, name), &old.versions(), mint, &settled());
                Stood::Counter
            }
            Some(_) => Stood::Value,
            None => Stood::Nothing,
        }
    }

    /// What most writes are, made where the element stands and with one search: all of the collection is here, and of
    /// the element nothing, or one plain version that `goes`. Otherwise nothing changes, and the value comes back.
    #[inline]
    pub(super) fn put_plain(
        &mut self,
        (kind, name): (Kind, &[u8]),
        is_last: bool,
        (dot, value): (Dot, Value),
        goes: impl FnOnce(Dot) -> bool,
    ) -> Result<Stood, Value> {
        let (prefix, score) = (self.prefix(kind, name), value.score());
        let part = self.parts.iter_mut().find(|part| part.kind == kind);
        let Some(part) = part.filter(|_| self.rest.is_none()) else {
            return Err(value);
        };
        let spot = if is_last || kind == Kind::List {
            part.elements.spot_at_end(prefix, name)
        } else {
            part.elements.spot(prefix, name)
        };
        let member = |name: &Brief| (kind == Kind::SortedSet).then(|| name.clone());
        let (member, before) = match part.elements.at_spot(&spot) {
            Some(old) if old.is_plain() && goes(old.dot()) => {
                let before = old.value().score();
                self.bytes -= old.bytes();
                self.digest.toggle(old.renew(dot, value));
                self.bytes += old.bytes();
                self.notes.note(kind, old.shared());
                (member(old.shared()), Some(before))
            }
            Some(_) => return Err(value),
            None => {
                let element = Element::new(prefix, name.into(), dot, value);
                self.bytes += element.bytes();
                self.notes.note(kind, element.shared());
                let member = member(element.shared());
                part.elements.put(&spot, element);
                (member, None)
            }
        };
        self.digest.toggle(dot);
        if let Some(member) = member {
            self.index.note(&member, before);
            part.score(member, before, score);
        }
        Ok(before.map_or(Stood::Nothing, |_| Stood::Value))
    }

    /// The same of an element that most likely stands behind all others: of one collection after the other of another.
    /// True: it is new.
    pub fn push(&mut self, (kind, name): (Kind, &[u8]), value: Value, mint: Mint) -> bool {
        let prefix = self.prefix(kind, name);
        let element = Element::new(prefix, Brief::from(name), mint.dot, value);
        self.clock.insert(mint.dot.actor, mint.interval());
        self.place((kind, true), element, |_| {}).is_none()
    }

    /// Puts an element in the place of whatever stood there.
    pub(super) fn place(
        &mut self,
        (kind, is_last): (Kind, bool),
        element: Element,
        gone: impl FnMut(Dot),
    ) -> Option<Element> {
        if element.is_plain() {
            self.digest.toggle(element.dot());
        } else {
            element.dots().for_each(|dot| self.digest.toggle(dot));
        }
        self.bytes += element.bytes();
        self.notes.note(kind, element.shared());
        if let Some(rest) = &mut self.rest {
            self.bytes -= rest.came(kind, element.element());
        }
        let is_indexed = kind == Kind::SortedSet && self.index.is_kept();
        let member = is_indexed.then(|| element.shared_name());
        let old = self.part_mut(kind).insert(element, is_last);
        if let Some(member) = member {
            let before = old.as_ref().map(|old| old.value().score());
            self.index.note(&member, before);
        }
        self.forget(old.as_ref(), gone);
        old
    }

    /// The removal of one element that has seen all of its cell here. Whoever removes mints as well:
    /// [`Self::cover`].
    pub fn take(&mut self, kind: Kind, name: &[u8], gone: impl FnMut(Dot)) -> Option<Element> {
        let prefix = self.prefix(kind, name);
        let part = self.parts.iter_mut().find(|part| part.kind == kind)?;
        let old = part.remove(prefix, name)?;
        Some(self.taken(kind, old, gone))
    }

    /// The same of the element before which `rank` others stand.
    pub fn take_at(&mut self, kind: Kind, rank: usize, gone: impl FnMut(Dot)) -> Option<Element> {
        let part = self.parts.iter_mut().find(|part| part.kind == kind)?;
        let old = part.remove_at(rank)?;
        Some(self.taken(kind, old, gone))
    }

    /// The same of the member of a sorted set before which `rank` others stand by their scores.
    pub fn take_scored(&mut self, rank: usize, gone: impl FnMut(Dot)) -> Option<Element> {
        let (kind, key) = (Kind::SortedSet, &self.element_key);
        let part = self.parts.iter_mut().find(|part| part.kind == kind)?;
        let old = part.remove_scored(rank, key)?;
        Some(self.taken(kind, old, gone))
    }

    fn taken(&mut self, kind: Kind, old: Element, gone: impl FnMut(Dot)) -> Element {
        self.notes.note(kind, old.shared());
        if kind == Kind::SortedSet {
            self.index.note(old.shared(), Some(old.value().score()));
        }
        self.drop_empty(kind);
        if let Some(rest) = &mut self.rest {
            self.bytes += rest.gone(kind, old.prefix(), old.element());
        }
        self.forget(Some(&old), gone);
        old
    }

    fn forget(&mut self, old: Option<&Element>, mut gone: impl FnMut(Dot)) {
        if let Some(old) = old {
            self.bytes -= old.bytes();
            for dot in old.dots() {
                self.digest.toggle(dot);
                gone(dot);
            }
        }
    }
}
