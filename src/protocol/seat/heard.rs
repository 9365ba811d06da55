//! Handles seat events from other nodes: claims, yields, promises, foreign writes and partition syncs.

use std::cmp::Ordering;

use super::batch::Batch;
use super::machine::{At, HOLD_MS, Seats, is_planted};
use super::{Epoch, Message, Partitions};
use crate::types::{Hlc, MonoMs, NodeId, PartitionId};

impl Seats {
    pub(super) fn received(&mut self, at: At, from: NodeId, message: Message, batch: &mut Batch) {
        match message {
            Message::Claim { hlc, partitions } => {
                let epoch = Epoch { hlc, node: from };
                for partition in partitions.iter() {
                    self.claimed(at, partition, epoch, batch);
                }
            }
            Message::Yield {
                hlc,
                partitions,
                served,
            } => {
                for partition in partitions.iter() {
                    let served = served.contains(partition);
                    self.yielded(at, partition, hlc, from, served, batch);
                }
            }
            Message::Kept { hlc, partitions } => {
                for partition in partitions.iter() {
                    self.kept(partition, hlc, from);
                }
            }
            Message::Promised { promises } => {
                for (epoch, partitions) in &promises {
                    for partition in partitions.iter() {
                        self.told(at, partition, *epoch, batch);
                    }
                }
            }
            Message::Foreign { partitions } => {
                for partition in partitions.iter() {
                    self.written_elsewhere(at, partition, from, batch);
                }
            }
        }
    }

    /// Handles a claim by `epoch.node`. Yields, unless this node has promised a later epoch.
    fn claimed(&mut self, at: At, partition: PartitionId, epoch: Epoch, batch: &mut Batch) {
        let Some(place) = self.places.get(usize::from(partition.0)) else {
            return;
        };
        // Ignore a claimant that is not an owner in our layouts. It retries while they catch up.
        if epoch.node == self.me || place.bit(epoch.node) == 0 {
            return;
        }
        match epoch.cmp(&place.promise) {
            Ordering::Greater => {
                if place.promise.node == epoch.node {
                    batch.keep(epoch, partition);
                }
                self.give_way(at, partition, epoch, true, batch);
            }
            // Our yield was lost, or the claim came twice.
            Ordering::Equal => batch.grant(epoch, partition, false),
            Ordering::Less => batch.refuse(epoch.node, place.promise, partition),
        }
    }

    /// Promises another node's later epoch, drops this node's claim and yields. A non-owner that
    /// has no claim and was not `asked` only records where to forward commands.
    fn give_way(
        &mut self,
        at: At,
        partition: PartitionId,
        epoch: Epoch,
        asked: bool,
        batch: &mut Batch,
    ) {
        let owned = self.places.get(usize::from(partition.0));
        let serves = self.serves(partition) && owned.is_some_and(|p| p.bit(self.me) != 0);
        let Some(place) = self.places.get_mut(usize::from(partition.0)) else {
            return;
        };
        let claimed = place.claim.is_some();
        place.promise = epoch;
        place.certain = true;
        place.hold_until = Some(MonoMs(at.now.0.saturating_add(HOLD_MS)));
        if is_planted!(self, ServeAfterYield) {
            batch.grant(epoch, partition, serves);
            return;
        }
        place.claim = None;
        if asked || claimed || place.bit(self.me) != 0 {
            batch.grant(epoch, partition, serves);
        }
    }

    /// Records that `from`, whose yield follows, has promised no other node since our previous
    /// claim.
    fn kept(&mut self, partition: PartitionId, hlc: Hlc, from: NodeId) {
        let Some(place) = self.places.get_mut(usize::from(partition.0)) else {
            return;
        };
        let bit = place.bit(from);
        if let Some(claim) = place.claim.as_mut().filter(|claim| claim.hlc == hlc) {
            claim.kept |= bit;
        }
    }

