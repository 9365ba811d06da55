//! A packed collection as one record: collection format 3. The memtable and the LSM tree hold the same bytes. They
//! never go to the commit log or to another node.
//!
//! ```text
//! | 0xC3 | kind | flags | [deadline] | clock | count | base hlc | base actor | [origin 8] | [cells] | [digest] | elements |
//! ```
//!
//! The clock and the singleton cells are encoded as in a general record. `deadline` is the expiry time that those cells
//! show. The base hlc is a zigzag difference from the end of the clock, and only a list has an origin. [`item`]
//! describes the elements. The format is frozen: `tests/fixtures/collection_v3_*.hex` must always decode.

use super::Packed;
use super::item::{self, Base, Items};
use crate::record::codec::{CodecError, PACKED, general};
use crate::record::collection::expiry::deadline::{has_only_joins, is_leftover};
use crate::record::collection::memory::digest::Digest;
use crate::record::collection::memory::singleton::{decode_single, encode_single, is_single};
use crate::record::{Cell, Kind};
use crate::types::{Actor, Hlc, WallMs};
use crate::version::History;
use crate::version::wire::{Reader, put_varint};

const DEADLINE: u8 = 1;
const CELLS: u8 = 2;
pub(super) const DIGEST: u8 = 4;

/// A record with up to this many elements stores no digest, and readers compute it. That saves 20 bytes per key.
pub(super) const UNDIGESTED_MAX: usize = 8;

/// The fields of a packed record other than its elements.
#[derive(Clone, Copy, Debug)]
pub(in crate::record::collection) struct Header<'a> {
    pub(in crate::record::collection) deadline: Option<WallMs>,
    pub(in crate::record::collection) clock: &'a History,
    pub(in crate::record::collection) single: &'a [Cell],
    pub(in crate::record::collection) digest: &'a Digest,
}

/// A packed record with a decoded header and borrowed elements.
#[derive(Debug)]
pub(in crate::record::collection) struct Opened<'a> {
    pub(in crate::record::collection) clock: History,
    pub(in crate::record::collection) single: Vec<Cell>,
    pub(super) stored_digest: Option<Digest>,
    pub(super) base: Base,
    pub(super) len: usize,
    pub(super) elements: &'a [u8],
}

impl Packed {
    /// Appends the record.
    #[inline]
    pub(in crate::record::collection) fn encode(&self, header: Header<'_>, out: &mut Vec<u8>) {
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        let flags = flag(DEADLINE, header.deadline.is_some())
            | flag(CELLS, !header.single.is_empty())
            | flag(DIGEST, self.len > UNDIGESTED_MAX);
        out.extend_from_slice(&[PACKED, self.kind() as u8, flags]);
        if let Some(deadline) = header.deadline {
            put_varint(out, deadline.0);
        }
        general::encode_history(header.clock, out);
        put_varint(out, self.len as u64);
        put_varint(out, item::subtract(self.base.hlc, header.clock.last()));
        put_varint(out, u64::from(self.base.actor.0));
        if self.kind() == Kind::List {
            out.extend_from_slice(&self.base.origin.to_le_bytes());
        }
        if flags & CELLS != 0 {
            encode_single(header.single, out);
        }
        if flags & DIGEST != 0 {
            header.digest.encode(out);
        }
        out.extend_from_slice(&self.bytes);
    }
}

/// Reads up to the clock: kind, flags and deadline.
#[inline(always)]
#[allow(
    clippy::inline_always,
    reason = "a call would return the result through memory"
)]
fn begin(reader: &mut Reader<'_>) -> Result<(Kind, u8, Option<WallMs>), CodecError> {
    let (format, kind, flags) = (reader.byte()?, reader.byte()?, reader.byte()?);
    if format != PACKED {
        return Err(CodecError::UnknownFormat(format));
    }
    let kind = Kind::from_code(kind).filter(|kind| *kind != Kind::Stream);
    let kind = kind.filter(|kind| !is_single(*kind) && flags < 2 * DIGEST);
    let deadline = (flags & DEADLINE != 0).then(|| reader.varint().map(WallMs));
    Ok((
        kind.ok_or(CodecError::Unknown)?,
        flags,
        deadline.transpose()?,
    ))
}

