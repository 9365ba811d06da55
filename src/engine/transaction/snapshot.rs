//! Copies a key for the executor of a transaction, which runs the commands on such copies.
//!
//! The executor says how much it needs ([`Parts`]), and gets the cheapest [`Content`] that is enough:
//!
//! | Key | Content |
//! |---|---|
//! | A long string | Its length, and the requested byte ranges |
//! | A collection of which the executor has a replica | Its digest, which confirms that replica |
//! | Another large collection | An *excerpt*: its header, and the elements that earlier runs lacked |
//! | Any other, or one that is requested whole | Its record, with all versions |
//!
//! A [`Lack`] describes some elements of a collection, by their names or as a range. If a run needs more than its
//! excerpt has, the executor asks again with one more lack.
//!
//! A *run* is one execution of the commands. A *cell* is one element. A small
//! collection is *packed* into its record, and a large one is a *tree*. Every copy comes with the key's *fingerprint*,
//! with which the seat later checks that the key is unchanged.

use super::select;
use super::string_excerpt::EXCERPT_BYTES_MIN;
use crate::engine::keyspace::merge::ActorMap;
use crate::engine::keyspace::portable;
use crate::engine::keyspace::portable::Portable;
use crate::engine::keyspace::write::patch::LongString;
use crate::engine::memory::headroom::check_snapshot;
use crate::engine::{Locked, Refusal};
use crate::protocol::transaction::effect::Text;
use crate::protocol::transaction::message::{Content, Parts, Snapshot, Want};
use crate::record::collection::{Lack, Lacking, Reach, StreamExcerpt};
use crate::record::{self, CodecError, Collection, Kind, Peek, Record};
use crate::types::threshold::Threshold;
use crate::types::{Actor, ActorIndex};

/// Elements from each end of a large list that every excerpt has. A queue then needs no second round.
const LIST_END_CELLS: usize = 32;

/// A collection with at most this many elements is always copied whole.
const WHOLE_CELLS: usize = 32;

/// Elements from the front that every excerpt of a stream has: its header, its runs, and a little of what follows.
const STREAM_FRONT_CELLS: usize = 4;

/// A longer collection lists all known actors if they add little. That is cheaper than finding those that it uses.
const QUICK_BYTES: usize = 4_096;
/// The actors add little if the record is this many times their size.
const RECORD_TO_ACTORS: usize = 16;

/// Why a key was not copied.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The missing part has been requested. The caller loads the key and tries again.
    #[error("the key must be loaded first")]
    Cold,
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The copy does not fit in memory. This is the error reply.
    #[error("{0}")]
    NoRoom(String),
}

impl From<CodecError> for CopyError {
    fn from(error: CodecError) -> Self {
        Self::Refused(error.into())
    }
}

/// How much of a key is encoded.
pub(super) enum Extent {
    Whole,
    /// These elements of a collection of this type. The form matters only for a stream.
    Excerpt(Kind, Vec<Lack>, StreamExcerpt),
}

/// Copies a key at its seat. `form` is the most partial form of a stream that all members understand.
pub fn snapshot(
    keys: &mut Locked<'_>,
    want: &Want,
    form: StreamExcerpt,
) -> Result<Snapshot, CopyError> {
    let name = select(keys, &want.key);
    copy_key(keys, name, &want.parts, Purpose::Send(form))
}

/// Like [`snapshot`], for a result that is only [compared](Snapshot::has_same_versions) and never decoded. The key is
/// in the selected database.
pub fn versions_of(
    keys: &mut Locked<'_>,
    name: &[u8],
    parts: &Parts,
) -> Result<Snapshot, CopyError> {
    copy_key(keys, name, parts, Purpose::Compare)
}

#[derive(Clone, Copy)]
enum Purpose {
    Send(StreamExcerpt),
    Compare,
}

fn copy_key(
    keys: &mut Locked<'_>,
    name: &[u8],
    parts: &Parts,
    purpose: Purpose,
) -> Result<Snapshot, CopyError> {
    if keys.loads().request_header(name).is_pending() {
        return Err(CopyError::Cold);
    }
    let fingerprint = keys.fingerprints().of(name);
    let content = if keys.needs_merge(name) {
        // The executor merges the siblings, so that a failing merge function fails one command and not the whole
        // transaction.
        let bytes = encode_whole(keys, name)?;
        Content::Record { bytes }
    } else if !keys.touch(name)? {
        // `touch` marks the key as used, and returns whether it exists.
        Content::Missing
    } else if let Some(bytes) = copy_short_string(keys, name, purpose) {
        Content::Record { bytes }
    } else if let Some(content) = copy_long_string(keys, name, parts) {
        content
    } else if matches!(parts, Parts::Digest | Parts::Outline)
        && let Some(digest) = collection_digest(keys, name)
    {
        // Only a stream has a writer, which says what a write to it may assume.
        let writer = keys.stream_writer(name);
        Content::Digest { digest, writer }
    } else {
        let form = match purpose {
            Purpose::Send(form) => form,
            Purpose::Compare => StreamExcerpt::Split,
        };
        let extent = Extent::for_peer(keys, name, parts, form)?;
        copy_extent(keys, name, &extent)?
    };
    Ok(Snapshot {
        fingerprint,
        content,
    })
}

