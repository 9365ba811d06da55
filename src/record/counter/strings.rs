//! Counters that are strings: INCR and its family, and what other writes of a string make of them.

use bytes::Bytes;

use super::number::Number;
use super::{Counts, Increment, Receipts, Seen, Versions, added_up, noted, winner};
use crate::record::{Cell, Kind, Record, Version};
use crate::types::{Hlc, WallMs};
use crate::version::{ActorTable, Floor, History, Mint};

impl Cell {
    /// Does it say anything that only counters say?
    pub fn is_counted(&self) -> bool {
        self.versions
            .iter()
            .any(|version| !version.counts.is_none())
    }

    /// Is it a deleted counter, of which nothing is left but how far increments of others were seen? It shows nothing,
    /// whatever stands beside it.
    pub(in crate::record) fn is_note(&self) -> bool {
        let is_deleted = |version: &Version| version.value.is_none() && version.expiry.is_none();
        let has_seen = |version: &Version| !version.counts.seen.is_empty();
        self.versions.iter().all(is_deleted) && self.versions.iter().any(has_seen)
    }

    /// A string's cell as readers see it: its increments added up. Others are read as elements.
    #[must_use]
    pub fn into_read(mut self) -> Self {
        if self.kind == Kind::String && self.is_counted() {
            // Whole numbers: no order, no need for actors.
            self.versions = added_up(self.kind, &self.versions, &ActorTable::default());
        }
        self
    }
}

impl Record {
    /// Does any cell say anything that only counters say?
    pub fn is_counted(&self) -> bool {
        self.cells.iter().any(Cell::is_counted)
    }

    /// The record as readers see it. Never to be stored or sent: its increments are values now.
    #[must_use]
    pub fn into_read(mut self) -> Self {
        if self.is_counted() {
            self.cells = self.cells.into_iter().map(Cell::into_read).collect();
        }
        self
    }

    /// INCR on a string that this record shows: it has come to `to`. Cells of other types go, as with
    /// any write of the whole key; so does all the rest if the key `begins` anew.
    pub fn increment(
        &mut self,
        mint: Mint,
        to: i64,
        begins: bool,
        settled: &Floor,
        actors: &ActorTable,
    ) {
        self.increment_with(mint, to, begins, (settled, Receipts::NONE), actors);
    }

    /// The same on a node that runs transactions.
    pub(crate) fn increment_with(
        &mut self,
        mint: Mint,
        to: i64,
        begins: bool,
        (settled, receipts): (&Floor, Receipts<'_>),
        actors: &ActorTable,
    ) {
        self.cover(mint);
        let cells = std::mem::take(&mut self.cells);
        let string = cells.into_iter().find(|cell| cell.kind == Kind::String);
        let mut versions = string.map(|cell| cell.versions).unwrap_or_default();
        let increment = Increment {
            kind: Kind::String,
            to: Number::Whole(to).bytes(),
            mint,
            clock: &self.history,
            begins,
            settled,
            receipts,
        };
        increment.add_to(&mut versions, actors);
        self.cells.push(Cell {
            kind: Kind::String,
            element: Bytes::new(),
            versions,
        });
    }

    /// Are there increments that a context has not seen? A write with that context has to leave them, and
    /// cannot tell how much of them its client was shown.
    pub fn has_runs_beyond(&self, context: &History) -> bool {
        let mut runs = self.siblings().iter().filter(|v| v.counts.run.is_some());
        runs.any(|run| !context.covers(run.dot))
    }

    /// Does it note how far runs of others were seen?
    pub(in crate::record) fn has_seen_runs(&self) -> bool {
        let mut versions = self.cells.iter().flat_map(|cell| &cell.versions);
        versions.any(|version| !version.counts.seen.is_empty())
    }

    /// Makes what a counter shows a value of its own, so that a write that has not seen all of it leaves
    /// it as a sibling.
    pub fn settle(&mut self, mint: Mint, actors: &ActorTable) {
        self.cover(mint);
        let Some(cell) = self.cells.iter_mut().find(|cell| cell.kind == Kind::String) else {
            return;
        };
        let read = added_up(Kind::String, &cell.versions, actors);
        let Some(shown) = winner(&read, actors).cloned() else {
            return;
        };
        let goes = |version: &Version| version.counts.run.is_some() || version.dot == shown.dot;
        let gone: Versions = cell.versions.iter().filter(|v| goes(v)).cloned().collect();
        cell.versions.retain(|version| !goes(version));
        let last = gone.iter().map(|version| version.dot.hlc).max();
        cell.versions.push(Version {
            dot: mint.dot,
            stamp: last.unwrap_or(mint.dot.hlc),
            counts: Counts {
                run: None,
                seen: noted(Kind::String, &gone, &self.history, mint.dot, Floor::NONE),
            },
            ..shown
        });
        cell.versions.sort_by_key(|version| version.dot);
    }

    /// The deadline of a counter without a value goes with a value of nothing, ranked below all that was
    /// ever set.
    pub(in crate::record) fn ground(mint: Mint, expiry: Option<WallMs>) -> Version {
        Version {
            dot: mint.dot,
            stamp: Hlc(0),
            expiry,
            value: Some(Bytes::from_static(b"0")),
            counts: Counts::default(),
        }
    }

    /// Drops what is noted of runs that are over: below `floor` nothing is unknown, and nobody goes on.
    /// That is so on a cluster of one, where all that was ever minted is here.
    pub fn forget_seen(&mut self, floor: &Floor) {
        for cell in self.cells.iter_mut().filter(|cell| cell.is_counted()) {
            let here = |seen: &Seen| {
                let is = |v: &Version| {
                    let run = v.counts.run.map(|run| run.began);
                    match seen.receipt() {
                        Some(_) => run.is_some(),
                        None => v.dot.actor == seen.dot.actor && run == Some(seen.began),
                    }
                };
                cell.versions.iter().any(is)
            };
            let over = |seen: &&Seen| floor.covers(seen.dot) && !here(seen);
            let over: Vec<Seen> = cell
                .versions
                .iter()
                .flat_map(|version| version.counts.seen.iter().filter(over))
                .copied()
                .collect();
            for version in &mut cell.versions {
                let kept = version.counts.seen.iter();
                let kept = kept.filter(|seen| !over.contains(seen)).copied();
                version.counts.seen = kept.collect();
            }
        }
    }
}
