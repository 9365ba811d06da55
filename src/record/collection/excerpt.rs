//! Excerpts: subsets of a large collection that are sent to another node. An excerpt has the collection's size, its
//! landmarks and the requested elements, without their versions. The receiver treats it as a partly loaded collection,
//! and runs a command or script on it. It requests missing elements (*lacks*), and sends back those that it changed.
//!
//! ```text
//! excerpt: | 255 | version 1 | kind | elements | landmarks | item ... |
//! changes: | 255 | version 1 | kind | item ... |
//! lacks:   | item ... |
//! item:    | 0 | name |                           no such element; in lacks: a request for this cell
//!          | 1 | name | value |                   an element
//!          | 2 | place 8 | place 8 |              the items include all elements in this range
//!          | 3 | mark | mark |                    the items include all members in this score range
//!          | 4 | kind | back | cells | place 8 |  in lacks: a request for a range
//!          | 5 | back | members | mark | mark |   in lacks: a request for a score range
//!          | 6 | name | deadline | value |        a hash field with a TTL
//!          | 7 | count | first | last |           all fields with a TTL; it is the first item
//!          | 8 | count | assignments |            all pending entries; the first item of a split excerpt
//!          | 9 | count |                          all groups and consumers; the second item of a sparse excerpt
//! assignments: | may be stale | last turn | assignees | name | count | ... |
//! ```
//!
//! Names and values are length-prefixed, and a requested name is also preceded by its kind. No DUMP payload starts
//! with 255. `excerpt_v1.hex` and `excerpt_sparse_v1.hex` in `tests/fixtures` freeze the format.

use super::expiry::field_index::{FieldIndex, Summary};
use super::loading::pending::{Counted, StreamExcerpt};
use super::loading::ranks::Landmarks;
use super::loading::reach::{Lack, Lacking};
use super::stored::{Head, encode_versions};
use super::{Changed, Collection, ElementKey, ElementRef, ElementValue, Mark, Span, is_single};
use crate::datatypes::position;
use crate::record::collection::views::{Excerpts, Loading};
use crate::record::stream::{Stream, UnloadedAssignments};
use crate::record::{CodecError, Counts, Kind, Version};
use crate::types::{Hlc, WallMs};
use crate::version::wire::codec::put_bytes;
use crate::version::wire::{Reader, put_varint};
use crate::version::{ActorTable, Dot, Floor, History};

const BEGINNING: [u8; 2] = [255, 1];

const NAME: u8 = 0;
const ELEMENT: u8 = 1;
const PLACES: u8 = 2;
const MARKS: u8 = 3;
const RANGE: u8 = 4;
const SPAN: u8 = 5;
const EXPIRING: u8 = 6;
const DEADLINES: u8 = 7;
const PENDING: u8 = 8;
const MEMBERS: u8 = 9;

/// Changed elements with their new values. `None` means a removal.
pub type Changes<'b> = Vec<(&'b [u8], Option<ElementValue>)>;

/// Whether `bytes` hold an excerpt, rather than a DUMP payload.
pub fn is_excerpt(bytes: &[u8]) -> bool {
    bytes.starts_with(&BEGINNING)
}

impl Lack {
    /// The maximum number of cells that this request asks for.
    pub fn cells(&self) -> usize {
        match self {
            Self::Cells(cells) => cells.len(),
            Self::Range(lacking) => lacking.cells,
            Self::Scores(span) => span.most,
            Self::All => usize::MAX,
        }
    }

    /// Appends the request. [`Lack::All`] appends nothing, because it needs the full collection rather than an excerpt.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Cells(cells) => cells.iter().for_each(|(kind, name)| {
                out.extend([NAME, *kind as u8]);
                put_bytes(out, name);
            }),
            Self::Range(lacking) => {
                out.extend([RANGE, lacking.kind as u8, lacking.is_back.into()]);
                put_varint(out, lacking.cells as u64);
                out.extend(lacking.place.to_le_bytes());
            }
            Self::Scores(span) => {
                out.extend([SPAN, span.is_back.into()]);
                put_varint(out, span.most as u64);
                span.from.encode(out);
                span.to.encode(out);
            }
            Self::All => {}
        }
    }

    /// Decodes a sequence of requests written by [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Vec<Self>, CodecError> {
        let (reader, mut lacks, mut names) = (&mut Reader::new(bytes), Vec::new(), Vec::new());
        while !reader.is_empty() {
            match reader.byte()? {
                NAME => names.push((take_kind(reader)?, reader.prefixed()?.into())),
                RANGE => lacks.push(Self::Range(Lacking {
                    kind: take_kind(reader)?,
                    is_back: reader.byte()? != 0,
                    cells: (reader.varint()? as usize).max(1),
                    place: reader.fixed_u64()?,
                })),
                SPAN => lacks.push(Self::Scores(Span {
                    is_back: reader.byte()? != 0,
                    most: (reader.varint()? as usize).max(1),
                    from: Mark::decode(reader)?,
                    to: Mark::decode(reader)?,
                })),
                _ => return Err(CodecError::Unknown),
            }
        }
        lacks.push(Self::Cells(names));
        Ok(lacks)
    }
}

