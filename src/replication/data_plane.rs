//! `DataPlane`: one worker's side of the cluster as a coordinator. It has the [`Links`] to its peers, and the routing
//! table under which the worker's commands run. It never leaves the worker's thread, and does no I/O.
//!
//! The worker drives it in a cycle:
//!
//! 1. [`DataPlane::refresh`] adopts the latest routing table before a batch of commands.
//! 2. The commands queue requests on the links, and their writes in the worker's write batch.
//! 3. [`DataPlane::flush`] turns both into frames, once for each commit group. [`Links::write`] hands them over.
//! 4. [`DataPlane::received`] stores the peers' answers on the links, where the waiting replies find them.
//!
//! A write that a peer will never acknowledge goes to that peer's *missed list*, from which repair sends it later.
//!
//! An *operation* is one log entry for a replica. The write batch's `outbox` collects them by peer, and a *commit
//! group* is all that the worker logs and sends together. A write is *shadowed* if a sibling with a later timestamp
//! hides it at a replica, and is then *restamped* with a later one. Node index 0 is this node. Other files of this
//! folder add methods to `DataPlane`, and use most of its fields.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::codec::Malformed;
use super::codec::framing::{Awaits, Marks};
use super::codec::operations::{learn_actors, stamps, take_ack};
use super::codec::pairing::Offer;
use super::codec::stamp::take_stamp;
use super::links::Links;
use super::pairing::Pairing;
use super::pipeline::Item;
use super::quorum::acks::HeldAck;
use super::quorum::read_batch::ReadBatches;
use super::quorum::restamp::Restamps;
use super::route::reroute::Refusals;
use super::wakeups::Wakeups;
use crate::engine::replication::outbox::{Missed, Outbox};
use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
use crate::engine::{Policies, WriteBatch};
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::peer::{FrameKind, Header, Parsed};
use crate::types::{Actor, KeyLocation};

/// The round-trip time from which a link counts as *long*: a round trip then costs more than further messages.
const LONG_MS: u64 = 10;

/// One worker's peer links and pending requests.
pub struct DataPlane {
    pub node: Arc<Node>,
    /// The routing table for the current pipeline batch.
    pub routing: Arc<RoutingTable>,
    pub links: Links,
    /// A prefix of the node's table of actors, which only grows. The copy saves a lock for each digest.
    pub(super) actors: Vec<Actor>,
    pub wakeups: Wakeups,
    /// Empty lists of pending replies, kept for reuse.
    pub(super) spare_lists: Vec<Vec<Item>>,
    pub(super) read_batches: ReadBatches,
    /// A write in the next group waits for its replicas to fsync.
    pub(super) wants_disk: bool,
    /// How many of the next group's operations count only once they are fsynced, summed over the peers.
    pub(super) strong_operations: usize,
    /// Keys of operations that peers refused, or that were not sent to a slow peer (`shedding.rs`), for the missed
    /// lists.
    pub(super) refused: Vec<Missed>,
    /// The time on the monotonic clock at which the current pipeline batch began.
    pub(super) batch_us: u64,
    /// New requests are queued, so the worker must start another commit group to send them. The worker takes the flag
    /// through `wakeups.rs`.
    pub(super) wants_group: bool,
    /// Acknowledgements that wait for the seat state machine (see `quorum::acks`), in order of arrival.
    pub(super) held_acks: Vec<HeldAck>,
    /// Shadowed writes that are being restamped.
    pub(super) restamps: Restamps,
    /// The partitions whose presumed seat has recently refused a forwarded write.
    pub(super) refusals: Refusals,
    pub pairing: Pairing,
    has_long_links: bool,
    /// Until then, a request that cannot run is rejected without retries. `route/postpone.rs` sets it, and the return
    /// of any peer clears it.
    pub(super) fails_fast_until_us: u64,
    /// The same for writes that decide.
    pub(super) decisions_fail_fast_until_us: u64,
    /// The same for a read that finds too few copies. It is separate, so that a high R costs no write its retries.
    pub(super) reads_fail_fast_until_us: u64,
    /// This node is alone, and has found no intent left from its time in a cluster.
    pub(super) is_free_of_intents: bool,
    /// The policies when the current pipeline batch began.
    pub(super) policies: Arc<Policies>,
    /// Some prefix was strong when the current pipeline batch began.
    pub has_strong: bool,
    /// The generation of the client lease when frames last left. It changes after a pause of this node (`lease.rs`).
    pub(super) lease_generation: u64,
}

