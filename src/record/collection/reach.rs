//! What a command needs of a collection that is here in part, and what is to be read for that. Most need a stretch:
//! between two places all cells are known. The ends of a list are read so, and the steps of a scan.

use std::ops::Range;

use smallvec::SmallVec;

use super::{Collection, Places, Span};
use crate::record::Kind;
use crate::record::codec::CodecError;
use crate::types::WallMs;
use crate::version::ActorTable;

/// A stretch begins and ends with places that differ in more than these bits, the last of their 64: whoever goes
/// on behind one may leave them out.
pub const STEP_BITS: u32 = 12;

/// Cells that are read at least: who takes one off a list takes others after it.
pub const LEAST_CELLS: usize = 128;

/// Cells that are read at a time at most: they are taken in under the partition's lock, in some milliseconds.
pub const MOST_CELLS: usize = 16_384;

/// What a command needs of a collection beside its type, its size and its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Nothing.
    Head,
    /// The number of fields of a hash, without those that have expired.
    Len,
    /// The cells of these names.
    Named(Kind, Vec<Box<[u8]>>),
    /// So many elements at the front and at the back: of a list, or of a sorted set by score.
    Ends(Kind, usize, usize),
    /// So many elements in the order of their places, from the first.
    First(Kind, usize),
    /// The elements of these ranks in a list, or in a sorted set by score.
    Ranks(Kind, Range<usize>),
    /// The rank of the member between two marks, counted forth or back.
    RankOf(Span),
    /// How many members a span has.
    Count(Span),
    /// Some cells from a place on; so many would be welcome.
    From(Kind, u64, usize),
    /// Members by their scores.
    Scores(Vec<Span>),
    /// So many elements by chance.
    Draws(Kind, usize),
    /// What an excerpt of it has lacked ([`super::excerpt`]).
    Lacked(Vec<Lack>),
    /// All of it.
    All,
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
            Reach::Head | Reach::Len => None,
            Reach::Named(kind, names) => {
                let names = names.into_iter().filter(|name| !self.knows(kind, name));
                let cells: Vec<_> = names.map(|name| (kind, name)).take(MOST_CELLS).collect();
                (!cells.is_empty()).then_some(Lack::Cells(cells))
            }
            Reach::Ends(kind, front, back) => {
                let front = self.lacking_end(kind, false, front);
                front.or_else(|| self.lacking_end(kind, true, back))
            }
            Reach::First(kind, cells) => self.lacking_from(kind, (0, false), cells),
            Reach::Ranks(kind, ranks) => self.lacking_ranks(kind, ranks),
            Reach::RankOf(member) => self.lacking_rank_of(member),
            Reach::Count(span) => self.lacking_count(span),
            // Some are enough for a step.
            Reach::From(kind, place, _) if self.is_known_at(kind, place) => None,
            Reach::From(kind, place, cells) => {
                self.lacking_from(kind, (place, false), cells.max(1))
            }
            Reach::Scores(spans) => spans.into_iter().find_map(|span| self.lacking_scores(span)),
            Reach::Draws(kind, draws) => self.lacking_draws(kind, draws),
            Reach::Lacked(lacks) => lacks.into_iter().find_map(|lack| self.lacking_too(lack)),
            Reach::All => self.is_partial().then_some(Lack::All),
        }
    }

    /// The same at a time. A command that counts or draws hash fields also needs those that have expired.
    pub(crate) fn lacking_at(&self, reach: Reach, now: WallMs) -> Option<Lack> {
        let expired = || {
            let lack = self.lacking_deadlines(&Span::expired(now));
            lack.filter(|_| !self.has_only_expired_fields(now))
        };
        match reach {
            Reach::Len => expired(),
            Reach::Draws(Kind::Hash, draws) => expired().or_else(|| {
                self.lacking_draws(Kind::Hash, draws.saturating_add(self.expired_count(now)))
            }),
            reach => self.lacking(reach),
        }
    }

    /// What is not here either of what an excerpt lacks.
    fn lacking_too(&self, lack: Lack) -> Option<Lack> {
        match lack {
            Lack::Cells(mut cells) => {
                cells.retain(|(kind, name)| !self.knows(*kind, name));
                (!cells.is_empty()).then_some(Lack::Cells(cells))
            }
            Lack::Stretch(of) => self.lacking_from(of.kind, (of.place, of.is_back), of.cells),
            Lack::Scores(span) => self.lacking_scores(span),
            Lack::All => self.lacking(Reach::All),
        }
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
                let known = if is_back { (from, place) } else { (place, to) };
                let known = self.ranks_between(kind, known).len();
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
        // All of it is put together without the lock.
        let is_all = cells >= self.count(kind);
        Some(if is_all {
            Lack::All
        } else {
            Lack::Stretch(lacking)
        })
    }

    /// Does the disk give all cells of a kind in giving so many by their names? They stand by a hash, dozens to a block.
    pub fn touches_all(&self, kind: Kind, names: usize) -> bool {
        names > self.count(kind) / 4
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

    /// The stretch around a place in which all cells are known.
    #[inline]
    pub(crate) fn known_around(&self, kind: Kind, place: u64) -> Option<Places> {
        let rest = self.rest.as_ref().filter(|rest| rest.count(kind) > 0);
        rest.map_or(Some((0, u64::MAX)), |rest| rest.known.around(kind, place))
    }

    /// The last place up to which all cells from this one on are known.
    pub fn known_until(&self, kind: Kind, place: u64) -> u64 {
        self.known_around(kind, place).map_or(place, |(_, to)| to)
    }
}
