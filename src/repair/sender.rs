//! Sends records to a replica, with flow control.
//!
//! Missed keys and partition syncs both use this. It limits the bytes in flight, because client
//! writes share the link.

use std::time::Duration;

use bytes::Bytes;

use super::RepairError;
use super::collection_sync::send_cells;
use super::writers::Writers;
use crate::engine::repair::collection_sync::SyncView;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Locked, Place, WriteBatch};
use crate::env::clock::sleep;
use crate::protocol::missed_keys::MissedKey;
use crate::replication::rpc::RpcError;
use crate::replication::{DataPlane, DeliveryStatus};
use crate::types::threshold::Threshold;
use crate::types::{KeyRef, NodeId};
use crate::worker::Worker;
use crate::worker::large_records::Long;

/// The bytes in flight to one peer at which reading more records pauses.
const WINDOW_BYTES: usize = 1 << 20;

/// A batch of missed keys waits while a link between sites has this many bytes in flight. Many batches can be open.
const SITE_WINDOW_BYTES: usize = 4 << 20;

/// The pause before each such batch, in which the worker serves its clients.
const SITE_PAUSE: Duration = Duration::from_millis(1);

/// The attempts to load a cold key. It can be evicted again before it is used, but rarely this
/// often.
pub(super) const LOAD_ATTEMPTS: usize = 8;

/// The sequence numbers of a transfer's operations, as inclusive runs. The gaps hold other
/// operations, mostly client writes, whose refusal does not affect the transfer.
#[derive(Debug, Default)]
pub struct Operations(Vec<(u64, u64)>);

impl Operations {
    /// Appends a number, which must be greater than all earlier ones.
    pub fn add(&mut self, number: u64) {
        debug_assert!(number > self.last());
        match self.0.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => self.0.push((number, number)),
        }
    }

    /// The last number, or 0 if there is none.
    fn last(&self) -> u64 {
        self.0.last().map_or(0, |(_, last)| *last)
    }

    /// The combined outcome. It is pending until the last operation has ended, which implies that
    /// all have.
    pub(super) fn fate(&self, plane: &DataPlane, to: NodeIndex) -> DeliveryStatus {
        let fate = |run: &(u64, u64)| plane.links.fate(to, *run);
        match self.0.last().map_or(DeliveryStatus::Committed, fate) {
            DeliveryStatus::Committed
                if self
                    .0
                    .iter()
                    .any(|run| fate(run) != DeliveryStatus::Committed) =>
            {
                DeliveryStatus::Lost
            }
            last => last,
        }
    }
}

/// A transfer of records to one peer.
pub struct Sending<'w> {
    worker: &'w Worker,
    to: NodeIndex,
    /// Excludes large records and collections, which have already arrived when `send` returns.
    operations: Operations,
    /// The bytes sent since the window was last empty.
    bytes: usize,
    has_synced_collection: bool,
    pub(super) writers: Writers,
}

impl<'w> Sending<'w> {
    pub fn new(worker: &'w Worker, to: NodeIndex) -> Self {
        Self {
            worker,
            to,
            operations: Operations::default(),
            bytes: 0,
            has_synced_collection: false,
            writers: Writers::default(),
        }
    }

    /// Waits for room in the window. Fails if the peer is down or times out.
    pub async fn has_room(&mut self) -> Result<(), RepairError> {
        if Threshold::RepairWindowBytes.is_exceeded(self.bytes, WINDOW_BYTES) {
            let last = self.operations.last();
            let has_ended = |plane: &DataPlane| plane.links.has_ended(self.to, last);
            let ended = self.worker.wait_for_peer(self.to, self.bytes, has_ended);
            if !ended.await {
                return Err(RepairError::Unacknowledged);
            }
            self.bytes = 0;
        }
        Ok(())
    }

