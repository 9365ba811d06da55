//! Counters that are elements: HINCRBY and ZINCRBY, and what a value put over them has to note.

use bytes::Bytes;

use super::{Collection, Value, order};
use crate::record::counter::{Increment, Receipts, noted};
use crate::record::{Kind, Version};
use crate::version::{ActorTable, Dot, Floor, Mint};

impl Collection {
    /// The value that was put in the place of a counter notes how far it has seen the runs of others.
    pub(super) fn note_seen(
        &mut self,
        (kind, name): (Kind, &[u8]),
        old: &[Version],
        by: Mint,
        floor: &Floor,
    ) {
        let seen = noted(kind, old, &self.clock, by.dot, floor);
        if seen.is_empty() {
            return;
        }
        let mut versions = self.versions(kind, name);
        for version in &mut versions {
            version.counts.seen.clone_from(&seen);
        }
        self.set_cell(kind, name, versions, &ActorTable::default());
    }

    /// HINCRBY, ZINCRBY: a minted increment, with which an element has come to `to`. Dots of the cell that
    /// it has seen are given to `known`, those that stay too: a delta names all of them.
    pub fn increment(
        &mut self,
        element: (Kind, &[u8]),
        to: &Value,
        mint: Mint,
        settled: &Floor,
        actors: &ActorTable,
        known: impl FnMut(Dot),
    ) {
        self.increment_with(element, to, mint, (settled, Receipts::NONE), actors, known);
    }

    /// The same on a node that runs transactions.
    pub(crate) fn increment_with(
        &mut self,
        (kind, name): (Kind, &[u8]),
        to: &Value,
        mint: Mint,
        (settled, receipts): (&Floor, Receipts<'_>),
        actors: &ActorTable,
        known: impl FnMut(Dot),
    ) {
        self.cover(mint);
        let before = self.versions(kind, name);
        let mut versions = before.clone();
        let deadline = self.field_deadline(name).filter(|_| kind == Kind::Hash);
        let increment = Increment {
            kind,
            to: to.with_bytes(Bytes::copy_from_slice),
            mint,
            clock: &self.clock,
            begins: false,
            settled,
            receipts,
        };
        increment.add_to(&mut versions, actors);
        // A run has the field's deadline, so that it does not live for ever if it outlives the value.
        if let Some(run) = versions.iter_mut().find(|version| version.dot == mint.dot) {
            run.expiry = deadline;
        }
        // Where the increment has replaced all versions by one, that one keeps the field's place: it becomes a value.
        if let [only] = versions.as_mut_slice()
            && deadline.is_none()
            && self.keeps_order(kind)
            && let Some(created) = order::created(&before)
            && only.counts.run.is_some_and(|run| run.began > created)
        {
            only.counts.run = None;
            only.expiry = order::to_expiry(created, only.dot.hlc);
        }
        self.set_cell(kind, name, versions, actors);
        before.iter().map(|version| version.dot).for_each(known);
    }
}