/// `None`: the key is no short string, or is damaged.
fn copy_short_string(keys: &mut Locked<'_>, name: &[u8], purpose: Purpose) -> Option<Text> {
    let (keyspace, record) = (keys.keyspace, keys.record_bytes(name)?);
    let is_string = matches!(record::peek(record), Ok(Peek::Simple(_) | Peek::General));
    if !is_string || Threshold::WholeStringBytes.is_reached(record.len(), EXCERPT_BYTES_MIN) {
        return None;
    }
    if let Purpose::Compare = purpose {
        // The fingerprint decides the comparison, and only the length of these bytes is used.
        return Some(record.into());
    }
    let mut bytes = Vec::with_capacity(record.len() + 32);
    portable::encode(record, &keyspace.actors.read(), &mut bytes)?;
    // A copy costs less than shrinking the allocation.
    Some(bytes.as_slice().into())
}

/// Copies the requested ranges, if the key is a long string and the executor accepts a part of one.
fn copy_long_string(keys: &mut Locked<'_>, name: &[u8], parts: &Parts) -> Option<Content> {
    let ranges: &[(u64, u64)] = match parts {
        // The executor has a replica, so it asks for no bytes.
        Parts::Outline => &[],
        Parts::Touched { ranges, .. } => ranges,
        Parts::All | Parts::Listed { .. } | Parts::Digest => return None,
    };
    let outline = LongString::at(keys, name).outline();
    let length = outline
        .filter(|it| Threshold::WholeStringBytes.is_reached(it.length, EXCERPT_BYTES_MIN))?
        .length as u64;
    let shown = keys.peek(name).ok()??;
    // The ranges come from an earlier run, and the string may have become shorter since.
    let pieces = ranges.iter().filter_map(|&(start, end)| {
        let bytes = shown.value.get(start as usize..end.min(length) as usize)?;
        Some((start, Text::from(bytes)))
    });
    Some(Content::LongString {
        length,
        expiry: shown.expiry,
        pieces: pieces.collect(),
    })
}

/// The digest of the key's collection, if it has one.
pub(super) fn collection_digest(keys: &mut Locked<'_>, name: &[u8]) -> Option<u64> {
    let place = keys.locks.place(name);
    let collection = keys.collection_at(place, name)?;
    collection.digest(keys.keyspace.actors.read().entries())
}

impl Extent {
    /// The smallest extent for an executor on this node, which can add elements without a round trip.
    pub(super) fn for_this_node(keys: &mut Locked<'_>, name: &[u8]) -> Self {
        let place = keys.locks.place(name);
        let collection = keys.tree_at(place, name);
        let Some(kind) = collection.and_then(|it| divisible_kind(keys.visible(it))) else {
            return Self::Whole;
        };
        let lacks = (kind == Kind::Stream).then(|| Lack::Range(front(kind, STREAM_FRONT_CELLS)));
        Self::Excerpt(kind, Vec::from_iter(lacks), StreamExcerpt::LOCAL)
    }

    /// The extent for an executor on another node.
    ///
    /// Commands on lists and streams mostly use their ends. An excerpt of any other type usually costs a second round
    /// and a second run, which pays only for a large collection.
    fn for_peer(
        keys: &mut Locked<'_>,
        name: &[u8],
        parts: &Parts,
        form: StreamExcerpt,
    ) -> Result<Self, CopyError> {
        let (mut lacks, form) = match parts {
            Parts::Touched { lacks, .. } => (Lack::decode(lacks)?, form),
            Parts::Listed { lacks } => (Lack::decode(lacks)?, StreamExcerpt::Plain),
            Parts::All | Parts::Digest | Parts::Outline => return Ok(Self::Whole),
        };
        let Some(collection) = keys.shown_collection(name)? else {
            return Ok(Self::Whole);
        };
        let Some(kind) = divisible_kind(collection) else {
            return Ok(Self::Whole);
        };
        // Add the ends that commands usually need. The result is `None` if the whole record is the better choice.
        let worth_dividing = match kind {
            Kind::Stream => {
                lacks.push(Lack::Range(front(kind, STREAM_FRONT_CELLS)));
                Some(kind)
            }
            Kind::List => {
                let head = front(kind, LIST_END_CELLS);
                // As many elements, backwards from the highest position.
                let tail = Lacking {
                    place: u64::MAX,
                    is_back: true,
                    ..head
                };
                lacks.extend([head, tail].map(Lack::Range));
                let cells = lacks.iter().map(Lack::cells).fold(0, usize::saturating_add);
                (cells < collection.len()).then_some(kind)
            }
            _ => collection.excerpts().kind_for(&lacks),
        };
        Ok(worth_dividing.map_or(Self::Whole, |kind| Self::Excerpt(kind, lacks, form)))
    }
}

