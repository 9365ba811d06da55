//! Copies a key from its seat to the executor of a transaction.
//!
//! A string or a small collection travels as its record, with all versions. A large collection travels as an excerpt.

use super::select;
use crate::node::backup::portable::{self, Portable};
use crate::node::keyspace::merge::translated;
use crate::node::{Locked, Refusal};
use crate::protocol::transaction::Key;
use crate::protocol::transaction::effect::Text;
use crate::protocol::transaction::message::{Content, Snapshot, Want};
use crate::record::collection::{Lack, Lacking, Reach};
use crate::record::{CodecError, Collection, Kind, Record};
use crate::types::{Actor, ActorIndex};

/// Elements from each end of a large list that every excerpt has. A queue then needs no second round.
const LIST_END_CELLS: usize = 32;

/// A stream with more elements travels as an excerpt. Scripts mostly append to one, and need none of its entries.
const STREAM_WHOLE_CELLS: usize = 32;

/// Elements from the front that every excerpt of a stream has: its header, its runs, and a little of what follows.
const STREAM_FRONT_CELLS: usize = 4;

/// Encoding a longer record takes too long to hold the table of actors meanwhile.
const QUICK_BYTES: usize = 4_096;

/// Reads a key for an executor. `None`: the key must be loaded first.
pub(crate) fn snapshot(keys: &mut Locked<'_>, want: &Want) -> Result<Option<Snapshot>, Refusal> {
    let name = select(keys, &want.key);
    if keys.lacks_cells(name, std::iter::empty()) {
        return Ok(None);
    }
    let fingerprint = keys.fingerprint(name);
    if keys.needs_merge(name) {
        // The executor merges them, so a function that fails is the error of one command and not of the transaction.
        let bytes = record_of(keys, name).ok_or(CodecError::Unreadable)?;
        return Ok(Some(Snapshot {
            fingerprint,
            content: Content::Record { bytes },
        }));
    }
    if !keys.touch(name)? {
        let content = Content::Missing;
        return Ok(Some(Snapshot {
            fingerprint,
            content,
        }));
    }
    let parts = want.parts.as_deref().map(Lack::decode).transpose()?;
    let excerpt = keys.shown_collection(name)?.zip(parts);
    let excerpt = excerpt.and_then(|(collection, lacks)| excerpt_of(collection, lacks));
    let reach = excerpt
        .as_ref()
        .map(|(_, lacks)| Reach::Lacked(lacks.clone()));
    if keys.lacks_reach(name, |_| reach.unwrap_or(Reach::All)) {
        return Ok(None);
    }
    let expiry = keys.expiry_of(name)?.flatten();
    let (bytes, is_excerpt) = match keys.shown_collection(name)?.zip(excerpt) {
        Some((collection, (kind, lacks))) => (collection.excerpt(kind, &lacks).into(), true),
        None => (record_of(keys, name).ok_or(CodecError::Unreadable)?, false),
    };
    let content = match keys.stream_writer(name) {
        Some(writer) => Content::Stream {
            bytes,
            is_excerpt,
            expiry,
            writer,
        },
        None if is_excerpt => Content::Excerpt { bytes, expiry },
        None => Content::Record { bytes },
    };
    Ok(Some(Snapshot {
        fingerprint,
        content,
    }))
}

/// The kind and the parts of an excerpt. `None`: the collection is sent whole.
fn excerpt_of(collection: &Collection, mut lacks: Vec<Lack>) -> Option<(Kind, Vec<Lack>)> {
    let (kind, count) = (Kind::Stream, collection.count(Kind::Stream));
    if count > STREAM_WHOLE_CELLS && count == collection.len() && collection.has_elements_alone() {
        lacks.push(Lack::Stretch(Lacking {
            kind,
            place: 0,
            is_back: false,
            cells: STREAM_FRONT_CELLS,
        }));
        return Some((kind, lacks));
    }
    if collection.large_kind()? == Kind::List {
        lacks.extend([(0, false), (u64::MAX, true)].map(|(place, is_back)| {
            Lack::Stretch(Lacking {
                kind: Kind::List,
                place,
                is_back,
                cells: LIST_END_CELLS,
            })
        }));
    }
    Some((collection.excerpt_kind(&lacks)?, lacks))
}

fn record_of(keys: &mut Locked<'_>, name: &[u8]) -> Option<Text> {
    let (place, actors) = (keys.place(name), &keys.keyspace().actors);
    let record = keys.encoded_at(place, name)?;
    let mut bytes = Vec::with_capacity(record.len() + 32);
    if record.len() > QUICK_BYTES {
        let actors = actors.lock().clone();
        portable::encode(&record, &actors, &mut bytes)?;
    } else {
        portable::encode(&record, &actors.lock(), &mut bytes)?;
    }
    Some(bytes.into())
}

/// The causal history of a key, in a form that every node can read.
pub(crate) fn history_of(keys: &mut Locked<'_>, key: &Key) -> Result<Text, Refusal> {
    let name = select(keys, key);
    let (record, _) = keys.versions(name)?;
    let mut history = record.history().clone();
    record.dots().for_each(|dot| history.insert_dot(dot));
    let bytes = portable::encode_past(history, &keys.keyspace().actors.lock());
    Ok(bytes.ok_or(CodecError::Unknown)?.into())
}

/// Decodes what [`snapshot`] or [`history_of`] has encoded. `intern` gives each actor its local index.
pub(super) fn decode(
    bytes: &[u8],
    intern: impl FnMut(Actor) -> Option<ActorIndex>,
) -> Option<Record> {
    let portable = Portable::parse(bytes).ok()?;
    let actors: Option<Vec<ActorIndex>> = portable.actors.iter().copied().map(intern).collect();
    translated(&portable.decoded, &actors?).ok()
}
