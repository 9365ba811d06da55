//! The receipts that this node has received as an owner (see `protocol::receipts`).
//!
//! A *receipt* holds the ID and the reply of a forwarded write. The seat sends it to the replicas with the write. If
//! the seat fails before it answers, the client's node (the *entry node*) asks them for a `Report`.
//!
//! Receipts arrive in groups, one for each commit of the seat. A group's `Holding` says what it proves:
//!
//! | State | Meaning |
//! |---|---|
//! | `Pending` | This node has received the writes, and has not acknowledged them yet |
//! | `Clean` | It has acknowledged them without objection, so its copy confirms the replies |
//! | `Trace` | The writes ran, but this copy does not confirm their replies |
//!
//! Each incoming connection has an [`Inbox`], which outlives it. Receipts stay encoded until a node asks for one, and
//! only such a search contends for an inbox's lock. Times that end in `_us` are this node's monotonic microseconds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

use crate::protocol::receipts::{Holding, NO_REPLY, Receipt, Report, RequestId};
use crate::protocol::seat::{Epoch, SeatMap};
use crate::types::threshold::Threshold;
use crate::types::{Actor, Database, NodeId, PartitionId};

/// The memory of one inbox. A failed seat sends no more, so this needs to cover only the writes that were in flight.
const INBOX_BYTES: usize = 1 << 20;

/// The largest group whose buffers are used again.
const SPARE_BYTES: usize = 16 << 10;

/// How long an inbox outlives its connection. An entry node asks within its request timeout.
const CLOSED_KEPT_US: u64 = 60_000_000;

/// The most inboxes of closed connections, however often links break.
const CLOSED_KEPT: usize = 128;

/// The receipts of one commit group of a peer.
#[derive(Debug, Default)]
pub struct ReceiptGroup {
    /// The number of its last operation. The peer numbers the writes that it sends, and this node acknowledges them by
    /// that number.
    pub last: u64,
    /// The layout by which the peer routed it.
    pub layout: u64,
    /// What this node's copy of the writes proves.
    pub holding: Holding,
    /// The epochs under which its writes have decided. This node must have promised those when it acknowledges them.
    pub decided: Vec<(PartitionId, Epoch)>,
    /// The encoded receipts.
    pub receipts: Vec<u8>,
    /// For each operation: the database (1 byte), the key's length (7) and the key.
    keys: Vec<u8>,
}

impl ReceiptGroup {
    #[inline]
    pub fn add_key(&mut self, database: Database, key: &[u8]) {
        let head = (key.len() as u64) << 8 | u64::from(database.0);
        self.keys.extend_from_slice(&head.to_le_bytes());
        self.keys.extend_from_slice(key);
    }

    fn keys(&self) -> impl Iterator<Item = (Database, Box<[u8]>)> {
        let mut left = self.keys.as_slice();
        std::iter::from_fn(move || {
            let (head, rest) = left.split_first_chunk()?;
            let head = u64::from_le_bytes(*head);
            let (key, rest) = rest.split_at_checked((head >> 8) as usize)?;
            left = rest;
            Some((Database(head as u8), Box::from(key)))
        })
    }

    fn bytes(&self) -> usize {
        let decided = size_of_val(self.decided.as_slice());
        size_of::<Self>() + decided + self.receipts.capacity() + self.keys.capacity()
    }
}

/// The latest groups of one incoming connection.
#[derive(Debug)]
pub struct Inbox {
    peer: NodeId,
    /// Identifies the peer's process. A restart changes it.
    actor: Actor,
    opened_us: u64,
    closed_us: Option<u64>,
    groups: VecDeque<ReceiptGroup>,
    /// How many of the last groups are not acknowledged. It never exceeds `groups.len()`.
    unacknowledged: usize,
    /// The sum of [`ReceiptGroup::bytes`] over `groups`.
    bytes: usize,
}

impl Inbox {
    /// Stores a group, and drops the oldest ones above the memory limit. Returns an empty group that may reuse their
    /// buffers.
    pub fn store(&mut self, group: ReceiptGroup) -> ReceiptGroup {
        let mut spare = ReceiptGroup::default();
        self.bytes += group.bytes();
        while Threshold::ReceiptInboxBytes.is_exceeded(self.bytes, INBOX_BYTES)
            && let Some(oldest) = self.groups.pop_front()
        {
            self.bytes -= oldest.bytes();
            if oldest.bytes() <= SPARE_BYTES {
                (spare.receipts, spare.keys) = (oldest.receipts, oldest.keys);
            }
        }
        // The loop may have dropped unacknowledged groups. The new group is unacknowledged too.
        self.unacknowledged = self.unacknowledged.min(self.groups.len()) + 1;
        self.groups.push_back(group);
        spare.receipts.clear();
        spare.keys.clear();
        spare
    }

