//! Copies a key from its seat to the executor of a transaction.
//!
//! A small key travels as its record, with all versions. A long string or a large collection travels as an excerpt.
//! An executor that has a replica of a collection needs only its digest.

use super::select;
use super::string_excerpt::EXCERPT_BYTES_MIN;
use crate::node::backup::portable::{self, Portable};
use crate::node::keyspace::merge::translated;
use crate::node::keyspace::write::patch::LongString;
use crate::node::status::headroom::check_snapshot;
use crate::node::{Locked, Refusal};
use crate::protocol::transaction::effect::Text;
use crate::protocol::transaction::message::{Content, Parts, Snapshot, Want};
use crate::record::collection::{Lack, Lacking, Reach, StreamExcerpt};
use crate::record::{CodecError, Collection, Kind, Record};
use crate::types::{Actor, ActorIndex};

/// Elements from each end of a large list that every excerpt has. A queue then needs no second round.
const LIST_END_CELLS: usize = 32;

/// A collection with at most this many elements is always copied whole.
const WHOLE_CELLS: usize = 32;

/// Elements from the front that every excerpt of a stream has: its header, its runs, and a little of what follows.
const STREAM_FRONT_CELLS: usize = 4;

/// For a longer record, the encoder clones the actor table, because it would hold the table's lock for too long.
const QUICK_BYTES: usize = 4_096;

/// Why a key was not copied. The transaction then writes nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{0}")]
    NoRoom(String),
}

impl From<CodecError> for CopyError {
    fn from(error: CodecError) -> Self {
        Self::Refused(error.into())
    }
}

/// Reads a key for an executor. `None`: the key must be loaded first. `may_be_sparse`: all members have the
/// capability `sparse-excerpts`.
pub(crate) fn snapshot(
    keys: &mut Locked<'_>,
    want: &Want,
    may_be_sparse: bool,
) -> Result<Option<Snapshot>, CopyError> {
    let name = select(keys, &want.key);
    snapshot_of(keys, name, &want.parts, may_be_sparse)
}

/// Like [`snapshot`], for a key of the selected database.
pub(super) fn snapshot_of(
    keys: &mut Locked<'_>,
    name: &[u8],
    parts: &Parts,
    may_be_sparse: bool,
) -> Result<Option<Snapshot>, CopyError> {
    if keys.lacks_cells(name, std::iter::empty()) {
        return Ok(None);
    }
    let fingerprint = keys.fingerprint(name);
    let content = if keys.needs_merge(name) {
        // The executor merges the siblings, so that a failing merge function fails one command and not the whole
        // transaction.
        check_whole(keys, name)?;
        let bytes = record_of(keys, name).ok_or(CodecError::Unreadable)?;
        Some(Content::Record { bytes })
    } else if !keys.touch(name)? {
        Some(Content::Missing)
    } else if let Some(content) = string_parts(keys, name, parts) {
        Some(content)
    } else if let Parts::Listed { lacks } | Parts::Touched { lacks, .. } = parts {
        let lacks = Lack::decode(lacks)?;
        let collection = keys.shown_collection(name)?;
        let excerpt = collection.and_then(|collection| remote_excerpt(collection, lacks));
        let form = match parts {
            Parts::Touched { .. } if may_be_sparse => StreamExcerpt::REMOTE,
            Parts::Touched { .. } => StreamExcerpt::Split,
            _ => StreamExcerpt::Plain,
        };
        content_of(keys, name, excerpt, form)?
    } else if matches!(parts, Parts::Digest | Parts::Outline)
        && let Some(digest) = digest_of(keys, name)
    {
        let writer = keys.stream_writer(name);
        Some(Content::Digest { digest, writer })
    } else {
        content_of(keys, name, None, StreamExcerpt::Plain)?
    };
    Ok(content.map(|content| Snapshot {
        fingerprint,
        content,
    }))
}

