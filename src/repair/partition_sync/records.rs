//! The steps that both sides of a partition sync share.
//!
//! They read pages, send records, drop records that the peer's floor proves dead, and answer
//! offers.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::superseded;
use crate::engine;
use crate::engine::keyspace::eviction::tombstones::{holds_cached_tombstone, is_cached_tombstone};
use crate::engine::replication::routing_table::NodeInfo;
use crate::engine::{Absorbed, ColdRecords, HeldPage, Incoming, Locked, Wanted};
use crate::env::clock::sleep;
use crate::node::repair::throttle::Work;
use crate::protocol::missed_keys::MissedKey;
use crate::protocol::partition_sync::{
    Absence, Answer, Held, PAGE_ITEMS, RecordPosition, RecordRange, compare, encode_answer,
    encode_reply,
};
use crate::repair::sender::{LOAD_ATTEMPTS, Sending};
use crate::repair::writers::Writers;
use crate::repair::{Repair, RepairError};
use crate::replication::rpc::{self, PageOffer, RpcError, SyncMode};
use crate::types::{Database, KeyLocation, KeyRef, NodeId, PartitionId};
use crate::version::Floor;
use crate::worker::rpc::RPC_TIMEOUT;

/// The records sent before yielding to clients, which takes 0.1 to 0.2 ms.
const RECORDS_PER_YIELD: usize = 64;

/// The keys of a page at these places.
pub(super) fn keys_at(
    page: &HeldPage,
    places: &[RecordPosition],
) -> Vec<(RecordPosition, Vec<u8>)> {
    debug_assert!(places.is_sorted());
    let keys = page.keys.iter();
    keys.filter(|(place, _)| places.binary_search(place).is_ok())
        .cloned()
        .collect()
}

/// These keys with their databases, from the one at `first` on.
fn named(
    keys: &[(RecordPosition, Vec<u8>)],
    first: usize,
) -> impl Iterator<Item = (Database, &[u8])> {
    let rest = keys.iter().skip(first);
    rest.map(|(place, key)| (place.database, key.as_slice()))
}

fn is_held(held: &[Held], place: RecordPosition) -> bool {
    held.binary_search_by_key(&place, |held| held.place).is_ok()
}

/// Identifies a page whose records are being sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageId {
    pub peer: NodeId,
    pub partition: PartitionId,
    pub from: RecordPosition,
    /// Included so that a claim does not wait for a throttled transfer of the same page.
    pub is_urgent: bool,
}

/// A guard that marks a page as being sent.
struct SendingGuard<'w>(&'w RefCell<BTreeSet<PageId>>, PageId);

impl<'w> SendingGuard<'w> {
    /// Returns `None` if the page is already being sent.
    fn begin(all: &'w RefCell<BTreeSet<PageId>>, page: PageId) -> Option<Self> {
        let is_new = all.borrow_mut().insert(page);
        is_new.then(|| Self(all, page))
    }
}

impl Drop for SendingGuard<'_> {
    fn drop(&mut self) {
        let was_marked = self.0.borrow_mut().remove(&self.1);
        debug_assert!(was_marked);
    }
}

impl Repair {
    /// The floor to report to peers. It is empty while the partition is being rebuilt.
    pub(super) fn known(&self, partition: PartitionId) -> Floor {
        if self.worker.node.rebuild_state.lacks(partition) {
            return Floor::default();
        }
        self.worker.node.keyspace.known(partition)
    }

    /// Drops the versions of `keys` that are dead according to the floor of a peer that has no
    /// record of them. Returns the locations that have no version left.
    pub(super) async fn drop_dead(
        &self,
        partition: PartitionId,
        mut keys: Vec<(RecordPosition, Vec<u8>)>,
        cold: &ColdRecords,
        floor: &Floor,
    ) -> BTreeSet<RecordPosition> {
        let (mut dead, mut left) = (BTreeSet::new(), BTreeSet::new());
        if floor.is_empty() {
            return dead;
        }
        let (keyspace, disk) = (&self.worker.node.keyspace, self.worker.node.disk.as_deref());
        keys.retain(|(place, key)| {
            let key_ref = KeyLocation::new(partition, place.database, place.token).with_key(key);
            let is_unaffected = cold.current_above(keyspace, disk, key_ref, floor).is_some();
            left.extend(is_unaffected.then_some(*place));
            !is_unaffected
        });
        let mut loaded = 0;
        for (number, (place, key)) in keys.iter().enumerate() {
            if number == loaded {
                loaded += self
                    .worker
                    .node
                    .engine()
                    .load_ahead(named(&keys, number))
                    .await;
            }
            if self.drop_if_dead(partition, *place, key, floor).await {
                dead.insert(*place);
            } else {
                left.insert(*place);
            }
        }
        self.worker.want_fan_out();
        &dead - &left
    }

