//! The encoding of one packed element. All numbers are LEB128 unless a width is given.
//!
//! ```text
//! | name length | value length | 2 × trailer length + has flags | name | value | trailer |
//! trailer: | [flags 1] | hlc | [actor] | [created] | [ms] | [origin 8] | [versions] |
//! ```
//!
//! The three lengths let a scan skip an element without decoding it. `hlc`, `created` and `ms` are zigzag differences
//! from the [`Base`], so the dot of a typical element takes one to five bytes. The flags say which optional fields
//! follow; three of them are free for more data per element.
//!
//! The name of a list element omits the end of its position, which is `0 | created | origin`. That of a stream's entry
//! is only its sequence number, and `origin` is its run. A score omits the low bytes of its bits that are zero.

use std::ops::Range;

use super::{New, Packed};
use crate::datatypes::ordered::Name;
use crate::datatypes::position::{self, Position};
use crate::record::Kind;
use crate::record::codec::{CodecError, general};
use crate::record::collection::memory::element::prefix;
use crate::record::collection::{Brief, Element, ElementKey, ElementValue};
use crate::record::counter::Versions;
use crate::record::stream::name::{join_entry, place, place_of_split, split_entry};
use crate::types::{ActorIndex, Hlc};
use crate::version::Dot;
use crate::version::wire::{Reader, put_varint, varint_len};

/// The dot's actor is not the base's.
const ACTOR: u8 = 1;
/// The element was not created at the time of its dot.
const CREATED: u8 = 2;
/// The position of a list element does not end with the base's origin.
const ORIGIN: u8 = 4;
/// The element has siblings or increments. All its versions follow, as in the general form of a record. In a leaf, a
/// `ShortExtra` takes their place.
const VERSIONS: u8 = 8;
/// The element is an entry of a stream. Only a leaf has those, so no stored record has this flag.
const ENTRY: u8 = 16;

/// Spare capacity that lets a typical write proceed without another allocation.
pub(super) const ROOM: usize = 256;

/// The reference values against which elements are encoded. They come from the first element that was packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::record::collection) struct Base {
    pub(super) kind: Kind,
    pub(super) actor: ActorIndex,
    pub(super) hlc: Hlc,
    /// In a list, the actor ID with which positions end. In a stream, the run of its entries.
    pub(super) origin: u64,
    /// In a stream, the first number of an entry's ID.
    pub(super) ms: u64,
}

impl Base {
    /// The base of no elements.
    #[inline]
    pub(in crate::record::collection) fn new(kind: Kind) -> Self {
        Self {
            kind,
            actor: ActorIndex(0),
            hlc: Hlc(0),
            origin: 0,
            ms: 0,
        }
    }

    /// The base for the element with this name and dot.
    pub(super) fn of(kind: Kind, name: &[u8], dot: Dot) -> Self {
        let (ms, origin) = match kind {
            Kind::List => split_position(name).map_or_default(|(.., origin)| (0, origin)),
            Kind::Stream => split_entry(name).map_or_default(|(ms, _, run)| (ms, run)),
            _ => (0, 0),
        };
        Self {
            kind,
            actor: dot.actor,
            hlc: dot.hlc,
            origin,
            ms,
        }
    }
}

/// When an element was written and created.
#[derive(Clone, Copy, Debug)]
pub(in crate::record::collection) struct Stamps {
    /// The dot of the value that is shown.
    pub(in crate::record::collection) dot: Dot,
    /// The creation time of a hash field (see [`order`](crate::record::collection::memory::order)), or else the time of
    /// the dot.
    pub(in crate::record::collection) created: Hlc,
}

/// A stored element, with its trailer not yet decoded.
#[derive(Clone, Copy, Debug)]
pub(in crate::record::collection) struct Item<'a> {
    base: &'a Base,
    pub(super) start: usize,
    end: usize,
    /// A field, a member, or a part of the name of a list element or a stream's entry.
    pub(in crate::record::collection) name: &'a [u8],
    /// The value of a field or of a list element.
    pub(in crate::record::collection) value: &'a [u8],
    trailer: &'a [u8],
    has_flags: bool,
}

struct Trailer<'a> {
    stamps: Stamps,
    /// `Some` for an entry of a stream.
    ms: Option<u64>,
    origin: u64,
    versions: &'a [u8],
}

impl<'a> Item<'a> {
    /// The element's byte range.
    #[inline]
    pub(in crate::record::collection) fn at(&self) -> Range<usize> {
        self.start..self.end
    }

