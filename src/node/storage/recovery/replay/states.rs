//! Combines two logged states of one key.

use std::borrow::Cow;

use crate::record::{self, Peek};
use crate::store::table::entry;
use crate::types::Hlc;
use crate::version::Floor;

/// Whether the record is newer than every write up to `last`. A dot's timestamp exceeds all that its writer has seen.
pub(super) fn is_after(bytes: &[u8], last: Hlc) -> bool {
    match record::peek(bytes) {
        Ok(Peek::Simple(simple)) => simple.dot.hlc > last,
        _ => record::decode(bytes).is_ok_and(|record| record.dots().any(|dot| dot.hlc > last)),
    }
}

/// The entry flag `COUNTED` if the record has a value, and otherwise 0.
pub(super) fn counted(bytes: &[u8]) -> u8 {
    let value = match record::peek(bytes) {
        Ok(Peek::Simple(simple)) => simple.value.is_some(),
        _ => match record::plain(bytes) {
            Ok(Some(plain)) => plain.version.value.is_some(),
            _ => record::decode(bytes).is_ok_and(|decoded| decoded.has_value()),
        },
    };
    if value { entry::COUNTED } else { 0 }
}

/// Merges two states. Returns `None` if `present` already includes the other.
pub(super) fn joined<'b>(
    present: &[u8],
    bytes: &'b [u8],
    settled: &Floor,
) -> Option<Cow<'b, [u8]>> {
    if let (Ok(Peek::Simple(old)), Ok(Peek::Simple(new))) =
        (record::peek(present), record::peek(bytes))
        && old.dot.actor == new.dot.actor
    {
        // With one actor and no gaps, the later state includes the earlier. For equal dots, the state whose expired
        // value was dropped is the later one.
        let newer = new.dot.hlc > old.dot.hlc || (new.dot == old.dot && new.value.is_none());
        return newer.then_some(Cow::Borrowed(bytes));
    }
    let (Ok(mut old), Ok(new)) = (record::decode(present), record::decode(bytes)) else {
        return Some(Cow::Borrowed(bytes));
    };
    old.merge_into(settled, new, settled);
    let mut merged = Vec::new();
    record::encode(&old, &mut merged);
    Some(Cow::Owned(merged))
}
