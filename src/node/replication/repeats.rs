//! Decides, under the partition's lock, whether a write may run again after its seat failed to reply.
//!
//! The write must not be applied twice. Its *receipt*, which tells replicas that it has run, is not enough to check:
//! the first run can arrive without it, inside a later write of another worker or by repair.
//!
//! So this looks for a *trace*: any write of the key that could be the first run. That run was sent to the
//! incarnation `repeat.seat`, and all its dots are later than `repeat.sent`. In doubt, the write is not repeated.

use std::sync::atomic::Ordering::Relaxed;

use crate::engine::keyspace::locked::Locked;
use crate::engine::keyspace::policy::Conflict;
use crate::node::Node;
use crate::protocol::receipts::Repeat;
use crate::types::injected::{Bug, is_injected};

/// True if the key has seen no write that could be the first run. The policy must also be LWW, so that clients see
/// no conflict if the first run arrives later.
pub fn may_repeat(node: &Node, keys: &mut Locked<'_>, key: &[u8], repeat: Repeat) -> bool {
    if is_injected(Bug::RepeatIsUnchecked) {
        return true;
    }
    let (keyspace, place) = (keys.keyspace, keys.locks.place(key));
    let is_lww = keyspace.policies.load().of(key).conflict == Conflict::Lww;
    // Only the history matters, so a collection's header is enough. An unreadable record may hide a trace.
    let header = keys.collection_header(place, key);
    let Some(record) = header.or_else(|| keys.record(key).ok()) else {
        return false;
    };
    let floor = keys.locks.floor_at(place.partition);
    let dropped = keys.locks.partition(place.partition).last_dropped;
    let actors = keyspace.actors.read();
    let is_seat = |actor| {
        actors
            .actor(actor)
            .is_some_and(|it| it.shares_incarnation(repeat.seat))
    };
    // Any other actor may have run it. This node can have done so only if it was that seat, or has since run a
    // write that a peer relayed.
    let has_relayed = node.replication.receipts.last_relayed.load(Relaxed) >= repeat.sent.0;
    let may_have_run = |actor| actor != keyspace.actor() || is_seat(actor) || has_relayed;
    // A missing trace proves nothing if this node has lost or dropped records since the write was sent.
    let has_all_traces = !node.rebuild_state.lacks(place.partition)
        && dropped.is_none_or(|at| at <= repeat.sent)
        && keys
            .locks
            .partition(place.partition)
            .tombstones_dropped_until
            <= repeat.sent;
    // A trace is a later write in the key's history, or in the floor, which stands for collected tombstones.
    let (mut seen, mut floor) = (record.history().iter(), floor.iter());
    let has_trace = seen.any(|(actor, it)| it.to > repeat.sent && may_have_run(actor))
        || floor.any(|(actor, end)| end > repeat.sent && is_seat(actor));
    is_lww && has_all_traces && !has_trace
}
