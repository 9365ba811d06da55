//! Elements are put and taken: digest, bytes, and what the tree lacks follow each of them.

use super::{Brief, Collection, Element, Value};
use crate::datatypes::ordered::Item as _;
use crate::record::Kind;
use crate::version::{Dot, Floor, Mint};

impl Collection {
    /// A minted write of one element that has seen all of its cell here. The dots that it supersedes
    /// are given to `gone`. Below `settled` nobody else has anything to say any more. True: there was no
    /// such element.
    pub fn put(
        &mut self,
        (kind, name): (Kind, &[u8]),
        value: Value,
        mint: Mint,
        settled: impl FnOnce() -> Floor,
        mut gone: impl FnMut(Dot),
    ) -> bool {
        let prefix = self.prefix(kind, name);
        self.clock.insert(mint.dot.actor, mint.interval());
        // Most writes of sets and hashes concern one tree, and one version: they are made where the element stands.
        let is_simple = matches!(kind, Kind::Set | Kind::Hash) && self.rest.is_none();
        if is_simple && let Some(part) = self.parts.iter_mut().find(|part| part.kind == kind) {
            let spot = part.elements.spot(prefix, name);
            let Some(old) = part.elements.at_spot(&spot) else {
                let element = Element::new(prefix, Brief::from(name), mint.dot, value);
                self.digest.toggle(mint.dot);
                self.bytes += element.bytes();
                self.unkept.note(kind, element.shared());
                return part.elements.put(&spot, element).is_none();
            };
            if old.is_plain() {
                self.bytes -= old.bytes();
                let superseded = old.renew(mint.dot, value);
                self.bytes += old.bytes();
                self.digest.toggle(mint.dot);
                self.digest.toggle(superseded);
                self.unkept.note(kind, old.shared());
                gone(superseded);
                return false;
            }
        }
        let element = Element::new(prefix, Brief::from(name), mint.dot, value);
        let old = self.place((kind, false), element, gone);
        if let Some(old) = old.as_ref().filter(|old| old.is_counted()) {
            self.note_seen((kind, name), &old.versions(), mint, &settled());
        }
        old.is_none()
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
        self.unkept.note(kind, element.shared());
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
        self.unkept.note(kind, old.shared());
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
