//! One element: the winner of its cell, its increments added up, and whatever stands behind it.

use bytes::Bytes;
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use super::ElementKey;
use crate::datatypes::brief::Brief;
use crate::datatypes::ordered::Item;
use crate::record::codec::general;
use crate::record::counter::{Run, added_up, winner};
use crate::record::{Counts, Kind, Version};
use crate::types::{Hlc, WallMs};
use crate::version::{ActorTable, Dot};

/// The value of an element.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A hash's or a list's; empty in a set.
    Bytes(Brief),
    /// A sorted set's.
    Score(f64),
}

impl Value {
    /// The value of a set's member.
    pub fn none() -> Self {
        Self::Bytes(Brief::default())
    }

    /// The value that versions carry as these bytes. Scores that are none read as 0.
    pub fn from_bytes(kind: Kind, bytes: &[u8]) -> Self {
        if kind == Kind::SortedSet {
            let bits = bytes.try_into().map_or(0, u64::from_le_bytes);
            let score = f64::from_bits(bits);
            return Self::Score(if score.is_nan() { 0.0 } else { score });
        }
        Self::Bytes(bytes.into())
    }

    /// The bytes that versions carry.
    pub fn with_bytes<T>(&self, take: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Bytes(bytes) => take(bytes),
            Self::Score(score) => take(&score.to_bits().to_le_bytes()),
        }
    }

    /// The bytes; none of a score.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Score(_) => &[],
        }
    }

    /// The score; 0 for bytes. A version may carry the zero below 0, which nobody is shown.
    pub fn score(&self) -> f64 {
        match self {
            Self::Bytes(_) => 0.0,
            Self::Score(score) => *score + 0.0,
        }
    }
}

/// What few elements have.
#[derive(Clone, Debug)]
enum Extra {
    /// Its one version is a run of increments that nobody else has a part in.
    Run(Run),
    /// Siblings, or more about its one version.
    Siblings(Box<Siblings>),
    /// What is shown is a sum. All versions, by dot.
    Counted(Box<[Version]>),
}

#[derive(Clone, Debug, Default)]
struct Siblings {
    /// The winner's stamp, if it is not its dot's.
    stamp: Option<Hlc>,
    /// The winner's expiry.
    expiry: Option<WallMs>,
    /// The winner's value was dropped past its expiry.
    dropped: bool,
    /// The other siblings, by dot.
    others: SmallVec<[Version; 1]>,
}

/// See the module's head.
#[derive(Clone, Debug)]
pub struct Element {
    prefix: u64,
    name: Brief,
    dot: Dot,
    value: Value,
    extra: Option<Box<Extra>>,
}

impl Item for Element {
    fn prefix(&self) -> u64 {
        self.prefix
    }

    fn name(&self) -> &[u8] {
        &self.name
    }

    fn shared_name(&self) -> Brief {
        self.name.clone()
    }
}

/// Where an element stands: by its hash, and in a list by its position.
#[inline]
pub(super) fn prefix(kind: Kind, name: &[u8], key: &ElementKey) -> u64 {
    if kind != Kind::List {
        return SipHasher13::new_with_key(key).hash(name);
    }
    if let Some(first) = name.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    let mut first = [0; 8];
    for (to, from) in first.iter_mut().zip(name) {
        *to = *from;
    }
    u64::from_be_bytes(first)
}

impl Element {
    pub(super) fn new(prefix: u64, name: Brief, dot: Dot, value: Value) -> Self {
        Self {
            prefix,
            name,
            dot,
            value,
            extra: None,
        }
    }

    /// A plain one is written anew; the dot that it had.
    #[inline]
    pub(super) fn renew(&mut self, dot: Dot, value: Value) -> Dot {
        self.value = value;
        std::mem::replace(&mut self.dot, dot)
    }

    /// The element that shows the winner of these versions; none if there are none.
    pub(super) fn from_versions(
        kind: Kind,
        prefix: u64,
        name: &[u8],
        mut versions: SmallVec<[Version; 1]>,
        actors: &ActorTable,
    ) -> Option<Self> {
        if versions.iter().any(|version| !version.counts.is_none()) {
            return Self::counted(kind, prefix, name, versions, actors);
        }
        let shown = winner(&versions, actors)?.dot;
        let place = versions.iter().position(|version| version.dot == shown)?;
        let winner = versions.remove(place);
        let bytes = winner.value.as_deref();
        let extra = Siblings {
            stamp: Some(winner.stamp).filter(|stamp| *stamp != winner.dot.hlc),
            expiry: winner.expiry,
            dropped: bytes.is_none(),
            others: versions,
        };
        let needed = extra.stamp.is_some()
            || extra.expiry.is_some()
            || extra.dropped
            || !extra.others.is_empty();
        Some(Self {
            prefix,
            name: Brief::from(name),
            dot: winner.dot,
            value: Value::from_bytes(kind, bytes.unwrap_or_default()),
            extra: needed.then(|| Box::new(Extra::Siblings(Box::new(extra)))),
        })
    }