    /// Merges the peer's "no record" and its floor into one key. Returns whether the key has no version left.
    async fn drop_if_dead(
        &self,
        partition: PartitionId,
        RecordPosition { database, token }: RecordPosition,
        key: &[u8],
        floor: &Floor,
    ) -> bool {
        let place = engine::Place { partition, token };
        for _ in 0..LOAD_ATTEMPTS {
            self.worker.node.keyspace.wait_while_stuck(partition).await;
            {
                let write_batch = &mut *self.worker.write_batch.borrow_mut();
                let now = self.worker.node.clock.wall();
                let mut locked =
                    Locked::new(&self.worker.node.keyspace, database, now, write_batch);
                locked.locks.lock_at(partition);
                let incoming = Incoming {
                    place,
                    key,
                    record: &[],
                    actors: &[],
                };
                let absorbed = locked.replica().absorb_under(&incoming, floor);
                locked.batch.notices.publish();
                match absorbed {
                    Ok(Absorbed::Cold) => {}
                    Ok(_) => return !locked.export(place, key).has_versions(),
                    Err(_) => return false,
                }
            }
            self.worker.node.load(database, key).await;
        }
        false
    }

    /// The read request for the first page of a range.
    pub(super) fn wanted(&self, partition: PartitionId, range: RecordRange) -> Wanted {
        Wanted {
            partition,
            range,
            items: PAGE_ITEMS,
            databases: self.worker.node.config.load().client.databases,
        }
    }

    /// Counts an outgoing message in the metric of comparison bytes.
    pub(super) fn note_compared(&self, bytes: usize) {
        let total = &self.worker.node.repairs.compared_bytes;
        total.fetch_add(bytes as u64, Relaxed);
    }

    /// Prepares the disk limit for the records of a page that the peer is about to send.
    pub(super) fn expect_records(&self, partition: PartitionId, mode: SyncMode) {
        if let (SyncMode::Urgent, Some(disk)) = (mode, &self.worker.node.disk) {
            disk.disk_limit.expect_claim_page(partition);
        }
    }

    fn note_sent(&self, record_bytes: usize) {
        let repairs = &self.worker.node.repairs;
        repairs.records.fetch_add(1, Relaxed);
        repairs.record_bytes.fetch_add(record_bytes as u64, Relaxed);
    }

    /// Waits until the record with this number may be sent.
    async fn pace(&self, sending: &mut Sending<'_>, number: usize) -> Result<(), RepairError> {
        if number % RECORDS_PER_YIELD == RECORDS_PER_YIELD - 1 {
            self.worker.want_fan_out();
            tokio::task::yield_now().await;
        }
        sending.has_room().await
    }

    /// Sends the `cold` records that the peer lacks, without loading their keys. Returns the other keys.
    async fn send_cold(
        &self,
        sending: &mut Sending<'_>,
        partition: PartitionId,
        keys: Vec<(RecordPosition, Vec<u8>)>,
        cold: &ColdRecords,
        absent: &[RecordPosition],
    ) -> Result<Vec<(RecordPosition, Vec<u8>)>, RepairError> {
        let (keyspace, disk) = (&self.worker.node.keyspace, self.worker.node.disk.as_deref());
        let (mut others, mut sent) = (Vec::new(), 0);
        for (place, key) in keys {
            let key_ref = KeyLocation::new(partition, place.database, place.token).with_key(&key);
            let current = |_| cold.current_above(keyspace, disk, key_ref, Floor::NONE);
            let Some(record) = absent.binary_search(&place).ok().and_then(current) else {
                others.push((place, key));
                continue;
            };
            sending.queue(&mut self.worker.write_batch.borrow_mut(), key_ref, &record);
            self.note_sent(record.len());
            sent += 1;
            self.pace(sending, sent).await?;
        }
        Ok(others)
    }

