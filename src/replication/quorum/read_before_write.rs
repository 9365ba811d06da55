//! The quorum read before a write, when the coordinator does not hold the seat.
//!
//! An unseated coordinator reads N − W + 1 owners, itself included, so that it sees every acknowledged write
//! (`docs/internals/seats.md`). If it has claimed the seat, only answers that promise its epoch count. Otherwise any
//! answer counts.
//!
//! The command does not run on its first attempt. That starts one [`ReadBeforeWrite`] for each key, whose answers are
//! merged into this node's copy. [`Consulted`] then tells the next attempt that the reads are done.
//!
//! An *epoch* identifies one claim to the seat, and an owner's *promise* is the latest epoch that it has seen. N − W +
//! 1 owners share a node with every write quorum. If too few answer, the read still ends, so that writes stay
//! available.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use smallvec::SmallVec;

use super::counter::{OpenReads, ReadCounter, Respondent};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Locked, Place};
use crate::membership::Capability;
use crate::node::control::seat_lease::LEASE_US;
use crate::node::transaction::Ticket;
use crate::protocol::seat::{Epoch, SeatMap};
use crate::replication::codec::{Purpose, ReadItem};
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::Status;
use crate::replication::read_repair::collections::PeerHistory;
use crate::types::{Database, NodeId, PartitionId, Token};

/// The keys of a command for which an owner has answered. The reads fill it, and the command's next run checks it.
#[derive(Clone, Debug, Default)]
pub struct Heard(Arc<Mutex<BTreeSet<(Database, Token)>>>);

impl Heard {
    pub fn contains(&self, database: Database, place: Place) -> bool {
        self.0.lock().contains(&(database, place.token))
    }
}

/// Two are equal if they share one set.
impl PartialEq for Heard {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Heard {}

/// When a read last had enough answers, on the node's monotonic clock. It is 0 before that.
#[derive(Clone, Debug, Default)]
pub struct Confirmed(Arc<AtomicU64>);

/// Two are equal if they share one time.
impl PartialEq for Confirmed {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Confirmed {}

/// The epochs under which a command's partitions were read. Each read is valid while its epoch is still promised.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consulted {
    epochs: SmallVec<(PartitionId, Epoch), 1>,
    /// Exists once this node's own copy of some key has been found to prove nothing (see `ReadBeforeWrite::heard`).
    heard: Option<Heard>,
    /// Exists once a write that decides has begun a read.
    confirmed: Option<Confirmed>,
    /// The command's place in the queue of a transaction's locks. It keeps the place until it has run.
    pub(in crate::replication) ticket: Option<Arc<Ticket>>,
}

impl Consulted {
    /// The state for another round of reads. It keeps only which keys an owner has answered for.
    pub(in crate::replication) fn next(&self) -> Self {
        Self {
            heard: self.heard.clone(),
            confirmed: self.confirmed.clone(),
            ..Self::default()
        }
    }

    pub(in crate::replication) fn heard(&mut self) -> Heard {
        self.heard.get_or_insert_default().clone()
    }

    pub(in crate::replication) fn confirmed(&mut self) -> Confirmed {
        self.confirmed.get_or_insert_default().clone()
    }

    /// Until when the reads of a write that decides stand in for the seat lease. `None`: it has begun none.
    pub(in crate::replication) fn lease_end_us(&self) -> Option<u64> {
        let at_us = self.confirmed.as_ref()?.0.load(Relaxed);
        Some(if at_us == 0 { 0 } else { at_us + LEASE_US })
    }

    /// Records that a partition was read under this epoch.
    pub(in crate::replication) fn add(&mut self, partition: PartitionId, promised: Epoch) {
        if !self.covers(partition, promised) {
            self.epochs.push((partition, promised));
        }
    }

