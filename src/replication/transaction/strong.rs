//! What a seat adds to the steps of a strong transaction. `docs/internals/strong.md` has the safety argument.
//!
//! A step on strong keys runs only at a seat whose epoch a majority has promised. If the step writes, the
//! acknowledgements prove that the epoch still holds. If its answer rests on a read, it asks for a [`Confirmation`]
//! instead.
//!
//! An *epoch* identifies one claim to the seat. A partition's *ledger* is the internal key that holds its *intents*,
//! the prepared writes. The ledger of one partition, the *home*, also holds the decision. *Recovery* finishes the
//! transactions that their *executor*, the client's node, has left behind.

use std::sync::atomic::Ordering::Relaxed;

use super::steps::Seat;
use super::{Participant, SEAT_MOVING, Wait};
use crate::node::transaction::{Ledger, LedgerView};
use crate::node::{Locked, Refusal};
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::ledger::{Decision, Field};
use crate::protocol::transaction::message::{Answer, NO_MAJORITY, STRONG_KEY, Step};
use crate::protocol::transaction::{Key, Verdict};
use crate::replication::route::Router;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{MonoMs, PartitionId};

/// A step's request that a majority confirm the seat's epoch. If the request fails, the step answers with a retry.
#[derive(Debug, Default)]
pub(super) struct Confirmation {
    /// The epoch that the step has last asked about. If the step runs again, a majority has confirmed it.
    epoch: Option<Epoch>,
    /// The current attempt waits for it.
    pub(super) is_pending: bool,
    /// The step merges an intent whose transaction no longer holds its locks here.
    is_late_merge: bool,
}

impl Participant {
    /// Whether the step may have found its deltas merged already. Another worker may then still have to log them.
    pub(crate) fn may_merge_again(&self) -> bool {
        self.confirmation.is_late_merge
    }
}

impl Confirmation {
    pub(super) fn ask(&mut self, router: &mut Router<'_>, partition: PartitionId, epoch: Epoch) {
        (self.epoch, self.is_pending) = (Some(epoch), true);
        router.confirm_epoch(partition, epoch);
    }
}

impl Seat<'_> {
    /// Applies the rules for strong keys under the partition's lock. Returns the step's result if it cannot run now.
    /// `has_intent` says that the step resolves a commit, and has found its intent.
    pub(super) fn check_strong(
        &self,
        state: &mut Participant,
        router: &mut Router<'_>,
        has_intent: bool,
    ) -> Option<Result<Answer, Wait>> {
        let partition = state.partition;
        let retry = |error: &str| Some(Ok(Answer::retry(error)));
        if !self.terms.is_strong {
            return if self.uses_strong_key(&state.step) {
                retry(STRONG_KEY)
            } else {
                None
            };
        }
        if self.routing.alone {
            // Once a single node has found no intent, its commands stop checking for locks. So it must store no new
            // one.
            return matches!(state.step, Step::Prepare { .. } | Step::PrepareFlush { .. })
                .then(|| Ok(Answer::refused(SEAT_MOVING)));
        }
        if !self.routing.reaches_majority(partition) {
            return retry(NO_MAJORITY);
        }
        let transactions = &self.node.transactions;
        let Some(epoch) = self.routing.seats.strong_epoch(partition) else {
            transactions.has_refused_strong.store(true, Relaxed);
            return retry(SEAT_MOVING);
        };
        // Drop the locks of earlier epochs, because another seat may have used their keys since.
        transactions.locks.enter_epoch(partition, epoch);
        state.confirmation.is_late_merge = has_intent
            && !transactions
                .locks
                .is_active(self.terms.branch(partition), MonoMs(self.node.mono_ms()));
        match state.step {
            Step::Validate { .. } if is_planted(Wrong::StrongValidateIsUnconfirmed) => {}
            Step::Resolve {
                verdict: Verdict::Commit,
            } if is_planted(Wrong::StrongApplyIsUnconfirmed) => {}
            Step::Validate { .. } => {
                state.confirmation.ask(router, partition, epoch);
            }
            Step::Resolve {
                verdict: Verdict::Commit,
            } => {
                if !has_intent {
                    // Only the current seat may conclude that a missing intent has been applied.
                    state.confirmation.ask(router, partition, epoch);
                } else if self.terms.is_recovery() && state.confirmation.epoch != Some(epoch) {
                    // The verdict may be presumed, and this intent long aborted at another seat.
                    state.confirmation.ask(router, partition, epoch);
                    return Some(Err(Wait::Replicas));
                }
            }
            _ => {}
        }
        None
    }

    /// Whether an ordinary transaction has met a strong key. Its executor then restarts it as a strong one.
    fn uses_strong_key(&self, step: &Step) -> bool {
        let policies = self.node.keyspace.policies.load();
        let is_strong = |key: &Key| policies.is_strong(&key.name);
        policies.has_strong()
            && match step {
                Step::Lock { keys } => keys.iter().any(|want| is_strong(&want.key)),
                Step::Commit { writes }
                | Step::Pop { writes, .. }
                | Step::Prepare { writes, .. }
                | Step::LockAndPrepare { writes, .. } => {
                    writes.effects.iter().any(|effect| is_strong(&effect.key))
                }
                Step::LockPartition | Step::Survey { .. } | Step::PrepareFlush { .. } => true,
                Step::Record { proposal } => proposal.keys().any(is_strong),
                Step::Revoke { effects } => effects.iter().any(|effect| is_strong(&effect.key)),
                _ => false,
            }
    }

    /// Whether the home's ledger proves that the transaction's decision has not been deleted. An ordinary transaction
    /// relies on a timer instead.
    pub(super) fn knows_verdict(&self, ledger: LedgerView<'_>) -> bool {
        if is_planted(Wrong::StrongTrustsDeletedDecision) {
            return true;
        }
        let id = self.terms.owner.id;
        let is_proof = |field| field == Field::Intent { id } || field == Field::conclusion(id);
        !self.terms.is_strong || ledger.entries().any(|(field, _)| is_proof(field))
    }

    /// Records that the decision is final. See [`Step::Conclude`].
    pub(super) fn conclude(
        &self,
        keys: &mut Locked<'_>,
        partition: PartitionId,
        decision: &Decision,
    ) -> Result<Answer, Refusal> {
        Ledger::new(keys, partition).put(Field::conclusion(self.terms.owner.id), decision)?;
        Ok(Answer::DONE)
    }

    /// Replicates the whole ledger, so that no later seat finds the transaction's removed intent ([`Step::Seal`]). It
    /// also releases the locks, so that a delayed prepare fails.
    pub(super) fn seal(
        &self,
        keys: &mut Locked<'_>,
        partition: PartitionId,
    ) -> Result<Answer, Refusal> {
        let id = self.terms.owner.id;
        if Ledger::new(keys, partition).view().intent(id).is_some() {
            return Ok(Answer::retry(SEAT_MOVING));
        }
        self.node.transactions.locks.release(id.at(partition));
        if !is_planted(Wrong::StrongLedgerIsUnsealed) {
            Ledger::new(keys, partition).rewrite()?;
        }
        Ok(Answer::DONE)
    }
}
