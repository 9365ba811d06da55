//! What a command needs of a collection that is here in part, and what is to be read for that. Most need a stretch:
//! between two places all cells are known. The ends of a list are read so, and the steps of a scan.

use std::ops::Range;

use smallvec::SmallVec;

use super::{Collection, Mark, Places, Span};
use crate::record::Kind;
use crate::record::codec::CodecError;
use crate::version::ActorTable;

/// A stretch begins and ends with places that differ in more than these bits, the last of their 64: whoever goes
/// on behind one may leave them out.
pub const STEP_BITS: u32 = 12;

/// Cells that are read at least: who takes one off a list takes others after it.
pub const LEAST_CELLS: usize = 128;

/// Cells that are read at a time at most: they are taken in under the partition's lock, in some milliseconds.
pub(super) const MOST_CELLS: usize = 16_384;

/// What a command needs of a collection beside its type, its size and its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Nothing.
    Head,
    /// The cells of these names.
    Named(Kind, Vec<Box<[u8]>>),
    /// So many elements at the front and at the back: of a list, or of a sorted set by score.
    Ends(Kind, usize, usize),
    /// Some cells from a place on; so many would be welcome.
    From(Kind, u64, usize),
    /// Members by their scores.
    Scores(Vec<Span>),
    /// So many elements by chance.
    Draws(Kind, usize),
    /// All of it.
    All,
}

impl Reach {
    /// The elements of these ranks among `len`, and all between them and the nearer end.
    pub fn ranks(kind: Kind, ranks: Range<usize>, len: usize) -> Self {
        let from_back = len.saturating_sub(ranks.start);
        if ranks.end <= from_back {
            Self::Ends(kind, ranks.end, 0)
        } else {
            Self::Ends(kind, 0, from_back)
        }
    }

    /// How many elements there are within it at most; `None`: nobody knows.
    pub fn most(&self) -> Option<usize> {
        match self {
            Self::Head | Self::From(..) => Some(0),
            Self::Named(_, names) => Some(names.len()),
            Self::Ends(_, front, back) => front.checked_add(*back),
            Self::Scores(spans) => {
                let mut each = spans.iter().map(|span| span.most.checked_add(1));
                each.try_fold(0_usize, |sum, most| sum.checked_add(most?))
            }
            Self::Draws(_, draws) => Some(*draws),
            Self::All => None,
        }
    }

    /// What is enough for the same command though so many elements come or go before it runs.
    #[must_use]
    pub fn widened(mut self, by: usize) -> Self {
        let widen = |count: &mut usize| *count = count.saturating_add(by);
        match &mut self {
            Self::Head | Self::Named(..) | Self::From(..) | Self::All => {}
            Self::Ends(_, front, back) => [front, back].into_iter().for_each(widen),
            Self::Scores(spans) => spans.iter_mut().for_each(|span| widen(&mut span.most)),
            Self::Draws(_, draws) => widen(draws),
        }
        self
    }
}

/// What is to be read of a collection next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lack {
    /// The cells of these names.
    Cells(Vec<(Kind, Box<[u8]>)>),
    /// Cells that stand together.
    Stretch(Lacking),
    /// Members that stand together in the index by score.
    Scores(Span),
    /// All that is left.
    All,
}

/// A stretch that is to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// Of these cells.
    pub kind: Kind,
    /// The first place of it, or the last.
    pub place: u64,
    /// It goes from there towards the first place of all.
    pub is_back: bool,
    /// So many cells; those of its last step come whole.
    pub cells: usize,
}

impl Lacking {
    /// The places that are known once cells up to `last` have been read; `None`: up to the end.
    pub fn places(&self, last: Option<u64>) -> Places {
        let step = (1 << STEP_BITS) - 1;
        match (self.is_back, last) {
            (false, last) => (self.place, last.map_or(u64::MAX, |last| last | step)),
            (true, last) => (last.map_or(0, |last| last & !step), self.place),
        }
    }
}

/// Stretches of which every cell is known, in order; no two touch.
#[derive(Clone, Debug, Default)]
pub(super) struct Known(SmallVec<[(Kind, Places); 2]>);

impl Known {
    /// The stretch that a place stands in.
    pub(super) fn around(&self, kind: Kind, place: u64) -> Option<Places> {
        let mut all = self.0.iter();
        let found = all.find(|(of, (from, to))| *of == kind && (*from..=*to).contains(&place));
        found.map(|(_, places)| *places)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Kind, Places)> {
        self.0.iter().copied()
    }

    fn add(&mut self, kind: Kind, (mut from, mut to): Places) {
        self.0.retain(|(of, (first, last))| {
            let touches =
                *of == kind && *first <= to.saturating_add(1) && from <= last.saturating_add(1);
            if touches {
                (from, to) = (from.min(*first), to.max(*last));
            }
            !touches
        });
        self.0.push((kind, (from, to)));
    }
}

