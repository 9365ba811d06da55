//! Wire format of collection sync.
//!
//! This is version 1, frozen by `tests/fixtures/cells_v1.hex`. Each part lists the full IDs of its
//! actors, so a message does not depend on earlier ones. The decoders never panic, and allocate in
//! proportion to their input.
//!
//! ```text
//!  question = version (1)  tag  database  key length, key  ...
//!    tag 1, look
//!    tag 2, compare:  part (common history)  from (8)  count, count × (kind, to (8), digest (8))
//!    tag 3, take:     part (base history)  part (the cells)
//!  answer   = version (1)  tag  ...
//!    tag 1, heard:    part
//!    tag 2, held:     compared  part (cells without values)
//!    tag 3, taken:    0 or 1
//!  part     = count, count × actor (8)  length, delta; the delta's actors index this list
//! ```
//!
//! Each range starts right after the previous one, or at 0 if it starts a new kind.

use std::convert::Infallible;

use thiserror::Error;

use super::{Answer, Question, Stretch};
use crate::record::collection::delta::Delta;
use crate::record::{CodecError, Kind};
use crate::types::{Actor, ActorIndex, Database};
use crate::version::History;
use crate::version::wire::{Reader, WireError, put_varint};

const VERSION: u8 = 1;

/// An error in decoding a collection sync message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BadCells {
    /// Written by a version that this build does not know.
    #[error("collection sync request of unknown version {0}")]
    Version(u8),
    /// The input is truncated, has trailing bytes, or is out of order.
    #[error("malformed collection sync request")]
    Malformed,
}

impl From<WireError> for BadCells {
    fn from(_: WireError) -> Self {
        Self::Malformed
    }
}

impl From<CodecError> for BadCells {
    fn from(_: CodecError) -> Self {
        Self::Malformed
    }
}

fn put_part(out: &mut Vec<u8>, part: Delta, actors: &[Actor]) {
    let mut named: Vec<ActorIndex> = Vec::new();
    let part = part.renamed(|actor| {
        let place = named.iter().position(|known| *known == actor);
        let place = place.unwrap_or_else(|| {
            named.push(actor);
            named.len() - 1
        });
        Ok::<_, Infallible>(ActorIndex(place as u32))
    });
    let Ok(part) = part;
    put_varint(out, named.len() as u64);
    for index in named {
        let actor = actors.get(index.0 as usize).copied().unwrap_or(Actor(0));
        out.extend_from_slice(&actor.0.to_le_bytes());
    }
    let mut delta = Vec::new();
    part.encode(&mut delta);
    put_varint(out, delta.len() as u64);
    out.extend_from_slice(&delta);
}

fn put_history(out: &mut Vec<u8>, history: &History, actors: &[Actor]) {
    let part = Delta {
        history: history.clone(),
        cells: Vec::new(),
    };
    put_part(out, part, actors);
}

/// Maps an actor to its local index. Returns `None` if it cannot assign one.
type Intern<'a> = dyn FnMut(Actor) -> Option<ActorIndex> + 'a;

fn take_part(reader: &mut Reader<'_>, intern: &mut Intern<'_>) -> Result<Delta, BadCells> {
    let mut named = Vec::new();
    for _ in 0..reader.varint()? {
        let actor = Actor(reader.fixed_u64()?);
        named.push(intern(actor).ok_or(BadCells::Malformed)?);
    }
    let length = reader.varint()?;
    let delta = Delta::decode(reader.bytes(length)?)?;
    delta.renamed(|place| {
        let index = named.get(place.0 as usize).copied();
        index.ok_or(BadCells::Malformed)
    })
}

fn begin(bytes: &[u8]) -> Result<(Reader<'_>, u8), BadCells> {
    let mut reader = Reader::new(bytes);
    match reader.byte()? {
        VERSION => {}
        version => return Err(BadCells::Version(version)),
    }
    let what = reader.byte()?;
    Ok((reader, what))
}

fn ended<T>(reader: &Reader<'_>, whole: T) -> Result<T, BadCells> {
    reader
        .is_empty()
        .then_some(whole)
        .ok_or(BadCells::Malformed)
}

