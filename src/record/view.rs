//! What readers are shown: one value under `lww`, all siblings to those who ask, and the context
//! that goes with them.

use std::borrow::Cow;

use super::counter::winner;
use super::{Cell, Kind, Record, Version};
use crate::types::WallMs;
use crate::version::{ActorTable, Dot, Floor, History, Interval};

/// From so many siblings on, the log warns.
pub const SIBLINGS_WARN: usize = 25;

/// A client's write that would make more siblings is refused. Never a merge.
pub const SIBLINGS_MAX: usize = 100;

impl Cell {
    /// The version with the greatest (stamp, dot): the same on every node. It may be a tombstone or
    /// expired, and then the answer is nil: a dead winner never uncovers a sibling. Increments are not
    /// in it unless the cell is [as readers see it](Self::into_read).
    pub fn winner(&self, actors: &ActorTable) -> Option<&Version> {
        let values = self.versions.iter().filter(|v| v.counts.run.is_none());
        let shown = winner(values, actors);
        shown.or_else(|| winner(&self.versions, actors))
    }
}

impl Record {
    /// The version of the string cell that `lww` shows.
    pub fn winner(&self, actors: &ActorTable) -> Option<&Version> {
        self.cell(Kind::String, b"")?.winner(actors)
    }

    /// The version with this dot.
    pub fn version(&self, dot: Dot) -> Option<&Version> {
        self.cells
            .iter()
            .flat_map(|cell| &cell.versions)
            .find(|version| version.dot == dot)
    }

    /// All versions of the string cell, tombstones too, by dot.
    pub fn siblings(&self) -> &[Version] {
        self.cell(Kind::String, b"")
            .map_or(&[], |cell| cell.versions.as_slice())
    }

    /// The versions of the string cell whose values may be seen.
    pub fn live_siblings(&self, now: WallMs) -> impl Iterator<Item = &Version> {
        self.siblings()
            .iter()
            .filter(move |version| version.is_live(now))
    }

    /// How many siblings the string cell has, tombstones too. Increments of several nodes are none.
    pub fn sibling_count(&self) -> usize {
        let values = self.siblings().iter().filter(|v| v.counts.run.is_none());
        values.count().max(usize::from(!self.siblings().is_empty()))
    }

    /// Whether a live value has a sibling: another value, a tombstone or an expired value.
    pub(crate) fn has_conflict(&self, now: WallMs) -> bool {
        self.sibling_count() > 1 && self.live_siblings(now).next().is_some()
    }

    /// The live versions of the string cell, and its deletes. An expired value is no delete: no client asked for one.
    pub(crate) fn unexpired_siblings(&self, now: WallMs) -> impl Iterator<Item = &Version> {
        let is_delete = |version: &Version| version.value.is_none() && version.expiry.is_none();
        let siblings = self.siblings().iter();
        siblings.filter(move |version| version.is_live(now) || is_delete(version))
    }

    /// When the last live sibling expires. `None`: one of them never does.
    pub(crate) fn last_expiry_of_siblings(&self, now: WallMs) -> Option<WallMs> {
        let mut live = self.live_siblings(now);
        live.try_fold(now, |last, version| Some(last.max(version.expiry?)))
    }

    /// How many siblings a write that has seen `context` would leave, itself among them.
    pub fn sibling_count_after(&self, context: &History) -> usize {
        let unseen = |v: &&Version| v.counts.run.is_none() && !context.covers(v.dot);
        1 + self.siblings().iter().filter(unseen).count()
    }

    /// Whether the version with this dot is kept here but loses to a greater stamp: the *hidden* of
    /// an acknowledgement, upon which its coordinator mints once more.
    pub fn hides(&self, dot: Dot, actors: &ActorTable) -> bool {
        let is_it = |version: &Version| version.dot == dot && version.counts.run.is_none();
        self.cells.iter().any(|cell| {
            cell.versions.iter().any(is_it)
                && cell.winner(actors).is_some_and(|winner| winner.dot != dot)
        })
    }

