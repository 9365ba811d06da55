//! Declares every RPC: its name on the wire, its request, its reply and the capability that a peer needs to serve it.
//!
//! A row makes a type whose `call` encodes a request and whose `reply` encodes a reply, and a variant of [`Request`]
//! for the handler. Names and encodings are frozen.
//!
//! A row reads `Type "name": request => reply, lane, capability;`. Without a capability, it is sent to any peer.

use super::blocked::WaitRequest;
use super::call::{Arguments, Call, Raw, Response, RpcError};
use super::messages::{FloorsRequest, Level, Markers, PageOffer, WatchedKey};
use super::receipts::Inquiry;
use super::tracking::{FeedOwner, FeedPosition};
use crate::engine::keyspace::flushdb::{Fixed, Marker};
use crate::engine::keyspace::partition::CellsToLoad;
use crate::membership::Capability;
use crate::protocol::anti_entropy::{HashList, RowList};
use crate::protocol::gc::retirement::Presence;
use crate::protocol::partition_sync::LeafId;
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::flush::{Bounds, Flush as CommittedFlush};
use crate::protocol::transaction::message::{Answers, Steps, Terms};
use crate::protocol::transaction::{Key, TransactionId};
use crate::protocol::{activation, client_maps, copies, pubsub, receipts, search, snapshot, turn};
use crate::resp::Reply;
use crate::types::{Actor, Database, Hlc, PartitionId, Token};

/// Where the receiver runs an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// In order with the commands that arrive with it. It waits only for a cold key.
    Batch,
    /// In a task of its own, which starts after the earlier commands have run.
    Task,
    /// In the batch, unless it would have to wait there.
    BatchOrTask,
    /// In a task that starts on arrival, because the earlier commands may be waiting for it.
    Urgent,
}

