//! Splits batches of operations into frames.
//!
//! A group is split between operations. A single operation, command or reply that exceeds a frame is sent in chunks.

use super::epochs::{DISK, Epochs, STAMPS, put_epochs};
use crate::node::replication::outbox::UNITED;
use crate::peer::{FrameKind, Header, encode_long};
use crate::store::log::Entries;
use crate::version::wire::put_varint;

/// Returns the operation at index `place` of a group.
pub(in crate::replication) fn operation(ops: &[u8], place: usize) -> Option<&[u8]> {
    let mut entries = Entries::new(ops);
    for _ in 0..place {
        entries.next()?.ok()?;
    }
    let from = ops.len() - entries.left();
    entries.next()?.ok()?;
    ops.get(from..ops.len() - entries.left())
}

/// The target size of a frame's operations. It leaves room for the header within the frame limit.
const FRAME_OPS_BYTES: usize = 512 << 10;

/// An atomic batch larger than this is split across frames.
pub(in crate::replication) const UNIT_BYTES: usize = 16 << 20;

/// Encodes a group as frames. An atomic batch stays in one frame, up to `UNIT_BYTES`.
pub(in crate::replication) fn encode_apply(
    header: &Header,
    (stamps, wants_disk): (&Epochs, bool),
    (first, last): (u64, u64),
    ops: &[u8],
    out: &mut Vec<u8>,
) {
    let field = if stamps.is_empty() {
        Vec::new()
    } else {
        put_epochs(stamps)
    };
    let all: &[(u64, &[u8])] = &[(STAMPS, &field), (DISK, &[])];
    let from = usize::from(stamps.is_empty());
    let extensions = all
        .get(from..1 + usize::from(wants_disk))
        .unwrap_or_default();
    if ops.len() <= FRAME_OPS_BYTES {
        return encode_ops(header, extensions, (first, last), ops, out);
    }
    let mut entries = Entries::new(ops);
    let (mut from, mut number, mut start) = (0, first, first);
    loop {
        let before = ops.len() - entries.left();
        let is_united = entries.next_flags() & UNITED != 0;
        let room = if is_united {
            UNIT_BYTES
        } else {
            FRAME_OPS_BYTES
        };
        let more = entries.next().is_some();
        let after = ops.len() - entries.left();
        if (!more || after - from > room) && number > start {
            let part = ops.get(from..before).unwrap_or_default();
            encode_ops(header, extensions, (start, number - 1), part, out);
            (from, start) = (before, number);
        }
        if !more {
            return;
        }
        number += 1;
    }
}

fn encode_ops(
    header: &Header,
    extensions: &[(u64, &[u8])],
    (first, last): (u64, u64),
    ops: &[u8],
    out: &mut Vec<u8>,
) {
    put_extended(header, FrameKind::APPLY, extensions, out, |out| {
        put_varint(out, first);
        put_varint(out, last + 1 - first);
        out.extend_from_slice(ops);
    });
}

/// Appends a frame of any length.
pub(in crate::replication) fn put_frame(
    header: &Header,
    kind: FrameKind,
    out: &mut Vec<u8>,
    body: impl FnOnce(&mut Vec<u8>),
) {
    put_extended(header, kind, &[], out, body);
}

/// Like `put_frame`, with extensions.
pub(in crate::replication) fn put_extended(
    header: &Header,
    kind: FrameKind,
    extensions: &[(u64, &[u8])],
    out: &mut Vec<u8>,
    body: impl FnOnce(&mut Vec<u8>),
) {
    encode_long(&Header { kind, ..*header }, extensions, body, out);
}