impl DataPlane {
    /// Creates a data plane without links. `in_flight_bytes_max` limits the in-flight bytes per peer.
    pub fn new(node: Arc<Node>, in_flight_bytes_max: usize) -> Self {
        let routing = node.shared_routing();
        Self {
            policies: node.keyspace.policies.load_full(),
            node,
            routing,
            links: Links::new(in_flight_bytes_max),
            actors: Vec::new(),
            wakeups: Wakeups::default(),
            spare_lists: Vec::new(),
            read_batches: ReadBatches::default(),
            wants_disk: false,
            strong_operations: 0,
            refused: Vec::new(),
            batch_us: 0,
            wants_group: false,
            held_acks: Vec::new(),
            restamps: Restamps::default(),
            refusals: Refusals::default(),
            pairing: Pairing::default(),
            has_long_links: false,
            fails_fast_until_us: 0,
            decisions_fail_fast_until_us: 0,
            reads_fail_fast_until_us: 0,
            is_free_of_intents: false,
            has_strong: false,
            lease_generation: 0,
        }
    }

    /// Adopts the latest routing table, and prepares the write batch to replicate its writes.
    pub fn refresh(&mut self, write_batch: &mut WriteBatch) {
        let policies = self.node.keyspace.policies.load();
        if !Arc::ptr_eq(&policies, &self.policies) {
            self.policies = Arc::clone(&policies);
        }
        self.has_strong = policies.has_strong();
        let newest = self.node.routing();
        if !Arc::ptr_eq(&newest, &self.routing) {
            let before = std::mem::replace(&mut self.routing, Arc::clone(&newest));
            let mut nodes = newest.nodes.iter();
            self.has_long_links = nodes.any(|it| it.condition.timing.round_trip_ms >= LONG_MS);
            self.is_free_of_intents = false;
            self.follow_reachability(&before, &newest);
            if let Some(outbox) = &mut write_batch.outbox {
                outbox.routing = Arc::clone(&self.routing);
            }
        }
        if !self.routing.alone {
            // A node that has lost some of its own writes needs a new actor before it writes again.
            self.node.renew_actor();
            // The worker's first routing table may already be a cluster's, and its writes must be replicated too.
            write_batch
                .outbox
                .get_or_insert_with(|| Box::new(Outbox::new(Arc::clone(&self.routing))));
            self.batch_us = self.node.mono_us();
            self.pairing.refresh(&self.node, self.batch_us);
            self.refresh_actors();
        }
    }

    /// Updates the links to the peers that have gone down or come back between two routing tables.
    fn follow_reachability(&mut self, before: &RoutingTable, newest: &RoutingTable) {
        // Node 0 is this node.
        for (index, node) in newest.nodes.iter().enumerate().skip(1) {
            let to = NodeIndex(index as u16);
            // This marks every link as used, because the new table may require abandoning its operations.
            let link = self.links.get_mut(to);
            if !Arc::ptr_eq(&before.seats, &newest.seats) {
                link.before_promises = link.commands.last();
            }
            let was_reachable = before.is_reachable(to);
            if was_reachable && !node.reachable {
                // Only at the change: a request that was sent although the peer was marked down waits for its reply.
                link.abandon_requests();
                link.note_outage();
            } else if !was_reachable && node.reachable {
                self.fails_fast_until_us = 0;
                self.decisions_fail_fast_until_us = 0;
                self.reads_fail_fast_until_us = 0;
                // A network partition can end without a reconnect. The peer must still learn of the flushes and the
                // published messages that it has missed.
                if self.is_up(to) {
                    self.rpc().tell_markers(to);
                    self.rpc().announce_messages(to);
                }
            }
        }
    }

    /// Copies the actors that the node has met since the last call.
    pub(super) fn refresh_actors(&mut self) {
        let keyspace = &self.node.keyspace;
        if keyspace.actors_met() > self.actors.len() {
            let actors = keyspace.actors.read();
            let (_, new) = actors.entries().split_at(self.actors.len());
            self.actors.extend_from_slice(new);
        }
    }

    /// The header for outgoing frames. Each encoder replaces its `kind`.
    pub(super) fn header(&self) -> Header {
        Header {
            kind: FrameKind::ACK,
            cluster: self.node.cluster,
            layout: self.routing.written,
            hlc: self.node.keyspace.clock.last(),
        }
    }

    /// Whether the peer has answered an awaited command within this time.
    pub fn has_replied(&self, to: NodeIndex, within: Duration) -> bool {
        let is_recent = |at_us| self.node.mono_us() < at_us + within.as_micros() as u64;
        self.links
            .get(to)
            .is_some_and(|link| link.replied_us.is_some_and(is_recent))
    }

    /// The most unacknowledged bytes of any peer that is up.
    pub fn most_unacknowledged_bytes(&self) -> usize {
        let up = self.links.peers().filter(|to| self.is_up(*to));
        up.map(|to| self.links.unacknowledged_bytes(to))
            .max()
            .unwrap_or(0)
    }