    /// Whether the partition was read under this epoch.
    pub(in crate::replication) fn covers(&self, partition: PartitionId, promised: Epoch) -> bool {
        self.epochs.contains(&(partition, promised))
    }
}

/// The epoch that answers must promise; `None`: any answer will do.
pub(in crate::replication) fn wanted_epoch(
    seats: &SeatMap,
    me: NodeId,
    partition: PartitionId,
) -> Option<Epoch> {
    let promised = seats.promised(partition);
    // The latest claim that this node has seen is its own only if it has claimed the seat.
    (promised.node == me).then_some(promised)
}

/// An owner that stays ahead is asked again after this long, which leaves time for the repair that was requested.
const ASKS_AGAIN_US: u64 = 200_000;

/// The quorum read of one key before a write.
#[derive(Debug)]
pub struct ReadBeforeWrite {
    pub(in crate::replication) place: Place,
    pub(in crate::replication) database: Database,
    pub(in crate::replication) key: Box<[u8]>,
    /// The hash of this node's versions. An owner that has others sends them.
    pub(in crate::replication) digest: u64,
    pub(in crate::replication) open: OpenReads,
    /// The owners that have no open request, and have not answered. Each is asked once it is reachable and connected.
    pub(in crate::replication) unasked: SmallVec<NodeIndex, 2>,
    /// The read waits for reachable owners to connect.
    pub(in crate::replication) awaits_links: bool,
    pub(in crate::replication) counter: ReadCounter,
    /// Set if this node is a fallback or may have lost the key. The key is added to it when an owner's answer counts.
    pub(in crate::replication) heard: Option<Heard>,
    /// Set for a write that decides. It gets the time at which the answers are enough.
    pub(in crate::replication) confirmed: Option<Confirmed>,
    /// The epoch that answers must promise.
    pub(in crate::replication) epoch: Option<Epoch>,
    /// Copies that have seen more than this node's.
    pub(in crate::replication) ahead: Vec<PeerHistory>,
    /// Set once the answers are enough: when the owners that are still ahead are asked again.
    pub(in crate::replication) asks_again_us: Option<u64>,
    /// Owners answer even if their versions are equal. One of the previous release does not say that they are, so this
    /// node may never get the history that it reports.
    pub(in crate::replication) wants_copies: bool,
}

impl ReadBeforeWrite {
    /// A read that has asked no owner yet, and wants any one answer.
    pub fn new(plane: &DataPlane, keys: &Locked<'_>, place: Place, key: &[u8]) -> Self {
        Self {
            place,
            database: keys.database,
            key: key.into(),
            // A corrupt or absent record compares as missing, so the owners send their copies.
            digest: keys.export(place, key).digest(&plane.actors).unwrap_or(0),
            open: SmallVec::new(),
            unasked: SmallVec::new(),
            awaits_links: true,
            counter: ReadCounter::strict(1),
            heard: None,
            confirmed: None,
            epoch: None,
            ahead: Vec::new(),
            asks_again_us: None,
            wants_copies: false,
        }
    }

    /// Makes the owners send their copies even if their versions are equal. They recognise the inverted digest.
    pub(in crate::replication) fn ask_for_copies(&mut self) {
        (self.digest, self.wants_copies) = (!self.digest, true);
    }

    /// Asks the owners that can now be asked. Returns whether any answer may still come.
    pub(in crate::replication) fn ask_connected(&mut self, plane: &mut DataPlane) -> bool {
        for to in std::mem::take(&mut self.unasked) {
            if plane.is_up(to) {
                self.ask(plane, to);
            } else {
                self.unasked.push(to);
            }
        }
        let routing = plane.node.routing();
        let may_connect = self.unasked.iter().any(|to| routing.is_reachable(*to));
        !self.open.is_empty() || self.awaits_links && may_connect
    }

    fn ask(&mut self, plane: &mut DataPlane, to: NodeIndex) {
        // Invariant 10: no owner counts twice.
        debug_assert!(to != NodeIndex::ME && self.open.iter().all(|(other, _)| *other != to));
        let number = plane.links.get_mut(to).consult(&ReadItem {
            purpose: Purpose::Compare,
            place: self.place,
            database: self.database,
            key: &self.key,
            digest: self.digest,
        });
        self.open.push((to, number));
        plane.wants_group = true;
    }

