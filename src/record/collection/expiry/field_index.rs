//! The fields of a hash that have a TTL, ordered by deadline.
//!
//! A deadline is part of a field's version ([`super::field_ttl`]). Each node derives this index from the versions, so
//! it is never logged or replicated. A hash without field TTLs has none, and a hash with one is never packed.
//!
//! On disk the entries share the index by score (`scores`). Their score is the deadline in milliseconds, which is less
//! than any [`score_prefix`](crate::record::collection::score_prefix). The header has a [`Summary`].

use std::ops::Range;

use crate::datatypes::ordered::{Key, Keys, Ordered};
use crate::record::collection::loading::reach::{LEAST_CELLS, Lack, MOST_CELLS};
use crate::record::collection::views::{FieldTtls, FieldTtlsMut, Unflushed};
use crate::record::collection::{Brief, Indexed, Mark, Span, marked};
use crate::record::{CodecError, Kind};
use crate::types::WallMs;
use crate::version::wire::{Reader, put_varint};

/// The latest deadline of a field, as in Redis.
pub const FIELD_DEADLINE_MAX: WallMs = WallMs((1 << 46) - 1);

/// The kind of element that an entry of the score index refers to: a hash field if the score is a deadline, and
/// otherwise a sorted set member.
pub fn indexed_kind(score: u64) -> Kind {
    if score <= FIELD_DEADLINE_MAX.0 {
        Kind::Hash
    } else {
        Kind::SortedSet
    }
}

/// The mark after all fields that have expired at `now`.
fn after(now: WallMs) -> Mark {
    Mark::of_score(now.min(FIELD_DEADLINE_MAX).0 + 1)
}

impl Span {
    /// The fields that have expired at `now`.
    pub fn expired(now: WallMs) -> Self {
        Self::between(Mark::FIRST, after(now))
    }

    /// Whether the span selects hash fields by deadline, rather than sorted set members by score.
    pub(in crate::record::collection) fn is_of_deadlines(&self) -> bool {
        self.to <= after(FIELD_DEADLINE_MAX)
    }
}

/// How many fields have a TTL, and bounds on their deadlines. The bounds are exact if all those fields are in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    count: u64,
    pub first: WallMs,
    pub last: WallMs,
}

impl Summary {
    /// Whether every element has expired, in a collection that has `elements` of them.
    pub(in crate::record::collection) fn covers(self, elements: u64, now: WallMs) -> bool {
        self.count == elements && self.last <= now
    }

    fn join(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }

    pub(in crate::record::collection) fn encode(self, out: &mut Vec<u8>) {
        for number in [self.count, self.first.0, self.last.0] {
            put_varint(out, number);
        }
    }

    pub(in crate::record::collection) fn decode(
        reader: &mut Reader<'_>,
    ) -> Result<Self, CodecError> {
        let count = reader.varint()?;
        let (first, last) = (WallMs(reader.varint()?), WallMs(reader.varint()?));
        if count == 0 || first > last || last > FIELD_DEADLINE_MAX {
            return Err(CodecError::NotCanonical);
        }
        Ok(Self { count, first, last })
    }
}

/// The fields with a TTL that are only on disk. All lie between the marks, and reads narrow that range from its ends.
#[derive(Clone, Debug)]
struct Unread {
    count: u64,
    from: Mark,
    to: Mark,
}

impl Unread {
    fn summary(&self) -> Summary {
        Summary {
            count: self.count,
            first: WallMs(self.from.score),
            last: WallMs(self.to.score - u64::from(self.to.member.is_empty())),
        }
    }
}

/// The deadline index of one hash.
#[derive(Clone, Debug, Default)]
pub(in crate::record::collection) struct FieldIndex {
    /// The prefix of an entry is its deadline.
    loaded: Ordered<Keys>,
    unread: Option<Unread>,
    /// Entries that were added or removed since the last flush, in that order.
    moves: Vec<Indexed>,
    /// When active expiry will next check the hash.
    check: Option<WallMs>,
}

