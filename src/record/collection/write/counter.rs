//! Counter elements: HINCRBY, ZINCRBY, and writes that overwrite their results.

use bytes::Bytes;

use crate::record::collection::memory::order;
use crate::record::collection::views::CounterWriter;
use crate::record::collection::{Collection, ElementRef, ElementValue};
use crate::record::counter::{
    Increment, IntentTags, RemovedCount, Versions, fold_runs, keep_score_exact, overwrite_notes,
};
use crate::record::{Kind, Version};
use crate::types::Hlc;
use crate::version::{ActorTable, Dot, Floor, Mint};

/// What a node knows of other nodes when it increments an element. It decides which runs continue, and which are
/// folded.
#[derive(Clone, Copy)]
pub struct RunRules<'a> {
    /// No other node can still change the versions below this floor.
    pub settled: &'a Floor,
    /// The actors whose runs may be folded.
    pub retired: &'a Floor,
    /// When this node last noticed the start of a network partition.
    pub split_at: Hlc,
    pub tags: IntentTags,
}

#[cfg(test)]
impl<'a> RunRules<'a> {
    /// The rules of a node without retired actors or transactions.
    pub fn under(settled: &'a Floor) -> Self {
        Self {
            settled,
            retired: Floor::NONE,
            split_at: Hlc(0),
            tags: IntentTags::NONE,
        }
    }
}

impl Collection {
    /// The fields and members in memory that have counter state.
    pub fn counters(&self) -> impl Iterator<Item = (Kind, ElementRef<'_>)> {
        let parts = [Kind::Hash, Kind::SortedSet]
            .into_iter()
            .filter(|it| self.count(*it) > 0)
            .filter_map(|it| self.part(it));
        parts.flat_map(|part| {
            part.elements
                .iter()
                .filter(|it| it.is_counted())
                .map(|it| (part.kind, it))
        })
    }
}

impl CounterWriter<'_> {
    /// Leaves an element only these of its `versions`, and takes a removed count out of them.
    pub fn discount(
        &mut self,
        element: (Kind, &[u8]),
        mut versions: Versions,
        count: Option<&RemovedCount>,
        mint: Mint,
        actors: &ActorTable,
    ) {
        let (kind, name) = element;
        self.0.cover(mint);
        if let Some(count) = count {
            let deadline = self
                .0
                .field_ttls()
                .deadline(name)
                .filter(|_| kind == Kind::Hash);
            count.take_from(kind, &mut versions, mint.dot, deadline, actors);
        }
        self.0.set_cell(kind, name, versions, actors);
    }

    /// Adds notes on other actors' runs to a value that has just replaced a counter.
    pub(super) fn add_overwrite_notes(
        &mut self,
        kind: Kind,
        name: &[u8],
        old: &[Version],
        by: Mint,
        floor: &Floor,
    ) {
        let notes = overwrite_notes(kind, old, &self.0.clock, by.dot, floor);
        if notes.is_empty() {
            return;
        }
        let mut versions = self.0.versions(kind, name);
        for version in &mut versions {
            version.counts.annotations.clone_from(&notes);
        }
        self.0
            .set_cell(kind, name, versions, &ActorTable::default());
    }

    /// HINCRBY, ZINCRBY: applies an increment that brings the element to `to`. Calls `known` with every dot that the
    /// cell had, including those that stay, because the delta must cover them all.
    pub fn increment(
        &mut self,
        element: (Kind, &[u8]),
        to: &ElementValue,
        mint: Mint,
        rules: RunRules<'_>,
        actors: &ActorTable,
        known: impl FnMut(Dot),
    ) {
        let (kind, name) = element;
        self.0.cover(mint);
        let before = self.0.versions(kind, name);
        let mut versions = before.clone();
        fold_runs(kind, &mut versions, rules.retired);
        let deadline = self
            .0
            .field_ttls()
            .deadline(name)
            .filter(|_| kind == Kind::Hash);
        let increment = Increment {
            kind,
            result: to.with_bytes(Bytes::copy_from_slice),
            mint,
            clock: &self.0.clock,
            restarts: false,
            settled: rules.settled,
            split_at: rules.split_at,
            tags: rules.tags,
        };
        increment.add_to(&mut versions, actors);
        // An increment has room for one tag.
        if kind == Kind::SortedSet && rules.tags.new.is_none() {
            keep_score_exact(&mut versions, mint.dot, to.score(), actors);
        }
        // A run has the field's deadline, so that it does not live for ever if it outlives the value.
        if let Some(run) = versions.iter_mut().find(|version| version.dot == mint.dot) {
            run.expiry = deadline;
        }
        // If the increment folded all versions into one, store it as a value, so that the field keeps its insertion
        // order.
        if let [only] = versions.as_mut_slice()
            && deadline.is_none()
            && self.0.keeps_order(kind)
            && let Some(created) = order::created(&before)
            && only.counts.run.is_some_and(|run| run.began > created)
        {
            only.counts.run = None;
            only.expiry = order::encode_created(created, only.dot.hlc);
        }
        self.0.set_cell(kind, name, versions, actors);
        before.iter().map(|version| version.dot).for_each(known);
    }
}