    /// Reads the beginning of the trailer: the flags and the dot. A digest needs no more.
    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "a call would return the result through memory"
    )]
    fn decode_dot(&self, reader: &mut Reader<'_>) -> Result<(u8, Dot), CodecError> {
        let flags = if self.has_flags { reader.byte()? } else { 0 };
        let hlc = add(self.base.hlc, reader.medium_varint()?);
        let actor = match flags & ACTOR {
            0 => self.base.actor,
            _ => {
                ActorIndex(u32::try_from(reader.medium_varint()?).map_err(|_| CodecError::Unknown)?)
            }
        };
        Ok((flags, Dot::new(actor, hlc)))
    }

    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "a call would return the result through memory"
    )]
    fn decode_trailer(&self) -> Result<Trailer<'a>, CodecError> {
        let (base, mut reader) = (self.base, Reader::new(self.trailer));
        let (mut flags, dot) = self.decode_dot(&mut reader)?;
        let (mut created, mut origin) = (dot.hlc, base.origin);
        if flags & CREATED != 0 {
            created = add(base.hlc, reader.medium_varint()?);
        }
        let mut ms = None;
        if flags & ENTRY != 0 && base.kind == Kind::Stream {
            ms = Some(add(Hlc(base.ms), reader.medium_varint()?).0);
            flags &= !ENTRY;
        }
        if flags & ORIGIN != 0 {
            origin = reader.fixed_u64()?;
        }
        if flags >= 2 * VERSIONS || (flags & VERSIONS == 0) != reader.is_empty() {
            return Err(CodecError::Unknown);
        }
        Ok(Trailer {
            stamps: Stamps { dot, created },
            ms,
            origin,
            versions: reader.rest(),
        })
    }

    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "a call would return the result through memory"
    )]
    fn trailer(&self) -> Trailer<'a> {
        self.decode_trailer().expect(CHECKED)
    }

    /// Checks an element that comes from the disk. The other methods rely on that.
    pub(super) fn check(&self) -> Result<(), CodecError> {
        if self.base.kind == Kind::SortedSet && self.value.len() > 8 {
            return Err(CodecError::NotCanonical);
        }
        match self.decode_trailer()?.versions {
            [] => Ok(()),
            versions => decode_versions(versions).map(drop),
        }
    }

    #[inline]
    pub(in crate::record::collection) fn stamps(&self) -> Stamps {
        self.trailer().stamps
    }

    /// The element's stamps, if it has only one plain version.
    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "a call would return the result through memory"
    )]
    pub(in crate::record::collection) fn as_put(&self) -> Option<Stamps> {
        let trailer = self.trailer();
        trailer.versions.is_empty().then_some(trailer.stamps)
    }

    /// Plans an in-place overwrite of this plain element, whose stamps are `old`. Returns `None` if its actor, length,
    /// flags or place in the order would change.
    #[inline]
    pub(in crate::record::collection) fn patch(
        &self,
        old: Stamps,
        new: Stamps,
        value: &[u8],
    ) -> Option<Patch> {
        let is_first = |stamps: Stamps| stamps.created == stamps.dot.hlc;
        let keeps_flags = match self.base.kind {
            Kind::Hash => old.created == new.created && is_first(old) == is_first(new),
            Kind::Set => is_first(old) && is_first(new),
            _ => false,
        };
        let hlc = subtract(new.dot.hlc, self.base.hlc);
        let trailer = self.end - self.trailer.len();
        let fits = keeps_flags
            && old.dot.actor == new.dot.actor
            && value.len() == self.value.len()
            && varint_len(hlc) == varint_len(subtract(old.dot.hlc, self.base.hlc));
        fits.then(|| Patch {
            value_at: trailer - value.len(),
            hlc_at: trailer + usize::from(self.has_flags),
            hlc,
        })
    }

    /// Calls `visit` with each live dot.
    #[inline]
    pub(in crate::record::collection) fn for_each_dot(&self, mut visit: impl FnMut(Dot)) {
        let (flags, dot) = self
            .decode_dot(&mut Reader::new(self.trailer))
            .expect(CHECKED);
        if flags & VERSIONS == 0 {
            return visit(dot);
        }
        match self.trailer().versions {
            [0, ..] => visit(dot),
            _ => self.versions().iter().for_each(|it| visit(it.dot)),
        }
    }

    /// The score of a member of a sorted set.
    #[inline]
    pub(in crate::record::collection) fn score(&self) -> f64 {
        score_of(self.value)
    }

    /// Whether it shows this value, which is given as a version stores it.
    #[inline]
    pub(super) fn has_value(&self, value: &[u8]) -> bool {
        match self.base.kind {
            Kind::SortedSet => self.score().to_le_bytes() == value,
            _ => self.value == value,
        }
    }

    /// Its whole name.
    #[inline]
    pub(in crate::record::collection) fn full_name(&self) -> Name<'a> {
        match self.base.kind {
            Kind::List => self.position(),
            Kind::Stream if self.has_flags => self.stream_name(),
            _ => Name::Stored(self.name),
        }
    }

    /// The place of a list element or of a stream's element. It needs no copy of the name.
    pub(super) fn ordinal_place(&self) -> u64 {
        if self.base.kind == Kind::Stream {
            let ms = self.has_flags.then(|| self.trailer().ms).flatten();
            return ms.map_or_else(|| place(self.name), |ms| place_of_split(ms, self.name));
        }
        if let Some(first) = self.name.first_chunk() {
            return u64::from_be_bytes(*first);
        }
        // A zero byte and the time follow the digits.
        let digits = self
            .name
            .iter()
            .fold(0, |all, it| all << 8 | u64::from(*it));
        let bits = 8 * self.name.len() as u32;
        digits.unbounded_shl(64 - bits) | self.stamps().created.0.unbounded_shr(bits + 8)
    }

    fn position(&self) -> Name<'a> {
        let Trailer { stamps, origin, .. } = self.trailer();
        let dot = (stamps.created.0, origin);
        Name::Built(position::finished(Position::from(self.name), dot))
    }

    fn stream_name(&self) -> Name<'a> {
        let Trailer { ms, origin, .. } = self.trailer();
        ms.map_or(Name::Stored(self.name), |ms| {
            Name::Built(Position::from(&join_entry(ms, self.name, origin)))
        })
    }

    /// A copy of the value that it shows.
    #[inline]
    pub(super) fn shown(&self) -> ElementValue {
        match self.base.kind {
            Kind::SortedSet => ElementValue::from_bytes(Kind::SortedSet, &score_bits(self.value)),
            _ => ElementValue::Bytes(self.value.into()),
        }
    }

    /// All its versions, by dot.
    pub(in crate::record::collection) fn versions(&self) -> Versions {
        match self.trailer().versions {
            // Versions have neither a place nor a name.
            [] | [0, ..] => self.named_element(0, b"").versions(),
            versions => decode_versions(versions).expect(CHECKED),
        }
    }

    /// Decodes the element.
    pub(in crate::record::collection) fn element(&self, key: &ElementKey) -> Element {
        let name = self.full_name();
        self.named_element(prefix(self.base.kind, &name, key), &name)
    }

    /// Like [`Self::element`], given its place and its whole name.
    #[inline]
    pub(super) fn named_element(&self, place: u64, name: &[u8]) -> Element {
        self.with_parts(place, name.into(), self.shown())
    }

    /// An element with this one's metadata.
    #[inline]
    pub(super) fn with_parts(&self, place: u64, name: Brief, value: ElementValue) -> Element {
        let Trailer {
            stamps, versions, ..
        } = self.trailer();
        let (kind, element) = (self.base.kind, Element::new(place, name, stamps.dot, value));
        match versions {
            [] if kind == Kind::Hash => element.created_at(stamps.created),
            [] => element,
            [0, ..] => element.with_short_extra(versions),
            _ => element.with_versions(kind, decode_versions(versions).expect(CHECKED)),
        }
    }
}

