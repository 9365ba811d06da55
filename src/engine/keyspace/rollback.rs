//! Detects that this node has lost some of its own writes, and gives it a new actor.
//!
//! A new write normally claims to supersede all earlier writes of its key by the same actor. After a *rollback*, as in
//! a restored VM snapshot, that would delete writes that the node no longer knows. So:
//!
//! 1. Every merge checks whether the peer has a dot of this actor that is unknown here.
//! 2. If so, the node becomes *forgetful*: each write claims only its own dot.
//! 3. Outside the partition locks, the node records the loss and takes a new actor.

use crate::engine::{Keyspace, Locked, Place};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Actor, Hlc};
use crate::version::Dot;

impl Keyspace {
    /// Whether the data was lost or rolled back: a peer has seen incarnation `life` at time `last`, but the data does
    /// not reach that far.
    pub fn has_forgotten(&self, life: Actor, last: Hlc) -> bool {
        let [index, own] = [life, self.incarnation()].map(|it| self.actors.lock().index(it));
        // The actors that recovery has found on disk precede this incarnation in the table.
        let is_on_disk = index.is_some() && index <= own;
        // A node stores a ceiling for its clock (`leased`) before it reveals a time. So an intact disk reaches `last`.
        !is_on_disk || last > self.leased
    }
}

impl Locked<'_> {
    /// Makes the node forgetful if a received record shows a rollback. `ours` and `theirs` are this actor's latest dots
    /// in the local and the received record, if it has any there.
    pub fn detect_rollback(&self, place: Place, ours: Option<Hlc>, theirs: Option<Hlc>) {
        let Some(theirs) = theirs else {
            return;
        };
        let is_known_here = ours.is_some_and(|ours| theirs <= ours);
        if is_known_here || is_injected(Bug::ActorIsReused) {
            return;
        }
        let partition = self.locks.partition(place.partition);
        let dot = Dot::new(self.keyspace.actor(), theirs);
        // An unknown dot of this actor has four harmless causes. The peer only echoes a floor that this node has
        // reported.
        let is_harmless = self.keyspace.floors.may_have_reported(theirs)
            // This node has dropped a record on purpose, or a tombstone at the disk limit.
            || partition.last_dropped.is_some()
            || theirs <= partition.tombstones_dropped_until
            // GC or a FLUSHDB has removed the write.
            || self.locks.floor_covers(place, dot)
            || self.watermarks().is_flushed_dot(dot)
            // The dot belongs to a prepared transaction, which the peer has merged first.
            || partition.reservations.may_have_issued(theirs);
        if !is_harmless && self.keyspace.note_rollback() {
            tracing::error!(
                partition = place.partition.0,
                "a peer has a write from this node that this node does not know (was the machine restored from a \
                 snapshot?); continuing under a new actor ID"
            );
        }
    }
}
