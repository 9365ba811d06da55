//! The step that makes a seat's copy fit for listing the keys of its partition.
//!
//! KEYS, SCAN and DBSIZE in a transaction read the seat's copy directly, so that copy must have every acknowledged
//! write. An *orphan* is a transaction that has lost its locks here, and waits for recovery.

use super::{Seat, Tried};
use crate::node::Locked;
use crate::node::transaction::Ledger;
use crate::protocol::transaction::message::Answer;
use crate::replication::route::Router;
use crate::replication::transaction::{Participant, SEAT_MOVING, Wait, is_seated};
use crate::types::MonoMs;

/// With `locks`, locks the whole partition. Otherwise waits for recovery to finish all orphans, and has a majority
/// confirm that this node is still the seat.
pub(super) fn survey(
    seat: &Seat<'_>,
    state: &mut Participant,
    keys: &mut Locked<'_>,
    router: &mut Router<'_>,
    locks: bool,
) -> Tried {
    let (node, partition) = (seat.node, state.partition);
    if !is_seated(seat.routing, partition) {
        return Ok(Answer::retry(SEAT_MOVING));
    }
    if locks {
        // The commit confirms the lock, and with it the epoch.
        seat.lock_partition(state, keys)?;
        return Ok(Answer::Surveyed { seat: node.id });
    }
    // Wait until this seat has finished the one-round commits of earlier seats.
    seat.await_fence(keys, partition)?;
    // The ledger lists the transactions whose writes this copy lacks. One that still has its locks has not replied to
    // its client, so it may be missed. An orphan may have replied.
    let ledger = Ledger::new(keys, partition).view();
    let now = MonoMs(node.mono_ms());
    let mut unapplied = ledger
        .entries()
        .filter_map(|(field, value)| ledger.unapplied(field, value));
    if !unapplied.all(|id| node.transactions.locks.is_active(id.at(partition), now)) {
        // Wake the recovery task, and try again later.
        node.transactions.orphaned.notify_one();
        return Err(Wait::Hold);
    }
    let Some(epoch) = seat.routing.seats.strong_epoch(partition) else {
        return Ok(Answer::retry(SEAT_MOVING));
    };
    state.confirmation.ask(router, partition, epoch);
    Ok(Answer::Surveyed { seat: node.id })
}
