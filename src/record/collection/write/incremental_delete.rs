//! Incremental delete (the *sieve*). A DEL that has not seen every element of a large collection must check each one,
//! which takes too long under a lock. The sieve scans [`CHUNK`] elements at a time without changing the collection.
//! Commands continue, and the sieve rechecks the elements that they change. After the scan, the merge is atomic and its
//! cost depends on the arrival's size (`docs/internals/decisions.md#11-incremental-deletes`).
//!
//! The *arrival* is the DEL as another replica sent it: a causal history and the few cells that survive there. It is
//! *whole* if it is a full record and not a delta, so that it removes every unlisted version that its history covers.

use crate::record::Kind;
use crate::record::collection::views::Sieve;
use crate::record::collection::{Arrival, Brief, Collection, ElementRef};
use crate::record::merge::Side;
use crate::types::WallMs;
use crate::types::threshold::Threshold;
use crate::version::{ActorTable, Floor, History};

/// The number of elements to scan per lock acquisition.
pub(in crate::record::collection) const CHUNK: usize = 1_000;

/// Up to one chunk, or one element in this many, is removed in place. That is cheaper than rewriting all the others to
/// the LSM tree.
const IN_PLACE_RATIO: usize = 64;

/// The sieve is used only if the collection has at least this many times as many elements as the arrival has cells.
const SIEVE_RATIO: usize = 16;

fn chunk_of(collection: &Collection) -> usize {
    Threshold::SievedCells.limit(collection.len(), CHUNK)
}

/// An incremental delete in progress.
#[derive(Clone, Debug)]
pub(in crate::record::collection) struct IncrementalDelete {
    /// What the DEL had seen.
    seen: History,
    next: Next,
    /// The cells that have changed since the last chunk.
    changed: Vec<(Kind, Brief)>,
    /// The most elements to remove in place. It includes an allowance for the cells that the arrival lists.
    in_place_max: usize,
    result: ScanResult,
    last_progress: WallMs,
}

/// The scan's cursor.
#[derive(Clone, Debug)]
enum Next {
    First,
    /// The first element at or after this position.
    At(Kind, u64, Brief),
    Finished,
}

impl Next {
    /// The elements from the cursor on.
    fn elements<'a>(
        &'a self,
        ours: &'a Collection,
    ) -> impl Iterator<Item = (Kind, ElementRef<'a>)> {
        ours.trees().iter().flat_map(move |part| {
            let len = part.elements.len();
            let from = match self {
                Self::First => 0,
                Self::At(kind, ..) if *kind < part.kind => 0,
                Self::At(kind, prefix, name) if *kind == part.kind => {
                    part.elements.rank(*prefix, name)
                }
                Self::At(..) | Self::Finished => len,
            };
            part.elements.range(from..len).map(|one| (part.kind, one))
        })
    }
}

/// The result of the scan so far.
#[derive(Clone, Debug)]
enum ScanResult {
    /// The elements to remove one by one, while there are few.
    Removals(Vec<(Kind, Brief)>),
    /// The surviving elements, which will replace the collection.
    Survivors(Box<Collection>),
}

impl IncrementalDelete {
    /// Records that a cell has changed.
    #[cold]
    pub(in crate::record::collection) fn note(&mut self, kind: Kind, name: &Brief) {
        self.changed.push((kind, name.clone()));
    }

    fn is_finished(&self) -> bool {
        matches!(self.next, Next::Finished)
    }

    /// Rechecks the changed cells, and scans the next chunk.
    fn sift(&mut self, ours: &Collection, actors: &ActorTable) {
        self.catch_up(ours, actors);
        let from = std::mem::replace(&mut self.next, Next::Finished);
        let mut ahead = from.elements(ours);
        for (kind, element) in ahead.by_ref().take(chunk_of(ours)) {
            self.check_element(kind, element, actors);
        }
        if let Some((kind, element)) = ahead.next() {
            self.next = Next::At(kind, element.prefix(), element.shared_name());
        }
        if matches!(&self.result, ScanResult::Removals(removals) if removals.len() > self.in_place_max)
        {
            // Too many to remove in place. Scan again from the start, because no survivors were collected so far.
            let nothing = Collection::new(History::default(), 0, ours.element_key);
            (self.result, self.next) = (ScanResult::Survivors(Box::new(nothing)), Next::First);
        }
    }

    /// Rechecks the elements that commands have changed since the last chunk.
    fn catch_up(&mut self, ours: &Collection, actors: &ActorTable) {
        for (kind, name) in std::mem::take(&mut self.changed) {
            if let ScanResult::Survivors(survivors) = &mut self.result {
                survivors.take(kind, &name, |_| {});
            }
            if let Some(element) = ours.element(kind, &name) {
                self.check_element(kind, element, actors);
            }
        }
    }