impl Excerpts<'_> {
    /// The kind of an excerpt that answers `lacks`. Returns `None` if an excerpt would be no smaller than the
    /// collection, or could not represent it.
    pub fn kind_for(self, lacks: &[Lack]) -> Option<Kind> {
        let cells = lacks.iter().map(Lack::cells).fold(0, usize::saturating_add);
        self.0
            .large_kind()
            .filter(|kind| self.0.has_elements_alone() && cells < self.0.count(*kind))
    }

    /// Encodes the excerpt that answers `lacks`. The requested cells must be loaded (`Reach::Lacked`).
    pub fn encode(self, kind: Kind, lacks: &[Lack], form: StreamExcerpt) -> Vec<u8> {
        let mut out = [&BEGINNING[..], &[kind as u8]].concat();
        put_varint(&mut out, self.0.count(kind) as u64);
        Landmarks::of(self.0).encode(&mut out);
        if let Some(summary) = self.0.field_ttls().summary() {
            out.push(DEADLINES);
            summary.encode(&mut out);
        }
        let counted = self.0.split_stream().counted(form);
        if let Some(count) = counted.pending {
            out.push(PENDING);
            put_varint(&mut out, count as u64);
            UnloadedAssignments::of(Stream(self.0)).encode(&mut out);
        }
        if let Some(count) = counted.members {
            out.push(MEMBERS);
            put_varint(&mut out, count as u64);
        }
        self.put_items(kind, lacks, form, &mut out);
        out
    }

    /// Appends the items of an excerpt that supply `lacks`.
    pub fn put_items(self, kind: Kind, lacks: &[Lack], form: StreamExcerpt, out: &mut Vec<u8>) {
        let counted = self.0.split_stream().counted(form);
        // The key may have changed type since a request was made.
        for lack in lacks {
            match lack {
                Lack::Cells(cells) => {
                    for (_, name) in cells.iter().filter(|(of, _)| *of == kind) {
                        put_element(out, name, self.0.element(kind, name));
                    }
                }
                Lack::Range(lacking) if lacking.kind == kind => {
                    self.put_range(lacking, counted, out);
                }
                Lack::Scores(span) if kind == Kind::SortedSet => self.put_span(span, out),
                Lack::Scores(span) if counted.pending.is_some() => self.put_pending(span, out),
                Lack::Scores(span) if kind != Kind::Stream && span.is_of_deadlines() => {
                    self.put_deadlines(span, out);
                }
                Lack::Range(_) | Lack::Scores(_) | Lack::All => {}
            }
        }
    }

    /// Appends the elements of a requested range of places, and then the bounds within which they are complete.
    fn put_range(self, lacking: &Lacking, counted: Counted, out: &mut Vec<u8>) {
        let kind = lacking.kind;
        let ranks = |places| self.0.ranges().ranks(kind, places);
        let last = last_of(ranks(lacking.places(None)), lacking.is_back, lacking.cells);
        let last = last.and_then(|rank| self.0.element_at(kind, rank));
        let places = lacking.places(last.map(ElementRef::prefix));
        let (from, to) = counted.limit(lacking, places);
        for element in self.0.elements(kind, ranks((from, to))) {
            put_element(out, &element.name(), Some(element));
        }
        out.push(PLACES);
        out.extend([from, to].into_iter().flat_map(u64::to_le_bytes));
    }

    /// Appends the members of a requested score range, and then the bounds within which they are complete.
    fn put_span(self, span: &Span, out: &mut Vec<u8>) {
        let before = |mark: &Mark| self.0.ranks(Kind::SortedSet).loaded_before(mark);
        let ranks = |from: &Mark, to: &Mark| before(from)..before(to.max(from));
        let last = last_of(ranks(&span.from, &span.to), span.is_back, span.most);
        let (from, to) = match last.and_then(|rank| self.0.scored(rank..rank + 1).next()) {
            Some(last) if span.is_back => {
                (Mark::before(last.prefix(), last.member()), span.to.clone())
            }
            Some(last) => (
                span.from.clone(),
                Mark::behind(last.prefix(), last.member()),
            ),
            None => (span.from.clone(), span.to.clone()),
        };
        for one in self.0.scored(ranks(&from, &to)) {
            put_element(
                out,
                one.member(),
                self.0.element(Kind::SortedSet, one.member()),
            );
        }
        out.push(MARKS);
        from.encode(out);
        to.encode(out);
    }

    /// Like [`Self::put_span`], for the pending entries of a stream.
    fn put_pending(self, span: &Span, out: &mut Vec<u8>) {
        for (from, to) in self.0.split_stream().pending_ranges(span) {
            for element in self.0.elements(
                Kind::Stream,
                self.0.split_stream().pending_between(&from, &to),
            ) {
                put_element(out, &element.name(), Some(element));
            }
            out.push(MARKS);
            from.encode(out);
            to.encode(out);
        }
    }

    /// Like [`Self::put_span`], for hash fields in deadline order.
    fn put_deadlines(self, span: &Span, out: &mut Vec<u8>) {
        let (mut from, mut to) = (span.from.clone(), span.to.clone());
        let mut all = self.0.field_ttls().fields_between(&from, &to);
        if span.is_back {
            from = all
                .nth_back(span.most - 1)
                .map_or(from, |(at, field)| Mark::before(at, field));
        } else {
            to = all
                .nth(span.most - 1)
                .map_or(to, |(at, field)| Mark::behind(at, field));
        }
        for (_, field) in self.0.field_ttls().fields_between(&from, &to) {
            put_element(out, field, self.0.element(Kind::Hash, field));
        }
        out.push(MARKS);
        from.encode(out);
        to.encode(out);
    }
}

