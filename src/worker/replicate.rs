//! Sends a worker's write batch to the replicas.
//!
//! Writes are sent when their group commits. A long group is sent early, in pieces. Otherwise the replicas would sit
//! idle until its end, and this node would then sit idle waiting for them
//! (`docs/internals/decisions.md#17-early-replication`).

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Worker;
use crate::engine::WriteBatch;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::storage::LoadBatch;
use crate::env::clock::sleep;
use crate::replication::transaction::ColdKeys;
use crate::types::NodeId;
use crate::worker::net::shared_writer::SharedSocket;

/// How long commands run before a piece is sent to two peers: ten times the cost of sending it.
pub(super) const PIECE: Duration = Duration::from_micros(150);

/// With more peers a piece grows no longer, so that no command waits more than about 2 ms for it.
const PIECE_PEERS_MAX: u32 = 24;

/// The most that one group sends early. No acknowledgement is read until the group ends, so more would make a healthy
/// peer seem far behind.
const PIECES_BYTES: usize = 1 << 20;

impl Worker {
    /// Whether to send a piece before running more commands. Starts the timer for the next piece if necessary.
    #[inline]
    pub fn is_piece_due(&self, write_batch: &WriteBatch, now: Instant) -> bool {
        let since = self.unsent_since.get().unwrap_or(now);
        self.unsent_since.set(Some(since));
        now >= since + self.piece.get()
            && self.in_pieces.get() + write_batch.waiting_bytes() <= PIECES_BYTES
    }

    /// Whether writes or commands wait for peers. Confirming reads is too little work to be worth a piece.
    pub fn has_work_for_peers(&self) -> bool {
        self.has_operations() || self.plane.borrow().links.has_unsent_commands()
    }

    /// Publishes the queued keyspace notifications.
    pub fn publish_events(&self) {
        if self.node.keyspace.events.is_on() && self.plane.borrow_mut().publish_events() {
            self.want_fan_out();
        }
    }

    /// Has the other owners load the keys of a batch that they will need, while this node does.
    pub fn share_load(&self, batch: &LoadBatch<'_>) {
        if self.plane.borrow_mut().share_load(batch) {
            self.want_fan_out();
        }
    }

    /// Like [`Self::share_load`], for keys that so many other owners will need.
    pub fn share_load_of(&self, keys: &ColdKeys, other_owners: u8) {
        let mut batch = LoadBatch::new(&self.node.keyspace);
        for (database, key) in keys {
            batch.add_shared(*database, key, [], other_owners);
        }
        self.share_load(&batch);
    }

    /// Sends the queued part of an unfinished group.
    pub fn send_piece(&self, now: Instant) {
        let bytes = self.write_batch.borrow().waiting_bytes();
        self.in_pieces.set(self.in_pieces.get() + bytes);
        self.fan_out();
        self.unsent_since.set(Some(now));
        // The flush may have logged missed keys, and no reply will trigger their commit.
        if !self.write_batch.borrow().is_empty() {
            self.want_fan_out();
        }
    }

    /// Sends the group to the replicas before the local commit, so that all logs are written in parallel.
    pub(super) fn fan_out(&self) {
        self.unsent_since.set(None);
        let mut plane = self.plane.borrow_mut();
        for waiter in self.invited.borrow_mut().drain(..) {
            plane.rpc().invite(waiter);
        }
        if !plane.flush(&mut self.write_batch.borrow_mut()) {
            return;
        }
        let wires = self.wires.borrow();
        plane.links.write(|to, link| {
            let may_wait = link.take_may_wait();
            match wires.get(usize::from(to.0)) {
                Some(Some(wire)) if may_wait => wire.hold(&mut link.out),
                Some(Some(wire)) => wire.send_with_long(&mut link.out, &mut link.long),
                _ => {}
            }
        });
    }

    /// Sends the queued writes, and waits about 200 ms at most for `to` to acknowledge them.
    pub async fn hand_over(&self, to: NodeId) {
        const STEP: Duration = Duration::from_millis(1);
        // Refused writes are never acknowledged, and the control task waits no longer anyway.
        const STEPS: usize = 200;
        let Some(to) = self.node.routing().index_of(to) else {
            return;
        };
        let last = {
            let outbox = &mut self.write_batch.borrow_mut().outbox;
            outbox.as_mut().map_or(0, |outbox| outbox.batch(to).last)
        };
        self.hurry();
        self.fan_out();
        for _ in 0..STEPS {
            if self.has_all(to, last) {
                return;
            }
            sleep(STEP).await;
        }
    }

