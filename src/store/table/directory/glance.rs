//! The way to the entries of several keys, gone with all of them step by step: page, control bytes, slot, entry. Each step
//! asks for what the next one reads, so that all keys wait for memory together, and the last step for nothing.

use smallvec::SmallVec;

use super::{Directory, Page, Slot, hash};
use crate::types::{Token, fetch, fetch_all};

type Few<T> = SmallVec<[T; 32]>;

impl Directory {
    /// Asks for what [`Self::get`] will read of these keys, each in its table.
    pub fn glance<'t>(keys: impl Iterator<Item = (&'t Self, Token)>) {
        let mut pages: Few<(&Page, Token)> = Few::new();
        for (table, token) in keys {
            if let Some(page) = table.pages.get(table.page_number(token)) {
                fetch(&page.slots);
                pages.push((page, token));
            }
        }
        for (page, token) in &pages {
            if let Some(slot) = page.slots.get_bucket(page.home(*token)) {
                slot.fetch();
            }
        }
        let mut slots: Few<&Slot> = Few::new();
        for (page, token) in &pages {
            // By the control byte alone: one in twenty is another key's.
            if let Some(slot) = page.slots.find(hash(*token), |_| true) {
                slot.fetch();
                slots.push(slot);
            }
        }
        for slot in &slots {
            slot.entry.fetch();
        }
    }
}

impl Slot {
    #[inline]
    fn fetch(&self) {
        fetch_all(std::slice::from_ref(self));
    }
}