    /// Whether the round trip to some peer is long.
    #[inline]
    pub fn has_long_links(&self) -> bool {
        self.has_long_links
    }

    /// Whether the connection to this peer can be closed. A peer that has left all layouts stays connected until it has
    /// answered every request, because it may have run them.
    pub fn is_needless(&self, routing: &RoutingTable, to: NodeIndex) -> bool {
        let Some(known) = routing.node(to) else {
            return true;
        };
        // `linked` means that the peer is in a layout that receives writes. An unreachable peer will not answer.
        !known.linked && (self.links.is_idle(to) || !known.reachable)
    }

    /// Whether the peer is connected, and reachable in the routing table of the current pipeline batch.
    #[inline]
    pub fn is_up(&self, to: NodeIndex) -> bool {
        self.links.is_up(&self.routing, to)
    }

    /// Whether the peer was recently slow to answer a read, or gave an answer that did not count.
    #[inline]
    pub(super) fn lags(&self, to: NodeIndex) -> bool {
        let link = self.links.get(to);
        link.is_some_and(|link| link.lags || link.rebuilding_until_us > self.batch_us)
    }

    /// Handles a new connection to a peer.
    pub fn connected(&mut self, to: NodeIndex) {
        self.refresh_actors();
        let header = self.header();
        let stamps = |ops: &[u8]| stamps(&self.routing, to, ops);
        self.links
            .get_mut(to)
            .connected(&header, &self.actors, stamps);
        self.rpc().tell_markers(to);
        self.rpc().announce_messages(to);
        let latencies = Arc::clone(&self.links.get_mut(to).timer.latencies);
        self.node.stats.peer_latencies.register(to, &latencies);
        self.node.stats.peers.links.fetch_add(1, Relaxed);
        self.wake();
    }

    /// Handles the loss of the connection to a peer.
    pub fn disconnected(&mut self, to: NodeIndex) {
        self.links.get_mut(to).disconnected();
        // It may have been the partner of a write.
        self.wants_group |= self.pairing.hurry();
        self.node.stats.peers.links.fetch_sub(1, Relaxed);
        self.node.stats.peers.links_lost.fetch_add(1, Relaxed);
        self.wake();
    }

    /// Handles a connection that was closed in order to replace it. The driver calls [`Self::connected`] next.
    pub fn replaced(&mut self, to: NodeIndex) {
        self.links.get_mut(to).replaced();
        self.node.stats.peers.links.fetch_sub(1, Relaxed);
    }

    /// Encodes the group's operations, commands and digests as frames. Returns whether there is anything to
    /// [write](Links::write).
    pub fn flush(&mut self, write_batch: &mut WriteBatch) -> bool {
        if self.routing.alone {
            return false;
        }
        // These three change the batch, so they precede its encoding. `shed` drops the operations for a slow peer, and
        // `note_missed` then lists their keys.
        self.restamp_shadowed(write_batch);
        self.shed(write_batch);
        self.note_missed(write_batch);
        let header = self.header();
        self.push_operations(&header, write_batch);
        if std::mem::take(&mut self.pairing.is_hurried) {
            self.links.hurry(&header);
        }
        let now_us = self.node.mono_us();
        self.follow_lease(now_us);
        self.links.flush(&self.node, &header, now_us)
    }

    /// Moves each peer's operations from the write batch to its link, which encodes and retains them.
    fn push_operations(&mut self, header: &Header, write_batch: &mut WriteBatch) {
        self.refresh_actors();
        let wants_disk = std::mem::take(&mut self.wants_disk);
        let strong_operations = std::mem::take(&mut self.strong_operations);
        let restamp_until_us = self.restamps.take_deadline();
        if let Some(outbox) = &mut write_batch.outbox {
            // `filled` lists the peers that have operations. It is put back empty, to keep its memory.
            let mut filled = std::mem::take(&mut outbox.filled);
            let counts = filled.iter().map(|to| outbox.batch(*to).count as usize);
            let awaits = if !wants_disk {
                Awaits::Commit
            } else if counts.sum::<usize>() == strong_operations {
                Awaits::Fsync
            } else {
                Awaits::CommitAndFsync
            };
            let may_wait = !wants_disk && !self.pairing.is_hurried;
            let in_flight = outbox.in_flight.take();
            for to in filled.drain(..) {
                let batch = outbox.batch(to);
                let repair_bytes = batch.repair_bytes;
                let (count, mut ops) = batch.take_shared();
                ops.in_flight.clone_from(&in_flight);
                batch.reuse(self.links.get_mut(to).take_spare());
                // The stamps are this node's seat epochs that the peer has not accepted yet.
                let stamps = stamps(&self.routing, to, &ops.buffer);
                let link = self.links.get_mut(to);
                let (from, bytes) = (link.out.len(), link.unacknowledged_bytes() + ops.bytes());
                let is_unawaited = may_wait && link.pace.is_unawaited(batch.last, bytes);
                // A receipt is the reply of a forwarded write. It travels ahead of the write's operations.
                if !batch.receipts.is_empty() {
                    link.push_receipts(header, batch);
                }
                if !batch.removals.is_empty() {
                    link.push_removals(header, &std::mem::take(&mut batch.removals));
                }
                let marks = Marks {
                    stamps: &stamps,
                    awaits: if is_unawaited {
                        Awaits::Nothing
                    } else {
                        awaits
                    },
                };
                link.push_ops(header, &self.actors, marks, batch.last, count, ops);
                link.pace.note_group(is_unawaited, link.out.len() - from);
                link.limit_restamps(restamp_until_us);
                // Repairs do not count towards the lag between zones.
                link.discount(repair_bytes);
            }
            outbox.filled = filled;
        }
    }

