//! Internal requests of blocking commands: join a key's wait queue, leave it, and wake a client.

use bytes::Bytes;

use super::{ENTER, INVITE};
use crate::node::{Locked, Node, Waiter};
use crate::record::Kind;
use crate::replication::codec::Malformed;
use crate::resp::Reply;
use crate::session::Turn;
use crate::types::NodeId;

/// Encodes a wait queue request: the verb, the waiter and the keys. The waiter is a node ID (16 bytes), a client ID (8)
/// and the awaited type (1).
pub fn line(what: &[u8], waiter: Waiter, kind: Kind, keys: &[&[u8]]) -> Vec<Box<[u8]>> {
    line_in_group(what, waiter, (kind, None), keys)
}

/// Like `line`, with a consumer group, for a node with the capability `consumer-turns`. The byte 1 and the group's name
/// follow the type.
pub(crate) fn line_in_group(
    what: &[u8],
    waiter: Waiter,
    (kind, group): (Kind, Option<&[u8]>),
    keys: &[&[u8]],
) -> Vec<Box<[u8]>> {
    let mut who = waiter.node.0.to_le_bytes().to_vec();
    who.extend_from_slice(&waiter.client.to_le_bytes());
    who.push(kind as u8);
    if let Some(group) = group {
        who.push(1);
        who.extend_from_slice(group);
    }
    let keys = keys.iter().copied();
    let words = [what, &who].into_iter().chain(keys);
    words.map(Box::from).collect()
}

fn take_waiter(bytes: &[u8]) -> Result<(Waiter, Kind, Option<Bytes>), Malformed> {
    let (node, rest) = bytes.split_first_chunk::<16>().ok_or(Malformed)?;
    let (client, rest) = rest.split_first_chunk::<8>().ok_or(Malformed)?;
    let (&kind, group) = match rest {
        [kind] => (kind, None),
        [kind, 1, group @ ..] => (kind, Some(Bytes::copy_from_slice(group))),
        _ => return Err(Malformed),
    };
    let waiter = Waiter {
        node: NodeId(u128::from_le_bytes(*node)),
        client: u64::from_le_bytes(*client),
    };
    Ok((waiter, Kind::from_code(kind).ok_or(Malformed)?, group))
}

/// An answer to ENTER: the keys have elements, but only enough for earlier clients.
pub(crate) const PROMISED: i64 = -1;

/// An answer to ENTER: none of the keys exists, and an earlier client waits for one of them.
pub(crate) const QUEUED: i64 = -2;

/// Answers ENTER, LEAVE or INVITE. ENTER is answered with the number of keys that have something for the client, or
/// with one of the values above. `Some`: this key must be loaded first.
pub(super) fn answer(
    node: &Node,
    locked: &mut Locked<'_>,
    words: &[Box<[u8]>],
    reply: &mut Reply<'_>,
) -> Option<Box<[u8]>> {
    let [what, who, keys @ ..] = words else {
        reply.error("ERR missing waiter ID");
        return None;
    };
    let Ok((waiter, kind, group)) = take_waiter(who) else {
        reply.error("ERR malformed waiter ID");
        return None;
    };
    let (mut some, mut is_behind, mut has_earlier, mut exists) = (0, false, false, false);
    // The client joins all queues before any key is loaded, because requests that wait for a load resume in any order.
    for key in keys {
        locked.lock_one(key);
        if **what == *ENTER {
            locked.take_place(key, (kind, group.clone()), waiter, waiter.node != node.id);
        } else {
            locked.leave_line(key, waiter);
        }
    }
    for key in keys.iter().filter(|_| **what == *ENTER) {
        locked.lock_one(key);
        if locked.lacks_cells(key, std::iter::empty()) {
            return Some(key.clone());
        }
        if locked.has_elements(key, kind) {
            if locked.is_behind(key, kind, waiter) {
                is_behind = true;
            } else {
                some += 1;
            }
        }
        has_earlier |= locked.has_earlier(key, waiter);
        exists |= locked.exists(key).unwrap_or(true);
    }
    if **what == *INVITE
        && let Some(handle) = node.clients.get(waiter.client)
    {
        handle.invite(&Turn::unawaited());
    }
    reply.integer(match some {
        0 if is_behind => PROMISED,
        0 if has_earlier && !exists => QUEUED,
        _ => some,
    });
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_round_trips_and_garbage_is_refused() {
        let waiter = Waiter {
            node: NodeId(7 << 100),
            client: 1 << 40,
        };
        let words = line(ENTER, waiter, Kind::SortedSet, &[b"a", b"b"]);
        assert_eq!(words.len(), 4);
        assert_eq!(take_waiter(&words[1]), Ok((waiter, Kind::SortedSet, None)));
        let consumer = line_in_group(ENTER, waiter, (Kind::Stream, Some(b"g")), &[]);
        assert_eq!(consumer[1][25..], *b"\x01g");
        assert_eq!(
            take_waiter(&consumer[1]),
            Ok((waiter, Kind::Stream, Some("g".into())))
        );
        assert_eq!(take_waiter(&words[1][1..]), Err(Malformed));
        assert_eq!(take_waiter(&[255; 25]), Err(Malformed));
    }
}
