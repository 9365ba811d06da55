//! Calls between nodes (RPCs). Repair, transactions and multi-node commands are built from them.
//!
//! They travel as forwarded commands with the `INNER` flag, so a client cannot send them. `catalog` declares them all,
//! `worker::rpc` sends them, and `server::forwarded::rpc` dispatches them. This file serves those that need no I/O.
//!
//! A request is a list of *words*, the RPC's name and its arguments, and a reply is one RESP value. `catalog.rs` says
//! what each RPC does. The end of this file has an encoding that several share: the *markers* that say
//! which versions a FLUSHDB or FLUSHALL removes.

mod blocked;
mod call;
mod catalog;
pub mod client;
mod collection_sync;
mod gc;
mod messages;
mod pubsub;
mod receipts;
#[cfg(test)]
mod tests;
mod tracking;

pub use blocked::{BEHIND_OTHER_NODE, PROMISED, QUEUED, WaitRequest};
pub use call::{Call, Raw, Response, RpcError, decode_reply};
pub use catalog::*;
pub use gc::take_floors;
pub use gc::{abridge, restore_abridged, summaries, summary};
pub use messages::{FloorsRequest, Level, Markers, PageOffer, SyncMode, WatchedKey};
pub use receipts::Inquiry;
pub use tracking::FeedPosition;

use std::sync::atomic::Ordering::Relaxed;

use crate::engine::keyspace::flushdb::{Fixed, Marker};
use crate::engine::{Locked, WriteBatch};
use crate::node::Node;
use crate::node::clients::message_bus::Bus;
use crate::node::clients::slot_history;
use crate::node::control::activation::activation_report;
use crate::node::repair::census::census_answer;
use crate::node::transaction::Checksum;
use crate::protocol::anti_entropy::{HashList, RowList};
use crate::resp::Reply;
use crate::types::Database;
pub use crate::types::partition_bitmap::bitmap;
use crate::version::wire::Reader;
use crate::version::wire::codec::DecodeError;
use crate::version::wire::forms::{FixedWidth, Form, List, Standard};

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
    write_batch: &mut WriteBatch,
    database: Database,
    words: &[Box<[u8]>],
    reply: &mut Reply<'_>,
) -> Option<(Database, Box<[u8]>)> {
    let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
    let mut locked = Locked::new(&node.keyspace, database, node.clock.wall(), write_batch);
    match Request::decode(&words) {
        Ok(request) => {
            return serve(node, &mut locked, request, reply).map(|key| (locked.database, key));
        }
        Err(error) => reply.error(&format!("ERR {error}")),
    }
    None
}