impl FieldIndex {
    /// The index of a hash that has no field in memory yet.
    pub(in crate::record::collection) fn unloaded(summary: Summary) -> Box<Self> {
        let unread = Unread {
            count: summary.count,
            from: Mark::of_score(summary.first.0),
            to: after(summary.last),
        };
        Box::new(Self {
            unread: Some(unread),
            ..Self::default()
        })
    }

    /// The logical size.
    pub(in crate::record::collection) fn bytes(&self) -> usize {
        self.loaded.bytes()
    }

    /// Adds a field that was read from disk.
    pub(in crate::record::collection) fn learn(&mut self, field: Brief, at: WallMs) {
        self.loaded.insert((at.0, field));
        if let Some(unread) = &mut self.unread {
            unread.count -= 1;
        }
        self.unread.take_if(|unread| unread.count == 0);
    }

    /// Records that every field between two marks was read. Returns false if the index on disk lacks fields that the
    /// header counts.
    pub(in crate::record::collection) fn learned(&mut self, from: &Mark, to: &Mark) -> bool {
        let Some(unread) = &mut self.unread else {
            return true;
        };
        if *from <= unread.from && unread.from < *to {
            unread.from = to.clone();
        } else if *from < unread.to && unread.to <= *to {
            unread.to = from.clone();
        }
        self.unread.take_if(|it| it.from >= it.to).is_none()
    }

    /// Adopts the index of the fully loaded collection.
    pub(in crate::record::collection) fn complete(&mut self, whole: Option<Box<Self>>) {
        self.loaded = whole.map_or_default(|whole| whole.loaded);
        self.unread = None;
    }

    /// Marks the index on disk as up to date.
    pub(in crate::record::collection) fn forget_moves(&mut self) {
        self.moves.clear();
    }

    fn ranks(&self, from: &Mark, to: &Mark) -> Range<usize> {
        let before = |mark: &Mark| {
            let is_before = |at: u64, field: &[u8]| (at, marked(field)) < mark.parts();
            self.loaded.rank_where(is_before)
        };
        before(from)..before(to.max(from))
    }
}

impl<'c> FieldTtlsMut<'c> {
    /// Updates the index after a field's deadline has changed. `None` means that the field has no TTL or does not
    /// exist.
    #[cold]
    pub(in crate::record::collection) fn move_deadline(
        &mut self,
        field: &Brief,
        from: Option<WallMs>,
        to: Option<WallMs>,
    ) {
        let is_kept = self.0.is_kept();
        let index = self.0.field_index.get_or_insert_default();
        let entry = |at: WallMs, is_here| Indexed {
            score: at.0,
            member: field.clone(),
            is_here,
        };
        if let Some(at) = from {
            index.loaded.remove(at.0, field);
            index.moves.extend(is_kept.then(|| entry(at, false)));
        }
        if let Some(at) = to {
            index.loaded.insert((at.0, field.clone()));
            index.moves.extend(is_kept.then(|| entry(at, true)));
        }
    }

    /// The time at which active expiry will next check the hash, for the caller to update. `None` if the hash has no
    /// deadline index.
    pub fn next_check(self) -> Option<&'c mut Option<WallMs>> {
        Some(&mut self.0.field_index.as_mut()?.check)
    }
}

impl Unflushed<'_> {
    /// Takes the entries to add to or remove from the index on disk. Call it before [`Self::take_cells`].
    pub fn take_deadline_entries(&mut self) -> Vec<Indexed> {
        let is_kept = self.0.is_kept();
        let Some(index) = &mut self.0.field_index else {
            return Vec::new();
        };
        if !is_kept {
            let all = index.loaded.iter().map(|entry| Indexed {
                score: entry.prefix,
                member: entry.shared_name(),
                is_here: true,
            });
            return all.collect();
        }
        let mut moves = std::mem::take(&mut index.moves);
        moves.sort_by(|a, b| (a.score, &a.member).cmp(&(b.score, &b.member)));
        // Additions and removals of one entry alternate, so an even number of them changes nothing.
        let by_entry = moves.chunk_by(|a, b| (a.score, &a.member) == (b.score, &b.member));
        let changed = by_entry.filter(|moves| moves.len() % 2 == 1);
        changed.filter_map(|moves| moves.last().cloned()).collect()
    }
}