    /// Processes the answers so far. Returns true if there are enough, or no more will arrive, and this node has
    /// caught up with the replicas that are ahead. With `timed_out`, the time is up, and it does not wait to catch up.
    pub(in crate::replication) fn advance(
        &mut self,
        plane: &mut DataPlane,
        timed_out: bool,
    ) -> bool {
        if self.asks_again_us.is_some() {
            return self.catch_up(plane, timed_out);
        }
        for (to, number) in std::mem::take(&mut self.open) {
            // With enough answers, the remaining requests are abandoned as after a timeout.
            let status =
                plane
                    .links
                    .take_read_answer(to, number, timed_out || self.counter.is_met());
            // This node's own copy proves nothing, so an owner that may have lost the key too is no help.
            if let (Status::Answered(answer), Some(heard)) = (&status, &self.heard) {
                if !answer.counts {
                    continue;
                }
                heard.0.lock().insert((self.database, self.place.token));
            }
            match status {
                Status::Waiting => self.open.push((to, number)),
                Status::Answered(answer)
                    if self.epoch.is_none() || answer.promised == self.epoch =>
                {
                    self.counter.count(Respondent::Owner);
                    self.ahead.extend(answer.ahead.map(|ahead| *ahead));
                }
                // The replica has lost data, and is not authoritative until it is rebuilt.
                Status::Answered(answer) if answer.promised == Some(Epoch::NONE) => {}
                // This node's claim has not reached the replica yet, or a later one has.
                Status::Answered(answer) if self.holds_claim(plane) => {
                    let later = answer.promised.filter(|it| Some(*it) > self.epoch);
                    if let Some((later, peer)) = later.zip(plane.routing.node(to)) {
                        let notice = (self.place.partition, later);
                        plane.node.seats.promised(peer.id, &[notice]);
                    }
                    self.unasked.push(to);
                }
                // The claim is superseded, so the command is routed again.
                Status::Answered(_) => {}
                Status::Lost | Status::Unsent => self.unasked.push(to),
            }
        }
        if !self.counter.is_met() && !timed_out && self.ask_connected(plane) {
            return false;
        }
        plane.links.forget_reads(&mut self.open);
        if let Some(confirmed) = self.confirmed.take_if(|_| self.counter.is_met()) {
            confirmed.0.store(plane.node.mono_us(), Relaxed);
        }
        self.catch_up(plane, timed_out)
    }

    /// Returns true once no owner is ahead. Two copies can become equal without this node getting the other's history,
    /// which then only a new answer brings.
    fn catch_up(&mut self, plane: &mut DataPlane, timed_out: bool) -> bool {
        for (to, number) in std::mem::take(&mut self.open) {
            match plane.links.take_read_answer(to, number, timed_out) {
                Status::Waiting => self.open.push((to, number)),
                Status::Answered(answer) if answer.counts => {
                    self.ahead.retain(|copy| copy.from != to);
                    self.ahead.extend(answer.ahead.map(|ahead| *ahead));
                }
                _ => {}
            }
        }
        self.ahead.retain_mut(|copy| !copy.poll_caught_up(plane));
        let is_requested = |copy: &PeerHistory| copy.since_us.is_none();
        let gives_up = self.wants_copies
            && !plane.routing.supports(Capability::ReleaseTen)
            && self.ahead.iter().all(is_requested);
        if self.ahead.is_empty() || gives_up || timed_out {
            plane.links.forget_reads(&mut self.open);
            return true;
        }
        let now_us = plane.node.mono_us();
        if now_us >= *self.asks_again_us.get_or_insert(now_us + ASKS_AGAIN_US)
            && self.open.is_empty()
        {
            self.asks_again_us = Some(now_us + ASKS_AGAIN_US);
            self.unasked = self.ahead.iter().map(|copy| copy.from).collect();
            self.ask_connected(plane);
        }
        false
    }

    /// Does this node still hold the claim that it reads for?
    fn holds_claim(&self, plane: &DataPlane) -> bool {
        let seats = &plane.node.routing().seats;
        Some(seats.promised(self.place.partition)) == self.epoch
    }
}
