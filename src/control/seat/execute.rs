//! Executes the effects of a seat state machine: publishes routing tables, sends frames, starts handovers and syncs.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::control::{Control, Event};
use crate::env::task;
use crate::membership::DetectorInput;
use crate::peer::FrameKind;
use crate::protocol::partition_sync::Purpose;
use crate::protocol::seat::Partitions;
use crate::protocol::seat::seating::{Act, Outcome};
use crate::types::{Hlc, MonoMs, NodeId, Writes};
use crate::worker::inbox::WorkerMessage;

/// A candidate has found the incumbent silent already. So the probe of a second owner gets this much less time.
const HEAD_START_MS: u64 = 250;

impl Control {
    /// Executes the effects of the cluster's or the zone's machine, in order.
    pub(super) fn execute_seat_effects(&mut self, scope: Writes, outcome: Outcome) {
        let (kind, purpose): (FrameKind, fn(Hlc) -> Purpose) = match scope {
            Writes::Global => (FrameKind::SEAT, Purpose::Claim),
            Writes::Local => (FrameKind::ZONE_SEAT, Purpose::ZoneClaim),
        };
        for act in outcome.acts {
            match act {
                // The first publish includes all changes, so later ones do nothing.
                Act::Publish => self.publish(),
                Act::Send { to, body } => self.send(to, kind, &body),
                Act::HandOver {
                    ticket,
                    partitions,
                    to,
                } => self.hand_over(scope, ticket, &partitions, to),
                Act::Exchange {
                    claim,
                    partitions,
                    with,
                } => self.sync_partitions(purpose(claim), &partitions, with),
                Act::Seated(partitions) | Act::Unseated(partitions, _)
                    if scope == Writes::Local =>
                {
                    tracing::debug!(partitions = partitions.len(), "the zone's seats changed");
                }
                Act::Seated(partitions) => {
                    tracing::debug!(partitions = partitions.len(), "seated");
                    self.send_to_first_worker(WorkerMessage::Seated(partitions));
                }
                // The owners have changed, so this node claims the seats again.
                Act::Unseated(partitions, seat) if seat == self.node.id => {
                    tracing::debug!(partitions = partitions.len(), "claiming seats again");
                }
                Act::Unseated(partitions, seat) => {
                    let name = self.name(seat);
                    tracing::info!(partitions = partitions.len(), name, %seat, "another node now coordinates");
                }
            }
        }
        if let Some(incumbent) = outcome.challenged {
            let asked = MonoMs(self.now().0.saturating_sub(HEAD_START_MS));
            self.detect_at(asked, DetectorInput::Asked(incumbent));
        }
    }

    /// Waits in the background until every worker has sent its pending writes to the claimant `to`, and then reports
    /// `ticket` to the control task.
    fn hand_over(&self, scope: Writes, ticket: u64, partitions: &Partitions, to: NodeId) {
        let (node, partitions) = (Arc::clone(&self.node), partitions.clone());
        let (workers, events) = (self.workers.clone(), self.events.clone());
        let run = async move {
            for partition in partitions.iter() {
                // The partition's lock is a barrier. Earlier holders used the old routing table and have queued their
                // writes. Later ones see the new table.
                node.keyspace.wait_while_stuck(partition).await;
            }
            let mut sent = Vec::new();
            for worker in workers {
                let (done, wait) = oneshot::channel();
                if worker.send(WorkerMessage::HandOver(to, done)).await.is_ok() {
                    sent.push(wait);
                }
            }
            for wait in sent {
                // A worker that is gone has nothing to send.
                let _ = wait.await;
            }
            let _ = events.send(Event::HandedOver(scope, ticket)).await;
        };
        task::local("handover", run);
    }

    /// Asks worker 0 to sync the partitions with each of these nodes.
    fn sync_partitions(&self, claim: Purpose, partitions: &Partitions, with: Vec<NodeId>) {
        for to in with {
            self.send_to_first_worker(WorkerMessage::Exchange(claim, partitions.clone(), to));
        }
    }

    /// Sends a message to worker 0, which runs the node's background tasks.
    pub(in crate::control) fn send_to_first_worker(&self, message: WorkerMessage) {
        let Some(worker) = self.workers.first().cloned() else {
            return;
        };
        task::local("errand", async move {
            // The worker may have stopped.
            let _ = worker.send(message).await;
        });
    }
}