impl<'c> FieldTtls<'c> {
    /// A summary of the field TTLs. `None` if no field has one.
    #[inline]
    pub fn summary(self) -> Option<Summary> {
        let index = self.0.field_index.as_deref()?;
        let ends = index.loaded.first().zip(index.loaded.last());
        let loaded = ends.map(|(first, last)| Summary {
            count: index.loaded.len() as u64,
            first: WallMs(first.prefix),
            last: WallMs(last.prefix),
        });
        let unread = index.unread.as_ref().map(Unread::summary);
        loaded.into_iter().chain(unread).reduce(Summary::join)
    }

    /// Whether this is a hash whose fields have all expired. Such a key does not exist for clients.
    #[inline]
    pub fn have_all_expired(self, now: WallMs) -> bool {
        let summary = self.summary();
        summary.is_some_and(|summary| summary.covers(self.0.len() as u64, now))
    }

    /// The fields in memory that have expired, earliest first.
    #[inline]
    pub fn expired_fields(self, now: WallMs) -> impl Iterator<Item = Brief> + use<'c> {
        let count = self.expired_count(now);
        let all = self.0.field_index.iter();
        all.flat_map(move |index| index.loaded.range(0..count).map(Key::shared_name))
    }

    /// The number of expired fields in memory.
    #[inline]
    pub fn expired_count(self, now: WallMs) -> usize {
        let index = self.0.field_index.as_deref();
        index.map_or(0, |index| index.loaded.rank_where(|at, _| at <= now.0))
    }

    /// The fields in memory between two marks, with their deadlines.
    pub(in crate::record::collection) fn fields_between(
        self,
        from: &Mark,
        to: &Mark,
    ) -> impl DoubleEndedIterator<Item = (u64, &'c [u8])> + use<'c> {
        let index = self.0.field_index.as_deref();
        let entries = index.map(|index| index.loaded.range(index.ranks(from, to)));
        let entries = entries.into_iter().flatten();
        entries.map(|entry| (entry.prefix, entry.name))
    }

    /// What must be read before the fields of a span are in memory.
    pub(in crate::record::collection) fn lacking(self, span: &Span) -> Option<Lack> {
        let index = self.0.field_index.as_deref()?;
        let unread = index.unread.as_ref()?;
        let (from, to) = ((&span.from).max(&unread.from), (&span.to).min(&unread.to));
        let (known, next) = if span.is_back {
            (index.ranks(to, &span.to), (from, &unread.to))
        } else {
            (index.ranks(&span.from, from), (&unread.from, to))
        };
        let more = span.most.saturating_sub(known.len());
        (from < to && more > 0).then(|| {
            let next = Span::between(next.0.clone(), next.1.clone());
            Lack::Scores(next.limited(span.is_back, more.clamp(LEAST_CELLS, MOST_CELLS)))
        })
    }

    /// What must be loaded to know whether the key exists. That takes one unexpired field, unless the summary or the
    /// loaded fields already prove that there is one.
    #[inline]
    pub fn lacking_live_field(self, now: WallMs) -> Option<Lack> {
        let unread = self.0.field_index.as_deref()?.unread.as_ref()?.summary();
        if unread.first > now || self.summary()?.count < self.0.len() as u64 {
            return None;
        }
        let live = Span::between(after(now), after(FIELD_DEADLINE_MAX));
        if self.fields_between(&live.from, &live.to).next().is_some() {
            return None;
        }
        self.lacking(&live.limited(true, 1))
    }
}