    /// The element that shows the sum of these.
    fn counted(
        kind: Kind,
        prefix: u64,
        name: &[u8],
        versions: SmallVec<[Version; 1]>,
        actors: &ActorTable,
    ) -> Option<Self> {
        let read = added_up(kind, &versions, actors);
        let shown = winner(&read, actors)?;
        let extra = match versions.as_slice() {
            [only] if only.counts.seen.is_empty() => only.counts.run.map(Extra::Run),
            _ => None,
        };
        Some(Self {
            prefix,
            name: Brief::from(name),
            dot: shown.dot,
            value: Value::from_bytes(kind, shown.value.as_deref().unwrap_or_default()),
            extra: Some(Box::new(
                extra.unwrap_or_else(|| Extra::Counted(versions.into_vec().into())),
            )),
        })
    }

    fn siblings(&self) -> Option<&Siblings> {
        match self.extra.as_deref()? {
            Extra::Siblings(siblings) => Some(siblings),
            Extra::Run(_) | Extra::Counted(_) => None,
        }
    }

    /// Does its cell say anything that only counters say?
    pub fn is_counted(&self) -> bool {
        matches!(
            self.extra.as_deref(),
            Some(Extra::Run(_) | Extra::Counted(_))
        )
    }

    /// Do other versions stand beside the one that is shown?
    pub(super) fn is_divided(&self) -> bool {
        self.siblings()
            .is_some_and(|siblings| !siblings.others.is_empty())
    }

    /// All versions, by dot.
    pub fn versions(&self) -> SmallVec<[Version; 1]> {
        if let Some(Extra::Counted(all)) = self.extra.as_deref() {
            return all.iter().cloned().collect();
        }
        let run = match self.extra.as_deref() {
            Some(Extra::Run(run)) => Some(*run),
            _ => None,
        };
        let siblings = self.siblings();
        let dropped = siblings.is_some_and(|siblings| siblings.dropped);
        let shown = Version {
            dot: self.dot,
            stamp: siblings.and_then(|s| s.stamp).unwrap_or(self.dot.hlc),
            expiry: siblings.and_then(|siblings| siblings.expiry),
            value: (!dropped).then(|| self.value.with_bytes(Bytes::copy_from_slice)),
            counts: Counts {
                run,
                ..Counts::default()
            },
        };
        let mut versions: SmallVec<[Version; 1]> = SmallVec::from_iter([shown]);
        if let Some(siblings) = siblings {
            versions.extend(siblings.others.iter().cloned());
            versions.sort_by_key(|version| version.dot);
        }
        versions
    }

    /// The name: field, member or position.
    pub fn element(&self) -> &[u8] {
        &self.name
    }

    pub(super) fn shared(&self) -> &Brief {
        &self.name
    }

    /// Takes it apart: its name, and the value that was shown.
    pub fn into_parts(self) -> (Brief, Value) {
        (self.name, self.value)
    }

    /// The value that is shown.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// The dot of the value that is shown.
    pub fn dot(&self) -> Dot {
        self.dot
    }

    /// Has it one version, with nothing but a dot and a value?
    pub(super) fn is_plain(&self) -> bool {
        self.extra.is_none()
    }

    /// Appends the only version of a plain element, as in the general form of a record.
    pub(super) fn encode_plain(&self, out: &mut Vec<u8>) {
        self.value
            .with_bytes(|value| general::encode_plain_version(self.dot, value, out));
    }

    /// All live dots.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        let (shown, others): (_, &[Version]) = match self.extra.as_deref() {
            None | Some(Extra::Run(_)) => (Some(self.dot), &[]),
            Some(Extra::Siblings(siblings)) => (Some(self.dot), &siblings.others),
            Some(Extra::Counted(all)) => (None, all),
        };
        let others = others.iter().map(|version| version.dot);
        shown.into_iter().chain(others)
    }

    /// Logical bytes: the element, its share of its leaf's slack, and what of name and value stands apart,
    /// with what the allocator adds.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        const SLOT: usize = size_of::<Element>() * 4 / 3;
        let value = match &self.value {
            Value::Bytes(bytes) => bytes.apart_bytes(),
            Value::Score(_) => 0,
        };
        let of = |version: &Version| {
            let seen = size_of_val(&*version.counts.seen);
            size_of::<Version>() + seen + version.value.as_ref().map_or(0, Bytes::len)
        };
        let extra = match self.extra.as_deref() {
            None => 0,
            Some(Extra::Run(_)) => size_of::<Extra>(),
            Some(Extra::Siblings(siblings)) => {
                let others = siblings.others.iter().map(of).sum::<usize>();
                size_of::<Extra>() + size_of::<Siblings>() + others
            }
            Some(Extra::Counted(all)) => size_of::<Extra>() + all.iter().map(of).sum::<usize>(),
        };
        SLOT + self.name.apart_bytes() + value + extra
    }
}