impl Collection {
    /// What must be read next before a command may run that needs this much; `None`: it may.
    pub fn lacking(&self, reach: Reach) -> Option<Lack> {
        match reach {
            Reach::Head => None,
            Reach::Named(kind, names) => {
                let names = names.into_iter().filter(|name| !self.knows(kind, name));
                let cells: Vec<_> = names.map(|name| (kind, name)).take(MOST_CELLS).collect();
                (!cells.is_empty()).then_some(Lack::Cells(cells))
            }
            Reach::Ends(kind, front, back) => {
                let front = self.lacking_end(kind, false, front);
                front.or_else(|| self.lacking_end(kind, true, back))
            }
            // Some are enough for a step.
            Reach::From(kind, place, _) if self.is_known_at(kind, place) => None,
            Reach::From(kind, place, cells) => {
                self.lacking_from(kind, (place, false), cells.max(1))
            }
            Reach::Scores(spans) => spans.into_iter().find_map(|span| self.lacking_scores(span)),
            Reach::Draws(kind, draws) => self.lacking_draws(kind, draws),
            Reach::All => self.is_partial().then_some(Lack::All),
        }
    }

    fn lacking_end(&self, kind: Kind, is_back: bool, cells: usize) -> Option<Lack> {
        if kind == Kind::List {
            let end = if is_back { u64::MAX } else { 0 };
            return self.lacking_from(kind, (end, is_back), cells);
        }
        let span = Span::between(Mark::FIRST, Mark::END).limited(is_back, cells);
        let lack = self.lacking_scores(span)?;
        Some(self.unless_most(kind, cells, lack))
    }

    fn is_known_at(&self, kind: Kind, place: u64) -> bool {
        let mut rest = self.rest.iter();
        rest.all(|rest| rest.known.around(kind, place).is_some())
    }

    /// What must be read for so many cells from a place on to be known, or all up to the end.
    pub(super) fn lacking_from(
        &self,
        kind: Kind,
        (place, is_back): (u64, bool),
        cells: usize,
    ) -> Option<Lack> {
        let rest = self.rest.as_ref().filter(|rest| rest.count(kind) > 0)?;
        let (known, place) = match rest.known.around(kind, place) {
            None => (0, place),
            Some((from, to)) => {
                let before = |end: u64| self.elements_before(kind, |place, _| place < end);
                let through = self.elements_before(kind, |place, _| place <= to);
                let known = through - before(if is_back { from } else { place });
                let next = if is_back {
                    from.checked_sub(1)
                } else {
                    to.checked_add(1)
                };
                // If all are known, and there should be more, `learn_stretch` has doubts.
                (known, next?)
            }
        };
        let more = cells.checked_sub(known).filter(|more| *more > 0)?;
        let lacking = Lacking {
            kind,
            place,
            is_back,
            cells: more.clamp(LEAST_CELLS, MOST_CELLS),
        };
        Some(self.unless_most(kind, cells, Lack::Stretch(lacking)))
    }

    /// Who needs most of a collection reads all of it: that is put together without the lock.
    fn unless_most(&self, kind: Kind, cells: usize, lack: Lack) -> Lack {
        if cells > self.count(kind) / 2 {
            Lack::All
        } else {
            lack
        }
    }

    /// Takes in all that the tree has between two places. What is known already is later.
    pub fn learn_stretch(
        &mut self,
        (kind, places): (Kind, Places),
        cells: &[(Box<[u8]>, Vec<u8>)],
        actors: &ActorTable,
    ) -> Result<(), CodecError> {
        for (name, bytes) in cells {
            self.learn((kind, name), Some(bytes), actors)?;
        }
        if let Some(rest) = &mut self.rest {
            rest.known.add(kind, places);
            if rest.known.around(kind, 0) == Some((0, u64::MAX)) && rest.count(kind) > 0 {
                self.doubt();
            }
        }
        Ok(())
    }

    /// The last place up to which all cells from this one on are known.
    pub fn known_until(&self, kind: Kind, place: u64) -> u64 {
        let rest = self.rest.as_ref().filter(|rest| rest.count(kind) > 0);
        rest.map_or(u64::MAX, |rest| {
            let around = rest.known.around(kind, place);
            around.map_or(place, |(_, to)| to)
        })
    }

    /// Where the elements are that only the tree has, as far as ranks go: behind so many of those that are here, and
    /// how many they are. That is true of both ends, and in between it keeps neighbours together.
    #[inline]
    fn gap(&self, kind: Kind) -> (usize, usize) {
        match self.elsewhere(kind) {
            0 => (0, 0),
            elsewhere if kind == Kind::List => (self.known_at_end(false), elsewhere),
            elsewhere => (self.first_scored(), elsewhere),
        }
    }

    /// The rank among what is here of an element that is known and has this rank among all: of a list, or of a sorted set
    /// by score.
    #[inline]
    pub fn rank_here(&self, kind: Kind, rank: usize) -> usize {
        match self.gap(kind) {
            (first, _) if rank < first => rank,
            (_, elsewhere) => rank.saturating_sub(elsewhere),
        }
    }

    /// The same of a range of ranks.
    pub fn ranks_here(&self, kind: Kind, ranks: Range<usize>) -> Range<usize> {
        if ranks.is_empty() {
            return 0..0;
        }
        self.rank_here(kind, ranks.start)..self.rank_here(kind, ranks.end - 1) + 1
    }

    /// The other way round.
    pub fn ranks_of_all(&self, kind: Kind, here: Range<usize>) -> Range<usize> {
        if here.is_empty() {
            return 0..0;
        }
        let (first, elsewhere) = self.gap(kind);
        let of_all = |rank: usize| if rank < first { rank } else { rank + elsewhere };
        of_all(here.start)..of_all(here.end - 1) + 1
    }
}