    /// The clock for a reader who is shown all siblings: the stored history, and what the floor
    /// vouches for as far as the live dots reach.
    pub fn context(&self, floor: &Floor) -> History {
        let mut context = self.history.clone();
        for dot in self.dots() {
            if context.covers(dot) {
                continue;
            }
            if floor.covers(dot) {
                context.insert(dot.actor, Interval::up_to(dot.hlc));
            } else {
                context.insert_dot(dot);
            }
        }
        context
    }

    /// The context that a write returns to the client whose context was `seen` and whose own dot is
    /// `own`: this record's clock minus the live dots that the client has not been shown, or its
    /// next write would erase what it never saw. At most an interval per actor and two per unseen
    /// sibling, however many rounds went before.
    pub fn returned_context(&self, seen: &History, own: Dot, floor: &Floor) -> History {
        let mut context = self.context(floor);
        context.subtract(self.dots().filter(|&dot| dot != own && !seen.covers(dot)));
        context
    }

    /// The type that the key shows: the first that has a live cell. `None`: the key does not exist.
    pub fn shown_kind(&self, now: WallMs, actors: &ActorTable) -> Option<Kind> {
        let read = self.read();
        let deadline = read.cell(Kind::Deadline, b"");
        let expired = deadline
            .and_then(|cell| cell.winner(actors))
            .is_some_and(|version| !version.is_live(now));
        read.valued()
            .filter(|cell| !expired || matches!(cell.kind, Kind::String | Kind::HyperLogLog))
            .find(|cell| {
                cell.winner(actors)
                    .is_some_and(|version| version.is_live(now))
            })
            .map(|cell| cell.kind)
    }

    /// What readers see of it.
    pub(super) fn read(&self) -> Cow<'_, Self> {
        if self.is_counted() {
            Cow::Owned(self.clone().into_read())
        } else {
            Cow::Borrowed(self)
        }
    }

    /// The cells that hold values.
    fn valued(&self) -> impl Iterator<Item = &Cell> {
        self.cells.iter().filter(|cell| cell.kind != Kind::Deadline)
    }

    /// Whether no version has a value that anybody may see, not even as a masked sibling.
    pub fn is_dead(&self, now: WallMs) -> bool {
        self.read()
            .valued()
            .flat_map(|cell| &cell.versions)
            .all(|version| !version.is_live(now))
    }

    /// Whether some version still carries a value, expired or not: the key counts until it is reaped.
    pub fn has_value(&self) -> bool {
        self.read()
            .valued()
            .flat_map(|cell| &cell.versions)
            .any(|version| version.value.is_some())
    }

    /// When the last value of the record will have expired; `None` if one never does.
    pub fn last_expiry(&self) -> Option<WallMs> {
        let read = self.read();
        let values = read.valued().flat_map(|cell| &cell.versions);
        values
            .filter(|version| version.value.is_some())
            .map(|version| version.expiry)
            .try_fold(WallMs(0), |last, expiry| {
                expiry.map(|expiry| last.max(expiry))
            })
            .filter(|last| last.0 > 0)
    }

    /// The last deadline of its values, also of those that were dropped past theirs.
    pub fn last_deadline(&self) -> Option<WallMs> {
        let versions = self.valued().flat_map(|cell| &cell.versions);
        versions.filter_map(|version| version.expiry).max()
    }

    /// Whether the record may be dropped: nothing in it is live, and the floor says all that its
    /// history and its tombstones say. A live sibling masked by a tombstone keeps both. How far runs of
    /// increments were seen no floor says: that stays until whoever may go on with one has `heard` of it.
    pub fn is_forgettable(&self, floor: &Floor, heard: bool, now: WallMs) -> bool {
        (heard || !self.has_seen_runs())
            && self.is_dead(now)
            && self.history.is_below(floor)
            && self.dots().all(|dot| floor.covers(dot))
    }
}
