//! The fast path for the most common delta, which only writes (*puts*) elements with one version each. A replica merges
//! such a delta straight from its encoded bytes.

use smallvec::SmallVec;

use crate::record::Kind;
use crate::record::codec::{CodecError, general};
use crate::record::collection::delta::{self, FORMAT};
use crate::record::collection::memory::order::{self, Created};
use crate::record::collection::views::Merger;
use crate::record::collection::{ElementValue, is_single};
use crate::types::injected::{Bug, is_injected};
use crate::types::{ActorIndex, Hlc};
use crate::version::wire::{Reader, put_intervals, put_varint};
use crate::version::{Dot, History, Interval};

/// A delta that only puts elements. The history covers every dot.
#[derive(Clone, Debug)]
pub struct Puts<'a> {
    /// The dots that the delta adds to the key's causal history.
    pub history: History,
    pub kind: Kind,
    /// Sorted by name, and never empty.
    pub elements: SmallVec<PutElement<'a>, 8>,
}

/// One element of [`Puts`].
#[derive(Clone, Copy, Debug)]
pub struct PutElement<'a> {
    pub(in crate::record::collection) name: &'a [u8],
    pub dot: Dot,
    pub(in crate::record::collection) created: Hlc,
    pub(in crate::record::collection) value: &'a [u8],
}

impl<'a> Puts<'a> {
    /// Reads a delta and renumbers its actors. `None`: it is another kind of delta, or it is damaged.
    #[inline]
    pub fn read(
        bytes: &'a [u8],
        rename: impl Fn(ActorIndex) -> Option<ActorIndex>,
    ) -> Option<Self> {
        let mut reader = Reader::new(bytes.strip_prefix(&[FORMAT, 0])?);
        let renamed = |actor| rename(actor).ok_or(CodecError::Unknown);
        let history = general::decode_renamed(&mut reader, renamed).ok()?;
        let count = reader.varint().ok()?;
        let kind = Kind::from_code(*reader.rest().first()?).filter(|kind| !is_single(*kind))?;
        let mut puts = Self {
            history,
            kind,
            elements: SmallVec::new(),
        };
        for _ in 0..count {
            let (of, name, version) = general::put_cell(&mut reader)?;
            let (dot, expiry, value) = version?;
            let dot = Dot::new(rename(dot.actor)?, dot.hlc);
            let is_sorted = puts.elements.last().is_none_or(|last| last.name < name);
            if of != kind || !is_sorted || !puts.history.covers(dot) {
                return None;
            }
            let created = order::decode_created(kind, expiry, dot.hlc)?;
            puts.elements.push(PutElement {
                name,
                dot,
                created,
                value,
            });
        }
        reader.is_empty().then_some(puts)
    }

    /// Appends the delta, which a key with this `clock` has already merged.
    pub fn encode(&self, clock: &History, out: &mut Vec<u8>) {
        out.reserve(512);
        let history = delta::history_to_send(clock, &self.history);
        delta::head(false, history, self.elements.len(), out);
        for element in &self.elements {
            element.encode(self.kind, out);
        }
    }
}

impl<'a> PutElement<'a> {
    /// The first version of an element.
    #[inline]
    pub fn new(name: &'a [u8], dot: Dot, value: &'a [u8]) -> Self {
        Self {
            name,
            dot,
            created: dot.hlc,
            value,
        }
    }

    /// Appends a delta of this put alone. Its history is `interval`, and an earlier version of the same actor if the
    /// put has `replaced` one.
    #[inline]
    pub fn encode_delta(
        &self,
        kind: Kind,
        mut interval: Interval,
        replaced: Option<Hlc>,
        out: &mut Vec<u8>,
    ) {
        let apart = replaced.filter(|hlc| hlc.0 + 1 < interval.from.0);
        if let (Some(adjacent), None) = (replaced, apart) {
            interval.from = adjacent;
        }
        // No flags, and one actor.
        out.extend_from_slice(&[FORMAT, 0, 1]);
        put_varint(out, u64::from(self.dot.actor.0));
        match apart {
            Some(hlc) => put_intervals(out, [Interval::only(hlc), interval].into_iter()),
            None => put_intervals(out, std::iter::once(interval)),
        }
        // One cell.
        out.push(1);
        self.encode(kind, out);
    }

    /// Appends it as a cell of a delta.
    #[inline]
    pub(in crate::record::collection) fn encode(&self, kind: Kind, out: &mut Vec<u8>) {
        delta::cell_head(kind, self.name, 1, out);
        let expiry = order::encode_created(self.created, self.dot.hlc);
        general::encode_put_version(self.dot, expiry, self.value, out);
    }
}

impl Merger<'_> {
    /// Like [`Self::merge`], for a delta whose dots no floor and no flush marker covers.
    ///
    /// Returns false if the delta needs the general merge, for example because its sender had not seen the version that
    /// it replaces. A collection in tree form is then unchanged. A packed one may be partly changed, and the caller
    /// must drop that copy.
    #[inline]
    pub fn take_puts(&mut self, puts: &Puts<'_>) -> bool {
        if is_injected(Bug::ClockComesAlone) {
            return false;
        }
        if puts.elements.len() > 1 && !self.0.is_packed() {
            return false;
        }
        for put in &puts.elements {
            let value = ElementValue::from_bytes(puts.kind, put.value);
            let version = (put.dot, Created::At(put.created), value);
            let goes = |old| puts.history.covers(old);
            if self.0.clock.covers(put.dot) {
                return false;
            }
            let stored = self.0.put_plain(puts.kind, put.name, version, goes);
            if stored.is_err() {
                return false;
            }
        }
        for (actor, interval) in puts.history.iter() {
            self.0.clock.insert(actor, interval);
        }
        true
    }
}
