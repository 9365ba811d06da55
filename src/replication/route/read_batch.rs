//! Decides which reads join their pipeline's batch (see `quorum::read_batch`), and which owner confirms each key.
//!
//! A batch confirms all reads of a pipeline with one request to each peer, by comparing hashes of Merkle leaves. It is
//! only a fast path: a read that cannot join is compared key by key (`quorum.rs`).

use super::{Consistency, Router};
use crate::engine::Locked;
use crate::engine::replication::routing_table::{NodeIndex, Route};
use crate::replication::DataPlane;
use crate::replication::codec::leaves::Leaf;
use crate::replication::quorum::read::{ReadQuorum, SEAT_HEDGE_DELAY_US, best_owner};
use crate::replication::quorum::read_batch::{BATCH_QUORUM, ReadBatch};
use crate::session::Quorum;
use crate::types::injected::{Bug, is_injected};

/// Which reads of a pipeline join its batch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Batching {
    #[default]
    Off,
    /// Those of several keys. A lone key would save little, and its digest can repair it in the same round trip.
    SeveralKeys,
    All,
}

/// The owner that confirms a key: its seat, or any other owner if this node is the seat. It prefers one that the batch
/// asks anyway. `None`: this node is no owner, or the right peer is down or late.
#[inline]
fn choose_confirmer(plane: &DataPlane, batch: &ReadBatch, route: &Route) -> Option<NodeIndex> {
    let seat = route.seat.filter(|_| route.mine)?;
    // Only the seat knows the locks and the latest write.
    let fits = |to| (to == seat || seat == NodeIndex::ME) && route.owners.contains(&to);
    let excluded = &[];
    let best = || best_owner(plane, route, excluded).filter(|to| fits(*to) && !plane.lags(*to));
    batch.find_peer(fits).or_else(best)
}

impl DataPlane {
    /// Whether reads may be confirmed in batches now.
    #[inline]
    pub fn may_batch_reads(&self) -> bool {
        // Comparing an unconfirmed key in a second round trip would cost more time than the batch saves.
        !self.has_long_links()
            // The breaker is open after too many keys were not confirmed.
            && !self.read_batches.breaker.is_open(self.batch_us)
            // Eviction needs each owner to see which keys are read.
            && !self.node.keyspace.eviction.has_policy()
    }
}

impl Router<'_> {
    /// Lets reads be confirmed together. The caller must then call `PendingReplies::send_reads`.
    #[must_use]
    pub fn allow_batching(mut self) -> Self {
        if self.plane.may_batch_reads() && !is_injected(Bug::ReadsAskNobody) {
            self.batch.batching = Batching::SeveralKeys;
        }
        self
    }

    /// Lets the reads of one key join too. That pays if the pipeline has more than one request, or if the key was cold,
    /// since another owner would have to load it for its digest.
    #[inline]
    pub fn batch_single_keys(&mut self) {
        if self.batch.batching == Batching::SeveralKeys {
            self.batch.batching = Batching::All;
        }
    }

    /// Makes the reply of a read wait for the batch. Returns false if its keys must be compared one by one.
    #[inline]
    pub(super) fn join_batch(&mut self, keys: &mut Locked<'_>, names: &[&[u8]]) -> bool {
        let takes_all = self.batch.batching == Batching::All;
        let keys_min = if takes_all { 1 } else { 2 };
        let quorum = self.command.quorum.unwrap_or_default();
        let timeout_ms = quorum.timeout_ms;
        let timeout_ms = timeout_ms.unwrap_or(self.plane.routing.request_timeout_ms);
        if names.len() < keys_min
            // A batch waits up to the hedge delay for its slowest seat. As much must be left to compare key by key.
            || timeout_ms < 2 * SEAT_HEDGE_DELAY_US / 1_000
            // A second run is not confirmed again.
            || self.attempt.compared
            || self.command.places.consistency != Consistency::Quorum
            // The command has read no key.
            || keys.locks.is_unlocked()
            // This node has lost data, so its copy may not count.
            || self.plane.node.rebuild_state.is_partial()
        {
            return false;
        }
        let (plane, pending) = (&mut *self.plane, &mut *self.pending);
        let batch = pending
            .reads
            .get_or_insert_with(|| plane.read_batches.take());
        for name in names {
            let Some(leaf) = add_key(plane, batch, keys, name, quorum) else {
                // A command joins with all its keys or with none.
                batch.drop_command();
                if let Some(empty) = pending.reads.take_if(|it| it.len() == 0) {
                    plane.read_batches.recycle(empty);
                }
                return false;
            };
            // The read may run again, so the pipeline's later writes of the key must wait.
            pending.order.note_read(leaf.place);
        }
        batch.end_command(self.command.quorum);
        // Only a timeout that the client has set is strict.
        if quorum.timeout_ms.is_none() {
            pending.allow_overtime();
        }
        self.command.is_batched = true;
        true
    }
}

/// Adds a key to the batch, if a leaf can confirm it.
#[inline]
fn add_key(
    plane: &DataPlane,
    batch: &mut ReadBatch,
    keys: &mut Locked<'_>,
    name: &[u8],
    quorum: Quorum,
) -> Option<Leaf> {
    let quorum = ReadQuorum::for_key(&plane.routing, quorum, &plane.policies, name);
    if quorum.r != BATCH_QUORUM.r || quorum.is_available() {
        return None;
    }
    let place = keys.locks.place(name);
    // The Merkle tree still covers a record that the disk has failed to deliver. Read repair must replace it.
    if plane.node.keyspace.may_be_cold() && keys.export(place, name).is_unreadable() {
        return None;
    }
    let leaf = Leaf {
        place,
        database: keys.database,
        hash: keys.leaf_hash(place)?,
    };
    let route = plane.routing.route(place.partition);
    let to = choose_confirmer(plane, batch, route)?;
    let asks_seat = route.seat == Some(to);
    if asks_seat {
        // Client-side caching must know that the value came from a replica, which may lag.
        plane.node.note_replica_read(place.token);
    }
    batch.add_key(leaf, name, to, asks_seat);
    Some(leaf)
}