    /// Sends a key's current record and returns the bytes sent.
    ///
    /// A small record leaves with the next commit group. A large record, or the missing part of a
    /// large collection, has arrived when this returns. If `with_floor`, it includes the floor
    /// in its history, for a peer that has a different version.
    pub async fn send(&mut self, key: &MissedKey, with_floor: bool) -> Result<usize, RepairError> {
        let worker = self.worker;
        let named = KeyRef {
            partition: key.partition,
            database: key.database,
            token: key.token,
            key: &key.key,
        };
        let place = Place {
            partition: key.partition,
            token: key.token,
        };
        for _ in 0..LOAD_ATTEMPTS {
            worker.node.keyspace.wait_while_stuck(key.partition).await;
            let record = {
                let write_batch = &mut *worker.write_batch.borrow_mut();
                let now = worker.node.clock.wall();
                let mut locked = Locked::new(&worker.node.keyspace, key.database, now, write_batch);
                locked.locks.lock_at(key.partition);
                let cold = locked.loads().request_whole(&key.key).is_pending();
                if locked.export(place, &key.key).is_unreadable() {
                    return Err(RepairError::Unreadable);
                }
                if SyncView(&locked).is_large(place, &key.key) {
                    break;
                }
                let long = locked.export(place, &key.key).long();
                let long = long.filter(|long| worker.uses_bulk_link(long.len()));
                let floor =
                    (with_floor && long.is_some()).then(|| locked.locks.floor_at(key.partition));
                let record = match long {
                    Some(long) => Some(long),
                    None if with_floor => {
                        let all = locked.locks.floor_at(key.partition);
                        let needed = self.writers.needed(key.database, &key.key, &all);
                        locked
                            .export(place, &key.key)
                            .materialized_under(needed.as_ref().unwrap_or(&*all))
                            .map(Bytes::from)
                    }
                    None => locked.export(place, &key.key).shared(),
                };
                let record = record.unwrap_or_default();
                let is_short = !cold && !record.is_empty() && !worker.uses_bulk_link(record.len());
                if is_short {
                    self.queue(locked.batch, named, &record);
                }
                (!cold).then_some((record, floor))
            };
            if let Some((record, floor)) = record {
                let bytes = record.len();
                if worker.uses_bulk_link(bytes) {
                    let to = self.peer()?;
                    let arrived = worker
                        .send_via_large_worker(Long::new(to, named, record).with_floor(floor))
                        .await;
                    return arrived.then_some(bytes).ok_or(RepairError::Unacknowledged);
                }
                return Ok(bytes);
            }
            worker.node.load(key.database, &key.key).await;
        }
        let is_first = !std::mem::replace(&mut self.has_synced_collection, true);
        send_cells(worker, self.peer()?, key, is_first).await
    }

    /// Adds a small record to the next commit group.
    pub(super) fn queue(
        &mut self,
        write_batch: &mut WriteBatch,
        key_ref: KeyRef<'_>,
        record: &[u8],
    ) {
        if let Some(outbox) = &mut write_batch.outbox {
            outbox.repair(self.to, key_ref, record);
            self.operations.add(outbox.batch(self.to).last);
            self.bytes += record.len();
        }
    }

    fn peer(&self) -> Result<NodeId, RpcError> {
        let routing = self.worker.node.routing();
        Ok(routing.node(self.to).ok_or(RpcError::Unreachable)?.id)
    }

    /// Waits until the peer has committed every record.
    pub async fn arrived(self) -> Result<(), RepairError> {
        // Check every operation, because a peer with a full disk accepts some and refuses others.
        let fate = |plane: &DataPlane| self.operations.fate(plane, self.to);
        let is_known = |plane: &DataPlane| fate(plane) != DeliveryStatus::OnTheirWay;
        let ended = self.worker.wait_for_peer(self.to, self.bytes, is_known);
        let is_committed =
            ended.await && fate(&self.worker.plane.borrow()) == DeliveryStatus::Committed;
        is_committed
            .then_some(())
            .ok_or(RepairError::Unacknowledged)
    }
}

/// Sends the current records of missed keys, and returns the peer's index and the operations in
/// flight. Returns `None` if the peer is down or times out.
pub(super) async fn send_current(
    worker: &Worker,
    to: NodeId,
    keys: &[MissedKey],
) -> Option<(NodeIndex, Operations)> {
    let index = worker.node.routing().index_of(to)?;
    let has_sites = worker.node.routing().has_sites();
    if has_sites {
        sleep(SITE_PAUSE).await;
    }
    if has_sites && worker.plane.borrow().links.unacknowledged_bytes(index) > SITE_WINDOW_BYTES {
        // Wait for the present operations only, so that client writes cannot starve the batch.
        let last = worker
            .write_batch
            .borrow_mut()
            .outbox
            .as_mut()?
            .batch(index)
            .last;
        let has_room = |plane: &DataPlane| {
            plane.links.has_ended(index, last)
                || plane.links.unacknowledged_bytes(index) <= SITE_WINDOW_BYTES
        };
        worker
            .wait_for_peer(index, 0, has_room)
            .await
            .then_some(())?;
    }
    let mut sending = Sending::new(worker, index);
    let named = keys.iter().map(|it| (it.database, &*it.key));
    sending.writers = Writers::ask(worker, to, named).await.ok()?;
    let mut loaded = 0;
    for (number, key) in keys.iter().enumerate() {
        if number == loaded {
            let rest = keys.iter().skip(number).map(|it| (it.database, &*it.key));
            loaded += worker.node.engine().load_ahead(rest).await;
        }
        sending.has_room().await.ok()?;
        if sending.send(key, true).await.is_ok() {
            continue;
        }
        if !worker.refreshed().is_up(index) {
            return None;
        }
        // The key is unreadable here or on the peer. Leave it to a partition sync, so that it does
        // not block later keys.
        let write_batch = &mut worker.write_batch.borrow_mut();
        let handoff = &worker.node.keyspace.handoff;
        handoff.note_partition(to, key.partition, write_batch);
    }
    worker.want_fan_out();
    Some((index, sending.operations))
}
