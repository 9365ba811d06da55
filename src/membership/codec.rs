//! The encoding of keys and items, in messages and on disk. It is frozen by
//! `tests/fixtures/gossip_v1_*.hex` and `membership_v1.hex`.
//!
//! ```text
//!   key    kind | length | bytes
//!   item   length | kind | body
//!            1 member   id 16 | first seen u64 | incarnation | status | name | zone | capacity
//!                       | peer, client, http address | actor u64 | fields of a later version
//!            2 layout   number | rank 16 | bytes
//!            3 fact     name | hlc u64 | node 16 | value
//! ```
//!
//! Fields marked u64 are little-endian, other numbers are LEB128, and variable-size fields have a
//! length prefix. Items have one too, so an older release can skip unknown kinds. It relays a
//! member's unknown fields unchanged, so that the cluster does not lose them.

use bytes::Bytes;

use super::facts::{Fact, GossipedLayout, MAX_LAYOUT_BYTES, MAX_NAME_BYTES, MAX_VALUE_BYTES};
use super::member::{MAX_LATER_BYTES, MAX_TEXT_BYTES, MemberEntry, Status};
use super::state::{Item, ItemKey};
use crate::version::wire::Reader;
use crate::version::wire::codec::{
    DecodeError, Wire, put_bytes, require, take_bytes, wire_enum, wire_struct,
};
use crate::version::wire::forms::{Blob, FixedWidth, Form, Standard};

const MEMBER: u8 = 1;
const LAYOUT: u8 = 2;
const FACT: u8 = 3;

/// The form of a name, a zone or an address.
pub(super) type Text = Blob<MAX_TEXT_BYTES>;

wire_enum!(Status {
    1 => Joining {},
    2 => Member {},
    3 => Leaving {},
    4 => Left {},
    5 => Lost {},
});
wire_struct!(MemberEntry {
    id, first_seen as FixedWidth, incarnation, status, name as Text, zone as Text, capacity_thousandths,
    peer_address as Text, client_address as Text, http_address as Text, actor as FixedWidth,
    later_fields as Blob<MAX_LATER_BYTES>
});
wire_struct!(GossipedLayout { number, rank as FixedWidth, bytes as Blob<MAX_LAYOUT_BYTES> });
wire_struct!(Fact { stamp as (FixedWidth, Standard), value as Blob<MAX_VALUE_BYTES> });

/// Skips a key or item of an unknown kind, which only a later version may have.
fn skip<T>(kind: u8, is_later: bool) -> Result<Option<T>, DecodeError> {
    is_later
        .then_some(None)
        .ok_or(DecodeError::UnknownKind(kind))
}

pub(super) fn put_key(out: &mut Vec<u8>, key: &ItemKey) {
    let mut number = Vec::new();
    let (kind, bytes): (u8, &[u8]) = match key {
        ItemKey::Member(id) => (MEMBER, &id.0.to_le_bytes()),
        ItemKey::Layout(layout) => {
            layout.put(&mut number);
            (LAYOUT, &number)
        }
        ItemKey::Fact(name) => (FACT, name),
    };
    out.push(kind);
    put_bytes(out, bytes);
}

/// Reads a key. `None`: the input is of a later version, and the key of an unknown kind.
pub(super) fn read_key(
    reader: &mut Reader<'_>,
    is_later: bool,
) -> Result<Option<ItemKey>, DecodeError> {
    let (kind, bytes) = (reader.byte()?, take_bytes(reader, MAX_NAME_BYTES)?);
    let inner = &mut Reader::new(bytes);
    let key = match kind {
        MEMBER => ItemKey::Member(Wire::take(inner)?),
        LAYOUT => ItemKey::Layout(Wire::take(inner)?),
        FACT => return Ok(Some(ItemKey::Fact(Bytes::copy_from_slice(bytes)))),
        _ => return skip(kind, is_later),
    };
    require(inner.is_empty()).map(|()| Some(key))
}

pub(super) fn put_item(out: &mut Vec<u8>, item: &Item) {
    let mut body = Vec::new();
    match item {
        Item::Member(entry) => {
            body.push(MEMBER);
            entry.put(&mut body);
        }
        Item::Layout(layout) => {
            body.push(LAYOUT);
            layout.put(&mut body);
        }
        Item::Fact(name, fact) => {
            body.push(FACT);
            put_bytes(&mut body, name);
            fact.put(&mut body);
        }
    }
    put_bytes(out, &body);
}

/// Like [`read_key`], for an item.
pub(super) fn read_item(
    reader: &mut Reader<'_>,
    is_later: bool,
) -> Result<Option<Item>, DecodeError> {
    // A layout is the largest item; its number and rank come on top.
    let inner = &mut Reader::new(take_bytes(reader, MAX_LAYOUT_BYTES + 64)?);
    let item = match inner.byte()? {
        MEMBER => Item::Member(Wire::take(inner)?),
        LAYOUT => Item::Layout(Wire::take(inner)?),
        FACT => Item::Fact(Blob::<MAX_NAME_BYTES>::take(inner)?, Wire::take(inner)?),
        kind => return skip(kind, is_later),
    };
    require(inner.is_empty())?;
    is_bounded(&item)
        .then_some(Some(item))
        .ok_or(DecodeError::TooLarge)
}

/// The approximate encoded size of an item, for keeping messages near their target size.
pub(super) fn item_bytes(item: &Item) -> usize {
    match item {
        Item::Member(entry) => {
            let addresses = entry.peer_address.len() + entry.client_address.len();
            let texts = entry.name.len() + entry.zone.len() + entry.http_address.len();
            80 + addresses + texts + entry.later_fields.len()
        }
        Item::Layout(layout) => 40 + layout.bytes.len(),
        Item::Fact(name, fact) => 40 + name.len() + fact.value.len(),
    }
}

/// Whether an item is within its size limits. Every decoded item is.
pub(super) fn is_bounded(item: &Item) -> bool {
    match item {
        Item::Member(entry) => entry.is_bounded(),
        Item::Layout(layout) => layout.bytes.len() <= MAX_LAYOUT_BYTES,
        Item::Fact(name, fact) => {
            name.len() <= MAX_NAME_BYTES && fact.value.len() <= MAX_VALUE_BYTES
        }
    }
}
