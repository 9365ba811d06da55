//! Merges a delta or a full record from another replica into a collection. A delta affects only the cells that it
//! lists. A full record can also remove cells that it omits. Each cell merges as in the merge of records.

use crate::record::collection::delta::Delta;
use crate::record::collection::views::Merger;
use crate::record::merge::{Side, merge_versions};
use crate::record::{Cell, Kind, Record};
use crate::types::injected::{Bug, is_injected};
use crate::version::{ActorTable, Dot, Floor, History, Interval};

use crate::record::collection::memory::order::Created;
use crate::record::collection::{Brief, Collection, ElementValue, is_single};

/// Up to this many cells, sorting before insertion gains nothing.
const SORT_THRESHOLD: usize = 64;

/// A delta or a full record from another replica.
#[derive(Clone, Debug)]
pub struct Arrival {
    /// The causal history of the delta or record.
    pub history: History,
    /// Cells, sorted by (kind, element).
    pub cells: Vec<Cell>,
    /// This is a full record: the sender has no live dots outside `cells`.
    pub whole: bool,
}

impl Arrival {
    /// Whether the arrival supersedes all local cells and has only new versions, as after a DEL or an overwrite. The
    /// cost depends only on the arrival's size. False negatives are safe.
    pub fn replaces(&self, ours: &Collection, floor: &Floor) -> bool {
        let known = |dot: Dot| ours.clock.covers(dot) || floor.covers(dot);
        let mut dots = self.cells.iter().flat_map(|cell| &cell.versions);
        self.whole
            && ours.digest.is_covered_by(&self.history)
            && !dots.any(|version| known(version.dot))
    }

    /// Drops the versions that a flush marker covers, as `Merger::strip` does.
    pub fn strip(&mut self, marker: &Floor) {
        for cell in &mut self.cells {
            cell.versions.retain(|version| !marker.covers(version.dot));
        }
    }
}

impl From<Delta> for Arrival {
    fn from(delta: Delta) -> Self {
        let Delta { history, cells } = delta;
        Self {
            history,
            cells,
            whole: false,
        }
    }
}

impl From<Record> for Arrival {
    fn from(record: Record) -> Self {
        let Record { history, cells } = record;
        Self {
            history,
            cells,
            whole: true,
        }
    }
}

impl Merger<'_> {
    /// Merges a delta or record from another replica. Returns whether the collection changed.
    pub fn merge(
        &mut self,
        floor: &Floor,
        arrival: Arrival,
        their_floor: &Floor,
        actors: &ActorTable,
    ) -> bool {
        let Arrival {
            history,
            mut cells,
            whole,
        } = arrival;
        if is_injected(Bug::ClockComesAlone) && !whole {
            self.0.clock.join(&history);
        }
        let clock = self.0.clock.clone();
        let here = Side::new(&clock, floor);
        let there = Side::new(&history, their_floor);
        let mut implied: Vec<(Dot, Interval)> = Vec::new();
        let mut changed = whole && self.drop_covered(there, &cells, actors);
        // When filling an empty collection, sort the cells so that each insertion is an append.
        if self.0.first_loaded_kind().is_none() && cells.len() > SORT_THRESHOLD {
            cells.sort_by_cached_key(|cell| (cell.kind, self.0.prefix(cell.kind, &cell.element)));
        }
        for cell in cells {
            if self.try_replace(&cell, here, there) {
                changed = true;
                continue;
            }
            let (kind, name) = (cell.kind, cell.element);
            let ours = self.0.versions(kind, &name);
            let is_removal = cell.versions.is_empty();
            let mut merged = merge_versions(ours.clone(), here, cell.versions, there);
            if is_injected(Bug::RemovalTakesUnseen) && is_removal {
                merged.clear();
            }
            for version in &merged {
                for side in [here, there] {
                    if side.floor.covers(version.dot) {
                        implied.push((version.dot, Interval::up_to(version.dot.hlc)));
                    }
                }
            }
            if merged != ours {
                changed = true;
                self.0.miscount.note(merged.is_empty());
                self.0.set_cell(kind, &name, merged, actors);
            }
        }
        // History that trimming has dropped is not new.
        if !changed && clock.may_be_trimmed() && clock.includes_above(&history, floor) {
            return false;
        }
        changed |= !clock.includes(&history);
        self.0.clock.join(&history);
        for (dot, interval) in implied {
            if !self.0.clock.covers(dot) {
                changed |= !floor.covers(dot);
                self.0.clock.insert(dot.actor, interval);
            }
        }
        changed
    }

    /// The fast path of the merge: one new value whose sender had seen the local version replaces that version. In any
    /// other case, returns false and changes nothing.
    fn try_replace(&mut self, cell: &Cell, here: Side, there: Side) -> bool {
        let (kind, name) = (cell.kind, &*cell.element);
        let [new] = cell.versions.as_slice() else {
            return false;
        };
        let Some((created, value)) = new.as_put(kind) else {
            return false;
        };
        if is_single(kind) || here.covers(new.dot) || there.floor.covers(new.dot) {
            return false;
        }
        let version = (
            new.dot,
            Created::At(created),
            ElementValue::from_bytes(kind, value),
        );
        let put = self
            .0
            .put_plain(kind, name, version, |old| there.covers(old));
        put.is_ok()
    }

    /// Drops the versions at or below a flush marker. Their dots stay covered.
    pub fn strip(&mut self, marker: &Floor, actors: &ActorTable) {
        self.0.forget_survivors();
        let nothing = History::default();
        self.drop_covered(Side::new(&nothing, marker), &[], actors);
    }

    /// Drops the versions that the other side has seen from all cells outside `named`.
    fn drop_covered(&mut self, there: Side<'_>, named: &[Cell], actors: &ActorTable) -> bool {
        let mut touched = Vec::new();
        for part in self.0.trees() {
            let elements = part.elements.iter();
            let covered = elements.filter(|one| one.dots().any(|dot| there.covers(dot)));
            touched.extend(covered.map(|one| (part.kind, one.shared_name())));
        }
        self.drop_covered_of(touched, there, named, actors)
    }

    /// Like [`Self::drop_covered`], but checks only the `touched` elements and the singleton cells.
    pub(in crate::record::collection) fn drop_covered_of(
        &mut self,
        mut touched: Vec<(Kind, Brief)>,
        there: Side<'_>,
        named: &[Cell],
        actors: &ActorTable,
    ) -> bool {
        touched.extend(
            self.0
                .single
                .iter()
                .map(|cell| (cell.kind, Brief::default())),
        );
        touched.retain(|(kind, name)| !names(named, *kind, name));
        let mut changed = false;
        for (kind, name) in touched {
            let ours = self.0.versions(kind, &name);
            let mut kept = ours.clone();
            kept.retain(|version| !there.covers(version.dot));
            if kept != ours {
                changed = true;
                self.0.set_cell(kind, &name, kept, actors);
            }
        }
        changed
    }
}

/// Whether the sorted `cells` include this one.
fn names(cells: &[Cell], kind: Kind, name: &[u8]) -> bool {
    let order = |cell: &Cell| (cell.kind, cell.element.as_ref()).cmp(&(kind, name));
    cells.binary_search_by(order).is_ok()
}
