//! The elements of a large collection, as the leaves of its tree hold them.
//!
//! A leaf encodes an element as a small collection does ([`item`]), against a [`Base`] of its own. If the element's
//! place is a hash, that precedes it, so that a search computes no other. An element with several versions stays apart,
//! because each access would decode them all.

use smallvec::SmallVec;

use super::item::{self, Base, Item, Items, Stamps};
use crate::datatypes::ordered::{Name, Ordered, Packing};
use crate::record::Kind;
use crate::record::collection::memory::element::ShortExtra;
use crate::record::collection::memory::order;
use crate::record::collection::{Brief, Element, ElementValue};
use crate::record::counter::Versions;
use crate::types::{Hlc, WallMs};
use crate::version::Dot;

/// The elements of one kind, ordered by place and then by name.
pub(in crate::record::collection) type Elements = Ordered<Base>;

const PLACE_BYTES: usize = size_of::<u64>();

#[inline]
fn stores_place(kind: Kind) -> bool {
    !matches!(kind, Kind::List | Kind::Stream)
}

impl Packing for Base {
    type Owned = Element;
    type Item<'a> = ElementRef<'a>;

    fn rebased(&self, first: &Element) -> Self {
        Self::of(self.kind, first.name(), first.dot())
    }

    #[inline]
    fn pack(&self, element: &Element, out: &mut Vec<u8>) {
        let (name, extra) = (element.name(), element.short_extra());
        if name.len() + element.value().bytes().len() > usize::from(u8::MAX)
            || extra.is_none() && !element.is_plain()
            || self.kind == Kind::List && !item::is_position(name)
        {
            return;
        }
        if stores_place(self.kind) {
            out.extend_from_slice(&element.prefix().to_le_bytes());
        }
        let extra = extra.as_ref().map_or_default(ShortExtra::as_slice);
        element.with_encoded(self.kind, extra, |new| item::encode(self, new, out));
    }

    #[inline]
    fn unpack<'a>(&'a self, packed: &'a [u8]) -> ElementRef<'a> {
        ElementRef(Form::Packed(Encoded(self, packed)))
    }

    #[inline]
    fn lend(element: &Element) -> ElementRef<'_> {
        element.into()
    }

    #[inline]
    fn own(element: ElementRef<'_>) -> Element {
        element.to_element()
    }

    fn apart_bytes(element: &Element) -> usize {
        size_of::<Element>() + element.heap_bytes()
    }

    #[inline]
    fn prefix(element: ElementRef<'_>) -> u64 {
        element.prefix()
    }

    #[inline]
    fn name(element: Self::Item<'_>) -> Name<'_> {
        element.name()
    }

    fn shared_name(element: ElementRef<'_>) -> Brief {
        element.shared_name()
    }
}

/// An element, borrowed from its collection. Each method decodes only what it returns.
#[derive(Clone, Copy, Debug)]
pub struct ElementRef<'a>(Form<'a>);

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    Packed(Encoded<'a>),
    Apart(&'a Element),
}

#[derive(Clone, Copy, Debug)]
struct Encoded<'a>(&'a Base, &'a [u8]);

impl<'a> Encoded<'a> {
    #[inline]
    fn kind(self) -> Kind {
        self.0.kind
    }

    #[inline]
    fn item(self) -> Item<'a> {
        let start = PLACE_BYTES * usize::from(stores_place(self.kind()));
        let item = Items::new(self.0, self.1, start).next();
        item.expect("`pack` has encoded it")
    }

    #[inline]
    fn place(self) -> u64 {
        match self.1.first_chunk().filter(|_| stores_place(self.kind())) {
            Some(place) => u64::from_le_bytes(*place),
            None => self.ordinal_place(),
        }
    }

    #[inline(never)]
    fn ordinal_place(self) -> u64 {
        self.item().ordinal_place()
    }
}

impl<'a> From<&'a Element> for ElementRef<'a> {
    #[inline]
    fn from(element: &'a Element) -> Self {
        Self(Form::Apart(element))
    }
}

impl<'a> ElementRef<'a> {
    /// Its place.
    #[inline]
    pub fn prefix(self) -> u64 {
        match self.0 {
            Form::Packed(encoded) => encoded.place(),
            Form::Apart(element) => element.prefix(),
        }
    }

