//! Serves internal requests from other nodes.
//!
//! Repair, transactions and multi-node commands are built from these requests. They travel as forwarded commands with
//! the `INNER` flag, so a client cannot send them.
//!
//! ```text
//!   request                    reply    purpose
//!   count BITMAP               integer  counts the keys of some partitions
//!   print KEY                  integer  a key's fingerprint for WATCH
//!   fix                        bulk     the first round of FLUSHDB or FLUSHALL (`take_fixed`)
//!   mark MARKERS               OK       the second round
//!   hashes ROWS                bulk     Merkle tree hashes (`protocol::anti_entropy`)
//!   floors BITMAP SUMMARIES    bulk     the floors of some partitions (`protocol::gc`)
//!   writers KEYS               bulk     the actors of this node's versions of each key (`repair::writers`)
//!   census                     bulk     this node's actor and state (`protocol::gc::retirement`)
//!   activate TASK              bulk     this node's progress with the strong policies (`protocol::activation`)
//!   agreed                     integer  a hash of this node's cluster settings
//!   reached WHAT               integer  whether all writes so far have reached their `peers`, their `owners` or the
//!                                       local `disk`; or whether this node's data is complete (`whole`)
//!   enter WHO KEY..            integer  adds a client to wait queues, and counts the keys that have data for it
//!   leave WHO KEY..            integer  removes a client from wait queues
//!   invite WHO                 integer  wakes a blocked client of this node
//!   exchange OFFER HOW FLOOR   bulk     syncs one page of a partition (`protocol::partition_sync`)
//!   cells QUESTION             bulk     syncs part of a large collection (`protocol::collection_sync`)
//!   txn REQUEST                bulk     runs steps of a transaction (`protocol::transaction::message`)
//!   snapshot STEP              bulk     runs a step of a snapshot (`protocol::snapshot`)
//!   receipts INQUIRY           bulk     reports on writes whose seat has failed (`protocol::receipts`)
//!   evict KEYS                 bulk     evicts keys for a full node, with one verdict for each
//!   shrink PARTITIONS_AND_SIZE OK       evicts from the disk engine until these partitions have that size
//!   audience NAMES             bulk     counts this node's subscribers of each channel
//!   changes READER             bulk     reads this node's change feed from a position (`protocol::tracking`)
//!   changed NODE               OK       signals that the feed of that node has grown
//! ```

mod blocked;
pub(crate) mod client;
mod collection_sync;
mod gc;
mod tracking;

pub use blocked::line;
pub(crate) use blocked::{PROMISED, QUEUED, line_in_group};
pub(crate) use gc::{abridge, restore_abridged, summaries, summary};
pub use gc::{decode_floor, encode_floor, take_floors};
pub(crate) use tracking::feed_request;

use std::sync::atomic::Ordering::Relaxed;

use super::codec::{Malformed, put_numbers};
use crate::node::keyspace::flushdb::{Fixed, Marker};
use crate::node::{Locked, Node, WriteBatch};
use crate::protocol::anti_entropy::{decode_rows, encode_hashes};
use crate::protocol::transaction::codec;
use crate::resp::Reply;
use crate::types::{Actor, Database, Hlc, PartitionId};
use crate::version::wire::Reader;

/// Counts the keys of some partitions.
pub const COUNT: &[u8] = b"count";
/// Returns a key's fingerprint for WATCH.
pub const PRINT: &[u8] = b"print";
/// Follows a local key in [`PRINT`]. The recipient then reads no other owner first.
pub(crate) const IN_ZONE: &[u8] = b"zone";
/// The first round of FLUSHDB or FLUSHALL.
pub const FIX: &[u8] = b"fix";
/// The second round, which distributes the flush markers.
pub const MARK: &[u8] = b"mark";

/// Returns Merkle tree hashes.
pub const HASHES: &[u8] = b"hashes";
/// Returns the floors of some partitions.
pub const FLOORS: &[u8] = b"floors";
/// Returns the actors of some keys' versions. The driver answers, because it loads the keys.
pub(crate) const WRITERS: &[u8] = b"writers";
/// Returns what a round of retirement needs to know of the node.
pub(crate) const CENSUS: &[u8] = b"census";
/// Polls a member for the activation of strong policies.
pub(crate) const ACTIVATE: &[u8] = b"activate";
/// Returns a hash of the node's cluster settings.
pub const AGREED: &[u8] = b"agreed";
/// The replication barrier. The driver answers, because it waits.
pub const REACHED: &[u8] = b"reached";
/// Barrier level: each recipient, owner or fallback, has the writes or never will.
pub const PEERS: &[u8] = b"peers";
/// Barrier level: the node holds no hints or missed keys for any owner.
pub const OWNERS: &[u8] = b"owners";
/// Barrier level: the node has fsynced its writes.
pub const DISK: &[u8] = b"disk";
/// Not a barrier level: asks whether the node has all the data that it owns, and none that it does not.
pub const WHOLE: &[u8] = b"whole";
/// Not a barrier level: asks for the node's undelivered writes. An older release answers 0.
pub(crate) const DELIVERIES: &[u8] = b"deliveries";
/// Adds a client to the wait queues of some keys.
pub const ENTER: &[u8] = b"enter";
/// Removes a client from those queues.
pub const LEAVE: &[u8] = b"leave";
/// Wakes a blocked client.
pub const INVITE: &[u8] = b"invite";