/// `None`: the key is no long string, or the executor needs its record.
fn string_parts(keys: &mut Locked<'_>, name: &[u8], parts: &Parts) -> Option<Content> {
    let ranges: &[(u64, u64)] = match parts {
        Parts::Outline => &[],
        Parts::Touched { ranges, .. } => ranges,
        Parts::All | Parts::Listed { .. } | Parts::Digest => return None,
    };
    let length = LongString::at(keys, name)
        .outline()
        .filter(|it| it.length >= EXCERPT_BYTES_MIN)?
        .length as u64;
    let shown = keys.peek(name).ok()??;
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

/// `None`: the key has no collection.
pub(super) fn digest_of(keys: &mut Locked<'_>, name: &[u8]) -> Option<u64> {
    let place = keys.place(name);
    let collection = keys.collection_at(place, name)?;
    collection.digest(keys.keyspace().actors.read().entries())
}

/// The smallest excerpt of a collection, for an executor on this node, which can add elements without a round trip.
/// `None`: the key is copied whole.
pub(super) fn local_excerpt(
    keys: &mut Locked<'_>,
    name: &[u8],
) -> Result<Option<Content>, CopyError> {
    let place = keys.place(name);
    let Some(kind) = keys
        .tree_at(place, name)
        .and_then(|it| divisible_kind(keys.visible(it)))
    else {
        return Ok(None);
    };
    let front = (kind == Kind::Stream).then(|| end(kind, false, STREAM_FRONT_CELLS));
    content_of(
        keys,
        name,
        Some((kind, Vec::from_iter(front))),
        StreamExcerpt::LOCAL,
    )
}

/// Encodes an excerpt, or else the whole record. `None`: more of the key must be loaded first.
fn content_of(
    keys: &mut Locked<'_>,
    name: &[u8],
    excerpt: Option<(Kind, Vec<Lack>)>,
    form: StreamExcerpt,
) -> Result<Option<Content>, CopyError> {
    let reach = excerpt
        .as_ref()
        .map(|(_, lacks)| Reach::Lacked(lacks.clone()));
    if keys.lacks_reach(name, |_| reach.unwrap_or(Reach::All)) {
        return Ok(None);
    }
    let (place, writer) = (keys.place(name), keys.stream_writer(name));
    match excerpt.as_ref().zip(keys.tree_at(place, name)) {
        Some(((_, lacks), collection)) => check_parts(collection, lacks)?,
        None => check_whole(keys, name)?,
    }
    let excerpt = excerpt.and_then(|(kind, lacks)| {
        Some(
            keys.visible(keys.tree_at(place, name)?)
                .excerpt_with(kind, &lacks, form)
                .into(),
        )
    });
    let is_excerpt = excerpt.is_some();
    let bytes = excerpt.or_else(|| record_of(keys, name));
    let bytes = bytes.ok_or(CodecError::Unreadable)?;
    if !is_excerpt && writer.is_none() {
        return Ok(Some(Content::Record { bytes }));
    }
    let expiry = keys.expiry_of(name)?.flatten();
    Ok(Some(match writer {
        Some(writer) => Content::Stream {
            bytes,
            is_excerpt,
            expiry,
            writer,
        },
        None => Content::Excerpt { bytes, expiry },
    }))
}

/// Checks for room to copy a whole key.
pub(super) fn check_whole(keys: &mut Locked<'_>, name: &[u8]) -> Result<(), CopyError> {
    check_snapshot(keys.resident_bytes(name)).map_err(CopyError::NoRoom)
}

/// Checks for room to copy these parts of a collection, if their elements are of average size. A range of scores
/// does not say how many elements it has, so it is counted only once it is copied.
pub(super) fn check_parts(collection: &Collection, lacks: &[Lack]) -> Result<(), CopyError> {
    let sized = lacks.iter().filter(|it| !matches!(it, Lack::Scores(_)));
    let cells = sized.map(Lack::cells).fold(0, usize::saturating_add);
    let resident = collection.len_here().max(1);
    check_snapshot(collection.bytes() / resident * cells.min(resident)).map_err(CopyError::NoRoom)
}

/// Returns the collection's type if an excerpt can replace it in a run. Small collections are excluded: an excerpt
/// shows neither the packed encoding nor the insertion order of a small hash.
fn divisible_kind(collection: &Collection) -> Option<Kind> {
    collection.kinds().next().filter(|kind| {
        let count = collection.count(*kind);
        count > WHOLE_CELLS
            && count == collection.len()
            && collection.has_elements_alone()
            && !collection.keeps_order(*kind)
            && !collection.is_small()
    })
}

/// The type and the parts of an excerpt for another node. `None`: the collection is sent whole.
///
/// Commands on lists and streams mostly use their ends. An excerpt of any other type usually costs a second round and
/// a second run, which pays only for a large collection.
fn remote_excerpt(collection: &Collection, mut lacks: Vec<Lack>) -> Option<(Kind, Vec<Lack>)> {
    let kind = divisible_kind(collection)?;
    match kind {
        Kind::Stream => lacks.push(end(kind, false, STREAM_FRONT_CELLS)),
        Kind::List => lacks.extend([false, true].map(|is_back| end(kind, is_back, LIST_END_CELLS))),
        _ => return Some((collection.excerpt_kind(&lacks)?, lacks)),
    }
    let cells = lacks.iter().map(Lack::cells).fold(0, usize::saturating_add);
    (kind == Kind::Stream || cells < collection.len()).then_some((kind, lacks))
}

/// The range of `cells` elements at the front or the back of a collection.
fn end(kind: Kind, is_back: bool, cells: usize) -> Lack {
    let place = if is_back { u64::MAX } else { 0 };
    Lack::Stretch(Lacking {
        kind,
        place,
        is_back,
        cells,
    })
}

fn record_of(keys: &mut Locked<'_>, name: &[u8]) -> Option<Text> {
    let (place, actors) = (keys.place(name), &keys.keyspace().actors);
    let record = keys.encoded_at(place, name)?;
    let mut bytes = Vec::with_capacity(record.len() + 32);
    if record.len() > QUICK_BYTES {
        let actors = actors.read().clone();
        if keys.tree_at(place, name).is_some() && size_of_val(actors.entries()) < record.len() / 16
        {
            portable::encode_with_all_actors(&record, &actors, &mut bytes);
        } else {
            portable::encode(&record, &actors, &mut bytes)?;
        }
    } else {
        portable::encode(&record, &actors.read(), &mut bytes)?;
    }
    Some(bytes.into())
}

/// Decodes what [`snapshot`] or `history_of` has encoded. `intern` gives each actor its local index.
pub(super) fn decode(
    bytes: &[u8],
    intern: impl FnMut(Actor) -> Option<ActorIndex>,
) -> Option<Record> {
    let portable = Portable::parse(bytes).ok()?;
    let actors: Option<Vec<ActorIndex>> = portable.actors.iter().copied().map(intern).collect();
    translated(&portable.decoded, &actors?).ok()
}
