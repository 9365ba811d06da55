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
//! Other nodes raise that of a running actor only in a partition where it has no intent.
//!
//! An *intent* holds the writes (*deltas*) of a prepared transaction, in the partition's *ledger*. The *floor* claims
//! that a node has seen all dots up to some time, so a dot below it that no record has counts as deleted. A write's
//! *interval* is the range of its actor's dots that it adds to the key's history, normally all since the previous one.
//! A *run* is one actor's consecutive increments of a counter, or entries of a stream.

use std::collections::{BTreeMap, BTreeSet};

use super::LedgerView;
use crate::engine::keyspace::events::Event;
use crate::engine::{EngineRef, Keyspace, Locked, Place};
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::ledger::{Field, Intent};
use crate::protocol::transaction::one_round::CommitRecord;
use crate::protocol::transaction::{Branch, LockId, TransactionId};
use crate::record::{self, CodecError};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Actor, ActorIndex, Database, Hlc, PartitionId};
use crate::version::wire::codec;

/// The dots of one intent.
#[derive(Debug)]
pub struct Reservation {
    pub(super) id: TransactionId,
    /// The actor of the dots.
    pub actor: ActorIndex,
    /// The hybrid time of the prepare, which precedes all of the dots.
    pub prepared: Hlc,
    /// The epoch of the prepare, if this node was seated.
    pub(super) epoch: Option<Epoch>,
    /// The last dot of each written key.
    pub(super) keys: BTreeMap<LockId, Hlc>,
    /// The keyspace events that the merge publishes.
    pub events: Vec<Event>,
}

/// The reservations of one partition, oldest first.
#[derive(Debug, Default)]
pub struct Reservations {
    open: Vec<Reservation>,
    /// The latest dot that was ever reserved.
    latest: Hlc,
}

impl Reservations {
    pub(super) fn insert(&mut self, reservation: Reservation) {
        debug_assert!(
            self.open
                .last()
                .is_none_or(|it| it.prepared < reservation.prepared),
            "the first reservation limits the floor for all"
        );
        let dots = reservation.keys.values().copied();
        self.latest = dots.fold(self.latest, Hlc::max);
        if !is_injected(Bug::DotsAreNotReserved) {
            self.open.push(reservation);
        }
    }

    pub fn take(&mut self, id: TransactionId) -> Option<Reservation> {
        let place = self.open.iter().position(|it| it.id == id)?;
        Some(self.open.remove(place))
    }

    /// The time that this node's own floor must not pass.
    pub fn floor_limit(&self) -> Option<Hlc> {
        self.open.first().map(|it| it.prepared)
    }

    /// Whether a peer may have got this dot from an intent. Otherwise, a peer that has one of this node's dots which
    /// this node lacks suggests that its data was rolled back.
    pub fn may_have_issued(&self, hlc: Hlc) -> bool {
        hlc <= self.latest
    }

    /// The epoch under which this node has reserved a transaction's dots as the seat.
    pub fn epoch_of(keys: &Locked<'_>, branch: Branch) -> Option<Epoch> {
        let open = &keys.locks.partition(branch.partition).reservations.open;
        open.iter().find(|it| it.id == branch.id)?.epoch
    }

    /// Ends the reservation of a transaction that will never commit.
    pub fn cancel(keys: &mut Locked<'_>, branch: Branch) {
        let partition = keys.locks.partition_mut(branch.partition);
        partition.reservations.take(branch.id);
    }
}

/// The reserved dots of one key, whose partition is locked.
pub struct ReservedDots<'l, 'a> {
    keys: &'l Locked<'a>,
    place: Place,
}

impl<'l, 'a> ReservedDots<'l, 'a> {
    #[inline]
    pub fn of(keys: &'l Locked<'a>, place: Place) -> Self {
        Self { keys, place }
    }

    /// The key's latest reserved dot.
    #[inline]
    pub fn last(&self) -> Option<Hlc> {
        let (database, token) = (self.keys.database, self.place.token);
        let open = &self
            .keys
            .locks
            .partition(self.place.partition)
            .reservations
            .open;
        open.iter()
            .rev()
            .find_map(|it| it.keys.get(&LockId { database, token }).copied())
    }

    /// Whether an interval from this actor's last dot in the key would cover reserved dots. That holds only for the
    /// first write after the prepare, so a reservation leaves at most one gap in a history.
    #[inline]
    pub fn are_ahead_of(&self, key: &[u8]) -> bool {
        let Some(reserved) = self.last() else {
            return false;
        };
        match self.last_own_dot(key) {
            Ok(own) => own.is_none_or(|own| own < reserved),
            // Nothing proves that the interval is safe. The write itself reports the error.
            Err(_) => true,
        }
    }

    /// This actor's last dot in the key. `None`: it has not written the key.
    #[cold]
    fn last_own_dot(&self, key: &[u8]) -> Result<Option<Hlc>, CodecError> {
        let me = self.keys.keyspace.actor();
        if let Some(collection) = self.keys.collection_at(self.place, key) {
            return Ok(collection.clock().top(me));
        }
        let Some(bytes) = self.keys.record_bytes_at(self.place, key) else {
            return Ok(None);
        };
        Ok(record::decode(bytes)?.history().top(me))
    }
}

impl Keyspace {
    /// Ends reservations whose dots have arrived here, or never will. The caller holds no partition.
    pub fn end_reservations(&self, all: &[Branch]) {
        for branch in all {
            self.lock(branch.partition).reservations.take(branch.id);
        }
    }
}

/// The partitions that have intents, each with the actors that have prepared them.
pub type IntentActors = BTreeSet<(PartitionId, Actor)>;

/// Searches the ledgers of all partitions for dots that exist only in an intent.
#[derive(Clone, Copy)]
pub struct LedgerScan<'n> {
    engine: EngineRef<'n>,
}

