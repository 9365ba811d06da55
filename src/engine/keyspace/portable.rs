//! The backup format of a record.
//!
//! The record is self-contained: it carries the IDs of its actors, which are normally in the node's actor table.
//! Version 1 is frozen by `tests/fixtures/backup-v1`:
//!
//! ```text
//!   version 1 | actors: count (varint), 8 bytes each | record, which names them by their place here
//! ```

use bytes::Bytes;

use crate::engine::keyspace::merge::ActorMap;
use crate::record::{self, Kind, Payload, Peek, Record, Simple};
use crate::types::{Actor, ActorIndex, Hlc};
use crate::version::wire::{Reader, put_varint};
use crate::version::{ActorTable, Dot, History, mint};

const VERSION: u8 = 1;

/// A parsed portable record.
#[derive(Clone, Debug)]
pub struct Portable<'a> {
    pub actors: Vec<Actor>,
    /// The encoded record, whose actor indexes refer to `actors`.
    pub record: &'a [u8],
    pub decoded: Record,
}

/// The bytes are not a portable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotPortable {
    #[error("the record was saved by a later version, or is damaged")]
    Damaged,
}

/// Appends the portable form of a local record. Returns `None` if the record does not decode.
pub fn encode(record: &[u8], actors: &ActorTable, out: &mut Vec<u8>) -> Option<()> {
    // A single version names one actor, so it needs no decoding and no table of indexes.
    if let Ok(Peek::Simple(simple)) = record::peek(record)
        && simple.counted.is_none()
    {
        out.extend_from_slice(&[VERSION, 1]);
        out.extend_from_slice(&actors.actor(simple.dot.actor)?.0.to_le_bytes());
        let dot = Dot::new(ActorIndex(0), simple.dot.hlc);
        record::encode_simple(&Simple { dot, ..simple }, out);
        return Some(());
    }
    encode_decoded(record::decode(record).ok()?, actors, out)
}

/// Like [`encode`]. Returns `None` if the record names an unknown actor.
pub fn encode_decoded(record: Record, actors: &ActorTable, out: &mut Vec<u8>) -> Option<()> {
    let named = actors_in(&record);
    out.push(VERSION);
    put_varint(out, named.len() as u64);
    // `places` maps each local index to the new one. Renumber in index order, so that lists sorted by actor stay
    // sorted.
    let mut places = vec![ActorIndex(0); named.last().map_or(0, |last| last.0 as usize + 1)];
    for (place, index) in named.iter().enumerate() {
        out.extend_from_slice(&actors.actor(*index)?.0.to_le_bytes());
        *places.get_mut(index.0 as usize)? = ActorIndex(place as u32);
    }
    record::encode(&ActorMap(&places).record(record).ok()?, out);
    Some(())
}

/// Like [`encode`], but lists all actors of the table. The record then needs no decoding and no new indexes.
pub fn encode_with_all_actors(record: &[u8], actors: &ActorTable, out: &mut Vec<u8>) {
    out.push(VERSION);
    put_varint(out, actors.len() as u64);
    out.extend(actors.entries().iter().flat_map(|it| it.0.to_le_bytes()));
    out.extend_from_slice(record);
}

/// The actors of a portable record, and the encoded record, which is not checked.
pub fn split(bytes: &[u8]) -> Result<(Vec<Actor>, &[u8]), NotPortable> {
    let damaged = |_| NotPortable::Damaged;
    let mut reader = Reader::new(bytes);
    if reader.byte().map_err(damaged)? != VERSION {
        return Err(NotPortable::Damaged);
    }
    let mut actors = Vec::new();
    for _ in 0..reader.varint().map_err(damaged)? {
        actors.push(Actor(reader.fixed_u64().map_err(damaged)?));
    }
    Ok((actors, reader.rest()))
}

/// Encodes a history without versions, which represents deleted versions or a floor.
pub fn encode_bare_history(past: History, actors: &ActorTable) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    encode_decoded(Record::from_parts(past, Vec::new()), actors, &mut out)?;
    Some(out)
}

/// A string with these concurrent versions, of which the last wins. Its dots are made up, so it suits only a restore
/// that assigns new ones.
pub fn encode_siblings(versions: impl Iterator<Item = Payload>) -> Vec<u8> {
    let (mut actors, mut record) = (ActorTable::default(), Record::default());
    let (actor, _) = actors.intern(Actor(1));
    for (time, payload) in (1..).zip(versions) {
        let mint = mint(record.history(), actor, Hlc(time), false);
        record.write(
            &History::default(),
            mint,
            Kind::String,
            Bytes::new(),
            payload,
        );
    }
    let (mut bytes, mut out) = (Vec::new(), Vec::new());
    record::encode(&record, &mut bytes);
    encode_with_all_actors(&bytes, &actors, &mut out);
    out
}

/// Every actor that a record names, once, in order.
pub fn actors_in(record: &Record) -> Vec<ActorIndex> {
    let versions = || record.cells().iter().flat_map(|cell| &cell.versions);
    // A counter's version can also name the increments of other actors that it has seen.
    let seen = versions().flat_map(|version| version.counts.annotations.iter());
    let mut all: Vec<ActorIndex> = record.history().iter().map(|(actor, _)| actor).collect();
    all.extend(record.dots().map(|dot| dot.actor));
    all.extend(seen.map(|seen| seen.dot.actor));
    all.sort_unstable();
    all.dedup();
    all
}

impl<'a> Portable<'a> {
    /// Parses and validates a portable record.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, NotPortable> {
        let (actors, record) = split(bytes)?;
        let decoded = record::decode(record).map_err(|_| NotPortable::Damaged)?;
        let known = |index: &ActorIndex| (index.0 as usize) < actors.len();
        if !actors_in(&decoded).iter().all(known) {
            return Err(NotPortable::Damaged);
        }
        Ok(Self {
            actors,
            record,
            decoded,
        })
    }

    /// The record with the indexes of `table`, to which its actors are added.
    pub fn in_table(self, table: &mut ActorTable) -> Result<Record, NotPortable> {
        let indexes: Vec<ActorIndex> = self.actors.iter().map(|it| table.intern(*it).0).collect();
        ActorMap(&indexes)
            .record(self.decoded)
            .map_err(|_| NotPortable::Damaged)
    }

    /// The cluster-wide form of a dot.
    pub fn name(&self, dot: Dot) -> Option<(Actor, Hlc)> {
        let actor = self.actors.get(dot.actor.0 as usize)?;
        Some((*actor, dot.hlc))
    }

    /// The latest timestamp in the record.
    pub fn latest(&self) -> Hlc {
        let seen = self
            .decoded
            .history()
            .iter()
            .map(|(_, interval)| interval.to);
        let live = self.decoded.dots().map(|dot| dot.hlc);
        seen.chain(live).max().unwrap_or_default()
    }
}
