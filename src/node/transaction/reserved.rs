//! The dots that a seat reserves for the elements of an intent.
//!
//! A seat can apply an intent and fail before any replica has that write. Its successor applies the intent again. A
//! later removal sees only the second version of an element, so the first would bring the element back. Therefore the
//! first apply takes its dots from a range that the intent determines, and the second apply supersedes that range.
//!
//! Invariants:
//!
//! - No other write of the partition gets a dot in the range.
//! - The range is used only while no floor and no flush marker can cover it.
//! - An actor's dots for one key still increase.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::node::Locked;
use crate::protocol::transaction::TransactionId;
use crate::protocol::transaction::ledger::Intent;
use crate::types::{Hlc, PartitionId};

/// A transaction has one intent in each partition that it writes.
type IntentKey = (PartitionId, TransactionId);

/// The limit on reservations, above which the oldest are dropped. Only those of intents that another node has resolved
/// accumulate.
const CAPACITY: usize = 1024;

/// A reservation holds this node's floors back until the recovery task has swept this often, usually for over a second.
const HOLD_SWEEPS: u64 = 2;

#[derive(Debug)]
struct Reservation {
    id: IntentKey,
    /// The time of the prepare, which precedes the range.
    prepared: Hlc,
    end: Hlc,
    sweeps: u64,
}

#[derive(Debug, Default)]
struct State {
    unused: VecDeque<Reservation>,
    /// No dot up to this time may be assigned any more, because a floor may cover it.
    sealed: Hlc,
}

/// The ranges that this node has reserved and not used yet.
#[derive(Debug, Default)]
pub(crate) struct Reservations(Mutex<State>);

impl Reservations {
    fn insert(&self, id: IntentKey, prepared: Hlc, end: Hlc) {
        let unused = &mut self.0.lock().unused;
        unused.truncate(CAPACITY - 1);
        unused.push_front(Reservation {
            id,
            prepared,
            end,
            sweeps: 0,
        });
    }

    pub(crate) fn release(&self, id: IntentKey) {
        self.0.lock().unused.retain(|it| it.id != id);
    }

    pub(crate) fn note_sweep(&self) {
        for reservation in &mut self.0.lock().unused {
            reservation.sweeps += 1;
        }
    }

    /// Returns the time up to which a floor may cover this node's dots: `now`, or the time of a recent prepare.
    pub(in crate::node) fn seal(&self, now: Hlc) -> Hlc {
        let state = &mut *self.0.lock();
        let recent = state.unused.iter().filter(|it| it.sweeps < HOLD_SWEEPS);
        let until = recent.map(|it| it.prepared).fold(now, Hlc::min);
        state.sealed = state.sealed.max(until);
        state.sealed
    }

    /// Whether an unused range ends at `hlc`. A successor's apply puts that time into a key's history, and this node
    /// must not mistake it for a write that it has lost.
    pub(in crate::node) fn ends_at(&self, hlc: Hlc) -> bool {
        self.0.lock().unused.iter().any(|it| it.end == hlc)
    }
}

impl Locked<'_> {
    /// Moves the clock past the range of a new intent. The partition has been locked since the intent got its time.
    pub(crate) fn reserve_dots(&self, id: IntentKey, intent: &Intent) {
        let keyspace = self.keyspace();
        if let Some((_, end)) = intent.reserved() {
            keyspace.reservations.insert(id, intent.hlc, end);
            while keyspace.tick(self.now) < end {}
        }
    }

    /// Whether this node may still assign the reserved dots that begin at `first`. A later seal waits for the locked
    /// partitions.
    pub(crate) fn may_use_reserved(&self, first: Hlc) -> bool {
        let keyspace = self.keyspace();
        let (sealed, flushed) = (
            keyspace.reservations.0.lock().sealed,
            keyspace.flushed.load(),
        );
        sealed < first
            && flushed
                .iter()
                .all(|marker| marker.get(keyspace.actor()) < Some(first))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::node::keyspace::fixture::Fixture;
    use crate::types::Actor;

    #[test]
    fn resolving_one_partition_keeps_the_range_of_another() {
        let reservations = Reservations::default();
        let id = TransactionId {
            actor: Actor(1),
            number: 1,
        };
        reservations.insert((PartitionId(0), id), Hlc(1), Hlc(2));
        reservations.insert((PartitionId(1), id), Hlc(3), Hlc(4));
        reservations.release((PartitionId(0), id));
        assert!(!reservations.ends_at(Hlc(2)));
        assert!(reservations.ends_at(Hlc(4)));
        assert_eq!(reservations.seal(Hlc(9)), Hlc(3));
    }

    /// After a crash, a floor that was logged before the apply would make the apply's elements look deleted.
    #[test]
    fn no_floor_covers_a_dot_that_can_still_be_assigned() {
        let mut fixture = Fixture::new(1, false);
        let keyspace = Arc::clone(&fixture.keyspace);
        let id = TransactionId {
            actor: Actor(1),
            number: 1,
        };
        let (prepared, dot) = (keyspace.tick(fixture.now), keyspace.tick(fixture.now));
        keyspace
            .reservations
            .insert((PartitionId(0), id), prepared, dot);
        for is_held in [true, true, false] {
            assert_eq!(keyspace.moment().at < dot, is_held);
            assert_eq!(fixture.run(|keys| keys.may_use_reserved(dot)), is_held);
            keyspace.reservations.note_sweep();
        }
    }
}