impl<'n> LedgerScan<'n> {
    pub fn of(engine: EngineRef<'n>) -> Self {
        Self { engine }
    }

    /// The reservations whose intents have left this node's ledgers. A ledger that cannot be read now is skipped, which
    /// only keeps its reservations longer.
    pub fn abandoned_reservations(self) -> Vec<Branch> {
        let mut abandoned = Vec::new();
        for at in self.engine.keyspace.partition_ids() {
            self.with_ledger(at, |ledger, reservations| {
                let ids = reservations.open.iter().map(|it| it.id);
                let gone = ids.filter(|id| !ledger.holds_deltas_of(*id));
                abandoned.extend(gone.map(|id| id.at(at)));
            });
        }
        abandoned
    }

    /// The actors that have prepared the intents in this node's ledgers, and so must not retire yet. `None`: a ledger
    /// cannot be read now.
    pub fn actors_with_intents(self) -> Option<IntentActors> {
        let (mut actors, mut is_complete) = (Vec::new(), true);
        for at in self.engine.keyspace.partition_ids() {
            is_complete &= self.with_ledger(at, |ledger, _| {
                for (field, value) in ledger.entries() {
                    if matches!(field, Field::Intent { .. }) {
                        actors.push(codec::decode::<Intent>(value).map(|it| (at, it.actor)));
                    } else if matches!(field, Field::Record { .. }) {
                        // A commit record counts as an intent for as long as it has its writes.
                        let record = codec::decode::<CommitRecord>(value);
                        let actor = record.map(|it| it.writes.map(|it| (at, it.actor)));
                        actors.extend(actor.transpose());
                    }
                }
            });
        }
        // An entry that does not decode could name any actor. The loop has gone on, so that all cold ledgers get
        // loaded.
        let actors: Result<_, _> = actors.into_iter().collect();
        actors.ok().filter(|_| is_complete)
    }

    /// Calls `visit` under the partition's lock. Returns false instead if a long script holds the partition, or if the
    /// ledger's entries are unknown.
    fn with_ledger(
        self,
        at: PartitionId,
        visit: impl FnOnce(LedgerView<'_>, &Reservations),
    ) -> bool {
        let Ok(partition) = self.engine.keyspace.lock_unless_busy(at) else {
            return false;
        };
        let ledger = LedgerView::of(self.engine.keyspace, at, &partition);
        if ledger.is_unknown() {
            drop(partition);
            self.engine
                .load_soon(Database::INTERNAL, self.engine.keyspace.ledger_key(at));
            return false;
        }
        visit(ledger, &partition.reservations);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::expiry::tests::tell;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::engine::keyspace::write::Deadline;

    /// Regression: GC looked only at the tombstones below this node's own floor. While that stood still, the node kept
    /// those of other writers, which the other owners collected, so each comparison found a difference.
    #[test]
    fn a_held_own_floor_keeps_no_tombstone_of_another_writer() {
        let holds: [fn(&Keyspace, Hlc); 2] = [
            |keyspace, prepared| {
                let reservations = &mut keyspace.lock(PartitionId(0)).reservations;
                reservations.insert(reservation(keyspace, prepared));
            },
            // After a release, the node learns its former floor back from the other owners.
            |keyspace, at| keyspace.lock(PartitionId(0)).last_dropped = Some(at),
        ];
        for (number, hold) in holds.into_iter().enumerate() {
            let mut nodes = [1, 2].map(|actor| Fixture::of(Actor(actor), 1, false));
            let held_at = nodes[0].keyspace.tick(nodes[0].now);
            nodes[1].now.0 += 1_000;
            nodes[1].set("k", "v", None);
            nodes[1].delete("k");
            tell(&mut nodes, 1);
            let [node, writer] = &mut nodes;
            let deleted_at = writer.keyspace.clock.last();
            hold(&node.keyspace, held_at);
            let floor = [(ActorIndex(0), held_at), (ActorIndex(1), deleted_at)];
            let floors = [(PartitionId(0), floor.into_iter().collect())].into();
            node.keyspace.raise_floors(&floors, 0);
            assert_eq!(node.forget(10), 1, "hold {number}");
        }
    }

    fn reservation(keyspace: &Keyspace, prepared: Hlc) -> Reservation {
        Reservation {
            id: TransactionId {
                actor: Actor(7),
                number: 1,
            },
            actor: keyspace.actor(),
            prepared,
            epoch: None,
            keys: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    #[test]
    fn an_undecodable_record_may_hide_reserved_dots() {
        let mut fixture = Fixture::new(4, false);
        let keyspace = std::sync::Arc::clone(&fixture.keyspace);
        let (place, reserved) = (keyspace.place(b"k"), keyspace.tick(fixture.now));
        let (database, token) = (Database(0), place.token);
        let reservation = Reservation {
            keys: [(LockId { database, token }, reserved)].into(),
            ..reservation(&keyspace, Hlc(reserved.0 - 1))
        };
        keyspace
            .lock(place.partition)
            .reservations
            .insert(reservation);
        let look = |keys: &mut Locked<'_>| {
            let dots = ReservedDots::of(keys, place);
            let has_written = dots.last_own_dot(b"k").map(|it| it.is_some());
            (has_written.ok(), dots.are_ahead_of(b"k"))
        };
        assert_eq!(fixture.run(look), (Some(false), true));
        fixture.set("k", "v", None);
        assert_eq!(fixture.run(look), (Some(true), false));
        keyspace.make_unreadable("k");
        assert_eq!(fixture.run(look), (None, true));
        assert!(
            fixture
                .run(|keys| keys.set(b"k", b"w", Deadline::Never))
                .is_err()
        );
    }
}