    /// Marks the pending groups up to operation `number` as clean.
    ///
    /// With `has_objection`, the acknowledgement reports a refusal, a shadowed write or another seat. That may concern
    /// any unacknowledged group, so all of them become `Holding::Trace` instead.
    pub fn acknowledge(&mut self, number: u64, has_objection: bool, seats: &SeatMap) {
        let count = self.groups.len();
        // Take the oldest unacknowledged group. Once there is none, the index is past the end.
        while let Some(group) = self.groups.get_mut(count - self.unacknowledged)
            && (has_objection || group.last <= number)
        {
            self.unacknowledged -= 1;
            let is_superseded = |(at, epoch): &(PartitionId, Epoch)| seats.promised(*at) != *epoch;
            if has_objection || group.decided.iter().any(is_superseded) {
                group.holding = Holding::Trace;
            } else if group.holding == Holding::Pending {
                group.holding = Holding::Clean;
            }
        }
    }

    /// Records the end of the connection. Groups that were never acknowledged cannot become clean.
    pub fn close(&mut self, now_us: u64) {
        self.closed_us = Some(now_us);
        for group in self.groups.iter_mut().rev().take(self.unacknowledged) {
            group.holding = Holding::Trace;
        }
        self.unacknowledged = 0;
    }

    /// Whether this is a connection of `peer` that was open at that time, or had only just closed.
    fn was_open(&self, peer: NodeId, at_us: u64) -> bool {
        /// A request can be sent to a dead process until its link is seen to break.
        const SLACK_US: u64 = 500_000;
        let had_closed = self.closed_us.is_some_and(|it| it + SLACK_US < at_us);
        self.peer == peer && self.opened_us <= at_us && !had_closed
    }
}

/// All inboxes of a node.
#[derive(Debug, Default)]
pub struct Receipts {
    /// The newest first. Take this lock before that of an inbox.
    inboxes: Mutex<Vec<Arc<Mutex<Inbox>>>>,
    /// How many outgoing links have an origin.
    origins: AtomicU64,
    /// The hybrid time at which a write last arrived after two hops. A lost write that was sent before then may have
    /// run here, and not at the node that it was sent to. `keyspace/repeats.rs` checks this before it repeats one.
    pub last_relayed: AtomicU64,
}

impl Receipts {
    /// Returns the *origin* of a new outgoing link: the number that its request IDs begin with. It mixes the link's
    /// count into the actor. An actor is random, so the origins of different processes differ.
    pub fn new_origin(&self, actor: Actor) -> u64 {
        // Reversing the count puts it into the high bits.
        actor.0 ^ self.origins.fetch_add(1, Relaxed).reverse_bits()
    }

    /// Creates the inbox of a new connection, and drops old ones.
    pub fn open(&self, peer: (NodeId, Actor), now_us: u64) -> Arc<Mutex<Inbox>> {
        let inbox = Arc::new(Mutex::new(Inbox {
            peer: peer.0,
            actor: peer.1,
            opened_us: now_us,
            closed_us: None,
            groups: VecDeque::new(),
            unacknowledged: 0,
            bytes: 0,
        }));
        // Keep all open inboxes, and the newest of the recently closed ones.
        let (mut inboxes, mut closed) = (self.inboxes.lock(), 0);
        inboxes.retain(|inbox| {
            inbox.lock().closed_us.is_none_or(|closed_us| {
                closed += 1;
                closed <= CLOSED_KEPT && now_us < closed_us + CLOSED_KEPT_US
            })
        });
        inboxes.insert(0, Arc::clone(&inbox));
        inbox
    }

    /// The actor of the peer's process that was connected at this time.
    pub fn actor_at(&self, peer: NodeId, at_us: u64) -> Option<Actor> {
        self.inboxes.lock().iter().find_map(|inbox| {
            let inbox = inbox.lock();
            inbox.was_open(peer, at_us).then_some(inbox.actor)
        })
    }

