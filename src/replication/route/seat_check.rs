//! Checks under the partition lock that this node holds the seat, and has seen enough to decide a write.
//!
//! A node is *seated* once it has claimed the seat and fetched every acknowledged write. It then writes at once. An
//! *unseated* coordinator first *consults* other owners: it reads the command's keys from enough of them to meet every
//! write quorum (invariant 10).
//!
//! Nothing waits here. A check starts what is missing and returns `Before::Again`, and the command is dispatched again
//! afterwards.
//!
//! `keys` holds the partition locks, and `named` yields the command's keys. A read is valid for the *epoch*, the claim
//! to the seat, under which it was made. `command.unread` collects the keys that neither this node nor any answering
//! owner knows about. Dispatch refuses a command that depends on their values.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Declined, Origin, Router};
use crate::commands::elsewhere::Before;
use crate::engine::repair::collection_sync::SyncView;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::transaction::select;
use crate::engine::{Locked, Place};
use crate::membership::Capability;
use crate::node::replication::repeats::may_repeat;
use crate::protocol::receipts::Repeat;
use crate::protocol::seat::Standing;
use crate::protocol::transaction::Key;
use crate::replication::pipeline::Waits;
use crate::replication::quorum::counter::ReadCounter;
use crate::replication::quorum::read_before_write::{Heard, ReadBeforeWrite, wanted_epoch};
use crate::replication::transaction::ColdKeys;
use crate::types::Database;
use crate::types::injected::{Bug, inject, is_injected};