    fn check_element(&mut self, kind: Kind, element: ElementRef<'_>, actors: &ActorTable) {
        let seen = element.dots().filter(|dot| self.seen.covers(*dot)).count();
        match &mut self.result {
            ScanResult::Removals(removals) if seen > 0 => {
                removals.push((kind, element.shared_name()));
            }
            ScanResult::Survivors(survivors) if seen == 0 => {
                // Nobody needs the dots that it replaces.
                survivors.place(kind, element.to_element(), |_| {});
            }
            ScanResult::Survivors(survivors) if seen < element.dots().count() => {
                let mut versions = element.versions();
                versions.retain(|version| !self.seen.covers(version.dot));
                survivors.set_cell(kind, &element.name(), versions, actors);
            }
            ScanResult::Removals(_) | ScanResult::Survivors(_) => {}
        }
    }
}

impl Arrival {
    /// Whether an ordinary merge would scan far more cells than the arrival has.
    pub fn needs_sieve(&self, ours: &Collection) -> bool {
        let len = ours.len();
        self.whole
            && Threshold::SievedCells.is_exceeded(len, CHUNK)
            && self.cells.len() <= len / SIEVE_RATIO
            && !ours.is_partial()
    }
}

impl Collection {
    /// Whether an incremental delete is scanning or waiting for its merge.
    pub fn has_sieve(&self) -> bool {
        self.notes.sieve.is_some()
    }

    /// Milliseconds since the scan last advanced. `None` if there is no scan, or it belongs to `unless`.
    pub fn sieve_idle_ms(&self, now: WallMs, unless: Option<&Arrival>) -> Option<u64> {
        let is_own =
            |sieve: &IncrementalDelete| unless.is_some_and(|own| own.history == sieve.seen);
        let sieve = self.notes.sieve.as_deref().filter(|sieve| !is_own(sieve))?;
        Some(sieve.last_progress.0.abs_diff(now.0))
    }
}

impl Sieve<'_> {
    /// Starts a scan for `arrival`, unless one exists for any arrival. Returns whether the scan for `arrival` has
    /// finished.
    pub fn is_sifted_for(&mut self, arrival: &Arrival, now: WallMs) -> bool {
        if let Some(sieve) = &self.0.notes.sieve {
            return sieve.seen == arrival.history && sieve.is_finished();
        }
        self.0.notes.sieve = Some(Box::new(IncrementalDelete {
            seen: arrival.history.clone(),
            next: Next::First,
            changed: Vec::new(),
            in_place_max: chunk_of(self.0).max(self.0.len() / IN_PLACE_RATIO) + arrival.cells.len(),
            result: ScanResult::Removals(Vec::new()),
            last_progress: now,
        }));
        false
    }

    /// Cancels the incremental delete, so that its initiator must start again. Returns its state for the caller to
    /// free.
    #[must_use]
    pub fn cancel(&mut self) -> Option<impl Send + use<>> {
        self.0.notes.sieve.take()
    }

    /// Scans one chunk. Returns false if there was nothing to scan.
    pub fn sift(&mut self, now: WallMs, actors: &ActorTable) -> bool {
        let Some(mut sieve) = self.0.notes.sieve.take_if(|sieve| !sieve.is_finished()) else {
            return false;
        };
        sieve.sift(self.0, actors);
        sieve.last_progress = now;
        self.0.notes.sieve = Some(sieve);
        true
    }

    /// Like `Merger::merge`, for an arrival whose [scan has finished](Self::is_sifted_for). If many elements are
    /// removed, the survivors form a new generation, and `free` gets the old one. Returns whether anything changed.
    pub fn merge_sifted(
        &mut self,
        floor: &Floor,
        delete: (Arrival, u64),
        actors: &ActorTable,
        free: impl FnOnce(Collection),
    ) -> bool {
        let (mut arrival, generation) = delete;
        let Some(mut sieve) = self.0.notes.sieve.take() else {
            return self.0.merger().merge(floor, arrival, Floor::NONE, actors);
        };
        sieve.catch_up(self.0, actors);
        let (removals, is_new_generation) = match sieve.result {
            ScanResult::Removals(removals) => (removals, false),
            ScanResult::Survivors(mut survivors) => {
                // Keep the cells that the arrival lists. The merge below decides on them. Keep the
                // singleton cells (`single`) too: they are not elements, so the scan has skipped them.
                let named = arrival.cells.iter();
                let named = named.map(|cell| self.0.cell(cell.kind, &cell.element));
                survivors.keep(named.chain(self.0.single.clone()).collect(), actors);
                free(self.0.start_generation(*survivors, generation));
                (Vec::new(), true)
            }
        };
        let sender = Side::new(&arrival.history, Floor::NONE);
        let has_removed = self
            .0
            .merger()
            .drop_covered_of(removals, sender, &arrival.cells, actors);
        // The unlisted cells are done. Merge the rest as a delta, which needs no scan.
        arrival.whole = false;
        self.0.merger().merge(floor, arrival, Floor::NONE, actors)
            || has_removed
            || is_new_generation
    }
}
