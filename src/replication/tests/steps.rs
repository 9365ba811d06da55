//! Runs single steps of a transaction at a seat, as `server/transaction/seat.rs` does.

use super::*;
use crate::protocol::transaction::effect::{Effect, Operation};
use crate::protocol::transaction::message::{Answer, Step, Terms, Writes};
use crate::protocol::transaction::{Key, Owner, TransactionId, Verdict};
use crate::replication::transaction::{Participant, StepContext};
use crate::types::Actor;

pub(super) const COMMIT: Step = Step::Resolve {
    verdict: Verdict::Commit,
};

pub(super) fn ordinary_terms(number: u64) -> Terms {
    let id = TransactionId {
        actor: Actor(7),
        number,
    };
    Terms {
        owner: Owner {
            since: Hlc(number),
            id,
        },
        r: 1,
        w: 2,
        dw: 0,
        lease_ms: 3_600_000,
        wait_ms: 1_000,
        hops: 0,
        is_sloppy: false,
        is_strong: false,
    }
}

/// The writes of `SET key v NX`.
pub(super) fn creation(key: Key) -> Writes {
    let operations = vec![Operation::Set {
        value: b"v"[..].into(),
        expiry: None,
    }];
    Writes {
        reads: vec![(key.clone(), 0)],
        effects: vec![Effect {
            key,
            existed: false,
            operations,
        }],
        now: WallMs(1),
        denyoom: false,
    }
}

/// A step that a test can interrupt after each attempt, and after each round of replies.
pub(super) struct RunningStep {
    at: usize,
    terms: Terms,
    participant: Participant,
}

impl RunningStep {
    pub(super) fn new(at: usize, terms: Terms, partition: PartitionId, step: Step) -> Self {
        Self {
            at,
            terms,
            participant: Participant::new(partition, step, None),
        }
    }

    /// Tries the step, and returns its requests to the other replicas.
    pub(super) fn attempt(&mut self, world: &mut World) -> PendingReplies {
        let (peer, mut pending) = (&mut world.peers[self.at], PendingReplies::default());
        peer.plane.refresh(&mut peer.write_batch);
        let context = StepContext {
            plane: &mut peer.plane,
            write_batch: &mut peer.write_batch,
            stats: &peer.stats,
            pending: &mut pending,
        };
        self.participant.attempt(context, &self.terms, 0);
        pending
    }

    /// Delivers the requests and their replies.
    pub(super) fn settle(&mut self, world: &mut World, mut pending: PendingReplies) {
        for last in [false, false, true] {
            world.pump();
            pending.advance(&mut world.peers[self.at].plane, last);
        }
        let all = std::slice::from_mut(&mut self.participant);
        Participant::settle(
            all,
            &mut pending,
            &world.peers[self.at].plane,
            &self.terms,
            true,
        );
    }

    pub(super) fn finish(mut self, world: &mut World) -> Answer {
        for _ in 0..4 {
            if !self.participant.is_answered() {
                let pending = self.attempt(world);
                self.settle(world, pending);
            }
        }
        self.participant
            .end_record(&world.peers[self.at].node, &self.terms);
        self.participant.into_answer().1
    }
}
