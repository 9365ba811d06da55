//! One element of a collection, decoded: the value that readers see, and the versions from which it is derived. A
//! collection packs the elements that it is given, unless they are long.
//!
//! Most elements have one plain version, and store only its dot and value. `Extra` holds anything more.
//! [`Element::from_versions`] and [`Element::versions`] convert from and to the replicated form, [`Version`].
//!
//! A hash field also has a creation time, which gives a small hash its order. `Version` has no field for that time, so
//! it travels in `Version::expiry` (see `order`). In an element, creation times and TTLs are separate variants.

use bytes::Bytes;
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use super::order;
use super::packed::{New, Stamps};
use crate::datatypes::brief::Brief;
use crate::record::codec::general;
use crate::record::collection::expiry::field_ttl;
use crate::record::collection::{ElementKey, ElementValue};
use crate::record::counter::{Run, summed_values, winner};
use crate::record::{Counts, Kind, Version, stream};
use crate::types::{Hlc, WallMs};
use crate::version::wire::put_varint;
use crate::version::{ActorTable, Dot};

/// State that most elements do not need.
#[derive(Clone, Debug)]
enum Extra {
    /// The only version has overwritten a hash field that was created at this time.
    Created(Hlc),
    /// Its one version is a hash field with a TTL.
    Expiring { stamp: Hlc, at: WallMs },
    /// The only version is a run of increments, with no notes on other runs (see `record/counter.rs`).
    Run(Run),
    /// There are concurrent versions, or one version with metadata that fits no other variant.
    Siblings(Box<Siblings>),
    /// The visible value is a sum. Holds all versions, sorted by dot.
    Counted(Box<[Version]>),
    /// The visible value is the join of concurrent values of a stream's element. Holds all versions, sorted by dot.
    Joined(Box<[Version]>),
}

/// The metadata of the `lww` winner, whose dot and value are in the `Element`, and the versions that lost.
#[derive(Clone, Debug, Default)]
struct Siblings {
    /// The winner's stamp, if it is not its dot's.
    stamp: Option<Hlc>,
    /// The winner's `Version::expiry`, as it is: a TTL, or an encoded creation time.
    expiry: Option<WallMs>,
    /// The winner's value was dropped past its expiry.
    dropped: bool,
    /// The other siblings, by dot.
    others: SmallVec<Version, 1>,
}

/// A cell in memory, with its visible value precomputed: the `lww` winner plus any increments. Elements are ordered by
/// `prefix` (their place), then by `name`.
#[derive(Clone, Debug)]
pub struct Element {
    prefix: u64,
    name: Brief,
    dot: Dot,
    value: ElementValue,
    extra: Option<Box<Extra>>,
}

/// The *short extra* of an element with one version, in a leaf: a zero, which no list of versions begins with, a tag,
/// and two numbers.
pub(super) type ShortExtra = [u8; 18];

const RUN: u8 = 1;
const EXPIRING: u8 = 2;

