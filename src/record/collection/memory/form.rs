//! The two forms of a collection, and the conversion between them.
//!
//! A small collection of one type is one string of [packed](super::packed) elements. Any other has a tree of such
//! strings. The limits are the string's size, and the numbers of elements that Redis's listpacks and intsets allow.
//! Clients cannot tell the forms apart: they see only whether Redis would call it [small](Collection::is_small).
//!
//! Every method of [`Collection`] works on both forms. Those that return an [`ElementRef`] read a tree that is built
//! from the packed elements on first use. The next write then continues with that tree.

use std::sync::OnceLock;

use super::packed::record::{Header, Opened};
use super::packed::{Item, Packed, is_position};
use super::singleton::single_bytes;
use crate::datatypes::encoding::{
    Encoding, INTEGERS_MAX, PACKED_FIELDS_MAX, PACKED_MEMBERS_MAX, is_integer,
};
use crate::record::collection::views::Unflushed;
use crate::record::collection::{Collection, ElementKey, ElementRef, Part};
use crate::record::{CodecError, Kind};
use crate::types::WallMs;
use crate::types::threshold::Threshold;

/// The end of a packed list is found by a scan, so a longer list is faster as a tree.
const LIST_ELEMENTS_MAX: usize = 128;

#[inline]
fn is_long_list(len: usize) -> bool {
    Threshold::PackedListCells.is_exceeded(len, LIST_ELEMENTS_MAX)
}

/// The size that the elements of a packed collection may have together. Each command copies them, and each flush writes
/// them all.
const BYTES_MAX: usize = 8 * 1024;

/// Each element raises that limit by this, because a command scans the elements, and a step costs as much as the copy.
const ELEMENT_BYTES: usize = 128;

/// Whether so many elements of this size can be packed. `are_integers` is only asked about a set.
#[inline]
pub(super) fn is_within_limits(
    kind: Kind,
    len: usize,
    bytes: usize,
    are_integers: impl FnOnce() -> bool,
) -> bool {
    let are_few = match kind {
        Kind::Stream => false,
        Kind::List => !is_long_list(len),
        Kind::Hash => len <= PACKED_FIELDS_MAX,
        Kind::Set if len > PACKED_MEMBERS_MAX => len <= INTEGERS_MAX && are_integers(),
        _ => len <= PACKED_MEMBERS_MAX,
    };
    are_few && !Threshold::PackedBytes.is_exceeded(bytes, BYTES_MAX + len * ELEMENT_BYTES)
}

/// The elements of a packed collection. `tree` caches them as a tree once a reader has needed one.
#[derive(Clone, Debug)]
pub(in crate::record::collection) struct Small {
    pub(in crate::record::collection) packed: Packed,
    tree: OnceLock<Box<Part>>,
}

impl From<Packed> for Small {
    #[inline]
    fn from(packed: Packed) -> Self {
        let tree = OnceLock::new();
        Self { packed, tree }
    }
}

impl Packed {
    /// A quick test that the collection stays within the limits with this element. If it fails, the write goes to a
    /// tree, and [`Collection::pack`] decides.
    #[inline]
    pub(in crate::record::collection) fn admits(
        &self,
        name: &[u8],
        value: &[u8],
        replaced: Option<&Item<'_>>,
    ) -> bool {
        let len = self.len() + usize::from(replaced.is_none());
        let others = self.size() - replaced.map_or(0, |it| it.at().len());
        let (kind, bytes) = (self.kind(), others + name.len() + value.len());
        // A set that has grown beyond the limit for other members has only integers.
        let are_integers = || self.len() > PACKED_MEMBERS_MAX && is_integer(name);
        is_within_limits(kind, len, bytes, are_integers)
            && (kind != Kind::List || is_position(name))
    }

    fn to_tree(&self, key: &ElementKey) -> Part {
        let mut part = Part::new(self.kind());
        for item in self.iter() {
            part.insert(item.element(key));
        }
        part
    }
}

impl Collection {
    /// Opens a packed record of the memtable. The result is a copy, and has no generation yet.
    #[inline]
    pub fn open(record: &[u8], element_key: ElementKey) -> Result<Self, CodecError> {
        let opened = Opened::read(record)?;
        let (digest, packed) = (opened.digest(), opened.elements());
        let mut collection = Self::new(opened.clock, 0, element_key);
        collection.bytes += opened.single.iter().map(single_bytes).sum::<usize>();
        collection.single = opened.single;
        collection.digest = digest;
        collection.small = Some(packed.into());
        Ok(collection)
    }

    /// Makes a collection that has no elements yet use the packed form. A stream is never packed.
    pub fn begin_packed(&mut self, kind: Kind) {
        if self.is_plain() && kind != Kind::Stream {
            self.small = Some(Packed::new(kind).into());
        }
    }