/// Appends a question about a key.
pub fn encode_question(
    subject: (Database, &[u8]),
    question: Question,
    actors: &[Actor],
    out: &mut Vec<u8>,
) {
    let (database, key) = subject;
    let what = match question {
        Question::Look => 1,
        Question::Compare { .. } => 2,
        Question::Take { .. } => 3,
    };
    out.extend_from_slice(&[VERSION, what, database.0]);
    put_varint(out, key.len() as u64);
    out.extend_from_slice(key);
    match question {
        Question::Look => {}
        Question::Compare { within, stretches } => {
            put_history(out, &within, actors);
            let from = stretches.first().map_or(0, |first| first.from);
            out.extend_from_slice(&from.to_le_bytes());
            put_varint(out, stretches.len() as u64);
            for stretch in stretches {
                out.push(stretch.kind as u8);
                out.extend_from_slice(&stretch.to.to_le_bytes());
                out.extend_from_slice(&stretch.digest.to_le_bytes());
            }
        }
        Question::Take { base, delta } => {
            put_history(out, &base, actors);
            put_part(out, delta, actors);
        }
    }
}

/// Decodes only the database and key of a request.
pub fn take_name(bytes: &[u8]) -> Result<(Database, &[u8]), BadCells> {
    let (mut reader, _) = begin(bytes)?;
    let database = Database(reader.byte()?);
    let length = reader.varint()?;
    Ok((database, reader.bytes(length)?))
}

/// Decodes a request. `intern` maps its actors to local indexes.
pub fn decode_question(bytes: &[u8], intern: &mut Intern<'_>) -> Result<Question, BadCells> {
    let (mut reader, what) = begin(bytes)?;
    reader.byte()?;
    let length = reader.varint()?;
    reader.bytes(length)?;
    let question = match what {
        1 => Question::Look,
        2 => Question::Compare {
            within: take_part(&mut reader, intern)?.history,
            stretches: take_stretches(&mut reader)?,
        },
        3 => Question::Take {
            base: take_part(&mut reader, intern)?.history,
            delta: take_part(&mut reader, intern)?,
        },
        _ => return Err(BadCells::Malformed),
    };
    ended(&reader, question)
}

fn take_stretches(reader: &mut Reader<'_>) -> Result<Vec<Stretch>, BadCells> {
    let mut from = reader.fixed_u64()?;
    let mut stretches: Vec<Stretch> = Vec::new();
    for _ in 0..reader.varint()? {
        let kind = Kind::from_code(reader.byte()?).ok_or(BadCells::Malformed)?;
        if let Some(last) = stretches.last() {
            from = match last.to.checked_add(1) {
                Some(next) if last.kind == kind => next,
                None if last.kind < kind => 0,
                _ => return Err(BadCells::Malformed),
            };
        }
        let to = reader.fixed_u64()?;
        if to < from {
            return Err(BadCells::Malformed);
        }
        stretches.push(Stretch {
            kind,
            from,
            to,
            digest: reader.fixed_u64()?,
        });
    }
    Ok(stretches)
}

/// Appends an answer.
pub fn encode_answer(answer: Answer, actors: &[Actor], out: &mut Vec<u8>) {
    match answer {
        Answer::Heard(history) => {
            out.extend_from_slice(&[VERSION, 1]);
            put_history(out, &history, actors);
        }
        Answer::Held {
            compared,
            mut cells,
        } => {
            out.extend_from_slice(&[VERSION, 2]);
            put_varint(out, compared as u64);
            cells.sort_by(|a, b| (a.kind, &a.element).cmp(&(b.kind, &b.element)));
            let history = History::default();
            put_part(out, Delta { history, cells }, actors);
        }
        Answer::Taken(taken) => out.extend_from_slice(&[VERSION, 3, u8::from(taken)]),
    }
}

/// Decodes a reply. `intern` maps its actors to local indexes.
pub fn decode_answer(bytes: &[u8], intern: &mut Intern<'_>) -> Result<Answer, BadCells> {
    let (mut reader, what) = begin(bytes)?;
    let answer = match what {
        1 => Answer::Heard(take_part(&mut reader, intern)?.history),
        2 => Answer::Held {
            compared: usize::try_from(reader.varint()?).map_err(|_| BadCells::Malformed)?,
            cells: take_part(&mut reader, intern)?.cells,
        },
        3 => match reader.byte()? {
            taken @ (0 | 1) => Answer::Taken(taken == 1),
            _ => return Err(BadCells::Malformed),
        },
        _ => return Err(BadCells::Malformed),
    };
    ended(&reader, answer)
}