impl Loading<'_> {
    /// Adds the items of an excerpt, each as if it had been written with `dot`.
    pub fn learn_items(
        &mut self,
        kind: Kind,
        items: &[u8],
        dot: Dot,
        actors: &ActorTable,
    ) -> Result<(), CodecError> {
        let reader = &mut Reader::new(items);
        while !reader.is_empty() {
            match reader.byte()? {
                NAME => self.learn((kind, reader.prefixed()?), None, actors)?,
                DEADLINES => {
                    self.0.field_index = Some(FieldIndex::unloaded(Summary::decode(reader)?));
                }
                PENDING if kind == Kind::Stream => {
                    let count = (reader.varint()? as usize).min(self.0.unloaded_count(kind));
                    let rest = self.0.rest.as_mut().ok_or(CodecError::Unknown)?;
                    rest.pending = Some(count);
                    rest.assignments = UnloadedAssignments::decode(reader)?;
                }
                MEMBERS if kind == Kind::Stream => {
                    let count = (reader.varint()? as usize).min(self.0.unloaded_count(kind));
                    self.0.rest.as_mut().ok_or(CodecError::Unknown)?.members = Some(count);
                }
                item @ (ELEMENT | EXPIRING) => {
                    let name = reader.prefixed()?;
                    let expiry = (item == EXPIRING).then(|| reader.varint().map(WallMs));
                    let cell = encode_versions(&[Version {
                        dot,
                        stamp: dot.hlc,
                        expiry: expiry.transpose()?,
                        value: Some(reader.prefixed()?.to_vec().into()),
                        counts: Counts::default(),
                    }]);
                    self.learn((kind, name), Some(&cell), actors)?;
                }
                PLACES => {
                    let places = (reader.fixed_u64()?, reader.fixed_u64()?);
                    self.learn_range((kind, places), &[], actors)?;
                }
                MARKS => self.learned_scores(Mark::decode(reader)?, Mark::decode(reader)?),
                _ => return Err(CodecError::Unknown),
            }
        }
        Ok(())
    }

    /// Adds all elements that an excerpt lacks, from the collection that it was taken from. Its own changes stay.
    /// Returns false if the numbers of elements disagree.
    pub fn complete_excerpt(&mut self, whole: Collection, actors: &ActorTable) -> bool {
        self.0.clock.join(&whole.clock);
        self.complete(whole, actors)
    }
}

