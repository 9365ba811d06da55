//! A local write of one element, made from the bytes of a short packed record.
//!
//! It yields the same dot, clock and delta as [`Collection::put`], but builds no [`Collection`]. It copies the record
//! and replaces the parts that change. `engine/keyspace/collection/single_element.rs` tests it against the general
//! path.

use std::ops::Range;

use super::item::{self, Base, Items, Stamps};
use super::record::{DIGEST, UNDIGESTED_MAX};
use super::{New, offset_for};
use crate::record::Kind;
use crate::record::codec::{PACKED, general};
#[cfg(doc)]
use crate::record::collection::Collection;
use crate::record::collection::ElementKey;
use crate::record::collection::memory::digest::Digest;
use crate::record::collection::sync::puts::PutElement;
use crate::record::collection::sync::trim::KEPT_ACTORS;
use crate::types::{ActorIndex, Hlc};
use crate::version::wire::{Reader, put_varint, varint_len};
use crate::version::{Dot, Interval};

/// So short a record has fewer elements than any type may pack, because each takes at least five bytes. It also has
/// room for an element of this size.
const RECORD_BYTES_MAX: usize = 512;

/// A write of a hash field, or of a member of a set or sorted set.
#[derive(Clone, Copy, Debug)]
pub struct LocalPut<'a> {
    pub kind: Kind,
    pub name: &'a [u8],
    /// As a version stores it.
    pub value: &'a [u8],
    /// The writer. Its new interval must be allowed to extend its last one.
    pub actor: ActorIndex,
    pub element_key: &'a ElementKey,
}

/// What a write has done to the value of its element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutEffect {
    Added,
    Changed,
    /// Only its dot is new.
    Same,
}

/// The result of [`LocalPut::apply`].
#[derive(Clone, Copy, Debug)]
pub struct Applied<'a> {
    /// The new version.
    pub put: PutElement<'a>,
    /// What the write adds to the clock.
    pub interval: Interval,
    /// The time of the version that it replaces, which the same actor wrote.
    pub replaced: Option<Hlc>,
    pub effect: PutEffect,
}

/// What a write needs to know of an encoded clock.
struct Clock {
    /// The end of the latest interval of any actor.
    last: Hlc,
    /// The writer's last interval.
    own: Interval,
    /// The bytes of the record that follow that interval.
    bytes_behind: usize,
}

impl Clock {
    /// `None`: the actor has not written, or the clock is so long that a write may have to trim it.
    #[inline]
    fn read(reader: &mut Reader<'_>, actor: ActorIndex) -> Option<Self> {
        let actors = reader.varint().ok().filter(|it| *it < KEPT_ACTORS as u64)?;
        let (mut last, mut own) = (Hlc(0), None);
        for _ in 0..actors {
            let is_own = general::decode_actor(reader).ok()? == actor;
            let mut latest = Interval::only(Hlc(0));
            reader.intervals(|interval| latest = interval).ok()?;
            last = last.max(latest.to);
            if is_own {
                own = Some((latest, reader.rest().len()));
            }
        }
        own.map(|(own, bytes_behind)| Self {
            last,
            own,
            bytes_behind,
        })
    }
}

impl<'a> LocalPut<'a> {
    /// Appends the new record to `out`. `tick` gives the time of the write.
    ///
    /// Returns `None` unless the record has no TTL, and the element is new or has one plain version by this actor.
    #[inline]
    pub fn apply(
        self,
        record: &[u8],
        tick: impl FnOnce() -> Hlc,
        out: &mut Vec<u8>,
    ) -> Option<Applied<'a>> {
        let (kind, name, value) = (self.kind, self.name, self.value);
        let [PACKED, stored_kind, flags @ (0 | DIGEST), rest @ ..] = record else {
            return None;
        };
        let is_short = record.len().max(name.len() + value.len()) <= RECORD_BYTES_MAX;
        if *stored_kind != kind as u8 || !is_short {
            return None;
        }
        let reader = &mut Reader::new(rest);
        let clock = Clock::read(reader, self.actor)?;
        let clock_end = record.len() - reader.rest().len();
        let len = reader.varint().ok()?;
        let base = Base {
            hlc: item::add(clock.last, reader.varint().ok()?),
            actor: general::decode_actor(reader).ok()?,
            ..Base::new(kind)
        };
        let digest = (*flags == DIGEST).then(|| Digest::decode(reader));
        let (digest, elements) = (digest.transpose().ok()?, reader.rest());
        let item = Items::new(&base, elements, 0).named(name);
        let (old, effect) = match &item {
            Some(item) if item.has_value(value) => (Some(item.as_put()?), PutEffect::Same),
            Some(item) => (Some(item.as_put()?), PutEffect::Changed),
            // The record would need its first digest.
            None if len == UNDIGESTED_MAX as u64 => return None,
            None => (None, PutEffect::Added),
        };
        if old.is_some_and(|old| old.dot.actor != self.actor || old.dot.hlc > clock.own.to) {
            return None;
        }
        let hlc = Some(tick()).filter(|hlc| *hlc > clock.last)?;
        let dot = Dot::new(self.actor, hlc);
        let created = old
            .filter(|_| kind == Kind::Hash)
            .map_or(hlc, |old| old.created);

        // An interval ends with its length.
        let own_end = record.len() - clock.bytes_behind;
        let length_at = own_end - varint_len(clock.own.to.0 - clock.own.from.0);
        out.extend_from_slice(record.get(..length_at)?);
        put_varint(out, hlc.0 - clock.own.from.0);
        out.extend_from_slice(record.get(own_end..clock_end)?);
        put_varint(out, len + u64::from(old.is_none()));
        put_varint(out, item::subtract(base.hlc, hlc));
        put_varint(out, u64::from(base.actor.0));
        if let Some(mut digest) = digest {
            match old {
                Some(old) => digest.replace(old.dot, hlc),
                None => digest.toggle(dot),
            }
            digest.encode(out);
        }
        let new = New::plain(name, value, Stamps { dot, created });
        let old_bytes = item.map(|item| item.at());
        let offset = match &old_bytes {
            Some(old) if kind != Kind::SortedSet || effect == PutEffect::Same => old.start,
            _ => offset_for(&base, elements, new, self.element_key),
        };
        let old_bytes = old_bytes.unwrap_or(offset..offset);
        copy_except(elements, 0..offset, &old_bytes, out)?;
        item::encode(&base, new, out);
        copy_except(elements, offset..elements.len(), &old_bytes, out)?;
        Some(Applied {
            put: PutElement {
                name,
                dot,
                created,
                value,
            },
            interval: Interval {
                from: Hlc(clock.own.to.0 + 1),
                to: hlc,
            },
            replaced: old.map(|old| old.dot.hlc),
            effect,
        })
    }
}

/// Appends a range of `bytes`, without `omitted` if that lies within it.
#[inline]
fn copy_except(
    bytes: &[u8],
    mut range: Range<usize>,
    omitted: &Range<usize>,
    out: &mut Vec<u8>,
) -> Option<()> {
    if range.contains(&omitted.start) {
        out.extend_from_slice(bytes.get(range.start..omitted.start)?);
        range.start = omitted.end;
    }
    out.extend_from_slice(bytes.get(range)?);
    Some(())
}