    /// Adopts the latest routing table, and waits until every write under older tables is acknowledged or abandoned.
    /// There is no timeout, because callers rely on this guarantee.
    pub async fn end_writes(&self) {
        self.end_sent().await;
        // The next group records refused writes as missed, and restamps shadowed ones.
        self.commit(self.group()).await;
        self.end_sent().await;
    }

    async fn end_sent(&self) {
        const STEP: Duration = Duration::from_millis(2);
        let last: Vec<u64> = {
            let write_batch = &mut *self.write_batch.borrow_mut();
            self.plane.borrow_mut().refresh(write_batch);
            let batches = write_batch.outbox.iter().flat_map(|outbox| &outbox.batches);
            batches.map(|batch| batch.last).collect()
        };
        self.hurry();
        self.want_fan_out();
        loop {
            let ended = {
                let plane = self.plane.borrow();
                let mut peers = (0..).map(NodeIndex).zip(&last);
                peers.all(|(to, last)| plane.links.has_ended(to, *last))
            };
            if ended {
                return;
            }
            sleep(STEP).await;
            self.want_fan_out();
        }
    }

    /// Whether no operation up to `last` is still in flight to the peer.
    fn has_all(&self, to: NodeIndex, last: u64) -> bool {
        let plane = self.plane.borrow();
        let idle = plane.links.unacknowledged_bytes(to) == 0;
        idle || !plane.is_up(to) || plane.links.has(to, last, false)
    }

    /// Sets or clears the socket of a peer link.
    pub fn set_wire(&self, to: NodeIndex, wire: Option<Rc<SharedSocket>>) {
        let mut wires = self.wires.borrow_mut();
        let place = usize::from(to.0);
        if place >= wires.len() {
            wires.resize_with(place + 1, || None);
        }
        if let Some(slot) = wires.get_mut(place) {
            *slot = wire;
        }
        // A piece takes a message for each peer.
        let peers = wires.iter().flatten().count() as u32;
        self.piece.set(PIECE * peers.clamp(2, PIECE_PEERS_MAX) / 2);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::store::log::EntryKind;

    #[test]
    fn a_piece_is_timed_from_its_first_command() {
        let worker = Worker::alone();
        let began = worker.node.clock.now();
        let at = |pieces: f32| began + PIECE.mul_f32(pieces);
        let due = |pieces| worker.is_piece_due(&worker.write_batch.borrow(), at(pieces));
        assert_eq!([0.0, 0.5, 1.5].map(due), [false, false, true]);
        worker.send_piece(at(1.5));
        assert_eq!([2.0, 3.0].map(due), [false, true]);
        worker.fan_out();
        // Idle time does not count.
        assert_eq!([9.0, 9.5, 10.5].map(due), [false, false, true]);
    }

    /// Regression: large values were sent early until the links were full, and the rest of the group was refused.
    #[test]
    fn early_sends_of_a_large_group_are_limited() {
        let worker = Worker::alone();
        let (began, mut pieces) = (worker.node.clock.now(), 0);
        for turn in 0..20 {
            worker.write_batch.borrow_mut().log = vec![0; PIECES_BYTES / 4];
            let now = began + PIECE * turn;
            if worker.is_piece_due(&worker.write_batch.borrow(), now) {
                worker.send_piece(now);
                pieces += 1;
            }
        }
        assert_eq!(pieces, 4);
    }

    #[test]
    fn entries_left_after_an_early_send_are_committed() {
        let worker = Worker::alone();
        let is_wanted = || pin!(worker.wanted.notified()).enable();
        worker.send_piece(worker.node.clock.now());
        assert!(!is_wanted());
        worker.write_batch.borrow_mut().logged = true;
        worker
            .write_batch
            .borrow_mut()
            .add_opaque(EntryKind::MISSED, &[]);
        worker.send_piece(worker.node.clock.now());
        assert!(is_wanted());
    }
}
