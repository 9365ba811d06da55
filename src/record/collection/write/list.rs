//! Pushes elements onto either end of a list, and counts the elements that are loaded there.

use crate::record::Kind;
use crate::record::collection::memory::form::Small;
use crate::record::collection::memory::packed::{New, Stamps};
use crate::record::collection::views::LoadedCells;
use crate::record::collection::{Brief, Collection, Element, ElementValue};
use crate::version::Mint;

impl Collection {
    /// Pushes a new list element. Its position must follow all others if `is_last`, and otherwise precede them.
    #[inline]
    pub fn push_beyond(&mut self, place: (u64, Brief), value: Brief, mint: Mint, is_last: bool) {
        let (prefix, position) = place;
        self.clock.insert(mint.dot.actor, mint.interval());
        self.digest.toggle(mint.dot);
        if self.stays_packed(Kind::List)
            && let Some(Small { packed, .. }) = &mut self.small
        {
            if packed.admits(&position, &value, None) {
                let (dot, created) = (mint.dot, mint.dot.hlc);
                let new = New::plain(&position, &value, Stamps { dot, created });
                return packed.put_at_end(new, is_last);
            }
            self.unpack();
        }
        self.notes.note(Kind::List, &position);
        let element = Element::new(prefix, position, mint.dot, ElementValue::Bytes(value));
        self.part_mut(Kind::List)
            .elements
            .push_beyond(element, is_last);
    }
}

impl LoadedCells<'_> {
    /// The number of consecutive elements that are loaded at the front or the back of a list.
    pub fn known_at_end(self, is_back: bool) -> usize {
        let (kind, here) = (Kind::List, self.0.loaded_count(Kind::List));
        let Some(rest) = self.0.rest.as_ref().filter(|rest| rest.count(kind) > 0) else {
            return here;
        };
        match rest.known.around(kind, if is_back { u64::MAX } else { 0 }) {
            None => 0,
            Some((from, _)) if is_back => here - self.0.elements_before(kind, |at, _| at < from),
            Some((_, to)) => self.0.elements_before(kind, |at, _| at <= to),
        }
    }
}