    /// The packed elements, if they are of this kind.
    #[inline]
    pub(in crate::record::collection) fn packed(&self, kind: Kind) -> Option<&Packed> {
        let packed = &self.small.as_ref()?.packed;
        (packed.kind() == kind).then_some(packed)
    }

    /// Whether its elements are packed.
    #[inline]
    pub fn is_packed(&self) -> bool {
        self.small.is_some()
    }

    /// Prepares a write to elements of `kind`. Returns true if the write can use the packed form. Otherwise moves any
    /// packed elements into a tree and returns false.
    #[inline]
    pub(in crate::record::collection) fn stays_packed(&mut self, kind: Kind) -> bool {
        let Some(small) = &self.small else {
            return false;
        };
        let stays = small.packed.kind() == kind && small.tree.get().is_none();
        if !stays {
            self.unpack();
        }
        stays
    }

    /// The elements as trees, for reading. A packed collection builds and caches its tree on the first call.
    #[inline]
    pub(in crate::record::collection) fn trees(&self) -> &[Box<Part>] {
        match &self.small {
            Some(Small { packed, tree }) if packed.len() > 0 => {
                let build = || Box::new(packed.to_tree(&self.element_key));
                std::slice::from_ref(tree.get_or_init(build))
            }
            _ => &self.parts,
        }
    }

    /// Moves packed elements into a tree.
    pub fn unpack(&mut self) {
        let small = self.small.take().filter(|small| small.packed.len() > 0);
        let Some(Small { packed, tree }) = small else {
            return;
        };
        let build = || Box::new(packed.to_tree(&self.element_key));
        self.parts.push(tree.into_inner().unwrap_or_else(build));
    }

    /// Whether Redis would keep it as a listpack or an intset. A list of over `LIST_ELEMENTS_MAX` elements is not
    /// counted, so that it can be loaded in part.
    pub fn is_small(&self) -> bool {
        let mut kinds = self.kinds();
        let only = kinds.next().filter(|_| kinds.next().is_none());
        let all = 0..self.len();
        let encoding = match only.filter(|_| !self.is_partial()) {
            Some(Kind::List) if !is_long_list(all.len()) => Encoding::of_list(self.values(all)),
            Some(Kind::Hash) => Encoding::of_hash(self.fields()),
            Some(Kind::Set) => Encoding::of_set(self.members(all)),
            Some(Kind::SortedSet) => Encoding::of_sorted_set(self.ranked(all)),
            _ => return false,
        };
        matches!(encoding, Encoding::Listpack | Encoding::Intset)
    }

    /// Whether it has elements of one type only, and they are within the limits of the packed form.
    #[inline]
    pub(in crate::record::collection) fn fits(&self) -> bool {
        match (&self.small, &*self.parts) {
            (Some(small), _) => small.packed.len() > 0,
            (None, [part]) => fits(part),
            _ => false,
        }
    }

    /// Converts a small collection to the packed form. Returns false if it cannot be stored as a packed record.
    #[inline]
    pub fn pack(&mut self) -> bool {
        // A packed record cannot store a partial load, an incremental delete, an injected miscount or field TTLs.
        let is_busy = self.rest.is_some() || self.has_sieve() || self.miscount.get() > 0;
        if is_busy || self.field_ttls().summary().is_some() || !self.fits() {
            return false;
        }
        if let Some(part) = self.parts.pop() {
            self.small = Some(Packed::of(part.kind, &part.in_small_order()).into());
        }
        true
    }

    /// Appends the record of a collection after [`Self::pack`].
    #[inline]
    pub fn encode_packed(&self, deadline: Option<WallMs>, out: &mut Vec<u8>) {
        let header = Header {
            deadline,
            clock: &self.clock,
            single: &self.single,
            digest: &self.digest,
        };
        let small = self.small.as_ref().expect("the caller has packed it");
        small.packed.encode(header, out);
    }
}

impl Unflushed<'_> {
    /// Assigns a generation to a formerly packed collection, before its cells are flushed to the LSM tree.
    pub fn ensure_generation(&mut self, random: impl FnOnce() -> u64) {
        if self.0.generation == 0 {
            self.0.generation = random();
        }
    }
}

/// Whether the elements are within the limits of the packed form. They take more in a tree than when they are packed,
/// so a collection at the limit does not change its form with each write.
#[inline]
fn fits(part: &Part) -> bool {
    let (kind, elements) = (part.kind, &part.elements);
    let are_integers = || elements.iter().map(ElementRef::member).all(is_integer);
    is_within_limits(kind, elements.len(), elements.bytes(), are_integers)
        && (kind != Kind::List || elements.iter().all(|it| is_position(&it.name())))
}