    fn yielded(
        &mut self,
        at: At,
        partition: PartitionId,
        hlc: Hlc,
        from: NodeId,
        served: bool,
        batch: &mut Batch,
    ) {
        let Some(place) = self.places.get_mut(usize::from(partition.0)) else {
            return;
        };
        let bit = place.bit(from);
        let Some(claim) = place.claim.as_mut().filter(|claim| claim.hlc == hlc) else {
            return;
        };
        claim.yielded |= bit;
        #[cfg(test)]
        if self.fault == super::tests::Fault::CountWhoForgot {
            claim.kept |= bit;
        }
        claim.exchanged |= bit & claim.known & claim.kept;
        claim.free |= served;
        claim.witness = claim.witness.filter(|witness| *witness != from);
        self.evaluate(at, partition, None, batch);
    }

    /// Handles a peer's report that it has promised `epoch`.
    fn told(&mut self, at: At, partition: PartitionId, epoch: Epoch, batch: &mut Batch) {
        let Some(place) = self.places.get_mut(usize::from(partition.0)) else {
            return;
        };
        if epoch <= place.promise {
            return;
        }
        if let Some(seat) = epoch.seat().filter(|seat| *seat != self.me) {
            self.give_way(at, partition, epoch, false, batch);
            if !self.down.contains(&seat) {
                // That node may have dropped its claim long ago, after a network partition or a
                // restart. We would then forward to each other. So if we rank first, claim at once:
                // it yields and forwards to us. The hold applies only to an unreachable claimant.
                if let Some(place) = self.places.get_mut(usize::from(partition.0)) {
                    place.hold_until = None;
                }
                self.evaluate(at, partition, None, batch);
            }
        } else if let Some(claim) = place.claim.take() {
            // The peer has restarted. Claim again, because its replies count only after a new
            // promise.
            self.evaluate(at, partition, Some(claim), batch);
        }
    }

    /// Handles an owner's report that it merged a write from another coordinator.
    fn written_elsewhere(
        &mut self,
        at: At,
        partition: PartitionId,
        from: NodeId,
        batch: &mut Batch,
    ) {
        let Some(place) = self.places.get_mut(usize::from(partition.0)) else {
            return;
        };
        let bit = place.bit(from) & place.up(&self.down);
        if let Some(claim) = &mut place.claim {
            claim.stale |= bit;
            // A running sync may already have passed the key, so request a new one.
            claim.exchanging &= !bit;
        }
        self.evaluate(at, partition, None, batch);
    }

    /// Handles a finished sync: this node now has everything that `with` had when the sync began.
    pub(super) fn exchanged(
        &mut self,
        at: At,
        claim_hlc: Hlc,
        partitions: &Partitions,
        with: NodeId,
        batch: &mut Batch,
    ) {
        for partition in partitions.iter() {
            let Some(place) = self.places.get_mut(usize::from(partition.0)) else {
                continue;
            };
            let bit = place.bit(with);
            let Some(claim) = place.claim.as_mut().filter(|c| c.hlc == claim_hlc) else {
                continue;
            };
            if claim.exchanging & bit == 0 {
                // The sync was not requested, or was requested before the link broke.
                continue;
            }
            claim.exchanging &= !bit;
            claim.exchanged |= bit;
            claim.stale &= !bit;
            self.evaluate(at, partition, None, batch);
        }
    }

    /// Handles a write that this node merged from a coordinator other than the known seat.
    pub(super) fn wrote_foreign(
        &mut self,
        at: At,
        partition: PartitionId,
        epoch: Option<Epoch>,
        from: NodeId,
        batch: &mut Batch,
    ) {
        let Some(place) = self.places.get(usize::from(partition.0)) else {
            return;
        };
        let promise = place.promise;
        if promise.node == from && epoch.is_none_or(|epoch| epoch == promise) {
            return;
        }
        if let Some(epoch) = epoch.filter(|epoch| *epoch > promise && epoch.node == from) {
            // The coordinator's claim was lost. Treat the write as the claim.
            self.claimed(at, partition, epoch, batch);
        } else if let Some(seat) = promise.seat().filter(|seat| *seat != self.me) {
            batch.tell_foreign(seat, partition);
        }
    }
}