/// An overwrite of an element's value and dot in place.
#[derive(Clone, Copy, Debug)]
pub(in crate::record::collection) struct Patch {
    value_at: usize,
    hlc_at: usize,
    hlc: u64,
}

impl Packed {
    /// Applies a patch with the value that it was made for.
    #[inline]
    pub(in crate::record::collection) fn apply(&mut self, patch: Patch, value: &[u8]) {
        patch.apply(&mut self.bytes, value);
    }
}

impl Patch {
    /// The same patch for an element whose end has moved.
    #[inline]
    pub(super) fn moved(self, old_end: usize, new_end: usize) -> Self {
        Self {
            value_at: self.value_at + new_end - old_end,
            hlc_at: self.hlc_at + new_end - old_end,
            hlc: self.hlc,
        }
    }

    #[inline]
    #[allow(
        clippy::indexing_slicing,
        reason = "`Item::patch` has checked both lengths"
    )]
    pub(super) fn apply(self, bytes: &mut [u8], value: &[u8]) {
        let (mut at, mut hlc) = (self.hlc_at, self.hlc);
        bytes[self.value_at..][..value.len()].copy_from_slice(value);
        while hlc >= 0x80 {
            bytes[at] = hlc as u8 | 0x80;
            (at, hlc) = (at + 1, hlc >> 7);
        }
        bytes[at] = hlc as u8;
    }
}