/// Builds a partly loaded collection from an excerpt, giving every element the same `dot`. `serial` is a random
/// number that identifies this copy and seeds its random sampling.
pub fn decode_excerpt(
    bytes: &[u8],
    origin: (Dot, &ActorTable),
    serial: u64,
    element_key: ElementKey,
) -> Result<Collection, CodecError> {
    let (dot, actors) = origin;
    let (kind, reader) = &mut begin(bytes)?;
    let (kind, count) = (*kind, reader.varint()?);
    let mut head = Head {
        generation: serial,
        clock: History::default(),
        counts: [(kind, count)].into(),
        single: Vec::new(),
        is_indexed: kind == Kind::SortedSet,
        digest: None,
        packed: None,
        field_deadlines: None,
        landmarks: Landmarks::decode(reader, count)?,
    };
    head.clock.insert_dot(dot);
    // This dot represents the missing elements, so that no context covers the entire collection.
    head.digest
        .get_or_insert_default()
        .toggle(Dot::new(dot.actor, Hlc(u64::MAX)));
    let made = head.into_partial(Floor::NONE, serial, element_key);
    let mut made = made.ok_or(CodecError::Unknown)?;
    made.loading()
        .learn_items(kind, reader.rest(), dot, actors)?;
    Ok(made)
}

/// Takes and encodes the changes to a collection that was built from an excerpt.
pub fn take_changes(collection: &mut Collection) -> Option<Vec<u8>> {
    let mut out = [&BEGINNING[..], &[collection.kinds().next()? as u8]].concat();
    for changed in collection.unflushed().take_cells().flatten() {
        match &changed {
            Changed::Here(_, element) => {
                put_element(&mut out, element.name(), Some(element.into()));
            }
            Changed::Gone(_, _, name) => put_element(&mut out, name, None),
        }
    }
    Some(out)
}

/// Decodes and validates the output of [`take_changes`]. The input is untrusted.
pub fn decode_changes(bytes: &[u8]) -> Result<(Kind, Changes<'_>), CodecError> {
    let ((kind, mut reader), mut changes) = (begin(bytes)?, Vec::new());
    while !reader.is_empty() {
        let (item, name) = (reader.byte()?, reader.prefixed()?);
        let value = match item {
            NAME => None,
            ELEMENT => Some(reader.prefixed()?),
            _ => return Err(CodecError::Unknown),
        };
        let is_sound = value.is_none_or(|value| match kind {
            Kind::List => position::is_one(name),
            Kind::Set => value.is_empty(),
            Kind::SortedSet => value
                .try_into()
                .is_ok_and(|bits| !f64::from_le_bytes(bits).is_nan()),
            _ => true,
        });
        if !is_sound {
            return Err(CodecError::NotCanonical);
        }
        changes.push((
            name,
            value.map(|value| ElementValue::from_bytes(kind, value)),
        ));
    }
    Ok((kind, changes))
}

/// The `count`th rank from the front or the back. `None` if there are fewer.
fn last_of(mut ranks: std::ops::Range<usize>, is_back: bool, count: usize) -> Option<usize> {
    if is_back {
        ranks.nth_back(count - 1)
    } else {
        ranks.nth(count - 1)
    }
}

/// Checks the format bytes. Returns the collection's kind and a reader of the remaining bytes.
fn begin(bytes: &[u8]) -> Result<(Kind, Reader<'_>), CodecError> {
    let mut reader = Reader::new(bytes.strip_prefix(&BEGINNING).ok_or(CodecError::Unknown)?);
    Ok((take_kind(&mut reader)?, reader))
}

fn put_element(out: &mut Vec<u8>, name: &[u8], element: Option<ElementRef<'_>>) {
    let deadline = element.and_then(ElementRef::deadline);
    out.push(element.map_or(NAME, |_| deadline.map_or(ELEMENT, |_| EXPIRING)));
    put_bytes(out, name);
    if let Some(at) = deadline {
        put_varint(out, at.0);
    }
    if let Some(element) = element {
        element.with_value(|value| put_bytes(out, value));
    }
}

fn take_kind(reader: &mut Reader<'_>) -> Result<Kind, CodecError> {
    let kind = Kind::from_code(reader.byte()?).filter(|kind| !is_single(*kind));
    kind.ok_or(CodecError::Unknown)
}