    /// Calls `found` for each stored receipt of these requests, under the lock of its inbox.
    fn search(&self, ids: &BTreeSet<RequestId>, mut found: impl FnMut(&ReceiptGroup, Receipt<'_>)) {
        let inboxes = self.inboxes.lock().clone();
        for inbox in inboxes {
            for group in &inbox.lock().groups {
                let receipts = Receipt::decode_all(&group.receipts);
                for receipt in receipts.filter(|it| ids.contains(&it.id)) {
                    found(group, receipt);
                }
            }
        }
    }

    /// Reports on requests that were sent to `seat` at `sent_us`. The reports are in the order of `ids`.
    /// Each also says whether the seat has connected since as another process.
    pub fn report(
        &self,
        ids: &[RequestId],
        seat: NodeId,
        sent_us: u64,
        layout: u64,
    ) -> Vec<Report> {
        let actor = self.actor_at(seat, sent_us);
        let has_restarted = self.inboxes.lock().iter().any(|inbox| {
            let inbox = inbox.lock();
            inbox.peer == seat && inbox.opened_us > sent_us && Some(inbox.actor) != actor
        });
        let untraced = Report {
            has_restarted,
            ..Report::default()
        };
        let mut found = BTreeMap::new();
        self.search(&ids.iter().copied().collect(), |group, receipt| {
            // A receipt shows only that the write ran if it has `NO_REPLY` in place of its W, or if it was routed by
            // another layout than the asker's, whose owners may differ.
            let may_confirm = receipt.w != NO_REPLY && group.layout == layout;
            let report = Report {
                holding: if may_confirm {
                    group.holding
                } else {
                    Holding::Trace
                },
                w: receipt.w,
                reply: receipt.reply.to_vec(),
                has_restarted,
            };
            found.insert(receipt.id, report);
        });
        ids.iter()
            .map(|id| found.remove(id).unwrap_or_else(|| untraced.clone()))
            .collect()
    }

    /// All keys written by the groups that contain these requests. Returns `None` if a receipt is no longer stored.
    pub fn keys_of(&self, ids: &[RequestId]) -> Option<BTreeSet<(Database, Box<[u8]>)>> {
        let ids: BTreeSet<RequestId> = ids.iter().copied().collect();
        let mut keys = BTreeSet::new();
        let mut found = BTreeSet::new();
        let mut listed_group = std::ptr::null();
        self.search(&ids, |group, receipt| {
            found.insert(receipt.id);
            // The receipts of a group are visited in a row, so this lists its keys only once.
            if !std::ptr::eq(listed_group, group) {
                listed_group = std::ptr::from_ref(group);
                keys.extend(group.keys());
            }
        });
        (found == ids).then_some(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEAT: (NodeId, Actor) = (NodeId(7), Actor(1));

    fn id(number: u64) -> RequestId {
        RequestId { origin: 9, number }
    }

    fn group(number: u64) -> ReceiptGroup {
        let mut group = ReceiptGroup {
            last: number,
            holding: Holding::Pending,
            ..ReceiptGroup::default()
        };
        Receipt {
            id: id(number),
            w: 2,
            reply: &[b'x'; 1_000],
        }
        .encode(&mut group.receipts);
        group.add_key(Database(3), b"key");
        group
    }

    fn report(receipts: &Receipts, number: u64) -> Report {
        receipts.report(&[id(number)], SEAT.0, 10, 0).remove(0)
    }

    #[test]
    fn only_an_acknowledgement_without_objections_makes_a_receipt_clean() {
        let receipts = Receipts::default();
        let inbox = receipts.open(SEAT, 0);
        let holdings = || [1, 2, 3, 4].map(|number| report(&receipts, number).holding as u8);
        for number in 1..=3 {
            inbox.lock().store(group(number));
        }
        inbox.lock().acknowledge(1, false, &SeatMap::default());
        assert_eq!(holdings(), [2, 1, 1, 0]);
        inbox.lock().acknowledge(2, true, &SeatMap::default());
        inbox.lock().acknowledge(3, false, &SeatMap::default());
        inbox.lock().store(group(4));
        inbox.lock().close(20);
        assert_eq!(holdings(), [2, 3, 3, 3]);
        assert_eq!(
            receipts.report(&[id(1)], SEAT.0, 10, 1)[0].holding,
            Holding::Trace
        );
    }

    #[test]
    fn only_a_connection_of_another_process_shows_a_restart() {
        let receipts = Receipts::default();
        receipts.open(SEAT, 0).lock().close(20);
        receipts.open(SEAT, 30);
        assert!(!report(&receipts, 1).has_restarted);
        receipts.open((SEAT.0, Actor(2)), 40);
        assert!(report(&receipts, 1).has_restarted);
    }

    #[test]
    fn a_full_inbox_drops_its_oldest_groups() {
        let receipts = Receipts::default();
        let inbox = receipts.open(SEAT, 0);
        for number in 1..=2_000 {
            inbox.lock().store(group(number));
        }
        inbox.lock().acknowledge(2_000, false, &SeatMap::default());
        assert_eq!(report(&receipts, 2_000).holding, Holding::Clean);
        assert_eq!(receipts.keys_of(&[id(1), id(2_000)]), None);
        let keys = receipts.keys_of(&[id(2_000)]).unwrap();
        assert!(keys.contains(&(Database(3), Box::from(b"key".as_slice()))));
    }
}