const CHECKED: &str =
    "packed elements are encoded here, or checked when they are read from the disk";

fn decode_versions(bytes: &[u8]) -> Result<Versions, CodecError> {
    let mut reader = Reader::new(bytes);
    let versions = general::decode_versions(&mut reader)?;
    let is_whole = reader.is_empty() && !versions.is_empty();
    is_whole.then_some(versions).ok_or(CodecError::NotCanonical)
}

/// Stored elements in their order. The iterator ends early at bytes that are truncated.
#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Items<'a> {
    base: &'a Base,
    bytes: &'a [u8],
    next: usize,
}

impl<'a> Items<'a> {
    #[inline]
    pub(super) fn new(base: &'a Base, bytes: &'a [u8], next: usize) -> Self {
        Self { base, bytes, next }
    }

    /// The next element with this stored name. Short elements are skipped by their lengths alone.
    #[inline(always)]
    #[allow(
        clippy::inline_always,
        reason = "a call would return the result through memory"
    )]
    pub(super) fn named(mut self, name: &[u8]) -> Option<Item<'a>> {
        while let Some([a, b, c, rest @ ..]) = self.bytes.get(self.next..)
            && (a | b | c) < 0x80
        {
            if same(rest.get(..usize::from(*a))?, name) {
                return self.next();
            }
            self.next += 3 + usize::from(*a) + usize::from(*b) + usize::from(c >> 1);
        }
        self.find(|item| same(item.name, name))
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        let (lengths, rest) = match self.bytes.get(self.next..)? {
            [] => return None,
            [a, b, c, rest @ ..] if (a | b | c) < 0x80 => {
                ([usize::from(*a), usize::from(*b), usize::from(*c)], rest)
            }
            bytes => long_lengths(bytes)?,
        };
        let (name, rest) = rest.split_at_checked(lengths[0])?;
        let (value, rest) = rest.split_at_checked(lengths[1])?;
        let (trailer, rest) = rest.split_at_checked(lengths[2] >> 1)?;
        let end = self.bytes.len() - rest.len();
        Some(Item {
            base: self.base,
            start: std::mem::replace(&mut self.next, end),
            end,
            name,
            value,
            trailer,
            has_flags: lengths[2] & 1 == 1,
        })
    }
}

#[inline(never)]
fn long_lengths(bytes: &[u8]) -> Option<([usize; 3], &[u8])> {
    let mut reader = Reader::new(bytes);
    let mut length = || usize::try_from(reader.varint().ok()?).ok();
    let lengths = [length()?, length()?, length()?];
    Some((lengths, reader.rest()))
}

/// Appends an element.
#[inline]
pub(super) fn encode(base: &Base, new: New<'_>, out: &mut Vec<u8>) {
    let (mut name, mut value) = (new.name, new.value);
    let (Stamps { dot, mut created }, mut origin) = (new.stamps, base.origin);
    let mut ms = None;
    match base.kind {
        Kind::Stream => {
            if let Some((first, sequence, run)) = split_entry(name) {
                (ms, name, origin) = (Some(subtract(Hlc(first), Hlc(base.ms))), sequence, run);
            }
        }
        Kind::List => {
            let parts = split_position(name).expect("only lists of positions are packed");
            (name, created, origin) = parts;
        }
        Kind::SortedSet => {
            while let [0, rest @ ..] = value {
                value = rest;
            }
        }
        _ => {}
    }
    let (hlc, since) = (subtract(dot.hlc, base.hlc), subtract(created, base.hlc));
    let actor = u64::from(dot.actor.0);
    let (mut flags, mut trailer) = (0, varint_len(hlc));
    let mut note = |flag: u8, is_set: bool, length: usize| {
        if is_set {
            flags |= flag;
            trailer += length;
        }
    };
    note(ACTOR, dot.actor != base.actor, varint_len(actor));
    note(CREATED, created != dot.hlc, varint_len(since));
    note(ENTRY, ms.is_some(), ms.map_or(0, varint_len));
    note(ORIGIN, origin != base.origin, 8);
    note(VERSIONS, !new.versions.is_empty(), new.versions.len());
    let has_flags = usize::from(flags != 0);
    put_varint(out, name.len() as u64);
    put_varint(out, value.len() as u64);
    put_varint(out, ((trailer + has_flags) << 1 | has_flags) as u64);
    out.extend_from_slice(name);
    out.extend_from_slice(value);
    if flags != 0 {
        out.push(flags);
    }
    put_varint(out, hlc);
    if flags & ACTOR != 0 {
        put_varint(out, actor);
    }
    if flags & CREATED != 0 {
        put_varint(out, since);
    }
    if let Some(ms) = ms {
        put_varint(out, ms);
    }
    if flags & ORIGIN != 0 {
        out.extend_from_slice(&origin.to_le_bytes());
    }
    if flags & VERSIONS != 0 {
        out.extend_from_slice(new.versions);
    }
}

