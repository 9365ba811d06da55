//! Carries a cluster's floors (`protocol::gc`) through a backup to another cluster.
//!
//! A merging restore keeps the dots of the backup's actors, and no floor of the target covers those. The tombstone of
//! each restored key would therefore stay for ever. But a complete restore is like a sync with the source's seats: the
//! target then has every write that their floors cover, or its successor. So it may adopt them.
//!
//! The snapshot's time cannot replace them. It also covers prepared and stranded writes, which a later backup may have.

use crate::engine::Keyspace;
use crate::engine::keyspace::partition::Partition;
use crate::node::Node;
use crate::protocol::gc::Floors;
use crate::protocol::saved_floors::{NamedFloor, SavedFloors};
use crate::types::{Actor, Hlc, NodeId};

/// What a partition has seen. The caller freezes it under the lock under which it has read the clock's `last` time.
pub(super) fn at_freeze(keyspace: &Keyspace, partition: &Partition, last: Hlc) -> NamedFloor {
    let (mut floor, me) = (partition.floor.as_ref().clone(), keyspace.actor());
    if partition.has_own_writes(me) && !keyspace.is_forgetful() {
        let reserved = partition.reservations.floor_limit();
        floor.raise(me, reserved.map_or(last, |it| it.min(last)));
    }
    let actors = keyspace.actors.read();
    let named = floor
        .iter()
        .filter_map(|(it, to)| Some((actors.actor(it)?, to)));
    named.collect()
}

/// Adopts the floors of a restored backup, in the partitions for which `seats` names this node. They must have caught
/// up since the restore. The other owners follow at their next comparison.
pub(super) async fn adopt(
    node: &Node,
    seats: &[NodeId],
    saved: &SavedFloors,
) -> Result<(), String> {
    let (keyspace, routing) = (&node.keyspace, node.shared_routing());
    // A cache in memory has no floors, and needs none.
    if keyspace.eviction.is_on() {
        return Ok(());
    }
    let lost = keyspace.floors.lost();
    // The source may have been restored from this cluster. A running actor alone raises its entry.
    let is_running = |actor: Actor| {
        let members = routing.nodes.iter().filter_map(|it| it.actor);
        let mut running = members.chain([keyspace.incarnation()]);
        running.any(|it| it.shares_incarnation(actor))
    };
    let mut floors = Floors::new();
    for (id, seat) in keyspace.partition_ids().zip(seats) {
        if *seat == node.id && !node.rebuild_state.lacks(id) {
            let mut named = saved.within(id, keyspace.partition_count());
            named.retain(|(actor, _)| !is_running(*actor));
            let actors = keyspace.actors.read();
            let known = named
                .iter()
                .filter_map(|(it, to)| Some((actors.index(*it)?, *to)));
            floors.insert(id, known.collect());
        }
    }
    // An entry without floors would cancel the logged ones.
    floors.retain(|_, floor| !floor.is_empty());
    if let Some(disk) = node.disk.as_ref().filter(|_| !floors.is_empty())
        && !disk.log.keep_floors(&floors, lost).await
    {
        return Err("the floors could not be logged".to_owned());
    }
    keyspace.raise_floors(&floors, lost);
    Ok(())
}