/// One page of a partition sync. The driver answers, because it is slow.
pub const EXCHANGE: &[u8] = b"exchange";
/// One step of the sync of a large collection.
pub const CELLS: &[u8] = b"cells";
/// Steps of a transaction. The driver answers, because steps wait.
pub(crate) const TRANSACTION: &[u8] = b"txn";
/// A step of a snapshot. The driver answers, because steps wait.
pub(crate) const SNAPSHOT: &[u8] = b"snapshot";
/// Asks about writes whose seat has failed. The driver answers, because it may copy their keys first.
pub(crate) const RECEIPTS: &[u8] = b"receipts";
/// Keys to evict. The driver answers, after it has sent their removals.
pub(crate) const EVICT: &[u8] = b"evict";
/// Partitions to evict from. The driver answers when it has finished.
pub(crate) const SHRINK: &[u8] = b"shrink";
/// Subscribers of channels that a transaction publishes to.
pub(crate) const AUDIENCE: &[u8] = b"audience";
/// A read of the change feed.
pub(crate) const CHANGES: &[u8] = b"changes";
/// The sender's change feed has grown.
const CHANGED: &[u8] = b"changed";

/// Option after a sync page: a seat claim waits for it, so it skips the throttle. Older versions ignore it.
pub const URGENT: &[u8] = b"urgent";
/// Alternative to `URGENT`: the sender is releasing the partition and wants no records back. Older versions send them
/// anyway.
pub const GIVES: &[u8] = b"gives";

/// The bytes of a bulk string, or `None` for any other reply.
pub fn bulk(reply: &[u8]) -> Option<&[u8]> {
    let reply = reply.strip_prefix(b"$")?;
    let end = memchr::memmem::find(reply, b"\r\n")?;
    let length: usize = std::str::from_utf8(reply.get(..end)?).ok()?.parse().ok()?;
    reply.get(end + 2..)?.get(..length)
}

/// Answers an internal request in `reply`. If a key must be loaded first, returns it without replying.
pub fn answer(
    node: &Node,
    stage: &mut WriteBatch,
    database: Database,
    words: &[Box<[u8]>],
    reply: &mut Reply<'_>,
) -> Option<(Database, Box<[u8]>)> {
    let mut locked = Locked::new(&node.keyspace, database, node.clock.wall(), stage);
    let argument = words.get(1).map(|word| &**word).unwrap_or_default();
    match words.first().map(|word| &**word).unwrap_or_default() {
        COUNT => reply.integer(count(&mut locked, argument)),
        PRINT => {
            locked.lock_one(argument);
            if locked.lacks_cells(argument, std::iter::empty()) {
                return Some((database, argument.into()));
            }
            reply.integer(locked.watch(argument) as i64);
        }
        AUDIENCE => {
            let channels: Vec<Box<[u8]>> = codec::decode(argument).unwrap_or_default();
            let counts = channels
                .iter()
                .map(|channel| node.pubsub.audience(channel) as u64);
            reply.bulk(&codec::encode(&counts.collect::<Vec<u64>>()));
        }
        CHANGES => tracking::changes(node, argument, reply),
        CHANGED => tracking::changed(node, argument, reply),
        AGREED => reply.integer(node.facts.summary() as i64),
        FIX => reply.bulk(&put_fixed(&node.fix(&mut locked))),
        MARK => match take_markers(argument) {
            Ok(markers) => match node.take_markers(&mut locked, &markers) {
                Ok(()) => reply.ok(),
                Err(error) => reply.error(error),
            },
            Err(Malformed) => reply.error("ERR malformed flush markers"),
        },
        FLOORS => reply.bulk(&gc::known(
            node,
            argument,
            words.get(2).map(|word| &**word).unwrap_or_default(),
        )),
        ACTIVATE => match codec::decode(argument) {
            Ok(task) => reply.bulk(&codec::encode(&node.activation_report(task))),
            Err(codec::Malformed) => reply.error("ERR malformed activation task"),
        },
        CENSUS => match node.presence() {
            Some(presence) => reply.bulk(&codec::encode(&presence)),
            None => reply.error("ERR this node is not ready for a census"),
        },
        HASHES => match decode_rows(argument) {
            Ok(rows) => {
                let mut hashes = Vec::new();
                encode_hashes(&node.hashes(&rows), &mut hashes);
                let bytes = &node.repairs.compared_bytes;
                bytes.fetch_add(hashes.len() as u64, Relaxed);
                reply.bulk(&hashes);
            }
            Err(error) => reply.error(&format!("ERR {error}")),
        },
        CELLS => return collection_sync::answer(node, &mut locked, argument, reply),
        ENTER | LEAVE | INVITE => {
            let cold = blocked::answer(node, &mut locked, words, reply);
            return cold.map(|key| (database, key));
        }
        _ => reply.error("ERR this version does not support that internal request"),
    }
    None
}