/// Compares two names. Names of one collection often differ only at the end, so the last byte is compared first.
#[inline]
pub(super) fn same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.last() == other.last() && one == other
}

/// The digits of a position, and the time and actor ID with which it ends.
#[inline]
pub(super) fn split_position(position: &[u8]) -> Option<(&[u8], Hlc, u64)> {
    let (rest, origin) = position.split_last_chunk()?;
    let (rest, hlc) = rest.split_last_chunk()?;
    let (hlc, origin) = (u64::from_be_bytes(*hlc), u64::from_be_bytes(*origin));
    Some((rest.strip_suffix(&[0])?, Hlc(hlc), origin))
}

/// Whether a list element of this name can be packed.
pub(in crate::record::collection) fn is_position(name: &[u8]) -> bool {
    split_position(name).is_some()
}

/// Restores the zero bytes that the encoding of a score omits.
fn score_bits(high: &[u8]) -> [u8; 8] {
    let bits = high
        .iter()
        .fold(0, |bits, byte| bits >> 8 | u64::from(*byte) << 56);
    bits.to_le_bytes()
}

/// Decodes a stored score, which consists of the high bytes of a little-endian `f64`.
#[inline]
pub(super) fn score_of(high: &[u8]) -> f64 {
    ElementValue::from_bytes(Kind::SortedSet, &score_bits(high)).score()
}

/// The zigzag difference of two times.
#[inline]
pub(super) fn subtract(hlc: Hlc, base: Hlc) -> u64 {
    let difference = hlc.0.wrapping_sub(base.0) as i64;
    (difference << 1 ^ difference >> 63) as u64
}

/// The inverse of [`subtract`].
#[inline]
pub(super) fn add(base: Hlc, difference: u64) -> Hlc {
    let difference = difference >> 1 ^ (difference & 1).wrapping_neg();
    Hlc(base.0.wrapping_add(difference))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_leaves_the_same_bytes_as_encoding() {
        let stamps = |actor, hlc, created| Stamps {
            dot: Dot::new(ActorIndex(actor), Hlc(hlc)),
            created: Hlc(created),
        };
        let times = [1, 999, 1_063, 1_064, 1 << 30, (1 << 30) + 1, u64::MAX >> 1];
        let all = times
            .into_iter()
            .flat_map(|at| [stamps(0, at, at), stamps(0, at, 1), stamps(1, at, 1)]);
        let writes: Vec<(Stamps, &str)> = all
            .flat_map(|it| [(it, "x"), (it, "y"), (it, "zz")])
            .collect();
        for kind in [Kind::Hash, Kind::Set] {
            let packed = |(middle, value): (Stamps, &str)| {
                let mut packed = Packed::new(kind);
                packed.append(New::plain(b"a", b"", stamps(0, 1_000, 1_000)));
                packed.append(New::plain(b"b", value.as_bytes(), middle));
                packed.append(New::plain(b"c", b"", stamps(0, 1_001, 1_001)));
                packed
            };
            let mut patches = 0;
            for old in &writes {
                for new in &writes {
                    let (mut patched, value) = (packed(*old), new.1.as_bytes());
                    let patch = patched.find(b"b").unwrap().patch(old.0, new.0, value);
                    if let Some(patch) = patch {
                        patched.apply(patch, value);
                        assert_eq!(patched, packed(*new), "{old:?} to {new:?}");
                        patches += usize::from(old.0.dot != new.0.dot);
                    }
                }
            }
            assert!(patches > 0);
        }
    }
}