macro_rules! rpcs {
    ($($(#[$doc:meta])* $rpc:ident $($word:literal)+: $request:ty => $reply:ty, $lane:ident $(, $needs:ident)? $([sent: $sent:tt])?;)*) => {
        $(
            $(#[$doc])*
            pub struct $rpc;

            impl $rpc {
                pub const NAME: &[&[u8]] = &[$($word.as_bytes()),+];

                $(#[cfg($sent)])?
                pub fn call(request: &$request) -> Call<$reply> {
                    let needs: &[Capability] = &[$(Capability::$needs)?];
                    Call::new(Self::NAME, needs.first().copied(), request.to_words())
                }

                pub fn reply(value: &$reply, out: &mut Reply<'_>) {
                    Response::write(value, out);
                }
            }
        )*

        /// A decoded request.
        pub enum Request {
            $($rpc($request),)*
        }

        impl Request {
            pub fn decode(words: &[&[u8]]) -> Result<Self, RpcError> {
                $(if let Some(arguments) = words.strip_prefix($rpc::NAME) {
                    return Arguments::from_words(arguments).map(Self::$rpc).ok_or(RpcError::Malformed);
                })*
                Err(RpcError::Unsupported)
            }
        }

        impl Lane {
            /// The lane of a request. An unknown request gets its error in the batch.
            pub fn of(words: &[&[u8]]) -> Self {
                const ALL: &[(&[&[u8]], Lane)] = &[$(($rpc::NAME, Lane::$lane)),*];
                ALL.iter().find(|(name, _)| words.starts_with(name)).map_or(Self::Batch, |(_, lane)| *lane)
            }
        }
    };
}

rpcs! {
    /// Runs steps of a transaction.
    Transaction "txn": (Terms, Steps) => Answers, Urgent;
    /// Returns the checksum of the keys of an optimistic read, if the receiver vouches for them.
    ConfirmReads "confirm": Raw => Option<u64>, Batch;
    /// Runs a command as an optimistic read, in a database and perhaps in RESP3. Returns its reply if that counts.
    ReadOwned "read-owned": ((Database, bool), Vec<Box<[u8]>>) => Option<Box<[u8]>>, Task, ReleaseTen;
    /// Returns the latest stamp of these keys (`node/transaction/stamps.rs`).
    Stamp "stamp": Vec<Token> => Hlc, Batch, ReleaseTen;
    /// Starts to load keys and elements from the disk (`shared_loads.rs`).
    LoadAhead "load": Vec<(Key, CellsToLoad)> => (), Urgent, ReleaseTen;
    /// Lists the attempts of the receiver's executors that have not ended.
    Attempts "attempts": () => Vec<TransactionId>, Batch;
    /// Counts the subscribers of each channel.
    Audience "audience": Vec<Box<[u8]>> => Vec<u64>, Batch;
    /// Returns a key's fingerprint for WATCH. A receiver that does not coordinate the key asks its seat.
    Fingerprint "print": WatchedKey => i64, BatchOrTask;
    /// That second request, which goes no further.
    RelayedFingerprint "relayed-print": Key => i64, Task, ReleaseTen;
    /// Reports on writes whose seat has failed.
    Receipts "receipts": Inquiry => Vec<receipts::Report>, Task;

    /// Delivers a published message, and counts its receivers. A second argument is its `pubsub::Address`. The count
    /// is then negated if they do not have the message yet.
    PushMessage "message": pubsub::Push => i64, Batch;
    /// Reads the receiver's backlog of messages. Only 0.9.0 sends this, while it does not know all members.
    FetchMessages "backlog": Option<pubsub::Wanted> => pubsub::Page, Batch [sent: false];
    /// The same for a named sender. The reply adds the receiver's registration, what it knows of silent nodes, and the
    /// number from which it has skipped all messages for the sender.
    PollSkipped "skipped": (pubsub::Incarnation, pubsub::Poll) => ((pubsub::Page, pubsub::Report), Option<u64>), Batch;
    /// Replaces the sender's filter. The reply has the messages that the receiver has published before.
    AnnounceFilter "filter": pubsub::Announcement => pubsub::Position, Batch;
    /// Offers a page of the sender's backlog. The reply says what the receiver still lacks.
    OfferMessages "offer": pubsub::Page => Option<pubsub::Wanted>, Batch;

    /// Adds a client to wait queues, and counts the keys that have data for it.
    Enter "enter": WaitRequest => i64, Batch;
    /// Removes a client from wait queues.
    Leave "leave": WaitRequest => i64, Batch;
    /// Wakes a blocked client of the receiver.
    Invite "invite": WaitRequest => i64, Batch;
    /// Replies with 1 if the receiver has a blocked client that may take an element, and otherwise with 0.
    HasConsumers "consumers": () => i64, Batch;

    /// Counts the keys of the partitions in a bitmap.
    Count "count": Raw => i64, Task;
    /// Exchanges the slot maps that cluster clients were given.
    ClientMaps "client-maps": client_maps::GivenMaps => client_maps::Report, Batch, ReleaseTen;
    /// Returns the receiver's part of a flush's marker. Earlier commands may be waiting for that flush's locks.
    FlushBounds "flush-bounds": () => Bounds, Urgent;
    /// Stores the marker of a committed flush. If the flag is set, it fsyncs the marker and returns its promises.
    StoreFlush "flush-store": (CommittedFlush, bool) => Vec<Epoch>, Urgent;
    /// Returns the receiver's flush markers, for a claim.
    FetchMarkers "flush-markers": () => Vec<(Database, Marker)>, Urgent;
    /// The first round of FLUSHDB or FLUSHALL, where that is no transaction.
    PrepareFlush "fix": () => Fixed, Batch;
    /// Distributes flush markers: as the second round, and to a peer that may have missed some.
    Flush "mark": Markers => (), Batch;
    /// Says whether the receiver has claimed any of these partitions, and is not seated yet.
    Claiming "claiming": Vec<PartitionId> => bool, Batch;
    /// Shows that the receiver can be reached.
    Ping "ping": () => (), Urgent;
    /// Returns a hash of the receiver's cluster settings.
    SettingsHash "agreed": () => i64, Batch;
    /// Claims or ends the turn of a change. The change must not wait behind its node's other requests.
    Turn "turn": (turn::Ticket, turn::Step) => turn::Answer, Urgent, ReleaseTen;
    /// Runs a step of the snapshot with this ID.
    Snapshot "snapshot": (u64, snapshot::Step) => snapshot::Answer, Urgent;
    /// Reports the receiver's undelivered writes. This row must precede the next, whose name is a prefix of its own.
    Deliveries "reached" "deliveries": () => copies::Report, Task;
    /// The replication barrier. Replies 1 if the receiver has reached the level, and otherwise 0.
    Reached "reached": Level => i64, Task;

    /// Reads the receiver's change feed (`protocol::tracking`).
    Changes "changes": FeedPosition => Raw, Batch;
    /// Signals that the sender's change feed has grown.
    Changed "changed": FeedOwner => (), Batch;

    /// Returns rows of Merkle trees.
    Hashes "hashes": RowList => HashList, Batch;
    /// Returns the hashes below some leaves, or none if the receiver's trees are not ready.
    Subleaves "subleaves": (PartitionId, Vec<LeafId>) => HashList, Batch;
    /// Syncs one page of a partition. The reply is that of `protocol::partition_sync`, or empty to ask for the
    /// unabridged floor.
    SyncPage "exchange": PageOffer => Raw, Task;
    /// Says for each key of a partition whether the receiver has replaced the version with that dot.
    Superseded "superseded": (PartitionId, Vec<(Key, (Actor, Hlc))>) => Vec<bool>, Task;
    /// Syncs part of a large collection (`protocol::collection_sync`).
    SyncCells "cells": Raw => Raw, Batch;
    /// Returns the actors of each key's versions, or `None` for a key that could not be loaded.
    Writers "writers": Vec<Key> => Vec<Option<Vec<Actor>>>, Task;
    /// Returns the floors of some partitions, for `take_floors`.
    Floors "floors": FloorsRequest => Raw, Batch;
    /// Returns what a round of retirement needs to know of the receiver.
    Census "census": () => Presence, Batch;
    /// Reports that the sender has released a partition, with the actors whose floors a round may raise there.
    Released "released": (PartitionId, Vec<Actor>) => (), Batch, ReleaseTen;
    /// Tells the receiver of an actor under which the sender is about to write.
    Successor "successor": Actor => (), Batch, ReleaseTen;
    /// Gives the receiver its task in the activation of strong policies, and returns its progress.
    Activate "activate": Option<activation::Task> => activation::Report, Batch;

    /// Evicts keys for a full node. The reply has one byte for each verdict.
    Evict "evict": Vec<Key> => Raw, Task;
    /// Evicts from the disk engine until these partitions have that size.
    Shrink "shrink": (Vec<PartitionId>, u64) => (), Urgent;

    /// Searches some partitions for a query, and returns the receiver's promises.
    Search "search": search::Task => search::Report, Urgent;
    /// Builds the index of an encoded definition that is about to take effect.
    PrepareIndex "prepare-index": Box<[u8]> => search::Preparation, Urgent;
    /// Runs FT.CURSOR, and returns its encoded reply if the receiver has the cursor.
    UseCursor "cursor": search::CursorRequest => Option<Box<[u8]>>, Urgent;
    /// Evicts exactly these keys for a node whose indexes are full, and returns a count.
    EvictIndexed "evict-indexed": Vec<Key> => u64, Urgent;
}