    /// Takes the tombstones of cached data out of `keys` if this node is a full cache, and the peer has no record of
    /// them. The peer has probably dropped them for lack of room, and would drop and get them again without end. This
    /// node keeps them, so they still supersede any old value that the peer gets later.
    ///
    /// Both nodes must be settled owners. A new or rebuilt copy replaces one that may have acknowledged the delete, and
    /// can get the old value from its next source. A fallback or a former owner does not keep what it has sent.
    fn withhold_tombstones(
        &self,
        to: NodeId,
        partition: PartitionId,
        keys: &mut Vec<(RecordPosition, Vec<u8>)>,
        cold: &ColdRecords,
        absent: &[RecordPosition],
    ) {
        let (keyspace, disk) = (&self.worker.node.keyspace, self.worker.node.disk.as_deref());
        let routing = self.worker.node.routing();
        let route = routing.route(partition);
        // A node that rebuilds its data announces that it warms, unless it is drained.
        let is_peer = |it: &NodeInfo| it.id == to && !it.warms && !it.drained;
        let mut owners = route.owners.iter().filter_map(|it| routing.node(*it));
        let are_settled = route.mine && route.shares.is_none() && owners.any(is_peer);
        if !are_settled || !disk.is_some_and(|it| it.disk_limit.is_full_cache()) {
            return;
        }
        let is_tombstone =
            |key_ref: KeyRef<'_>| match cold.current_above(keyspace, disk, key_ref, Floor::NONE) {
                Some(stored) => is_cached_tombstone(keyspace, key_ref, &stored),
                None => holds_cached_tombstone(keyspace, key_ref),
            };
        keys.retain(|(place, key)| {
            let key_ref = KeyLocation::new(partition, place.database, place.token).with_key(key);
            absent.binary_search(place).is_err() || !is_tombstone(key_ref)
        });
    }

    /// Sends records as operations, and waits until all are acknowledged. Unless its location
    /// is in `absent`, a record includes the floor in its history, because the peer has a different
    /// version.
    pub(super) async fn send_records(
        &self,
        to: NodeId,
        partition: PartitionId,
        mut keys: Vec<(RecordPosition, Vec<u8>)>,
        cold: &ColdRecords,
        absent: &[RecordPosition],
    ) -> Result<(), RepairError> {
        debug_assert!(absent.is_sorted());
        self.withhold_tombstones(to, partition, &mut keys, cold, absent);
        let index = self.worker.node.routing().index_of(to);
        let mut sending = Sending::new(&self.worker, index.ok_or(RpcError::Unreachable)?);
        let keys = self
            .send_cold(&mut sending, partition, keys, cold, absent)
            .await?;
        let differing = keys
            .iter()
            .filter(|(place, _)| absent.binary_search(place).is_err());
        let differing = differing.map(|(place, key)| (place.database, key.as_slice()));
        self.worker.node.keyspace.wait_while_stuck(partition).await;
        sending.writers = Writers::ask(&self.worker, to, differing).await?;
        let mut loaded = 0;
        for (number, (place, key)) in keys.iter().enumerate() {
            if number == loaded {
                loaded += self
                    .worker
                    .node
                    .engine()
                    .load_ahead(named(&keys, number))
                    .await;
            }
            let with_floor = absent.binary_search(place).is_err();
            let RecordPosition { database, token } = *place;
            let key = MissedKey {
                partition,
                database,
                token,
                key: key.clone().into(),
            };
            self.pace(&mut sending, number).await?;
            self.note_sent(sending.send(&key, with_floor).await?);
        }
        sending.arrived().await
    }

    /// Whether this page was already being sent. If so, first waits until that ends or the
    /// requester has timed out.
    async fn is_being_sent(&self, page: &PageId) -> bool {
        const POLL: Duration = Duration::from_millis(10);
        let is_being_sent = || self.sending_pages.borrow().contains(page);
        let was_being_sent = is_being_sent();
        let deadline = self.worker.node.clock.now() + RPC_TIMEOUT;
        while is_being_sent() && self.worker.node.clock.now() < deadline {
            sleep(POLL).await;
        }
        was_being_sent
    }

    /// Answers an offer, after sending the records that the peer lacks. The comparison is cheap and
    /// runs at once, but the records are throttled.
    pub async fn answer_offer(
        &self,
        peer: NodeId,
        request: PageOffer,
    ) -> Result<Vec<u8>, RepairError> {
        let (offer, mode) = (request.offer, request.mode);
        let keyspace = &self.worker.node.keyspace;
        if offer.partition.0 >= keyspace.partition_count() {
            return Err(RpcError::Malformed.into());
        }
        let (is_urgent, sends_records) = (mode == SyncMode::Urgent, mode != SyncMode::GiveAway);
        // A peer that times out repeats its offer. Do not send the same records in parallel. Once
        // the first transfer ends, this offer is stale, so fail it and let the peer make a new one.
        let page_id = PageId {
            peer,
            partition: offer.partition,
            from: offer.from,
            is_urgent,
        };
        if sends_records && self.is_being_sent(&page_id).await {
            return Err(RepairError::Stale);
        }
        keyspace.wait_while_stuck(offer.partition).await;
        let lost = keyspace.floors.lost();
        let floor = self.known(offer.partition);
        let restore = |it: &[u8]| rpc::restore_abridged(&self.worker.node, it, &floor);
        let (known, summary) = match request.floor.as_deref().map(restore) {
            Some(Some((known, summary))) => (Some(known), summary),
            Some(None) => return Ok(Vec::new()),
            None => (None, None),
        };
        // Check before reading the page, because the rebuild may finish in between.
        let whole = !self.worker.node.rebuild_state.lacks(offer.partition);
        let range = RecordRange {
            from: offer.from,
            to: offer.to,
            leaves: request.leaves,
        };
        let wanted = self.wanted(offer.partition, range);
        let page = self.worker.node.held(wanted).await;
        let (page, cold) = page.ok_or(RepairError::Unreadable)?;
        // Records that were released during the read are missing from the page. The floor would
        // mark them as dead.
        let is_lost = keyspace.floors.lost() != lost;
        let floor = if is_lost { Floor::NONE } else { &floor };
        let floor = rpc::abridge(&self.worker.node, floor, summary);
        let compared_to = page.end;
        let mut theirs = offer.held;
        theirs.retain(|held| compared_to.is_none_or(|end| held.place < end));
        debug_assert!(page.held.is_sorted_by_key(|it| it.place));
        let mut difference = compare(&page.held, &theirs);
        let mut absent = difference.send.clone();
        absent.retain(|place| !is_held(&theirs, *place));
        if let Some(known) = &known {
            let keys = keys_at(&page, &absent);
            let dead = self.drop_dead(offer.partition, keys, &cold, known).await;
            difference.send.retain(|place| !dead.contains(place));
        }
        let mut keys = keys_at(&page, &difference.send);
        if is_urgent {
            absent.retain(|place| difference.send.binary_search(place).is_ok());
            superseded::remove(&self.worker, peer, offer.partition, &mut keys, &absent).await;
        }
        if sends_records && !keys.is_empty() {
            // Two offers may have been compared at the same time.
            let _guard =
                SendingGuard::begin(&self.sending_pages, page_id).ok_or(RepairError::Stale)?;
            if !is_urgent {
                self.worker.node.turn(Work::Answer).await;
            }
            let began = self.worker.node.mono_us();
            let sent = self.send_records(peer, offer.partition, keys, &cold, &absent);
            sent.await?;
            self.worker.node.took_since(Work::Answer, began);
        }
        if !difference.want.is_empty() {
            self.expect_records(offer.partition, mode);
            if !is_urgent {
                self.worker.node.await_flusher().await;
            }
        }
        let mut out = Vec::new();
        let answer = Answer {
            compared_to,
            wanted: difference.want,
            whole,
        };
        if known.is_some() {
            let mut places = answer.wanted.clone();
            places.retain(|place| !is_held(&page.held, *place));
            encode_reply(&answer, &Absence { places, floor }, &mut out);
        } else {
            encode_answer(&answer, &mut out);
        }
        self.note_compared(out.len());
        Ok(out)
    }
}