fn count(locked: &mut Locked<'_>, bitmap: &[u8]) -> i64 {
    let (database, mut keys) = (locked.database, 0);
    locked.for_each_partition(|id, partition| {
        if has(bitmap, id) {
            keys += partition.space(database).map_or(0, |space| space.keys);
        }
    });
    keys as i64
}

/// A set of partitions, a bit for each.
pub fn bitmap(partitions: impl Iterator<Item = PartitionId>, of: u16) -> Box<[u8]> {
    let mut bits = vec![0u8; usize::from(of).div_ceil(8)];
    for id in partitions {
        if let Some(byte) = bits.get_mut(usize::from(id.0 / 8)) {
            *byte |= 1 << (id.0 % 8);
        }
    }
    bits.into()
}

fn has(bitmap: &[u8], id: PartitionId) -> bool {
    bitmap
        .get(usize::from(id.0 / 8))
        .is_some_and(|byte| byte >> (id.0 % 8) & 1 == 1)
}

fn put_marker(out: &mut Vec<u8>, marker: &[(Actor, Hlc)]) {
    put_numbers(out, &[marker.len() as u64]);
    for (actor, hlc) in marker {
        out.extend_from_slice(&actor.0.to_le_bytes());
        put_numbers(out, &[hlc.0]);
    }
}

fn take_marker(reader: &mut Reader<'_>) -> Result<Marker, Malformed> {
    let mut marker = Marker::new();
    for _ in 0..reader.varint()? {
        let actor = Actor(reader.fixed_u64()?);
        marker.push((actor, Hlc(reader.varint()?)));
    }
    Ok(marker)
}

fn put_fixed(fixed: &Fixed) -> Vec<u8> {
    let mut out = Vec::new();
    put_marker(&mut out, &fixed.named);
    put_marker(&mut out, &fixed.others);
    out
}

/// Decodes a member's answer to the first round of a flush: two vectors, each a count and pairs of actor (8 bytes) and
/// hybrid time.
pub fn take_fixed(bytes: &[u8]) -> Result<Fixed, Malformed> {
    let mut reader = Reader::new(bytes);
    Ok(Fixed {
        named: take_marker(&mut reader)?,
        others: take_marker(&mut reader)?,
    })
}

/// Encodes flush markers, each preceded by its database.
pub fn put_markers(markers: &[(Database, Marker)]) -> Box<[u8]> {
    let mut out = Vec::new();
    for (database, marker) in markers {
        out.push(database.0);
        put_marker(&mut out, marker);
    }
    out.into()
}

fn take_markers(bytes: &[u8]) -> Result<Vec<(Database, Marker)>, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut markers = Vec::new();
    while !reader.is_empty() {
        markers.push((Database(reader.byte()?), take_marker(&mut reader)?));
    }
    Ok(markers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flush_markers_round_trip_and_garbage_is_refused() {
        let marker = vec![(Actor(1), Hlc(7)), (Actor(u64::MAX), Hlc(1 << 60))];
        let fixed = Fixed {
            named: marker.clone(),
            others: Vec::new(),
        };
        assert_eq!(take_fixed(&put_fixed(&fixed)), Ok(fixed));
        let markers = vec![(Database(0), marker.clone()), (Database(15), marker)];
        let bytes = put_markers(&markers);
        assert_eq!(take_markers(&bytes), Ok(markers));
        assert_eq!(take_markers(&bytes[..bytes.len() - 1]), Err(Malformed));
        assert_eq!(take_fixed(&[255; 20]), Err(Malformed));
    }

    #[test]
    fn a_bitmap_has_what_was_put_in() {
        let bits = bitmap([PartitionId(0), PartitionId(9)].into_iter(), 16);
        let found = (0..16).filter(|id| has(&bits, PartitionId(*id)));
        assert_eq!(found.collect::<Vec<_>>(), [0, 9]);
        assert!(!has(&bits, PartitionId(4_000)));
    }
}