impl<'a> Opened<'a> {
    /// Decodes the header only. Bytes from the disk also need [`Self::check`].
    #[inline]
    pub(in crate::record::collection) fn read(bytes: &'a [u8]) -> Result<Self, CodecError> {
        let reader = &mut Reader::new(bytes);
        let (kind, flags, _) = begin(reader)?;
        let clock = general::decode_history(reader)?;
        let len = usize::try_from(reader.varint()?).map_err(|_| CodecError::Unknown)?;
        let base = Base {
            kind,
            hlc: item::add(clock.last(), reader.varint()?),
            actor: general::decode_actor(reader)?,
            origin: match kind {
                Kind::List => reader.fixed_u64()?,
                _ => 0,
            },
            ms: 0,
        };
        let single = match flags & CELLS {
            0 => Vec::new(),
            _ => decode_single(reader)?,
        };
        let stored_digest = match flags & DIGEST {
            0 => None,
            _ => Some(Digest::decode(reader)?),
        };
        Ok(Self {
            clock,
            single,
            stored_digest,
            base,
            len,
            elements: reader.rest(),
        })
    }

    /// Checks that all elements decode, and that there are as many as the header says.
    pub(in crate::record::collection) fn check(&self) -> Result<(), CodecError> {
        let (mut count, mut end) = (0, 0);
        for item in Items::new(&self.base, self.elements, 0) {
            item.check()?;
            (count, end) = (count + 1, item.at().end);
        }
        if end < self.elements.len() || count < self.len {
            return Err(CodecError::Truncated);
        }
        let is_canonical = count == self.len && count > 0;
        is_canonical.then_some(()).ok_or(CodecError::NotCanonical)
    }

    /// The digest of all live dots.
    #[inline]
    pub(in crate::record::collection) fn digest(&self) -> Digest {
        if let Some(stored) = &self.stored_digest {
            return stored.clone();
        }
        let mut digest = Digest::default();
        for item in Items::new(&self.base, self.elements, 0) {
            item.for_each_dot(|dot| digest.toggle(dot));
        }
        for version in self.single.iter().flat_map(|cell| &cell.versions) {
            digest.toggle(version.dot);
        }
        digest
    }

    /// A copy of the elements.
    #[inline]
    pub(in crate::record::collection) fn elements(&self) -> Packed {
        let mut bytes = Vec::with_capacity(self.elements.len() + item::ROOM);
        bytes.extend_from_slice(self.elements);
        Packed {
            base: self.base,
            len: self.len,
            bytes,
        }
    }
}

/// When the packed collection in these bytes expires.
#[inline]
pub fn deadline(bytes: &[u8]) -> Option<WallMs> {
    begin(&mut Reader::new(bytes)).ok()?.2
}

/// [`Collection::digest`](crate::record::Collection::digest) of a packed record in the memtable.
pub fn digest(bytes: &[u8], actors: &[Actor]) -> Option<u64> {
    Opened::read(bytes).ok()?.digest().value(actors)
}

/// What identifies the state of a record.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    pub digest: u64,
    /// The time of the latest write that the record has seen.
    pub last_write: Hlc,
    /// False if the record certainly has no TTL.
    pub may_expire: bool,
}

/// Summarizes the packed collection in these bytes.
pub fn summary(bytes: &[u8], actors: &[Actor]) -> Option<Summary> {
    let opened = Opened::read(bytes).ok()?;
    Some(Summary {
        digest: opened.digest().value(actors)?,
        last_write: opened.clock.last(),
        may_expire: !opened.single.is_empty(),
    })
}

/// Whether the deadline of the packed collection in these bytes is a leftover of a deleted one.
pub fn has_leftover(bytes: &[u8]) -> bool {
    Opened::read(bytes)
        .is_ok_and(|it| has_only_joins(&it.single) && is_leftover(&it.single, &it.digest()))
}