/// Serves a request of [`Lane::Batch`], or returns the key that must be loaded first.
fn serve(
    node: &Node,
    locked: &mut Locked<'_>,
    request: Request,
    out: &mut Reply<'_>,
) -> Option<Box<[u8]>> {
    match request {
        Request::ClientMaps(maps) => {
            node.steering.slots.merge_maps(&maps);
            ClientMaps::reply(&slot_history::report(node), out);
        }
        Request::Fingerprint(it) => match watch(locked, &it.key) {
            Some(print) => Fingerprint::reply(&print, out),
            None => return Some(it.key),
        },
        Request::RelayedFingerprint(key) => {
            locked.database = key.database;
            match watch(locked, &key.name) {
                Some(print) => RelayedFingerprint::reply(&print, out),
                None => return Some(key.name.as_ref().into()),
            }
        }
        Request::ConfirmReads(Raw(keys)) => {
            node.transactions.note_replica_use(node.mono_ms());
            ConfirmReads::reply(&Checksum::of(node, locked, &keys), out);
        }
        Request::Stamp(tokens) => Stamp::reply(&node.stamp_of(&tokens), out),
        Request::Attempts(()) => Attempts::reply(&node.transactions.attempts.all(), out),
        Request::Audience(channels) => {
            let counts = channels.iter().map(|it| node.pubsub.audience(it) as u64);
            Audience::reply(&counts.collect(), out);
        }
        Request::PushMessage(push) => PushMessage::reply(&Bus(node).pushed(push, None), out),
        Request::FetchMessages(wanted) => FetchMessages::reply(&Bus(node).page(wanted), out),
        Request::OfferMessages(page) => OfferMessages::reply(&Bus(node).offered(&page), out),
        Request::PollSkipped((from, poll)) => {
            PollSkipped::reply(&Bus(node).answer(from, &poll), out);
        }
        Request::AnnounceFilter(it) => AnnounceFilter::reply(&Bus(node).adopt_filter(it), out),
        Request::Changes(from) => Changes::reply(&from.read_feed(node), out),
        Request::Changed(owner) => {
            owner.wake_reader(node);
            Changed::reply(&(), out);
        }
        Request::Claiming(partitions) => {
            let seats = &node.routing().seats;
            Claiming::reply(&partitions.iter().any(|it| seats.is_claiming(*it)), out);
        }
        Request::SettingsHash(()) => SettingsHash::reply(&(node.facts.summary() as i64), out),
        Request::PrepareFlush(()) => PrepareFlush::reply(&node.fix(locked), out),
        Request::Flush(Markers(markers)) => match node.take_markers(locked, &markers) {
            Ok(()) => Flush::reply(&(), out),
            Err(error) => out.error(error),
        },
        Request::Floors(it) => {
            let floors = gc::encode_floors(node, &it.partitions, &it.summaries);
            Floors::reply(&Raw(floors), out);
        }
        Request::Activate(task) => Activate::reply(&activation_report(node, task), out),
        Request::Census(()) => match census_answer(node) {
            Some(presence) => Census::reply(&presence, out),
            None => out.error("ERR this node is not ready for a census"),
        },
        Request::Released((partition, actors)) => {
            match gc::note_release(node, partition, &actors) {
                Ok(()) => Released::reply(&(), out),
                Err(error) => out.error(error),
            }
        }
        Request::Successor(actor) => match node.engine().intern_actor(actor) {
            Ok(_) => Successor::reply(&(), out),
            Err(error) => out.error(error),
        },
        Request::Hashes(RowList(rows)) => {
            Hashes::reply(&HashList(node.hashes(&rows)), out);
            // The size of the reply goes into the repair statistics.
            let bytes = bulk(out.written_from(0)).map_or(0, <[u8]>::len);
            node.repairs.compared_bytes.fetch_add(bytes as u64, Relaxed);
        }
        Request::Subleaves((partition, leaves)) => {
            let hashes = HashList(node.subleaf_hashes(partition, &leaves));
            let bytes = size_of_val(hashes.0.as_slice());
            node.repairs.compared_bytes.fetch_add(bytes as u64, Relaxed);
            Subleaves::reply(&hashes, out);
        }
        Request::SyncCells(Raw(body)) => return collection_sync::answer(node, locked, &body, out),
        Request::Enter(request) => match request.enter(node, locked) {
            Ok(ready) => Enter::reply(&ready, out),
            Err(cold) => return Some(cold),
        },
        Request::Leave(request) => {
            request.leave(locked);
            Leave::reply(&0, out);
        }
        Request::Invite(request) => {
            request.invite(node);
            Invite::reply(&0, out);
        }
        Request::HasConsumers(()) => {
            HasConsumers::reply(&i64::from(node.observers.blocked.has_consumers(node)), out);
        }
        _ => out.error("ERR this request must run in a task of its own"),
    }
    None
}

/// The fingerprint for a peer's WATCH. `None`: the key must be loaded first.
fn watch(locked: &mut Locked<'_>, key: &[u8]) -> Option<i64> {
    locked.locks.lock_one(key);
    let is_loaded = !locked.loads().request_header(key).is_pending();
    is_loaded.then(|| locked.fingerprints().watch(key) as i64)
}

/// The form of a time for each actor. As a flush's *marker*, it says which versions the flush removes.
type MarkerForm = List<(FixedWidth, Standard)>;

/// Encodes a member's answer to the first round of a flush.
fn put_fixed(fixed: &Fixed) -> Vec<u8> {
    let mut out = Vec::new();
    MarkerForm::put(&fixed.named, &mut out);
    MarkerForm::put(&fixed.others, &mut out);
    out
}

fn take_fixed(bytes: &[u8]) -> Result<Fixed, DecodeError> {
    let (named, others) = <(MarkerForm, MarkerForm)>::take(&mut Reader::new(bytes))?;
    Ok(Fixed { named, others })
}

/// Encodes flush markers, each preceded by its database.
fn put_markers(markers: &[(Database, Marker)]) -> Box<[u8]> {
    let mut out = Vec::new();
    for marker in markers {
        <(FixedWidth, MarkerForm)>::put(marker, &mut out);
    }
    out.into()
}

fn take_markers(bytes: &[u8]) -> Result<Vec<(Database, Marker)>, DecodeError> {
    let reader = &mut Reader::new(bytes);
    let next = || (!reader.is_empty()).then(|| <(FixedWidth, MarkerForm)>::take(reader));
    std::iter::from_fn(next).collect()
}