    /// The name: field, member or position.
    #[inline]
    pub fn name(self) -> Name<'a> {
        match self.0 {
            Form::Packed(encoded) => encoded.item().full_name(),
            Form::Apart(element) => Name::Stored(element.name()),
        }
    }

    /// The name of anything but a list element or a stream's entry, which a leaf stores in parts.
    #[inline]
    pub fn member(self) -> &'a [u8] {
        match self.name() {
            Name::Stored(name) => name,
            Name::Built(_) => unreachable!("the caller has checked the kind of the element"),
        }
    }

    /// An owned copy of the name, which shares a long one.
    #[inline]
    pub fn shared_name(self) -> Brief {
        match self.0 {
            Form::Packed(_) => (*self.name()).into(),
            Form::Apart(element) => element.shared().clone(),
        }
    }

    /// The bytes of the value that is shown. Empty for a score.
    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        match self.0 {
            Form::Packed(encoded) if encoded.kind() == Kind::SortedSet => &[],
            Form::Packed(encoded) => encoded.item().value,
            Form::Apart(element) => element.value().bytes(),
        }
    }

    /// [`Self::member`] and [`Self::bytes`].
    #[inline]
    pub fn pair(self) -> (&'a [u8], &'a [u8]) {
        (self.member(), self.bytes())
    }

    /// The score that is shown, or 0 for bytes.
    #[inline]
    pub fn score(self) -> f64 {
        match self.0 {
            Form::Packed(encoded) if encoded.kind() == Kind::SortedSet => encoded.item().score(),
            Form::Packed(_) => 0.0,
            Form::Apart(element) => element.value().score(),
        }
    }

    /// A copy of the value that is shown, which shares a long one.
    #[inline]
    pub fn value(self) -> ElementValue {
        match self.0 {
            Form::Packed(encoded) => encoded.item().shown(),
            Form::Apart(element) => element.value().clone(),
        }
    }

    /// Calls `take` with the value as a version stores it.
    #[inline]
    pub fn with_value<T>(self, take: impl FnOnce(&[u8]) -> T) -> T {
        match self.0 {
            Form::Packed(encoded) if encoded.kind() == Kind::SortedSet => {
                self.value().with_bytes(take)
            }
            Form::Packed(encoded) => take(encoded.item().value),
            Form::Apart(element) => element.value().with_bytes(take),
        }
    }

    /// A copy, which shares a long name or value.
    #[inline]
    pub fn to_element(self) -> Element {
        match self.0 {
            Form::Packed(encoded) => {
                let item = encoded.item();
                item.named_element(encoded.place(), &item.full_name())
            }
            Form::Apart(element) => element.clone(),
        }
    }

    /// The dot and the creation time, if it has one version with nothing more than those and a value.
    #[inline]
    pub(in crate::record::collection) fn as_put(self) -> Option<Stamps> {
        match self.0 {
            Form::Packed(encoded) => {
                let Stamps { dot, created } = encoded.item().as_put()?;
                let is_own = encoded.kind() == Kind::Hash && order::is_carried(created, dot.hlc);
                let created = if is_own { created } else { dot.hlc };
                Some(Stamps { dot, created })
            }
            Form::Apart(element) => element.is_plain().then(|| Stamps {
                dot: element.dot(),
                created: element.created(),
            }),
        }
    }

    /// Answers a question about the versions, apart from their values. `plain` answers if there is only a plain one.
    #[inline]
    fn ask<T>(self, plain: impl FnOnce(Stamps) -> T, other: impl FnOnce(&Element) -> T) -> T {
        match (self.as_put(), self.0) {
            (Some(stamps), _) => plain(stamps),
            (None, Form::Packed(encoded)) => {
                let (name, value) = (Brief::default(), ElementValue::none());
                other(&encoded.item().with_parts(0, name, value))
            }
            (None, Form::Apart(element)) => other(element),
        }
    }

    /// The dot of the value that is shown.
    #[inline]
    pub fn dot(self) -> Dot {
        match self.0 {
            Form::Packed(encoded) => encoded.item().stamps().dot,
            Form::Apart(element) => element.dot(),
        }
    }

    /// All live dots.
    #[inline]
    pub fn dots(self) -> impl Iterator<Item = Dot> + use<> {
        let mut dots = SmallVec::<Dot, 2>::new();
        match self.0 {
            Form::Packed(encoded) => encoded.item().for_each_dot(|dot| dots.push(dot)),
            Form::Apart(element) => dots.extend(element.dots()),
        }
        dots.into_iter()
    }

    /// All versions, by dot.
    pub fn versions(self) -> Versions {
        match self.0 {
            Form::Packed(encoded) => encoded.item().versions(),
            Form::Apart(element) => element.versions(),
        }
    }

    /// When a hash field was created.
    #[inline]
    pub fn created(self) -> Hlc {
        self.ask(|stamps| stamps.created, Element::created)
    }

    /// When a hash field last got a value other than by an increment, or 0 if it never did.
    pub fn value_time(self) -> Hlc {
        let values = |element: &Element| {
            let all = element.versions().into_iter();
            let values = all.filter(|it| it.counts.run.is_none());
            values.map(|it| it.stamp).max().unwrap_or_default()
        };
        self.ask(|stamps| stamps.dot.hlc, values)
    }

    /// When a hash field expires.
    #[inline]
    pub fn deadline(self) -> Option<WallMs> {
        self.ask(|_| None, Element::deadline)
    }

    /// Whether it has counter state.
    #[inline]
    pub fn is_counted(self) -> bool {
        self.ask(|_| false, Element::is_counted)
    }

    /// Whether the visible version has siblings.
    pub(in crate::record::collection) fn has_siblings(self) -> bool {
        self.ask(|_| false, Element::has_siblings)
    }

    /// Prefetches the name and the value, if they are not in the leaf.
    #[inline]
    pub(in crate::record::collection) fn fetch(self) {
        if let Form::Apart(element) = self.0 {
            element.shared().fetch();
            if let ElementValue::Bytes(bytes) = element.value() {
                bytes.fetch();
            }
        }
    }
}
