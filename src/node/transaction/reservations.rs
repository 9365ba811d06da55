//! Protects the dots that this node has assigned in an intent, and that its records do not have yet.
//!
//! Elsewhere a node assumes that it holds all of its own writes. While a *reservation* lasts:
//!
//! - The node's own floor in the partition stays below the dots. Otherwise every merge would drop them.
//! - A write to one of the keys does not extend its interval over them, so it also continues no earlier run.
//!
//! A reservation ends when this node has merged the deltas, or knows that no node ever will. If the intent disappears
//! in any other way, the reservation is *abandoned*: another seat may have merged the deltas. It then ends once all
//! members have delivered their writes to this node.
//!
//! Reservations are not stored. A restarted node is a new actor, and only retirement raises the old actor's floor.

use std::collections::{BTreeMap, BTreeSet};

use super::LedgerView;
use crate::node::{Keyspace, Locked, Node, Place};
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::ledger::{Field, Intent};
use crate::protocol::transaction::{LockId, TransactionId, codec};
use crate::record;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Actor, Database, Hlc, PartitionId};

/// The dots of one intent.
#[derive(Debug)]
pub(super) struct Reservation {
    pub(super) id: TransactionId,
    /// The hybrid time of the prepare, which precedes all of the dots.
    pub(super) prepared: Hlc,
    /// The epoch of the prepare, if this node was seated.
    pub(super) epoch: Option<Epoch>,
    /// The last dot of each written key.
    pub(super) keys: BTreeMap<LockId, Hlc>,
}

/// The reservations of one partition, oldest first.
#[derive(Debug, Default)]
pub(in crate::node) struct Reservations {
    open: Vec<Reservation>,
    /// The latest dot that was ever reserved.
    latest: Hlc,
}

impl Reservations {
    pub(super) fn insert(&mut self, reservation: Reservation) {
        let dots = reservation.keys.values().copied();
        self.latest = dots.fold(self.latest, Hlc::max);
        if !is_planted(Wrong::DotsAreNotReserved) {
            self.open.push(reservation);
        }
    }

    pub(super) fn take(&mut self, id: TransactionId) -> Option<Reservation> {
        let place = self.open.iter().position(|it| it.id == id)?;
        Some(self.open.remove(place))
    }

    /// The time that this node's own floor must not pass.
    pub(in crate::node) fn floor_limit(&self) -> Option<Hlc> {
        self.open.first().map(|it| it.prepared)
    }

    /// Whether a peer may have got this dot from an intent. It is then no sign of a rollback.
    pub(in crate::node) fn may_have_issued(&self, hlc: Hlc) -> bool {
        hlc <= self.latest
    }
}

impl Locked<'_> {
    /// The last reserved dot of a key.
    #[inline]
    pub(in crate::node) fn last_reserved(&self, place: Place) -> Option<Hlc> {
        let (database, token) = (self.database, place.token);
        let open = &self.partition(place.partition).reservations.open;
        open.iter()
            .rev()
            .find_map(|it| it.keys.get(&LockId { database, token }).copied())
    }

    /// Whether an interval from this actor's last dot in the key would cover reserved dots. That holds only for the
    /// first write after the prepare, so a reservation leaves at most one gap in a history.
    #[inline]
    pub(in crate::node) fn is_behind_reserved(&self, place: Place, key: &[u8]) -> bool {
        self.last_reserved(place)
            .is_some_and(|last| self.last_own_dot(place, key) < Some(last))
    }

    #[cold]
    fn last_own_dot(&self, place: Place, key: &[u8]) -> Option<Hlc> {
        let me = self.keyspace.actor();
        if let Some(collection) = self.collection_at(place, key) {
            return collection.clock().top(me);
        }
        let record = record::decode(self.record_bytes_at(place, key)?).ok()?;
        record.history().top(me)
    }

    /// The epoch under which this node has reserved a transaction's dots as the seat.
    pub(crate) fn reserved_in(&self, (at, id): (PartitionId, TransactionId)) -> Option<Epoch> {
        let open = &self.partition(at).reservations.open;
        open.iter().find(|it| it.id == id)?.epoch
    }

    /// Ends the reservation of a transaction that will never commit.
    pub(crate) fn cancel_reservation(&mut self, (at, id): (PartitionId, TransactionId)) {
        self.partition_mut(at).reservations.take(id);
    }
}

impl Keyspace {
    /// Ends reservations whose dots have arrived here, or never will. The caller holds no partition.
    pub(crate) fn end_reservations(&self, all: &[(PartitionId, TransactionId)]) {
        for (at, id) in all {
            self.lock(*at).reservations.take(*id);
        }
    }
}

impl Node {
    /// The reservations whose intents have left this node's ledgers.
    pub(crate) fn abandoned_reservations(&self) -> Vec<(PartitionId, TransactionId)> {
        let mut abandoned = Vec::new();
        for at in self.keyspace.partition_ids() {
            self.with_ledger(at, |ledger, reservations| {
                let ids = reservations.open.iter().map(|it| it.id);
                let gone = ids.filter(|id| ledger.intent(*id).is_none());
                abandoned.extend(gone.map(|id| (at, id)));
            });
        }
        abandoned
    }

    /// The actors that have prepared the intents in this node's ledgers. `None`: a ledger cannot be read now.
    pub(crate) fn actors_with_intents(&self) -> Option<BTreeSet<Actor>> {
        let (mut actors, mut is_complete) = (Vec::new(), true);
        for at in self.keyspace.partition_ids() {
            is_complete &= self.with_ledger(at, |ledger, _| {
                for (field, value) in ledger.entries() {
                    if matches!(field, Field::Intent { .. }) {
                        actors.push(codec::decode::<Intent>(value).map(|it| it.actor));
                    }
                }
            });
        }
        let actors: Result<_, _> = actors.into_iter().collect();
        actors.ok().filter(|_| is_complete)
    }

    /// Calls `visit` under the partition's lock. Returns false instead if a long script holds the partition, or if the
    /// ledger's entries are unknown.
    fn with_ledger(
        &self,
        at: PartitionId,
        visit: impl FnOnce(LedgerView<'_>, &Reservations),
    ) -> bool {
        let Ok(partition) = self.keyspace.lock_unless_busy(at) else {
            return false;
        };
        let ledger = LedgerView::of(&self.keyspace, at, &partition);
        if ledger.is_unknown() {
            drop(partition);
            self.load_soon(Database::INTERNAL, self.keyspace.ledger_key(at));
            return false;
        }
        visit(ledger, &partition.reservations);
        true
    }
}