impl Router<'_> {
    /// Lets a write run now, or makes it wait for the locks of transactions or the reads of an unseated coordinator.
    #[inline]
    pub(super) fn admit_write(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        if !self.may_be_locked(keys) {
            return self.check_seat(keys, named);
        }
        let named: Vec<_> = named.collect();
        match self.wait_for_locks(keys, &named) {
            Before::Run => self.check_seat(keys, &mut named.into_iter()),
            Before::Again => Before::Again,
        }
    }

    /// Like [`Self::admit_write`], for the second run of a lost write. A write is *lost* if its seat failed before it
    /// answered. It runs again only on an owner whose keys show no trace of the first run (invariant 9).
    #[cold]
    pub(super) fn admit_repeat(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
        repeat: Repeat,
    ) -> Before {
        let named: Vec<_> = named.collect();
        // A key may have become local since the first run.
        let is_global = !self.command.places.is_in_zone();
        if is_global && self.admit_write(keys, &mut named.iter().copied()) == Before::Again {
            return Before::Again;
        }
        let (plane, partitions) = (&*self.plane, &self.command.places.partitions);
        // No repeatable command names a key of another database.
        let mut names = named.iter().map(|(_, key)| key);
        if is_global
            && partitions.iter().all(|at| plane.routing.route(*at).mine)
            && names.all(|key| may_repeat(&plane.node, keys, key, repeat))
        {
            return Before::Run;
        }
        self.declined = Some(Declined::Repeat);
        Before::Again
    }

    /// A quick test: may a transaction have locked a key in these partitions?
    #[inline]
    pub(super) fn may_be_locked(&self, keys: &Locked<'_>) -> bool {
        if is_injected(Bug::CommandsIgnoreLocks) {
            return false;
        }
        self.hop.origin != Origin::Direct && self.plane.node.transactions.locks.may_block(keys)
    }

    /// Stops a write that has missed its deadline. It is then refused when it runs again.
    #[inline]
    pub(super) fn check_deadline(&self, keys: &mut Locked<'_>) -> Before {
        if let Some(deadline_us) = self.hop.deadline_us {
            // The write sees only what precedes this check, because the lock is held. Its timestamps precede the check
            // too, however long the thread is paused afterwards.
            keys.pin_timestamps();
            if self.plane.node.mono_us() > deadline_us {
                return Before::Again;
            }
        }
        Before::Run
    }

    /// Notes whether the next write builds on this node's copy. Without the lease, [`Self::check_seat`] then reads
    /// other owners first.
    #[inline]
    pub(in crate::replication) fn set_needs_lease(&mut self, needs_lease: bool) {
        let (seats, now_us) = (&self.plane.node.seats, self.plane.batch_us);
        let has_ended = needs_lease && seats.lease.is_due(now_us) && seats.renew_lease(now_us);
        inject!(Bug::SeatNeedsNoLease, has_ended = false);
        self.command.lacks_lease = has_ended;
    }

    /// Whether a newer routing table exists. A handover publishes it before it takes the partition locks. So a write
    /// that holds the lock and sees the old table gets its version before the handover.
    #[inline]
    pub(super) fn has_stale_routing(&self) -> bool {
        !Arc::ptr_eq(&self.plane.node.routing(), &self.plane.routing)
    }

    /// Checks a write's deadline, and that the routing table is current. If this node may lack acknowledged writes,
    /// starts reading the keys from other owners and returns `Before::Again`. The next attempt finds those reads in
    /// `consulted`.
    pub(in crate::replication) fn check_seat(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        self.command.unread.clear();
        if self.hop.deadline_us.is_some() {
            // The caller must first have a peer confirm that this node may still serve clients (the client lease).
            if self.hop.is_unconfirmed && !keys.locks.is_unlocked() {
                self.declined = Some(Declined::Unconfirmed);
                return Before::Again;
            }
            if self.check_deadline(keys) == Before::Again {
                return Before::Again;
            }
        }
        // A request for this very node needs no seat, and one without locks has no keys.
        if self.hop.origin == Origin::Direct || keys.locks.is_unlocked() {
            return Before::Run;
        }
        if self.has_stale_routing() {
            return Before::Again;
        }
        if is_injected(Bug::WriteSkipsSeatCheck) {
            return Before::Run;
        }
        if self.command.places.decides && !self.admit_decision(keys) {
            return Before::Again;
        }
        let consulted = std::mem::take(&mut self.attempt.consulted);
        self.command.read_lease_end_us = consulted.lease_end_us().unwrap_or(0);
        // A command that waits for another starts its quorum reads now, so a pipeline needs one round trip and not one
        // per command.
        let partitions = &self.command.places.partitions;
        let mut must_wait = self.pending.order.has_postponed(partitions);
        // After a stall that the seat state machine has not handled yet, the routing table may be stale.
        let plane = &*self.plane;
        let has_stalled = plane.node.heartbeats.has_stalled(plane.batch_us);
        // The usual case: this node is seated wherever it coordinates, so the loop below would skip every key.
        let lacks_lease = self.command.lacks_lease;
        if !must_wait && !has_stalled && !lacks_lease && !self.plane.routing.unseated {
            return Before::Run;
        }
        let routing = Arc::clone(&self.plane.routing);
        // `consulted` has the reads of the last attempt, and `next` collects those for the next one.
        let mut next = consulted.next();
        let (selected, pending_before) = (keys.database, self.pending.len());
        // An earlier seat may have prepared a transaction on these keys. So each partition's ledger, the internal key
        // that holds such transactions, is read too.
        let keyspace = keys.keyspace;
        let partitions = keys
            .locks
            .partitions()
            .filter(|_| routing.has_transactions());
        let ledgers = partitions.map(|(at, _)| (Database::INTERNAL, keyspace.ledger_key(at)));
        let mut named: Vec<(Database, &[u8])> = named.collect();
        named.extend(ledgers);
        for (database, key) in named {
            keys.database = database;
            let place = self.plane.node.keyspace.place(key);
            // `reads` is the number of copies to read, this node's included.
            let (reads, needs_owner) = match routing.seats.standing(place.partition) {
                Standing::Unseated { reads } => (reads, self.needs_owner(keys, place, key)),
                // The route has led here, although the seat table names another node. So this node reads only if its
                // own copy says nothing.
                Standing::Elsewhere { .. } => (1, self.needs_owner(keys, place, key)),
                // Another node may have taken the seat. With W = 1, a write waits for no other node.
                Standing::Seated { .. } if has_stalled || lacks_lease && self.needs_copy(key) => {
                    (routing.overlapping_reads(), false)
                }
                Standing::Seated { .. } => continue,
            };
            let promised = routing.seats.promised(place.partition);
            // This node's copy is enough.
            if reads < 2 && !needs_owner {
                continue;
            }
            // `heard` has the keys for which some owner has answered, in any attempt.
            let heard = needs_owner.then(|| next.heard());
            if matches!(&heard, Some(it) if !it.contains(database, place)) {
                self.command.unread.push((database, key.into()));
            }
            // An earlier read counts only under the same epoch. Otherwise a new one starts, and the write waits for it.
            // If no other owner is reachable, the route has fallbacks only because no peer reaches one either.
            let is_read = consulted.covers(place.partition, promised);
            let consult = || {
                let mut read = self.read_of_owners(keys, place, key, reads, heard);
                read.confirmed = self.command.places.decides.then(|| next.confirmed());
                self.start_read(read)
            };
            if is_read || consult() {
                next.add(place.partition, promised);
                must_wait |= !is_read;
            }
        }
        keys.database = selected;
        if must_wait {
            self.attempt.consulted = next;
            return Before::Again;
        }
        // Invariant 10: a write does not run ahead of a read that it has started.
        debug_assert_eq!(self.pending.len(), pending_before);
        self.command.unread.sort_unstable();
        Before::Run
    }

    /// Starts reading a key from the other owners, to get its acknowledged writes.
    pub fn read_for_watch(&mut self, keys: &mut Locked<'_>, key: &[u8]) {
        let place = self.plane.node.keyspace.place(key);
        let reads = self.plane.routing.overlapping_reads();
        self.consult(keys, place, key, reads, None);
    }

    /// Like [`Self::read_for_watch`]. Adds the key to `heard` when an owner answers, and returns false if it can ask
    /// none.
    pub fn read_for_eviction(&mut self, keys: &Locked<'_>, key: &[u8], heard: &Heard) -> bool {
        let place = self.plane.node.keyspace.place(key);
        let reads = self.plane.routing.overlapping_reads();
        self.consult(keys, place, key, reads, Some(heard.clone()))
    }

    /// Starts reading the causal histories of the keys that another seat's transaction writes. Returns false if there
    /// is nothing to wait for.
    ///
    /// The transaction may have been merged, and its elements removed again. That leaves no live dot, so no sync or
    /// comparison brings it here. Without the history, a second merge would bring the elements back.
    pub(in crate::replication) fn read_histories<'k>(
        &mut self,
        keys: &mut Locked<'_>,
        written: impl Iterator<Item = &'k Key>,
    ) -> Result<bool, ColdKeys> {
        if is_injected(Bug::SuccessorMergesUnread) {
            return Ok(false);
        }
        let written: BTreeSet<&Key> = written.collect();
        let cold = written.iter().filter(|key| {
            let name = select(keys, key);
            keys.loads().request_header(name).is_pending()
        });
        let cold: ColdKeys = cold.map(|key| (key.database, key.name.clone())).collect();
        if !cold.is_empty() {
            return Err(cold);
        }
        let mut has_asked = false;
        for key in written {
            let name = select(keys, key);
            let (place, reads) = (
                keys.locks.place(name),
                self.plane.routing.overlapping_reads(),
            );
            let mut read = self.read_of_owners(keys, place, name, reads, None);
            // The history of a large collection is of no use from an owner of the previous release.
            if self.plane.routing.supports(Capability::ReleaseTen)
                || !SyncView(keys).is_large(place, name)
            {
                read.ask_for_copies();
            }
            has_asked |= self.start_read(read);
        }
        Ok(has_asked)
    }

    /// Whether the current write of this key waits for a second copy.
    fn needs_copy(&self, key: &[u8]) -> bool {
        self.w_of(self.command.quorum.and_then(|quorum| quorum.w), key) > 1
    }

    /// Whether this node's copy says nothing about a key: it is a fallback, or it has lost data and finds nothing.
    fn needs_owner(&self, keys: &Locked<'_>, place: Place, key: &[u8]) -> bool {
        if is_injected(Bug::UnreadKeyIsMissing) {
            return false;
        }
        let plane = &*self.plane;
        // The digest of a missing key is 0.
        let may_be_lost = || {
            plane.node.rebuild_state.lacks(place.partition)
                && keys.export(place, key).digest(&plane.actors) == Some(0)
        };
        keys.database != Database::INTERNAL
            && (!plane.routing.route(place.partition).mine || may_be_lost())
    }

    /// Reads the key from all reachable owners. Returns false if there is none. `reads` copies are enough, this node's
    /// included. `heard` gets the key when an owner answers.
    fn consult(
        &mut self,
        keys: &Locked<'_>,
        place: Place,
        key: &[u8],
        reads: u8,
        heard: Option<Heard>,
    ) -> bool {
        self.start_read(self.read_of_owners(keys, place, key, reads, heard))
    }

    fn read_of_owners(
        &self,
        keys: &Locked<'_>,
        place: Place,
        key: &[u8],
        reads: u8,
        heard: Option<Heard>,
    ) -> ReadBeforeWrite {
        let routing = &self.plane.routing;
        // This node's copy counts only if it is an owner. At least one other owner must answer in any case.
        let own = u8::from(routing.route(place.partition).mine);
        let mut read = ReadBeforeWrite {
            counter: ReadCounter::strict(reads.saturating_sub(own).max(1)),
            heard,
            epoch: wanted_epoch(&routing.seats, self.plane.node.id, place.partition),
            ..ReadBeforeWrite::new(self.plane, keys, place, key)
        };
        let owners = routing.route(place.partition).owners.iter().copied();
        read.unasked = owners.filter(|to| *to != NodeIndex::ME).collect();
        // It waits for a connection if the write needs an owner's answer or a second copy anyway.
        read.awaits_links = read.heard.is_some() || self.needs_copy(key);
        read
    }

    fn start_read(&mut self, mut read: ReadBeforeWrite) -> bool {
        if !read.ask_connected(self.plane) {
            return false;
        }
        self.push(Waits::Consult(read));
        true
    }
}