    /// Whether a commit group would log or send anything. After most answers it would not. If the batch `is_deferred`,
    /// its writes do not count.
    pub fn needs_group(&self, write_batch: &WriteBatch, is_deferred: bool) -> bool {
        let has_operations = |it: &Outbox| !it.filled.is_empty() || !it.missed.is_empty();
        let mut used = self.links.used();
        let has_writes =
            !write_batch.is_empty() || write_batch.outbox.as_deref().is_some_and(has_operations);
        has_writes && !is_deferred
            || self.restamps.is_due()
            || self.pairing.is_hurried
            || !self.refused.is_empty()
            || used.any(|link| !link.up || !link.out.is_empty() || link.has_unsent())
    }

    /// Adds to the missed lists the writes for owners without a fallback, and the operations for unreachable peers. The
    /// entries become durable with this group.
    fn note_missed(&mut self, write_batch: &mut WriteBatch) {
        let mut missed = match &mut write_batch.outbox {
            Some(outbox) => std::mem::take(&mut outbox.missed),
            None => Vec::new(),
        };
        for it in &self.refused {
            let location = KeyLocation::new(it.partition, it.database, it.token);
            self.node.keyspace.chains.note_refused(location);
        }
        // The lag of these first entries begins now. That of the following ones began on their links.
        let never_queued = missed.len();
        missed.append(&mut self.refused);
        self.links.abandon_operations(&self.routing, &mut missed);
        if !missed.is_empty() {
            let handoff = &self.node.keyspace.handoff;
            handoff.note(&self.routing, &missed, write_batch);
            self.measure_missed(&missed, never_queued);
        }
    }

    /// Handles one response frame from a peer.
    pub fn received(
        &mut self,
        from: NodeIndex,
        frame: &Parsed<'_>,
        write_batch: &mut WriteBatch,
    ) -> Result<(), Malformed> {
        // Reject a peer whose hybrid clock is too far ahead.
        if !self.node.observe(frame.header.hlc) {
            return Err(Malformed);
        }
        self.links.get_mut(from).note_frame();
        let now_us = self.node.mono_us();
        self.node.heartbeats.heard(from, now_us);
        self.node.heartbeats.heard_at(from, frame.header.hlc);
        if ClientLease(&self.node).closes() {
            self.compare_clock(from, frame);
        }
        match frame.header.kind {
            FrameKind::ACTORS => {
                learn_actors(&self.node, &mut self.links.get_mut(from).actors, frame.body)?;
            }
            FrameKind::ACK => {
                let ack = take_ack(frame)?;
                let link = self.links.get_mut(from);
                if !link.may_acknowledge(&ack) {
                    return Err(Malformed);
                }
                link.timer.handle_ack(ack.committed, now_us);
                link.note_voter(ack.committed, frame);
                let last_sent = link.last_sent();
                link.notices.record(self.node.id, &ack, last_sent);
                if let Some(offer) = Offer::of(frame)? {
                    link.pace.offer = offer;
                }
                if ack.has_objection() {
                    self.pairing.hurry();
                }
                self.handle_ack(from, ack);
            }
            FrameKind::ANSWER => {
                take_stamp(self, frame)?;
                super::phases::note_cause(self, from, frame);
                self.links.get_mut(from).take_answers(frame, now_us)?;
            }
            FrameKind::READ_ANSWER => {
                take_stamp(self, frame)?;
                self.handle_read_answers(from, frame, write_batch)?;
            }
            FrameKind::FAREWELL => self.links.get_mut(from).handle_farewell(),
            _ => {}
        }
        Ok(())
    }
}
