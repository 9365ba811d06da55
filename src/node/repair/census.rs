//! This node's part in a *census*, in which every member names the actors whose writes can still arrive
//! (`engine::repair::gc::retirement`).

use crate::engine::transaction::LedgerScan;
use crate::node::Node;
use crate::protocol::gc::retirement::Presence;
use crate::types::ColdSort as _;

/// This node's answer to a census. Returns `None` if the node has lost writes, evicts keys, is still closing old
/// connections, or cannot list its prepared transactions (intents) now.
pub fn census_answer(node: &Node) -> Option<Presence> {
    let keyspace = &node.keyspace;
    if keyspace.is_forgetful() || keyspace.eviction.is_on() {
        return None;
    }
    let retirement = &keyspace.floors.retirement;
    let mut connected = retirement.connected_actors()?;
    // The writes of an intent arrive when it commits, even if their actor has ended.
    let intents = LedgerScan::of(node.engine()).actors_with_intents()?;
    connected.extend(intents.into_iter().map(|(_, actor)| actor));
    connected.cold_sort();
    connected.dedup();
    let actor = keyspace.actors.lock().actor(keyspace.actor())?;
    let clock = keyspace.tick(node.clock.wall());
    keyspace.floors.announce(clock);
    Some(Presence {
        actor,
        connected,
        clock,
        layout: node.routing().written,
        restored: retirement.restored(),
    })
}