/// Copies an excerpt or the whole record. A packed collection is always copied whole.
pub(super) fn copy_extent(
    keys: &mut Locked<'_>,
    name: &[u8],
    extent: &Extent,
) -> Result<Content, CopyError> {
    // A `Reach` names the elements that must be in memory.
    let reach = |_: &Collection| match extent {
        Extent::Whole => Reach::All,
        Extent::Excerpt(_, lacks, _) => Reach::Lacked(lacks.clone()),
    };
    if keys.loads().request_reach(name, reach).is_pending() {
        return Err(CopyError::Cold);
    }
    let place = keys.locks.place(name);
    let writer = keys.stream_writer(name);
    let (bytes, is_excerpt) = match (extent, keys.tree_at(place, name)) {
        (Extent::Excerpt(kind, lacks, form), Some(collection)) => {
            check_parts(collection, lacks)?;
            let excerpt = keys
                .visible(collection)
                .excerpts()
                .encode(*kind, lacks, *form);
            (excerpt.into(), true)
        }
        _ => (encode_whole(keys, name)?, false),
    };
    // A whole record says everything, except for a stream, which also needs its writer.
    if !is_excerpt && writer.is_none() {
        return Ok(Content::Record { bytes });
    }
    let expiry = keys.expiry_of(name)?.flatten();
    Ok(match writer {
        Some(writer) => Content::Stream {
            bytes,
            is_excerpt,
            expiry,
            writer,
        },
        None => Content::Excerpt { bytes, expiry },
    })
}

/// Checks for room to copy a whole key.
pub(super) fn check_whole(keys: &mut Locked<'_>, name: &[u8]) -> Result<(), CopyError> {
    check_snapshot(keys.inspector().decoded_bytes(name)).map_err(CopyError::NoRoom)
}

/// Checks for room to copy these parts of a collection, if their elements are of average size. A range of scores
/// does not say how many elements it has, so it is counted only once it is copied.
pub(super) fn check_parts(collection: &Collection, lacks: &[Lack]) -> Result<(), CopyError> {
    let sized = lacks.iter().filter(|it| !matches!(it, Lack::Scores(_)));
    let cells = sized.map(Lack::cells).fold(0, usize::saturating_add);
    let resident = collection.loaded().cell_count().max(1);
    check_snapshot(collection.loaded().decoded_bytes() / resident * cells.min(resident))
        .map_err(CopyError::NoRoom)
}

/// Returns the collection's type if an excerpt can replace it in a run. It must have elements of one type only, and no
/// conflicting string. Small collections are excluded: an excerpt shows neither the packed encoding nor the insertion
/// order of a small hash.
fn divisible_kind(collection: &Collection) -> Option<Kind> {
    collection.kinds().next().filter(|kind| {
        let count = collection.count(*kind);
        Threshold::WholeCells.is_exceeded(count, WHOLE_CELLS)
            && count == collection.len()
            && collection.has_elements_alone()
            && !collection.keeps_order(*kind)
            && !collection.is_packed()
            && !collection.is_small()
    })
}

/// The first `cells` elements of a collection.
fn front(kind: Kind, cells: usize) -> Lacking {
    Lacking {
        kind,
        place: 0,
        is_back: false,
        cells,
    }
}

/// Encodes a key's record together with the IDs of its actors, so that any node can decode it.
fn encode_whole(keys: &mut Locked<'_>, name: &[u8]) -> Result<Text, CopyError> {
    check_whole(keys, name)?;
    let place = keys.locks.place(name);
    let record = keys
        .export(place, name)
        .encoded()
        .ok_or(CodecError::Unreadable)?;
    let actors = keys.keyspace.actors.read();
    let mut bytes = Vec::with_capacity(record.len() + 32);
    if record.len() > QUICK_BYTES
        && keys.tree_at(place, name).is_some()
        && size_of_val(actors.entries()) < record.len() / RECORD_TO_ACTORS
    {
        portable::encode_with_all_actors(&record, &actors, &mut bytes);
    } else {
        portable::encode(&record, &actors, &mut bytes).ok_or(CodecError::Unreadable)?;
    }
    Ok(bytes.into())
}

/// Decodes what [`snapshot`] or `history_of` has encoded. `intern` gives each actor its local index.
pub fn decode(bytes: &[u8], intern: impl FnMut(Actor) -> Option<ActorIndex>) -> Option<Record> {
    let portable = Portable::parse(bytes).ok()?;
    let actors: Option<Vec<ActorIndex>> = portable.actors.iter().copied().map(intern).collect();
    ActorMap(&actors?).record(portable.decoded).ok()
}