/// The place of an element. It derives from the position in a list, the name in a stream, and otherwise the name's
/// hash.
#[inline]
pub fn prefix(kind: Kind, name: &[u8], key: &ElementKey) -> u64 {
    if kind == Kind::Stream {
        return stream::name::place(name);
    }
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
    pub(in crate::record::collection) fn new(
        prefix: u64,
        name: Brief,
        dot: Dot,
        value: ElementValue,
    ) -> Self {
        Self {
            prefix,
            name,
            dot,
            value,
            extra: None,
        }
    }

    /// Sets the creation time of a plain hash field.
    #[inline]
    pub(in crate::record::collection) fn created_at(mut self, created: Hlc) -> Self {
        let is_earlier = order::is_carried(created, self.dot.hlc);
        self.extra = is_earlier.then(|| Box::new(Extra::Created(created)));
        self
    }

    /// Builds an element that shows the winner or the sum of `versions`. Returns `None` if they are empty.
    pub(in crate::record::collection) fn from_versions(
        kind: Kind,
        prefix: u64,
        name: &[u8],
        versions: SmallVec<Version, 1>,
        actors: &ActorTable,
    ) -> Option<Self> {
        let is_counted = versions.iter().any(|version| !version.counts.is_none());
        let sums = is_counted.then(|| summed_values(kind, &versions, actors));
        let shown = winner(sums.as_ref().unwrap_or(&versions), actors)?;
        let value = ElementValue::from_bytes(kind, shown.value.as_deref().unwrap_or_default());
        let mut element = Self::new(prefix, name.into(), shown.dot, value);
        let values = versions
            .iter()
            .filter_map(|version| version.value.as_deref());
        if kind == Kind::Stream
            && versions.len() > 1
            && let Some(joined) = stream::join(name, values)
        {
            element.value = ElementValue::Bytes(joined);
            element.extra = Some(Box::new(Extra::Joined(versions.into_vec().into())));
            return Some(element);
        }
        Some(element.with_versions(kind, versions))
    }

    /// Attaches `versions` to an element whose dot and value were derived from them.
    pub(super) fn with_versions(mut self, kind: Kind, mut versions: SmallVec<Version, 1>) -> Self {
        if let [only] = versions.as_slice()
            && let Some((created, _)) = only.as_put(kind)
        {
            return self.created_at(created);
        }
        if let [only] = versions.as_slice()
            && let Some(at) = field_ttl::deadline(only.expiry)
            && only.value.is_some()
            && only.counts.is_none()
        {
            let stamp = only.stamp;
            self.extra = Some(Box::new(Extra::Expiring { stamp, at }));
            return self;
        }
        let is_counted = versions.iter().any(|version| !version.counts.is_none());
        let shown = versions.iter().position(|version| version.dot == self.dot);
        let only_run = match versions.as_slice() {
            [only] if only.counts.annotations.is_empty() && only.expiry.is_none() => {
                only.counts.run
            }
            _ => None,
        };
        let extra = match (only_run, shown) {
            (Some(run), _) => Extra::Run(run),
            (None, Some(place)) if !is_counted => {
                let winner = versions.remove(place);
                Extra::Siblings(Box::new(Siblings {
                    stamp: Some(winner.stamp).filter(|stamp| *stamp != winner.dot.hlc),
                    expiry: winner.expiry,
                    dropped: winner.value.is_none(),
                    others: versions,
                }))
            }
            _ => Extra::Counted(versions.into_vec().into()),
        };
        self.extra = Some(Box::new(extra));
        self
    }

    /// When a hash field was created.
    #[inline]
    pub fn created(&self) -> Hlc {
        match self.extra.as_deref() {
            None => self.dot.hlc,
            Some(Extra::Created(created)) => *created,
            Some(Extra::Run(run)) => run.began,
            Some(Extra::Counted(all) | Extra::Joined(all)) => {
                order::created(all).unwrap_or(self.dot.hlc)
            }
            Some(Extra::Siblings(_) | Extra::Expiring { .. }) => {
                order::created(&self.versions()).unwrap_or(self.dot.hlc)
            }
        }
    }

    /// When a hash field expires.
    #[inline]
    pub fn deadline(&self) -> Option<WallMs> {
        match self.extra.as_deref()? {
            Extra::Expiring { at, .. } => Some(*at),
            Extra::Siblings(siblings) => field_ttl::deadline(siblings.expiry),
            Extra::Counted(all) => field_ttl::deadline_of_counter(all, self.dot),
            Extra::Created(_) | Extra::Run(_) | Extra::Joined(_) => None,
        }
    }

    /// Converts the element to the input of the packed form, and passes that to `take`.
    pub(in crate::record::collection) fn with_packed<T>(
        &self,
        kind: Kind,
        take: impl FnOnce(New<'_>) -> T,
    ) -> T {
        let mut versions = Vec::new();
        if !self.is_plain() {
            let all = self.versions();
            versions.reserve(64 * all.len());
            put_varint(&mut versions, all.len() as u64);
            for version in &all {
                general::encode_version(version, &mut versions);
            }
        }
        self.with_encoded(kind, &versions, take)
    }

    /// Like [`Self::with_packed`], given what stands for its versions.
    #[inline]
    pub(super) fn with_encoded<T>(
        &self,
        kind: Kind,
        versions: &[u8],
        take: impl FnOnce(New<'_>) -> T,
    ) -> T {
        let created = match kind {
            Kind::Hash => self.created(),
            _ => self.dot.hlc,
        };
        let dot = self.dot;
        self.value.with_bytes(|value| {
            take(New {
                name: &self.name,
                value,
                stamps: Stamps { dot, created },
                versions,
            })
        })
    }

    /// The state of a lone run of increments, or of a lone value with a TTL.
    #[inline]
    pub(super) fn short_extra(&self) -> Option<ShortExtra> {
        let (tag, numbers) = match *self.extra.as_deref()? {
            Extra::Run(run) => (RUN, [run.began.0, run.from]),
            Extra::Expiring { stamp, at } => (EXPIRING, [stamp.0, at.0]),
            _ => return None,
        };
        let mut bytes = ShortExtra::default();
        let [_, first, rest @ ..] = &mut bytes;
        *first = tag;
        rest.copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        Some(bytes)
    }

    /// The inverse of [`Self::short_extra`].
    #[inline]
    pub(super) fn with_short_extra(mut self, bytes: &[u8]) -> Self {
        let [_, tag, rest @ ..] = ShortExtra::try_from(bytes).expect("a leaf has written it");
        let numbers = u128::from_le_bytes(rest);
        let (time, number) = (Hlc(numbers as u64), (numbers >> 64) as u64);
        self.extra = Some(Box::new(match tag {
            RUN => Extra::Run(Run {
                began: time,
                from: number,
            }),
            _ => Extra::Expiring {
                stamp: time,
                at: WallMs(number),
            },
        }));
        self
    }

    fn siblings(&self) -> Option<&Siblings> {
        match self.extra.as_deref()? {
            Extra::Siblings(siblings) => Some(siblings),
            _ => None,
        }
    }

    /// Whether the element has counter state.
    pub fn is_counted(&self) -> bool {
        matches!(
            self.extra.as_deref(),
            Some(Extra::Run(_) | Extra::Counted(_))
        )
    }

    /// Whether the visible version has siblings.
    pub(in crate::record::collection) fn has_siblings(&self) -> bool {
        self.siblings()
            .is_some_and(|siblings| !siblings.others.is_empty())
    }

    /// All versions, by dot.
    pub fn versions(&self) -> SmallVec<Version, 1> {
        if let Some(Extra::Counted(all) | Extra::Joined(all)) = self.extra.as_deref() {
            return all.iter().cloned().collect();
        }
        let siblings = self.siblings();
        let is_dropped = siblings.is_some_and(|siblings| siblings.dropped);
        let mut shown = Version {
            dot: self.dot,
            stamp: self.dot.hlc,
            expiry: None,
            value: (!is_dropped).then(|| self.value.with_bytes(Bytes::copy_from_slice)),
            counts: Counts::default(),
        };
        match self.extra.as_deref() {
            Some(Extra::Run(run)) => shown.counts.run = Some(*run),
            Some(Extra::Created(created)) => {
                shown.expiry = order::encode_created(*created, self.dot.hlc);
            }
            Some(Extra::Expiring { stamp, at }) => {
                shown.stamp = *stamp;
                shown.expiry = Some(*at);
            }
            Some(Extra::Siblings(siblings)) => {
                shown.stamp = siblings.stamp.unwrap_or(self.dot.hlc);
                shown.expiry = siblings.expiry;
            }
            Some(Extra::Counted(_) | Extra::Joined(_)) | None => {}
        }
        let mut versions: SmallVec<Version, 1> = SmallVec::from_iter([shown]);
        if let Some(siblings) = siblings {
            versions.extend(siblings.others.iter().cloned());
            versions.sort_by_key(Version::order);
        }
        versions
    }

    /// Its place.
    pub fn prefix(&self) -> u64 {
        self.prefix
    }

    /// The name: field, member or position.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    pub(in crate::record::collection) fn shared(&self) -> &Brief {
        &self.name
    }

    /// Splits the element into its name and visible value.
    pub fn into_parts(self) -> (Brief, ElementValue) {
        (self.name, self.value)
    }

    /// The value that is shown.
    pub fn value(&self) -> &ElementValue {
        &self.value
    }

    /// The dot of the value that is shown.
    pub fn dot(&self) -> Dot {
        self.dot
    }

    /// Whether it has one version, with only a dot, a value and a creation time.
    #[inline]
    pub(in crate::record::collection) fn is_plain(&self) -> bool {
        matches!(self.extra.as_deref(), None | Some(Extra::Created(_)))
    }

    /// All live dots.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        let (shown, others): (_, &[Version]) = match self.extra.as_deref() {
            None | Some(Extra::Created(_) | Extra::Run(_) | Extra::Expiring { .. }) => {
                (Some(self.dot), &[])
            }
            Some(Extra::Siblings(siblings)) => (Some(self.dot), &siblings.others),
            Some(Extra::Counted(all) | Extra::Joined(all)) => (None, all),
        };
        let others = others.iter().map(|version| version.dot);
        shown.into_iter().chain(others)
    }

    /// The size of its heap allocations, with their overhead.
    #[inline]
    pub(in crate::record::collection) fn heap_bytes(&self) -> usize {
        let value = match &self.value {
            ElementValue::Bytes(bytes) => bytes.apart_bytes(),
            ElementValue::Score(_) => 0,
        };
        let of = |version: &Version| {
            let seen = size_of_val(&*version.counts.annotations);
            size_of::<Version>() + seen + version.value.as_ref().map_or(0, Bytes::len)
        };
        let extra = match self.extra.as_deref() {
            None => 0,
            Some(Extra::Created(_) | Extra::Run(_) | Extra::Expiring { .. }) => size_of::<Extra>(),
            Some(Extra::Siblings(siblings)) => {
                let others = siblings.others.iter().map(of).sum::<usize>();
                size_of::<Extra>() + size_of::<Siblings>() + others
            }
            Some(Extra::Counted(all) | Extra::Joined(all)) => {
                size_of::<Extra>() + all.iter().map(of).sum::<usize>()
            }
        };
        self.name.apart_bytes() + value + extra
    }
}
