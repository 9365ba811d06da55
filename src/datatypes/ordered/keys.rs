//! The packing of an index, whose items are only a prefix and a name.

use super::{Name, Packing};
use crate::datatypes::brief::Brief;

/// A longer name is shared with the element that the index refers to, which is cheaper than a second copy.
const NAME_BYTES_MAX: usize = 240;

/// Packs the prefix, followed by the name.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keys;

/// An item of an index.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    pub prefix: u64,
    pub name: &'a [u8],
    apart: Option<&'a Brief>,
}

impl Key<'_> {
    /// An owned copy of the name, which shares a long one.
    pub fn shared_name(self) -> Brief {
        self.apart.map_or_else(|| self.name.into(), Brief::clone)
    }
}

impl Packing for Keys {
    type Owned = (u64, Brief);
    type Item<'a> = Key<'a>;

    fn rebased(&self, _: &Self::Owned) -> Self {
        Self
    }

    #[inline]
    fn pack(&self, item: &Self::Owned, out: &mut Vec<u8>) {
        let (prefix, name) = item;
        if name.len() <= NAME_BYTES_MAX {
            out.extend_from_slice(&prefix.to_le_bytes());
            out.extend_from_slice(name);
        }
    }

    #[inline]
    fn unpack<'a>(&'a self, packed: &'a [u8]) -> Key<'a> {
        let (prefix, name) = packed.split_first_chunk().expect("`pack` has written it");
        Key {
            prefix: u64::from_le_bytes(*prefix),
            name,
            apart: None,
        }
    }

    #[inline]
    fn lend(item: &Self::Owned) -> Key<'_> {
        let (prefix, name) = item;
        Key {
            prefix: *prefix,
            name,
            apart: Some(name),
        }
    }

    fn own(item: Key<'_>) -> Self::Owned {
        (item.prefix, item.shared_name())
    }

    fn apart_bytes(_: &Self::Owned) -> usize {
        size_of::<Self::Owned>()
    }

    #[inline]
    fn prefix(item: Key<'_>) -> u64 {
        item.prefix
    }

    #[inline]
    fn name(item: Self::Item<'_>) -> Name<'_> {
        Name::Stored(item.name)
    }

    fn shared_name(item: Key<'_>) -> Brief {
        item.shared_name()
    }
}
